package foreign

import (
	"errors"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
)

// Signers returns the accounts that have sealed a header, in its sealed form. It takes most of the
// time of a verification and needs no other header, so it may run ahead and in parallel.
func (e *Engine) Signers(sealed *types.Header) ([]common.Address, error) {
	switch {
	case !e.Signs(sealed):
		return nil, nil
	case e.Kind == BFT:
		return committers(sealed)
	}
	signer, err := cliqueSigner(sealed)
	return []common.Address{signer}, err
}

// A Chain is what a Verifier reads of the blocks before the next one.
type Chain interface {
	Config() *params.ChainConfig
	// HeaderByNumber returns a hashed header; nil if it is missing.
	HeaderByNumber(number uint64) *types.Header
	// Call returns the answer of a contract in the state after the newest block.
	Call(contract common.Address, input []byte) ([]byte, error)
}

// A Verifier checks consecutive headers, so that each is signed by accounts that the genesis has
// authorized, directly or through earlier blocks. It does not repeat the validators' checks of the
// period, the gas limit and the base fee.
type Verifier struct {
	engine *Engine
	chain  Chain
	clique *cliqueState // nil, except for Clique
}

// NewVerifier returns a verifier for the blocks after head.
func (e *Engine) NewVerifier(chain Chain, head *types.Header) (v *Verifier, err error) {
	v = &Verifier{engine: e, chain: chain}
	if e.Kind == Clique && (e.Signs(head) || head.Number.Sign() == 0) {
		v.clique, err = cliqueStateAt(e.Epoch, chain, head.Number.Uint64())
	}
	return v, err
}

// Verify checks the hashed header of the next block, with the result of Signers. After an error the
// verifier must not be used.
func (v *Verifier) Verify(parent, h *types.Header, signers []common.Address) error {
	forks := CheckForks(v.chain.Config(), h)
	switch {
	case h.Difficulty.Sign() == 0 || parent.Difficulty.Sign() == 0 && parent.Number.Sign() > 0:
		return fmt.Errorf("it has the difficulty %v after %v, and the genesis names no change to proof of stake", h.Difficulty, parent.Difficulty)
	case h.Time < parent.Time:
		return fmt.Errorf("its timestamp %d is before its parent's, %d", h.Time, parent.Time)
	case forks != nil:
		return forks
	case v.engine.Kind == Clique:
		return v.clique.verify(h, signers[0])
	case v.engine.Kind == BFT:
		return v.verifyBFT(parent, h, signers)
	}
	return nil
}

// CheckForks returns an error if the fields of a header show other forks than config has there.
func CheckForks(config *params.ChainConfig, h *types.Header) error {
	switch {
	case config.IsLondon(h.Number) != (h.BaseFee != nil):
		return fmt.Errorf("its base fee is %v, which contradicts londonBlock in the genesis", h.BaseFee)
	case config.IsCancun(h.Number, h.Time) != (h.ExcessBlobGas != nil):
		return errors.New("its fields for blobs contradict cancunTime in the genesis")
	}
	return nil
}
