// Package postgres keeps a hosted log in two tables of a PostgreSQL database. The address is
// HOST:PORT[,HOST:PORT…]/DATABASE, and the driver uses the first server that accepts writes.
//
// A put advances the sequence's row and inserts the frame in one statement. A commit can be visible
// before the synchronous standby has it: after a cancelled wait, or a restart. So a read that shows
// frames commits a write of its own, which waits for the standby. A deposed primary cannot do that.
package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ledgerd/consensus/engine"
	"ledgerd/consensus/hosted"
)

// paramAsync, if "allow", accepts standbys that may lack acknowledged frames.
const paramAsync = "async_standbys"

// Kind declares the engine "postgres".
func Kind() engine.Kind { return hosted.Kind(Driver()) }

// Driver returns the driver for PostgreSQL.
func Driver() hosted.Driver {
	return hosted.Driver{Name: "postgres", Host: "a PostgreSQL server", Params: []string{paramAsync}, Validate: validate, Dial: dial}
}

func validate(t hosted.Target) error {
	if value, set := t.Params[paramAsync]; set && value != "allow" {
		return fmt.Errorf("%s=%.32s: want allow", paramAsync, value)
	}
	return hosted.AddressForm(hosted.ServersPattern+`/[\w.-]+`, "HOST:PORT[,HOST:PORT…]/DATABASE")(t)
}

// Each lane has its own connection, so that a put waits for no read and no trim.
const (
	putLane = iota
	readLane
	trimLane
	lanes
)

type sequence struct {
	hosted.Target
	config  *pgx.ConnConfig       // of the one server that Dial chose
	started time.Time             // of that server
	lanes   [lanes]chan *pgx.Conn // hold the connection between calls; nil: not opened yet
	alive   context.Context       // ends with the first failure of a connection
	fail    context.CancelCauseFunc
}

func dial(ctx context.Context, t hosted.Target) (hosted.Sequence, error) {
	servers, database, _ := strings.Cut(t.Address, "/")
	return hosted.DialFirst(ctx, servers, func(ctx context.Context, server string) (hosted.Sequence, error) {
		return dialServer(ctx, t, server, database)
	})
}

func dialServer(ctx context.Context, t hosted.Target, server, database string) (*sequence, error) {
	// These settings and the fields below override the PG* variables and ~/.pgpass.
	host, port, _ := net.SplitHostPort(server)
	config, err := pgx.ParseConfig("host=" + host + " port=" + port + " user=- password=- sslmode=disable sslrootcert='' sslnegotiation=postgres " +
		"sslcertmode=allow connect_timeout=0 target_session_attrs=read-write channel_binding=prefer require_auth=''")
	if err != nil {
		return nil, err
	}
	s := &sequence{Target: t, config: config}
	s.alive, s.fail = context.WithCancelCause(context.Background())
	config.User, config.Password, config.Database = cmp.Or(t.User, "ledgerd"), t.Password, database
	config.RuntimeParams = map[string]string{"application_name": "ledgerd"}
	config.OnNotice = func(c *pgconn.PgConn, n *pgconn.Notice) {
		if n.SeverityUnlocalized == "WARNING" && c.IsBusy() { // such as a cancelled wait for the standby
			s.fail(fmt.Errorf("a commit may not be durable: %s", n.Message))
		}
	}
	if config.TLSConfig = t.TLS.Clone(); t.TLS != nil {
		config.TLSConfig.ServerName = cmp.Or(t.TLS.ServerName, host)
	}
	var conn *pgx.Conn
	if conn, s.started, err = s.connect(ctx); err != nil {
		return nil, err
	}
	for i := range s.lanes {
		s.lanes[i] = make(chan *pgx.Conn, 1)
		s.lanes[i] <- conn
		conn = nil
	}
	return s, nil
}

// connect opens a session, and returns the time at which the server started. It waits for the synchronous
// standbys, so that Dial passes over a deposed primary that still runs.
func (s *sequence) connect(ctx context.Context) (conn *pgx.Conn, started time.Time, err error) {
	if conn, err = pgx.ConnectConfig(ctx, s.config); err != nil {
		return nil, started, err
	}
	if err = conn.QueryRow(ctx, `SELECT pg_postmaster_start_time(), set_config('synchronous_commit', 'on', false),
		set_config('client_min_messages', 'warning', false), set_config('jit', 'off', false),
		set_config('default_transaction_isolation', 'read committed', false), `+barrier).Scan(&started, nil, nil, nil, nil, nil); err != nil {
		if _ = conn.Close(ctx); ctx.Err() != nil {
			err = fmt.Errorf("no answer to a commit; the server may wait for a synchronous standby: %w", err)
		} else if e, ok := errors.AsType[*pgconn.PgError](err); ok && e.Code == "0A000" {
			err = fmt.Errorf("the server only imitates PostgreSQL, as a node's database \"ledger\" does: %w", err)
		}
	}
	return conn, started, err
}

// query runs a statement on a lane, and scans its one row. Without a row, the sequence is lost.
func (s *sequence) query(ctx context.Context, lane int, sql string, args []any, into ...any) (err error) {
	if err := cmp.Or(ctx.Err(), context.Cause(s.alive)); err != nil {
		return err
	}
	call, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.alive, cancel)()
	var conn *pgx.Conn
	select {
	case conn = <-s.lanes[lane]:
		defer func() { s.lanes[lane] <- conn }()
	case <-call.Done():
		return cmp.Or(ctx.Err(), context.Cause(s.alive))
	}
	if conn == nil && s.alive.Err() == nil {
		var started time.Time
		if conn, started, err = s.connect(call); err == nil && !started.Equal(s.started) {
			s.fail(errors.New("the server has restarted, or another has taken its address"))
		}
	}
	if err = cmp.Or(err, s.alive.Err()); err == nil {
		err = conn.QueryRow(call, sql, args...).Scan(into...)
	}
	if err != nil && (conn == nil || conn.IsClosed()) {
		s.fail(fmt.Errorf("the connection has ended: %v", err))
		return cmp.Or(ctx.Err(), context.Cause(s.alive))
	}
	if e, ok := errors.AsType[*pgconn.PgError](err); errors.Is(err, pgx.ErrNoRows) || ok && e.Code == "42P01" { // no table
		err = fmt.Errorf("%w: there is no sequence %s", hosted.ErrLost, s.Name)
	}
	return cmp.Or(context.Cause(s.alive), err)
}

func (s *sequence) Check(ctx context.Context) error {
	var fsync, pages, recovery, synchronous, standbys bool
	var commit string
	// Only privileged roles see the state of a standby. A logical subscriber is no standby.
	err := s.query(ctx, putLane, `SELECT current_setting('fsync')::bool, current_setting('full_page_writes')::bool, pg_is_in_recovery(),
		(SELECT reset_val FROM pg_settings WHERE name = 'synchronous_commit'), count(*) > 0,
		current_setting('synchronous_standby_names') <> '' AND bool_and(sync_state = 'async') IS NOT TRUE
		FROM pg_stat_replication r WHERE state IS DISTINCT FROM 'backup'
		AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = r.pid AND slot_type = 'logical')`,
		nil, &fsync, &pages, &recovery, &commit, &standbys, &synchronous)
	switch {
	case err != nil:
		return err
	case recovery:
		return errors.New("the server is a standby")
	case !fsync:
		return errors.New("fsync=off: the server acknowledges writes before they are durable")
	case !pages:
		return errors.New("full_page_writes=off: a crash can damage acknowledged writes")
	case commit == "off", synchronous && (commit == "local" || commit == "remote_write"):
		return fmt.Errorf("synchronous_commit=%s: the server acknowledges writes before they are durable", commit)
	case standbys && !synchronous && s.Params[paramAsync] == "":
		return fmt.Errorf("no standby is synchronous, so a failover loses acknowledged writes; "+
			"set synchronous_standby_names, or accept that with --param %s=allow", paramAsync)
	}
	return nil
}

// schema needs no right to create tables if they exist. The lock orders concurrent creations.
const schema = `DO $$ BEGIN
	PERFORM pg_advisory_xact_lock(hashtext('ledgerd_frames'));
	IF NOT EXISTS (SELECT FROM pg_tables WHERE tablename = 'ledgerd_frames' AND schemaname = ANY (current_schemas(false))) THEN
		CREATE TABLE IF NOT EXISTS ledgerd_sequences (name text PRIMARY KEY,
			next bigint NOT NULL DEFAULT 0, first bigint NOT NULL DEFAULT 0, first_bytes bigint NOT NULL DEFAULT 0);
		CREATE TABLE ledgerd_frames (name text, position bigint, frame bytea NOT NULL, PRIMARY KEY (name, position));
		ALTER TABLE ledgerd_frames ALTER frame SET STORAGE EXTERNAL;
	END IF;
END $$`

func (s *sequence) Create(ctx context.Context) error {
	if err := s.query(ctx, putLane, schema, nil); !errors.Is(err, hosted.ErrLost) { // it has no row
		return err
	}
	return s.query(ctx, putLane, `WITH made AS (INSERT INTO ledgerd_sequences (name) VALUES ($1) ON CONFLICT DO NOTHING)
		SELECT `+barrier, []any{s.Name}, nil)
}

func (s *sequence) Now(ctx context.Context) (now time.Time, err error) {
	err = s.query(ctx, readLane, "SELECT clock_timestamp()", nil, &now)
	return now, err
}

func (s *sequence) Put(ctx context.Context, position uint64, frame []byte) error {
	var next uint64
	var follows, won bool
	err := s.query(ctx, putLane, `WITH last AS (SELECT $2::bigint = 0 OR EXISTS (SELECT FROM ledgerd_frames WHERE name = $1 AND position = $2 - 1) AS has),
		head AS (UPDATE ledgerd_sequences SET next = next + 1 WHERE name = $1 AND next = $2 AND (SELECT has FROM last) RETURNING name),
		put AS (INSERT INTO ledgerd_frames SELECT name, $2, $3 FROM head)
		SELECT next, has, EXISTS (SELECT FROM head) FROM ledgerd_sequences, last WHERE name = $1`, []any{s.Name, position, frame}, &next, &follows, &won)
	switch {
	case err != nil || won:
		return err
	case next <= position && !follows:
		return hosted.Missing(min(next, position-1))
	}
	return hosted.ErrTaken
}

// barrier makes the commit of a statement wait until the synchronous standbys have all that it read.
const barrier = `CASE WHEN current_setting('synchronous_standby_names') <> '' THEN pg_logical_emit_message(true, 'ledgerd', '') END`

func (s *sequence) Read(ctx context.Context, from uint64) (frames [][]byte, err error) {
	var b hosted.Bounds
	err = s.query(ctx, readLane, `SELECT first, next, ARRAY(
			SELECT substring(frame FOR $3) FROM (
				SELECT frame, position, row_number() OVER w AS n, sum(least(length(frame), $3)) OVER w AS bytes
				FROM ledgerd_frames WHERE name = $1 AND position >= $2 AND position < least(s.next, $2 + 1024)
				WINDOW w AS (ORDER BY position)) f
			WHERE position = $2 + n - 1 AND bytes <= 16 << 20 ORDER BY position),
		CASE WHEN next > $2 THEN `+barrier+` END FROM ledgerd_sequences s WHERE name = $1`,
		[]any{s.Name, from, hosted.MaxFrameBytes + 1}, &b.First.Position, &b.Next, &frames, nil)
	if err != nil || from < b.First.Position || len(frames) == 0 {
		return nil, cmp.Or(err, b.Absent(from))
	}
	return frames, nil
}

func (s *sequence) Bounds(ctx context.Context, _ uint64) (b hosted.Bounds, err error) {
	err = s.query(ctx, readLane, `SELECT first, first_bytes, next, `+barrier+` FROM ledgerd_sequences WHERE name = $1`,
		[]any{s.Name}, &b.First.Position, &b.First.Bytes, &b.Next, nil)
	return b, err
}

// Trim deletes in statements of their own, because puts wait while the sequence's row is locked.
func (s *sequence) Trim(ctx context.Context, to hosted.Cursor) error {
	var next uint64
	err := s.query(ctx, trimLane, `WITH head AS (UPDATE ledgerd_sequences SET first = $2, first_bytes = $3 WHERE name = $1 AND first < $2 AND $2 < next)
		SELECT next FROM ledgerd_sequences WHERE name = $1`, []any{s.Name, to.Position, to.Bytes}, &next)
	if err == nil && to.Position >= next {
		return hosted.Missing(to.Position)
	}
	for more := true; more && err == nil; {
		err = s.query(ctx, trimLane, `WITH gone AS (DELETE FROM ledgerd_frames WHERE name = $1 AND position = ANY (ARRAY(
			SELECT position FROM ledgerd_frames WHERE name = $1 AND position < $2 ORDER BY position LIMIT 256)) RETURNING 1)
			SELECT count(*) = 256 FROM gone`, []any{s.Name, to.Position}, &more)
	}
	return err
}

func (s *sequence) Close() error {
	s.fail(errors.New("the connection is closed"))
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	for _, lane := range s.lanes {
		if conn := <-lane; conn != nil {
			_ = conn.Close(ctx)
		}
		lane <- nil
	}
	return nil
}
