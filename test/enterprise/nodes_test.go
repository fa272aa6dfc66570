package enterprise

import (
	"math/big"
	"os"
	"path/filepath"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/ledger/genesis"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// Each block comes once from a filter, whichever node is asked, and although its keeper is killed.
func TestFilterAtEveryNode(t *testing.T) {
	testenv.Shard(t, "enterprise")
	c := process.NewCluster(t, 4, "--engine", "comet", "--observers", "1")
	c.Start()
	call := func(r *process.Replica, result any, method string, args ...any) {
		require.NoError(t, r.Client.Client().Call(result, method, args...), "%s at %s", method, r.Name)
	}
	testenv.Eventually(t, "a member has three peers", func() bool {
		peers, err := c.Nodes[0].Client.PeerCount(t.Context())
		return err == nil && peers == 3
	})
	chain, err := c.Nodes[0].Client.ChainID(t.Context())
	require.NoError(t, err)
	var nonce uint64
	pay := func() (r *types.Receipt) {
		tx := types.MustSignNewTx(c.Keys(t)[0], types.LatestSignerForChainID(chain), &types.LegacyTx{Nonce: nonce, To: &common.Address{1}, Gas: 21_000})
		require.NoError(t, c.Nodes[0].Client.SendTransaction(t.Context(), tx))
		testenv.Eventually(t, "a receipt", func() bool { call(c.Nodes[0], &r, "eth_getTransactionReceipt", tx.Hash()); return r != nil })
		nonce++
		return r
	}
	poll := func(r *process.Replica, id string) (hashes []common.Hash) {
		call(r, &hashes, "eth_getFilterChanges", id)
		return hashes
	}
	wantOnce := func(at *process.Replica, id string, want common.Hash) {
		var got []common.Hash
		testenv.Eventually(t, "a change", func() bool { got = poll(at, id); return len(got) > 0 })
		for _, r := range c.Nodes {
			got = append(got, poll(r, id)...)
		}
		require.Equal(t, []common.Hash{want}, got)
	}
	for _, keeper := range c.Nodes[3:] { // a member, and the observer
		c.Agree()
		var blocks, pending string
		call(keeper, &blocks, "eth_newBlockFilter")
		call(keeper, &pending, "eth_newPendingTransactionFilter")
		for _, r := range c.Nodes {
			receipt := pay()
			wantOnce(r, blocks, receipt.BlockHash)
			wantOnce(r, pending, receipt.TxHash)
		}
		var before, after string
		last := pay()
		call(c.Nodes[0], &before, "log_tail", "consistent")
		wantOnce(c.Nodes[0], blocks, last.BlockHash)
		call(c.Nodes[0], &after, "log_tail", "consistent")
		require.Equal(t, before, after, "polls append nothing")

		keeper.Kill()
		missed := pay()
		require.Empty(t, poll(c.Nodes[0], blocks))
		keeper.Start()
		wantOnce(c.Nodes[1], blocks, missed.BlockHash)
		call(c.Nodes[2], nil, "eth_uninstallFilter", blocks)
		require.EqualError(t, c.Nodes[1].Client.Client().Call(nil, "eth_getFilterChanges", blocks), "filter not found")
	}
}

// An atomic commit returns while its block is open. The first question for the receipt gets it, at any node.
func TestReceiptOfAnAtomicCommit(t *testing.T) {
	testenv.Shard(t, "enterprise")
	c := process.NewCluster(t, 3, "--engine", "raft", "--apps", "atomic,kv")
	c.Start()
	c.Reconfigure("--block-period", "3s", "--app-param", "atomic.ledger=true")
	chain, err := c.Nodes[0].Client.ChainID(t.Context())
	require.NoError(t, err)
	type object = map[string]any
	for nonce, r := range c.Nodes {
		tx := types.MustSignNewTx(c.Keys(t)[0], types.LatestSignerForChainID(chain), &types.LegacyTx{Nonce: uint64(nonce), To: &common.Address{1}, Gas: 21_000})
		raw, _ := tx.MarshalBinary()
		put := object{"success": []object{{"requestPut": object{"key": []byte("paid")}}}}
		require.NoError(t, c.Nodes[0].Client.Client().Call(nil, "log_commit", object{"ledger": hexutil.Bytes(raw), "kv": put}))
		_, err := r.Client.TransactionReceipt(t.Context(), tx.Hash())
		require.NoError(t, err, r.Name)
	}
}

func TestDevHasTheRulesOfANewNetwork(t *testing.T) {
	binary, dir := process.Binary(t), t.TempDir()
	card := filepath.Join(dir, "a.card")
	require.NoError(t, os.WriteFile(card, []byte(process.Must(t, binary, "card", "--home", filepath.Join(dir, "a"), "--name", "a", "--host", "127.0.0.1")), 0o600))
	process.Must(t, binary, "genesis", card, "--apps", "atomic,kv", "--out", filepath.Join(dir, "genesis.json"))
	strict, plain := process.NewDev(t, "--consortium"), process.NewDev(t)
	strict.Start()
	plain.Start()
	rules := func(dir string) []any {
		text, err := os.ReadFile(filepath.Join(dir, "genesis.json"))
		require.NoError(t, err)
		g, err := genesis.Parse(text)
		require.NoError(t, err)
		require.Equal(t, "true", g.Network.Applications["atomic"]["ledger"])
		p := g.Ledger.Permissions
		g.Ledger.Cheats, p.Administrators, p.Senders, p.Deployers = false, nil, nil, nil
		return []any{g.Ledger, g.GasLimit, g.FixedBaseFee()}
	}
	require.Equal(t, rules(dir), rules(strict.Dir))

	protected := types.LatestSignerForChainID(big.NewInt(1337))
	send := func(to *process.Cluster, signer types.Signer, gas uint64) error {
		tx := types.MustSignNewTx(crypto.ToECDSAUnsafe(common.FromHex(devKey)), signer, &types.LegacyTx{To: &common.Address{1}, Gas: gas})
		return to.Nodes[0].Client.SendTransaction(t.Context(), tx)
	}
	require.ErrorContains(t, send(strict, types.HomesteadSigner{}, 21_000), "rpc.allow_unprotected")
	require.ErrorContains(t, send(strict, protected, 100_000_000), "--max-tx-gas")
	require.NoError(t, send(strict, protected, 21_000))
	require.ErrorContains(t, send(plain, protected, 21_000), "--base-fee 0")

	plain.Nodes[0].Terminate(t)
	require.ErrorContains(t, plain.Nodes[0].TryStart("--consortium"), "use another --datadir")
}
