package vm

import (
	"math"
	"math/big"

	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
)

// A Variant has the rules in which a development chain differs from Ethereum: who has sent a
// transaction, and which id the chain has. Its methods may be called concurrently.
type Variant interface {
	// ConfigAt returns the rules of a block. Only the chain id may differ between blocks.
	ConfigAt(number uint64) *params.ChainConfig
	// Signer recovers the senders of new transactions, and SignerOf the senders in a block.
	Signer() types.Signer
	SignerOf(number *big.Int, time uint64) types.Signer
	// Unsigned reports whether a transaction names its sender without that sender's signature.
	Unsigned(tx *types.Transaction) bool
	// Admit may change the checks for the message of a transaction. An error makes the transaction
	// invalid in a block with these rules.
	Admit(config *params.ChainConfig, tx *types.Transaction, msg *core.Message) error
}

// ethereum is the Variant without differences.
type ethereum struct{ config *params.ChainConfig }

func (e ethereum) ConfigAt(uint64) *params.ChainConfig { return e.config }

func (e ethereum) Signer() types.Signer { return types.LatestSigner(e.config) }

func (e ethereum) SignerOf(number *big.Int, time uint64) types.Signer {
	return types.MakeSigner(e.config, number, time)
}

func (ethereum) Unsigned(*types.Transaction) bool { return false }

func (ethereum) Admit(*params.ChainConfig, *types.Transaction, *core.Message) error { return nil }

// Develop makes the executor follow a variant of Ethereum's rules. It must be called before the
// executor is used.
func (x *Executor) Develop(v Variant) { x.variant, x.signer = v, v.Signer() }

// Impersonates reports whether Develop was called, so that a transaction may lack its sender's
// signature.
func (x *Executor) Impersonates() bool {
	_, plain := x.variant.(ethereum)
	return !plain
}

// DecodeSigned is DecodeTransaction for a transaction from a client. It returns types.ErrInvalidSig for
// the signature of an impersonated account, which only the node itself may make.
func (x *Executor) DecodeSigned(raw []byte) (*types.Transaction, error) {
	tx, err := DecodeTransaction(raw)
	if err == nil && x.variant.Unsigned(tx) {
		return nil, types.ErrInvalidSig
	}
	return tx, err
}

// NextConfig returns the rules with the chain id of the blocks that are not made yet.
func (x *Executor) NextConfig() *params.ChainConfig { return x.variant.ConfigAt(math.MaxUint64) }

// at returns the executor with the chain id of a block.
func (x *Executor) at(number uint64) *Executor {
	config := x.variant.ConfigAt(number)
	if config == x.config {
		return x
	}
	other := *x
	other.config = config
	return &other
}

// after returns the executor for messages on the state after h's block.
func (x *Executor) after(h *types.Header) *Executor { return x.at(h.Number.Uint64() + 1) }

// messageOf returns the message of a transaction. Limits take the place of EIP-7825's cap.
func (x *Executor) messageOf(tx *types.Transaction, signer types.Signer, baseFee *big.Int) (*core.Message, error) {
	msg, err := core.TransactionToMessage(tx, signer, baseFee)
	if err != nil {
		return nil, err
	}
	if err := x.variant.Admit(x.config, tx, msg); err != nil {
		return nil, err
	}
	return msg.SkipGasLimitCapCheck(), nil
}
