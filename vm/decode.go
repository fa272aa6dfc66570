package vm

import (
	"errors"
	"fmt"

	"github.com/ethereum/go-ethereum/core/types"
)

var (
	// errBlobTransaction: type 3 (EIP-4844). A ledger stores no blobs, so it accepts no such
	// transaction.
	errBlobTransaction = errors.New("blob transactions are not supported")
	// errMalformedTransaction: not the canonical encoding of a transaction.
	errMalformedTransaction = errors.New("malformed transaction")
)

// DecodeTransaction decodes the canonical encoding of a transaction (EIP-2718): type 0 as a bare
// RLP list, types 1 (EIP-2930), 2 (EIP-1559) and 4 (EIP-7702) with their type byte in front. The
// result does not alias raw and encodes to raw again, so a transaction has one encoding and one
// hash.
//
// Errors: errBlobTransaction, txpool.ErrOversizedData above MaxTxBytes,
// types.ErrTxTypeNotSupported for an unknown type, or errMalformedTransaction.
//
// The signature is not checked here, because recovering the
// sender is slow and runs in parallel elsewhere. Legacy transactions without replay protection
// (before EIP-155) decode and execute, since keyless deployments need them; RPC decides whether a
// node accepts them.
func DecodeTransaction(raw []byte) (*types.Transaction, error) {
	switch {
	case len(raw) == 0:
		return nil, fmt.Errorf("%w: empty", errMalformedTransaction)
	case raw[0] == types.BlobTxType: // first, since its blobs make it too large
		return nil, errBlobTransaction
	}
	if err := checkSize(uint64(len(raw)), MaxTxBytes); err != nil {
		return nil, err
	}
	tx := new(types.Transaction)
	if err := tx.UnmarshalBinary(raw); err != nil {
		if errors.Is(err, types.ErrTxTypeNotSupported) {
			return nil, fmt.Errorf("%w: type %#02x", types.ErrTxTypeNotSupported, raw[0])
		}
		return nil, fmt.Errorf("%w: %w", errMalformedTransaction, err)
	}
	return tx, nil
}
