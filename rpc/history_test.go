package rpc

import (
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/index"
	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/test/testenv"
)

// failRead makes the nth next read of transactions or receipts fail, and all later ones.
func (c *testChain) failRead(n int64, err error) {
	c.goodReads.Store(n - 1)
	c.absent.Store(&err)
}

// inBackground is a key in the context of Service.Run. Its goroutines read at times that no test controls: a hub
// that starts late loads the head.
type inBackground struct{}

// orAbsent returns the result of a read, or the error of failRead. It neither counts nor fails a read in the background.
func orAbsent[T any](ctx context.Context, c *testChain, v T, err error) (none T, _ error) {
	if absent := c.absent.Load(); absent != nil && ctx.Value(inBackground{}) == nil && c.goodReads.Add(-1) < 0 {
		return none, fmt.Errorf("a read: %w", *absent)
	}
	return v, err
}

func (c *testChain) BlockByHash(ctx context.Context, hash common.Hash) (*types.Block, error) {
	v, err := c.Ledger.BlockByHash(ctx, hash)
	return orAbsent(ctx, c, v, err)
}

func (c *testChain) ReceiptsByHash(ctx context.Context, hash common.Hash) (types.Receipts, error) {
	v, err := c.Ledger.ReceiptsByHash(ctx, hash)
	return orAbsent(ctx, c, v, err)
}

func (c *testChain) Transaction(ctx context.Context, hash common.Hash) (*index.Included, error) {
	v, err := c.Ledger.Transaction(ctx, hash)
	return orAbsent(ctx, c, v, err)
}

func (c *testChain) TransactionAt(ctx context.Context, block common.Hash, i uint64) (*types.Transaction, error) {
	v, err := c.Ledger.TransactionAt(ctx, block, i)
	return orAbsent(ctx, c, v, err)
}

func (c *testChain) ReceiptAt(ctx context.Context, block common.Hash, i uint64) (*types.Receipt, error) {
	v, err := c.Ledger.ReceiptAt(ctx, block, i)
	return orAbsent(ctx, c, v, err)
}

func (c *testChain) Outcome(ctx context.Context, e consensus.Entry) (ledger.Outcome, error) {
	v, err := c.Ledger.Outcome(ctx, e)
	return orAbsent(ctx, c, v, err)
}

// callsOf returns the combinations of those values that fit the parameters. An optional parameter is also null.
func callsOf(params []reflect.Type, values []any) (all [][]any) {
	if len(params) == 0 {
		return [][]any{nil}
	}
	rests := callsOf(params[1:], values)
	for _, v := range values {
		if v == nil && params[0].Kind() != reflect.Pointer || json.Unmarshal(ethjson.Encode(v), reflect.New(params[0]).Interface()) != nil {
			continue
		}
		for _, rest := range rests {
			all = append(all, append([]any{v}, rest...))
		}
	}
	return all
}

// TestAbsentHistory calls every method with arguments about one block, and lets each of its reads fail in turn.
// The answer must be the failure's code.
func TestAbsentHistory(t *testing.T) {
	n := startNode(t, Options{})
	c, tx := n.dial(t, "http"), alice.emit(0, common.Hash{1})
	block := n.mine(tx)
	n.apply() // an entry at lsn 4, which the log has not trimmed
	values := []any{
		nil, true, "0x0", "0x1", "0x3", "0x5", 1, tx.Hash(), block.Hash(), alice.address, []string{"trace"}, []int{50},
		map[string]any{"fromBlock": "0x1", "txIndex": "0x0"},
	}
	var reading []string
	for _, m := range n.server.rpc.Methods() {
		name := m.Namespace + "_" + m.Name
		if m.Namespace == "admin" || m.Namespace == "log" && m.Name != "entries" { // these change the node, or wait for its network
			continue
		}
		for _, args := range callsOf(m.Params, values) {
			for read := int64(1); ; read++ {
				n.server.rewards.Purge()
				n.failRead(read, filestore.ErrUnavailable)
				err := c.Call(new(json.RawMessage), name, args...)
				if n.goodReads.Load() >= 0 {
					break
				}
				var coded gethrpc.Error
				require.ErrorAs(t, err, &coded, "%s%v, read %d", name, args, read)
				require.Equal(t, jsonrpc.CodeLimitExceeded, coded.ErrorCode(), "%s%v: %v", name, args, err)
				if reading = append(reading, name); name != "log_entries" { // it shows the entry without the block
					n.server.rewards.Purge()
					n.failRead(read, &index.PrunedError{Oldest: 2})
					code, message, _ := callError(t, c, name, args...)
					require.Equal(t, jsonrpc.CodePruned, code, "%s%v: %s", name, args, message)
				}
			}
		}
	}
	require.Subset(t, slices.Compact(reading), []string{
		"eth_getLogs", "eth_feeHistory", "eth_getTransactionReceipt", "debug_traceCall", "trace_filter", "ots_searchTransactionsBefore",
		"ledger_transactions", "ledger_contracts", "log_entries",
	})
}

// TestFilterKeepsItsCursor: the logs of a failed poll come with the next one.
func TestFilterKeepsItsCursor(t *testing.T) {
	n := startNode(t, Options{})
	c := n.dial(t, "http")
	id := call(t, c, "eth_newFilter", map[string]any{})
	block := n.mine(alice.emit(0, common.Hash{1}))
	n.failRead(1, filestore.ErrUnavailable)
	code, _, _ := callError(t, c, "eth_getFilterChanges", id)
	require.Equal(t, jsonrpc.CodeLimitExceeded, code)
	n.absent.Store(nil)
	require.Contains(t, string(call(t, c, "eth_getFilterChanges", id)), block.Hash().Hex())
}

// TestSubscriptionSkipsNoBlock: a subscription ends if the hub cannot read a block that it has missed.
func TestSubscriptionSkipsNoBlock(t *testing.T) {
	n := startNode(t, Options{})
	sub, err := n.dial(t, "ws").EthSubscribe(t.Context(), make(chan json.RawMessage, 8), "newHeads")
	require.NoError(t, err)
	n.mine(alice.emit(0, common.Hash{1}))
	head := n.mine(alice.emit(1, common.Hash{1}))
	n.failRead(1, filestore.ErrUnavailable)
	require.EqualValues(t, 3, n.server.hub.dispatchFrom(t.Context(), 1, ledger.HeadEvent{Block: head}))
	require.Error(t, testenv.Receive(t, sub.Err()))
}

// TestNewTransactionsNeedNoHistory: a wallet works with a node that has not indexed the old blocks.
func TestNewTransactionsNeedNoHistory(t *testing.T) {
	n := startNode(t, Options{})
	c, tx := n.dial(t, "http"), alice.emit(1, common.Hash{1}) // it waits for nonce 0
	n.failRead(1, index.ErrNotIndexed)
	call(t, c, "eth_sendRawTransaction", rawOf(tx))
	require.JSONEq(t, "null", string(call(t, c, "eth_getTransactionReceipt", tx.Hash())))
	require.Contains(t, string(call(t, c, "eth_getTransactionByHash", tx.Hash())), hexutil.Encode(tx.Data()))
	require.Contains(t, string(call(t, c, "ledger_transactionStatus", tx.Hash())), "pending")
}
