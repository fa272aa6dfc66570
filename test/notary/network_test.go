package notary

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"testing"
	"time"

	"filippo.io/torchwood"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/notary/receipt"
	"ledgerd/consensus"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// The codes of notary_getReceipt.
const codeNotFound, codePending = -32001, -32002

type network struct {
	*process.Cluster
	t *testing.T
}

// newNetwork makes a network with a chain and the notary, and starts no node. The flags are for `testnet init`, and
// may choose another engine than Raft.
func newNetwork(t *testing.T, members int, flags ...string) *network {
	t.Helper()
	return &network{process.NewCluster(t, members, append([]string{"--engine", "raft", "--apps", "notary"}, flags...)...), t}
}

// call needs no running process in at, so it may run during a restart.
func call[T any](ctx context.Context, at *process.Replica, method string, params ...any) (result T, err error) {
	c := jsonrpc.NewClient(at.HTTP, jsonrpc.ClientOptions{Timeout: 10 * time.Second})
	defer c.Close()
	err = c.Call(ctx, &result, method, params...)
	return result, err
}

func hasCode(err error, code int) bool {
	e, ok := errors.AsType[*jsonrpc.Error](err)
	return ok && e.Code == code
}

func randomHashes(count int) []consensus.Digest {
	hashes := make([]consensus.Digest, count)
	for i := range hashes {
		rand.Read(hashes[i][:])
	}
	return hashes
}

// A position is the result of notary_add.
type position struct{ Leaf, LSN logapi.Quantity }

// add adds random statements, and returns them with the position of the first one.
func (n *network) add(at *process.Replica, count int) (hashes []consensus.Digest, added position) {
	n.t.Helper()
	testenv.Retry(n.t, at.Name+" adds statements", func() (err error) {
		hashes = randomHashes(count) // a failed call may have added its own
		added, err = call[position](n.t.Context(), at, "notary_add", hashes)
		return err
	})
	return hashes, added
}

// A query is the argument of notary_getReceipt.
type query map[string]any

// receipt waits for a receipt, and verifies it under the node's policy.
func (n *network) receipt(at *process.Replica, q query) (text string, proven receipt.Proven) {
	n.t.Helper()
	testenv.Retry(n.t, fmt.Sprintf("%s has a receipt for %v", at.Name, q), func() (err error) {
		if text, err = call[string](n.t.Context(), at, "notary_getReceipt", q); !hasCode(err, codePending) {
			require.NoError(n.t, err, "%v", q)
		}
		return err
	})
	proven, _ = n.verify(text, n.policy(at))
	return text, proven
}

// notarise adds a statement, and returns its receipt.
func (n *network) notarise(at *process.Replica) (text string, proven receipt.Proven) {
	n.t.Helper()
	hashes, added := n.add(at, 1)
	text, proven = n.receipt(at, query{"leaf": added.Leaf})
	require.Equal(n.t, hashes[0], proven.Leaf.Hash)
	return text, proven
}

// policy returns the output of `notary policy` with flags.
func (n *network) policy(at *process.Replica, flags ...string) string {
	n.t.Helper()
	return n.Must(append([]string{"notary", "policy", "--rpc", at.HTTP}, flags...)...)
}

// verify demands that all verifiers accept a receipt. said is the output of `notary verify` with more arguments.
func (n *network) verify(text, policy string, more ...string) (proven receipt.Proven, said string) {
	n.t.Helper()
	v, err := newVerifiers(policy)
	require.NoError(n.t, err, policy)
	proven, err = v.verify(text)
	require.NoError(n.t, err, "%s\n%s", text, policy)
	return proven, n.Must(append([]string{"notary", "verify", n.file(text), "--policy", n.file(policy)}, more...)...)
}

// refuse demands that `notary verify` and torchwood refuse a receipt, and that our library gives a reason.
func (n *network) refuse(text, policy string, reason error) {
	n.t.Helper()
	v, err := newVerifiers(policy)
	require.NoError(n.t, err, policy)
	_, err = v.ours.Verify([]byte(text))
	require.ErrorIs(n.t, err, reason)
	require.Error(n.t, v.verifyWithTorchwood(text))
	require.Contains(n.t, n.Refused("notary", "verify", n.file(text), "--policy", n.file(policy)), reason.Error())
}

// file returns the path of a new file with a text.
func (n *network) file(text string) string {
	path := filepath.Join(n.t.TempDir(), "file")
	require.NoError(n.t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// audit returns the arguments of `notary audit`. All audits of a network share their state. The URL has a query, as with a token.
func (n *network) audit(at *process.Replica, policyFile string) []string {
	return []string{"notary", "audit", "--rpc", at.HTTP + "/?query=stays", "--policy", policyFile, "--state", n.Path("audit.state")}
}

// leaves reads all leaves of the node's checkpoint with torchwood's client, which verifies them against the root.
func (n *network) leaves(at *process.Replica) (all []receipt.Leaf) {
	n.t.Helper()
	ctx := testenv.Context(n.t)
	tiles, err := torchwood.NewTileFetcher(at.HTTP + "/notary/")
	require.NoError(n.t, err)
	signed, err := tiles.ReadEndpoint(ctx, "checkpoint")
	require.NoError(n.t, err)
	policy, err := torchwood.ParsePolicy([]byte(n.policy(at)))
	require.NoError(n.t, err)
	checkpoint, _, err := torchwood.VerifyCheckpoint(signed, policy)
	require.NoError(n.t, err)
	client, err := torchwood.NewClient(tiles)
	require.NoError(n.t, err)
	for _, entry := range client.AllEntries(ctx, checkpoint.Tree, 0) {
		leaf, err := receipt.ParseLeaf(entry)
		require.NoError(n.t, err)
		all = append(all, leaf)
	}
	require.NoError(n.t, client.Err())
	require.Len(n.t, all, int(checkpoint.N))
	return all
}

// send executes a transaction of the first account, which may revert.
func (n *network) send(at *process.Replica, to *common.Address, value int64, data []byte) *types.Receipt {
	n.t.Helper()
	key := n.Keys(n.t)[0]
	nonce, err := at.Client.PendingNonceAt(n.t.Context(), crypto.PubkeyToAddress(key.PublicKey))
	require.NoError(n.t, err)
	raw, err := types.MustSignNewTx(key, types.LatestSignerForChainID(big.NewInt(process.ChainID)),
		&types.DynamicFeeTx{Nonce: nonce, Gas: 2_000_000, To: to, Value: big.NewInt(value), Data: data}).MarshalBinary()
	require.NoError(n.t, err)
	var done *types.Receipt
	require.NoError(n.t, at.Client.Client().CallContext(n.t.Context(), &done, "eth_sendRawTransactionSync", hexutil.Bytes(raw)))
	return done
}

var payee = common.HexToAddress("0xbe47")

// pay makes a block in which payee gets one wei.
func (n *network) pay(at *process.Replica) *types.Receipt {
	n.t.Helper()
	return n.send(at, &payee, 1, nil)
}

// blockOf returns the number of a transaction's block.
func blockOf(r *types.Receipt) logapi.Quantity { return logapi.Quantity(r.BlockNumber.Uint64()) }
