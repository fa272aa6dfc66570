package diskstate

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/apps"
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

	files *directory

	meter   *apps.Meter // of the running command
	running bool        // in Run
	storing bool        // in a call of pebble, whose panic is this replica's fault and not the command's
	undo    []pair      // the earlier values of the running command's writes
}

type pair struct {
	key   string
	value []byte
}

// MaxSize bounds a state whatever its quota, because Restore writes it in one batch of pebble.
const MaxSize = 3 << 30

// What Run charges in steps, beside the bytes.
const (
	runSteps = 8
	getSteps = 16
	setSteps = 16
)

// pairSize is what a pair counts for in the quota.
func pairSize(key string, value []byte) int64 {
	if value == nil {
		return 0
	}
	return int64(len(key) + len(value) + 64)
}

// Run calls f as one command with size bytes, and charges m for them and for each Get and Set. An
// empty budget ends f with a panic, which f must not recover. f charges m for its other work.
//
// Run undoes the writes of f if it returns an error: one of m, apps.ErrQuota, or an apps.Panic.
func (tx *Tx) Run(m *apps.Meter, size int, f func()) (err error) {
	tx.undo = tx.undo[:0]
	if err := m.Charge(runSteps, 2*size); err != nil {
		return err
	}
	before, meta := tx.next.size, tx.Meta
	tx.meter, tx.running = m, true
	defer func() {
		tx.meter, tx.running = nil, false
		if tx.storing {
			return
		}
		if cause := recover(); cause != nil {
			err = apps.Panic{Value: cause}
		}
		if err = cmp.Or(m.Err(), err, m.Resize(before, tx.next.size)); err == nil && tx.next.size > MaxSize {
			err = apps.ErrQuota
		}
		if err != nil {
			tx.rollBack(meta)
		}
	}()
	f()
	return nil
}

// rollBack undoes the last Run, before which Meta was meta.
func (tx *Tx) rollBack(meta []byte) {
	for _, earlier := range slices.Backward(tx.undo) {
		tx.Set(earlier.key, earlier.value)
	}
	tx.Meta, tx.undo = meta, tx.undo[:0]
}

// Vote is apps.Vote.Decide. After an error of the Tx it does not vote, because the refusal may be this
// replica's fault.
func (tx *Tx) Vote(b apps.Vote, refusal error) (commit bool) {
	if tx.err == nil {
		commit, tx.err = b.Decide(refusal)
	}
	return commit
}

func (tx *Tx) charge(steps, bytes int) {
	if err := tx.meter.Charge(steps, bytes); err != nil {
		panic(err)
	}
}

// Get returns a copy of the value of a key, or nil if there is no such key.
func (tx *Tx) Get(key string) []byte {
	tx.storing = true
	value, err := get(tx.batch, pairPrefix+key)
	tx.storing, tx.err = false, cmp.Or(tx.err, err)
	tx.charge(getSteps, len(key)+len(value))
	return value
}

// Set sets the value of a key. A nil value deletes the key; an empty value does not.
func (tx *Tx) Set(key string, value []byte) {
	old := tx.Get(key)
	tx.charge(setSteps, 3*len(key)+len(old)+2*len(value))
	if tx.running {
		tx.undo = append(tx.undo, pair{key, old})
	}
	tx.storing = true
	tx.Replace(key, hashPair(key, old), value)
	tx.storing = false
	tx.next.size += pairSize(key, value) - pairSize(key, old)
}

// Replace is Set without a read and outside of Run, for an application with an Image. before is the
// hash of the present pair, from Image.Put or the last Replace. The result is the hash of the new
// pair. The hash of an absent pair is zero.
func (tx *Tx) Replace(key string, before consensus.Digest, value []byte) consensus.Digest {
	after := hashPair(key, value)
	if after == before {
		return after
	}
	if before != (consensus.Digest{}) {
		tx.next.stateHash.Remove(before)
	}
	if value == nil {
		tx.err = cmp.Or(tx.err, tx.batch.Delete([]byte(pairPrefix+key), nil))
		return after
	}
	tx.next.stateHash.Insert(after)
	tx.err = cmp.Or(tx.err, tx.batch.Set([]byte(pairPrefix+key), value, nil))
	return after
}

// hashPair returns a pair's element of the state hash, or zero if value is nil.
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
