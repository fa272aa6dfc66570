package peer

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/peerpb"
	"ledgerd/consensus/peer/peerpb/peerpbconnect"
	"ledgerd/consensus/wait"
)

// A LogClient is a client for the log on the other nodes. It asks one node, and if that fails the
// next, beginning with the node that answered last. Its methods may be called concurrently, and
// return ErrClosed when the Node is closed.
//
// Entries arrive in order and without gaps. The caller must verify their digests, because a node
// may lie.
type LogClient struct {
	node    *Node
	members func() []consensus.Member
	last    *atomic.Pointer[publicKey] // key of the node that answered last
}

// LogClient returns a client that asks the nodes that members returns, except this node. members is
// called for each attempt, also concurrently, and must not block.
func (n *Node) LogClient(members func() []consensus.Member) *LogClient {
	return &LogClient{node: n, members: members, last: new(atomic.Pointer[publicKey])}
}

// A logPeer holds the connections to one node's log service. They are separate from the link's.
type logPeer struct {
	address   atomic.Pointer[string]
	transport *http.Transport
	client    peerpbconnect.LogClient
	calls     chan struct{} // has a token for each running call
}

// maxCalls bounds the running calls to one node, so that they fit into three connections. The node
// would close the oldest of five.
const maxCalls = 300

// logPeer returns the connections to a member's log service. They are kept until Close.
func (n *Node) logPeer(m consensus.Member) (*logPeer, error) {
	key, ok := keyOf(m.NodeKey)
	if !ok {
		return nil, fmt.Errorf("%w: %v has no node key", ErrNotServing, m)
	}
	if n.opts.Roster.Rights(key[:]).unknownNode() {
		return nil, fmt.Errorf("%w: node %x: %w", ErrNotServing, []byte(m.NodeKey), consensus.ErrUnknownNode)
	}
	address := n.opts.Resolve(m)
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.closed {
		return nil, consensus.ErrClosed
	}
	p := n.mu.logs[key]
	if p == nil {
		p = &logPeer{calls: make(chan struct{}, maxCalls)}
		p.transport = n.newTransport(key, func() string { return *p.address.Load() }, n.opts.PingInterval, n.opts.PingTimeout)
		p.client = newLogClient(p.transport, serverName(n.opts.Network, key))
		n.mu.logs[key] = p
	}
	p.address.Store(&address)
	return p, nil
}

func newLogClient(transport http.RoundTripper, host string) peerpbconnect.LogClient {
	return peerpbconnect.NewLogClient(shortErrors{transport}, "https://"+host,
		connect.WithReadMaxBytes(maxEntriesBytes), connect.WithCodec(answerCodec{}), connect.WithAcceptCompression("gzip", nil, nil))
}

// closeIdleCalls closes the unused connections to a node's log service, so that the next call dials.
func (n *Node) closeIdleCalls(key publicKey) {
	n.mu.RLock()
	p := n.mu.logs[key]
	n.mu.RUnlock()
	if p != nil {
		p.transport.CloseIdleConnections()
	}
}

// candidates returns the nodes to ask, best first: the hint, the node that answered last, the
// others.
func (c *LogClient) candidates(hint uint64) []consensus.Member {
	last := c.last.Load()
	rank := func(m consensus.Member) int {
		switch {
		case hint != 0 && m.ID == hint:
			return 0
		case last != nil && last.is(m.NodeKey):
			return 1
		default:
			return 2
		}
	}
	var ranked [3][]consensus.Member
	for _, m := range c.members() {
		if !c.node.key.is(m.NodeKey) {
			ranked[rank(m)] = append(ranked[rank(m)], m)
		}
	}
	return append(append(ranked[0], ranked[1]...), ranked[2]...)
}

// attempt makes one call to one member, within bound if that is not 0. An error that the member did
// not return is about the connection. It is an ErrNotServing if the call surely did not arrive.
func (c *LogClient) attempt(ctx context.Context, m consensus.Member, bound time.Duration, call func(context.Context, peerpbconnect.LogClient) error) error {
	if !c.node.begin() {
		return fmt.Errorf("%w: %w", ErrNotServing, consensus.ErrClosed)
	}
	defer c.node.wait.Done()
	peer, err := c.node.logPeer(m)
	if err != nil {
		return err
	}
	bounded, cancel := wait.Until(ctx, c.node.closing)
	defer cancel()
	if bound > 0 {
		bounded, cancel = context.WithTimeout(bounded, bound)
		defer cancel()
	}
	select {
	case peer.calls <- struct{}{}:
		err = fromWire(call(bounded, peer.client))
		<-peer.calls
	case <-bounded.Done():
		err = bounded.Err()
	}
	if errors.Is(err, errNonsense) {
		c.node.blame(m, err)
	}
	switch {
	case err == nil:
		c.answered(m)
		return nil
	case c.node.closed():
		return fmt.Errorf("%v: %w: %w", m, consensus.ErrClosed, err)
	// %v hides the context error, because the caller's context has not ended.
	case bounded.Err() != nil && ctx.Err() == nil:
		return fmt.Errorf("%v: no answer within %v: %v", m, bound, err)
	default:
		return fmt.Errorf("%v: %w", m, err)
	}
}

func (c *LogClient) answered(m consensus.Member) {
	c.last.Store(new(publicKey(m.NodeKey)))
}

// ask calls one member after the other, once each, until one answers. It joins their errors.
func (c *LogClient) ask(ctx context.Context, hint uint64, call func(context.Context, peerpbconnect.LogClient) error) error {
	return c.askThese(ctx, c.candidates(hint), call)
}

func (c *LogClient) askThese(ctx context.Context, members []consensus.Member, call func(context.Context, peerpbconnect.LogClient) error) error {
	var errs []error
	for _, m := range members {
		err := c.attempt(ctx, m, c.node.opts.CallTimeout, call)
		if err == nil {
			return nil
		}
		errs = append(errs, asNotServing(err))
		if ctx.Err() != nil || c.node.closed() {
			break
		}
	}
	if len(errs) == 0 {
		errs = append(errs, fmt.Errorf("%w: nobody to ask", ErrNotServing))
	}
	return errors.Join(append(errs, ctx.Err())...)
}

// asNotServing converts an error about the connection to an ErrNotServing. It is for calls without
// effects, where it does not matter whether the call has arrived.
func asNotServing(err error) error {
	if errors.As(err, new(*remoteError)) || errors.Is(err, ErrNotServing) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrNotServing, err)
}

func (n *Node) closed() bool {
	select {
	case <-n.closing:
		return true
	default:
		return false
	}
}

// Bounds of the pause between rounds of attempts.
const (
	minPause = 5 * time.Millisecond
	maxPause = time.Second
)

// append has a member order r, and returns the LSN once r is durable at a quorum. Unlike after
// virtual.Log.Append, the entry may not be readable on this node yet.
//
// Append tries one member after the other, with the same record, until the record's fate is known
// or ctx ends. ErrRefused or ErrNoSpace if no member that answers accepts r. After these errors,
// ErrInvalid, ErrTooLarge, and ErrClosed or a context error without ErrUnknownFate, r is not in the
// log.
func (c *LogClient) append(ctx context.Context, r consensus.Record) (consensus.LSN, error) {
	if err := r.Validate(); err != nil {
		return 0, fmt.Errorf("append %s record %v: %w", r.App, r.ID, err)
	}
	req := &peerpb.AppendRequest{Record: consensus.AppendRecord(make([]byte, 0, r.Size()), r)}
	unknown := false
	end := func(err error) (consensus.LSN, error) {
		if unknown && !errors.Is(err, consensus.ErrUnknownFate) {
			err = fmt.Errorf("%w: %w", consensus.ErrUnknownFate, err)
		}
		return 0, fmt.Errorf("append %s record %v: %w", r.App, r.ID, err)
	}
	var last error
	for pause := minPause; ; wait.Backoff(ctx, c.node.closing, &pause, maxPause) {
		refused, others := error(nil), 0
		for _, m := range c.candidates(0) {
			if ctx.Err() != nil || c.node.closed() {
				break
			}
			lsn, err := c.appendAt(ctx, m, req)
			switch {
			case err == nil:
				return lsn, nil
			case errors.Is(err, consensus.ErrRefused), errors.Is(err, consensus.ErrNoSpace):
				refused = err
			case !errors.Is(err, ErrNotServing):
				others++
			}
			last = err
			unknown = unknown || !surelyNot(err)
			if errors.Is(err, consensus.ErrInvalid) || errors.Is(err, consensus.ErrTooLarge) || errors.Is(err, consensus.ErrExpired) {
				return end(err)
			}
		}
		if c.node.closed() {
			return end(errors.Join(consensus.ErrClosed, last))
		}
		if err := ctx.Err(); err != nil {
			return end(errors.Join(err, last))
		}
		if refused != nil && others == 0 { // every member that answered has refused
			return end(refused)
		}
	}
}

func (c *LogClient) appendAt(ctx context.Context, m consensus.Member, req *peerpb.AppendRequest) (lsn consensus.LSN, err error) {
	err = c.attempt(ctx, m, c.node.opts.CallTimeout, func(ctx context.Context, log peerpbconnect.LogClient) error {
		resp, err := log.Append(ctx, connect.NewRequest(req))
		if err == nil {
			lsn = consensus.LSN(resp.Msg.GetLsn())
		}
		return err
	})
	return lsn, err
}

// surelyNot reports whether an append's error means that the record is not in the log and never
// will be.
func surelyNot(err error) bool {
	if errors.Is(err, consensus.ErrUnknownFate) {
		return false
	}
	if errors.Is(err, ErrNotServing) {
		return true
	}
	if !errors.As(err, new(*remoteError)) {
		return false
	}
	refusals := []error{consensus.ErrRefused, consensus.ErrNoSpace, consensus.ErrInvalid, consensus.ErrTooLarge, consensus.ErrClosed, consensus.ErrSealed}
	return slices.ContainsFunc(refusals, func(kind error) bool { return errors.Is(err, kind) })
}

// tail returns the first unwritten LSN: with Fast the tail of the member that answers, with Consistent
// the tail of the log. digest is the log's digest before this LSN, or zero.
func (c *LogClient) tail(ctx context.Context, consistency consensus.Consistency) (tail consensus.LSN, digest consensus.Digest, err error) {
	err = c.ask(ctx, 0, func(ctx context.Context, log peerpbconnect.LogClient) error {
		resp, err := log.Tail(ctx, connect.NewRequest(&peerpb.TailRequest{Consistent: consistency == consensus.Consistent}))
		if err == nil {
			tail = consensus.LSN(resp.Msg.GetLsn())
			copy(digest[:], resp.Msg.GetDigest())
		}
		return err
	})
	if err != nil {
		return 0, digest, fmt.Errorf("tail of peers: %w", err)
	}
	return tail, digest, nil
}

// Fetch returns entries that start at from: at least one, at most those before end, and as many as
// fit one answer. hint is the member to ask first; 0: any. If no member has the entries, the error
// joins the members' errors, such as ErrTrimmed and ErrUnwritten.
func (c *LogClient) Fetch(ctx context.Context, hint uint64, from, end consensus.LSN) ([]consensus.Entry, error) {
	return c.fetch(ctx, hint, from, end, false)
}

// FetchStored is Fetch for the repair of entries that this node has already. They may lack any payload.
func (c *LogClient) FetchStored(ctx context.Context, from, end consensus.LSN) ([]consensus.Entry, error) {
	return c.fetch(ctx, 0, from, end, true)
}

func (c *LogClient) fetch(ctx context.Context, hint uint64, from, end consensus.LSN, repair bool) (entries []consensus.Entry, err error) {
	if from == 0 || from >= end {
		return nil, fmt.Errorf("fetch lsn %d to %d: %w", from, end, consensus.ErrInvalid)
	}
	err = c.ask(ctx, hint, func(ctx context.Context, log peerpbconnect.LogClient) error {
		resp, err := log.Read(ctx, connect.NewRequest(&peerpb.ReadRequest{From: uint64(from), End: uint64(end), Repair: repair}))
		if err == nil {
			if entries, err = decodeEntries(resp.Msg, from, end); err != nil {
				return nonsense(err)
			}
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("fetch lsn %d to %d: %w", from, end, err)
	}
	return entries, nil
}

// followOne follows one member until the member fails or the reader has enough. In the second case
// it returns nil.
func (c *LogClient) followOne(ctx context.Context, m consensus.Member, next *consensus.LSN, yield func([]consensus.Entry) bool) error {
	return c.attempt(ctx, m, 0, func(ctx context.Context, log peerpbconnect.LogClient) error {
		stream, err := log.Follow(ctx, connect.NewRequest(&peerpb.FollowRequest{From: uint64(*next)}))
		if err != nil {
			return err
		}
		defer func() { _ = stream.Close() }()
		for stream.Receive() {
			entries, err := decodeEntries(stream.Msg(), *next, 0)
			if err != nil {
				return nonsense(err)
			}
			c.answered(m)
			*next += consensus.LSN(len(entries))
			if !yield(entries) {
				return nil
			}
		}
		if err := stream.Err(); err != nil {
			return err
		}
		return errors.New("stream ended") // a Follow request has no end
	})
}

// nonsense reports an invalid answer. It hides the error's sentinels, because callers would take
// ErrInvalid for the peer's answer to the request.
func nonsense(err error) error { return fmt.Errorf("%w: %v", errNonsense, err) }

var errNonsense = errors.New("answer makes no sense")

// segments returns the stored segment list of the member that answers.
func (c *LogClient) segments(ctx context.Context) (segments []consensus.Segment, err error) {
	err = c.ask(ctx, 0, func(ctx context.Context, log peerpbconnect.LogClient) error {
		resp, err := log.Segments(ctx, connect.NewRequest(&peerpb.SegmentsRequest{}))
		if err != nil {
			return err
		}
		segments = nil
		for _, b := range resp.Msg.GetSegments() {
			seg, err := consensus.DecodeSegment(b)
			if err != nil {
				return nonsense(err)
			}
			segments = append(segments, seg)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("segments of peers: %w", err)
	}
	return segments, nil
}

// statusOf returns the state of the first of these members that answers.
func (c *LogClient) statusOf(ctx context.Context, members []consensus.Member) (status consensus.Status, err error) {
	err = c.askThese(ctx, members, func(ctx context.Context, log peerpbconnect.LogClient) error {
		resp, err := log.Status(ctx, connect.NewRequest(&peerpb.StatusRequest{}))
		if err != nil {
			return err
		}
		if status, err = decodeStatus(resp.Msg); err != nil {
			return nonsense(err)
		}
		return nil
	})
	return status, err
}
