package raft

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/store"
)

// Keys in the engine's area; doc.go draws them with their values.
const (
	keyCompacted = 'c'
	keyHard      = 'h'
	keyLog       = 'l'
	keyPending   = 'p'

	storageVersion = 2 // of all values in the area

	slotData = 0
	slotRef  = 1
)

func slotKey(index uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{keyLog}, index)
}

var slotEnd = []byte{keyLog + 1}

// A ref says which entries of the log replace a raft entry.
type ref struct {
	index, term uint64
	lsn         consensus.LSN // of the first
	count       uint32
}

// A whole is an applied raft entry that has its payloads and no reference. They are not above lsn.
type whole struct {
	index uint64
	lsn   consensus.LSN
}

// entryID is a raft index with its term.
type entryID struct{ index, term uint64 }

// run is a stretch of raft's log in one term. It ends where the next run begins.
type run struct{ from, term uint64 }

// hardState is raftpb.HardState without its pointers.
type hardState struct{ term, vote, commit uint64 }

// storage is raft's log on this node: a raft.Storage, with an image in memory of the durable state.
// Only the driver touches the image. Write.Persist writes to the disk only; the driver adds the
// write to the image afterwards. So the image never leads the disk.
type storage struct {
	store   *store.Store
	area    *store.EngineArea
	replica *store.Replica
	logger  *slog.Logger
	members []uint64

	disk      *leader.Disk
	writes    uint64 // number of the last persisted write
	hard      hardState
	compacted entryID
	last      uint64           // index of the last entry
	runs      []run            // terms of (compacted.index, last]
	whole     []whole          // ascending, above compacted
	cache     []*raftpb.Entry  // the newest entries, without a gap up to last
	bytes     int              // of their data
	maxBytes  int              // of the cache
	pending   *pendingSnapshot // being installed
	position  store.Position
	fence     *entryID // the last entry before the store was lost, until the log has reached it again; or nil
}

// pendingSnapshot is a snapshot that is being installed: some of its entries are missing here.
type pendingSnapshot struct {
	entryID
	place
	since consensus.LSN // the log's next LSN when the install began; later entries were fetched
}

// openStorage checks that this disk may take part, and loads the image.
func openStorage(store *store.Store, replica *store.Replica, self uint64, cacheBytes int) (*storage, error) {
	seg := replica.Segment()
	s := &storage{
		store: store, area: store.EngineArea(seg.Epoch), replica: replica, logger: store.Options().Logger, maxBytes: cacheBytes,
		position: replica.Position(),
	}
	for _, m := range seg.Spec.Members {
		s.members = append(s.members, m.ID)
	}
	slices.Sort(s.members)
	if len(s.members) == 1 && store.Fenced(seg) {
		return nil, fmt.Errorf("%w: the only member has lost its log", consensus.ErrNotMember)
	}
	if _, err := replica.Enter(self, storageVersion, false); err != nil {
		return nil, err
	}
	var err error
	if s.disk, err = leader.OpenDisk(store, Name, seg.Epoch, seg.Identity); err != nil {
		return nil, err
	}
	if err = s.load(); err == nil {
		err = s.loadFence()
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("load raft log: %w", err), s.close())
	}
	if err := leader.Forget(store, seg, storageVersion); err != nil {
		return nil, errors.Join(err, s.close())
	}
	return s, nil
}

// close releases the store. It removes the data of a sealed segment, whose engine is not opened
// again.
func (s *storage) close() error {
	if s.position.Sealed {
		return s.disk.Remove()
	}
	return s.disk.Close()
}

func (s *storage) load() error {
	if err := s.loadPositions(); err != nil {
		return err
	}
	s.last = s.compacted.index
	err := s.area.Scan(slotKey(s.compacted.index+1), slotEnd, func(k, v []byte) error {
		index := binary.BigEndian.Uint64(k[1:])
		e, _, err := decodeSlot(index, v)
		if err != nil {
			return err
		}
		if index != s.last+1 {
			return fmt.Errorf("%w: raft entry %d is missing; the next stored entry is %d", consensus.ErrCorrupt, s.last+1, index)
		}
		s.extend(index, e.GetTerm())
		if len(e.GetData()) > 0 && index <= s.position.Applied {
			s.whole = append(s.whole, whole{index, s.position.Next - 1})
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := s.disk.Resume(s.writes); err != nil {
		return err
	}
	applied := s.position.Applied
	if p := s.pending; p != nil && s.position.Next > p.next {
		return fmt.Errorf("%w: the log goes up to lsn %d, the snapshot that is being installed ends before %d", consensus.ErrCorrupt, s.position.Next-1, p.next)
	}
	if s.pending == nil && s.last < applied {
		return fmt.Errorf("%w: the raft log ends at %d, the segment was applied up to %d", consensus.ErrCorrupt, s.last, applied)
	}
	s.hard.commit = min(max(s.hard.commit, applied, s.compacted.index), s.last)
	return nil
}

func (s *storage) loadPositions() error {
	hard, err1 := s.numbers(keyHard, 4)
	compacted, err2 := s.numbers(keyCompacted, 2)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	s.hard, s.writes = hardState{hard[0], hard[1], hard[2]}, hard[3]
	s.compacted = entryID{compacted[0], compacted[1]}
	v, err := s.area.Get([]byte{keyPending})
	if err != nil || v == nil {
		return err
	}
	if len(v) != 16+snapshotDataBytes+8 {
		return fmt.Errorf("%w: pending snapshot of %d bytes", consensus.ErrCorrupt, len(v))
	}
	at, err := decodePlace(v[16 : 16+snapshotDataBytes])
	if err != nil {
		return fmt.Errorf("%w: pending snapshot: %v", consensus.ErrCorrupt, err)
	}
	since := consensus.LSN(binary.BigEndian.Uint64(v[16+snapshotDataBytes:]))
	s.pending = &pendingSnapshot{entryID{binary.BigEndian.Uint64(v), binary.BigEndian.Uint64(v[8:])}, at, since}
	return nil
}

// missingBefore returns the LSN before which a stopped member lacks entries, because it is installing a
// snapshot. The member may get some of them from a log state instead of a Fetcher
// (store.Rejoin): the state's LSN must be below the returned one, and the engine's area
// must be kept. ok is false if the member waits for nothing, and if this store's node is no member
// or observes the segment by now.
func missingBefore(store *store.Store, seg consensus.Segment) (before consensus.LSN, ok bool, err error) {
	replica, err := store.Replica(seg.Epoch)
	if err != nil {
		return 0, false, err
	}
	defer replica.Close()
	if replica.Position().Observed {
		return 0, false, nil
	}
	s := &storage{area: store.EngineArea(seg.Epoch)}
	member, err := s.area.Entered(seg.Identity, storageVersion)
	if err != nil || member == 0 {
		return 0, false, err
	}
	if err := s.loadPositions(); err != nil || s.pending == nil {
		return 0, false, err
	}
	return s.pending.next, true, nil
}

// unapplied returns what a stopped member has acknowledged to a leader and not applied. It may be
// committed. There are no items if the node is no member of the segment. Nor are there any during
// the installation of a snapshot, because the raft log then does not continue the log. The error is
// ErrCorrupt if the stored data is damaged.
func unapplied(store *store.Store, seg consensus.Segment) (tail engine.Unapplied, err error) {
	replica, err := store.Replica(seg.Epoch)
	if err != nil {
		return tail, err
	}
	defer replica.Close()
	s := &storage{area: store.EngineArea(seg.Epoch), position: replica.Position()}
	member, err := s.area.Entered(seg.Identity, storageVersion)
	if err != nil || member == 0 || s.position.Observed {
		return tail, err
	}
	if s.disk, err = leader.OpenDisk(store, Name, seg.Epoch, seg.Identity); err != nil {
		return tail, err
	}
	defer s.disk.Close()
	if err := s.load(); err != nil || s.pending != nil || s.last <= s.position.Applied {
		return tail, err
	}
	tail.Index = s.last
	if tail.Term, err = s.Term(s.last); err != nil {
		return tail, err
	}
	err = s.area.Scan(slotKey(s.position.Applied+1), slotEnd, func(k, v []byte) error {
		index := binary.BigEndian.Uint64(k[1:])
		e, became, err := decodeSlot(index, v)
		if err != nil || len(e.GetData()) == 0 && became.count == 0 {
			return err
		}
		if became.count != 0 {
			return fmt.Errorf("%w: raft entry %d refers to lsn %d, but was not applied", consensus.ErrCorrupt, index, became.lsn)
		}
		data, err := leader.LoadGroup(s.area, e.GetData())
		if err != nil {
			return fmt.Errorf("raft entry %d: %w", index, err)
		}
		group, err := leader.DecodeGroup(data)
		if err != nil {
			return fmt.Errorf("%w: raft entry %d: %v", consensus.ErrCorrupt, index, err)
		}
		tail.Items = append(tail.Items, group...)
		for range group {
			tail.Indexes = append(tail.Indexes, index)
		}
		return nil
	})
	return tail, err
}

// numbers reads a value of n numbers, or zeros if it is absent.
func (s *storage) numbers(k byte, n int) ([]uint64, error) {
	v, err := s.area.Get([]byte{k})
	if err != nil {
		return nil, err
	}
	ns := make([]uint64, n)
	if v == nil {
		return ns, nil
	}
	if len(v) != 8*n {
		return nil, fmt.Errorf("%w: raft's %q of %d bytes", consensus.ErrCorrupt, k, len(v))
	}
	for i := range ns {
		ns[i] = binary.BigEndian.Uint64(v[8*i:])
	}
	return ns, nil
}

func encodeNumbers(ns ...uint64) []byte {
	var b []byte
	for _, n := range ns {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	return b
}

// refBytes is the length of a stored reference.
const refBytes = 8 + 1 + 8 + 4

func (r ref) encode() []byte {
	b := append(binary.BigEndian.AppendUint64(make([]byte, 0, refBytes), r.term), slotRef)
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(b, uint64(r.lsn)), r.count)
}

// decodeSlot returns a stored raft entry. If it is a reference, the entry has no data, and became
// says what it refers to; otherwise became is zero. The data points into v, and is as
// leader.StoreGroup has returned it.
func decodeSlot(index uint64, v []byte) (e *raftpb.Entry, became ref, err error) {
	if len(v) < 9 {
		return nil, ref{}, fmt.Errorf("%w: raft entry %d of %d bytes", consensus.ErrCorrupt, index, len(v))
	}
	term := binary.BigEndian.Uint64(v)
	e = &raftpb.Entry{Index: new(index), Term: new(term), Type: raftpb.EntryNormal.Enum()}
	switch {
	case v[8] == slotData:
		e.Data = v[9:]
	case v[8] == slotRef && len(v) == refBytes:
		became = ref{index, term, consensus.LSN(binary.BigEndian.Uint64(v[9:])), binary.BigEndian.Uint32(v[17:])}
	default:
		return nil, ref{}, fmt.Errorf("%w: raft entry %d of kind %d and %d bytes", consensus.ErrCorrupt, index, v[8], len(v))
	}
	return e, became, nil
}

// A write is the content of a leader.Write.
type write struct {
	*leader.Write // set by storage.begin

	sync      bool
	hard      hardState
	cut       uint64 // remove the stored entries from this index on; 0: none
	entries   []*raftpb.Entry
	refs      []ref
	compacted entryID          // remove the entries up to it; zero: none
	pending   *pendingSnapshot // begins to be installed
	installed bool             // the pending snapshot is installed
	rebased   entryID          // the raft log begins anew after it; zero: it goes on
	lifts     bool             // the raft log reaches the fence
	responses []*raftpb.Message
}

// begin returns the action that stores a write.
func (s *storage) begin(w *write) *leader.Write {
	w.lifts = s.promise(w)
	w.Write = s.disk.NewWrite(w.fill)
	w.Sync = w.sync
	for _, e := range w.entries {
		w.Groups = append(w.Groups, e.GetData())
	}
	return w.Write
}

func (w *write) fill(b *store.EngineBatch) error {
	var errs []error
	add := func(err error) { errs = append(errs, err) }
	if w.rebased != (entryID{}) {
		add(b.DeleteRange([]byte{keyLog}, slotEnd))
	}
	if w.lifts {
		add(b.LiftFence())
	}
	if w.installed {
		add(b.Delete([]byte{keyPending}))
	}
	if w.compacted != (entryID{}) {
		add(b.DeleteRange([]byte{keyLog}, slotKey(w.compacted.index+1)))
		add(b.Set([]byte{keyCompacted}, encodeNumbers(w.compacted.index, w.compacted.term)))
	}
	if p := w.pending; p != nil {
		add(b.Set([]byte{keyPending}, encodeNumbers(p.index, p.term), p.place.encode(), binary.BigEndian.AppendUint64(nil, uint64(p.since))))
	}
	for _, r := range w.refs {
		add(b.Set(slotKey(r.index), r.encode()))
	}
	if w.cut != 0 {
		add(b.DeleteRange(slotKey(w.cut), slotEnd))
	}
	for _, e := range w.entries {
		var head [9]byte
		binary.BigEndian.PutUint64(head[:], e.GetTerm())
		key := slotKey(e.GetIndex())
		data, err := leader.StoreGroup(b, key, e.GetData())
		add(errors.Join(err, b.Set(key, head[:], data)))
	}
	add(b.Set([]byte{keyHard}, encodeNumbers(w.hard.term, w.hard.vote, w.hard.commit, w.Number)))
	return errors.Join(errs...)
}

// written adds a persisted write to the image.
func (s *storage) written(w *write) {
	s.hard, s.writes = w.hard, w.Number
	if r := w.rebased; r != (entryID{}) {
		s.last, s.runs, s.cache, s.bytes = r.index, nil, nil, 0
	}
	if w.lifts {
		s.fence = nil
	}
	if w.installed {
		s.pending = nil
	}
	if w.pending != nil {
		s.pending = w.pending
	}
	if w.compacted != (entryID{}) {
		s.compact(w.compacted)
	}
	if w.cut != 0 {
		s.truncate(w.cut)
	}
	for _, e := range w.entries {
		s.extend(e.GetIndex(), e.GetTerm())
		s.cache = append(s.cache, e)
		s.bytes += len(e.GetData())
	}
	s.shrink()
}

func (s *storage) extend(index, term uint64) {
	if index != s.last+1 {
		panic(fmt.Sprintf("raft: entry %d after %d", index, s.last))
	}
	s.last = index
	if n := len(s.runs); n == 0 || s.runs[n-1].term != term {
		s.runs = append(s.runs, run{index, term})
	}
}

// truncate removes the entries from an index on.
func (s *storage) truncate(from uint64) {
	if from <= s.position.Applied && s.pending == nil {
		panic(fmt.Sprintf("raft: entry %d is replaced, %d was applied", from, s.position.Applied))
	}
	for n := len(s.runs); n > 0 && s.runs[n-1].from >= from; n-- {
		s.runs = s.runs[:n-1]
	}
	for n := len(s.cache); n > 0 && s.cache[n-1].GetIndex() >= from; n-- {
		s.bytes -= len(s.cache[n-1].GetData())
		s.cache[n-1] = nil
		s.cache = s.cache[:n-1]
	}
	s.last = from - 1
}

func (s *storage) compact(to entryID) {
	s.compacted = to
	s.whole = slices.DeleteFunc(s.whole, func(w whole) bool { return w.index <= to.index })
	for len(s.runs) > 1 && s.runs[1].from <= to.index+1 {
		s.runs = s.runs[1:]
	}
	switch {
	case s.last <= to.index:
		s.runs = nil
	case len(s.runs) > 0:
		s.runs[0].from = max(s.runs[0].from, to.index+1)
	}
	for len(s.cache) > 0 && s.cache[0].GetIndex() <= to.index {
		s.evict()
	}
}

// shed returns the index up to which the raft log must be compacted, because whole entries may hold
// payloads that the store has dropped; 0 if none does.
func (s *storage) shed() (index uint64) {
	if len(s.whole) == 0 {
		return 0
	}
	shed := s.store.Shed()
	for _, w := range s.whole {
		if shed == 0 || w.lsn > shed {
			break
		}
		index = w.index
	}
	return index
}

// shrink keeps the cache within its bound. It may evict entries that are not applied yet, because
// they can be read from the disk.
func (s *storage) shrink() {
	const maxEntries = 1 << 16 // for small entries, which reach maxBytes late
	for s.bytes > s.maxBytes || len(s.cache) > maxEntries {
		s.evict()
	}
}

func (s *storage) evict() {
	s.bytes -= len(s.cache[0].GetData())
	s.cache[0] = nil
	s.cache = s.cache[1:]
}

// InitialState implements raft.Storage.
func (s *storage) InitialState() (*raftpb.HardState, *raftpb.ConfState, error) {
	conf := &raftpb.ConfState{Voters: slices.Clone(s.members)}
	if s.hard == (hardState{}) {
		return nil, conf, nil
	}
	return &raftpb.HardState{Term: new(s.hard.term), Vote: new(s.hard.vote), Commit: new(s.hard.commit)}, conf, nil
}

// FirstIndex implements raft.Storage.
func (s *storage) FirstIndex() (uint64, error) { return s.compacted.index + 1, nil }

// LastIndex implements raft.Storage.
func (s *storage) LastIndex() (uint64, error) { return s.last, nil }

// Term implements raft.Storage.
func (s *storage) Term(i uint64) (uint64, error) {
	switch {
	case i == s.compacted.index:
		return s.compacted.term, nil
	case i < s.compacted.index:
		return 0, raft.ErrCompacted
	case i > s.last:
		return 0, raft.ErrUnavailable
	}
	for _, r := range slices.Backward(s.runs) {
		if r.from <= i {
			return r.term, nil
		}
	}
	panic(fmt.Sprintf("raft: no term for entry %d of (%d, %d]", i, s.compacted.index, s.last))
}

// Entries implements raft.Storage. It returns ErrCompacted if an entry is trimmed, lacks its
// payload, or was lost by the disk. Raft then gets the entry from another node. No snapshot replaces an
// entry that is not applied here, so its loss ends this node's part: as the leader, it would commit
// nothing.
func (s *storage) Entries(lo, hi, maxSize uint64) ([]*raftpb.Entry, error) {
	switch {
	case lo <= s.compacted.index:
		return nil, raft.ErrCompacted
	case hi > s.last+1:
		return nil, raft.ErrUnavailable
	case len(s.cache) > 0 && s.cache[0].GetIndex() <= lo:
		first := s.cache[0].GetIndex()
		return limited(s.cache[lo-first:hi-first], maxSize), nil
	}
	entries, err := s.stored(lo, hi, maxSize)
	if err != nil && !errors.Is(err, consensus.ErrClosed) {
		if lo > s.position.Applied {
			panic(raftPanic(err.Error()))
		}
		s.logger.Warn("raft entries cannot be read", "index", lo, "err", err)
	}
	if err != nil {
		return nil, raft.ErrCompacted
	}
	return entries, nil
}

// limited returns a copy of the first entries, as many as fit into maxSize, but at least one.
func limited(entries []*raftpb.Entry, maxSize uint64) []*raftpb.Entry {
	size := uint64(0)
	for i, e := range entries {
		if size += uint64(len(e.GetData())) + 24; i > 0 && size > maxSize {
			return slices.Clone(entries[:i])
		}
	}
	return slices.Clone(entries)
}

// errEnough ends a scan.
var errEnough = errors.New("enough")

// stored reads entries from the disk, and follows their references to the log.
func (s *storage) stored(lo, hi, maxSize uint64) ([]*raftpb.Entry, error) {
	var entries []*raftpb.Entry
	var ahead []consensus.Entry // log entries that the next references probably need
	size, want := uint64(0), lo
	err := s.area.Scan(slotKey(lo), slotKey(hi), func(k, v []byte) error {
		index := binary.BigEndian.Uint64(k[1:])
		if index != want {
			return fmt.Errorf("%w: raft entry %d is missing", consensus.ErrCorrupt, want)
		}
		want++
		e, became, err := decodeSlot(index, v)
		if err != nil {
			return err
		}
		if e.Data, err = leader.LoadGroup(s.area, e.Data); err != nil {
			return fmt.Errorf("raft entry %d: %w", index, err)
		}
		if became.count != 0 {
			if ahead, err = s.readAhead(ahead, became); err != nil {
				return err
			}
			group := ahead[:became.count]
			if slices.ContainsFunc(group, func(e consensus.Entry) bool { return e.Record.Dropped != nil }) {
				if len(entries) > 0 {
					return errEnough
				}
				return fmt.Errorf("%w: payloads from lsn %d on were dropped", consensus.ErrTrimmed, group[0].LSN)
			}
			e.Data, ahead = leader.GroupOf(group), ahead[became.count:]
		}
		if size += uint64(len(e.GetData())) + 24; len(entries) > 0 && size > maxSize {
			return errEnough
		}
		entries = append(entries, e)
		return nil
	})
	if err != nil && !errors.Is(err, errEnough) {
		return nil, err
	}
	if len(entries) == 0 {
		return nil, fmt.Errorf("%w: raft entry %d is missing", consensus.ErrCorrupt, lo)
	}
	return entries, nil
}

// readAhead returns the entries of the log that a reference points to, and some more for the next
// references. ahead is what is left of the entries that were read before. Referenced entries have
// been applied, so Follow does not block.
func (s *storage) readAhead(ahead []consensus.Entry, r ref) ([]consensus.Entry, error) {
	if len(ahead) == 0 || ahead[0].LSN != r.lsn {
		ahead = nil
	}
	for len(ahead) < int(r.count) {
		more, err := s.store.Follow(context.Background(), r.lsn+consensus.LSN(len(ahead)), 64)
		if err != nil {
			return nil, err
		}
		ahead = append(ahead, more...)
	}
	return ahead, nil
}

// had reports whether the log has passed through a position. It returns true if this node has
// trimmed the log there, and cannot tell.
func (s *storage) had(at place) bool {
	digest, err := s.store.DigestAt(at.next - 1)
	return err != nil || digest == at.digest
}

// has reports whether the raft log has an entry, or begins right after it.
func (s *storage) has(e entryID) bool {
	term, err := s.Term(e.index)
	return err == nil && term == e.term
}

// Snapshot implements raft.Storage. It returns this node's position. The entries are left to the
// Fetcher.
func (s *storage) Snapshot() (*raftpb.Snapshot, error) {
	p := s.position
	// A snapshot stands for the SegmentStart, too. While one is pending, the log is ahead of the raft
	// index.
	if !p.Started || s.pending != nil || s.unplaced() {
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	term, err := s.Term(p.Applied)
	if err != nil {
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	return &raftpb.Snapshot{
		Data: place{next: p.Next, digest: p.Digest}.encode(),
		Metadata: &raftpb.SnapshotMetadata{
			ConfState: &raftpb.ConfState{Voters: slices.Clone(s.members)}, Index: new(p.Applied), Term: new(term),
		},
	}, nil
}
