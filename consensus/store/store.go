package store

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	crdberrors "github.com/cockroachdb/errors"
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/internal/wire"
	"ledgerd/consensus/redundant"
	"ledgerd/consensus/usage"
)

// DefaultWindow is the dedup window of a network whose genesis names none.
const DefaultWindow = 65536

// fatalExit is the exit code after a failed write or fsync: EX_IOERR of sysexits.h.
const fatalExit = 74

// Options of Open.
type Options struct {
	FS        vfs.FS              // nil: the operating system's, or memory if Dir is empty
	Dir       string              // of the pebble instance; created if missing
	NetworkID consensus.NetworkID // must match the directory's log
	Genesis   consensus.Spec      // of the first segment; used only to create the log
	Window    int                 // W, a constant of the network; 0: DefaultWindow
	Essential []string            // the applications that ReplayableAfter considers

	// Checkpoint pins the log's segments up to an epoch; zero: there is none. Chain holds
	// the segments that are known from elsewhere, from the genesis on. The log's segment list may be
	// shorter or longer, but must not contradict them: ErrCheckpoint.
	Checkpoint consensus.Checkpoint
	Segments   []consensus.Segment

	// CacheBytes bounds the payloads of the newest entries in memory, from which followers read
	// without touching the disk. 0: 16 MiB.
	CacheBytes int64

	// Small makes pebble's cache and memtables small, for a log server, which seldom reads.
	Small bool

	// MaxWrite bounds the time of a write with its fsync. A slower disk counts as failed. 0: 20 s.
	MaxWrite time.Duration

	Logger *slog.Logger    // nil: discards
	Damage *Damage         // gets the damage that the store finds; nil: nobody asks
	Usage  *usage.Accounts // gets all new entries; nil: new accounts

	// OnFatal is called when a write or an fsync has failed or took longer than MaxWrite. A retry
	// could succeed without storing the data, because the kernel has already marked the page clean.
	// OnFatal must not wait for the disk, and should not return. If it returns, all later writes
	// return ErrFailed. nil: end the process with exit code 74.
	OnFatal func(error)

	OnSync func(took time.Duration) // called after each synced write; must not block; may be nil

	OnTail   func(consensus.LSN)                      // called with the tail after each commit, in order; may be nil
	OnReport func(consensus.Segment, consensus.Entry) // called with each report, in order; must not block; may be nil
}

// ensureDefaults fills in what is zero.
func (o *Options) ensureDefaults() {
	if o.FS == nil {
		o.FS = vfs.Default
		if o.Dir == "" {
			o.FS, o.Dir = vfs.NewMem(), "log"
		}
	}
	o.Window = cmp.Or(o.Window, DefaultWindow)
	o.CacheBytes = cmp.Or(o.CacheBytes, 16<<20)
	o.MaxWrite = cmp.Or(o.MaxWrite, 20*time.Second)
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	o.Damage = cmp.Or(o.Damage, new(Damage))
	if o.Usage == nil {
		o.Usage = usage.New(usage.Options{})
	}
	if o.OnFatal == nil {
		o.OnFatal = func(error) { os.Exit(fatalExit) }
	}
	if o.OnTail == nil {
		o.OnTail = func(consensus.LSN) {}
	}
	if o.OnReport == nil {
		o.OnReport = func(consensus.Segment, consensus.Entry) {}
	}
}

// validate returns all problems, joined.
func (o *Options) validate() error {
	var errs []error
	if o.Dir == "" {
		errs = append(errs, fmt.Errorf("%w: no directory", consensus.ErrInvalid))
	}
	if o.NetworkID == (consensus.NetworkID{}) {
		errs = append(errs, fmt.Errorf("%w: no network id", consensus.ErrInvalid))
	}
	if o.Window < 1 {
		errs = append(errs, fmt.Errorf("%w: window of %d", consensus.ErrInvalid, o.Window))
	}
	if o.MaxWrite < 0 {
		errs = append(errs, fmt.Errorf("%w: MaxWrite is %v", consensus.ErrInvalid, o.MaxWrite))
	}
	return errors.Join(append(errs, o.Genesis.Validate())...)
}

// A Store is a node's own copy of the whole log: entries, record keys, positions and the list of
// segments, in one pebble instance with payload files beside it. Engines write to it through a
// Replica. The Store alone decides which segment is the last on this node.
//
// Methods may be called concurrently. Locks are taken in the order life, apply, trim, admission,
// mu; the locks of files and promises come last.
type Store struct {
	opts   Options
	fs     *redundant.FS // below db
	db     *pebble.DB
	synced *SyncMarker // written under apply

	// life keeps db open: users of db hold it shared, and Close holds it exclusively. pebble panics
	// if it is used after its Close. I/O under this lock is intended.
	life struct {
		sync.RWMutex
		closed bool
	}
	failed atomic.Pointer[error] // set once, by fatal

	promises struct {
		sync.Mutex
		made  promise // see Promise
		fence promise // see Fence
	}

	// apply serialises writers of entries, including their fsyncs.
	apply struct {
		sync.Mutex
		seq *sequencer // of the last segment
	}

	files    payloadFiles
	weights  weights
	unpurged atomic.Uint64 // the first LSN whose payload was dropped since Purge, or 0; lowered under trim
	marked   atomic.Int64  // see MarkedBytes
	removals atomic.Uint64 // counts the writes that remove entries or payloads; raised under trim

	signatures signatureCache
	hashes     hashCache
	trim       sync.Mutex // serialises trims
	admission  sync.Mutex // serialises changes of keyDisk and keySeen

	mu struct {
		sync.RWMutex
		segments  []consensus.Segment       // the segment list, by epoch, from 1
		positions []storedPosition          // positions[i] belongs to segments[i]
		pending   *consensus.SignedRecovery // of the last segment, from an LSN after next; or nil
		next      consensus.LSN             // tail: the first unwritten LSN
		data      consensus.LSN             // of the newest application entry that is not trimmed; or 0
		trimmed   consensus.LSN
		shed      consensus.LSN // see Shed
		recent    recent
		held      map[consensus.Epoch]int // EngineAreas that are in use
		wake      chan struct{}           // closed at the next change of anything above; nil if nobody waits
		extended  chan struct{}           // closed at the next change of segments; nil if nobody waits
	}
}

// A storedPosition says how far a segment was applied on this node. The store writes the position and the
// entries up to it in one batch (invariant 7).
type storedPosition struct {
	applied   uint64        // the engine's own position, up to which the store holds everything
	next      consensus.LSN // next, unixMilli and digest: State of the log after applied
	unixMilli uint64
	digest    consensus.Digest
	sealed    bool
	observed  bool // some entries did not come from the segment's engine
	started   bool // the members have ordered the SegmentStart; always true in the first segment
}

// Open opens the log in the directory, or creates it. ErrLocked if the directory is already
// open, ErrVersion if the log has another format, ErrWrongNetwork if it is another network's,
// ErrCorrupt if the stored data is inconsistent.
func Open(ctx context.Context, opts Options) (*Store, error) {
	opts.ensureDefaults()
	if err := opts.validate(); err != nil {
		return nil, fmt.Errorf("open log store: %w", err)
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	s := newStore(opts)
	err := s.open(false)
	if errors.Is(err, consensus.ErrCorrupt) {
		s = newStore(opts)
		err = s.open(true)
	}
	if err != nil {
		return nil, fmt.Errorf("open log store %s: %w", opts.Dir, err)
	}
	return s, nil
}

func newStore(opts Options) *Store {
	s := &Store{opts: opts}
	s.fs = redundant.New(opts.FS, opts.Dir, s.repaired)
	return s
}

// open opens the store. thorough is as in recoverFiles.
func (s *Store) open(thorough bool) (err error) {
	s.opts.Damage.forget()
	if err = s.recoverFiles(thorough); err == nil {
		err = s.openDB()
	}
	if thorough && errors.Is(err, consensus.ErrCorrupt) {
		return s.damaged(place{}, err)
	} else if err != nil {
		return err
	}
	if s.synced, err = OpenSyncMarker(s.opts.FS, s.opts.FS.PathJoin(s.opts.Dir, syncMarkerName)); err != nil {
		return errors.Join(err, s.db.Close())
	}
	if err = s.load(); err == nil {
		err = errors.Join(s.loadFiles(), s.fs.Tidy(), s.opts.FS.RemoveAll(s.opts.Dir+resetSuffix)) // last, so that a damaged log loses no files
	}
	if err != nil {
		return errors.Join(s.lost(openError(err)), s.synced.Close(), s.db.Close())
	}
	return nil
}

// openDB opens pebble, unless the log has another version. It looks at the version in read-only
// mode first, because pebble rewrites files when it opens them for writing, and may raise their
// format. Other errors of that look are ignored: they come again, or the directory is new.
func (s *Store) openDB() (err error) {
	readOnly := s.pebbleOptions()
	readOnly.ReadOnly = true
	if s.db, err = pebble.Open(s.opts.Dir, readOnly); err == nil {
		_, err = s.loadFormat()
		if err = errors.Join(err, s.db.Close()); errors.Is(err, consensus.ErrVersion) {
			return err
		}
	}
	var open atomic.Bool // until then, pebble.Open returns the error
	defer open.Store(true)
	writable := s.pebbleOptions()
	writable.FS = disk.WatchWAL(writable.FS, func(err error) {
		if open.Load() {
			s.fatal(err)
		}
	})
	if s.db, err = pebble.Open(s.opts.Dir, writable); err != nil && disk.DamagedAtOpen(err) {
		return fmt.Errorf("%w: a file is missing or incomplete: %w", consensus.ErrCorrupt, err)
	} else if err != nil {
		return openError(err)
	}
	return nil
}

// pebbleOptions pins the format, so that a newer pebble does not silently make a home unreadable
// for an older ledgerd. Formats from FormatWALSyncChunks on can tell rot from a torn tail in the
// write-ahead log; see "The end of the write-ahead log" in doc.go.
func (s *Store) pebbleOptions() *pebble.Options {
	o := &pebble.Options{
		FS:                  disk.VerifyBlocks(s.fs),
		MaxManifestFileSize: 4 << 20, // each start reads it, with its mirror
		FormatMajorVersion:  pebble.FormatTableFormatV6,
		CacheSize:           32 << 20,
		MemTableSize:        16 << 20,
		MaxOpenFiles:        disk.StoreFiles(),
		Logger:              storeLogger{s},
	}
	if s.opts.Small {
		o.CacheSize, o.MemTableSize = 1<<20, 4<<20
	}
	o.Experimental.DisableIngestAsFlushable = func() bool { return true } // so that Repair gets the errors
	// By default pebble ends the process when a read finds corruption. Here the reader gets the
	// error, and names the LSN.
	o.EventListener = &pebble.EventListener{
		DataCorruption: s.tableFailed,
		// Pebble retries a failed flush or compaction for ever and without a pause, and Close would
		// wait for it. So a failed write ends the store. Corruption found by a compaction does not:
		// the reader reports it.
		BackgroundError: func(err error) {
			if !pebble.IsCorruptionError(err) {
				s.fatal(err)
			}
		},
	}
	return o
}

// openError turns pebble's errors into ours.
func openError(err error) error {
	var path *fs.PathError
	held := errors.Is(err, syscall.EAGAIN) || errors.Is(err, syscall.EACCES) && !errors.As(err, &path)
	switch {
	// Pebble has no sentinel for a lock that this process holds.
	case held || strings.Contains(err.Error(), "lock held by current process"):
		return fmt.Errorf("%w: is another ledgerd running on this home? (%v)", consensus.ErrLocked, err)
	case pebble.IsCorruptionError(err) && !errors.Is(err, consensus.ErrCorrupt):
		// The details name the place.
		return fmt.Errorf("%w: %w (%s)", consensus.ErrCorrupt, err, crdberrors.FlattenDetails(err))
	}
	return fmt.Errorf("%w", err) // a logger would print pebble's own error with its stack
}

// storeLogger forwards pebble's messages.
type storeLogger struct{ s *Store }

func (l storeLogger) Infof(format string, args ...any) {
	if l.s.opts.Logger.Enabled(context.Background(), slog.LevelDebug) {
		l.s.opts.Logger.Debug("pebble", "detail", fmt.Sprintf(format, args...))
	}
}

func (l storeLogger) Errorf(format string, args ...any) {
	l.s.opts.Logger.Error("pebble", "detail", fmt.Sprintf(format, args...))
}

func (l storeLogger) Fatalf(format string, args ...any) {
	f := fatalError{text: fmt.Sprintf(format, args...)}
	for _, a := range args {
		if err, ok := a.(error); ok {
			f.causes = append(f.causes, err)
		}
	}
	l.s.fatal(f)
}

// A fatalError keeps the errors in pebble's message, so that errors.Is finds the operating
// system's.
type fatalError struct {
	text   string
	causes []error
}

func (e fatalError) Error() string   { return e.text }
func (e fatalError) Unwrap() []error { return e.causes }

func (s *Store) fatal(cause error) {
	err := fmt.Errorf("log store %s: %w: %w", s.opts.Dir, consensus.ErrFailed, cause)
	if !s.failed.CompareAndSwap(nil, &err) {
		return
	}
	logged := make(chan struct{})
	go func() { // the log may be on the disk that hangs
		defer close(logged)
		s.opts.Logger.Error("log store failed", "err", err)
	}()
	select {
	case <-logged:
	case <-time.After(time.Second):
	}
	s.opts.OnFatal(err)
}

// failure returns the ErrFailed of a store that has failed, or nil. It must be called after every
// commit too, because pebble reports a failed commit only through Fatalf. If Fatalf returns, the
// commit returns without an error.
func (s *Store) failure() error {
	if p := s.failed.Load(); p != nil {
		return *p
	}
	return nil
}

// Keys consist of one byte for the kind and eight for a number. doc.go draws them with their
// values.
const (
	keyApplied = 'a' // epoch -> mark
	keyDisk    = 'd' // -> name of the disk, state
	keyEntry   = 'e' // lsn -> entry
	keyFormat  = 'f' // -> version, network id, window
	keyFence   = 'g' // -> promise
	keyHold    = 'h' // number of a file -> reference to it, key of an engine's value
	keyRecord  = 'i' // lsn -> record key, digest
	keyPayload = 'j' // lsn -> payload, if the entry is without
	keySeen    = 'k' // member -> name of its disk in the first segment
	keyFile    = 'l' // lsn -> number of the payload's file, instead of keyPayload
	keyMarked  = 'm' // lsn -> Record.App of an ineffective entry that still has its payload
	keyEmptied = 'o' // lsn of an ineffective entry without its payload
	keyDropped = 'p' // application -> lsn
	keyParity  = 'q' // number of a file with a hold -> its parity
	keyPending = 'r' // -> SignedRecovery
	keySegment = 's' // epoch -> segment
	keyTrim    = 't' // -> lsn, digest at it
	keyMayVote = 'v' // -> first epoch in which this disk may begin to vote
	keyWeight  = 'w' // lsn -> bytes of payloads, application
	keySealed  = 'z' // epoch -> SegmentEnd

	storeVersion    = 10
	fencedVersion   = 11 // instead of storeVersion, while the store has a fence
	keyBytes        = 1 + 8
	positionVersion = 2
	recordKeyBytes  = len(consensus.RecordKey{})
	pastBytes       = recordKeyBytes + len(consensus.Digest{})
)

func key[N ~uint64](what byte, n N) []byte { return putKey(make([]byte, keyBytes), what, n) }

func putKey[N ~uint64](k []byte, what byte, n N) []byte {
	k[0] = what
	binary.BigEndian.PutUint64(k[1:], uint64(n))
	return k
}

// keyEnd returns a key after all keys of a kind.
func keyEnd(what byte) []byte { return []byte{what + 1} }

func keyNumber(k []byte) (uint64, error) {
	if len(k) != keyBytes {
		return 0, fmt.Errorf("%w: key %x in the log store", consensus.ErrCorrupt, k)
	}
	return binary.BigEndian.Uint64(k[1:]), nil
}

func (m storedPosition) encode() []byte {
	w := &wire.Writer{Buf: []byte{positionVersion}}
	w.Uint64(m.applied)
	w.Uint64(uint64(m.next))
	w.Uint64(m.unixMilli)
	w.Fixed(m.digest[:])
	flags := byte(0)
	if m.sealed {
		flags |= flagSealed
	}
	if m.started {
		flags |= flagStarted
	}
	if m.observed {
		flags |= flagObserved
	}
	w.Uint8(flags)
	return w.Buf
}

const (
	flagSealed = 1 << iota
	flagStarted
	flagObserved
)

func decodePosition(b []byte) (storedPosition, error) {
	r := &wire.Reader{Rest: b}
	r.Version(positionVersion)
	m := storedPosition{applied: r.Uint64(), next: consensus.LSN(r.Uint64()), unixMilli: r.Uint64(), digest: r.Digest()}
	flags := r.Uint8()
	if flags&^(flagSealed|flagStarted|flagObserved) != 0 {
		r.Fail("position with the flags %x", flags)
	}
	m.sealed, m.started, m.observed = flags&flagSealed != 0, flags&flagStarted != 0, flags&flagObserved != 0
	return m, r.End()
}

func firstPosition(seg consensus.Segment) storedPosition {
	return storedPosition{next: seg.Base, unixMilli: seg.BaseUnixMilli, digest: seg.BaseDigest, started: seg.Epoch == 1}
}

// load creates the log if the directory is new. It reads everything except the entries into memory,
// and checks it.
func (s *Store) load() error {
	made, err := s.loadFormat()
	if err != nil {
		return err
	}
	if !made {
		if err := s.create(); err != nil {
			return err
		}
	}
	if err := s.loadSegments(); err != nil {
		return err
	}
	trimmed, _, err := s.loadTrim()
	if err != nil {
		return err
	}
	s.mu.trimmed = trimmed
	head := s.mu.positions[len(s.mu.positions)-1]
	s.mu.next = head.next
	s.mu.recent.first = head.next
	if s.mu.data, err = s.findData(head.next); err != nil {
		return err
	}
	if err := errors.Join(s.loadPending(head), s.loadSpace(), s.loadFence()); err != nil {
		return err
	}
	window, err := s.loadWindow(head, keyEnd(keyRecord))
	if err != nil {
		return err
	}
	s.apply.seq = newSequencer(s.mu.segments[len(s.mu.segments)-1], sequencerState{
		Next: head.next, Digest: head.digest, UnixMilli: head.unixMilli, Window: window, Started: head.started, Recovery: consensus.LastRecovery(s.mu.segments),
	})
	if err := s.checkSynced(head); err != nil {
		return err
	}
	return s.checkEnd(head, trimmed)
}

func (s *Store) create() error {
	seg := consensus.GenesisSegment(s.opts.NetworkID, s.opts.Genesis)
	err := s.write(true, func(b *pebble.Batch) error {
		return errors.Join(
			b.Set([]byte{keyFormat}, s.format(storeVersion), nil),
			b.Set(key(keySegment, seg.Epoch), seg.Encode(), nil),
			b.Set(key(keyApplied, seg.Epoch), firstPosition(seg).encode(), nil))
	})
	if err != nil {
		return err
	}
	// Pebble raises the format of a new database only after it has begun the write-ahead log, which
	// therefore lacks the synced offsets. Flush begins another.
	return s.db.Flush()
}

// format returns the value of keyFormat.
func (s *Store) format(version byte) []byte {
	return binary.BigEndian.AppendUint64(append([]byte{version}, s.opts.NetworkID[:]...), uint64(s.opts.Window))
}

// loadFormat reports whether the directory holds a log. It fails if the log has another version,
// network or window.
func (s *Store) loadFormat() (bool, error) {
	v, err := s.get([]byte{keyFormat})
	if errors.Is(err, pebble.ErrNotFound) {
		it, err := s.db.NewIter(nil)
		if err != nil {
			return false, err
		}
		used := it.First()
		if err := errors.Join(it.Error(), it.Close()); err != nil {
			return false, err
		}
		if used {
			return false, fmt.Errorf("%w: the directory is not empty, but holds no log", consensus.ErrCorrupt)
		}
		return false, nil
	}
	if err != nil {
		return false, err
	}
	r := &wire.Reader{Rest: v}
	version, network, window := r.Uint8(), consensus.NetworkID(r.Digest()), r.Uint64()
	switch {
	case len(v) > 0 && version != storeVersion && version != fencedVersion:
		return false, consensus.CheckVersion("the format of the log", uint32(version), storeVersion)
	case r.End() != nil:
		return false, fmt.Errorf("%w: format record: %v", consensus.ErrCorrupt, r.Err)
	case network != s.opts.NetworkID:
		return false, fmt.Errorf("%w: the log is of network %v, the genesis of %v", consensus.ErrWrongNetwork, network, s.opts.NetworkID)
	case window != uint64(s.opts.Window):
		return false, fmt.Errorf("%w: the log was made with a window of %d, the options say %d", consensus.ErrInvalid, window, s.opts.Window)
	}
	return true, nil
}

// loadSegments reads the segments and their positions, and checks that each begins where its predecessor
// ends.
func (s *Store) loadSegments() error {
	err := s.scan(keySegment, 0, func(n uint64, v []byte) error {
		seg, err := consensus.DecodeSegment(v)
		if err != nil {
			return unreadable("segment", n, err)
		}
		raw, err := s.get(key(keyApplied, n))
		if err != nil {
			return fmt.Errorf("%w: applied position of epoch %d: %w", consensus.ErrCorrupt, n, err)
		}
		m, err := decodePosition(raw)
		if err != nil {
			return unreadable("applied position", n, err)
		}
		i := len(s.mu.segments)
		if n != uint64(i+1) || seg.Epoch != consensus.Epoch(n) || seg.Network != s.opts.NetworkID {
			return fmt.Errorf("%w: the chain has epoch %d of network %v at place %d", consensus.ErrCorrupt, seg.Epoch, seg.Network, i+1)
		}
		if i > 0 {
			if last := s.mu.positions[i-1]; !last.sealed || last.next != seg.Base || last.digest != seg.BaseDigest {
				return fmt.Errorf("%w: epoch %d starts at lsn %d, its predecessor ends before %d (sealed: %v)", consensus.ErrCorrupt, n, seg.Base, last.next, last.sealed)
			}
		}
		s.mu.segments = append(s.mu.segments, seg)
		s.mu.positions = append(s.mu.positions, m)
		return nil
	})
	if err != nil {
		return err
	}
	if n := len(s.mu.positions); n == 0 || s.mu.positions[n-1].sealed {
		return fmt.Errorf("%w: the last of %d segments has ended, and has no successor", consensus.ErrCorrupt, n)
	}
	return s.opts.expected(s.mu.segments)
}

// unreadable returns the error for a stored value that does not decode: ErrVersion or ErrCorrupt.
func unreadable(what string, epoch uint64, err error) error {
	if errors.Is(err, consensus.ErrVersion) {
		return fmt.Errorf("%s of epoch %d: %w", what, epoch, err)
	}
	return fmt.Errorf("%w: %s of epoch %d: %v", consensus.ErrCorrupt, what, epoch, err)
}

// loadTrim returns the trim point and the digest at it.
func (s *Store) loadTrim() (consensus.LSN, consensus.Digest, error) {
	v, err := s.get([]byte{keyTrim})
	if errors.Is(err, pebble.ErrNotFound) {
		return 0, consensus.Digest(s.opts.NetworkID), nil
	}
	if err != nil {
		return 0, consensus.Digest{}, err
	}
	r := &wire.Reader{Rest: v}
	lsn, digest := consensus.LSN(r.Uint64()), r.Digest()
	if err := r.End(); err != nil {
		return 0, consensus.Digest{}, fmt.Errorf("%w: trim point: %v", consensus.ErrCorrupt, err)
	}
	return lsn, digest, nil
}

// loadWindow reads the record keys of the last W entries before the key end. Trims keep these.
func (s *Store) loadWindow(head storedPosition, end []byte) (*window, error) {
	from := consensus.LSN(1)
	if w := consensus.LSN(s.opts.Window); head.next > w {
		from = head.next - w
	}
	window := newWindow(s.opts.Window, from)
	err := s.scanTo(keyRecord, uint64(from), end, func(n uint64, v []byte) error {
		switch lsn := consensus.LSN(n); {
		case lsn != window.next:
			return consensus.Corrupt(window.next, "its record key is missing, the next one there is of lsn %d", lsn)
		case len(v) != pastBytes:
			return consensus.Corrupt(lsn, "its record key has %d bytes", len(v))
		case lsn == head.next-1 && consensus.Digest(v[recordKeyBytes:]) != head.digest:
			return consensus.Corrupt(lsn, "its digest does not match the applied position")
		}
		window.add(consensus.LSN(n), consensus.RecordKey(v[:recordKeyBytes]))
		return nil
	})
	if err == nil && window.next != head.next {
		err = consensus.Corrupt(window.next, "its record key is missing, the log was applied up to lsn %d", head.next-1)
	}
	return window, err
}

// checkedAtOpen is how many of the last entries must exist when the store opens. Only the last is
// read and verified.
const checkedAtOpen = 64

// checkEnd checks that the last entries exist, that no entry follows them, and that the last has
// the position's digest.
func (s *Store) checkEnd(head storedPosition, trimmed consensus.LSN) error {
	if trimmed >= head.next {
		return fmt.Errorf("%w: trimmed up to lsn %d, applied up to %d", consensus.ErrCorrupt, trimmed, head.next-1)
	}
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: key(keyEntry, trimmed+1), UpperBound: keyEnd(keyEntry)})
	if err != nil {
		return err
	}
	defer it.Close()
	want := head.next - 1
	for ok := it.Last(); ok && head.next-want <= checkedAtOpen; ok = it.Prev() {
		n, err := keyNumber(it.Key())
		if err != nil {
			return err
		}
		if consensus.LSN(n) != want {
			return consensus.Corrupt(want, "the entry is missing, the one before it is lsn %d, the log was applied up to %d", n, head.next-1)
		}
		want--
	}
	if err := it.Error(); err != nil {
		return readError(want, err)
	}
	if want > trimmed && head.next-want <= checkedAtOpen {
		return consensus.Corrupt(want, "the entry is missing, the log was trimmed up to %d and applied up to %d", trimmed, head.next-1)
	}
	if head.next == trimmed+1 {
		return nil
	}
	last, err := s.read(context.Background(), head.next-1, head.next, 1, 0, consensus.AppLog) // Repair mends a large payload
	if err != nil {
		return err
	}
	if last[0].Digest != head.digest {
		return consensus.Corrupt(head.next-1, "digest is %v, the applied position says %v", last[0].Digest, head.digest)
	}
	return nil
}

// findData returns the LSN of the newest application entry before an LSN; 0 if there is none. The
// search is short, because only few records of app `log` follow each other.
func (s *Store) findData(before consensus.LSN) (consensus.LSN, error) {
	return s.findLast(before, func(e consensus.Entry, _ bool) bool { return e.Record.App != consensus.AppLog })
}

// findLast returns the LSN of the newest entry before an LSN that matches; 0 if there is none. match
// gets the results of decodeStored.
func (s *Store) findLast(before consensus.LSN, match func(e consensus.Entry, apart bool) bool) (consensus.LSN, error) {
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: key(keyEntry, consensus.LSN(0)), UpperBound: key(keyEntry, before)})
	if err != nil {
		return 0, err
	}
	defer it.Close()
	for ok := it.Last(); ok; ok = it.Prev() {
		n, err := keyNumber(it.Key())
		if err != nil {
			return 0, err
		}
		v, err := it.ValueAndErr()
		if err != nil {
			return 0, readError(consensus.LSN(n), err)
		}
		e, apart, err := decodeStored(v)
		if err != nil {
			return 0, consensus.Corrupt(consensus.LSN(n), "%v", err)
		}
		if match(e, apart) {
			return consensus.LSN(n), nil
		}
	}
	return 0, it.Error()
}

// get returns a copy of a value.
func (s *Store) get(k []byte) (value []byte, err error) {
	err = s.again(func() error {
		v, closer, err := s.db.Get(k)
		if err != nil {
			return err
		}
		value = slices.Clone(v)
		return closer.Close()
	})
	return value, err
}

// scan calls f for the keys of a kind, from a number on. v is valid only during the call.
func (s *Store) scan(what byte, from uint64, f func(n uint64, v []byte) error) error {
	return s.scanTo(what, from, keyEnd(what), f)
}

// scanTo is scan up to the key end, exclusive.
func (s *Store) scanTo(what byte, from uint64, end []byte, f func(n uint64, v []byte) error) error {
	return s.each(key(what, from), end, func(k, v []byte) error {
		n, err := keyNumber(k)
		if err != nil {
			return err
		}
		return f(n, v)
	})
}

// each calls f for the keys in [lo, hi), in order, until f returns an error. k and v are valid only
// during the call.
func (s *Store) each(lo, hi []byte, f func(k, v []byte) error) (ended error) {
	var done []byte // the last key, after which the scan continues once a table is repaired
	err := s.again(func() error {
		if done != nil {
			lo = append(slices.Clone(done), 0)
		}
		it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: lo, UpperBound: hi})
		if err != nil {
			return err
		}
		defer it.Close()
		for ok := it.First(); ok; ok = it.Next() {
			v, err := it.ValueAndErr()
			if err != nil {
				return err
			}
			if done, ended = append(done[:0], it.Key()...), f(it.Key(), v); ended != nil {
				break
			}
		}
		return it.Error()
	})
	if err != nil {
		return openError(err)
	}
	return ended
}

// write fills a batch and commits it. After an error the batch may or may not be stored, and the
// store accepts no more writes.
func (s *Store) write(sync bool, fill func(*pebble.Batch) error) error {
	if err := s.failure(); err != nil {
		return err
	}
	b := s.db.NewBatch()
	defer b.Close()
	err := fill(b)
	if err == nil {
		stop, begin := s.Watch(), time.Now()
		err = b.Commit(&pebble.WriteOptions{Sync: sync})
		if stop(); sync && s.opts.OnSync != nil {
			s.opts.OnSync(time.Since(begin))
		}
	}
	if err != nil {
		s.fatal(err)
	}
	return s.failure()
}

// enter keeps the database open until leave. ErrClosed if it is closed.
func (s *Store) enter() error {
	s.life.RLock()
	if s.life.closed {
		s.life.RUnlock()
		return consensus.ErrClosed
	}
	return nil
}

func (s *Store) leave() { s.life.RUnlock() }

// Close closes the store after all calls have ended. Blocked followers get ErrClosed. Close first
// moves the data from the write-ahead log into tables, because their checksums cover every block,
// also the last.
func (s *Store) Close() error {
	s.life.Lock()
	defer s.life.Unlock()
	if s.life.closed {
		return nil
	}
	s.life.closed = true
	s.publish(func() {})
	var err error
	if s.failure() == nil {
		stop := s.Watch()
		err = s.db.Flush()
		stop()
	}
	if err = errors.Join(err, s.synced.Close(), s.db.Close()); err != nil && s.failure() == nil {
		return fmt.Errorf("close log store %s: %w", s.opts.Dir, err)
	}
	return nil // a failed store has already reported its error
}

// publish changes the state under mu, and wakes followers.
func (s *Store) publish(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	chain := len(s.mu.segments)
	change()
	wake(&s.mu.wake)
	if len(s.mu.segments) != chain {
		wake(&s.mu.extended)
	}
}

// wake closes the channel on which others wait, if there is one.
func wake(c *chan struct{}) {
	if *c != nil {
		close(*c)
		*c = nil
	}
}

// waitOn returns the channel that the next wake closes. It creates the channel on demand, so that
// commits without waiting readers create none.
func waitOn(c *chan struct{}) <-chan struct{} {
	if *c == nil {
		*c = make(chan struct{})
	}
	return *c
}

// Segments returns the segment list. The slice is the caller's; what its Specs point to is not.
func (s *Store) Segments() []consensus.Segment {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.Clone(s.mu.segments)
}

// Extended returns a channel that is closed when the segment list gets another segment after the call.
func (s *Store) Extended() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return waitOn(&s.mu.extended)
}

// LastData returns the LSN of the newest application entry that is not trimmed; 0 if there is none.
func (s *Store) LastData() consensus.LSN {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.mu.data
}

// Started reports whether this node knows that the last segment's members have begun to order.
func (s *Store) Started() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.mu.positions[len(s.mu.positions)-1].started
}

// Next returns the first LSN that this node does not hold.
func (s *Store) Next() consensus.LSN {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.mu.next
}

// Trimmed returns the trim point: the last trimmed LSN, or 0.
func (s *Store) Trimmed() consensus.LSN {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.mu.trimmed
}

// Options returns the store's options with defaults filled in, so that engines can share the file
// system and the logger.
func (s *Store) Options() Options { return s.opts }

// expected returns an ErrCheckpoint if the segment list contradicts Checkpoint or Chain.
func (o *Options) expected(segments []consensus.Segment) error {
	return errors.Join(o.Checkpoint.Verify(segments), consensus.SameSegments(segments, o.Segments))
}
