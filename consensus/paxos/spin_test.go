package paxos

import (
	"testing"

	"ledgerd/test/testenv"
)

// TestSpin lets the model checker Spin verify testdata/slot.pml, and find the faults planted in it.
func TestSpin(t *testing.T) {
	testenv.NotShort(t)
	for _, c := range []struct {
		defines     string
		fault, long bool
	}{
		{defines: "N=3 COPIES=2 P=2"},
		{defines: "N=3 COPIES=2 P=3", long: true},
		{defines: "N=5 COPIES=2 P=2", long: true},
		{defines: "N=5 COPIES=4 P=2", long: true},
		{defines: "N=5 COPIES=2 P=2 MAJORITY", fault: true},
		{defines: "N=3 COPIES=2 P=2 FORGET", fault: true, long: true},
		{defines: "N=3 COPIES=2 P=2 WIPE", fault: true, long: true},
		{defines: "N=3 COPIES=2 P=2 REUSE", fault: true, long: true},
		{defines: "N=3 COPIES=2 P=2 UNSYNCED", fault: true, long: true},
		{defines: "N=3 COPIES=2 P=2 DEPOSED", fault: true, long: true},
	} {
		t.Run(c.defines, func(t *testing.T) {
			if c.long {
				testenv.ShardOnly(t)
			}
			testenv.Spin(t, "testdata/slot.pml", c.defines, c.fault)
		})
	}
}
