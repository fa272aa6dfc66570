package paxos

import (
	"bytes"
	"log/slog"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/store"
)

// A bench steps the driver of one node of two members and a log server, with frames made by hand.
type bench struct {
	testing.TB
	*driver
	replica *store.Replica
}

func newBench(t testing.TB, disk vfs.FS, self uint64) (*bench, error) {
	spec := witness.spec(t)
	spec.Members[0].NodeKey, spec.Members[1].NodeKey, spec.Servers[0].NodeKey = bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32), bytes.Repeat([]byte{3}, 32)
	store, err := store.Open(t.Context(), store.Options{FS: disk, Dir: "log", NetworkID: consensus.NetworkID{1}, Genesis: spec})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	b := &bench{TB: t}
	b.replica, err = store.Replica(1)
	require.NoError(t, err)
	var d leader.Driver
	if self == 3 {
		d, err = NewServerDriver(store, 1, b.replica.Segment(), leader.Options{Self: self}, 1)
	} else {
		if self == 1 {
			require.NoError(t, store.AllowVoting(1))
		}
		d, err = NewDriver(store, b.replica, leader.Options{Self: self}, 1)
	}
	if err == nil {
		b.driver = d.(*driver)
		t.Cleanup(func() { require.NoError(t, d.Close(consensus.ErrClosed)) })
	}
	return b, err
}

func mustBench(t testing.TB, disk vfs.FS, self uint64) *bench {
	b, err := newBench(t, disk, self)
	require.NoError(t, err)
	return b
}

type raw []byte

func (r raw) Encode(dst []byte) []byte { return append(dst, r...) }

// hear gives the driver a message from a node, and does its writes and applies.
func (b *bench) hear(from uint64, body []byte) error {
	sender := leader.NewNode(b.seg, nil, leader.Options{Self: from}, 1, slog.New(slog.DiscardHandler))
	sender.Post(sender.Peer(b.opts.Self), raw(body))
	for in := (leader.Inputs{Now: time.Now(), Ticks: 1, Frames: [][]byte{sender.Send(0, false)[0].Data}}); ; {
		act, err := b.Step(in)
		if err != nil || act.Write == nil && act.Apply == nil {
			return err
		}
		if in = (leader.Inputs{Now: in.Now, Written: act.Write, Applied: act.Apply}); act.Write != nil {
			require.NoError(b, act.Write.Persist())
		}
		if act.Apply != nil {
			if err := act.Apply.Perform(b.replica); err != nil {
				return err
			}
		}
	}
}

var (
	second = ballot{round: 1, member: 1, nonce: 9} // of the member with id 2
	value  = leader.AppendGroup(nil, 5, consensus.Record{App: "test", ID: consensus.RecordID{Session: 1, Seq: 1}})
)

func TestRefused(t *testing.T) {
	byServer := ballot{round: 7, member: 2}
	for name, c := range map[string]struct {
		from, to uint64
		message
	}{
		"a server prepares":          {3, 1, &prepare{byServer, 1}},
		"a server proposes":          {3, 1, &accept{vote{1, byServer, value}, 1}},
		"a server commits":           {3, 1, &commit{byServer, 1}},
		"a server beats":             {3, 1, &heartbeat{commit: commit{byServer, 1}, working: true}},
		"a server speaks for member": {3, 1, &accept{vote{1, second, value}, 1}},
		"a server canvasses":         {3, 1, &canvass{}},
		"a server sends entries":     {3, 1, &entries{applied: 5, next: 1}},
		"a server answers a read":    {3, 1, &tail{}},
		"a server is asked to read":  {2, 3, &read{}},
		"a server is asked to fetch": {2, 3, &fetch{}},
		"another member's ballot":    {1, 3, &prepare{second, 1}},
		"round 0":                    {2, 3, &prepare{ballot{member: 1}, 1}},
		"round 2^63":                 {2, 3, &prepare{ballot{round: 1 << 63, member: 1}, 1}},
		"slot 0":                     {2, 3, &accept{vote{0, second, value}, 0}},
		"slot 2^63":                  {2, 3, &accept{vote{1 << 63, second, value}, 1<<63 - 1}},
		"a slot far ahead":           {2, 3, &accept{vote{1 << 20, second, value}, 5}},
		"stable 2^63":                {2, 3, &heartbeat{commit: commit{second, 1}, stable: 1 << 63}},
		"no group":                   {2, 3, &accept{vote{1, second, []byte("no group")}, 0}},
		"a vote for slot 2^63":       {3, 1, &promise{from: 1, votes: []vote{{1 << 63, second, value}}}},
		"votes out of order":         {3, 1, &promise{from: 1, votes: []vote{{2, second, value}, {1, second, value}}}},
		"an empty page":              {3, 1, &promise{from: 1, more: true}},
		"entries with a gap":         {2, 1, &entries{base: consensus.Digest{1}, applied: 5, next: 3}},
	} {
		b := mustBench(t, vfs.NewMem(), c.to)
		require.NoError(t, b.hear(c.from, encode(nil, c.message)), name)
		s := b.Status()
		require.EqualValues(t, 1, s.Refused, name)
		require.Zero(t, s.Term+s.Leader+s.Applied+s.Stored.Slots, name)
	}
}

// TestHighestBallot: a proposer repairs a slot with the value of the highest ballot, and a hole with a
// no-op. TestExplore has too few ballots to see two votes for one slot.
func TestHighestBallot(t *testing.T) {
	spec := shape{members: 3, params: "copies=1"}.spec(t)
	p := newProposer(&spec, ballot{round: 9}, 0)
	for place, round := range []uint64{2, 3, 1} {
		require.False(t, p.repair())
		p.promised(place, &promise{from: 1, votes: []vote{{2, ballot{round: round}, []byte{byte(round)}}}})
	}
	for p.repair() {
	}
	require.Equal(t, []proposal{{}, {value: []byte{3}}}, p.proposals)
}

// TestEmptyDisk: a member does not vote with a disk that has no permission to vote.
func TestEmptyDisk(t *testing.T) {
	_, err := newBench(t, vfs.NewMem(), 2)
	require.ErrorIs(t, err, consensus.ErrNotMember)
}

// TestAnswersAreDurable: a power failure after an answer loses neither the promise nor the vote.
func TestAnswersAreDurable(t *testing.T) {
	disk := vfs.NewCrashableMem()
	b := mustBench(t, disk, 3)
	require.NoError(t, b.hear(2, encode(nil, &prepare{second, 1})))
	require.Equal(t, second, mustBench(t, disk.CrashClone(vfs.CrashCloneCfg{}), 3).acceptor.promised)
	for range 2 {
		require.NoError(t, b.hear(2, encode(nil, &accept{vote{4, second, value}, 0})))
	}
	again := mustBench(t, disk.CrashClone(vfs.CrashCloneCfg{}), 3)
	votes, more, err := pages(again.disk.EngineArea, 1)(1)
	require.NoError(t, err)
	require.False(t, more)
	require.Equal(t, []vote{{4, second, value}}, votes)
	require.Equal(t, engine.ServerStatus{Slots: 1, Bytes: uint64(len(value))}, again.Status().Stored)
}

// TestRottenVotes: a server does not take part if it has lost a synced write, and stops if a vote is
// damaged.
func TestRottenVotes(t *testing.T) {
	disk := vfs.NewCrashableMem()
	b := mustBench(t, disk, 3)
	require.NoError(t, b.hear(2, encode(nil, &accept{vote{1, second, value}, 0})))
	old := b.disk.head
	require.NoError(t, b.hear(2, encode(nil, &accept{vote{2, second, value}, 0})))
	set := func(key, value []byte) {
		require.NoError(t, b.disk.Write(true, func(to *store.EngineBatch) error { return to.Set(key, value) }))
	}
	set([]byte{keyHead}, encode(nil, &old))
	_, err := newBench(t, disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))}), 3)
	require.ErrorIs(t, err, consensus.ErrCorrupt)

	set(slotKey(keyVote, 1), []byte("rot"))
	require.ErrorIs(t, b.hear(2, encode(nil, &prepare{second, 1})), consensus.ErrCorrupt)
}

// TestAnotherLog: a member supports no member that continues another log. It stops once such a
// member has begun the segment.
func TestAnotherLog(t *testing.T) {
	b := mustBench(t, vfs.NewMem(), 1)
	for base, supports := range map[consensus.Digest]bool{b.seg.BaseDigest: true, {9}: false} {
		b.out = nil
		b.answerCanvass(1, &canvass{base: base})
		require.Equal(t, supports, len(b.out) == 1)
	}
	b.position.Started = false
	require.ErrorIs(t, b.hear(2, encode(nil, &entries{base: consensus.Digest{9}, applied: 1, next: 1})), consensus.ErrDiverged)
}

// FuzzMessages: no sequence of messages makes a member or a log server panic. A decoded message stays
// the same when it is encoded and decoded again.
func FuzzMessages(f *testing.F) {
	own := ballot{round: 1, nonce: 1}
	for _, pair := range [][2]message{
		{&prepare{second, 1}, &accept{vote{1, second, value}, 1}},
		{&accept{vote{2, second, nil}, 0}, &heartbeat{commit{second, 2}, 1, 2, true}},
		{&support{}, &promise{ballot: own, from: 1, dropped: 1, votes: []vote{{3, second, value}}, more: true}},
		{&support{}, &confirm{own, 1, 1}},
		{&accepted{own, 1}, &reject{second}},
		{&read{1, second}, &tail{1, 1}},
		{&canvass{fitter: true}, &commit{second, 5}},
		{&fetch{0, 1}, &trimmed{}},
		{&entries{applied: 1, next: 2, list: []consensus.Entry{{LSN: 1, Epoch: 1, Record: consensus.Record{App: "a", ID: consensus.RecordID{Seq: 1}}}}}, &trimmed{}},
	} {
		f.Add(encode(nil, pair[0]), encode(nil, pair[1]))
	}
	f.Fuzz(func(t *testing.T, first, then []byte) {
		for _, self := range []uint64{1, 3} {
			b := mustBench(t, vfs.NewMem(), self)
			_, err := b.Step(leader.Inputs{})
			require.NoError(t, err)
			if b.hear(2, first) == nil {
				_ = b.hear(2, then) // a member's SegmentStart may stop the node
			}
		}
		if m, err := decodeMessage(first); err == nil {
			again, err := decodeMessage(encode(nil, m))
			require.NoError(t, err)
			require.Equal(t, m, again)
		}
	})
}
