package view

import (
	"context"
	"fmt"
	"math"
	"sync/atomic"

	"ledgerd/consensus"
)

// A recovery or a restore may abandon entries that clients have seen. An application that numbers its
// changes must not use the abandoned numbers again, so it skips RecoveryGap numbers for each recovery.
// The Count of a recovery is higher than in all abandoned histories. So the numbers also differ from
// the numbers of an earlier restore to the same position.
const RecoveryGap = 1 << 32

// maxRecovery keeps the skipped numbers far from an overflow, whatever Count administrators sign.
const maxRecovery = 1 << 24

// RecoveryAt returns the Count of the last recovery before an entry of an application, or 0. A recovery
// before the application's first LSN does not count.
func RecoveryAt(chain []consensus.Segment, app string, lsn consensus.LSN) (count uint64) {
	chain = consensus.ChainAt(chain, lsn-1)
	first := consensus.FirstOf(chain, app)
	for _, seg := range chain {
		if seg.Base >= first {
			count = max(count, seg.Recovery)
		}
	}
	return min(count, maxRecovery)
}

// recoveries has the Batch.Recovery of a player's last batch.
type recoveries struct {
	epoch consensus.Epoch // of that batch; only the goroutine of Apply uses it
	count atomic.Uint64
}

// recoveryOf returns the Batch.Recovery of the next batch, which begins with an entry.
func (p *Player) recoveryOf(e *consensus.Entry) uint64 {
	if r := &p.recoveries; r.epoch != e.Epoch {
		r.epoch = e.Epoch
		r.count.Store(RecoveryAt(p.host.log.Segments(), p.name, e.LSN))
	}
	return p.recoveries.count.Load()
}

// missesRecovery reports whether a Timed application has had no batch since the last recovery.
func (p *Player) missesRecovery(chain []consensus.Segment) bool {
	return p.timer.app != nil && p.recoveries.count.Load() < RecoveryAt(chain, p.name, math.MaxInt64)
}

// A RecoveryNote is kept with an application's state. It has the Identity of the last recovered segment
// that the state is known to agree with, or zero. Losing it costs only time. The Count would not do,
// because two recoveries that were proposed from different survivors can have the same.
type RecoveryNote interface {
	Load() consensus.Digest
	Store(identity consensus.Digest)
}

// checkPassed returns a consensus.ErrDiverged if the state has passed one of its own entries without
// applying it. The anchor cannot show that: the state may have advanced over other applications' entries,
// which a recovery has then abandoned, and their LSNs now belong to new entries.
func (p *Player) checkPassed(ctx context.Context, applied consensus.LSN) error {
	last, note := lastRecovered(p.host.log), p.opts.Recoveries
	// The application atomic has no anchor, because its whole state is a position.
	if last.Recovery == 0 || note != nil && note.Load() == last.Identity || p.name == consensus.AppAtomic {
		return nil
	}
	anchor, _ := p.app.Anchor()
	from := max(anchor+1, p.host.log.Trimmed()+1, p.first)
	switch {
	case from > last.Base: // the state has followed the recovered log
		from = applied + 1
	case last.Recovery == 1: // a later one may replace a recovery with an earlier base
		from = last.Base
	}
	for from <= applied {
		entries, err := p.host.log.FollowApp(ctx, p.name, from, int(min(applied-from+1, consensus.LSN(p.host.opts.InboxEntries))))
		if err != nil {
			return err
		}
		for _, e := range entries {
			if e.LSN <= applied && p.plays(&e.Record) {
				return fmt.Errorf("%w: the state has passed lsn %d before a recovery, and lacks the entry that is there now", consensus.ErrDiverged, e.LSN)
			}
		}
		from += consensus.LSN(len(entries))
	}
	if note != nil {
		note.Store(last.Identity)
	}
	return nil
}

// lastRecovered returns the segment that the newest recovery begins, or none. It counts a recovery whose
// base the log has not reached (virtual.Log.Pending), because the log is already cut for it.
func lastRecovered(log Log) (last consensus.Segment) {
	if log, ok := log.(interface {
		Pending() (consensus.SignedRecovery, bool)
	}); ok {
		if r, waits := log.Pending(); waits {
			last = r.Segment()
		}
	}
	for _, seg := range log.Segments() {
		if seg.Recovery > last.Recovery {
			last = seg
		}
	}
	return last
}
