package safety

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

const (
	maxTimeOff = time.Minute // LedgerdLogTimeOff has the same limit
	timeTick   = 5 * time.Second
	lateFor    = 10 * time.Minute // a late entry is reported for this long, if no other entry follows
)

// Log has the methods of *virtual.Log that a LogTime uses.
type Log interface {
	Tail(ctx context.Context, c consensus.Consistency) (consensus.LSN, error)
	Read(ctx context.Context, lo, hi consensus.LSN) ([]consensus.Entry, error)
}

// A LogTime compares the time of the newest entry with this node's wall clock. The zero value is ready.
//
// An old entry proves nothing, because the log may be idle, or the node may be catching up. So the
// node then asks the quorum for the tail. Entries from that tail on were ordered after the question.
type LogTime struct{ ahead atomic.Int64 }

// Watch measures until ctx ends. It keeps the last entry's time while it cannot read a newer one.
func (t *LogTime) Watch(ctx context.Context, log Log) {
	var seen, fresh consensus.LSN // tails: the last one read, and the quorum's answer
	var stamp, asked, found time.Time
	var late time.Duration
	for range wait.Ticks(ctx, timeTick) {
		bounded, cancel := context.WithTimeout(ctx, timeTick)
		if tail, _ := log.Tail(bounded, consensus.Fast); tail > max(seen, 1) {
			seen = tail
			if entries, _ := log.Read(bounded, tail-1, tail); len(entries) > 0 {
				stamp, found, late = time.UnixMilli(int64(entries[0].UnixMilli)), time.Now(), 0
				if fresh != 0 && tail > fresh {
					late = max(0, found.Sub(stamp)-found.Sub(asked)) // the second span is monotonic
				}
				if fresh = 0; found.Sub(stamp) > maxTimeOff {
					asked = found
					fresh, _ = log.Tail(bounded, consensus.Consistent) // 0 without a quorum
				}
			}
		}
		cancel()
		if time.Since(found) > lateFor {
			late = 0
		}
		t.ahead.Store(int64(max(0, time.Until(stamp)) - late))
	}
}

// Ahead returns by how much the log's time is at least ahead of the clock; negative: at least behind.
func (t *LogTime) Ahead() time.Duration { return time.Duration(t.ahead.Load()) }

// Warning says that the log's time is far from the clock, or is "".
func (t *LogTime) Warning() string {
	switch d := t.Ahead().Round(time.Second); {
	case d > maxTimeOff:
		return fmt.Sprintf("the log's time is %v ahead of the clock", d)
	case d < -maxTimeOff:
		return fmt.Sprintf("the log's time is %v behind the clock", -d)
	}
	return ""
}
