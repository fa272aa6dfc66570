package rpc

import (
	"context"
	"errors"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/rpc/ethjson"
	"ledgerd/vm"
)

// callAPI has the eth_ methods that execute messages without a transaction.
type callAPI struct{ *node }

// Call executes a message on the state after a block (default: the head) and returns the result.
// The message runs in the context of that block, or of the next block for "pending".
func (api *callAPI) Call(ctx context.Context, args ethjson.CallArgs, ref *gethrpc.BlockNumberOrHash, overrides *vm.StateOverride, blockOverrides *vm.BlockOverrides) (result hexutil.Bytes, err error) {
	err = api.execute(ctx, &args, ref, api.chain.AsNamed, func(ctx context.Context, st *state.StateDB, h *types.Header) error {
		r, err := api.backend.Executor().Call(ctx, st, h, args.Message(), api.chain.CallOptions(overrides, blockOverrides))
		if err != nil {
			return err
		}
		result = r.Return()
		return vm.ResultError(r)
	})
	api.tell("eth_call", &args, err)
	return result, err
}

// tell passes a reverted execution to Options.Reverted.
func (n *node) tell(method string, args *ethjson.CallArgs, err error) {
	var reverted *vm.RevertError
	if n.opts.Reverted != nil && errors.As(err, &reverted) {
		n.opts.Reverted(method, args.To, args.CallData(), reverted.Data())
	}
}

// EstimateGas returns a gas limit with which a message succeeds. On the head, the message runs in
// the context of the next block, at the current time.
func (api *callAPI) EstimateGas(ctx context.Context, args ethjson.CallArgs, ref *gethrpc.BlockNumberOrHash, overrides *vm.StateOverride, blockOverrides *vm.BlockOverrides) (hexutil.Uint64, error) {
	gas, err := api.estimate(ctx, &args, ref, overrides, blockOverrides)
	api.tell("eth_estimateGas", &args, err)
	return hexutil.Uint64(gas), err
}

// accessListResult is the answer of eth_createAccessList.
type accessListResult struct {
	AccessList types.AccessList `json:"accessList"`
	Error      string           `json:"error,omitempty"` // why the message fails even with the list
	GasUsed    hexutil.Uint64   `json:"gasUsed"`
}

// CreateAccessList returns the access list (EIP-2930) with everything that a message touches. On
// the head, the message runs in the context of the next block.
func (api *callAPI) CreateAccessList(ctx context.Context, args ethjson.CallArgs, ref *gethrpc.BlockNumberOrHash, overrides *vm.StateOverride) (result *accessListResult, err error) {
	if args.GasPrice == nil && (args.MaxFeePerGas != nil || args.MaxPriorityFeePerGas != nil) {
		if err := api.fillFees(&args); err != nil {
			return nil, err
		}
	}
	err = api.execute(ctx, &args, ref, api.toBeSent, func(ctx context.Context, st *state.StateDB, h *types.Header) error {
		found, err := api.backend.Executor().AccessList(ctx, st, h, args.Message(), (*uint64)(args.Nonce), api.chain.CallOptions(overrides, nil))
		if err != nil {
			return err
		}
		result = &accessListResult{AccessList: ethjson.WholeAccessList(found.List), GasUsed: hexutil.Uint64(found.GasUsed)}
		if found.Err != nil {
			result.Error = found.Err.Error()
		}
		return nil
	})
	return result, err
}

func (n *node) estimate(ctx context.Context, args *ethjson.CallArgs, ref *gethrpc.BlockNumberOrHash, overrides *vm.StateOverride, blockOverrides *vm.BlockOverrides) (gas uint64, err error) {
	if ref == nil && n.mode.EstimatesPending() {
		ref = new(gethrpc.BlockNumberOrHashWithNumber(gethrpc.PendingBlockNumber))
	}
	err = n.execute(ctx, args, ref, n.toBeSent, func(ctx context.Context, st *state.StateDB, h *types.Header) (err error) {
		opts := n.chain.CallOptions(overrides, blockOverrides)
		opts.Limits = n.backend.Limits()
		gas, err = n.backend.Executor().EstimateGas(ctx, st, h, args.Message(), opts)
		return err
	})
	return gas, err
}

// A blockContext chooses the block in which a message runs on the state after h. ref is the
// client's reference to h. A message that will be sent must be tested in the next block, because on
// an idle chain the head's time may be long past.
type blockContext func(ref *gethrpc.BlockNumberOrHash, h *types.Header) *types.Header

// toBeSent is the context of estimates and access lists: the next block on the head, whatever the
// client calls it; on an older block, that block.
func (n *node) toBeSent(ref *gethrpc.BlockNumberOrHash, h *types.Header) *types.Header {
	if ref == nil || h.Hash() == n.backend.CurrentHeader().Hash() {
		return n.chain.Next(h)
	}
	// The head may have changed since "latest" or a similar tag was resolved to h.
	if number, ok := ref.Number(); ok && number < 0 && number != gethrpc.EarliestBlockNumber {
		return n.chain.Next(h)
	}
	return h
}

// execute runs f on the state after a block, as a heavy request. f gets the header that in chooses,
// and a context that ends with the connection.
func (n *node) execute(ctx context.Context, args *ethjson.CallArgs, ref *gethrpc.BlockNumberOrHash, in blockContext, f func(context.Context, *state.StateDB, *types.Header) error) error {
	if err := args.Check((*hexutil.Big)(n.backend.ChainConfig().ChainID)); err != nil {
		return err
	}
	h, err := n.chain.HeaderOf(ref)
	if err != nil {
		return err
	}
	release, err := n.chain.Acquire(ctx)
	if err != nil {
		return err
	}
	defer release()
	return n.chain.WithStateOf(ctx, ref, h, func(st *state.StateDB) error {
		n.mode.PrepareCall(ctx, args, st)
		return f(ctx, st, in(ref, h))
	})
}
