package raft_test

import (
	"context"
	"crypto/ed25519"
	"errors"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/logtest"
	"ledgerd/consensus/store"
)

// TestLeaderCrash: the leader's power fails several times, under appends. No acknowledged record is
// lost, and none is there twice.
func TestLeaderCrash(t *testing.T) {
	c := startCluster(t, 3, nil)
	end := c.Load(6)
	for range 5 {
		leader := c.leader()
		at := c.tail(leader)
		c.Eventually("appends", func() bool { return c.tail(leader) > at+20 })
		c.Crash(leader)
		next := c.leader(leader)
		at = c.tail(next)
		c.Eventually("appends under the next leader", func() bool { return c.tail(next) > at+5 })
		c.Start(leader)
	}
	end()
	c.Agree()
}

// TestFollowerCrash: the followers crash one after the other, and then all members at once.
func TestFollowerCrash(t *testing.T) {
	c := startCluster(t, 3, nil)
	end := c.Load(6)
	for range 3 {
		leader := c.leader()
		for _, id := range c.Others(leader) {
			at := c.tail(leader)
			c.Eventually("appends", func() bool { return c.tail(leader) > at+10 })
			c.Crash(id)
			c.Start(id)
		}
	}
	end()
	before := c.Agree()
	c.Stop(c.IDs()...)
	c.Start(c.IDs()...)
	c.Append(2, 1)
	after := c.Agree()
	require.Equal(t, before, after[:len(before)])
}

// TestLeaderPartition: a leader that is cut off acknowledges nothing and has no consistent tail,
// while the others continue.
func TestLeaderPartition(t *testing.T) {
	inBubble(t, 3, nil, func(c *cluster) {
		old := c.leader()
		c.Append(old, 5)
		c.Cut(old)

		ctx, cancel := context.WithCancel(c.Context())
		r := c.Record()
		var wait sync.WaitGroup
		var appendErr, tailErr error
		wait.Go(func() { _, appendErr = c.Loglet(old).Append(ctx, r) })
		wait.Go(func() { _, tailErr = c.Loglet(old).Tail(ctx, consensus.Consistent) })
		next := c.leader(old)
		c.Append(next, 5)
		tail, err := c.Loglet(next).Tail(c.Context(), consensus.Consistent)
		require.NoError(c, err)
		require.EqualValues(c, 10, tail.Offset)
		c.Eventually("the old leader steps down", func() bool { return c.Loglet(old).DriverStatus().Role != "leader" })
		cancel()
		wait.Wait()
		require.ErrorIs(c, appendErr, consensus.ErrUnknownFate)
		require.ErrorIs(c, tailErr, context.Canceled)
		require.EqualValues(c, 5, c.tail(old))

		c.Heal()
		o, err := c.Try(old, r, c.Timeout) // again, under the same id
		require.NoError(c, err)
		require.GreaterOrEqual(c, int(o), 10)
		c.Agree()
	})
}

// TestDamagedVote: a member whose file of an uncommitted payload has rotted does not stay the leader,
// although its log is the longest.
func TestDamagedVote(t *testing.T) {
	inBubble(t, 3, nil, func(c *cluster) {
		old := c.leader()
		others, disk := c.Others(old), c.Disk(old)
		c.Append(old, 1)
		c.Stop(others...)
		var files []string
		for len(files) == 0 { // the member proposes only while it takes itself for the leader
			r := c.Record()
			r.Payload = []byte(strings.Repeat("odd", store.FilePayloadBytes)) // the parity would restore zeros
			_, err := c.Try(old, r, 100*time.Millisecond)
			require.Error(c, err)
			if files, _ = disk.List("log/payloads"); len(files) == 0 {
				c.Start(others...)
				old = c.leader()
				others, disk = c.Others(old), c.Disk(old)
				c.Stop(others...)
			}
		}
		c.Stop(old)
		f, err := disk.Create("log/payloads/"+files[0], vfs.WriteCategoryUnspecified)
		require.NoError(c, err)
		require.NoError(c, f.Close())

		c.Start(old, others[0])
		c.Eventually("the damaged member stops", func() bool { return c.Loglet(old).Stopped() != nil })
		require.ErrorIs(c, c.Loglet(old).Stopped(), consensus.ErrCorrupt)
		c.Start(others[1])
		c.Append(others[0], 1)
	})
}

// TestFence: a member whose store was lost elects no lagging member, but one that has its entries
// (invariant 10). Afterwards it can lead.
func TestFence(t *testing.T) {
	inBubble(t, 3, nil, func(c *cluster) {
		witness := c.leader()
		victim, lagging := c.Others(witness)[0], c.Others(witness)[1]
		c.Stop(lagging)
		c.Append(witness, 5)
		opts, tail := c.Store(victim).Options(), c.tail(witness)
		c.Stop(victim, witness)
		require.NoError(c, store.Reset(context.Background(), opts, nil))

		c.Start(victim, lagging)
		_, err := c.Try(lagging, c.Record(), time.Minute)
		require.Error(c, err)
		c.Stop(lagging)
		c.Start(witness)
		c.Append(victim, 1)
		c.Stop(witness)
		c.Start(lagging)
		c.Append(lagging, 1)
		require.Equal(c, tail+2, c.tail(lagging))
	})
}

// TestAsymmetricCut: a leader that nobody hears is replaced. A leader that hears nobody steps down.
// Neither causes endless elections.
func TestAsymmetricCut(t *testing.T) {
	for _, mute := range []bool{true, false} {
		inBubble(t, 3, nil, func(c *cluster) {
			old := c.leader()
			c.Append(old, 3)
			if mute {
				c.Net.Sever([]uint64{old}, c.Others(old))
			} else {
				c.Net.Sever(c.Others(old), []uint64{old})
			}
			next := c.leader(old)
			c.Append(next, 3)
			term := c.Loglet(next).DriverStatus().Term
			for range 20 { // while the cut lasts
				c.Append(next, 1)
				_, err := c.Loglet(next).Tail(c.Context(), consensus.Consistent)
				require.NoError(c, err)
			}
			require.LessOrEqual(c, c.Loglet(next).DriverStatus().Term, term+2)
			c.Heal()
			c.Append(old, 1)
			c.Agree()
		})
	}
}

// TestLossy: a bad network only costs time.
func TestLossy(t *testing.T) {
	c := startCluster(t, 5, nil)
	c.Net.Set(logtest.Faults{Drop: 0.1, Double: 0.1, Max: 4 * time.Millisecond})
	end := c.Load(8)
	leader := c.leader()
	c.Eventually("appends", func() bool { return c.tail(leader) > 200 })
	acked := end()
	c.Net.Set(logtest.Faults{})
	require.Positive(t, acked)
	c.Agree()
}

// small keeps only a few entries in raft's log, and nearly none in memory.
func small(_ uint64, o *Options) { o.KeepEntries, o.CacheBytes = 8, 1 }

// TestAwayByLog: a member that was away briefly gets the missing entries from raft's log, even if
// they are references to the log by now.
func TestAwayByLog(t *testing.T) {
	c := startCluster(t, 3, func(_ uint64, o *Options) { o.CacheBytes, o.Fetcher = 1, nil })
	away := c.Others(c.leader())[0]
	c.Append(away, 3)
	c.Stop(away)
	up := c.leader(away)
	c.Append(up, 100)
	r := c.Record()
	for range 3 { // void entries are replayed as well
		_, err := c.Loglet(up).Append(c.Context(), r)
		require.NoError(t, err)
	}
	c.AwaitStored(104, c.Others(away)...)
	c.Stop(c.Others(away)...) // so that applied entries have become references
	c.Start(c.IDs()...)
	c.Append(away, 1)
	require.Len(t, c.Agree(), 105)
}

// TestAwayBySnapshot: after a longer absence, a member fetches the entries. After a crash during
// the fetch, it continues where it was.
func TestAwayBySnapshot(t *testing.T) {
	var fetches, fail atomic.Int64
	var c *cluster
	c = newCluster(t, 3, func(id uint64, o *Options) {
		small(id, o)
		o.Fetcher = fetcher(func(ctx context.Context, hint uint64, from, end consensus.LSN) ([]consensus.Entry, error) {
			if fetches.Add(1) > fail.Load() {
				return nil, errors.New("no peer is there")
			}
			return c.Fetch(ctx, hint, from, end)
		})
	})
	c.Start(c.IDs()...)
	away := c.Others(c.leader())[0]
	c.Append(away, 3)
	c.Stop(away)
	up := c.leader(away)
	c.Append(up, 100)
	c.AwaitStored(103, c.Others(away)...) // so that any leader has compacted its log
	fail.Store(5)
	c.Start(away)
	c.Eventually("some entries", func() bool { return c.tail(away) > 30 })
	c.Eventually("the fetches fail", func() bool { return fetches.Load() > 6 })
	s := c.Loglet(away).Status()
	require.Equal(t, stateInstalling, s.State)
	require.EqualValues(t, 38, s.Tail)
	for range 2 { // a crash, and a stop
		c.Crash(away)
		c.Append(up, 20) // the snapshot is older now
		c.Start(away)
		require.True(t, c.Loglet(away).DriverStatus().Installing)
	}
	fetches.Store(0)
	fail.Store(1 << 40)
	c.Append(away, 1)
	require.Len(t, c.Agree(), 144)

	other := c.Others(away, up)[0]
	c.Stop(other)
	c.Append(away, 1) // its vote and acknowledgements count again
	c.Start(other)
	c.Agree()
}

// TestAwayWithoutPayloads: the other members no longer have the payloads that a member missed. It
// catches up without them, and has the same log.
func TestAwayWithoutPayloads(t *testing.T) {
	c := startCluster(t, 3, func(_ uint64, o *Options) { o.CacheBytes = 1 })
	away := c.Others(c.leader())[0]
	c.Append(away, 3)
	c.Stop(away)
	c.Append(c.leader(away), 100)
	up := c.Others(away)
	c.AwaitStored(103, up...)
	c.Stop(up...) // so that applied entries have become references
	c.Start(up...)
	for _, id := range up {
		require.NoError(t, c.Store(id).DropPayloads(c.Context(), "test", 60))
	}
	c.Start(away)
	c.Append(away, 1)
	entries, err := c.Store(away).Read(c.Context(), 3, 5)
	require.NoError(t, err)
	require.Nil(t, entries[0].Record.Dropped)
	require.NotNil(t, entries[1].Record.Dropped)
	require.NoError(t, c.Store(away).DropPayloads(c.Context(), "test", 60))
	require.Len(t, c.Agree(), 104)
}

type fetcher func(context.Context, uint64, consensus.LSN, consensus.LSN) ([]consensus.Entry, error)

func (f fetcher) Fetch(ctx context.Context, hint uint64, from, end consensus.LSN) ([]consensus.Entry, error) {
	return f(ctx, hint, from, end)
}

// TestForgedFetch: fetched entries that are not the log's are not applied.
func TestForgedFetch(t *testing.T) {
	var forged atomic.Bool
	forged.Store(true)
	var c *cluster
	c = newCluster(t, 3, func(id uint64, o *Options) {
		small(id, o)
		o.Fetcher = fetcher(func(ctx context.Context, hint uint64, from, end consensus.LSN) ([]consensus.Entry, error) {
			entries, err := c.Fetch(ctx, hint, from, end)
			if err == nil && forged.Load() {
				last := &entries[len(entries)-1]
				last.Record.Payload = []byte("forged")
			}
			return entries, err
		})
	})
	c.Start(c.IDs()...)
	away := c.Others(c.leader())[0]
	c.Stop(away)
	c.Append(c.leader(away), 40)
	c.AwaitStored(40, c.Others(away)...) // so that any leader has compacted its log
	c.Start(away)
	c.Eventually("a snapshot", func() bool { return c.Loglet(away).Status().State == stateInstalling })
	require.Zero(t, c.tail(away))
	forged.Store(false)
	c.Append(away, 1)
	require.Len(t, c.Agree(), 41)
}

// TestStrangers: a frame has no effect if its epoch identity, sender or receiver is wrong.
func TestStrangers(t *testing.T) {
	c := newCluster(t, 3, nil)
	var seen [][]byte
	c.Net.Spy(func(_, to uint64, frame []byte) {
		if to == 1 && len(seen) < 50 {
			seen = append(seen, append([]byte(nil), frame...))
		}
	})
	c.Start(c.IDs()...)
	c.Append(1, 5)
	c.Agree()
	refused := c.Loglet(1).DriverStatus().Refused
	require.Zero(t, refused)
	c.Net.Spy(nil)
	n := uint64(0)
	for _, frame := range seen {
		for _, at := range []int{0, 1, 33 + 7, 41 + 7} { // version, identity, sender, receiver
			f := append([]byte(nil), frame...)
			f[at] ^= 0x40
			c.Net.Inject(c.Store(1).Segments()[0].Identity, 1, f)
			n++
		}
	}
	c.Eventually("all are refused", func() bool { return c.Loglet(1).DriverStatus().Refused == n })
	c.Append(1, 5)
	require.Len(t, c.Agree(), 10)
}

// TestLag: a node whose application lags hands the lead over, and does not take it back.
func TestLag(t *testing.T) {
	var lagging atomic.Uint64
	inBubble(t, 3, func(id uint64, o *Options) {
		o.MaxLag = 10
		o.Applied = func() consensus.LSN {
			if lagging.Load() == id {
				return 0
			}
			return 1 << 40
		}
	}, func(c *cluster) {
		old := c.leader()
		c.Append(old, 20)
		lagging.Store(old)
		next := c.leader(old)
		c.Append(old, 1)
		require.Equal(c, "follower", c.Loglet(old).DriverStatus().Role)

		// Without a leader, the third member campaigns, and the lagging one does not.
		third := c.Others(old, next)[0]
		c.Stop(next)
		require.Equal(c, third, c.leader(old)) // at first old may lead, to bring the other up to date
		c.Start(next)
		c.Agree()

		// If all others are away, a slow leader is better than none.
		c.Append(old, 1)
		c.Stop(old)
		c.leader()
		c.Start(old)
		c.Append(old, 1)
		c.Agree()
	})
}

// TestLagAlone: if all members lag, they still have a leader.
func TestLagAlone(t *testing.T) {
	c := startCluster(t, 3, func(_ uint64, o *Options) {
		o.MaxLag = 10
		o.Applied = func() consensus.LSN { return 0 }
	})
	c.Append(1, 30)
	c.Stop(c.IDs()...)
	c.Start(c.IDs()...)
	c.Append(1, 1)
	require.Len(t, c.Agree(), 31)
}

// TestNotMember: a disk takes no part if it has no identity of the segment, or another member's.
func TestNotMember(t *testing.T) {
	c := newCluster(t, 3, nil)
	open := func(id uint64, o Options) error {
		store := c.OpenStore(id)
		l, err := open(store, store.Segments()[0], o)
		if err == nil {
			require.NoError(t, l.Close())
		}
		require.NoError(t, store.Close())
		return err
	}
	allowVoting := func(id uint64, epoch consensus.Epoch) {
		store := c.OpenStore(id)
		require.NoError(t, store.AllowVoting(epoch))
		require.NoError(t, store.Close())
	}
	require.ErrorIs(t, open(1, c.optionsOf(1)), consensus.ErrNotMember, "neither identity nor vouched for")
	allowVoting(2, 2)
	require.ErrorIs(t, open(2, c.optionsOf(2)), consensus.ErrNotMember, "vouched for from a later epoch on")
	c.Wipe(2)
	allowVoting(1, 1)
	require.ErrorIs(t, open(1, c.optionsOf(9)), consensus.ErrNotMember, "not in the spec")
	require.NoError(t, open(1, c.optionsOf(1)), "takes the identity on")
	require.NoError(t, open(1, c.optionsOf(1)), "the identity")
	require.ErrorIs(t, open(1, c.optionsOf(2)), consensus.ErrNotMember, "another member's disk")
	c.SetDisk(1, c.Disk(1).CrashClone(vfs.CrashCloneCfg{}))
	require.NoError(t, open(1, c.optionsOf(1)), "the identity is synced")

	c.Start(1, 2, 3)
	c.Append(1, 5)
	c.Wipe(1)
	require.ErrorIs(t, open(1, c.optionsOf(1)), consensus.ErrNotMember, "a wiped disk")
}

// TestSlowFollower: one slow disk delays no appends, and causes no elections.
func TestSlowFollower(t *testing.T) {
	inBubble(t, 3, nil, func(c *cluster) {
		leader := c.leader()
		if leader == 3 {
			c.Stop(3)
			leader = c.leader(3)
			c.Start(3)
		}
		c.Append(leader, 1)
		c.Agree()
		term := c.Loglet(leader).DriverStatus().Term
		c.OnSync(3, func() error {
			time.Sleep(200 * time.Millisecond) // the fault, not a wait for something
			return nil
		})
		begun := time.Now()
		const n = 100
		c.Append(leader, n)
		require.Less(c, time.Since(begun), n*100*time.Millisecond)
		c.OnSync(3, nil)
		c.Append(3, 1)
		c.Agree()
		require.Equal(c, term, c.Loglet(leader).DriverStatus().Term)
	})
}

// TestFailedSync: a failed write ends the loglet, through the store's fatal path. Nothing is
// acknowledged.
func TestFailedSync(t *testing.T) {
	c := newCluster(t, 1, nil)
	fatal := make(chan error, 1)
	c.Options.OnFatal = func(err error) { fatal <- err }
	c.Start(1)
	l := c.Loglet(1)
	_, err := l.Append(c.Context(), c.Record())
	require.NoError(t, err)
	c.OnSync(1, func() error { return errors.New("injected") })
	_, err = l.Append(c.Context(), c.Record())
	require.ErrorIs(t, err, consensus.ErrFailed)
	require.ErrorIs(t, err, consensus.ErrUnknownFate)
	require.ErrorIs(t, <-fatal, consensus.ErrFailed)
	_, err = l.Append(c.Context(), c.Record())
	require.ErrorIs(t, err, consensus.ErrFailed)
	_, err = l.Tail(c.Context(), consensus.Consistent)
	require.ErrorIs(t, err, consensus.ErrFailed)
	require.Equal(t, consensus.StateFailed, l.Status().State)
}

// withOldDisk returns three members with 23 entries, one of the followers, and a copy of this
// follower's disk that has only the first three entries.
func withOldDisk(t *testing.T) (c *cluster, victim uint64, old *vfs.MemFS) {
	c = startCluster(t, 3, nil)
	victim = c.Others(c.leader())[0]
	c.Append(victim, 3)
	c.Stop(victim)
	old = c.Disk(victim).CrashClone(vfs.CrashCloneCfg{})
	c.Start(victim)
	c.Append(victim, 20)
	return c, victim, old
}

// TestLostWrites: a member whose disk has lost synced data, but not the marker, does not take
// part.
func TestLostWrites(t *testing.T) {
	c, victim, old := withOldDisk(t)
	c.Stop(victim)
	const marker = "log/synced-raft-1"
	last, err := c.Disk(victim).Open(marker)
	require.NoError(t, err)
	content, err := io.ReadAll(last)
	require.NoError(t, err)
	require.NoError(t, last.Close())
	file, err := old.OpenReadWrite(marker, vfs.WriteCategoryUnspecified)
	require.NoError(t, err)
	_, err = file.WriteAt(content, 0)
	require.NoError(t, err)
	require.NoError(t, file.Close())

	c.SetDisk(victim, old)
	store := c.OpenStore(victim)
	_, err = open(store, store.Segments()[0], c.optionsOf(victim))
	require.ErrorIs(t, err, consensus.ErrCorrupt)
	require.NoError(t, store.Close())
	c.Append(c.leader(victim), 5)
}

// TestLostDisk: a member's whole disk was put back to an earlier state. The member notices when its
// leader refers to entries that the member had acknowledged, and stops. The raft library's panic
// ends neither the process nor the other members. If another leader was elected meanwhile, that
// leader brings the member up to date.
func TestLostDisk(t *testing.T) {
	c, victim, old := withOldDisk(t)
	c.Agree()
	c.Stop(victim)
	c.SetDisk(victim, old)
	c.Start(victim)
	failed := func() bool { return c.Loglet(victim).Status().State == consensus.StateFailed }
	c.Eventually("it stops, or is brought up", func() bool { return failed() || c.Store(victim).Next() == 24 })
	if failed() {
		_, err := c.Loglet(victim).Append(c.Context(), c.Record())
		require.ErrorIs(t, err, consensus.ErrCorrupt)
		require.NotErrorIs(t, err, consensus.ErrUnknownFate)
	}
	c.Append(c.leader(victim), 5)
}

// TestDrained: a Seal ends the segment on all members. Each member then answers for the segment by
// itself. Once all have applied the Seal, each member knows it.
func TestDrained(t *testing.T) {
	c := newCluster(t, 3, nil)
	admin := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	c.Spec.Admins, c.Spec.Threshold = []ed25519.PublicKey{admin.Public().(ed25519.PublicKey)}, 1
	c.Start(c.IDs()...)
	c.Append(1, 3)
	leader := c.leader()
	behind := c.Others(leader)[0]
	c.Cut(behind)

	request := consensus.Request{NetworkID: testNetwork, Epoch: 2, Spec: consensus.Spec{Engine: "other"}, NotAfter: 100}
	seal := consensus.Seal{Request: request, Signatures: []consensus.Signature{request.Sign(admin)}}.Record()
	o, err := c.Loglet(leader).Append(c.Context(), seal)
	require.NoError(t, err)
	require.EqualValues(t, 3, o)
	_, err = c.Loglet(leader).Append(c.Context(), c.Record())
	require.ErrorIs(t, err, consensus.ErrSealed)
	require.Equal(t, consensus.StateSealed, c.Loglet(leader).Status().State)
	select {
	case <-c.Loglet(leader).Drained():
		t.Fatal("one member has not applied the Seal")
	default:
	}

	c.Heal()
	for _, id := range c.IDs() {
		select {
		case <-c.Loglet(id).Drained():
		case <-c.Context().Done():
			t.Fatalf("member %d does not know that all have applied the Seal", id)
		}
	}
	c.Stop(c.Others(behind)...)
	_, err = c.Loglet(behind).Append(c.Context(), c.Record()) // works without the others
	require.ErrorIs(t, err, consensus.ErrSealed)
	o, err = c.Loglet(behind).Append(c.Context(), seal)
	require.NoError(t, err)
	require.EqualValues(t, 3, o)
	tail, err := c.Loglet(behind).Tail(c.Context(), consensus.Consistent)
	require.NoError(t, err)
	require.Equal(t, consensus.Tail{Offset: 4, Sealed: true}, tail)
}
