package vm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/big"
	"time"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/eth/gasestimator"
	"github.com/ethereum/go-ethereum/params"
	"github.com/holiman/uint256"
)

// Defaults of CallOptions; the values are go-ethereum's.
const (
	defaultCallGasCap  = 50_000_000
	defaultCallTimeout = 5 * time.Second
)

// ErrAborted is wrapped by the error of an execution that timed out or whose caller cancelled it.
var ErrAborted = errors.New("execution aborted")

// estimateErrorRatio is the largest relative excess of an estimate over the least sufficient gas.
// Wallets add more than that anyway, and the last steps of a binary search cost as much as the
// first ones.
const estimateErrorRatio = 0.015

// CallMsg is a message to simulate. The zero value calls nothing from the zero address.
type CallMsg struct {
	From common.Address
	To   *common.Address // nil: create a contract
	Gas  uint64          // limit; 0 or more than the cap: the cap

	// Set either GasPrice or the other two; nil is 0. If all are 0, the base fee is not charged and
	// BASEFEE returns 0.
	GasPrice, GasFeeCap, GasTipCap *uint256.Int

	Value          *uint256.Int // wei; nil: 0
	Data           []byte
	AccessList     types.AccessList
	Authorizations []types.SetCodeAuthorization // EIP-7702

	// Blob fields allow BLOBHASH to be simulated.
	BlobHashes []common.Hash
	BlobFeeCap *uint256.Int
}

// CallOptions bound a simulation and override its state and block.
type CallOptions struct {
	GasCap  uint64          // 0: 50 million
	Limits  Limits          // bound an estimate
	Timeout time.Duration   // 0: 5 s; negative: only ctx's
	State   StateOverride   // applied first
	Block   *BlockOverrides // nil: no overrides
	Tracer  *tracing.Hooks  // only for Call, which also calls OnTxStart and OnTxEnd; nil: none

	guard *guard // makes Call return the verdict of the permissions
}

func (o CallOptions) withDefaults() CallOptions {
	o.GasCap = cmp.Or(o.GasCap, defaultCallGasCap)
	o.Timeout = cmp.Or(o.Timeout, defaultCallTimeout)
	return o
}

func (o CallOptions) context(ctx context.Context) (context.Context, context.CancelFunc) {
	if o.Timeout < 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, o.Timeout)
}

// aborted returns the error of a call whose context ended first. Clients match its text, which is
// go-ethereum's.
func (o CallOptions) aborted(ctx context.Context) error {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("%w (timeout = %v)", ErrAborted, o.Timeout)
	}
	return fmt.Errorf("%w: %w", ErrAborted, context.Cause(ctx))
}

// Call simulates msg on st, the state after header, in a block like header. It does not check the
// nonce, EIP-3607, EIP-7825's cap or permissions. A message that sets a fee must be able to pay it.
// Call changes st, so each call needs its own; use it afterwards only to read the effects of the
// call.
//
// A failed execution is a result (see [ResultError]). Errors: a message that cannot start, with
// go-ethereum's sentinel and text ("err: insufficient funds … (supplied gas …)"); a timeout
// ("execution aborted (timeout = 5s)"); invalid overrides; and errors of the state database.
func (x *Executor) Call(ctx context.Context, st *state.StateDB, header *types.Header, msg CallMsg, opts CallOptions) (*core.ExecutionResult, error) {
	x = x.after(header)
	opts, header = opts.withDefaults(), x.enter(st, header)
	blockCtx := core.NewEVMBlockContext(header, x.chain, &header.Coinbase)
	if err := opts.Block.apply(&blockCtx); err != nil {
		return nil, err
	}
	precompiles := gethvm.ActivePrecompiledContracts(x.config.Rules(blockCtx.BlockNumber, blockCtx.Random != nil, blockCtx.Time))
	if err := opts.State.apply(st, precompiles); err != nil {
		return nil, err
	}
	message, err := msg.message(blockCtx.BaseFee, opts.GasCap)
	if err != nil {
		return nil, err
	}
	if message.GasPrice.IsZero() {
		blockCtx.BaseFee = new(big.Int) // BASEFEE must not exceed GASPRICE
	}
	if message.BlobGasFeeCap != nil && message.BlobGasFeeCap.IsZero() {
		blockCtx.BlobBaseFee = new(big.Int)
	}
	var evmState gethvm.StateDB = st
	if opts.Tracer != nil {
		evmState = state.NewHookedState(st, opts.Tracer)
	}
	evm := gethvm.NewEVM(blockCtx, evmState, x.config, gethvm.Config{NoBaseFee: true, Tracer: opts.Tracer})
	defer evm.Release()
	evm.SetJumpDestCache(x.jumpDests)
	evm.SetPrecompiles(precompiles)

	ctx, cancel := opts.context(ctx)
	defer cancel()
	stop := context.AfterFunc(ctx, evm.Cancel)
	defer stop()

	if err := opts.guard.begin(evm); err != nil {
		return nil, cmp.Or(st.Error(), err)
	}
	result, err := x.applyCall(evm, header.Number.Uint64()+1, st, message)
	// Check this first, because an unreadable state looks like an empty one.
	if err := cmp.Or(st.Error(), opts.guard.end()); err != nil {
		return nil, err
	}
	if evm.Cancelled() {
		return nil, opts.aborted(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("err: %w (supplied gas %d)", err, message.GasLimit)
	}
	return result, nil
}

// EstimateGas returns a gas limit with which msg succeeds on st, at most 1.5 % above the least one.
// The limit is bounded by msg.Gas, by the block's gas limit, by opts.GasCap, by opts.Limits and, if
// msg sets a fee, by the sender's funds. Message and options are as for Call, except that precompiles cannot
// be moved and nothing is traced. Only opts.State changes st.
//
// EstimateGas returns an error if Execute would skip the transaction for lack of permission, because
// wallets estimate right before they send. No permission is needed by the zero address, which clients
// use by default, and by a contract, from which tools estimate an inner call.
//
// A reverted execution gives a *RevertError.
func (x *Executor) EstimateGas(ctx context.Context, st *state.StateDB, header *types.Header, msg CallMsg, opts CallOptions) (uint64, error) {
	x = x.after(header)
	opts, header = opts.withDefaults(), x.enter(st, header)
	if err := opts.Block.check(); err != nil {
		return 0, err
	}
	if err := opts.State.apply(st, nil); err != nil {
		return 0, err
	}
	header = opts.Block.header(header)
	message, err := msg.message(header.BaseFee, opts.GasCap)
	if err != nil {
		return 0, err
	}
	guard, err := x.newGuard(st, message, opts.Limits, msg.From == common.Address{} || isContract(st, msg.From))
	if err != nil {
		return 0, err
	}
	// The estimator has its own upper bound; a limit counts only if the caller set it.
	message.GasLimit = min(msg.Gas, opts.GasCap)
	most := min(opts.GasCap, opts.Limits.GasOf(math.MaxUint64))
	if x.config.IsOsaka(header.Number, header.Time) {
		most = min(most, cmp.Or(opts.Limits.TxGas, DefaultTxGas))
	}

	ctx, cancel := opts.context(ctx)
	defer cancel()
	gas, large, err := x.estimateLarge(ctx, st, header, msg, most, opts)
	if !large {
		var revert []byte
		gas, revert, err = gasestimator.Estimate(ctx, message, &gasestimator.Options{
			Config:      x.config,
			Chain:       x.chain,
			Header:      header,
			State:       st,
			BlobBaseFee: opts.Block.blobBaseFee(),
			ErrorRatio:  estimateErrorRatio,
		}, most)
		if err != nil && most > DefaultTxGas && x.config.IsOsaka(header.Number, header.Time) {
			if above := x.estimateAboveCap(ctx, st, header, msg, most, opts); above > 0 {
				gas, err = above, nil
			}
		}
		if errors.Is(err, gethvm.ErrExecutionReverted) {
			err = newRevertError(revert)
		}
	}
	switch {
	case st.Error() != nil:
		return 0, st.Error()
	case ctx.Err() != nil:
		// The estimate is worthless, because a cancelled execution looks like a finished one.
		return 0, opts.aborted(ctx)
	case err != nil:
		return 0, err
	}
	if guard != nil { // go-ethereum's estimator has no place for it, and the judge needs the gas limit
		guard.st = st.Copy()
		msg.Gas, message.GasLimit = gas, gas
		if message.GasPrice.IsZero() && header.BaseFee != nil { // no block takes a lower price
			message.GasPrice = uint256.MustFromBig(header.BaseFee)
		}
		opts.State, opts.Tracer, opts.guard = nil, nil, guard
		if _, err := x.Call(ctx, guard.st, header, msg, opts); err != nil {
			return 0, err
		}
	}
	return gas, nil
}

// estimateAboveCap continues the search of go-ethereum's estimator, which ends at EIP-7825's cap. It
// returns 0 if msg fails with the most gas too.
func (x *Executor) estimateAboveCap(ctx context.Context, st *state.StateDB, header *types.Header, msg CallMsg, most uint64, opts CallOptions) uint64 {
	opts.State, opts.Tracer = nil, nil // st has the overrides
	if msg.Gas = allowance(st, header, msg, most); msg.Gas <= DefaultTxGas || !x.succeeds(ctx, st, header, msg, opts) {
		return 0
	}
	return x.leastGas(ctx, st, header, msg, DefaultTxGas, opts)
}

// estimateLarge estimates a message that meets Ethereum's limits for new code. go-ethereum's
// estimator cannot, because it makes its own EVM. large is false for other messages, and if the
// chain has these limits too.
func (x *Executor) estimateLarge(ctx context.Context, st *state.StateDB, header *types.Header, msg CallMsg, most uint64, opts CallOptions) (gas uint64, large bool, err error) {
	if !x.codeLimitsAt(st, header.Number.Uint64()+1).raised() {
		return 0, false, nil
	}
	if msg.Gas < params.TxGas { // go-ethereum's estimator ignores such a limit too
		msg.Gas = 0
	}
	msg.Gas, large = allowance(st, header, msg, most), msg.To == nil && len(msg.Data) > params.MaxInitCodeSize
	creates := make(map[int]bool) // by the depth of a running frame
	opts.State, opts.Tracer = nil, &tracing.Hooks{
		OnEnter: func(depth int, op byte, _, _ common.Address, input []byte, _ uint64, _ *big.Int) {
			creates[depth] = op == byte(gethvm.CREATE) || op == byte(gethvm.CREATE2)
			large = large || creates[depth] && len(input) > params.MaxInitCodeSize
		},
		OnExit: func(depth int, output []byte, _ uint64, _ error, _ bool) {
			large = large || creates[depth] && len(output) > params.MaxCodeSize
		},
	}
	result, err := x.Call(ctx, st.Copy(), header, msg, opts)
	switch {
	case !large || err != nil:
		return 0, large, err
	case errors.Is(result.Err, gethvm.ErrOutOfGas):
		return 0, true, fmt.Errorf("gas required exceeds allowance (%d)", msg.Gas)
	case result.Failed():
		return 0, true, ResultError(result)
	}
	opts.Tracer = nil
	return x.leastGas(ctx, st, header, msg, result.UsedGas-1, opts), true, nil
}

// allowance returns the greatest gas limit, up to most, that msg allows and its sender can pay.
func allowance(st *state.StateDB, header *types.Header, msg CallMsg, most uint64) uint64 {
	most = min(most, cmp.Or(msg.Gas, header.GasLimit))
	if price := cmp.Or(msg.GasPrice, msg.GasFeeCap); price != nil && !price.IsZero() {
		left, short := new(uint256.Int).SubOverflow(st.GetBalance(msg.From), orZero(msg.Value))
		if left.Div(left, price); !short && left.LtUint64(most) {
			return left.Uint64()
		}
	}
	return most
}

// leastGas searches the gas limit for a message that fails with low and succeeds with its own limit.
func (x *Executor) leastGas(ctx context.Context, st *state.StateDB, header *types.Header, msg CallMsg, low uint64, opts CallOptions) uint64 {
	high := msg.Gas
	for float64(high-low)/float64(high) > estimateErrorRatio {
		if msg.Gas = low + min((high-low)/2, low); x.succeeds(ctx, st, header, msg, opts) {
			high = msg.Gas
		} else {
			low = msg.Gas
		}
	}
	return high
}

func (x *Executor) succeeds(ctx context.Context, st *state.StateDB, header *types.Header, msg CallMsg, opts CallOptions) bool {
	result, err := x.Call(ctx, st.Copy(), header, msg, opts)
	return err == nil && !result.Failed()
}

// message returns m as the message that go-ethereum applies.
func (m *CallMsg) message(baseFee *big.Int, gasCap uint64) (*core.Message, error) {
	price, feeCap, tipCap, err := m.fees(baseFee)
	if err != nil {
		return nil, err
	}
	if m.To == nil && m.BlobHashes != nil {
		return nil, core.ErrBlobTxCreate
	}
	if m.To == nil && m.Authorizations != nil {
		return nil, core.ErrSetCodeTxCreate
	}
	gas := m.Gas
	if gas == 0 || gas > gasCap {
		gas = gasCap
	}
	msg := &core.Message{
		From:                  m.From,
		To:                    m.To,
		Value:                 orZero(m.Value),
		GasLimit:              gas,
		GasPrice:              price,
		GasFeeCap:             feeCap,
		GasTipCap:             tipCap,
		Data:                  m.Data,
		AccessList:            m.AccessList,
		SetCodeAuthorizations: m.Authorizations,
		BlobHashes:            m.BlobHashes,
	}
	if m.BlobHashes != nil {
		msg.BlobGasFeeCap = orZero(m.BlobFeeCap)
	}
	return msg.SkipNonceCheck().SkipEOACheck().SkipGasLimitCapCheck(), nil
}

// fees returns the effective gas price and the two caps (EIP-1559). A legacy price is both caps.
func (m *CallMsg) fees(baseFee *big.Int) (price, feeCap, tipCap *uint256.Int, err error) {
	if m.GasPrice != nil {
		if m.GasFeeCap != nil || m.GasTipCap != nil {
			return nil, nil, nil, errors.New("both gasPrice and (maxFeePerGas or maxPriorityFeePerGas) specified")
		}
		return m.GasPrice, m.GasPrice, m.GasPrice, nil
	}
	feeCap, tipCap, price = orZero(m.GasFeeCap), orZero(m.GasTipCap), new(uint256.Int)
	if feeCap.IsZero() && tipCap.IsZero() {
		return price, feeCap, tipCap, nil
	}
	base := new(uint256.Int) // none before London
	if baseFee != nil && base.SetFromBig(baseFee) {
		return nil, nil, nil, errors.New("base fee exceeds 256 bits")
	}
	if _, overflow := price.AddOverflow(tipCap, base); overflow || price.Gt(feeCap) {
		price.Set(feeCap)
	}
	return price, feeCap, tipCap, nil
}

func orZero(v *uint256.Int) *uint256.Int {
	if v == nil {
		return new(uint256.Int)
	}
	return v
}

// ResultError returns nil for a successful execution, a *RevertError for a reverted one, and
// otherwise the EVM's error (out of gas, invalid opcode, ...).
func ResultError(result *core.ExecutionResult) error {
	if errors.Is(result.Err, gethvm.ErrExecutionReverted) {
		return newRevertError(result.Revert())
	}
	return result.Err
}

// RevertError is the error of an execution that ended in REVERT, in the form of JSON-RPC: code 3,
// the return data as hex, and a text with the reason if the data is Solidity's Error(string) or
// Panic(uint256).
type RevertError struct {
	data   []byte
	reason string // empty: no reason, or only the contract's ABI can decode it
}

// newRevertError returns the error for a revert that returned data. It keeps data.
func newRevertError(data []byte) *RevertError {
	reason, err := abi.UnpackRevert(data)
	if err != nil {
		return &RevertError{data: data}
	}
	return &RevertError{data: data, reason: reason}
}

// Error returns "execution reverted" or "execution reverted: reason".
func (e *RevertError) Error() string {
	if e.reason == "" {
		return gethvm.ErrExecutionReverted.Error()
	}
	return gethvm.ErrExecutionReverted.Error() + ": " + e.reason
}

// Data returns what the execution returned.
func (e *RevertError) Data() []byte { return e.data }

// Unwrap lets errors.Is find core/vm's ErrExecutionReverted.
func (e *RevertError) Unwrap() error { return gethvm.ErrExecutionReverted }

// ErrorCode is the JSON-RPC error code (go-ethereum/rpc.Error).
func (e *RevertError) ErrorCode() int { return 3 }

// ErrorData is the JSON-RPC error data: the contract's return data, as 0x-prefixed hex
// (go-ethereum/rpc.DataError).
func (e *RevertError) ErrorData() any { return hexutil.Encode(e.data) }
