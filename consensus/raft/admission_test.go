package raft_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/raft"
	"ledgerd/consensus/store"
	"ledgerd/test/testenv"
)

// renew gives a node that is off an empty disk, initialised as by `ledgerd init`.
func (n *villager) renew() {
	n.disk = vfs.NewCrashableMem()
	n.offline(func(s *store.Store) { require.NoError(n.village, s.MarkNew()) })
}

// newFreshVillage makes a village in which every member has a new disk. All nodes are off.
func newFreshVillage(t testing.TB, members ...uint64) *village {
	v := newVillage(t, len(members), members...)
	for _, n := range v.nodes {
		n.renew()
	}
	return v
}

// role waits until a node has a role in the last segment.
func (v *village) role(id uint64, want consensus.Role) {
	v.Helper()
	require.Eventually(v, func() bool {
		s := v.status(id)
		return s.Role == want.String() && s.Loglet.State != consensus.StateJoining
	}, testenv.Timeout, time.Millisecond, "node %d %v", id, want)
}

// TestFreshNetwork: members without any history begin together, in any order, as soon as enough of
// them are on. After a restart, a member need not ask again.
func TestFreshNetwork(t *testing.T) {
	for _, tt := range []struct {
		members []uint64
		enough  int // nodes that must be on before one can order
	}{{[]uint64{1, 2}, 2}, {[]uint64{1, 2, 3}, 3}, {[]uint64{1, 2, 3, 4, 5}, 4}} {
		v := newFreshVillage(t, tt.members...)
		for _, n := range v.nodes[:tt.enough-1] {
			n.start()
		}
		for _, n := range v.nodes[:tt.enough-1] {
			require.Eventually(t, func() bool { return v.status(n.id).Loglet.Problem != "" }, testenv.Timeout, time.Millisecond)
			s := v.status(n.id).Loglet
			require.Equal(t, consensus.StateJoining, s.State)
			require.Contains(t, s.Problem, "the other members must confirm that they have not seen this node")
		}
		early := v.write(7, 1) // waits for the engine, and is not lost
		v.nodes[tt.enough-1].start()
		for _, n := range v.nodes[:tt.enough] {
			v.role(n.id, consensus.Orders)
		}
		w := v.write(8, 1, uint64(tt.enough))
		// A member that starts much later also has a new disk.
		for _, n := range v.nodes[tt.enough:] {
			n.start()
			v.role(n.id, consensus.Orders)
		}
		acked := append(early.finish(), w.finish()...)
		require.NotEmpty(t, acked)
		v.check(acked, tt.members...)

		for _, n := range v.nodes {
			n.stop()
		}
		quorum := v.spec.Majority()
		for _, n := range v.nodes[:quorum] {
			n.start()
			require.NotEqual(t, consensus.StateJoining, v.status(n.id).Loglet.State)
		}
		v.check(append(acked, v.append(9, 1)...), tt.members[:quorum]...)
	}
}

// TestLostDiskAfterInit: a member lost its disk, and its operator ran `init` again. The member must
// not help to elect a leader that lacks entries which the member had acknowledged. It observes
// instead, and reports why, and how it can become a member again.
func TestLostDiskAfterInit(t *testing.T) {
	v := newFreshVillage(t, 1, 2, 3)
	v.grace = testenv.Timeout
	for _, n := range v.nodes {
		n.start()
	}
	for _, n := range v.nodes {
		v.role(n.id, consensus.Orders)
	}
	v.nodes[1].stop() // nodes 1 and 3 go on alone
	acked := v.append(7, 1)
	lost := v.nodes[2]
	lost.stop()
	v.nodes[0].stop()
	lost.renew()
	v.nodes[1].start()
	lost.start()
	require.Eventually(t, func() bool { return v.status(lost.id).Notice != "" }, testenv.Timeout, time.Millisecond)
	require.Contains(t, v.status(lost.id).Notice, "seen this node with another disk")
	require.Contains(t, v.status(lost.id).Notice, v.remedy)
	ctx, cancel := context.WithTimeout(v.ctx, 500*time.Millisecond) // many election timeouts
	defer cancel()
	log, err := v.nodes[1].on()
	require.NoError(t, err)
	_, err = log.Append(ctx, consensus.Record{App: "test", ID: consensus.RecordID{Session: 8, Seq: 1}})
	require.ErrorIs(t, err, context.DeadlineExceeded, "nodes 2 and 3 have a quorum of the members, and not of their logs")

	v.nodes[0].start()
	v.check(acked, 1, 2, 3)
	lost.stop()
	lost.start() // it remembers
	require.Contains(t, v.status(lost.id).Notice, "seen this node with another disk")
	v.reconfigure(1, v.specOf(raft.Name, 1, 2, 3))
	v.role(lost.id, consensus.Orders)
	v.check(acked, 1, 2, 3)
}

// TestLostDiskInFirstElection: a member loses its disk at any step of its admission. It never votes
// with two disks. If no other member had bound the lost disk yet, the next disk is admitted.
func TestLostDiskInFirstElection(t *testing.T) {
	for _, tt := range []struct {
		bind bool  // the disk is lost while others bind it, not while they are asked
		got  int64 // answers of this kind that the node has got before
	}{{false, 0}, {false, 1}, {true, 0}, {true, 1}, {true, 2}} {
		v := newFreshVillage(t, 1, 2, 3)
		first := v.nodes[0]
		var answers atomic.Int64
		reached := make(chan struct{})
		first.admits = func(a store.Admission, err error) error {
			if err != nil || a.Bind != tt.bind {
				return err
			}
			switch n := answers.Add(1); {
			case n <= tt.got:
				return nil
			case n == tt.got+1:
				close(reached)
			}
			return errors.New("the answer was lost with the disk")
		}
		for _, n := range v.nodes {
			n.start()
		}
		<-reached
		first.stop()
		admitted := false
		first.offline(func(s *store.Store) {
			var err error
			admitted, err = s.MayVote(2) // from the first epoch on, or since it entered that epoch
			require.NoError(t, err)
		})
		require.Equal(t, tt.bind && tt.got >= 2, admitted)
		first.admits = nil
		first.renew()
		first.start()
		if tt.bind {
			require.Eventually(t, func() bool { return v.status(1).Notice != "" }, testenv.Timeout, time.Millisecond)
		} else {
			v.role(1, consensus.Orders)
		}
	}
}

// TestRestartWhileJoining: after a crash between two steps of the admission, the disk is still the
// same disk to the others.
func TestRestartWhileJoining(t *testing.T) {
	v := newFreshVillage(t, 1, 2, 3)
	for _, n := range v.nodes {
		n.start()
	}
	for range 20 {
		n := v.nodes[0]
		n.stop()
		n.disk = n.disk.(*vfs.MemFS).CrashClone(vfs.CrashCloneCfg{}) // only what was synced
		n.start()
	}
	for _, n := range v.nodes {
		v.role(n.id, consensus.Orders)
	}
	v.check(v.append(7, 1, 2, 3), 1, 2, 3)
}
