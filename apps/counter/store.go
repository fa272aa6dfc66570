package counter

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/consensus"
)

// The keys in pebble. What a batch of the log changes is written at once, so the keys always match.
//
//	counter/NAME    the last number
//	request/HASH    the answer to a request, by the SHA-256 of its command
//	recent/SLOT     the HASH of a request; a new one takes the slot of the oldest
//	state           a state
const stateKey = "state"

func counterKey(name string) string { return "counter/" + name }
func requestKey(hash []byte) string { return "request/" + string(hash) }
func recentKey(slot uint64) string  { return "recent/" + string(bytes8(slot)) }
func bytes8(v uint64) []byte        { return binary.BigEndian.AppendUint64(nil, v) }

// number decodes what bytes8 encoded. A missing key counts as 0.
func number(b []byte) uint64 {
	if b == nil {
		return 0
	}
	return binary.BigEndian.Uint64(b)
}

// encode returns the fields of a state or a content in their order, big-endian.
func encode(v any) []byte {
	b, err := binary.Append(nil, binary.BigEndian, v)
	if err != nil {
		panic(err) // a field without a fixed size
	}
	return b
}

// An update collects what the commands of one batch write, and the first error.
type update struct {
	batch   *pebble.Batch // indexed: a command reads what the ones before it wrote
	content content       // after the commands so far
	err     error
}

// get returns the value of a key, nil if there is none.
func (u *update) get(key string) []byte {
	value, err := read(u.batch, key)
	u.err = cmp.Or(u.err, err)
	return value
}

func (u *update) set(key string, value []byte) {
	u.delete(key)
	u.content.Fingerprint.Insert(pairHash(key, value))
	u.err = cmp.Or(u.err, u.batch.Set([]byte(key), value, nil))
}

func (u *update) delete(key string) {
	if old := u.get(key); old != nil {
		u.content.Fingerprint.Remove(pairHash(key, old))
		u.err = cmp.Or(u.err, u.batch.Delete([]byte(key), nil))
	}
}

// read returns a copy of the value of a key, nil if there is none.
func read(from pebble.Reader, key string) ([]byte, error) {
	value, closer, err := from.Get([]byte(key))
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read %q: %w", key, err)
	}
	return bytes.Clone(value), closer.Close()
}

// pairHash returns the hash of a key and its value, for the fingerprint.
func pairHash(key string, value []byte) consensus.Digest {
	return sha256.Sum256(slices.Concat([]byte{byte(len(key))}, []byte(key), value))
}
