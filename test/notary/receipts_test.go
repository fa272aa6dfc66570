package notary

import (
	"fmt"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/notary/receipt"
	"ledgerd/consensus"
	"ledgerd/contracts/artifacts"
	"ledgerd/ledger/chainproof"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestReceipts gets each kind of receipt with the commands, and gives it to all verifiers.
func TestReceipts(t *testing.T) {
	testenv.NotShort(t)
	n := newNetwork(t, 3, "--observers", "1")
	n.Start()
	node := n.Nodes[1]
	token := n.send(node, nil, 0, artifacts.Token.Create("Token", "TOK", big.NewInt(100)))
	sent := n.send(node, &token.ContractAddress, 0, artifacts.Token.Call("transfer", payee, big.NewInt(7)))
	reverted := n.send(node, &token.ContractAddress, 0, artifacts.Token.Call("transfer", payee, big.NewInt(100)))
	require.Equal(t, types.ReceiptStatusFailed, reverted.Status)
	paid := n.pay(node)
	n.pay(node)
	document := n.file("a contract")
	text := n.Must("notary", "add", document, "--rpc", node.HTTP)

	policy := n.policy(node)
	statement, _ := n.verify(text, policy, document)
	require.LessOrEqual(t, len(text), 2500)
	require.Contains(t, n.Refused("notary", "verify", n.file(text), n.file("another contract"), "--policy", n.file(policy)), receipt.ErrDocument.Error())
	n.refuse(strings.Replace(text, fmt.Sprintf("\nindex %d\n", statement.Index), fmt.Sprintf("\nindex %d\n", statement.Index-1), 1), policy, receipt.ErrInclusion)

	facts, said := n.facts(node, token, "--tx", token.TxHash.Hex())
	require.Contains(t, said, "succeeded")
	require.Equal(t, &token.ContractAddress, facts.Transaction.Created)
	facts, _ = n.facts(node, sent, "--tx", sent.TxHash.Hex())
	require.Equal(t, []chainproof.Event{{Address: token.ContractAddress, Topics: sent.Logs[0].Topics, Data: sent.Logs[0].Data}}, facts.Transaction.Events)
	facts, said = n.facts(node, reverted, "--tx", reverted.TxHash.Hex())
	require.False(t, facts.Transaction.Succeeded)
	require.NotContains(t, said, "succeeded")
	n.facts(node, sent, "--block", sent.BlockNumber.String())
	facts, _ = n.facts(node, paid, "--account", payee.Hex(), "--block", paid.BlockNumber.String())
	require.EqualValues(t, 1, facts.Account.Balance.ToInt().Int64(), "a later block has paid another wei")
	facts, _ = n.facts(node, token, "--account", payee.Hex(), "--block", token.BlockNumber.String())
	require.False(t, facts.Account.Exists)
	slot := crypto.Keccak256Hash(common.LeftPadBytes(payee[:], 32), make([]byte, 32)) // of the mapping in slot 0
	facts, _ = n.facts(node, sent, "--account", token.ContractAddress.Hex(), "--slot", slot.Hex(), "--block", sent.BlockNumber.String())
	require.Equal(t, []chainproof.Slot{{Key: slot, Value: common.BigToHash(big.NewInt(7))}}, facts.Account.Slots)

	// Each node signs for the log itself, and our verifier takes any node's receipt under one policy.
	hashes, added := n.add(node, 600)
	n.Agree()
	for _, other := range n.Nodes {
		text, proven := n.receipt(other, query{"hash": hashes[599]})
		require.EqualValues(t, added.Leaf+599, proven.Index)
		n.Must("notary", "verify", n.file(text), "--policy", n.file(policy))
		leaves := n.leaves(other)
		require.Equal(t, statement.Leaf, leaves[statement.Index])
		for i, hash := range hashes {
			require.Equal(t, hash, leaves[int(added.Leaf)+i].Hash)
		}
	}
}

// facts verifies the output of `notary receipt` with flags. It must be about the block of a transaction.
func (n *network) facts(at *process.Replica, of *types.Receipt, flags ...string) (_ *chainproof.Facts, said string) {
	n.t.Helper()
	proven, said := n.verify(n.Must(append([]string{"notary", "receipt", "--rpc", at.HTTP}, flags...)...), n.policy(at))
	facts, err := chainproof.Verify(common.Hash(proven.Leaf.Hash), proven.Evidence)
	require.NoError(n.t, err)
	require.Equal(n.t, of.BlockHash, facts.Block.Hash)
	if flags[0] == "--tx" {
		require.Equal(n.t, of.TxHash, facts.Transaction.Hash)
	}
	return facts, said
}

// TestEachBlockHasAMark compares the marks with the chain. With a period, the last block ends without a further
// transaction.
func TestEachBlockHasAMark(t *testing.T) {
	testenv.Shard(t, "notary")
	for period, payments := range map[string]int{"0s": 300, "1s": 4} {
		t.Run(period, func(t *testing.T) {
			n := newNetwork(t, 3, "--block-period", period)
			n.Start()
			node := n.Nodes[1]
			n.notarise(node) // the first mark has only the newest block
			var last *types.Receipt
			for range payments {
				last = n.pay(node)
			}
			n.facts(node, last, "--tx", last.TxHash.Hex())
			var marked []common.Hash
			for _, leaf := range n.leaves(node) {
				if leaf.Kind == receipt.Mark {
					marked = append(marked, common.Hash(leaf.Hash))
				}
			}
			var chain []common.Hash
			for number := range last.BlockNumber.Int64() + 1 {
				header, err := node.Client.HeaderByNumber(t.Context(), big.NewInt(number))
				require.NoError(t, err)
				chain = append(chain, header.Hash())
			}
			require.Equal(t, chain, slices.Compact(marked)) // a mark without a new block repeats the newest one
		})
	}
}

// TestBlocksBeforeTheNotary: a chain of headers leads from the first mark back to 256 earlier blocks.
func TestBlocksBeforeTheNotary(t *testing.T) {
	testenv.Shard(t, "notary")
	n := &network{process.NewCluster(t, 3, "--engine", "raft"), t}
	n.Start()
	node := n.Nodes[0]
	var paid []*types.Receipt
	for range 258 {
		paid = append(paid, n.pay(node))
	}
	n.Refused("notary", "policy", "--rpc", node.HTTP)
	n.Reconfigure("--apps", "+notary")
	n.Agree()
	for _, one := range []*types.Receipt{paid[257], paid[200], paid[1]} {
		n.facts(node, one, "--tx", one.TxHash.Hex())
	}
	require.Contains(t, n.Refused("notary", "receipt", "--tx", paid[0].TxHash.Hex(), "--rpc", node.HTTP), "256")
}

// TestIdleNetworkAppendsNothing: only the members' claims of the history may follow the last checkpoint. They must
// cause no mark, which would cause further claims.
func TestIdleNetworkAppendsNothing(t *testing.T) {
	testenv.Shard(t, "notary")
	for name, start := range map[string]func(*testing.T) *network{
		"raft":   func(t *testing.T) *network { return startPaid(t, "--apps", "kv,topics,zookeeper,atomic") },
		"comet":  func(t *testing.T) *network { return startPaid(t, "--engine", "comet") },
		"period": func(t *testing.T) *network { return startPaid(t, "--block-period", "1s") },
		"witnessed": func(t *testing.T) *network {
			n, _ := startWitnessed(t)
			n.witnessed(n.Nodes[0])
			return n
		},
		"dev": func(t *testing.T) *network {
			postgres.Program(t, "postgres")
			address := testenv.FreeAddress(t)
			n := &network{process.NewDev(t, "--sql", address, "--kv", testenv.FreeAddress(t), "--zookeeper", testenv.FreeAddress(t), "--kafka", testenv.FreeAddress(t)), t}
			n.Env = []string{"LEDGERD_POSTGRES_SETTINGS=autovacuum=off"} // its writes would get marks, like all others
			n.Start()
			postgres.Exec(t, postgres.Connect(t, postgres.URL(address, "postgres")), "BEGIN; SELECT notary.add(sha256('')); COMMIT")
			n.notarise(n.Nodes[0])
			time.Sleep(32 * time.Second) // the server writes WAL of its own in two more rounds of 15 s
			return n
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := start(t)
			node := n.Nodes[0]
			time.Sleep(2 * time.Second) // for the checkpoint after the receipt's, and its cosignature
			settled := node.Last()
			time.Sleep(18 * time.Second)
			log := node.Log()
			defer log.Close()
			entries, err := log.Entries(t.Context(), settled, node.Last()+1)
			require.NoError(t, err)
			for _, e := range entries[1:] {
				require.Equal(t, consensus.AppLog, e.App, "an idle network has appended %v", e.Summary)
			}
			require.Less(t, len(entries), 1+2*len(n.Nodes), "the claims do not end: %+v", entries)
		})
	}
}

// startPaid starts a network that has a receipt for a transaction.
func startPaid(t *testing.T, flags ...string) *network {
	n := newNetwork(t, 3, flags...)
	n.Start()
	n.receipt(n.Nodes[0], query{"transaction": n.pay(n.Nodes[0]).TxHash})
	return n
}
