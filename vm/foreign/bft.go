package foreign

import (
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"
)

type protocol int

const (
	istanbul protocol = iota
	ibft2
	qbft
)

// extra is the extraData of a BFT header, sealed or hashed; doc.go has the layouts.
type extra struct {
	protocol   protocol
	vanity     []byte
	validators []common.Address // of this block; empty if a contract has them
	vote       rlp.RawValue
	round      []byte
	proposer   []byte
	seals      [][]byte
}

func parseExtra(raw []byte) (extra, error) {
	var old struct {
		Validators []common.Address
		Proposer   []byte
		Seals      [][]byte
	}
	if len(raw) > vanityLength && rlp.DecodeBytes(raw[vanityLength:], &old) == nil {
		return extra{protocol: istanbul, vanity: raw[:vanityLength], validators: old.Validators, proposer: old.Proposer, seals: old.Seals}, nil
	}
	var list struct {
		Vanity     []byte
		Validators []common.Address
		Vote       rlp.RawValue
		Round      *[]byte  `rlp:"optional"`
		Seals      [][]byte `rlp:"optional"`
	}
	if err := rlp.DecodeBytes(raw, &list); err != nil {
		return extra{}, fmt.Errorf("its extraData is not from Istanbul, IBFT 2.0 or QBFT: %w", err)
	}
	x := extra{protocol: ibft2, vanity: list.Vanity, validators: list.Validators, vote: list.Vote, seals: list.Seals}
	if list.Round != nil {
		if x.round = *list.Round; len(x.round) != 4 { // QBFT omits leading zeros
			x.protocol = qbft
		}
	}
	return x, nil
}

// hashed returns the extraData that the block's hash covers.
func (x *extra) hashed() []byte {
	switch x.protocol {
	case istanbul:
		return slices.Concat(x.vanity, encode(x.validators, x.proposer, []any{}))
	case ibft2:
		return encode(x.vanity, x.validators, x.vote)
	}
	return encode(x.vanity, x.validators, x.vote, []byte{}, []any{})
}

// committed returns the digest that the commit seals of h sign.
func (x *extra) committed(h *types.Header) []byte {
	switch x.protocol {
	case istanbul:
		const commit = 2 // the code of the message
		return crypto.Keccak256(withExtra(h, x.hashed()).Hash().Bytes(), []byte{commit})
	case ibft2:
		return withExtra(h, encode(x.vanity, x.validators, x.vote, x.round)).Hash().Bytes()
	}
	return withExtra(h, encode(x.vanity, x.validators, x.vote, x.round, []any{})).Hash().Bytes()
}

func encode(items ...any) []byte {
	list, err := rlp.EncodeToBytes(items)
	if err != nil {
		panic(fmt.Sprintf("foreign: extraData: %v", err)) // all items are bytes or lists of bytes
	}
	return list
}

// candidate returns the account about which h votes, or the zero address.
func (x *extra) candidate(h *types.Header) common.Address {
	if x.protocol == istanbul {
		return h.Coinbase
	}
	var vote struct {
		Candidate common.Address
		Add       rlp.RawValue
	}
	_ = rlp.DecodeBytes(x.vote, &vote) // most blocks have no vote
	return vote.Candidate
}

// committers returns the signers of a header's commit seals.
func committers(sealed *types.Header) (signers []common.Address, err error) {
	x, err := parseExtra(sealed.Extra)
	if err != nil {
		return nil, err
	}
	digest := x.committed(sealed)
	for _, seal := range x.seals {
		signer, err := signerOf(digest, seal)
		if err != nil {
			return nil, err
		}
		if slices.Contains(signers, signer) {
			return nil, fmt.Errorf("it has two seals from %v", signer)
		}
		signers = append(signers, signer)
	}
	return signers, nil
}

// tolerated returns the number of faulty validators that BFT tolerates among n.
func tolerated(n int) int { return (n - 1) / 3 }

// verifyBFT checks that a quorum of the block's validators has sealed it, and that these validators
// follow from the parent's.
func (v *Verifier) verifyBFT(parent, h *types.Header, signers []common.Address) error {
	x, err := parseExtra(h.Extra)
	if err != nil {
		return err
	}
	validators := x.validators
	if len(validators) == 0 {
		if validators, err = v.askContract(h); err != nil {
			return err
		}
	}
	quorum := (2*len(validators) + 2) / 3
	if v.engine.GoQuorum || x.protocol == istanbul { // their first versions needed less
		quorum = min(quorum, 2*tolerated(len(validators))+1)
	}
	for _, signer := range signers {
		if !slices.Contains(validators, signer) {
			return fmt.Errorf("it has a seal from %v, which is not a validator", signer)
		}
	}
	if len(signers) < max(quorum, 1) {
		return fmt.Errorf("it has %d seals, and its %d validators need %d", len(signers), len(validators), quorum)
	}
	if len(x.validators) == 0 || v.endorsed(parent, h, signers) {
		return nil
	}
	return errors.New("its seals are from validators that neither its parent nor the genesis has authorized")
}

// endorsed reports whether at least one honest validator from before h is among its signers, as in
// Tendermint's light client. That validator has checked the new list against the votes, so the
// clients' ways of counting votes do not matter here.
func (v *Verifier) endorsed(parent, h *types.Header, signers []common.Address) bool {
	enough := func(trusted []common.Address) bool {
		others := slices.DeleteFunc(slices.Clone(signers), func(s common.Address) bool { return slices.Contains(trusted, s) })
		return len(signers)-len(others) > tolerated(len(trusted))
	}
	if x, err := parseExtra(parent.Extra); err == nil { // a genesis with a contract may have none
		// Below four validators, a new one may be a quorum of GoQuorum by itself.
		if enough(x.validators) || tolerated(len(x.validators)) == 0 && slices.Contains(signers, x.candidate(parent)) {
			return true
		}
	}
	for _, c := range v.engine.Changes { // the clients replace the list at the block, or at the next one
		if c.appliesTo(h) && (!c.appliesTo(parent) || c.From == parent.Number.Uint64()) && enough(c.Validators) {
			return true
		}
	}
	for _, at := range []*types.Header{h, parent} {
		if listed, err := v.askContract(at); err == nil && enough(listed) {
			return true
		}
	}
	return false
}

// askContract calls getValidators() of the contract that the genesis names for h's block.
func (v *Verifier) askContract(h *types.Header) ([]common.Address, error) {
	_, _, contract := v.engine.at(h)
	if contract == (common.Address{}) {
		return nil, errors.New("it lists no validators, and the genesis names no contract for them")
	}
	answer, err := v.chain.Call(contract, crypto.Keccak256([]byte("getValidators()"))[:4])
	if err != nil {
		return nil, fmt.Errorf("getValidators() of %v: %w", contract, err)
	}
	list := abi.Type{T: abi.SliceTy, Elem: &abi.Type{T: abi.AddressTy, Size: common.AddressLength}}
	values, err := abi.Arguments{{Type: list}}.Unpack(answer)
	if err != nil {
		return nil, fmt.Errorf("getValidators() of %v: %w", contract, err)
	}
	return values[0].([]common.Address), nil
}
