package postgres

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/postgres/process"
	"ledgerd/apps/postgres/wire"
)

// This file has the node's own connections to a server, and to the embedded database.

// address returns the server's TCP address.
func (s *server) address() string { return fmt.Sprint("127.0.0.1:", s.port) }

// dial connects to the server: to its socket, which asks for no password, or to its TCP port.
func (s *server) dial(ctx context.Context, trusted bool) (net.Conn, error) {
	if !trusted {
		return new(net.Dialer).DialContext(ctx, "tcp", s.address())
	}
	conn, err := new(net.Dialer).DialContext(ctx, "unix", socketFile(s.ownSockets(), s.port))
	if err == nil && s.uid >= 0 {
		if err = process.CheckListener(conn.(*net.UnixConn), s.uid); err != nil {
			conn.Close()
		}
	}
	return conn, err
}

// connect returns the node's connection to a database, or for database "" a replication connection.
func (s *server) connect(ctx context.Context, database string) (*pgconn.PgConn, error) {
	params := sessionParams(database)
	if s.major >= 17 {
		params["transaction_timeout"] = "0"
	}
	dial := func(ctx context.Context) (net.Conn, error) { return s.dial(ctx, true) }
	conn, err := ConnectAs(ctx, nodeRole, database, params, dial)
	if stateOf(err) == "0A000" { // MULE_INTERNAL has no conversion to UTF8
		params["client_encoding"] = "SQL_ASCII"
		return ConnectAs(ctx, nodeRole, database, params, dial)
	}
	return conn, err
}

// sessionParams override what the operator or the owner of a database has set for all sessions.
func sessionParams(database string) map[string]string {
	if database == "" {
		return map[string]string{"application_name": slot, "replication": "true", "wal_sender_timeout": "0"}
	}
	return map[string]string{
		"application_name": slot, "search_path": "pg_catalog", "role": "none", "statement_timeout": "0", "default_transaction_read_only": "off",
		"default_transaction_isolation": "read committed", "synchronous_commit": "on", "client_encoding": "UTF8", "standard_conforming_strings": "on",
		"local_preload_libraries": "", "session_preload_libraries": "", "idle_session_timeout": "0", "exit_on_error": "off", "jit": "off", "track_activities": "on",
		"log_statement": "none", "log_duration": "off", "log_min_duration_statement": "-1", "auto_explain.log_min_duration": "-1", "pgaudit.log": "none",
	}
}

// connect is server.connect through dial. For embeddedDatabase, dial must lead to the node.
func connect(ctx context.Context, database string, dial func(context.Context) (net.Conn, error)) (*pgconn.PgConn, error) {
	if database == embeddedDatabase {
		return ConnectAs(ctx, nodeRole, database, nil, dial)
	}
	return ConnectAs(ctx, nodeRole, database, sessionParams(database), dial)
}

// ConnectAs logs in as a role through dial, without a password. params are the session's settings.
func ConnectAs(ctx context.Context, role, database string, params map[string]string, dial func(context.Context) (net.Conn, error)) (*pgconn.PgConn, error) {
	// ParseConfig takes what is not given here from the variables PG… of the shell that started the node.
	config, err := pgconn.ParseConfig("host=/ port=5432 sslmode=disable sslrootcert='' sslnegotiation=postgres target_session_attrs=any user=" + nodeRole)
	if err != nil {
		return nil, err
	}
	config.User, config.Password, config.Database, config.RuntimeParams = role, "", database, params
	if role != nodeRole { // the role's triggers can raise messages of a gigabyte
		config.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend {
			f := pgproto3.NewFrontend(r, w)
			f.SetMaxBodyLen(maxPartsBytes)
			return f
		}
	}
	config.DialFunc = func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) }
	return pgconn.ConnectConfig(ctx, config)
}

// connectAny connects to a database that users have not dropped or locked. It prefers template1,
// unless the server may have clients whose CREATE DATABASE would wait for the session.
func (s *server) connectAny(ctx context.Context) (*pgconn.PgConn, error) {
	first, second := "template1", "postgres"
	if s.kept.Load() != nil {
		first, second = second, first
	}
	brief, cancel := context.WithTimeout(ctx, probeEvery)
	defer cancel()
	gone := func(err error) bool { return stateOf(err) == "3D000" || stateOf(err) == "55000" }
	conn, err := s.connect(brief, first)
	if gone(err) || err != nil && brief.Err() != nil {
		if conn, err = s.connect(ctx, second); gone(err) {
			return s.connect(ctx, first)
		}
	}
	return conn, err
}

// query runs a statement on a new connection, and returns its rows.
func (s *server) query(ctx context.Context, sql string) ([][]string, error) {
	conn, err := s.connectAny(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx)
	return rows(ctx, conn, sql)
}

// rows runs a statement, with texts as its arguments, and returns its rows.
func rows(ctx context.Context, conn *pgconn.PgConn, sql string, args ...string) (all [][]string, err error) {
	var result *pgconn.Result
	if len(args) > 0 {
		values := make([][]byte, len(args))
		for i, arg := range args {
			values[i] = append([]byte{}, arg...) // not NULL
		}
		result = conn.ExecParams(ctx, sql, values, nil, nil, nil).Read()
	} else if results, err := conn.Exec(ctx, sql).ReadAll(); err != nil || len(results) == 0 { // replication has only simple queries
		return nil, err
	} else {
		result = results[0]
	}
	for _, values := range result.Rows {
		row := make([]string, len(values))
		for i, v := range values {
			row[i] = string(v)
		}
		all = append(all, row)
	}
	return all, result.Err
}

// field returns a column of the first row, or "".
func field(rows [][]string, column int) string {
	if len(rows) == 0 || len(rows[0]) <= column {
		return ""
	}
	return rows[0][column]
}

// replicate runs a command of the replication protocol on a new connection, and returns its rows.
func (s *server) replicate(ctx context.Context, command string) ([][]string, error) {
	conn, err := s.connect(ctx, "")
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx)
	return rows(ctx, conn, command)
}

// stateOf returns the SQLSTATE of a server's error, or "".
func stateOf(err error) string {
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		return refusal.Code
	}
	return ""
}

// A pool has the node's connections for prepared transactions. It closes a connection after an idle
// second, because DROP DATABASE waits for all sessions.
type pool struct {
	slots  chan struct{} // has a token for each connection in the first second of its use
	shares sync.Map      // by database, a channel with a token for each connection in use
	shelf
}

// A shelf keeps idle connections for a time.
type shelf struct {
	mu   sync.Mutex
	idle []pooled // the oldest first
}

type pooled struct {
	key    any
	conn   *pgconn.PgConn
	expiry *time.Timer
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
	conn := p.take(func(one pooled) bool { return one.key == database })
	if conn == nil {
		p.makeRoom(ctx, cap(p.slots)-len(p.slots))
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
	p.put(ctx, database, conn, time.Second)
	return nil
}

// Administer implements Host. f may also end the transaction.
func (w *writer) Administer(ctx context.Context, database string, f func(*pgconn.PgConn) error) error {
	return w.commits.pool.use(ctx, w.server, database, func(conn *pgconn.PgConn) error {
		if _, err := rows(ctx, conn, "BEGIN; "+lockObjects+" IN ROW SHARE MODE"); err != nil {
			return err
		} else if found, err := rows(ctx, conn, hasOutbox); len(found) == 0 {
			return errors.Join(err, conn.Close(ctx)) // nobody needs it again
		} else if err := f(conn); err != nil || conn.TxStatus() == wire.Idle {
			return err
		}
		return conn.Exec(ctx, "COMMIT").Close()
	})
}

// put keeps a connection under a comparable key, and closes it after a time.
func (p *shelf) put(ctx context.Context, key any, conn *pgconn.PgConn, keep time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = append(p.idle, pooled{key, conn, time.AfterFunc(keep, func() {
		if p.take(func(one pooled) bool { return one.conn == conn }) != nil {
			_ = conn.Close(context.WithoutCancel(ctx)) // nothing depends on it
		}
	})})
}

// makeRoom closes the oldest connection if there are more than most.
func (p *shelf) makeRoom(ctx context.Context, most int) {
	if conn := p.take(func(one pooled) bool { return one == p.idle[0] && len(p.idle) > most }); conn != nil {
		_ = conn.Close(ctx) // nothing depends on it
	}
}

// take removes the newest idle connection that matches, and returns it or nil. matches runs under mu.
func (p *shelf) take(matches func(pooled) bool) *pgconn.PgConn {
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

// lookups are the queries that leave nothing in their session, which the next one of the client may use. To open a
// session costs thirty times as much.
var lookups = map[string]string{
	"key":     "SELECT value, revision FROM kv.current WHERE key = $1",
	"znode":   "SELECT data, mzxid FROM zookeeper.nodes WHERE path = $1",
	"account": "SELECT nonce FROM chain.accounts WHERE address = $1",
}

// lookupsLiteral returns lookups as a literal of SQL with a JSON object.
func lookupsLiteral() string {
	text, _ := json.Marshal(lookups) // never fails for texts
	return quoteText(string(text))
}

// At most maxReaders such sessions are idle, each for keepReader.
const maxReaders, keepReader = 32, time.Minute

// readEmbedded answers a question with Query or Lookup, in a session that may last as long as serving.
func (e *endpoint) readEmbedded(ctx, serving context.Context, embedded Embedded, client *access.Client, q question, yield func(any) error) (err error) {
	var conn *pgconn.PgConn
	query, keeps := cmp.Or(lookups[q.Lookup], q.Query), lookups[q.Lookup] != ""
	if keeps && client.Err() == nil {
		conn = e.readers.take(func(one pooled) bool { return one.key == client })
	}
	if conn != nil && read(ctx, conn, query, q.Args, yield) != nil { // the node may have ended the idle session
		_ = conn.Close(ctx) // the next attempt has the error
		conn = nil
	}
	if conn == nil {
		if conn, err = e.openReader(serving, embedded, client); err != nil {
			return err
		}
		err = read(ctx, conn, query, q.Args, yield)
	}
	if err != nil || !keeps {
		_ = conn.Close(ctx) // the result is known
		return err
	}
	e.readers.put(ctx, client, conn, keepReader)
	e.readers.makeRoom(ctx, maxReaders)
	return nil
}

// openReader returns a client's session of the embedded database, which ends with ctx or with the endpoint.
func (e *endpoint) openReader(ctx context.Context, embedded Embedded, client *access.Client) (*pgconn.PgConn, error) {
	near, far := net.Pipe()
	e.server.background.Go(func() {
		ctx, cancel := e.context(ctx)
		defer cancel()
		embedded.ServeForeign(ctx, far, client)
	})
	dialed := false // a cancel request would dial again; the end of the connection cancels too
	return connect(ctx, embeddedDatabase, func(context.Context) (net.Conn, error) {
		if dialed {
			return nil, net.ErrClosed
		}
		dialed = true
		return near, nil
	})
}

// read yields each row of a query as an object of texts.
func read(ctx context.Context, conn *pgconn.PgConn, query string, args [][]byte, yield func(any) error) (err error) {
	result := conn.ExecParams(ctx, query, args, nil, nil, nil)
	for err == nil && result.NextRow() {
		row := make(map[string]any)
		for i, column := range result.FieldDescriptions() {
			if row[column.Name] = nil; result.Values()[i] != nil {
				row[column.Name] = string(result.Values()[i])
			}
		}
		err = yield(row)
	}
	if err == nil {
		_, err = result.Close()
	}
	return err
}
