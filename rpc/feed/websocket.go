package feed

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/gorilla/websocket"

	"ledgerd/apps/kit/port"
	"ledgerd/consensus/wait"
	"ledgerd/rpc/feed/protocol"
)

// maxGrantBytes bounds a client's messages after the first, which grant credit.
const maxGrantBytes = 256

const (
	closeTimeout = 2 * time.Second        // for sending the reason
	lingerTime   = 500 * time.Millisecond // for the client to close the connection afterwards
	lingerBytes  = 1 << 20                // bound on the client's further data
)

func (f *Feed) newUpgrader() websocket.Upgrader {
	return websocket.Upgrader{
		ReadBufferSize:  1 << 10,
		WriteBufferSize: 4 << 10,
		WriteBufferPool: new(sync.Pool),
		CheckOrigin:     func(*http.Request) bool { return true }, // the port has checked it
	}
}

// socket is the websocket of a client.
type socket struct {
	*websocket.Conn
	feed        *Feed
	peer        *peer
	reservation *port.Reservation
}

func (f *Feed) serveWebsocket(w http.ResponseWriter, r *http.Request) {
	peer, leave, err := f.enter("websocket", r)
	if err != nil {
		refuse(w, f.explain(err))
		return
	}
	defer leave()
	conn, err := f.upgrader.Upgrade(w, r, nil)
	if err != nil {
		return // Upgrade has answered
	}
	s := socket{conn, f, peer, port.ReservationOf(r.Context())}
	defer s.Close()
	ctx, cancel := wait.Until(r.Context(), f.stopping)
	defer cancel()
	// Reads and writes do not notice the end of ctx.
	stop := context.AfterFunc(ctx, func() {
		s.SetReadDeadline(time.Now())
		time.AfterFunc(closeTimeout, func() { s.Close() })
	})
	defer stop()
	if e := s.serve(ctx, cancel); e != nil && e != gone {
		// Fails if the client's message was too long, because a close frame was already sent.
		_ = s.message(farewell(e))
		s.end(websocket.ClosePolicyViolation, string(e.Code))
		return
	}
	select {
	case <-f.stopping:
		s.end(websocket.CloseGoingAway, "the node is stopping")
	default:
	}
}

// serve reads the client's request and answers it. Then it sends events and receives credit until
// either ends.
func (s socket) serve(ctx context.Context, cancel context.CancelFunc) *protocol.Error {
	q, err := s.request(ctx)
	if err != nil {
		return err
	}
	r, failed := s.feed.open(ctx, q, s.peer)
	if failed != nil {
		return s.feed.explain(failed)
	}
	sub := &subscription{reader: r, to: s, credit: newCredit(q.Credit, s.feed.opts.MaxCredit)}
	hello, err := sub.greeting()
	if err != nil {
		return err
	}
	if s.message(hello) != nil {
		return gone
	}
	// Sending and receiving both end with ctx, and each cancels it.
	var wrong *protocol.Error
	heard := make(chan struct{})
	go func() {
		defer close(heard)
		defer cancel()
		wrong = s.listen(ctx, sub.credit)
	}()
	err = sub.run(ctx)
	cancel()
	<-heard
	if err == nil {
		err = wrong
	}
	return err
}

// request reads the first message.
func (s socket) request(ctx context.Context) (*protocol.Request, *protocol.Error) {
	s.SetReadLimit(int64(s.feed.opts.MaxRequestBytes))
	if err := s.expect(ctx, s.feed.opts.RequestTimeout); err != nil {
		return nil, gone
	}
	_, frames, err := s.NextReader()
	if err != nil {
		return nil, s.unread(err)
	}
	defer func() { s.reservation.Release(s.reservation.Size()) }()
	text, err := io.ReadAll(s.reservation.Receive(ctx, frames, -1))
	if err != nil {
		return nil, s.unread(err)
	}
	q, err := protocol.DecodeRequest(text)
	if err != nil {
		s.feed.metrics.refuse(protocol.CodeInvalidRequest)
		return nil, s.feed.explain(err)
	}
	return q, nil
}

// listen receives credit until the client is gone or sends something else.
func (s socket) listen(ctx context.Context, c *credit) *protocol.Error {
	s.SetReadLimit(maxGrantBytes)
	alive := func(string) error { return s.expect(ctx, s.feed.opts.ReadTimeout) }
	s.SetPongHandler(alive)
	for {
		if err := alive(""); err != nil {
			return gone
		}
		_, text, err := s.ReadMessage()
		if err != nil {
			return s.unread(err)
		}
		n, err := protocol.DecodeGrant(text)
		if err != nil {
			return s.feed.explain(err)
		}
		c.grant(n)
	}
}

// expect sets the deadline for the client's next message. Afterwards it checks ctx, so that a
// concurrent end of ctx, which shortens the deadline, is not missed.
func (s socket) expect(ctx context.Context, within time.Duration) error {
	if err := s.SetReadDeadline(time.Now().Add(within)); err != nil {
		return err
	}
	return ctx.Err()
}

// unread converts a read error to an error for the client, or to gone if the client cannot receive
// one.
func (s socket) unread(err error) *protocol.Error {
	var slow net.Error
	switch {
	case errors.Is(err, websocket.ErrReadLimit):
		return protocol.Errorf(protocol.CodeLimitExceeded, "a message is too long; a request may have %d bytes, another message %d", s.feed.opts.MaxRequestBytes, maxGrantBytes)
	case errors.Is(err, port.ErrNoMemory):
		return protocol.Errorf(protocol.CodeOverloaded, "%v", err)
	case errors.As(err, &slow) && slow.Timeout():
		select {
		case <-s.feed.stopping:
			return gone
		default:
			return protocol.Errorf(protocol.CodeInvalidRequest, "no message arrived for too long")
		}
	}
	return gone
}

func (s socket) event(m *message) error {
	frame, err := m.frame()
	if err != nil {
		return err
	}
	s.SetWriteDeadline(time.Now().Add(s.feed.opts.WriteTimeout))
	return s.reservation.Send(len(m.text), func() error { return s.WritePreparedMessage(frame) })
}

func (s socket) message(m *protocol.Message) error {
	s.SetWriteDeadline(time.Now().Add(s.feed.opts.WriteTimeout))
	return s.WriteMessage(websocket.TextMessage, encode(m))
}

func (s socket) heartbeat() error {
	return s.WriteControl(websocket.PingMessage, nil, time.Now().Add(s.feed.opts.WriteTimeout))
}

// end sends the reason and gives the client time to close the connection. Closing while the client
// still sends, for example credit, would reset the connection, and unread data such as the reason
// would be lost.
func (s socket) end(code int, reason string) {
	err := s.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(code, reason), time.Now().Add(closeTimeout))
	if err != nil && !errors.Is(err, websocket.ErrCloseSent) {
		return
	}
	conn := s.NetConn()
	if conn.SetReadDeadline(time.Now().Add(lingerTime)) == nil {
		_, _ = io.Copy(io.Discard, io.LimitReader(conn, lingerBytes))
	}
}
