package rpc

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"ledgerd/ledger/txpool"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/test/testenv"
)

// laggingPool is the pool of a node whose peers are ahead. Sync brings what they have.
type laggingPool struct {
	*txpool.Pool
	bring  func(txpool.Query)
	reach  func(block uint64)
	behind error
}

func (p *laggingPool) Networked() bool                        { return true }
func (p *laggingPool) Sync(_ context.Context, q txpool.Query) { p.bring(q) }

func (p *laggingPool) Current(ctx context.Context, q txpool.Query) error {
	p.Sync(ctx, q)
	return p.behind
}

func (p *laggingPool) Reach(_ context.Context, block uint64) error {
	p.reach(block)
	return nil
}

// askService returns the result of a call, or its error as text.
func askService(t *testing.T, s *Service, method string, args ...any) string {
	var result json.RawMessage
	if err := s.rpc.Client().Call(t.Context(), &result, method, args...); err != nil {
		return "error: " + err.Error()
	}
	return string(result)
}

// A node that is one block behind gives the answers of the node that has the block.
func TestCallsCatchUpWithOtherNodes(t *testing.T) {
	ahead, behind := newChain(t, true), newChain(t, true)
	pool := &laggingPool{Pool: behind.Pool(), reach: func(uint64) {}}
	wanted := newService(t, ahead, ahead.Pool(), nil, Options{}, jsonrpc.Options{})
	lagging := newService(t, behind, pool, nil, Options{}, jsonrpc.Options{})
	strict := newService(t, behind, pool, nil, Options{Latest: latestOfNetwork}, jsonrpc.Options{})
	type object = map[string]any
	const number, hash, txHash, filter, filterByHash = "number", "hash", "tx", "filter", "filterByHash"
	for nonce, c := range [][]any{
		{"eth_getBlockByNumber", number, true}, {"eth_getBlockByHash", hash, false}, {"eth_getBlockReceipts", hash},
		{"eth_getBlockTransactionCountByHash", hash}, {"eth_getBalance", alice.address, number}, {"eth_getStorageAt", emitter, "0x0", hash},
		{"eth_call", object{"to": bob.address}, number}, {"eth_feeHistory", 1, number}, {"eth_getLogs", filter}, {"eth_getLogs", filterByHash},
		{"eth_getTransactionByHash", txHash}, {"eth_getRawTransactionByHash", txHash}, {"eth_getTransactionReceipt", txHash},
		{"eth_getTransactionCount", alice.address}, {"eth_getTransactionCount", alice.address, "latest"},
		{"eth_getTransactionCount", alice.address, "pending"}, {"eth_getTransactionCount", alice.address, number},
		{"ledger_transactionStatus", txHash}, {"debug_traceTransaction", txHash}, {"debug_getRawBlock", number},
		{"trace_block", number}, {"trace_filter", filter}, {"trace_transaction", txHash}, {"ots_getBlockDetails", number},
		{"eth_blockNumber"}, {"eth_getBalance", alice.address, "latest"},
	} {
		tx := alice.emit(uint64(nonce), common.Hash{byte(nonce)})
		b := ahead.mine(tx)
		arrive := sync.OnceFunc(func() { behind.mine(tx) })
		pool.bring = func(txpool.Query) { arrive() }
		method, args, at := c[0].(string), c[1:], hexutil.Uint64(b.NumberU64())
		for i, arg := range args {
			name, _ := arg.(string)
			if value, ok := (object{number: at, hash: b.Hash(), txHash: tx.Hash(), filter: object{"fromBlock": at, "toBlock": at}, filterByHash: object{"blockHash": b.Hash()}})[name]; ok {
				args[i] = value
			}
		}
		want, asked := askService(t, wanted, method, args...), lagging
		require.NotContains(t, want, "error: ", method)
		if method == "eth_blockNumber" || method == "eth_getBalance" && args[1] == "latest" {
			require.NotEqual(t, want, askService(t, lagging, method, args...), "latest is the node's own head")
			asked = strict
		}
		require.Equal(t, want, askService(t, asked, method, args...), "%s %v", method, args)
	}

	var queries []txpool.Query
	var awaited []uint64
	pool.bring, pool.reach = func(q txpool.Query) { queries = append(queries, q) }, func(block uint64) { awaited = append(awaited, block) }
	head, unknown := behind.CurrentHeader().Number.Uint64(), common.Hash{1}
	askService(t, lagging, "eth_getBlockByNumber", hexutil.Uint64(head), false)
	askService(t, lagging, "eth_getTransactionReceipt", alice.emit(0, common.Hash{}).Hash())
	require.Empty(t, queries, "the node has these")
	askService(t, lagging, "eth_getBlockByNumber", hexutil.Uint64(head+nearBlocks), false)
	askService(t, lagging, "eth_getBlockByNumber", hexutil.Uint64(head+nearBlocks+1), false)
	require.Equal(t, []uint64{head + nearBlocks}, awaited)
	askService(t, lagging, "eth_getTransactionByHash", unknown)
	askService(t, lagging, "txpool_content")
	pool.behind = errors.New("behind")
	require.Contains(t, askService(t, lagging, "eth_getTransactionCount", bob.address, "pending"), "behind")
	require.Equal(t, []txpool.Query{{}, {}, {Hashes: []common.Hash{unknown}}, {All: true}, {Senders: []common.Address{bob.address}}}, queries)
}

// A node that executes its blocks again, as after a repair, denies no transaction that it has acknowledged.
func TestStartingNodeDeniesNoHash(t *testing.T) {
	chain, caughtUp := newChain(t, true), make(chan struct{})
	s := newService(t, chain, chain.Pool(), nil, Options{CaughtUp: caughtUp}, jsonrpc.Options{})
	receipt := func(hash common.Hash) string { return askService(t, s, "eth_getTransactionReceipt", hash) }
	first, second := alice.transfer(0), alice.transfer(1)
	chain.mine(first)
	require.Contains(t, receipt(first.Hash()), first.Hash().Hex())
	require.NotContains(t, askService(t, s, "eth_getBalance", alice.address, "latest"), "error")
	require.NoError(t, chain.Pool().Submit(t.Context(), second, time.Now()), "as from the pool's journal")
	var asking sync.WaitGroup
	for _, c := range [][]any{
		{"eth_getTransactionReceipt", second.Hash()}, {"eth_getTransactionByHash", second.Hash()}, {"eth_getBlockReceipts", common.Hash{1}},
		{"eth_getBlockByNumber", "0x2", false}, {"eth_getLogs", map[string]any{"fromBlock": "0x2"}}, {"eth_getTransactionCount", alice.address, "pending"},
		{"eth_sendRawTransaction", rawOf(bob.transfer(0))}, {"eth_newBlockFilter"},
	} {
		asking.Go(func() {
			assert.Contains(t, askService(t, s, c[0].(string), c[1:]...), "this node is catching up after its start", c[0])
		})
	}
	asking.Wait()

	answer := make(chan string)
	go func() { answer <- receipt(second.Hash()) }()
	chain.mine(second)
	close(caughtUp)
	require.Contains(t, <-answer, second.Hash().Hex())
	require.Equal(t, "null", receipt(common.Hash{1}))
}

func TestOrderedAcknowledgement(t *testing.T) {
	n := startNode(t, Options{Acknowledge: acknowledgeOrdered, SyncTimeout: 20 * time.Millisecond})
	c, gapped := n.dial(t, "http"), alice.transfer(1)
	code, message, data := callError(t, c, "eth_sendRawTransaction", rawOf(gapped))
	require.Equal(t, []any{4, gapped.Hash().Hex()}, []any{code, data})
	require.Contains(t, message, "wasn't processed in 20ms: it waits for nonce 0")

	// A batch waits after its last call. A known transaction waits too.
	n = startNode(t, Options{Acknowledge: acknowledgeOrdered, SyncTimeout: testenv.Timeout})
	c, answered := n.dial(t, "http"), make(chan error, 1)
	var calls []gethrpc.BatchElem
	for _, tx := range []*types.Transaction{gapped, gapped, bob.transfer(0), alice.transfer(0)} {
		calls = append(calls, gethrpc.BatchElem{Method: "eth_sendRawTransaction", Args: []any{rawOf(tx)}, Result: new(common.Hash)})
	}
	go func() { answered <- c.BatchCall(calls) }()
	testenv.Eventually(t, "the pool has all", func() bool { return n.Pool().Nonce(alice.address) == 2 })
	require.Empty(t, answered)
	n.mine(alice.transfer(0), gapped, bob.emit(0, common.Hash{}))
	require.NoError(t, testenv.Receive(t, answered))
	require.NoError(t, errors.Join(calls[0].Error, calls[1].Error, calls[3].Error))
	require.Equal(t, new(gapped.Hash()), calls[1].Result)
	require.EqualError(t, calls[2].Error, "the transaction was dropped: nonce too low: next nonce 1, tx nonce 0")
}

func TestOnlyTrustedClientsDrop(t *testing.T) {
	n := startNode(t, Options{})
	tx := alice.transfer(1)
	require.NoError(t, n.Pool().Add(tx))
	err := n.server.rpc.Client().Call(contextOf("192.0.2.1:1"), nil, "admin_dropTransaction", tx.Hash())
	require.ErrorContains(t, err, "ledger:admin")
	for _, want := range []string{"true", "false"} {
		require.Equal(t, want, askService(t, n.server, "admin_dropTransaction", tx.Hash()))
	}
}
