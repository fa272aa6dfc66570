package postgres

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
	"ledgerd/apps/postgres/replication"
	"ledgerd/apps/postgres/wire"
	"ledgerd/consensus/wait"
)

// embeddedDatabase is the name of the database that the node serves by itself.
const embeddedDatabase = "ledger"

// A login says who checks the identity of a client. A node that may not write must use byWriter,
// unless it vouchesForOwn.
type login int

const (
	byWriter      login = iota // its node in a network with clients, otherwise PostgreSQL by the role's password
	authenticated              // this node has checked that the client is that role
	local                      // the client is trusted, but a role with a password must still give it
)

// How long a new client waits for a writer. The port closes a connection without a login after ten
// seconds.
const (
	loginTimeout = 9 * time.Second
	patience     = 30 * time.Second
)

// standbyOption chooses the node's own standby, in the startup parameter "options".
var standbyOption = regexp.MustCompile(`(?:-c\s*|--)ledger\.standby=(\S*)`)

// wantsStandby returns the choice in a client's startup parameters.
func wantsStandby(params map[string]string) (standby, valid bool) {
	if m := standbyOption.FindStringSubmatch(params["options"]); m != nil {
		return parseBool(m[1])
	}
	return parseBool(params["ledger.standby"])
}

// staysHere reports whether postgres.direct keeps a session on this node's server. libpq does not send
// target_session_attrs, but tries its hosts until it finds a server of the right kind.
func (a *App) staysHere(params map[string]string) bool {
	return a.settings.Direct && params["ledger.standby"] == "" && !standbyOption.MatchString(params["options"]) && params["replication"] != "database"
}

func logical(settings []string) bool {
	return strings.EqualFold(settingOf(settings, "wal_level"), "logical")
}

// TrustsLogin reports whether the server of a session trusts this node to authenticate the client.
func (a *App) TrustsLogin(startup *pgproto3.StartupMessage) bool {
	standby, _ := wantsStandby(startup.Parameters)
	standby = standby || a.staysHere(startup.Parameters)
	return a.mayWrite() || a.env.Copy || standby && a.enforced() || a.vouchesForOwn(a.env.NodeKey)
}

// Forward serves a client that has sent its first message, until either side ends the session. It
// passes the bytes to the writer, or to this node's standby. Errors go to the client. who is nil
// unless this node TrustsLogin, and anonymous for a local client of an open network.
func (a *App) Forward(ctx context.Context, client port.Conn, startup *pgproto3.StartupMessage, who *access.Client) {
	params := startup.Parameters
	r, denied := a.sessionRequest(params, who)
	standby, valid := wantsStandby(params)
	standby = standby || r.level == access.Read || a.env.Copy
	if standby {
		params["default_transaction_read_only"] = "on" // this node's server may be the writer
	}
	standby = standby || a.staysHere(params)
	timeout := loginTimeout
	physical, plain := parseBool(params["replication"])
	switch {
	case denied != nil:
		refuse(client, "42501", denied.Error())
		return
	case !valid:
		refuse(client, "22023", "ledger.standby must be on or off")
		return
	case r.User == nodeRole:
		refuse(client, "28000", "the role "+nodeRole+" is for the node itself; log in as postgres")
		return
	case !plain && !logical(a.serverSettings()): // replication=database can stream WAL too
		refuse(client, "0A000", "logical replication needs wal_level=logical in postgres.settings, and physical replication is not supported")
		return
	case !plain && standby:
		refuse(client, "0A000", "only the writer has replication slots; connect without ledger.standby, and with the right postgres:admin")
		return
	case !plain && strings.EqualFold(params["application_name"], slot): // the server would take it for its synchronous standby
		refuse(client, "42939", "the name "+slot+" is for the node itself; choose another application_name, or another name for the subscription")
		return
	case physical:
		refuse(client, "0A000", "physical replication is not supported; add a node to the network, or use `ledgerd snapshot`")
		return
	case who == nil && !standby && a.lostLogin(client):
		refuse(client, errFormerWriter.code, errFormerWriter.text)
		return
	case who != nil && client.Hold() != nil:
		refuse(client, "53300", tooMany)
		return
	case who != nil:
		timeout = patience
	}
	l, err := a.awaitLink(ctx, r, standby, timeout)
	if final, ok := errors.AsType[*refusal](err); ok {
		refuse(client, final.code, final.text)
		return
	} else if err != nil {
		code := "57P03"
		if errors.Is(err, errNotInstalled) {
			code = "0A000"
		}
		refuse(client, code, fmt.Sprintf("database %q is not available: %v", r.Database, err))
		return
	}
	l.login = client
	l.fresh = a.freshness(l, params)
	l.startup, _ = startup.Encode(nil) // it has just been decoded
	if r.client != nil {
		client = &loggedIn{Conn: client}
	}
	l.relay(ctx, client)
}

// A loggedIn connection ends before it passes on a password. A lying server could ask for one at any time,
// and drivers would answer with the secret that opens all ports of this node.
type loggedIn struct {
	port.Conn
	header []byte // the part of the next message's type and length that has arrived
	left   int64  // bytes of the current message's body
}

var errPassword = errors.New("the server has asked a client that is logged in for its password")

func (c *loggedIn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	for rest := p[:n]; len(rest) > 0; {
		if c.left > 0 {
			body := min(c.left, int64(len(rest)))
			c.left, rest = c.left-body, rest[body:]
			continue
		}
		if c.header, rest = append(c.header, rest[0]), rest[1:]; c.header[0] == 'p' {
			return 0, errPassword
		} else if len(c.header) == headerBytes {
			c.left, c.header = int64(binary.BigEndian.Uint32(c.header[1:]))-4, c.header[:0]
		}
	}
	return n, err
}

// errFormerWriter has the code after which libpq tries its next host.
var errFormerWriter = &refusal{"57P03", "this node can no longer log clients in for the writer; connect to a member"}

// lostLogin reports whether this node is a former member that may have admitted the client without a
// password. The writer would ask for one, and no library tries another host after a failed login.
func (a *App) lostLogin(client port.Conn) bool {
	certified := client.TLS() != nil && len(client.TLS().PeerCertificates) > 0
	return (certified || !a.enforced()) && apps.FormerMember(a.env.Segments(), a.env.NodeKey)
}

const tooMany = "sorry, too many clients already"

func parseBool(text string) (value, valid bool) {
	text = strings.ToLower(text)
	value = slices.Contains([]string{"on", "true", "yes", "1"}, text)
	return value, value || slices.Contains([]string{"", "off", "false", "no", "0"}, text)
}

func refuse(client io.Writer, code, text string) {
	message, _ := (&pgproto3.ErrorResponse{Severity: "FATAL", SeverityUnlocalized: "FATAL", Code: code, Message: text}).Encode(nil)
	_, _ = client.Write(message) // the session ends anyway
}

// Cancel passes a cancel request to the writer and to this node's standby. A server ignores it unless
// it has a session with that key.
func (a *App) Cancel(ctx context.Context, m *pgproto3.CancelRequest) {
	ctx, cancel := context.WithTimeout(ctx, hangTimeout)
	defer cancel()
	message, _ := m.Encode(nil)
	e := a.endpoint.Load()
	for _, standby := range []bool{true, false} {
		if standby && (e == nil || e.writer != nil) {
			continue
		}
		if l, err := a.link(ctx, request{Kind: askSession}, standby); err == nil {
			stop := context.AfterFunc(ctx, func() { l.Close() })
			_, _ = l.Write(message)
			_, _ = io.Copy(io.Discard, l) // the server closes when it has acted, and the client waits for that
			stop()
			l.Close()
		}
	}
}

// awaitLink is link, but waits while a server starts or takes over.
func (a *App) awaitLink(ctx context.Context, r request, standby bool, timeout time.Duration) (link, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	a.wanted.Store(true)
	for first := true; ; first = false {
		l, err := a.link(ctx, r, standby)
		if err == nil || errors.As(err, new(*refusal)) {
			return l, err
		}
		if first && (standby || a.alone()) { // only this node's server can answer
			if err := a.Usable(ctx); err != nil {
				return link{}, err
			}
		}
		if wait.Sleep(ctx, poll/2) != nil {
			if a.Trouble() != nil {
				err = fmt.Errorf("%w; this node's server does not run, and the node's log has the reason", err)
			}
			return link{}, err
		}
	}
}

// LogIn implements Host. The session takes the path of one that another node has passed on.
func (w *writer) LogIn(ctx context.Context, database, role string, client *access.Client) (*pgconn.PgConn, error) {
	embedded, _ := w.embedded() // it has the caller
	params := map[string]string{"application_name": "ledgerd index", "client_encoding": "UTF8", "role": "none", "ledger.standby": "off"}
	return ConnectAs(ctx, role, database, params, func(ctx context.Context) (net.Conn, error) {
		node, _ := client.Relay()
		serve, release := func(ctx context.Context, conn net.Conn) {
			embedded.ServeRelayed(ctx, conn, node, client.Credential().ID())
		}, func() {}
		if client == nil {
			if role == nodeRole || w.enforced() {
				return nil, access.ErrLogin
			}
			l, err := w.awaitLink(ctx, request{Kind: askSession, Login: authenticated, Database: database, User: role}, false, patience)
			if err != nil {
				return nil, err
			}
			serve, release = l.relay, func() { l.Close() }
		}
		near, far := net.Pipe()
		if !w.commits.spawn(func(ctx context.Context) { serve(ctx, far) }) {
			release()
			return nil, errDeposed
		}
		return near, nil
	})
}

// link connects to the writer, or to this node's server.
func (a *App) link(ctx context.Context, r request, standby bool) (link, error) {
	now, ended := a.term()
	if e := a.endpoint.Load(); e != nil && (standby || e.writer != nil) {
		if r.Login != authenticated && r.User != "" && a.enforced() { // this node has become the writer since
			return link{}, errNotWriter
		} else if e.writer == nil && position(e.feed.replayed.Load()) < e.feed.shownAt {
			return link{}, errors.New("this node's standby has just started, and still replays older WAL")
		}
		return e.open(ctx, r)
	} else if standby {
		return link{}, errors.New("this node's standby does not run")
	} else if r.Login != byWriter && !a.mayWrite() && !a.vouchesForOwn(a.env.NodeKey) { // since the login
		return link{}, errFormerWriter
	}
	ctx, cancel := wait.Until(ctx, ended)
	defer cancel()
	r.Echoes = true
	conn, err := a.call(ctx, now, r)
	return link{Conn: conn, ended: ended}, err
}

// An endpoint is this node's server while it admits clients.
type endpoint struct {
	server  *server
	feed    *feed
	writer  *writer // nil: the server is a standby
	closed  chan struct{}
	clients sync.Map                // the *access.Client of each named session, by the id of its server process
	readers shelf                   // sessions of the embedded database for lookups, by *access.Client
	tallies sync.Map                // a tallied for each *access.Client with a quota of its own
	shown   atomic.Pointer[pending] // a standby has replayed the end of this transaction, and of all earlier ones

	catalogue struct {
		sync.Mutex
		conn *pgconn.PgConn // for lookups without a keptSession; closed soon after its use, so that its database can be dropped
		idle *time.Timer
	}
}

// admit opens the server to clients, until closeClients is called.
func (t *attempt) admit(w *writer) (closeClients func()) {
	e := &endpoint{server: t.server, feed: t.feed, writer: w, closed: make(chan struct{})}
	e.catalogue.idle = time.AfterFunc(time.Second, e.closeCatalogue)
	t.endpoint.Store(e)
	return sync.OnceFunc(func() {
		t.endpoint.Store(nil)
		close(e.closed)
		e.catalogue.idle.Stop()
		e.closeCatalogue()
	})
}

// context returns a context that also ends when the endpoint closes.
func (e *endpoint) context(ctx context.Context) (context.Context, context.CancelFunc) {
	return wait.Until(ctx, e.closed)
}

func (e *endpoint) closeCatalogue() {
	e.catalogue.Lock()
	defer e.catalogue.Unlock()
	if e.catalogue.conn != nil {
		ctx, cancel := context.WithTimeout(context.Background(), poll)
		defer cancel()
		_ = e.catalogue.conn.Close(ctx) // nothing depends on it
	}
}

// lookUp returns the OID of a request's database, or "", and whether its role has a password. The
// casts cut long names as the server does at the login.
func (e *endpoint) lookUp(ctx context.Context, r request) (oid string, password bool, err error) {
	found, err := e.ask(ctx, `SELECT (SELECT oid FROM pg_database WHERE datname = $1::name AND datallowconn),
		EXISTS (SELECT FROM pg_authid WHERE rolname = $2::name AND rolpassword IS NOT NULL)`, r.Database, r.User)
	return field(found, 0), field(found, 1) != "f", err
}

// ask runs a query on the server's catalogue.
func (e *endpoint) ask(ctx context.Context, sql string, args ...string) (_ [][]string, err error) {
	if found, err := e.server.askKept(ctx, sql, args...); !errors.Is(err, errNoSession) {
		return found, err
	}
	c := &e.catalogue
	c.Lock()
	defer c.Unlock()
	defer c.idle.Reset(time.Second)
	for {
		fresh := c.conn == nil || c.conn.IsClosed()
		if fresh {
			if c.conn, err = e.server.connectAny(ctx); err != nil {
				return nil, err
			}
		}
		found, err := rows(ctx, c.conn, sql, args...)
		if fresh || !c.conn.IsClosed() { // a superuser may have ended the old connection
			return found, err
		}
	}
}

// open connects a client to the server.
func (e *endpoint) open(ctx context.Context, r request) (l link, err error) {
	ctx, cancel := e.context(ctx)
	defer cancel()
	if err := e.permit(ctx, r); err != nil {
		return l, err
	}
	l = link{ended: e.closed, writer: e.writer, endpoint: e, named: r.client, database: r.Database, user: r.User}
	trusted := r.Login == authenticated
	if r.Login == local || r.Database != "" && e.writer != nil {
		oid, password, err := e.lookUp(ctx, r)
		if _, refused := errors.AsType[*pgconn.PgError](err); err != nil && (!refused || e.writer == nil) {
			return l, err
		}
		trusted = trusted || r.Login == local && err == nil && !password
		if oid != "" && e.writer != nil {
			e.writer.importInto(ctx, oid, r.Database, r.User, loginImportTimeout)
			if l.oid = oid; e.writer.noted() {
				e.writer.witness.Learn(ctx, oid)
			}
		}
	}
	l.Conn, err = e.server.dial(ctx, trusted)
	if err == nil && e.writer != nil && r.Database != "" && logical(e.server.settings) {
		l.Conn = replication.Gate(l.Conn, e.writer.awaitSlots)
	}
	return l, err
}

// A link is a connection to a server, on this node or through a tunnel.
type link struct {
	net.Conn
	ended  <-chan struct{} // closed when the server's role ends
	writer *writer         // holds the answers; nil unless this node is the writer
	login  port.Conn       // is held when the server accepts the login; may be nil

	startup []byte // the client's first message; nil: it is still to be read

	// Of a server on this node.
	endpoint *endpoint
	backend  *wire.Backend  // set by relay
	named    *access.Client // nil: the session has no named client
	database string         // as the client's node says
	fresh    *freshness     // nil unless a standby's client waits for atomic commits
	user     string         // likewise
	oid      string         // of the database at the writer; "": unknown
}

// relay passes bytes in both directions until one side ends, and closes both.
func (l link) relay(ctx context.Context, client net.Conn) {
	ctx, cancel := wait.Until(ctx, l.ended)
	hangUp := func() { l.Close(); client.Close() }
	var sending sync.WaitGroup
	defer sending.Wait()
	defer cancel()
	defer hangUp()
	defer context.AfterFunc(ctx, hangUp)()
	vacate, err := l.begin(client)
	if err != nil {
		refuse(client, "53300", err.Error())
		return
	}
	defer vacate()
	from, pid := io.Reader(l.Conn), 0
	if l.endpoint != nil {
		l.backend = l.endpoint.server.backends.Watch(l.Conn, cancel)
		defer l.backend.Forget()
		from = l.backend
	}
	answers, running := bufio.NewReaderSize(from, 32<<10), true
	if l.named != nil {
		if l.backend.AwaitPID(answers) != nil {
			_, _ = io.CopyN(client, answers, int64(answers.Buffered())) // the refusal
			return
		}
		pid = l.backend.PID()
	}
	if l.writer != nil && l.database != "" { // not for a cancel request
		leave := l.writer.witness.Enter(l.named.Claim(), l.oid, pid)
		defer func() { leave(running) }()
	}
	if l.named != nil { // before the client can start any work
		end := l.endpoint.follow(ctx, l.named, pid)
		defer func() { end(running) }()
	}
	var s *session
	if l.writer != nil {
		s = l.newSession(ctx, client)
	}
	sending.Go(func() {
		var err error
		if s != nil {
			err = s.requests(ctx, client)
		} else {
			_, err = io.Copy(struct{ io.Writer }{l.Conn}, struct{ io.Reader }{l.fresh.requests(ctx, client)}) // splicing would cost a pipe for each session
		}
		if half, ok := l.Conn.(interface{ CloseWrite() error }); err != nil || !ok || half.CloseWrite() != nil {
			l.Close()
		}
	})
	if l.login != nil && !l.relayLogin(answers) {
		return
	} else if s != nil {
		running = !errors.Is(s.answers(ctx, answers), io.EOF)
		return
	}
	for {
		if _, err := answers.Peek(1); err != nil {
			running = !errors.Is(err, io.EOF)
			l.fresh.explain(client)
			return
		}
		answer, _ := answers.Peek(answers.Buffered())
		l.fresh.observe(answer)
		if _, err := client.Write(answer); err != nil {
			return
		}
		_, _ = answers.Discard(len(answer))
	}
}

// begin takes a seat for a client of this node's server, and starts the login.
func (l link) begin(client net.Conn) (vacate func(), err error) {
	vacate = func() {}
	if l.user != "" {
		s := l.endpoint.server
		granted := s.connections // only named clients have shares
		if l.named != nil {
			granted, _ = strconv.Atoi(l.named.Limit("sql", "max_connections")) // 0 without one
		}
		vacate, err = s.seats.Take(l.user, s.connections, granted)
	}
	if err == nil && l.startup != nil {
		_, _ = l.Write(l.startup) // relay notices a failure
	} else if err != nil && l.startup == nil { // unread bytes would reset the tunnel before the refusal arrives
		_ = client.SetReadDeadline(time.Now().Add(suspicion))
		_, _ = client.Read(make([]byte, 16<<10))
	}
	return vacate, err
}

// relayLogin passes the server's messages on until it accepts the login, and reports whether the port
// has room for the session.
func (l link) relayLogin(answers *bufio.Reader) bool {
	const authenticationOK = "R\x00\x00\x00\x08\x00\x00\x00\x00"
	for {
		start, err := answers.Peek(len(authenticationOK)) // no message of a login is shorter
		if err != nil {
			return false
		}
		if string(start) == authenticationOK {
			if l.login.Hold() != nil {
				refuse(l.login, "53300", tooMany)
				return false
			}
			return true
		}
		if _, err := io.CopyN(l.login, answers, 1+int64(binary.BigEndian.Uint32(start[1:headerBytes]))); err != nil {
			return false
		}
	}
}
