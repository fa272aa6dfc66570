package vm

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/consensus/misc"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
)

// errBlockMismatch is the error of Replay if execution gives another header.
var errBlockMismatch = errors.New("block does not replay to its header")

// Replay executes a finished block on st, the state after its parent, as any Ethereum client would:
// every transaction must be valid, and permissions and Limits are ignored, EIP-7825's cap among
// them. It leaves st ready to Commit. The executor's chain must know the parent header. The rules
// follow from the block's number and time, so an imported block may use rules older than Osaka.
// Before Berlin, Result.Touched lacks the accounts of internal calls.
//
// If the header differs, the error wraps errBlockMismatch and names the fields. Replay does not
// check a header against its parent (time, gas limit, base fee), as a consensus engine would.
func (x *Executor) Replay(ctx context.Context, st *state.StateDB, block *types.Block) (*Result, error) {
	x = x.at(block.NumberU64())
	parent, err := x.parentOf(block.Header())
	if err != nil {
		return nil, err
	}
	run := newBlockRun(x, st, block.Header(), Limits{})
	defer run.release()
	err = run.replay(ctx, parent, block.Body())
	// Check this first, because an unreadable state looks like an empty one.
	if err := cmp.Or(st.Error(), err); err != nil {
		return nil, fmt.Errorf("replay block %d: %w", block.NumberU64(), err)
	}
	if err := compareHeaders(run.Block.Header(), block.Header()); err != nil {
		return nil, err
	}
	return new(run.Result), nil
}

func (r *blockRun) replay(ctx context.Context, parent *types.Header, body *types.Body) error {
	h, config := r.header, r.x.config
	if config.DAOForkSupport && config.DAOForkBlock != nil && config.DAOForkBlock.Cmp(h.Number) == 0 {
		misc.ApplyDAOHardFork(r.st)
	}
	if !r.x.signed(h) {
		core.PreExecution(ctx, h.ParentBeaconRoot, parent, config, r.evm, h.Number, h.Time)
	}
	signer, blobGas := r.x.SignerOf(h.Number, h.Time), uint64(0)
	for i, tx := range body.Transactions {
		err := ctx.Err()
		if err == nil {
			err = r.force(tx, signer)
		}
		if err != nil {
			return fmt.Errorf("transaction %d (%s): %w", i, tx.Hash(), err)
		}
		blobGas += tx.BlobGas()
	}
	if h.BlobGasUsed != nil {
		h.BlobGasUsed = &blobGas
	}
	return r.finish(body)
}

// force includes a system transaction, or a transaction that is known to be part of the block, without
// regard to limits and permissions. After an error the run must not be used.
func (r *blockRun) force(tx *types.Transaction, signer types.Signer) error {
	msg, err := r.x.messageOf(tx, signer, r.header.BaseFee)
	if err != nil {
		return err
	}
	r.st.SetTxContext(tx.Hash(), len(r.txs), uint32(len(r.txs)+1))
	r.accounts.begin()
	var result *core.ExecutionResult
	if IsChange(tx) {
		result, err = applyChange(r.evm, msg)
	} else {
		result, err = r.x.applyMessage(r.evm, r.header.Number.Uint64(), msg, r.gas)
	}
	if err == nil {
		r.include(tx, msg, result)
	}
	return err
}

// compareHeaders returns an error that names the differing results of execution.
func compareHeaders(got, want *types.Header) error {
	if got.Hash() == want.Hash() {
		return nil
	}
	var problems []error
	differ := func(field string, got, want any) {
		if got != want {
			problems = append(problems, fmt.Errorf("%s %v, header has %v", field, got, want))
		}
	}
	differ("gasUsed", got.GasUsed, want.GasUsed)
	differ("blobGasUsed", amountOrNone(got.BlobGasUsed), amountOrNone(want.BlobGasUsed))
	differ("stateRoot", got.Root, want.Root)
	differ("transactionsRoot", got.TxHash, want.TxHash)
	differ("receiptsRoot", got.ReceiptHash, want.ReceiptHash)
	differ("sha3Uncles", got.UncleHash, want.UncleHash)
	differ("logsBloom", got.Bloom, want.Bloom)
	differ("withdrawalsRoot", hashOrNone(got.WithdrawalsHash), hashOrNone(want.WithdrawalsHash))
	differ("requestsHash", hashOrNone(got.RequestsHash), hashOrNone(want.RequestsHash))
	return fmt.Errorf("%w: block %d: %w", errBlockMismatch, want.Number, errors.Join(problems...))
}

func amountOrNone(v *uint64) string {
	if v == nil {
		return "none"
	}
	return fmt.Sprint(*v)
}

func hashOrNone(h *common.Hash) string {
	if h == nil {
		return "none"
	}
	return h.Hex()
}
