package node_test

import (
	"bytes"
	"crypto/ed25519"
	"encoding/binary"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/consensus/raft"
	"ledgerd/consensus/store"
	"ledgerd/ledger/genesis"
	"ledgerd/node/offline"
	"ledgerd/node/recovery"
	"ledgerd/node/request"
)

// TestRecoverSalvages: one of three members survives. It has acknowledged two entries but not
// applied them. The recovery includes them. The survivor applies them from its raft log; another
// node waits for them.
func TestRecoverSalvages(t *testing.T) {
	key := func(n byte) ed25519.PrivateKey {
		return ed25519.NewKeyFromSeed(bytes.Repeat([]byte{n}, ed25519.SeedSize))
	}
	public := func(n byte) network.HexKey { return network.HexKey(key(n).Public().(ed25519.PublicKey)) }
	opts := snapshotOptions(t, func(g *genesis.Genesis) {
		g.Network.Engine = raft.Name
		g.Network.Administrators, g.Network.Threshold = []network.Administrator{{Key: public(100)}}, 1
		for id := byte(1); id <= 3; id++ {
			g.Network.Members = append(g.Network.Members, network.Member{ID: uint64(id), Name: fmt.Sprint("node", id), NodeKey: public(id), PeerAddress: fmt.Sprint("127.0.0.1:", id)})
		}
	})
	behind := withHome(t, opts)
	records := []consensus.Record{transferRecord(t, 1), transferRecord(t, 2), transferRecord(t, 3)}

	st, replica := openStore(t, opts)
	require.NoError(t, st.AllowVoting(1))
	identity := st.Segments()[0].Identity
	numbers := func(ns ...uint64) (b []byte) {
		for _, n := range ns {
			b = binary.BigEndian.AppendUint64(b, n)
		}
		return b
	}
	// What raft stores, as package raft draws it: member 1, in term 1, with an entry of the
	// leader's and three records.
	require.NoError(t, st.EngineArea(1).Write(true, func(b *store.EngineBatch) error {
		require.NoError(t, b.Enter())
		require.NoError(t, b.Set([]byte("m"), []byte{2}, identity[:], numbers(1)))
		require.NoError(t, b.Set([]byte("h"), numbers(1, 2, 2, 5)))
		require.NoError(t, b.Set(append([]byte("l"), numbers(1)...), numbers(1), []byte{0}))
		for i, group := range [][]consensus.Record{records[:1], records[1:]} {
			entry := append([]byte{0, 2}, numbers(1000+uint64(i))...)
			for _, r := range group {
				entry = consensus.AppendRecord(binary.BigEndian.AppendUint32(entry, uint32(r.Size())), r)
			}
			require.NoError(t, b.Set(append([]byte("l"), numbers(uint64(i)+2)...), numbers(1), entry))
		}
		return nil
	}))
	_, err := replica.Apply(store.Batch{Applied: 2, Items: []store.Item{{UnixMilli: 1000, Record: records[0]}}, Sync: true})
	require.NoError(t, err)
	replica.Close()
	require.NoError(t, st.Close())

	status, err := offline.RecoveryStatus(t.Context(), opts, offline.StatusOptions{})
	require.NoError(t, err)
	require.Equal(t, []consensus.LSN{2, 4}, []consensus.LSN{status.Tail, status.Unapplied.Tail})
	p, err := recovery.Propose(testProgram.Catalog(), []recovery.Status{status}, request.Change{Names: []string{"node1"}})
	require.NoError(t, err)
	require.Equal(t, consensus.LSN(4), p.Base)
	signed := consensus.SignedRecovery{Recovery: p.Recovery, Signatures: []consensus.Signature{p.Sign(key(100))}}

	for range 2 { // looking changes nothing
		done, err := offline.Recover(t.Context(), opts, signed, offline.RecoverOptions{Dry: true})
		require.NoError(t, err)
		require.Equal(t, []bool{true, false, true}, []bool{done.Salvaged, done.Pending, done.MayVote})
	}
	_, err = offline.Recover(t.Context(), opts, signed, offline.RecoverOptions{})
	require.ErrorIs(t, err, offline.ErrAlone)
	st, replica = openStore(t, opts) // a crash after the first half
	replica.Close()
	plan, err := st.Recover(signed)
	require.NoError(t, err)
	require.True(t, plan.Pending)
	require.NoError(t, st.Close())
	done, err := offline.Recover(t.Context(), opts, signed, offline.RecoverOptions{Alone: true})
	require.NoError(t, err)
	require.True(t, done.Salvaged)
	done, err = offline.Recover(t.Context(), opts, signed, offline.RecoverOptions{Alone: true})
	require.NoError(t, err)
	require.True(t, done.Done)

	st, replica = openStore(t, opts)
	defer st.Close()
	require.Len(t, st.Segments(), 2)
	require.Equal(t, []any{consensus.LSN(4), p.Digest}, []any{st.Next(), replica.Position().Digest})
	entries, err := st.Read(t.Context(), 1, 4)
	require.NoError(t, err)
	require.Equal(t, records[2], entries[2].Record)

	done, err = offline.Recover(t.Context(), behind, signed, offline.RecoverOptions{Alone: true})
	require.NoError(t, err)
	require.Equal(t, []bool{false, true}, []bool{done.Salvaged, done.Pending}, "it has no raft log")
}
