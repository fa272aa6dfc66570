package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/apps/kit/apply"
	"ledgerd/apps/postgres/replication"
	"ledgerd/apps/postgres/sums"
	"ledgerd/consensus/wait"
)

const (
	poll = 100 * time.Millisecond // of the supervisor's checks

	// suspicion is how long the writer's node may be silent before another member takes over.
	suspicion = 2 * time.Second
	// A member that would be slow to take over begins after a handicap: a former writer that has
	// crashed, or a standby that is not ready, as with more than maxLag bytes to replay.
	handicap = 2 * time.Second
	maxLag   = 64 << 20

	// stallTimeout is how long a standby may lag without progress before it is restarted. It doubles
	// with each failure in a row, because a single record can take long.
	stallTimeout = 15 * time.Second
	// stallNotice is how long it may do so before the node reports that it cannot take over.
	stallNotice = 3 * time.Second
	// replaceAfter is the number of failures in a row after which the data directory is replaced. It
	// doubles with each replacement that has not helped.
	replaceAfter = 3
)

var (
	// errAgain ends an attempt that has not failed: the state asks for another one.
	errAgain = errors.New("the state has changed")
	// errPromoted means that a standby is on a timeline of its own.
	errPromoted = errors.New("a superuser has promoted the standby")
	// errFinished ends an attempt after Finish.
	errFinished = errors.New("the node stops")
)

// An attempt is one run of the node's server, until something fails or the server's role ends.
type attempt struct {
	*App
	*streak
	server *server
	feed   *feed
}

// A streak counts the attempts since the server has last worked.
type streak struct {
	failures, replacements int
	useless                bool        // the data directory cannot follow the log
	worked                 atomic.Bool // the server has written, or has caught up as a standby
	// demanded has the highest value of each capacity that the replay has met. pg_control has only the last
	// ones, but each attempt begins at the same checkpoint, and meets the earlier ones again.
	demanded map[string]int
}

func newStreak() *streak { return &streak{demanded: make(map[string]int)} }

// supervise keeps a server running until ctx ends or Finish is called.
func (a *App) supervise(ctx context.Context) {
	defer close(a.supervised)
	for run, pause := newStreak(), time.Second; ctx.Err() == nil; {
		err := a.attempt(ctx, run)
		if run.worked.Load() {
			run, pause = newStreak(), time.Second
			a.problem.Store(nil)
		}
		switch {
		case ctx.Err() != nil || a.finished():
			return
		case errors.Is(err, errAgain):
			continue
		case errors.Is(err, errTrimmed), errors.Is(err, errPromoted):
			run.useless = true
		case errors.Is(err, errServer):
			run.failures++
		}
		if last := a.problem.Swap(&err); last == nil || (*last).Error() != err.Error() {
			a.env.Logger.Warn("the server does not run; trying again", "err", err)
		}
		wait.Backoff(ctx, a.finishing, &pause, 5*time.Second<<min(run.failures/replaceAfter, 4))
	}
}

// Trouble implements apply.ExternalServer.
func (a *App) Trouble() error {
	if e := a.endpoint.Load(); e != nil {
		if _, why := e.server.health.worst(); why != nil {
			return fmt.Errorf("the server is not well: %w", why)
		}
	} else if last := a.problem.Load(); last != nil {
		return fmt.Errorf("the server does not run: %w", *last)
	}
	return nil
}

// Unready implements apply.Standby.
func (a *App) Unready() error {
	switch e := a.endpoint.Load(); {
	case e == nil && a.needed():
		return errors.New("the server is starting, or its data directory is being repaired")
	case e == nil || e.writer != nil:
		return nil
	case !e.feed.alive() || !e.feed.follows.Load():
		return errors.New("the standby does not replay the log, so it cannot take over")
	case e.feed.lag() > maxLag:
		return fmt.Errorf("the standby must replay %d MiB before it can take over", e.feed.lag()>>20)
	}
	return nil
}

// Role implements apply.Standby.
func (a *App) Role() (role string, lag uint64) {
	switch e := a.endpoint.Load(); {
	case e != nil && e.writer != nil && a.applier.Load().Quorum() == nil:
		return "writer", 0
	case e != nil && e.writer == nil && e.feed.alive():
		return "standby", uint64(e.feed.lag())
	}
	return "", 0
}

// needed reports whether the server should run. A node without members begins with the first client,
// because most users of `dev` want only the segment list.
func (a *App) needed() bool {
	now := a.status()
	spec, _ := a.rules()
	return now.exists() || a.wanted.Load() || spec.HasAuthors()
}

func (a *App) finished() bool {
	select {
	case <-a.finishing:
		return true
	default:
		return false
	}
}

// watch calls check at intervals, and ends the returned context with its first error as the cause.
// Finish ends the context too. The caller calls stop.
func (a *App) watch(ctx context.Context, check func() error) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		ticker := time.NewTicker(poll)
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				if err := check(); err != nil {
					cancel(err)
				}
			case <-a.finishing:
				cancel(errFinished)
				return
			case <-ctx.Done():
				return
			}
		}
	})
	return ctx, func() { cancel(nil); watching.Wait() }
}

// until returns when done reports true, or with the cause of ctx's end.
func until(ctx context.Context, interval time.Duration, done func() bool) error {
	for !done() {
		if wait.Sleep(ctx, interval) != nil {
			return context.Cause(ctx)
		}
	}
	return nil
}

func (a *App) attempt(ctx context.Context, run *streak) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	preparing, stop := a.watch(ctx, func() error { return nil })
	defer stop()
	if err := until(preparing, poll/4, a.needed); err != nil {
		return err
	}
	_, temporary := a.env.FS.(*vfs.MemFS)
	s := &server{settings: a.serverSettings(), temporary: temporary, logger: a.env.Logger, logFile: a.logFile, demanded: run.demanded}
	if s.installation, err = a.installation(preparing); err != nil {
		return err
	}
	defer s.close()
	defer cancel() // first, for the handlers of listen
	t := &attempt{App: a, server: s, feed: newFeed(a.store), streak: run}
	if err := t.confine(preparing); err != nil {
		return err
	}
	if err := s.open(preparing, a.home); err != nil {
		return err
	}
	if err := errors.Join(s.listen(ctx, portFeed, t.feed.serve), s.listen(ctx, portForeign, a.serveForeign),
		s.listen(ctx, portQuestions, a.serveQuestions), a.sync()); err != nil {
		return err
	}

	now := a.status()
	m, damaged := readMarker(s.home)
	if err := cmp.Or(damaged, s.check()); errors.Is(err, sums.ErrDamaged) {
		a.env.Logger.Error("replacing the data directory", "err", err)
		damaged = err
	}
	switch usable := damaged == nil && exists(s.home, dataDir); {
	case !now.exists():
		return t.campaign(ctx, handicapNone, t.create, func(now status) bool { return !now.exists() })
	case usable && now.Wrote <= m.Term && m.Clean:
		return t.campaign(ctx, handicapNone, t.resume, func(now status) bool { return now.Wrote <= m.Term })
	case usable && now.Wrote <= m.Term:
		return t.campaign(ctx, func() bool { return true }, t.recover, func(now status) bool { return now.Wrote <= m.Term })
	case !usable || run.useless || run.failures >= replaceAfter<<min(run.replacements, 16):
		if err = t.replace(preparing); err != nil && usable && m.Term == 0 && !errors.Is(err, apply.ErrRebuild) {
			a.env.Logger.Warn("cannot replace the data directory; trying the old one", "err", err)
			err = nil
		}
	case m.Clean:
		err = removeMarker(s.home, dataDir)
	case m.Term != 0:
		err = t.rewind(preparing, m)
	}
	if err != nil {
		return err
	}
	stop()
	return t.follow(ctx)
}

func handicapNone() bool { return false }

// permitted returns an error if the rules of the network forbid this server.
func (t *attempt) permitted() error {
	return t.server.isolated(t.settings, t.env.Segments(), t.env.NodeKey)
}

// follow runs a standby until it fails or has been the writer.
func (t *attempt) follow(ctx context.Context) error {
	if err := replication.Remove(t.server.home, dataDir); err != nil { // a former writer's slots would keep WAL
		return fmt.Errorf("%w: %w", errServer, err)
	}
	synced, _ := t.synced()
	t.feed.shownAt = synced.WAL.Whole // invariant 14
	if err := t.server.start(ctx, &synced.state); err != nil {
		return err
	}
	t.env.Logger.Info("this node's server is a standby")
	if t.env.Copy {
		if err := t.abortUnfinished(ctx); err != nil {
			return err
		}
	}
	closeClients := t.admit(nil)
	defer closeClients()

	trimming, stopTrimming := context.WithCancel(ctx)
	var background sync.WaitGroup
	background.Go(func() {
		for range wait.Ticks(trimming, 5*probeEvery) {
			_ = t.trimToCheckpoint(trimming) // a standby refuses connections until it is consistent
			_ = t.boundSlots(trimming)
		}
	})
	background.Go(func() { t.keepReporting(trimming) })
	background.Go(func() { t.watchReaders(trimming) })
	defer background.Wait()
	defer stopTrimming()

	slow := func() bool { return t.Unready() != nil || t.Trouble() != nil }
	err := t.campaign(ctx, slow, func(ctx context.Context, w *writer) error {
		closeClients() // they must not become the writer's clients
		stopTrimming()
		background.Wait()
		if err := t.dismissClients(ctx); err != nil {
			return err
		}
		return t.promote(ctx, w)
	}, func(status) bool { return true })
	if errors.Is(err, errFinished) {
		closeClients()
		t.server.stop(syscall.SIGINT)
	}
	return err
}

// trimToCheckpoint trims the WAL that the server no longer needs, for itself or for a copy.
func (t *attempt) trimToCheckpoint(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, hangTimeout)
	defer cancel()
	control, err := t.server.ask(ctx, "SELECT checkpoint_lsn, redo_lsn FROM pg_control_checkpoint()")
	if err != nil {
		return err
	}
	checkpoint, _ := parsePosition(field(control, 0))
	redo, err := parsePosition(field(control, 1))
	if now := t.status(); err != nil || t.pins.Load() > 0 || checkpoint >= now.WAL.Whole { // pg_rewind starts at a checkpoint in the log
		return err
	}
	now := t.status()
	return t.trim(min(redo, now.slotsBegin()))
}

// standbyCheck returns a check that fails if a running standby has ended, needs trimmed WAL, or lags
// without progress. It counts calls instead of time, so a pause of the whole machine does no harm.
func (t *attempt) standbyCheck(ctx context.Context) func() error {
	var replayed uint64
	var resent *walPlace
	var waited, stalled time.Duration // since the last progress; of that, the time that no query excuses
	var silent time.Duration          // before the first report, while the server replays its own files
	return func() error {
		if t.server.process == nil {
			return nil
		}
		caughtUp := t.feed.lag() == 0 && t.feed.alive()
		t.worked.CompareAndSwap(false, caughtUp)
		if advanced := caughtUp || replayed != 0 && t.feed.replayed.Load() > replayed; advanced || stalled > stallNotice {
			t.feed.follows.Store(advanced)
		}
		if waited, stalled = waited+poll, stalled+poll; caughtUp || t.feed.heard.Load() == nil || t.feed.replayed.Load() != replayed {
			replayed, waited, stalled = t.feed.replayed.Load(), 0, 0
			t.feed.resent.Store(nil) // at a takeover, it asks for the same segment once more
		}
		if now := t.feed.resent.Load(); now != resent { // no reason for a restart, but the standby does not yet follow
			resent, stalled = now, min(stalled, stallNotice)
		}
		if t.feed.heard.Load() == nil {
			silent += poll
		}
		t.endBlockedReaders(stalled)
		if stalled > 0 && (stalled%time.Second == 0 || t.feed.awaited.Load()) && t.feed.alive() && t.yieldsToQuery(ctx, waited) {
			stalled = 0
			t.feed.follows.Store(true)
		}
		switch {
		case t.feed.trimmed.Load():
			return fmt.Errorf("the standby is too far behind: %w", errTrimmed)
		case !t.feed.awaited.Load() && t.server.timeline() > len(t.status().Timelines):
			return errPromoted
		case stalled == time.Second || silent == time.Second:
			if silent = 0; t.server.outgrown(ctx) {
				return errAgain
			}
		case stalled > stallTimeout<<min(t.failures, 8):
			return fmt.Errorf("%w, because it has replayed nothing for %v:\n%s", errServer, stalled, t.server.messages.Last())
		}
		return t.server.ended()
	}
}

// endBlockedReaders helps a stalled replay. The server cannot interrupt a process whose client does not read.
// Those that have been blocked longest go first, which spares clients that merely read slowly.
func (t *attempt) endBlockedReaders(stalled time.Duration) {
	least := stallTimeout - stallNotice - stalled
	if stalled > 0 && t.feed.awaited.Load() {
		least = 0
	} else if stalled < 2*stallNotice {
		return
	}
	if ended := t.server.backends.HangUpBlockedFor(least); ended > 0 {
		t.env.Logger.Warn("ending sessions whose clients do not read, because the standby does not replay", "sessions", ended)
	}
}

func (a *App) sameTerm(term uint64) error {
	if a.status().Term != term {
		return errDeposed
	}
	return nil
}
