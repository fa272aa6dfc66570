package kv

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"ledgerd/apps/kit/statehash"
	"ledgerd/consensus"
)

// contents has the hashes of everything that clients can read or that commands depend on. They are a
// function of the database file, and computed anew when the file is opened. So a node that restores a
// forged snapshot has another digest than the others.
//
// hash covers the newest version of each key, the leases, users, roles and alarms. A set cannot cover
// older versions, because each node removes them in its own time. So each new version adds a link to
// a chain: the hash of the last link, the version, and the version that it replaces. The chain from the
// last compaction on thus covers every version that a read can return.
type contents struct {
	hash     statehash.Set
	elements map[[16]byte]consensus.Digest // by the hash of what identifies them
	head     link

	pending []replacement  // that hash lacks
	hashing sync.WaitGroup // for the goroutine that adds earlier ones to hash
}

// A replacement has an element before and after a change. The zero digest stands for none.
type replacement struct{ old, element consensus.Digest }

// hashedApart is the number of replacements from which on another core adds them to the hash, during a large write.
const hashedApart = 4096

// A link is the chain's hash after a version. The seal of a version has the link before it.
type link [16]byte

// A change is a write to the database, as contents sees it.
type change struct {
	bucket   backend.Bucket
	key      []byte
	value    []byte // nil: the element is gone
	revision int64  // in the bucket of the keys
	notes    []byte // of a tombstone
}

// changeOf returns the change that a write means, and false if it means nothing to clients. value
// is nil for a deletion.
func changeOf(b backend.Bucket, key, value []byte) (change, bool) {
	switch b.ID() {
	case schema.Key.ID():
		name, n := protowire.ConsumeBytes(value[min(1, len(value)):]) // the key is the first field
		w := change{b, bytes.Clone(name), value, mvcc.BytesToRev(key).Main, nil}
		if mvcc.IsTombstone(key) {
			w.value, w.notes = nil, value[max(1+n, 0):]
		}
		return w, true
	case schema.Meta.ID():
		return change{b, key, value, 0, nil}, bytes.Equal(key, schema.ScheduledCompactKeyName)
	case own.ID():
		return change{b, key, value, 0, nil}, !bytes.Equal(key, positionKey) && !bytes.Equal(key, linkKey) && !bytes.Equal(key, sumKey)
	case slots.ID(), schema.Lease.ID(), schema.Alarm.ID(), schema.Auth.ID(), schema.AuthUsers.ID(), schema.AuthRoles.ID():
		return change{b, key, value, 0, nil}, true
	}
	return change{}, false
}

// present returns the value of a put for changeOf. etcd puts an alarm with the value nil.
func present(value []byte) []byte {
	if value == nil {
		return []byte{}
	}
	return value
}

// load reads everything from a database, and adds the versions of the keys to an index. tx returns
// values with their seals.
func (c *contents) load(tx backend.UnsafeReader, sizes *index) error {
	c.hash, c.elements = statehash.Set{}, make(map[[16]byte]consensus.Digest)
	compacted, _ := mvcc.UnsafeReadScheduledCompact(tx)
	versions := lineage{compacted: max(compacted, 1), newest: make(map[[16]byte]version)}
	for _, b := range []backend.Bucket{schema.Key, schema.Meta, own, slots, schema.Lease, schema.Alarm, schema.Auth, schema.AuthUsers, schema.AuthRoles} {
		err := tx.UnsafeForEach(b, func(key, value []byte) (err error) {
			var previous link
			if hasSeals(b.Name()) {
				if value, previous, err = unseal(b.Name(), key, value); err != nil {
					return err
				}
			}
			w, counts := changeOf(b, key, present(value))
			if !counts {
				return nil
			}
			old, element := c.replace(w)
			if b.ID() != schema.Key.ID() {
				return nil
			}
			sizes.add(w)
			if w.revision > versions.compacted {
				if versions.last.Main > versions.compacted && previous != c.head {
					return damage("revision %x does not continue the chain", key)
				}
				c.head = previous.next(key, old, element)
			}
			return versions.add(w, key, value)
		})
		if err != nil {
			return err
		}
	}
	for _, element := range c.elements {
		c.hash.Insert(element)
	}
	return nil
}

// A lineage checks what the hashes cannot: that the chain begins right after the compaction, and that
// etcd builds the right index from the versions, also from those that only await their removal.
type lineage struct {
	compacted int64
	last      mvcc.Revision
	newest    map[[16]byte]version // by change.id
}

// A version has the revision that created a key, and the number of its changes since. It is zero
// after a deletion.
type version struct{ created, number int64 }

func (l *lineage) add(w change, key, value []byte) error {
	var kv mvccpb.KeyValue
	at, id := mvcc.BytesToRev(key), w.id()
	valid := proto.Unmarshal(value, &kv) == nil && bytes.Equal(kv.Key, w.key) && at.GreaterThan(l.last)
	if at.Main > l.compacted && l.last.Main <= l.compacted {
		valid = valid && at == mvcc.Revision{Main: l.compacted + 1}
	}
	now := version{kv.CreateRevision, kv.Version}
	switch before, known := l.newest[id]; {
	case w.value == nil:
		plain, n := cutNotes(value)
		valid = valid && n.holder == "" && len(plain) == 1+protowire.SizeBytes(len(w.key))
	case kv.ModRevision != at.Main:
		valid = false
	case known:
		valid = valid && now == version{cmp.Or(before.created, at.Main), before.number + 1}
	}
	if !valid {
		return damage("revision %x does not follow from the earlier ones", key)
	}
	l.last, l.newest[id] = at, now
	return nil
}

// next returns the link after a version with a key in the file.
func (l link) next(key []byte, old, element consensus.Digest) link {
	var b [len(l) + 2*len(old) + 32]byte
	sum := sha256.Sum256(append(append(append(append(b[:0], l[:]...), old[:]...), element[:]...), key...))
	return link(sum[:])
}

// apply adds a change to the hashes. key belongs to the write to the file.
func (c *contents) apply(w change, key []byte) {
	old, element := c.replace(w)
	if w.bucket.ID() == schema.Key.ID() {
		c.head = c.head.next(key, old, element)
	}
	if w.value == nil {
		element = consensus.Digest{}
	}
	if c.pending = append(c.pending, replacement{old, element}); len(c.pending) == hashedApart {
		full := c.pending
		c.pending = make([]replacement, 0, hashedApart)
		c.hashing.Wait()
		c.hashing.Go(func() { c.addToHash(full) })
	}
}

func (c *contents) addToHash(all []replacement) {
	for _, one := range all {
		if one.old != (consensus.Digest{}) {
			c.hash.Remove(one.old)
		}
		if one.element != (consensus.Digest{}) {
			c.hash.Insert(one.element)
		}
	}
}

// replace replaces an element. old is zero if there was none.
func (c *contents) replace(w change) (old, element consensus.Digest) {
	id, element := w.id(), w.element()
	if old = c.elements[id]; w.value != nil {
		c.elements[id] = element
	} else {
		delete(c.elements, id)
	}
	return old, element
}

func (w change) id() (id [16]byte) {
	full := sha256.Sum256(append([]byte{byte(w.bucket.ID())}, w.key...))
	return [16]byte(full[:])
}

func (w change) element() consensus.Digest {
	h := sha256.New()
	h.Write(binary.BigEndian.AppendUint32([]byte{byte(w.bucket.ID())}, uint32(len(w.key))))
	h.Write(w.key)
	h.Write(w.value)
	h.Write(w.notes)
	return consensus.Digest(h.Sum(nil))
}

// digest returns the digest of the state with its revisions, size and position. It leaves out the
// LSNs of the log, which the dispatcher compares with the log itself.
func (c *contents) digest(r revisions, size int64, at position) consensus.Digest {
	c.hashing.Wait()
	c.addToHash(c.pending)
	c.pending = c.pending[:0]
	b := make([]byte, 0, 8*8+len(at.Clock)+len(c.head)+8*len(c.hash))
	for _, n := range []uint64{uint64(r.compacted), uint64(r.last), uint64(size), at.Done, at.Spent, at.Expired, at.Unswept, uint64(at.Block)} {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	b = append(append(b, at.Clock[:]...), c.head[:]...)
	for _, word := range &c.hash {
		b = binary.BigEndian.AppendUint64(b, word)
	}
	return sha256.Sum256(b)
}
