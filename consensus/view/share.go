package view

import (
	"context"
	"errors"
	"math"
	"sync/atomic"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// Parameters that every application has, unless it is Unbatched. Their values are ByteSizes.
const (
	// QuotaParam bounds the state of a Sized application. Apply enforces it with Meter.Resize.
	QuotaParam = "quota"
	// rateParam bounds the bytes of commands that each node proposes in a second.
	rateParam = "rate"
)

const (
	defaultRate = 64 << 20
	minShare    = 1 << 10 // of both parameters
	noQuota     = math.MaxInt64
)

// A Sized application counts the bytes of its state, and has a quota.
type Sized interface {
	// Size returns the bytes of the state at Applied. All replicas count the same.
	Size() int64
	// DefaultQuota returns the quota of a network that has not set QuotaParam. It is a part of the
	// application's rules.
	DefaultQuota() int64
}

func parseShare(value string) (int64, error) {
	size, err := ParseByteSize(value)
	if err == nil && size < minShare {
		err = errors.New("must be at least 1KiB")
	}
	return int64(size), err
}

// A share has the rate, the quota and the writers of an application in an epoch.
type share struct {
	epoch       consensus.Epoch
	rate, quota int64
	writers     *writers
	restricted  map[string]bool // by node, as in Command

	first        consensus.LSN // consensus.FirstOf the application
	skips        int           // up to this epoch
	refusesParts error         // why it takes no part in atomic commits, or nil
}

func (s *share) command(e *consensus.Entry, payload []byte, author, origin string, awaited bool) Command {
	return Command{Entry: e, Payload: payload, Author: author, Origin: origin, Restricted: s.restricted[author] || s.restricted[origin], Awaited: awaited}
}

func (p *Player) shareIn(epoch consensus.Epoch) share {
	chain := p.host.log.Segments()
	chain = chain[:min(epoch, consensus.Epoch(len(chain)))]
	s := share{epoch, defaultRate, noQuota, writersOf(chain, p.name), restrictedIn(chain, p.name), consensus.FirstOf(chain, p.name), len(skipsOf(chain, p.name)), p.partsIn(chain)}
	s.writers.anyOrigin = p.opts.Unbatched
	params := Params(chain, p.name, epoch)
	if sized, ok := p.app.(Sized); ok {
		s.quota = sized.DefaultQuota()
	}
	if rate, err := parseShare(params[rateParam]); err == nil {
		s.rate = rate
	}
	if quota, err := parseShare(params[QuotaParam]); err == nil {
		s.quota = quota
	}
	return s
}

// renewShare reads the share of the last segment, in which new commands are ordered.
func (p *Player) renewShare() {
	p.newest.Store(new(p.shareIn(math.MaxUint64)))
	p.host.atomicOff.Store(new(atomicIn(p.host.log.Segments())))
}

func (p *Player) noteSize() {
	if sized, ok := p.app.(Sized); ok {
		p.size.Store(sized.Size())
	}
}

// Size returns Sized.Size after the last batch, if the application is Sized. It does not block.
func (p *Player) Size() (bytes int64, sized bool) {
	_, sized = p.app.(Sized)
	return p.size.Load(), sized
}

// Quota returns the quota for new commands, so that a node can refuse a command before it proposes.
func (p *Player) Quota() int64 { return p.newest.Load().quota }

const (
	burst       = time.Second     // an idle application may send the bytes of this time at once
	maxThrottle = 5 * time.Second // a command that would wait longer gets ErrBusy
)

// A throttle enforces rateParam with the generic cell rate algorithm. Small commands count for all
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
		return ErrBusy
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
