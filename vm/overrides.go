package vm

import (
	"errors"
	"fmt"
	"maps"
	"math/big"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/params"
	"github.com/holiman/uint256"
)

// StateOverride is the third argument of eth_call and eth_estimateGas (execution-apis:
// StateOverride): changed accounts for one execution.
type StateOverride map[common.Address]AccountOverride

// AccountOverride replaces the fields that are not nil.
type AccountOverride struct {
	Nonce   *hexutil.Uint64             `json:"nonce,omitempty"`
	Code    *hexutil.Bytes              `json:"code,omitempty"`
	Balance *hexutil.Big                `json:"balance,omitempty"`
	State   map[common.Hash]common.Hash `json:"state,omitzero"` // the whole storage
	// StateDiff changes single slots. It excludes State.
	StateDiff map[common.Hash]common.Hash `json:"stateDiff,omitzero"`

	// MovePrecompileTo moves the precompile from this address to another one, so that this address
	// can hold code.
	MovePrecompileTo *common.Address `json:"movePrecompileToAddress,omitempty"`
}

// apply writes o into st like an earlier transaction, so that SSTORE is priced with the new values
// as the original ones. It moves precompiles in the given set; with a nil set, precompiles cannot
// be moved.
func (o StateOverride) apply(st *state.StateDB, precompiles gethvm.PrecompiledContracts) error {
	moved := make(map[common.Address]bool)
	for _, address := range slices.SortedFunc(maps.Keys(o), common.Address.Cmp) {
		account := o[address]
		if moved[address] {
			return fmt.Errorf("account %s has already been overridden by a precompile", address)
		}
		if to := account.MovePrecompileTo; to != nil {
			if precompiles == nil {
				return errors.New("movePrecompileToAddress is not supported for this RPC method")
			}
			contract, ok := precompiles[address]
			if !ok {
				return fmt.Errorf("account %s is not a precompile", address)
			}
			if _, ok := o[*to]; ok {
				return fmt.Errorf("account %s is already overridden", *to)
			}
			precompiles[*to] = contract
			moved[*to] = true
		}
		// An override at a precompile's address replaces the precompile.
		delete(precompiles, address)
		if err := account.apply(st, address); err != nil {
			return err
		}
	}
	// Without rules, so that accounts overridden to be empty remain.
	st.Finalise(params.Rules{})
	return nil
}

func (a AccountOverride) apply(st *state.StateDB, address common.Address) error {
	if a.State != nil && a.StateDiff != nil {
		return fmt.Errorf("account %s has both 'state' and 'stateDiff'", address)
	}
	if a.Nonce != nil {
		st.SetNonce(address, uint64(*a.Nonce), tracing.NonceChangeUnspecified)
	}
	if a.Code != nil {
		st.SetCode(address, *a.Code, tracing.CodeChangeUnspecified)
	}
	if a.Balance != nil {
		balance, overflow := uint256.FromBig(a.Balance.ToInt())
		if overflow {
			return fmt.Errorf("account %s: balance exceeds 256 bits", address)
		}
		st.SetBalance(address, balance, tracing.BalanceChangeUnspecified)
	}
	if a.State != nil {
		st.SetStorage(address, a.State)
	}
	for slot, value := range a.StateDiff {
		st.SetState(address, slot, value)
	}
	return nil
}

// BlockOverrides is the fourth argument of eth_call and eth_estimateGas (execution-apis:
// BlockOverrides): changed fields of the block in which the message runs. A nil field keeps the
// header's value.
type BlockOverrides struct {
	Number        *hexutil.Big       `json:"number,omitempty"`
	Difficulty    *hexutil.Big       `json:"difficulty,omitempty"` // without effect since the merge
	Time          *hexutil.Uint64    `json:"time,omitempty"`
	GasLimit      *hexutil.Uint64    `json:"gasLimit,omitempty"`
	FeeRecipient  *common.Address    `json:"feeRecipient,omitempty"`
	PrevRandao    *common.Hash       `json:"prevRandao,omitempty"`
	BaseFeePerGas *hexutil.Big       `json:"baseFeePerGas,omitempty"`
	BlobBaseFee   *hexutil.Big       `json:"blobBaseFee,omitempty"`
	BeaconRoot    *common.Hash       `json:"beaconRoot,omitempty"`  // eth_simulateV1 only
	Withdrawals   *types.Withdrawals `json:"withdrawals,omitempty"` // eth_simulateV1 only
}

// check refuses fields that only matter when a block is made.
func (o *BlockOverrides) check() error {
	switch {
	case o == nil:
		return nil
	case o.BeaconRoot != nil:
		return errors.New(`block override "beaconRoot" is not supported for this RPC method`)
	case o.Withdrawals != nil:
		return errors.New(`block override "withdrawals" is not supported for this RPC method`)
	}
	return nil
}

// apply writes o into a block context. A nil o changes nothing.
func (o *BlockOverrides) apply(ctx *gethvm.BlockContext) error {
	if o == nil {
		return nil
	}
	if err := o.check(); err != nil {
		return err
	}
	if o.Number != nil {
		ctx.BlockNumber = o.Number.ToInt()
	}
	if o.Time != nil {
		ctx.Time = uint64(*o.Time)
	}
	if o.GasLimit != nil {
		ctx.GasLimit = uint64(*o.GasLimit)
	}
	if o.FeeRecipient != nil {
		ctx.Coinbase = *o.FeeRecipient
	}
	if o.PrevRandao != nil {
		ctx.Random = o.PrevRandao
	}
	if o.BaseFeePerGas != nil {
		ctx.BaseFee = o.BaseFeePerGas.ToInt()
	}
	if o.BlobBaseFee != nil {
		ctx.BlobBaseFee = o.BlobBaseFee.ToInt()
	}
	return nil
}

// header returns h with o written into it, or h itself if o is nil. The blob base fee is not in a
// header.
func (o *BlockOverrides) header(h *types.Header) *types.Header {
	if o == nil {
		return h
	}
	h = types.CopyHeader(h)
	if o.Number != nil {
		h.Number = o.Number.ToInt()
	}
	if o.Time != nil {
		h.Time = uint64(*o.Time)
	}
	if o.GasLimit != nil {
		h.GasLimit = uint64(*o.GasLimit)
	}
	if o.FeeRecipient != nil {
		h.Coinbase = *o.FeeRecipient
	}
	if o.PrevRandao != nil {
		h.MixDigest = *o.PrevRandao
	}
	if o.BaseFeePerGas != nil {
		h.BaseFee = o.BaseFeePerGas.ToInt()
	}
	return h
}

func (o *BlockOverrides) blobBaseFee() *big.Int {
	if o == nil || o.BlobBaseFee == nil {
		return nil
	}
	return o.BlobBaseFee.ToInt()
}
