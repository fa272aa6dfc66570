package server

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/zookeeper"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/test/testenv"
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

// TestAnswersDuringAPipeline: an answer does not wait for a later write.
func TestAnswersDuringAPipeline(t *testing.T) {
	c := connect(t, node(t, newLog(), settings{}), nil)
	var read, write, frames jute.Writer
	read.Int(1)
	read.Int(int32(jute.OpExists))
	getting("/", false)(&read)
	write.Int(2)
	write.Int(int32(jute.OpCreate))
	ephemeral(stuckPath)(&write)
	frames.Buffer(read)
	frames.Buffer(write)
	_, err := c.conn.Write(frames)
	require.NoError(t, err)
	xid, code, _ := c.receive()
	require.Equal(t, []any{int32(1), jute.OK}, []any{xid, code})
}

// many returns a multi request with n parts, for the paths /0, /1 and so on.
func many(n int, op jute.Op, part func(path string) func(*jute.Writer)) func(*jute.Writer) {
	return func(w *jute.Writer) {
		for i := range n {
			w.MultiHeader(jute.MultiHeader{Type: op})
			part(fmt.Sprint("/", i))(w)
		}
		w.MultiHeader(jute.MultiHeader{Done: true})
	}
}

func ephemeral(path string) func(*jute.Writer) { return creating(path, jute.Ephemeral) }

// TestLargeRequests: a long multi, a short and costly one, and the end of a session with many nodes each take
// one zxid, in the order of the session's pipeline.
func TestLargeRequests(t *testing.T) {
	a, address := start(t, newLog(), settings{MinTimeout: 40 * time.Second})
	c := connect(t, address, nil)
	c.send(jute.OpCreate, ephemeral("/first"))
	c.send(jute.OpMulti, many(17_000, jute.OpCreate, ephemeral))
	for i := range 10 {
		c.send(jute.OpSetData, setting(fmt.Sprint("/", i), strings.Repeat("x", 1_000_000)))
	}
	c.send(jute.OpSetData, setting("/16999", "before"))
	c.send(jute.OpMulti, many(10, jute.OpSetData, func(path string) func(*jute.Writer) { return setting(path, "") }))
	c.send(jute.OpSetData, setting("/16999", "after"))
	c.send(jute.OpCloseSession, func(*jute.Writer) {})
	for want := int32(1); want <= c.xid; want++ {
		xid, code, r := c.receive()
		require.Equal(t, []any{want, jute.OK, int64(want + 1)}, []any{xid, code, c.zxid})
		require.NotEqual(t, jute.OpError, r.MultiHeader().Type)
	}
	a.View(nil, nil, func(v zookeeper.View) {
		require.Equal(t, c.zxid, v.Zxid())
		require.Equal(t, 4, v.Sizes().Nodes)
	})
}

// TestRefusalsNameTheirSetting: each limit that an operator can raise is reported when a client meets it.
func TestRefusalsNameTheirSetting(t *testing.T) {
	log := newLog()
	log.Apps = map[string][]byte{zookeeper.App: []byte(`{"quota":"2MiB","write_budget":"16MiB","max_sessions":"2"}`)}
	a, address := start(t, log, settings{MinTimeout: 40 * time.Second, MaxSessions: 1, MaxEvents: 2})
	c, watcher := connect(t, address, nil), connect(t, address, nil)
	reports := func(setting string, provoke func()) {
		require.NotContains(t, a.logged(), setting)
		provoke()
		testenv.Eventually(t, setting, func() bool { return strings.Contains(a.logged(), "setting="+setting) })
	}
	reports("write_budget", func() { c.call(jute.OpMulti, many(4000, jute.OpCreate, ephemeral)) })
	reports("max_events", func() {
		watcher.call(jute.OpAddWatch, func(w *jute.Writer) { w.String("/"); w.Int(1) })
		c.call(jute.OpMulti, many(3, jute.OpCreate, ephemeral))
	})
	reports("quota", func() {
		for i := range 3 {
			c.call(jute.OpSetData, setting(fmt.Sprint("/", i), strings.Repeat("x", 1_000_000)))
		}
	})
	reports("max_request", func() { _, _ = c.conn.Write([]byte{0, 16, 0, 0}) })
	reports("max_sessions", func() {
		conn, err := net.Dial("tcp", address)
		require.NoError(t, err)
		t.Cleanup(func() { conn.Close() })
		(&client{t: t, conn: conn}).write(func(w *jute.Writer) { *w = append(*w, make([]byte, 28)...) })
	})
	require.Equal(t, []apps.Pool{{Param: "max_sessions", Used: 2, Limit: 2}}, a.Pools(0, 0, a.site.Params(1)))
}
