package postgres

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus/wait"
)

const (
	poll = 100 * time.Millisecond // of the supervisor's checks

	// suspicion is how long the writer's node may be silent before another member claims.
	suspicion = 2 * time.Second
	// A member that would be slow to take over claims after a handicap: a former writer that has
	// crashed, or a standby with more than maxLag bytes to replay.
	handicap = 2 * time.Second
	maxLag   = 64 << 20

	// stallTimeout is how long a standby may lag without progress before it is restarted. It doubles
	// with each failure in a row, because a single record can take long.
	stallTimeout = 15 * time.Second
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
}

// supervise keeps a server running until ctx ends or Finish is called.
func (a *App) supervise(ctx context.Context) {
	defer close(a.supervised)
	for run, pause := new(streak), time.Second; ctx.Err() == nil; {
		err := a.attempt(ctx, run)
		if run.worked.Load() {
			run, pause = new(streak), time.Second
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
	// A node without members begins with the first client, because most users of `dev` want only
	// the chain.
	err = until(preparing, poll/4, func() bool {
		now := a.status()
		spec, _ := a.rules()
		return now.exists() || a.wanted.Load() || spec.HasAuthors()
	})
	if err != nil {
		return err
	}
	_, temporary := a.env.FS.(*vfs.MemFS)
	s := &server{settings: a.settings.Server, temporary: temporary, logger: a.env.Logger}
	if s.installation, err = a.installation(preparing); err != nil {
		return err
	}
	defer s.close()
	defer cancel() // first, for the handlers of listen
	t := &attempt{App: a, server: s, feed: &feed{store: a.store}, streak: run}
	if err := s.open(preparing, a.home); err != nil {
		return err
	}
	if err := errors.Join(s.listen(ctx, portFeed, t.feed.serve), s.listen(ctx, portForeign, a.serveForeign), a.sync()); err != nil {
		return err
	}
	a.problem.Store(nil)

	now := a.status()
	m, damaged := readMark(s.home)
	switch usable := damaged == nil && exists(s.home, dataDir); {
	case !now.exists():
		return t.campaign(ctx, handicapNone, t.create, func(now status) bool { return !now.exists() })
	case usable && now.Wrote <= m.Term && m.Clean:
		return t.campaign(ctx, handicapNone, t.resume, func(now status) bool { return now.Wrote <= m.Term })
	case usable && now.Wrote <= m.Term:
		return t.campaign(ctx, func() bool { return true }, t.recover, func(now status) bool { return now.Wrote <= m.Term })
	case !usable || run.useless || run.failures >= replaceAfter<<min(run.replacements, 16):
		if err = t.replace(preparing); err != nil && usable && m.Term == 0 {
			a.env.Logger.Warn("cannot replace the data directory; trying the old one", "err", err)
			err = nil
		}
	case m.Clean:
		err = removeMark(s.home, dataDir)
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

// permitted returns an error if the rules of the last segment forbid this server.
func (t *attempt) permitted() error {
	spec, _ := t.rules()
	return t.server.isolated(t.settings, spec)
}

// follow runs a standby until it fails or has been the writer.
func (t *attempt) follow(ctx context.Context) error {
	synced, _ := t.synced()
	if err := t.server.start(ctx, &synced.state); err != nil {
		return err
	}
	t.env.Logger.Info("this node's server is a standby")
	closeClients := t.admit(nil)
	defer closeClients()

	trimming, stopTrimming := context.WithCancel(ctx)
	var background sync.WaitGroup
	background.Go(func() {
		for range wait.Ticks(trimming, 5*probeEvery) {
			_ = t.trimToCheckpoint(trimming) // a standby refuses connections until it is consistent
		}
	})
	defer background.Wait()
	defer stopTrimming()

	slow := func() bool { return !t.feed.alive() || t.feed.lag() > maxLag }
	err := t.campaign(ctx, slow, func(ctx context.Context, w *writer) error {
		closeClients() // they must not become the writer's clients
		stopTrimming()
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
	control, err := t.server.query(ctx, "SELECT checkpoint_lsn, redo_lsn FROM pg_control_checkpoint()")
	if err != nil {
		return err
	}
	checkpoint, _ := parsePosition(field(control, 0))
	redo, err := parsePosition(field(control, 1))
	if now := t.status(); err != nil || t.pins.Load() > 0 || checkpoint >= now.WAL.Whole { // pg_rewind starts at a checkpoint in the log
		return err
	}
	return t.trim(redo)
}

// standbyCheck returns a check that fails if a running standby has ended, needs trimmed WAL, or lags
// without progress. It counts calls instead of time, so a pause of the whole machine does no harm.
func (t *attempt) standbyCheck() func() error {
	var replayed uint64
	stalled := time.Duration(0)
	return func() error {
		if t.server.process == nil {
			return nil
		}
		caughtUp := t.feed.lag() == 0 && t.feed.alive()
		t.worked.CompareAndSwap(false, caughtUp)
		if stalled += poll; caughtUp || t.feed.heard.Load() == nil || t.feed.replayed.Load() != replayed {
			replayed, stalled = t.feed.replayed.Load(), 0
		}
		switch {
		case t.feed.trimmed.Load():
			return fmt.Errorf("the standby is too far behind: %w", errTrimmed)
		case !t.feed.awaited.Load() && t.server.timeline() > len(t.status().Timelines):
			return errPromoted
		case stalled > stallTimeout<<min(t.failures, 8):
			return fmt.Errorf("%w, because it has replayed nothing for %v:\n%s", errServer, stalled, t.server.messages.last())
		}
		return t.server.ended()
	}
}

// campaign waits until the writer is gone, claims the next term and leads it. start makes the server
// a primary. campaign returns errAgain as soon as the state does not suit start.
func (t *attempt) campaign(ctx context.Context, slow func() bool, start func(context.Context, *writer) error, suits func(status) bool) error {
	standby := t.standbyCheck()
	waiting, stop := t.watch(ctx, func() error {
		if !suits(t.status()) {
			return errAgain
		}
		return cmp.Or(t.permitted(), standby())
	})
	defer stop()
	defer t.leading.Store(0)
	for ; waiting.Err() == nil; _ = wait.Sleep(waiting, poll) {
		now, ended := t.term()
		if t.leading.Store(0); !t.MayWrite() || !t.writerGone(waiting, now, ended) {
			continue
		}
		for begun := time.Now(); slow() && !t.alone() && time.Since(begun) < handicap && waiting.Err() == nil; {
			_ = wait.Sleep(waiting, poll/4)
		}
		if t.server.process != nil && !t.feed.alive() || t.status().Term != now.Term {
			continue
		}
		t.leading.Store(now.Term + 1) // before any other node can ask
		claiming, cancel := context.WithTimeout(waiting, stallTimeout)
		err := t.propose(claiming, newCommand(kindClaim, now.Term+1, nil))
		cancel()
		if err != nil {
			continue
		}
		stop()
		return t.lead(ctx, now.Term+1, func(ctx context.Context, w *writer) error {
			if !suits(t.status()) { // the former writer's WAL has arrived just before the claim
				return errAgain
			}
			return start(ctx, w)
		})
	}
	return context.Cause(waiting)
}

// propose appends a command, and returns the reason for its refusal.
func (a *App) propose(ctx context.Context, command []byte) error {
	outcome, err := a.player.Load().Propose(ctx, command)
	if refusal, refused := outcome.Result.(error); refused {
		return refusedError{refusal}
	}
	return err
}

// A refusedError is the result of a command that Apply has refused.
type refusedError struct{ error }

func (e refusedError) Unwrap() error { return e.error }

// writerGone waits while the writer of a term answers, and reports whether the term is vacant or the
// writer gone. An idle network thus appends nothing. A mistake costs a takeover but no commit.
func (a *App) writerGone(ctx context.Context, now status, ended <-chan struct{}) bool {
	ctx, cancel := wait.Until(ctx, ended)
	defer cancel()
	self, _ := a.writerWith(a.env.NodeKey)
	present := !now.vacant() && now.Writer != self
	for heard := time.Now(); present && time.Since(heard) < suspicion && ctx.Err() == nil; _ = wait.Sleep(ctx, poll) {
		present = !errors.Is(a.hearWriter(ctx, now, func() bool { heard = time.Now(); return true }), errNotWriter)
	}
	// This node may be the one that was cut off or paused. So it asks the log, and then once more.
	if _, err := a.player.Load().Sync(ctx); err != nil || a.status().Term != now.Term {
		return false
	}
	return (!present || a.pingWriter(ctx, now) != nil) && ctx.Err() == nil
}

// pingWriter returns nil if the writer's node answers.
func (a *App) pingWriter(ctx context.Context, now status) error {
	ctx, cancel := context.WithTimeout(ctx, suspicion*3/4)
	defer cancel()
	return a.hearWriter(ctx, now, func() bool { return false })
}

// hearWriter calls heard for each heartbeat of the writer's node, until heard returns false or the
// node is silent.
func (a *App) hearWriter(ctx context.Context, now status, heard func() bool) error {
	dialing, cancel := context.WithTimeout(ctx, suspicion)
	defer cancel()
	conn, err := a.call(dialing, now, request{Kind: askHeartbeats})
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	for err == nil && heard() {
		_ = conn.SetReadDeadline(time.Now().Add(suspicion)) // the read fails too
		_, err = conn.Read(make([]byte, 16))
	}
	return err
}

// replace makes a new data directory, of the first image or else of a copy of the writer's. The old
// directory stays until then.
func (t *attempt) replace(ctx context.Context) error {
	unpack := func(archive io.Reader) error {
		r, err := decompress(archive)
		if err != nil {
			return err
		}
		defer r.Close()
		return extract(ctx, t.server.home, r)
	}
	image, err := t.image()
	if now := t.status(); err == nil && now.hasImage() {
		err = unpack(bytes.NewReader(image))
	} else if err == nil {
		t.env.Logger.Info("copying the writer's data directory", "writer", now.Writer)
		_, err = t.copyWriter(ctx, unpack)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("this node has no usable data directory: %w", err), t.server.home.RemoveAll(newDir))
	}
	t.replacements, t.useless = t.replacements+1, false
	return replaceData(t.server.home)
}

// rewind makes a standby's directory of a former writer's, which may have WAL that the log refused.
// pg_rewind copies only the pages that differ. If it fails, the whole directory is replaced.
func (t *attempt) rewind(ctx context.Context, m mark) error {
	if now := t.status(); now.hasImage() { // the cluster is small, and needs no writer
		return t.replace(ctx)
	}
	if err := t.awaitWriter(ctx); err != nil {
		return fmt.Errorf("this node's data directory is out of date, and needs a writer: %w", err)
	}
	// A timeline that the log never got has the number of another one, and would mislead pg_rewind.
	if now, id := t.status(), t.server.timeline(); id <= len(now.Timelines) && now.Timelines[id-1].Term <= m.Term {
		err := t.runRewind(ctx, now)
		if err == nil || ctx.Err() != nil {
			return err
		}
		t.env.Logger.Info("cannot rewind the data directory", "err", err)
	}
	return t.replace(ctx)
}

func (t *attempt) runRewind(ctx context.Context, now status) error {
	s := t.server
	dial := func(ctx context.Context) (net.Conn, error) {
		return t.call(ctx, now, request{Kind: askSession, Login: Vouched})
	}
	ctx, stop := t.watch(ctx, func() error { return t.sameTerm(now.Term) })
	defer stop()
	source, err := connect(ctx, "postgres", dial)
	if err != nil {
		return err
	}
	defer source.Close(ctx)
	if _, err := rows(ctx, source, "CHECKPOINT"); err != nil { // pg_rewind 15 reads the timeline from pg_control
		return err
	}
	err = errors.Join(s.home.Rename(dataDir, newDir), syncFile(s.home, "."), s.configure(ctx, newDir, false), s.listen(ctx, portRewind, func(ctx context.Context, client net.Conn) {
		if conn, err := dial(ctx); err == nil {
			link{Conn: conn}.relay(ctx, client)
		}
	}))
	if err == nil { // crash recovery, which must keep the WAL that pg_rewind reads
		_, err = s.run(ctx, newDir, "postgres", "--single", "-c", "wal_keep_size=1TB", "template1")
	}
	if err == nil {
		_, err = s.run(ctx, newDir, "pg_rewind", "--target-pgdata="+s.path(newDir), fmt.Sprintf("--source-server=host=%s port=%d user=%s dbname=postgres", s.sockets, portRewind, nodeRole))
	}
	if err == nil {
		err = errors.Join(t.awaitWriter(ctx), t.sameTerm(now.Term), t.catchUp(ctx), removeMark(s.home, newDir)) // invariant 8
	}
	if err != nil {
		return err
	}
	t.env.Logger.Info("rewound the data directory", "writer", now.Writer)
	return replaceData(s.home)
}

func (a *App) sameTerm(term uint64) error {
	if a.status().Term != term {
		return errDeposed
	}
	return nil
}

// awaitWriter returns when the log has all WAL that the writer had at the call. It waits through a
// takeover.
func (a *App) awaitWriter(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stallTimeout)
	defer cancel()
	for {
		conn, err := a.call(ctx, a.status(), request{Kind: askBarrier})
		if err == nil {
			return conn.Close()
		}
		if wait.Sleep(ctx, poll) != nil {
			return err
		}
	}
}

// catchUp makes the store durable up to the end of the log.
func (a *App) catchUp(ctx context.Context) error {
	if _, err := a.player.Load().Sync(ctx); err != nil {
		return err
	}
	return a.sync()
}
