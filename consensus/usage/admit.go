package usage

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"ledgerd/consensus"
)

// window returns how many unapplied entries of one application an account may have. That bounds how
// long a revocation waits in its application, and an observer has an account at each member.
func (a *Accounts) window(c *account, app string, t tolerance) int {
	switch control := slices.Contains(a.opts.Control, app); {
	case control && c.observer != "":
		return t.unapplied / 8
	case control:
		return t.unapplied / 4
	case c.observer != "":
		return t.unapplied / 2
	}
	return t.unapplied
}

const (
	placeWork = 125 * time.Millisecond      // for which one place of a window stands
	heavyWork = MaxInFlight / 2 * placeWork // so two records always fit, and one is ordered while the other is applied
	lightWork = 16 * time.Millisecond       // is assumed for any record
)

// riskOf returns the work that is assumed for a record until an application has applied it.
func (a *Accounts) riskOf(app string, r *consensus.Record) time.Duration {
	if a.isLarge(r) {
		return heavyWork
	} else if a.opts.MaxWork == nil {
		return lightWork
	}
	return min(max(a.opts.MaxWork(app, *r), lightWork), heavyWork)
}

// placesOf returns how many places of a window a result of riskOf takes.
func placesOf(risk time.Duration) int { return int((risk + placeWork - 1) / placeWork) }

// excess returns what keeps a record from passing a check, or "", and when to look again at the latest.
// bytes is the account's debt. ahead returns what precedes r but is not ordered yet: the places in a lane, and
// the risk of all observers' records. The caller holds mu.
func (a *Accounts) excess(c *account, r *consensus.Record, t tolerance, now time.Time, bytes time.Duration, ahead func(string, *lane) (int, time.Duration)) (cause string, pause time.Duration) {
	if bytes > t.bytes {
		return "has used up its bytes (" + RateParam + ")", bytes - t.bytes
	}
	for app := range strings.SplitSeq(r.App, "+") {
		l := a.laneOf(c, app)
		if work := a.queueOf(l, r).work.at(now); work > t.work {
			return "has used up its work (" + WorkParam + ")", work - t.work
		}
		unapplied, forwarded := ahead(app, l)
		if b := a.mu.backlogs[app]; b != nil && !a.passesHang(app, r, now.Sub(b.moved)) {
			unapplied, forwarded = unapplied+l.unapplied, forwarded+b.forwarded
		}
		if c.observer != "" && forwarded >= time.Duration(t.unapplied)*placeWork {
			return "waits, because the observers have too many entries that are not applied yet", time.Second
		}
		if unapplied >= a.window(c, app, t) {
			return "has too many entries that are not applied yet", time.Second
		}
	}
	return "", 0
}

// passesHang reports whether a record no longer waits for an application that stands still (invariant 4). One that
// may take long waits longer, because its author could otherwise turn a pause of seconds into one of hours.
func (a *Accounts) passesHang(app string, r *consensus.Record, still time.Duration) bool {
	return still >= slowHangsAfter || still >= hangsAfter && !a.isLarge(r) && (a.opts.MaxWork == nil || a.opts.MaxWork(app, *r) == 0)
}

// A block has the charges of the records that a check has let pass so far.
type block struct {
	accounts  *Accounts
	seg       consensus.Segment
	tolerance tolerance
	now       time.Time
	bytes     map[*account]time.Duration
	places    map[*lane]int
	forwarded map[string]time.Duration // as in backlog, by application
}

func (a *Accounts) newBlock(seg consensus.Segment, t tolerance) *block {
	return &block{a, seg, t, time.Now(), make(map[*account]time.Duration), make(map[*lane]int), make(map[string]time.Duration)}
}

// add adds a record to the block, or returns its account and why it must wait.
func (b *block) add(r *consensus.Record) (c *account, cause string) {
	a := b.accounts
	a.mu.Lock()
	defer a.mu.Unlock()
	if !b.seg.Spec.Budgeted() || !a.enter(&b.seg) {
		return nil, ""
	}
	if c = a.accountOf(r); c == nil {
		return nil, ""
	}
	ahead := func(app string, l *lane) (int, time.Duration) { return b.places[l], b.forwarded[app] }
	if cause, _ = a.excess(c, r, b.tolerance, b.now, c.bytes.at(b.now)+b.bytes[c], ahead); cause != "" {
		return c, cause
	}
	if a.mu.scarce && !a.urgent(c, r) {
		return c, "adds data, and this node's disk is almost full"
	}
	b.bytes[c] += a.priceOf(c, r)
	for app := range strings.SplitSeq(r.App, "+") {
		risk := a.riskOf(app, r)
		if b.places[a.laneOf(c, app)] += placesOf(risk); c.observer != "" {
			b.forwarded[app] += risk
		}
	}
	return c, ""
}

// Proposal begins a block of this node. admit adds a record with a verified signature to it, or returns false
// if the record must wait for a later block.
func (a *Accounts) Proposal(seg consensus.Segment) (admit func(consensus.Record) bool) {
	b := a.newBlock(seg, ofProposer)
	return func(r consensus.Record) bool {
		_, cause := b.add(&r)
		return cause == ""
	}
}

// Judge returns a consensus.ErrRefused with the author's name if the valid records of a proposed block exceed a
// budget. The verdict may change with time and differ between nodes.
func (a *Accounts) Judge(seg consensus.Segment, records []consensus.Record) error {
	b := a.newBlock(seg, ofVoter)
	for i := range records {
		if c, cause := b.add(&records[i]); cause != "" {
			author := c.member
			if c.observer != "" {
				author = c.observer + " at " + author
			}
			return fmt.Errorf("%w: a record of %s: %s %s", consensus.ErrRefused, records[i].App, author, cause)
		}
	}
	return nil
}

// Acquire waits until the members will take a record that this node appends, or until the segment has ended.
// The records of one author and application pass in the order of the calls. The caller calls release when
// the record is ordered or given up. Errors: ctx's, and consensus.ErrClosed once closing is closed.
func (a *Accounts) Acquire(ctx context.Context, closing <-chan struct{}, seg consensus.Segment, r consensus.Record) (release func(), err error) {
	turn := a.turnOf(&seg, &r)
	if turn == nil {
		return func() {}, nil
	}
	select {
	case turn <- struct{}{}:
		defer func() { <-turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	for {
		release, pause, changed := a.try(&seg, &r)
		if release != nil {
			return release, nil
		}
		select {
		case <-changed:
		case <-time.After(pause):
		case <-closing:
			return nil, consensus.ErrClosed
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// turnOf returns the queue.turn of a record, or nil if the record need not wait.
func (a *Accounts) turnOf(seg *consensus.Segment, r *consensus.Record) chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	if seg.Spec.Budgeted() && a.enter(seg) {
		if c := a.accountOf(r); c != nil {
			return a.queueOf(a.firstLane(c, r), r).turn
		}
	}
	return nil
}

// try lets a record of Acquire pass, or says when to try again.
func (a *Accounts) try(seg *consensus.Segment, r *consensus.Record) (release func(), pause time.Duration, changed <-chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.enter(seg) || a.mu.sealed {
		return func() {}, 0, nil
	}
	c, t, now := a.accountOf(r), ofAuthor, time.Now()
	if len(r.Payload) >= consensus.SmallRecordBytes {
		t = ofLarge
	}
	ahead := func(_ string, l *lane) (int, time.Duration) { return l.inFlight, 0 }
	if cause, pause := a.excess(c, r, t, now, max(c.bytes.at(now), c.sent.at(now)), ahead); cause != "" {
		if a.mu.changed == nil {
			a.mu.changed = make(chan struct{})
		}
		return nil, pause, a.mu.changed
	}
	c.sent.charge(now, a.priceOf(c, r))
	count := func(sign int) {
		for app := range strings.SplitSeq(r.App, "+") {
			a.laneOf(c, app).inFlight += sign * placesOf(a.riskOf(app, r))
		}
	}
	count(1)
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		count(-1)
		a.wake()
	}, 0, nil
}
