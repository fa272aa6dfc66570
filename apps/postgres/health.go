package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"golang.org/x/time/rate"

	"ledgerd/apps/postgres/process"
	"ledgerd/apps/postgres/sentry"
	"ledgerd/consensus/wait"
)

// This file decides whether a running server is healthy. No probe waits for the shared log, writes WAL,
// or counts a wait for a lock as a failure. Package sentry deals with roles that endanger the server.

// A symptom is a kind of bad news about a server. It counts once it has lasted for hangTimeout.
type symptom int

const (
	// The server has failed, and the node ends it.
	silentPostmaster symptom = iota
	silentSession
	refusedLogins
	stuckWAL

	// The server is not ready, but a takeover or a restart would not help.
	stuckSoleWAL // no other member may write
	delayedLogins
	noSession
	badLibraries

	symptoms
)

// health has the symptoms of a server. Their age counts ticks, so a pause of the machine does no harm.
type health struct {
	admitted atomic.Bool // the server has finished its start

	mu struct {
		sync.Mutex
		why [symptoms]error
		age [symptoms]time.Duration
	}
}

// note records a symptom, or with nil its end.
func (h *health) note(s symptom, why error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.mu.why[s] = why; why == nil {
		h.mu.age[s] = 0
	}
}

func (h *health) tick() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for s, why := range h.mu.why {
		if why != nil && h.admitted.Load() {
			h.mu.age[s] += probeEvery
		}
	}
}

// worst returns the first symptom that counts, and whether the server has failed by it.
func (h *health) worst() (failed bool, why error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for s, age := range h.mu.age {
		if age >= hangTimeout {
			return symptom(s) <= stuckWAL, h.mu.why[s]
		}
	}
	return false, nil
}

// failure returns an errServer if the node must end the server.
func (h *health) failure() error {
	if failed, why := h.worst(); failed {
		return fmt.Errorf("%w, because %w", errServer, why)
	}
	return nil
}

// awaitDisk syncs a small file, and returns the time that it has taken. An idle standby does not notice a hung
// disk, and must not hold a term while it waits for one.
func (s *server) awaitDisk() time.Duration {
	begun := time.Now()
	_ = errors.Join(s.writeFile(probeFile, "\n"), process.SyncFile(s.home, probeFile)) // an error ends a term by itself
	return time.Since(begun)
}

// loginEvery is the pause after a good probeLogin, which costs the server a process.
const loginEvery = 3 * probeEvery

// watchLogins ages the symptoms and probes the logins, until the server ends.
func (s *server) watchLogins(ctx context.Context) {
	ctx, cancel := wait.Until(ctx, s.exited)
	defer cancel()
	s.background.Go(func() {
		var last error
		for range wait.Ticks(ctx, probeEvery) {
			s.health.tick()
			_, why := s.health.worst()
			if why != nil && last == nil {
				s.logger.Warn("the server is not well", "err", why)
			}
			last = why
		}
	})
	for pause := probeEvery; wait.Sleep(ctx, pause) == nil; {
		if pause = probeEvery; s.probeLogin(ctx) {
			pause = loginEvery
		}
	}
}

var (
	errSilent = errors.New("it does not answer")
	errWaits  = errors.New("its logins wait, probably for a lock")
)

// probeLogin logs in without a database, whose owner could lock it. It first asks for TLS, because a
// new process declines that before it takes any lock.
func (s *server) probeLogin(ctx context.Context) (ok bool) {
	s.health.note(silentPostmaster, errSilent)
	s.health.note(delayedLogins, errWaits)
	conn, err := connect(ctx, "", func(ctx context.Context) (net.Conn, error) {
		conn, err := s.dial(ctx, true)
		if err != nil {
			return nil, err
		}
		defer context.AfterFunc(ctx, func() { conn.Close() })()
		request, _ := new(pgproto3.SSLRequest).Encode(nil)
		_, _ = conn.Write(request)           // the login fails too
		_, _ = io.CopyN(io.Discard, conn, 1) // likewise
		s.health.note(silentPostmaster, nil)
		return conn, nil
	})
	if ok = err == nil; ok {
		s.health.admitted.Store(true)
		_ = conn.Close(ctx) // the result is known
	} else {
		err = fmt.Errorf("it admits nobody: %w", err)
	}
	s.health.note(delayedLogins, err)
	if slices.Contains([]string{"53300", "55P03", "57014", "28000"}, stateOf(err)) { // full, locked, or a superuser has changed nodeRole
		err = nil
	}
	s.health.note(refusedLogins, err)
	return ok
}

// A keptSession is the node's session with the writer for a whole term. It lives in the placeholder of
// embeddedDatabase. There it holds up no DROP or copy of a database, and no role can lock a catalogue.
type keptSession struct {
	conn *pgconn.PgConn
	turn chan struct{} // has a token while conn is in use
}

// keepSession opens the server's keptSession until ctx ends, unless it is open. The placeholder admits
// sessions only meanwhile, because pg_dumpall and similar programs visit every database that does.
func (s *server) keepSession(ctx context.Context) error {
	if s.kept.Load() != nil {
		return nil
	}
	door, err := s.connectAny(ctx)
	if err != nil {
		return err
	}
	defer door.Close(ctx)
	allow := func(on bool) error {
		return door.Exec(ctx, fmt.Sprintf("SET synchronous_commit = off; SET lock_timeout = '1s'; ALTER DATABASE %s ALLOW_CONNECTIONS %t CONNECTION LIMIT 0;"+
			"REVOKE ALL ON DATABASE %[1]s FROM PUBLIC", embeddedDatabase, on)).Close() // with any right, a role could lock the row by an empty GRANT
	}
	if err := allow(true); stateOf(err) == "3D000" { // a superuser has dropped it
		return errors.Join(err, door.Exec(ctx, setUp[0]).Close(), door.Exec(ctx, createPlaceholder).Close())
	} else if err != nil {
		return err
	}
	conn, err := s.connect(ctx, embeddedDatabase)
	if err != nil {
		return errors.Join(err, allow(false))
	}
	if err := errors.Join(allow(false), conn.Exec(ctx, "SET lock_timeout = '1s'").Close()); err != nil {
		return errors.Join(err, conn.Close(ctx))
	}
	context.AfterFunc(ctx, func() { conn.Conn().Close() })
	s.kept.Store(&keptSession{conn, make(chan struct{}, 1)})
	s.health.admitted.Store(true)
	return nil
}

var errNoSession = errors.New("the node has no session with it")

// askKept runs a short query in the keptSession. ctx bounds only the wait for the turn, because an
// interruption would end the session.
func (s *server) askKept(ctx context.Context, sql string, args ...string) ([][]string, error) {
	k := s.kept.Load()
	if k == nil {
		return nil, errNoSession
	}
	select {
	case k.turn <- struct{}{}:
		defer func() { <-k.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	s.health.note(silentSession, errSilent)
	defer s.health.note(silentSession, nil)
	found, err := rows(context.WithoutCancel(ctx), k.conn, sql, args...)
	if k.conn.IsClosed() { // a superuser may end any session
		s.kept.CompareAndSwap(k, nil)
		return nil, errNoSession
	}
	return found, err
}

// ask is query for a short read that works in any database. At the writer, it needs no login.
func (s *server) ask(ctx context.Context, sql string) ([][]string, error) {
	if found, err := s.askKept(ctx, sql); !errors.Is(err, errNoSession) {
		return found, err
	}
	return s.query(ctx, sql)
}

// walProbe returns the end of the durable WAL, and whether a process waits for the disk to extend it.
// The checkpointer also makes WAL files in advance, and no commit waits for those.
const walProbe = `SELECT pg_current_wal_flush_lsn(), EXISTS (SELECT FROM pg_stat_get_activity(NULL)
	WHERE lower(wait_event) IN ('walwrite', 'walsync') OR wait_event ILIKE 'walinit%' AND backend_type <> 'checkpointer')`

var errStuck = errors.New("its disk does not finish a write of the WAL")

// watchWAL checks that the WAL advances while a process waits for it, until ctx ends.
func (w *writer) watchWAL(ctx context.Context) {
	s, flushed := w.server, ""
	for range wait.Ticks(ctx, probeEvery) {
		s.health.note(noSession, errNoSession)
		opening := s.keepSession(ctx)
		found, err := s.askKept(ctx, walProbe)
		s.health.note(noSession, cmp.Or(opening, err))
		var stuck error
		if field(found, 1) == "t" && field(found, 0) == flushed {
			stuck = errStuck
		}
		if s.health.note(stuckSoleWAL, stuck); len(w.writers().Members()) <= 1 {
			stuck = nil
		}
		s.health.note(stuckWAL, stuck)
		flushed = field(found, 0)
	}
}

// finishPatience is how long a lock may keep the node from finishing a prepared transaction.
const finishPatience = 4 * time.Second

// watchRoles runs a sentry until ctx ends.
func (w *writer) watchRoles(ctx context.Context) {
	guard := sentry.Sentry{
		Query: w.server.askKept, Terminate: w.server.terminate, Prefix: gidPrefix, Seats: &w.server.seats, Logger: w.env.Logger,
		Client: func(name string) (known, revoked bool) {
			if e, ok := w.embedded(); ok {
				return e.Client(name)
			}
			return false, false
		},
		RollBack: func(database, gid string) bool { return w.finishSoon(ctx, database, gid, false) != nil },
	}
	failed := rate.Sometimes{Interval: time.Minute}
	for pause := time.Duration(0); wait.Sleep(ctx, pause) == nil; {
		urgent, err := guard.Round(ctx, w.commits.names())
		if e := w.endpoint.Load(); e != nil && errors.Is(err, sentry.ErrBlind) {
			e.endWaiters()
		}
		for database := range w.commits.overdue() {
			err = errors.Join(err, guard.Unblock(ctx, database))
		}
		if errors.Is(err, sentry.ErrLockedOut) { // the next term begins with breakIn
			w.env.Logger.Warn("shutting the server down", "err", err)
			_ = w.server.process.Signal(syscall.SIGINT) // it may have ended
			return
		} else if err != nil && !errors.Is(err, errNoSession) && ctx.Err() == nil {
			failed.Do(func() { w.env.Logger.Warn("cannot check the roles' use of the server; trying again", "err", err) })
		}
		pause = roundPause(urgent)
	}
}

// roundPause returns the time between two rounds of a sentry.
func roundPause(urgent bool) time.Duration {
	if urgent {
		return probeEvery
	}
	return 2 * probeEvery
}

// watchReaders runs a sentry on a standby until ctx ends. A standby cannot open the placeholder of a
// keptSession, so the session lives in template1.
func (t *attempt) watchReaders(ctx context.Context) {
	for wait.Sleep(ctx, probeEvery) == nil {
		conn, err := t.server.connectAny(ctx)
		if err != nil { // watchLogins reports it
			continue
		}
		guard := sentry.Sentry{
			Query: func(ctx context.Context, sql string, args ...string) ([][]string, error) {
				return rows(ctx, conn, sql, args...)
			},
			Terminate: t.server.terminate, Seats: &t.server.seats, Logger: t.env.Logger,
		}
		for pause := time.Duration(0); !conn.IsClosed() && wait.Sleep(ctx, pause) == nil; {
			urgent, _ := guard.Round(ctx, nil) // the replay may cancel a query, and the next round tries again
			pause = roundPause(urgent)
		}
		_ = conn.Close(ctx) // nothing depends on it
	}
}
