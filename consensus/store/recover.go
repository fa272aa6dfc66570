package store

import (
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/wire"
)

// How a node's store applies a Recovery.
//
//	Of the dead segment, this node holds
//
//	less than was recovered     just what was recovered     more, or a Seal, or a recovery
//	           │                           │                  with a lower count
//	           │                           │                           │
//	           │                           │                keep the rest in a file, cut it off
//	           │                           │                  (Recover; Await returns ErrCutOff)
//	           ▼                           ▼                           │
//	observe the dead segment    add the segment, in one  ◄─────────────┘
//	until it is complete  ────► synced batch
//	(Pending)           Apply
//
// # Who may vote in the new segment
//
// A disk may vote from an epoch on (AllowVoting) if the node cannot have voted in that epoch, or a
// later one, with a disk that is gone.
//
// A member of the dead segment that still has its disk needs nothing: entering the dead epoch has
// allowed its disk to vote from the next epoch on.
//
// A disk that has entered epochs which the recovery cuts off may vote in the new segment. It has
// been the node's disk all along, and has not voted under the new segment's identity.
//
// A recovery allows no other disk to vote. On an observer that becomes a member, and on a member that
// lost its disk, the operator must confirm (AllowVoting) that the node has not applied the recovery with
// another disk before.

// A RecoveryPlan describes the effect of a Recovery on a node's store.
type RecoveryPlan struct {
	Dead     consensus.Segment   // the segment that is recovered
	Segment  consensus.Segment   // the new segment after it
	Held     consensus.LSN       // the first LSN that this node does not hold before the recovery
	Cut      consensus.LSN       // the first LSN that is cut off; Held if none is
	Segments []consensus.Segment // segments that are removed from the segment list
	File     string              // file that keeps the cut entries; empty if there are none
	Pending  bool                // this node must first get missing entries before Base from others
	Done     bool                // the recovery was applied before
}

// Cuts reports whether the recovery removes entries or segments.
func (p RecoveryPlan) Cuts() bool { return p.Cut < p.Held || len(p.Segments) > 0 }

// PlanRecovery returns what Recover would do. Errors as in Recover.
func (s *Store) PlanRecovery(r consensus.SignedRecovery) (RecoveryPlan, error) {
	if err := s.enter(); err != nil {
		return RecoveryPlan{}, err
	}
	defer s.leave()
	s.apply.Lock()
	defer s.apply.Unlock()
	c, err := s.planRecovery(r)
	return c.RecoveryPlan, err
}

// Recover ends the dead segment on this node as the recovery says, and begins the next segment. If
// this node lacks entries before the recovery's base, the next segment begins when they have
// arrived. If it holds later entries, Recover first writes them to a file beside the store. One
// synced batch then removes them and changes the segment list. So Recover can be repeated, after a crash
// too. No loglet or Replica may be open: a running node uses
// AcceptRecovery.
//
// ErrInvalid: the recovery is not authorised, recovers a segment that this node does not know, or
// comes too late. It is too late if a recovery with a higher count was applied, if the segment
// ended by a Seal before the recovery's base, or if a later segment that a Seal began has ordered
// its SegmentStart. ErrDiverged: this node has another log before the base, and must be rebuilt.
// ErrTrimmed: too much was trimmed to cut so far back; the node can be rebuilt from a snapshot.
func (s *Store) Recover(r consensus.SignedRecovery) (RecoveryPlan, error) { return s.recover(r, true) }

// AcceptRecovery is Recover on a running node. It cuts nothing: if entries or segments must be cut,
// it returns ErrCutOff, and the node must stop.
func (s *Store) AcceptRecovery(r consensus.SignedRecovery) error {
	_, err := s.recover(r, false)
	return err
}

func (s *Store) recover(r consensus.SignedRecovery, cut bool) (RecoveryPlan, error) {
	if err := s.enter(); err != nil {
		return RecoveryPlan{}, err
	}
	defer s.leave()
	s.apply.Lock()
	defer s.apply.Unlock()
	if err := s.failure(); err != nil {
		return RecoveryPlan{}, err
	}
	c, err := s.planRecovery(r)
	if !cut && c.Cuts() && (err == nil || errors.Is(err, consensus.ErrTrimmed)) {
		err = fmt.Errorf("%w: the segment ends before lsn %d, but this node holds the log up to %d, and %d later segments", consensus.ErrCutOff, r.Base, c.Held-1, len(c.Segments))
	}
	if err == nil && !c.Done {
		err = s.cutBack(r, c)
	}
	if err != nil {
		return c.RecoveryPlan, fmt.Errorf("recover epoch %d at lsn %d: %w", r.Epoch-1, r.Base, err)
	}
	return c.RecoveryPlan, nil
}

// A cutback is a plan with the resulting state of the store.
type cutback struct {
	RecoveryPlan
	storedPosition storedPosition // of the dead segment
	window         *window
}

// planRecovery makes the plan. The caller holds apply, or is the only writer.
func (s *Store) planRecovery(r consensus.SignedRecovery) (c cutback, err error) {
	s.mu.RLock()
	segments, positions, trimmed := slices.Clone(s.mu.segments), slices.Clone(s.mu.positions), s.mu.trimmed
	c.Held, c.Cut = s.mu.next, s.mu.next
	s.mu.RUnlock()
	if r.Epoch < 2 || r.Epoch-1 > consensus.Epoch(len(segments)) {
		return c, fmt.Errorf("%w: the recovery begins epoch %d, and this node knows epochs 1 to %d only; it gets the others, and the recovery, from its peers",
			consensus.ErrInvalid, r.Epoch, len(segments))
	}
	c.Dead, c.Segment, c.storedPosition = segments[r.Epoch-2], r.Segment(), positions[r.Epoch-2]
	if err := r.Authorised(c.Dead); err != nil {
		return c, err
	}
	if c.Done, err = s.recovered(r); err != nil || c.Done {
		c.Pending = c.Done && int(c.Dead.Epoch) == len(segments)
		return c, err
	}
	if last := consensus.LastRecovery(segments[:c.Dead.Epoch]); r.Count <= last {
		return c, fmt.Errorf("%w: the recovery has count %d, but the log was recovered before with count %d: the count must be higher", consensus.ErrInvalid, r.Count, last)
	}
	if err := s.opts.expected(append(segments[:c.Dead.Epoch:c.Dead.Epoch], c.Segment)); err != nil {
		return c, fmt.Errorf("%w: %w", consensus.ErrInvalid, err)
	}
	c.Segments = segments[c.Dead.Epoch:]
	c.Pending = r.Base > c.storedPosition.next
	c.Cut = min(c.storedPosition.next, r.Base)
	if err := s.locate(r.Recovery, &c, trimmed); err != nil {
		return c, err
	}
	c.storedPosition.sealed = !c.Pending
	if c.Cut < c.Held {
		c.File = s.opts.FS.PathJoin(s.opts.FS.PathDir(s.opts.Dir), cutName(r.Recovery, c.Cut, c.Held))
	}
	c.window, err = s.loadWindow(c.storedPosition, key(keyRecord, c.Cut))
	return c, err
}

// recovered reports whether the store already has this recovery, applied or pending. It returns an
// error if the recovery must not replace the segment's present end.
func (s *Store) recovered(r consensus.SignedRecovery) (done bool, err error) {
	s.mu.RLock()
	have := s.mu.pending
	s.mu.RUnlock()
	if have != nil && have.Epoch != r.Epoch {
		have = nil
	}
	end, ended, err := s.segmentEnd(r.Epoch - 1)
	if err != nil {
		return false, err
	}
	if ended {
		have = end.Recovery
	}
	switch {
	case have != nil && have.Hash() == r.Hash():
		return true, nil
	case have != nil && have.Count >= r.Count:
		return false, fmt.Errorf("%w: epoch %d was recovered already, from lsn %d on, with count %d; this recovery has %d", consensus.ErrInvalid, r.Epoch-1, have.Base, have.Count, r.Count)
	case ended && have == nil && r.Base >= end.Tail():
		return false, fmt.Errorf("%w: epoch %d was sealed at lsn %d, before the recovery's base; the segment to recover is epoch %d", consensus.ErrInvalid, r.Epoch-1, end.Tail()-1, r.Epoch)
	}
	return false, s.final(r.Epoch)
}

// final returns an ErrInvalid if this node holds the committed SegmentStart of an epoch >= from that
// a Seal began. The administrators of earlier segments can then no longer change the log before that
// SegmentStart.
func (s *Store) final(from consensus.Epoch) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for i := int(from) - 1; i < len(s.mu.segments); i++ {
		if seg := s.mu.segments[i]; seg.Recovery == 0 && s.mu.positions[i].started {
			return fmt.Errorf("%w: epoch %d was sealed, and epoch %d has begun: its members have committed its SegmentStart; if the log has no quorum now, the segment to recover is epoch %d",
				consensus.ErrInvalid, seg.Epoch-1, seg.Epoch, len(s.mu.segments))
		}
	}
	return nil
}

// locate sets the dead segment's position to the cut, after checking that the cut is possible and that
// the log before it is the recovered log.
func (s *Store) locate(r consensus.Recovery, c *cutback, trimmed consensus.LSN) error {
	if err := s.canCut(c.Cut); err != nil {
		return err
	}
	if c.Cut < c.storedPosition.next {
		digest, err := s.digestAt(c.Cut - 1)
		if err != nil {
			return err
		}
		if err := r.Continues(digest, r.UnixMilli); err != nil { // first, because another log has other groups
			return err
		}
		c.storedPosition.next, c.storedPosition.digest = c.Cut, digest
		c.storedPosition.observed = true // the engine's position lies beyond the cut
		if c.storedPosition.unixMilli, err = s.clockBefore(c.Dead, c.Cut, trimmed, r.UnixMilli); err != nil {
			return err
		}
	}
	if c.Pending {
		return nil
	}
	return r.Continues(c.storedPosition.digest, c.storedPosition.unixMilli)
}

// CanCut returns an ErrTrimmed if a recovery could not remove the entries from an LSN on, because
// too much is trimmed.
func (s *Store) CanCut(cut consensus.LSN) error {
	if err := s.enter(); err != nil {
		return err
	}
	defer s.leave()
	return s.canCut(cut)
}

func (s *Store) canCut(cut consensus.LSN) error {
	from, trimmed := consensus.LSN(max(1, int64(cut)-int64(s.opts.Window))), s.Trimmed()
	if cut < s.Next() && (cut <= trimmed || !s.knows(from, cut)) {
		return fmt.Errorf("%w up to lsn %d: cutting the log back to lsn %d needs the record keys of the %d entries before", consensus.ErrTrimmed, trimmed, cut-1, s.opts.Window)
	}
	return nil
}

// knows reports whether the store has the record keys of [from, to). If it has the first, it has
// all.
func (s *Store) knows(from, to consensus.LSN) bool {
	if from == to {
		return true
	}
	_, err := s.get(key(keyRecord, from))
	return err == nil
}

// clockBefore returns the log's clock at the last LSN before a cut in a segment. If that entry is
// trimmed, it returns said, the recovery's time, which is as trustworthy as the recovery's digest.
// ErrInvalid if the cut lies within a group.
func (s *Store) clockBefore(seg consensus.Segment, cut, trimmed consensus.LSN, said uint64) (uint64, error) {
	switch {
	case cut == seg.Base:
		return seg.BaseUnixMilli, nil
	case cut <= trimmed+1:
		return said, nil
	}
	return s.unixMilliAt(context.Background(), cut-1)
}

// cutBack carries out a plan.
func (s *Store) cutBack(r consensus.SignedRecovery, c cutback) error {
	if c.Cut < c.Held {
		if err := s.keepCut(r.Recovery, c); err != nil {
			return err
		}
		// Move the marker back to the cut first, and sync it: after a power failure it must not
		// claim more entries than the log has.
		if err := errors.Join(s.synced.Write(uint64(c.storedPosition.next), c.storedPosition.digest), s.synced.file.Sync()); err != nil {
			s.fatal(err)
			return s.failure()
		}
	}
	since, err := s.mayVoteSince()
	if err != nil {
		return err
	}
	files, err := s.filesOf(c.Cut, max(c.Cut, c.Held))
	if err != nil {
		return err
	}
	var drops map[string]consensus.LSN
	if c.Cut < c.Held {
		if drops, err = s.droppedBefore(c.Cut); err != nil {
			return err
		}
	}
	err = s.write(true, func(b *pebble.Batch) error {
		errs := []error{
			b.Set(key(keyApplied, c.Dead.Epoch), c.storedPosition.encode(), nil),
			b.Delete(key(keySealed, c.Dead.Epoch), nil),
		}
		if c.Cut < c.Held {
			errs = append(errs, b.DeleteRange(key(keyEntry, c.Cut), keyEnd(keyEntry), nil), b.DeleteRange(key(keyPayload, c.Cut), keyEnd(keyPayload), nil),
				b.DeleteRange(key(keyFile, c.Cut), keyEnd(keyFile), nil), deleteMarks(b, c.Cut, c.Held),
				b.DeleteRange(key(keyRecord, c.Cut), keyEnd(keyRecord), nil))
			for app, upTo := range drops {
				errs = append(errs, b.Set(dropKey(app), binary.BigEndian.AppendUint64(nil, uint64(upTo)), nil))
			}
		}
		if n := len(c.Segments); n > 0 {
			for _, kind := range []byte{keySegment, keyApplied, keySealed, keyEngine} {
				errs = append(errs, b.DeleteRange(key(kind, r.Epoch), key(kind, c.Segments[n-1].Epoch+1), nil))
			}
		}
		if since > r.Epoch {
			errs = append(errs, b.Set([]byte{keyMayVote}, binary.BigEndian.AppendUint64(nil, uint64(r.Epoch)), nil))
		}
		if c.Pending {
			errs = append(errs, b.Set([]byte{keyPending}, r.Encode(), nil))
		} else {
			errs = append(errs, setEnd(b, consensus.SegmentEnd{Recovery: &r}, c.Segment))
		}
		return errors.Join(errs...)
	})
	if err != nil {
		return err
	}
	data, err := s.findData(c.storedPosition.next)
	if err != nil {
		return err
	}
	s.adopt(r, c, data)
	return s.disown(files)
}

// droppedBefore returns, for each application that has dropped payloads, its last entry before a cut that
// lacks its payload, or 0. The snapshot that allowed the drop may lie after the cut, so a repair must be
// able to start as early as the log permits.
func (s *Store) droppedBefore(cut consensus.LSN) (map[string]consensus.LSN, error) {
	positions, err := s.pairs([]byte{keyDropped}, keyEnd(keyDropped))
	if err != nil {
		return nil, err
	}
	drops := make(map[string]consensus.LSN)
	for _, p := range positions {
		app, bound := string(p.key[1:]), min(consensus.LSN((&wire.Reader{Rest: p.value}).Uint64()), cut-1)
		drops[app], err = s.findLast(bound+1, func(e consensus.Entry, apart bool) bool {
			return e.Record.Dropped != nil && !apart && consensus.Names(e.Record.App, app)
		})
		if errors.Is(err, consensus.ErrCorrupt) { // an old, damaged entry must not prevent the recovery
			drops[app] = bound
		} else if err != nil {
			return nil, err
		}
	}
	return drops, nil
}

// adopt updates the state in memory after cutBack. data is the LSN of the newest application entry.
func (s *Store) adopt(r consensus.SignedRecovery, c cutback, data consensus.LSN) {
	last := c.Dead
	s.publish(func() {
		n := int(c.Dead.Epoch)
		s.mu.segments, s.mu.positions = slices.Clone(s.mu.segments[:n]), slices.Clone(s.mu.positions[:n])
		s.mu.positions[n-1] = c.storedPosition
		if s.mu.pending = &r; !c.Pending {
			last, s.mu.pending = c.Segment, nil
			s.mu.segments, s.mu.positions = append(s.mu.segments, c.Segment), append(s.mu.positions, firstPosition(c.Segment))
		}
		if c.Cut < c.Held {
			s.mu.next, s.mu.data, s.mu.recent = c.Cut, data, recent{first: c.Cut}
			s.mu.shed = min(s.mu.shed, c.Cut-1)
		}
	})
	s.apply.seq = newSequencer(last, sequencerState{
		Next: c.storedPosition.next, Digest: c.storedPosition.digest, UnixMilli: c.storedPosition.unixMilli, Window: c.window, Started: c.Pending && c.storedPosition.started, Recovery: consensus.LastRecovery(s.Segments()),
	})
	s.opts.OnTail(c.storedPosition.next)
}

// loadPending reads the pending recovery.
func (s *Store) loadPending(head storedPosition) error {
	v, err := s.get([]byte{keyPending})
	if errors.Is(err, pebble.ErrNotFound) {
		return nil
	}
	if err != nil {
		return openError(err)
	}
	r, err := consensus.DecodeSignedRecovery(v)
	if err == nil {
		err = r.Authorised(s.mu.segments[len(s.mu.segments)-1])
	}
	switch {
	case err != nil:
		return fmt.Errorf("%w: pending recovery: %v", consensus.ErrCorrupt, err)
	case r.Base <= head.next:
		return fmt.Errorf("%w: a recovery at lsn %d is pending, and the log was applied up to %d", consensus.ErrCorrupt, r.Base, head.next-1)
	}
	s.mu.pending = &r
	return nil
}

// Pending returns the recovery that ends the last segment at an LSN which this node has not
// reached, if there is one. This node must not order in the segment any more.
func (s *Store) Pending() (consensus.SignedRecovery, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.mu.pending == nil {
		return consensus.SignedRecovery{}, false
	}
	return *s.mu.pending, true
}

// AttestStart returns this node's attestation that a segment has begun. ErrUnwritten if
// the node does not hold the segment's committed SegmentStart.
func (s *Store) AttestStart(key ed25519.PrivateKey, epoch consensus.Epoch) (consensus.StartAttestation, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if epoch < 1 || epoch > consensus.Epoch(len(s.mu.segments)) || !s.mu.positions[epoch-1].started {
		return consensus.StartAttestation{}, fmt.Errorf("epoch %d has not begun, as far as this node knows: %w", epoch, consensus.ErrUnwritten)
	}
	return consensus.AttestStart(key, s.mu.segments[epoch-1]), nil
}

// LastStarted returns the last epoch whose committed SegmentStart this node holds. It may be called
// after Close.
func (s *Store) LastStarted() consensus.Epoch {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for i, m := range slices.Backward(s.mu.positions) {
		if m.started {
			return consensus.Epoch(i + 1)
		}
	}
	panic("consensus: the first segment has begun")
}
