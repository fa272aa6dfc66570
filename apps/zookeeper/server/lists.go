package server

import (
	"cmp"
	"fmt"
	"io"
	"slices"

	"ledgerd/apps/zookeeper"
)

// heldBytes is the memory of a zookeeper.Held in a growing slice. The path is shared.
const heldBytes = 64

// list returns the result of find without the paths that ACLs hide from the client, sorted by session
// and path. find returns about n paths.
func (c *conn) list(w io.Writer, n int, find func(zookeeper.View) []zookeeper.Held) (visible []zookeeper.Held) {
	if err := c.in.reservation.Reserve(n * heldBytes); err != nil {
		fmt.Fprintln(w, err)
		return nil
	}
	var all []zookeeper.Held
	c.View(nil, nil, func(v zookeeper.View) { all = find(v) })
	all = slices.DeleteFunc(all, func(h zookeeper.Held) (hidden bool) { // writes go on meanwhile
		c.View(nil, *c.ids.Load(), func(v zookeeper.View) { hidden = !v.Visible(h.Path) })
		return hidden
	})
	slices.SortFunc(all, func(a, b zookeeper.Held) int {
		return cmp.Or(cmp.Compare(a.Session, b.Session), cmp.Compare(a.Path, b.Path))
	})
	return slices.Compact(all)
}

func (c *conn) listWatches(w io.Writer) []zookeeper.Held {
	n, _, _ := c.Watches()
	return c.list(w, n, zookeeper.View.AllWatches)
}

// writeBySession writes each session in a format, and its paths below it.
func writeBySession(w io.Writer, format string, all []zookeeper.Held) {
	for i, h := range all {
		if i == 0 || h.Session != all[i-1].Session {
			fmt.Fprintf(w, format, h.Session)
		}
		fmt.Fprintf(w, "\t%s\n", h.Path)
	}
}

func (c *conn) writeWatchesBySession(w io.Writer) {
	writeBySession(w, "%#x\n", c.listWatches(w))
	fmt.Fprintln(w)
}

func (c *conn) writeWatchesByPath(w io.Writer) {
	all := c.listWatches(w)
	slices.SortStableFunc(all, func(a, b zookeeper.Held) int { return cmp.Compare(a.Path, b.Path) })
	for i, h := range all {
		if i == 0 || h.Path != all[i-1].Path {
			fmt.Fprintln(w, h.Path)
		}
		fmt.Fprintf(w, "\t%#x\n", h.Session)
	}
	fmt.Fprintln(w)
}

// writeDump writes the sessions as a follower of ZooKeeper does, and their ephemeral nodes.
func (c *conn) writeDump(w io.Writer) {
	var sizes zookeeper.Sizes
	c.View(nil, nil, func(v zookeeper.View) { sizes = v.Sizes() })
	var sessions []zookeeper.Session
	nodes := c.list(w, sizes.Sessions+sizes.Ephemerals, func(v zookeeper.View) (nodes []zookeeper.Held) {
		sessions, nodes = v.AllSessions()
		return nodes
	})
	slices.SortFunc(sessions, func(a, b zookeeper.Session) int { return cmp.Compare(a.ID, b.ID) })
	fmt.Fprintf(w, "SessionTracker dump:\nGlobal Sessions(%d):\n", len(sessions))
	for _, s := range sessions {
		fmt.Fprintf(w, "%#x\t%dms\n", s.ID, s.Timeout.Milliseconds())
	}
	owners := slices.CompactFunc(slices.Clone(nodes), func(a, b zookeeper.Held) bool { return a.Session == b.Session })
	fmt.Fprintf(w, "ephemeral nodes dump:\nSessions with Ephemerals (%d):\n", len(owners))
	writeBySession(w, "%#x:\n", nodes)
	fmt.Fprintln(w, "Connections dump:")
	for _, other := range c.connections() {
		fmt.Fprintf(w, "\tip: /%s sessionId: %#x\n", other.RemoteAddr(), other.session)
	}
}
