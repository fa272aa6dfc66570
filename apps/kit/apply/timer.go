package apply

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

const (
	tickPoll    = 100 * time.Millisecond // interval at which the dispatcher looks at the clocks
	minTickGap  = 500 * time.Millisecond // near a deadline; below MaxStep, so it needs no reading
	maxTickGap  = 20 * time.Second       // leaves room below maxReading for another node to take over
	tickerQuiet = time.Second            // how late the ticker may be before the others tick
	tickTimeout = 5 * time.Second        // of one append
)

// A timer holds the clock of an application.
type timer struct {
	app     apps.Timed // nil: the application gets no ticks
	last    atomic.Pointer[moment]
	reading atomic.Uint64 // for this node's next record; see Clock

	// Only keepTime uses these.
	since   *moment
	watched time.Duration // for which the log has ordered after since
}

// A moment is the time of an application after a batch.
type moment struct {
	clock apps.Clock
	waits bool
	left  time.Duration // until the next deadline, if the application waits
}

// set notes the clock of the application's state. Apply must not run meanwhile.
func (t *timer) set(c apps.Clock) {
	m := &moment{clock: c}
	if t.app != nil {
		deadline, waits := t.app.Deadline()
		m.waits, m.left = waits, deadline-c.Now()
	}
	t.last.Store(m)
}

func (t *timer) get() apps.Clock {
	if m := t.last.Load(); m != nil {
		return m.clock
	}
	return apps.Clock{}
}

// fresh returns the reading, or 0 if it says nothing about the time after the last entry.
func (t *timer) fresh() uint64 {
	if reading := t.reading.Load(); reading > t.get().UnixMilli() {
		return reading
	}
	return 0
}

// watch adds time in which the log has ordered, and returns by how much a tick is overdue. The result
// is negative before that. A tick is due after a third of the time to the deadline. A reading stands
// for at most half of that time, so an outage cannot reach the deadline even if no node notices it.
func (t *timer) watch(m *moment, passed time.Duration) (overdue time.Duration) {
	if t.watched += passed; m != t.since {
		t.since, t.watched = m, 0
	}
	t.reading.Store(m.clock.UnixMilli() + uint64(max(min(t.watched, m.left/2-apps.MaxStep), 0).Milliseconds()))
	return t.watched + tickPoll - min(max(m.left/3, minTickGap), maxTickGap)
}

// Now implements apps.Log.
func (p *Applier) Now() time.Duration {
	c := p.timer.get()
	return c.At(p.timer.reading.Load())
}

// keepTime watches the time for all applications until the dispatcher ends. When a tick is due for one of
// them, it appends a tick for all that wait.
//
// Normally only the ticker does so: the dispatcher that has sent the last tick. The others wait between
// tickerQuiet and twice that for its tick, so that mostly a single node takes over.
func (h *Dispatcher) keepTime() {
	id := consensus.RecordID{Session: h.session}
	polled, quiet := time.Now(), tickerQuiet+rand.N(tickerQuiet)
	var sent time.Time
	var ordered consensus.LSN // of this dispatcher's last tick
	for range wait.Ticks(h.running, tickPoll) {
		passed := min(time.Since(polled), apps.MaxStep) // a suspended process has seen nothing
		polled = time.Now()
		patience := quiet
		if ticker := h.ticker.Load(); ticker == 0 || ticker == h.session {
			patience = 0
		}
		tick, due := h.watch(passed, patience, ordered)
		if !due || time.Since(sent) < minTickGap-tickPoll/2 {
			continue
		}
		id.Seq++
		sent, quiet = time.Now(), tickerQuiet+rand.N(tickerQuiet)
		r := h.log.Sign(consensus.Record{App: consensus.AppClock, ID: id, Payload: tick})
		if r.Forwarded() {
			continue // only members tick, or an observer could expire the leases of all
		}
		ctx, cancel := context.WithTimeout(h.running, tickTimeout)
		lsn, err := h.log.Append(ctx, r)
		cancel()
		if ordered = max(ordered, lsn); err != nil && h.running.Err() == nil {
			h.opts.Logger.Debug("tick", "err", err)
		}
	}
}

// watch adds time to the timers, and returns the payload of a tick. due reports whether an
// application has waited for a tick for longer than patience, and has applied the tick at ordered.
func (h *Dispatcher) watch(passed, patience time.Duration, ordered consensus.LSN) (tick []byte, due bool) {
	segments := h.log.Segments()
	for _, p := range h.Appliers() {
		m, recovered := p.timer.last.Load(), p.missesRecovery(segments)
		if m == nil || !m.waits && !recovered || !p.Checked() || p.Err() != nil || !h.opts.Ordering(p.name) {
			continue
		}
		if recovered {
			tick, due = appendReading(tick, p.name, 0), due || p.Applied() >= ordered
			continue
		}
		overdue := p.timer.watch(m, passed)
		tick = appendReading(tick, p.name, p.timer.reading.Load())
		due = due || overdue >= patience && p.Applied() >= ordered
	}
	return tick, due
}
