package sentry

import (
	"cmp"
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
	sightings   = 3
	blindRounds = 2 // before ErrBlind
	// An offender is refused for firstBar. That doubles with each offence, up to five times.
	firstBar = 10 * time.Second
	// memory is how long a sighting counts, from the end of the role's bar on.
	memory = time.Minute
)

// A Sentry watches one server. The caller sets the exported fields, and calls one method at a time.
type Sentry struct {
	// Query runs a statement in a lasting session of the node, in a database whose catalogues no client can lock.
	Query func(ctx context.Context, sql string, args ...string) ([][]string, error)
	// RollBack begins to roll a prepared transaction back, and does not wait. It reports false if that has
	// begun before. It is nil on a standby.
	RollBack func(database, gid string) bool
	// Terminate signals a process of the server as pg_terminate_backend does, which needs a shared catalogue.
	// It reports false if it cannot.
	Terminate func(pid int) bool
	// Client reports whether the network has a client with the name of a role, and whether it is revoked.
	Client func(name string) (known, revoked bool)
	Prefix string // begins the names of the node's prepared transactions
	Seats  *Seats
	Logger *slog.Logger

	spareAt             string            // the process that has the spare locks
	owners, maintainers string            // of the last survey
	records             map[string]record // by the OID of a role
	blind               int               // rounds in a row in which a lock has kept the sentry from looking
}

type record struct {
	sightings int
	expires   time.Time
}

// ErrBlind means that a lock keeps the sentry from finding who is behind it. A role can empty the caches of
// all sessions, and even a function then needs pg_authid.
var ErrBlind = errors.New("a shared catalogue is locked")

// Round looks at the server once, and acts. It reports whether the next round is urgent. commits has the
// names of the node's unfinished atomic commits. The error may be ErrBlind.
func (s *Sentry) Round(ctx context.Context, commits []string) (urgent bool, _ error) {
	urgent, failed := s.endIntruders(ctx, sharedIntruders)
	if urgent || !hasState(failed, "55P03") {
		s.blind = 0
	} else if s.blind++; s.blind < blindRounds {
		return true, failed
	} else {
		return true, ErrBlind
	}
	own, err := s.query(ctx, 2, tryLocks)
	scarce := exhausted(err)
	if err != nil && !scarce {
		return urgent, err
	}
	found, err := s.query(ctx, 3, census, strconv.FormatBool(scarce), strings.Join(commits, " "), cmp.Or(s.owners, "{}"))
	if exhausted(err) { // the session's caches were cold, in spite of invariant 2
		_, err = s.Query(ctx, releaseSome)
	}
	for _, row := range found {
		if row[0] == databaseOwner { // of a database that is newer than the survey
			_, freed := s.Query(ctx, releaseSome)
			err = errors.Join(err, freed, s.survey(ctx))
		}
		if bar := s.sight(row[0]); bar > 0 {
			err = errors.Join(err, s.evict(ctx, row[0], row[1], row[2] == "t", bar))
		}
	}
	if err == nil && len(own) > 0 {
		if err = s.tidy(ctx, own[0][0]); hasState(err, "55P03") { // an intruder may have waited for the start of the round
			urgent, failed = s.endIntruders(ctx, sharedIntruders)
			err = s.tidy(ctx, own[0][0])
		}
	}
	return urgent || scarce || len(found) > 0, errors.Join(failed, err)
}

// tidy does the work of a round that needs free locks. pid is the process of Query.
func (s *Sentry) tidy(ctx context.Context, pid string) error {
	if ended, err := s.Query(ctx, endLogins); err != nil {
		return err
	} else if len(ended) > 0 {
		s.Logger.Warn("ending logins that hold up the others", "logins", len(ended))
	}
	err := s.survey(ctx)
	if err == nil {
		_, err = s.endIntruders(ctx, otherIntruders)
	}
	if err == nil {
		err = s.reserve(ctx, pid)
	}
	if err != nil || s.RollBack == nil {
		return err
	}
	return s.endRevoked(ctx)
}

func (s *Sentry) survey(ctx context.Context) error {
	found, err := s.query(ctx, 2, survey)
	for _, row := range found {
		s.owners, s.maintainers = row[0], row[1]
	}
	return err
}

// reserve takes the spare locks, unless the process pid has them.
func (s *Sentry) reserve(ctx context.Context, pid string) (err error) {
	if pid != s.spareAt {
		if _, err = s.Query(ctx, takeSpare); err == nil {
			s.spareAt = pid
		}
	}
	return err
}

// endIntruders ends the sessions that a query finds, and reports whether there was one.
func (s *Sentry) endIntruders(ctx context.Context, sql string) (bool, error) {
	if s.owners == "" {
		return false, nil
	}
	found, err := s.query(ctx, 2, sql, s.maintainers)
	roles := make(map[string]bool)
	for _, row := range found {
		roles[row[1]], err = true, errors.Join(err, s.terminate(ctx, row[0]))
	}
	for role := range roles {
		s.Logger.Warn("ending a session that queues for a catalogue or a database without the right to change it", "role_oid", role)
		if bar := s.sight(role); bar > 0 {
			err = errors.Join(err, s.evict(ctx, role, "catalogues", false, bar))
		}
	}
	return len(found) > 0, err
}

func (s *Sentry) terminate(ctx context.Context, pid string) error {
	n, err := strconv.Atoi(pid)
	if err == nil && !s.Terminate(n) {
		_, err = s.Query(ctx, "SELECT pg_terminate_backend($1::int)", pid)
	}
	return err
}

// sight notes that a holder exhausts a table, and returns for how long it is barred, or 0.
func (s *Sentry) sight(holder string) (bar time.Duration) {
	if s.records == nil {
		s.records = make(map[string]record)
	}
	count := 1
	if last := s.records[holder]; time.Now().Before(last.expires) {
		count += last.sightings
	}
	if count >= sightings {
		bar = firstBar << min(count-sightings, 5)
	}
	s.records[holder] = record{count, time.Now().Add(bar + memory)}
	return bar
}

// evict frees what a holder has. Its sessions end first, because they could take the spare locks.
func (s *Sentry) evict(ctx context.Context, holder, table string, prepared bool, bar time.Duration) error {
	run := func(sql string) error { _, err := s.Query(ctx, sql); return err }
	own := s.spareAt
	s.spareAt = ""
	if err := errors.Join(s.end(ctx, holder), run(releaseSome)); err != nil {
		return err
	}
	roles, err := s.query(ctx, 3, rolesOf, holder)
	if exhausted(err) {
		s.Logger.Warn("ending all sessions, because one of them takes every lock that becomes free")
		if err = errors.Join(s.end(ctx, "0"), run(releaseAll)); err == nil {
			roles, err = s.query(ctx, 3, rolesOf, holder)
		}
	}
	for _, role := range roles {
		s.Logger.Warn("ending the sessions of a role that exhausts a table of the server", "role", role[1], "table", table)
		if role[2] != "t" { // somebody must be able to repair things
			s.Seats.bar(role[1], bar)
		}
		err = errors.Join(err, s.end(ctx, role[0]))
	}
	if err = errors.Join(err, run(releaseAll)); err != nil {
		return err
	} else if !prepared || s.RollBack == nil {
		return s.reserve(ctx, own) // before the next offender
	}
	return s.rollBack(ctx, "its role exhausts the server's "+table, preparedBy, holder, cmp.Or(s.owners, "{}"))
}

// end ends the sessions of a role, and gives them half a second to go.
func (s *Sentry) end(ctx context.Context, role string) error {
	for range 25 {
		left, err := s.query(ctx, 1, sessionsOf, role)
		for _, row := range left {
			err = errors.Join(err, s.terminate(ctx, row[0]))
		}
		if len(left) == 0 || wait.Sleep(ctx, 20*time.Millisecond) != nil {
			return err
		}
	}
	return nil
}

// endRevoked rolls back the prepared transactions that only revoked clients can have made.
func (s *Sentry) endRevoked(ctx context.Context) error {
	holders, err := s.query(ctx, 1, preparers, s.Prefix)
	for _, h := range holders {
		roles, err := s.query(ctx, 3, rolesOf, h...)
		some, all := false, true
		for _, role := range roles {
			if known, revoked := s.Client(role[1]); known {
				some, all = true, all && revoked
			}
		}
		if some && all {
			err = s.rollBack(ctx, "its client is revoked", preparedBy, h[0], s.owners)
		}
		if err != nil {
			return err
		}
	}
	return err
}

// ErrLockedOut means that only single-user mode can finish the prepared transactions of a database.
var ErrLockedOut = errors.New("a prepared transaction keeps a database closed, and cannot be finished from outside")

// Unblock ends the sessions and prepared transactions that keep the node out of a database. They may
// themselves wait for the transaction that the node must finish there, and the server sees no deadlock.
// The error may be ErrLockedOut.
func (s *Sentry) Unblock(ctx context.Context, database string) error {
	if found, _ := s.Query(ctx, Bolts+" AND NOT datallowconn"); len(found) > 0 { // the next query fails too
		return ErrLockedOut
	}
	ended, err := s.query(ctx, 2, endInWay, fmt.Sprintf("%x", database))
	for _, row := range ended {
		s.Logger.Warn("ending a session that keeps the node out of a database", "role", row[1], "database", database)
		err = errors.Join(err, s.terminate(ctx, row[0]))
	}
	return errors.Join(err, s.rollBack(ctx, "it keeps the node out of a database", preparedInWay))
}

func (s *Sentry) rollBack(ctx context.Context, reason, sql string, args ...string) error {
	found, err := s.query(ctx, 2, sql, append([]string{s.Prefix}, args...)...)
	for _, row := range found {
		if s.RollBack(row[0], row[1]) {
			s.Logger.Warn("rolling back a prepared transaction", "database", row[0], "gid", row[1], "reason", reason)
		}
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

func exhausted(err error) bool { return hasState(err, "53200") }

func hasState(err error, code string) bool {
	refusal, ok := errors.AsType[*pgconn.PgError](err)
	return ok && refusal.Code == code
}
