package raft_test

import (
	"context"
	"crypto/ed25519"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/logtest"
)

// TestLeaderCrash: the leader's power fails several times, under appends. No acknowledged record is
// lost, and none is there twice.
func TestLeaderCrash(t *testing.T) {
	c := startCluster(t, 3, nil)
	end := c.load(6)
	for range 5 {
		leader := c.leader()
		at := c.tail(leader)
		c.eventually("appends", func() bool { return c.tail(leader) > at+20 })
		c.crash(leader)
		next := c.leader(leader)
		at = c.tail(next)
		c.eventually("appends under the next leader", func() bool { return c.tail(next) > at+5 })
		c.start(leader)
	}
	c.agree(end())
}

// TestFollowerCrash: the followers crash one after the other, and then all members at once.
func TestFollowerCrash(t *testing.T) {
	c := startCluster(t, 3, nil)
	end := c.load(6)
	for range 3 {
		leader := c.leader()
		for _, id := range c.others(leader) {
			at := c.tail(leader)
			c.eventually("appends", func() bool { return c.tail(leader) > at+10 })
			c.crash(id)
			c.start(id)
		}
	}
	acked := end()
	before := c.agree(acked)
	c.stop(c.ids()...)
	c.start(c.ids()...)
	c.append(2, 1)
	after := c.agree(acked)
	require.Equal(t, before, after[:len(before)])
}

// TestLeaderPartition: a leader that is cut off acknowledges nothing and has no consistent tail,
// while the others continue.
func TestLeaderPartition(t *testing.T) {
	c := startCluster(t, 3, nil)
	old := c.leader()
	c.append(old, 5)
	c.net.Split([]uint64{old}, c.others(old))

	ctx, cancel := context.WithCancel(c.ctx)
	r := c.record()
	var wait sync.WaitGroup
	var appendErr, tailErr error
	wait.Go(func() { _, appendErr = c.loglet(old).Append(ctx, r) })
	wait.Go(func() { _, tailErr = c.loglet(old).Tail(ctx, consensus.Consistent) })
	next := c.leader(old)
	c.append(next, 5)
	tail, err := c.loglet(next).Tail(c.ctx, consensus.Consistent)
	require.NoError(t, err)
	require.EqualValues(t, 10, tail.Offset)
	c.eventually("the old leader steps down", func() bool { return c.loglet(old).DriverStatus().Role != "leader" })
	cancel()
	wait.Wait()
	require.ErrorIs(t, appendErr, consensus.ErrUnknownFate)
	require.ErrorIs(t, tailErr, context.Canceled)
	require.EqualValues(t, 5, c.tail(old))

	c.net.Mend()
	o, err := c.loglet(old).Append(c.ctx, r) // again, under the same id
	require.NoError(t, err)
	require.GreaterOrEqual(t, int(o), 10)
	c.agree(map[consensus.RecordID]consensus.Offset{r.ID: o})
}

// TestDamagedVote: a member whose file of an uncommitted payload has rotted does not stay the leader,
// although its log is the longest.
func TestDamagedVote(t *testing.T) {
	c := startCluster(t, 3, nil)
	old := c.leader()
	others, disk := c.others(old), c.nodes[old].disk
	c.append(old, 1)
	c.stop(others...)
	var files []string
	for len(files) == 0 { // the member proposes only while it takes itself for the leader
		r := c.record()
		r.Payload = make([]byte, consensus.FilePayloadBytes)
		ctx, cancel := context.WithTimeout(c.ctx, 100*time.Millisecond)
		_, err := c.loglet(old).Append(ctx, r)
		cancel()
		require.Error(t, err)
		if files, _ = disk.List("log/payloads"); len(files) == 0 {
			c.start(others...)
			old = c.leader()
			others, disk = c.others(old), c.nodes[old].disk
			c.stop(others...)
		}
	}
	c.stop(old)
	f, err := disk.Create("log/payloads/"+files[0], vfs.WriteCategoryUnspecified)
	require.NoError(t, err)
	require.NoError(t, f.Close())

	c.start(old, others[0])
	c.eventually("the damaged member stops", func() bool { return c.loglet(old).Stopped() != nil })
	require.ErrorIs(t, c.loglet(old).Stopped(), consensus.ErrCorrupt)
	c.start(others[1])
	c.append(others[0], 1)
}

// TestAsymmetricCut: a leader that nobody hears is replaced. A leader that hears nobody steps down.
// Neither causes endless elections.
func TestAsymmetricCut(t *testing.T) {
	for _, mute := range []bool{true, false} {
		c := startCluster(t, 3, nil)
		old := c.leader()
		c.append(old, 3)
		if mute {
			c.net.Sever([]uint64{old}, c.others(old))
		} else {
			c.net.Sever(c.others(old), []uint64{old})
		}
		next := c.leader(old)
		c.append(next, 3)
		term := c.loglet(next).DriverStatus().Term
		for range 20 { // while the cut lasts
			c.append(next, 1)
			_, err := c.loglet(next).Tail(c.ctx, consensus.Consistent)
			require.NoError(t, err)
		}
		require.LessOrEqual(t, c.loglet(next).DriverStatus().Term, term+2)
		c.net.Mend()
		c.append(old, 1)
		c.agree(nil)
	}
}

// TestLossy: a bad network only costs time.
func TestLossy(t *testing.T) {
	c := startCluster(t, 5, nil)
	c.net.Set(logtest.Faults{Drop: 0.1, Double: 0.1, Max: 4 * time.Millisecond})
	end := c.load(8)
	leader := c.leader()
	c.eventually("appends", func() bool { return c.tail(leader) > 200 })
	acked := end()
	c.net.Set(logtest.Faults{})
	require.NotEmpty(t, acked)
	c.agree(acked)
}

// small keeps only a few entries in raft's log, and nearly none in memory.
func small(_ uint64, o *Options) { o.KeepEntries, o.CacheBytes = 8, 1 }

// TestAwayByLog: a member that was away briefly gets the missing entries from raft's log, even if
// they are references to the log by now.
func TestAwayByLog(t *testing.T) {
	c := startCluster(t, 3, func(_ uint64, o *Options) { o.CacheBytes, o.Fetcher = 1, nil })
	away := c.others(c.leader())[0]
	c.append(away, 3)
	c.stop(away)
	up := c.leader(away)
	c.append(up, 100)
	r := c.record()
	for range 3 { // void entries are replayed as well
		_, err := c.loglet(up).Append(c.ctx, r)
		require.NoError(t, err)
	}
	c.stop(c.others(away)...) // so that applied entries have become references
	c.start(c.ids()...)
	c.append(away, 1)
	require.Len(t, c.agree(nil), 105)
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
	c.start(c.ids()...)
	away := c.others(c.leader())[0]
	c.append(away, 3)
	c.stop(away)
	up := c.leader(away)
	c.append(up, 100)
	fail.Store(5)
	c.start(away)
	c.eventually("some entries", func() bool { return c.tail(away) > 30 })
	c.eventually("the fetches fail", func() bool { return fetches.Load() > 6 })
	s := c.loglet(away).Status()
	require.Equal(t, stateInstalling, s.State)
	require.EqualValues(t, 38, s.Tail)
	for range 2 { // a crash, and a stop
		c.crash(away)
		c.append(up, 20) // the snapshot is older now
		c.start(away)
		require.True(t, c.loglet(away).DriverStatus().Installing)
	}
	fetches.Store(0)
	fail.Store(1 << 40)
	c.append(away, 1)
	require.Len(t, c.agree(nil), 144)

	other := c.others(away, up)[0]
	c.stop(other)
	c.append(away, 1) // its vote and acknowledgements count again
	c.start(other)
	c.agree(nil)
}

// TestAwayWithoutPayloads: the other members no longer have the payloads that a member missed. It
// catches up without them, and has the same log.
func TestAwayWithoutPayloads(t *testing.T) {
	c := startCluster(t, 3, func(_ uint64, o *Options) { o.CacheBytes = 1 })
	away := c.others(c.leader())[0]
	c.append(away, 3)
	c.stop(away)
	c.append(c.leader(away), 100)
	up := c.others(away)
	c.stop(up...) // so that applied entries have become references
	c.start(up...)
	for _, id := range up {
		require.NoError(t, c.store(id).DropPayloads(c.ctx, "test", 60))
	}
	c.start(away)
	c.append(away, 1)
	entries, err := c.store(away).Read(c.ctx, 3, 5)
	require.NoError(t, err)
	require.Nil(t, entries[0].Record.Dropped)
	require.NotNil(t, entries[1].Record.Dropped)
	require.NoError(t, c.store(away).DropPayloads(c.ctx, "test", 60))
	require.Len(t, c.agree(nil), 104)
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
	c.start(c.ids()...)
	away := c.others(c.leader())[0]
	c.stop(away)
	c.append(c.leader(away), 40)
	c.start(away)
	c.eventually("a snapshot", func() bool { return c.loglet(away).Status().State == stateInstalling })
	require.Zero(t, c.tail(away))
	forged.Store(false)
	c.append(away, 1)
	require.Len(t, c.agree(nil), 41)
}

// TestStrangers: a frame has no effect if its epoch identity, sender or receiver is wrong.
func TestStrangers(t *testing.T) {
	c := newCluster(t, 3, nil)
	var seen [][]byte
	c.net.Spy(func(_, to uint64, frame []byte) {
		if to == 1 && len(seen) < 50 {
			seen = append(seen, append([]byte(nil), frame...))
		}
	})
	c.start(c.ids()...)
	c.append(1, 5)
	c.agree(nil)
	refused := c.loglet(1).DriverStatus().Refused
	require.Zero(t, refused)
	c.net.Spy(nil)
	n := uint64(0)
	for _, frame := range seen {
		for _, at := range []int{0, 1, 33 + 7, 41 + 7} { // version, identity, sender, receiver
			f := append([]byte(nil), frame...)
			f[at] ^= 0x40
			c.net.Inject(c.nodes[1].store.Segments()[0].Identity, 1, f)
			n++
		}
	}
	c.eventually("all are refused", func() bool { return c.loglet(1).DriverStatus().Refused == n })
	c.append(1, 5)
	require.Len(t, c.agree(nil), 10)
}

// TestLag: a node whose application lags hands the lead over, and does not take it back.
func TestLag(t *testing.T) {
	var lagging atomic.Uint64
	c := startCluster(t, 3, func(id uint64, o *Options) {
		o.MaxLag = 10
		o.Applied = func() consensus.LSN {
			if lagging.Load() == id {
				return 0
			}
			return 1 << 40
		}
	})
	old := c.leader()
	c.append(old, 20)
	lagging.Store(old)
	next := c.leader(old)
	c.append(old, 1)
	require.Equal(t, "follower", c.loglet(old).DriverStatus().Role)

	// Without a leader, the third member campaigns, and the lagging one does not.
	third := c.others(old, next)[0]
	c.stop(next)
	require.Equal(t, third, c.leader(old)) // at first old may lead, to bring the other up to date
	c.start(next)
	c.agree(nil)

	// If all others are away, a slow leader is better than none.
	c.append(old, 1)
	c.stop(old)
	c.leader()
	c.start(old)
	c.append(old, 1)
	c.agree(nil)
}

// TestLagAlone: if all members lag, they still have a leader.
func TestLagAlone(t *testing.T) {
	c := startCluster(t, 3, func(_ uint64, o *Options) {
		o.MaxLag = 10
		o.Applied = func() consensus.LSN { return 0 }
	})
	c.append(1, 30)
	c.stop(c.ids()...)
	c.start(c.ids()...)
	c.append(1, 1)
	require.Len(t, c.agree(nil), 31)
}

// TestNotMember: a disk takes no part if it has no identity of the segment, or another member's.
func TestNotMember(t *testing.T) {
	c := newCluster(t, 3, nil)
	open := func(id uint64, o Options) error {
		store := c.openStore(id, nil)
		l, err := open(store, store.Segments()[0], o)
		if err == nil {
			require.NoError(t, l.Close())
		}
		require.NoError(t, store.Close())
		return err
	}
	vouch := func(id uint64, epoch consensus.Epoch) {
		store := c.openStore(id, nil)
		require.NoError(t, store.Vouch(epoch))
		require.NoError(t, store.Close())
	}
	require.ErrorIs(t, open(1, c.optionsOf(1)), consensus.ErrNotMember, "neither identity nor vouched for")
	vouch(2, 2)
	require.ErrorIs(t, open(2, c.optionsOf(2)), consensus.ErrNotMember, "vouched for from a later epoch on")
	c.nodes[2].disk = vfs.NewCrashableMem()
	vouch(1, 1)
	require.ErrorIs(t, open(1, c.optionsOf(9)), consensus.ErrNotMember, "not in the spec")
	require.NoError(t, open(1, c.optionsOf(1)), "takes the identity on")
	require.NoError(t, open(1, c.optionsOf(1)), "the identity")
	require.ErrorIs(t, open(1, c.optionsOf(2)), consensus.ErrNotMember, "another member's disk")
	c.nodes[1].disk = c.nodes[1].disk.(*vfs.MemFS).CrashClone(vfs.CrashCloneCfg{})
	require.NoError(t, open(1, c.optionsOf(1)), "the identity is synced")

	c.start(1, 2, 3)
	c.append(1, 5)
	c.stop(1)
	c.nodes[1].disk = vfs.NewCrashableMem()
	require.ErrorIs(t, open(1, c.optionsOf(1)), consensus.ErrNotMember, "a wiped disk")
}

// TestSlowFollower: one slow disk delays no appends, and causes no elections.
func TestSlowFollower(t *testing.T) {
	var slow atomic.Bool
	c := newCluster(t, 3, nil)
	wait := errorfs.InjectorFunc(func(op errorfs.Op) error {
		if slow.Load() && (op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData || op.Kind == errorfs.OpFileSyncTo) {
			time.Sleep(200 * time.Millisecond) // the fault, not a wait for something
		}
		return nil
	})
	c.nodes[3].disk = errorfs.Wrap(vfs.NewMem(), wait)
	c.start(c.ids()...)
	leader := c.leader()
	if leader == 3 {
		c.stop(3)
		leader = c.leader(3)
		c.start(3)
	}
	c.append(leader, 1)
	c.agree(nil)
	term := c.loglet(leader).DriverStatus().Term
	slow.Store(true)
	begun := time.Now()
	const n = 100
	c.append(leader, n)
	require.Less(t, time.Since(begun), n*100*time.Millisecond)
	slow.Store(false)
	c.append(3, 1)
	c.agree(nil)
	require.Equal(t, term, c.loglet(leader).DriverStatus().Term)
}

// TestFailedSync: a failed write ends the loglet, through the store's fatal path. Nothing is
// acknowledged.
func TestFailedSync(t *testing.T) {
	var broken atomic.Bool
	c := newCluster(t, 1, nil)
	boom := errorfs.InjectorFunc(func(op errorfs.Op) error {
		if broken.Load() && (op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData || op.Kind == errorfs.OpFileSyncTo) {
			return errors.New("injected")
		}
		return nil
	})
	c.nodes[1].disk = errorfs.Wrap(vfs.NewMem(), boom)
	fatal := make(chan error, 1)
	store := c.openStore(1, func(err error) { fatal <- err })
	require.NoError(t, store.Vouch(1))
	l, err := open(store, store.Segments()[0], c.optionsOf(1))
	require.NoError(t, err)
	_, err = l.Append(c.ctx, c.record())
	require.NoError(t, err)
	broken.Store(true)
	_, err = l.Append(c.ctx, c.record())
	require.ErrorIs(t, err, consensus.ErrFailed)
	require.ErrorIs(t, err, consensus.ErrUnknownFate)
	require.ErrorIs(t, <-fatal, consensus.ErrFailed)
	_, err = l.Append(c.ctx, c.record())
	require.ErrorIs(t, err, consensus.ErrFailed)
	_, err = l.Tail(c.ctx, consensus.Consistent)
	require.ErrorIs(t, err, consensus.ErrFailed)
	require.Equal(t, consensus.StateFailed, l.Status().State)
	require.NoError(t, l.Close())
	require.NoError(t, store.Close())
}

// TestLostWrites: a member whose disk has lost synced data, but not the marker, does not take
// part.
func TestLostWrites(t *testing.T) {
	c := startCluster(t, 3, nil)
	victim := c.others(c.leader())[0]
	c.append(victim, 3)
	c.stop(victim)
	old := c.nodes[victim].disk.(*vfs.MemFS).CrashClone(vfs.CrashCloneCfg{})
	c.start(victim)
	c.append(victim, 20)
	c.stop(victim)
	const marker = "log/synced-raft-1"
	last, err := c.nodes[victim].disk.Open(marker)
	require.NoError(t, err)
	content, err := io.ReadAll(last)
	require.NoError(t, err)
	require.NoError(t, last.Close())
	file, err := old.OpenReadWrite(marker, vfs.WriteCategoryUnspecified)
	require.NoError(t, err)
	_, err = file.WriteAt(content, 0)
	require.NoError(t, err)
	require.NoError(t, file.Close())

	c.nodes[victim].disk = old
	store := c.openStore(victim, nil)
	_, err = open(store, store.Segments()[0], c.optionsOf(victim))
	require.ErrorIs(t, err, consensus.ErrCorrupt)
	require.NoError(t, store.Close())
	c.append(c.leader(victim), 5)
}

// TestLostDisk: a member's whole disk was put back to an earlier state. The member notices when its
// leader refers to entries that the member had acknowledged, and stops. The raft library's panic
// ends neither the process nor the other members. If another leader was elected meanwhile, that
// leader brings the member up to date.
func TestLostDisk(t *testing.T) {
	c := startCluster(t, 3, nil)
	victim := c.others(c.leader())[0]
	c.append(victim, 3)
	c.stop(victim)
	old := c.nodes[victim].disk.(*vfs.MemFS).CrashClone(vfs.CrashCloneCfg{})
	c.start(victim)
	c.append(victim, 20)
	c.agree(nil)
	c.stop(victim)
	c.nodes[victim].disk = old
	c.start(victim)
	failed := func() bool { return c.loglet(victim).Status().State == consensus.StateFailed }
	c.eventually("it stops, or is brought up", func() bool { return failed() || c.tail(victim) == 23 })
	if failed() {
		_, err := c.loglet(victim).Append(c.ctx, c.record())
		require.ErrorIs(t, err, consensus.ErrCorrupt)
		require.NotErrorIs(t, err, consensus.ErrUnknownFate)
	}
	c.append(c.leader(victim), 5)
}

// TestDrained: a Seal ends the segment on all members. Each member then answers for the segment by
// itself. Once all have applied the Seal, each member knows it.
func TestDrained(t *testing.T) {
	c := newCluster(t, 3, nil)
	admin := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	c.spec.Admins, c.spec.Threshold = []ed25519.PublicKey{admin.Public().(ed25519.PublicKey)}, 1
	c.start(c.ids()...)
	c.append(1, 3)
	leader := c.leader()
	behind := c.others(leader)[0]
	c.net.Split([]uint64{behind}, c.others(behind))

	request := consensus.Request{NetworkID: testNetwork, Epoch: 2, Spec: consensus.Spec{Engine: "other"}, NotAfter: 100}
	seal := consensus.Seal{Request: request, Signatures: []consensus.Signature{request.Sign(admin)}}.Record()
	o, err := c.loglet(leader).Append(c.ctx, seal)
	require.NoError(t, err)
	require.EqualValues(t, 3, o)
	_, err = c.loglet(leader).Append(c.ctx, c.record())
	require.ErrorIs(t, err, consensus.ErrSealed)
	require.Equal(t, consensus.StateSealed, c.loglet(leader).Status().State)
	select {
	case <-c.loglet(leader).Drained():
		t.Fatal("one member has not applied the Seal")
	default:
	}

	c.net.Mend()
	for _, id := range c.ids() {
		select {
		case <-c.loglet(id).Drained():
		case <-c.ctx.Done():
			t.Fatalf("member %d does not know that all have applied the Seal", id)
		}
	}
	c.stop(c.others(behind)...)
	_, err = c.loglet(behind).Append(c.ctx, c.record()) // works without the others
	require.ErrorIs(t, err, consensus.ErrSealed)
	o, err = c.loglet(behind).Append(c.ctx, seal)
	require.NoError(t, err)
	require.EqualValues(t, 3, o)
	tail, err := c.loglet(behind).Tail(c.ctx, consensus.Consistent)
	require.NoError(t, err)
	require.Equal(t, consensus.Tail{Offset: 4, Sealed: true}, tail)
}
