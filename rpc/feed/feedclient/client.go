// Package feedclient reads the feed of a ledgerd node and resumes automatically. After an
// interruption it reconnects with growing pauses, to the next node if there are several, at the
// cursor of the last handled event. So a running application gets every event once. To keep this
// across restarts of the application, store Event.Cursor together with the results of the event.
//
// It does not import packages of the node.
package feedclient

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"

	"ledgerd/rpc/feed/protocol"
)

// Options configure a client. Only Filters is required.
type Options struct {
	Filters []protocol.Filter
	// Cursor is the cursor of the last handled event, after which to continue. Without a cursor the
	// client begins at Start (protocol.StartEarliest, protocol.StartLatest or a block number in
	// hexadecimal), by default after the head.
	Cursor string
	Start  string

	// Window bounds the events in transit or waiting in the client. Default 256.
	Window int
	// MinPause and MaxPause bound the pause between two attempts to connect. Defaults 100 ms and 10
	// s.
	MinPause, MaxPause time.Duration
	// Silence is the time after which a silent connection is considered dead. A node sends
	// something every 15 s. Default 45 s.
	Silence time.Duration
	// Behind is how long the client retries when the cursor is beyond the head of the nodes, which
	// may be catching up. Default 1 min.
	Behind time.Duration

	// Progress is called with the cursors of progress messages: all earlier events were handled or
	// do not match. live means that there are no further events yet. The client never calls it
	// concurrently with the handler. Optional.
	Progress func(cursor string, live bool)
	Dialer   *websocket.Dialer // default websocket.DefaultDialer
	// Auth adds a token to the header of each connection request, like go-ethereum's rpc.HTTPAuth.
	// A fresh token is needed each time, because it may expire after a minute. Optional.
	Auth   func(http.Header) error
	Logger *slog.Logger // for reconnections; nil discards
}

func (o *Options) ensureDefaults() {
	if o.Window <= 0 {
		o.Window = 256
	}
	for v, d := range map[*time.Duration]time.Duration{
		&o.MinPause: 100 * time.Millisecond, &o.MaxPause: 10 * time.Second, &o.Silence: 45 * time.Second, &o.Behind: time.Minute,
	} {
		if *v <= 0 {
			*v = d
		}
	}
	o.Dialer = cmp.Or(o.Dialer, websocket.DefaultDialer)
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
}

// An Event is an event that matches a filter.
type Event struct {
	Kind   protocol.Kind
	Cursor string // where to resume once the event is handled
	// A header, transaction, receipt, log or segment, in the form of the JSON-RPC methods.
	Data json.RawMessage
}

// Decode decodes the data, for instance into a *types.Log of go-ethereum.
func (e Event) Decode(v any) error {
	if err := json.Unmarshal(e.Data, v); err != nil {
		return fmt.Errorf("decode %s: %w", e.Kind, err)
	}
	return nil
}

// Client reads one feed.
type Client struct {
	urls   []string
	opts   Options
	cursor atomic.Pointer[string]
}

// New returns a client for one or several nodes of a network, given by their RPC URLs
// (http://host:port, also https, ws, wss).
func New(urls []string, opts Options) (*Client, error) {
	opts.ensureDefaults()
	request := protocol.Request{Filters: opts.Filters, Cursor: opts.Cursor, Start: opts.Start}
	if err := request.Validate(); err != nil {
		return nil, err
	}
	if len(urls) == 0 {
		return nil, errors.New("feed: no URL")
	}
	c := &Client{opts: opts}
	for _, text := range urls {
		u, err := feedURL(text)
		if err != nil {
			return nil, err
		}
		c.urls = append(c.urls, u)
	}
	c.cursor.Store(&opts.Cursor)
	return c, nil
}

func feedURL(text string) (string, error) {
	u, err := url.Parse(text)
	if err != nil {
		return "", fmt.Errorf("feed: %w", err)
	}
	switch u.Scheme {
	case "http", "ws":
		u.Scheme = "ws"
	case "https", "wss":
		u.Scheme = "wss"
	default:
		return "", fmt.Errorf("feed: %q is not a URL of http, https, ws or wss", text)
	}
	if u.Path == "" || u.Path == "/" {
		u.Path = "/feed"
	}
	return u.String(), nil
}

// Cursor returns the cursor at which a new client should continue. All earlier events were handled
// or do not match. It is empty until the first connection if the client began without a cursor. It
// may be called at any time.
func (c *Client) Cursor() string { return *c.cursor.Load() }

// Run calls handle for every event, one after the other. It returns when ctx ends (with ctx's
// error), when handle returns an error (with that error; the event then counts as not handled), or
// after a permanent failure: a *protocol.Error that a retry cannot change, or an answer that is not
// from a feed. Run must not be called concurrently.
func (c *Client) Run(ctx context.Context, handle func(context.Context, Event) error) error {
	pause := c.opts.MinPause
	var behind time.Time // since when the cursor has been beyond the head of every node
	for attempt := 0; ; attempt++ {
		s := session{Client: c, url: c.urls[attempt%len(c.urls)], handle: handle}
		err := s.run(ctx)
		var final *finalError
		var known *protocol.Error
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.As(err, &final):
			return final.error
		case errors.As(err, &known) && !known.Code.Temporary():
			return known
		case s.served:
			pause, behind = c.opts.MinPause, time.Time{}
		case known != nil && known.Code == protocol.CodeBeyondHead:
			if behind.IsZero() {
				behind = time.Now()
			} else if time.Since(behind) > c.opts.Behind {
				return known
			}
		}
		c.opts.Logger.Info("feed interrupted", "url", s.url, "err", err, "cursor", c.Cursor(), "pause", pause)
		timer := time.NewTimer(pause/2 + rand.N(pause/2+1))
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return ctx.Err()
		}
		pause = min(2*pause, c.opts.MaxPause)
	}
}

// finalError is an error that ends Run.
type finalError struct{ error }

func (e *finalError) Unwrap() error { return e.error }

// session is one connection.
type session struct {
	*Client
	url    string
	handle func(context.Context, Event) error
	conn   *websocket.Conn
	served bool // the node accepted the subscription
}

func (s *session) run(ctx context.Context) error {
	if err := s.dial(ctx); err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { s.conn.Close() })
	defer stop()
	// A separate goroutine reads events, so that pings are answered even if the application is
	// slow. Credit bounds the number of waiting events.
	messages := make(chan protocol.Message, s.opts.Window+16)
	done := make(chan struct{})
	var broken error // why reading ended; valid once messages is closed
	go func() {
		defer close(messages)
		broken = s.read(messages, done)
	}()
	defer func() {
		close(done)
		s.conn.Close()
		for range messages {
		}
	}()
	request := protocol.Request{Type: protocol.TypeSubscribe, Filters: s.opts.Filters, Credit: uint64(s.opts.Window), Cursor: s.Cursor()}
	if request.Cursor == "" {
		request.Start = s.opts.Start
	}
	if err := s.conn.WriteJSON(request); err != nil {
		return err
	}
	handled := 0
	for m := range messages {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := s.take(ctx, m); err != nil {
			return err
		}
		if m.Type == protocol.TypeEvent {
			handled++
		}
		if handled > s.opts.Window/2 {
			if err := s.conn.WriteJSON(protocol.Grant{Type: protocol.TypeCredit, Credit: uint64(handled)}); err != nil {
				return err
			}
			handled = 0
		}
	}
	return broken
}

// take processes a message.
func (s *session) take(ctx context.Context, m protocol.Message) error {
	switch m.Type {
	case protocol.TypeSubscribed:
		s.served = true
	case protocol.TypeEvent:
		if err := s.handle(ctx, Event{m.Kind, m.Cursor, m.Data}); err != nil {
			return &finalError{err}
		}
	case protocol.TypeProgress:
		if s.opts.Progress != nil {
			s.opts.Progress(m.Cursor, m.Live != nil && *m.Live)
		}
	case protocol.TypeError:
		return &protocol.Error{Code: m.Code, Message: m.Text, Cursor: m.Cursor}
	default:
		return nil // from a later version
	}
	s.cursor.Store(&m.Cursor)
	return nil
}

// dial connects to the node.
func (s *session) dial(ctx context.Context) error {
	header := make(http.Header)
	if s.opts.Auth != nil {
		if err := s.opts.Auth(header); err != nil {
			return &finalError{err}
		}
	}
	conn, response, err := s.opts.Dialer.DialContext(ctx, s.url, header)
	if err == nil {
		s.conn = conn
		return nil
	}
	if response == nil {
		return err
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(io.LimitReader(response.Body, 1<<10))
	var m protocol.Message
	if json.Unmarshal(body, &m) == nil && m.Type == protocol.TypeError {
		return &protocol.Error{Code: m.Code, Message: m.Text}
	}
	err = fmt.Errorf("feed: %s answers %s", s.url, response.Status)
	if slices.Contains([]int{http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusUpgradeRequired}, response.StatusCode) {
		return &finalError{err}
	}
	return err
}

// read sends received messages to messages until the connection ends or done is closed, and returns
// the reason.
func (s *session) read(messages chan<- protocol.Message, done <-chan struct{}) error {
	alive := func() { s.conn.SetReadDeadline(time.Now().Add(s.opts.Silence)) }
	s.conn.SetPingHandler(func(data string) error {
		alive()
		err := s.conn.WriteControl(websocket.PongMessage, []byte(data), time.Now().Add(s.opts.Silence))
		if errors.Is(err, websocket.ErrCloseSent) {
			return nil
		}
		return err
	})
	for {
		alive()
		var m protocol.Message
		if err := s.conn.ReadJSON(&m); err != nil {
			return err
		}
		if m.Type == protocol.TypeProgress && len(messages) >= s.opts.Window {
			continue // the application is busy, and a later message has a newer cursor
		}
		select {
		case messages <- m:
		case <-done:
			return net.ErrClosed
		}
	}
}
