package store

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/wire"
)

// A LogState is all that a node needs to continue a log after LSN without the earlier entries: the
// list of segments, the position and time of the log, and the record keys of the dedup window. It
// is a function of the log alone, so every node that still has the data makes the same LogState.
// doc.go draws its encoding.
type LogState struct {
	Network   consensus.NetworkID
	Window    int                    // W
	LSN       consensus.LSN          // of the last entry that the state covers; at least 1
	UnixMilli uint64                 // of that entry
	Segments  []consensus.Segment    // the segment list up to the segment that LSN+1 falls into
	Ends      []consensus.SegmentEnd // Ends[i] is the end of Segments[i]; the last segment has none
	// Last holds the keys and digests of the last min(W, LSN) entries. Its last element is at LSN.
	Last []PastEntry
}

// A PastEntry is the part of an entry that the dedup window keeps after a trim.
type PastEntry struct {
	Key    consensus.RecordKey
	Digest consensus.Digest // of the log up to and including the entry
}

// put writes the stored form, pastBytes long.
func (p PastEntry) put(b []byte) { copy(b[copy(b, p.Key[:]):], p.Digest[:]) }

// pastEntry is the inverse of put.
func pastEntry(b []byte) PastEntry {
	return PastEntry{consensus.RecordKey(b), consensus.Digest(b[recordKeyBytes:])}
}

const logStateVersion = 5

// StateHash returns a hash of the time and the dedup window, which nothing else proves.
func (s LogState) StateHash() consensus.Digest {
	h := sha256.New()
	h.Write(binary.BigEndian.AppendUint64(nil, s.UnixMilli))
	b := make([]byte, pastBytes)
	for _, p := range s.Last {
		p.put(b)
		h.Write(b)
	}
	return consensus.Digest(h.Sum(nil))
}

// Digest returns the digest of the log up to and including LSN.
func (s LogState) Digest() consensus.Digest {
	d, _ := s.DigestAt(s.LSN)
	return d
}

// DigestAt returns the digest of the log up to and including an LSN. The state has the digests of
// the last W entries and of segments' last entries; false for others.
func (s LogState) DigestAt(lsn consensus.LSN) (consensus.Digest, bool) {
	if p, ok := s.past(lsn); ok {
		return p.Digest, true
	}
	for _, seg := range s.Segments {
		if seg.Base == lsn+1 {
			return seg.BaseDigest, true
		}
	}
	return consensus.Digest{}, false
}

// past returns the PastEntry at lsn, if the state has it.
func (s LogState) past(lsn consensus.LSN) (PastEntry, bool) {
	if n := consensus.LSN(len(s.Last)); lsn <= s.LSN && s.LSN-lsn < n {
		return s.Last[n-1-(s.LSN-lsn)], true
	}
	return PastEntry{}, false
}

// Encode returns the form that is stored in files and sent to other nodes.
func (s LogState) Encode() []byte {
	w := &wire.Writer{Buf: []byte{logStateVersion}}
	w.Fixed(s.Network[:])
	w.Uint64(uint64(s.Window))
	w.Uint64(uint64(s.LSN))
	w.Uint64(s.UnixMilli)
	w.Uint32(uint32(len(s.Segments)))
	for _, seg := range s.Segments {
		w.Bytes(seg.Encode())
	}
	w.Uint32(uint32(len(s.Ends)))
	for _, end := range s.Ends {
		w.Bytes(end.Encode())
	}
	w.Uint32(uint32(len(s.Last)))
	for _, p := range s.Last {
		w.Fixed(p.Key[:])
		w.Fixed(p.Digest[:])
	}
	return w.Buf
}

// DecodeLogState is the strict inverse of Encode. It does not verify the content: see Verify. The
// error is ErrInvalid, and also ErrVersion if the state has another format.
func DecodeLogState(b []byte) (LogState, error) {
	r := &wire.Reader{Rest: b}
	r.Version(logStateVersion)
	s := LogState{Network: consensus.NetworkID(r.Digest())}
	window := r.Uint64()
	s.Window, s.LSN, s.UnixMilli = int(window), consensus.LSN(r.Uint64()), r.Uint64()
	if window > maxWindow {
		r.Fail("window of %d, the limit is %d", window, maxWindow)
	}
	s.Segments = decodeEach(r, consensus.DecodeSegment)
	s.Ends = decodeEach(r, consensus.DecodeSegmentEnd)
	for range r.Count(pastBytes) {
		s.Last = append(s.Last, pastEntry(r.Take(pastBytes)))
	}
	if err := r.End(); err != nil {
		return LogState{}, fmt.Errorf("log state: %w", err)
	}
	return s, nil
}

// maxWindow bounds a W that another node sends, so that it fits an int and memory.
const maxWindow = 1 << 28

// decodeEach reads a list whose elements are byte strings.
func decodeEach[T any](r *wire.Reader, decode func([]byte) (T, error)) (all []T) {
	for range r.Count(4) {
		v, err := decode(r.Bytes())
		if err != nil {
			r.Fail("%v", err)
		}
		if r.Err != nil {
			return nil
		}
		all = append(all, v)
	}
	return all
}

// Verify returns ErrWrongNetwork or ErrInvalid unless the state can belong to the network with this
// genesis. It checks that each segment follows from the end of the segment before, from the genesis
// on. It checks that the segment's administrators authorised each Seal or Recovery. The record keys
// must be complete and distinct, and digests that occur twice must agree.
//
// Without the entries, Verify cannot check that the digests and the keys are the log's. The caller
// must get the digest at LSN from a trusted source, or compare the result with other nodes. For
// example, the ledger's head holds the digest at its position (parentBeaconBlockRoot). Also, the
// next entry from the members verifies only if the digest at LSN is right.
//
// Only the snapshot file's checksum protects the keys. A node with wrong keys would judge a
// duplicate differently from the members, and notice this in the digest of its next entry.
func (s LogState) Verify(network consensus.NetworkID, genesis consensus.Spec) error {
	if s.Network != network {
		return fmt.Errorf("%w: the log state is of network %v, want %v", consensus.ErrWrongNetwork, s.Network, network)
	}
	if err := errors.Join(s.verifyForm(), s.verifyKeys()); err != nil {
		return fmt.Errorf("log state at lsn %d: %w", s.LSN, err)
	}
	if err := s.verifySegments(genesis); err != nil {
		return fmt.Errorf("log state at lsn %d: %w", s.LSN, err)
	}
	return nil
}

func (s LogState) verifyForm() error {
	bad := func(format string, args ...any) error {
		return fmt.Errorf("%w: "+format, append([]any{consensus.ErrInvalid}, args...)...)
	}
	switch {
	case s.LSN < 1:
		return bad("it stands for no entry")
	case s.Window < 1 || s.Window > maxWindow:
		return bad("window of %d", s.Window)
	case consensus.LSN(len(s.Last)) != min(consensus.LSN(s.Window), s.LSN):
		return bad("%d record keys, the window is of %d", len(s.Last), s.Window)
	case len(s.Segments) == 0 || len(s.Ends) != len(s.Segments)-1:
		return bad("%d segments, %d of them ended", len(s.Segments), len(s.Ends))
	}
	return nil
}

func (s LogState) verifyKeys() error {
	seen := make(map[consensus.RecordKey]bool, len(s.Last))
	for _, p := range s.Last {
		if seen[p.Key] {
			return fmt.Errorf("%w: the record key %v is there twice", consensus.ErrInvalid, p.Key)
		}
		seen[p.Key] = true
	}
	return nil
}

// verifySegments verifies the segment list from the genesis on. verifyForm has succeeded before.
func (s LogState) verifySegments(genesis consensus.Spec) error {
	want := consensus.GenesisSegment(s.Network, genesis)
	for i, seg := range s.Segments {
		if !bytes.Equal(seg.Encode(), want.Encode()) {
			return fmt.Errorf("%w: segment %d does not follow from the segment before it, or from the genesis", consensus.ErrInvalid, i+1)
		}
		if i == len(s.Ends) {
			return s.verifyLast(seg)
		}
		var err error
		if want, err = s.verifyEnd(seg, s.Ends[i]); err != nil {
			return err
		}
	}
	return nil
}

// verifyEnd checks a Seal or a Recovery, also against Last, and returns the segment that it begins.
func (s LogState) verifyEnd(seg consensus.Segment, end consensus.SegmentEnd) (consensus.Segment, error) {
	if err := end.Verify(seg); err != nil {
		return consensus.Segment{}, err
	}
	if r := end.Recovery; r != nil {
		if digest, ok := s.DigestAt(r.Base - 1); r.Base > s.LSN+1 || r.UnixMilli < seg.BaseUnixMilli || ok && digest != r.Digest {
			return consensus.Segment{}, fmt.Errorf("%w: epoch %d was recovered up to lsn %d, at %d ms, with the digest %v", consensus.ErrInvalid, seg.Epoch, r.Base-1, r.UnixMilli, r.Digest)
		}
		return r.Segment(), nil
	}
	e := end.Seal
	if e.LSN > s.LSN || e.UnixMilli < seg.BaseUnixMilli {
		return consensus.Segment{}, fmt.Errorf("%w: epoch %d ends at lsn %d, at %d ms", consensus.ErrInvalid, e.Epoch, e.LSN, e.UnixMilli)
	}
	if p, ok := s.past(e.LSN); ok && (p.Key != e.Record.Key() || p.Digest != e.Digest) {
		return consensus.Segment{}, fmt.Errorf("%w: lsn %d ends epoch %d, but the state remembers another entry there", consensus.ErrInvalid, e.LSN, e.Epoch)
	}
	if prev, ok := s.DigestAt(e.LSN - 1); ok {
		if err := e.Verify(prev); err != nil {
			return consensus.Segment{}, fmt.Errorf("%w: end of epoch %d: %w", consensus.ErrInvalid, e.Epoch, err)
		}
	}
	return consensus.NextSegment(seg, e)
}

// verifyLast checks that the state lies in seg, the last segment.
func (s LogState) verifyLast(seg consensus.Segment) error {
	if s.LSN+1 < seg.Base || s.UnixMilli < seg.BaseUnixMilli || s.LSN+1 == seg.Base && s.UnixMilli != seg.BaseUnixMilli {
		return fmt.Errorf("%w: epoch %d begins at lsn %d, at %d ms", consensus.ErrInvalid, seg.Epoch, seg.Base, seg.BaseUnixMilli)
	}
	return nil
}

// position returns the last segment's position, as Apply leaves it after the entry at LSN. A LogState
// does not hold the engine's position. The LSN takes its place, which suits an observer.
func (s LogState) position() storedPosition {
	seg := s.Segments[len(s.Segments)-1]
	m := firstPosition(seg)
	if s.LSN >= seg.Base {
		m = storedPosition{applied: uint64(s.LSN), next: s.LSN + 1, unixMilli: s.UnixMilli, digest: s.Digest(), started: true}
	}
	return m
}

// Snapshot returns the state of the log at an LSN. ErrUnwritten at or past the tail, ErrInvalid for
// 0, ErrTrimmed if this node lacks the entry or a record key of the W entries that end there. LSNs
// at least W above the trim point always succeed.
func (s *Store) Snapshot(ctx context.Context, lsn consensus.LSN) (LogState, error) {
	if err := s.enter(); err != nil {
		return LogState{}, err
	}
	defer s.leave()
	state, err := s.snapshot(ctx, lsn)
	if err != nil {
		return LogState{}, fmt.Errorf("log state at lsn %d: %w", lsn, err)
	}
	return state, nil
}

func (s *Store) snapshot(ctx context.Context, lsn consensus.LSN) (LogState, error) {
	switch next := s.Next(); {
	case lsn == 0:
		return LogState{}, fmt.Errorf("%w: it stands for no entry", consensus.ErrInvalid)
	case lsn >= next:
		return LogState{}, fmt.Errorf("tail is %d: %w", next, consensus.ErrUnwritten)
	}
	state := LogState{Network: s.opts.NetworkID, Window: s.opts.Window, LSN: lsn, Segments: consensus.SegmentsAt(s.Segments(), lsn)}
	var err error
	if state.Ends, err = s.ends(len(state.Segments) - 1); err != nil {
		return LogState{}, err
	}
	if state.Last, err = s.lastRecords(ctx, lsn); err != nil {
		return LogState{}, err
	}
	state.UnixMilli, err = s.unixMilliAt(ctx, lsn)
	return state, err
}

// ends returns the ends of the first n segments.
func (s *Store) ends(n int) ([]consensus.SegmentEnd, error) {
	var all []consensus.SegmentEnd
	for i := range n {
		v, err := s.get(key(keySealed, consensus.Epoch(i+1)))
		if err != nil {
			return nil, fmt.Errorf("%w: end of epoch %d: %w", consensus.ErrCorrupt, i+1, openError(err))
		}
		end, err := consensus.DecodeSegmentEnd(v)
		if err != nil {
			return nil, fmt.Errorf("%w: end of epoch %d: %v", consensus.ErrCorrupt, i+1, err)
		}
		all = append(all, end)
	}
	return all, nil
}

// lastRecords reads the PastEntries of the W entries that end at lsn.
func (s *Store) lastRecords(ctx context.Context, lsn consensus.LSN) ([]PastEntry, error) {
	from := consensus.LSN(1)
	if w := consensus.LSN(s.opts.Window); lsn > w {
		from = lsn - w + 1
	}
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: key(keyRecord, from), UpperBound: key(keyRecord, lsn+1)})
	if err != nil {
		return nil, openError(err)
	}
	defer it.Close()
	all := make([]PastEntry, 0, lsn+1-from)
	want := from
	for ok := it.First(); ok; ok = it.Next() {
		if want%4096 == 0 && ctx.Err() != nil {
			return nil, ctx.Err()
		}
		n, err := keyNumber(it.Key())
		if err != nil {
			return nil, err
		}
		if consensus.LSN(n) != want {
			break
		}
		v, err := it.ValueAndErr()
		if err != nil {
			return nil, readError(want, err)
		}
		if len(v) != pastBytes {
			return nil, consensus.Corrupt(want, "its record key has %d bytes", len(v))
		}
		all = append(all, pastEntry(v))
		want++
	}
	if err := it.Error(); err != nil {
		return nil, readError(want, err)
	}
	if want <= lsn {
		return nil, s.missing(want)
	}
	return all, nil
}

// unixMilliAt returns the log's clock at lsn, which must lie below the tail. It reads the entry,
// unless lsn is the last of a segment or of the log. ErrInvalid if a group continues after lsn: a
// log must not end there.
func (s *Store) unixMilliAt(ctx context.Context, lsn consensus.LSN) (uint64, error) {
	s.mu.RLock()
	for _, m := range s.mu.positions {
		if m.next == lsn+1 {
			s.mu.RUnlock()
			return m.unixMilli, nil
		}
	}
	s.mu.RUnlock()
	entries, err := s.read(ctx, lsn, lsn+1, 1, 0, "")
	if err != nil {
		return 0, err
	}
	if entries[0].More {
		return 0, fmt.Errorf("%w: the log cannot end at lsn %d, because the next entry is in the same group", consensus.ErrInvalid, lsn)
	}
	return entries[0].UnixMilli, nil
}

// Restore creates a log that begins after the state's LSN, its trim point. Open can then
// open it and continue like the original. After an error or a crash, the directory holds either no
// log or the complete one.
//
// The directory must not hold a log: otherwise ErrInvalid, ErrWrongNetwork or ErrCorrupt. The state
// must have the options' network, genesis and window, and pass Verify.
//
// The new log may not vote (Store.AllowVoting), because the node may have voted after LSN with a
// disk that is gone. So the node observes until a reconfiguration makes it a member again. This
// does not matter to an engine without votes.
func Restore(ctx context.Context, opts Options, state LogState) error {
	return restoreStore(ctx, opts, state, retainedState{})
}

func restoreStore(ctx context.Context, opts Options, state LogState, kept retainedState) error {
	opts.ensureDefaults()
	err := opts.validate()
	if err == nil {
		err = state.Verify(opts.NetworkID, opts.Genesis)
	}
	if err == nil && state.Window != opts.Window {
		err = fmt.Errorf("%w: the log state has a window of %d, the options say %d", consensus.ErrInvalid, state.Window, opts.Window)
	}
	if err = errors.Join(err, ctx.Err()); err != nil {
		return fmt.Errorf("restore log store %s: %w", opts.Dir, err)
	}
	s := newStore(opts)
	s.setPromise(kept.made)
	if err = s.openDB(); err != nil {
		return fmt.Errorf("restore log store %s: %w", opts.Dir, err)
	}
	if err = s.restore(state, kept); err != nil {
		return errors.Join(fmt.Errorf("restore log store %s: %w", opts.Dir, err), s.db.Close())
	}
	if err = s.db.Close(); err != nil && s.failure() == nil {
		return fmt.Errorf("restore log store %s: %w", opts.Dir, err)
	}
	return s.failure()
}

// restore writes everything in one batch, as create does.
func (s *Store) restore(state LogState, kept retainedState) error {
	switch made, err := s.loadFormat(); {
	case err != nil:
		return err
	case made:
		return fmt.Errorf("%w: the directory holds a log already", consensus.ErrInvalid)
	}
	err := s.write(true, func(b *pebble.Batch) error {
		if err := s.setStart(b, state); err != nil {
			return err
		}
		first := state.LSN + 1 - consensus.LSN(len(state.Last))
		for i, p := range state.Last {
			v := make([]byte, pastBytes)
			p.put(v)
			if err := b.Set(key(keyRecord, first+consensus.LSN(i)), v, nil); err != nil {
				return err
			}
		}
		s.files.writing.Lock()
		defer s.files.writing.Unlock()
		return errors.Join(s.writeFiles(kept.files), kept.set(b, state), s.setFence(b, kept.fence))
	})
	if err != nil {
		return err
	}
	return errors.Join(s.db.Flush(), s.failure()) // see create
}

// setStart writes everything but the record keys.
func (s *Store) setStart(b *pebble.Batch, state LogState) error {
	point, digest := &wire.Writer{}, state.Digest()
	point.Uint64(uint64(state.LSN))
	point.Fixed(digest[:])
	errs := []error{b.Set([]byte{keyFormat}, s.format(storeVersion), nil), b.Set([]byte{keyTrim}, point.Buf, nil)}
	for i, seg := range state.Segments {
		m := state.position()
		if i < len(state.Ends) {
			next := state.Segments[i+1]
			m = storedPosition{applied: uint64(next.Base - 1), next: next.Base, unixMilli: next.BaseUnixMilli, digest: next.BaseDigest, sealed: true, started: true}
			errs = append(errs, b.Set(key(keySealed, seg.Epoch), state.Ends[i].Encode(), nil))
		}
		errs = append(errs, b.Set(key(keySegment, seg.Epoch), seg.Encode(), nil), b.Set(key(keyApplied, seg.Epoch), m.encode(), nil))
	}
	return errors.Join(errs...)
}
