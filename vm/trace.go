package vm

import (
	"context"
	"errors"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	"github.com/holiman/uint256"
)

// errNotTraceable is the error of Rerun for a block that cannot be executed: the genesis block, a
// block without a known parent, or a header without a required field.
var errNotTraceable = errors.New("block cannot be executed again")

// A Rerun executes the transactions of a finished block again, one after the other, so that each
// can be traced. Blocks replay under the plain EVM rules (invariant 3), so permissions and skipped
// transactions do not matter, and the receipts are the original ones. A Rerun must be used by one
// goroutine.
type Rerun struct {
	x      *Executor
	st     *state.StateDB
	block  *types.Block
	header *types.Header // of block
	ctx    gethvm.BlockContext
	signer types.Signer
	gas    *core.GasPool
	index  int
}

// Rerun starts to execute block again on st, the state after its parent. st then belongs to the
// Rerun. The block need not be part of the chain, but its parent must be.
//
// Errors: errNotTraceable, or an error of the state database.
func (x *Executor) Rerun(ctx context.Context, st *state.StateDB, block *types.Block) (*Rerun, error) {
	x = x.at(block.NumberU64())
	header := block.Header()
	parent, err := x.parentOf(header)
	if err != nil {
		return nil, err
	}
	signed := x.signed(header)
	header = x.enter(st, header)
	r := &Rerun{
		x: x, st: st, block: block, header: block.Header(),
		ctx:    core.NewEVMBlockContext(header, x.chain, &header.Coinbase),
		signer: x.SignerOf(header.Number, header.Time),
		gas:    core.NewGasPool(header.GasLimit),
	}
	if signed {
		return r, nil
	}
	evm := r.newEVM(nil)
	defer evm.Release()
	core.PreExecution(ctx, header.ParentBeaconRoot, parent, x.config, evm, header.Number, header.Time)
	if err := st.Error(); err != nil {
		return nil, fmt.Errorf("block %d: pre-execution: %w", header.Number, err)
	}
	return r, nil
}

// parentOf returns the parent of any header, and refuses a header with which the EVM could not run.
func (x *Executor) parentOf(h *types.Header) (*types.Header, error) {
	if !h.Number.IsUint64() {
		return nil, fmt.Errorf("%w: number %v", errNotTraceable, h.Number)
	}
	number := h.Number.Uint64()
	if number == 0 {
		return nil, fmt.Errorf("%w: genesis is not traceable", errNotTraceable)
	}
	parent := x.chain.GetHeader(h.ParentHash, number-1)
	switch {
	case parent == nil || parent.Number.Uint64() != number-1:
		return nil, fmt.Errorf("%w: the parent %v of block %d is not a known block %d", errNotTraceable, h.ParentHash, number, number-1)
	case x.config.IsLondon(h.Number) && h.BaseFee == nil:
		return nil, fmt.Errorf("%w: block %d has no base fee", errNotTraceable, number)
	case x.config.IsCancun(h.Number, h.Time) && (h.ExcessBlobGas == nil || h.ParentBeaconRoot == nil):
		return nil, fmt.Errorf("%w: block %d lacks excessBlobGas or parentBeaconBlockRoot", errNotTraceable, number)
	}
	return parent, nil
}

func (r *Rerun) newEVM(hooks *tracing.Hooks) *gethvm.EVM {
	var st gethvm.StateDB = r.st
	if hooks != nil {
		st = state.NewHookedState(r.st, hooks)
	}
	evm := gethvm.NewEVM(r.ctx, r.x.paying(st, r.header), r.x.config, gethvm.Config{Tracer: hooks})
	evm.SetJumpDestCache(r.x.jumpDests)
	return evm
}

// Index returns the position in the block of the next transaction.
func (r *Rerun) Index() int { return r.index }

// State returns the state between two transactions. After a change to it, Next must not be called.
func (r *Rerun) State() *state.StateDB { return r.st }

// Next executes the next transaction under hooks (nil: none) and returns its receipt, without the
// block hash. If ctx ends first, Next returns its cause. After an error the Rerun must not be used.
func (r *Rerun) Next(ctx context.Context, hooks *tracing.Hooks) (*types.Receipt, error) {
	if err := ctx.Err(); err != nil {
		return nil, context.Cause(ctx)
	}
	tx := r.block.Transactions()[r.index]
	fail := func(err error) (*types.Receipt, error) {
		return nil, fmt.Errorf("block %d: transaction %d (%s): %w", r.block.NumberU64(), r.index, tx.Hash(), err)
	}
	msg, err := r.x.messageOf(tx, r.signer, r.block.BaseFee())
	if err != nil {
		return fail(err)
	}
	evm := r.newEVM(hooks)
	defer evm.Release()
	stop := context.AfterFunc(ctx, evm.Cancel)
	defer stop()
	r.st.SetTxContext(tx.Hash(), r.index, uint32(r.index+1))
	var receipt *types.Receipt
	if IsChange(tx) {
		receipt, err = r.change(evm, tx, msg)
	} else {
		if limits := r.x.codeLimitsAt(r.st, r.block.NumberU64()); limits.raised() {
			defer r.x.raise(evm, limits, msg)()
		}
		receipt, _, err = core.ApplyTransactionWithEVM(ctx, msg, r.gas, r.st, r.block.Number(), common.Hash{}, r.block.Time(), tx, evm)
	}
	// Check this first, because an unreadable state looks like an empty one.
	if dbErr := r.st.Error(); dbErr != nil {
		return fail(dbErr)
	}
	if evm.Cancelled() {
		return nil, context.Cause(ctx)
	}
	if err != nil {
		return fail(err)
	}
	r.index++
	return receipt, nil
}

// applyCall is applyMessage with the calls to OnTxStart and OnTxEnd that tracers of
// transactions expect.
func (x *Executor) applyCall(evm *gethvm.EVM, number uint64, st *state.StateDB, message *core.Message) (result *core.ExecutionResult, err error) {
	hooks := evm.Config.Tracer
	if hooks == nil || (hooks.OnTxStart == nil && hooks.OnTxEnd == nil) {
		return x.applyMessage(evm, number, message, nil)
	}
	tx := transactionOf(message, evm)
	if hooks.OnTxStart != nil {
		hooks.OnTxStart(evm.GetVMContext(), tx, message.From)
	}
	st.SetTxContext(common.Hash{}, 0, 1)
	result, err = x.applyMessage(evm, number, message, nil)
	var receipt *types.Receipt
	if err == nil {
		evm.StateDB.Finalise(evm.GetRules())
		receipt = core.MakeReceipt(evm, result, st, evm.Context.BlockNumber, common.Hash{}, evm.Context.Time, tx, result.UsedGas, nil)
	}
	if hooks.OnTxEnd != nil {
		hooks.OnTxEnd(receipt, err)
	}
	return result, err
}

// transactionOf returns the unsigned transaction that corresponds to message.
func transactionOf(m *core.Message, evm *gethvm.EVM) *types.Transaction {
	if m.SetCodeAuthorizations != nil && m.To != nil {
		return types.NewTx(&types.SetCodeTx{
			ChainID: uint256.MustFromBig(evm.ChainConfig().ChainID), Nonce: m.Nonce, To: *m.To, Gas: m.GasLimit, GasFeeCap: m.GasFeeCap, GasTipCap: m.GasTipCap,
			Value: m.Value, Data: m.Data, AccessList: m.AccessList, AuthList: m.SetCodeAuthorizations,
		})
	}
	return types.NewTx(&types.DynamicFeeTx{
		ChainID: evm.ChainConfig().ChainID, Nonce: m.Nonce, To: m.To, Gas: m.GasLimit, GasFeeCap: m.GasFeeCap.ToBig(), GasTipCap: m.GasTipCap.ToBig(),
		Value: m.Value.ToBig(), Data: m.Data, AccessList: m.AccessList,
	})
}
