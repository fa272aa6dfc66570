package store

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/consensus"
)

// This file stores the state of the admission of new disks (package virtual):
// this disk's name and state, and the name of each other member's disk in the first segment.

// A Disk is the random name of a node's log store. After losing its disk, a node has another name.
type Disk [16]byte

func (d Disk) String() string { return fmt.Sprintf("%x", d[:4]) }

// An Admission is the question of a member with a new disk to the other members of the first
// segment.
type Admission struct {
	Disk Disk
	// Bind: store, synced, that the member takes part with this disk, so that no other disk of the
	// member is admitted. Without Bind, nothing is stored.
	Bind bool
}

// A DiskState says how far the admission of a new disk has come.
type DiskState byte

// States of a disk.
const (
	DiskUnmarked DiskState = iota // not new, as far as is known: it may have been refilled
	DiskNew                       // created by `init`; the others have not confirmed it yet
	DiskAdmitted                  // enough of them have stored this disk's name
	DiskKnown                     // all other members have stored it
	DiskRefused                   // the other members know the node with another disk
)

// MarkNew marks, synced, that `init` created this store for a member of the first segment. The
// member may vote after the other members have confirmed that they know no other disk of it.
// MarkNew does nothing if the store is already marked.
func (s *Store) MarkNew() error {
	if err := s.enter(); err != nil {
		return err
	}
	defer s.leave()
	s.admission.Lock()
	defer s.admission.Unlock()
	_, is, err := s.disk()
	if err != nil || is != DiskUnmarked {
		return err
	}
	var d Disk
	rand.Read(d[:]) // never fails
	return s.write(true, func(b *pebble.Batch) error { return b.Set([]byte{keyDisk}, append(d[:], byte(DiskNew)), nil) })
}

// disk returns the store's name and state.
func (s *Store) disk() (d Disk, is DiskState, err error) {
	v, err := s.get([]byte{keyDisk})
	switch {
	case errors.Is(err, pebble.ErrNotFound):
		return d, DiskUnmarked, nil
	case err != nil:
		return d, DiskUnmarked, openError(err)
	case len(v) != len(d)+1 || v[len(d)] == byte(DiskUnmarked) || v[len(d)] > byte(DiskRefused):
		return d, DiskUnmarked, fmt.Errorf("%w: name of the disk, %x", consensus.ErrCorrupt, v)
	}
	return Disk(v[:len(d)]), DiskState(v[len(d)]), nil
}

// Disk returns the disk's name and state. A new disk that has followed the log before its
// admission counts as DiskUnmarked.
func (s *Store) Disk() (d Disk, is DiskState, err error) {
	if err := s.enter(); err != nil {
		return d, is, err
	}
	defer s.leave()
	d, is, err = s.disk()
	if err == nil && is == DiskNew && !s.untouched() {
		is = DiskUnmarked
	}
	return d, is, err
}

// untouched reports whether the store holds nothing but the genesis.
func (s *Store) untouched() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return len(s.mu.segments) == 1 && s.mu.next == 1 && s.mu.pending == nil && !s.mu.positions[0].observed
}

// SetDiskState stores, synced, the disk's state. For DiskAdmitted, the same batch vouches for
// the disk.
func (s *Store) SetDiskState(is DiskState) error {
	if err := s.enter(); err != nil {
		return err
	}
	defer s.leave()
	s.admission.Lock()
	defer s.admission.Unlock()
	d, _, err := s.disk()
	if err != nil {
		return err
	}
	return s.write(true, func(b *pebble.Batch) error {
		errs := []error{b.Set([]byte{keyDisk}, append(d[:], byte(is)), nil)}
		if is == DiskAdmitted {
			errs = append(errs, b.Set([]byte{keyMayVote}, binary.BigEndian.AppendUint64(nil, 1), nil))
		}
		return errors.Join(errs...)
	})
}

// Admit returns nil if this node has not seen another member of the first segment with another disk
// than d. With bind, it also stores, synced, that the member takes part with d. ErrOtherDisk: this
// node has seen another disk. ErrNotMember: this node cannot know, because it has not taken part
// from the beginning.
func (s *Store) Admit(member uint64, d Disk, bind bool) error {
	if err := s.enter(); err != nil {
		return err
	}
	defer s.leave()
	s.admission.Lock()
	defer s.admission.Unlock()
	switch _, is, err := s.disk(); {
	case err != nil:
		return err
	case is != DiskAdmitted && is != DiskKnown && !(is == DiskNew && s.untouched()):
		return fmt.Errorf("%w: this disk has not taken part since the beginning", consensus.ErrNotMember)
	}
	seen, err := s.get(key(keySeen, member))
	switch {
	case errors.Is(err, pebble.ErrNotFound) && bind:
		return s.write(true, func(b *pebble.Batch) error { return b.Set(key(keySeen, member), d[:], nil) })
	case errors.Is(err, pebble.ErrNotFound):
		return nil
	case err != nil:
		return openError(err)
	case !bytes.Equal(seen, d[:]):
		return fmt.Errorf("%w: it takes part with disk %x, not %v", consensus.ErrOtherDisk, seen[:min(4, len(seen))], d)
	}
	return nil
}
