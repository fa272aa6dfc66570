package zookeeper

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"hash/adler32"
	"slices"

	"ledgerd/apps/zookeeper/jute"
)

// A source is the state of a ZooKeeper server, as its files have it (zookeeper.jute).
//
// A snapshot is fuzzy: it has some of the transactions after its zxid. But a transaction carries
// the new versions and counters, so the replay of all later ones gives the exact state (ZooKeeper,
// USENIX ATC '10, §4.3). Until then, a node may lack its parent or its ACL.
type source struct {
	zxid     int64
	nodes    map[string]*node
	timeouts map[int64]int32    // milliseconds, by session
	owned    map[int64][]string // the paths that a session has or had
	jumps    []string           // between epochs, where the zxids cannot show a gap
	digest   []byte             // of the tree at zxid, from the log; nil if unknown
}

func newSource(zxid int64) *source {
	return &source{zxid: zxid, nodes: make(map[string]*node), timeouts: make(map[int64]int32), owned: make(map[int64][]string)}
}

// The types of transactions that are not requests of this package.
const (
	txnCreateSession   jute.Op = -10
	txnReconfig        jute.Op = 16
	txnDeleteContainer jute.Op = 20
)

// openFile returns a reader after the header of a file.
func openFile(text []byte, magic string) (*jute.Reader, error) {
	r := jute.NewReader(text)
	if have, version, _ := r.Bytes(4), r.Int(), r.Long(); string(have) != magic || version != 2 || r.Err() != nil {
		return nil, errors.New("the file lacks ZooKeeper's header")
	}
	return r, nil
}

func (s *source) readSnapshot(text []byte) error {
	r, err := openFile(text, "ZKSN")
	if err != nil {
		return err
	}
	for range r.Count(12) {
		id := r.Long()
		s.timeouts[id] = r.Int()
	}
	acls := map[int64][]jute.ACL{-1: openACL}
	for range r.Count(12) {
		id := r.Long()
		acls[id] = r.ACLs()
	}
	for path := r.String(); path != "/" && r.Err() == nil; path = r.String() { // the root's path is empty
		s.put(orRoot(path), &node{data: r.Buffer(), acl: acls[r.Long()],
			Czxid: r.Long(), Mzxid: r.Long(), Ctime: r.Long(), Mtime: r.Long(),
			Version: r.Int(), Created: r.Int(), Aversion: r.Int(), Owner: r.Long(), Pzxid: r.Long()})
	}
	sum := adler32.Checksum(text[:len(text)-len(r.Rest())])
	if r.Long() != int64(sum) || r.Err() != nil {
		return errors.New("the snapshot is cut off, or its checksum differs")
	}
	return nil
}

func (s *source) put(path string, n *node) {
	if s.nodes[path] = n; n.ephemeral() {
		s.owned[n.Owner] = append(s.owned[n.Owner], path)
	}
}

// readLog replays the transactions after s.zxid. Zeros fill the rest of the file.
//
//	Adler-32 8 | length 4 | session 8 | xid 4 | zxid 8 | time 8 | type 4 | record | [digest 12] | 'B'
func (s *source) readLog(text []byte) error {
	r, err := openFile(text, "ZKLG")
	for err == nil && !isPadding(r.Rest()) {
		sum, entry, end := r.Long(), r.Buffer(), r.Bytes(1)
		if string(end) != "B" || sum != int64(adler32.Checksum(entry)) {
			return fmt.Errorf("the log is cut off or damaged after zxid %#x", s.zxid)
		}
		err = s.replay(jute.NewReader(entry))
	}
	return err
}

// isPadding is false for a few zeros, because a checksum begins with them.
func isPadding(rest []byte) bool {
	return len(rest) == 0 || len(rest) > 8 && len(bytes.TrimLeft(rest, "\x00")) == 0
}

func (s *source) replay(r *jute.Reader) error {
	session, _, zxid, unix, op := r.Long(), r.Int(), r.Long(), r.Long(), jute.Op(r.Int())
	switch {
	case zxid <= s.zxid:
		return r.Err()
	case zxid != s.zxid+1 && uint32(zxid) != 1: // each epoch counts from 1
		return fmt.Errorf("the transactions between zxid %#x and %#x are missing", s.zxid, zxid)
	case zxid != s.zxid+1:
		s.jump(zxid)
	}
	s.zxid = zxid
	if err := (replayer{s, session, unix}).apply(op, r); err != nil {
		return fmt.Errorf("zxid %#x: %w", zxid, err)
	}
	if op != jute.OpError { // which changes nothing
		s.digest = readDigest(r)
	}
	return nil
}

// A replayer applies one transaction to a source.
type replayer struct {
	*source
	session, unix int64
}

// at returns a node, or a dummy for a node that was deleted before the snapshot reached it.
func (p replayer) at(path string) *node { return cmp.Or(p.nodes[orRoot(path)], new(node)) }

func (p replayer) apply(op jute.Op, r *jute.Reader) error {
	switch op {
	case jute.OpCreate, jute.OpCreate2, jute.OpCreateContainer, jute.OpCreateTTL:
		p.create(op, r)
	case jute.OpDelete, txnDeleteContainer:
		p.delete(r.String())
	case jute.OpSetData, txnReconfig:
		n := p.at(r.String())
		n.data, n.Version, n.Mzxid, n.Mtime = slices.Clone(r.Buffer()), r.Int(), p.zxid, p.unix
	case jute.OpSetACL:
		n := p.at(r.String())
		n.acl, n.Aversion = r.ACLs(), r.Int()
	case jute.OpMulti:
		return p.multi(r)
	case txnCreateSession:
		p.timeouts[p.session] = r.Int()
	case jute.OpCloseSession:
		p.closeSession(r)
	case jute.OpCheck, jute.OpError:
	default:
		return fmt.Errorf("a transaction of the unknown type %d", op)
	}
	return r.Err()
}

func (p replayer) create(op jute.Op, r *jute.Reader) {
	path := r.String()
	n := &node{data: slices.Clone(r.Buffer()), acl: r.ACLs(), Czxid: p.zxid, Mzxid: p.zxid, Pzxid: p.zxid, Ctime: p.unix, Mtime: p.unix}
	if op == jute.OpCreateContainer {
		n.Owner = containerOwner
	} else if op != jute.OpCreateTTL && r.Bool() {
		n.Owner = p.session
	}
	above, _, _ := split(path)
	parent := p.at(above)
	parent.Created, parent.Pzxid = max(parent.Created, r.Int()), max(parent.Pzxid, p.zxid)
	if op == jute.OpCreateTTL {
		n.Owner = ttlOwner | r.Long()
	}
	p.put(path, n)
}

func (p replayer) delete(path string) {
	above, _, _ := split(path)
	parent := p.at(above)
	parent.Pzxid = max(parent.Pzxid, p.zxid)
	delete(p.nodes, path)
}

// multi applies all parts, unless one is an error.
func (p replayer) multi(r *jute.Reader) error {
	ops := make([]jute.Op, r.Count(8))
	records := make([][]byte, len(ops))
	for i := range ops {
		ops[i], records[i] = jute.Op(r.Int()), r.Buffer()
	}
	if r.Err() != nil || slices.Contains(ops, jute.OpError) {
		return r.Err()
	}
	for i, op := range ops {
		if err := p.apply(op, jute.NewReader(records[i])); err != nil {
			return err
		}
	}
	return nil
}

// closeSession deletes a session with its nodes. Since ZooKeeper 3.6, the record may list them.
func (p replayer) closeSession(r *jute.Reader) {
	list := jute.NewReader(r.Rest())
	if paths := list.Strings(); list.Err() == nil {
		*r = *list
		for _, path := range paths {
			p.delete(path)
		}
	}
	for _, path := range p.owned[p.session] {
		if p.at(path).Owner == p.session {
			p.delete(path)
		}
	}
	delete(p.owned, p.session)
	delete(p.timeouts, p.session)
}
