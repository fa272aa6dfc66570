package viewdb

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/consensus"
)

// A Tx collects the changes of one batch, and reads its own writes. Its methods return no errors:
// DB.Update returns the first one, and stores nothing.
type Tx struct {
	// Meta is a small value that is stored with the position, for numbers that change in most
	// batches. It is cheaper than a pair. Assign a new slice to change it.
	Meta []byte

	batch *pebble.Batch
	next  state
	err   error
}

// Get returns a copy of the value of a key, or nil if there is no such key.
func (tx *Tx) Get(key string) []byte {
	value, err := get(tx.batch, pairPrefix+key)
	tx.err = cmp.Or(tx.err, err)
	return value
}

// Set sets the value of a key. A nil value deletes the key; an empty value does not.
func (tx *Tx) Set(key string, value []byte) {
	tx.Replace(key, hashPair(key, tx.Get(key)), value)
}

// Replace is Set without a read, for an application that remembers the hashes of its pairs. before
// is the hash of the present pair, from Image.Put or the last Replace. The result is the hash of the
// new pair. The hash of an absent pair is zero.
func (tx *Tx) Replace(key string, before consensus.Digest, value []byte) consensus.Digest {
	after := hashPair(key, value)
	if after == before {
		return after
	}
	if before != (consensus.Digest{}) {
		tx.next.fingerprint.Remove(before)
	}
	if value == nil {
		tx.err = cmp.Or(tx.err, tx.batch.Delete([]byte(pairPrefix+key), nil))
		return after
	}
	tx.next.fingerprint.Insert(after)
	tx.err = cmp.Or(tx.err, tx.batch.Set([]byte(pairPrefix+key), value, nil))
	return after
}

// hashPair returns a pair's element of the fingerprint, or zero if value is nil.
func hashPair(key string, value []byte) (sum consensus.Digest) {
	if value != nil {
		h := sha256.New()
		h.Write(append(binary.BigEndian.AppendUint32(make([]byte, 0, 64), uint32(len(key))), key...))
		h.Write(value)
		h.Sum(sum[:0])
	}
	return sum
}

// get returns a copy of the value of a key in pebble, or nil if there is no such key.
func get(from pebble.Reader, key string) ([]byte, error) {
	value, closer, err := from.Get([]byte(key))
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read %q: %w", key, err)
	}
	value = append([]byte{}, value...)
	return value, closer.Close()
}
