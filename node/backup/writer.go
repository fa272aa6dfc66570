package backup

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

	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/consensus"
	"ledgerd/consensus/hosted/s3"
	"ledgerd/consensus/metric"
	"ledgerd/consensus/wait"
	"ledgerd/node/snapshot"
)

// Log is what a Writer needs of the node's log. *virtual.Log implements it.
type Log interface {
	Tail(ctx context.Context, c consensus.Consistency) (consensus.LSN, error)
	Follow(ctx context.Context, from consensus.LSN, limit int) ([]consensus.Entry, error)
	DigestAt(ctx context.Context, lsn consensus.LSN) (consensus.Digest, error)
	Trimmed() consensus.LSN
	Segments() []consensus.Segment
	SegmentEnd(ctx context.Context, epoch consensus.Epoch) (consensus.SegmentEnd, bool, error)
	Ordering() error
}

// WriterOptions of NewWriter. Only Logger and Registerer may be zero, and Retain.
type WriterOptions struct {
	Key ed25519.PrivateKey // the node key, which signs the objects
	// Snapshot returns a new snapshot that is Complete. The Writer closes it.
	Snapshot func(context.Context) (*snapshot.File, error)
	Scratch  string // the name of a file in which the Writer verifies a snapshot of the backup

	Interval      time.Duration // between two chunks
	SnapshotEvery time.Duration // of the log's time
	Retain        time.Duration // of the log's time, for which a restore stays possible; 0: for ever

	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// A Writer keeps a backup up to date. One goroutine copies the entries, and another one does the slow
// chores (chores.go). The methods may be called concurrently.
type Writer struct {
	backup *Backup
	log    Log
	opts   WriterOptions
	errors prometheus.Counter

	listed   atomic.Pointer[Timeline] // of the node's segments; nil before the first listing
	listing  sync.Mutex               // held during a listing
	unlisted atomic.Int64             // chunks written since the last chores

	cursor cursor // of the goroutine that copies

	reading struct { // see Read
		sync.Mutex
		last run
		// newer replaces the listing base for reads, because a writer has merged chunks since.
		base, newer *Timeline
	}
	mu struct {
		sync.Mutex
		copied       Position             // the end of the copied entries
		whole        consensus.LSN        // from here up to copied, the backup has all entries with their payloads; 0: unknown
		safe         consensus.LSN        // see Status
		complete     time.Time            // see Status
		problems     [2]error             // of the two goroutines
		readFailedAt time.Time            // of the last Read that the place has not served
		listedAt     time.Time            // of the last listing
		known        map[string]knowledge // by the object's name
	}
}

// A cursor says how far a timeline has the node's log.
type cursor struct {
	timeline  *Timeline
	last      Position      // before the next entry
	whole     consensus.LSN // as in Writer
	abandoned error         // of the timeline
}

// NewWriter returns a writer of a node's log. Nothing happens until Run.
func NewWriter(b *Backup, log Log, opts WriterOptions) (*Writer, error) {
	opts.Logger = cmp.Or(opts.Logger, slog.New(slog.DiscardHandler))
	w, set := &Writer{backup: b, log: log, opts: opts}, metric.NewSet(opts.Registerer, "backup")
	w.mu.known = make(map[string]knowledge)
	w.errors = set.Counter("errors_total", "Failed attempts to update the backup.")
	set.GaugeFunc("lsn", "Last LSN in the backup. The node trims no later entry, and drops no later payload.", func() float64 {
		lsn, _, _ := w.Status()
		return float64(lsn)
	})
	set.GaugeFunc("last_success_timestamp_seconds", "Last time at which the backup was known to be complete, also on an idle log; 0 before that.", func() float64 {
		_, at, _ := w.Status()
		return float64(max(at.UnixMilli(), 0)) / 1000
	})
	return w, set.Err()
}

// Status returns the LSN up to which the backup can restore the log, and the last time at which it had
// the whole log of a node with a quorum. Both are zero until that is known. err is the reason why the
// last attempt has failed, or nil. Status does not block.
func (w *Writer) Status() (lsn consensus.LSN, complete time.Time, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.safe, w.mu.complete, cmp.Or(w.mu.problems[:]...)
}

const (
	// lastCopyTimeout bounds the copy of the last entries at a clean stop.
	lastCopyTimeout = 3 * time.Second
	// The longest pauses after failures. A chore may make a snapshot at each attempt.
	maxCopyPause, maxChorePause = 5 * time.Second, time.Minute
	// unreadableFor is the time for which First offers no entries after a failed read.
	unreadableFor = time.Minute
	// listEvery bounds the time for which a writer misses that objects were deleted.
	listEvery = 10 * time.Minute
)

// Run updates the backup until ctx ends, and then copies the last entries. It tries again after each
// failure, which Status reports.
func (w *Writer) Run(ctx context.Context) {
	var chores sync.WaitGroup
	chores.Go(func() { w.repeat(ctx, 1, maxChorePause, w.doChores) })
	w.repeat(ctx, 0, maxCopyPause, w.copyEntries)
	chores.Wait()
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastCopyTimeout)
	defer cancel()
	if err := w.copyEntries(last); err != nil {
		w.opts.Logger.Warn("the backup lacks the last entries", "err", err)
	}
}

// remindEvery is the interval at which a lasting failure is logged.
const remindEvery = 10 * time.Minute

// repeat calls step at each interval until ctx ends. loop is its index in the problems.
func (w *Writer) repeat(ctx context.Context, loop int, maxPause time.Duration, step func(context.Context) error) {
	var told time.Time
	for pause := w.opts.Interval; ; {
		begun := time.Now()
		err := step(ctx)
		if ctx.Err() != nil {
			return
		}
		w.mu.Lock()
		failed, safe := w.mu.problems[loop] != nil, w.mu.safe
		w.mu.problems[loop] = err
		w.mu.Unlock()
		if err == nil {
			if pause = w.opts.Interval; failed {
				w.opts.Logger.Info("the backup works again", "lsn", uint64(safe))
			}
			_ = wait.Sleep(ctx, pause-time.Since(begun)) // the next step notices the end
			continue
		}
		if w.errors.Inc(); !failed || time.Since(told) > remindEvery {
			told = time.Now()
			w.opts.Logger.Error("the backup fails; the node keeps the entries and payloads after this lsn, and while the lsn stands still, its disk fills", "lsn", uint64(safe), "err", err)
		}
		wait.Backoff(ctx, nil, &pause, max(maxPause, w.opts.Interval))
	}
}

// refresh lists the backup, and stores the genesis and the node's segments unless the backup has them.
func (w *Writer) refresh(ctx context.Context) (*Timeline, error) {
	w.listing.Lock()
	defer w.listing.Unlock()
	w.mu.Lock()
	b, copied := w.backup, w.mu.copied.LSN
	w.mu.Unlock()
	l, err := b.list(ctx)
	if err != nil {
		return nil, err
	} else if copied > 0 && len(l.chunks)+len(l.snapshots) == 0 {
		return nil, fmt.Errorf("%s has lost the backup; mount its disk, or restart the node to begin a new backup", b.url)
	}
	if err := w.putGenesis(ctx); err != nil {
		return nil, err
	}
	tip, added, err := w.putSegments(ctx, l)
	if added && err == nil {
		l, err = b.list(ctx)
	}
	switch key := w.opts.Key.Public().(ed25519.PublicKey); {
	case err != nil:
		return nil, err
	case l.segments[tip.dir] == nil:
		return nil, fmt.Errorf("delete the damaged object, so that this node writes it again: %w", errors.Join(l.broken...))
	case !b.maySign(l, tip.dir, key):
		return nil, errors.New("the last segment names this node neither as a member nor as an observer, so no restore would accept its objects")
	}
	t, err := w.sift(ctx, l, tip)
	if err != nil {
		return nil, err
	}
	w.listed.Store(t)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.listedAt = time.Now()
	return t, nil
}

// putGenesis reads the genesis back, so that nothing is written with a wrong key.
func (w *Writer) putGenesis(ctx context.Context) error {
	b := w.backup
	name := networksDir + "/" + b.genesis.ID.String()
	_, _, err := b.get(ctx, name)
	if errors.Is(err, s3.ErrNoObject) {
		if err = b.put(ctx, w.opts.Key, name, b.genesis.Text); err == nil {
			_, _, err = b.get(ctx, name)
		}
	}
	return err
}

// putSegments returns the node's last segment, and whether it has added an object.
func (w *Writer) putSegments(ctx context.Context, l *listing) (tip *segment, added bool, err error) {
	tip = w.backup.first()
	if before := w.listed.Load(); before != nil {
		tip = before.tip
	}
	for segments := w.log.Segments(); int(tip.Epoch) < len(segments); {
		end, _, err := w.log.SegmentEnd(ctx, tip.Epoch)
		if err != nil {
			return nil, false, err
		}
		tip = tip.next(end)
	}
	for _, s := range tip.path()[1:] {
		if name := w.backup.name(s.dir, leafSegment); !l.others[name] {
			if err := w.backup.put(ctx, w.opts.Key, name, s.content()); err != nil {
				return nil, false, err
			}
			added = true
		}
	}
	return tip, added, nil
}

// copyEntries copies the entries that the backup lacks. While the log is idle, it only lists the backup now and then.
func (w *Writer) copyEntries(ctx context.Context) error {
	begun, current := time.Now(), w.log.Ordering() == nil
	tail, err := w.log.Tail(ctx, consensus.Fast)
	if err != nil {
		return err
	}
	w.mu.Lock()
	t, stale := w.listed.Load(), w.mu.problems[0] != nil || time.Since(w.mu.listedAt) > listEvery
	w.mu.Unlock()
	if stale || len(t.path) < len(w.log.Segments()) {
		if t, err = w.refresh(ctx); err != nil {
			return err
		}
	}
	c := &w.cursor
	if c.timeline != t { // a new listing may show a gap, or the chunks of another node
		*c = cursor{timeline: t, whole: 1, abandoned: t.abandoned()}
	}
	for {
		if ahead, err := w.passListed(ctx); err != nil || ahead {
			return err
		}
		if c.last.LSN+1 >= tail {
			w.publish(current && c.abandoned == nil, begun)
			return c.abandoned
		}
		if err := w.copyChunk(ctx, tail); err != nil {
			return err
		}
		w.publish(false, begun)
	}
}

// passListed moves the cursor over the listed chunks, and over the entries that nobody has any more.
// ahead means that another node has copied entries which this node has not got yet.
func (w *Writer) passListed(ctx context.Context) (ahead bool, err error) {
	at, trimmed := w.cursor, w.log.Trimmed()
	skipTo := func(lsn consensus.LSN) { at.last, at.whole = Position{LSN: lsn - 1}, lsn }
	for passing := true; passing; {
		switch next, found := at.timeline.chunkFrom(at.last.LSN + 1); {
		case found && next.first <= at.last.LSN+1:
			if at.last = next.end; next.partial {
				at.whole = next.end.LSN + 1
			}
		case found && (next.first <= trimmed+1 || at.last.LSN == 0 && at.timeline.begun(next)):
			skipTo(next.first)
		case at.last.LSN < trimmed:
			skipTo(trimmed + 1)
		default:
			passing = false
		}
	}
	if at.last != w.cursor.last && at.last.Digest != (consensus.Digest{}) {
		spec := at.timeline.tip.Spec
		switch own, err := w.log.DigestAt(ctx, at.last.LSN); {
		case errors.Is(err, consensus.ErrUnwritten) && len(spec.Members)+len(spec.Observers) > 1 && w.mayExist(ctx, at.last.LSN):
			return true, nil
		case errors.Is(err, consensus.ErrUnwritten), err == nil && own != at.last.Digest: // invariant 4
			return false, fmt.Errorf("%s has another history than this node at lsn %d, and stays as it is; restore the node from it, or choose another place", w.backup.url, at.last.LSN)
		case err != nil:
			return false, err
		}
	}
	w.cursor = at
	return false, nil
}

// mayExist reports false if the network has not ordered an entry.
func (w *Writer) mayExist(ctx context.Context, lsn consensus.LSN) bool {
	ctx, cancel := context.WithTimeout(ctx, maxCopyPause)
	defer cancel()
	tail, err := w.log.Tail(ctx, consensus.Consistent)
	return err != nil || lsn < tail
}

// begun reports whether the first chunk is the beginning of the backup, because it continues a snapshot.
// The retention has deleted the earlier entries.
func (t *Timeline) begun(first chunk) bool {
	return len(t.snapshots) > 0 && first.first <= t.snapshots[0].LSN+1
}

// chunkBytes is the size from which a chunk ends with the next group.
const chunkBytes = 4 << 20

// copyChunk copies the next entries of one segment, before the tail. So the backup has the segment that a
// copied Seal begins.
func (w *Writer) copyChunk(ctx context.Context, tail consensus.LSN) (err error) {
	c := &w.cursor
	var r run
	if r.before, err = w.log.DigestAt(ctx, c.last.LSN); err != nil {
		return err
	}
	for next, size := c.last.LSN+1, 0; size == 0 || r.last().More || next < tail && size < chunkBytes; next = r.last().LSN + 1 {
		entries, err := w.log.Follow(ctx, next, 0)
		if err != nil {
			return err
		}
		for _, e := range entries {
			if size > 0 && e.Epoch != r.last().Epoch || e.LSN >= tail {
				size = chunkBytes
				break
			}
			r.entries, size = append(r.entries, e), size+consensus.EntryHeaderBytes+e.Record.Size()
		}
	}
	made, err := w.putRun(ctx, c.timeline.path[r.last().Epoch-1].dir, r)
	if err != nil {
		return err
	}
	if c.last = made.last; made.partial {
		c.whole = made.last.LSN + 1
	}
	w.unlisted.Add(1)
	return nil
}

func (w *Writer) putRun(ctx context.Context, dir string, r run) (chunk, error) {
	c, content := r.encode(dir)
	return c, w.put(ctx, w.backup.name(dir, c.leaf()), content)
}

// put stores a chunk or a part of a snapshot. It fails if a bad object has the name.
func (w *Writer) put(ctx context.Context, name string, content []byte) error {
	if l := w.listed.Load().listing; l.ignored[name] != nil {
		return l.problem()
	}
	return w.backup.put(ctx, w.opts.Key, name, content)
}

// publish shows the cursor to Status and to the chores. complete means that it had the network's whole
// log at a time.
func (w *Writer) publish(complete bool, at time.Time) {
	c := w.cursor
	_, restorable := c.timeline.newestFrom(c.whole)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.copied, w.mu.whole = c.last, c.whole; restorable {
		w.mu.safe = c.last.LSN
	}
	if complete && (restorable || c.last.LSN == 0) {
		w.mu.complete = at
	}
}

// First returns the first LSN that Read has without a gap up to the end of the backup, or 0 while the
// backup fails or is unknown. It does not block.
func (w *Writer) First() consensus.LSN {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.problems[0] != nil || time.Since(w.mu.readFailedAt) < unreadableFor {
		return 0
	}
	return w.mu.whole
}

// Connect lists the backup for Read, on a node that does not call Run. It writes nothing.
func (w *Writer) Connect(ctx context.Context) error {
	l, err := w.backup.list(ctx)
	for segments := w.log.Segments(); err == nil && w.listed.Load() == nil; segments = segments[:len(segments)-1] {
		if tip := l.segments[dirOf(segments)]; tip != nil { // at the latest, the first one
			w.listed.Store(w.backup.timeline(l, tip))
		}
	}
	return err
}

// Read returns at least one entry from an LSN on, up to the end of a group, as the backup has them. The
// caller must not change them. Calls take turns, and each reads at most one object, apart from a
// listing. Errors: consensus.ErrTrimmed if the backup lacks the entry; ErrBad, ErrKey.
func (w *Writer) Read(ctx context.Context, from consensus.LSN) ([]consensus.Entry, error) {
	w.reading.Lock()
	defer w.reading.Unlock()
	if !w.reading.last.has(from) {
		t, err := w.listingWith(ctx, from)
		if err != nil {
			return nil, err
		}
		if w.reading.base != t {
			w.reading.base, w.reading.newer = t, t
		}
		var r run
		if r, w.reading.newer, err = w.reading.newer.read(ctx, from); err != nil {
			return nil, w.failedToRead(ctx, err)
		}
		w.reading.last = r
	}
	return w.reading.last.from(from).entries, nil
}

// failedToRead notes the error of a read, unless the caller has left.
func (w *Writer) failedToRead(ctx context.Context, err error) error {
	if ctx.Err() == nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.errors.Inc(); time.Since(w.mu.readFailedAt) > unreadableFor {
			w.opts.Logger.Error("the backup does not serve old entries", "err", err)
		}
		w.mu.readFailedAt = time.Now()
	}
	return err
}

// listingWith returns a timeline that has a chunk with an LSN.
func (w *Writer) listingWith(ctx context.Context, lsn consensus.LSN) (t *Timeline, err error) {
	w.mu.Lock()
	copied := w.mu.copied.LSN
	w.mu.Unlock()
	if t = w.listed.Load(); t != nil && t.lastChunk().LSN < lsn && lsn <= copied {
		if t, err = w.refresh(ctx); err != nil {
			return nil, w.failedToRead(ctx, err)
		}
	}
	if t != nil {
		if c, found := t.chunkFrom(lsn); found && c.first <= lsn {
			return t, nil
		}
	}
	return nil, fmt.Errorf("lsn %d is %w, also in the backup", lsn, consensus.ErrTrimmed)
}
