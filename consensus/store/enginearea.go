package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/wire"
)

// This file gives an engine with a log of its own a place in the Store's pebble instance
// (EngineArea), and access to its segment's position (Position).
//
// The area and the entries share one write-ahead log, so a crash leaves a prefix of all writes,
// synced or not. If a write to an engine's area begins after an Apply has returned, it never
// survives a crash without that Apply. The same holds in the other order.

// keyEngine is the kind of the engines' keys: 'x' | epoch 8 | the engine's own key. Each engine
// documents its keys and values.
const keyEngine = 'x'

// keyMember is the one key of an EngineArea that the engine must not use: see Replica.Enter.
const keyMember = 'm'

// An EngineArea is the part of a node's log store that belongs to the engine of one epoch. Its
// methods may be called concurrently.
type EngineArea struct {
	store  *Store
	prefix []byte
}

// EngineArea returns the area of an epoch's engine. The epoch need not be in the segment list yet,
// because engines already write during Prepare.
func (s *Store) EngineArea(epoch consensus.Epoch) *EngineArea {
	return &EngineArea{store: s, prefix: key(keyEngine, epoch)}
}

// Hold marks the area as used by an engine until release is called. It is not a lock: see Held.
func (a *EngineArea) Hold() (release func()) {
	epoch := a.epoch()
	add := func(n int) {
		a.store.mu.Lock()
		defer a.store.mu.Unlock()
		if a.store.mu.held == nil {
			a.store.mu.held = map[consensus.Epoch]int{}
		}
		if a.store.mu.held[epoch] += n; a.store.mu.held[epoch] == 0 {
			delete(a.store.mu.held, epoch)
		}
	}
	add(1)
	return sync.OnceFunc(func() { add(-1) })
}

// Held reports whether an engine uses the area. A sealed engine may still do so beside the engines
// of later epochs.
func (a *EngineArea) Held() bool {
	a.store.mu.RLock()
	defer a.store.mu.RUnlock()
	return a.store.mu.held[a.epoch()] > 0
}

func (a *EngineArea) epoch() consensus.Epoch {
	return consensus.Epoch(binary.BigEndian.Uint64(a.prefix[1:]))
}

func (a *EngineArea) key(k []byte) []byte {
	return append(append(make([]byte, 0, len(a.prefix)+len(k)), a.prefix...), k...)
}

// Get returns a copy of a value, or nil if there is none.
func (a *EngineArea) Get(k []byte) ([]byte, error) {
	if err := a.store.enter(); err != nil {
		return nil, err
	}
	defer a.store.leave()
	v, err := a.store.get(a.key(k))
	switch {
	case errors.Is(err, pebble.ErrNotFound):
		return nil, nil
	case err != nil:
		return nil, a.store.lost(openError(err))
	case v == nil:
		return []byte{}, nil
	}
	return v, nil
}

// Scan calls f for the keys in [lo, hi), in order, until f returns an error. k and v are valid only
// during the call.
func (a *EngineArea) Scan(lo, hi []byte, f func(k, v []byte) error) error {
	if err := a.store.enter(); err != nil {
		return err
	}
	defer a.store.leave()
	var ended error
	err := a.store.each(a.key(lo), a.key(hi), func(k, v []byte) error {
		ended = f(k[len(a.prefix):], v)
		return ended
	})
	if ended != nil {
		return ended
	}
	return a.store.lost(err)
}

// Write fills a batch and commits it atomically; with sync, it is durable when Write returns. The
// error is ErrClosed or ErrFailed. After ErrFailed the batch may or may not be stored, and the
// store accepts no more writes (invariant 10).
func (a *EngineArea) Write(sync bool, fill func(*EngineBatch) error) error {
	if err := a.store.enter(); err != nil {
		return err
	}
	defer a.store.leave()
	batch := &EngineBatch{area: a}
	err := a.store.write(sync, func(b *pebble.Batch) error {
		batch.b = b
		if err := fill(batch); err != nil {
			return err
		}
		return batch.writeFiles()
	})
	if err != nil {
		return err
	}
	if batch.lifts {
		a.store.fenceLifted()
	}
	return batch.committed()
}

// An EngineBatch collects the changes of one Write.
type EngineBatch struct {
	area *EngineArea
	b    *pebble.Batch

	files []payloadFile // see Refer
	holds []*hold       // on these files
	lifts bool          // see LiftFence
}

// Set stores the concatenation of the parts under a key.
func (b *EngineBatch) Set(k []byte, parts ...[]byte) error {
	size := 0
	for _, p := range parts {
		size += len(p)
	}
	op := b.b.SetDeferred(len(b.area.prefix)+len(k), size)
	copy(op.Key[copy(op.Key, b.area.prefix):], k)
	v := op.Value[:0]
	for _, p := range parts {
		v = append(v, p...)
	}
	return op.Finish()
}

// Delete removes a key, which need not exist.
func (b *EngineBatch) Delete(k []byte) error { return b.b.Delete(b.area.key(k), nil) }

// DeleteRange removes the keys in [lo, hi).
func (b *EngineBatch) DeleteRange(lo, hi []byte) error {
	return b.b.DeleteRange(b.area.key(lo), b.area.key(hi), nil)
}

// Enter records that this disk has entered the engine's epoch. The disk may vote from the
// next epoch on. Replica.Enter calls it; so does an engine that stores its membership itself.
func (b *EngineBatch) Enter() error {
	return b.b.Set([]byte{keyMayVote}, binary.BigEndian.AppendUint64(nil, uint64(b.area.epoch())+1), nil)
}

// Enter checks that this disk may vote in the segment as the member with an id (invariants 12 and
// 13). An engine with votes calls it before it reads its area. version covers everything that the
// engine stores. ErrVersion if the area has another one, ErrNotMember if the disk must not vote.
//
// The first call in an epoch returns true. In one synced batch it uses up the permission to vote,
// empties the area unless keep is set, and stores under the key "m": version 1 | epoch identity 32 |
// member 8.
func (r *Replica) Enter(member uint64, version byte, keep bool) (first bool, err error) {
	seg, area, at := r.seg, r.store.EngineArea(r.seg.Epoch), r.Position()
	entered, err := area.Entered(seg.Identity, version)
	_, named := seg.Spec.MemberByID(member)
	switch {
	case err != nil:
		return false, err
	case !named:
		return false, fmt.Errorf("%w: the spec of epoch %d has no member with id %d", consensus.ErrNotMember, seg.Epoch, member)
	case at.Observed:
		return false, fmt.Errorf("%w: this node has observed epoch %d, so its engine cannot continue the epoch", consensus.ErrNotMember, seg.Epoch)
	case entered == member:
		r.store.Promise(seg)
		return false, nil
	case entered != 0:
		return false, fmt.Errorf("%w: this disk belongs to %s in epoch %d, not to %s", consensus.ErrNotMember, seg.Spec.NameOf(entered), seg.Epoch, seg.Spec.NameOf(member))
	}
	fence, err := r.store.Fence(seg)
	if err != nil {
		return false, err
	}
	switch mayVote, err := r.store.MayVote(seg.Epoch); {
	case err != nil:
		return false, err
	case !mayVote:
		return false, fmt.Errorf("%w: the disk has no identity for epoch %d, and no permission to vote; it may have replaced a lost disk", consensus.ErrNotMember, seg.Epoch)
	case at.Applied > 0 || at.Next > seg.Base && fence == nil:
		return false, fmt.Errorf("%w: the disk has entries of epoch %d, but not the epoch's identity", consensus.ErrNotMember, seg.Epoch)
	}
	r.store.Promise(seg)
	return true, area.Write(true, func(b *EngineBatch) (err error) {
		if !keep {
			err = b.DeleteRange([]byte{0}, []byte{0xff}) // left by an abandoned preparation
		}
		if fence == nil { // the promises of earlier segments no longer matter
			err = errors.Join(err, b.LiftFence())
		}
		id := binary.BigEndian.AppendUint64(nil, member)
		return errors.Join(err, b.Set([]byte{keyMember}, []byte{version}, seg.Identity[:], id), b.Enter())
	})
}

// Entered returns the id with which this disk has entered the epoch with an identity, or 0 if it
// has not. ErrVersion if Replica.Enter has stored another version.
func (a *EngineArea) Entered(identity consensus.Digest, version byte) (member uint64, err error) {
	v, err := a.Get([]byte{keyMember})
	if err != nil || len(v) == 0 {
		return 0, err
	}
	if err := consensus.CheckVersion(fmt.Sprintf("the format of the engine's data of epoch %d", a.epoch()), uint32(v[0]), uint32(version)); err != nil {
		return 0, err
	}
	r := &wire.Reader{Rest: v[1:]}
	if stored, member := r.Digest(), r.Uint64(); r.End() == nil && stored == identity {
		return member, nil
	}
	return 0, nil
}

// AllowVoting records, synced, that this disk has been the node's only one since before an epoch began.
// So the node cannot have voted in that epoch, or a later one, with a disk that is gone.
//
// For the first epoch, the other members confirm this ("New disks" in package virtual), or `init`
// if there are none. For a later epoch, the preparation of a reconfiguration calls AllowVoting after a
// quorum has confirmed that the epoch has not begun. The record stays true if the preparation is
// abandoned.
func (s *Store) AllowVoting(epoch consensus.Epoch) error {
	if err := s.enter(); err != nil {
		return err
	}
	defer s.leave()
	since, err := s.mayVoteSince()
	// The disk may vote already, or has entered an epoch and may vote from the next one
	// on.
	if err != nil || since != 0 {
		return err
	}
	return s.write(true, func(b *pebble.Batch) error {
		return b.Set([]byte{keyMayVote}, binary.BigEndian.AppendUint64(nil, uint64(epoch)), nil)
	})
}

// MayVote reports whether this disk may begin to vote in an epoch. A disk that was wiped and filled
// again by following the log may not vote, because it has forgotten the node's votes.
func (s *Store) MayVote(epoch consensus.Epoch) (bool, error) {
	if err := s.enter(); err != nil {
		return false, err
	}
	defer s.leave()
	since, err := s.mayVoteSince()
	return since != 0 && since <= epoch, err
}

func (s *Store) mayVoteSince() (consensus.Epoch, error) {
	v, err := s.get([]byte{keyMayVote})
	switch {
	case errors.Is(err, pebble.ErrNotFound):
		return 0, nil
	case err != nil:
		return 0, openError(err)
	case len(v) != 8:
		return 0, fmt.Errorf("%w: permission to vote of %d bytes", consensus.ErrCorrupt, len(v))
	}
	return consensus.Epoch(binary.BigEndian.Uint64(v)), nil
}

// SegmentEnd returns how a segment ended; false if this node knows no end.
func (s *Store) SegmentEnd(epoch consensus.Epoch) (consensus.SegmentEnd, bool, error) {
	if err := s.enter(); err != nil {
		return consensus.SegmentEnd{}, false, err
	}
	defer s.leave()
	return s.segmentEnd(epoch)
}

func (s *Store) segmentEnd(epoch consensus.Epoch) (consensus.SegmentEnd, bool, error) {
	v, err := s.get(key(keySealed, epoch))
	switch {
	case errors.Is(err, pebble.ErrNotFound):
		return consensus.SegmentEnd{}, false, nil
	case err != nil:
		return consensus.SegmentEnd{}, false, openError(err)
	}
	end, err := consensus.DecodeSegmentEnd(v)
	if err != nil {
		return consensus.SegmentEnd{}, false, fmt.Errorf("%w: end of epoch %d: %v", consensus.ErrCorrupt, epoch, err)
	}
	return end, true, nil
}

// VerifyEnd returns an error if a Seal that another node reports for a segment does
// not fit this node's log, its Checkpoint or its Chain. The end must have passed SegmentEnd.Verify.
func (s *Store) VerifyEnd(seg consensus.Segment, end consensus.SegmentEnd) error {
	if _, known, err := s.SegmentEnd(seg.Epoch); err != nil || known { // this node holds the Seal by now
		return err
	}
	return errors.Join(s.continuedByEnd(end), s.opts.expected(append(s.Segments()[:seg.Epoch], *end.Next(seg))))
}

// continuedByEnd returns an error if a Seal cannot follow the entries that this node holds of its
// last segment.
func (s *Store) continuedByEnd(end consensus.SegmentEnd) error {
	if err := s.enter(); err != nil {
		return err
	}
	defer s.leave()
	e, next := end.Seal, s.Next()
	switch {
	case end.Recovery != nil || e.LSN > next: // nothing to compare
		return nil
	case e.LSN < next:
		return fmt.Errorf("%w: a peer reports that epoch %d ends at lsn %d, but this node holds it up to %d", consensus.ErrInvalid, e.Epoch, e.LSN, next-1)
	}
	digest, err := s.digestAt(e.LSN - 1)
	if err != nil {
		return err
	}
	return e.Verify(digest)
}

// A Position is a consistent view of how far a segment was applied on this node.
type Position struct {
	Applied   uint64           // the engine's own position
	Next      consensus.LSN    // the first LSN not held
	UnixMilli uint64           // of the entry at Next-1
	Digest    consensus.Digest // of the log up to Next-1
	Sealed    bool
	Started   bool // see Replica.Started
	// Observed: some entries did not come from the segment's engine. The engine must not continue
	// from Applied.
	Observed bool
}

// Position returns the replica's.
func (r *Replica) Position() Position {
	m := r.position()
	return Position{Applied: m.applied, Next: m.next, UnixMilli: m.unixMilli, Digest: m.digest, Sealed: m.sealed, Started: m.started, Observed: m.observed}
}

// AnswerSealed returns the results of an append to a sealed segment: the offset if the record is in
// the segment, otherwise ErrSealed. It does not need the other members. It panics if the segment is
// not sealed on this node.
func (r *Replica) AnswerSealed(rec consensus.Record) (consensus.Offset, error) {
	if err := r.live(); err != nil {
		return 0, err
	}
	if !r.position().sealed {
		panic(fmt.Sprintf("consensus: epoch %d is not sealed on this node", r.seg.Epoch))
	}
	r.store.apply.Lock()
	defer r.store.apply.Unlock()
	return r.sealedSequencer(r.store.apply.seq.state).Next(0, rec).Answer(r.seg)
}

// Fail makes the store fail after an engine's own write to the disk has failed (invariant 10). It
// returns the ErrFailed that all later calls get.
func (a *EngineArea) Fail(cause error) error {
	a.store.fatal(cause)
	return a.store.failure()
}
