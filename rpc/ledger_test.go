package rpc

import (
	"context"
	"encoding/json"
	"math/big"
	"net/http/httptest"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/require"

	"ledgerd/rpc/jsonrpc"
	"ledgerd/test/testenv"
)

// longChain is a chain that drops the tries of old states, with a client.
type longChain struct {
	*testChain
	client *gethrpc.Client
	nonces map[common.Address]uint64
}

func newLongChain(tb testing.TB, opts Options) *longChain {
	l := newChain(tb, false)
	web := httptest.NewServer(newService(tb, l.Ledger, l.Pool(), nil, opts, jsonrpc.Options{}).rpc)
	tb.Cleanup(web.Close)
	client, err := gethrpc.DialOptions(tb.Context(), web.URL, gethrpc.WithHTTPClient(web.Client()))
	require.NoError(tb, err)
	return &longChain{l, client, make(map[common.Address]uint64)}
}

func (l *longChain) tx(from account, to *common.Address, gas uint64, data []byte) *types.Transaction {
	nonce := l.nonces[from.address]
	l.nonces[from.address]++
	return from.sign(&types.DynamicFeeTx{ChainID: big.NewInt(testChainID), Nonce: nonce, To: to, Gas: gas, Data: data, GasFeeCap: big.NewInt(params.GWei), GasTipCap: big.NewInt(1)})
}

// grow adds n blocks that call the contract everything, and returns its address.
func (l *longChain) grow(tb testing.TB, n int) common.Address {
	target := crypto.CreateAddress(alice.address, 0)
	if l.Applied() == 0 {
		l.apply(l.tx(alice, nil, 3_000_000, program.New().ReturnViaCodeCopy(everything()).Bytes()))
	}
	for i := range n {
		l.apply(l.tx(alice, &target, 500_000, nil), l.tx(bob, &emitter, 100_000, common.Hash{byte(i)}.Bytes()), l.tx(alice, &emitter, 50_000, nil))
	}
	require.NoError(tb, l.Drain(context.Background()))
	return target
}

// TestTracesOfOldBlocks traces every transaction of a chain on disk and compares the traces with
// the receipts. The first states have left the memory, and new blocks are added meanwhile.
func TestTracesOfOldBlocks(t *testing.T) {
	testenv.NotShort(t)
	l := newLongChain(t, Options{CallTimeout: testenv.Timeout, TraceTimeout: testenv.Timeout})
	target := l.grow(t, 160)
	head := l.CurrentHeader().Number.Uint64()
	ctx, cancel := context.WithCancel(context.Background())
	grown := make(chan struct{})
	go func() {
		defer close(grown)
		for ctx.Err() == nil && l.CurrentHeader().Number.Uint64() < head+100 {
			l.apply(l.tx(bob, &emitter, 100_000, common.Hash{1}.Bytes()))
		}
	}()
	defer func() { cancel(); <-grown }()
	for number := uint64(1); number <= head; number += 3 {
		var traces []struct {
			TxHash common.Hash
			Result struct {
				GasUsed hexutil.Uint64
				Error   string
			}
		}
		require.NoError(t, json.Unmarshal(call(t, l.client, "debug_traceBlockByNumber", hexutil.Uint64(number), map[string]any{"tracer": "callTracer"}), &traces))
		receipts := must(l.ReceiptsByHash(t.Context(), l.HeaderByNumber(number).Hash()))
		require.Len(t, traces, len(receipts))
		for i, r := range receipts {
			require.Equal(t, r.TxHash, traces[i].TxHash)
			require.EqualValues(t, r.GasUsed, traces[i].Result.GasUsed)
			require.Equal(t, r.Status == types.ReceiptStatusSuccessful, traces[i].Result.Error == "")
		}
	}
	// The traces of an account equal those selected from all traces.
	all := tracesOf(t, l.client, "trace_filter", map[string]any{"fromBlock": "0x1", "toBlock": hexutil.Uint64(30)})
	for _, a := range []common.Address{target, emitter, pauper.address, alice.address} {
		var want []*flatTrace
		for _, trace := range all {
			if trace.matches(nil, []common.Address{a}, "") {
				want = append(want, trace)
			}
		}
		got := tracesOf(t, l.client, "trace_filter", map[string]any{"fromBlock": "0x1", "toBlock": hexutil.Uint64(30), "toAddress": []any{a}})
		require.ElementsMatch(t, want, got)
	}
	child := crypto.CreateAddress(target, 2)
	var creator contractCreator
	require.NoError(t, json.Unmarshal(call(t, l.client, "ots_getContractCreator", child), &creator))
	require.Equal(t, contractCreator{must(l.BlockByNumber(t.Context(), 2)).Transactions()[0].Hash(), target}, creator)

	const notEnumerable = "the keys of this state cannot be listed: the node has them only for the newest 128 blocks"
	_, message, _ := callError(t, l.client, "debug_storageRangeAt", "0x5", 0, target, "0x", 10)
	require.Equal(t, notEnumerable, message)
	_, message, _ = callError(t, l.client, "debug_accountRange", "0x5", "0x", 10, true, true, true)
	require.Equal(t, notEnumerable, message)
	_, message, _ = callError(t, l.client, "debug_intermediateRoots", l.HeaderByNumber(5).Hash())
	require.Contains(t, message, "historical state is not available")

	cancel()
	<-grown
	require.NoError(t, l.Drain(t.Context()))
	newest := must(l.BlockByNumber(t.Context(), l.CurrentHeader().Number.Uint64()))
	var roots []common.Hash
	require.NoError(t, json.Unmarshal(call(t, l.client, "debug_intermediateRoots", newest.Hash()), &roots))
	require.Len(t, roots, len(newest.Transactions()))
	var page storagePage
	require.NoError(t, json.Unmarshal(call(t, l.client, "debug_storageRangeAt", "latest", 0, target, "0x", 10), &page))
	require.Len(t, page.Storage, 2)
	require.Nil(t, page.NextKey)
}

// BenchmarkExplorer measures the requests of explorers on a chain on disk.
func BenchmarkExplorer(b *testing.B) {
	l := newLongChain(b, Options{})
	target := l.grow(b, 2000)
	head := l.CurrentHeader().Number.Uint64()
	for name, request := range map[string][]any{
		"traceBlock/head":     {"debug_traceBlockByNumber", hexutil.Uint64(head), map[string]any{"tracer": "callTracer"}},
		"traceBlock/old":      {"debug_traceBlockByNumber", "0x100", map[string]any{"tracer": "callTracer"}},
		"structLogs/old":      {"debug_traceBlockByNumber", "0x100"},
		"trace_block/old":     {"trace_block", "0x100"},
		"trace_filter/rare":   {"trace_filter", map[string]any{"fromAddress": []any{alice.address}, "toAddress": []any{crypto.CreateAddress(alice.address, 0)}, "toBlock": "0x1"}},
		"search/busy, newest": {"ots_searchTransactionsBefore", target, 0, 25},
		"search/busy, middle": {"ots_searchTransactionsBefore", target, 1000, 25},
		"search/oldest":       {"ots_searchTransactionsAfter", target, 0, 25},
		"byNonce":             {"ots_getTransactionBySenderAndNonce", bob.address, 777},
		"creator":             {"ots_getContractCreator", crypto.CreateAddress(target, 1000)},
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				var result json.RawMessage
				if err := l.client.Call(&result, request[0].(string), request[1:]...); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
