package store

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/internal/wire"
)

// This file lets a node vote again after its store was lost. "Damage" in doc.go has the design.

// A promise bounds what a node has promised: nothing in a later segment than this one, and in this one
// no more than the bound. The zero promise knows nothing.
type promise struct {
	epoch    consensus.Epoch
	recovery uint64   // Segment.Recovery: a recovery may replace the segment of an epoch
	bound    []uint64 // the engine's; empty: unknown
}

// compare is negative if the promise is of an earlier segment than seg, and positive for a later one.
func (p promise) compare(seg consensus.Segment) int {
	return cmp.Or(cmp.Compare(p.epoch, seg.Epoch), cmp.Compare(p.recovery, seg.Recovery))
}

func (p promise) encode() []byte {
	w := wire.Writer{Buf: make([]byte, 0, 8*(2+len(p.bound)))}
	w.Uint64(uint64(p.epoch))
	w.Uint64(p.recovery)
	for _, n := range p.bound {
		w.Uint64(n)
	}
	return w.Buf
}

func decodePromise(b []byte) promise {
	r := wire.Reader{Rest: b}
	p := promise{epoch: consensus.Epoch(r.Uint64()), recovery: r.Uint64()}
	for len(r.Rest) >= 8 {
		p.bound = append(p.bound, r.Uint64())
	}
	return p
}

// Promise tells the store how far the promises of a segment's engine go, such as its term and its last
// index. The bound has at most 16 numbers. The engine calls Promise when it starts, and before each write
// that promises more. Promise does no I/O: the bound reaches the disk with the next write.
//
// An engine that calls Promise must obey Fence. A member whose engine does not call it observes after a
// Reset, until the next segment.
func (s *Store) Promise(seg consensus.Segment, bound ...uint64) {
	s.promises.Lock()
	defer s.promises.Unlock()
	if order := s.promises.made.compare(seg); order < 0 || order == 0 && len(bound) > 0 {
		s.setPromise(promise{seg.Epoch, seg.Recovery, bound})
	}
}

// setPromise needs the lock promises, unless the store is not open yet.
func (s *Store) setPromise(p promise) {
	s.promises.made = p
	s.fs.SetNote(p.encode())
}

// Fence returns the engine's last bound before a Reset, if the node has lost its promises in a segment;
// otherwise nil. The engine then begins with an empty area, possibly with a log that a snapshot has moved
// ahead of Position.Applied. It must act as if it had promised everything up to the bound. Once it has all
// that again, it calls EngineBatch.LiftFence. ErrNotMember if the node has lost promises in the segment
// without knowing their bound.
func (s *Store) Fence(seg consensus.Segment) ([]uint64, error) {
	switch fence := s.fence(); {
	case fence.compare(seg) < 0:
		return nil, nil
	case fence.compare(seg) == 0 && len(fence.bound) > 0:
		return fence.bound, nil
	}
	return nil, fmt.Errorf("%w: this node's log was damaged, and has lost its votes of epoch %d", consensus.ErrNotMember, seg.Epoch)
}

// Fenced reports whether the node still lacks promises of a segment, so that its vote does not count fully.
func (s *Store) Fenced(seg consensus.Segment) bool { return s.fence().compare(seg) >= 0 }

func (s *Store) fence() promise {
	s.promises.Lock()
	defer s.promises.Unlock()
	return s.promises.fence
}

// LiftFence ends the Fence, together with the other changes of the batch.
func (b *EngineBatch) LiftFence() error {
	b.lifts = true
	return errors.Join(b.b.Delete([]byte{keyFence}, nil), b.b.Set([]byte{keyFormat}, b.area.store.format(storeVersion), nil))
}

func (s *Store) fenceLifted() {
	s.promises.Lock()
	defer s.promises.Unlock()
	if s.promises.fence.epoch != 0 {
		s.opts.Logger.Info("this node has all that it had promised before the damage, and votes again")
	}
	s.promises.fence = promise{}
}

// setFence stores a fence, unless it is zero. Version 1.0 would vote despite it, and so must refuse the store.
func (s *Store) setFence(b *pebble.Batch, fence promise) error {
	if fence.epoch == 0 {
		return nil
	}
	return errors.Join(b.Set([]byte{keyFence}, fence.encode(), nil), b.Set([]byte{keyFormat}, s.format(fencedVersion), nil))
}

func (s *Store) loadFence() error {
	v, err := s.get([]byte{keyFence})
	if s.promises.fence = decodePromise(v); errors.Is(err, pebble.ErrNotFound) {
		return nil
	}
	return err
}

// Suffixes of the store's directory.
const (
	DamagedSuffix = ".damaged" // the store that Reset has replaced
	resetSuffix   = ".new"     // the store that is about to replace it
)

// Reset replaces a damaged store, which is not open, by an empty one with a Fence. The node then gets the
// log from the other nodes. The old directory gets the DamagedSuffix, and the caller deletes it in the end.
// Reset is only for damage that Options.Damage reports. A store that is sound but old, such as a restored
// copy, has an old bound too.
//
// prepare may write to the new store, or refuse it by an error, before it replaces the old one. bounded
// says whether the node will vote again in its last segment. prepare may be nil.
func Reset(ctx context.Context, opts Options, prepare func(fresh *Store, bounded bool) error) error {
	opts.ensureDefaults()
	files, dir, old := opts.FS, opts.Dir, newStore(opts)
	if err := old.recoverFiles(false); err != nil && !errors.Is(err, consensus.ErrCorrupt) {
		return err
	}
	fence := old.promises.made
	opts.Dir += resetSuffix
	if err := files.RemoveAll(opts.Dir); err != nil {
		return err
	}
	s, err := Open(ctx, opts)
	if err != nil {
		return err
	}
	if s.setPromise(fence); fence.epoch != 0 {
		err = s.write(true, func(b *pebble.Batch) error {
			return errors.Join(s.setFence(b, fence), b.Set([]byte{keyMayVote}, binary.BigEndian.AppendUint64(nil, uint64(fence.epoch)), nil))
		})
	}
	if err == nil && prepare != nil {
		err = prepare(s, len(fence.bound) > 0)
	}
	if err = errors.Join(err, s.Close()); err != nil {
		return errors.Join(err, files.RemoveAll(opts.Dir))
	}
	if err := cmp.Or(files.RemoveAll(dir+DamagedSuffix), files.Rename(dir, dir+DamagedSuffix)); err != nil {
		return err
	}
	opts.Damage.CountRepair()
	return FinishReset(old.opts)
}

// FinishReset completes a Reset that a crash has interrupted between its two renames. Otherwise it does
// nothing. Without it, the node would begin with a new disk.
func FinishReset(opts Options) error {
	opts.ensureDefaults()
	_, old := opts.FS.Stat(opts.Dir)
	if _, fresh := opts.FS.Stat(opts.Dir + resetSuffix); fresh == nil && errors.Is(old, fs.ErrNotExist) {
		return cmp.Or(opts.FS.Rename(opts.Dir+resetSuffix, opts.Dir), disk.SyncDir(opts.FS, opts.FS.PathDir(opts.Dir)))
	}
	return nil
}
