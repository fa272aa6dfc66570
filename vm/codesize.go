package vm

import (
	"cmp"
	"errors"
	"fmt"
	"math"

	"github.com/ethereum/go-ethereum/core"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/params"

	"ledgerd/contracts"
)

// AnyCodeSize is the greatest limit for new code, in bytes. Gas bounds a contract long before.
const AnyCodeSize = math.MaxInt32

// ValidateCodeSize returns an error unless a ledger can have this limit for new code, in bytes.
func ValidateCodeSize(size uint64) error {
	if size < params.MaxCodeSize || size > AnyCodeSize {
		return fmt.Errorf("%d, want %d to %d", size, params.MaxCodeSize, AnyCodeSize)
	}
	return nil
}

// SetInitialCodeSize sets the limit for new code, in bytes, that holds after the prefix until a
// Change puts another one into the state; 0: EIP-170's. It must be called before the executor is used.
func (x *Executor) SetInitialCodeSize(size uint64) { x.codeSize = size }

// InitialCodeSize returns the argument of SetInitialCodeSize.
func (x *Executor) InitialCodeSize() uint64 { return x.codeSize }

// codeLimits are the longest code of a new contract and the longest init code, in bytes. Neither is
// below Ethereum's.
type codeLimits struct{ code, initCode uint64 }

func codeLimitsOf(size uint64) codeLimits {
	size = min(max(size, params.MaxCodeSize), AnyCodeSize)
	return codeLimits{size, 2 * size} // as in EIP-3860
}

// codeLimitsAt returns the limits of a message that runs on st in the block with a number.
func (x *Executor) codeLimitsAt(st contracts.StorageReader, number uint64) codeLimits {
	if x.prefix != nil && number <= x.prefix.Last {
		// Besu raises only the limit of the code, and GoQuorum has no rules with a limit of init code.
		return codeLimits{codeLimitsOf(x.prefix.Engine.CodeSizeAt(number)).code, params.MaxInitCodeSize}
	}
	return codeLimitsOf(cmp.Or(lowWord(st.GetState(contracts.PermissionsAddress, contracts.MaxCodeSizeSlot)), x.codeSize))
}

func (l codeLimits) raised() bool { return l.code > params.MaxCodeSize }

// CheckInitCode returns go-ethereum's error for init code of a size that execution would refuse.
func (l Limits) CheckInitCode(size int) error {
	if limit := codeLimitsOf(l.CodeSize).initCode; uint64(size) > limit {
		return tooLarge(gethvm.ErrMaxInitCodeSizeExceeded, uint64(size), limit)
	}
	return nil
}

func tooLarge(sentinel error, size, limit uint64) error {
	return fmt.Errorf("%w: code size %d limit %d", sentinel, size, limit)
}

// applyMessage is core.ApplyMessage under the limits for new code in the block with a number.
func (x *Executor) applyMessage(evm *gethvm.EVM, number uint64, msg *core.Message, gas *core.GasPool) (*core.ExecutionResult, error) {
	limits := x.codeLimitsAt(evm.StateDB, number)
	if !limits.raised() {
		return core.ApplyMessage(evm, msg, gas)
	}
	defer x.raise(evm, limits, msg)()
	result, err := core.ApplyMessage(evm, msg, gas)
	if err == nil {
		result.Err = limits.reword(result.Err, result.ReturnData)
	} else if errors.Is(err, gethvm.ErrMaxInitCodeSizeExceeded) {
		err = tooLarge(gethvm.ErrMaxInitCodeSizeExceeded, uint64(len(msg.Data)), limits.initCode)
	}
	return result, err
}
