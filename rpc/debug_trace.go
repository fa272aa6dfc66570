package rpc

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"runtime/debug"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/eth/tracers"
	"github.com/ethereum/go-ethereum/rlp"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/rpc/jsonrpc"
	"ledgerd/vm"
)

// debugTraceAPI has the debug_ methods that trace. Arguments and results are go-ethereum's.
type debugTraceAPI struct{ *node }

// transactionTrace is the trace of one transaction of a block.
type transactionTrace struct {
	TxHash common.Hash     `json:"txHash"`
	Result json.RawMessage `json:"result"`
}

// TraceTransaction traces an included transaction.
func (api *debugTraceAPI) TraceTransaction(ctx context.Context, hash common.Hash, config *tracers.TraceConfig) (result json.RawMessage, err error) {
	_, blockHash, _, index, ok := api.backend.Transaction(hash)
	if !ok {
		return nil, errTraceNotFound
	}
	return api.traceAt(ctx, api.backend.BlockByHash(blockHash), int(index), config)
}

// traceAt traces one transaction of a block.
func (n *node) traceAt(ctx context.Context, block *types.Block, index int, config *tracers.TraceConfig) (result json.RawMessage, err error) {
	if _, err := n.checkTracer(config); err != nil {
		return nil, err
	}
	err = n.replay(ctx, block, func(ctx context.Context, r *replay) error {
		traces, err := r.traceRange(ctx, index, index+1, config)
		if err == nil {
			result = traces[0]
		}
		return err
	})
	return result, err
}

// TraceBlockByNumber traces all transactions of a block.
func (api *debugTraceAPI) TraceBlockByNumber(ctx context.Context, number gethrpc.BlockNumber, config *tracers.TraceConfig) ([]transactionTrace, error) {
	block := api.blockByNumber(number)
	if block == nil {
		return nil, fmt.Errorf("block #%d not found", number)
	}
	return api.traceBlock(ctx, block, config)
}

// TraceBlockByHash traces all transactions of a block.
func (api *debugTraceAPI) TraceBlockByHash(ctx context.Context, hash common.Hash, config *tracers.TraceConfig) ([]transactionTrace, error) {
	block := api.backend.BlockByHash(hash)
	if block == nil {
		return nil, fmt.Errorf("block %v not found", hash)
	}
	return api.traceBlock(ctx, block, config)
}

// TraceBlock traces all transactions of a block that is given as RLP. The block need not be part of
// the chain, but its parent must be.
func (api *debugTraceAPI) TraceBlock(ctx context.Context, blob hexutil.Bytes, config *tracers.TraceConfig) ([]transactionTrace, error) {
	block := new(types.Block)
	if err := rlp.DecodeBytes(blob, block); err != nil {
		return nil, invalidParams("could not decode block: %v", err)
	}
	return api.traceBlock(ctx, block, config)
}

func (n *node) traceBlock(ctx context.Context, block *types.Block, config *tracers.TraceConfig) (results []transactionTrace, err error) {
	if _, err := n.checkTracer(config); err != nil {
		return nil, err
	}
	if err := n.checkBody(block.NumberU64()); err != nil {
		return nil, err
	}
	err = n.replay(ctx, block, func(ctx context.Context, r *replay) error {
		traces, err := r.traceRange(ctx, 0, len(block.Transactions()), config)
		results = make([]transactionTrace, len(traces))
		for i, trace := range traces {
			results[i] = transactionTrace{block.Transactions()[i].Hash(), trace}
		}
		return err
	})
	return results, err
}

// traceCallConfig is the third argument of debug_traceCall.
type traceCallConfig struct {
	tracers.TraceConfig
	StateOverrides *vm.StateOverride
	BlockOverrides *vm.BlockOverrides
	// Trace on the state before this transaction of the block; default: after all.
	TxIndex *hexutil.Uint
}

// TraceCall traces a message on the state after a block, or before one of its transactions. On
// "pending" the message runs in the context of the next block.
func (api *debugTraceAPI) TraceCall(ctx context.Context, args callArgs, ref *gethrpc.BlockNumberOrHash, config *traceCallConfig) (result json.RawMessage, err error) {
	config = cmp.Or(config, new(traceCallConfig))
	if err := args.check((*hexutil.Big)(api.backend.ChainConfig().ChainID)); err != nil {
		return nil, err
	}
	if _, err := api.checkTracer(&config.TraceConfig); err != nil {
		return nil, err
	}
	header, err := api.header(ref)
	if err != nil {
		return nil, err
	}
	in := header
	if config.TxIndex == nil {
		in = api.asNamed(ref, header)
	}
	run := func(ctx context.Context, st *state.StateDB) (err error) {
		if hasScript(&config.TraceConfig) {
			result, err = api.traceCallApart(ctx, st, in, &args, config)
		} else {
			result, err = api.traceCallOn(ctx, st, in, &args, config)
		}
		return err
	}
	if config.TxIndex == nil {
		return result, api.onState(ctx, header, run)
	}
	block := api.backend.BlockByHash(header.Hash())
	if uint64(*config.TxIndex) >= uint64(len(block.Transactions())) {
		return nil, invalidParams("transaction index %d out of range for block %v", *config.TxIndex, block.Hash())
	}
	return result, api.replay(ctx, block, func(ctx context.Context, r *replay) error {
		if err := r.skipTo(ctx, int(*config.TxIndex)); err != nil {
			return err
		}
		return run(ctx, r.State())
	})
}

// onState runs f on the state after a block, as a heavy request that traces.
func (n *node) onState(ctx context.Context, header *types.Header, f func(context.Context, *state.StateDB) error) error {
	ctx, release, err := n.acquireLong(ctx)
	if err != nil {
		return err
	}
	defer release()
	return timedOut(ctx, n.backend.WithState(ctx, header, func(st *state.StateDB) error { return f(ctx, st) }))
}

func (n *node) traceCallOn(ctx context.Context, st *state.StateDB, header *types.Header, args *callArgs, config *traceCallConfig) (json.RawMessage, error) {
	timeout, err := n.traceTimeout(&config.TraceConfig)
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	t, err := n.newTracer(ctx, &config.TraceConfig, new(tracers.Context), stop)
	if err != nil {
		return nil, err
	}
	opts := n.callOptions(config.StateOverrides, config.BlockOverrides)
	opts.Tracer, opts.Timeout = t.Hooks, timeout
	_, err = n.backend.Executor().Call(ctx, st, nextIfAsked(header, config.BlockOverrides), args.message(), opts)
	var refused *jsonrpc.Error
	if cause := context.Cause(ctx); errors.As(cause, &refused) {
		return nil, refused // the trace is too large
	}
	if err != nil {
		return nil, err
	}
	return t.result()
}

// nextIfAsked returns the header in which a message runs. If the message overrides the number with
// that of the next block, the header is a child of h, so that BLOCKHASH knows h.
func nextIfAsked(h *types.Header, overrides *vm.BlockOverrides) *types.Header {
	next := new(big.Int).Add(h.Number, common.Big1)
	if overrides == nil || overrides.Number == nil || overrides.Number.ToInt().Cmp(next) != 0 {
		return h
	}
	child := types.CopyHeader(h)
	child.ParentHash, child.Number = h.Hash(), next
	return child
}

// blockTraces is an announcement of debug_subscribe("traceChain", …): the traces of one block.
type blockTraces struct {
	Block  hexutil.Uint64     `json:"block"`
	Hash   common.Hash        `json:"hash"`
	Traces []transactionTrace `json:"traces"`
	Error  string             `json:"error,omitempty"` // why the subscription ends here
}

// TraceChain subscribes to the traces of the blocks after start up to end. There is one
// announcement for each block, in order and as fast as the client reads.
func (api *debugTraceAPI) TraceChain(ctx context.Context, start, end gethrpc.BlockNumber, config *tracers.TraceConfig) (jsonrpc.Subscription, error) {
	from, to := api.number(start), api.number(end)
	for _, number := range []uint64{from, to} {
		if api.backend.HeaderByNumber(number) == nil {
			return nil, fmt.Errorf("block #%d not found", number)
		}
	}
	if from >= to {
		return nil, invalidParams("end block (#%d) needs to come after start block (#%d)", to, from)
	}
	client := jsonrpc.CallerOf(ctx).QuotaKey()
	if api.chains.Acquire(client, 1) != nil {
		return nil, limitExceeded("too many \"traceChain\" subscriptions, at most %d in total and %d of one client", maxChainTraces, maxChainTraces/2)
	}
	return func(ctx context.Context, notify func(json.RawMessage) error) {
		defer api.chains.Release(client, 1)
		for number := from + 1; number <= to && ctx.Err() == nil; number++ {
			result := api.traceForChain(ctx, number, config)
			if notify(encode(result)) != nil || result.Error != "" {
				return
			}
		}
	}, nil
}

// maxChainTraces bounds the subscriptions "traceChain", because each holds the traces of a block
// until the client has received them. A remote client may have half of them.
const maxChainTraces = 16

// traceForChain traces a block. It recovers panics itself, because it runs outside a request
// (invariant 6).
func (n *node) traceForChain(ctx context.Context, number uint64, config *tracers.TraceConfig) (result blockTraces) {
	result = blockTraces{Block: hexutil.Uint64(number)}
	failed := func(format string, args ...any) {
		result.Traces, result.Error = []transactionTrace{}, fmt.Sprintf(format, args...)
	}
	defer func() {
		if p := recover(); p != nil {
			n.opts.Logger.Error("tracing a chain crashed", "block", number, "panic", p, "stack", string(debug.Stack()))
			failed("method handler crashed") // go-ethereum's text
		}
	}()
	block := n.backend.BlockByNumber(number)
	if block == nil { // removed meanwhile
		failed("block #%d not found", number)
		return result
	}
	result.Hash = block.Hash()
	traces, err := n.traceBlock(ctx, block, config)
	if err != nil {
		failed("%v", err)
		return result
	}
	result.Traces = traces
	return result
}

// IntermediateRoots returns the state root after each transaction of a block. It needs the trie of
// the state before the block, which the node keeps for the newest blocks. It ignores config.
func (api *debugTraceAPI) IntermediateRoots(ctx context.Context, hash common.Hash, config *tracers.TraceConfig) (roots []common.Hash, err error) {
	block := api.backend.BlockByHash(hash)
	if block == nil {
		return nil, fmt.Errorf("block %v not found", hash)
	}
	rules := api.backend.ChainConfig().Rules(block.Number(), block.Difficulty().Sign() == 0, block.Time())
	err = api.replay(ctx, block, func(ctx context.Context, r *replay) error {
		roots = make([]common.Hash, 0, len(block.Transactions()))
		for range block.Transactions() {
			if _, err := r.next(ctx, nil); err != nil {
				return err
			}
			roots = append(roots, r.State().IntermediateRoot(rules))
		}
		return nil
	})
	return roots, err
}
