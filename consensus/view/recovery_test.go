package view_test

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
)

func TestRecoveryAt(t *testing.T) {
	segment := func(base consensus.LSN, recovery uint64, apps ...string) consensus.Segment {
		s := consensus.Segment{Base: base, Recovery: recovery, Spec: consensus.Spec{Apps: map[string][]byte{}}}
		for _, app := range apps {
			s.Spec.Apps[app] = nil
		}
		return s
	}
	chain := []consensus.Segment{
		segment(1, 0, "old"), segment(10, 2, "old"), segment(20, 0, "old", "new"), segment(30, 5, "old", "new"), segment(40, math.MaxUint64, "old"),
	}
	for lsn, want := range map[consensus.LSN][2]uint64{9: {0, 0}, 10: {2, 0}, 29: {2, 0}, 30: {5, 5}} {
		require.Equal(t, want[0], view.RecoveryAt(chain, "old", lsn), lsn)
		if lsn >= 20 {
			require.Equal(t, want[1], view.RecoveryAt(chain, "new", lsn), lsn)
		}
	}
	require.EqualValues(t, 7, view.RecoveryAt(append(chain[:3:3], segment(20, 7, "old", "new")), "new", 20), "a restore to the Seal that has added it")
	require.Less(t, view.RecoveryAt(chain, "old", 40), uint64(math.MaxInt64/view.RecoveryGap/2))
}
