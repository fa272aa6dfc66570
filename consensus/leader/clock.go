package leader

import (
	"context"
	"log/slog"
	"math"
	"slices"
	"time"

	"ledgerd/consensus"
)

// A clock decides the time with which a leader stamps entries. Any single wall clock can be wrong:
// after a bad NTP step, on a resumed machine, by an operator's mistake. The log's time never goes
// back, so a single stamp from the future would stay. Therefore no wall clock is used by itself:
//
//   - The log's time runs by this node's monotonic clock, from the last stamp on.
//   - It is set only when it leaves the window: the shortest span that holds the wall clocks of a
//     quorum.
//
// If fewer than a quorum of the clocks are wrong, the window holds a right one. If this node hears
// a quorum of right clocks, the window is no longer than their span. If it hears fewer clocks than
// a quorum, there is no window, and the log's time runs on. Ordering never waits for a clock.
//
// This is the rule of TigerBeetle (src/vsr/clock.zig) without its tolerance. There, clocks agree if
// they are less than a fixed time apart, and the cluster stops if no quorum does.
//
// All numbers are in milliseconds. The wall clock and the log's clock are stored as their lead over
// this node's monotonic clock, so they need no update as time goes by.
type clock struct {
	now int64 // this node's monotonic clock
	own int64 // this node's wall clock
	log int64 // the log's clock
}

func newClock() clock { return clock{log: math.MinInt64} } // entry sets it in the first step

// step updates the clocks at a step of the driver.
func (c *clock) step(wall time.Time, monotonic time.Duration) {
	c.now = monotonic.Milliseconds()
	c.own = wall.UnixMilli() - c.now
}

// entry moves the log's clock up to the time of an entry that this node holds.
func (c *clock) entry(unixMilli uint64) {
	c.log = max(c.log, int64(unixMilli)-c.now)
}

// stamp returns the time for an entry that is ordered now.
func (c *clock) stamp(window reading, ok bool) uint64 {
	if ok {
		c.log = min(max(c.log, window.earliest), window.latest)
	}
	return uint64(max(0, c.now+c.log))
}

// A reading is the span in which a wall clock lies, or several do.
type reading struct{ earliest, latest int64 }

// read returns the reading of a peer's wall clock. The clock showed unixMilli when the peer sent a
// frame, at most roundTrip ago.
func (c *clock) read(unixMilli uint64, roundTrip time.Duration) reading {
	shown := int64(min(unixMilli, 1<<50)) - c.now // bounded, so that nothing overflows
	return reading{shown, shown + int64(max(0, roundTrip)/time.Millisecond) + 1}
}

// agreed returns the shortest span that holds n of the clocks, or false if there are fewer.
func agreed(clocks []reading, n int) (span reading, ok bool) {
	latest := make([]int64, 0, len(clocks))
	for _, first := range clocks {
		latest = latest[:0]
		for _, r := range clocks {
			if r.earliest >= first.earliest {
				latest = append(latest, r.latest)
			}
		}
		if len(latest) < n {
			continue
		}
		slices.Sort(latest)
		if s := (reading{first.earliest, latest[n-1]}); !ok || s.latest-s.earliest < span.latest-span.earliest {
			span, ok = s, true
		}
	}
	return span, ok
}

// off returns how far a clock is outside a span: negative if it is behind, 0 if it may be inside.
func (r reading) off(span reading) time.Duration {
	switch {
	case r.latest < span.earliest:
		return time.Duration(r.latest-span.earliest) * time.Millisecond
	case r.earliest > span.latest:
		return time.Duration(r.earliest-span.latest) * time.Millisecond
	}
	return 0
}

// readClock updates the reading of a peer's wall clock from a frame. The frame echoes this node's
// last frame, which gives the round trip.
func (n *Node) readClock(p *Peer, h header) {
	sent := time.Duration(h.echo - n.nonce)
	if h.echo == 0 || sent < 0 || sent > n.elapsed {
		return // it echoes nothing, or a frame of an earlier process
	}
	p.clock, p.read = n.clock.read(h.unixMilli, n.elapsed-sent-time.Duration(h.held)), n.Ticks+1
}

// window returns the span of the wall clocks of a majority of the nodes, according to recent frames.
// With flexible quorums, fewer nodes may be enough to elect and write. The window then holds all
// their clocks, so that a new leader has a window.
func (n *Node) window() (span reading, ok bool) {
	clocks := append(make([]reading, 0, 1+len(n.Peers)), reading{n.clock.own, n.clock.own})
	for _, p := range n.Peers {
		if n.lately(p.read) {
			clocks = append(clocks, p.clock)
		}
	}
	majority, spec := (1+len(n.Peers))/2+1, &n.seg.Spec
	if len(clocks) < majority {
		heard := spec.SetOf(func(m consensus.Member) bool { return m.ID == n.opts.Self || n.lately(n.Peer(m.ID).read) })
		if spec.MayElect(heard) && spec.MayWrite(heard) {
			return agreed(clocks, len(clocks))
		}
	}
	return agreed(clocks, majority)
}

// maxClockOff is how far a member's wall clock may be off the clocks of a quorum before the leader
// reports it.
const maxClockOff = time.Second

// watchClocks reports nodes whose wall clocks are off, this node included. The log's time does not
// depend on these clocks.
func (n *Node) watchClocks() {
	span, ok := n.window()
	if !ok {
		return
	}
	n.watchClock(n.opts.Self, reading{n.clock.own, n.clock.own}.off(span))
	for _, p := range n.Peers {
		if n.lately(p.read) {
			n.watchClock(p.ID, p.clock.off(span))
		}
	}
}

func (n *Node) watchClock(id uint64, by time.Duration) {
	off := by.Abs() > maxClockOff
	if off == n.clocksOff[id] {
		return
	}
	n.clocksOff[id] = off
	level, text := slog.LevelWarn, "a member's clock differs from the clocks of a quorum"
	if !off {
		level, text = slog.LevelInfo, "a member's clock is right again"
	}
	n.logger.Log(context.Background(), level, text, "segment", n.seg.Epoch, "member", n.Name(id), "by", by)
}
