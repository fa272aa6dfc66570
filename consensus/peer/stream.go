package peer

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"google.golang.org/protobuf/proto"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/budget"
	"ledgerd/consensus/peer/peerpb"
)

// streamProtocol is the name under which a dialler asks for a connection that carries frames (ALPN,
// RFC 7301). Other connections speak HTTP/2. A frame of an engine passes four connections before an
// append is acknowledged, and HTTP/2 would add two goroutines and a second framing to each.
//
// Both sides send messages, each after its length in 4 bytes (big endian):
//
//	dialler   0 bytes        ping, also at the start
//	          Frames         the frames that were waiting
//	listener  0 bytes        the answer to a ping
//	          Reply.Routes   the same, if the listener's routes have changed; also the first answer
//	          Reply.Ended    the reason why it ends the connection; the last message
//
// A ping may wait behind many frames on a slow connection. So the listener also answers unasked
// while bytes arrive, and a slow link does not look cut.
const streamProtocol = "ledgerd-frames/1"

// A stream is one end of a connection that carries frames. One goroutine may send while another
// receives.
type stream struct {
	*tls.Conn
	in       *bufio.Reader
	out      []byte // the last message that was sent, reused
	received []byte // the last message that was received, reused

	routes *peerpb.Routes // the last ones that the listener has reported
}

// maxReused bounds the memory that a stream keeps between messages. A frame with several large
// records fits.
const maxReused = 2 << 20

func newStream(c *tls.Conn) *stream { return &stream{Conn: c, in: bufio.NewReaderSize(c, 64<<10)} }

const lengthBytes = 4

// send sends a message in one write; nil is a ping or its answer.
func (s *stream) send(m proto.Message) (err error) {
	out := append(s.out[:0], 0, 0, 0, 0)
	if m != nil {
		if out, err = (proto.MarshalOptions{}).MarshalAppend(out, m); err != nil {
			return err
		}
	}
	binary.BigEndian.PutUint32(out, uint32(len(out)-lengthBytes))
	if s.out = out; cap(out) > maxReused {
		s.out = nil
	}
	write := func() error {
		_, err := s.Write(out)
		return err
	}
	if c, direct := s.NetConn().(*conn); direct && len(out) > tlsRecordBytes {
		return c.gather(write)
	}
	return write()
}

// tlsRecordBytes is the most that crypto/tls sends in one system call.
const tlsRecordBytes = 16 << 10

// receive returns the next message, which is valid until the next call. The size is checked before
// the message is read.
func (s *stream) receive(most int) ([]byte, error) {
	var length [lengthBytes]byte
	if _, err := io.ReadFull(s.in, length[:]); err != nil {
		return nil, err
	}
	n := int(binary.BigEndian.Uint32(length[:]))
	if n > most {
		return nil, fmt.Errorf("%w: a message of %d bytes, the limit is %d", consensus.ErrTooLarge, n, most)
	}
	m := s.received
	if cap(m) < n {
		m = make([]byte, n)
	}
	if s.received = m; cap(m) > maxReused {
		s.received = nil
	}
	_, err := io.ReadFull(s.in, m[:n])
	return m[:n], err
}

// openStream connects to a node and returns after its first answer.
func (n *Node) openStream(ctx context.Context, to target) (*stream, error) {
	c, err := n.dialTLS(ctx, to, streamProtocol)
	if err != nil {
		return nil, err
	}
	s, raw := newStream(c), c.NetConn()
	defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
	_ = raw.SetDeadline(time.Now().Add(n.opts.DialTimeout))
	if s.ConnectionState().NegotiatedProtocol != streamProtocol {
		err = errors.New("the peer carries no frames")
	}
	if err == nil {
		err = s.send(nil)
	}
	if err == nil {
		err = s.await()
	}
	if err != nil {
		_ = raw.Close()
		return nil, err
	}
	return s, raw.SetDeadline(time.Time{})
}

// await returns after the next answer to a ping, or why the listener has ended the connection.
func (s *stream) await() error {
	m, err := s.receive(maxReplyBytes)
	if err != nil || len(m) == 0 {
		return err
	}
	var reply peerpb.Reply
	if err := unmarshal(m, &reply); err != nil {
		return fmt.Errorf("%w: %w", consensus.ErrInvalid, err)
	}
	ended := reply.GetEnded()
	if ended == nil {
		s.routes = reply.GetRoutes()
		return nil
	}
	return &remoteError{text: ended.GetReason(), kinds: kindsOf(ended.GetFailure(), ended.GetReason())}
}

// maxReplyBytes covers the reason for an end, and the routes to the nodes of several epochs.
const maxReplyBytes = 256 << 10

// A tap reports the size of each successful read.
type tap struct {
	io.Reader
	read func(bytes int)
}

func (t tap) Read(p []byte) (int, error) {
	n, err := t.Reader.Read(p)
	if n > 0 {
		t.read(n)
	}
	return n, err
}

// An answerer answers the pings of one stream.
type answerer struct {
	node   *Node
	stream *stream
	last   time.Time       // of the last answer
	routes *peerpb.Routes  // as the dialler knows them
	fresh  <-chan struct{} // open until the node's routes change; nil before the first answer
}

func (a *answerer) answer() error {
	a.last = time.Now()
	if fresh := a.node.routes.changed(); fresh != a.fresh {
		a.fresh = fresh
		if routes := a.node.ownRoutes(); !proto.Equal(routes, a.routes) {
			a.routes = routes
			return a.stream.send(&peerpb.Reply{Routes: routes})
		}
	}
	return a.stream.send(nil)
}

// arrived answers unasked if the next ping is late.
func (a *answerer) arrived(int) {
	if time.Since(a.last) > a.node.opts.LinkPingInterval*3/2 {
		_ = a.answer() // the next read or answer fails too
	}
}

// serveStream receives a peer's frames until either side ends the connection.
func (n *Node) serveStream(_ *http.Server, c *tls.Conn, _ http.Handler) {
	key, _ := n.count(c, budget.Frames) // it replaces an older one instead of failing
	s := newStream(c)
	served := &session{key: key, allowed: mayOrder, cancel: func() {}}
	served.mu.control = c
	if !n.enter(served) {
		s.end(ErrNotServing)
		return
	}
	defer n.leave(served)
	served.refresh(n.opts.Roster.Rights(key[:]))
	defer n.carries(key)()
	n.pokeLink(key) // the peer is up, so our own link need not wait to dial it
	if err := n.receiveFrames(s, served); !errors.Is(err, io.EOF) && !errors.Is(err, net.ErrClosed) {
		n.opts.Logger.Debug("stream of a peer ended", "peer", fmt.Sprintf("%x", key), "err", err)
		if errors.Is(err, consensus.ErrInvalid) || errors.Is(err, consensus.ErrTooLarge) {
			n.account(key).Blame(budget.Invalid, err)
		}
		s.end(err)
	}
}

func (n *Node) receiveFrames(s *stream, served *session) error {
	a := &answerer{node: n, stream: s, last: time.Now()}
	s.in.Reset(tap{s.Conn, a.arrived})
	for {
		// A dialler pings, so silence means that it is gone. The rights are checked after the
		// deadline is set, because session.end stores the rights and then ends the read.
		if err := s.SetReadDeadline(time.Now().Add(n.opts.PingInterval + n.opts.PingTimeout)); err != nil {
			return err
		}
		if !served.allowed(*served.rights.Load()) {
			return fmt.Errorf("carry frames: %w", consensus.ErrRefused)
		}
		if n.skipUnwanted(s, served.key) {
			continue
		}
		m, err := s.receive(n.opts.maxCarryBytes())
		switch {
		case err != nil && !served.allowed(*served.rights.Load()):
			return fmt.Errorf("carry frames: %w", consensus.ErrRefused)
		case err != nil:
			return err
		case len(m) == 0:
			if err := a.answer(); err != nil {
				return err
			}
			continue
		}
		var frames peerpb.Frames
		if err := unmarshal(m, &frames); err != nil {
			return fmt.Errorf("%w: %w", consensus.ErrInvalid, err)
		}
		if err := n.take(served, &frames); err != nil {
			return err
		}
	}
}

// skipUnwanted charges the next message if no engine here takes the sender's frames, and skips a large
// one without storing it. An engine that takes frames trusts its members, and their votes must not
// wait. After an error, the next read fails too.
func (n *Node) skipUnwanted(s *stream, from publicKey) (skipped bool) {
	length, err := s.in.Peek(lengthBytes)
	if err != nil || n.takesFrames(from) {
		return false
	}
	size := int(binary.BigEndian.Uint32(length))
	if size > n.opts.maxCarryBytes() {
		return false
	}
	work := budget.CallWork + time.Duration(size+32*min(size, maxMessageBytes))*budget.ByteWork // decoding costs more
	if debt := n.account(from).Charge(budget.Received, work); debt > 0 {
		select {
		case <-time.After(debt):
		case <-n.closing:
		}
	}
	if size <= maxMessageBytes {
		return false
	}
	n.metrics.dropped(dropEpoch, 1)
	_, err = s.in.Discard(lengthBytes + size)
	return err == nil
}

// takesFrames reports whether a key is a member of a joined epoch.
func (n *Node) takesFrames(from publicKey) bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	for _, c := range n.mu.joined {
		for _, key := range c.keys {
			if key == from {
				return true
			}
		}
	}
	return false
}

// end tells the dialler why the connection ends. It reads until the dialler closes the connection,
// or for a short time: unread data would make the system reset the connection, and the reason be
// lost.
func (s *stream) end(err error) {
	failure, _ := failureOf(err)
	_ = s.SetDeadline(time.Now().Add(goodbye))
	if s.send(&peerpb.Reply{Ended: &peerpb.Ended{Failure: failure, Reason: toWire(err).Message()}}) == nil && s.CloseWrite() == nil {
		_, _ = io.Copy(io.Discard, s.NetConn())
	}
}

// goodbye is how long each side waits for the other one when a connection ends.
const goodbye = 200 * time.Millisecond
