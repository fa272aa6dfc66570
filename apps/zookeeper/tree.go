package zookeeper

import (
	"cmp"
	"time"

	"ledgerd/apps/kit/diskstate"
	"ledgerd/apps/kit/share"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
	"ledgerd/consensus/queue"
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
	holder   share.Holder     // the sender that has created the node, or has last made it larger
	children set              // names
	changed  time.Duration    // on the log's clock, for the time to live
	element  consensus.Digest // of the stored node, in the state hash; zero: not stored yet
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
		Cversion:       n.Created*2 - int32(n.children.len()), // children created and deleted
		EphemeralOwner: owner, DataLength: int32(len(n.data)), NumChildren: int32(n.children.len()), Pzxid: n.Pzxid,
	}
}

func (n *node) ephemeral() bool { return n.Owner != 0 && !n.container() && !n.mortal() }
func (n *node) container() bool { return n.Owner == containerOwner }

// mortal reports whether the node has a time to live.
func (n *node) mortal() bool { return n.Owner != containerOwner && uint64(n.Owner)>>56 == 0xff }

func (n *node) ttl() time.Duration { return time.Duration(n.Owner&maxTTL) * time.Millisecond }

// A tree has all nodes by path. In stats and events, the root is "/"; its children's parent is "".
type tree struct {
	nodes    map[string]*node
	dying    map[string]*doomed   // nodes that a sweep will delete, as of the last entry
	byDue    queue.Queue[*doomed] // the same
	limits   map[string]struct{}  // paths with a quota
	sessions *sessions
	bytes    int64       // of all paths and data
	size     int64       // sum of node.size
	shares   share.Table // of size
	// touched has the nodes that the batch has changed, with their elements before it.
	touched map[string]consensus.Digest
}

func newTree() *tree {
	return &tree{
		nodes: make(map[string]*node), dying: make(map[string]*doomed), limits: make(map[string]struct{}),
		sessions: newSessions(), touched: make(map[string]consensus.Digest),
	}
}

// seed stores the nodes that every tree has.
func seed(tx *diskstate.Tx) {
	t := newTree()
	for _, path := range []string{root, system, quotas, ConfigNode} {
		n := &node{data: []byte{}, acl: openACL}
		if path == ConfigNode {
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

// untouch empties touched. A map keeps its largest size, which would slow down every later batch.
func (t *tree) untouch() {
	if len(t.touched) > 4096 {
		t.touched = make(map[string]consensus.Digest)
	}
	clear(t.touched)
}

// add adds a node to the tree, its parent and its session. The parent is there.
func (t *tree) add(path string, n *node) {
	t.nodes[path] = n
	t.bytes += int64(len(path) + len(n.data))
	t.resize(n.holder, n.size(path))
	if s := t.sessions.all[n.Owner]; s != nil && n.ephemeral() {
		s.nodes.add(path)
	}
	if of := limited(path); of != "" {
		t.limits[of] = struct{}{}
	}
	if path == root {
		return
	}
	parent, name, _ := split(path)
	t.get(parent).children.add(name)
}

func (t *tree) resize(h share.Holder, bytes int) {
	t.size += int64(bytes)
	t.shares.Add(h, int64(bytes))
}

// remove undoes add.
func (t *tree) remove(path string) {
	n := t.nodes[path]
	delete(t.nodes, path)
	delete(t.limits, limited(path))
	t.bytes -= int64(len(path) + len(n.data))
	t.resize(n.holder, -n.size(path))
	if s := t.sessions.all[n.Owner]; s != nil {
		s.nodes.remove(path)
	}
	parent, name, _ := split(path)
	t.get(parent).children.remove(name)
}

// end returns the time after which a sweep deletes the node, unless the node changes. n may
// be nil.
func (n *node) end() time.Duration {
	switch {
	case n == nil || n.children.len() > 0:
		return never
	case n.container() && n.Created > 0:
		return 0
	case n.mortal():
		return n.changed + n.ttl()
	}
	return never
}

// A doomed node has a due time.
type doomed struct {
	path string
	due  time.Duration
	queue.Place
}

// Compare implements queue.Item.
func (d *doomed) Compare(other *doomed) int {
	return cmp.Or(cmp.Compare(d.due, other.due), cmp.Compare(d.path, other.path))
}

// schedule updates dying and byDue for a node that has changed, appeared or disappeared.
func (t *tree) schedule(path string) {
	if before := t.dying[path]; before != nil {
		t.byDue.Remove(before)
		delete(t.dying, path)
	}
	if due := t.nodes[path].end(); due != never {
		t.dying[path] = &doomed{path: path, due: due}
		t.byDue.Put(t.dying[path])
	}
}
