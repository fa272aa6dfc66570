package vm

import (
	"context"
	"fmt"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/eth/tracers/logger"
	"github.com/holiman/uint256"
)

// AccessList is the result of Executor.AccessList: the list, the gas of the message with that list,
// and the error of the message, if it failed.
type AccessList struct {
	List    types.AccessList
	GasUsed uint64
	Err     error // see ResultError
}

// AccessList returns the addresses and slots that msg touches on st, the state after header
// (EIP-2930). It omits addresses that are always warm: sender, recipient, precompiles, authorities
// of EIP-7702. A list can change the execution, so AccessList repeats the message until the list
// stays the same. nonce is the sender's nonce, from which the address of a created contract
// follows; nil: the account's nonce. Message and options are as for Call, except that blocks are
// not overridden, precompiles cannot be moved, and nothing is traced. Only opts.State changes st.
func (x *Executor) AccessList(ctx context.Context, st *state.StateDB, header *types.Header, msg CallMsg, nonce *uint64, opts CallOptions) (*AccessList, error) {
	x = x.after(header)
	opts, header = opts.withDefaults(), x.enter(st, header)
	if err := opts.State.apply(st, nil); err != nil {
		return nil, err
	}
	if nonce == nil {
		nonce = new(st.GetNonce(msg.From))
	}
	if header.BaseFee == nil && msg.GasPrice == nil && msg.GasFeeCap == nil && msg.GasTipCap == nil {
		msg.GasPrice = new(uint256.Int) // before London a transaction always has a gas price
	}
	warm := x.warm(header, &msg, *nonce)
	ctx, cancel := opts.context(ctx)
	defer cancel()
	before := logger.NewAccessListTracer(msg.AccessList, warm)
	for {
		msg.AccessList = before.AccessList()
		after := logger.NewAccessListTracer(msg.AccessList, warm)
		result, err := x.callTraced(ctx, st.Copy(), header, &msg, *nonce, opts, after)
		if err != nil {
			return nil, err
		}
		if after.Equal(before) {
			return &AccessList{List: msg.AccessList, GasUsed: result.UsedGas, Err: result.Err}, nil
		}
		before = after
	}
}

// warm returns the addresses that need not be in a list.
func (x *Executor) warm(header *types.Header, msg *CallMsg, nonce uint64) map[common.Address]struct{} {
	to := crypto.CreateAddress(msg.From, nonce)
	if msg.To != nil {
		to = *msg.To
	}
	warm := map[common.Address]struct{}{msg.From: {}, to: {}}
	for _, p := range gethvm.ActivePrecompiles(x.config.Rules(header.Number, header.Difficulty.Sign() == 0, header.Time)) {
		warm[p] = struct{}{}
	}
	for _, a := range msg.Authorizations {
		if (!a.ChainID.IsZero() && a.ChainID.CmpBig(x.config.ChainID) != 0) || a.Nonce+1 < a.Nonce {
			continue // without effect
		}
		if authority, err := a.Authority(); err == nil {
			warm[authority] = struct{}{}
		}
	}
	return warm
}

// callTraced executes msg once under tracer.
func (x *Executor) callTraced(ctx context.Context, st *state.StateDB, header *types.Header, msg *CallMsg, nonce uint64, opts CallOptions, tracer *logger.AccessListTracer) (*core.ExecutionResult, error) {
	message, err := msg.message(header.BaseFee, opts.GasCap)
	if err != nil {
		return nil, err
	}
	message.Nonce = nonce
	blockCtx := core.NewEVMBlockContext(header, x.chain, &header.Coinbase)
	if message.GasPrice.IsZero() {
		blockCtx.BaseFee = new(big.Int) // BASEFEE must not be above GASPRICE
	}
	if message.BlobGasFeeCap != nil && message.BlobGasFeeCap.IsZero() {
		blockCtx.BlobBaseFee = new(big.Int)
	}
	hooks := tracer.Hooks()
	evm := gethvm.NewEVM(blockCtx, state.NewHookedState(st, hooks), x.config, gethvm.Config{NoBaseFee: true, Tracer: hooks})
	defer evm.Release()
	evm.SetJumpDestCache(x.jumpDests)
	stop := context.AfterFunc(ctx, evm.Cancel)
	defer stop()
	result, err := x.applyMessage(evm, header.Number.Uint64()+1, message, nil)
	switch {
	case st.Error() != nil:
		return nil, st.Error()
	case evm.Cancelled() || ctx.Err() != nil:
		return nil, opts.aborted(ctx)
	case err != nil:
		hash := msg.Transaction(x.config.ChainID, nonce, message.GasLimit).Hash()
		return nil, fmt.Errorf("failed to apply transaction: %v err: %w", hash, err)
	}
	return result, nil
}
