package move

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/stretchr/testify/require"

	"ledgerd/ledger"
	"ledgerd/test/process"
)

var (
	userKey = crypto.ToECDSAUnsafe(common.FromHex("ac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80"))
	user    = crypto.PubkeyToAddress(userKey.PublicKey)
	token   = crypto.CreateAddress(user, 0)
	signer  = types.LatestSignerForChainID(big.NewInt(1337))
)

// exported returns the blocks of a chain in testdata, from block 0 on.
func exported(t testing.TB, chain string) (blocks []*types.Block) {
	t.Helper()
	plain, err := gzip.NewReader(bytes.NewReader(read(t, "testdata", chain, "blocks.rlp.gz")))
	require.NoError(t, err)
	for stream := rlp.NewStream(plain, 0); ; {
		b := new(types.Block)
		err := stream.Decode(b)
		if errors.Is(err, io.EOF) {
			return blocks
		}
		require.NoError(t, err)
		blocks = append(blocks, b)
	}
}

// beforeLargeContract returns the blocks of GoQuorum's BFT chain before its contract of 30,000 bytes.
func beforeLargeContract(t testing.TB) []*types.Block {
	blocks := exported(t, "bft")
	return blocks[:2+slices.IndexFunc(blocks[2:], func(b *types.Block) bool {
		return slices.ContainsFunc(b.Transactions(), func(tx *types.Transaction) bool { return tx.To() == nil && tx.Nonce() > 0 })
	})]
}

func read(t testing.TB, path ...string) []byte {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(path...))
	require.NoError(t, err)
	return content
}

// file returns the name of a new file.
func file(t testing.TB, content []byte) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(name, content, 0o600))
	return name
}

func encode(t testing.TB, blocks ...*types.Block) []byte {
	t.Helper()
	var all bytes.Buffer
	for _, b := range blocks {
		require.NoError(t, b.EncodeRLP(&all))
	}
	return all.Bytes()
}

// run runs ledgerd, demands success and returns the output.
func run(t testing.TB, args ...string) string {
	t.Helper()
	stdout, stderr, code := process.Run(t, process.Binary(t), args...)
	require.Zero(t, code, "%v: %s", args, stderr)
	return stdout
}

// fails runs ledgerd, demands a failure and returns the message.
func fails(t testing.TB, args ...string) string {
	t.Helper()
	stdout, stderr, code := process.Run(t, process.Binary(t), args...)
	require.NotZero(t, code, "%v: %s", args, stdout)
	return stderr
}

func genesisOf(chain string) string { return filepath.Join("testdata", chain, "genesis.json") }

func newHome(t testing.TB, genesis string) string {
	t.Helper()
	home := filepath.Join(t.TempDir(), "home")
	run(t, "init", "--home", home, "--genesis", genesis)
	return home
}

func importInto(t testing.TB, home string, args ...string) (done ledger.Imported) {
	t.Helper()
	require.NoError(t, json.Unmarshal([]byte(run(t, append([]string{"import", "--json", "--home", home}, args...)...)), &done))
	return done
}

func startCommand(t testing.TB, home string, env ...string) *exec.Cmd {
	cmd := exec.Command(process.Binary(t), "start", "--home", home)
	cmd.Env = slices.Concat(os.Environ(), []string{"LEDGERD_RPC_LISTEN=127.0.0.1:0", "LEDGERD_METRICS_LISTEN=127.0.0.1:0"}, env)
	return cmd
}

// refusesToStart returns the message of a node that ends before it serves.
func refusesToStart(t testing.TB, home string) string {
	t.Helper()
	_, err := process.TryStart(t, startCommand(t, home))
	ended, ok := errors.AsType[*process.Ended](err)
	require.True(t, ok, "it has started")
	return ended.Stderr
}

type node struct {
	*process.Node
	t testing.TB
}

func start(t testing.TB, home string, env ...string) node {
	t.Helper()
	return node{process.Start(t, startCommand(t, home, env...)), t}
}

func (n node) ask(result any, method string, args ...any) {
	n.t.Helper()
	require.NoError(n.t, n.Client.Client().CallContext(n.t.Context(), result, method, args...), method)
}

// hashOf returns the hash that the node states for a block.
func (n node) hashOf(number uint64) common.Hash {
	n.t.Helper()
	var b struct{ Hash common.Hash }
	n.ask(&b, "eth_getBlockByNumber", hexutil.Uint64(number), false)
	return b.Hash
}

func callData(function string, args ...*big.Int) []byte {
	data := crypto.Keccak256([]byte(function))[:4]
	for _, arg := range args {
		data = append(data, common.BigToHash(arg).Bytes()...)
	}
	return data
}

// view calls the token in the state after a block.
func (n node) view(block uint64, function string, args ...*big.Int) common.Hash {
	n.t.Helper()
	answer, err := n.Client.CallContract(n.t.Context(), ethereum.CallMsg{To: &token, Data: callData(function, args...)}, new(big.Int).SetUint64(block))
	require.NoError(n.t, err, function)
	return common.BytesToHash(answer)
}

// send sends a transaction of the user with estimated gas, as a wallet does. It must succeed.
func (n node) send(to *common.Address, data []byte) *types.Receipt {
	n.t.Helper()
	ctx := n.t.Context()
	nonce, err := n.Client.PendingNonceAt(ctx, user)
	require.NoError(n.t, err)
	price, err := n.Client.SuggestGasPrice(ctx)
	require.NoError(n.t, err)
	gas, err := n.Client.EstimateGas(ctx, ethereum.CallMsg{From: user, To: to, Data: data})
	require.NoError(n.t, err)
	raw, err := types.MustSignNewTx(userKey, signer, &types.DynamicFeeTx{Nonce: nonce, To: to, Data: data, Gas: 2 * gas, GasFeeCap: price}).MarshalBinary()
	require.NoError(n.t, err)
	var r *types.Receipt
	n.ask(&r, "eth_sendRawTransactionSync", hexutil.Bytes(raw))
	require.Equal(n.t, types.ReceiptStatusSuccessful, r.Status)
	return r
}

// transfer sends one unit of the token.
func (n node) transfer() *types.Receipt {
	n.t.Helper()
	return n.send(&token, callData("transfer(address,uint256)", big.NewInt(77), common.Big1))
}
