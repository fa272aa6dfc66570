package sentry

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ledgerd/consensus/wait"
)

const (
	// sightings is the number of rounds in which a role must exhaust a table. A statement that merely
	// overflows it fails, and frees its locks by itself.
	sightings = 3
	// An offender is refused for firstBar. That doubles with each offence, up to five times.
	firstBar = 10 * time.Second
	// memory is how long a sighting counts, from the end of the role's bar on.
	memory = time.Minute
)

// A Sentry watches one server. The caller sets the exported fields, and calls one method at a time.
type Sentry struct {
	// Query runs a statement in a lasting session of the node, in a database whose catalogues no client can lock.
	Query func(ctx context.Context, sql string, args ...string) ([][]string, error)
	// RollBack begins to roll a prepared transaction back, and does not wait. It is nil on a standby.
	RollBack func(database, gid string)
	// Client reports whether the network has a client with the name of a role, and whether it is revoked.
	Client func(name string) (known, revoked bool)
	Prefix string // begins the names of the node's prepared transactions
	Seats  *Seats
	Logger *slog.Logger

	spareAt string // the process that has the spare locks
	records map[holder]record
}

type holder struct{ role, database string } // OIDs

type record struct {
	sightings int
	expires   time.Time
}

// Round looks at the server once, and acts. It reports whether the next round is urgent. commits has the
// names of the node's unfinished atomic commits.
func (s *Sentry) Round(ctx context.Context, commits []string) (urgent bool, _ error) {
	own, err := s.query(ctx, 2, tryLocks)
	scarce := exhausted(err)
	if len(own) > 0 && own[0][0] != s.spareAt {
		if _, err = s.Query(ctx, takeSpare); err == nil {
			s.spareAt = own[0][0]
		}
	}
	if err != nil && !scarce {
		return false, err
	}
	found, err := s.query(ctx, 4, census, strconv.FormatBool(scarce), strings.Join(commits, " "))
	if exhausted(err) { // the session's caches were cold, in spite of invariant 2
		_, err = s.Query(ctx, releaseSome)
	}
	for _, row := range found {
		h := holder{row[0], row[1]}
		if bar := s.sight(h); bar > 0 {
			err = errors.Join(err, s.evict(ctx, h, row[2], row[3] == "t", bar))
		}
	}
	if err == nil && !scarce {
		if _, err = s.Query(ctx, endLogins); s.RollBack != nil {
			err = errors.Join(err, s.endRevoked(ctx))
		}
	}
	return scarce || len(found) > 0, err
}

// sight notes that a holder exhausts a table, and returns for how long it is barred, or 0.
func (s *Sentry) sight(h holder) (bar time.Duration) {
	if s.records == nil {
		s.records = make(map[holder]record)
	}
	count := 1
	if last := s.records[h]; time.Now().Before(last.expires) {
		count += last.sightings
	}
	if count >= sightings {
		bar = firstBar << min(count-sightings, 5)
	}
	s.records[h] = record{count, time.Now().Add(bar + memory)}
	return bar
}

// evict frees what a holder has. Its sessions end first, because they could take the spare locks.
func (s *Sentry) evict(ctx context.Context, h holder, table string, prepared bool, bar time.Duration) error {
	run := func(sql string) error { _, err := s.Query(ctx, sql); return err }
	s.spareAt = ""
	if err := errors.Join(s.end(ctx, h.role), run(releaseSome)); err != nil {
		return err
	}
	roles, err := s.query(ctx, 3, rolesOf, h.role, h.database)
	if exhausted(err) {
		s.Logger.Warn("ending all sessions, because one of them takes every lock that becomes free")
		if err = errors.Join(s.end(ctx, "0"), run(releaseAll)); err == nil {
			roles, err = s.query(ctx, 3, rolesOf, h.role, h.database)
		}
	}
	for _, role := range roles {
		s.Logger.Warn("ending the sessions of a role that exhausts a table of the server", "role", role[1], "table", table)
		if role[2] != "t" { // somebody must be able to repair things
			s.Seats.bar(role[1], bar)
		}
		err = errors.Join(err, s.end(ctx, role[0]))
	}
	if err = errors.Join(err, run(releaseAll)); err != nil || !prepared || s.RollBack == nil {
		return err
	}
	return s.rollBack(ctx, "its role exhausts the server's "+table, preparedBy, h.role, h.database)
}

// end ends the sessions of a role, and gives them half a second to go.
func (s *Sentry) end(ctx context.Context, role string) error {
	for range 25 {
		if left, err := s.Query(ctx, endSessions, role); len(left) == 0 || wait.Sleep(ctx, 20*time.Millisecond) != nil {
			return err
		}
	}
	return nil
}

// endRevoked rolls back the prepared transactions that only revoked clients can have made.
func (s *Sentry) endRevoked(ctx context.Context) error {
	holders, err := s.query(ctx, 2, preparers, s.Prefix)
	for _, h := range holders {
		roles, err := s.query(ctx, 3, rolesOf, h...)
		some, all := false, true
		for _, role := range roles {
			if known, revoked := s.Client(role[1]); known {
				some, all = true, all && revoked
			}
		}
		if some && all {
			err = s.rollBack(ctx, "its client is revoked", preparedBy, h...)
		}
		if err != nil {
			return err
		}
	}
	return err
}

// Unblock ends the sessions and prepared transactions that keep the node out of a database. They may
// themselves wait for the transaction that the node must finish there, and the server sees no deadlock.
func (s *Sentry) Unblock(ctx context.Context, database string) error {
	ended, err := s.query(ctx, 2, endInWay, database)
	for _, row := range ended {
		s.Logger.Warn("ending a session that keeps the node out of a database", "role", row[1], "database", database)
	}
	return errors.Join(err, s.rollBack(ctx, "it keeps the node out of a database", preparedInWay))
}

func (s *Sentry) rollBack(ctx context.Context, reason, sql string, args ...string) error {
	found, err := s.query(ctx, 2, sql, append([]string{s.Prefix}, args...)...)
	for _, row := range found {
		s.Logger.Warn("rolling back a prepared transaction", "database", row[0], "gid", row[1], "reason", reason)
		s.RollBack(row[0], row[1])
	}
	return err
}

// query is Query for rows with that many columns. The server may lie.
func (s *Sentry) query(ctx context.Context, columns int, sql string, args ...string) ([][]string, error) {
	found, err := s.Query(ctx, sql, args...)
	if err != nil {
		return nil, err
	}
	for _, row := range found {
		if len(row) != columns {
			return nil, fmt.Errorf("a row with %d columns instead of %d", len(row), columns)
		}
	}
	return found, nil
}

func exhausted(err error) bool {
	refusal, ok := errors.AsType[*pgconn.PgError](err)
	return ok && refusal.Code == "53200"
}
