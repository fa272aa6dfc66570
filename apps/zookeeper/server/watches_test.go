package server

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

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
