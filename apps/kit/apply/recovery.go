package apply

import (
	"context"
	"fmt"
	"math"
	"sync/atomic"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// recoveries has the Batch.Recovery of an applier's last batch.
type recoveries struct {
	epoch consensus.Epoch // of that batch; only the goroutine of Apply uses it
	count atomic.Uint64
}

// recoveryOf returns the Batch.Recovery of the next batch, which begins with an entry.
func (p *Applier) recoveryOf(e *consensus.Entry) uint64 {
	if r := &p.recoveries; r.epoch != e.Epoch {
		r.epoch = e.Epoch
		r.count.Store(apps.RecoveryAt(p.dispatcher.log.Segments(), p.name, e.LSN))
	}
	return p.recoveries.count.Load()
}

// missesRecovery reports whether a Timed application has had no batch since the last recovery.
func (p *Applier) missesRecovery(segments []consensus.Segment) bool {
	return p.timer.app != nil && p.recoveries.count.Load() < apps.RecoveryAt(segments, p.name, math.MaxInt64)
}

// A RecoveryNote is kept with an application's state. It has the Identity of the last recovered segment
// that the state is known to agree with, or zero. Losing it costs only time. The Count would not do,
// because two recoveries that were proposed from different survivors can have the same.
type RecoveryNote interface {
	Load() consensus.Digest
	Store(identity consensus.Digest)
}

// agreesWith reports whether the state is known to have nothing that the result of lastRecovered abandons.
func (p *Applier) agreesWith(last consensus.Segment) bool {
	return last.Recovery == 0 || p.opts.Recoveries != nil && p.opts.Recoveries.Load() == last.Identity
}

// checkPassed returns a consensus.ErrDiverged if the state has passed one of its own entries without
// applying it. The last entry cannot show that: the state may have advanced over other applications'
// entries, which a recovery has then abandoned, and their LSNs now belong to new entries.
func (p *Applier) checkPassed(ctx context.Context, applied consensus.LSN) error {
	last, note := lastRecovered(p.dispatcher.log), p.opts.Recoveries
	// The application atomic has no last entry, because its whole state is a position.
	if p.agreesWith(last) || p.name == consensus.AppAtomic {
		return nil
	}
	lastEntry, _ := p.app.LastEntry()
	from := max(lastEntry+1, p.dispatcher.log.Trimmed()+1, p.first)
	switch {
	case from > last.Base: // the state has followed the recovered log
		from = applied + 1
	case last.Recovery == 1: // a later one may replace a recovery with an earlier base
		from = last.Base
	}
	for from <= applied {
		entries, err := p.dispatcher.log.FollowApp(ctx, p.name, from, int(min(applied-from+1, consensus.LSN(p.dispatcher.opts.InboxEntries))))
		if err != nil {
			return err
		}
		for _, e := range entries {
			if e.LSN <= applied && p.concerns(&e.Record) {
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
func lastRecovered(log SharedLog) (last consensus.Segment) {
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
