package server

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/zookeeper/jute"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/listen/listentest"
	"ledgerd/test/testenv"
)

// TestLargeAnswers: an answer is refused before it is built. Pipelined answers do not pile up.
func TestLargeAnswers(t *testing.T) {
	port := listentest.OpenWithin(t, listen.Options{}, 16<<20)
	_, address := startOn(t, port, newLog(), settings{})
	c := connect(t, address, nil)
	c.call(jute.OpCreate, creating("/a", 0))
	c.call(jute.OpSetData, setting("/a", strings.Repeat("x", 1_000_000)))
	for parts, want := range map[int]jute.Code{3: jute.OK, 20: jute.Throttled, 300: jute.MarshallingError, 5000: jute.MarshallingError} {
		code, _ := c.call(jute.OpMultiRead, func(w *jute.Writer) {
			for range parts {
				w.MultiHeader(jute.MultiHeader{Type: jute.OpGetData})
				getting("/a", false)(w)
			}
			w.MultiHeader(jute.MultiHeader{Type: jute.OpError, Done: true, Err: -1})
		})
		require.Equal(t, want, code, parts)
	}
	for range 50 {
		c.send(jute.OpGetData, getting("/a", false))
	}
	for range 50 {
		_, code, _ := c.receive()
		require.Equal(t, jute.OK, code)
	}
	testenv.Eventually(t, "an idle connection holds nothing", func() bool { return port.Memory().Stats().Used == 0 })
}

// TestWatchedPathsCount: a watch without memory is refused with a line in the log. A client that
// restores it loses its connection.
func TestWatchedPathsCount(t *testing.T) {
	port := listentest.OpenWithin(t, listen.Options{}, 16<<20)
	a, address := startOn(t, port, newLog(), settings{})
	c, long := connect(t, address, nil), "/"+strings.Repeat("x", 1_000_000)
	for i := range 8 {
		code, _ := c.call(jute.OpExists, getting(long[:len(long)-i], true))
		require.Equal(t, jute.NoNode, code)
	}
	for path, want := range map[string]jute.Code{long + "y": jute.Throttled, long + "z": jute.Throttled, long: jute.NoNode} {
		code, _ := c.call(jute.OpExists, getting(path, true))
		require.Equal(t, want, code)
	}
	require.Equal(t, 1, strings.Count(a.logged(), "no memory for further watches"))
	c.send(jute.OpSetWatches, awaiting(long+"y"))
	testenv.Eventually(t, "the connection has ended", func() bool { return port.Memory().Stats().Used == 0 })
}
