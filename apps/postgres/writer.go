package postgres

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"ledgerd/apps/postgres/backlog"
	"ledgerd/apps/postgres/replication"
	"ledgerd/apps/postgres/witness"
	"ledgerd/consensus/wait"
)

const (
	// lease is how long the writer answers after the log has confirmed its term. The next writer waits
	// a tenth longer, for clocks of different speeds (Gray and Cheriton, SOSP '89).
	lease = 3 * time.Second
	// A server is probed at intervals, and counts as failed if a symptom lasts for hangTimeout.
	probeEvery  = time.Second
	hangTimeout = 7 * time.Second
	// quorumTimeout is how long the writer and its clients wait for the log.
	quorumTimeout = 20 * time.Second
	// farewell is how long a writer that ends its term waits for one answer of the log.
	farewell = 2 * time.Second
	// exitTimeout is how long a writer's shutdown waits for the end of all sessions.
	exitTimeout = 2500 * time.Millisecond
)

// abandonedWait is in the two warnings of a server that stops waiting for the log, after a cancel or
// a termination of the session (replication/syncrep.c). The commit becomes visible after the warning
// is written. So a node that reads the pipe before it passes an answer on knows of every such commit
// that the answer can show.
const abandonedWait = "wait for synchronous replication"

// A writer is this node during one of its terms.
type writer struct {
	*attempt
	term     uint64
	tookOver time.Time

	shipped  atomic.Uint64                 // the log has the server's WAL up to here
	shipping atomic.Pointer[chan struct{}] // closed when shipped rises
	leaseEnd atomic.Int64                  // nanoseconds after tookOver
	renew    chan struct{}                 // has a token when a client needs the lease
	cleared  atomic.Uint64                 // the log has the commits of this many abandoned waits
	clearing sync.Mutex
	backlog  *backlog.Limiter
	looks    struct { // at the server, by checkServer
		begun, passed atomic.Uint64           // their count; the number of one that has ended well
		asker         atomic.Pointer[session] // the last one
	}

	leave     chan struct{} // has a token when a successor asks for the term
	left      chan struct{} // closed when the lease has ended for good
	handsOver bool          // serve has taken that token

	foreign importer
	commits commits
	witness *witness.Witness
	followers
}

// lead runs a term that this node has just taken. start makes the server a primary.
func (t *attempt) lead(ctx context.Context, term uint64, start func(context.Context, *writer) error) (err error) {
	w := &writer{attempt: t, term: term, tookOver: time.Now(), renew: make(chan struct{}, 1), foreign: importer{turn: make(chan struct{}, 1)}}
	w.leave, w.left = make(chan struct{}, 1), make(chan struct{})
	w.shipping.Store(new(make(chan struct{})))
	w.witness, w.backlog = w.newWitness(), backlog.New()
	w.followers = newFollowers(t.server)
	w.commits.pool.slots = make(chan struct{}, poolSize)
	defer func() {
		w.leaseEnd.Store(0)
		close(w.left)
		if w.handsOver { // the heartbeats go on, so the other standbys wait
			waiting, cancel := context.WithTimeout(ctx, successorTimeout)
			defer cancel()
			_ = until(waiting, poll, func() bool { return t.sameTerm(term) != nil || t.finished() })
		}
		t.leading.Store(0)
		if t.sameTerm(term) == nil {
			ctx, cancel := context.WithTimeout(ctx, farewell)
			defer cancel()
			_ = t.propose(ctx, newCommand(kindResign, term, nil)) // otherwise the next writer waits for the lease
		} else if !t.finished() {
			t.env.Logger.Warn("another member has taken over", "term", t.status().Term)
			err = errAgain
		}
	}()
	starting, stop := t.watch(ctx, w.check)
	defer stop()
	if err = start(starting, w); err == nil {
		err = w.breakIn(starting)
	}
	if now := t.status(); err == nil && now.Leased != nil && *now.Leased != now.Writer && !t.releasedBy(*now.Leased, term-1) { // invariant 6
		err = wait.Sleep(starting, lease+lease/10-time.Since(w.tookOver))
	}
	if err != nil {
		return cmp.Or(context.Cause(starting), err)
	}
	stop()
	if err = w.serve(ctx); !errors.Is(err, errShutDown) {
		return err
	}
	if t.server.stop(syscall.SIGINT); t.server.exit != nil {
		return t.server.ended()
	}
	return cmp.Or(t.server.writeMarker(writerMarker{Term: term, Clean: true}), err)
}

// check returns an error if this node must not write any more.
func (w *writer) check() error {
	if !w.mayWrite() {
		return errors.New("this node may no longer write")
	}
	return cmp.Or(w.sameTerm(w.term), w.permitted(), w.server.health.failure())
}

// markDirectory marks the data directory before the server writes to it (invariant 7). The store is
// synced first, so that the node notices if a recovery removes the takeover from the log.
func (w *writer) markDirectory() error {
	return errors.Join(w.sync(), w.server.writeMarker(writerMarker{Term: w.term}))
}

// awaitPrimary returns when the server has started as a primary, and keeps its WAL for the node.
func (w *writer) awaitPrimary(ctx context.Context, before func()) error {
	err := until(ctx, poll/5, func() bool {
		ctx, cancel := context.WithTimeout(ctx, hangTimeout)
		defer cancel()
		before()
		recovering, _ := w.server.query(ctx, "SELECT pg_is_in_recovery()")
		return field(recovering, 0) == "f" || w.server.ended() != nil
	})
	if err = cmp.Or(err, w.server.ended()); err == nil {
		_, err = w.server.query(ctx, fmt.Sprintf(
			"SELECT pg_create_physical_replication_slot('%s', true) WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = '%[1]s')", slot))
	}
	if err == nil && logical(w.server.settings) { // before clients can take its place
		err = w.server.reserveSlot(ctx, replication.GuardSlot)
	}
	return err
}

// whileStopped is server.restart for a primary that ships no WAL yet.
func (w *writer) whileStopped(ctx context.Context, change func() error) error {
	if err := w.server.restart(ctx, syscall.SIGINT, change); err != nil {
		return err
	}
	return w.awaitPrimary(ctx, func() {})
}

// resume starts a server that has shut down at the end of the log's WAL. It stays on its timeline,
// and keeps its unlogged tables.
func (t *attempt) resume(ctx context.Context, w *writer) error {
	if err := w.markDirectory(); err != nil {
		return err
	}
	if err := t.server.start(ctx, nil); err != nil {
		return err
	}
	return w.awaitPrimary(ctx, func() {})
}

// recover starts the server of the last writer after a crash. It goes on as a promoted standby, on a
// new timeline, because crash recovery on the old one could overwrite WAL that the log has.
func (t *attempt) recover(ctx context.Context, w *writer) error {
	synced, _ := t.synced()
	if err := t.server.start(ctx, &synced.state); err != nil {
		return err
	}
	return t.promote(ctx, w)
}

// promote waits until the standby has replayed all WAL before the takeover, and makes it a primary.
func (t *attempt) promote(ctx context.Context, w *writer) error {
	if err := t.endRecovery(ctx, w); err != nil {
		return err
	}
	return w.installSlots(ctx)
}

func (t *attempt) endRecovery(ctx context.Context, w *writer) error {
	t.feed.awaited.Store(true)
	if err := errors.Join(t.sync(), t.server.check()); err != nil {
		return err
	}
	ctx, stop := t.watch(ctx, t.standbyCheck(ctx))
	defer stop()
	// A server on a later timeline has been promoted before, and asks for no WAL.
	ahead := t.server.timeline() > len(t.status().Timelines)
	if err := until(ctx, takeoverPoll, func() bool { return ahead || t.feed.lag() == 0 }); err != nil {
		return err
	}
	if err := w.guardSlots(ctx); err != nil {
		return err
	}
	if err := w.markDirectory(); err != nil {
		return err
	}
	asked := false
	return w.awaitPrimary(ctx, func() {
		asked = asked || t.server.askToPromote(ctx)
	})
}

// setUp are the first statements of a cluster. The database of the embedded tables gets a placeholder
// that no client can open, so that its name is taken.
var setUp = []string{
	"SET synchronous_commit = local",
	"CREATE ROLE postgres LOGIN SUPERUSER CREATEDB CREATEROLE REPLICATION BYPASSRLS",
	"ALTER DATABASE postgres OWNER TO postgres",
	createPlaceholder,
}

const createPlaceholder = "CREATE DATABASE " + embeddedDatabase + " TEMPLATE template0 ALLOW_CONNECTIONS false STRATEGY file_copy"

// create makes the cluster, and appends its first image. The WAL does not cover the work of initdb.
func (t *attempt) create(ctx context.Context, w *writer) error {
	s := t.server
	args := []string{"--username=" + nodeRole, "--auth=trust", "--encoding=UTF8", "--locale=C.UTF-8", "--data-checksums", "--no-instructions"}
	if s.temporary {
		args = append(args, "--no-sync")
	}
	if err := errors.Join(s.home.Mkdir(newDir, 0o700), s.adopt(ctx, newDir)); err != nil {
		return err
	}
	if _, err := s.run(ctx, newDir, "initdb", args...); err != nil {
		return err
	}
	if err := replaceData(s.home); err != nil {
		return err
	}
	if err := t.resume(ctx, w); err != nil {
		return err
	}
	conn, err := s.connectAny(ctx)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	for _, statement := range setUp {
		if _, err := rows(ctx, conn, statement); err != nil {
			return err
		}
	}
	identity, err := s.replicate(ctx, "IDENTIFY_SYSTEM")
	if err != nil {
		return err
	}
	c := cluster{Major: s.major, Arch: runtime.GOARCH}
	if c.System, err = strconv.ParseUint(field(identity, 0), 10, 64); err != nil {
		return err
	}
	var image bytes.Buffer
	out := compress(&image)
	if c.Ready, err = s.baseBackup(ctx, func(begin position) error { c.Begin = begin; return nil }, out); errors.Join(err, out.Close()) != nil {
		return fmt.Errorf("copy the new cluster: %w", err)
	}
	description, _ := json.Marshal(c) // never fails
	err = t.propose(ctx, newCommand(kindCreate, w.term, description))
	for part := range slices.Chunk(image.Bytes(), maxWALBytes) {
		if err == nil {
			err = t.propose(ctx, newCommand(kindImage, w.term, part))
		}
	}
	return err
}

// serve ships the WAL and admits clients, until the term ends. After Finish or release, it shuts the
// server down and returns errShutDown if the log has all WAL.
func (w *writer) serve(ctx context.Context) error {
	defer w.guard.Close(ctx)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return w.ship(ctx) })
	g.Go(func() error { w.limitBacklog(ctx); return nil })
	g.Go(func() error { return w.keepLease(ctx) })
	g.Go(func() error { return w.keepSlots(ctx) })
	if w.server.unconfined != nil {
		g.Go(func() error {
			for range wait.Ticks(ctx, probeEvery) { // for the statements within functions, which no session sees
				_ = w.synchroniseSubscriptions(ctx) // the next round tries again
			}
			return nil
		})
	}
	serving, dismiss := context.WithCancelCause(ctx)
	defer dismiss(nil)
	g.Go(func() error {
		ctx, stop := w.watch(serving, w.check)
		defer stop()
		err := w.serveClients(ctx)
		if err = cmp.Or(context.Cause(ctx), err); errors.Is(err, errFinished) {
			return nil
		}
		return err
	})
	g.Go(func() error {
		select {
		case <-w.finishing:
		case <-w.leave:
			w.handsOver = true
			dismiss(errFinished)
			_ = until(ctx, time.Millisecond, func() bool { return w.endpoint.Load() == nil }) // new clients wait for the successor
		case <-ctx.Done():
			return nil
		}
		return w.shutDown(ctx)
	})
	return g.Wait()
}

// sessionsEnded matches the message with which a server begins its last checkpoint.
var sessionsEnded = regexp.MustCompile(`LOG: .*shutting down`)

// shutDown begins a fast shutdown, and keeps the term until ship has noticed its end. PostgreSQL would wait for
// ever for a session that hangs in its exit, and the clients of all nodes with it. So the server then counts as failed.
func (w *writer) shutDown(ctx context.Context) error {
	_ = w.server.process.Signal(syscall.SIGINT)
	begun, ended := time.Now(), false
	for range wait.Ticks(ctx, poll) {
		if ended = ended || sessionsEnded.MatchString(w.server.messages.Last()); !ended && time.Since(begun) > exitTimeout {
			w.env.Logger.Warn("a session holds up the server's shutdown; the writer gives up its term without it")
			return fmt.Errorf("%w, because a session holds up its shutdown", errServer)
		}
		if err := w.confirmTerm(ctx, farewell); err != nil && (w.finished() || errors.Is(err, errDeposed)) { // the other members may be stopping too
			return err
		}
	}
	return nil
}

// serveClients admits clients once the log has all WAL and the former writers' atomic commits are
// finished. It probes the server until ctx ends.
func (w *writer) serveClients(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	defer w.commits.background.Wait()
	defer watching.Wait()
	defer cancel()
	_ = w.server.keepSession(ctx) // watchWAL tries again
	watching.Go(func() { w.watchWAL(ctx) })
	watching.Go(func() { w.watchRoles(ctx) })
	watching.Go(func() { w.barBolters(ctx) })
	if err := w.barrier(ctx); err != nil {
		return err
	}
	if err := w.sweep(ctx); err != nil {
		return err
	}
	w.env.Logger.Info("this node's server is the writer", "term", w.term, "version", w.server.major)
	w.worked.Store(true)
	g, serving := errgroup.WithContext(ctx)
	context.AfterFunc(serving, cancel) // ends a wait for the kept session
	w.startCommits(serving, g)
	w.expectStandbys()
	defer w.admit(w)()
	g.Go(func() error { w.importEverywhere(serving); return nil })
	g.Go(func() error {
		for range wait.Ticks(serving, probeEvery) {
			_ = w.trimToCheckpoint(serving) // the next round tries again
		}
		return nil
	})
	return g.Wait()
}

// extendLease notes that the log had no later takeover at a time.
func (w *writer) extendLease(asked time.Time) {
	for end := int64(asked.Sub(w.tookOver) + lease); ; {
		if old := w.leaseEnd.Load(); old >= end || w.leaseEnd.CompareAndSwap(old, end) {
			return
		}
	}
}

func (w *writer) leaseLeft() time.Duration {
	return time.Duration(w.leaseEnd.Load()) - time.Since(w.tookOver)
}

// keepLease renews the lease while clients need it and no WAL does so. An idle writer does not ask
// the log.
func (w *writer) keepLease(ctx context.Context) error {
	for {
		select {
		case <-w.renew:
		case <-ctx.Done():
			return nil
		}
		for begun := time.Now(); w.leaseLeft() < lease/2; {
			if err := w.confirmTerm(ctx, quorumTimeout); errors.Is(err, errDeposed) || err != nil && (time.Since(begun) > quorumTimeout || wait.Sleep(ctx, poll) != nil) {
				return err
			}
		}
	}
}

// confirmTerm asks the log whether the term goes on, and extends the lease.
func (w *writer) confirmTerm(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	asked := time.Now()
	if _, err := w.applier.Load().Sync(ctx); err != nil {
		return fmt.Errorf("the log does not confirm the term: %w", err)
	}
	if err := w.sameTerm(w.term); err != nil {
		return err
	}
	w.extendLease(asked)
	return nil
}

// hold returns when a client may see what the server has sent up to now (invariant 5).
//
// A commit normally becomes visible after the log has it. But a cancel or a termination ends the
// wait, and PostgreSQL then reports success and shows the rows to everybody. After such an event,
// all answers wait until the log has caught up. The death of the postmaster ends the wait too.
func (w *writer) hold(ctx context.Context, s *session) error {
	err := w.checkServer(ctx, s)
	for ; err == nil; err = wait.Sleep(ctx, time.Millisecond) {
		left := w.leaseLeft()
		if left < lease/2 {
			wait.Notify(w.renew)
		}
		if left > 0 {
			return ctx.Err()
		}
	}
	return err
}

// checkServer returns when the log has the commits of all waits that were abandoned before the call, or
// an error if the postmaster had begun to end. A look at the server costs two system calls, and any
// look that begins after the call will do. So sessions that take turns first let the others read their
// answers, and then share one look.
//
// A pidfd in the poller would cost nothing, but it reports the postmaster's end after its sessions have
// seen it.
func (w *writer) checkServer(ctx context.Context, s *session) error {
	before := w.looks.begun.Load()
	if w.looks.asker.Swap(s) != s {
		runtime.Gosched()
	}
	if w.looks.passed.Load() > before {
		return nil
	}
	look := w.looks.begun.Add(1)
	if w.server.dying() {
		return errServer
	}
	abandoned, err := w.server.messages.Count()
	if err == nil && abandoned > w.cleared.Load() {
		err = w.clear(ctx, abandoned)
	}
	if err == nil {
		w.looks.passed.Store(look)
	}
	return err
}

// clear returns when the log has the commits of the first abandoned waits.
func (w *writer) clear(ctx context.Context, abandoned uint64) error {
	w.clearing.Lock()
	defer w.clearing.Unlock()
	if abandoned <= w.cleared.Load() {
		return nil
	}
	abandoned, err := w.server.messages.Count() // one barrier serves all that have come since
	if err = cmp.Or(err, w.barrier(ctx)); err == nil {
		w.cleared.Store(abandoned)
	}
	return err
}

// barrier returns when the log has all WAL that the server has flushed before the call.
func (w *writer) barrier(ctx context.Context) error {
	text, err := w.guard.Flushed(ctx)
	flushed, invalid := parsePosition(text)
	if err = cmp.Or(err, invalid); err != nil {
		return err
	}
	return w.awaitShipped(ctx, flushed)
}

// awaitShipped returns when the log has the server's WAL before a position.
func (w *writer) awaitShipped(ctx context.Context, at position) error {
	for more := w.shipping.Load(); position(w.shipped.Load()) < at; more = w.shipping.Load() {
		select {
		case <-*more:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// switchPoints returns where each timeline of the server ends, but for the last one.
func (w *writer) switchPoints(ctx context.Context) (ends []position, err error) {
	identity, err := w.server.replicate(ctx, "IDENTIFY_SYSTEM")
	if err != nil {
		return nil, err
	}
	if system := strconv.FormatUint(w.status().Cluster.System, 10); field(identity, 0) != system {
		return nil, fmt.Errorf("the data directory belongs to cluster %s, and the log has cluster %s", field(identity, 0), system)
	}
	if field(identity, 1) == "1" {
		return nil, nil
	}
	file, err := w.server.replicate(ctx, "TIMELINE_HISTORY "+field(identity, 1))
	for line := range strings.Lines(field(file, 1)) {
		if words := strings.Fields(line); len(words) >= 2 && err == nil {
			var end position
			end, err = parsePosition(words[1])
			ends = append(ends, end)
		}
	}
	return ends, err
}
