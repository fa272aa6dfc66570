package zookeeper

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
	"ledgerd/consensus/view"
)

// The keys in pebble. What a batch of the log changes is written at once, so the keys always match.
// Parents come before their children.
//
//	'h' server   log's clock at the last renewal 8
//	'n' path     stat | log's clock at the last change 8 | ACL | data, as a buffer of jute
//	's' session  sessionState
//	'z'          state
const (
	keyServer  = 'h'
	keyNode    = 'n'
	keySession = 's'
	keyState   = 'z'
)

// encode returns the fields of a struct in their order, big-endian.
func encode(v any) []byte {
	b, err := binary.Append(nil, binary.BigEndian, v)
	if err != nil {
		panic(err) // a field without a fixed size
	}
	return b
}

func nodeKey(path string) []byte { return append([]byte{keyNode}, path...) }
func idKey(kind byte, id uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{kind}, id)
}

func (n *node) encode() []byte {
	w := make(jute.Writer, 0, 128+len(n.data))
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
	return w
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
	return n, r.Err()
}

// A change is a key whose value a batch has changed.
type change struct {
	key    []byte
	before consensus.Digest // the element; zero: there was none
	value  []byte           // nil: gone
}

// store writes what has changed since the last call to a batch and to the fingerprint.
func (t *tree) store(batch *pebble.Batch, fingerprint *view.SetHash) error {
	var errs []error
	put := func(c change) consensus.Digest {
		element, err := c.store(batch, fingerprint)
		errs = append(errs, err)
		return element
	}
	for path, before := range t.touched {
		if n := t.nodes[path]; n != nil {
			n.element = put(change{nodeKey(path), before, n.encode()})
		} else {
			put(change{nodeKey(path), before, nil})
		}
	}
	for id, before := range t.sessions.touched {
		if one := t.sessions.all[id]; one != nil {
			one.element = put(change{idKey(keySession, uint64(id)), before, encode(one.sessionState)})
		} else {
			put(change{idKey(keySession, uint64(id)), before, nil})
		}
	}
	for id, before := range t.sessions.touchedServers {
		if one := t.sessions.servers[id]; one != nil {
			one.element = put(change{idKey(keyServer, id), before, encode(one.seen)})
		} else {
			put(change{idKey(keyServer, id), before, nil})
		}
	}
	clear(t.touched)
	clear(t.sessions.touched)
	clear(t.sessions.touchedServers)
	return errors.Join(errs...)
}

// store returns the new element of the fingerprint.
func (c change) store(batch *pebble.Batch, fingerprint *view.SetHash) (element consensus.Digest, err error) {
	none := consensus.Digest{}
	if c.value != nil {
		element = hashPair(c.key, c.value)
	}
	if element == c.before {
		return element, nil
	}
	if c.before != none {
		fingerprint.Remove(c.before)
	}
	if c.value == nil {
		return element, batch.Delete(c.key, nil)
	}
	fingerprint.Insert(element)
	return element, batch.Set(c.key, c.value, nil)
}

func hashPair(key, value []byte) (d consensus.Digest) {
	h := sha256.New()
	var length [4]byte
	binary.BigEndian.PutUint32(length[:], uint32(len(key)))
	h.Write(length[:])
	h.Write(key)
	h.Write(value)
	h.Sum(d[:0])
	return d
}

// An image is the whole state in memory.
type image struct {
	*tree
	state       state
	clock       view.Clock
	fingerprint view.SetHash
}

// put adds a stored pair. Pairs come by ascending key. The error is a consensus.ErrCorrupt.
func (m *image) put(key, value []byte) error {
	if len(key) == 0 {
		return fmt.Errorf("%w: an empty key", consensus.ErrCorrupt)
	}
	element := hashPair(key, value)
	var err error
	switch kind, rest := key[0], key[1:]; {
	case kind == keyState && len(rest) == 0:
		if _, err = binary.Decode(value, binary.BigEndian, &m.state); err == nil {
			err = m.clock.UnmarshalBinary(m.state.Clock[:])
		}
		if err != nil {
			return fmt.Errorf("%w: state: %w", consensus.ErrCorrupt, err)
		}
		return nil
	case kind == keyNode:
		err = m.putNode(string(rest), value, element)
	case kind == keySession && len(rest) == 8:
		one := &session{id: int64(binary.BigEndian.Uint64(rest)), element: element}
		_, err = binary.Decode(value, binary.BigEndian, &one.sessionState)
		m.sessions.load(one)
	case kind == keyServer && len(rest) == 8:
		one := &server{sessions: make(map[int64]struct{}), element: element}
		_, err = binary.Decode(value, binary.BigEndian, &one.seen)
		m.sessions.servers[binary.BigEndian.Uint64(rest)] = one
	default:
		err = errors.New("unknown kind")
	}
	if err != nil {
		return fmt.Errorf("%w: key %q: %w", consensus.ErrCorrupt, key, err)
	}
	m.fingerprint.Insert(element)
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

// finish completes the image after the last pair.
func (m *image) finish() {
	for path, n := range m.nodes { // sessions come after the nodes
		if one := m.sessions.all[n.Owner]; n.ephemeral() && one != nil {
			one.own(path)
		}
	}
}

func newImage() *image { return &image{tree: newTree()} }

// load reads the state from the database. An empty database gets the first nodes.
func (s *Store) load() error {
	m := newImage()
	pairs, err := s.db.NewIter(nil)
	if err != nil {
		return err
	}
	for pairs.First(); pairs.Valid() && err == nil; pairs.Next() {
		err = m.put(pairs.Key(), pairs.Value())
	}
	if err = errors.Join(err, pairs.Close()); err != nil {
		return err
	}
	m.finish()
	s.show(m)
	if len(m.nodes) > 0 {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.seed()
	return s.write(s.mu.state, pebble.Sync)
}

// show replaces the state in memory.
func (s *Store) show(m *image) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.tree, s.mu.state, s.mu.clock, s.mu.fingerprint = m.tree, m.state, m.clock, m.fingerprint
}
