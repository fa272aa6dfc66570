package paxos

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/logtest"
	"ledgerd/consensus/store"
	"ledgerd/test/testenv"
)

var witness = shape{members: 2, servers: 1}

// TestFailover: the next member leads an election timeout after the leader has died.
func TestFailover(t *testing.T) {
	for _, s := range []shape{{members: 3}, witness, {members: 5, params: "copies=2"}, {members: 2, servers: 3, params: "acceptors=servers"}} {
		inCluster(t, s, func(c *cluster) {
			c.append(2, 5, 10)
			c.Crash(1)
			require.Less(c, c.append(2, 1, 10), 650*time.Millisecond, s)
			require.EqualValues(c, 2, c.leaderAt(2))
			c.Start(1)
			require.Less(c, c.append(1, 5, 10), 500*time.Millisecond, s)
			require.EqualValues(c, 2, c.leaderAt(1), "a member that returns does not interrupt the leader")
		})
	}
}

// TestShortLogLeads: a member that has missed entries is the only one that reaches an electing set
// (the constrained election of Omni-Paxos, EuroSys '23, §2).
func TestShortLogLeads(t *testing.T) {
	inCluster(t, shape{members: 5}, func(c *cluster) {
		const hub = 4
		c.Net.Split([]uint64{1}, []uint64{hub})
		c.append(1, 30, 10)
		c.Net.Split(c.Others(hub), c.Others(hub))
		require.Less(c, c.append(hub, 1, 10), 3*time.Second)
		require.EqualValues(c, hub, c.leaderAt(hub))
		for _, id := range c.Others(1) {
			require.Less(c, c.append(id, 1, 10), time.Second)
		}
	})
}

// TestSmallCopysets: with two copies of five, a write waits for the nearest member, and goes on with
// two members. An election needs four.
func TestSmallCopysets(t *testing.T) {
	inCluster(t, shape{members: 5, params: "copies=2 prefer=node4,node5"}, func(c *cluster) {
		c.Net.Set(logtest.Faults{Distance: func(from, to uint64) time.Duration {
			if from >= 4 && to >= 4 {
				return time.Millisecond / 2
			}
			return 40 * time.Millisecond
		}})
		time.Sleep(5 * time.Second)
		require.EqualValues(c, 4, c.leaderAt(1))
		require.Equal(c, time.Millisecond, c.append(4, 10, 10))
		require.Equal(c, 2*time.Millisecond, c.append(5, 10, 10))

		c.Crash(1, 2, 3)
		c.append(5, 10, 10)
		c.Net.Split([]uint64{4}, []uint64{5})
		c.stands(4)
		require.Equal(c, consensus.StateElecting, c.Loglet(4).Status().State)
		c.Heal()
		c.append(5, 1, 10) // the leader has kept its ballot

		c.Crash(4)
		c.Start(1, 2)
		c.stands(5)
		c.Start(3)
		c.append(1, 1, 10)
		time.Sleep(5 * time.Second) // another member may win the election, until the preferred one takes the lead back
		require.EqualValues(c, 5, c.leaderAt(1))
	})
}

// TestPreferredReturns: a preferred member takes the lead back.
func TestPreferredReturns(t *testing.T) {
	inCluster(t, shape{members: 3, params: "prefer=node3"}, func(c *cluster) {
		require.EqualValues(c, 3, c.leaderAt(1))
		c.Crash(3)
		c.append(1, 600, 10)
		c.Start(3)
		for begun := time.Now(); time.Since(begun) < 5*time.Second; time.Sleep(50 * time.Millisecond) {
			require.Less(c, c.append(1, 1, 10), 200*time.Millisecond)
		}
		require.EqualValues(c, 3, c.leaderAt(1))
		require.EqualValues(c, 1, c.Loglet(3).DriverStatus().Elections)
	})
}

// TestLaggingLeader: a member takes over from a leader whose application lags.
func TestLaggingLeader(t *testing.T) {
	inCluster(t, shape{members: 3}, func(c *cluster) {
		c.Stop(c.IDs()...)
		c.opts.MaxLag, c.opts.Applied = 5, func() consensus.LSN { return 0 }
		c.Start(1)
		c.opts.Applied = nil
		c.Start(2)
		c.Net.Sever([]uint64{2}, []uint64{1})
		time.Sleep(time.Second)
		c.Start(3)
		c.Heal()
		c.append(1, 20, 10)
		time.Sleep(3 * time.Second)
		require.NotContains(c, []uint64{0, 1}, c.leaderAt(1))
	})
}

// TestWitness: the log server gets values only while a member is away, and drops them afterwards.
func TestWitness(t *testing.T) {
	testenv.NotShort(t)
	inCluster(t, witness, func(c *cluster) {
		const n, size = 500, 1000
		quiet := func() {
			time.Sleep(time.Second)
			got := c.bytesDuring(func() {
				for range n {
					c.append(2, 1, size)
					_, err := c.Loglet(1).Tail(c.Context(), consensus.Consistent)
					require.NoError(c, err)
				}
			})
			require.Less(c, got[3], n*size/100)
			time.Sleep(time.Second)
			require.Equal(c, c.last(2).LSN+1, c.Loglet(2).Status().Keep)
			require.Equal(c, engine.ServerStatus{Leader: c.leaderAt(1)}, c.Server(3).Status())
		}
		quiet()
		for _, id := range []uint64{2, 1} {
			c.Crash(id)
			require.Less(c, c.append(3-id, n, size), time.Second)
			time.Sleep(time.Second)
			stored := c.Server(3).Status()
			require.LessOrEqual(c, c.Loglet(3-id).Status().Keep, c.last(3-id).LSN+1-n, "the other member still needs the payloads")
			require.GreaterOrEqual(c, stored.Slots, uint64(n))
			require.Greater(c, stored.Bytes, uint64(n*size))
			c.Crash(3)
			c.Start(3, id)
			c.append(id, 1, size)
			quiet()
		}
		c.Crash(3)
		require.Less(c, c.append(2, 10, size), 10*time.Millisecond)
	})
}

// TestOnlyTheServerKnows: one member was away, and the other dies before it has caught up, or while
// it does. The first continues with the server's votes, in many pages.
func TestOnlyTheServerKnows(t *testing.T) {
	testenv.NotShort(t)
	for _, overlap := range []time.Duration{0, 110 * time.Millisecond, 210 * time.Millisecond, 260 * time.Millisecond} {
		inCluster(t, witness, func(c *cluster) {
			c.Crash(2)
			c.append(1, 60, 100<<10)
			c.Net.Set(logtest.Faults{Min: 10 * time.Millisecond})
			c.Start(2)
			time.Sleep(overlap)
			c.Crash(1)
			c.append(2, 1, 10)
		})
	}
}

// TestLongRecovery: a leader that reads many slots from the server does not claim to order meanwhile.
func TestLongRecovery(t *testing.T) {
	inCluster(t, witness, func(c *cluster) {
		c.Crash(2)
		c.append(1, 30, 100<<10)
		c.Crash(1)
		c.Net.Set(logtest.Faults{Min: 150 * time.Millisecond})
		c.Start(2)
		for _, state := range []string{leader.StateRecovering, consensus.StateOrdering} {
			require.Eventually(c, func() bool { return c.Loglet(2).Status().State == state }, time.Minute, 10*time.Millisecond, state)
		}
		require.Less(c, c.append(2, 1, 10), time.Second)
	})
}

// TestSkippedSlotsAreLost: a new leader has skipped the slots that another member had applied. That
// member dies before it has sent them.
func TestSkippedSlotsAreLost(t *testing.T) {
	inCluster(t, witness, func(c *cluster) {
		c.Crash(2)
		c.append(1, 20, 10)
		c.Stop(1)
		c.Net.Spy(func(from, _ uint64, frame []byte) {
			if from == 1 && len(frame) > 1000 {
				clear(frame) // the entries never arrive
			}
		})
		c.Net.Split([]uint64{3}, []uint64{1, 2})
		c.Start(2, 1)
		time.Sleep(300 * time.Millisecond)
		require.Equal(c, "candidate", c.Loglet(2).DriverStatus().Role)
		c.Crash(1)
		c.Heal()
		require.Less(c, c.append(2, 1, 10), 3*time.Second)
	})
}

// TestEntriesOnlyOnAbsentMembers: a member that the log servers elect does not claim to order while
// it lacks entries that they have dropped.
func TestEntriesOnlyOnAbsentMembers(t *testing.T) {
	inCluster(t, shape{members: 3, servers: 3, params: "acceptors=servers"}, func(c *cluster) {
		c.Stop(3)
		c.append(1, 10, 10)
		time.Sleep(time.Second)
		c.Crash(1, 2)
		c.Start(3)
		time.Sleep(time.Second)
		for range 100 {
			time.Sleep(50 * time.Millisecond)
			s := c.Loglet(3).Status()
			require.Equal(c, consensus.StateElecting, s.State)
			require.Contains(c, s.Problem, "only members that are down have the entries")
			require.Zero(c, c.Server(4).Status().Leader)
		}
		c.Start(2)
		require.Less(c, c.append(3, 1, 10), 2*time.Second)
		require.Empty(c, c.Loglet(3).Status().Problem)
	})
}

// TestSlowLink: values that take long to arrive are not sent again.
func TestSlowLink(t *testing.T) {
	inCluster(t, shape{members: 2}, func(c *cluster) {
		c.Net.Set(logtest.Faults{Min: 240 * time.Millisecond})
		got := c.bytesDuring(func() { c.append(1, 5, 100_000) })
		require.Less(c, got[2], 600_000)
	})
}

// TestStriping: each log server gets its share of the bytes, also with values of unequal sizes, and
// after one was away.
func TestStriping(t *testing.T) {
	testenv.NotShort(t)
	for _, servers := range []int{3, 5, 9} {
		inCluster(t, shape{members: 1, servers: servers, params: "copies=2 acceptors=servers"}, func(c *cluster) {
			c.Crash(2)
			require.Less(c, c.append(1, 200, 10_000), 500*time.Millisecond)
			c.Start(2)
			time.Sleep(time.Second)
			total := 0
			got := c.bytesDuring(func() {
				for i := range 300 {
					size := 1000 + 20_000*(i%servers/(servers-1))
					c.append(1, 1, size)
					total += size
				}
			})
			for _, id := range c.Others(1) {
				require.InEpsilon(c, 2*total/servers, got[id], 0.2, "server %d of %d", id, servers)
			}
			c.Crash(1)
			c.Start(1)
		})
	}
}

// TestZones: two copies in one zone are not enough.
func TestZones(t *testing.T) {
	inCluster(t, shape{members: 2, servers: 3, params: "copies=2 zones=2", zones: "aaabb"}, func(c *cluster) {
		time.Sleep(time.Second)
		got := c.bytesDuring(func() { c.append(1, 100, 1000) })
		require.Less(c, got[3], 5000)
		require.Greater(c, min(got[4], got[5]), 45_000)
		time.Sleep(time.Second)
		require.GreaterOrEqual(c, c.Server(4).Status().Slots, uint64(45), "the members are in one zone, so the servers keep their copies")
		c.Crash(4, 5)
		c.stands(1)
		c.Start(5)
		c.append(2, 1, 10)
	})
}

// TestTimeWithoutMajority: a member and the only acceptor know the time, although they are a minority.
func TestTimeWithoutMajority(t *testing.T) {
	inCluster(t, shape{members: 4, servers: 1, params: "acceptors=servers"}, func(c *cluster) {
		c.Stop(c.IDs()...)
		time.Sleep(time.Hour)
		c.Start(1, 5)
		c.append(1, 1, 10)
		require.WithinDuration(c, time.Now(), time.UnixMilli(int64(c.last(1).UnixMilli)), time.Second)
	})
}

// TestHungDisk: the log goes on while the fsyncs of any one node hang.
func TestHungDisk(t *testing.T) {
	for _, s := range []shape{witness, {members: 2, servers: 3, params: "copies=2 acceptors=servers"}} {
		for hung := range uint64(3) {
			inCluster(t, s, func(c *cluster) {
				defer c.Hang(hung + 1)()
				through := 2 - hung%2
				require.Less(c, c.append(through, 5, 10), 2*time.Second, "node %d", hung+1)
				time.Sleep(2 * time.Second)
				c.append(through, 1, 10)
				require.Less(c, c.append(through, 20, 10), 20*time.Millisecond, "node %d", hung+1)
			})
		}
	}
}

// TestDeposedLeader: a leader that is cut off answers no consistent read.
func TestDeposedLeader(t *testing.T) {
	inCluster(t, witness, func(c *cluster) {
		c.Cut(1)
		ctx, cancel := context.WithTimeout(c.Context(), 10*time.Second)
		defer cancel()
		_, err := c.Loglet(1).Tail(ctx, consensus.Consistent)
		require.ErrorIs(c, err, context.DeadlineExceeded)
		require.False(c, c.Loglet(1).Status().Leads)
		c.append(2, 1, 10)
	})
}

// TestRejoin: a member whose next entries are trimmed continues from a snapshot, and still votes.
func TestRejoin(t *testing.T) {
	testenv.NotShort(t)
	inCluster(t, shape{members: 3}, func(c *cluster) {
		c.Stop(3)
		c.append(1, 40, 100<<10)
		require.NoError(c, c.Store(1).Trim(12))
		c.Start(3)
		c.append(3, 1, 10) // member 2 has the entries
		c.Stop(3)

		c.append(1, 40, 100<<10)
		state, err := c.Store(1).Snapshot(c.Context(), 55)
		require.NoError(c, err)
		c.AwaitStored(82, 2)
		require.NoError(c, errors.Join(c.Store(1).Trim(50), c.Store(2).Trim(50)))
		c.Start(3)
		time.Sleep(2 * time.Second)
		require.Equal(c, consensus.StateTrimmed, c.Loglet(3).Status().State)
		c.Stop(3)

		old, disk := c.OpenStore(3), vfs.NewCrashableMem()
		_, ok, err := missingBefore(old, old.Segments()[0])
		require.NoError(c, err)
		require.True(c, ok)
		opts := old.Options()
		opts.FS = disk
		require.NoError(c, store.Rejoin(c.Context(), opts, state, old, true))
		require.NoError(c, old.Close())
		c.SetDisk(3, disk)
		c.Crash(1)
		c.Start(3)
		c.append(3, 5, 10)
	})
}

// TestRecovery: the only member loses its disk. The votes of all servers but one give the whole log.
func TestRecovery(t *testing.T) {
	testenv.NotShort(t)
	inCluster(t, shape{members: 1, servers: 4, params: "copies=2 acceptors=servers"}, func(c *cluster) {
		c.append(1, 30, 100<<10)
		c.Net.Split([]uint64{1}, c.Others(1, 2)) // this value gets one vote, and is replaced
		c.stands(1)
		c.Crash(1)
		c.Heal()
		c.Net.Split([]uint64{1}, []uint64{2})
		c.Start(1)
		c.append(1, 10, 10)
		want, err := c.Store(1).DigestAt(41)
		require.NoError(c, err)
		c.Wipe(1)

		st := c.OpenStore(1)
		defer st.Close()
		seg := st.Segments()[0]
		for _, id := range []uint64{3, 4, 2} {
			var votes bytes.Buffer
			require.NoError(c, exportVotes(c.Store(id).EngineArea(1), seg, 0, &votes))
			damaged := bytes.Clone(votes.Bytes())
			damaged[len(damaged)/2]++
			require.ErrorIs(c, importVotes(st, seg, bytes.NewReader(damaged)), consensus.ErrInvalid)
			require.ErrorIs(c, importVotes(st, seg, bytes.NewReader(votes.Bytes()[:votes.Len()-1])), consensus.ErrInvalid)
			require.NoError(c, importVotes(st, seg, &votes))
		}
		replica, err := st.Replica(1)
		require.NoError(c, err)
		defer replica.Close()
		for {
			tail, err := unapplied(st, seg)
			require.NoError(c, err)
			if len(tail.Items) == 0 {
				break
			}
			_, err = replica.Apply(store.Batch{Applied: tail.Indexes[len(tail.Indexes)-1], Items: tail.Items})
			require.NoError(c, err)
		}
		require.Equal(c, want, replica.Position().Digest)
	})
}
