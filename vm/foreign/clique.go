package foreign

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
)

// go-ethereum's Clique cannot verify Besu's chains: it insists on the base fee of EIP-1559, and
// refuses the forks from Shanghai on. So this file follows EIP-225 itself.

// vanityLength is the number of free bytes at the start of extraData.
const vanityLength = 32

var errCliqueExtra = errors.New("its extraData is not Clique's: 32 bytes, the signers, and a seal")

func cliqueSigner(h *types.Header) (common.Address, error) {
	end := len(h.Extra) - crypto.SignatureLength
	if end < vanityLength {
		return common.Address{}, errCliqueExtra
	}
	return signerOf(withExtra(h, h.Extra[:end]).Hash().Bytes(), h.Extra[end:])
}

// checkpointSigners returns the list in the header of a checkpoint.
func checkpointSigners(h *types.Header) (signers []common.Address, err error) {
	end := len(h.Extra) - crypto.SignatureLength
	if end < vanityLength || (end-vanityLength)%common.AddressLength != 0 {
		return nil, errCliqueExtra
	}
	for signer := range slices.Chunk(h.Extra[vanityLength:end], common.AddressLength) {
		signers = append(signers, common.Address(signer))
	}
	return signers, nil
}

// cliqueState is the snapshot of EIP-225.
type cliqueState struct {
	epoch   uint64
	signers map[common.Address]uint64 // with the last block that each has signed; 0: none is known
	votes   map[vote]struct{}         // each for the opposite of what the candidate is now
}

type vote struct{ signer, candidate common.Address }

// cliqueStateAt returns the state after a verified block. It reads the headers since the last
// checkpoint.
func cliqueStateAt(epoch uint64, chain Chain, head uint64) (*cliqueState, error) {
	s := &cliqueState{epoch, make(map[common.Address]uint64), make(map[vote]struct{})}
	for first, number := head-head%epoch, head-head%epoch; number <= head; number++ {
		h := chain.HeaderByNumber(number)
		if h == nil {
			return nil, fmt.Errorf("block %d is missing", number)
		}
		if number == first {
			listed, err := checkpointSigners(h)
			if err != nil {
				return nil, fmt.Errorf("block %d: %w", number, err)
			}
			for _, signer := range listed {
				s.signers[signer] = 0
			}
		}
		if number == 0 {
			continue
		}
		signer, err := cliqueSigner(h)
		if err != nil {
			return nil, fmt.Errorf("block %d: %w", number, err)
		}
		s.apply(h, signer)
	}
	return s, nil
}

func (s *cliqueState) verify(h *types.Header, signer common.Address) error {
	number := h.Number.Uint64()
	switch last, authorized := s.signers[signer]; {
	case !authorized:
		return fmt.Errorf("its seal is from %v, which is not a signer", signer)
	case last > 0 && number-last <= uint64(len(s.signers)/2):
		return fmt.Errorf("its seal is from %v, which has just signed block %d", signer, last)
	}
	if number%s.epoch == 0 {
		listed, err := checkpointSigners(h)
		if err != nil {
			return err
		}
		if want := slices.SortedFunc(maps.Keys(s.signers), common.Address.Cmp); !slices.Equal(listed, want) {
			return fmt.Errorf("it lists the signers %v, and the votes give %v", listed, want)
		}
	}
	s.apply(h, signer)
	return nil
}

// apply counts the vote of a block. A block without a vote proposes to drop the zero address.
func (s *cliqueState) apply(h *types.Header, signer common.Address) {
	if s.signers[signer] = h.Number.Uint64(); h.Number.Uint64()%s.epoch == 0 {
		clear(s.votes)
	}
	candidate := h.Coinbase
	_, isSigner := s.signers[candidate]
	delete(s.votes, vote{signer, candidate})
	if add := h.Nonce != (types.BlockNonce{}); add != isSigner {
		s.votes[vote{signer, candidate}] = struct{}{}
	}
	count := 0
	for v := range s.votes {
		if v.candidate == candidate {
			count++
		}
	}
	if count <= len(s.signers)/2 {
		return
	}
	if s.signers[candidate] = 0; isSigner {
		delete(s.signers, candidate)
	}
	maps.DeleteFunc(s.votes, func(v vote, _ struct{}) bool { return v.candidate == candidate || v.signer == candidate })
}
