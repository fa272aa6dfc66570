package foreign

import (
	"errors"
	"fmt"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"
	"github.com/holiman/uint256"
)

// A Kind is a family of consensus protocols.
type Kind string

// The kinds of engines.
const (
	// Ethereum is proof of work, and then proof of stake. go-ethereum has its rules.
	Ethereum Kind = ""
	// Clique is EIP-225.
	Clique Kind = "clique"
	// BFT is Istanbul, IBFT 2.0 or QBFT.
	BFT Kind = "bft"
	// Unsealed blocks have Ethereum's rewards, and nothing that the genesis could verify. They come
	// from GoQuorum's Raft, or from Besu's proof of work with a fixed difficulty or fee.
	Unsealed Kind = "unsealed"
)

// An Engine is the part of another client's genesis that go-ethereum's ChainConfig lacks. The zero
// value is Ethereum's engine.
type Engine struct {
	Kind     Kind     `json:"kind,omitempty"`
	Epoch    uint64   `json:"epoch,omitempty"`    // blocks between two checkpoints of Clique
	GoQuorum bool     `json:"goQuorum,omitempty"` // the client was GoQuorum
	FixedFee bool     `json:"fixedFee,omitempty"` // the base fee does not follow EIP-1559
	Changes  []Change `json:"changes,omitempty"`  // of a BFT chain, the earliest first

	CodeSizes []CodeSize `json:"codeSizes,omitempty"` // of the entries that have begun, the last counts
}

// A CodeSize is the limit for the code of new contracts, from a block on.
type CodeSize struct {
	From  uint64 `json:"from"`
	Bytes uint64 `json:"bytes"`
}

// CodeSizeAt returns the limit for new code in a block, in bytes; 0: as in EIP-170.
func (e *Engine) CodeSizeAt(number uint64) (size uint64) {
	for _, s := range e.CodeSizes {
		if s.From <= number {
			size = s.Bytes
		}
	}
	return size
}

// A Change is a setting of a BFT chain's genesis, or one of its transitions. Empty fields keep
// their values.
type Change struct {
	From        uint64           `json:"from"`                  // a block number, or in Besu also a time
	Reward      *uint256.Int     `json:"reward,omitempty"`      // wei for each block
	Beneficiary *common.Address  `json:"beneficiary,omitempty"` // of fees and rewards; zero: the proposer
	Validators  []common.Address `json:"validators,omitempty"`  // replace the validators without a vote
	Contract    *common.Address  `json:"contract,omitempty"`    // answers getValidators(); zero: none
}

// appliesTo reports whether the change has happened at h's block.
func (c *Change) appliesTo(h *types.Header) bool {
	const earliestTime = 1_400_000_000 // before Ethereum, and above every block number
	if c.From >= earliestTime {
		return c.From <= h.Time
	}
	return c.From <= h.Number.Uint64()
}

// at returns the reward, the beneficiary and the contract of h's block.
func (e *Engine) at(h *types.Header) (reward uint256.Int, beneficiary, contract common.Address) {
	for _, c := range e.Changes {
		if !c.appliesTo(h) {
			continue
		}
		if c.Reward != nil {
			reward = *c.Reward
		}
		if c.Beneficiary != nil {
			beneficiary = *c.Beneficiary
		}
		if c.Contract != nil {
			contract = *c.Contract
		}
	}
	return reward, beneficiary, contract
}

// Validate returns an error if the fields do not describe an engine.
func (e *Engine) Validate() error {
	switch e.Kind {
	case Ethereum, BFT, Unsealed:
		return nil
	case Clique:
		if e.Epoch == 0 {
			return errors.New("clique needs an epoch")
		}
		return nil
	}
	return fmt.Errorf("unknown kind %q", e.Kind)
}

// Signs reports whether validators have signed h's block. A block without difficulty is from proof
// of stake, to which a chain may have changed.
func (e *Engine) Signs(h *types.Header) bool {
	return (e.Kind == Clique || e.Kind == BFT) && h.Difficulty.Sign() > 0 && h.Number.Sign() > 0
}

// Hashed returns the hashed form of a sealed header, or h itself if the forms are equal.
func (e *Engine) Hashed(h *types.Header) (*types.Header, error) {
	if e.Kind != BFT || !e.Signs(h) {
		return h, nil
	}
	x, err := parseExtra(h.Extra)
	if err != nil {
		return nil, err
	}
	return withExtra(h, x.hashed()), nil
}

// Executed returns the executed form of a hashed header, or h itself if the forms are equal.
func (e *Engine) Executed(config *params.ChainConfig, h *types.Header) *types.Header {
	if e.Kind != Clique && e.Kind != BFT || h.Difficulty.Sign() == 0 { // calls run in block 0 too
		return h
	}
	executed := types.CopyHeader(h)
	executed.Coinbase = e.coinbase(h)
	if config.IsShanghai(h.Number, h.Time) { // go-ethereum has these forks only after the merge
		executed.Difficulty = new(big.Int)
	}
	return executed
}

// coinbase returns the result of the instruction COINBASE. Block 0 has no seal, so its coinbase
// counts.
func (e *Engine) coinbase(h *types.Header) common.Address {
	if _, fixed, _ := e.at(h); fixed != (common.Address{}) && !e.GoQuorum {
		return fixed
	}
	if author, err := e.author(h); err == nil {
		return author
	}
	return h.Coinbase
}

// Beneficiary returns the account that gets the fees and the reward of a signed block, or nil if
// the proposer gets them. Besu shows that account to contracts as the coinbase; GoQuorum does not.
func (e *Engine) Beneficiary(h *types.Header) *common.Address {
	if _, fixed, _ := e.at(h); fixed != (common.Address{}) {
		return &fixed
	}
	return nil
}

// author returns the proposer of a block. Clique and Istanbul use the coinbase for votes.
func (e *Engine) author(h *types.Header) (common.Address, error) {
	if e.Kind == Clique {
		return cliqueSigner(h)
	}
	x, err := parseExtra(h.Extra)
	if err != nil || x.protocol != istanbul {
		return h.Coinbase, err
	}
	seal := x.proposer
	x.proposer = nil
	return signerOf(crypto.Keccak256(withExtra(h, x.hashed()).Hash().Bytes()), seal)
}

// Reward returns the wei that a signed block pays to its beneficiary, or nil.
func (e *Engine) Reward(h *types.Header) *uint256.Int {
	reward, _, _ := e.at(h)
	if reward.IsZero() {
		return nil
	}
	if x, err := parseExtra(h.Extra); err != nil || x.protocol == istanbul { // rewards begin with QBFT
		return nil
	}
	return &reward
}

// Private reports whether a transaction is the public trace of a private one: the payload is in a
// private transaction manager, and only some members have its effects.
func (e *Engine) Private(config *params.ChainConfig, tx *types.Transaction) bool {
	if e.Kind == Ethereum {
		return false
	}
	if v, _, _ := tx.RawSignatureValues(); e.GoQuorum && config.ChainID.Cmp(common.Big1) != 0 && v.IsUint64() && (v.Uint64() == 37 || v.Uint64() == 38) {
		return true
	}
	if tx.To() == nil || len(tx.Data()) < common.HashLength {
		return false
	}
	switch *tx.To() { // the precompiles for markers, of GoQuorum and of Besu
	case common.Address{19: 0x7a}, common.Address{19: 0x7c}, common.Address{19: 0x7d}, common.Address{19: 0x7e}:
		return true
	}
	return false
}

// Seconds returns the time of a block in seconds since 1970. GoQuorum's Raft counts nanoseconds.
func Seconds(h *types.Header) uint64 {
	if h.Difficulty == nil || h.Difficulty.Sign() == 0 { // a development chain may have any time
		return h.Time
	}
	return SecondsOf(h.Time)
}

// SecondsOf is Seconds for a timestamp without its header.
func SecondsOf(timestamp uint64) uint64 {
	const earliestNano = 1e18 // September 2001
	if timestamp >= earliestNano {
		return timestamp / 1e9
	}
	return timestamp
}

func withExtra(h *types.Header, extra []byte) *types.Header {
	changed := *h
	changed.Extra = extra
	return &changed
}

func signerOf(digest, seal []byte) (common.Address, error) {
	key, err := crypto.Ecrecover(digest, seal)
	if err != nil {
		return common.Address{}, fmt.Errorf("a seal is not a signature: %w", err)
	}
	return common.BytesToAddress(crypto.Keccak256(key[1:])), nil
}
