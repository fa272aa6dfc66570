package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/share"
	"ledgerd/apps/zookeeper"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus/wait"
)

const (
	xidEvent       = -1
	xidPing        = -2
	stateConnected = 3 // in events

	// maxBatch is the length of a command with several requests.
	maxBatch = 256 << 10
)

// changesTree reports whether a request goes through the log.
func changesTree(op jute.Op) bool {
	switch op {
	case jute.OpCreate, jute.OpCreate2, jute.OpCreateContainer, jute.OpCreateTTL, jute.OpDelete, jute.OpSetData,
		jute.OpSetACL, jute.OpMulti, jute.OpCloseSession:
		return true
	}
	return false
}

// A header precedes each request.
type header struct {
	xid int32
	op  jute.Op
}

func readHeader(frame []byte) (h header, record []byte, err error) {
	r := jute.NewReader(frame)
	h = header{r.Int(), jute.Op(r.Int())}
	return h, r.Rest(), r.Err()
}

// request performs the request in a frame, and sometimes the next ones too.
func (c *conn) request(ctx context.Context, frame []byte) error {
	h, record, err := readHeader(frame)
	if err != nil {
		return err
	}
	c.received()
	c.budget.spend(ctx, c.opts.MaxRate)
	c.began = c.clock()
	switch {
	case h.op == jute.OpAuth, h.op == jute.OpSASL:
		err = c.authenticate(ctx, h, record)
	case !c.permitted(h.op, record):
		err = c.deny(h)
	case changesTree(h.op) && c.local:
		err = c.refuseChange(h)
	case changesTree(h.op) && zookeeper.Check(h.op, record) == nil:
		err = c.change(ctx, h, record)
	case h.op == jute.OpPing:
		c.View(c, nil, func(v zookeeper.View) {
			_ = c.chargeWatches(v) // it only releases the watches that have fired
			c.answer(header{xidPing, h.op}, v.Zxid(), jute.OK, nil)
		})
	case h.op == jute.OpSync:
		err = c.sync(ctx, h, record)
	default:
		c.prepareRead(ctx, h, record)
		err = c.read(h, record)
	}
	c.stats.latency(c.clock()-c.began, changesTree(h.op))
	if errors.As(err, new(unanswered)) {
		c.observe(h.op, jute.SystemError)
	}
	return err
}

// received notes that a request has arrived.
func (c *conn) received() {
	c.hear()
	c.stats.received.Add(1)
	c.trace.received.Add(1)
}

// answer adds an answer to the output. record appends what follows the header; nil: nothing.
func (c *conn) answer(h header, zxid int64, code jute.Code, record func(*jute.Writer)) {
	c.out.add(func(w *jute.Writer) {
		w.Int(h.xid)
		w.Long(zxid)
		w.Int(int32(code))
		if record != nil && (code == jute.OK || h.op == jute.OpSASL) { // Java reads the token before the code
			record(w)
		}
	})
	c.observe(h.op, code)
	c.stats.sent.Add(1)
	c.trace.sent.Add(1)
	c.trace.last.Store(&last{h, zxid})
}

// change sends a request through the log, with the changes that have arrived directly after it.
func (c *conn) change(ctx context.Context, first header, record []byte) error {
	c.holdEventsAfter(holdAll)
	defer c.holdEventsAfter(holdNone)
	r := c.try(first, record, false)
	if r != nil && !r.Large { // only the newest tree may refuse
		if err := c.catchUp(ctx); err != nil {
			return err
		}
		r = c.try(first, record, false)
	}
	if r != nil && r.Large {
		c.audit(first.op, record)
		return c.changeMuch(ctx, first, record)
	} else if r != nil && r.Panic == nil {
		return c.refuse(ctx, first, r)
	}
	headers := []header{first}
	batch := zookeeper.NewBatch(c.session, c.id, *c.ids.Load())
	batch.Add(first.op, record)
	c.audit(first.op, record)
	for headers[len(headers)-1].op != jute.OpCloseSession {
		frame, _ := c.in.peek()
		h, record, err := readHeader(frame)
		if err != nil || !changesTree(h.op) || zookeeper.Check(h.op, record) != nil || batch.Len()+len(frame) > maxBatch {
			break
		}
		if c.try(h, record, false) != nil || !c.permitted(h.op, record) { // it waits for the requests before it
			break
		}
		_, _ = c.in.next()
		c.received()
		headers = append(headers, h)
		batch.Add(h.op, record)
		c.audit(h.op, record)
	}
	c.stats.outstanding.Add(int64(len(headers)))
	defer c.stats.outstanding.Add(-int64(len(headers)))
	for done, command := 0, batch.Command(); done < len(headers); {
		results, err := c.propose(ctx, command)
		if err != nil {
			return err
		}
		for _, r := range results {
			if !r.Large {
				c.answerChange(headers[done], r)
			} else if err := c.changeMuch(ctx, headers[done], batch.Record(done)); err != nil {
				return err
			}
			done++
		}
		if done < len(headers) { // the budget has not paid for all
			command = batch.Part(done, min(done+2*len(results), len(headers)))
		}
	}
	if headers[len(headers)-1].op == jute.OpCloseSession {
		c.server.mu.Lock()
		c.attached = false
		c.server.mu.Unlock()
		return errEnd
	}
	return nil
}

// propose sends a command with requests through the log. After an error the connection ends, so the
// client learns that it does not know what has happened.
func (c *conn) propose(ctx context.Context, command []byte) (results []zookeeper.Result, err error) {
	err = c.await(ctx, func(ctx context.Context) error {
		out, err := c.log.Propose(access.WithClient(ctx, c.client), command)
		results, _ = out.Result.([]zookeeper.Result)
		return err
	})
	if err == nil && len(results) == 0 {
		err = errors.New("the command is malformed")
	}
	for _, r := range results {
		if r.Err == jute.SessionMoved || r.Err == jute.SessionExpired {
			return nil, fmt.Errorf("the session is not here any more: code %d", r.Err)
		}
		if r.Panic != nil {
			c.site.Logger.Error("request undone", "op", r.Op, "err", r.Panic)
		}
	}
	return results, err
}

func (c *conn) try(h header, record []byte, large bool) *zookeeper.Refusal {
	return c.Try(zookeeper.Trial{
		From: share.AtPort(c.client, zookeeper.App), Session: c.session, IDs: *c.ids.Load(), Op: h.op, Record: record, Quota: c.log.Quota(), Large: large,
	})
}

// changeMuch performs a request that exceeds the budget of an ordinary command.
func (c *conn) changeMuch(ctx context.Context, h header, record []byte) error {
	var r *zookeeper.Refusal
	err := c.await(ctx, func(ctx context.Context) error {
		if err := c.trials.Acquire(ctx, 1); err != nil {
			return err
		}
		defer c.trials.Release(1)
		if _, err := c.log.Sync(ctx); err != nil {
			return err
		}
		began := time.Now()
		r = c.try(h, record, true)
		return wait.Sleep(ctx, time.Since(began)) // the trial has held up all other clients
	})
	if err != nil {
		return err
	} else if r != nil && r.Panic == nil {
		return c.refuse(ctx, h, r)
	}
	batch := zookeeper.NewBatch(c.session, c.id, *c.ids.Load())
	batch.Add(h.op, record)
	results, err := c.propose(ctx, batch.Large())
	if err == nil {
		c.answerChange(h, results[0])
	}
	return err
}

// refuse answers a request that the newest tree has refused. The log gets an empty request in its place,
// because a refused request has a zxid in ZooKeeper.
func (c *conn) refuse(ctx context.Context, h header, r *zookeeper.Refusal) error {
	if r.Param != "" {
		c.refusedBy(ctx, r.Param)
	}
	empty := zookeeper.NewBatch(c.session, c.id, nil)
	empty.Add(jute.OpError, nil)
	results, err := c.propose(ctx, empty.Command())
	if err == nil {
		r.Zxid = results[0].Zxid
		c.answerChange(h, r.Result)
	}
	return err
}

// catchUp waits until this node has applied everything that was acknowledged before.
func (c *conn) catchUp(ctx context.Context) error {
	return c.await(ctx, func(ctx context.Context) error {
		_, err := c.log.Sync(ctx)
		return err
	})
}

// writeResult appends the record that answers a successful change.
func writeResult(w *jute.Writer, r zookeeper.Result) {
	switch r.Op {
	case jute.OpCreate:
		w.String(r.Path)
	case jute.OpCreate2, jute.OpCreateContainer, jute.OpCreateTTL:
		w.String(r.Path)
		w.Stat(&r.Stat)
	case jute.OpSetData, jute.OpSetACL:
		w.Stat(&r.Stat)
	case jute.OpMulti:
		writeMulti(w, r.Multi)
	}
}

func writeMulti(w *jute.Writer, parts []zookeeper.Result) {
	for _, part := range parts {
		op := part.Op
		if op == jute.OpCreateContainer || op == jute.OpCreateTTL {
			op = jute.OpCreate2
		}
		w.MultiHeader(jute.MultiHeader{Type: op, Err: part.Err})
		if op == jute.OpError {
			w.Int(int32(part.Err))
		} else {
			writeResult(w, part)
		}
	}
	w.MultiHeader(jute.MultiHeader{Type: jute.OpError, Done: true, Err: -1})
}

// sync answers after this node has applied everything that was acknowledged before.
func (c *conn) sync(ctx context.Context, h header, record []byte) error {
	path := jute.NewReader(record).String()
	if err := c.catchUp(ctx); err != nil {
		return err
	}
	c.View(c, nil, func(v zookeeper.View) {
		c.answer(h, v.Zxid(), jute.OK, func(w *jute.Writer) { w.String(path) })
	})
	return nil
}
