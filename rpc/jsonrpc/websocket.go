package jsonrpc

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"

	"ledgerd/apps/kit/port"
	"ledgerd/consensus/wait"
)

// Timing of a websocket. The server pings every pingInterval and closes the connection if nothing
// arrives for readTimeout.
const (
	pingInterval = 20 * time.Second
	readTimeout  = 60 * time.Second
	writeTimeout = 10 * time.Second       // for a message
	closeTimeout = 5 * time.Second        // for a control message after a long message
	slowLinger   = 5 * time.Second        // for a slow peer to read the reason and hang up
	stopLinger   = 500 * time.Millisecond // the same, when the node stops
)

// socket is an open websocket.
type socket struct {
	server  *Server
	conn    *websocket.Conn
	client  string             // see Caller.QuotaKey
	close   context.CancelFunc // closes the connection, and ends its calls and subscriptions
	running sync.WaitGroup     // calls, subscriptions and watch
	writing sync.Mutex         // held while a message is written
	window  *window            // unanswered messages
	idle    chan incoming      // to the goroutine that has stayed; see start
	stayed  atomic.Bool

	subscriptions atomic.Int64 // number of running subscriptions
	cancels       sync.Map     // a context.CancelFunc by the id of each subscription

	disconnect chan string // capacity 1: the reason given to Disconnect
	ending     atomic.Bool // the peer is being told the reason; its further messages are ignored
}

// serveWebsocket serves a websocket until it has closed and all its calls have returned.
func (s *Server) serveWebsocket(w http.ResponseWriter, r *http.Request) {
	if !s.tasks.add() {
		http.Error(w, ErrStopping.Error(), http.StatusServiceUnavailable)
		return
	}
	defer s.tasks.Done()
	conn, err := s.upgrader.Upgrade(w, r, nil)
	if err != nil {
		return // Upgrade has answered
	}
	defer conn.Close()
	s.metrics.websockets.Inc()
	defer s.metrics.websockets.Dec()
	conn.SetReadLimit(int64(s.opts.MaxBodyBytes))
	conn.SetPongHandler(func(string) error { return conn.SetReadDeadline(time.Now().Add(readTimeout)) })

	caller := CallerOf(r.Context())
	sock := &socket{server: s, conn: conn, client: caller.QuotaKey(), window: newWindow(), idle: make(chan incoming), disconnect: make(chan string, 1)}
	caller.socket = sock
	ctx, cancel := context.WithCancel(WithCaller(r.Context(), caller))
	sock.close = cancel
	context.AfterFunc(ctx, func() { conn.Close() }) // interrupts reads and writes
	sock.running.Go(func() { sock.watch(ctx) })
	sock.read(ctx)
	cancel()
	sock.running.Wait()
}

// read starts the work on each message, as soon as the window allows another unanswered one. It
// returns when the connection fails, or after a message that is not JSON.
func (s *socket) read(ctx context.Context) {
	for s.window.wait(ctx, &s.ending) == nil {
		s.conn.SetReadDeadline(time.Now().Add(readTimeout)) // no pongs were read while the window was full
		_, frames, err := s.conn.NextReader()
		if err != nil {
			return
		}
		reservation := port.ReservationOf(ctx).Another()
		message, err := io.ReadAll(reservation.Receive(ctx, frames, -1))
		if err == nil && !s.ending.Load() && valid(message) {
			s.window.begin()
			s.start(ctx, incoming{reservation, message})
			continue
		}
		reservation.Close()
		switch {
		case errors.Is(err, port.ErrNoMemory): // the id is unknown, so an answer would not reach the caller
			Disconnect(ctx, port.ErrNoMemory.Error())
		case err != nil:
			return
		case !s.ending.Load():
			_ = s.send(nil, errorAnswer(null, errParse)) // the connection closes anyway
			return
		}
	}
}

// incoming is a message that is valid JSON, with its reservation.
type incoming struct {
	reservation *port.Reservation
	message     []byte
}

// start answers a message on another goroutine. The first goroutine that finishes stays for later
// messages, because growing the stack of a new one costs more than a short call.
func (s *socket) start(ctx context.Context, first incoming) {
	select {
	case s.idle <- first:
		return
	default:
	}
	s.running.Go(func() {
		s.answer(ctx, &first)
		for stays := !s.stayed.Swap(true); stays; {
			select {
			case next := <-s.idle:
				s.answer(ctx, &next)
			case <-ctx.Done():
				return
			}
		}
	})
}

// answer answers a message, and closes its reservation. The message stays in the window until the
// answer is written, because the answer occupies memory until then.
func (s *socket) answer(ctx context.Context, in *incoming) {
	reservation, r := in.reservation, s.server.parse(in.message)
	in.message = nil // an idle goroutine must not keep it
	defer reservation.Close()
	s.server.answer(port.WithReservation(ctx, reservation), r, s.server.opts.WriteTimeout, func(answer []byte, _ bool) {
		if answer = s.server.limitAnswer(r, answer); len(answer) > 0 {
			_ = s.send(reservation, answer) // a client that is gone misses nothing
		}
		s.window.end(len(answer))
	})
	for _, subscription := range r.subscribed {
		s.running.Go(func() { subscription(ctx) })
	}
}

// send writes a message.
func (s *socket) send(reservation *port.Reservation, message []byte) error {
	err := reservation.Send(len(message), func() error {
		s.writing.Lock()
		defer s.writing.Unlock()
		s.conn.SetWriteDeadline(time.Now().Add(writeTimeout))
		return s.conn.WriteMessage(websocket.TextMessage, message)
	})
	if err != nil && !errors.Is(err, websocket.ErrCloseSent) { // end closes the connection
		// Half a message may have been sent, or none of it, so nothing can follow.
		s.close()
	}
	return err
}

// watch pings the peer, and ends the connection after Disconnect or when the server stops.
func (s *socket) watch(ctx context.Context) {
	defer s.close()
	tick := time.NewTicker(pingInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			err := s.conn.WriteControl(websocket.PingMessage, nil, time.Now().Add(closeTimeout))
			var busy net.Error
			// A timeout means that a long message is being written.
			if err != nil && !errors.Is(err, websocket.ErrCloseSent) && !(errors.As(err, &busy) && busy.Timeout()) {
				return
			}
		case reason := <-s.disconnect:
			s.end(ctx, websocket.CloseTryAgainLater, reason, slowLinger)
			return
		case <-s.server.tasks.stopping.Done():
			s.end(ctx, websocket.CloseGoingAway, ErrStopping.Error(), stopLinger)
			return
		case <-ctx.Done():
			return
		}
	}
}

// end tells the peer the reason and gives it time to close. Closing while the peer still sends
// would reset the connection, and unread data such as the reason would be lost. read continues
// meanwhile and notices when the peer closes.
func (s *socket) end(ctx context.Context, code int, reason string, linger time.Duration) {
	s.ending.Store(true)
	s.window.wake()
	err := s.conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(code, reason), time.Now().Add(closeTimeout))
	if err != nil && !errors.Is(err, websocket.ErrCloseSent) {
		return
	}
	_ = wait.Sleep(ctx, linger)
}
