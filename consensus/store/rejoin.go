package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/consensus"
)

// A node that lies behind the trim points of all others cannot get its next entries. So a log
// restored from a snapshot replaces its log. The new log takes over the node's promises, in the
// batch that creates it. The caller creates the new log beside the old one, and then exchanges the
// two.
//
//	the new log takes over                       because
//
//	from which epoch on the disk may vote        it is true of the disk, whatever log is on it
//	the names of this disk and of the other      so are these; without them the node could not
//	members' disks                               tell which disks are new
//	the bound of its promises, and its fence     so are these
//	the last epoch's EngineArea, and the         they hold the node's votes and acknowledgements
//	engine's position, if the engine can         in that epoch. The engine can continue only if it
//	continue                                     was waiting for entries that the snapshot covers,
//	                                             so that it expects the log to be ahead of it.
//	the recovery that ends the last segment      the node must not follow the dead segment past
//	at an LSN not yet reached (Store.Pending)    its end
//
// Without the engine's area, the node is an observer in the epoch, because the engine recognises
// its disk by the area.

// Rejoin is Restore for a lagging node. The new log, in another directory, takes over the
// promises in old. keepEngine says that the engine of the last segment can continue from the state.
// Nothing may run on old.
//
// ErrInvalid: the state is not ahead of old; or keepEngine is set, but the state lies in a later
// segment, or the engine must not continue in this one. ErrDiverged: old and the state contradict
// each other; or a recovery ended the segment before the state. Other errors as in Restore.
func Rejoin(ctx context.Context, opts Options, state LogState, old *Store, keepEngine bool) error {
	kept, err := old.retainedState(state, keepEngine)
	if err != nil {
		return fmt.Errorf("rejoin at lsn %d: %w", state.LSN, err)
	}
	return restoreStore(ctx, opts, state, kept)
}

// A retainedState is the part of a node's old log that its new log takes over.
type retainedState struct {
	mayVote consensus.Epoch           // first epoch in which the disk may vote (Store.AllowVoting); 0: none
	disks   []pair                    // names of this node's disk and of the other members' disks
	pending *consensus.SignedRecovery // recovery of the state's last segment; nil: none
	engine  bool                      // the last epoch's engine continues
	applied uint64                    // the engine's position
	area    []pair                    // the engine's area
	files   []payloadFile             // that the area refers to
	holds   []*hold                   // on these files

	made, fence promise
}

type pair struct{ key, value []byte }

func (s *Store) retainedState(state LogState, engine bool) (k retainedState, err error) {
	if err := s.enter(); err != nil {
		return k, err
	}
	defer s.leave()
	if err := s.continuedBy(state); err != nil {
		return k, err
	}
	k.made, k.fence = s.promises.made, s.fence()
	if k.mayVote, err = s.mayVoteSince(); err != nil {
		return k, err
	}
	for _, kind := range []byte{keyDisk, keySeen} {
		disks, err := s.pairs([]byte{kind}, keyEnd(kind))
		if err != nil {
			return k, err
		}
		k.disks = append(k.disks, disks...)
	}
	s.mu.RLock()
	n, storedPosition := len(s.mu.segments), s.mu.positions[len(s.mu.positions)-1]
	if len(state.Segments) == n { // otherwise the state includes the end of that segment
		k.pending = s.mu.pending
	}
	s.mu.RUnlock()
	if !engine {
		return k, nil
	}
	if len(state.Segments) != n || storedPosition.observed || k.pending != nil {
		return k, fmt.Errorf("%w: the engine of epoch %d cannot continue in epoch %d (observed %v, recovered %v)", consensus.ErrInvalid, n, len(state.Segments), storedPosition.observed, k.pending != nil)
	}
	k.engine, k.applied = true, storedPosition.applied
	if k.files, k.holds, err = s.heldFiles(consensus.Epoch(n)); err != nil {
		return k, err
	}
	k.area, err = s.pairs(key(keyEngine, consensus.Epoch(n)), key(keyEngine, consensus.Epoch(n+1)))
	return k, err
}

// pairs returns copies of the keys in [lo, hi) with their values.
func (s *Store) pairs(lo, hi []byte) (all []pair, err error) {
	err = s.each(lo, hi, func(k, v []byte) error {
		all = append(all, pair{bytes.Clone(k), bytes.Clone(v)})
		return nil
	})
	return all, err
}

// continuedBy returns an error if the state does not continue this log, as far as the two can be
// compared.
func (s *Store) continuedBy(state LogState) error {
	segments := s.Segments()
	next := s.Next()
	switch pending, waits := s.Pending(); {
	case state.LSN < next:
		return fmt.Errorf("%w: this node holds the log up to lsn %d", consensus.ErrInvalid, next-1)
	case len(state.Segments) < len(segments):
		return fmt.Errorf("%w: the state knows %d segments, this node %d", consensus.ErrDiverged, len(state.Segments), len(segments))
	case waits && len(state.Segments) == len(segments) && state.LSN >= pending.Base:
		return fmt.Errorf("%w: a recovery ended epoch %d at lsn %d, but the state continues it to lsn %d", consensus.ErrDiverged, pending.Epoch-1, pending.Base-1, state.LSN)
	case waits && len(state.Segments) == len(segments) && state.LSN+1 == pending.Base:
		if err := pending.Continues(state.Digest(), state.UnixMilli); err != nil {
			return err
		}
	}
	for i, seg := range segments {
		if !bytes.Equal(seg.Encode(), state.Segments[i].Encode()) {
			return fmt.Errorf("%w: epoch %d is another one here", consensus.ErrDiverged, i+1)
		}
	}
	digest, err := s.digestAt(next - 1)
	if err != nil {
		return err
	}
	if theirs, known := state.DigestAt(next - 1); known && theirs != digest {
		return fmt.Errorf("%w: at lsn %d the state has digest %v, this node %v", consensus.ErrDiverged, next-1, theirs, digest)
	}
	return nil
}

// set writes the retainedState over the restored log's own values.
func (k retainedState) set(b *pebble.Batch, state LogState) error {
	var errs []error
	if k.mayVote != 0 {
		errs = append(errs, b.Set([]byte{keyMayVote}, binary.BigEndian.AppendUint64(nil, uint64(k.mayVote)), nil))
	}
	if k.engine || k.fence.compare(state.Segments[len(state.Segments)-1]) == 0 {
		m := state.position()
		m.applied = k.applied
		errs = append(errs, b.Set(key(keyApplied, consensus.Epoch(len(state.Segments))), m.encode(), nil))
	}
	if r := k.pending; r != nil && state.LSN+1 == r.Base {
		m := state.position()
		m.sealed = true
		errs = append(errs, b.Set(key(keyApplied, r.Epoch-1), m.encode(), nil), setEnd(b, consensus.SegmentEnd{Recovery: r}, r.Segment()))
	} else if r != nil {
		errs = append(errs, b.Set([]byte{keyPending}, r.Encode(), nil))
	}
	for _, h := range k.holds {
		errs = append(errs, h.set(b))
	}
	for _, p := range slices.Concat(k.disks, k.area) {
		errs = append(errs, b.Set(p.key, p.value, nil))
	}
	return errors.Join(errs...)
}
