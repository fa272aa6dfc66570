package vm

import (
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	"github.com/holiman/uint256"
)

// A recorder is the EVM's view of the state. It records the accounts that a transaction calls,
// creates, pays, delegates to or pays by SELFDESTRUCT, at any depth and even if reverted.
// The EVM makes an account warm (EIP-2929) before each of these, so the recorder only observes
// that. EXTCODESIZE, EXTCODEHASH, EXTCODECOPY and BALANCE also warm accounts, which makes the list
// slightly longer. end adds the accounts that are warm from the start, except precompiles.
//
// A tracer would cost a call for each opcode; the recorder costs one for each account.
type recorder struct {
	*state.StateDB
	coinbase common.Address
	touched  []common.Address // of the running transaction, with repetitions
	creator  common.Address   // of the newest contract
	created  []Creation       // by the running transaction, even if undone later
	written  *[]common.Hash   // receives the keys of SetState; nil: nobody needs them
	observer Observer         // nil: none

	storedGas uint64 // at most what the running transaction has paid for slots, logs and code
}

// A Creation is a contract that a transaction has created.
type Creation struct {
	Transaction int // index in the block
	Contract    common.Address
	Creator     common.Address // the account or contract that executed the creation
}

func (r *recorder) begin() { r.touched, r.created, r.storedGas = r.touched[:0], r.created[:0], 0 }

// contracts adds those that the included transaction with an index has left behind.
func (r *recorder) contracts(all []Creation, index int) []Creation {
	for i, c := range r.created {
		again := func(later Creation) bool { return later.Contract == c.Contract } // after a revert
		if r.GetCodeSize(c.Contract) > 0 && !slices.ContainsFunc(r.created[i+1:], again) {
			c.Transaction = index
			all = append(all, c)
		}
	}
	return all
}

// SetNonce is called by the EVM for the creator before each creation.
func (r *recorder) SetNonce(a common.Address, nonce uint64, reason tracing.NonceChangeReason) {
	if reason == tracing.NonceChangeContractCreator {
		r.creator = a
	}
	r.changes(a)
	r.StateDB.SetNonce(a, nonce, reason)
}

// CreateContract is called by the EVM before it runs the constructor.
func (r *recorder) CreateContract(a common.Address) {
	r.created = append(r.created, Creation{Contract: a, Creator: r.creator})
	r.StateDB.CreateContract(a)
}

// end returns the accounts of an included transaction, without repetitions and without the sender.
func (r *recorder) end(msg *core.Message, receipt *types.Receipt) []common.Address {
	if msg.To != nil {
		r.touched = append(r.touched, *msg.To)
	} else {
		r.touched = append(r.touched, receipt.ContractAddress)
	}
	for _, tuple := range msg.AccessList {
		r.touched = append(r.touched, tuple.Address)
	}
	return distinct(r.touched, msg.From)
}

// distinct returns list without repetitions and without one address. It avoids a map for short
// lists, which are the rule.
func distinct(list []common.Address, without common.Address) []common.Address {
	const few = 16
	out := make([]common.Address, 0, len(list))
	if len(list) > few {
		known := map[common.Address]struct{}{without: {}}
		for _, a := range list {
			if _, ok := known[a]; !ok {
				known[a] = struct{}{}
				out = append(out, a)
			}
		}
		return out
	}
next:
	for _, a := range list {
		if a == without {
			continue
		}
		for _, b := range out {
			if a == b {
				continue next
			}
		}
		out = append(out, a)
	}
	return out
}

// AddAddressToAccessList is called by the EVM for a cold account.
func (r *recorder) AddAddressToAccessList(a common.Address) {
	r.touched = append(r.touched, a)
	r.StateDB.AddAddressToAccessList(a)
}

// AddressInAccessList is called by the EVM before it uses an account. The coinbase is warm from the
// start (EIP-3651), so it is recorded here.
func (r *recorder) AddressInAccessList(a common.Address) bool {
	if a == r.coinbase {
		r.touched = append(r.touched, a)
	}
	return r.StateDB.AddressInAccessList(a)
}

// SetState implements go-ethereum's vm.StateDB.
func (r *recorder) SetState(account common.Address, key, value common.Hash) common.Hash {
	if r.written != nil {
		*r.written = append(*r.written, key)
	}
	if r.observer != nil {
		r.observer.TouchSlot(account, key)
	}
	previous := r.StateDB.SetState(account, key, value)
	switch { // the cases of EIP-2200
	case previous == value || previous != r.GetCommittedState(account, key):
	case previous == common.Hash{}:
		r.storedGas += params.SstoreSetGasEIP2200
	default:
		r.storedGas += params.SstoreResetGasEIP2200 - params.ColdSloadCostEIP2929
	}
	return previous
}

// AddLog implements go-ethereum's vm.StateDB.
func (r *recorder) AddLog(l *types.Log) {
	r.storedGas += uint64(len(l.Topics))*params.LogTopicGas + uint64(len(l.Data))*params.LogDataGas
	r.StateDB.AddLog(l)
}

// SetCode implements go-ethereum's vm.StateDB.
func (r *recorder) SetCode(a common.Address, code []byte, reason tracing.CodeChangeReason) []byte {
	r.storedGas += uint64(len(code)) * params.CreateDataGas
	return r.StateDB.SetCode(a, code, reason)
}

// AddBalance implements go-ethereum's vm.StateDB.
func (r *recorder) AddBalance(a common.Address, amount *uint256.Int, reason tracing.BalanceChangeReason) uint256.Int {
	r.changes(a)
	return r.StateDB.AddBalance(a, amount, reason)
}

// SubBalance implements go-ethereum's vm.StateDB.
func (r *recorder) SubBalance(a common.Address, amount *uint256.Int, reason tracing.BalanceChangeReason) uint256.Int {
	r.changes(a)
	return r.StateDB.SubBalance(a, amount, reason)
}

// changes tells the observer of an account. Nonces and balances suffice, because a transaction that sets
// an account's code or destroys the account also sets its nonce (EIP-161, EIP-6780, EIP-7702).
func (r *recorder) changes(a common.Address) {
	if r.observer != nil {
		r.observer.TouchAccount(a)
	}
}
