package ledger

import (
	"math"

	"github.com/ethereum/go-ethereum/core/types"
)

// This file says how many blocks the log's groups make. The batches of a group make one block. If
// their gas limits exceed a block's, another block begins before the first batch that does
// not fit. So blocks grow with the load of the whole network, and the log alone decides
// where each one ends.

// A space is the gas that is left in a block while the batches of a group are put into it.
type space struct {
	limit   uint64 // of the block
	used    uint64 // sum of the gas limits
	batches int
}

// newSpace returns the space of an empty block with a gas limit.
func (l *Ledger) newSpace(gasLimit uint64) space {
	return space{limit: l.limitsOf(Parameters{}).GasOf(gasLimit)}
}

// put adds a batch. It returns false if the batch does not fit, and so begins the next block.
func (s *space) put(txs []*types.Transaction) bool {
	gas := uint64(0)
	for _, tx := range txs {
		gas += min(tx.Gas(), math.MaxUint64-gas)
	}
	fits := s.batches == 0 || gas <= s.limit-min(s.used, s.limit)
	if !fits {
		s.used, s.batches = 0, 0
	}
	s.used += min(gas, math.MaxUint64-s.used)
	s.batches++
	return fits
}
