package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/sql/chain"
	"ledgerd/apps/sql/dialect"
	"ledgerd/apps/sql/functions"
	"ledgerd/consensus/wait"
)

// A session serves one client. One goroutine runs it; another one sends notifications.
type session struct {
	server roleServer
	conn   *watchedConn
	role   *role
	ctx    context.Context
	end    context.CancelFunc
	id     uint32
	secret uint32
	types  *pgtype.Map
	view   *chain.View
	db     *sqlite3.Conn

	settings   map[string]string
	statements map[string]*statement
	portals    map[string]*portal
	cursors    map[string]*cursor
	declared   int // number of cursors so far

	block     bool      // between BEGIN and COMMIT
	failed    bool      // the block can only be rolled back
	readOnly  bool      // the block may not change tables
	begun     bool      // the connection has a transaction
	pinned    bool      // the transaction has chosen its block
	now       time.Time // of the transaction
	executed  bool      // a statement of the transaction has run
	skipping  bool      // until Sync, after an error
	listening listening
	known     []relation                     // the tables of the chain and of the catalogue
	version   uint64                         // of the tables of the chain in known
	columns   map[string][]dialect.Attribute // of both, by the names of the tables
	indexed   uint64                         // of the tables of the chain in columns
	shapes    map[string]bool                // the table functions that db has; see shapes.go

	ignoredZone string // the time zone that the client sent when it connected, unless UTC

	// sending guards the backend while the client waits for a statement. The goroutine of the
	// notifications may use it otherwise.
	sending sync.Mutex
	backend *backend

	running struct {
		sync.Mutex
		cancel context.CancelFunc // of the running statement; nil: there is none
	}
}

func newSession(ctx context.Context, s *Server, conn *watchedConn, backend *backend, role *role, parameters map[string]string) (*session, error) {
	c := &session{
		server: s.forRole(role), conn: conn, role: role, ctx: ctx, end: func() {}, types: newTypes(), backend: backend, now: time.Now(),
		settings: defaultSettings(s, role), statements: make(map[string]*statement), portals: make(map[string]*portal), cursors: make(map[string]*cursor),
	}
	c.listening.channels = make(map[string]bool)
	for key, value := range parameters {
		if _, known := c.settings[canonical(key)]; !known {
			continue // such as user and database
		}
		if canonical(key) == "timezone" && !isUTC(value) {
			c.ignoredZone = value // JDBC always sends the zone of its machine
			continue
		}
		if err := c.configure(key, value); err != nil {
			return nil, err
		}
	}
	if err := c.options(parameters["options"]); err != nil {
		return nil, err
	}
	c.view = s.opts.Chain.View()
	c.view.GroupMemory = min(c.server.opts.MaxMemory/4, 16<<20)
	backend.SetMaxBodyLen(maxMessage)
	return c, c.connect()
}

// maxMessage bounds a message of a client, in bytes.
const maxMessage = 16 << 20

// connect opens the session's SQLite, or opens it again after it has run out of memory.
func (c *session) connect() (err error) {
	c.shapes = make(map[string]bool)
	if c.db, err = sqlite3.OpenContext(sqlite3.WithMaxMemory(c.ctx, c.server.opts.MaxMemory), ":memory:"); err != nil {
		return err
	}
	db := c.db
	return errors.Join(
		functions.Register(db), functions.SetClock(db, func() time.Time { return c.now }),
		c.registerCatalogue(db), c.registerArrays(db), c.view.SetUp(db),
		db.CreateWindowFunction("gather_rows", -1, sqlite3.INNOCUOUS, func() sqlite3.AggregateFunction { return &gatherer{most: int(c.server.opts.MaxMemory)} }),
		db.Exec("PRAGMA temp_store = memory"), db.Exec("PRAGMA case_sensitive_like = on"))
}

func (c *session) close() {
	c.endTransaction(false)
	c.end()
	c.listening.done.Wait()
	if c.db != nil {
		if err := c.db.Close(); err != nil {
			c.server.opts.Logger.Warn("cannot close a connection to the database", "err", err)
		}
	}
}

// reported are the settings that a client learns at once.
var reported = []string{
	"application_name", "client_encoding", "DateStyle", "integer_datetimes", "IntervalStyle", "is_superuser", "server_encoding", "server_version",
	"session_authorization", "standard_conforming_strings", "TimeZone",
}

func (c *session) greet() {
	c.backend.Send(&pgproto3.AuthenticationOk{})
	for _, key := range reported {
		c.backend.Send(&pgproto3.ParameterStatus{Name: key, Value: c.settings[canonical(key)]})
	}
	if c.ignoredZone != "" {
		c.warn("01000", fmt.Sprintf("time zone %q is not supported; this session uses UTC", c.ignoredZone))
	}
	var secret [4]byte
	for i := range secret {
		secret[i] = byte(c.secret >> (8 * (3 - i)))
	}
	c.backend.Send(&pgproto3.BackendKeyData{ProcessID: c.id, SecretKey: secret[:]})
}

// run answers the client until it leaves.
func (c *session) run() error {
	c.sending.Lock()
	defer c.sending.Unlock()
	err := c.ready()
	for err == nil {
		var message pgproto3.FrontendMessage
		if message, err = c.receive(); err == nil {
			err = c.answer(message)
		}
	}
	var timeout net.Error
	if errors.Is(err, errTerminated) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) || errors.As(err, &timeout) {
		return nil
	}
	return err
}

// receive returns the next message of the client. Notifications can be sent meanwhile.
func (c *session) receive() (pgproto3.FrontendMessage, error) {
	c.sending.Unlock()
	defer c.sending.Lock()
	return c.backend.Receive()
}

var errTerminated = errors.New("the client has left")

// answer handles one message. An error ends the session.
func (c *session) answer(message pgproto3.FrontendMessage) error {
	if c.skipping {
		if _, sync := message.(*pgproto3.Sync); !sync {
			if _, leaves := message.(*pgproto3.Terminate); !leaves {
				return nil
			}
		}
	}
	switch m := message.(type) {
	case *pgproto3.Terminate:
		return errTerminated
	case *pgproto3.Query:
		if err := c.query(m.String); err != nil {
			c.fail(err)
		}
		c.endImplicit()
		return c.ready()
	case *pgproto3.Sync:
		c.skipping = false
		c.endImplicit()
		return c.ready()
	case *pgproto3.Flush:
		return c.backend.Flush()
	case *pgproto3.CopyData, *pgproto3.CopyDone, *pgproto3.CopyFail:
		return nil // the copy has failed before
	}
	if err := c.extended(message); err != nil {
		c.fail(err)
		c.skipping = true
		return c.backend.Flush()
	}
	return nil
}

// fail sends an error. A block can then only be rolled back.
func (c *session) fail(err error) {
	c.backend.Send(messageOf(asError(err)))
	c.failed = c.block
	if !c.block {
		c.endTransaction(false)
	}
}

// ready tells the client that it may send the next statement.
func (c *session) ready() error {
	status := byte('I')
	if c.block {
		status = 'T'
	}
	if c.failed {
		status = 'E'
	}
	c.backend.Send(&pgproto3.ReadyForQuery{TxStatus: status})
	return c.backend.Flush()
}

// query performs the statements of a simple query. They are one transaction.
func (c *session) query(sql string) error {
	all, err := dialect.Tokens(sql)
	if err != nil {
		return err
	}
	var statements [][]dialect.Token
	for len(all) > 0 {
		var one []dialect.Token
		if one, all = firstStatement(all); len(one) > 1 {
			statements = append(statements, one)
		}
	}
	if len(statements) == 0 {
		c.backend.Send(&pgproto3.EmptyQueryResponse{})
	}
	for _, one := range statements {
		s, err := c.prepare(sql, one, nil)
		if err != nil {
			return err
		}
		if old := c.portals[""]; old != nil {
			old.close()
		}
		c.portals[""] = &portal{statement: s, simple: true}
		if err := c.execute(c.portals[""], 0); err != nil {
			return err
		}
	}
	return nil
}

// firstStatement splits tokens after the first semicolon. The statement has an end of its own.
func firstStatement(all []dialect.Token) (first, rest []dialect.Token) {
	i := slices.IndexFunc(all, func(t dialect.Token) bool { return t.Is(";") })
	if i < 0 {
		return all, nil
	}
	return append(all[:i:i], dialect.Token{Kind: dialect.End, At: all[i].At}), all[i+1:]
}

// begin starts a transaction if the connection has none.
func (c *session) begin(ctx context.Context) error {
	if c.begun {
		return nil
	}
	if c.settings["ledger.read"] == "linearizable" {
		if err := c.server.opts.Sync(ctx); err != nil {
			return err
		}
	}
	c.begun, c.pinned, c.executed, c.now = true, false, false, time.Now()
	return nil
}

// pin chooses the block that the transaction sees, and opens the tables of other applications that
// the statement uses.
func (c *session) pin(ctx context.Context, s *statement) error {
	if !c.pinned {
		c.pinned = true
		if number, err := strconv.ParseUint(c.settings["ledger.at"], 10, 64); err == nil {
			c.view.PinBlock(ctx, number)
		} else {
			c.view.PinNewest(ctx)
		}
	}
	return c.view.ReadApplications(ctx, s.names)
}

// endImplicit ends the transaction of statements outside of a block.
func (c *session) endImplicit() {
	if !c.block {
		c.endTransaction(true)
	}
}

func (c *session) endTransaction(commits bool) {
	c.closePortals()
	c.view.Release()
	c.begun = false
	c.endCursors(commits)
}

// complete sends the tag that ends a statement.
func (c *session) complete(tag string) {
	c.backend.Send(&pgproto3.CommandComplete{CommandTag: []byte(tag)})
}

// restart begins the transaction again, before anybody has seen anything of it.
func (c *session) restart(ctx context.Context) error {
	for _, p := range c.portals {
		p.close()
	}
	c.view.Release()
	c.begun = false
	return wait.Sleep(ctx, restartPause)
}

// restartPause lets this node apply more of the log.
const restartPause = time.Millisecond

func (c *session) closePortals() {
	for name, p := range c.portals {
		p.close()
		delete(c.portals, name)
	}
}

// guarded is bounded, and also ends when the client disconnects. run must not receive messages.
func (c *session) guarded(run func(ctx context.Context) error) error {
	defer c.conn.watchLater(func() { c.end() })()
	return c.bounded(run)
}

// bounded runs a part of a statement with its limits. It recovers from the panic with which
// SQLite's package reports that the memory is used up, and opens a new connection.
func (c *session) bounded(run func(ctx context.Context) error) (err error) {
	ctx, cancel := context.WithTimeout(c.ctx, c.timeout())
	defer cancel()
	c.setRunning(cancel)
	defer c.setRunning(nil)
	c.view.Continue(ctx)
	c.db.SetInterrupt(ctx)
	defer func() {
		c.db.SetInterrupt(context.Background())
		p := recover()
		if p == nil {
			return
		}
		failure, ok := p.(error)
		if !ok || !errors.Is(failure, sqlite3.NOMEM) && failure.Error() != "sqlite3: out of memory" {
			panic(p)
		}
		err = errors.Join(c.outOfMemory(), c.reconnect())
	}()
	err = run(ctx)
	if err == nil || ctx.Err() == nil {
		return err
	}
	return ctx.Err() // SQLite only says that it was interrupted
}

func (c *session) outOfMemory() error {
	hint := fmt.Sprintf("A session may use %d MiB (%s).", c.server.opts.MaxMemory>>20, c.role.setting("max_memory", c.role.limits.memory))
	return &dialect.Error{Code: dialect.OutOfMemory, Message: "out of memory", Hint: hint}
}

// reconnect replaces a connection that has run out of memory.
func (c *session) reconnect() error {
	clear(c.portals) // their statements belong to the old connection
	clear(c.cursors)
	c.view.Release()
	c.begun = false
	return errors.Join(c.db.Close(), c.connect())
}

func (c *session) setRunning(cancel context.CancelFunc) {
	c.running.Lock()
	defer c.running.Unlock()
	c.running.cancel = cancel
}

func (c *session) cancelRunning() {
	c.running.Lock()
	defer c.running.Unlock()
	if c.running.cancel != nil {
		c.running.cancel()
	}
}

// timeout returns the time limit of a statement. Clients can only lower it.
func (c *session) timeout() time.Duration {
	limit := c.server.opts.Timeout
	if wanted, err := parseDuration(c.settings["statement_timeout"]); err == nil && wanted > 0 {
		limit = min(limit, wanted)
	}
	return limit
}
