package usage

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/consensus"
	"ledgerd/consensus/metric"
)

// Options of New. The zero value is usable.
type Options struct {
	// Control names further control applications (invariant 3), beside the log's own, the ticks and the
	// decisions of atomic commits.
	Control []string
	// Scarce reports whether the disk is so full that only Urgent records may be ordered. It does not
	// block. nil: never.
	Scarce func() bool
	Urgent func(consensus.Record) bool
	// MaxWork returns the most work that a record may cause in one of its applications, or 0 if a meter bounds
	// it. It may be nil.
	MaxWork func(app string, r consensus.Record) time.Duration
	// Large reports whether a record has a command that may exceed the ordinary budget of its meter (invariant 5). It may be nil.
	Large func(r consensus.Record) bool
}

// Accounts are one node's accounts of all authors. The methods may be called concurrently. Accounts is a
// prometheus.Collector.
type Accounts struct {
	opts Options

	mu struct {
		sync.Mutex
		seg      consensus.Segment // the newest known one
		budget   Budget            // in seg
		sealed   bool              // seg has ended
		scarce   bool              // the last result of Options.Scarce
		accounts map[key]*account  // in seg
		backlogs map[string]*backlog
		totals   map[[3]string]*total // by member, observer and application
		changed  chan struct{}        // closed when Acquire should look again; nil: nobody waits
	}
}

// unnamed stands for all observers that the segment does not name. No node can have this name.
const unnamed = "(unnamed)"

// A key names an account. observer and control are "" in the account of a member's ordinary records.
type key struct{ member, observer, control string }

type account struct {
	key
	bytes debt
	sent  debt // the bytes that Acquire has let pass
	lanes map[string]*lane
}

// A lane is an account's part of one application.
type lane struct {
	queue     // of the ordinary records
	large     queue
	unapplied int // the places of its entries in the backlog
	inFlight  int // the places of the records between Acquire and its release
	total     *total
}

// A queue has the records of a lane that wait for the same debt.
type queue struct {
	work debt
	turn chan struct{} // has a token while a caller of Acquire is the next one
}

func (a *Accounts) isLarge(r *consensus.Record) bool { return a.opts.Large != nil && a.opts.Large(*r) }

func (a *Accounts) queueOf(l *lane, r *consensus.Record) *queue {
	if a.isLarge(r) {
		return &l.large
	}
	return &l.queue
}

type total struct {
	records, bytes uint64
	work           time.Duration
}

// A backlog has the entries that a running application has yet to apply, oldest first.
type backlog struct {
	entries   []waiting
	moved     time.Time     // when the application last took one, or the first one came
	forwarded time.Duration // the risk of the observers' entries
}

type waiting struct {
	lsn       consensus.LSN
	lane      *lane
	risk      time.Duration // see riskOf
	forwarded bool
}

const (
	maxBacklog     = 4096             // entries; the others have long gone on without this node
	hangsAfter     = 10 * time.Second // see invariant 4
	slowHangsAfter = 2 * time.Minute  // see passesHang
)

// New returns accounts without any debt.
func New(opts Options) *Accounts {
	opts.Control = slices.Concat(opts.Control, []string{consensus.AppLog, consensus.AppClock, consensus.AppAtomic})
	a := &Accounts{opts: opts}
	a.mu.backlogs, a.mu.totals = make(map[string]*backlog), make(map[[3]string]*total)
	return a
}

// enter begins new accounts if seg is new, or if the disk has become or ceased to be scarce, because the
// rates change then. It reports whether seg is the newest segment. The caller holds mu.
func (a *Accounts) enter(seg *consensus.Segment) bool {
	if seg.Epoch < a.mu.seg.Epoch {
		return false
	}
	scarce, fresh := a.opts.Scarce != nil && a.opts.Scarce(), seg.Epoch > a.mu.seg.Epoch || seg.Identity != a.mu.seg.Identity
	if fresh || scarce != a.mu.scarce {
		a.mu.seg, a.mu.sealed, a.mu.scarce, a.mu.accounts = *seg, a.mu.sealed && !fresh, scarce, make(map[key]*account)
		a.mu.budget, _ = BudgetOf(seg.Spec) // the engine refuses an invalid spec
		a.wake()
	}
	return true
}

func (a *Accounts) wake() {
	if a.mu.changed != nil {
		close(a.mu.changed)
		a.mu.changed = nil
	}
}

// accountOf returns the account that pays for a record, or nil if the record is free or void. The caller
// holds mu.
func (a *Accounts) accountOf(r *consensus.Record) *account {
	spec := &a.mu.seg.Spec
	m, signed := spec.MemberByID(r.Signer())
	if !signed || r.App != consensus.AppLog && spec.Lacks(r.App) != "" {
		return nil
	}
	k := key{member: m.String()}
	if r.Forwarded() {
		observer, _ := spec.Observer(r.Origin)
		k.observer = cmp.Or(observer.Name, unnamed)
	} else if slices.Contains(a.opts.Control, r.App) {
		k.control = r.App
	}
	if a.mu.accounts[k] == nil {
		a.mu.accounts[k] = &account{key: k, lanes: make(map[string]*lane)}
	}
	return a.mu.accounts[k]
}

// laneOf returns an account's part of an application. The caller holds mu.
func (a *Accounts) laneOf(c *account, app string) *lane {
	if c.lanes[app] == nil {
		name := [3]string{c.member, c.observer, app}
		a.mu.totals[name] = cmp.Or(a.mu.totals[name], new(total))
		c.lanes[app] = &lane{queue: queue{turn: make(chan struct{}, 1)}, large: queue{turn: make(chan struct{}, 1)}, total: a.mu.totals[name]}
	}
	return c.lanes[app]
}

// firstLane returns the lane of the first application in a record. The caller holds mu.
func (a *Accounts) firstLane(c *account, r *consensus.Record) *lane {
	app, _, _ := strings.Cut(r.App, "+")
	return a.laneOf(c, app)
}

// timeFor returns how long an account pays for an amount, given a member's amount for one second.
func (a *Accounts) timeFor(c *account, amount, rate int64) time.Duration {
	if a.mu.budget == (Budget{}) {
		return 0
	} else if c.observer != "" {
		amount *= int64(len(a.mu.seg.Spec.Members))
	}
	return time.Duration(float64(amount) / float64(rate) * float64(time.Second))
}

// priceOf returns how long an account pays for the bytes of a record.
func (a *Accounts) priceOf(c *account, r *consensus.Record) time.Duration {
	rate := a.mu.budget.Bytes
	if a.mu.scarce {
		rate = scarceBytes
	} else if c.control != "" {
		rate = controlBytes
	}
	return a.timeFor(c, int64(len(r.Payload)+recordBytes), rate)
}

// urgent reports whether a record may be ordered although the disk is scarce.
func (a *Accounts) urgent(c *account, r *consensus.Record) bool {
	return c.control != "" || a.opts.Urgent(*r)
}

// timeOf returns the time of an entry on this node's monotonic clock (invariant 1). It is never in the
// future, because the log's clock may have jumped ahead. A proposer that backdates its block spends what it has saved
// since the last honest block, and so gains one block at most.
func timeOf(e *consensus.Entry, now time.Time) time.Time {
	return now.Add(-min(max(now.Sub(time.UnixMilli(int64(e.UnixMilli))), 0), 24*time.Hour))
}

// Ordered charges the bytes of new entries of a segment. It precedes Applied for these entries.
func (a *Accounts) Ordered(seg consensus.Segment, entries []consensus.Entry) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(entries) == 0 || !a.enter(&seg) {
		return
	}
	now := time.Now()
	for i := range entries {
		e := &entries[i]
		c := a.accountOf(&e.Record)
		if a.mu.sealed = consensus.IsSeal(e.Record); c == nil {
			continue
		}
		// The other members may have room, and go on at a rate at which the debt would grow for ever.
		if !a.mu.scarce || a.urgent(c, &e.Record) && c.bytes.at(now) <= ofVoter.bytes {
			c.bytes.charge(timeOf(e, now), a.priceOf(c, &e.Record))
		}
		t := a.firstLane(c, &e.Record).total
		t.records, t.bytes = t.records+1, t.bytes+uint64(e.Record.Size())
		for app := range strings.SplitSeq(e.Record.App, "+") {
			if b := a.mu.backlogs[app]; b != nil && len(b.entries) < maxBacklog && seg.Spec.Budgeted() {
				b.add(waiting{e.LSN, a.laneOf(c, app), a.riskOf(app, &e.Record), c.observer != ""}, now)
			}
		}
	}
	a.wake()
}

func (b *backlog) add(w waiting, now time.Time) {
	if b.count(w, 1); len(b.entries) == 0 {
		b.moved = now
	}
	b.entries = append(b.entries, w)
}

// pass removes the entries up to lsn.
func (b *backlog) pass(lsn consensus.LSN, now time.Time) {
	for ; b != nil && len(b.entries) > 0 && b.entries[0].lsn <= lsn; b.entries = b.entries[1:] {
		b.count(b.entries[0], -1)
		b.moved = now
	}
}

func (b *backlog) count(w waiting, sign int) {
	if w.lane.unapplied += sign * placesOf(w.risk); w.forwarded {
		b.forwarded += time.Duration(sign) * w.risk
	}
}

// Follow says that an application runs on this node, and calls Applied for its entries until stop.
func (a *Accounts) Follow(app string) (stop func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	b := new(backlog)
	a.mu.backlogs[app] = b
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		if b.pass(^consensus.LSN(0), time.Now()); a.mu.backlogs[app] == b {
			delete(a.mu.backlogs, app)
		}
		a.wake()
	}
}

// Applied charges the work that an application has metered for an entry. stored is the number of bytes by which the
// entry has grown the state and the audit trail. Those beyond its payload count as bytes of the record.
func (a *Accounts) Applied(app string, e *consensus.Entry, work time.Duration, stored int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	a.mu.backlogs[app].pass(e.LSN, now)
	if a.wake(); e.Epoch != a.mu.seg.Epoch || !consensus.Names(e.Record.App, app) {
		return
	}
	if c := a.accountOf(&e.Record); c != nil {
		l := a.laneOf(c, app)
		l.total.work += work + recordWork
		at := timeOf(e, now)
		a.queueOf(l, &e.Record).work.charge(at, a.crowded(c, app, at, a.timeFor(c, int64(work+recordWork), int64(a.mu.budget.Work))))
		if more := stored - int64(len(e.Record.Payload)); more > 0 && c.control == "" { // the others have small states
			c.bytes.charge(at, a.timeFor(c, more, a.mu.budget.Bytes))
		}
	}
}

// crowded raises the cost of an observer's work, so that all observers in debt at its member share the budgets
// of two. Otherwise a few observers could take all time of an application. The caller holds mu.
func (a *Accounts) crowded(c *account, app string, at time.Time, cost time.Duration) time.Duration {
	if c.observer == "" {
		return cost
	}
	busy := 1
	for _, other := range a.mu.accounts {
		if l := other.lanes[app]; l != nil && other != c && other.member == c.member && other.observer != "" && max(l.work.at(at), l.large.work.at(at)) > 0 {
			busy++
		}
	}
	return cost * time.Duration(max(busy, 2)) / 2
}

// A Use is what the records of one author have caused since this node started.
type Use struct {
	Member   string
	Observer string // for which Member says that it has forwarded the records; "": they are its own
	Records  uint64
	Bytes    uint64
	Work     time.Duration // as the applications have metered it
	Limited  bool          // the author has now used up one of its budgets, or nearly
}

// Uses returns the use of all authors, sorted by their names.
func (a *Accounts) Uses() []Use {
	a.mu.Lock()
	defer a.mu.Unlock()
	limited, now := make(map[key]bool), time.Now()
	for k, c := range a.mu.accounts {
		k.control = ""
		for _, l := range c.lanes { // half, because a waiting author hovers around its tolerance
			limited[k] = limited[k] || c.bytes.at(now) > ofLarge.bytes/2 || l.work.at(now) > ofLarge.work/2
		}
	}
	uses := make(map[key]Use)
	for name, t := range a.mu.totals {
		k := key{member: name[0], observer: name[1]}
		u := uses[k]
		uses[k] = Use{k.member, k.observer, u.Records + t.records, u.Bytes + t.bytes, u.Work + t.work, limited[k]}
	}
	return slices.SortedFunc(maps.Values(uses), func(a, b Use) int {
		return cmp.Or(cmp.Compare(a.Member, b.Member), cmp.Compare(a.Observer, b.Observer))
	})
}

var (
	descRecords = prometheus.NewDesc("ledgerd_author_records_total", "Entries that a member has signed, for itself or for an observer. An atomic commit counts for its first application.", []string{"member", "observer", "app"}, nil)
	descBytes   = prometheus.NewDesc("ledgerd_author_bytes_total", "Bytes of the records that a member has signed, for itself or for an observer.", []string{"member", "observer", "app"}, nil)
	descWork    = prometheus.NewDesc("ledgerd_author_work_seconds_total", "Work that an application has metered for the records of an author.", []string{"member", "observer", "app"}, nil)
	descLimited = prometheus.NewDesc("ledgerd_author_limited", "1 while an author has used up its budget of bytes or work, or nearly.", []string{"member", "observer"}, nil)
)

// Describe implements prometheus.Collector.
func (*Accounts) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descRecords, descBytes, descWork, descLimited} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (a *Accounts) Collect(to chan<- prometheus.Metric) {
	totals := make(map[[3]string]total)
	a.mu.Lock()
	for name, t := range a.mu.totals {
		totals[name] = *t
	}
	a.mu.Unlock()
	for name, t := range totals {
		to <- prometheus.MustNewConstMetric(descRecords, prometheus.CounterValue, float64(t.records), name[:]...)
		to <- prometheus.MustNewConstMetric(descBytes, prometheus.CounterValue, float64(t.bytes), name[:]...)
		to <- prometheus.MustNewConstMetric(descWork, prometheus.CounterValue, t.work.Seconds(), name[:]...)
	}
	for _, u := range a.Uses() {
		to <- prometheus.MustNewConstMetric(descLimited, prometheus.GaugeValue, metric.Bool(u.Limited), u.Member, u.Observer)
	}
}
