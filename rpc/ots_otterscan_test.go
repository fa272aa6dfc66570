package rpc

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
)

// contractCreator is the answer of ots_getContractCreator.
type contractCreator struct {
	Hash    common.Hash
	Creator common.Address
}

// testdata/explorer has the forms. These tests compare the methods with each other.

// TestAccountSearchPages reads the transactions of accounts page by page, like Otterscan, in both
// directions.
func TestAccountSearchPages(t *testing.T) {
	n := startNode(t, Options{})
	tracedChain(n.testChain)
	for i := range uint64(10) {
		n.mine(alice.transfer(11+2*i), alice.transfer(12+2*i))
		n.mine(bob.emit(3+i, common.Hash{}))
	}
	c := n.dial(t, "http")
	target := crypto.CreateAddress(alice.address, 6)
	for _, account := range []common.Address{alice.address, bob.address, emitter, target, pauper.address, coinbase, {0x99}} {
		var all []common.Hash // newest first
		for number := n.CurrentHeader().Number.Uint64(); number > 0; number-- {
			found, _, err := n.AccountTransactions(t.Context(), account, number, number, true, 1000)
			require.NoError(t, err)
			for _, at := range found {
				all = append(all, must(n.BlockByNumber(t.Context(), at.Block)).Transactions()[at.Index].Hash())
			}
		}
		for _, size := range []int{1, 3, 25} {
			page := func(method string, number uint64) (search struct {
				Txs                 []ethjson.Transaction
				Receipts            []map[string]any
				FirstPage, LastPage bool
			}) {
				t.Helper()
				require.NoError(t, json.Unmarshal(call(t, c, method, account, number, size), &search))
				require.Len(t, search.Receipts, len(search.Txs))
				for i, r := range search.Receipts {
					require.Equal(t, search.Txs[i].Hash.Hex(), r["transactionHash"])
					require.EqualValues(t, *search.Txs[i].BlockTimestamp, r["timestamp"])
				}
				return search
			}
			var got []common.Hash
			for number, first := uint64(0), true; ; first = false {
				p := page("ots_searchTransactionsBefore", number)
				require.Equal(t, first, p.FirstPage)
				for _, tx := range p.Txs {
					got = append(got, tx.Hash)
				}
				if p.LastPage {
					break
				}
				number = p.Txs[len(p.Txs)-1].BlockNumber.ToInt().Uint64()
			}
			require.Equal(t, all, got, "%v by %d", account, size)

			got = nil
			for number, last := uint64(0), true; ; last = false {
				p := page("ots_searchTransactionsAfter", number)
				require.Equal(t, last, p.LastPage)
				var hashes []common.Hash
				for _, tx := range p.Txs {
					hashes = append(hashes, tx.Hash)
				}
				got = append(hashes, got...)
				if p.FirstPage {
					break
				}
				number = p.Txs[0].BlockNumber.ToInt().Uint64()
			}
			require.Equal(t, all, got, "%v by %d, from the beginning", account, size)
		}
	}
}

// TestBlockPagesAreTheBlock joins the pages of a block and compares them with the block.
func TestBlockPagesAreTheBlock(t *testing.T) {
	n := startNode(t, Options{})
	c := n.dial(t, "http")
	for _, b := range tracedChain(n.testChain) {
		fees := uint64(0)
		for _, r := range must(n.ReceiptsByHash(t.Context(), b.Hash())) {
			fees += r.GasUsed * r.EffectiveGasPrice.Uint64()
		}
		var details struct {
			Block     struct{ TransactionCount int }
			TotalFees hexutil.Uint64
		}
		require.NoError(t, json.Unmarshal(call(t, c, "ots_getBlockDetails", b.NumberU64()), &details))
		require.Len(t, b.Transactions(), details.Block.TransactionCount)
		require.EqualValues(t, fees, details.TotalFees)
		for _, size := range []int{1, 2, 4, 100} {
			var hashes []common.Hash
			for page := 0; page <= len(b.Transactions())/size+1; page++ {
				var got struct {
					FullBlock struct{ Transactions []ethjson.Transaction }
					Receipts  []struct{ TransactionHash common.Hash }
				}
				require.NoError(t, json.Unmarshal(call(t, c, "ots_getBlockTransactions", b.NumberU64(), page, size), &got))
				var here []common.Hash
				for i, tx := range got.FullBlock.Transactions {
					require.Equal(t, tx.Hash, got.Receipts[i].TransactionHash)
					require.LessOrEqual(t, len(tx.Input), 4)
					here = append(here, tx.Hash)
				}
				hashes = append(here, hashes...)
			}
			var want []common.Hash
			for _, tx := range b.Transactions() {
				want = append(want, tx.Hash())
			}
			require.Equal(t, want, hashes)
		}
	}
	require.Equal(t, "[]", string(field(t, call(t, c, "ots_getBlockTransactions", 1, uint64(1)<<63, 1000), "receipts")))
}

func field(t *testing.T, object json.RawMessage, name string) json.RawMessage {
	t.Helper()
	var fields map[string]json.RawMessage
	require.NoError(t, json.Unmarshal(object, &fields))
	return fields[name]
}

// TestFramesMatchTheCallTracer compares ots_traceTransaction with the callTracer of
// go-ethereum.
func TestFramesMatchTheCallTracer(t *testing.T) {
	n := startNode(t, Options{})
	c := n.dial(t, "http")
	type frame struct {
		Type, From, To, Input, Output, Value string
		Calls                                []frame
	}
	for _, b := range tracedChain(n.testChain) {
		for i, tx := range b.Transactions() {
			var root frame
			require.NoError(t, json.Unmarshal(call(t, c, "debug_traceTransaction", tx.Hash(), map[string]any{"tracer": "callTracer"}), &root))
			var want []string
			var walk func(f frame, depth int)
			walk = func(f frame, depth int) {
				if f.To == common.BytesToAddress([]byte{4}).Hex() {
					return // a precompile
				}
				if f.Type == "STATICCALL" || f.Type == "DELEGATECALL" {
					f.Value = ""
				}
				want = append(want, fmt.Sprintln(depth, f.Type, f.From, f.To, f.Input, f.Output, f.Value))
				for _, child := range f.Calls {
					walk(child, depth+1)
				}
			}
			walk(root, 0)
			var entries []struct {
				Type, From, To, Input, Output, Value string
				Depth                                int
			}
			require.NoError(t, json.Unmarshal(call(t, c, "ots_traceTransaction", tx.Hash()), &entries))
			var got []string
			for _, e := range entries {
				if e.Output == "0x" {
					e.Output = "" // which the tracer leaves out
				}
				if e.Type == "CREATE" && e.Depth == 0 && must(n.ReceiptsByHash(t.Context(), b.Hash()))[i].Status == types.ReceiptStatusFailed {
					e.To = "" // it failed
				}
				got = append(got, fmt.Sprintln(e.Depth, e.Type, e.From, e.To, e.Input, e.Output, e.Value))
			}
			require.Equal(t, want, got)
		}
	}
}

// TestEveryTransactionByItsNonce reads every transaction of the chain by sender and nonce.
func TestEveryTransactionByItsNonce(t *testing.T) {
	n := startNode(t, Options{})
	c := n.dial(t, "http")
	for _, b := range tracedChain(n.testChain) {
		for _, tx := range b.Transactions() {
			from, err := types.Sender(n.Executor().Signer(), tx)
			require.NoError(t, err)
			require.Equal(t, fmt.Sprintf("%q", tx.Hash().Hex()), string(call(t, c, "ots_getTransactionBySenderAndNonce", from, tx.Nonce())))
		}
	}
}

// TestCreatorWhereStatesBegin: a contract created after the oldest state is found, an older one is
// an error, and a missing one is null.
func TestCreatorWhereStatesBegin(t *testing.T) {
	n := startNode(t, Options{})
	tracedChain(n.testChain)
	c := n.dial(t, "http")
	target := crypto.CreateAddress(alice.address, 6)
	var want contractCreator
	require.NoError(t, json.Unmarshal(call(t, c, "ots_getContractCreator", target), &want))
	created := n.IncludedIn(want.Hash).Number.Uint64()
	for n.oldest = range created {
		var got contractCreator
		require.NoError(t, json.Unmarshal(call(t, c, "ots_getContractCreator", target), &got))
		require.Equal(t, want, got)
	}
	require.Less(t, created, n.CurrentHeader().Number.Uint64())
	for n.oldest = created; n.oldest <= n.CurrentHeader().Number.Uint64(); n.oldest++ {
		code, message, _ := callError(t, c, "ots_getContractCreator", target)
		require.Equal(t, jsonrpc.CodePruned, code)
		require.Contains(t, message, fmt.Sprintf("created before block %d,", n.oldest+1))
		require.Equal(t, "null", string(call(t, c, "ots_getContractCreator", pauper.address)))
	}
}
