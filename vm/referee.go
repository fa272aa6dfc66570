package vm

import (
	"errors"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
)

// A Referee is called before and after each transaction of Execute. It decides whether a transaction is
// skipped, and never changes its execution (invariant 3). An error ends Execute.
type Referee interface {
	// Admit returns a reason to skip the transaction with an index in the input, or nil.
	Admit(index int, tx *types.Transaction) (skip, err error)
	// Confirm follows Admit if the transaction has run with status 1. It returns a reason to undo and skip it, or nil.
	Confirm(index int) (skip, err error)
	// Done follows each Admit. failure is nil if the transaction is included with status 1. Otherwise it is
	// the reason for the skip, or ResultError.
	Done(index int, included bool, failure error) error
}

// atomicAddress in an access list (EIP-2930) binds a transaction to atomic commits: the ledger skips it in
// any other record. If the entry has storage keys, the record must be from a node whose name has one of
// them as its Keccak-256.
var atomicAddress = common.HexToAddress("0xa70")

// ErrBound refuses a bound transaction outside an atomic commit.
var ErrBound = errors.New("the access list binds the transaction to an atomic commit; send it with chain.send or log_commit")

// Binding returns the storage keys of atomicAddress in a transaction.
func Binding(tx *types.Transaction) (nodes []common.Hash, bound bool) {
	for _, entry := range tx.AccessList() {
		if entry.Address == atomicAddress {
			nodes, bound = append(nodes, entry.StorageKeys...), true
		}
	}
	return nodes, bound
}
