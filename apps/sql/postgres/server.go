package postgres

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"log/slog"
	"net"
	"runtime/debug"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/sql/chain"
	"ledgerd/apps/sql/dialect"
	"ledgerd/consensus"
)

// A Database has the tables that clients can change.
type Database interface {
	// Connect returns a connection. setUp prepares each underlying SQLite connection.
	Connect(ctx context.Context, setUp func(*sqlite3.Conn) error) (Connection, error)
}

// A Connection belongs to one client. Between Begin and Commit or Rollback, SQLite returns where
// the statements of the transaction run, and LSN the position of the log that it sees. Statements
// come from Prepare, which returns the first one in a text and the rest of the text.
type Connection interface {
	Begin(ctx context.Context, readOnly bool) error
	SQLite() *sqlite3.Conn
	Prepare(text string) (stmt *sqlite3.Stmt, rest string, err error)
	Commit(ctx context.Context) error
	Rollback()
	LSN() consensus.LSN
	Close() error
}

// Options of a server.
type Options struct {
	// Database returns the database, nil if the network has none. Clients can then only read.
	Database func() Database
	Chain    *chain.Chain
	// Sync waits until this node has applied everything that any node has acknowledged.
	Sync func(context.Context) error
	// Changed returns a channel that is closed when the chain has a new block.
	Changed func() <-chan struct{}

	Roles   []byte      // a file of roles (AddRole); nil: everybody on this machine may connect
	TLS     *tls.Config // nil: no TLS
	Version string      // of the program

	// A role may have its own Timeout, MaxMemory and MaxRows.
	MaxConnections int
	Timeout        time.Duration // of a statement
	MaxMemory      int64         // of a session, in bytes, with temporary tables and sorting
	MaxRows        int64         // of a result
	Logger         *slog.Logger
}

// A Server serves clients. Serve may be called once.
type Server struct {
	opts   Options
	roles  []role
	own    ownTables
	secret []byte // makes the salts of unknown roles

	mu struct {
		sync.Mutex
		sessions map[uint32]*session // by process ID
		last     uint32
	}
}

// New returns a server. The error is that of a damaged file of roles.
func New(opts Options) (*Server, error) {
	if opts.Logger == nil {
		opts.Logger = slog.New(slog.DiscardHandler)
	}
	s := &Server{opts: opts, secret: []byte(rand.Text())}
	s.mu.sessions = make(map[uint32]*session)
	if opts.Roles == nil {
		return s, nil
	}
	var err error
	s.roles, err = parseRoles(opts.Roles)
	return s, err
}

// Serve accepts connections until ctx ends, and returns after the last one is closed.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	ctx, cancel := context.WithCancel(ctx)
	var sessions sync.WaitGroup
	defer sessions.Wait()
	defer cancel()
	stop := context.AfterFunc(ctx, func() { l.Close() })
	defer stop()
	for {
		conn, err := l.Accept()
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}
			return err
		}
		sessions.Go(func() { s.handle(ctx, conn) })
	}
}

// Limits of a client that has not logged in yet.
const (
	startTime          = 30 * time.Second
	maxStrangerMessage = 16 << 10 // bytes
)

func (s *Server) handle(ctx context.Context, conn net.Conn) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })() // an idle session waits for its client
	defer func() {
		if p := recover(); p != nil {
			s.opts.Logger.Error("session failed", "client", conn.RemoteAddr(), "err", p, "stack", string(debug.Stack()))
		}
	}()
	_ = conn.SetDeadline(time.Now().Add(startTime))
	c, err := s.open(ctx, cancel, conn)
	if c == nil {
		if err != nil {
			s.opts.Logger.Debug("connection refused", "client", conn.RemoteAddr(), "err", err)
		}
		return
	}
	defer s.remove(c)
	defer c.close()
	_ = conn.SetDeadline(time.Time{})
	if err := c.run(); err != nil {
		s.opts.Logger.Debug("session ended", "client", conn.RemoteAddr(), "err", err)
	}
}

// open does what comes before the first statement. The session is nil if there is none.
func (s *Server) open(ctx context.Context, cancel context.CancelFunc, raw net.Conn) (*session, error) {
	watched := newWatchedConn(raw)
	var conn net.Conn = watched
	backend := newBackend(conn)
	for {
		message, err := backend.ReceiveStartupMessage()
		if err != nil {
			return nil, err
		}
		switch m := message.(type) {
		case *pgproto3.CancelRequest:
			s.cancelStatement(m)
			return nil, nil
		case *pgproto3.SSLRequest:
			if s.opts.TLS == nil {
				if _, err := conn.Write([]byte("N")); err != nil {
					return nil, err
				}
				continue
			}
			if _, err := conn.Write([]byte("S")); err != nil {
				return nil, err
			}
			conn = tls.Server(watched, s.opts.TLS)
			backend = newBackend(conn)
		case *pgproto3.GSSEncRequest:
			if _, err := conn.Write([]byte("N")); err != nil {
				return nil, err
			}
		case *pgproto3.StartupMessage:
			return s.begin(ctx, cancel, watched, backend, m.Parameters)
		default:
			return nil, errors.New("unexpected first message")
		}
	}
}

// begin authenticates a client and opens its session.
func (s *Server) begin(ctx context.Context, cancel context.CancelFunc, conn *watchedConn, backend *backend, parameters map[string]string) (*session, error) {
	backend.SetMaxBodyLen(maxStrangerMessage)
	role, err := s.authenticate(backend, conn.RemoteAddr(), parameters["user"])
	var c *session
	if err == nil {
		c, err = newSession(ctx, s, conn, backend, role, parameters)
	}
	if err == nil {
		c.end = cancel
		err = s.add(c)
	}
	if err != nil {
		refusal := asError(err)
		refusal.Fatal = true
		backend.Send(messageOf(refusal))
		err = errors.Join(err, backend.Flush())
		if c != nil {
			c.close() // which may end the connection
		}
		return nil, err
	}
	c.greet()
	return c, nil
}

func (s *Server) add(c *session) error {
	var secret [4]byte
	if _, err := rand.Read(secret[:]); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.mu.sessions) >= s.opts.MaxConnections {
		return dialect.Errorf(dialect.TooManyConnections, "sorry, too many clients already")
	}
	if most := c.role.limits.connections; most > 0 && s.sessionsOf(c.role) >= most {
		return dialect.Errorf(dialect.TooManyConnections, "too many connections for role %q", c.role.name)
	}
	s.mu.last++
	c.id, c.secret = s.mu.last, binary.BigEndian.Uint32(secret[:])
	s.mu.sessions[c.id] = c
	return nil
}

// sessionsOf counts the sessions of a role. The caller holds s.mu.
func (s *Server) sessionsOf(r *role) (n int64) {
	for _, c := range s.mu.sessions {
		if c.role == r {
			n++
		}
	}
	return n
}

func (s *Server) remove(c *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.mu.sessions, c.id)
}

// cancelStatement ends the running statement of another connection, if the request has its secret.
func (s *Server) cancelStatement(m *pgproto3.CancelRequest) {
	s.mu.Lock()
	c := s.mu.sessions[m.ProcessID]
	s.mu.Unlock()
	if c != nil && c.secret == binary.BigEndian.Uint32(m.SecretKey) {
		c.cancelRunning()
	}
}

// messageOf returns an error in the form of the protocol.
func messageOf(e *dialect.Error) *pgproto3.ErrorResponse {
	m := &pgproto3.ErrorResponse{
		Severity: "ERROR", SeverityUnlocalized: "ERROR", Code: e.Code, Message: e.Message, Hint: e.Hint, Position: int32(e.Position),
	}
	if e.Fatal {
		m.Severity, m.SeverityUnlocalized = "FATAL", "FATAL"
	}
	return m
}
