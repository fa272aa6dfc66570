package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/kit/port"
	"ledgerd/apps/sql/chain"
	"ledgerd/apps/sql/dialect"
	"ledgerd/apps/sql/functions"
)

// A session serves one client. One goroutine runs it; another one sends notifications.
type session struct {
	server  roleServer
	conn    *watchedConn
	role    *role
	ctx     context.Context
	end     context.CancelFunc
	id      uint32
	secret  [4]byte
	types   *pgtype.Map
	view    *chain.View
	db      *sqlite3.Conn
	runtime *functions.Runtime
	memory  memory

	state
	transaction
	initial    map[string]string // the settings after the login, which RESET restores
	told       map[string]string // the reported settings as the client knows them
	statements map[string]*statement
	portals    map[string]*portal
	made       int  // number of portals so far
	skipping   bool // until Sync, after an error
	listening  listening

	catalogue catalogueKey        // of known and named
	known     []relation          // the tables of the catalogue and of package chain
	named     map[string]relation // the same by "schema.table", and by "table" if that finds it

	// sending guards the backend. The goroutine of the notifications gets it between transactions.
	sending sync.Mutex
	backend *backend

	running atomic.Pointer[context.CancelFunc] // ends the running statement, if there is one
}

func newSession(ctx context.Context, end context.CancelFunc, s *Server, conn *watchedConn, backend *backend, role *role) *session {
	c := &session{
		server: s.forRole(role), conn: conn, role: role, ctx: ctx, end: end, types: pgtype.NewMap(), backend: backend,
		statements: make(map[string]*statement), portals: make(map[string]*portal), view: s.opts.Chain.View(),
	}
	c.view.GroupMemory = min(c.server.opts.MaxMemory/4, 16<<20)
	reservation := s.opts.Memory.Open(conn.Client(), conn)
	c.memory, backend.conn.reservation = memory{reservation: reservation, kept: reservation.Lasting()}, reservation
	backend.SetMaxBodyLen(maxMessage)
	return c
}

// maxMessage bounds a message of a client, in bytes.
const maxMessage = 16 << 20

// connect opens the session's SQLite, or opens it again after it has run out of memory.
func (c *session) connect() (err error) {
	if c.db, err = sqlite3.OpenContext(sqlite3.WithMaxMemory(c.ctx, c.server.opts.MaxMemory), ":memory:"); err != nil {
		return err
	}
	c.runtime, err = functions.Register(c.db, c.server.opts.MaxMemory, c.compute)
	c.memory.heap, c.runtime.Reserve = heapOf(c.db), c.memory.need
	return errors.Join(err, c.memory.need(0), c.registerCatalogue(c.db), c.view.SetUp(c.db), c.db.Exec("PRAGMA temp_store = memory"))
}

func (c *session) close() {
	c.closePortals(0)
	c.dropSnapshot()
	c.end()
	c.listening.done.Wait()
	c.memory.reservation.Close()
	c.memory.kept.Close()
	if c.db != nil {
		if err := c.db.Close(); err != nil {
			c.server.opts.Logger.Warn("cannot close a connection to the database", "err", err)
		}
	}
}

// run ends the login, and answers the client until it leaves.
func (c *session) run() error {
	c.sending.Lock()
	defer c.sending.Unlock()
	c.backend.Send(&pgproto3.AuthenticationOk{})
	c.backend.Send(&pgproto3.BackendKeyData{ProcessID: c.id, SecretKey: c.secret[:]})
	err := c.ready()
	for err == nil {
		var message pgproto3.FrontendMessage
		if message, err = c.receive(); err == nil {
			err = c.answer(message)
		}
		_, parsed := message.(*pgproto3.Parse)
		if err == nil && (parsed || c.backend.conn.reserved > 0 || len(c.portals) > 2 || c.memory.kept.Size() > 1<<20) {
			err = c.chargeKept() // other messages change little
		}
	}
	if errors.Is(err, port.ErrNoMemory) {
		return refuse(c.backend, err)
	}
	var timeout net.Error
	if errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) || errors.As(err, &timeout) {
		return nil
	}
	return err
}

// receive returns the next message of the client. Outside of a transaction, notifications can be
// sent meanwhile.
func (c *session) receive() (pgproto3.FrontendMessage, error) {
	if !c.block && c.now.IsZero() {
		c.sending.Unlock()
		defer c.sending.Lock()
	}
	return c.backend.Receive()
}

// answer handles one message. An error ends the session.
func (c *session) answer(message pgproto3.FrontendMessage) error {
	if _, leaves := message.(*pgproto3.Terminate); leaves {
		return io.EOF
	} else if _, syncs := message.(*pgproto3.Sync); c.skipping && !syncs {
		return nil
	}
	switch m := message.(type) {
	case *pgproto3.Query:
		if err := c.query(m.String); err != nil {
			c.fail(err)
		}
		c.several = false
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
	c.backend.Send(messageOf(c.explained(err)))
	c.failed = c.block
	if !c.block {
		c.endTransaction(false)
	}
}

// ready asks the client for the next statement.
func (c *session) ready() error {
	if err := c.returnHeap(); err != nil {
		return err
	}
	status := byte('I')
	if c.block {
		status = 'T'
	}
	if c.failed {
		status = 'E'
	}
	c.report()
	c.backend.Send(&pgproto3.ReadyForQuery{TxStatus: status})
	return c.backend.Flush()
}

// query performs the statements of a simple query. They are one transaction.
func (c *session) query(sql string) error {
	all, err := c.backend.conn.tokens(sql)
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
	c.several = len(statements) > 1
	for _, one := range statements {
		s, err := c.prepare(sql, one, nil)
		if err != nil {
			return err
		}
		if len(s.Params) > 0 {
			return errNoParameters
		}
		p := &portal{statement: s, simple: true}
		c.replacePortal("", p)
		if err := c.execute(p, 0); err != nil {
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

// guarded runs a part of a statement until a limit is reached or the client disconnects. SQLite's
// package panics when the memory is used up; guarded recovers, and opens a new connection.
func (c *session) guarded(run func(ctx context.Context) error) (err error) {
	defer c.conn.watch(c.end)()
	ctx, cancel := context.WithTimeout(c.ctx, c.timeout())
	defer cancel()
	c.running.Store(&cancel)
	interrupt := &charging{Context: ctx, memory: &c.memory}
	c.db.SetInterrupt(interrupt)
	defer func() {
		c.db.SetInterrupt(context.Background())
		c.memory.values = 0
		_ = c.memory.need(0) // if the heap has no room, the next statement fails, or ready returns it
		p := recover()
		if p == nil {
			return
		}
		err = errOutOfMemory
		if failure, ok := p.(error); !ok || !errors.Is(failure, sqlite3.NOMEM) && failure.Error() != "sqlite3: out of memory" {
			// The statement has only read, and its connection is replaced, so the node can go on.
			c.server.opts.Logger.Error("a statement has panicked", "panic", p, "stack", string(debug.Stack()))
			err = fmt.Errorf("panic: %v", p)
		}
		err = errors.Join(err, c.reconnect())
	}()
	err = run(ctx)
	if err == nil {
		return nil
	}
	return cmp.Or(interrupt.err, ctx.Err(), err) // SQLite only says that it was interrupted
}

// reconnect replaces a connection that has run out of memory.
func (c *session) reconnect() error {
	for _, p := range c.portals {
		p.lite, p.projection = nil, nil // they belong to the old connection
	}
	c.closePortals(0)
	return errors.Join(c.db.Close(), c.connect())
}

// timeout returns the time limit of a statement. Clients can only lower it.
func (c *session) timeout() time.Duration {
	limit := c.server.opts.Timeout
	if wanted := c.settings["statement_timeout"]; wanted != "0" {
		lower, _ := parseDuration(wanted) // checked by configure
		limit = min(limit, lower)
	}
	return limit
}
