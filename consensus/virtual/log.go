package virtual

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/metric"
	"ledgerd/consensus/store"
	"ledgerd/consensus/usage"
	"ledgerd/consensus/wait"
)

// Options of Open. Zero means the default.
type Options struct {
	FS        vfs.FS              // nil: the operating system's, or memory if Dir is empty
	Dir       string              // the log's own directory
	NetworkID consensus.NetworkID // hash of the genesis file
	Genesis   consensus.Spec      // of the first segment; used only to create the log
	Window    int                 // W, the dedup window: a constant of the network. Default DefaultWindow
	Version   string              // of the program, for Status

	// Engines maps the names of engines to the engines, for segments that this node orders.
	Engines map[string]engine.Engine
	// Guarantees returns the words of a spec's engine (engine.Kind.Terms). Default Spec.Guarantees.
	Guarantees func(consensus.Spec) consensus.Guarantees
	// Observe opens the loglets of segments that this node does not order. nil: only members can
	// open the log (ErrNotMember).
	Observe engine.Engine

	// Self is the node key. nil: this node orders every segment, and can neither prepare for an
	// epoch nor sign records.
	Self        ed25519.PrivateKey
	Peers       Peers           // nil: no peers
	Application Application     // that applies the log
	Switcher    SwitcherOptions // Open sets its Self and Alone
	Attempt     AttemptOptions  // of Reconfigure and Prepare
	// BeginTimeout is how long the members of the last segment may take to order their first item.
	// After that, this node reports the segment in Status.Problem, and logs an error each minute.
	// Default 10 s.
	BeginTimeout time.Duration
	// RecoveryHint is added to that report. It tells operators how to abandon a segment that does not
	// begin.
	RecoveryHint string
	Reports      ReportOptions

	// OnSegments is called with the stored segment list and the prepared segments, before this node
	// acts on a change of either. It decides which nodes may connect. It must not block.
	OnSegments func(segments, prepared []consensus.Segment)
	// Remedy tells the operator of a member that must not order in a segment how to make it a
	// member again. The text is added to the reason. nil: no text.
	Remedy func(consensus.Segment, consensus.Member) string
	// OnHalt is called once when this node must stop: its history contradicts the members'
	// (ErrDiverged), a recovery has excluded some of its entries (ErrCutOff), a quorum of the
	// members has another version (ErrVersion), or its engine has failed (ErrEngineFailed). The
	// process should then end. If it does not, all calls return the error.
	OnHalt func(error)

	// Reserve is how many bytes must stay free on the disk of Dir. With less free space, Append
	// refuses records from applications (ErrNoSpace). 0: no reserve. Applications that are not
	// Essential are refused earlier. FreeSpace returns the free bytes; nil: ask FS.
	Reserve   int64
	Essential []string
	FreeSpace func() (uint64, error)
	// Urgency is asked about each record that the reserve would refuse. The record may come from any
	// node. nil: all records are ordinary.
	Urgency func(consensus.Record) consensus.Urgency
	Control []string                                           // see usage.Options
	MaxWork func(app string, r consensus.Record) time.Duration // see usage.Options
	Large   func(r consensus.Record) bool                      // see usage.Options

	Checkpoint consensus.Checkpoint // see store.Options
	Segments   []consensus.Segment  // see store.Options
	CacheBytes int64                // see store.Options
	MaxWrite   time.Duration        // see store.Options
	Damage     *store.Damage        // see store.Options
	Logger     *slog.Logger         // nil: discards
	// Registerer receives the metrics; nil: none. Logs with the same Registerer share their
	// metrics, unless it is wrapped with labels.
	Registerer prometheus.Registerer
	OnFatal    func(error) // see store.Options
}

// A Log is the log that applications use: one sequence of entries over a list of segments.
// Its methods may be called concurrently. A blocked call returns the context's error when its
// context ends. After Close, every call that can fail returns ErrClosed, and so do blocked calls.
type Log struct {
	opts    Options
	self    ed25519.PublicKey // of opts.Self; nil without one
	store   *store.Store
	logger  *slog.Logger
	metrics *metrics
	reports *reports
	reserve *reserve

	closing chan struct{} // closed by Close
	cancel  context.CancelFunc
	wait    sync.WaitGroup // for the switching goroutine and the goroutines that it started
	once    sync.Once
	err     error // of Close

	halted  atomic.Pointer[error] // set once: why this node must stop (Options.OnHalt)
	halting chan struct{}         // closed after halted is set

	applicant applicant // used while this node's disk is new

	// switching belongs to Open, and then to the switching goroutine.
	switching struct {
		switcher *Switcher
		engines  map[consensus.Epoch]engine.Loglet // open loglets, except the stored copies
		events   chan func(*SwitchInputs)

		explaining bool // an engine stopped with ErrDiverged

		// State of watchBeginning.
		awaited  consensus.Epoch // epoch whose SegmentStart this node waits for
		begun    bool            // this node knows that the epoch has begun
		since    time.Time       // when the wait began
		looked   time.Time       // when the epoch was last checked
		reported time.Time       // when the wait was last logged
	}

	mu struct {
		sync.RWMutex
		// last serves appends: the last segment, or the sealed one before it while the last
		// segment's engine opens.
		last     link
		role     consensus.Role      // in the last segment
		changed  chan struct{}       // closed and replaced when last changes
		problem  error               // why the last segment has no loglet
		idle     error               // why the last segment does not begin
		denied   error               // why this member does not order in the last segment
		prepared []consensus.Segment // next epochs for which this node has prepared

		// successor is a segment outside this node's segment list whose members are being asked
		// (introduce), or nil.
		successor *consensus.Segment
	}
}

// A link is a segment with its loglet: an engine, the observer, or the stored copy of a sealed
// segment.
type link struct {
	seg    consensus.Segment
	loglet engine.Loglet
}

// Bounds of the pause before an append is repeated or an engine is opened again.
const (
	minBackoff = 5 * time.Millisecond
	maxBackoff = time.Second
)

// Open opens the log in opts.Dir, or creates it, and starts the engine of the last segment in the
// stored segment list. The context bounds the opening. ErrLocked, ErrVersion, ErrWrongNetwork and
// ErrCorrupt as in OpenStore; ErrInvalid for invalid options or an engine that opts.Engines lacks.
func Open(ctx context.Context, opts Options) (*Log, error) {
	opts.Logger = cmp.Or(opts.Logger, slog.New(slog.DiscardHandler))
	opts.BeginTimeout = cmp.Or(opts.BeginTimeout, 10*time.Second)
	if opts.Guarantees == nil {
		opts.Guarantees = consensus.Spec.Guarantees
	}
	m, err := newMetrics(opts.Registerer)
	if err != nil {
		return nil, fmt.Errorf("open log: %w", err)
	}
	v := &Log{opts: opts, logger: opts.Logger, metrics: m, closing: make(chan struct{}), applicant: applicant{visited: make(chan struct{}, 1)}}
	v.halting, v.mu.changed = make(chan struct{}), make(chan struct{})
	if opts.Self != nil {
		v.self = opts.Self.Public().(ed25519.PublicKey)
	}
	v.reports = newReports(v)
	accounts := usage.New(usage.Options{Control: opts.Control, Scarce: v.scarce, Urgent: v.urgent, MaxWork: opts.MaxWork, Large: opts.Large})
	set := metric.NewSet(opts.Registerer, "author")
	if metric.Add(set, accounts); set.Err() != nil {
		return nil, fmt.Errorf("open log: %w", set.Err())
	}
	v.store, err = store.Open(ctx, store.Options{
		FS: opts.FS, Dir: opts.Dir, NetworkID: opts.NetworkID, Genesis: opts.Genesis, Window: opts.Window, CacheBytes: opts.CacheBytes, MaxWrite: opts.MaxWrite,
		Checkpoint: opts.Checkpoint, Segments: opts.Segments, Damage: opts.Damage, Usage: accounts, Essential: opts.Essential,
		Logger: opts.Logger, OnFatal: opts.OnFatal, OnSync: m.synced,
		OnTail:   func(lsn consensus.LSN) { m.tail.Set(float64(lsn)) },
		OnReport: v.reports.ordered,
	})
	if err != nil {
		return nil, err
	}
	if canRun := opts.Application.CanRun; canRun != nil {
		if err := canRun(v.store.Segments()); err != nil {
			return nil, errors.Join(err, v.store.Close())
		}
	}
	m.tail.Set(float64(v.store.Next()))
	v.reserve = newReserve(opts, v.store)
	running, cancel := context.WithCancel(context.Background())
	v.cancel = cancel
	if err := v.openLast(ctx, running); err != nil {
		close(v.closing)
		cancel()
		v.wait.Wait()
		return nil, errors.Join(err, v.closeLoglets(), v.store.Close())
	}
	v.wait.Go(func() { v.switchSegments(running) })
	v.wait.Go(func() { v.reports.run(running) })
	if v.reserve.min > 0 {
		v.wait.Go(func() { v.watchReserve(running) })
	}
	return v, nil
}

// current returns the last link, and a channel that is closed when it changes.
func (v *Log) current() (link, <-chan struct{}) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.mu.last, v.mu.changed
}

// setLast replaces the last link. The caller holds mu.
func (v *Log) setLast(last link) {
	close(v.mu.changed)
	v.mu.last, v.mu.changed = last, make(chan struct{})
}

func (v *Log) live() error {
	select {
	case <-v.closing:
		return consensus.ErrClosed
	default:
	}
	if err := v.halted.Load(); err != nil {
		return *err
	}
	return nil
}

// awaitChange waits until changed is closed. nil: the caller should try again.
func (v *Log) awaitChange(ctx context.Context, changed <-chan struct{}) error {
	if err := v.live(); err != nil {
		return err
	}
	select {
	case <-changed:
		return v.live()
	case <-v.halting:
		return v.live()
	case <-v.closing:
		return consensus.ErrClosed
	case <-ctx.Done():
		v.mu.RLock()
		defer v.mu.RUnlock()
		return errors.Join(ctx.Err(), v.mu.problem)
	}
}

// Append orders r and returns its LSN once r is durable at a quorum and readable on this node. The
// log keeps r.Payload, which must not change any more. If the log already holds the record
// (Record.Key), Append returns its LSN. If r was forwarded and has no author, this node signs it.
//
// Append repeats the record until its fate is known or ctx ends, if necessary in the next segment.
// After ErrInvalid, ErrTooLarge, ErrRefused, ErrNoSpace, ErrExpired, and ErrClosed or a context
// error without ErrUnknownFate, r is not in the log and never will be.
//
// If an application's record has no NotAfter, Append stamps it, and stamps it anew when it expires.
// The caller must not append such a record again after ErrUnknownFate, because the new stamp would
// make it another record. A caller that wants to repeat appends calls Stamp first.
func (v *Log) Append(ctx context.Context, r consensus.Record) (consensus.LSN, error) {
	start := time.Now()
	stamped := r.NotAfter != 0 || r.App == consensus.AppLog
	lsn, err := v.append(ctx, v.Stamp(r))
	for !stamped && errors.Is(err, consensus.ErrExpired) && !errors.Is(err, consensus.ErrUnknownFate) {
		lsn, err = v.append(ctx, v.Stamp(r))
	}
	v.metrics.appended(r, err, time.Since(start))
	if err != nil {
		return 0, fmt.Errorf("append %s record %v: %w", r.App, r.ID, err)
	}
	return lsn, nil
}

// Stamp returns r with a NotAfter, if it has none and is not of app `log`. r may then take one of
// the next W LSNs after this node's last entry. A node that is more than W entries behind stamps
// records that have already expired. They succeed only after a new stamp, once the node has caught
// up.
func (v *Log) Stamp(r consensus.Record) consensus.Record { return v.store.Stamp(r) }

// Sign is Stamp for a record with an author, as a Budgeted segment demands it. If this node is
// a member of the last segment, it also signs r as its author. Otherwise r is marked as forwarded,
// and the member that accepts it from this node signs it. In a segment without
// authors (Spec.HasAuthors), r has none. Sign returns a stamped record unchanged. The log keeps
// r.Payload, as in Append.
func (v *Log) Sign(r consensus.Record) consensus.Record { return v.store.Sign(v.opts.Self, r) }

func (v *Log) append(ctx context.Context, r consensus.Record) (consensus.LSN, error) {
	if err := r.Validate(); err != nil {
		return 0, err
	}
	if err := v.reserve.excuse(r, v.SpaceFor(r.App)); err != nil {
		return 0, err
	}
	accepts := r.Forwarded() && r.Author == 0 // this node answers for r wherever it is a member
	var a Appending
	for pause := minBackoff; ; {
		if err := errors.Join(v.live(), ctx.Err()); err != nil {
			return 0, a.Err(err)
		}
		if v.store.Expired(r) {
			return v.store.Outcome(r)
		}
		cur, changed := v.current()
		if accepts {
			r = v.store.Accept(cur.seg, v.opts.Self, r)
		}
		offset, err := cur.loglet.Append(ctx, r)
		lsn, next := a.Answered(cur.seg, offset, err, ctx.Err() != nil)
		switch next {
		case AppendDone:
			return lsn, nil
		case AppendEnd:
			if errors.Is(err, consensus.ErrUnknownFate) {
				err = errors.Join(err, ctx.Err()) // the engine answered just before the context ended
			}
			return 0, a.Err(err)
		case AppendElsewhere:
			if err := v.awaitChange(ctx, changed); err != nil {
				return 0, a.Err(err)
			}
		case AppendAgain:
			v.metrics.retries.Inc()
			v.logger.Debug("append again", "segment", cur.seg.Epoch, "err", err)
			wait.Backoff(ctx, v.closing, &pause, maxBackoff)
		}
	}
}

// Tail returns the first unwritten LSN: 1 on an empty log. With Consistent it lies after every
// append that was acknowledged on any node before the call. With Fast it is the first LSN that this
// node does not hold.
func (v *Log) Tail(ctx context.Context, c consensus.Consistency) (consensus.LSN, error) {
	for {
		if err := errors.Join(v.live(), ctx.Err()); err != nil {
			return 0, fmt.Errorf("tail: %w", err)
		}
		if c == consensus.Fast {
			return v.store.Next(), nil
		}
		cur, changed := v.current()
		tail, err := cur.loglet.Tail(ctx, c)
		if err == nil && !tail.Sealed {
			return cur.seg.LSN(tail.Offset), nil
		}
		if err != nil && !errors.Is(err, consensus.ErrClosed) {
			return 0, fmt.Errorf("tail: %w", err)
		}
		// If the segment is sealed, the next one may already hold appends.
		if err := v.awaitChange(ctx, changed); err != nil {
			return 0, fmt.Errorf("tail: %w", err)
		}
	}
}

// Read returns the entries in [lo, hi), each verified against its predecessor's digest. It holds
// all of them in memory; use Follow for long ranges. The caller owns the slice, not the payloads.
// If lo == hi, Read returns nothing, without an error. ErrTrimmed if lo was trimmed, ErrUnwritten
// if hi lies past this node's tail, ErrInvalid if lo > hi or lo is 0, a CorruptError if a stored
// entry fails verification. The payload of an entry may have been dropped (Record.Dropped).
func (v *Log) Read(ctx context.Context, lo, hi consensus.LSN) ([]consensus.Entry, error) {
	if err := v.live(); err != nil {
		return nil, fmt.Errorf("read lsn %d to %d: %w", lo, hi, err)
	}
	return v.store.Read(ctx, lo, hi)
}

// Follow blocks until there is an entry at from, and returns the entries that start there: at least
// one, at most limit (<= 0: DefaultFollowLimit), and at most MaxFollowBytes after the first. The
// last one is the end of a group, if a whole group fits. ErrInvalid if from is 0; ErrTrimmed and
// ErrCorrupt as in Read.
func (v *Log) Follow(ctx context.Context, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	return v.FollowApp(ctx, "", from, limit)
}

// FollowApp is Follow for a reader that serves one application; all of them if app is "". The
// payloads of the others may be missing (Record.Dropped): large ones are not read from the disk.
func (v *Log) FollowApp(ctx context.Context, app string, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	if err := v.live(); err != nil {
		return nil, fmt.Errorf("follow from lsn %d: %w", from, err)
	}
	return v.store.FollowApp(ctx, app, from, limit, v.awaitChange)
}

// Trim drops the entries up to and including upTo from this node only. It does nothing if upTo lies
// below the trim point. The dedup window keeps its record keys. ErrUnwritten if upTo is not below
// the tail.
func (v *Log) Trim(ctx context.Context, upTo consensus.LSN) error {
	if err := errors.Join(v.live(), ctx.Err()); err != nil {
		return fmt.Errorf("trim up to lsn %d: %w", upTo, err)
	}
	return v.store.Trim(upTo)
}

// Sync makes this node's copy of the entries durable. Nothing acknowledged depends on it, because an
// engine repeats the entries that a crash has taken. But a stopped node has no engine, so its
// commands fail while an application is ahead of the copy.
func (v *Log) Sync() error { return v.store.Sync() }

// Checks is store.Store.Checks.
func (v *Log) Checks() ([]disk.Check, error) { return v.store.Checks() }

// Repair is store.Store.Repair.
func (v *Log) Repair(ctx context.Context, sources []store.Source) error {
	return v.store.Repair(ctx, sources)
}

// Fenced is store.Store.Fenced for the last segment.
func (v *Log) Fenced() bool {
	segments := v.store.Segments()
	return v.store.Fenced(segments[len(segments)-1])
}

// DropPayloads drops the payloads of one application up to and including upTo, from this node only.
// The entries stay, with the hashes of their payloads (Record.Dropped). So this node can still
// read, verify and copy the log, but the application cannot apply these entries. Another call
// continues after the last one. ErrUnwritten if upTo is not below the tail; ErrInvalid for the
// log's own records.
func (v *Log) DropPayloads(ctx context.Context, app string, upTo consensus.LSN) error {
	if err := v.live(); err != nil {
		return fmt.Errorf("drop payloads of %s up to lsn %d: %w", app, upTo, err)
	}
	return v.store.DropPayloads(ctx, app, upTo)
}

// MarkIneffective notes that an entry has changed nothing in its essential application, which would reach the
// same state without the payload.
func (v *Log) MarkIneffective(e consensus.Entry) error { return v.store.MarkIneffective(e) }

// DropIneffective is DropPayloads for the marked entries of an essential application, and returns their
// number. An atomic entry keeps its payload until its other applications have dropped theirs.
func (v *Log) DropIneffective(ctx context.Context, app string, upTo consensus.LSN) (int, error) {
	return v.store.DropIneffective(ctx, app, upTo)
}

// ReplayableAfter is store.Store.ReplayableAfter.
func (v *Log) ReplayableAfter() consensus.LSN { return v.store.ReplayableAfter() }

// Essential returns Options.Essential.
func (v *Log) Essential() []string { return v.opts.Essential }

// MarkedBytes is store.Store.MarkedBytes.
func (v *Log) MarkedBytes() int64 { return v.store.MarkedBytes() }

// Usage returns this node's accounts of the authors.
func (v *Log) Usage() *usage.Accounts { return v.store.Options().Usage }

// PayloadBytes returns the size of an application's payloads that this node holds after an LSN. It
// may be off by 1 MiB.
func (v *Log) PayloadBytes(app string, after consensus.LSN) int64 {
	return v.store.PayloadBytes(app, after)
}

// Reclaim removes trimmed entries from the engines' storage, and dropped payloads from all files of
// the log. It may take long. Call it regularly, from one goroutine, because an engine keeps its copies
// while other members need them.
func (v *Log) Reclaim(ctx context.Context) error {
	if err := v.live(); err != nil {
		return fmt.Errorf("reclaim space: %w", err)
	}
	pruned := false
	for _, seg := range v.store.Segments() {
		if engine, ok := v.opts.Engines[seg.Spec.Engine].(engine.Pruner); ok {
			shed, err := engine.Prune(ctx, v.store, seg)
			if err != nil {
				return fmt.Errorf("reclaim space of epoch %d: %w", seg.Epoch, err)
			}
			pruned = pruned || shed
		}
	}
	return v.store.Purge(ctx, pruned)
}

// Trimmed returns the last trimmed LSN, or 0.
func (v *Log) Trimmed() consensus.LSN { return v.store.Trimmed() }

// DigestAt returns the digest of the log up to and including an LSN; for 0, the network id.
// ErrUnwritten at or past this node's tail; ErrTrimmed if the LSN lies below both the trim point
// and the dedup window.
func (v *Log) DigestAt(ctx context.Context, lsn consensus.LSN) (consensus.Digest, error) {
	if err := errors.Join(v.live(), ctx.Err()); err != nil {
		return consensus.Digest{}, fmt.Errorf("digest at lsn %d: %w", lsn, err)
	}
	return v.store.DigestAt(lsn)
}

// Segments returns the segment list as this node has stored it. The slice is the caller's; what its Specs
// point to is not.
func (v *Log) Segments() []consensus.Segment { return v.store.Segments() }

// Snapshot is Store.Snapshot.
func (v *Log) Snapshot(ctx context.Context, lsn consensus.LSN) (store.LogState, error) {
	if err := errors.Join(v.live(), ctx.Err()); err != nil {
		return store.LogState{}, fmt.Errorf("log state at lsn %d: %w", lsn, err)
	}
	return v.store.Snapshot(ctx, lsn)
}

// EngineArea is Store.EngineArea.
func (v *Log) EngineArea(epoch consensus.Epoch) *store.EngineArea {
	return v.store.EngineArea(epoch)
}

// Pending is Store.Pending.
func (v *Log) Pending() (consensus.SignedRecovery, bool) { return v.store.Pending() }

// NetworkID returns the network's id.
func (v *Log) NetworkID() consensus.NetworkID { return v.opts.NetworkID }

// Status describes the log for people and dashboards. It never blocks on I/O.
func (v *Log) Status() consensus.Status {
	segments := v.store.Segments()
	last := segments[len(segments)-1]
	v.mu.RLock()
	loglet, role, problem, prepared := v.mu.last.loglet, v.mu.role, v.mu.problem, v.mu.prepared
	denied := v.mu.denied
	problem = cmp.Or(problem, v.mu.idle)
	v.mu.RUnlock()
	s := consensus.Status{
		NetworkID: v.NetworkID(),
		Version:   v.opts.Version,
		Epoch:     last.Epoch,
		Base:      last.Base,
		Engine:    last.Spec.Engine,
		Tail:      v.store.Next(),
		Trimmed:   v.store.Trimmed(),
		Loglet:    loglet.Status(),
		Started:   v.store.Started(),
		Role:      role.String(),
		Dissent:   v.reports.dissenters(),
	}
	for _, p := range prepared {
		s.Prepared = append(s.Prepared, p.Identity)
	}
	if v.opts.Application.Applied != nil {
		s.Applied = v.applied()
	}
	if denied != nil {
		s.Notice = denied.Error()
	}
	if problem != nil {
		s.Problem = problem.Error()
	}
	return s
}

// Ordering is consensus.Status.Ordering for this node now.
func (v *Log) Ordering() error {
	s := v.Status()
	return s.Ordering(v.Segments()[s.Epoch-1].Spec, v.Guarantees)
}

// Guarantees says in the words of its engine what a segment with a spec needs and survives.
func (v *Log) Guarantees(spec consensus.Spec) consensus.Guarantees { return v.opts.Guarantees(spec) }

// Close closes the engine and the store, and returns after the last goroutine has ended. Later
// calls return the same error.
func (v *Log) Close() error {
	v.once.Do(func() {
		close(v.closing)
		v.cancel()
		v.wait.Wait()
		v.err = errors.Join(v.closeLoglets(), v.store.Close())
	})
	return v.err
}

// Dropped returns the LSN up to which DropPayloads has dropped the payloads of an application.
func (v *Log) Dropped(app string) (consensus.LSN, error) { return v.store.Dropped(app) }
