package zookeeper

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ledgerd/apps/kit/diskstate"
	"ledgerd/apps/kit/share"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
)

// The keys in the DB. Parents come before their children. The DB's metadata is a content.
//
//	h server   serverState
//	i number   a slot of package importer
//	n path     stat | log's clock at the last change 8 | ACL | data, as a buffer of jute
//	s session  sessionState | owner
//
// Servers, nodes and sessions end with their holders, as in share.Holder.Append.
const (
	keyServer  = "h"
	keySlot    = "i"
	keyNode    = "n"
	keySession = "s"
)

// encode returns the fields of a struct in their order, big-endian.
func encode(v any) []byte {
	b, err := binary.Append(nil, binary.BigEndian, v)
	if err != nil {
		panic(err) // a field without a fixed size
	}
	return b
}

func idKey(kind string, id uint64) string {
	return string(binary.BigEndian.AppendUint64([]byte(kind), id))
}

func (n *node) encode() []byte {
	w := make(jute.Writer, 0, 128+len(n.data)+len(n.holder))
	for _, v := range []int64{n.Czxid, n.Mzxid, n.Pzxid, n.Ctime, n.Mtime} {
		w.Long(v)
	}
	for _, v := range []int32{n.Version, n.Aversion, n.Created} {
		w.Int(v)
	}
	w.Long(n.Owner)
	w.Long(int64(n.changed))
	w.ACLs(n.acl)
	w.Buffer(n.data)
	return n.holder.Append(w)
}

func decodeNode(b []byte) (*node, error) {
	r := jute.NewReader(b)
	n := &node{
		stat: stat{
			Czxid: r.Long(), Mzxid: r.Long(), Pzxid: r.Long(), Ctime: r.Long(), Mtime: r.Long(),
			Version: r.Int(), Aversion: r.Int(), Created: r.Int(), Owner: r.Long(),
		},
		changed: time.Duration(r.Long()), acl: r.ACLs(), data: slices.Clone(r.Buffer()),
	}
	_, n.holder = share.Cut(r.Rest())
	return n, r.Err()
}

// store writes the content, and what has changed in the tree since the last call.
func (t *tree) store(tx *diskstate.Tx, c content) {
	tx.Meta = encode(c)
	for path, before := range t.touched {
		t.schedule(path)
		if n := t.nodes[path]; n != nil {
			n.element = tx.Replace(keyNode+path, before, n.encode())
		} else {
			tx.Replace(keyNode+path, before, nil)
		}
	}
	for id, before := range t.sessions.touched {
		if one := t.sessions.all[id]; one != nil {
			one.element = tx.Replace(idKey(keySession, uint64(id)), before, one.holder.Append(append(encode(one.sessionState), one.owner...)))
		} else {
			tx.Replace(idKey(keySession, uint64(id)), before, nil)
		}
	}
	for id, before := range t.sessions.touchedServers {
		if one := t.sessions.servers[id]; one != nil {
			one.element = tx.Replace(idKey(keyServer, id), before, one.holder.Append(encode(one.serverState)))
		} else {
			tx.Replace(idKey(keyServer, id), before, nil)
		}
	}
	t.untouch()
	clear(t.sessions.touched)
	clear(t.sessions.touchedServers)
}

// An image is the state of a Store while it is loaded. Its errors are consensus.ErrCorrupt.
type image struct {
	*tree
	content content
	of      *Store
}

// Put implements diskstate.Image.
func (m *image) Put(key string, value []byte, element consensus.Digest) (err error) {
	switch {
	case strings.HasPrefix(key, keyNode):
		err = m.putNode(key[1:], value, element)
	case strings.HasPrefix(key, keySession) && len(key) == 9:
		one := &session{id: int64(binary.BigEndian.Uint64([]byte(key[1:]))), element: element}
		var n int
		n, err = binary.Decode(value, binary.BigEndian, &one.sessionState)
		one.owner, one.holder = share.Cut(value[n:])
		m.sessions.load(one)
	case strings.HasPrefix(key, keyServer) && len(key) == 9:
		one := &server{id: binary.BigEndian.Uint64([]byte(key[1:])), element: element}
		var n int
		n, err = binary.Decode(value, binary.BigEndian, &one.serverState)
		_, one.holder = share.Cut(value[n:])
		m.sessions.serverShares.Add(one.holder, 1)
		m.sessions.servers[one.id] = one
		m.sessions.byUntil.Put(one)
	case strings.HasPrefix(key, keySlot):
	default:
		err = errors.New("unknown kind")
	}
	if err != nil {
		return fmt.Errorf("%w: key %q: %w", consensus.ErrCorrupt, key, err)
	}
	return nil
}

func (m *image) putNode(path string, value []byte, element consensus.Digest) error {
	n, err := decodeNode(value)
	if err != nil {
		return err
	}
	parent, _, ok := split(path)
	if !ok || path != root && m.get(parent) == nil {
		return errors.New("no parent")
	}
	n.element = element
	m.add(path, n)
	return nil
}

// Finish implements diskstate.Image.
func (m *image) Finish(meta []byte) error {
	if _, err := binary.Decode(meta, binary.BigEndian, &m.content); err != nil || m.get(root) == nil {
		return fmt.Errorf("%w: the tree has no root or no zxid", consensus.ErrCorrupt)
	}
	for path, n := range m.nodes { // sessions come after the nodes
		if one := m.sessions.all[n.Owner]; n.ephemeral() && one != nil {
			one.nodes.add(path)
		}
		m.schedule(path)
	}
	return nil
}

// Show implements diskstate.Image.
func (m *image) Show() {
	m.of.mu.Lock()
	defer m.of.mu.Unlock()
	m.of.mu.tree, m.of.mu.content = m.tree, m.content
}
