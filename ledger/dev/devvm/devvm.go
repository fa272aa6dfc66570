// Package devvm has the rules in which the EVM of a development chain differs from Ethereum's: the
// chain id may change, and a transaction needs no key of its sender.
//
// Instead of a signature, an impersonated transaction has the sender's address as r, and as s a
// number that no valid signature has, because it is above half the order of the curve (EIP-2). So
// the transaction has an ordinary encoding and hash, and every other chain refuses it.
package devvm

import (
	"fmt"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"

	"ledgerd/vm"
)

// New returns the variant for a chain with these rules. chainID returns the id for a block's number,
// and is called concurrently. With nil, the id is always the config's.
func New(config *params.ChainConfig, chainID func(number uint64) uint64) vm.Variant {
	return &variant{config, chainID, impersonating{types.LatestSigner(config)}}
}

// Fixed is New for a chain whose id never changes.
func Fixed(config *params.ChainConfig) vm.Variant { return New(config, nil) }

type variant struct {
	config  *params.ChainConfig
	chainID func(number uint64) uint64
	signer  types.Signer
}

// ConfigAt implements vm.Variant.
func (v *variant) ConfigAt(number uint64) *params.ChainConfig {
	if v.chainID == nil {
		return v.config
	}
	id := v.chainID(number)
	if id == v.config.ChainID.Uint64() {
		return v.config
	}
	config := *v.config
	config.ChainID = new(big.Int).SetUint64(id)
	return &config
}

// Signer implements vm.Variant.
func (v *variant) Signer() types.Signer { return v.signer }

// SignerOf implements vm.Variant.
func (v *variant) SignerOf(*big.Int, uint64) types.Signer { return v.signer }

// Admit implements vm.Variant. An impersonated sender may be a contract.
func (v *variant) Admit(config *params.ChainConfig, tx *types.Transaction, msg *core.Message) error {
	if tx.Protected() && tx.ChainId().Cmp(config.ChainID) != 0 {
		return fmt.Errorf("%w: have %d want %d", types.ErrInvalidChainId, tx.ChainId(), config.ChainID)
	}
	if _, ok := Impersonated(tx); ok {
		msg.SkipEOACheck()
	}
	return nil
}

// Unsigned implements vm.Variant.
func (*variant) Unsigned(tx *types.Transaction) bool {
	_, ok := Impersonated(tx)
	return ok
}

// impersonation is the s of an impersonated transaction.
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
// id, because the id of a development chain may change; Admit checks the id.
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
