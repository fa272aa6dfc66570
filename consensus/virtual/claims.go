package virtual

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"ledgerd/consensus"
)

// ClaimOptions say how often a member claims its history. Zero means the default.
type ClaimOptions struct {
	// Every is a power of two. Members claim multiples of it, so that they claim the same LSNs, at
	// most one a tick. Default 1,024.
	Every consensus.LSN
	// Idle is how long the application's last entry must be the newest before a member claims it
	// too. Default 5 s.
	Idle time.Duration
}

// ensureDefaults fills in what is zero.
func (o *ClaimOptions) ensureDefaults() {
	o.Every = cmp.Or(o.Every, 1024)
	o.Idle = cmp.Or(o.Idle, 5*time.Second)
}

// A Claimant decides which LSNs a member claims, and compares other members' claims with this
// node's history. Like the Switcher it has no clock, goroutine or I/O. Log and package sim
// drive it. Not safe for concurrent use.
type Claimant struct {
	opts  ClaimOptions
	quiet quietness
	inbox inbox
	tally tally
}

// NewClaimant returns a Claimant that has seen no claim.
func NewClaimant(opts ClaimOptions) *Claimant {
	opts.ensureDefaults()
	return &Claimant{opts: opts, inbox: inbox{}}
}

// Ordered adds a claim from the log. The claim waits until the application has reached its LSN.
func (c *Claimant) Ordered(o consensus.OrderedClaim) { c.inbox.add(o) }

// Due returns the next LSN that the member with the node key self should claim, and the member's
// id; 0 if none is due. made is its last claimed LSN, applied the last LSN that its application has
// applied, and data the application's last entry in the log.
func (c *Claimant) Due(seg consensus.Segment, self ed25519.PublicKey, made, applied, data consensus.LSN, now time.Time) (consensus.LSN, uint64) {
	quiet := c.quiet.since(data, now)
	m, ok := seg.Spec.Member(self)
	if !ok || len(seg.Spec.Members) < 2 {
		return 0, 0
	}
	at := landmark(made, applied)
	if at%c.opts.Every != 0 {
		at = 0
	}
	if quiet >= c.opts.Idle && data <= applied {
		at = max(at, data)
	}
	if at <= made {
		return 0, 0
	}
	return at, m.ID
}

// Ready removes and returns the claims about LSNs up to applied, in the order of the log. The
// caller hands each to Compare, or back to Ordered.
func (c *Claimant) Ready(applied consensus.LSN) []consensus.OrderedClaim {
	return c.inbox.take(applied)
}

// Compare compares a claim with own, this node's fingerprint at the claim's LSN. If they differ,
// wrong is the number of that member's claims that have contradicted this node; otherwise 0.
// ErrDiverged: enough members agree on another history to prove this node's wrong.
func (c *Claimant) Compare(o consensus.OrderedClaim, own consensus.Digest) (wrong uint64, err error) {
	return c.tally.add(o.Segment, o.Claim, own)
}

// claims drives a Claimant.
type claims struct {
	log *Log

	mu struct {
		sync.Mutex
		claimant *Claimant
	}
}

const (
	claimTick  = 250 * time.Millisecond
	maxClaims  = 64               // waiting, for each member
	claimBound = 10 * time.Second // of one append
)

func newClaims(v *Log) *claims {
	c := &claims{log: v}
	c.mu.claimant = NewClaimant(v.opts.Claims)
	return c
}

// ordered takes in a claim from the log.
func (c *claims) ordered(seg consensus.Segment, e consensus.Entry) {
	if claim, ok := consensus.ClaimOf(seg, e); ok {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.mu.claimant.Ordered(claim)
	}
}

// An inbox holds each member's claims that wait to be compared, in the order of the log. When a
// member has too many, its oldest claim is dropped, because a newer claim covers the whole history.
type inbox map[uint64][]consensus.OrderedClaim

func (b inbox) add(o consensus.OrderedClaim) {
	list := append(b[o.Claim.Member], o)
	b[o.Claim.Member] = list[max(0, len(list)-maxClaims):]
}

// take removes the claims about applied LSNs, and returns them in the order of the log.
func (b inbox) take(applied consensus.LSN) (ready []consensus.OrderedClaim) {
	for member, list := range b {
		var rest []consensus.OrderedClaim
		for _, o := range list {
			if o.Claim.At > applied {
				rest = append(rest, o)
			} else {
				ready = append(ready, o)
			}
		}
		if b[member] = rest; len(rest) == 0 {
			delete(b, member)
		}
	}
	slices.SortFunc(ready, func(a, b consensus.OrderedClaim) int { return cmp.Compare(a.LSN, b.LSN) })
	return ready
}

// run claims and compares until ctx ends.
func (c *claims) run(ctx context.Context) {
	if c.log.opts.Application.Fingerprint == nil {
		return
	}
	ticker := time.NewTicker(claimTick)
	defer ticker.Stop()
	var made consensus.LSN
	var busy chan struct{}
	for {
		select {
		case <-busy:
			busy = nil
		case <-ticker.C:
			if !c.log.attached() {
				continue
			}
			if at, member := c.due(made); at != 0 && busy == nil {
				made, busy = at, make(chan struct{})
				go c.claim(ctx, member, at, busy)
			}
			c.compareAll()
		case <-ctx.Done():
			if busy != nil {
				<-busy
			}
			return
		}
	}
}

// quietness measures how long an LSN has not changed.
type quietness struct {
	lsn consensus.LSN
	at  time.Time
}

func (q *quietness) since(lsn consensus.LSN, now time.Time) time.Duration {
	if lsn != q.lsn || q.at.IsZero() {
		q.lsn, q.at = lsn, now
	}
	return now.Sub(q.at)
}

// landmark returns the LSN in (lo, hi] that the largest power of two divides. So members that look
// at a fast growing log at different moments still choose the same LSNs.
func landmark(lo, hi consensus.LSN) consensus.LSN {
	for hi > lo {
		rounder := hi & (hi - 1)
		if rounder <= lo {
			return hi
		}
		hi = rounder
	}
	return 0
}

// due returns the next LSN that this node should claim, and its member id; 0 if none is due.
func (c *claims) due(made consensus.LSN) (consensus.LSN, uint64) {
	v := c.log
	if v.opts.Self == nil {
		return 0, 0
	}
	segments, data := v.store.Segments(), v.store.LastData()
	if anchor := v.opts.Application.Anchor; anchor != nil {
		data = anchor()
	}
	applied := v.applied()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.claimant.Due(segments[len(segments)-1], v.self, made, applied, data, time.Now())
}

// claim appends a claim. A failed claim is not repeated: the next one replaces it.
func (c *claims) claim(ctx context.Context, member uint64, at consensus.LSN, done chan<- struct{}) {
	defer close(done)
	ctx, cancel := context.WithTimeout(ctx, claimBound)
	defer cancel()
	head, err := c.log.opts.Application.Fingerprint(at)
	if err == nil {
		segments := c.log.store.Segments()
		seg := segments[len(segments)-1]
		_, err = c.log.Append(ctx, consensus.SignClaim(c.log.opts.Self, seg, member, at, head).Record())
	}
	if err != nil && ctx.Err() == nil {
		c.log.logger.Debug("claim", "lsn", at, "err", err)
	}
}

// compareAll compares the claims up to the application's LSN.
func (c *claims) compareAll() {
	applied := c.log.applied()
	c.mu.Lock()
	ready := c.mu.claimant.Ready(applied)
	c.mu.Unlock()
	for _, o := range ready {
		c.compare(o)
	}
}

// compare compares a claim with this node's history.
func (c *claims) compare(o consensus.OrderedClaim) {
	own, err := c.log.opts.Application.Fingerprint(o.Claim.At)
	switch {
	case errors.Is(err, consensus.ErrUnwritten): // the application is being opened
		c.mu.Lock()
		c.mu.claimant.Ordered(o)
		c.mu.Unlock()
		return
	case err != nil: // forgotten, or unreadable, which its readers will report
		return
	}
	c.mu.Lock()
	wrong, err := c.mu.claimant.Compare(o, own)
	c.mu.Unlock()
	if wrong > 0 {
		c.log.metrics.dissent.Inc()
	}
	if wrong&(wrong-1) == 0 && wrong > 0 { // log the 1st, 2nd, 4th, 8th … wrong claim
		c.log.logger.Error("a member claims another history", "segment", o.Segment.Epoch, "member", o.Segment.Spec.NameOf(o.Claim.Member), "lsn", o.Claim.At,
			"head", o.Claim.Head.String(), "here", own.String(), "claims", wrong)
	}
	if err != nil {
		c.log.halt(err)
	}
}

// dissenters returns the members whose last claim contradicts this node's history, with the claimed
// LSN.
func (c *claims) dissenters() map[uint64]consensus.LSN {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.mu.claimant.tally.dissent)
}

// A tally counts the claims of one segment's members. Each member has one vote. A history is
// believed once more members claim it than may be faulty.
type tally struct {
	epoch   consensus.Epoch
	claimed map[uint64]*claimed // by member
	dissent map[uint64]consensus.LSN
}

// claimed holds a member's claims.
type claimed struct {
	heads map[consensus.LSN]consensus.Digest
	lsns  []consensus.LSN // in the order of the claims
	wrong uint64          // claims that contradicted this node's history
}

// maxTally bounds the claims kept of each member. It is enough, because members claim the same LSN
// within seconds of each other.
const maxTally = 64

func (m *claimed) add(at consensus.LSN, head consensus.Digest) {
	if _, again := m.heads[at]; !again {
		if m.lsns = append(m.lsns, at); len(m.lsns) > maxTally {
			delete(m.heads, m.lsns[0])
			m.lsns = m.lsns[1:]
		}
	}
	m.heads[at] = head
}

// add is Claimant.Compare.
func (t *tally) add(seg consensus.Segment, c consensus.Claim, own consensus.Digest) (wrong uint64, err error) {
	if t.epoch != seg.Epoch || t.claimed == nil {
		*t = tally{epoch: seg.Epoch, claimed: map[uint64]*claimed{}, dissent: map[uint64]consensus.LSN{}}
	}
	m := t.claimed[c.Member]
	if m == nil {
		m = &claimed{heads: map[consensus.LSN]consensus.Digest{}}
		t.claimed[c.Member] = m
	}
	m.add(c.At, c.Head)
	if c.Head == own {
		delete(t.dissent, c.Member)
		return 0, nil
	}
	t.dissent[c.Member] = c.At
	m.wrong++
	agree := 0
	for _, other := range t.claimed {
		if head, ok := other.heads[c.At]; ok && head == c.Head {
			agree++
		}
	}
	if enough := seg.Spec.ClaimQuorum(); agree >= enough {
		return m.wrong, fmt.Errorf("%w: %d of %d members of epoch %d have head %v after lsn %d, here it is %v",
			consensus.ErrDiverged, agree, len(seg.Spec.Members), seg.Epoch, c.Head, c.At, own)
	}
	return m.wrong, nil
}
