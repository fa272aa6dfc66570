package apps

import (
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
func RecoveryAt(segments []consensus.Segment, app string, lsn consensus.LSN) (count uint64) {
	segments = consensus.SegmentsAt(segments, lsn-1)
	first := consensus.FirstOf(segments, app)
	for _, seg := range segments {
		if seg.Base >= first {
			count = max(count, seg.Recovery)
		}
	}
	return min(count, maxRecovery)
}
