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

// ReportOptions say how often a member reports its history. Zero means the default.
type ReportOptions struct {
	// Every is a power of two. Members report multiples of it, so that they report the same LSNs, at
	// most one a tick. Default 1,024.
	Every consensus.LSN
	// Idle is how long the application's last entry must be the newest before a member reports it
	// too. Default 5 s.
	Idle time.Duration
}

// ensureDefaults fills in what is zero.
func (o *ReportOptions) ensureDefaults() {
	o.Every = cmp.Or(o.Every, 1024)
	o.Idle = cmp.Or(o.Idle, 5*time.Second)
}

// A Reporter decides which LSNs a member reports, and compares other members' reports with this
// node's history. Like the Switcher it has no clock, goroutine or I/O. Log and package sim
// drive it. Not safe for concurrent use.
type Reporter struct {
	opts  ReportOptions
	quiet quietness
	inbox inbox
	tally tally
}

// NewReporter returns a Reporter that has seen no report.
func NewReporter(opts ReportOptions) *Reporter {
	opts.ensureDefaults()
	return &Reporter{opts: opts, inbox: inbox{}}
}

// Ordered adds a report from the log. The report waits until the application has reached its LSN.
func (c *Reporter) Ordered(o consensus.OrderedReport) { c.inbox.add(o) }

// Due returns the next LSN that the member with the node key self should report, and the member's
// id; 0 if none is due. made is its last reported LSN, applied the last LSN that its application has
// applied, and data the application's last entry in the log.
func (c *Reporter) Due(seg consensus.Segment, self ed25519.PublicKey, made, applied, data consensus.LSN, now time.Time) (consensus.LSN, uint64) {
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

// Ready removes and returns the reports about LSNs up to applied, in the order of the log. The
// caller hands each to Compare, or back to Ordered.
func (c *Reporter) Ready(applied consensus.LSN) []consensus.OrderedReport {
	return c.inbox.take(applied)
}

// Compare compares a report with own, this node's state hash at the report's LSN. If they differ,
// wrong is the number of that member's reports that have contradicted this node; otherwise 0.
// ErrDiverged: enough members agree on another history to prove this node's wrong.
func (c *Reporter) Compare(o consensus.OrderedReport, own consensus.Digest) (wrong uint64, err error) {
	return c.tally.add(o.Segment, o.Report, own)
}

// reports drives a Reporter.
type reports struct {
	log *Log

	mu struct {
		sync.Mutex
		reporter *Reporter
	}
}

const (
	reportTick  = 250 * time.Millisecond
	maxReports  = 64               // waiting, for each member
	reportBound = 10 * time.Second // of one append
)

func newReports(v *Log) *reports {
	c := &reports{log: v}
	c.mu.reporter = NewReporter(v.opts.Reports)
	return c
}

// ordered takes in a report from the log.
func (c *reports) ordered(seg consensus.Segment, e consensus.Entry) {
	if report, ok := consensus.ReportOf(seg, e); ok {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.mu.reporter.Ordered(report)
	}
}

// An inbox holds each member's reports that wait to be compared, in the order of the log. When a
// member has too many, its oldest report is dropped, because a newer report covers the whole history.
type inbox map[uint64][]consensus.OrderedReport

func (b inbox) add(o consensus.OrderedReport) {
	list := append(b[o.Report.Member], o)
	b[o.Report.Member] = list[max(0, len(list)-maxReports):]
}

// take removes the reports about applied LSNs, and returns them in the order of the log.
func (b inbox) take(applied consensus.LSN) (ready []consensus.OrderedReport) {
	for member, list := range b {
		var rest []consensus.OrderedReport
		for _, o := range list {
			if o.Report.At > applied {
				rest = append(rest, o)
			} else {
				ready = append(ready, o)
			}
		}
		if b[member] = rest; len(rest) == 0 {
			delete(b, member)
		}
	}
	slices.SortFunc(ready, func(a, b consensus.OrderedReport) int { return cmp.Compare(a.LSN, b.LSN) })
	return ready
}

// run reports and compares until ctx ends.
func (c *reports) run(ctx context.Context) {
	if c.log.opts.Application.StateHash == nil {
		return
	}
	ticker := time.NewTicker(reportTick)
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
				go c.report(ctx, member, at, busy)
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

// due returns the next LSN that this node should report, and its member id; 0 if none is due.
func (c *reports) due(made consensus.LSN) (consensus.LSN, uint64) {
	v := c.log
	if v.opts.Self == nil {
		return 0, 0
	}
	segments, data := v.store.Segments(), v.store.LastData()
	if lastEntry := v.opts.Application.LastEntry; lastEntry != nil {
		data = lastEntry()
	}
	applied := v.applied()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.reporter.Due(segments[len(segments)-1], v.self, made, applied, data, time.Now())
}

// report appends a StateReport. A failed one is not repeated: the next one replaces it.
func (c *reports) report(ctx context.Context, member uint64, at consensus.LSN, done chan<- struct{}) {
	defer close(done)
	ctx, cancel := context.WithTimeout(ctx, reportBound)
	defer cancel()
	head, err := c.log.opts.Application.StateHash(at)
	if err == nil {
		segments := c.log.store.Segments()
		seg := segments[len(segments)-1]
		_, err = c.log.Append(ctx, consensus.SignStateReport(c.log.opts.Self, seg, member, at, head).Record())
	}
	if err != nil && ctx.Err() == nil {
		c.log.logger.Debug("claim", "lsn", at, "err", err)
	}
}

// compareAll compares the reports up to the application's LSN.
func (c *reports) compareAll() {
	applied := c.log.applied()
	c.mu.Lock()
	ready := c.mu.reporter.Ready(applied)
	c.mu.Unlock()
	for _, o := range ready {
		c.compare(o)
	}
}

// compare compares a report with this node's history.
func (c *reports) compare(o consensus.OrderedReport) {
	own, err := c.log.opts.Application.StateHash(o.Report.At)
	switch {
	case errors.Is(err, consensus.ErrUnwritten): // the application is being opened
		c.mu.Lock()
		c.mu.reporter.Ordered(o)
		c.mu.Unlock()
		return
	case err != nil: // forgotten, or unreadable, which its readers will report
		return
	}
	c.mu.Lock()
	wrong, err := c.mu.reporter.Compare(o, own)
	c.mu.Unlock()
	if wrong > 0 {
		c.log.metrics.dissent.Inc()
	}
	if wrong&(wrong-1) == 0 && wrong > 0 { // log the 1st, 2nd, 4th, 8th … wrong report
		c.log.logger.Error("a member reports another history", "segment", o.Segment.Epoch, "member", o.Segment.Spec.NameOf(o.Report.Member), "lsn", o.Report.At,
			"head", o.Report.StateHash.String(), "here", own.String(), "claims", wrong)
	}
	if err != nil {
		c.log.halt(err)
	}
}

// dissenters returns the members whose last report contradicts this node's history, with the reported
// LSN.
func (c *reports) dissenters() map[uint64]consensus.LSN {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.mu.reporter.tally.dissent)
}

// A tally counts the reports of one segment's members. Each member has one vote. A history is
// believed once more members report it than may be faulty.
type tally struct {
	epoch    consensus.Epoch
	reported map[uint64]*memberReports // by member
	dissent  map[uint64]consensus.LSN
}

// memberReports holds a member's reports.
type memberReports struct {
	heads map[consensus.LSN]consensus.Digest
	lsns  []consensus.LSN // in the order of the reports
	wrong uint64          // reports that contradicted this node's history
}

// maxTally bounds the reports kept of each member. It is enough, because members report the same LSN
// within seconds of each other.
const maxTally = 64

func (m *memberReports) add(at consensus.LSN, head consensus.Digest) {
	if _, again := m.heads[at]; !again {
		if m.lsns = append(m.lsns, at); len(m.lsns) > maxTally {
			delete(m.heads, m.lsns[0])
			m.lsns = m.lsns[1:]
		}
	}
	m.heads[at] = head
}

// add is Reporter.Compare.
func (t *tally) add(seg consensus.Segment, c consensus.StateReport, own consensus.Digest) (wrong uint64, err error) {
	if t.epoch != seg.Epoch || t.reported == nil {
		*t = tally{epoch: seg.Epoch, reported: map[uint64]*memberReports{}, dissent: map[uint64]consensus.LSN{}}
	}
	m := t.reported[c.Member]
	if m == nil {
		m = &memberReports{heads: map[consensus.LSN]consensus.Digest{}}
		t.reported[c.Member] = m
	}
	m.add(c.At, c.StateHash)
	if c.StateHash == own {
		delete(t.dissent, c.Member)
		return 0, nil
	}
	t.dissent[c.Member] = c.At
	m.wrong++
	agree := 0
	for _, other := range t.reported {
		if head, ok := other.heads[c.At]; ok && head == c.StateHash {
			agree++
		}
	}
	if enough := seg.Spec.ReportQuorum(); agree >= enough {
		return m.wrong, fmt.Errorf("%w: %d of %d members of epoch %d have head %v after lsn %d, here it is %v",
			consensus.ErrDiverged, agree, len(seg.Spec.Members), seg.Epoch, c.StateHash, c.At, own)
	}
	return m.wrong, nil
}
