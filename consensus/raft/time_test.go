package raft_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// clocks are the wall clocks of a cluster's members. Tests set them.
type clocks [8]atomic.Int64

func (c *clocks) options(id uint64, o *Options) {
	o.Now = func() time.Time { return time.Now().Add(time.Duration(c[id].Load())) }
}

func (c *clocks) set(ahead time.Duration, ids ...uint64) {
	for _, id := range ids {
		c[id].Store(int64(ahead))
	}
}

// drift is how far the log's clock may be off the members' clocks in these tests: the latency of a
// message.
const drift = 100 * time.Millisecond

// now returns the time of an entry that is appended now.
func (c *cluster) now(by uint64) time.Time {
	c.Helper()
	at, err := c.Loglet(by).Append(c.Context(), c.Record())
	require.NoError(c, err)
	entries, err := c.Store(by).Follow(c.Context(), 1+consensus.LSN(at), 1)
	require.NoError(c, err)
	return time.UnixMilli(int64(entries[0].UnixMilli))
}

// inTime runs a test in a bubble, where waiting costs nothing.
func inTime(t *testing.T, members int, test func(*cluster, *clocks)) {
	var wall clocks
	inBubble(t, members, wall.options, func(c *cluster) { test(c, &wall) })
}

// TestClockJump: under load, the leader's wall clock is a year off for two seconds. The log's clock
// stays right, and the leader continues to lead.
func TestClockJump(t *testing.T) {
	testenv.NotShort(t)
	const year = 365 * 24 * time.Hour
	for _, members := range testenv.Size([]int{3}, []int{3}, []int{2, 3, 5}) {
		for _, jump := range []time.Duration{year, -year} {
			t.Run(fmt.Sprintf("members=%d/%v", members, jump), func(t *testing.T) {
				inTime(t, members, func(c *cluster, wall *clocks) {
					c.Append(1, 5)
					leader := c.leader()
					begun, stop := time.Now(), c.Load(4)
					wall.set(jump, leader)
					time.Sleep(2 * time.Second)
					wall.set(0, leader)
					time.Sleep(time.Second)
					require.Equal(t, leader, c.leader())
					last := begun
					stop()
					for _, e := range c.Agree()[5:] {
						at := time.UnixMilli(int64(e.UnixMilli))
						require.WithinDuration(t, last, at, drift, "from one entry to the next")
						last = at
					}
					require.WithinDuration(t, time.Now(), last, drift)
				})
			})
		}
	}
}

// TestClockQuorum: the log's clock is right under any leader, as long as a quorum of the running
// members has clocks that agree.
func TestClockQuorum(t *testing.T) {
	testenv.NotShort(t)
	inTime(t, 5, func(c *cluster, wall *clocks) {
		right := func(by uint64) {
			t.Helper()
			require.WithinDuration(t, time.Now(), c.now(by), drift)
		}
		wrong := c.IDs()[:2]
		wall.set(time.Hour, wrong...)
		c.Append(5, 1)
		for _, id := range c.IDs()[:4] { // each member leads once, or follows one that does
			leader := c.leader()
			right(id)
			c.Stop(leader)
			c.leader()
			right(c.Others(leader)[0])
			c.Start(leader)
		}
		// With two members down, there is no quorum of right clocks. Nobody can tell which clocks
		// are right, so the log's clock runs on.
		c.Stop(4, 5)
		c.leader(4, 5)
		right(3)
		time.Sleep(time.Minute)
		right(3)
	})
}

// TestClockOfAll: if the clocks of all members are set forwards, the log's clock follows. If the
// members' clocks are set back, the log's clock stops.
func TestClockOfAll(t *testing.T) {
	testenv.NotShort(t)
	for _, members := range []int{1, 2, 3} {
		t.Run(fmt.Sprintf("members=%d", members), func(t *testing.T) {
			inTime(t, members, func(c *cluster, wall *clocks) {
				c.Append(1, 1)
				const ahead = 10 * time.Second
				wall.set(ahead, c.IDs()...)
				time.Sleep(time.Second) // until the members have heard of each other's
				last := c.now(1)
				require.WithinDuration(t, time.Now().Add(ahead), last, drift)
				wall.set(0, c.IDs()...)
				time.Sleep(time.Second)
				require.Equal(t, last, c.now(1))
				time.Sleep(ahead / 2)
				require.Equal(t, last, c.now(1))
				time.Sleep(ahead)
				require.WithinDuration(t, time.Now(), c.now(1), drift)
			})
		})
	}
}

// TestClockRestart: members start with very different clocks. They continue from the log's time,
// not from a clock that is ahead.
func TestClockRestart(t *testing.T) {
	inTime(t, 2, func(c *cluster, wall *clocks) {
		last := c.now(1)
		c.Stop(1, 2)
		wall.set(1000*time.Hour, 1)
		c.Start(1, 2)
		require.WithinDuration(t, last, c.now(2), 5*time.Second)
		wall.set(0, 1)
		time.Sleep(time.Second)
		require.WithinDuration(t, time.Now(), c.now(2), drift)
	})
}
