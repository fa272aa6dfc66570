package zookeeper

import (
	"slices"
	"strings"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/share"
	"ledgerd/apps/zookeeper/jute"
)

// A View reads the tree for a client. It is valid only inside of a call of Store.View. Callers must
// not change the results.
type View struct {
	store  *Store
	client Client
	ids    []jute.ID
}

// View lets f read the tree, which does not change meanwhile. If f sends an answer, all events that
// precede it have been sent. ids identify the client. f must not block.
func (s *Store) View(client Client, ids []jute.ID, f func(View)) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	f(View{s, client, ids})
}

// Zxid returns the ID of the last transaction.
func (v View) Zxid() int64 { return v.store.mu.content.Zxid }

func (v View) find(path string, perms int32) (*node, jute.Code) {
	n := v.store.mu.get(path)
	if n == nil {
		return nil, jute.NoNode
	}
	if !Permits(n.acl, perms, v.ids) {
		return nil, jute.NoAuth
	}
	return n, jute.OK
}

// Watch adds a watch of the client.
func (v View) Watch(path string, mode WatchMode) {
	v.store.watches.add(v.client, watch{mode, path})
}

// Unwatch removes a watch of the client. It returns false if there was none.
func (v View) Unwatch(path string, mode WatchMode) bool {
	return v.store.watches.remove(v.client, watch{mode, path})
}

// Watching reports whether the client has a watch.
func (v View) Watching(path string, mode WatchMode) bool {
	return v.store.watches.has(v.client, watch{mode, path})
}

// Watches returns the number of the client's watches.
func (v View) Watches() int {
	v.store.watches.mu.Lock()
	defer v.store.watches.mu.Unlock()
	return len(v.store.watches.of[v.client])
}

// WatchBytes returns the memory of the client's watches.
func (v View) WatchBytes() int {
	v.store.watches.mu.Lock()
	defer v.store.watches.mu.Unlock()
	return v.store.watches.bytes[v.client]
}

// Sessions returns the number of sessions of all nodes.
func (v View) Sessions() int { return len(v.store.mu.sessions.all) }

// AdmitsSession reports whether a client's share allows another session, if the network may have limit sessions.
func (v View) AdmitsSession(c *access.Client, limit int) bool {
	from := share.AtPort(c, App)
	from.Limit = 0 // it counts bytes
	return v.store.mu.sessions.hasRoom(from, limit)
}

// HasSession reports whether a session has begun and not ended.
func (v View) HasSession(id int64) bool { return v.store.mu.sessions.all[id] != nil }

// Session returns the timeout of a session, and whether it owns nodes. The timeout is 0 if the session
// is gone or the secret is wrong.
func (v View) Session(id int64, secret Secret) (timeout time.Duration, owns bool) {
	if one := v.store.mu.sessions.living(id); one != nil && one.Secret == secret {
		return one.Timeout, one.nodes.len() > 0
	}
	return 0, false
}

// Held returns the number of clients that a server has heard of.
func (v View) Held(server uint64) int {
	if one := v.store.mu.sessions.servers[server]; one != nil {
		return len(one.sessions)
	}
	return 0
}

// Lost returns the sessions that a server holds for other connections than these.
func (v View) Lost(server uint64, conns map[uint64]struct{}) (lost []Heard) {
	if v.Held(server) == 0 {
		return nil
	}
	for _, one := range v.store.mu.sessions.servers[server].sessions {
		if _, known := conns[one.Conn]; !known {
			lost = append(lost, Heard{Session: one.id, Conn: one.Conn})
		}
	}
	return lost
}

// Data returns the data of a node.
func (v View) Data(path string) (data []byte, s jute.Stat, code jute.Code) {
	n, code := v.find(path, jute.PermRead)
	if code != jute.OK {
		return nil, s, code
	}
	return n.data, n.Stat(), jute.OK
}

// Children returns the names of a node's children, in ascending order.
func (v View) Children(path string) (names []string, s jute.Stat, code jute.Code) {
	n, code := v.find(path, jute.PermRead)
	if code != jute.OK {
		return nil, s, code
	}
	return slices.AppendSeq(make([]string, 0, n.children.len()), n.children.all), n.Stat(), jute.OK
}

// ACL returns the ACL of a node, without the hashes of passwords if the client may not administer
// the node.
func (v View) ACL(path string) (acl []jute.ACL, s jute.Stat, code jute.Code) {
	n, code := v.find(path, jute.PermRead|jute.PermAdmin)
	if code != jute.OK {
		return nil, s, code
	}
	if !Permits(n.acl, jute.PermAdmin, v.ids) {
		return masked(n.acl), n.Stat(), jute.OK
	}
	return n.acl, n.Stat(), jute.OK
}

// CountBelow returns the number of nodes below a node.
func (v View) CountBelow(path string) (n int, code jute.Code) {
	if _, code := v.find(path, jute.PermRead); code != jute.OK {
		return 0, code
	}
	if path == root {
		return len(v.store.mu.nodes) - 1, jute.OK
	}
	for other := range v.store.mu.nodes {
		if strings.HasPrefix(other, path) && strings.HasPrefix(other[len(path):], "/") {
			n++
		}
	}
	return n, jute.OK
}

// Ephemerals returns the paths of a session's ephemeral nodes that begin with prefix, in ascending
// order.
func (v View) Ephemerals(session int64, prefix string) (paths []string) {
	one := v.store.mu.sessions.all[session]
	if one == nil {
		return nil
	}
	for path := range one.nodes.all {
		if strings.HasPrefix(path, prefix) {
			paths = append(paths, path)
		}
	}
	return paths
}

// Rewatch adds a watch that the client had on another connection, unless there was an event since
// the transaction that the client has seen last. Then it sends the event. seen says that the node
// existed when a client set a WatchData.
func (v View) Rewatch(path string, mode WatchMode, seen bool, zxid int64) {
	n := v.store.mu.nodes[path]
	var kind EventType
	switch {
	case mode == WatchPersistent, mode == WatchRecursive:
	case n == nil && (seen || mode == WatchChildren):
		kind = nodeDeleted
	case n == nil:
	case mode == WatchChildren && n.Pzxid > zxid:
		kind = nodeChildrenChanged
	case mode == WatchData && !seen:
		kind = nodeCreated
	case mode == WatchData && (n.Mzxid > zxid || path == ConfigNode && v.store.mu.configured > zxid):
		kind = nodeDataChanged
	}
	if kind == 0 {
		v.Watch(path, mode)
		return
	}
	acl := openACL // nobody knows that of a deleted node
	if n != nil {
		acl = n.acl
	}
	v.client.Notify(-1, kind, path, acl) // without a zxid, as in ZooKeeper's DataTree.setWatches
}

// Sizes has numbers for monitoring.
type Sizes struct {
	Nodes, Ephemerals, Sessions int
	Bytes                       int64 // of paths and data
}

// Sizes returns the sizes of the tree.
func (v View) Sizes() Sizes {
	m := &v.store.mu
	s := Sizes{Nodes: len(m.nodes), Sessions: len(m.sessions.all), Bytes: m.bytes}
	for _, one := range m.sessions.all {
		s.Ephemerals += one.nodes.len()
	}
	return s
}
