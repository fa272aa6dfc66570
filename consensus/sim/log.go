package sim

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/virtual"
)

// This file does the work of virtual.Log: appends and reads that continue across segments, the
// preparation of the next segment, and attempts. Package consensus makes the decisions (Appending,
// Switcher, Attempt). Where virtual.Log waits, this file uses callbacks.

// call is an append or a read in progress.
type call struct {
	n      *node
	done   bool
	over   bool   // the caller no longer waits
	cancel func() // gives up the current try; nil: the call waits for another link
	try    func()
	end    func(error)
}

// begin starts a call, which ends by itself after timeout.
func (n *node) begin(timeout time.Duration, end func(error)) *call {
	c := &call{n: n, end: end}
	kept := n.calls[:0]
	for _, old := range n.calls {
		if !old.done {
			kept = append(kept, old)
		}
	}
	n.calls = append(kept, c)
	n.after(timeout, func() {
		if c.over = true; c.cancel != nil {
			c.cancel()
		} else {
			c.fail(context.DeadlineExceeded)
		}
	})
	return c
}

func (c *call) fail(err error) {
	if !c.done {
		c.done = true
		c.end(err)
	}
}

// again tries again: after a pause, or if there is none, once the link is another than tried.
func (c *call) again(pause time.Duration, tried link) {
	c.cancel = nil
	retry := func() {
		if !c.done {
			c.try()
		}
	}
	switch {
	case c.over:
		c.fail(context.DeadlineExceeded)
	case pause > 0:
		c.n.after(pause, retry)
	case c.n.link.loglet != tried.loglet:
		c.n.after(0, retry)
	default:
		c.n.waiting = append(c.n.waiting, retry)
	}
}

// append does the work of virtual.Log.Append.
func (n *node) append(r consensus.Record, timeout time.Duration, done func(consensus.LSN, error)) {
	var state virtual.Appending
	accepts := r.Forwarded() && r.Author == 0
	c := n.begin(timeout, func(err error) {
		if errors.Is(err, errCrashed) {
			done(0, unknown(err)) // the node can report nothing any more
			return
		}
		done(0, state.Err(err))
	})
	pause := 5 * time.Millisecond
	c.try = func() {
		if n.store.Expired(r) {
			lsn, err := n.store.Outcome(r)
			c.done = true
			done(lsn, err)
			return
		}
		l := n.link
		if l.loglet == nil {
			c.again(0, l)
			return
		}
		if accepts {
			r = l.seg.Accept(n.key, r)
		}
		c.cancel = l.loglet.append(r, func(o consensus.Offset, err error) {
			if c.done {
				return
			}
			lsn, next := state.Answered(l.seg, o, err, c.over)
			switch next = n.w.opts.Plant.answered(next, err); next {
			case virtual.AppendDone:
				c.done = true
				done(n.w.opts.Plant.lsn(n, l.seg, lsn), nil)
			case virtual.AppendEnd:
				c.fail(err)
			case virtual.AppendElsewhere:
				c.again(0, l)
			case virtual.AppendAgain:
				c.again(pause, l)
				pause = min(2*pause, 200*time.Millisecond)
			}
		})
	}
	c.try()
}

// tail does the work of virtual.Log.Tail, with Consistent.
func (n *node) tail(timeout time.Duration, done func(consensus.LSN, error)) {
	c := n.begin(timeout, func(err error) { done(0, err) })
	c.try = func() {
		l := n.link
		if l.loglet == nil {
			c.again(0, l)
			return
		}
		c.cancel = l.loglet.tail(func(t consensus.Tail, err error) {
			switch {
			case c.done:
			case err == nil && !t.Sealed:
				c.done = true
				done(l.seg.LSN(t.Offset), nil)
			case err != nil && !errors.Is(err, consensus.ErrClosed):
				c.fail(err)
			default:
				c.again(0, l)
			}
		})
	}
	c.try()
}

// poll waits until ready returns true, for at most timeout.
func (n *node) poll(timeout time.Duration, ready func() bool, then func(error)) {
	if ready() {
		then(nil)
		return
	}
	if timeout <= 0 {
		then(context.DeadlineExceeded)
		return
	}
	pause := n.w.between(5*time.Millisecond, 40*time.Millisecond)
	n.after(pause, func() { n.poll(timeout-pause, ready, then) })
}

// read returns a consistent tail, and this node's digest of the log before it.
func (n *node) read(timeout time.Duration, done func(consensus.LSN, consensus.Digest, error)) {
	n.tail(timeout, func(tail consensus.LSN, err error) {
		if err != nil {
			done(0, consensus.Digest{}, err)
			return
		}
		n.poll(timeout, func() bool { return n.store.Next() >= tail }, func(err error) {
			if err != nil {
				done(0, consensus.Digest{}, err)
				return
			}
			digest, err := n.store.DigestAt(tail - 1)
			n.w.must(err, "%v reads lsn %d", n, tail-1)
			if lo := max(n.store.Trimmed()+1, tail-min(tail, 4)); lo < tail { // the node may have trimmed past the tail by now
				n.entries(lo, tail)
			}
			done(tail, digest, nil)
		})
	})
}

// entries returns [lo, hi). The node must hold all of them. The store verifies each entry.
func (n *node) entries(lo, hi consensus.LSN) []consensus.Entry {
	entries, err := n.store.Read(context.Background(), lo, hi)
	n.w.must(err, "%v reads lsn %d to %d", n, lo, hi)
	return entries
}

// hands returns a node's answer to a request for entries. A node whose copy differs hands out
// nothing, because an observer would copy the difference (package observer, "What is verified, and
// what is trusted").
func (n *node) hands(lo, hi consensus.LSN) handed {
	switch {
	case n.rotten != 0, n.missed:
		return handed{}
	case lo <= n.store.Trimmed():
		return handed{trimmed: true}
	}
	next := n.store.Next()
	if lo >= next {
		return handed{}
	}
	entries := n.entries(lo, min(hi, next))
	for len(consensus.WholeGroups(entries)) == 0 {
		hi++
		entries = n.entries(lo, hi)
	}
	return handed{entries: consensus.WholeGroups(entries)}
}

// applies performs something that may add entries, and shows them to the checker.
func (n *node) applies(do func() error) error {
	before := n.store.Next()
	err := do()
	n.w.check.stored(n)
	n.scan(before, n.store.Next())
	n.durable = max(n.durable, consensus.Epoch(len(n.store.Segments()))) // a Seal is synced
	if n.epoch < consensus.Epoch(len(n.store.Segments())) {
		n.after(n.w.about(time.Millisecond), func() { n.step(virtual.SwitchInputs{}) })
	}
	return err
}

// orders reports whether the node can order records of other nodes.
func (n *node) orders() bool {
	return n.switcher.Running() && n.switcher.Role() == consensus.Orders
}

// applied returns the LSN up to which the application has applied the stored log.
func (n *node) applied() consensus.LSN { return min(n.store.Next()-1, n.app.applied) }

// prepare does the work of virtual.Log.Prepare.
func (n *node) prepare(p consensus.Prepare, done func(consensus.Ready, error)) {
	if n.server {
		n.prepareServer(p, done)
		return
	}
	q := p.Request
	refuse := func(err error) { done(consensus.Ready{}, err) }
	if _, ok := q.Spec.Member(n.public()); !ok {
		refuse(fmt.Errorf("%w: not among the members", consensus.ErrInvalid))
		return
	}
	if err := q.Spec.Validate(); err != nil {
		refuse(err)
		return
	}
	n.tail(prepareTimeout, func(tail consensus.LSN, err error) {
		if err != nil {
			refuse(err)
			return
		}
		n.poll(prepareTimeout, func() bool { return n.store.Next() >= tail }, func(err error) {
			if err != nil {
				refuse(err)
				return
			}
			segments := n.store.Segments()
			if err := q.Authorised(segments[len(segments)-1], p.Signatures); err != nil {
				refuse(err)
				return
			}
			n.allowVoting(p, done)
		})
	})
}

// allowVoting is the second part: the node allows its disk to vote, and connects to the next members.
func (n *node) allowVoting(p consensus.Prepare, done func(consensus.Ready, error)) {
	q := p.Request
	write := func() error { return n.store.AllowVoting(q.Epoch) }
	if n.torn(write) {
		return
	}
	n.w.must(write(), "%v vouches for epoch %d", n, q.Epoch)
	if err := n.createSequence(q.Segment()); err != nil {
		done(consensus.Ready{}, fmt.Errorf("%w: %w", consensus.ErrUnfit, err))
		return
	}
	n.prepared[q.Segment().Identity] = true
	n.connect(q.Segment(), prepareTimeout, func(reach consensus.MemberSet, err error) {
		if err != nil {
			done(consensus.Ready{}, err)
			return
		}
		n.state(p, reach, done)
	})
}

// connect finds out which of the next nodes have prepared the epoch too, and answer. That takes both
// directions of the network. It repeats the question until they may begin the epoch.
func (n *node) connect(next consensus.Segment, timeout time.Duration, done func(consensus.MemberSet, error)) {
	const round = 200 * time.Millisecond
	var reach consensus.MemberSet
	self, left := next.Spec.Place(n.public()), len(next.Spec.Nodes())
	heard := func(place int, connected bool) {
		if connected {
			reach.Add(place)
		}
		if left--; left > 0 {
			return
		}
		switch {
		case next.Spec.MayBegin(reach):
			done(reach, nil)
		case timeout <= round:
			done(reach, consensus.ErrUnreachable)
		default:
			n.after(n.w.about(5*time.Millisecond), func() { n.connect(next, timeout-round, done) })
		}
	}
	for place, m := range next.Spec.Nodes() {
		to := n.w.operator.node(m)
		if to == n || !next.Spec.Linked(self, place) {
			heard(place, true)
			continue
		}
		n.call(to, round, func(reply func(any)) { reply(to.prepared[next.Identity] || to.duty(next) != nil) }, func(v any, err error) {
			connected, _ := v.(bool)
			heard(place, err == nil && connected)
		})
	}
}

// state is the last part: the node waits until its application has reached an LSN, and signs its
// attestation.
func (n *node) state(p consensus.Prepare, reach consensus.MemberSet, done func(consensus.Ready, error)) {
	q := p.Request
	n.poll(prepareTimeout, func() bool { return n.app.attached && n.applied() >= p.At }, func(err error) {
		if err != nil {
			done(consensus.Ready{}, err)
			return
		}
		digest, err := n.store.DigestAt(p.At)
		if err != nil {
			done(consensus.Ready{}, err)
			return
		}
		n.say("is ready for epoch %d at lsn %d", q.Epoch, p.At)
		done(consensus.SignReady(n.key, q.Hash(), p.At, digest, n.app.stateHash(p.At), reach), nil)
	})
}

// attempt performs a virtual.Attempt, as virtual.Log.Reconfigure does. It ends with its node.
type attempt struct {
	n       *node
	a       *virtual.Attempt
	request consensus.Request
	ended   bool
}

func (n *node) reconfigure(q consensus.Request, signatures []consensus.Signature) {
	a, err := virtual.NewAttempt(virtual.AttemptOptions{Timeout: 3 * time.Second, Grace: 200 * time.Millisecond}, n.store.Segments(), q, signatures, n.applied(), n.mono())
	n.say("attempts epoch %d with %s: %v", q.Epoch, n.w.operator.names(q.Spec), err)
	if err != nil {
		return
	}
	n.dropEnded()
	n.w.stats.Attempts++
	t := &attempt{n: n, a: a, request: q}
	n.attempts = append(n.attempts, t)
	t.step(virtual.AttemptInputs{})
}

func (n *node) dropEnded() {
	kept := n.attempts[:0:0]
	for _, t := range n.attempts {
		if !t.ended {
			kept = append(kept, t)
		}
	}
	n.attempts = kept
}

func (t *attempt) step(in virtual.AttemptInputs) {
	if t.ended {
		return
	}
	n := t.n
	in.Now, in.Segments = n.mono(), n.store.Segments()
	in.Started = n.status().Started
	before := t.a.Progress().Stage
	act := t.a.Step(in)
	for _, m := range act.Prepare {
		t.prepare(m)
	}
	for _, m := range act.Ask {
		t.ask(m)
	}
	if r := act.Append; r != nil {
		n.w.operator.sealing(t.request)
		n.w.check.offered(r.ID)
		n.append(*r, callTimeout, func(lsn consensus.LSN, err error) {
			if err == nil {
				n.w.check.acked(n, r.ID, lsn)
			}
			if n.up {
				t.step(virtual.AttemptInputs{Appended: &virtual.AppendAnswer{Err: err}})
			}
		})
	}
	if now := t.a.Progress(); now.Stage != before || now.Stage == virtual.Complete || now.Stage == virtual.Abandoned {
		n.say("attempt at epoch %d: %v, %v", t.request.Epoch, now.Stage, now.Err)
		if t.ended = now.Stage == virtual.Complete || now.Stage == virtual.Abandoned; t.ended {
			n.w.check.attempted(t.request, now)
		}
	}
}

func (t *attempt) prepare(m consensus.Member) {
	n, p := t.n, t.a.Prepare()
	type answered struct {
		ready []byte
		err   error
	}
	take := func(r consensus.Ready, err error) {
		t.step(virtual.AttemptInputs{Prepared: []virtual.PrepareAnswer{{Member: m.ID, Ready: r, Err: err}}})
	}
	to := n.w.operator.node(m)
	if to == n {
		n.prepare(p, func(r consensus.Ready, err error) {
			if n.up {
				take(r, err)
			}
		})
		return
	}
	n.call(to, 2*prepareTimeout, func(reply func(any)) {
		q, err := consensus.DecodePrepare(p.Encode())
		n.w.must(err, "%v is asked to prepare", to)
		to.prepare(q, func(r consensus.Ready, err error) {
			if err != nil {
				reply(answered{nil, err})
			} else {
				reply(answered{r.Encode(), nil})
			}
		})
	}, func(v any, err error) {
		got, _ := v.(answered)
		if err = errors.Join(err, got.err); err != nil {
			take(consensus.Ready{}, err)
			return
		}
		take(consensus.DecodeReady(got.ready))
	})
}

func (t *attempt) ask(m consensus.Member) {
	n := t.n
	take := func(s consensus.Status, err error) {
		t.step(virtual.AttemptInputs{Statuses: []virtual.StatusAnswer{{Member: m.ID, Epoch: s.Epoch, Started: s.Started, Err: err}}})
	}
	to := n.w.operator.node(m)
	if to == n {
		n.after(0, func() { take(n.status(), nil) })
		return
	}
	n.call(to, statusTimeout, func(reply func(any)) { reply(to.status()) }, func(v any, err error) {
		s, _ := v.(consensus.Status)
		take(s, err)
	})
}

// status returns the part of virtual.Log.Status that an attempt needs.
func (n *node) status() consensus.Status {
	epoch := consensus.Epoch(len(n.store.Segments()))
	replica, err := n.store.Replica(epoch)
	n.w.must(err, "%v tells its status", n)
	return consensus.Status{Epoch: epoch, Started: replica.Started()}
}
