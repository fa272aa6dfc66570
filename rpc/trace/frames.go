package trace

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"sync/atomic"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/eth/tracers"

	"ledgerd/rpc/query"
)

// A Frame is a call, a creation or a self-destruction.
type Frame struct {
	Op            gethvm.OpCode
	Depth         int
	From, To      common.Address
	Value         *big.Int // nil if the kind of call cannot send ether
	Input, Output []byte
	Reverted      bool // ended with REVERT; Output is the reason
	Undone        bool // this frame or an outer one failed
}

// Frames executes a transaction again and returns its call frames, the outermost first and
// without calls of precompiles; nil if the transaction is unknown. It is a long request.
func Frames(ctx context.Context, chain *query.Chain, hash common.Hash) (frames []Frame, err error) {
	b, index, err := chain.BlockWith(ctx, hash)
	if b == nil {
		return nil, err
	}
	rules := chain.ChainConfig().Rules(b.Number(), b.Difficulty().Sign() == 0, b.Time())
	err = (&runner{chain}).replay(ctx, b, func(ctx context.Context, r *replay) error {
		if err := r.skipTo(ctx, index); err != nil {
			return err
		}
		recorder := &frameRecorder{precompiles: gethvm.ActivePrecompiles(rules)}
		_, err := r.watch(ctx, chain.Limits.TraceTimeout, func(tooLarge func(error)) (*tracer, error) {
			t := &tracer{Tracer: recorder.tracer(), max: chain.Limits.MaxTraceBytes, copies: 1}
			t.Hooks = t.metered(ctx, tooLarge)
			return t, nil
		})
		frames = recorder.frames
		return err
	})
	return frames, err
}

// frameRecorder is a tracer that records the call frames of a transaction.
type frameRecorder struct {
	frames      []Frame
	open        []int // indices into frames; -1: an omitted precompile
	precompiles []common.Address
	stopped     atomic.Bool
}

func (f *frameRecorder) tracer() *tracers.Tracer {
	return &tracers.Tracer{
		Hooks:     &tracing.Hooks{OnEnter: f.enter, OnExit: f.exit},
		GetResult: func() (json.RawMessage, error) { return nil, nil },
		Stop:      func(error) { f.stopped.Store(true) },
	}
}

func (f *frameRecorder) enter(depth int, code byte, from, to common.Address, input []byte, _ uint64, value *big.Int) {
	if f.stopped.Load() {
		return
	}
	op := gethvm.OpCode(code)
	if depth > 0 && op != gethvm.SELFDESTRUCT && slices.Contains(f.precompiles, to) {
		f.open = append(f.open, -1)
		return
	}
	if op == gethvm.STATICCALL || op == gethvm.DELEGATECALL {
		value = nil
	}
	f.open = append(f.open, len(f.frames))
	f.frames = append(f.frames, Frame{Op: op, Depth: depth, From: from, To: to, Value: value, Input: slices.Clone(input)})
}

func (f *frameRecorder) exit(_ int, output []byte, _ uint64, err error, _ bool) {
	if f.stopped.Load() {
		return
	}
	i := f.open[len(f.open)-1]
	f.open = f.open[:len(f.open)-1]
	if i < 0 {
		return
	}
	f.frames[i].Output = slices.Clone(output)
	if err != nil {
		f.frames[i].Reverted = errors.Is(err, gethvm.ErrExecutionReverted)
		for j := range f.frames[i:] {
			f.frames[i+j].Undone = true
		}
	}
}

// Creator executes block b again, and returns the transaction that created a contract in it, and
// the account that executed the creation. It is a long request.
func Creator(ctx context.Context, chain *query.Chain, b *types.Block, contract common.Address) (hash common.Hash, creator common.Address, err error) {
	err = (&runner{chain}).replay(ctx, b, func(ctx context.Context, r *replay) error {
		for _, tx := range b.Transactions() {
			// from is the creator in the last attempt, the only one that can have succeeded.
			var from common.Address
			_, err := r.next(ctx, &tracing.Hooks{OnEnter: func(_ int, op byte, by, created common.Address, _ []byte, _ uint64, _ *big.Int) {
				if op := gethvm.OpCode(op); created == contract && (op == gethvm.CREATE || op == gethvm.CREATE2) {
					from = by
				}
			}})
			if err != nil {
				return err
			}
			if r.State().GetCodeSize(contract) > 0 {
				hash, creator = tx.Hash(), from
				return nil
			}
		}
		return fmt.Errorf("the creation of %v was not found in block %d, although its state has the contract", contract, b.Number())
	})
	return hash, creator, err
}
