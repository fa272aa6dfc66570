package zookeeper

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/diskstate"
	"ledgerd/apps/kit/importer"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
)

// The first byte of an item of an import, and what follows it. Items come in this order.
const (
	itemZxid    = iota + 1 // the last zxid, once
	itemSession            // session | timeout, milliseconds int | secret 16
	itemNode               // path | the node as the DB has it; parents before their children
)

const (
	maxZxid = 1 << 62 // leaves room, so that no zxid overflows
	// maxImportBytes lets the parts fit into a batch of pebble beside the largest tree.
	maxImportBytes = diskstate.MaxSize / 4
)

var errItem = errors.New("a record of the import is malformed or out of order")

// imported checks and collects the items of an import.
type imported struct {
	zxid     int64
	sessions map[int64]sessionState
	nodes    map[string]*node
	paths    []string // of nodes, in their order
	kind     byte     // of the last item
	room     int64    // left of the quota
}

func newImported(quota int64) *imported {
	return &imported{sessions: make(map[int64]sessionState), nodes: make(map[string]*node), room: min(quota, diskstate.MaxSize)}
}

func (in *imported) add(item []byte) error {
	kind, r := item[0], jute.NewReader(item[1:])
	valid := kind >= in.kind && (kind == itemZxid) == (in.kind == 0)
	switch in.kind = kind; {
	case kind == itemZxid:
		in.zxid = r.Long()
		valid = valid && uint64(in.zxid) < maxZxid
	case kind == itemSession:
		id, state := r.Long(), sessionState{Timeout: time.Duration(r.Int()) * time.Millisecond, Secret: readSecret(r)}
		if owned := (node{stat: stat{Owner: id}}); !owned.ephemeral() {
			return fmt.Errorf("session %#x has a reserved id, as from a server with the id 255; close it first", uint64(id))
		}
		in.sessions[id] = state
		valid = valid && state.Timeout > 0 && len(in.sessions) <= maxSessions
	case kind == itemNode && valid:
		return in.addNode(r.String(), r.Rest())
	default:
		valid = false
	}
	if !valid || r.Err() != nil {
		return errItem
	}
	return nil
}

func (in *imported) addNode(path string, encoded []byte) error {
	n, err := decodeNode(encoded)
	if err := cmp.Or(err, in.checkNode(path, n), checkStoredACL(n.acl)); err != nil {
		return fmt.Errorf("node %.200q: %w", path, err)
	}
	if in.room -= int64(n.size(path)); in.room < 0 {
		return fmt.Errorf("%w: raise zookeeper.quota", apps.ErrQuota)
	}
	n.holder = "" // an item cannot name one
	in.nodes[path], in.paths = n, append(in.paths, path)
	return nil
}

func (in *imported) checkNode(path string, n *node) error {
	above, _, _ := split(path)
	_, owned := in.sessions[n.Owner]
	switch parent := in.nodes[orRoot(above)]; {
	case !validPath(path):
		return fmt.Errorf("the path is invalid, or has more than %d bytes or %d levels", maxPathBytes, maxDepth)
	case in.nodes[path] != nil, path == ConfigNode, isSpecial(path) && n.Owner != 0:
		return errItem
	case path != root && (parent == nil || parent.ephemeral()):
		return errors.New("its parent is missing or ephemeral")
	case n.ephemeral() && !owned:
		return fmt.Errorf("its session %#x does not exist; delete the node in ZooKeeper", uint64(n.Owner))
	case max(n.Czxid, n.Mzxid, n.Pzxid) > in.zxid:
		return fmt.Errorf("it has changed after the last zxid %#x, so a transaction log is missing or cut off", in.zxid)
	}
	return nil
}

func checkStoredACL(acl []jute.ACL) error {
	if len(acl) == 0 || aclSize(acl) > maxACLBytes {
		return errors.New("its ACL is missing or too long")
	}
	for _, a := range acl {
		if a.ID != anyone && !validID(a.ID) {
			return fmt.Errorf("its ACL has an unsupported id of the scheme %.40q", a.ID.Scheme)
		}
	}
	return nil
}

// slots has the slots of package importer during a batch. They are only in the DB.
type slots struct {
	db      *diskstate.DB
	changed map[uint32][]byte
	err     error // of the first failed read; it stops the application
}

// Slot implements importer.Target.
func (s *slots) Slot(n uint32) []byte {
	if value, found := s.changed[n]; found {
		return value
	}
	value, err := s.db.Get(idKey(keySlot, uint64(n)))
	s.err = cmp.Or(s.err, err)
	return value
}

// SetSlot implements importer.Target.
func (s *slots) SetSlot(n uint32, value []byte) {
	if s.changed == nil {
		s.changed = make(map[uint32][]byte)
	}
	s.changed[n] = value
}

func (s *slots) storeSlots(tx *diskstate.Tx) {
	for n, value := range s.changed {
		tx.Set(idKey(keySlot, uint64(n)), value)
	}
}

// Vacant implements importer.Target. Sessions may exist.
func (p *batchApplier) Vacant(size int64) error {
	if size > maxImportBytes {
		return fmt.Errorf("the import has %d bytes, the limit is %v", size, consensus.ByteSize(maxImportBytes))
	}
	for path := range p.nodes {
		if !isSpecial(path) {
			return importer.ErrUsed
		}
	}
	return nil
}

// Install implements importer.Target. Timeouts and times to live begin anew.
func (p *batchApplier) Install(items importer.Items, quota int64) error {
	in := newImported(quota)
	if err := items(in.add); err != nil {
		return err
	}
	for id := range in.sessions {
		if p.sessions.all[id] != nil || len(p.sessions.all)+len(in.sessions) > maxSessions {
			return errors.New("a session of the import exists already, or there are too many sessions")
		}
	}
	for id, state := range in.sessions {
		state.Heard = p.now
		p.sessions.touch(id)
		p.sessions.load(&session{id: id, sessionState: state})
	}
	p.Zxid = max(p.Zxid+1, in.zxid)
	t := transaction{tree: p.tree, zxid: p.Zxid, now: p.now}
	for _, path := range in.paths {
		t.install(path, in.nodes[path])
	}
	p.watches.trigger(t.zxid, t.events)
	return nil
}

// install adds an imported node, or overwrites a node of the empty tree.
func (t *transaction) install(path string, n *node) {
	if old := t.nodes[path]; old != nil {
		n.Created, n.Version, n.Aversion = max(n.Created, old.Created), max(n.Version, old.Version), max(n.Aversion, old.Aversion)
		n.Mzxid, n.Pzxid = max(n.Mzxid, old.Mzxid), max(n.Pzxid, old.Pzxid)
		t.change(path, old, func() { old.stat, old.data, old.acl = n.stat, n.data, n.acl })
		t.events = append(t.events, event{nodeDataChanged, path, n.acl})
		return
	}
	above, _, _ := split(path)
	n.changed = t.now
	t.touch(path)
	t.add(path, n)
	t.events = append(t.events, event{nodeCreated, path, n.acl}, event{nodeChildrenChanged, orRoot(above), t.get(above).acl})
}
