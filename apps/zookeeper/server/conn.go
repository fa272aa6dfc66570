package server

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus/metric"
	"ledgerd/consensus/wait"
)

// What the other nodes know of a client.
const (
	reportedNothing = iota
	reportedHeard
	reportedQuiet // since it was last heard of
)

// A conn is a connection of a client.
type conn struct {
	*server
	port.Conn
	id  uint64 // in commands
	in  input
	out output

	watches     *port.Reservation
	warned      sync.Once // of a refused watch
	backlog     backlog
	began       time.Duration // server.clock of the current request
	answerBytes int           // the data and names in the current request's answer

	ids   atomic.Pointer[[]jute.ID] // of the client; Notify reads them, too
	heard atomic.Int64              // server.clock of the last request
	busy  atomic.Bool               // a request waits for the log, and the next ones are not read
	trace trace

	login
	hello   hello
	awaits  access.Level // that a login must bring before the session begins; 0: it has begun
	session int64
	timeout time.Duration
	budget  budget

	// Guarded by server.mu.
	local      bool // the session is not in the log (observer.go)
	attached   bool // the session belongs to this connection
	reported   int
	quietSince time.Duration // lastHeard in the last report of reportedQuiet
}

// errEnd means that the client has ended its session.
var errEnd = errors.New("end of the session")

func (s *server) serveConn(ctx context.Context, accepted port.Conn) {
	c := &conn{server: s, Conn: accepted, id: random()}
	c.in = input{conn: accepted, most: s.opts.MaxRequest, reservation: s.port.Memory().Open(accepted.Client(), accepted)}
	c.out.init(accepted, c.in.reservation.Another())
	c.watches = c.in.reservation.Lasting()
	defer c.in.reservation.Close()
	defer c.out.reservation.Close()
	defer c.watches.Close()
	c.trace.begin = time.Now()
	c.unwatch = func() {}
	defer func() { c.unwatch() }()
	s.admit(c)
	defer s.forget(c)
	err := c.run(ctx)
	if errors.Is(err, errFrame) || errors.Is(err, jute.ErrMalformed) {
		s.stats.malformed.Add(1)
	}
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, errEnd) {
		s.site.Logger.Debug("connection ended", "client", accepted.RemoteAddr().String(), "err", err)
	}
}

// run serves the client until the connection ends.
func (c *conn) run(ctx context.Context) error {
	if answered, err := c.word(ctx); answered || err != nil {
		return err
	}
	ctx, cancel := c.log.WhileQuorum(ctx) // without one, the client must try another node
	defer cancel()
	if ctx.Err() != nil {
		c.requests.Count("connect", metric.Failed)
		return context.Cause(ctx)
	}
	defer context.AfterFunc(ctx, func() { c.Close() })()
	defer func() { c.Store.Disconnect(c.session, c.id, c) }() // after handshake has set the session
	if err := c.handshake(ctx); err != nil {
		return errors.Join(err, c.out.finish())
	}
	for {
		if frame, err := c.in.peek(); frame == nil && err == nil || c.out.reservation.Size() > maxPending {
			if err := c.out.flush(); err != nil { // nothing more has arrived, or enough waits
				return err
			}
		}
		if c.local && c.awaits == 0 { // the log ends the other sessions
			_ = c.SetReadDeadline(time.Now().Add(c.timeout))
		}
		frame, err := c.in.next()
		if errors.Is(err, errLongFrame) {
			c.refusedBy(ctx, "max_request")
		}
		if err != nil {
			return err
		}
		if err := c.request(ctx, frame); err != nil {
			return errors.Join(err, c.out.finish())
		}
	}
}

// refusedBy reports that a setting or a parameter has refused a request of the client.
func (c *conn) refusedBy(ctx context.Context, setting string) {
	c.log.Refused(access.WithClient(ctx, c.client), setting)
}

// lastHeard returns the server.clock at which the client was last heard of. While a request waits
// for the log, that is now.
func (c *conn) lastHeard() time.Duration {
	if c.busy.Load() {
		return c.clock()
	}
	return time.Duration(c.heard.Load())
}

// await calls f, which waits for the log for at most the session's timeout.
func (c *conn) await(ctx context.Context, f func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	c.out.flushLater() // a client gives up on a long pipeline unless it gets answers meanwhile
	c.busy.Store(true)
	err := f(limited)
	c.hear()
	c.busy.Store(false)
	if err != nil {
		return unanswered{err}
	}
	return nil
}

// An unanswered error means that the log has not served a request.
type unanswered struct{ error }

func (e unanswered) Unwrap() error { return e.error }

// hear notes that the client is alive.
func (c *conn) hear() { c.heard.Store(int64(c.clock())) }

// Lose implements zookeeper.Client. What waits for the client is sent first.
func (c *conn) Lose() {
	go func() {
		_ = c.out.finish()
		c.Close()
	}()
}

// A budget limits the rate of a client's requests.
type budget struct {
	tokens float64
	last   time.Time
}

// spend waits until the client may send a request.
func (b *budget) spend(ctx context.Context, rate int) {
	if rate == 0 {
		return
	}
	now := time.Now()
	b.tokens = min(b.tokens+now.Sub(b.last).Seconds()*float64(rate), float64(rate))
	b.last = now
	if b.tokens--; b.tokens >= 0 {
		return
	}
	_ = wait.Sleep(ctx, time.Duration(-b.tokens/float64(rate)*float64(time.Second)))
}
