package trace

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

	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/query"
	"ledgerd/vm"
)

// debugTraceAPI has the debug_ methods that trace. Arguments and results are go-ethereum's.
type debugTraceAPI struct {
	*runner
	chains *jsonrpc.Quota // subscriptions "traceChain"
}

// transactionTrace is the trace of one transaction of a block.
type transactionTrace struct {
	TxHash common.Hash     `json:"txHash"`
	Result json.RawMessage `json:"result"`
}

// TraceTransaction traces an included transaction.
func (api *debugTraceAPI) TraceTransaction(ctx context.Context, hash common.Hash, config *tracers.TraceConfig) (result json.RawMessage, err error) {
	b, index, err := api.chain.BlockWith(ctx, hash)
	if b == nil {
		return nil, cmp.Or[error](err, errTraceNotFound)
	}
	return api.traceAt(ctx, b, index, config)
}

// traceAt traces one transaction of a block.
func (rn *runner) traceAt(ctx context.Context, block *types.Block, index int, config *tracers.TraceConfig) (result json.RawMessage, err error) {
	if _, err := rn.checkTracer(config); err != nil {
		return nil, err
	}
	err = rn.replay(ctx, block, func(ctx context.Context, r *replay) error {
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
	block, err := api.chain.BlockAt(ctx, number)
	if block == nil {
		return nil, cmp.Or(err, fmt.Errorf("block #%d not found", number))
	}
	return api.traceBlock(ctx, block, config)
}

// TraceBlockByHash traces all transactions of a block.
func (api *debugTraceAPI) TraceBlockByHash(ctx context.Context, hash common.Hash, config *tracers.TraceConfig) ([]transactionTrace, error) {
	block, err := api.chain.BlockByHash(ctx, hash)
	if block == nil {
		return nil, cmp.Or(err, fmt.Errorf("block %v not found", hash))
	}
	return api.traceBlock(ctx, block, config)
}

// TraceBlock traces all transactions of a block that is given as RLP. The block need not be part of
// the chain, but its parent must be.
func (api *debugTraceAPI) TraceBlock(ctx context.Context, blob hexutil.Bytes, config *tracers.TraceConfig) ([]transactionTrace, error) {
	block := new(types.Block)
	if err := rlp.DecodeBytes(blob, block); err != nil {
		return nil, ethjson.InvalidParams("could not decode block: %v", err)
	}
	return api.traceBlock(ctx, block, config)
}

func (rn *runner) traceBlock(ctx context.Context, block *types.Block, config *tracers.TraceConfig) (results []transactionTrace, err error) {
	if _, err := rn.checkTracer(config); err != nil {
		return nil, err
	}
	if err := rn.chain.CheckBody(block.NumberU64()); err != nil {
		return nil, err
	}
	err = rn.replay(ctx, block, func(ctx context.Context, r *replay) error {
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
func (api *debugTraceAPI) TraceCall(ctx context.Context, args ethjson.CallArgs, ref *gethrpc.BlockNumberOrHash, config *traceCallConfig) (result json.RawMessage, err error) {
	config = cmp.Or(config, new(traceCallConfig))
	if err := args.Check((*hexutil.Big)(api.chain.ChainConfig().ChainID)); err != nil {
		return nil, err
	}
	if _, err := api.checkTracer(&config.TraceConfig); err != nil {
		return nil, err
	}
	header, err := api.chain.HeaderOf(ref)
	if err != nil {
		return nil, err
	}
	in := header
	if config.TxIndex == nil {
		in = api.chain.AsNamed(ref, header)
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
	block, err := api.chain.Body(ctx, header)
	if err != nil {
		return nil, err
	}
	if uint64(*config.TxIndex) >= uint64(len(block.Transactions())) {
		return nil, ethjson.InvalidParams("transaction index %d out of range for block %v", *config.TxIndex, block.Hash())
	}
	return result, api.replay(ctx, block, func(ctx context.Context, r *replay) error {
		if err := r.skipTo(ctx, int(*config.TxIndex)); err != nil {
			return err
		}
		return run(ctx, r.State())
	})
}

// onState runs f on the state after a block, as a heavy request that traces.
func (rn *runner) onState(ctx context.Context, header *types.Header, f func(context.Context, *state.StateDB) error) error {
	ctx, release, err := rn.chain.AcquireLong(ctx)
	if err != nil {
		return err
	}
	defer release()
	return query.TimedOut(ctx, rn.chain.WithState(ctx, header, func(st *state.StateDB) error { return f(ctx, st) }))
}

func (rn *runner) traceCallOn(ctx context.Context, st *state.StateDB, header *types.Header, args *ethjson.CallArgs, config *traceCallConfig) (json.RawMessage, error) {
	timeout, err := rn.traceTimeout(&config.TraceConfig)
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	t, err := rn.newTracer(ctx, &config.TraceConfig, new(tracers.Context), stop)
	if err != nil {
		return nil, err
	}
	opts := rn.chain.CallOptions(config.StateOverrides, config.BlockOverrides)
	opts.Tracer, opts.Timeout = t.Hooks, timeout
	_, err = rn.chain.Executor().Call(ctx, st, nextIfAsked(header, config.BlockOverrides), args.Message(), opts)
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
// the next block's number, the header is a child of h, so that BLOCKHASH knows h.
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
	from, to := api.chain.Number(start), api.chain.Number(end)
	for _, number := range []uint64{from, to} {
		if api.chain.HeaderByNumber(number) == nil {
			return nil, fmt.Errorf("block #%d not found", number)
		}
	}
	if from >= to {
		return nil, ethjson.InvalidParams("end block (#%d) needs to come after start block (#%d)", to, from)
	}
	client := jsonrpc.CallerOf(ctx).QuotaKey()
	if api.chains.Acquire(client, 1) != nil {
		return nil, ethjson.LimitExceeded("too many \"traceChain\" subscriptions, at most %d in total and %d of one client", maxChainTraces, maxChainTraces/2)
	}
	return func(ctx context.Context, notify func(json.RawMessage) error) {
		defer api.chains.Release(client, 1)
		for number := from + 1; number <= to && ctx.Err() == nil; number++ {
			result := api.traceForChain(ctx, number, config)
			if notify(ethjson.Encode(result)) != nil || result.Error != "" {
				return
			}
		}
	}, nil
}

// maxChainTraces bounds the subscriptions "traceChain", because each holds the traces of a block
// until the client has received them. A remote client may have half of them.
const maxChainTraces = 16

// traceForChain traces a block. It recovers panics itself, because it runs outside a request
// (invariant 6 of package rpc).
func (rn *runner) traceForChain(ctx context.Context, number uint64, config *tracers.TraceConfig) (result blockTraces) {
	result = blockTraces{Block: hexutil.Uint64(number)}
	failed := func(format string, args ...any) {
		result.Traces, result.Error = []transactionTrace{}, fmt.Sprintf(format, args...)
	}
	defer func() {
		if p := recover(); p != nil {
			rn.chain.Logger.Error("tracing a chain crashed", "block", number, "panic", p, "stack", string(debug.Stack()))
			failed("method handler crashed") // go-ethereum's text
		}
	}()
	block, err := rn.chain.BlockByNumber(ctx, number)
	if block == nil { // unreadable, or removed meanwhile
		failed("%v", cmp.Or(err, fmt.Errorf("block #%d not found", number)))
		return result
	}
	result.Hash = block.Hash()
	traces, err := rn.traceBlock(ctx, block, config)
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
	block, err := api.chain.BlockByHash(ctx, hash)
	if block == nil {
		return nil, cmp.Or(err, fmt.Errorf("block %v not found", hash))
	}
	rules := api.chain.ChainConfig().Rules(block.Number(), block.Difficulty().Sign() == 0, block.Time())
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
