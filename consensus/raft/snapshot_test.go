package raft

import (
	"bytes"
	crand "crypto/rand"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"

	"ledgerd/consensus"
	"ledgerd/consensus/leader"
)

// TestSnapshotRefused: a snapshot is refused if it does not fit this segment, or contradicts this
// node's log. A fitting one is installed.
func TestSnapshotRefused(t *testing.T) {
	s := &stage{t: t}
	defer s.close()
	s.start(3, 100)
	s.run(0)
	a := s.actors[2]
	digest := a.replica.Position().Digest
	good := func() *raftpb.Message {
		return &raftpb.Message{
			Type: raftpb.MsgSnap.Enum(), From: new(uint64(1)), To: new(uint64(3)), Term: new(uint64(1)),
			Snapshot: &raftpb.Snapshot{
				Data: place{next: 5, digest: consensus.Digest{9}}.encode(),
				Metadata: &raftpb.SnapshotMetadata{
					Index: new(uint64(10)), Term: new(uint64(1)), ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3}},
				},
			},
		}
	}
	deliver := func(m *raftpb.Message) {
		s.step(a, leader.Inputs{Frames: [][]byte{frameOf(a.driver.seg, m)}})
	}
	for name, change := range map[string]func(*raftpb.Message){
		"no data":         func(m *raftpb.Message) { m.Snapshot.Data = nil },
		"unknown version": func(m *raftpb.Message) { m.Snapshot.Data[0] = 77 },
		"no snapshot":     func(m *raftpb.Message) { m.Snapshot = nil },
		"other members":   func(m *raftpb.Message) { m.Snapshot.Metadata.ConfState.Voters[2] = 4 },
		"a learner":       func(m *raftpb.Message) { m.Snapshot.Metadata.ConfState.Learners = []uint64{4} },
		"term to come":    func(m *raftpb.Message) { m.Snapshot.Metadata.Term = new(uint64(2)) },
		"no term":         func(m *raftpb.Message) { m.Snapshot.Metadata.Term = nil },
		"before the base": func(m *raftpb.Message) { m.Snapshot.Data = place{digest: digest}.encode() },
		"another log here": func(m *raftpb.Message) {
			m.Snapshot.Metadata.Index = new(uint64(1))
			m.Snapshot.Data = place{next: 1, digest: consensus.Digest{9}}.encode()
		},
	} {
		refused := a.driver.Status().Refused
		m := good()
		change(m)
		deliver(m)
		require.Equal(t, refused+1, a.driver.Status().Refused, name)
		require.Nil(t, a.driver.install, name)
	}
	deliver(good())
	require.NotNil(t, a.driver.install)
	require.NotNil(t, a.write)
}

// TestInstallUnserved: one of three members was away, and has to fetch entries that only the leader
// has applied. Then the leader is lost for good. The remaining two are a quorum, so they go on.
// They do so after restarts, too, and even if the one has fetched more than the other has applied.
func TestInstallUnserved(t *testing.T) {
	for name, fetched := range map[string]consensus.LSN{"nothing was fetched": 0, "as much as the other has": 7, "more than the other has": 9} {
		for _, restart := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, restart %v", name, restart), func(t *testing.T) {
				reader := crand.Reader
				defer func() { crand.Reader = reader }()
				crand.Reader = late{}
				s := &stage{t: t}
				defer s.close()
				s.start(3, 2)
				first, other, away := s.actors[0], s.actors[1], s.actors[2]
				s.run(0)
				for seq := range uint64(7) {
					s.step(first, leader.Inputs{Appends: []*leader.Append{s.append(first, seq+1)}})
					s.run(away.id)
				}
				// The other follower acknowledges three more entries, but does not learn that they
				// are committed.
				for seq := range uint64(3) {
					s.step(first, leader.Inputs{Appends: []*leader.Append{s.append(first, seq+8)}})
					s.write(first)
					s.deliver(other.id, first.id)
					s.write(other)
					s.deliver(first.id, other.id)
					s.apply(first)
					delete(s.frames, [2]uint64{other.id, first.id})
				}
				require.EqualValues(t, 8, other.replica.Position().Next)
				require.EqualValues(t, 11, first.replica.Position().Next)
				for away.write == nil {
					s.step(first, leader.Inputs{Ticks: 1})
					s.deliver(away.id, first.id)
					s.deliver(first.id, away.id)
				}
				s.write(away)
				require.NotNil(t, away.fetch)
				if fetched > 0 {
					s.fetch(away, first, fetched)
					require.EqualValues(t, fetched+1, away.replica.Position().Next)
				}

				alone := []*actor{other, away}
				if restart {
					for _, a := range alone {
						s.open(a)
						s.step(a, leader.Inputs{})
					}
				}
				s.frames = map[[2]uint64][][]byte{}
				s.out.Reset()
				s.step(away, leader.Inputs{Appends: []*leader.Append{s.append(away, 1)}})
				for range 40 * other.driver.opts.ElectionTicks {
					for _, a := range alone {
						s.step(a, leader.Inputs{Ticks: 1})
					}
					s.run(first.id)
					if away.fetch != nil {
						s.fetch(away, other, 0)
					}
				}
				said := s.out.String()
				require.Equal(t, 1, strings.Count(said, "3 append 1: 10, <nil>"))
				require.False(t, strings.Contains(said, "3 to 2: MsgPreVote term"), "who lacks entries does not ask to lead")
				for _, a := range alone {
					require.EqualValues(t, 12, a.replica.Position().Next)
					require.Nil(t, a.driver.log.pending)
				}
				require.Equal(t, other.replica.Position().Digest, away.replica.Position().Digest)
			})
		}
	}
}

// halfInstalled returns three members with a log of seven entries. The last member has fetched three of them
// for a snapshot of the first, which leads. The second member keeps its whole raft log.
func halfInstalled(t *testing.T) (s *stage, first, other, away *actor) {
	s = &stage{t: t}
	t.Cleanup(s.close)
	s.start(3, 2)
	first, other, away = s.actors[0], s.actors[1], s.actors[2]
	other.driver.opts.KeepEntries = 100
	s.run(0)
	for seq := range uint64(7) {
		s.step(first, leader.Inputs{Appends: []*leader.Append{s.append(first, seq+1)}})
		s.run(away.id)
	}
	for away.fetch == nil {
		s.step(first, leader.Inputs{Ticks: 1})
		s.run(0)
	}
	s.fetch(away, first, 3)
	return s, first, other, away
}

// TestInstallWithLongestLog: a member that is installing a snapshot acknowledges an entry that only the
// leader has, and the leader is lost. Nobody else can win the election, so the member leads and hands over.
func TestInstallWithLongestLog(t *testing.T) {
	s, first, other, away := halfInstalled(t)
	without := func(down *actor) {
		for range 40 * away.driver.opts.ElectionTicks {
			for _, a := range s.actors {
				if a != down {
					s.step(a, leader.Inputs{Ticks: 1})
				}
			}
			s.run(down.id)
		}
	}
	s.step(other, leader.Inputs{Appends: []*leader.Append{s.append(other, 1)}})
	without(first)
	require.EqualValues(t, 9, other.replica.Position().Next)
	other.driver.appLag = other.driver.opts.MaxLag + 1
	require.Zero(t, other.driver.fitter(), "nobody hands the lead to a member that would refuse it")
	stuck := *other.driver // its disk hangs, and the third member is back but lags
	stuck.writing, stuck.begun = &write{}, 0
	back := *stuck.peers[away.id].Peer
	back.Lag = stuck.opts.MaxLag + 1
	stuck.peers = map[uint64]*peer{away.id: stuck.peers[away.id], first.id: {Peer: &back}}
	require.Equal(t, first.id, stuck.fitter(), "although the installing member has the longer log")

	s.open(first)
	s.step(first, leader.Inputs{Appends: []*leader.Append{s.append(first, 8)}})
	without(other)
	require.NotNil(t, away.driver.install)
	require.EqualValues(t, 10, first.replica.Position().Next)
	kept, err := first.store.DigestAt(8)
	require.NoError(t, err)
	require.Equal(t, other.replica.Position().Digest, kept)
}

// TestInstallTrimmed: a member has fetched a part of a snapshot. The next leader has a longer raft log, so
// it sends entries and takes the member for up to date. Then the peers trim the snapshot's entries. Their
// log states are all newer than that snapshot, so the member must get a newer one.
func TestInstallTrimmed(t *testing.T) {
	s, first, other, away := halfInstalled(t)
	s.step(other, leader.Inputs{Appends: []*leader.Append{s.append(other, 1)}})
	for range 40 * other.driver.opts.ElectionTicks {
		s.step(other, leader.Inputs{Ticks: 1})
		s.step(away, leader.Inputs{Ticks: 1})
		s.run(first.id)
		if f := away.fetch; f != nil && f.Next == 8 {
			away.fetch, f.Err = nil, consensus.ErrTrimmed
			s.step(away, leader.Inputs{Fetched: f})
		} else if f != nil {
			s.fetch(away, other, 0) // instead of a log state
		}
	}
	require.EqualValues(t, 9, other.replica.Position().Next)
	require.Equal(t, other.replica.Position().Digest, away.replica.Position().Digest)
	require.Nil(t, away.driver.log.pending)
}

// TestCache: entries are the same whether they come from memory, the disk, or references.
func TestCache(t *testing.T) {
	s := &stage{t: t}
	defer s.close()
	s.start(1, 1000)
	a := s.actors[0]
	s.run(0)
	for i := range uint64(200) {
		seq := i + 1
		if i%7 == 0 {
			seq = 1 // a duplicate, which becomes no reference
		}
		s.step(a, leader.Inputs{Appends: []*leader.Append{s.append(a, seq)}})
		s.run(0)
	}
	log := a.driver.log
	want, err := log.Entries(1, log.last+1, 1<<40)
	require.NoError(t, err)
	require.Len(t, want, int(log.last))
	require.Equal(t, uint64(1), log.cache[0].GetIndex())
	got, err := log.stored(1, log.last+1, 1<<40)
	require.NoError(t, err)
	require.Len(t, got, len(want))
	for i := range want {
		require.Equal(t, want[i].GetIndex(), got[i].GetIndex())
		require.Equal(t, want[i].GetTerm(), got[i].GetTerm())
		require.True(t, bytes.Equal(want[i].GetData(), got[i].GetData()), "entry %d", want[i].GetIndex())
	}
	part, err := log.stored(5, log.last+1, 1)
	require.NoError(t, err)
	require.Len(t, part, 1)

	// A trimmed entry is no longer available from this node's raft log.
	require.NoError(t, a.store.Trim(51))
	log.cache, log.bytes = nil, 0
	_, err = log.Entries(2, 10, 1<<40)
	require.Error(t, err)
	_, err = log.Entries(150, 160, 1<<40)
	require.NoError(t, err)
}
