package view

import (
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
