package server

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
	"ledgerd/apps/sql/chain"
	"ledgerd/apps/sql/dialect"
	"ledgerd/consensus/metric"
)

// Options of a server.
type Options struct {
	Chain *chain.Chain
	// Sync waits until this node has received every entry that any node has acknowledged.
	Sync func(context.Context) error
	// Changed returns a channel that is closed when the chain has a new block.
	Changed func() <-chan struct{}
	// WriteHint returns the hint for a client whose statement would write; nil: there is no hint.
	WriteHint func() string
	// Others returns the other databases of the port, or nil if the network has none.
	Others func() Databases

	Memory  *port.Memory // of the sessions' memory; nil: only MaxMemory limits each
	Version string       // of the program
	Logger  *slog.Logger

	TrustLocal bool `setting:"trust_local" doc:"Only for a network without the application access: everybody on this machine may connect, without a password."`

	// A client may have its own limits (CheckLimit).
	Timeout   time.Duration `setting:"timeout" range:"10ms..24h" doc:"Time of one statement. A client can lower it with statement_timeout."`
	MaxMemory int64         `setting:"max_memory,bytes" range:"8MiB..2GiB" doc:"Memory of one client's statements, with everything that they sort or keep for a while."`
	MaxRows   int64         `setting:"max_rows" range:"1..1000000000000" doc:"Rows of one result."`
}

// DefaultOptions returns the default limits.
func DefaultOptions() Options {
	return Options{Timeout: time.Minute, MaxMemory: 256 << 20, MaxRows: 10_000_000}
}

// A Server serves clients. Serve may be called once.
type Server struct {
	opts Options

	mu struct {
		sync.Mutex
		sessions map[uint32]*session // by process ID
		last     uint32
	}
}

// New returns a server.
func New(opts Options) *Server {
	opts.Logger = cmp.Or(opts.Logger, slog.New(slog.DiscardHandler))
	s := &Server{opts: opts}
	s.mu.sessions = make(map[uint32]*session)
	return s
}

// Serve serves the clients of a port until ctx ends, and returns after the last session has ended.
func (s *Server) Serve(ctx context.Context, ln port.Port) {
	own, others := ln.Requests("sql"), ln.Requests("postgres")
	ln.ServePlain(ctx, func(conn port.Conn) {
		offered, required := ln.TLS()
		s.handle(ctx, conn, entrance{gate: ln.Gate(), offersTLS: offered, requiresTLS: required, own: own, others: others})
	})
}

// An entrance says how a client has reached the server.
type entrance struct {
	gate                   *access.Gate
	offersTLS, requiresTLS bool
	relayed                bool // see ServeRelayed
	node, authenticated    string
	foreign, linearizable  bool             // see ServeForeign
	admitted               bool             // see Query and Connect
	own, others            *metric.Requests // by database; nil: another port or node counts the requests
}

// maxLoginMessage is the size in bytes of the largest message before the login.
const maxLoginMessage = 16 << 10

func (s *Server) handle(ctx context.Context, conn port.Conn, via entrance) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(ctx, func() { conn.Close() })() // an idle session waits for its client
	if err := s.open(ctx, cancel, conn, via); err != nil {
		s.opts.Logger.Debug("connection ended", "client", conn.RemoteAddr(), "err", err)
	}
}

// A directTLS is a port.Conn whose client may begin with TLS, as with libpq's sslnegotiation=direct.
type directTLS interface {
	ContinueTLS(read []byte, protocol string) (port.Conn, error)
}

// tlsHandshake is the first byte of TLS. No startup message is so long that it begins with it.
const tlsHandshake = 0x16

// open answers the first messages of a client, and then serves its session.
func (s *Server) open(ctx context.Context, cancel context.CancelFunc, conn port.Conn, via entrance) error {
	for {
		first := make([]byte, 1)
		n, err := io.ReadFull(conn, first) // receiveFirst fails too
		if direct, ok := conn.(directTLS); ok && err == nil && first[0] == tlsHandshake && via.offersTLS && conn.TLS() == nil {
			if conn, err = direct.ContinueTLS(first, "postgresql"); err != nil {
				return err
			}
			continue
		}
		message, err := receiveFirst(io.MultiReader(bytes.NewReader(first[:n]), conn))
		if err != nil {
			return refuse(newBackend(conn), dialect.Errorf(dialect.ProtocolViolation, "invalid startup packet: %v", err))
		}
		switch m := message.(type) {
		case *pgproto3.CancelRequest: // older clients send it without TLS
			if others := s.others(); !s.cancelStatement(m) && others != nil && !via.foreign {
				others.Cancel(ctx, m)
			}
			return nil
		case *pgproto3.StartupMessage:
			requests := via.others
			if cmp.Or(m.Parameters["database"], m.Parameters["user"]) == ownDatabase {
				requests = via.own
			}
			metered := newMeteredConn(conn, requests)
			defer metered.finish()
			return s.begin(ctx, cancel, &watchedConn{Conn: metered}, via, m)
		case *pgproto3.SSLRequest:
			if via.offersTLS && conn.TLS() == nil {
				if _, err := conn.Write([]byte("S")); err != nil {
					return err
				}
				if conn, err = conn.StartTLS(); err != nil {
					return err
				}
				continue
			}
		}
		if _, err := conn.Write([]byte("N")); err != nil { // this encryption is not available
			return err
		}
	}
}

// refuse ends a login: it sends and returns the error.
func refuse(backend *backend, err error) error {
	refusal := asError(err)
	refusal.Fatal = true
	backend.Send(messageOf(refusal))
	return errors.Join(err, backend.Flush())
}

// begin authenticates a client and runs the session, or forwards the client to another database.
func (s *Server) begin(ctx context.Context, cancel context.CancelFunc, conn *watchedConn, via entrance, first *pgproto3.StartupMessage) (err error) {
	backend, role, client, user := newBackend(conn), foreignRole, access.ClientOf(ctx), first.Parameters["user"]
	backend.SetMaxBodyLen(maxLoginMessage)
	switch database := cmp.Or(first.Parameters["database"], user); {
	case via.foreign:
		if via.linearizable {
			first.Parameters["ledger.read"] = "linearizable"
		}
	case via.admitted && database == ownDatabase:
		if role, err = newRole(client.Name(), client); err != nil {
			return refuse(backend, err)
		}
	case via.requiresTLS && conn.TLS() == nil:
		return refuse(backend, dialect.Errorf(dialect.InvalidAuthorization, "this server requires TLS; connect with sslmode=verify-full"))
	case database != ownDatabase || via.relayed:
		return s.forward(ctx, conn.Conn, backend, via, first, database)
	default:
		if client, err = s.authenticate(ctx, backend, conn, via, user); err == nil {
			role, err = newRole(user, client)
		}
		if err != nil {
			return refuse(backend, err)
		}
	}
	defer client.Watch(cancel)()
	c := newSession(access.WithClient(ctx, client), cancel, s, conn, backend, role)
	defer s.remove(c)
	defer c.close()
	if err = c.initSettings(first.Parameters); err == nil {
		err = c.connect()
	}
	if err == nil {
		err = s.add(c)
	}
	if err != nil {
		return refuse(backend, err)
	}
	return c.run()
}

func (s *Server) add(c *session) error {
	rand.Read(c.secret[:]) // never fails
	s.mu.Lock()
	defer s.mu.Unlock()
	if most := c.role.limits.connections; most > 0 && s.sessionsOf(c.role) >= most {
		return dialect.Errorf(dialect.TooManyConnections, "too many connections for role %q", c.role.name)
	}
	if c.conn.Hold() != nil {
		return dialect.Errorf(dialect.TooManyConnections, "sorry, too many clients already")
	}
	s.mu.last++
	c.id = s.mu.last
	s.mu.sessions[c.id] = c
	return nil
}

// sessionsOf counts the sessions of a role. The caller holds s.mu.
func (s *Server) sessionsOf(r *role) (n int64) {
	for _, c := range s.mu.sessions {
		if c.role.name == r.name {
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

// cancelStatement ends the running statement of a session, and reports whether the request has a
// session's key.
func (s *Server) cancelStatement(m *pgproto3.CancelRequest) bool {
	s.mu.Lock()
	c := s.mu.sessions[m.ProcessID]
	s.mu.Unlock()
	if c == nil || subtle.ConstantTimeCompare(c.secret[:], m.SecretKey) == 0 {
		return false
	}
	if cancel := c.running.Load(); cancel != nil {
		(*cancel)()
	}
	return true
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
