package kv

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/proto"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
)

// contents has the hash of everything that commands can change: the newest version of each key, the
// revisions, leases, users, roles and alarms. It is a function of the database file, and computed
// anew when the file is opened. So a node that restores a forged snapshot has another digest than
// the others. Older versions of keys are not covered, because each node removes them in its own
// time.
type contents struct {
	hash     view.SetHash
	elements map[[16]byte]consensus.Digest // by the hash of what identifies them
}

// A change is a write to the database, as contents sees it.
type change struct {
	bucket   backend.Bucket
	key      []byte
	value    []byte // nil: the element is gone
	revision int64  // in the bucket of the keys
}

// changeOf returns the change that a write means, and false if it means nothing to clients. value
// is nil for a deletion.
func changeOf(b backend.Bucket, key, value []byte) (change, bool) {
	switch b.ID() {
	case schema.Key.ID():
		var kv mvccpb.KeyValue
		if proto.Unmarshal(value, &kv) != nil {
			return change{}, false // etcd wrote it a moment ago
		}
		if mvcc.IsTombstone(key) {
			value = nil
		}
		return change{b, kv.Key, value, mvcc.BytesToRev(key).Main}, true
	case schema.Meta.ID():
		return change{b, key, value, 0}, bytes.Equal(key, schema.ScheduledCompactKeyName)
	case own.ID():
		return change{b, key, value, 0}, !bytes.Equal(key, positionKey)
	case schema.Lease.ID(), schema.Alarm.ID(), schema.Auth.ID(), schema.AuthUsers.ID(), schema.AuthRoles.ID():
		return change{b, key, value, 0}, true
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

// load reads everything from a database, and adds the versions of the keys to an index.
func (c *contents) load(tx backend.UnsafeReader, sizes *index) error {
	c.hash, c.elements = view.SetHash{}, make(map[[16]byte]consensus.Digest)
	for _, b := range []backend.Bucket{schema.Key, schema.Meta, own, schema.Lease, schema.Alarm, schema.Auth, schema.AuthUsers, schema.AuthRoles} {
		err := tx.UnsafeForEach(b, func(key, value []byte) error {
			w, counts := changeOf(b, key, present(value))
			if counts && b.ID() == schema.Key.ID() {
				sizes.add(w)
			}
			if counts && w.value != nil {
				c.elements[w.id()] = w.element()
			} else if counts {
				delete(c.elements, w.id())
			}
			return nil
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

// apply replaces an element.
func (c *contents) apply(w change) {
	id := w.id()
	if old, there := c.elements[id]; there {
		c.hash.Remove(old)
		delete(c.elements, id)
	}
	if w.value != nil {
		element := w.element()
		c.hash.Insert(element)
		c.elements[id] = element
	}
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
	return consensus.Digest(h.Sum(nil))
}

// digest returns the digest of the state with its revisions, size and position. It leaves out the
// LSNs of the log, which the host compares with the log itself.
func (c *contents) digest(r revisions, size int64, at position) consensus.Digest {
	b := make([]byte, 0, 8*8+len(at.Clock)+8*len(c.hash))
	for _, n := range []uint64{uint64(r.compacted), uint64(r.last), uint64(size), at.Done, at.Spent, at.Expired, at.Unswept, uint64(at.Block)} {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	b = append(b, at.Clock[:]...)
	for _, word := range &c.hash {
		b = binary.BigEndian.AppendUint64(b, word)
	}
	return sha256.Sum256(b)
}
