package server

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/zookeeper"
	"ledgerd/apps/zookeeper/jute"
)

func logBytes(t *testing.T, log *apptest.Log) (bytes int) {
	entries, err := log.Follow(t.Context(), 1, 1<<20)
	require.NoError(t, err)
	for _, e := range entries {
		bytes += len(e.Record.Payload)
	}
	return bytes
}

// TestRefusedWritesStayOutOfTheLog: a write without rights, without a node or without space leaves
// only a few bytes there. At the quota, clients can still connect and delete.
func TestRefusedWritesStayOutOfTheLog(t *testing.T) {
	log, large := newLog(), strings.Repeat("x", 600_000)
	log.Apps = map[string][]byte{zookeeper.App: []byte(`{"quota":"1MiB"}`)}
	address := node(t, log, settings{})
	c := connect(t, address, nil)
	expect := func(want jute.Code, op jute.Op, record func(*jute.Writer)) {
		t.Helper()
		code, _ := c.call(op, record)
		require.Equal(t, want, code)
	}
	anyone := jute.ID{Scheme: "world", ID: "anyone"}
	expect(jute.OK, jute.OpCreate, creatingFor("/closed", jute.ID{Scheme: "digest", ID: "alice:x"}))
	expect(jute.OK, jute.OpCreate, creatingFor("/a", anyone))
	expect(jute.OK, jute.OpCreate, creatingFor("/b", anyone))
	expect(jute.OK, jute.OpSetData, setting("/a", large))
	before := logBytes(t, log)
	expect(jute.NoAuth, jute.OpSetData, setting("/closed", large))
	expect(jute.NoAuth, jute.OpSetData, setting("/closed", large[:3000]))
	expect(jute.NoNode, jute.OpSetData, setting("/absent", large))
	expect(jute.QuotaExceeded, jute.OpSetData, setting("/b", large))
	expect(jute.AuthFailed, jute.OpAuth, authenticating(large+":password"))
	require.Less(t, logBytes(t, log)-before, 3000)

	c = connect(t, address, nil)
	expect(jute.OK, jute.OpDelete, func(w *jute.Writer) { w.String("/a"); w.Int(-1) })
	expect(jute.OK, jute.OpSetData, setting("/b", large))
}

// TestPipelineBeyondTheBudget: requests that share a command are all performed, in their order, also
// if they need several budgets together.
func TestPipelineBeyondTheBudget(t *testing.T) {
	const parents = 20                                                              // a new child stores its parent again
	c := connect(t, node(t, newLog(), settings{MinTimeout: 40 * time.Second}), nil) // the session's timeout bounds the command
	anyone := jute.ID{Scheme: "world", ID: "anyone"}
	var frames []byte
	for i := range parents {
		c.call(jute.OpCreate, creatingFor(fmt.Sprint("/", i), anyone))
		c.call(jute.OpSetData, setting(fmt.Sprint("/", i), strings.Repeat("x", 1_000_000)))
		var request jute.Writer
		request.Int(int32(1000 + i))
		request.Int(int32(jute.OpCreate))
		creatingFor(fmt.Sprint("/", i, "/child"), anyone)(&request)
		(*jute.Writer)(&frames).Buffer(request)
	}
	_, err := c.conn.Write(frames)
	require.NoError(t, err)
	for i := range parents {
		xid, code, r := c.receive()
		require.EqualValues(t, 1000+i, xid)
		require.Equal(t, jute.OK, code)
		require.Equal(t, fmt.Sprint("/", i, "/child"), r.String())
	}
}
