package vm

import (
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"
)

// queues are the contracts of EIP-7002 and EIP-7251, which each block calls at its end.
var queues = []struct {
	address common.Address
	code    common.Hash
}{
	{params.WithdrawalQueueAddress, crypto.Keccak256Hash(params.WithdrawalQueueCode)},
	{params.ConsolidationQueueAddress, crypto.Keccak256Hash(params.ConsolidationQueueCode)},
}

// queuesIdle reports whether these calls would return no requests and change nothing. The first four
// slots of a queue are its excess, count, head and tail.
func queuesIdle(st *state.StateDB) bool {
	for _, q := range queues {
		if st.GetCodeHash(q.address) != q.code {
			return false
		}
		for slot := range byte(4) {
			if st.GetState(q.address, common.Hash{31: slot}) != (common.Hash{}) {
				return false
			}
		}
	}
	return true
}
