package apply

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

const defaultRate = 64 << 20 // bytes in a second

// A limits has the rate, the quota and the writers of an application in an epoch.
type limits struct {
	epoch       consensus.Epoch
	rate, quota int64
	writers     *apps.Writers
	restricted  map[string]bool // by node, as in Command

	first        consensus.LSN      // consensus.FirstOf the application
	skips        int                // up to this epoch
	refusesParts error              // why it takes no part in atomic commits, or nil
	others       map[string]*limits // of the other participants; see foresees

	rules  uint32
	params map[string]string
}

func (l *limits) command(app string, e *consensus.Entry, payload []byte, author, origin string, awaited bool) apps.Command {
	c := apps.Command{Entry: e, Payload: payload, Author: author, Origin: origin, Awaited: awaited}
	c.Policy = l.writers.Policies.OfCommand(app, author, origin)
	c.Restricted = l.restricted[author] || l.restricted[origin] || !c.Policy.Allows(access.Admin, "", "")
	return c
}

func (p *Applier) limitsIn(epoch consensus.Epoch) limits {
	segments := p.dispatcher.log.Segments()
	segments = segments[:min(epoch, consensus.Epoch(len(segments)))]
	params := consensus.Params(segments, p.name, epoch)
	s := limits{epoch, defaultRate, apps.NoQuota, apps.WritersOf(segments, p.name), restrictedIn(segments, p.name), consensus.FirstOf(segments, p.name), len(skipsOf(segments, p.name)), p.partsIn(segments), map[string]*limits{}, p.rulesIn(consensus.Epoch(len(segments))), params}
	s.writers.AnyOrigin = p.opts.Unbatched
	if sized, ok := p.app.(apps.Sized); ok {
		s.quota = sized.DefaultQuota()
	}
	if rate, err := apps.ParseLimit(params[apps.RateParam]); err == nil {
		s.rate = rate
	}
	if quota, err := apps.ParseLimit(params[apps.QuotaParam]); err == nil {
		s.quota = quota
	}
	return s
}

// renewLimits reads the limits of the last segment, in which new commands are ordered.
func (p *Applier) renewLimits() {
	p.newest.Store(new(p.limitsIn(math.MaxUint64)))
	p.dispatcher.atomicOff.Store(new(atomicIn(p.dispatcher.log.Segments())))
}

// Size returns Sized.Size after the last batch, if the application is Sized. It does not block.
func (p *Applier) Size() (bytes int64, sized bool) {
	_, sized = p.app.(apps.Sized)
	return p.size.Load(), sized
}

// Quota implements apps.Log.
func (p *Applier) Quota() int64 { return p.newest.Load().quota }

// UrgencyOf returns the lowest urgency of the commands in the payload of an application's record. A
// malformed payload is consensus.Ordinary.
func UrgencyOf(k apps.Kind, payload []byte) consensus.Urgency {
	if k.Unbatched {
		return leastUrgency(k.Urgency, payload)
	}
	commands, _, _ := decodeRecord(payload) // none after an error
	return leastUrgency(k.Urgency, commands...)
}

func leastUrgency(of func([]byte) consensus.Urgency, commands ...[]byte) consensus.Urgency {
	if of == nil || len(commands) == 0 {
		return consensus.Ordinary
	}
	least := consensus.Cure
	for i := 0; i < len(commands) && least > consensus.Ordinary; i++ {
		least = min(least, of(commands[i]))
	}
	return least
}

// shed refuses the least urgent commands of a record that a full disk has refused, and returns the others.
// Otherwise a deletion would fail whenever it shares a record with a write.
func (q *proposer) shed(group []*proposal, payloads [][]byte, refusal error) (again []*proposal) {
	least := leastUrgency(q.applier.opts.Urgency, payloads...)
	for i, one := range group {
		if leastUrgency(q.applier.opts.Urgency, one.payload) > least {
			again = append(again, one)
		} else {
			fail(group[i:i+1], refusal)
		}
	}
	return again
}

const (
	burst       = time.Second     // an idle application may send the bytes of this time at once
	maxThrottle = 5 * time.Second // a command that would wait longer gets ErrBusy
)

// A throttle enforces RateParam with the generic cell rate algorithm. Small commands count for all
// commands but wait only for each other, because leases and sessions depend on them.
type throttle struct {
	begin      time.Time
	all, small atomic.Int64 // the time since begin at which the bytes so far are paid for
	rate       atomic.Int64 // of the last command
}

// admit waits until a command with a size in bytes may be proposed.
func (t *throttle) admit(ctx context.Context, size int, rate int64) error {
	if t.rate.Load() != rate && t.rate.Swap(rate) != rate { // the debt of a low rate could last for hours
		t.all.Store(0)
		t.small.Store(0)
	}
	now, cost := time.Since(t.begin), time.Duration(int64(size)*int64(time.Second)/rate)
	lane := &t.all
	if size < freeBytes {
		lane = &t.small
	}
	delay := reserve(lane, now, cost)
	if delay > maxThrottle {
		return apps.ErrBusy
	}
	if lane != &t.all {
		reserve(&t.all, now, cost)
	}
	if delay <= 0 {
		return nil
	}
	return wait.Sleep(ctx, delay)
}

// reserve returns how long a command waits in a lane. It adds the command's cost, unless the wait is
// above maxThrottle.
func reserve(paid *atomic.Int64, now, cost time.Duration) time.Duration {
	for {
		before := paid.Load()
		from := max(time.Duration(before), now)
		if delay := from - now - burst; delay > maxThrottle || paid.CompareAndSwap(before, int64(from+cost)) {
			return delay
		}
	}
}
