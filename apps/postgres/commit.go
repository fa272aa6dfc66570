package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/postgres/sentry"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// This file takes a transaction with parts from PREPARE to its end:
//
//	PREPARE ─► the log has that WAL ─► atomic record ─► COMMIT PREPARED or ROLLBACK PREPARED

const (
	// gidPrefix begins the names of the node's prepared transactions. The xid and a nonce follow.
	gidPrefix = "ledgerd:"
	// prepareText does not wait for the log, because a cancel would end that wait with success. The
	// guard in atomic.sql knows how the text begins.
	prepareText = "SET LOCAL synchronous_commit = local; PREPARE TRANSACTION '%s'; " + flushedText
	flushedText = "SELECT pg_catalog.pg_current_wal_flush_lsn()"

	// slowCommit is how long a proposed commit holds up other statements, even if the log lacks its record.
	slowCommit = time.Second
)

// A flight is a transaction that this writer is committing atomically.
type flight struct {
	database, gid string
	parts         apply.Transaction
	part          part
	proposed      time.Time // first

	done   chan struct{} // closed when the transaction is finished
	result apply.Committed
	err    error
}

// commits are the atomic commits of a term.
type commits struct {
	proposed atomic.Pointer[[]*flight] // unfinished, by ascending serial; replaced under mu
	pool     pool
	blocked  sync.Map // has each queue whose last commit has failed

	finishing  sync.Map // has an ending for each call of finish, by its gid
	reopening  sync.Mutex
	background sync.WaitGroup // of finishSoon
	bolters    []string       // for sentry.NoLogin, of each bolt that breakIn has finished

	mu struct {
		sync.Mutex
		start    func(job func(context.Context) error) // runs a job until the term ends; nil afterwards
		serial   uint64                                // the last one
		gids     map[string]bool                       // of the flights, from before their PREPARE
		draining map[queue]bool                        // true: rows may have arrived since the last look
	}
}

func (a *App) dispatcher() *apply.Dispatcher { return a.applier.Load().Dispatcher() }

// startCommits lets the writer commit atomically until ctx ends.
func (w *writer) startCommits(ctx context.Context, g *errgroup.Group) {
	c := &w.commits
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.start = func(job func(context.Context) error) { g.Go(func() error { return job(ctx) }) }
	c.mu.gids, c.mu.draining = make(map[string]bool), make(map[queue]bool)
	g.Go(func() error { w.scanOutboxes(ctx); return nil })
	g.Go(func() error {
		for wait.Sleep(ctx, 2*probeEvery) == nil {
			_ = w.sweep(ctx) // the next round tries again
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.mu.start = nil
		return nil
	})
}

// launch prepares a transaction, and commits it with its parts in the background. run sends a text to
// the transaction's session. It returns the text's last value, or no error if only that is missing.
// client is nil for the node itself.
func (w *writer) launch(client *access.Client, database, xid, nonce string, parts apply.Transaction, run func(string) (string, error)) (_ *flight, err error) {
	c, f := &w.commits, &flight{database: database, gid: gidPrefix + xid + ":" + nonce, parts: parts, done: make(chan struct{})}
	if f.part.Xid, err = strconv.ParseUint(xid, 10, 64); err != nil {
		return nil, err
	}
	c.mu.Lock()
	c.mu.gids[f.gid], f.part.Term, f.part.Finished = true, w.term, c.mu.serial
	if open := c.unfinished(); len(open) > 0 {
		f.part.Finished = open[0].part.Serial - 1
	}
	c.mu.Unlock()
	forget := w.witness.Expect(uint32(f.part.Xid), client.Claim())
	flushed, err := run(fmt.Sprintf(prepareText, f.gid))
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil || c.mu.start == nil {
		delete(c.mu.gids, f.gid) // if it is prepared after all, a sweep rolls it back
		forget()
		return nil, cmp.Or(err, errDeposed)
	}
	c.mu.start(func(ctx context.Context) error {
		defer forget()
		return w.decide(access.WithClient(ctx, client), f, flushed)
	})
	return f, nil
}

// decide proposes a prepared transaction, and finishes it by the outcome (invariant 10). An error ends
// the term, and the next takeover then settles the fate of the record.
func (w *writer) decide(ctx context.Context, f *flight, flushed string) error {
	if flushed == "" {
		found, _ := w.server.query(ctx, flushedText) // parsePosition fails too
		flushed = field(found, 0)
	}
	if f.part.At, f.err = parsePosition(flushed); f.err == nil {
		f.err = w.awaitShipped(ctx, f.part.At)
	}
	for again := f.err == nil; again; again = errors.Is(f.err, apps.ErrPostponed) {
		w.commits.list(f, true)
		f.parts[Name] = f.part.encode()
		f.result, f.err = w.dispatcher().Commit(ctx, f.parts)
	}
	if ctx.Err() == nil && errors.Is(f.err, consensus.ErrUnknownFate) {
		return fmt.Errorf("an atomic commit: %w", f.err)
	}
	if w.finish(ctx, f.database, f.gid, f.err == nil) == nil {
		w.commits.list(f, false)
		close(f.done)
	}
	return nil
}

func (c *commits) unfinished() []*flight {
	if list := c.proposed.Load(); list != nil {
		return *list
	}
	return nil
}

// list gives a flight the next serial, or forgets the flight.
func (c *commits) list(f *flight, proposed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	list := slices.DeleteFunc(slices.Clone(c.unfinished()), func(other *flight) bool { return other == f })
	if proposed {
		if f.part.Serial == 0 { // afterwards, others read it without the lock
			f.proposed = time.Now()
		}
		c.mu.serial++
		f.part.Serial, list = c.mu.serial, append(list, f)
	} else {
		delete(c.mu.gids, f.gid)
	}
	c.proposed.Store(&list)
}

// awaitVisible waits for the commits in a database that are proposed now. A client may have seen their
// messages, and must then see their rows. It returns false if such a commit is older than quorumTimeout.
func (w *writer) awaitVisible(ctx context.Context, database string) bool {
	const maxName = 63 // the server cuts a longer name in a login
	for _, f := range w.commits.unfinished() {
		if database != "" && len(database) <= maxName && database != f.database || f.endsWithin(ctx, slowCommit) {
			continue
		}
		unseen := w.confirmTerm(ctx, quorumTimeout) == nil && !slices.ContainsFunc(w.status().Pending, func(p pending) bool { return p.Xid == f.part.Xid })
		if !unseen && !f.endsWithin(ctx, quorumTimeout) {
			return false
		}
	}
	return true
}

// endsWithin waits until the flight is finished or has an age, and reports whether it is finished.
func (f *flight) endsWithin(ctx context.Context, age time.Duration) bool {
	select {
	case <-f.done:
		return true
	case <-time.After(time.Until(f.proposed.Add(age))):
	case <-ctx.Done():
	}
	return false
}

// names returns the gids of the flights.
func (c *commits) names() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.mu.gids))
}

type ending struct {
	database string
	begun    time.Time
}

// overdue returns the databases in which a call of finish has outlasted finishPatience.
func (c *commits) overdue() map[string]bool {
	databases := make(map[string]bool)
	for _, e := range c.finishing.Range {
		if e := e.(ending); time.Since(e.begun) > finishPatience {
			databases[e.database] = true
		}
	}
	return databases
}

// quoteBytes is quoteText for a text that is already in the encoding of the session's database. The result
// has one line.
func quoteBytes(text string) string {
	var quoted []byte
	for _, b := range []byte(quoteText(text)) {
		if b >= ' ' && b < utf8.RuneSelf {
			quoted = append(quoted, b)
		} else {
			quoted = fmt.Appendf(quoted, `\x%02x`, b)
		}
	}
	return string(quoted)
}

func finishText(gid string, commit bool) string {
	if commit {
		return "COMMIT PREPARED " + quoteBytes(gid)
	}
	return "ROLLBACK PREPARED " + quoteBytes(gid)
}

// finish commits a prepared transaction or rolls it back. It tries until ctx ends.
func (w *writer) finish(ctx context.Context, database, gid string, commit bool) error {
	text := finishText(gid, commit)
	w.commits.finishing.Store(gid, ending{database, time.Now()})
	defer w.commits.finishing.Delete(gid)
	for pause := poll / 10; ctx.Err() == nil; wait.Backoff(ctx, nil, &pause, time.Second) {
		err := w.commits.pool.use(ctx, w.server, database, func(conn *pgconn.PgConn) error { return conn.Exec(ctx, text).Close() })
		if err == nil || stateOf(err) == "42704" || stateOf(err) == "3D000" && !commit { // an earlier try or its role has finished it
			return nil
		} else if stateOf(err) == "55000" && errors.As(err, new(*pgconn.ConnectError)) { // its owner must not be able to stop a takeover
			w.reopen(ctx, database)
		} else if pause >= time.Second {
			w.env.Logger.Warn("cannot finish a prepared transaction; trying again", "database", database, "err", err)
		}
	}
	return ctx.Err()
}

// reopen allows connections to a database. It uses one connection at most, because it may wait for a lock.
func (w *writer) reopen(ctx context.Context, database string) {
	if w.commits.reopening.TryLock() {
		defer w.commits.reopening.Unlock()
		_, _ = w.server.query(ctx, fmt.Sprintf(sentry.Reopen, database)) // the next login tells
	}
}

// stateOf returns the SQLSTATE of a server's error, or "".
func stateOf(err error) string {
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		return refusal.Code
	}
	return ""
}

// finishSoon runs finish in the background, until ctx ends. It returns a channel that is closed afterwards,
// or nil if another call is under way.
func (w *writer) finishSoon(ctx context.Context, database, gid string, commit bool) <-chan struct{} {
	if _, begun := w.commits.finishing.LoadOrStore(gid, ending{database, time.Now()}); begun {
		return nil
	}
	done := make(chan struct{})
	w.commits.background.Go(func() { _ = w.finish(ctx, database, gid, commit); close(done) }) // fails only with ctx
	return done
}

// sweep finishes each prepared transaction that has gidPrefix and no flight: by its outcome if it is
// pending, and otherwise back. Former writers leave such transactions, and users can forge them. So it waits
// for the rollbacks only briefly, because the node may be unable to enter a forger's database.
func (w *writer) sweep(ctx context.Context) error {
	found, err := w.server.ask(ctx, "SELECT database, gid, transaction FROM pg_prepared_xacts WHERE starts_with(gid, '"+gidPrefix+"')")
	begun := make(map[<-chan struct{}]outcome)
	for ; len(found) > 0; found = found[1:] {
		gid := field(found, 1)
		w.commits.mu.Lock()
		flying := w.commits.mu.gids[gid]
		w.commits.mu.Unlock()
		if flying {
			continue
		}
		o, err := w.outcomeOfPrepared(ctx, gid, field(found, 2))
		if err != nil {
			return err
		} else if done := w.finishSoon(ctx, field(found, 0), gid, o == committed); done != nil {
			begun[done] = o
		}
	}
	brief, cancel := context.WithTimeout(ctx, finishPatience)
	defer cancel()
	for done, o := range begun {
		if o == committed {
			<-done
		}
		select {
		case <-done:
		case <-brief.Done():
		}
	}
	return cmp.Or(err, ctx.Err())
}

// outcomeOfPrepared returns the outcome of a prepared transaction without a flight: refused, unless it is pending.
func (w *writer) outcomeOfPrepared(ctx context.Context, gid, xid string) (outcome, error) {
	last := pending{Outcome: refused}
	for _, p := range w.status().Pending {
		if xid == fmt.Sprint(uint32(p.Xid)) && strings.HasPrefix(gid, fmt.Sprint(gidPrefix, p.Xid, ":")) {
			last = p
		}
	}
	return w.outcomeOf(ctx, last)
}

// A bolt is a prepared transaction that has locked the row of a closed database, and so holds up reopen. bolted
// returns the databases with a bolt and with prepared transactions, on a server without clients.
const bolted = `SELECT datname FROM pg_database d WHERE CASE WHEN NOT datallowconn AND oid IN (SELECT dbid FROM pg_prepared_xact())
THEN NOT EXISTS (SELECT FROM pg_database WHERE oid = d.oid FOR UPDATE SKIP LOCKED) END; ROLLBACK`

// findBolts returns the rows of sentry.Bolts for such a database. The row's xmax may be a subtransaction, so only
// a wait shows the bolt.
func (s *server) findBolts(ctx context.Context, database string) (found [][]string) {
	ctx, cancel := context.WithTimeout(ctx, hangTimeout)
	defer cancel()
	conn, err := s.connectAny(ctx)
	if err != nil {
		return nil
	}
	waiting := conn.Exec(ctx, fmt.Sprintf(sentry.Reopen+"; ROLLBACK", database))
	_ = until(ctx, takeoverPoll, func() bool { found, _ = s.query(ctx, sentry.Bolts); return len(found) > 0 })
	_, _ = s.query(ctx, fmt.Sprintf("SELECT pg_terminate_backend(%d)", conn.PID()))
	_ = errors.Join(waiting.Close(), conn.Close(ctx)) // it has been terminated
	return found
}

// breakIn finishes the bolts whose own databases are closed. It uses single-user mode, which ignores
// ALLOW_CONNECTIONS. If it misses one, the sentry ends this term too.
func (w *writer) breakIn(ctx context.Context) error {
	s, scripts := w.server, make(map[string]string)
	for closed, _ := s.query(ctx, bolted); len(closed) > 0; closed = closed[1:] {
		bolt := s.findBolts(ctx, field(closed, 0))
		if field(bolt, 0) != "t" {
			continue
		}
		database, gid := field(bolt, 1), field(bolt, 2)
		o, err := w.outcomeOfPrepared(ctx, gid, field(bolt, 3))
		if err != nil {
			return err
		}
		w.env.Logger.Warn("finishing a prepared transaction in single-user mode", "database", database, "gid", gid, "commit", o == committed)
		scripts[database] += finishText(gid, o == committed) + "\n"
		w.commits.bolters = append(w.commits.bolters, field(bolt, 4))
	}
	if len(scripts) == 0 {
		return nil
	}
	return w.whileStopped(ctx, func() (err error) {
		for database, script := range scripts {
			err = errors.Join(err, s.runSingleUser(ctx, dataDir, database, script))
		}
		return err
	})
}

// barBolters takes the login from the roles whose bolts have cost everybody a restart.
func (w *writer) barBolters(ctx context.Context) {
	defer w.commits.finishing.Delete(w)
	for _, roles := range w.commits.bolters {
		w.commits.finishing.Store(w, ending{}) // overdue, so the sentry removes what is in the way
		barred, err := w.server.query(ctx, fmt.Sprintf(sentry.NoLogin+" RETURNING rolname", quoteText(roles)))
		w.env.Logger.Warn("setting NOLOGIN for a role that has locked the node out of a database", "roles", slices.Concat(barred...), "err", err)
	}
}

// A pool has the node's connections for prepared transactions. It closes a connection after an idle
// second, because DROP DATABASE waits for all sessions.
type pool struct {
	slots  chan struct{} // has a token for each connection in the first second of its use
	shares sync.Map      // by database, a channel with a token for each connection in use
	mu     sync.Mutex
	idle   []pooled
}

type pooled struct {
	database string
	conn     *pgconn.PgConn
	expiry   *time.Timer
}

// A database whose owner holds the node up gets only its share of the pool.
const poolSize, poolShare = 6, 4

// use calls f with a connection to a database, or for "" to any. Its commits do not wait for the log.
func (p *pool) use(ctx context.Context, s *server, database string, f func(*pgconn.PgConn) error) (err error) {
	entry, _ := p.shares.LoadOrStore(database, make(chan struct{}, poolShare))
	share := entry.(chan struct{})
	select {
	case share <- struct{}{}:
		defer func() { <-share }()
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case p.slots <- struct{}{}:
		free := sync.OnceFunc(func() { <-p.slots })
		defer free()
		defer time.AfterFunc(time.Second, free).Stop()
	case <-ctx.Done():
		return ctx.Err()
	}
	conn := p.take(func(one pooled) bool { return one.database == database })
	if conn == nil {
		if database == "" {
			conn, err = s.connectAny(ctx)
		} else {
			conn, err = s.connect(ctx, database)
		}
		if err != nil {
			return err
		}
		err = conn.Exec(ctx, "SET synchronous_commit = local; SET lock_timeout = '1s'; SET idle_in_transaction_session_timeout = 0").Close()
	}
	if err == nil {
		err = f(conn)
	}
	if err != nil || conn.IsClosed() {
		_ = conn.Close(ctx) // also ends its transaction
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = append(p.idle, pooled{database, conn, time.AfterFunc(time.Second, func() {
		if p.take(func(one pooled) bool { return one.conn == conn }) != nil {
			_ = conn.Close(context.WithoutCancel(ctx)) // nothing depends on it
		}
	})})
	return nil
}

// take removes the newest idle connection that matches, and returns it or nil.
func (p *pool) take(matches func(pooled) bool) *pgconn.PgConn {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, one := range slices.Backward(p.idle) {
		if matches(one) {
			one.expiry.Stop()
			p.idle = slices.Delete(p.idle, i, i+1)
			return one.conn
		}
	}
	return nil
}
