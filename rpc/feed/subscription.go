package feed

import (
	"context"
	"encoding/json"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"

	"ledgerd/consensus/wait"
	"ledgerd/rpc/feed/protocol"
)

// transport sends messages to a client. One goroutine calls its methods, which may wait for the
// network, but not for ever. An error means that the client is gone.
type transport interface {
	event(m *message) error
	message(m *protocol.Message) error
	// heartbeat shows an idle client that the connection is alive.
	heartbeat() error
}

// subscription sends the events of a reader.
type subscription struct {
	*reader
	to     transport
	credit *credit // nil: unlimited

	toldLive  bool
	toldAt    time.Time
	heartbeat *time.Ticker
}

// credit is the number of events that a client still accepts. One goroutine uses it, any may grant
// more.
type credit struct {
	left    atomic.Uint64
	granted chan struct{} // capacity 1
	limit   uint64
}

func newCredit(initial, limit uint64) *credit {
	c := &credit{granted: make(chan struct{}, 1), limit: limit}
	c.left.Store(min(initial, limit))
	return c
}

// grant adds n, up to the limit.
func (c *credit) grant(n uint64) {
	for {
		left := c.left.Load()
		if c.left.CompareAndSwap(left, left+min(n, c.limit-left)) {
			break
		}
	}
	wait.Notify(c.granted)
}

func (s *subscription) hasCredit() bool { return s.credit == nil || s.credit.left.Load() > 0 }

// granted returns a channel that signals new credit.
func (s *subscription) granted() <-chan struct{} {
	if s.credit == nil {
		return nil
	}
	return s.credit.granted
}

// run sends events until the subscription ends. It returns nil if ctx has ended or the client is
// gone, and otherwise an error for the client.
func (s *subscription) run(ctx context.Context) *protocol.Error {
	s.heartbeat = time.NewTicker(s.feed.opts.Heartbeat)
	defer s.heartbeat.Stop()
	for ctx.Err() == nil {
		wake := *s.feed.wake.Load() // loaded first, so that later events wake us
		more, err := s.send(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return err
		}
		if !more && !s.wait(ctx, wake) {
			return nil
		}
	}
	return nil
}

// gone is the error of a disconnected client, to which no message can be sent.
var gone = &protocol.Error{}

// send sends the next event, or the progress of the search. more reports that another event may
// follow at once.
func (s *subscription) send(ctx context.Context) (more bool, problem *protocol.Error) {
	if !s.hasCredit() {
		return false, nil
	}
	m, err := s.next(ctx)
	if err != nil {
		return false, s.feed.explain(err)
	}
	if m == nil {
		// Tell the client once when it has received everything, and periodically how far the search
		// has come.
		if s.live && !s.toldLive || !s.live && time.Since(s.toldAt) >= s.feed.opts.Progress {
			return !s.live, s.tell()
		}
		return !s.live, nil
	}
	if s.to.event(m) != nil {
		return false, gone
	}
	if s.credit != nil {
		s.credit.left.Add(^uint64(0))
	}
	s.toldAt = time.Now()
	s.feed.metrics.events.WithLabelValues(string(m.kind)).Inc()
	select {
	case <-s.heartbeat.C: // also test the connection of a client that constantly gets events
		if s.to.heartbeat() != nil {
			return false, gone
		}
	default:
	}
	return true, nil
}

// wait returns true when there may be something to send, and false when the subscription has ended.
func (s *subscription) wait(ctx context.Context, wake <-chan struct{}) bool {
	if !s.hasCredit() {
		wake = nil
	}
	select {
	case <-wake:
		return true
	case <-s.granted():
		return true
	case <-s.heartbeat.C:
		// Browsers do not see pings, so send a message too.
		return s.to.heartbeat() == nil && s.tell() == nil
	case <-ctx.Done():
		return false
	}
}

// tell sends a progress message with the current cursor.
func (s *subscription) tell() *protocol.Error {
	c, err := s.cursor()
	if err != nil {
		return s.feed.explain(err)
	}
	// The head may have changed since the last read.
	live := s.live && s.at.Block > s.feed.backend.CurrentHeader().Number.Uint64()
	err = s.to.message(&protocol.Message{Type: protocol.TypeProgress, Cursor: c.String(), Head: s.feed.head(), Live: &live})
	if err != nil {
		return gone
	}
	s.toldAt, s.toldLive = time.Now(), live
	return nil
}

// head returns the number of the head in the messages' form.
func (f *Feed) head() string {
	return hexutil.EncodeUint64(f.backend.CurrentHeader().Number.Uint64())
}

// greeting returns the answer to a request.
func (s *subscription) greeting() (*protocol.Message, *protocol.Error) {
	c, err := s.cursor()
	if err != nil {
		return nil, s.feed.explain(err)
	}
	s.toldAt = time.Now()
	return &protocol.Message{
		Type: protocol.TypeSubscribed, Cursor: c.String(), ChainID: hexutil.EncodeBig(s.feed.backend.ChainConfig().ChainID), Head: s.feed.head(),
	}, nil
}

// farewell returns the last message.
func farewell(e *protocol.Error) *protocol.Message {
	return &protocol.Message{Type: protocol.TypeError, Code: e.Code, Text: e.Message, Cursor: e.Cursor}
}

// encode makes JSON of a message, which always succeeds.
func encode(m *protocol.Message) []byte {
	text, err := json.Marshal(m)
	if err != nil {
		panic(fmt.Sprintf("feed: %v", err))
	}
	return text
}
