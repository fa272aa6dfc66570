package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgconn"

	"ledgerd/apps/postgres/sentry"
	"ledgerd/consensus/wait"
)

// This file finishes prepared transactions. That needs a session in their database, whose owner may resist.
// So the node reopens a closed database, and as a last resort enters it in single-user mode.

// An ending is a call of finish that is under way.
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
