package kafka

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/semaphore"

	"ledgerd/apps"
	"ledgerd/apps/kit/filestore"
	"ledgerd/apps/kit/port"
	"ledgerd/apps/topics"
	"ledgerd/consensus"
	"ledgerd/consensus/metric"
)

const (
	// The read-ahead limits of a connection, including the requests in progress.
	aheadFrames, aheadBytes = 64, 8 << 20
	writeTimeout            = time.Minute
)

type conn struct {
	*server
	port.Conn
	login

	frames chan frame
	ahead  *semaphore.Weighted
	gone   chan struct{} // closed when no further frame will come

	leftOut map[topics.PartitionID]int // of how many fetches in a row; see readAll
}

// A frame is an undecoded request. reservation pays for all memory of the request.
type frame struct {
	bytes       []byte
	reservation *port.Reservation
}

func (f frame) isProduce() bool {
	return len(f.bytes) >= 2 && int16(binary.BigEndian.Uint16(f.bytes)) == produceKey
}

func (c *conn) release(f frame) {
	f.reservation.Close()
	c.ahead.Release(int64(min(len(f.bytes), aheadBytes)))
}

func (s *server) serveConn(ctx context.Context, accepted port.Conn) {
	c := &conn{server: s, Conn: accepted, frames: make(chan frame, aheadFrames), ahead: semaphore.NewWeighted(aheadBytes), gone: make(chan struct{})}
	ctx, cancel := s.log.WhileQuorum(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { c.Close() })
	if errors.Is(context.Cause(ctx), apps.ErrNoQuorum) {
		s.requests.Count("connect", metric.Failed)
	}
	err := cmp.Or(context.Cause(ctx), c.identify(ctx))
	if err == nil {
		defer func() { c.unwatch() }()
		var reading sync.WaitGroup
		var readErr error
		reading.Go(func() { readErr = c.read(ctx) })
		defer func() { // also after a panic
			for f := range c.frames {
				f.reservation.Close()
			}
		}()
		defer cancel()
		err = c.run(ctx)
		cancel()
		reading.Wait()
		err = cmp.Or(err, readErr)
	}
	switch {
	case errors.Is(err, errMalformed):
		s.malformed.Inc()
		s.complain("connection closed", c.RemoteAddr(), err)
	case errors.Is(err, port.ErrNoMemory):
		s.complain("connection closed", c.RemoteAddr(), err)
	case !errors.Is(err, io.EOF):
		s.env.Logger.Debug("connection ended", "client", c.RemoteAddr().String(), "err", err)
	}
}

// read passes frames to run until the client stops sending. Queued frames are still handled,
// because a producer with acks=0 does not wait.
func (c *conn) read(ctx context.Context) error {
	defer close(c.frames)
	defer close(c.gone)
	for in := bufio.NewReaderSize(c, 8<<10); ; {
		length, err := frameLength(in, c.trusted.Load)
		if err == nil {
			err = c.ahead.Acquire(ctx, int64(min(length, aheadBytes)))
		}
		if err != nil {
			return err
		}
		f := frame{reservation: c.port.Memory().Open(c.Conn.Client(), c.Conn)}
		if len(c.frames) > 0 { // a connection has its free bytes only once
			err = f.reservation.Await(ctx, port.FreeBytes)
		}
		if err == nil {
			f.bytes, err = c.buffers.readFrame(ctx, in, length, f.reservation)
		}
		if err == nil {
			select {
			case c.frames <- f:
				continue
			case <-ctx.Done():
			}
		}
		f.reservation.Close()
		return cmp.Or(err, ctx.Err())
	}
}

// run answers the frames in their order.
func (c *conn) run(ctx context.Context) error {
	for f, more := <-c.frames; more; {
		together, waiting := []frame{f}, false
		for f.isProduce() && !c.rawTokens && !waiting && len(c.frames) > 0 && len(together) < aheadFrames {
			if f = <-c.frames; f.isProduce() {
				together = append(together, f)
			} else {
				waiting = true
			}
		}
		if err := c.handle(ctx, together); err != nil {
			f.reservation.Close()
			return err
		}
		if !waiting {
			f, more = <-c.frames
		}
	}
	return nil
}

// handle answers one frame, or several Produce requests.
func (c *conn) handle(ctx context.Context, frames []frame) error {
	for _, f := range frames {
		defer c.release(f)
	}
	if c.rawTokens {
		return c.rawToken(ctx, frames[0])
	}
	requests, begin := make([]*request, len(frames)), time.Now()
	for i, f := range frames {
		var err error
		if requests[i], err = c.open(ctx, f); err != nil {
			return err
		}
	}
	defer func() {
		for _, r := range requests {
			r.observe(time.Since(begin))
			r.giveBack()
		}
	}()
	if c.trusted.Load() { // an untrusted client stays unauthenticated at the port, and is closed soon
		if err := c.Hold(); err != nil {
			return err
		}
		defer c.Release()
	}
	r := requests[0]
	if r.key == produceKey {
		return c.produce(ctx, requests)
	}
	answer := r.body.ResponseKind()
	if c.apis[r.key].handle(port.WithReservation(ctx, r.reservation), r, answer); r.failed != nil {
		return r.failed
	}
	return cmp.Or(c.write(r.reservation, appendAnswer(r.borrow(256 + r.answerBytes)[:0], r.header, answer)), r.last)
}

func (c *conn) write(reservation *port.Reservation, answer []byte) error {
	return reservation.Send(len(answer), func() error {
		c.SetWriteDeadline(time.Now().Add(writeTimeout))
		_, err := c.Write(answer)
		return err
	})
}

type request struct {
	*topics.Request
	conn *conn
	header
	body        kmsg.Request
	reservation *port.Reservation

	borrowed    [][]byte       // of server.buffers
	answerBytes int            // about the size of a large answer
	failed      error          // closes the connection without an answer (invariant 2)
	last        error          // closes the connection after the answer
	outcome     metric.Outcome // the worst of its parts
}

func (c *conn) open(ctx context.Context, f frame) (_ *request, err error) {
	r := &request{Request: c.NewRequest(c.log, c.client), conn: c, reservation: f.reservation}
	if r.header, r.body, err = decode(f.bytes, c.apis, f.reservation); err != nil {
		return nil, err
	}
	if r.key == produceKey { // its commands copy the batches
		r.borrowed = append(r.borrowed, f.bytes)
	}
	if r.key != apiVersionsKey && r.key != saslHandshakeKey && r.key != saslAuthenticateKey {
		if err := c.admit(); err != nil {
			c.requests.Count(kmsg.NameForKey(r.key), metric.Refused)
			c.complain("request refused", c.RemoteAddr(), err)
			return nil, fmt.Errorf("%s: %w", kmsg.NameForKey(r.key), err)
		}
	}
	// A command has two copies on its way into the log.
	return r, cmp.Or(ctx.Err(), f.reservation.Reserve(2*min(len(f.bytes), topics.MaxBatchBytes)))
}

// code returns Kafka's code for an error, or 0 for nil. Any other error fails the request.
func (r *request) code(err error) int16 {
	if errors.Is(err, apps.ErrFormerWriter) {
		err = cmp.Or(r.elsewhere(), err)
	} else if errors.Is(err, filestore.ErrUnavailable) {
		err, r.outcome = r.storageError(), metric.Failed
	} else if topics.Abortable(err) && (r.version >= 11 || r.key != produceKey && r.version >= 4) { // of Produce and TxnOffsetCommit
		err = kerr.TransactionAbortable
	}
	if known, ok := errors.AsType[*kerr.Error](err); ok {
		r.outcome = max(r.outcome, metric.Refused)
		if errors.Is(err, consensus.ErrNoSpace) || known == kerr.KafkaStorageError || known == kerr.UnknownServerError {
			r.outcome = metric.Failed
		}
		return known.Code
	} else if err != nil {
		if !errors.Is(err, io.EOF) { // the client has left a long poll
			r.outcome = metric.Failed
		}
		r.failed = cmp.Or(r.failed, err)
		return kerr.RequestTimedOut.Code
	}
	return 0
}

// storageError returns the error after which clients repeat a read. As in Kafka, an old client gets one that it knows.
func (r *request) storageError() error {
	if kmsg.Key(r.key) == kmsg.Fetch && r.version < 6 {
		return kerr.NotLeaderForPartition
	}
	return kerr.KafkaStorageError
}

// elsewhere returns the error after which clients look up the broker for this request again. It is nil
// for a request that any broker takes, which clients repeat after a closed connection.
func (r *request) elsewhere() error {
	switch kmsg.Key(r.key) {
	case kmsg.Produce, kmsg.DeleteRecords:
		return kerr.NotLeaderForPartition
	case kmsg.CreateTopics, kmsg.DeleteTopics, kmsg.CreatePartitions:
		return kerr.NotController
	case kmsg.JoinGroup, kmsg.SyncGroup, kmsg.Heartbeat, kmsg.LeaveGroup, kmsg.OffsetCommit, kmsg.OffsetDelete, kmsg.DeleteGroups,
		kmsg.ConsumerGroupHeartbeat, kmsg.AddPartitionsToTxn, kmsg.AddOffsetsToTxn, kmsg.TxnOffsetCommit, kmsg.EndTxn:
		return kerr.NotCoordinator
	case kmsg.Metadata: // has tried to create a topic
		return kerr.LeaderNotAvailable
	}
	if in, ok := r.body.(*kmsg.InitProducerIDRequest); ok && in.TransactionalID != nil {
		return kerr.NotCoordinator
	}
	return nil
}

// observe counts the request. Three kinds wait for messages or for other members of a group.
func (r *request) observe(took time.Duration) {
	switch name := kmsg.NameForKey(r.key); kmsg.Key(r.key) {
	case kmsg.Fetch, kmsg.JoinGroup, kmsg.SyncGroup:
		r.conn.requests.Count(name, r.outcome)
	default:
		r.conn.requests.Observe(name, r.outcome, took)
	}
}

// explain is code with the error's text.
func (r *request) explain(err error) (int16, *string) {
	if err == nil {
		return 0, nil
	}
	return r.code(err), new(err.Error())
}

// sync reports whether this node could catch up.
func (r *request) sync(ctx context.Context) bool { return r.code(r.Sync(ctx)) == 0 }

// reserve finds memory for a large part of the response, and reports whether to continue.
func (r *request) reserve(bytes int) bool {
	return r.failed == nil && r.code(r.reservation.Reserve(bytes)) == 0
}

// A plan lists the operations of a request, each with a callback to fill the response.
type plan struct {
	ops  []topics.Op
	then []func(topics.Result)
}

// add adds an operation. If err is not nil, add calls then with err instead.
func (p *plan) add(err error, op topics.Op, then func(topics.Result)) {
	if err != nil {
		then(topics.Result{Err: err})
		return
	}
	p.ops, p.then = append(p.ops, op), append(p.then, then)
}

func (r *request) run(ctx context.Context, p *plan) {
	if r.failed == nil {
		for i, result := range r.Do(ctx, p.ops...) {
			p.then[i](result)
		}
	}
}

// do is Do for a single operation, unless err is set or the request has failed.
func (r *request) do(ctx context.Context, err error, op topics.Op) topics.Result {
	if err = cmp.Or(err, r.failed); err != nil {
		return topics.Result{Err: err}
	}
	return r.Do(ctx, op)[0]
}

// pause waits for wake or the timer. The request fails if the client or the quorum is gone.
func (r *request) pause(ctx context.Context, wake <-chan struct{}, timer <-chan time.Time) (woken bool) {
	select {
	case <-wake:
		return true
	case <-timer:
	case <-r.conn.gone:
		r.code(io.EOF)
	case <-ctx.Done():
		r.code(context.Cause(ctx))
	}
	return false
}

func text(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

func nullable(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}
