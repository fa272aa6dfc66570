package rpc

import (
	"context"
	"errors"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/holiman/uint256"

	"ledgerd/vm"
)

// callAPI has the eth_ methods that execute messages without a transaction.
type callAPI struct{ *node }

// callArgs is a transaction object as clients send it to eth_call, eth_estimateGas and the methods
// that create a transaction.
type callArgs struct {
	From                 *common.Address              `json:"from"`
	To                   *common.Address              `json:"to"`
	Gas                  *hexutil.Uint64              `json:"gas"`
	GasPrice             *hexutil.Big                 `json:"gasPrice"`
	MaxFeePerGas         *hexutil.Big                 `json:"maxFeePerGas"`
	MaxPriorityFeePerGas *hexutil.Big                 `json:"maxPriorityFeePerGas"`
	MaxFeePerBlobGas     *hexutil.Big                 `json:"maxFeePerBlobGas"`
	Value                *hexutil.Big                 `json:"value"`
	Nonce                *hexutil.Uint64              `json:"nonce"`
	Data                 *hexutil.Bytes               `json:"data"` // the old name of input
	Input                *hexutil.Bytes               `json:"input"`
	AccessList           *types.AccessList            `json:"accessList"`
	ChainID              *hexutil.Big                 `json:"chainId"`
	BlobVersionedHashes  []common.Hash                `json:"blobVersionedHashes"`
	AuthorizationList    []types.SetCodeAuthorization `json:"authorizationList"`
}

func (a *callArgs) from() common.Address {
	if a.From == nil {
		return common.Address{}
	}
	return *a.From
}

func (a *callArgs) input() []byte {
	switch {
	case a.Input != nil:
		return *a.Input
	case a.Data != nil:
		return *a.Data
	}
	return nil
}

// check finds arguments that are invalid in every call on the chain with the given id.
func (a *callArgs) check(chainID *hexutil.Big) error {
	if a.GasPrice != nil && (a.MaxFeePerGas != nil || a.MaxPriorityFeePerGas != nil) {
		return invalidParams("both gasPrice and (maxFeePerGas or maxPriorityFeePerGas) specified")
	}
	if a.ChainID != nil && a.ChainID.ToInt().Cmp(chainID.ToInt()) != 0 {
		return invalidParams("chainId does not match node's (have=%v, want=%v)", a.ChainID.ToInt(), chainID.ToInt())
	}
	if a.MaxFeePerBlobGas != nil && len(a.BlobVersionedHashes) == 0 {
		return invalidParams("maxFeePerBlobGas specified without blobVersionedHashes")
	}
	return nil
}

// message returns the message of checked arguments.
func (a *callArgs) message() vm.CallMsg {
	m := vm.CallMsg{
		From:           a.from(),
		To:             a.To,
		GasPrice:       uint256Of(a.GasPrice),
		GasFeeCap:      uint256Of(a.MaxFeePerGas),
		GasTipCap:      uint256Of(a.MaxPriorityFeePerGas),
		Value:          uint256Of(a.Value),
		Data:           a.input(),
		Authorizations: a.AuthorizationList,
		BlobHashes:     a.BlobVersionedHashes,
		BlobFeeCap:     uint256Of(a.MaxFeePerBlobGas),
	}
	if a.Gas != nil {
		m.Gas = uint64(*a.Gas)
	}
	if a.AccessList != nil {
		m.AccessList = *a.AccessList
	}
	return m
}

// uint256Of converts a number decoded from JSON. hexutil.Big accepts neither negative numbers nor
// more than 256 bits.
func uint256Of(v *hexutil.Big) *uint256.Int {
	if v == nil {
		return nil
	}
	return uint256.MustFromBig(v.ToInt())
}

func (n *node) callOptions(overrides *vm.StateOverride, blockOverrides *vm.BlockOverrides) vm.CallOptions {
	o := vm.CallOptions{GasCap: n.opts.CallGas, Timeout: n.opts.CallTimeout, Block: blockOverrides}
	if overrides != nil {
		o.State = *overrides
	}
	return o
}

// Call executes a message on the state after a block (default: the head) and returns the result.
// The message runs in the context of that block, or of the next block for "pending".
func (api *callAPI) Call(ctx context.Context, args callArgs, ref *gethrpc.BlockNumberOrHash, overrides *vm.StateOverride, blockOverrides *vm.BlockOverrides) (result hexutil.Bytes, err error) {
	err = api.execute(ctx, &args, ref, api.asNamed, func(ctx context.Context, st *state.StateDB, h *types.Header) error {
		r, err := api.backend.Executor().Call(ctx, st, h, args.message(), api.callOptions(overrides, blockOverrides))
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
func (n *node) tell(method string, args *callArgs, err error) {
	var reverted *vm.RevertError
	if n.opts.Reverted != nil && errors.As(err, &reverted) {
		n.opts.Reverted(method, args.To, args.input(), reverted.Data())
	}
}

// EstimateGas returns a gas limit with which a message succeeds. On the head, the message runs in
// the context of the next block, at the current time.
func (api *callAPI) EstimateGas(ctx context.Context, args callArgs, ref *gethrpc.BlockNumberOrHash, overrides *vm.StateOverride, blockOverrides *vm.BlockOverrides) (hexutil.Uint64, error) {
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
func (api *callAPI) CreateAccessList(ctx context.Context, args callArgs, ref *gethrpc.BlockNumberOrHash, overrides *vm.StateOverride) (result *accessListResult, err error) {
	if args.GasPrice == nil && (args.MaxFeePerGas != nil || args.MaxPriorityFeePerGas != nil) {
		if err := api.fillFees(&args); err != nil {
			return nil, err
		}
	}
	err = api.execute(ctx, &args, ref, api.toBeSent, func(ctx context.Context, st *state.StateDB, h *types.Header) error {
		found, err := api.backend.Executor().AccessList(ctx, st, h, args.message(), (*uint64)(args.Nonce), api.callOptions(overrides, nil))
		if err != nil {
			return err
		}
		result = &accessListResult{AccessList: wholeAccessList(found.List), GasUsed: hexutil.Uint64(found.GasUsed)}
		if found.Err != nil {
			result.Error = found.Err.Error()
		}
		return nil
	})
	return result, err
}

func (n *node) estimate(ctx context.Context, args *callArgs, ref *gethrpc.BlockNumberOrHash, overrides *vm.StateOverride, blockOverrides *vm.BlockOverrides) (gas uint64, err error) {
	if ref == nil && n.dev != nil && !n.dev.cheats.Mining().Automatic { // the message follows those that wait
		ref = new(gethrpc.BlockNumberOrHashWithNumber(gethrpc.PendingBlockNumber))
	}
	err = n.execute(ctx, args, ref, n.toBeSent, func(ctx context.Context, st *state.StateDB, h *types.Header) (err error) {
		opts := n.callOptions(overrides, blockOverrides)
		opts.Limits = n.backend.Limits()
		gas, err = n.backend.Executor().EstimateGas(ctx, st, h, args.message(), opts)
		return err
	})
	return gas, err
}

// A blockContext chooses the block in which a message runs on the state after h. ref is the
// client's reference to h. A message that will be sent must be tested in the next block, because on
// an idle chain the head's time may be long past.
type blockContext func(ref *gethrpc.BlockNumberOrHash, h *types.Header) *types.Header

// asNamed is the context of calls, as in go-ethereum: the block that the client named, and the next
// block for "pending".
func (n *node) asNamed(ref *gethrpc.BlockNumberOrHash, h *types.Header) *types.Header {
	if isPending(ref) {
		return n.next(h)
	}
	return h
}

func isPending(ref *gethrpc.BlockNumberOrHash) bool {
	if ref == nil {
		return false
	}
	number, ok := ref.Number()
	return ok && number == gethrpc.PendingBlockNumber
}

// toBeSent is the context of estimates and access lists: the next block on the head, whatever the
// client calls it; on an older block, that block.
func (n *node) toBeSent(ref *gethrpc.BlockNumberOrHash, h *types.Header) *types.Header {
	if ref == nil || h.Hash() == n.backend.CurrentHeader().Hash() {
		return n.next(h)
	}
	// The head may have changed since "latest" or a similar tag was resolved to h.
	if number, ok := ref.Number(); ok && number < 0 && number != gethrpc.EarliestBlockNumber {
		return n.next(h)
	}
	return h
}

// next returns the header of the block that would follow head, the newest block, if it were ordered
// now.
func (n *node) next(head *types.Header) *types.Header { return n.backend.NextHeader(head, time.Now()) }

// execute runs f on the state after a block, as a heavy request. f gets the header that in chooses,
// and a context that ends with the connection.
func (n *node) execute(ctx context.Context, args *callArgs, ref *gethrpc.BlockNumberOrHash, in blockContext, f func(context.Context, *state.StateDB, *types.Header) error) error {
	if err := args.check((*hexutil.Big)(n.backend.ChainConfig().ChainID)); err != nil {
		return err
	}
	h, err := n.header(ref)
	if err != nil {
		return err
	}
	release, err := n.acquire(ctx)
	if err != nil {
		return err
	}
	defer release()
	return n.withState(ctx, ref, h, func(st *state.StateDB) error {
		if n.dev != nil {
			n.dev.prepareCall(ctx, args, st)
		}
		return f(ctx, st, in(ref, h))
	})
}
