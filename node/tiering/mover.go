package tiering

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
)

const (
	// A round begins no transfer after roundTime, so that new files do not wait for a long copy. It also ends
	// after maxFailures, because all files fail alike during an outage.
	roundTime   = 10 * time.Second
	maxFailures = 16
	// A file that has failed waits as long as it has been failing, up to maxRetryPause.
	maxRetryPause = time.Minute

	listEvery = 10 * time.Minute // bounds the time for which the node misses a deleted object
	// After a failure of the backup, the next listing comes after doubtPause, and listPause more for each file.
	doubtPause, listPause = 2 * time.Second, time.Millisecond
	scrubPeriod           = 24 * time.Hour
	// requestBytes is the least cost of reading an object again, so that the rate also bounds the requests.
	requestBytes = 64 << 10
)

// A mover brings the files of an application to where they belong. One goroutine calls it.
type mover struct {
	*app
	savedAt, paidAt time.Time
	credit          float64 // bytes that backup.scrub_per_day allows, as of paidAt
	failed          map[filestore.Name]failure
}

type failure struct {
	first, last time.Time
	err         error
}

func (f failure) waits() bool { return time.Since(f.last) < min(f.last.Sub(f.first), maxRetryPause) }

func newMover(a *app) *mover { return &mover{app: a, paidAt: time.Now()} }

// steps are what a file needs, in this order.
type steps struct{ copy, protect, backUp, remove bool }

// plan returns the steps for a file. writes means that the backup takes files now, and only means that there is
// neither a backup nor a second member.
func (m *mover) plan(f filestore.File, writes, only bool) (s steps) {
	c, local := m.store.Local(f.Name)
	o, known := m.record.get(f.Name)
	if m.belongsOnDisk(f) {
		return steps{copy: !local || c.Damaged, protect: only && !c.Protected, backUp: writes && !o.sound()}
	}
	wanted := f.Tier != filestore.Pruned || known && !o.Lost // nobody fetches a pruned file for the backup
	s.backUp = writes && (local || wanted && !o.sound())
	s.remove = local && (s.backUp || f.Tier == filestore.Pruned && m.place == nil)
	return s
}

func (m *mover) move(ctx context.Context, f filestore.File, s steps) (err error) {
	if s.copy {
		err = m.copy(ctx, f)
	}
	if s.protect && err == nil {
		err = m.store.Protect(f.Name)
	}
	if s.backUp && err == nil {
		err = m.backUp(ctx, f)
	}
	if s.remove && err == nil {
		err = m.store.Remove(f.Name)
	}
	return err
}

// copy brings a missing or damaged file to the disk.
func (m *mover) copy(ctx context.Context, f filestore.File) error {
	if _, replaces := m.store.Local(f.Name); !replaces && m.spare() <= 0 {
		return fmt.Errorf("%w for missing files; enlarge the disk, or see backup.evict", consensus.ErrNoSpace)
	}
	data, err := m.store.Load(ctx, f)
	if err != nil || m.sound(f.Name) {
		return err
	}
	return cmp.Or(m.store.Add(f.Name, data), m.store.Sync()) // it was in the cache
}

// round does some of the work that is due. It returns an error while the last attempt for any file has failed.
func (m *mover) round(ctx context.Context) error {
	s := m.last.Load()
	if len(s.Closed)+len(s.replayed) == 0 || !m.current(s) {
		return nil
	}
	writes := m.writer != nil && m.writer.Ready() == nil // the writer reports its own failures
	if m.place != nil && m.listingDue(s, writes) {
		m.doubts.Store(false)
		l := &listing{epoch: m.epoch(), begun: time.Now()}
		l.err = m.list(ctx, s.List)
		m.listing.Store(l)
	}
	unlisted := m.listing.Load().err
	err := m.moveAll(ctx, s.Closed, writes && unlisted == nil)
	if writes && unlisted == nil {
		err = cmp.Or(err, m.scrub(ctx, s.replayed), m.scrub(ctx, s.Closed))
	}
	if time.Since(m.savedAt) > time.Duration(len(s.Closed))*time.Millisecond { // about 100 kB a second
		m.savedAt, err = time.Now(), cmp.Or(err, m.record.save())
	}
	return cmp.Or(unlisted, err)
}

var errRoundOver = errors.New("the round is over")

func (m *mover) moveAll(ctx context.Context, files []filestore.File, writes bool) error {
	only, before := m.place == nil && len(m.members()) <= 1, m.failed
	m.failed = make(map[filestore.Name]failure)
	var onDisk, absent []filestore.File
	for _, f := range slices.Backward(files) { // clients want the newest first
		if m.plan(f, writes, only) == (steps{}) {
			continue
		} else if last, ok := before[f.Name]; ok {
			if m.failed[f.Name] = last; last.waits() {
				continue
			}
		}
		if m.sound(f.Name) {
			onDisk = append(onDisk, f)
		} else {
			absent = append(absent, f)
		}
	}
	slices.Reverse(onDisk)
	for _, due := range [][]filestore.File{onDisk, absent} {
		slices.SortStableFunc(due, func(a, b filestore.File) int { return before[a.Name].last.Compare(before[b.Name].last) })
		m.moveSome(ctx, due, writes, only)
	}
	for name, f := range m.failed {
		return fmt.Errorf("%d files have failed, such as %v: %w", len(m.failed), name, f.err)
	}
	return nil
}

// moveSome moves the first files, and records their failures.
func (m *mover) moveSome(ctx context.Context, due []filestore.File, writes, only bool) {
	var mu sync.Mutex
	begun, failures := time.Now(), 0
	_ = forEach(ctx, due, func(_ context.Context, f filestore.File) error { // the end of the round cancels no transfer
		var err error
		if now, listed := m.last.Load().Find(f.Name); listed {
			err = m.move(ctx, now, m.plan(now, writes, only))
		}
		mu.Lock()
		defer mu.Unlock()
		if now := time.Now(); err != nil {
			m.failed[f.Name], failures = failure{cmp.Or(m.failed[f.Name].first, now), now, err}, failures+1
		} else {
			delete(m.failed, f.Name)
		}
		if failures >= maxFailures || time.Since(begun) > roundTime {
			return errRoundOver
		}
		return nil
	})
}

// A listing is the last attempt to compare the record with the backup. It is zero before the first one.
type listing struct {
	epoch consensus.Epoch // of the log's last segment, when it began
	begun time.Time
	err   error
}

func (m *mover) listingDue(s *survey, writes bool) bool {
	last, pause, failing := m.listing.Load(), listEvery, m.writer != nil && m.writer.Health().Failing
	if last.begun.IsZero() { // a new place has nothing to list until the writer has tried to begin a backup
		return writes || failing || m.writer == nil
	} else if failing || m.doubts.Load() {
		pause = min(pause, doubtPause+time.Duration(len(s.Closed))*listPause)
	}
	return last.err != nil || last.epoch != m.epoch() || time.Since(last.begun) > pause
}

// list compares the record with the objects in the backup.
func (m *mover) list(ctx context.Context, files filestore.List) error {
	place, err := m.place()
	if err != nil {
		return err
	}
	begun := time.Now()
	listed, err := place.ListFiles(ctx, m.name)
	if err != nil {
		return err
	}
	if lost := m.record.compare(listed[m.name], begun, files); lost > 0 {
		m.logger.Error("the backup has lost closed files; the node stores them again, if it finds copies", "files", lost)
	}
	return nil
}

// scrub reads the objects again that were read longest ago, as far as the rate allows.
func (m *mover) scrub(ctx context.Context, files []filestore.File) error {
	now, perSecond := time.Now(), float64(m.opts.Config.Backup.ScrubPerDay)/scrubPeriod.Seconds()
	m.credit, m.paidAt = min(m.credit+perSecond*now.Sub(m.paidAt).Seconds(), perSecond*time.Minute.Seconds()), now
	for m.credit > 0 && time.Since(now) < roundTime {
		f, due := m.record.stalest(files, scrubPeriod)
		if !due {
			break
		}
		m.credit -= float64(max(f.Size, requestBytes))
		if _, err := m.readBack(ctx, f.Name); err != nil && !badObject(err) { // the next round repairs a bad one
			return err
		}
	}
	return nil
}
