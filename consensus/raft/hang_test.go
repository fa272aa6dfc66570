package raft_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestLeaderDiskHangs: when the leader's disk hangs, another member becomes the leader within a few
// election timeouts, and stays it.
func TestLeaderDiskHangs(t *testing.T) {
	inBubble(t, 3, nil, func(c *cluster) {
		c.Append(1, 5)
		old := c.leader()
		healthy := c.Others(old)
		release := c.Hang(old)
		begun := time.Now()
		c.Append(healthy[0], 1) // the leader writes, and the next write hangs
		options := c.optionsOf(old)
		options.EnsureDefaults()
		timeout := time.Duration(options.ElectionTicks) * options.Tick
		require.Less(t, time.Since(begun), 6*timeout)
		acked := 0
		for i := 0; time.Since(begun) < 4*time.Second; i++ {
			c.Append(healthy[i%2], 1)
			acked++
			require.NotEqual(t, "leader", c.Loglet(old).DriverStatus().Role)
		}
		require.Greater(t, acked, 200)
		// No quorum of disks works, so nobody orders. The hanging member does not lead either.
		c.Stop(c.leader(old))
		time.Sleep(3 * time.Second)
		require.NotEqual(t, "leader", c.Loglet(old).DriverStatus().Role)
		release()
		c.leader()
		c.Start(c.Others(c.Running()...)...)
		c.Append(old, 1)
		require.Len(t, c.Agree(), 5+1+acked+1)
	})
}

// TestNoBetterDisk: a leader with a hanging disk stays if the others could not order without it.
func TestNoBetterDisk(t *testing.T) {
	for name, hanging := range map[string]int{"the other member's works": 1, "all hang": 2} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 2, nil, func(c *cluster) {
				c.Append(1, 5)
				leader := c.leader()
				release := c.Hang([]uint64{leader, c.Others(leader)[0]}[:hanging]...)
				before := c.Loglet(leader).DriverStatus()
				_, err := c.Try(leader, c.Record(), 10*time.Second)
				require.ErrorIs(t, err, context.DeadlineExceeded)
				after := c.Loglet(leader).DriverStatus()
				require.Equal(t, []uint64{leader, before.Term}, []uint64{after.Leader, after.Term})
				release()
				c.Append(leader, 1)
				require.Len(t, c.Agree(), 7)
			})
		})
	}
}
