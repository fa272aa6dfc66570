package raft

import (
	"context"
	"crypto/ed25519"
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3"

	"ledgerd/consensus"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/store"
)

// successors returns the stores of three members that begin a second epoch. The last entry of the
// first epoch differs on the members in astray.
func successors(t *testing.T, astray ...uint64) []*actor {
	admin := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	spec := consensus.Spec{Engine: Name, Admins: []ed25519.PublicKey{admin.Public().(ed25519.PublicKey)}, Threshold: 1}
	var keys []ed25519.PrivateKey
	for id := range uint64(3) {
		keys = append(keys, ed25519.NewKeyFromSeed(append(make([]byte, ed25519.SeedSize-1), byte(id)+1)))
		spec.Members = append(spec.Members, consensus.Member{ID: id + 1, NodeKey: keys[id].Public().(ed25519.PublicKey)})
	}
	seal := consensus.Seal{Request: consensus.Request{NetworkID: consensus.NetworkID{1}, Epoch: 2, Spec: spec, NotAfter: 10}}
	seal.Signatures = []consensus.Signature{seal.Request.Sign(admin)}
	for _, k := range keys {
		seal.Ready = append(seal.Ready, consensus.SignReady(k, seal.Request.Hash(), 0, consensus.Digest{1}, consensus.Digest{}, consensus.Everyone()))
	}
	var actors []*actor
	for _, m := range spec.Members {
		st, err := store.Open(context.Background(), store.Options{
			FS: vfs.NewMem(), Dir: "log", NetworkID: consensus.NetworkID{1}, Genesis: spec,
		})
		require.NoError(t, err)
		require.NoError(t, st.AllowVoting(1))
		replica, err := st.Replica(1)
		require.NoError(t, err)
		r := consensus.Record{App: "test", ID: consensus.RecordID{Session: 1, Seq: 1}, Payload: []byte("the same")}
		for _, id := range astray {
			if id == m.ID {
				r.Payload = []byte("another")
			}
		}
		_, err = replica.Apply(store.Batch{Applied: 2, Items: []store.Item{{Record: r}, {Record: seal.Record()}}})
		require.NoError(t, err)
		next, err := st.Replica(2)
		require.NoError(t, err)
		actors = append(actors, &actor{id: m.ID, store: st, replica: next})
	}
	return actors
}

// TestBaseOfAnotherLog: a leader whose log differs from the others' is not followed, whatever the
// order and number of elections. Members whose log a quorum has go on. The others stop once the
// quorum has begun the segment.
func TestBaseOfAnotherLog(t *testing.T) {
	for name, astray := range map[string][]uint64{"the first leader": {1}, "a follower": {3}, "a majority": {1, 2}} {
		t.Run(name, func(t *testing.T) {
			minority := map[uint64]bool{}
			for _, id := range astray {
				minority[id] = true
			}
			if len(astray) == 2 {
				minority = map[uint64]bool{3: true}
			}
			s := &stage{t: t, frames: map[[2]uint64][][]byte{}, actors: successors(t, astray...)}
			s.opts.HeartbeatTicks, s.opts.ElectionTicks = 1, 10
			defer s.close()
			stopped := map[uint64]bool{}
			step := func(a *actor, in leader.Inputs) {
				if stopped[a.id] {
					return
				}
				in.Now = time.UnixMilli(1_700_000_000_000)
				act, err := a.driver.Step(in)
				if errors.Is(err, consensus.ErrDiverged) {
					stopped[a.id] = true
					return
				}
				require.NoError(t, err)
				for _, f := range act.Send {
					way := [2]uint64{f.To, a.id}
					s.frames[way] = append(s.frames[way], f.Data)
				}
				if act.Write != nil {
					a.write = a.driver.writing
				}
				if act.Apply != nil {
					a.apply = a.driver.applying
				}
			}
			for _, a := range s.actors {
				s.open(a)
				step(a, leader.Inputs{})
			}
			for range 500 {
				for _, a := range s.actors {
					if w := a.write; w != nil {
						a.write = nil
						require.NoError(t, w.Persist())
						step(a, leader.Inputs{Written: w.Write})
					}
					if p := a.apply; p != nil {
						a.apply = nil
						require.NoError(t, p.Perform(a.replica), "member %d applies", a.id)
						step(a, leader.Inputs{Applied: &p.Apply})
					}
					for _, b := range s.actors {
						way := [2]uint64{a.id, b.id}
						frames := s.frames[way]
						delete(s.frames, way)
						step(a, leader.Inputs{Frames: frames})
					}
					step(a, leader.Inputs{Ticks: 1})
				}
			}
			require.Equal(t, minority, stopped)
			for _, a := range s.actors {
				require.Equal(t, !minority[a.id], a.replica.Started(), "member %d", a.id)
			}
		})
	}
}

// TestBaseDropped: the first leader of a segment lags, and tries to hand over the lead before it
// has proposed the SegmentStart. Raft drops proposals meanwhile. The other member never hears of the
// transfer, so the leader stays. It must propose the SegmentStart again.
func TestBaseDropped(t *testing.T) {
	s := &stage{t: t, frames: map[[2]uint64][][]byte{}, actors: successors(t, 3)}
	s.opts.HeartbeatTicks, s.opts.ElectionTicks = 1, 10
	defer s.close()
	diverged := map[uint64]bool{}
	step := func(a *actor, in leader.Inputs) {
		if diverged[a.id] {
			return
		}
		in.Now = time.UnixMilli(1_700_000_000_000)
		act, err := a.driver.Step(in)
		if errors.Is(err, consensus.ErrDiverged) {
			diverged[a.id] = true
			return
		}
		require.NoError(t, err)
		for _, f := range act.Send {
			if !transfers(t, f.Data) {
				s.frames[[2]uint64{f.To, a.id}] = append(s.frames[[2]uint64{f.To, a.id}], f.Data)
			}
		}
		if act.Write != nil {
			a.write = a.driver.writing
		}
		if act.Apply != nil {
			a.apply = a.driver.applying
		}
	}
	deliver := func() {
		for _, a := range s.actors {
			for _, b := range s.actors {
				way := [2]uint64{a.id, b.id}
				if frames := s.frames[way]; len(frames) > 0 {
					delete(s.frames, way)
					step(a, leader.Inputs{Frames: frames})
				}
			}
		}
	}
	disks := func(but uint64) {
		for _, a := range s.actors {
			if w := a.write; w != nil && a.id != but {
				a.write = nil
				require.NoError(t, w.Persist())
				step(a, leader.Inputs{Written: w.Write})
			}
			if p := a.apply; p != nil {
				a.apply = nil
				if err := p.Perform(a.replica); errors.Is(err, consensus.ErrDiverged) {
					diverged[a.id] = true
					continue
				}
				step(a, leader.Inputs{Applied: &p.Apply})
			}
		}
	}
	for _, a := range s.actors {
		s.open(a)
		step(a, leader.Inputs{})
	}
	clear(s.frames) // at first, only the first member is up
	first := s.actors[0]
	for range 12 {
		step(first, leader.Inputs{Ticks: 1})
		clear(s.frames)
		disks(0)
	}
	for range 200 {
		if first.driver.role == raft.StateLeader {
			break
		}
		step(first, leader.Inputs{Ticks: 1})
		for range 4 {
			deliver()
			if first.driver.role == raft.StateLeader {
				break
			}
			disks(first.id) // its own disk is slow, so the votes of the two others elect it
		}
	}
	require.Equal(t, raft.StateLeader, first.driver.role)
	require.NotNil(t, first.write, "the first entry is being synced")
	step(first, leader.Inputs{Ticks: 1, Lag: 1 << 20}) // the application lags, so the leader hands over
	require.NotZero(t, first.driver.rn.Status().LeadTransferee)
	disks(0)
	for i := range 60 {
		in := leader.Inputs{Ticks: 1}
		if i >= 20 && i < 25 {
			in.Appends = []*leader.Append{s.append(first, uint64(i))}
		}
		step(first, in)
		for range 3 {
			deliver()
			disks(0)
		}
	}
	for _, a := range s.actors[:2] {
		p := a.replica.Position()
		require.True(t, p.Started, "member %d", a.id)
		require.Equal(t, consensus.LSN(8), p.Next, "member %d", a.id)
	}
	require.Equal(t, map[uint64]bool{3: true}, diverged, "the SegmentStart shows member 3 that its log is another one")
}
