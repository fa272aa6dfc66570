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

	"ledgerd/apps/kit/filestore"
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

// WriterOptions of NewWriter. Only Files, Retention, ScrubBytes, Logger and Registerer may be zero.
type WriterOptions struct {
	Key ed25519.PrivateKey // the node key, which signs the objects
	// Snapshot returns a new snapshot that is Complete. The Writer closes it.
	Snapshot func(context.Context) (*snapshot.File, error)
	Files    Files
	Dir      string // for a snapshot that the Writer verifies, and for the results of its checks

	Interval      time.Duration // between two chunks
	SnapshotEvery time.Duration // of the log's time
	Retention     Retention     // the place may have a longer one
	ScrubBytes    int64         // of old objects that the Writer may read again in a ScrubPeriod
	ScrubPeriod   time.Duration // after which the Writer reads a sound object again

	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// A Writer keeps a backup up to date. One goroutine copies the entries, one does the slow chores
// (chores.go), and one reads objects again (scrub.go). The methods may be called concurrently.
type Writer struct {
	backup *Backup
	log    Log
	opts   WriterOptions
	errors prometheus.Counter

	listed    atomic.Pointer[Timeline]  // of the node's segments; nil before the first listing
	listing   sync.Mutex                // held during a listing
	unlisted  atomic.Int64              // chunks written since the last chores
	outdated  atomic.Bool               // an object has gone, or has become bad or sound, since the listing
	retention atomic.Pointer[Retention] // of the place
	joined    atomic.Pointer[keyring]   // as of the last joinKeys
	continues atomic.Bool               // the last comparison has found no other history in the place (invariant 4)
	mendedAt  time.Time                 // of the genesis and the segments; guarded by listing

	cursor    cursor                    // of the goroutine that copies
	base      saved                     // of the chores: the last snapshot that prune has verified
	baseFiles map[string]filestore.List // that base names
	ignored   int                       // of the chores: the number of bad objects at their last run

	reading struct { // see Read
		sync.Mutex
		last run
		// newer replaces the listing base for reads, because a writer has merged chunks since.
		base, newer *Timeline
	}
	mu struct {
		sync.Mutex
		cursor       cursor        // as published
		safe         consensus.LSN // up to here the backup can restore the log, by the names of its objects
		proven       Position      // invariant 8
		lost         bool          // the last listing has failed, or was empty
		complete     time.Time     // when the backup last had the whole log of a node with a quorum
		problems     [3]error      // of the goroutines
		readFailedAt time.Time     // of the last Read that the place has not served
		known        map[objectID]knowledge
		unsaved      bool // known has changed
	}
}

// A cursor says how far a timeline has the node's log.
type cursor struct {
	timeline  *Timeline
	last      Position      // before the next entry
	whole     consensus.LSN // from here up to last, the backup has all entries with their payloads; 0: unknown
	own       consensus.LSN // from here up to last, this writer has added the entries since the listing
	abandoned error         // of the timeline
}

// NewWriter returns a writer of a node's log, and sets b.Skipped. Nothing happens until Run.
func NewWriter(b *Backup, log Log, opts WriterOptions) (*Writer, error) {
	opts.Logger = cmp.Or(opts.Logger, slog.New(slog.DiscardHandler))
	w, set := &Writer{backup: b, log: log, opts: opts}, metric.NewSet(opts.Registerer, "backup")
	w.loadKnowledge()
	w.retention.Store(&opts.Retention)
	b.Skipped = func(err error) { w.notice(err) }
	w.errors = set.Counter("errors_total", "Failed attempts to update the backup, and bad objects that the node has found in it.")
	set.GaugeFunc("lsn", "Last LSN in the backup. The node trims no later entry, and drops no later payload.", func() float64 { return float64(w.Health().LSN) })
	set.GaugeFunc("last_success_timestamp_seconds", "Last time at which the backup was known to be complete, also on an idle log; 0 before that.", func() float64 {
		return float64(w.Health().UnixMilli) / 1000
	})
	set.GaugeFunc("proven_lsn", "Newest LSN that is proven restorable: the node has read back and verified a snapshot and all entries since; 0 for none.", func() float64 {
		return float64(w.Health().Proven)
	})
	set.GaugeFunc("damaged_objects", "Bad chunks and snapshots in the backup that the node has not repaired, and closed files that both the backup and the node lack. It is at least 1 while entries are missing.", func() float64 {
		return float64(w.Health().Damaged)
	})
	return w, set.Err()
}

// Health returns the state of the backup. Its numbers are zero until they are known. It does not block.
func (w *Writer) Health() consensus.BackupHealth {
	w.mu.Lock()
	defer w.mu.Unlock()
	h := consensus.BackupHealth{LSN: w.mu.safe, UnixMilli: uint64(max(w.mu.complete.UnixMilli(), 0)), Failing: cmp.Or(w.mu.problems[:]...) != nil, Checks: true}
	if !w.mu.lost {
		h.Proven, h.ProvenUnixMilli = w.mu.proven.LSN, w.mu.proven.UnixMilli
	}
	if t := w.listed.Load(); t != nil {
		if h.Damaged = uint64(len(t.listing.ignored)); len(t.snapshots) > 0 && w.mu.cursor.whole > t.snapshots[0].LSN+1 {
			h.Damaged = max(h.Damaged, 1)
		}
	}
	if w.opts.Files != nil {
		h.Damaged += w.opts.Files.Lacking()
	}
	return h
}

// A Range is what a restore can reach on the node's timeline, by the names of the objects.
type Range struct {
	Snapshots []Position // from which all entries follow up to End, oldest first; none: nothing is known to be restorable
	End       Position
	Retention Retention
	Problem   error // of the last attempts; it may name the place
}

// Range returns the range as of the last listing and the last copy. It does not block.
func (w *Writer) Range() Range {
	w.mu.Lock()
	c, lost := w.mu.cursor, w.mu.lost
	r := Range{End: c.last, Retention: *w.retention.Load(), Problem: cmp.Or(w.mu.problems[:]...)}
	w.mu.Unlock()
	if t := w.listed.Load(); t != nil && !lost && c.timeline != nil {
		for _, s := range t.snapshots {
			if s.LSN+1 >= c.whole {
				r.Snapshots = append(r.Snapshots, s.Position)
			}
		}
		if n := len(r.Snapshots); n > 0 && r.Snapshots[n-1].LSN > r.End.LSN {
			r.End = r.Snapshots[n-1]
		}
	}
	return r
}

const (
	// lastCopyTimeout bounds the copy of the last entries at a clean stop.
	lastCopyTimeout = 3 * time.Second
	// The longest pauses after failures. A chore may make a snapshot at each attempt.
	maxCopyPause, maxChorePause = 5 * time.Second, time.Minute
	// unreadableFor is the time for which First offers no entries after a failed read.
	unreadableFor = time.Minute
	// listEvery bounds the time for which a writer misses that objects were deleted, up to 60,000 chunks.
	listEvery = 10 * time.Minute
)

// Run updates the backup until ctx ends, and then copies the last entries. It tries again after each
// failure, which Health reports.
func (w *Writer) Run(ctx context.Context) {
	var chores sync.WaitGroup
	chores.Go(func() { w.repeat(ctx, 1, w.opts.Interval, maxChorePause, w.doChores) })
	chores.Go(func() { w.repeat(ctx, 2, min(w.opts.Interval, time.Second), maxChorePause, newScrubber(w).step) })
	defer w.saveKnowledge()
	w.repeat(ctx, 0, w.opts.Interval, maxCopyPause, w.copyEntries)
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
func (w *Writer) repeat(ctx context.Context, loop int, interval, maxPause time.Duration, step func(context.Context) error) {
	var told time.Time
	for pause := interval; ; {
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
			if pause = interval; failed {
				w.opts.Logger.Info("the backup works again", "lsn", uint64(safe))
			}
			_ = wait.Sleep(ctx, pause-time.Since(begun)) // the next step notices the end
			continue
		}
		w.notice(err)
		if w.errors.Inc(); !failed || time.Since(told) > remindEvery {
			told = time.Now()
			w.opts.Logger.Error("the backup fails; the node keeps the entries and payloads after this lsn, and while the lsn stands still, its disk fills", "lsn", uint64(safe), "err", err)
		}
		wait.Backoff(ctx, nil, &pause, max(maxPause, interval))
	}
}

// refresh lists the backup, and stores the genesis and the node's segments unless the backup has them.
func (w *Writer) refresh(ctx context.Context) (_ *Timeline, err error) {
	w.listing.Lock()
	defer w.listing.Unlock()
	w.outdated.Store(false)
	defer func() { w.outdated.CompareAndSwap(false, err != nil) }()
	w.mu.Lock()
	b, copied := w.backup, w.mu.safe > 0 || w.mu.cursor.last.Digest != consensus.Digest{} // a cursor that has only skipped has no digest
	w.mu.Unlock()
	l, err := b.list(ctx)
	lost := err != nil || copied && len(l.chunks)+len(l.snapshots) == 0
	w.mu.Lock()
	w.mu.lost = lost
	w.mu.Unlock()
	if err != nil {
		return nil, err
	} else if lost {
		return nil, w.errLost()
	}
	reread := time.Since(w.mendedAt) > w.opts.ScrubPeriod
	if err := w.joinPlace(ctx, reread); err != nil {
		return nil, err
	}
	tip, added, err := w.putSegments(ctx, l, reread)
	if reread && err == nil {
		w.mendedAt = time.Now()
	}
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
	return t, nil
}

func (w *Writer) evicted() bool { return w.opts.Files != nil && w.opts.Files.Evicted() }

// errLost says what to do about a place that has become empty (invariant 12).
func (w *Writer) errLost() error {
	if w.evicted() {
		return fmt.Errorf("%s has lost the backup, with closed files that this node has evicted; mount its disk, or give the node a backup.url that it has never used to begin a new backup", w.backup.url)
	}
	return fmt.Errorf("%s has lost the backup; mount its disk, or restart the node to begin a new backup", w.backup.url)
}

// vitalCopies is the number of copies of the genesis, the keyring and each segment, which no restore can
// go around.
const vitalCopies = 2

// joinPlace stores the genesis, the keyring and the retention. It reads the genesis first, so that nothing
// else is written with a wrong key.
func (w *Writer) joinPlace(ctx context.Context, reread bool) error {
	b := w.backup
	name := networksDir + "/" + b.genesis.ID.String()
	_, err := b.getCopy(ctx, name, 0, anyWriter)
	if damaged(err) {
		_, err = b.get(ctx, name, anyWriter)
		if errors.Is(err, s3.ErrNoObject) && w.evicted() {
			return w.errLost()
		} else if err == nil || errors.Is(err, s3.ErrNoObject) {
			if err = b.put(ctx, w.opts.Key, name, b.genesis.Text); err == nil {
				_, err = b.get(ctx, name, anyWriter)
			}
		}
		reread = true
	}
	if err == nil {
		err = w.joinKeys(ctx, reread)
	}
	if err == nil {
		err = w.joinRetention(ctx)
	}
	if err != nil || !reread {
		return err
	}
	return w.mend(ctx, name, b.genesis.Text, vitalCopies, anyWriter)
}

// putSegments returns the node's last segment, and whether it has added one. reread checks all of them.
func (w *Writer) putSegments(ctx context.Context, l *listing, reread bool) (tip *segment, added bool, err error) {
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
		name := w.backup.name(s.dir, leafSegment)
		if lacks := !l.others[name] || l.segments[s.dir] == nil; lacks || reread {
			if err := w.mend(ctx, name, s.content(), vitalCopies, anyWriter); err != nil {
				return nil, false, err
			}
			added = added || lacks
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
	ring, err := w.backup.keys.reload()
	if err != nil {
		return err
	}
	w.mu.Lock()
	t, failed := w.listed.Load(), w.mu.problems[0] != nil
	w.mu.Unlock()
	if t == nil || failed || ring != w.joined.Load() || time.Since(t.listing.at) > max(listEvery, t.listing.pause()) || len(t.path) < len(w.log.Segments()) {
		if t, err = w.refresh(ctx); err != nil {
			return err
		}
	}
	c := &w.cursor
	if c.timeline != t { // a new listing may show a gap, or the chunks of another node
		*c = cursor{timeline: t, whole: 1, abandoned: t.abandoned()}
	}
	for {
		ahead, err := w.passListed(ctx)
		if w.continues.Store(err == nil); err != nil || ahead {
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
		case found && (next.first <= trimmed+1 || (at.last.LSN == 0 || w.addOnly()) && at.timeline.begun(next)):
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
	if at.last != w.cursor.last {
		at.own = at.last.LSN + 1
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
// The retention has deleted the earlier entries, or a bucket's own rule, which does so in any order.
func (t *Timeline) begun(first chunk) bool {
	return len(t.snapshots) > 0 && first.first <= t.snapshots[0].LSN+1
}

// chunkBytes is the size from which a chunk ends with the next group.
const chunkBytes = 4 << 20

// readLog returns entries of one segment from an LSN on, before a tail. It ends with a group once it has
// enough bytes.
func (w *Writer) readLog(ctx context.Context, from, tail consensus.LSN, enough int) (r run, err error) {
	if r.before, err = w.log.DigestAt(ctx, from-1); err != nil {
		return r, err
	}
	for next, size := from, 0; size == 0 || r.last().More || next < tail && size < enough; next = r.last().LSN + 1 {
		entries, err := w.log.Follow(ctx, next, 0)
		if err != nil {
			return r, err
		}
		for _, e := range entries {
			if size > 0 && e.Epoch != r.last().Epoch || e.LSN >= tail {
				return r, nil
			}
			r.entries, size = append(r.entries, e), size+consensus.EntryHeaderBytes+e.Record.Size()
		}
	}
	return r, nil
}

// copyChunk copies the next entries of one segment, before the tail. So the backup has the segment that a
// copied Seal begins.
func (w *Writer) copyChunk(ctx context.Context, tail consensus.LSN) error {
	c := &w.cursor
	r, err := w.readLog(ctx, c.last.LSN+1, tail, chunkBytes)
	if err != nil {
		return err
	}
	r = r.upToLastDropped()
	made, err := w.putRun(ctx, c.timeline.path[r.last().Epoch-1].dir, r)
	if err != nil {
		return err
	}
	if c.last = made.last; made.partial {
		c.whole = made.last.LSN + 1
	}
	if w.unlisted.Add(1); made.first <= c.timeline.lastChunk().LSN { // it has filled a gap
		w.outdated.Store(true)
	}
	return nil
}

func (w *Writer) putRun(ctx context.Context, dir string, r run) (chunk, error) {
	c, content := r.encode(dir)
	return c, w.put(ctx, w.backup.name(dir, c.leaf()), content, w.backup.decodes(w.listed.Load().listing, c, new(run)))
}

// put stores a chunk or a part of a snapshot, and reads it back.
func (w *Writer) put(ctx context.Context, name string, content []byte, check check) error {
	if err := w.backup.put(ctx, w.opts.Key, name, content); err != nil {
		return err
	} else if err := w.mend(ctx, name, content, 1, check); err != nil {
		return err
	}
	w.learnSound(name)
	return nil
}

// mend returns nil once it has read a number of sound copies of an object. It replaces a bad copy, or adds
// the next one in a place that only adds objects (invariant 1).
func (w *Writer) mend(ctx context.Context, name string, content []byte, copies int, check check) (bad error) {
	for n := range maxCopies {
		_, err := w.backup.getCopy(ctx, name, n, check)
		if missing := errors.Is(err, s3.ErrNoObject); missing || damaged(err) && !w.addOnly() {
			if !missing {
				w.opts.Logger.Warn("replacing an object of the backup", "copy", n, "err", err)
			}
			if err := w.backup.putCopy(ctx, w.opts.Key, name, n, content, !missing); err != nil {
				return err
			}
			if _, err = w.backup.getCopy(ctx, name, n, check); err != nil {
				return err
			}
		}
		if damaged(err) {
			bad = err
		} else if copies--; err != nil || copies == 0 {
			return err
		}
	}
	return bad
}

// publish shows the cursor to Health and to the other goroutines. complete means that it had the network's whole
// log at a time.
func (w *Writer) publish(complete bool, at time.Time) {
	c := w.cursor
	_, restorable := c.timeline.newestFrom(c.whole)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.cursor = c; restorable {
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
	return w.mu.cursor.whole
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
// caller must not change them. Calls take turns, and each reads at most one sound object, apart from a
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
		w.notice(err)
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
	copied := w.mu.cursor.last.LSN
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
