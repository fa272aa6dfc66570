package raft_test

import (
	"crypto/ed25519"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/raft"
	"ledgerd/consensus/store"
)

// append appends a record through each of the nodes.
func (v *village) append(session uint64, nodes ...uint64) (acked []consensus.RecordID) {
	v.Helper()
	for i, id := range nodes {
		log, err := v.nodes[id-1].on()
		require.NoError(v, err)
		r := consensus.Record{App: "test", ID: consensus.RecordID{Session: session, Seq: uint64(i) + 1}}
		_, err = log.Append(v.ctx, r)
		require.NoError(v, err)
		acked = append(acked, r.ID)
	}
	return acked
}

// TestStolenKey: the administrator of the first segment was replaced, and a thief signs a recovery
// of that segment with the old key. The recovery stops no member and no observer. It misleads
// neither a new node nor one that was away when the segment ended.
func TestStolenKey(t *testing.T) {
	v := newVillage(t, 6, 1, 2, 3)
	for _, n := range v.nodes[:5] {
		n.start()
	}
	acked := v.append(7, 1, 2, 4)
	v.level(1, 2, 3, 4, 5)
	v.nodes[2].stop() // a member that is away
	v.nodes[4].stop() // and an observer
	stolen := v.nodes[4].survive(4)
	stolen.Count = 1 << 40
	stolen.Base, stolen.Digest, stolen.UnixMilli = 1, consensus.Digest(testNetwork), 0
	stolen.Signatures = []consensus.Signature{stolen.Sign(v.admin)}

	next := v.specOf(raft.Name, 1, 2, 4)
	replaced := key("administrator", 1)
	next.Admins = []ed25519.PublicKey{replaced.Public().(ed25519.PublicKey)}
	v.reconfigure(1, next)
	v.admin = replaced
	acked = append(acked, v.append(8, 1, 2, 4)...)
	v.lie = &stolen
	v.nodes[0].stop() // a restart asks how segments have ended
	v.nodes[0].start()
	for _, n := range v.nodes[2:] {
		if _, err := n.on(); err != nil {
			n.start()
		}
	}
	acked = append(acked, v.append(9, 1, 3, 5, 6)...)
	next.Members = v.specOf(raft.Name, 1, 3, 6).Members
	v.reconfigure(5, next)
	v.check(acked, 1, 2, 3, 4, 5, 6)
	for _, n := range v.nodes {
		require.Empty(t, n.diverged, "node %d", n.id)
	}
}

// TestRecoverSealedIntoNothing: a segment was sealed, and the members of the next segment are lost
// before it has begun. The administrators recover the sealed segment. A node that returns with the
// Seal accepts the recovery.
func TestRecoverSealedIntoNothing(t *testing.T) {
	v := newVillage(t, 5, 1, 2, 3)
	for _, n := range v.nodes {
		n.start()
	}
	acked := v.append(7, 1, 2)
	v.level(1, 2, 3, 4, 5)
	for _, n := range v.nodes {
		n.stop()
	}
	q, signatures := v.request(2, v.specOf(raft.Name, 4, 5))
	seal := consensus.Seal{Request: q, Signatures: signatures}
	for _, n := range v.nodes[3:] {
		seal.Ready = append(seal.Ready, consensus.SignReady(n.key, q.Hash(), 1, consensus.Digest{1}, consensus.Digest{2}, consensus.Everyone()))
	}
	r := v.nodes[0].survive(1, 2)
	sealed := func(s *store.Store) { // the last entry that the members have ordered
		replica, err := s.Replica(1)
		require.NoError(t, err)
		defer replica.Close()
		p := replica.Position()
		verdicts, err := replica.Apply(store.Batch{Applied: p.Applied, Items: []store.Item{{UnixMilli: p.UnixMilli, Record: seal.Record()}}, Sync: true, Observed: true})
		require.NoError(t, err)
		require.NoError(t, verdicts[0].Err)
		require.Len(t, s.Segments(), 2)
	}
	v.nodes[2].offline(sealed)
	// The members of the next segment lose their disks.
	v.nodes[3].disk, v.nodes[4].disk = vfs.NewCrashableMem(), vfs.NewCrashableMem()
	for _, n := range v.nodes[:2] {
		n.apply(r)
		n.start()
	}
	v.epoch = 2
	err := v.nodes[2].open()
	if err == nil {
		select {
		case err = <-v.nodes[2].diverged:
		case <-v.ctx.Done():
			t.Fatal("it does not hear of the recovery")
		}
	}
	require.ErrorIs(t, err, consensus.ErrCutOff)
	v.nodes[2].stop()
	require.True(t, v.nodes[2].apply(r).Cuts())
	v.nodes[2].start()
	v.nodes[3].start()
	v.check(append(acked, v.append(8, 1, 2, 3)...), 1, 2, 3, 4)
}
