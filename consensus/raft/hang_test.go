package raft_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ledgerd/consensus/logtest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"
)

// A slowDisk is a file system whose fsyncs can be blocked, as by a volume that is being moved, or a
// controller that resets.
type slowDisk struct {
	mu   sync.Mutex
	held chan struct{} // closed when fsyncs continue; nil: they are not blocked
}

// MaybeError is errorfs.Injector's.
func (s *slowDisk) MaybeError(op errorfs.Op) error {
	switch op.Kind {
	case errorfs.OpFileSync, errorfs.OpFileSyncData, errorfs.OpFileSyncTo:
		s.mu.Lock()
		held := s.held
		s.mu.Unlock()
		if held != nil {
			<-held
		}
	default:
	}
	return nil
}

func (s *slowDisk) String() string { return "slow disk" }

func (s *slowDisk) hold() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held = make(chan struct{})
}

func (s *slowDisk) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.held != nil {
		close(s.held)
		s.held = nil
	}
}

// onSlowDisks runs a test in a bubble, where waiting costs nothing.
func onSlowDisks(t *testing.T, members int, test func(*cluster, map[uint64]*slowDisk)) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, members, nil)
		disks := map[uint64]*slowDisk{}
		for _, id := range c.ids() {
			disks[id] = &slowDisk{}
			c.nodes[id].disk = errorfs.Wrap(vfs.NewMem(), disks[id])
			t.Cleanup(disks[id].release) // a failed test must end, too
		}
		c.net.Set(logtest.Faults{Min: time.Millisecond, Max: 2 * time.Millisecond})
		c.start(c.ids()...)
		test(c, disks)
	})
}

// TestLeaderDiskHangs: when the leader's disk hangs, another member becomes the leader within a few
// election timeouts, and stays it.
func TestLeaderDiskHangs(t *testing.T) {
	onSlowDisks(t, 3, func(c *cluster, disks map[uint64]*slowDisk) {
		c.append(1, 5)
		old := c.leader()
		healthy := c.others(old)
		disks[old].hold()
		begun := time.Now()
		c.append(healthy[0], 1) // the leader writes, and the next write hangs
		options := c.optionsOf(old)
		options.EnsureDefaults()
		timeout := time.Duration(options.ElectionTicks) * options.Tick
		require.Less(t, time.Since(begun), 6*timeout)
		acked := 0
		for i := 0; time.Since(begun) < 4*time.Second; i++ {
			c.append(healthy[i%2], 1)
			acked++
			require.NotEqual(t, "leader", c.loglet(old).DriverStatus().Role)
		}
		require.Greater(t, acked, 200)
		// No quorum of disks works, so nobody orders. The hanging member does not lead either.
		c.stop(c.leader(old))
		time.Sleep(3 * time.Second)
		require.NotEqual(t, "leader", c.loglet(old).DriverStatus().Role)
		disks[old].release()
		c.leader()
		for _, id := range c.ids() {
			if c.loglet(id) == nil {
				c.start(id)
			}
		}
		c.append(old, 1)
		require.Len(t, c.agree(nil), 5+1+acked+1)
	})
}

// TestNoBetterDisk: a leader with a hanging disk stays if the others could not order without it.
func TestNoBetterDisk(t *testing.T) {
	for name, hanging := range map[string]int{"the other member's works": 1, "all hang": 2} {
		t.Run(name, func(t *testing.T) {
			onSlowDisks(t, 2, func(c *cluster, disks map[uint64]*slowDisk) {
				c.append(1, 5)
				leader := c.leader()
				disks[leader].hold()
				if hanging == 2 {
					disks[c.others(leader)[0]].hold()
				}
				ctx, cancel := context.WithTimeout(c.ctx, 10*time.Second)
				defer cancel()
				before := c.loglet(leader).DriverStatus()
				_, err := c.loglet(leader).Append(ctx, c.record())
				require.ErrorIs(t, err, context.DeadlineExceeded)
				after := c.loglet(leader).DriverStatus()
				require.Equal(t, []uint64{leader, before.Term}, []uint64{after.Leader, after.Term})
				for _, d := range disks {
					d.release()
				}
				c.append(leader, 1)
				require.Len(t, c.agree(nil), 7)
			})
		})
	}
}
