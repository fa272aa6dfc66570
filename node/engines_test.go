package node_test

import (
	"bytes"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/counter"
	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/consensus/raft"
	"ledgerd/ledger"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/genesis"
	"ledgerd/node"
	"ledgerd/test/testenv"
)

// TestEngineHearsOfTheInterval: an engine gets the interval that a loaded ledger asks for.
func TestEngineHearsOfTheInterval(t *testing.T) {
	key := ed25519.NewKeyFromSeed(bytes.Repeat([]byte{1}, ed25519.SeedSize))
	opts := snapshotOptions(t, func(g *genesis.Genesis) {
		g.Network.Add(counter.App)
		g.Network.Engine = raft.Name
		g.Network.Members = []network.Member{{ID: 1, Name: "node1", NodeKey: network.HexKey(key.Public().(ed25519.PublicKey)), PeerAddress: testenv.FreeAddress(t)}}
	})
	der, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(opts.Home.NodeKey(), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), 0o600))
	require.NoError(t, node.Prepare(t.Context(), opts.Program, opts.Home, opts.Genesis))
	n, err := node.Open(t.Context(), opts)
	require.NoError(t, err)
	stop := run(t, n)
	defer func() { require.NoError(t, stop()) }()
	env, _, err := n.EngineEnv(raft.Kind())
	require.NoError(t, err)
	require.Zero(t, env.Interval(ledger.App))

	var txs [][]byte
	for i := uint64(1); i <= 2; i++ {
		one, err := batch.Decode(transferRecord(t, i).Payload, batch.Limits{})
		require.NoError(t, err)
		txs = append(txs, one...)
	}
	_, err = n.Log().Append(t.Context(), consensus.Record{App: ledger.App, ID: consensus.RecordID{Session: 1, Seq: 1}, NotAfter: 9, Payload: batch.Encode(txs)})
	require.NoError(t, err)
	testenv.Eventually(t, "the ledger asks for an interval", func() bool { return env.Interval(ledger.App) > 0 })
	require.Zero(t, env.Interval(counter.App))
	require.Zero(t, env.Interval("unknown"))
}
