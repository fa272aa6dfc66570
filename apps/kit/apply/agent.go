package apply

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply/votes"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// An agent finds the votes of an apps.LastAgent. It reads the log ahead of Apply, so the round trips of several
// parts to the other system overlap:
//
//	the others vote yes ──► Resolve, until it has an outcome ──► Local.Learn ──► Vote.Decide returns
//	                                                             the members' votes in the log ──┘
type agent struct {
	applier *Applier
	slots   chan struct{} // has a token for each part that is being resolved

	mu struct {
		sync.Mutex
		passed    consensus.LSN // by Apply
		inquiries map[consensus.LSN]*inquiry
	}
}

// An inquiry has the calls of Resolve for one entry.
type inquiry struct {
	ctx      context.Context // ends when Apply has passed the entry
	cancel   context.CancelFunc
	results  [votes.MaxTransactions]any // guarded by agent.mu, like refusals
	refusals [votes.MaxTransactions]error
}

const (
	maxResolving             = 64
	firstRetry, longestRetry = 25 * time.Millisecond, time.Second
)

var errRefusedElsewhere = errors.New("the commit in the other network has not taken place")

func newAgent(p *Applier) *agent {
	a := &agent{applier: p, slots: make(chan struct{}, maxResolving)}
	a.mu.inquiries = make(map[consensus.LSN]*inquiry)
	return a
}

// run follows the log until the applier stops, or until a later state takes over.
func (a *agent) run() {
	p := a.applier
	q, limits := p.dispatcher.newVoteReader(), new(limits)
	for next := p.Applied() + 1; p.running.Err() == nil; next = max(next, p.Applied()+1) {
		entries, err := p.dispatcher.log.FollowApp(p.running, p.name, next, readLimit)
		for i := 0; i < len(entries) && err == nil; i++ {
			if err = a.inquire(&entries[i], q, limits); err == nil {
				next++
			}
		}
		if errors.Is(err, apps.ErrStopped) {
			return
		} else if err != nil && p.running.Err() == nil && next > p.Applied() { // otherwise the entry may be trimmed
			p.fail(&StopError{App: p.name, LSN: next, Err: err})
			return
		}
	}
}

// inquire begins to resolve each part of an entry that the other participants agree to.
func (a *agent) inquire(e *consensus.Entry, q *voteReader, limits *limits) error {
	p := a.applier
	if !consensus.IsAtomic(e.Record.App) || !consensus.Names(e.Record.App, p.name) || e.Record.Dropped != nil {
		return nil
	}
	t, err := p.newRound(e, limits)
	if err != nil || t.lenient {
		return err
	}
	in := a.begin(e.LSN)
	if in == nil {
		return nil
	}
	tail, err := q.log.Tail(p.running, consensus.Fast)
	if err == nil {
		err = q.readTo(p.running, t.entry, tail) // a replay asks nobody
	}
	t.awaited = p.proposer.awaits(e)
	commands, _ := t.commands(e)
	for _, c := range commands {
		index, needed := voteOf(c).index, false
		if err == nil {
			err = q.await(in.ctx, t.entry, func() bool {
				agree, missing := t.others(q, index, true)
				known := q.decided(t.entry, t.own).Has(index) || p.dispatcher.opts.Votes.Outcome(p.name, t.entry, index) != votes.Unknown
				needed = agree && !known
				return known || missing == nil
			})
		}
		if err != nil || !needed {
			continue
		}
		select {
		case a.slots <- struct{}{}:
			p.working.Go(func() {
				defer func() { <-a.slots }()
				if err := p.guard(e.LSN, func() error { return a.resolve(in, t.entry, c) }); err != nil {
					p.fail(err)
				}
			})
		case <-in.ctx.Done():
		}
	}
	if in.ctx.Err() != nil {
		return nil
	}
	return err
}

// begin returns a new inquiry, or nil if Apply has passed the entry.
func (a *agent) begin(lsn consensus.LSN) *inquiry {
	a.mu.Lock()
	defer a.mu.Unlock()
	if lsn <= a.mu.passed {
		return nil
	}
	in := new(inquiry)
	in.ctx, in.cancel = context.WithCancel(a.applier.running)
	a.mu.inquiries[lsn] = in
	return in
}

// resolve stores the outcome of a part, unless Apply passes it first.
func (a *agent) resolve(in *inquiry, e *votes.Entry, c apps.Command) error {
	p, index := a.applier, voteOf(c).index
	for pause := firstRetry; ; pause, c.Awaited = min(2*pause, longestRetry), false {
		outcome := votes.Yes
		result, refusal, err := p.app.(apps.LastAgent).Resolve(in.ctx, c)
		switch {
		case err == nil && refusal != nil:
			outcome = votes.No
		case err == nil:
		case in.ctx.Err() == nil && a.mayAbstain(e.LSN, err):
			outcome = votes.Abstains
			p.dispatcher.opts.Logger.Warn("giving up the outcome of a commit, as the administrators decided", "app", p.name, "lsn", uint64(e.LSN), "transaction", index, "err", err)
		case wait.Sleep(in.ctx, pause) == nil:
			continue
		default:
			return nil
		}
		a.mu.Lock()
		in.results[index], in.refusals[index] = result, refusal
		a.mu.Unlock()
		return p.dispatcher.opts.Votes.Learn(p.name, e, index, outcome)
	}
}

// mayAbstain reports whether the administrators have ended the wait for an outcome after an error of Resolve. A
// skip or a removal ends it for a forgotten outcome. Only a forced skip ends it for one that may still arrive.
func (a *agent) mayAbstain(lsn consensus.LSN, err error) bool {
	segments, name := a.applier.dispatcher.log.Segments(), a.applier.name
	for i := range segments { // a skip counts also if a removal has followed
		if slices.ContainsFunc(skipsOf(segments[i:i+1], name), func(s skip) bool { return s.forced && s.covers(lsn) }) {
			return true
		}
	}
	return errors.Is(err, apps.ErrForgotten) && ReplacedAt(segments, name, lsn) != 0
}

// await returns the application's vote on a part, for Apply. It is yes if another participant refuses, so that the
// votes name only the cause.
func (a *agent) await(b *pendingVote) (refusal, err error) {
	t, p, no := b.round, a.applier, false
	err = t.await(func() []string {
		if decided := t.settled.Or(p.voteReader.decided(t.entry, t.own)); decided.Has(b.index) {
			no = decided.Refuses(b.index)
			return nil
		}
		if learnt := p.dispatcher.opts.Votes.Outcome(p.name, t.entry, b.index); learnt == votes.Yes || learnt == votes.No {
			no = learnt == votes.No
			return nil
		}
		if agree, missing := t.others(p.voteReader, b.index, true); !agree {
			return missing
		}
		return []string{p.name}
	})
	if err != nil || !no {
		return nil, err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if in := a.mu.inquiries[t.entry.LSN]; in != nil {
		refusal = in.refusals[b.index]
	}
	return cmp.Or(refusal, errRefusedElsewhere), nil
}

// pass ends the inquiry of an applied entry, and gives its commands the results of Resolve.
func (a *agent) pass(b apps.Batch, results []any) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.passed = b.LSN()
	if in := a.mu.inquiries[b.LSN()]; in != nil {
		for i, c := range b.Commands {
			results[i] = in.results[voteOf(c).index]
		}
		in.cancel()
		delete(a.mu.inquiries, b.LSN())
	}
}
