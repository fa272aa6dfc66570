package zookeeper

import (
	"time"

	"ledgerd/apps/zookeeper/jute"
)

// A Held is a path that a session owns or watches.
type Held struct {
	Session int64
	Path    string
}

// A Session describes a session for operators.
type Session struct {
	ID      int64
	Timeout time.Duration
}

// AllSessions returns the sessions of all nodes and their ephemeral nodes, in no order. It ignores
// ACLs.
func (v View) AllSessions() (all []Session, nodes []Held) {
	for id, one := range v.store.mu.sessions.all {
		all = append(all, Session{id, one.Timeout})
		for path := range one.nodes.all {
			nodes = append(nodes, Held{id, path})
		}
	}
	return all, nodes
}

// AllWatches returns the watches of this node's clients, in no order. It ignores ACLs.
func (v View) AllWatches() (all []Held) {
	w := &v.store.watches
	w.mu.Lock()
	defer w.mu.Unlock()
	for session, clients := range w.clients {
		for _, c := range clients {
			for one := range w.of[c] {
				all = append(all, Held{session, one.path})
			}
		}
	}
	return all
}

// Visible reports whether the client may learn a path: it may list each existing node above it.
func (v View) Visible(path string) bool {
	for above := range ancestors(path) {
		n := v.store.mu.get(above)
		if n == nil || !Permits(n.acl, jute.PermRead, v.ids) {
			return n == nil
		}
	}
	return true
}
