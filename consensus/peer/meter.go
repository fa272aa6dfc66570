package peer

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/budget"
	"ledgerd/consensus/peer/peerpb/peerpbconnect"
)

// This file charges connections and calls to their peer's account (invariant 11).

func (n *Node) account(key publicKey) *budget.Account {
	return n.budget.Account(key, n.opts.Roster.Rights(key[:]).member)
}

// Budget returns the accounts of the other nodes, for an engine that has connections of its own.
func (n *Node) Budget() *budget.Budget { return n.budget }

// Blame counts and logs that a node has served false data. It logs at most one line a minute for
// each node. m must have answered a call.
func (p *Peers) Blame(m consensus.Member, err error) { p.client.node.blame(m, err) }

func (n *Node) blame(m consensus.Member, err error) {
	n.account(publicKey(m.NodeKey)).Blame(budget.Invalid, fmt.Errorf("%v: %w", m, err))
}

// count passes an accepted connection from the gate to its owner's account, and returns the owner.
// It runs after the handshake, because crypto/tls calls VerifyConnection before the peer has proved
// its key. The error is Account.Connect's.
func (n *Node) count(secured *tls.Conn, kind budget.Kind) (publicKey, error) {
	c := secured.NetConn().(*conn)
	key := *c.key.Load()
	if c.account.Load() != nil {
		return key, nil
	}
	c.visit.Done()
	c.account.Store(n.account(key))
	return key, c.account.Load().Connect(kind, c)
}

// connState implements http.Server.ConnState. An HTTP/2 connection becomes active with its preface.
// So the spare connections do not count that Go's client dials in a burst and closes unused.
func (n *Node) connState(c net.Conn, state http.ConnState) {
	secured := c.(*tls.Conn)
	raw := secured.NetConn().(*conn)
	switch a := raw.account.Load(); {
	case state == http.StateActive:
		_, _ = n.count(secured, budget.Calls) // it replaces an older one instead of failing
	case state == http.StateClosed && a != nil:
		a.Disconnect(raw)
	}
}

type connKey struct{}

// A call has the memory of one call of the log service, and writes its answers.
type call struct {
	http.ResponseWriter
	conn            net.Conn
	account         *budget.Account
	request, answer budget.Hold
	unsent          []byte
}

type callKey struct{}

func callOf(ctx context.Context) *call { return ctx.Value(callKey{}).(*call) }

// meter serves a call within the caller's budget. If it returns an error, it has written nothing.
func (n *Node) meter(next http.Handler, key publicKey, w http.ResponseWriter, r *http.Request) error {
	ctx, a := r.Context(), n.account(key)
	c := &call{ResponseWriter: w, conn: ctx.Value(connKey{}).(net.Conn), account: a, request: a.Hold(budget.ForCalls), answer: a.Hold(budget.ForCalls)}
	defer c.request.Release()
	defer c.answer.Release()
	body, err := c.read(r)
	if err := cmp.Or(err, a.Spend(ctx, budget.CallWork+time.Duration(len(body))*budget.ByteWork)); err != nil {
		return fmt.Errorf("%w: %w", ErrNotServing, err)
	}
	r = r.WithContext(context.WithValue(ctx, callKey{}, c))
	r.Body = io.NopCloser(io.MultiReader(bytes.NewReader(body))) // which drops the bytes at their end
	next.ServeHTTP(c, r)
	c.sendRest()
	return nil
}

// read returns the request, or enough of it to show that it is too large. Connect would wait for a
// slow caller with a recycled buffer, which may have megabytes however small the request is.
func (c *call) read(r *http.Request) (body []byte, err error) {
	defer r.Body.Close()
	size := int64(maxRequestBytes + envelopeBytes + 1)
	if r.ContentLength >= 0 {
		size = min(size, r.ContentLength)
	} else if body, err = io.ReadAll(io.LimitReader(r.Body, budget.FreeBytes)); err != nil || len(body) < budget.FreeBytes {
		return body, err
	}
	// Other calls could keep the memory for ever, while they wait for an entry or for more memory.
	if path := r.URL.Path; size > budget.FreeBytes && path != peerpbconnect.LogAppendProcedure && path != peerpbconnect.LogPrepareProcedure {
		err := fmt.Errorf("%w: a request to %.64q of more than %d bytes", consensus.ErrTooLarge, path, budget.FreeBytes)
		c.account.Blame(budget.Invalid, err)
		return nil, err
	}
	if err := c.request.Take(int(size)); err != nil {
		return nil, err
	}
	all := bytes.NewBuffer(append(make([]byte, 0, size+bytes.MinRead), body...))
	c.request.Transfer(c.conn, func() { _, err = all.ReadFrom(io.LimitReader(r.Body, size-int64(len(body)))) })
	return all.Bytes(), err
}

// Write implements http.ResponseWriter. If p is a small part of a recycled buffer, Write keeps a copy
// for later, so that a slow caller cannot pin more memory than it is charged for.
func (c *call) Write(p []byte) (int, error) {
	if c.unsent != nil || cap(p) > len(p)+len(p)/4+budget.FreeBytes {
		c.unsent = append(c.unsent, p...)
		return len(p), nil
	}
	return c.send(p)
}

func (c *call) send(p []byte) (n int, err error) {
	c.transfer(func() { n, err = c.ResponseWriter.Write(p) })
	return n, err
}

func (c *call) transfer(f func()) {
	c.request.Transfer(c.conn, func() { c.answer.Transfer(c.conn, f) })
}

func (c *call) sendRest() {
	if c.unsent != nil {
		_, _ = c.send(c.unsent) // a failure also ends the call's context
		c.unsent = nil
	}
}

// Flush implements http.Flusher.
func (c *call) Flush() {
	c.sendRest()
	c.transfer(c.ResponseWriter.(http.Flusher).Flush)
}

// meterAnswers makes the answer of each unary call in a turn of the caller, and within its memory. A
// handler with a large answer may run more than once. The exceptions wait for the log or for other
// nodes, and have small answers.
func meterAnswers(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		switch req.Spec().Procedure {
		case peerpbconnect.LogAppendProcedure, peerpbconnect.LogTailProcedure, peerpbconnect.LogPrepareProcedure, peerpbconnect.LogWitnessProcedure:
			return next(ctx, req)
		}
		return budget.Make(ctx, &callOf(ctx).answer, func() (connect.AnyResponse, int, error) {
			resp, err := next(ctx, req)
			if err != nil {
				return nil, 0, err
			}
			return resp, proto.Size(resp.Any().(proto.Message)), nil
		})
	}
}

// sendMetered is meterAnswers for one answer of a stream.
func sendMetered[M any](ctx context.Context, stream *connect.ServerStream[M], build func() (*M, error)) error {
	c := callOf(ctx)
	c.answer = c.account.Hold(budget.ForStreams)
	defer c.answer.Release()
	answer, err := budget.Make(ctx, &c.answer, func() (*M, int, error) {
		answer, err := build()
		return answer, proto.Size(any(answer).(proto.Message)), err
	})
	if err != nil {
		return err
	}
	return stream.Send(answer)
}

// appendFor appends a record within the caller's part of the engine's queue. An engine cannot take back
// a record that it has sent on. So if the caller gives up, the append goes on for CallTimeout, and
// stays charged.
func (n *Node) appendFor(ctx context.Context, r consensus.Record) (consensus.LSN, error) {
	release, err := callOf(ctx).account.Enqueue(ctx, r.Size())
	if err != nil {
		return 0, err
	}
	appending, cancel := context.WithCancel(context.Background())
	var lsn consensus.LSN
	done := make(chan error, 1)
	n.wait.Go(func() {
		defer release()
		defer cancel()
		done <- n.log.use(appending, func(ctx context.Context, log Log) (err error) {
			lsn, err = log.Append(ctx, r)
			return err
		})
	})
	select {
	case err := <-done:
		return lsn, err
	case <-ctx.Done():
		time.AfterFunc(n.opts.CallTimeout, cancel)
		return 0, fmt.Errorf("%w: %w", consensus.ErrUnknownFate, ctx.Err())
	}
}

// Work calls f, the costly part of an Attester, after the Attester has waited for its LSN. If ctx
// belongs to another node's call, f runs within that node's budget. The error is f's or ctx's.
func Work(ctx context.Context, f func() error) error {
	if c, ok := ctx.Value(callKey{}).(*call); ok {
		return c.account.Work(ctx, f)
	}
	return f()
}

// A meteredTunnel charges its bytes to the node at the other end.
type meteredTunnel struct {
	*tls.Conn
	account *budget.Account
}

var _ budget.Conn = meteredTunnel{}

// Blame implements budget.Conn.
func (t meteredTunnel) Blame(err error) { t.account.Blame(budget.Invalid, err) }

// Spend implements budget.Conn.
func (t meteredTunnel) Spend(work time.Duration) { _ = t.account.Spend(context.Background(), work) }

func (t meteredTunnel) Read(p []byte) (int, error) {
	n, err := t.Conn.Read(p)
	t.Spend(time.Duration(n) * budget.ByteWork)
	return n, err
}

func (t meteredTunnel) Write(p []byte) (int, error) {
	t.Spend(time.Duration(len(p)) * budget.ByteWork)
	return t.Conn.Write(p)
}
