package view

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"ledgerd/consensus/wait"
)

// A timer holds the clock of an application. It ticks while the application waits for time to pass.
type timer struct {
	app   Timed // nil: the application needs no time
	clock atomic.Pointer[Clock]
}

func (t *timer) set(c Clock) { t.clock.Store(&c) }

func (t *timer) get() Clock {
	if c := t.clock.Load(); c != nil {
		return *c
	}
	return Clock{}
}

const (
	tickPoll    = 100 * time.Millisecond // interval at which the player checks the clock
	tickEvery   = 500 * time.Millisecond // interval of ticks by the Clock's ticker
	tickerQuiet = time.Second            // how long the ticker may be silent before the others tick
	tickBound   = 5 * time.Second        // timeout of one append
)

// keepTime appends ticks while the application waits. Normally only the Clock's ticker does.
// If its ticks stop, the others begin after a random time between tickerQuiet and twice that, so
// that mostly a single node takes over. A node that has begun ticks as often as the ticker, because
// the Clock counts at most MaxStep of each interval.
func (p *Player) keepTime() {
	last := time.Now() // time of the last tick that was seen, or sent from here
	ticked := p.timer.get().ticked
	quiet := tickerQuiet
	for range wait.Ticks(p.running, tickPoll) {
		clock := p.timer.get()
		if clock.ticked != ticked || !p.timer.app.Waiting() {
			if clock.ticker != p.host.session {
				last, quiet = time.Now(), tickerQuiet+rand.N(tickerQuiet)
			}
			ticked = clock.ticked
			continue
		}
		due := quiet
		if clock.ticker == p.host.session || clock.ticker == 0 {
			due = tickEvery
		}
		if time.Since(last) < due-tickPoll/2 { // the nearest poll
			continue
		}
		last, quiet = time.Now(), tickEvery
		ctx, cancel := context.WithTimeout(p.running, tickBound)
		if _, err := p.proposer.append(ctx, encodeTick(p.host.session)); err != nil && p.running.Err() == nil {
			p.host.opts.Logger.Debug("tick", "app", p.name, "err", err)
		}
		cancel()
	}
}
