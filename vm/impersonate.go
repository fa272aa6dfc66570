package vm

import (
	"fmt"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/types"
)

// This file lets a development chain execute transactions without their senders' keys. Instead of
// a signature, such a transaction has the sender's address as r, and as s a number that no valid
// signature has: it is above half the order of the curve (EIP-2). So the transaction has an
// ordinary encoding and hash.

var impersonation = new(big.Int).Sub(new(big.Int).Lsh(common.Big1, 255), common.Big1)

// Impersonate returns the signature of a transaction that is sent without its sender's key.
func Impersonate(from common.Address) []byte {
	signature := make([]byte, 65)
	copy(signature[32-common.AddressLength:], from[:])
	impersonation.FillBytes(signature[32:64])
	return signature
}

// Impersonated returns the sender of a transaction that has the signature of Impersonate.
func Impersonated(tx *types.Transaction) (from common.Address, ok bool) {
	_, r, s := tx.RawSignatureValues()
	if s == nil || s.Cmp(impersonation) != 0 || r.BitLen() > 8*common.AddressLength {
		return from, false
	}
	return common.BigToAddress(r), true
}

// impersonating is a signer that accepts the signature of Impersonate. It also accepts every chain
// id, because the id of a development chain may change; messageOf checks the id.
type impersonating struct{ types.Signer }

// Sender implements types.Signer.
func (s impersonating) Sender(tx *types.Transaction) (common.Address, error) {
	if from, ok := Impersonated(tx); ok {
		return from, nil
	}
	if id := tx.ChainId(); id.Sign() > 0 && id.Cmp(s.ChainID()) != 0 {
		return types.LatestSignerForChainID(id).Sender(tx)
	}
	return s.Signer.Sender(tx)
}

// Equal implements types.Signer.
func (s impersonating) Equal(other types.Signer) bool {
	o, ok := other.(impersonating)
	return ok && s.Signer.Equal(o.Signer)
}

// messageOf returns the message of a transaction. An impersonated sender may be a contract. Limits
// take the place of EIP-7825's cap.
func (x *Executor) messageOf(tx *types.Transaction, signer types.Signer, baseFee *big.Int) (*core.Message, error) {
	msg, err := core.TransactionToMessage(tx, signer, baseFee)
	if err != nil {
		return nil, err
	}
	if _, ok := signer.(impersonating); ok {
		if tx.Protected() && tx.ChainId().Cmp(x.config.ChainID) != 0 {
			return nil, fmt.Errorf("%w: have %d want %d", types.ErrInvalidChainId, tx.ChainId(), x.config.ChainID)
		}
		if _, ok := Impersonated(tx); ok {
			msg.SkipEOACheck()
		}
	}
	return msg.SkipGasLimitCapCheck(), nil
}
