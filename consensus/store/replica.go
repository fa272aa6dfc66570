package store

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/consensus"
)

// An Item is a record that an engine has ordered, with the engine's raw clock.
type Item struct {
	UnixMilli uint64
	Record    consensus.Record
	More      bool // the engine ordered the next item together with this one
}

// ItemOf returns the item for an entry that was copied from another node.
func ItemOf(e consensus.Entry) Item {
	return Item{UnixMilli: e.UnixMilli, Record: e.Record, More: e.More}
}

// A Batch is what an engine applies at a time.
type Batch struct {
	// Applied is the engine's own position of the last item: a Raft index, a CometBFT height, a
	// counter. It never decreases. After a restart the engine continues after it.
	Applied uint64
	// Items are whole groups: the last one has no More. Otherwise the flags More in the log would depend
	// on where a replica cuts its batches.
	Items []Item
	// Sync makes the batch durable before Apply returns. An engine that stores its items itself
	// does not need it. A batch with the Seal is always synced.
	Sync bool
	// Started: the SegmentStart was ordered before the items. It is set for entries that were
	// copied from another node, because those never include the SegmentStart.
	Started bool
	// Observed: the items do not come from the segment's engine. The engine never orders the
	// segment on this node again (Position.Observed).
	Observed bool
	// Proof proves that the members ordered the Seal, to nodes that do not trust this one. It is
	// nil if the engine has no proofs, or the Seal is not among the items.
	Proof []byte
}

// A Replica is one node's copy of one segment. An engine applies its ordered items to the Replica,
// which sequences and stores them. Its methods may be called concurrently.
type Replica struct {
	store *Store
	seg   consensus.Segment
	index int // of the segment in the segment list
	done  chan struct{}
	close sync.Once
}

// Replica returns the replica of a segment. It must be closed.
func (s *Store) Replica(epoch consensus.Epoch) (*Replica, error) {
	if err := s.enter(); err != nil {
		return nil, err
	}
	defer s.leave()
	s.mu.RLock()
	defer s.mu.RUnlock()
	if epoch < 1 || epoch > consensus.Epoch(len(s.mu.segments)) {
		return nil, fmt.Errorf("%w: epoch %d of a chain of %d", consensus.ErrInvalid, epoch, len(s.mu.segments))
	}
	i := int(epoch) - 1
	return &Replica{store: s, seg: s.mu.segments[i], index: i, done: make(chan struct{})}, nil
}

// Segment returns the replica's segment.
func (r *Replica) Segment() consensus.Segment { return r.seg }

// Applied returns the engine's position up to which the store holds all items.
func (r *Replica) Applied() uint64 {
	r.store.mu.RLock()
	defer r.store.mu.RUnlock()
	return r.store.mu.positions[r.index].applied
}

// Apply sequences the items of a batch, and returns a verdict for each item. It stores the new
// entries and the position in one atomic batch, then shows them to readers. If the Seal is among the
// items, the same atomic batch extends the segment list. Payloads are kept, not copied.
//
// If a recovery ends the segment (Store.AcceptRecovery), Apply ends the segment with the entry
// before the recovery's base, as if that entry were the Seal.
//
// ErrFailed: the storage has failed, and the batch may or may not be stored; the store takes no
// more writes. ErrClosed: the store was closed. ErrDiverged: the members began the segment from
// another log than this node's, or recovered another log; nothing of the batch is applied, and the
// node must stop. Apply panics if b.Applied is less than Applied returns, or if
// the batch ends within a group.
func (r *Replica) Apply(b Batch) ([]Verdict, error) {
	s := r.store
	if err := s.enter(); err != nil {
		return nil, err
	}
	defer s.leave()
	s.apply.Lock()
	defer s.apply.Unlock()
	if err := s.failure(); err != nil {
		return nil, err
	}
	if at := r.Applied(); b.Applied < at {
		panic(fmt.Sprintf("consensus: epoch %d is applied up to %d, and is given a batch up to %d", r.seg.Epoch, at, b.Applied))
	}
	if n := len(b.Items); n > 0 && b.Items[n-1].More {
		panic(fmt.Sprintf("consensus: epoch %d is given a batch up to %d that ends within a group", r.seg.Epoch, b.Applied))
	}
	for _, item := range b.Items { // before anything changes
		if consensus.IsSegmentStart(item.Record) {
			if err := consensus.ValidSegmentStart(r.seg, item.Record); errors.Is(err, consensus.ErrDiverged) {
				return nil, err
			}
		}
	}
	seq := r.sequencer()
	seq.state.Started = seq.state.Started || b.Started
	entries := make([]consensus.Entry, 0, len(b.Items))
	var end *consensus.SegmentEnd
	recovery := r.recovery()
	verdicts := seq.Batch(b.Items)
	s.hashes.forget(b.Items)
	for _, v := range verdicts {
		if v.Kind == Data {
			entries = append(entries, v.Entry)
		}
		switch {
		case v.Next != nil && recovery != nil:
			return nil, fmt.Errorf("%w: epoch %d was sealed at lsn %d, but a recovery ended it at lsn %d", consensus.ErrDiverged, r.seg.Epoch, v.LSN, recovery.Base-1)
		case v.Next != nil:
			end = &consensus.SegmentEnd{Seal: v.Entry, Proof: b.Proof}
		case v.Kind == Data && recovery != nil && v.LSN+1 == recovery.Base:
			if err := recovery.Continues(seq.state.Digest, seq.state.UnixMilli); err != nil {
				return nil, err
			}
			seq.state.Sealed, end = true, &consensus.SegmentEnd{Recovery: recovery}
		}
	}
	return verdicts, r.commit(b, seq.state, verdicts, entries, end)
}

// sequencer returns the sequencer for this segment's items. The caller holds the store's apply
// lock.
func (r *Replica) sequencer() *sequencer {
	if seq := r.store.apply.seq; seq.seg.Epoch == r.seg.Epoch {
		seq.limit, seq.signatures, seq.hashes = r.Limit(), &r.store.signatures, &r.store.hashes
		return seq
	}
	return r.sealedSequencer(r.store.apply.seq.state)
}

// Judge returns the verdicts that Apply would return for the batch now, without applying it.
// Engines use it to refuse records that would be void, and to look up whether a record is in the
// log. Judge uses only the batch's Items and Started.
func (r *Replica) Judge(b Batch) ([]Verdict, error) {
	if err := r.store.enter(); err != nil {
		return nil, err
	}
	defer r.store.leave()
	r.store.apply.Lock()
	defer r.store.apply.Unlock()
	seq := *r.sequencer()
	seq.state.Window, seq.state.Started = seq.state.Window.fork(), seq.state.Started || b.Started
	return seq.Batch(b.Items), nil
}

// DryRun returns a function that judges consecutive batches as if it applied them, after the
// segment's last entry on this node. It ignores a recovery of the segment, which a later recovery may
// replace. Its memory does not grow with the number of batches. ErrTrimmed as in Store.CanCut.
func (r *Replica) DryRun() (func([]Item) []Verdict, error) {
	s := r.store
	if err := s.enter(); err != nil {
		return nil, err
	}
	defer s.leave()
	s.apply.Lock()
	defer s.apply.Unlock()
	m, segments := r.position(), s.Segments()
	if err := s.canCut(m.next); err != nil {
		return nil, err
	}
	window, err := s.loadWindow(m, key(keyRecord, m.next))
	if err != nil {
		return nil, err
	}
	seq := newSequencer(r.seg, sequencerState{
		Next: m.next, Digest: m.digest, UnixMilli: m.unixMilli, Window: window, Started: m.started,
		Sealed: m.sealed && segments[r.index+1].Recovery == 0, Recovery: consensus.LastRecovery(segments[:r.index+1]),
	})
	seq.signatures = &s.signatures
	return seq.Batch, nil
}

// LastKey returns the record key of the entry before Position.Next. ErrTrimmed if it is gone.
func (r *Replica) LastKey() (consensus.RecordKey, error) {
	if err := r.store.enter(); err != nil {
		return consensus.RecordKey{}, err
	}
	defer r.store.leave()
	lsn := r.position().next - 1
	switch v, err := r.store.get(key(keyRecord, lsn)); {
	case errors.Is(err, pebble.ErrNotFound):
		return consensus.RecordKey{}, fmt.Errorf("record key of lsn %d: %w", lsn, consensus.ErrTrimmed)
	case err != nil:
		return consensus.RecordKey{}, readError(lsn, err)
	case len(v) != pastBytes:
		return consensus.RecordKey{}, consensus.Corrupt(lsn, "its record key has %d bytes", len(v))
	default:
		return pastEntry(v).Key, nil
	}
}

// recovery returns the recovery that ends the segment at an LSN which this node has not reached, or
// nil.
func (r *Replica) recovery() *consensus.SignedRecovery {
	r.store.mu.RLock()
	defer r.store.mu.RUnlock()
	if p := r.store.mu.pending; p != nil && p.Epoch == r.seg.Epoch+1 {
		return p
	}
	return nil
}

// Limit returns the LSN at which a pending recovery ends the segment, or 0. Entries that other
// nodes hold from that LSN on are not part of the log.
func (r *Replica) Limit() consensus.LSN {
	if recovery := r.recovery(); recovery != nil {
		return recovery.Base
	}
	return 0
}

// sealedSequencer returns a sequencer for items that an engine orders after its Seal. None becomes
// an entry, but duplicates of entries are still recognised.
func (r *Replica) sealedSequencer(head sequencerState) *sequencer {
	m := r.position()
	return &sequencer{seg: r.seg, state: sequencerState{Next: m.next, Digest: m.digest, UnixMilli: m.unixMilli, Window: head.Window, Sealed: true, Started: m.started}}
}

func (r *Replica) position() storedPosition {
	r.store.mu.RLock()
	defer r.store.mu.RUnlock()
	return r.store.mu.positions[r.index]
}

// commit stores the entries of the verdicts, and the end of the segment if it is not nil.
func (r *Replica) commit(b Batch, to sequencerState, verdicts []Verdict, entries []consensus.Entry, end *consensus.SegmentEnd) error {
	s := r.store
	var next *consensus.Segment
	if end != nil {
		next = end.Next(r.seg)
		if err := s.opts.expected(append(s.Segments(), *next)); err != nil {
			return fmt.Errorf("%w: epoch %d as received from other nodes: %w; create this node's data anew, and let it ask other nodes", consensus.ErrDiverged, next.Epoch, err)
		}
	}
	m := storedPosition{
		applied: b.Applied, next: to.Next, unixMilli: to.UnixMilli, digest: to.Digest, sealed: to.Sealed, started: to.Started || r.seg.Epoch == 1,
		observed: b.Observed || r.position().observed,
	}
	err := s.write(b.Sync || next != nil, func(pb *pebble.Batch) error {
		for _, v := range verdicts {
			if v.Kind != Data {
				continue
			}
			if err := setEntry(pb, v); err != nil {
				return err
			}
		}
		if next != nil {
			if err := setEnd(pb, *end, *next); err != nil {
				return err
			}
		}
		return errors.Join(s.setFiles(pb, verdicts), s.weights.add(pb, entries), pb.Set(key(keyApplied, r.seg.Epoch), m.encode(), nil))
	})
	if err == nil && (b.Sync || next != nil) {
		stop := s.Watch()
		err = s.synced.Write(uint64(to.Next), to.Digest)
		if stop(); err != nil {
			s.fatal(err)
			err = s.failure()
		}
	}
	if err != nil {
		return fmt.Errorf("apply to epoch %d at lsn %d: %w", r.seg.Epoch, to.Next, err)
	}
	if next != nil {
		to.Sealed, to.Started, to.Recovery = false, false, max(to.Recovery, next.Recovery)
		s.apply.seq = newSequencer(*next, to)
	}
	s.opts.Usage.Ordered(r.seg, entries)
	s.publish(func() {
		s.mu.positions[r.index] = m
		if next != nil {
			s.mu.segments = append(s.mu.segments, *next)
			s.mu.positions = append(s.mu.positions, firstPosition(*next))
			s.mu.pending = nil
		}
		if len(entries) > 0 {
			s.mu.next = to.Next
			if last := LastData(entries); last >= 0 {
				s.mu.data = entries[last].LSN
			}
			s.mu.recent.add(entries, s.opts.CacheBytes)
		}
	})
	if len(entries) > 0 {
		s.opts.OnTail(to.Next)
	}
	for _, e := range entries {
		if consensus.IsStateReport(e.Record) {
			s.opts.OnReport(r.seg, e)
		}
	}
	return nil
}

// LastData returns the index of the last application entry; -1 if there is none.
func LastData(entries []consensus.Entry) int {
	for i, e := range slices.Backward(entries) {
		if e.Record.App != consensus.AppLog {
			return i
		}
	}
	return -1
}

// setEnd extends the segment list, and drops the pending recovery.
func setEnd(pb *pebble.Batch, end consensus.SegmentEnd, next consensus.Segment) error {
	return errors.Join(
		pb.Set(key(keySealed, next.Epoch-1), end.Encode(), nil),
		pb.Set(key(keySegment, next.Epoch), next.Encode(), nil),
		pb.Set(key(keyApplied, next.Epoch), firstPosition(next).encode(), nil),
		pb.Delete([]byte{keyPending}, nil))
}

// setEntry stores the entry of a verdict, except for a payload that belongs into a file. It encodes
// straight into the batch, to avoid a copy.
func setEntry(b *pebble.Batch, v Verdict) error {
	e, apart := v.Entry, len(v.Entry.Record.Payload) >= apartBytes && v.Entry.Record.App != consensus.AppLog
	if apart && !inFile(e.Record) {
		if err := b.Set(key(keyPayload, e.LSN), e.Record.Payload, nil); err != nil {
			return err
		}
	}
	if apart {
		e.Record = v.bare
	}
	op := b.SetDeferred(keyBytes, consensus.EntryHeaderBytes+e.Record.Size())
	putKey(op.Key, keyEntry, e.LSN)
	consensus.AppendEntry(op.Value[:0], e)
	if apart {
		op.Value[consensus.EntryFlagsOffset] |= flagApart
	}
	if err := op.Finish(); err != nil {
		return err
	}
	op = b.SetDeferred(keyBytes, pastBytes)
	putKey(op.Key, keyRecord, e.LSN)
	PastEntry{v.Key, e.Digest}.put(op.Value)
	return op.Finish()
}

// Answer converts the verdict on a record of segment s into the results of Loglet.Append.
func (v Verdict) Answer(s consensus.Segment) (consensus.Offset, error) {
	switch {
	case v.Kind == Void:
		return 0, v.Err
	case v.LSN < s.Base:
		return 0, consensus.DuplicateError{LSN: v.LSN}
	}
	return s.Offset(v.LSN), nil
}

// Started reports whether this node knows that the segment's members have begun to order.
func (r *Replica) Started() bool { return r.position().started }

// Tail returns the first offset that this node does not hold.
func (r *Replica) Tail() (consensus.Tail, error) {
	if err := r.live(); err != nil {
		return consensus.Tail{}, err
	}
	m := r.position()
	return consensus.Tail{Offset: r.seg.Offset(m.next), Sealed: m.sealed}, nil
}

// Status returns the part of a loglet's status that the replica knows. stopped is the error that
// stopped the loglet, or nil. An engine may refine StateOrdering.
func (r *Replica) Status(engine string, stopped error) consensus.LogletStatus {
	tail, err := r.Tail()
	s := consensus.LogletStatus{Engine: engine, Epoch: r.seg.Epoch, State: consensus.StateOrdering, Tail: tail.Offset, Sealed: tail.Sealed}
	switch {
	case errors.Is(stopped, consensus.ErrClosed), err != nil:
		s.State = consensus.StateClosed
	case stopped != nil:
		s.State = consensus.StateFailed
	case tail.Sealed:
		s.State = consensus.StateSealed
	}
	return s
}

// live returns ErrClosed after Close of the replica or of its store.
func (r *Replica) live() error {
	select {
	case <-r.done:
		return consensus.ErrClosed
	default:
		return nil
	}
}

// Done returns a channel that is closed by Close.
func (r *Replica) Done() <-chan struct{} { return r.done }

// Close makes Tail and AnswerSealed return ErrClosed. The store stays open.
func (r *Replica) Close() { r.close.Do(func() { close(r.done) }) }
