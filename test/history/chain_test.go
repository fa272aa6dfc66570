package history

import (
	"crypto/ecdsa"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/require"

	"ledgerd/ledger/index"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// blockFileBytes is the content of one of the ledger's closed files.
const blockFileBytes = 8 << 20

// tokenCode creates a contract that logs each transfer(to, amount) as a token does. It has no balances, so a
// home has almost no present state.
var tokenCode = slices.Concat(common.FromHex("602f8060095f395ff3"+"6024355f52600435337f"), index.TransferTopic[:], common.FromHex("60205fa300"))

// A chain is a network with the ledger, whose first node gets the transactions. Its heartbeat lets the files close.
type chain struct {
	*process.Cluster
	keys   []*ecdsa.PrivateKey
	token  common.Address
	random *rand.Rand
	sent   []common.Hash // the keys take turns
}

func newChain(t *testing.T, members int, flags ...string) *chain {
	c := &chain{Cluster: process.NewCluster(t, members, append(flags, "--heartbeat", "1s")...), random: rand.New(rand.NewPCG(1, 2))}
	c.keys, c.Env = c.Keys(t), []string{"LEDGERD_LEDGER_STATE_HISTORY=128"}
	c.token = crypto.CreateAddress(crypto.PubkeyToAddress(c.keys[0].PublicKey), 0)
	return c
}

// recipient returns one of 1,000 accounts, as a topic.
func (c *chain) recipient() common.Hash {
	return common.BytesToHash(crypto.Keccak256(fmt.Append(nil, c.random.IntN(1000)))[:common.AddressLength])
}

// transfer sends transfers with further bytes of input in requests of 1,000, and returns the block of the last one. The
// first transaction of the chain creates the token instead.
func (c *chain) transfer(count, padding int) (block uint64) {
	var batch []gethrpc.BatchElem
	for range count {
		input := slices.Concat(common.FromHex("a9059cbb"), c.recipient().Bytes(), common.BigToHash(big.NewInt(c.random.Int64N(1e9))).Bytes(), make([]byte, padding))
		data := &types.LegacyTx{Nonce: uint64(len(c.sent) / len(c.keys)), To: &c.token, Gas: 100_000 + 10*uint64(padding), GasPrice: big.NewInt(1e10), Data: input}
		if len(c.sent) == 0 {
			data.To, data.Data = nil, tokenCode
		}
		tx := types.MustSignNewTx(c.keys[len(c.sent)%len(c.keys)], types.LatestSignerForChainID(big.NewInt(process.ChainID)), data)
		raw, err := tx.MarshalBinary()
		require.NoError(c.T, err)
		c.sent, batch = append(c.sent, tx.Hash()), append(batch, gethrpc.BatchElem{Method: "eth_sendRawTransaction", Args: []any{hexutil.Bytes(raw)}, Result: new(common.Hash)})
	}
	client := c.Nodes[0].Client
	for request := range slices.Chunk(batch, 1000) {
		require.NoError(c.T, client.Client().BatchCall(request))
	}
	for _, call := range batch {
		require.NoError(c.T, call.Error)
	}
	for _, hash := range c.sent[len(c.sent)-min(count, len(c.keys)):] {
		testenv.Retry(c.T, "a receipt", func() error {
			r, err := client.TransactionReceipt(c.T.Context(), hash)
			if err == nil {
				block = max(block, r.BlockNumber.Uint64())
			}
			return err
		})
	}
	return block
}

// ask calls a method, of which the request has the name and then the parameters.
func ask(r *process.Replica, request ...any) (string, error) {
	var answer json.RawMessage
	err := r.Client.Client().Call(&answer, request[0].(string), request[1:]...)
	return string(answer), err
}

func (c *chain) requireCode(code int, r *process.Replica, request ...any) {
	c.T.Helper()
	_, err := ask(r, request...)
	var coded gethrpc.Error
	require.ErrorAs(c.T, err, &coded, request)
	require.Equal(c.T, code, coded.ErrorCode(), "%v: %v", request, err)
}

// readsOf returns the requests for a block and for a transaction.
func readsOf(block uint64, tx common.Hash) [][]any {
	number := hexutil.Uint64(block)
	return [][]any{
		{"eth_getBlockByNumber", number, true}, {"eth_getBlockReceipts", number}, {"eth_getTransactionByHash", tx}, {"eth_getTransactionReceipt", tx},
		{"eth_getLogs", map[string]any{"fromBlock": number, "toBlock": number}},
	}
}

// requireSameReads compares random reads of the blocks up to last. Like a client, it repeats a read after -32005.
func (c *chain) requireSameReads(count int, last uint64, whole, other *process.Replica) {
	c.T.Helper()
	for i := range count {
		block := c.random.Uint64N(last + 1)
		requests := append(readsOf(block, c.sent[c.random.IntN(len(c.sent))]), []any{"eth_getLogs", map[string]any{
			"fromBlock": hexutil.Uint64(block), "toBlock": hexutil.Uint64(min(block+100, last)), "topics": []any{nil, nil, c.recipient()},
		}})
		request := requests[i%len(requests)]
		want, err := ask(whole, request...)
		require.NoError(c.T, err, request)
		require.NotEqual(c.T, "null", want, request)
		testenv.Retry(c.T, "an answer", func() error {
			got, err := ask(other, request...)
			if coded, ok := errors.AsType[gethrpc.Error](err); !ok || coded.ErrorCode() != jsonrpc.CodeLimitExceeded {
				require.NoError(c.T, err, request)
				require.True(c.T, got == want, "%v: %.1000s instead of %.1000s", request, got, want)
			}
			return err
		})
	}
}

func blockFiles(state string) string {
	return fmt.Sprintf(`ledgerd_files_bytes{app="ledger",state=%q}`, state)
}

// hasDropped reports whether a node's process has dropped payloads of the ledger.
func hasDropped(r *process.Replica) bool {
	return slices.ContainsFunc(strings.Split(r.Stderr(), "\n"), func(line string) bool {
		return strings.Contains(line, "payloads dropped") && strings.Contains(line, "app=ledger")
	})
}
