package comet

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	"github.com/cometbft/cometbft/types"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
	"ledgerd/consensus/wait"
	"ledgerd/test/testenv"
)

// TestOneDown: three of four members continue to order. The fourth member catches up soon after
// returning, whatever the fault was.
func TestOneDown(t *testing.T) {
	c := startCluster(t, 4, nil)
	c.Append(1, 3)
	c.Stop(4)
	stop := c.Load(12, 1, 2, 3)
	c.Eventually("three order", func() bool { return c.Loglet(1).replica.Applied() > 20 })
	c.Start(4)
	require.Positive(t, stop())
	c.Append(4, 1)
	c.Agree(4, 1, 2, 3)

	c.town.isolate(3, true)
	c.Append(1, 10)
	c.Eventually("it has noticed", func() bool { return c.Loglet(3).Status().State == consensus.StateElecting })
	c.town.isolate(3, false)
	c.Append(3, 1)
	c.Agree(3, 1, 2, 4)
}

// TestNoQuorum: two of four members order nothing, and report this. When a third returns, they
// continue with the waiting appends.
func TestNoQuorum(t *testing.T) {
	c := startCluster(t, 4, nil)
	c.Append(1, 1)
	c.connect()
	c.Stop(3, 4)
	waiting := make(chan error, 1)
	go func() {
		_, err := c.Loglet(1).Append(c.Context(), c.Record())
		waiting <- err
	}()
	c.Eventually("they know", func() bool { return c.Loglet(1).Status().State == consensus.StateElecting })
	require.Equal(t, consensus.MemberMissing, c.Loglet(1).Status().Members[2].State)
	select {
	case err := <-waiting:
		t.Fatalf("two of four have ordered: %v", err)
	default:
	}
	c.Start(3)
	require.NoError(t, <-waiting)
	c.Start(4)
	c.Append(4, 1)
	c.Agree(1, 2, 3, 4)
}

// TestFarBehind: a member that has missed many blocks catches up. The test logs the speed.
func TestFarBehind(t *testing.T) {
	testenv.Shard(t, "comet")
	c := startCluster(t, 4, nil)
	c.Append(1, 1)
	c.Stop(4)
	c.Append(1, 100)
	behind := c.Loglet(1).replica.Applied()
	c.Start(4)
	begun := time.Now()
	c.Eventually("it has caught up", func() bool { return c.Loglet(4).replica.Applied() >= behind })
	t.Logf("%d blocks in %v", behind, time.Since(begun).Round(time.Millisecond))
	c.Agree(4, 1)
}

// TestStranded: a member returns, but all reachable members have dropped its next block. The engine
// reports the gap and leaves the reaction to the node. The member catches up once a peer with the
// block is reachable.
func TestStranded(t *testing.T) {
	testenv.Shard(t, "comet")
	c := newCluster(t, 4, nil)
	// Short timeouts, because one of four members is down.
	c.Spec.Params = map[string]string{"timeout_propose": "5ms", "timeout_propose_delta": "5ms"}
	c.Start(1, 2, 3, 4)
	c.Append(1, 3)
	c.Stop(4)
	c.Append(1, 128)
	for _, id := range []uint64{1, 2} {
		c.AwaitStored(128, id)
		require.NoError(t, c.Store(id).Trim(101))
		c.prune(id)
	}
	for _, id := range c.Running() {
		c.Eventually("blocks are dropped", func() bool { return id == 3 || c.Loglet(id).blocks.Base() > 90 })
		c.Eventually("it orders", func() bool { return c.Loglet(id).Status().State == consensus.StateOrdering })
	}
	c.town.isolate(3, true) // this member has not trimmed
	c.Start(4)
	c.Eventually("it says so", func() bool { return c.Loglet(4).Status().State == consensus.StateTrimmed })
	c.town.isolate(3, false)
	c.Append(4, 1)
	c.Agree(4, 3)
	c.Eventually("it orders again", func() bool { return c.Loglet(4).Status().State == consensus.StateOrdering })
}

// TestAllRestart: after a stop of all members, their log is still there, and continues.
func TestAllRestart(t *testing.T) {
	c := startCluster(t, 4, nil)
	for range 3 {
		c.Append(2, 5)
		c.Stop(1, 2, 3, 4)
		c.Start(1, 2, 3, 4)
	}
	c.Append(3, 1)
	require.Len(t, c.Agree(1, 2, 3, 4), 16)
}

// TestClock: the proposers' clocks stamp the records. The log's clock does not go back, and a
// member with a clock far ahead does not move it ahead of the others' clocks.
func TestClock(t *testing.T) {
	testenv.NotShort(t)
	var ahead [4]atomic.Int64
	c := startCluster(t, 4, func(id uint64, o *Options) {
		o.Now = func() time.Time { return time.Now().Add(time.Duration(ahead[id-1].Load())) }
	})
	c.Append(1, 4)
	// This is more than the others accept: they refuse its proposals, and the next member's turn
	// comes.
	ahead[1].Store(int64(time.Hour))
	c.Append(1, 8)
	entries := c.Agree(1, 2, 3, 4)
	for _, e := range entries {
		require.Less(t, time.UnixMilli(int64(e.UnixMilli)), time.Now().Add(looseClockAhead))
	}
	ahead[1].Store(0)
	// All clocks are set back. The log's clock stands still.
	for i := range ahead {
		ahead[i].Store(int64(-time.Hour))
	}
	c.Append(3, 4)
	entries = c.Agree(1, 2, 3, 4)
	for i := 1; i < len(entries); i++ {
		require.GreaterOrEqual(t, entries[i].UnixMilli, entries[i-1].UnixMilli)
	}
}

// hasty is a member that stamps its proposals with a time of its choice.
type hasty struct {
	types.PrivValidator
	stamp func() uint64
}

func (hasty) begin() {}

func (h hasty) propose(_ int64, txs [][]byte) [][]byte {
	b, err := decodeBlock(txs)
	if err != nil {
		panic(err)
	}
	b.head.unixMilli = h.stamp()
	return append([][]byte{b.head.encode()}, txs[1:]...)
}

// TestLyingClock: a proposer can move the log's time ahead of the honest clocks by max_clock_ahead,
// and from there not one millisecond further. The honest clocks stand still.
func TestLyingClock(t *testing.T) {
	testenv.NotShort(t)
	for name, tt := range map[string]struct {
		params map[string]string
		tight  bool
		bound  uint64 // milliseconds
	}{
		"by default":    {nil, true, 2000},
		"rules of 1.0":  {nil, false, 15_000},
		"the parameter": {map[string]string{"max_clock_ahead": "300ms"}, true, 300},
	} {
		t.Run(name, func(t *testing.T) {
			const now = 1_700_000_000_000
			var lead, lies atomic.Uint64
			lead.Store(tt.bound)
			c := newClusterWith(t, 4, tt.params, func(id uint64, o *Options) {
				o.Now = func() time.Time { return time.UnixMilli(now) }
				o.tightClock = func(consensus.Spec) bool { return tt.tight }
				if id == 4 {
					o.byzantineHooks = func(_ *loglet, honest types.PrivValidator) byzantineHooks {
						return hasty{honest, func() uint64 { lies.Add(1); return now + lead.Load() }}
					}
				}
			})
			c.Start(c.IDs()...)
			ahead := func() uint64 {
				c.Append(1, 1)
				return c.Loglet(1).replica.Position().UnixMilli - now
			}
			c.Eventually("a lie within the bound is accepted", func() bool { return ahead() == tt.bound })
			lead.Add(1)
			lies.Store(0)
			c.Eventually("the member has lied three more times", func() bool { return ahead() != tt.bound || lies.Load() >= 3 })
			require.Equal(t, tt.bound, ahead())
		})
	}
}

// TestProposals: ProcessProposal accepts exactly the blocks that an honest proposer makes. As the
// wall clock advances, a block can become valid, but not invalid.
func TestProposals(t *testing.T) {
	var now atomic.Int64
	now.Store(1_700_000_000_000)
	c := startCluster(t, 1, func(_ uint64, o *Options) { o.Now = func() time.Time { return time.UnixMilli(now.Load()) } })
	c.Append(1, 3)
	l := c.Loglet(1)
	at := l.replica.Position()
	good := head{unixMilli: uint64(now.Load()), next: at.Next, digest: at.Digest}
	with := func(change func(h *head), txs ...[]byte) [][]byte {
		h := good
		if change != nil {
			change(&h)
		}
		return append([][]byte{h.encode()}, txs...)
	}
	fresh := func(n uint64) []byte { return encodeRecord(record(1000 + n)) }
	large := func(n uint64, bytes int) []byte {
		r := record(n)
		r.Payload = make([]byte, bytes)
		return encodeRecord(r)
	}
	unsigned := consensus.Seal{Request: consensus.Request{Epoch: 2, NotAfter: 100, Spec: consensus.Spec{Engine: Name}}}.Record()
	for name, tt := range map[string]struct {
		txs [][]byte
		ok  bool
	}{
		"a head alone":               {with(nil), true},
		"records and barriers":       {with(nil, fresh(1), nonce{1}.encode(), fresh(2)), true},
		"nothing":                    {nil, false},
		"no head":                    {[][]byte{fresh(1)}, false},
		"another lsn":                {with(func(h *head) { h.next++ }, fresh(1)), false},
		"another digest":             {with(func(h *head) { h.digest[0]++ }, fresh(1)), false},
		"a clock a little ahead":     {with(func(h *head) { h.unixMilli += 14_000 }, fresh(1)), true},
		"a clock far ahead":          {with(func(h *head) { h.unixMilli += 16_000 }, fresh(1)), false},
		"a clock behind the log's":   {with(func(h *head) { h.unixMilli = at.UnixMilli - 1 }, fresh(1)), false},
		"the same record twice":      {with(nil, fresh(1), fresh(1)), false},
		"a record of the log":        {with(nil, encodeRecord(c.Entries(1)[0].Record)), false},
		"an unsigned Seal":           {with(nil, encodeRecord(unsigned)), false},
		"a second SegmentStart":      {with(nil, encodeRecord(consensus.SegmentStart(l.replica.Segment()))), false},
		"junk":                       {with(nil, fresh(1), []byte("junk")), false},
		"a record of no valid app":   {with(nil, encodeRecord(consensus.Record{App: "NO", ID: consensus.RecordID{Session: 1}})), false},
		"a record without an id":     {with(nil, encodeRecord(consensus.Record{App: "test"})), false},
		"a report that nobody made":  {with(nil, encodeRecord(consensus.Record{App: consensus.AppLog, ID: consensus.RecordID{Session: 9}, Payload: []byte{3, 1}})), false},
		"a transaction of two heads": {with(nil, good.encode()), false},
		"as much as one may hold":    {with(nil, large(2000, maxProposalBytes/2), large(2001, maxProposalBytes/2-200)), true},
		"more than one may hold":     {with(nil, large(2000, maxProposalBytes/2), large(2001, maxProposalBytes/2)), false},
	} {
		require.Equal(t, tt.ok, l.app.judge(nil, tt.txs) == nil, name)
	}
	early := with(func(h *head) { h.unixMilli += 3_600_000 }, fresh(1))
	require.Error(t, l.app.judge(nil, early))
	now.Add(3_600_000) // an hour later: valid blocks stay valid, early ones become valid
	require.NoError(t, l.app.judge(nil, early))
	require.NoError(t, l.app.judge(nil, with(nil, fresh(1))))
}

// hesitant is a member that can be told not to precommit.
type hesitant struct {
	types.PrivValidator
	waits *atomic.Bool
}

func (hesitant) begin()                                 {}
func (hesitant) propose(_ int64, txs [][]byte) [][]byte { return txs }

func (h hesitant) SignVote(chainID string, vote *cmtproto.Vote) error {
	if h.waits.Load() && vote.Type == cmtproto.PrecommitType {
		return errors.New("not now")
	}
	return h.PrivValidator.SignVote(chainID, vote)
}

// TestLocked: all members are stopped while they are locked on a block. When they return, they
// decide this block, even an hour later, or with clocks that were set back by an hour. Some may
// have lost their locks; the others still vote for nothing else.
func TestLocked(t *testing.T) {
	testenv.NotShort(t)
	for name, tt := range map[string]struct {
		pause    time.Duration
		unlocked []int // have lost CometBFT's write-ahead log
	}{
		"an hour later":                   {pause: time.Hour},
		"an hour later, and two unlocked": {pause: time.Hour, unlocked: []int{2, 3}},
		"an hour earlier":                 {pause: -time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			var shift atomic.Int64
			var waits atomic.Bool
			c := newCluster(t, 4, func(_ uint64, o *Options) {
				o.Now = func() time.Time { return time.Now().Add(time.Duration(shift.Load())) }
				o.byzantineHooks = func(_ *loglet, honest types.PrivValidator) byzantineHooks { return hesitant{honest, &waits} }
			})
			// Without precommits there is no second round, so the first proposal must arrive in time.
			c.Spec.Params = map[string]string{"timeout_propose": "5s"}
			c.Start(1, 2, 3, 4)
			c.Append(1, 3)
			waits.Store(true)
			r := c.Record()
			fate := make(chan error, 1)
			go func() {
				_, err := c.Loglet(1).Append(c.Context(), r)
				fate <- err
			}()
			var locked []byte
			var holds bool // the block has the record, and was not proposed before it
			c.Eventually("all are locked on the same block", func() bool {
				locked = nil
				for _, l := range c.loglets() {
					block := l.consensus.GetRoundState().LockedBlock
					if block == nil || locked != nil && !bytes.Equal(locked, block.Hash()) {
						return false
					}
					locked = block.Hash()
					holds = slices.ContainsFunc(block.Txs, func(tx types.Tx) bool { return bytes.Equal(tx, encodeRecord(r)) })
				}
				return true
			})
			height, wals := c.Loglet(1).consensus.GetRoundState().Height, make([]string, 4)
			for i, l := range c.loglets() {
				wals[i] = l.wal
			}
			c.Stop(1, 2, 3, 4)
			require.ErrorIs(t, <-fate, consensus.ErrUnknownFate)
			for _, i := range tt.unlocked {
				require.NoError(t, wipeWAL(wals[i]))
			}
			shift.Store(int64(tt.pause))
			waits.Store(false)
			c.Start(1, 2, 3, 4)
			c.Append(2, 2)
			entries := c.Agree(1, 2, 3, 4)
			require.Equal(t, locked, []byte(c.Loglet(3).blocks.LoadBlockMeta(height).BlockID.Hash))
			if holds {
				require.Equal(t, r.ID, entries[3].Record.ID)
			}
			for i := 1; i < len(entries); i++ {
				require.GreaterOrEqual(t, entries[i].UnixMilli, entries[i-1].UnixMilli)
			}
		})
	}
}

// TestProposerIsHonest: whatever is in the pool, this node would accept its own proposal.
func TestProposerIsHonest(t *testing.T) {
	c := startCluster(t, 1, nil)
	c.Append(1, 5)
	l := c.Loglet(1)
	expired := consensus.Seal{Request: consensus.Request{Epoch: 2, Spec: consensus.Spec{Engine: Name}}}.Record()
	pool := [][]byte{
		encodeRecord(c.Entries(1)[0].Record), []byte("junk"), encodeRecord(record(100)), encodeRecord(record(100)), nonce{1}.encode(), encodeRecord(expired),
		encodeRecord(consensus.SegmentStart(l.replica.Segment())), head{}.encode(), encodeRecord(record(101)),
		encodeRecord(consensus.Record{App: "test", ID: record(101).ID, Payload: []byte("another record, under a known id")}),
	}
	at := l.replica.Position()
	h := head{unixMilli: at.UnixMilli, next: at.Next, digest: at.Digest}
	chosen, bad, err := l.app.choose(h, pool, 1<<20)
	require.NoError(t, err)
	require.NoError(t, l.app.judge(nil, append([][]byte{h.encode()}, chosen...)))
	require.Len(t, chosen, 4)
	require.Len(t, bad, 5, "another copy of a chosen record stays: the block may fail")
	few, _, err := l.app.choose(h, [][]byte{encodeRecord(record(100)), encodeRecord(record(101))}, 10)
	require.NoError(t, err)
	require.Len(t, few, 1, "no more than there is room for, but one at least")

	// The most that can be in a block: the largest record, behind more barriers than there is room
	// for.
	largest := consensus.Record{App: "test", ID: record(102).ID}
	largest.Payload = make([]byte, consensus.MaxRecordBytes-largest.Size())
	require.NoError(t, largest.Validate())
	pool = [][]byte{encodeRecord(largest)}
	for i := range uint64(10_000) {
		pool = append(pool, barrier(i))
	}
	chosen, bad, err = l.app.choose(h, append(pool, encodeRecord(record(103))), maxProposalBytes-proposalOverhead)
	require.NoError(t, err)
	require.Empty(t, bad)
	require.Contains(t, chosen, pool[0])
	full := append([][]byte{h.encode(), encodeRecord(consensus.SegmentStart(l.replica.Segment()))}, chosen...)
	require.LessOrEqual(t, sizeOf(full...), int64(maxProposalBytes))
	require.NoError(t, l.app.judge(nil, append([][]byte{h.encode()}, chosen...)))
}

// TestEngineFailure: when CometBFT's consensus ends by itself, the loglet reports it, and all
// waiting calls return.
func TestEngineFailure(t *testing.T) {
	c := startCluster(t, 1, nil)
	c.Append(1, 1)
	l := c.Loglet(1)
	failure := errors.New("planted")
	l.app.committed = func(block, []store.Verdict) { panic(failure) }
	_, err := l.Append(c.Context(), c.Record())
	require.ErrorIs(t, err, consensus.ErrEngineFailed)
	require.ErrorIs(t, err, consensus.ErrUnknownFate)
	require.ErrorIs(t, l.Stopped(), consensus.ErrEngineFailed)
	require.ErrorContains(t, l.Stopped(), "planted")
	require.Equal(t, consensus.StateFailed, l.Status().State)
	_, err = l.Append(c.Context(), c.Record())
	require.ErrorIs(t, err, consensus.ErrEngineFailed)
}

// TestNoConnections: when the node can no longer accept connections, CometBFT would end the
// process. The loglet reports the failure and stops instead, even if the failure came before it
// began.
func TestNoConnections(t *testing.T) {
	for _, early := range []bool{false, true} {
		t.Run(fmt.Sprintf("early=%v", early), func(t *testing.T) {
			c := newCluster(t, 1, nil)
			full := errors.New("too many open files")
			if early {
				c.Create(1)
				require.NoError(t, c.engine(1).Prepare(c.Context(), c.Store(1), c.Store(1).Segments()[0]))
				c.engine(1).mu.prepared.noConnections(full)
				c.Open(1)
			} else {
				c.Start(1)
				c.Append(1, 1)
				c.Loglet(1).noConnections(full)
			}
			l := c.Loglet(1)
			<-l.ended
			c.Eventually("it says so", func() bool { return l.Stopped() != nil })
			require.ErrorIs(t, l.Stopped(), consensus.ErrEngineFailed)
			require.ErrorContains(t, l.Stopped(), full.Error())
			_, err := l.Append(c.Context(), c.Record())
			require.ErrorIs(t, err, consensus.ErrEngineFailed)
		})
	}
}

// TestWALFailure: Open returns an error if CometBFT cannot open the write-ahead log. The failure
// does not prevent another attempt. Once the log can be opened, the member continues.
func TestWALFailure(t *testing.T) {
	directory := func(path string) error { return errors.Join(os.RemoveAll(path), os.Mkdir(path, 0o700)) }
	junk := func(path string) error {
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
		if err != nil {
			return err
		}
		_, err = f.Write(bytes.Repeat([]byte("junk"), 100))
		return errors.Join(err, f.Close())
	}
	for name, tt := range map[string]struct {
		plant map[string]func(path string) error // by the name of the file
		fails string                             // part of the message; empty: Open succeeds
	}{
		"a directory in its place": {map[string]func(string) error{"": directory}, "is a directory"},
		"junk, which it mends":     {map[string]func(string) error{"": junk}, ""},
		"junk, which it cannot copy away": {
			map[string]func(string) error{"": junk, ".CORRUPTED": directory}, "start CometBFT's consensus",
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := startCluster(t, 1, nil)
			c.Append(1, 3)
			wal := filepath.Join(c.Loglet(1).wal, walFile)
			c.Stop(1)
			for suffix, plant := range tt.plant {
				require.NoError(t, plant(wal+suffix))
			}
			if tt.fails != "" {
				c.Create(1)
				_, err := c.engine(1).Open(c.Context(), c.Store(1), c.Store(1).Segments()[0])
				require.ErrorIs(t, err, consensus.ErrEngineFailed)
				require.ErrorContains(t, err, tt.fails)
				c.Stop(1)
				for suffix := range tt.plant {
					require.NoError(t, os.RemoveAll(wal+suffix))
				}
			}
			c.Start(1)
			c.Append(1, 1)
			require.Len(t, c.Agree(1), 4)
		})
	}
}

// TestStatusWaitsForNobody: Status returns while CometBFT's consensus is processing a block.
func TestStatusWaitsForNobody(t *testing.T) {
	c := startCluster(t, 1, nil)
	c.Append(1, 1)
	l := c.Loglet(1)
	committed, within, proceed := l.app.committed, make(chan struct{}), make(chan struct{})
	l.app.committed = func(b block, verdicts []store.Verdict) {
		close(within)
		<-proceed
		committed(b, verdicts)
	}
	stop := c.Load(4, 1)
	<-within
	require.EqualValues(t, 1, l.Status().Leader)
	require.Equal(t, "0", l.Status().Detail["round"])
	l.app.committed = committed
	close(proceed)
	c.Append(1, 1)
	stop()
}

// TestPrepareAbandoned: the next preparation takes down an abandoned one. Nothing was signed for
// it, and its port is free again.
func TestPrepareAbandoned(t *testing.T) {
	c := startCluster(t, 4, nil)
	c.Append(1, 1)
	next := func(change byte) consensus.Segment {
		spec := c.town.spec()
		spec.Apps = map[string][]byte{"test": []byte{change}}
		return consensus.Request{NetworkID: consensus.NetworkID{1}, Epoch: 2, NotAfter: 100, Spec: spec}.Segment()
	}
	for change := range byte(3) {
		for _, id := range c.IDs() {
			e := c.engine(id)
			require.NoError(t, e.Prepare(c.Context(), c.Store(id), next(change)))
			require.NoError(t, e.Prepare(c.Context(), c.Store(id), next(change)), "it may be asked again")
			v, err := c.Store(id).EngineArea(2).Get([]byte{keySigned})
			require.NoError(t, err)
			require.Nil(t, v)
		}
		c.Eventually("they are connected", func() bool {
			for _, id := range c.IDs() {
				if c.engine(id).mu.prepared.connected() < 4 {
					return false
				}
			}
			return true
		})
	}
	for _, id := range c.IDs() {
		dirs, err := filepath.Glob(filepath.Join(c.engine(id).opts.Dir, "2-*"))
		require.NoError(t, err)
		require.Len(t, dirs, 1)
		require.NoError(t, c.engine(id).Close())
		dirs, err = filepath.Glob(filepath.Join(c.engine(id).opts.Dir, "2-*"))
		require.NoError(t, err)
		require.Empty(t, dirs)
	}
	c.Append(2, 1)
}

// TestPrepareKept: a repeated request keeps the preparation, even if its timer has just fired and
// waits to take it down.
func TestPrepareKept(t *testing.T) {
	c := newCluster(t, 1, nil)
	c.Create(1)
	e, seg := c.engine(1), c.Store(1).Segments()[0]
	require.NoError(t, e.Prepare(c.Context(), c.Store(1), seg))
	first := e.mu.kept
	require.NoError(t, e.Prepare(c.Context(), c.Store(1), seg))
	e.expire(first)
	require.NotNil(t, e.mu.prepared)
	e.expire(e.mu.kept)
	require.Nil(t, e.mu.prepared)
	c.Open(1)
	c.Append(1, 1)
}

// TestPrepareWhileOpening: Prepare removes the data of earlier preparations. So it has to wait
// while Open writes the member's identity, and is refused afterwards.
func TestPrepareWhileOpening(t *testing.T) {
	c := newCluster(t, 1, nil)
	var writing, locked atomic.Bool
	c.OnSync(1, func() error {
		if writing.CompareAndSwap(true, false) { // the identity is synced first
			free := c.engine(1).mu.TryLock()
			if free {
				c.engine(1).mu.Unlock()
			}
			locked.Store(!free)
		}
		return nil
	})
	c.Create(1)
	seg := c.Store(1).Segments()[0]
	require.NoError(t, c.engine(1).Prepare(c.Context(), c.Store(1), seg))
	writing.Store(true)
	c.Open(1)
	require.False(t, writing.Load())
	require.True(t, locked.Load())
	require.ErrorIs(t, c.engine(1).Prepare(c.Context(), c.Store(1), seg), consensus.ErrInvalid)
	c.Append(1, 1)
	require.FileExists(t, filepath.Join(c.Loglet(1).wal, walFile))
}

// TestLeaks opens and closes a network repeatedly. Only the known leaks of CometBFT (doc.go) grow.
func TestLeaks(t *testing.T) {
	testenv.NotShort(t)
	for _, members := range testenv.Size([]int{1}, []int{2}, []int{1, 2}) {
		t.Run(fmt.Sprintf("members=%d", members), func(t *testing.T) { testLeaks(t, members) })
	}
}

func testLeaks(t *testing.T, members int) {
	c := startCluster(t, members, nil)
	c.Append(1, 1)
	goroutines := func() int {
		ctx, n := c.Context(), runtime.NumGoroutine()
		for still := 0; still < 40; still++ { // gossip may outlive its peers by up to a second
			if wait.Sleep(ctx, 50*time.Millisecond) != nil {
				return n
			}
			if now := runtime.NumGoroutine(); now != n {
				n, still = now, 0
			}
		}
		return n
	}
	files := func() int {
		fds, err := os.ReadDir("/proc/self/fd")
		if err != nil {
			testenv.Missing(t, "/proc: %v", err)
		}
		return len(fds)
	}
	before, open := goroutines(), files()
	const rounds = 20
	for range rounds {
		c.Stop(c.IDs()...)
		c.Start(c.IDs()...)
		c.Append(1, 1)
	}
	require.LessOrEqual(t, goroutines(), before+2*members*rounds+4, "two goroutines for each stopped node are autofile's")
	require.LessOrEqual(t, files(), open+8)
}
