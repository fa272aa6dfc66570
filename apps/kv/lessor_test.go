package kv

import (
	"encoding/binary"
	"math"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"

	"ledgerd/apps"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
)

func grant(id, ttl int64) *request {
	return &request{LeaseGrant: &etcdserverpb.LeaseGrantRequest{ID: id, TTL: ttl}}
}

// TestOrderOfLeases: leases with the same deadline expire in the order of their ids, which clients
// choose.
func TestOrderOfLeases(t *testing.T) {
	s := open(t, t.TempDir())
	perform(t, s, grant(math.MaxInt64, 5), grant(-2, 5), grant(math.MinInt64, 5), grant(1, 5))
	var ids []int64
	for _, one := range s.Leases().Leases() {
		ids = append(ids, int64(one.ID))
	}
	require.Equal(t, []int64{math.MinInt64, -2, 1, math.MaxInt64}, ids)
	require.NoError(t, s.Close())
}

// TestLifeOfLease runs in fake time. A lease of 5 s lives 5 to 7 s after the latest answer that its
// client can get, whenever the log's time jumps, and however far.
func TestLifeOfLease(t *testing.T) {
	const latestAnswer = 500 * time.Millisecond
	for _, jump := range []time.Duration{0, 700 * time.Millisecond, 2 * time.Second, time.Hour} {
		for _, at := range []time.Duration{10 * time.Millisecond, 2510 * time.Millisecond} {
			synctest.Test(t, func(t *testing.T) {
				var ahead atomic.Int64
				log := apptest.NewLog(consensus.NetworkID{1})
				log.Now = func() uint64 { return uint64(time.Now().UnixMilli() + ahead.Load()) }
				s, err := Open(t.TempDir(), Options{})
				require.NoError(t, err)
				p, stop := apptest.Start(t, log, App, s, false)
				defer s.Close()
				defer stop()
				_, err = p.Propose(t.Context(), encode(t, grant(1, 5)))
				require.NoError(t, err)
				ordered := time.Now()
				time.Sleep(at)
				ahead.Store(jump.Milliseconds())
				_, err = p.Propose(t.Context(), nil) // an entry right after a tick gains most
				require.NoError(t, err)
				for s.Leases().Lookup(1) != nil {
					time.Sleep(10 * time.Millisecond)
				}
				require.GreaterOrEqual(t, time.Since(ordered)-latestAnswer, 5*time.Second, "jump of %v at %v", jump, at)
				require.LessOrEqual(t, time.Since(ordered), 7*time.Second, "jump of %v at %v", jump, at)
			})
		}
	}
}

// TestLeaseInOutage runs in fake time. The only node is down for an hour. Afterwards the client has
// the whole time of its lease for a keep-alive, and the lease expires soon after that time.
func TestLeaseInOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := apptest.NewLog(consensus.NetworkID{1})
		log.Now = func() uint64 { return uint64(time.Now().UnixMilli()) }
		s, err := Open(t.TempDir(), Options{CommitInterval: time.Minute})
		require.NoError(t, err)
		defer s.Close()
		p, stop := apptest.Start(t, log, App, s, false)
		_, err = p.Propose(t.Context(), encode(t, grant(1, 60)))
		require.NoError(t, err)
		time.Sleep(time.Second) // the node begins to tick
		_, err = p.Propose(t.Context(), encode(t, grant(2, 5)))
		require.NoError(t, err)
		stop()
		time.Sleep(time.Hour)

		p, stop = apptest.Start(t, log, App, s, false)
		defer stop()
		back := time.Now()
		_, err = p.Propose(t.Context(), nil)
		require.NoError(t, err)
		for s.Leases().Lookup(2) != nil {
			time.Sleep(10 * time.Millisecond)
		}
		require.GreaterOrEqual(t, time.Since(back), 5*time.Second)
		require.LessOrEqual(t, time.Since(back), 7*time.Second)
	})
}

// TestExtraTime: a renewal adds the time that its node asks for, within a limit. A later renewal
// takes none of it away, and clients never see more than the time to live.
func TestExtraTime(t *testing.T) {
	s := open(t, t.TempDir())
	perform(t, s, grant(1, 5))
	plain := s.leases.leases[1].deadline
	for _, c := range []struct {
		millis int64
		want   time.Duration
	}{{math.MinInt64, 0}, {1500, 1500 * time.Millisecond}, {0, 1500 * time.Millisecond}, {math.MaxInt64, 10 * time.Second}} {
		renewal := []*etcdserverpb.LeaseCheckpoint{{ID: 1, Remaining_TTL: c.millis}}
		perform(t, s, &request{LeaseCheckpoint: &etcdserverpb.LeaseCheckpointRequest{Checkpoints: renewal}})
		require.Equal(t, c.want, s.leases.leases[1].deadline-plain)
		left, _ := s.Remaining(1, 0)
		require.EqualValues(t, 5, left)
	}
	require.NoError(t, s.Close())
}

// TestCrashAfterExpiry: a commit may store an expired lease without the position of its batch. Such
// a state belongs to no LSN, so it must have no state hash until the batch is applied again.
func TestCrashAfterExpiry(t *testing.T) {
	i := &instance{dir: t.TempDir()}
	i.Open(t)
	perform(t, i.store, grant(7, 5))
	granted := i.store.Applied()
	var late apps.Clock
	encoded, err := late.MarshalBinary()
	require.NoError(t, err)
	binary.BigEndian.PutUint64(encoded, uint64(time.Hour.Milliseconds()))
	require.NoError(t, late.UnmarshalBinary(encoded))
	batch := apps.Batch{Entries: []consensus.Entry{{LSN: granted + 3}}, Clock: late}
	batch.Commands = []apps.Command{{Entry: &batch.Entries[0], Payload: encode(t, &request{AuthStatus: new(etcdserverpb.AuthStatusRequest)})}}

	// The file gets the position that a commit between the expiry and the command would store.
	var expired position
	i.store.applier = peek{i.store.applier, func() { expired = i.store.db.tx.position() }}
	_, err = i.store.Apply(t.Context(), batch)
	require.NoError(t, err)
	require.Empty(t, i.store.Leases().Leases())
	want := digestOf(t, i.store)
	i.store.db.tx.move(expired)
	i.store.db.ForceCommit()
	i.Crash(t)
	i.Open(t)

	require.Equal(t, granted, i.store.Applied())
	require.NoError(t, i.store.Advance(t.Context(), granted+2))
	for _, lsn := range []consensus.LSN{granted, granted + 2} {
		_, err = i.store.StateHashAt(lsn)
		require.Error(t, err)
	}
	_, err = i.store.Apply(t.Context(), batch)
	require.NoError(t, err)
	require.Equal(t, want, digestOf(t, i.store))
	require.NoError(t, i.store.Close())
}

// peek calls a function before each command.
type peek struct {
	apply.UberApplier
	before func()
}

func (p peek) Apply(r *apply.InternalRaftRequestWrapper, should membership.ShouldApplyV3) *apply.Result {
	p.before()
	return p.UberApplier.Apply(r, should)
}
