package zookeeper

import (
	"maps"
	"slices"
	"time"

	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
	"ledgerd/consensus/view/viewdb"
)

// Values of stat.Owner that are no sessions. A TTL node has its time to live in the other bytes.
const (
	containerOwner = -1 << 63
	ttlOwner       = -1 << 56 // 0xff in the first byte
	maxTTL         = 1<<40 - 1
)

// A node of the tree. Readers share data and acl, which never change.
type node struct {
	stat
	data     []byte // nil: null
	acl      []jute.ACL
	children map[string]struct{} // names; nil: none
	changed  time.Duration       // on the log's clock, for the time to live
	element  consensus.Digest    // of the stored node, in the fingerprint; zero: not stored yet
}

// stat is the stored part of jute.Stat.
type stat struct {
	Czxid, Mzxid, Pzxid int64
	Ctime, Mtime        int64
	Version, Aversion   int32
	Created             int32 // children ever created
	Owner               int64 // the session of an ephemeral node
}

// Stat returns what clients see.
func (n *node) Stat() jute.Stat {
	owner := n.Owner
	if !n.ephemeral() {
		owner = 0
	}
	return jute.Stat{
		Czxid: n.Czxid, Mzxid: n.Mzxid, Ctime: n.Ctime, Mtime: n.Mtime,
		Version: n.Version, Aversion: n.Aversion,
		Cversion:       n.Created*2 - int32(len(n.children)), // children created and deleted
		EphemeralOwner: owner, DataLength: int32(len(n.data)), NumChildren: int32(len(n.children)), Pzxid: n.Pzxid,
	}
}

// ModeOf returns the mode of a node with this owner in a snapshot of ZooKeeper, and its time to
// live in milliseconds, -1 for none.
func ModeOf(owner int64) (mode int32, ttl int64) {
	n := node{stat: stat{Owner: owner}}
	switch {
	case n.container():
		return jute.Container, -1
	case n.mortal():
		return jute.PersistentTTL, n.ttl().Milliseconds()
	case n.ephemeral():
		return jute.Ephemeral, -1
	}
	return jute.Persistent, -1
}

func (n *node) ephemeral() bool { return n.Owner != 0 && !n.container() && !n.mortal() }
func (n *node) container() bool { return n.Owner == containerOwner }

// mortal reports whether the node has a time to live.
func (n *node) mortal() bool { return n.Owner != containerOwner && uint64(n.Owner)>>56 == 0xff }

func (n *node) ttl() time.Duration { return time.Duration(n.Owner&maxTTL) * time.Millisecond }

// A tree has all nodes by path. In stats and events, the root is "/"; its children's parent is "".
type tree struct {
	nodes    map[string]*node
	dying    map[string]struct{} // containers and nodes with a time to live
	limits   map[string]struct{} // paths with a quota
	sessions *sessions
	bytes    int64         // of all paths and data
	due      time.Duration // no node in dying can be deleted earlier; not replicated
	// touched has the nodes that the batch has changed, with their elements before it.
	touched map[string]consensus.Digest
}

func newTree() *tree {
	return &tree{
		nodes: make(map[string]*node), dying: make(map[string]struct{}), limits: make(map[string]struct{}),
		sessions: newSessions(), due: never, touched: make(map[string]consensus.Digest),
	}
}

// seed stores the nodes that every tree has.
func seed(tx *viewdb.Tx) {
	t := newTree()
	for _, path := range []string{root, system, quotas, configNode} {
		n := &node{data: []byte{}, acl: openACL}
		if path == configNode {
			n.acl, n.Aversion = readACL, -1
		}
		t.touch(path)
		t.add(path, n)
	}
	t.store(tx, content{})
}

// get returns a node, or nil. "" is the root, too.
func (t *tree) get(path string) *node { return t.nodes[orRoot(path)] }

// touch notes that a node is about to change, appear or disappear.
func (t *tree) touch(path string) {
	if _, before := t.touched[path]; before {
		return
	}
	var element consensus.Digest
	if n := t.nodes[path]; n != nil {
		element = n.element
	}
	t.touched[path] = element
}

// add adds a node to the tree, its parent and its session. The parent is there.
func (t *tree) add(path string, n *node) {
	t.nodes[path] = n
	t.bytes += int64(len(path) + len(n.data))
	if n.container() || n.mortal() {
		t.dying[path] = struct{}{}
		t.expect(n)
	} else if s := t.sessions.all[n.Owner]; s != nil && n.Owner != 0 {
		s.own(path)
	}
	if of := limited(path); of != "" {
		t.limits[of] = struct{}{}
	}
	if path == root {
		return
	}
	parent, name, _ := split(path)
	p := t.get(parent)
	if p.children == nil {
		p.children = make(map[string]struct{})
	}
	p.children[name] = struct{}{}
}

// remove undoes add.
func (t *tree) remove(path string) {
	n := t.nodes[path]
	delete(t.nodes, path)
	delete(t.dying, path)
	delete(t.limits, limited(path))
	t.bytes -= int64(len(path) + len(n.data))
	if s := t.sessions.all[n.Owner]; s != nil {
		delete(s.nodes, path)
	}
	parent, name, _ := split(path)
	p := t.get(parent)
	if delete(p.children, name); len(p.children) == 0 {
		p.children = nil
	}
}

// end returns the time after which a sweep deletes the node, unless the node changes.
func (n *node) end() time.Duration {
	switch {
	case len(n.children) > 0:
		return never
	case n.container() && n.Created > 0:
		return 0
	case n.mortal():
		return n.changed + n.ttl()
	}
	return never
}

// expect notes a node that is new or has changed. n is nil for a deleted node.
func (t *tree) expect(n *node) {
	if n != nil {
		t.due = min(t.due, n.end())
	}
}

// expired returns the containers without children that had some, and the nodes without children
// whose time to live is over, by ascending path.
func (t *tree) expired(now time.Duration) []string {
	var all []string
	t.due = never
	for path := range t.dying {
		if end := t.nodes[path].end(); end < now {
			all = append(all, path)
		} else {
			t.due = min(t.due, end)
		}
	}
	slices.Sort(all)
	return all
}

func sortedKeys(set map[string]struct{}) []string { return slices.Sorted(maps.Keys(set)) }
