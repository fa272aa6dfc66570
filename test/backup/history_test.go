package backup

import (
	"encoding/json"
	"fmt"
	"math/big"
	"path/filepath"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// restoreAfterRetain restores the only member, once the backup has deleted the beginning of the log.
func (n *network) restoreAfterRetain() {
	member := n.Nodes[0]
	old := member.Last()
	member.Terminate(n.t)
	n.set(0, fmt.Sprintf("[backup]\nurl = %q\ninterval = '50ms'\nsnapshot_every = '1s'\nretain = '1s'\nkeep = 1", n.place))
	member.Start()
	testenv.Eventually(n.t, "the backup loses its beginning", func() bool {
		n.put(0, "k", 1)
		n.backedUp(0)
		first, err := filepath.Glob(filepath.Join(n.place, "*", "*", fmt.Sprintf("entries-%020d-*", 1)))
		return err == nil && len(first) == 0
	})
	member.Kill()
	n.wipe(0)
	n.set(0, fmt.Sprintf("[backup]\nurl = %q", n.place))
	n.restore("--home", "node0", "--key", "admin.key")
	member.Start()
	member.Kill() // perhaps while it executes the old blocks
	member.Start()
	require.GreaterOrEqual(n.t, n.trimmed(0), old)
	n.put(0, "restored", 1)
	require.NoError(n.t, member.Client.Client().CallContext(testenv.Context(n.t), nil, "log_snapshot"))
}

// refusesFullJoin starts the observer, which must end with a reason and the way out.
func (n *network) refusesFullJoin(reason string, env ...string) {
	p := n.Nodes[1].Launch(env...)
	require.Equal(n.t, 2, p.Wait(n.t, testenv.Timeout), p.Stderr())
	require.Regexp(n.t, reason+`.*set node.join = "snapshot"`, p.Stderr())
}

// TestHistorySurvivesARestore: the restored member and a new node answer for the old blocks as the
// member did before, and both can be verified.
func TestHistorySurvivesARestore(t *testing.T) {
	testenv.Shard(t, "operations")
	n := newNetwork(t, 1, "--engine", "comet", "--chain=true", "--observers", "1")
	n.Env = []string{"LEDGERD_LEDGER_ARCHIVE_PROOFS=true"}
	member, key := n.Nodes[0], n.Keys(t)[0]
	member.Start()
	sender := crypto.PubkeyToAddress(key.PublicKey)
	counter := crypto.CreateAddress(sender, 0)
	id, err := member.Client.ChainID(t.Context())
	require.NoError(t, err)
	send := func(nonce uint64) (r *types.Receipt) {
		data := &types.LegacyTx{Nonce: nonce, To: &counter, Value: common.Big1, Gas: 200_000, GasPrice: big.NewInt(1e10)}
		if nonce == 0 { // the contract adds 1 to its slot 0, and returns the sum
			data.To, data.Data = nil, common.FromHex("6d"+"5f54600101805f555f5260205ff3"+"5f52600e6012f3")
		}
		tx := types.MustSignNewTx(key, types.LatestSignerForChainID(id), data)
		require.NoError(t, member.Client.SendTransaction(t.Context(), tx))
		testenv.Retry(t, "a receipt", func() (err error) { r, err = member.Client.TransactionReceipt(t.Context(), tx.Hash()); return err })
		require.Equal(t, types.ReceiptStatusSuccessful, r.Status)
		return r
	}
	var requests [][]any
	for nonce := range uint64(6) {
		if nonce == 3 {
			n.Reconfigure("--max-code-size", "32768") // a system transaction
		}
		block := hexutil.EncodeBig(send(nonce).BlockNumber)
		requests = append(requests, []any{"eth_call", map[string]any{"to": counter}, block}, []any{"eth_getBalance", sender, block},
			[]any{"eth_getProof", counter, []string{"0x0"}, block}, []any{"debug_traceBlockByNumber", block})
	}
	answers := func(node *process.Replica) (all []string) {
		testenv.Eventually(t, "the old blocks are executed", func() bool { return node.Metric("ledgerd_ledger_history_remaining_blocks") == 0 })
		for _, r := range requests {
			var answer json.RawMessage
			require.NoError(t, node.Client.Client().CallContext(t.Context(), &answer, r[0].(string), r[1:]...), r)
			all = append(all, string(answer))
		}
		return all
	}
	want := answers(member)
	require.Contains(t, want[4], common.BigToHash(common.Big2).Hex())

	n.restoreAfterRetain()
	require.Equal(t, want, answers(member))
	send(6)
	send(7)

	n.refusesFullJoin("ledger.block_history is not 0", "LEDGERD_LEDGER_BLOCK_HISTORY=128")
	n.Nodes[1].Start("LEDGERD_NODE_JOIN=full")
	n.Nodes[1].AwaitMessage(t, "all state roots match")
	n.Nodes[1].Reach(member.Last())
	require.Equal(t, want, answers(n.Nodes[1]))

	for _, node := range n.Nodes {
		node.Terminate(t)
		require.Regexp(t, `(?s)kv.*not replayed.*ledger.*all blocks.*\nequal\n`, n.Must("verify", "--home", node.Home))
	}
}

// TestFullJoinWithoutAChain: nothing can replace the log's beginning, so the operator must ask for the snapshot.
func TestFullJoinWithoutAChain(t *testing.T) {
	testenv.Shard(t, "operations")
	n := newNetwork(t, 1, "--observers", "1")
	n.Nodes[0].Start()
	n.put(0, "k", 1)
	n.restoreAfterRetain()
	n.refusesFullJoin("the network has no chain")
	n.Nodes[1].Start("LEDGERD_NODE_JOIN=snapshot")
	require.Equal(t, []string{"k", "restored"}, keysOf(t, n.Nodes[1].Node))
}
