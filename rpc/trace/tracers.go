package trace

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/eth/tracers"
	_ "github.com/ethereum/go-ethereum/eth/tracers/js" // registers its tracers in tracers.DefaultDirectory, as native does
	"github.com/ethereum/go-ethereum/eth/tracers/logger"
	"github.com/ethereum/go-ethereum/eth/tracers/native"

	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/query"
	"ledgerd/vm"
)

// muxTracer runs other tracers, by name.
const muxTracer = "muxTracer"

// nativeTracers are listed in the error for an unknown tracer. A test compares them with the
// directory.
var nativeTracers = []string{"4byteTracer", "callTracer", "erc7562Tracer", "flatCallTracer", "keccak256PreimageTracer", muxTracer, "noopTracer", "prestateTracer"}

// The text is go-ethereum's.
var errTraceNotFound = errors.New("transaction not found")

// maxTracerConfig bounds a tracer's configuration in bytes, because it is decoded for each
// transaction.
const maxTracerConfig = 64 << 10

// frameless are the tracers that store no call frames.
var frameless = []string{"4byteTracer", "keccak256PreimageTracer", "noopTracer", "prestateTracer"}

// A tracer traces one transaction within a memory limit.
type tracer struct {
	*tracers.Tracer
	max    int
	copies int // stored copies of each call frame: one per tracer of a muxTracer
}

// newTracer returns the requested tracer, by default struct logs. If the tracer exceeds the memory
// limit, it calls tooLarge, possibly several times; the caller must then end the transaction.
func (rn *runner) newTracer(ctx context.Context, config *tracers.TraceConfig, at *tracers.Context, tooLarge func(error)) (t *tracer, err error) {
	t = &tracer{max: rn.chain.Limits.MaxTraceBytes, copies: 1}
	if config == nil || config.Tracer == nil || *config.Tracer == "" {
		var lc logger.Config
		if config != nil && config.Config != nil {
			lc = *config.Config
		}
		if lc.Limit <= 0 || lc.Limit > t.max {
			lc.Limit = t.max // it stops recording there, and result reports the error
		}
		structs := logger.NewStructLogger(&lc)
		t.Tracer = &tracers.Tracer{Hooks: structs.Hooks(), GetResult: structs.GetResult, Stop: structs.Stop}
		t.chargeSteps(ctx, lc, tooLarge)
		return t, nil
	}
	if t.copies, err = rn.checkTracer(config); err != nil {
		return nil, err
	}
	made, err := rn.makeTracer(*config.Tracer, at, config.TracerConfig)
	if err != nil {
		return nil, ethjson.InvalidParams("tracer %s: %v", *config.Tracer, err)
	}
	t.Tracer = made
	t.Hooks = t.metered(ctx, tooLarge)
	return t, nil
}

// makeTracer returns a tracer of go-ethereum that can be stopped. keccak256PreimageTracer has no
// Stop, and go-ethereum's constructor of the muxTracer does not expect that.
func (rn *runner) makeTracer(name string, at *tracers.Context, config json.RawMessage) (*tracers.Tracer, error) {
	if name != muxTracer {
		t, err := tracers.DefaultDirectory.New(name, at, config, rn.chain.ChainConfig())
		if err == nil && t.Stop == nil {
			t.Stop = func(error) {}
		}
		return t, err
	}
	var configs map[string]json.RawMessage
	if err := json.Unmarshal(config, &configs); err != nil {
		return nil, err
	}
	names, inner := make([]string, 0, len(configs)), make([]*tracers.Tracer, 0, len(configs))
	for name, config := range configs {
		t, err := rn.makeTracer(name, at, config)
		if err != nil {
			return nil, err
		}
		names, inner = append(names, name), append(inner, t)
	}
	return native.NewMuxTracer(names, inner)
}

// checkTracer refuses JavaScript tracers if the node runs none, also within a muxTracer. It refuses
// nested muxTracers, because each level would decode the inner configurations and store the results
// again. copies is the number of tracers that store call frames, at least 1.
func (rn *runner) checkTracer(config *tracers.TraceConfig) (copies int, err error) {
	if config == nil || config.Tracer == nil || *config.Tracer == "" {
		return 1, nil
	}
	if len(config.TracerConfig) > maxTracerConfig {
		return 0, ethjson.InvalidParams("tracerConfig has %d bytes, at most %d are read", len(config.TracerConfig), maxTracerConfig)
	}
	if err := rn.checkTracerName(*config.Tracer); err != nil || *config.Tracer != muxTracer {
		return 1, err
	}
	var inner map[string]json.RawMessage
	if err := json.Unmarshal(config.TracerConfig, &inner); err != nil {
		return 0, ethjson.InvalidParams("tracer %s: tracerConfig must map names of tracers to their configurations", muxTracer)
	}
	for name := range inner {
		if name == muxTracer {
			return 0, ethjson.InvalidParams("tracer %s: cannot be nested", muxTracer)
		}
		if err := rn.checkTracerName(name); err != nil {
			return 0, err
		}
		if !slices.Contains(frameless, name) {
			copies++
		}
	}
	return max(copies, 1), nil
}

func (rn *runner) checkTracerName(name string) error {
	if rn.chain.Limits.JSTracers || !tracers.DefaultDirectory.IsJS(name) {
		return nil
	}
	if len(name) > 64 {
		name = name[:64] + "…"
	}
	return ethjson.InvalidParams("no native tracer %q; JavaScript tracers are off (rpc.js_tracers), the native ones are %s", name, strings.Join(nativeTracers, ", "))
}

// frameOverhead is the approximate size of a call frame without input and output, which are stored
// in hexadecimal. Gas does not bound the size of a trace, because many calls can use the same
// memory as input, for a hundred gas each.
const frameOverhead = 500

// metered returns t's hooks with a count of the memory that calls add to the trace. Gas bounds the
// memory that other opcodes add.
func (t *tracer) metered(ctx context.Context, tooLarge func(error)) *tracing.Hooks {
	left := t.max
	spend := func(bytes int) {
		size := t.copies * (2*bytes + frameOverhead)
		var err error
		if left -= size; left < 0 {
			err = t.tooLarge()
		} else {
			err = jsonrpc.Reserve(ctx, size)
		}
		if err != nil {
			t.Stop(err)
			tooLarge(err)
		}
	}
	hooks := *t.Hooks
	if enter := hooks.OnEnter; enter != nil {
		hooks.OnEnter = func(depth int, op byte, from, to common.Address, input []byte, gas uint64, value *big.Int) {
			spend(len(input))
			enter(depth, op, from, to, input, gas, value)
		}
	}
	if enter := hooks.OnEnterV2; enter != nil {
		hooks.OnEnterV2 = func(depth int, op byte, from, to common.Address, input []byte, gas tracing.Gas, value *big.Int) {
			spend(len(input))
			enter(depth, op, from, to, input, gas, value)
		}
	}
	if exit := hooks.OnExit; exit != nil {
		hooks.OnExit = func(depth int, output []byte, gasUsed uint64, err error, reverted bool) {
			spend(len(output))
			exit(depth, output, gasUsed, err, reverted)
		}
	}
	if exit := hooks.OnExitV2; exit != nil {
		hooks.OnExitV2 = func(depth int, output []byte, gasLeft tracing.Gas, err error, reverted bool) {
			spend(len(output))
			exit(depth, output, gasLeft, err, reverted)
		}
	}
	return &hooks
}

// chargeSteps reserves the approximate size of each struct log before it is recorded.
func (t *tracer) chargeSteps(ctx context.Context, config logger.Config, refused func(error)) {
	const stepBytes, wordBytes = 120, 70 // in JSON
	record, left := t.OnOpcode, config.Limit
	t.OnOpcode = func(pc uint64, op byte, gas, cost uint64, scope tracing.OpContext, data []byte, depth int, err error) {
		size := stepBytes
		if !config.DisableStack {
			size += wordBytes / 2 * len(scope.StackData())
		}
		if config.EnableMemory {
			size += wordBytes * len(scope.MemoryData()) / 32
		}
		if left -= size; left > 0 {
			if err := jsonrpc.Reserve(ctx, size); err != nil {
				t.Stop(err)
				refused(err)
			}
		}
		record(pc, op, gas, cost, scope, data, depth, err)
	}
}

func (t *tracer) tooLarge() error {
	return ethjson.LimitExceeded("trace is larger than %d bytes; trace a single transaction, use a tracer, or record less (disableStack, disableStorage, limit)", t.max)
}

// result returns the trace of a finished transaction.
func (t *tracer) result() (json.RawMessage, error) {
	result, err := t.GetResult()
	if err == nil && len(result) > t.max {
		err = t.tooLarge()
	}
	return result, err
}

// A replay executes the transactions of a block again, one after the other.
type replay struct {
	*vm.Rerun
	runner   *runner
	block    *types.Block
	hash     common.Hash    // zero for a block outside the chain
	receipts types.Receipts // nil for a block outside the chain
	size     int            // of the traces so far
}

// replay runs f at the start of block, as an expensive request. All executions of a request
// together are limited to the node's TraceTimeout. f may run twice, as with Ledger.WithState.
func (rn *runner) replay(ctx context.Context, block *types.Block, f func(context.Context, *replay) error) error {
	parent := rn.chain.HeaderByHash(block.ParentHash())
	switch {
	case block.NumberU64() == 0:
		return errors.New("genesis is not traceable")
	case parent == nil:
		return fmt.Errorf("parent %v of block %d not found", block.ParentHash(), block.NumberU64())
	}
	ctx, release, err := rn.chain.AcquireLong(ctx)
	if err != nil {
		return err
	}
	defer release()
	hash := block.Hash()
	receipts, err := rn.chain.ReceiptsByHash(ctx, hash)
	if err != nil {
		return err
	}
	if rn.chain.HeaderByHash(hash) == nil {
		hash = common.Hash{}
	}
	err = rn.chain.WithState(ctx, parent, func(st *state.StateDB) error {
		run, err := rn.chain.Executor().Rerun(ctx, st, block)
		if err != nil {
			return err
		}
		return f(ctx, &replay{Rerun: run, runner: rn, block: block, hash: hash, receipts: receipts})
	})
	return query.TimedOut(ctx, err)
}

// next executes a transaction and compares the result with the receipt, because a trace of a
// different execution would be misleading.
func (r *replay) next(ctx context.Context, hooks *tracing.Hooks) (*types.Receipt, error) {
	i := r.Index()
	got, err := r.Next(ctx, hooks)
	if err != nil || i >= len(r.receipts) {
		return got, err
	}
	if want := r.receipts[i]; got.GasUsed != want.GasUsed || (len(want.PostState) == 0 && got.Status != want.Status) {
		return nil, fmt.Errorf("transaction %s executes to status %d with %d gas, its receipt has status %d with %d gas",
			want.TxHash, got.Status, got.GasUsed, want.Status, want.GasUsed)
	}
	return got, nil
}

// skipTo executes the transactions before index i without tracing.
func (r *replay) skipTo(ctx context.Context, i int) error {
	for r.Index() < i {
		if _, err := r.next(ctx, nil); err != nil {
			return err
		}
	}
	return nil
}

// traceRange returns the traces of the transactions from index first up to, not including, end. No
// transaction has run yet.
func (r *replay) traceRange(ctx context.Context, first, end int, config *tracers.TraceConfig) (traces []json.RawMessage, err error) {
	if hasScript(config) && first < end {
		return r.traceApart(ctx, first, end, config)
	}
	for err = r.skipTo(ctx, first); err == nil && r.Index() < end; {
		var trace json.RawMessage
		trace, err = r.trace(ctx, config)
		traces = append(traces, trace)
	}
	return traces, err
}

// trace executes the next transaction under the tracer of config and returns the trace.
func (r *replay) trace(ctx context.Context, config *tracers.TraceConfig) (json.RawMessage, error) {
	timeout, err := r.runner.traceTimeout(config)
	if err != nil {
		return nil, err
	}
	at := &tracers.Context{BlockHash: r.hash, BlockNumber: r.block.Number(), TxIndex: r.Index(), TxHash: r.block.Transactions()[r.Index()].Hash()}
	t, err := r.watch(ctx, timeout, func(tooLarge func(error)) (*tracer, error) { return r.runner.newTracer(ctx, config, at, tooLarge) })
	if err != nil {
		return nil, err
	}
	result, err := t.result()
	if err != nil {
		return nil, err
	}
	if r.size += len(result); r.size > t.max {
		return nil, t.tooLarge()
	}
	return result, nil
}

// watch executes the next transaction under the tracer that begin returns, for at most timeout.
func (r *replay) watch(ctx context.Context, timeout time.Duration, begin func(tooLarge func(error)) (*tracer, error)) (*tracer, error) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, query.ErrTimeout)
	defer cancel()
	t, err := begin(stop)
	if err != nil {
		return nil, err
	}
	_, err = r.next(ctx, t.Hooks)
	return t, err
}

// traceTimeout returns the time limit for a transaction: the client's, but at most the node's limit
// for a whole request.
func (rn *runner) traceTimeout(config *tracers.TraceConfig) (time.Duration, error) {
	if config == nil || config.Timeout == nil {
		return min(rn.chain.Limits.CallTimeout, rn.chain.Limits.TraceTimeout), nil
	}
	timeout, err := time.ParseDuration(*config.Timeout)
	if err != nil || timeout <= 0 {
		return 0, ethjson.InvalidParams("timeout %q: must be a duration above 0, such as \"5s\"", *config.Timeout)
	}
	return min(timeout, rn.chain.Limits.TraceTimeout), nil
}
