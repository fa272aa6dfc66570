package vm

import (
	"cmp"
	"fmt"

	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/txpool"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
)

const (
	// DefaultTxGas is the largest gas limit of a transaction on Ethereum (EIP-7825).
	DefaultTxGas = params.MaxTxGas
	// DefaultTxBytes is the size of the largest transaction in Ethereum's public pools.
	DefaultTxBytes = 128 << 10
	// MaxTxBytes is the size of the largest transaction under any Limits. It fits into one batch.
	MaxTxBytes = 500 << 10
)

// Limits bound the transactions that a block includes. They are not in the header: they decide
// whether a transaction is skipped, and never change its execution (invariant 3).
type Limits struct {
	TxGas    uint64 // largest gas limit of a transaction; 0: DefaultTxGas
	TxBytes  uint64 // longest encoding of a transaction; 0: DefaultTxBytes
	BlockGas uint64 // gas that a block may use if its header allows more; 0: no such bound
	CodeSize uint64 // longest new code, only for CheckInitCode; 0: as in EIP-170

	// Legacy selects the conditions for skipping of ledgerd 1.0.
	Legacy bool
}

// Check returns an error for a transaction beyond the limits. It wraps go-ethereum's
// txpool.ErrOversizedData or core.ErrGasLimitTooHigh, and has go-ethereum's text.
func (l Limits) Check(tx *types.Transaction) error {
	if err := checkSize(tx.Size(), cmp.Or(l.TxBytes, DefaultTxBytes)); err != nil {
		return err
	}
	if limit := cmp.Or(l.TxGas, DefaultTxGas); tx.Gas() > limit {
		return fmt.Errorf("%w (cap: %d, tx: %d)", core.ErrGasLimitTooHigh, limit, tx.Gas())
	}
	return nil
}

// GasOf returns the gas that a block may use, given the gas limit in its header.
func (l Limits) GasOf(gasLimit uint64) uint64 { return min(gasLimit, cmp.Or(l.BlockGas, gasLimit)) }

func checkSize(size, limit uint64) error {
	if size > limit {
		return fmt.Errorf("%w: transaction size %d, limit %d", txpool.ErrOversizedData, size, limit)
	}
	return nil
}
