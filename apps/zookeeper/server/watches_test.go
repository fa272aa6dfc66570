package server

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/zookeeper"
	"ledgerd/apps/zookeeper/jute"
)

// numbered is the record of OpAddWatch, OpRemoveWatches and OpDelete.
func numbered(path string, n int32) func(*jute.Writer) {
	return func(w *jute.Writer) { w.String(path); w.Int(n) }
}

// awaiting restores watches for the creation of nodes.
func awaiting(paths ...string) func(*jute.Writer) {
	return func(w *jute.Writer) { w.Long(0); w.Strings(nil); w.Strings(paths); w.Strings(nil) }
}

// eventsBefore returns the types and paths of the events before the next answer.
func (c *client) eventsBefore() (events string) {
	for xid, _, r := c.receive(); xid == xidEvent; xid, _, r = c.receive() {
		kind, _, path := r.Int(), r.Int(), r.String()
		events += fmt.Sprintf("%d%s ", kind, path)
	}
	return events
}

// TestEventsBetweenAnswers: an event follows the answers to all earlier writes.
func TestEventsBetweenAnswers(t *testing.T) {
	c := connect(t, node(t, newLog(), settings{}), nil)
	c.call(jute.OpCreate, creating("/a", jute.Persistent))
	c.call(jute.OpCreate, creating("/b", jute.Persistent))
	c.call(jute.OpAddWatch, numbered("/b", 0))
	for range 100 {
		c.send(jute.OpSetData, setting("/a", ""))
		c.send(jute.OpSetData, setting("/b", ""))
	}
	for range 100 {
		require.Empty(t, c.eventsBefore())
		require.Equal(t, "3/b ", c.eventsBefore())
	}
}

// TestOverlappingWatches: a session has all four kinds of watches at a path, and removes some. It gets
// each event of the others once.
func TestOverlappingWatches(t *testing.T) {
	for _, one := range []struct {
		removed []int32
		want    string
	}{
		{nil, "3/ 1/n 4/ 3/ 2/n 4/ "},
		{[]int32{1, 2}, "3/ 1/n 4/ 3/ 2/n 4/ "},
		{[]int32{4}, "3/ 1/n 4/ 3/ 2/n "},
		{[]int32{5}, "3/ 4/ 3/ 4/ "},
		{[]int32{4, 5}, "3/ 4/ "},
		{[]int32{3}, ""},
	} {
		c := connect(t, node(t, newLog(), settings{}), nil)
		c.call(jute.OpAddWatch, numbered("/", 0))
		c.call(jute.OpAddWatch, numbered("/", 1))
		c.call(jute.OpGetData, getting("/", true))
		c.call(jute.OpGetChildren, getting("/", true))
		for _, kind := range one.removed {
			code, _ := c.call(jute.OpRemoveWatches, numbered("/", kind))
			require.Equal(t, jute.OK, code)
		}
		c.send(jute.OpSetData, setting("/", ""))
		c.send(jute.OpCreate, creating("/n", jute.Persistent))
		c.send(jute.OpSetData, setting("/", ""))
		c.send(jute.OpDelete, numbered("/n", -1))
		require.Equal(t, one.want, c.eventsBefore()+c.eventsBefore()+c.eventsBefore()+c.eventsBefore(), one.removed)
	}
}

// TestExists: the request needs the permission to read (ZOOKEEPER-2590), and the event of its watch has the zxid
// of the change (ZOOKEEPER-4655).
func TestExists(t *testing.T) {
	address := node(t, newLog(), settings{})
	c, watcher := connect(t, address, nil), connect(t, address, nil)
	c.call(jute.OpCreate, creatingFor("/closed", jute.ID{Scheme: "digest", ID: "alice:x"}))
	code, _ := watcher.call(jute.OpExists, getting("/closed", true))
	require.Equal(t, jute.NoAuth, code)
	code, _ = watcher.call(jute.OpCheckWatches, func(w *jute.Writer) { w.String("/closed"); w.Int(3) })
	require.Equal(t, jute.NoWatcher, code)

	watcher.call(jute.OpExists, getting("/new", true))
	c.call(jute.OpCreate, creating("/new", jute.Persistent))
	xid, _, _ := watcher.receive()
	require.EqualValues(t, xidEvent, xid)
	require.Equal(t, c.zxid, watcher.zxid)
}

type counter struct{ events, lost int }

func (c *counter) Notify(int64, zookeeper.EventType, string, []jute.ACL) { c.events++ }
func (c *counter) Lose()                                                 { c.lost++ }

// TestWatchesOfAFleet: with the defaults, 10,000 clients that watch one path get all events of a multi.
func TestWatchesOfAFleet(t *testing.T) {
	a, address := start(t, newLog(), settings{MinTimeout: 40 * time.Second})
	fleet := make([]counter, 10_000)
	for i := range fleet {
		a.View(&fleet[i], nil, func(v zookeeper.View) { v.Watch("/", zookeeper.WatchRecursive) })
	}
	connect(t, address, nil).call(jute.OpMulti, many(20, jute.OpCreate, ephemeral))
	a.View(nil, nil, func(zookeeper.View) { require.Equal(t, []counter{{events: 20}}, slices.Compact(slices.Clone(fleet))) })
}
