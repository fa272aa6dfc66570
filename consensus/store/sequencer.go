package store

import (
	"errors"
	"fmt"

	"ledgerd/consensus"
)

// errNotStarted: the engine ordered the record before the SegmentStart, so this copy is void on
// every replica. virtual.Log appends the record again.
var errNotStarted = errors.New("ordered before the SegmentStart")

// A VerdictKind says what the sequencer made of an item.
type VerdictKind int

const (
	// Data: the record became an entry. The segment's Seal does too.
	Data VerdictKind = iota
	// Duplicate: the record is void, because an entry in the dedup window has the same key.
	Duplicate
	// Void: the record is void for another reason, given in Verdict.Err.
	Void
	// Started: the record is the SegmentStart, which takes no position.
	Started
)

func (k VerdictKind) String() string { return [...]string{"data", "duplicate", "void", "base"}[k] }

// A Verdict is the sequencer's answer to one item.
type Verdict struct {
	Kind  VerdictKind
	LSN   consensus.LSN       // of the entry; for a Duplicate, of the original; 0 if Void
	Key   consensus.RecordKey // of the record
	Entry consensus.Entry     // only if Data
	Next  *consensus.Segment  // only if the entry is the Seal: the segment that follows

	// Err says why the record is Void: ErrSealed after the segment's Seal, errNotStarted before its
	// SegmentStart, ErrDiverged for a SegmentStart of another log, otherwise ErrInvalid or ErrTooLarge.
	Err error

	bare consensus.Record // the record with the hash of its payload instead of the payload; only if Data
}

// A sequencerState is the position that a log has reached. Except for Started, it is a function of
// the entries alone: nodes with the same entries have the same state, whichever engine ordered
// them.
type sequencerState struct {
	Next      consensus.LSN    // LSN of the next entry
	Digest    consensus.Digest // digest(Next-1)
	UnixMilli uint64           // of the entry at Next-1; 0 in an empty log
	Window    *window          // keys of the last entries
	Sealed    bool             // the entry at Next-1 is the segment's Seal
	Started   bool             // the SegmentStart was ordered; unused in epoch 1, which has no SegmentStart
	Recovery  uint64           // Count of the log's last recovery, up to this segment; 0: there was none
}

// A sequencer turns the items that an engine has ordered into the entries of one segment. It is
// deterministic, without clock, randomness or I/O, so all replicas of a segment go through the same
// states. All engines share it, through their Replica. Not safe for concurrent use.
//
// The first rule that applies decides:
//
//	record malformed or too large                 void       only a Byzantine engine orders these
//	key was ordered at l, and next - l <= W       duplicate  of l, also after the Seal
//	app `log`, a SegmentStart                             based      if it is this SegmentStart;
//	                                              void       otherwise: ErrInvalid or ErrDiverged
//	segment is sealed, or ended by a recovery     void       ErrSealed
//	epoch > 1, and no SegmentStart was ordered yet        void       errNotStarted
//	app is not `clock` or one of the segment's    void       ErrInvalid
//	app `log`, and ValidSeal refuses it           void       ErrInvalid
//	app `log`, and ValidClaim refuses it          void       ErrInvalid
//	NotAfter is not 0, and next > NotAfter        void       ErrExpired
//	  or the stamp is older than a recovery       void       ErrExpired
//	NotAfter > next + W                           void       ErrInvalid
//	no author, in a Budgeted segment              void       ErrInvalid; ErrExpired for an older stamp
//	its author signed it for an earlier segment   void       ErrExpired
//	its author is not a member of the segment     void       ErrInvalid
//	  or has not signed it                        void       ErrInvalid
//	otherwise                                     data       the next LSN; a Seal ends the segment
type sequencer struct {
	seg        consensus.Segment
	state      sequencerState
	limit      consensus.LSN // a Recovery ends the segment before it; 0: none does
	signatures *signatureCache
	hashes     *hashCache
}

// newSequencer continues a segment from base: the segment's beginning, or any later state in it. It
// takes over base's Window.
func newSequencer(seg consensus.Segment, base sequencerState) *sequencer {
	if base.Next < seg.Base || base.Window == nil {
		panic(fmt.Sprintf("consensus: epoch %d with base %d cannot start at lsn %d", seg.Epoch, seg.Base, base.Next))
	}
	return &sequencer{seg: seg, state: base}
}

// State returns the current state. The Window is shared, not copied.
func (s *sequencer) State() sequencerState { return s.state }

// Next judges the next item in the engine's order, which is a group by itself. unixMilli is the
// item's raw clock.
func (s *sequencer) Next(unixMilli uint64, r consensus.Record) Verdict {
	return s.Batch([]Item{{UnixMilli: unixMilli, Record: r}})[0]
}

// Batch judges the next items in the engine's order, which are whole groups, and returns a verdict
// for each item. Whether an entry is the last of its group depends on the verdicts on the items
// after it. So the digests are computed at the end of the group.
func (s *sequencer) Batch(items []Item) []Verdict {
	verdicts := make([]Verdict, len(items))
	entries, records := make([]consensus.Entry, 0, len(items)), make([]hashed, 0, len(items))
	first := 0 // item of the group
	for i, item := range items {
		r := hashRecord(item.Record, s.hashes)
		verdicts[i] = s.judge(item.UnixMilli, r)
		verdicts[i].Key, verdicts[i].bare = r.key, r.bare
		if verdicts[i].Kind == Data {
			entries, records = append(entries, verdicts[i].Entry), append(records, r)
		}
		if !item.More || i == len(items)-1 {
			s.link(verdicts[first:i+1], entries, records)
			first, entries, records = i+1, entries[:0], records[:0]
		}
	}
	return verdicts
}

// link completes the entries of a group, and the verdicts on its items.
func (s *sequencer) link(verdicts []Verdict, entries []consensus.Entry, records []hashed) {
	if len(entries) == 0 {
		return
	}
	linkGroup(s.state.Digest, entries, records)
	s.state.Digest = entries[len(entries)-1].Digest
	for i := range verdicts {
		v := &verdicts[i]
		if v.Kind != Data {
			continue
		}
		v.Entry, entries = entries[0], entries[1:]
		if consensus.IsSeal(v.Entry.Record) {
			next, err := consensus.NextSegment(s.seg, v.Entry)
			if err != nil {
				panic(fmt.Sprintf("consensus: a valid Seal at lsn %d does not decode: %v", v.LSN, err))
			}
			v.Next = &next
		}
	}
}

// judge returns the verdict on the next item. The entry has no digest yet, and Next is missing.
func (s *sequencer) judge(unixMilli uint64, r hashed) Verdict {
	if err := r.ValidateStored(); err != nil { // the engine's items are whole, copied entries may not be
		return Verdict{Kind: Void, Err: err}
	}
	if lsn, ok := s.state.Window.Lookup(r.key); ok {
		return Verdict{Kind: Duplicate, LSN: lsn}
	}
	if consensus.IsSegmentStart(r.Record) {
		if err := consensus.ValidSegmentStart(s.seg, r.Record); err != nil {
			return Verdict{Kind: Void, Err: err}
		}
		s.state.Started = true
		return Verdict{Kind: Started}
	}
	if s.state.Sealed || s.state.Next == s.limit {
		return Verdict{Kind: Void, Err: fmt.Errorf("epoch %d ends at lsn %d: %w", s.seg.Epoch, s.state.Next-1, consensus.ErrSealed)}
	}
	if !s.state.Started && s.seg.Epoch > 1 {
		return Verdict{Kind: Void, Err: fmt.Errorf("epoch %d: %w", s.seg.Epoch, errNotStarted)}
	}
	switch {
	case r.App != consensus.AppLog:
		if name := s.seg.Spec.Lacks(r.App); name != "" {
			return Verdict{Kind: Void, Err: fmt.Errorf("%w: epoch %d has no application %q", consensus.ErrInvalid, s.seg.Epoch, name)}
		}
		if err := s.inTime(r.Record); err != nil {
			return Verdict{Kind: Void, Err: err}
		}
		if err := validAuthor(s.seg, r.bare, s.state.Window.Size(), s.signatures); err != nil {
			return Verdict{Kind: Void, Err: err}
		}
		return s.data(unixMilli, r)
	case consensus.IsStateReport(r.Record):
		if err := consensus.ValidStateReport(s.seg, s.state.Next, s.state.Window.Size(), r.Record); err != nil {
			return Verdict{Kind: Void, Err: err}
		}
		return s.data(unixMilli, r)
	default:
		return s.seal(unixMilli, r)
	}
}

// inTime returns an error if a record's NotAfter or Recovery keeps it from taking the next LSN.
func (s *sequencer) inTime(r consensus.Record) error {
	switch next := s.state.Next; {
	case r.NotAfter == 0:
		return nil
	case r.Recovery != s.state.Recovery:
		return fmt.Errorf("%w: the record was stamped when the log's last recovery was number %d, here it is %d", consensus.ErrExpired, r.Recovery, s.state.Recovery)
	case next > r.NotAfter:
		return fmt.Errorf("%w: the record was good up to lsn %d, the next one is %d", consensus.ErrExpired, r.NotAfter, next)
	case r.NotAfter-next > consensus.LSN(s.state.Window.Size()):
		return fmt.Errorf("%w: the record is good up to lsn %d, too far ahead of %d: the dedup window is %d",
			consensus.ErrInvalid, r.NotAfter, next, s.state.Window.Size())
	}
	return nil
}

func (s *sequencer) data(unixMilli uint64, r hashed) Verdict {
	e := consensus.Entry{LSN: s.state.Next, Epoch: s.seg.Epoch, UnixMilli: max(s.state.UnixMilli, unixMilli), Record: r.Record}
	s.state.Window.add(e.LSN, r.key)
	s.state.Next, s.state.UnixMilli = e.LSN+1, e.UnixMilli
	return Verdict{Kind: Data, LSN: e.LSN, Entry: e}
}

func (s *sequencer) seal(unixMilli uint64, r hashed) Verdict {
	if err := consensus.ValidSeal(s.seg, s.state.Next, max(s.state.UnixMilli, unixMilli), r.Record); err != nil {
		return Verdict{Kind: Void, Err: err}
	}
	s.state.Sealed = true
	return s.data(unixMilli, r)
}

// A window remembers the keys of the last W entries of the log, across segments. W is a constant of
// the network, because replicas with different windows would judge differently.
type window struct {
	lsn    map[consensus.RecordKey]consensus.LSN
	ring   []consensus.RecordKey // ring[lsn%W], valid for lsn in [first, next)
	first  consensus.LSN
	next   consensus.LSN
	parent *window // of a fork; a fork has no ring, and adds its own keys to the parent's
}

// newWindow returns the empty window of a log whose next entry is next. size is W, at least 1.
func newWindow(size int, next consensus.LSN) *window {
	if size < 1 {
		panic(fmt.Sprintf("consensus: dedup window of %d", size))
	}
	return &window{lsn: map[consensus.RecordKey]consensus.LSN{}, ring: make([]consensus.RecordKey, size), first: next, next: next}
}

// fork returns a copy of w. Adding to the copy leaves w unchanged. It is valid until w changes.
func (w *window) fork() *window {
	return &window{lsn: map[consensus.RecordKey]consensus.LSN{}, next: w.next, parent: w}
}

// Size returns W.
func (w *window) Size() int {
	if w.parent != nil {
		return w.parent.Size()
	}
	return len(w.ring)
}

// Lookup returns the LSN of the entry with this key, if it is among the last W entries.
func (w *window) Lookup(key consensus.RecordKey) (consensus.LSN, bool) {
	lsn, ok := w.lsn[key]
	if !ok && w.parent != nil {
		lsn, ok = w.parent.Lookup(key)
	}
	return lsn, ok && w.next-lsn <= consensus.LSN(w.Size())
}

// add adds the key of the next entry, which must be new, and drops the oldest of W keys. lsn is
// only checked.
func (w *window) add(lsn consensus.LSN, key consensus.RecordKey) {
	if lsn != w.next {
		panic(fmt.Sprintf("consensus: key of lsn %d added to a window that ends before %d", lsn, w.next))
	}
	if w.parent == nil {
		size := consensus.LSN(len(w.ring))
		slot := &w.ring[lsn%size]
		if w.next-w.first == size {
			delete(w.lsn, *slot)
			w.first++
		}
		*slot = key
	}
	w.lsn[key] = lsn
	w.next++
}

// LinkGroup sets More and Digest of entries that an engine ordered together. prev is the digest of
// the log before them. What exceeds the bounds of a group becomes several groups, and a Seal is a
// group of its own: a Recovery may then end the segment before it. An atomic entry is a group of its own
// too, because its applications wait for each other there.
func LinkGroup(prev consensus.Digest, entries []consensus.Entry) {
	records := make([]hashed, len(entries))
	for i, e := range entries {
		records[i] = hashRecord(e.Record, nil)
	}
	linkGroup(prev, entries, records)
}

// linkGroup is LinkGroup for records that were hashed already.
func linkGroup(prev consensus.Digest, entries []consensus.Entry, records []hashed) {
	count, size := 0, 0
	for i := range entries {
		e := &entries[i]
		count, size = count+1, size+len(e.Record.Payload)
		if e.More = false; i+1 < len(entries) {
			next := entries[i+1].Record
			e.More = count < consensus.MaxGroupEntries && size+len(next.Payload) <= consensus.MaxFollowBytes && !consensus.IsSeal(next) && !consensus.IsAtomic(next.App) && !consensus.IsAtomic(e.Record.App)
		}
		if !e.More {
			count, size = 0, 0
		}
		bare := *e
		bare.Record = records[i].bare
		e.Digest = consensus.NextDigest(prev, bare)
		prev = e.Digest
	}
}
