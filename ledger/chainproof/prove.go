package chainproof

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/ethereum/go-ethereum/trie"
)

// The limits of the format.
const (
	maxBytes   = 8 << 20 // of evidence
	MaxHeaders = 257     // the block's and 256 later ones
	MaxSlots   = 256
)

const version = 1

// The first byte of a subject.
const (
	ofBlock = iota
	ofTransaction
	ofAccount
)

// A Proof is the part of evidence below the header of its block. The zero Proof is for the block itself.
type Proof struct {
	subject []byte
	nodes   preimages
}

// ProveTransaction returns the proof of one transaction, given all transactions and receipts of its block. It
// builds both tries in memory.
func ProveTransaction(txs types.Transactions, receipts types.Receipts, index uint32) (Proof, error) {
	p := Proof{subject: binary.BigEndian.AppendUint32([]byte{ofTransaction}, index)}
	for _, list := range []types.DerivableList{txs, receipts} {
		t := trie.NewEmpty(nil)
		for i := range list.Len() {
			var value bytes.Buffer
			list.EncodeIndex(i, &value)
			t.MustUpdate(indexKey(uint32(i)), value.Bytes()) // only a trie with a database can fail
		}
		t.Hash() // or Prove hashes the trie again for each node of the path
		if err := t.Prove(indexKey(index), &p.nodes); err != nil {
			return Proof{}, err
		}
	}
	return p, nil
}

func indexKey(index uint32) []byte { return rlp.AppendUint64(nil, uint64(index)) }

// A Trie writes the nodes on the path to a hashed key, beginning with the root. go-ethereum's tries implement it.
type Trie interface {
	Prove(key []byte, nodes ethdb.KeyValueWriter) error
}

// ProveAccount returns the proof of an account and of at most MaxSlots slots, which may repeat and have any
// order. storage is the account's trie, or nil if that is empty. The errors are those of the tries.
func ProveAccount(accounts, storage Trie, address common.Address, slots []common.Hash) (Proof, error) {
	slots = slices.Compact(slices.SortedFunc(slices.Values(slots), common.Hash.Cmp))
	p := Proof{subject: binary.BigEndian.AppendUint16(append([]byte{ofAccount}, address[:]...), uint16(len(slots)))}
	if err := accounts.Prove(crypto.Keccak256(address[:]), &p.nodes); err != nil {
		return Proof{}, err
	}
	for _, slot := range slots {
		p.subject = append(p.subject, slot[:]...)
		if storage == nil {
			continue
		}
		if err := storage.Prove(crypto.Keccak256(slot[:]), &p.nodes); err != nil {
			return Proof{}, err
		}
	}
	return p, nil
}

// Evidence returns the encoded evidence. headers ascend from the proof's block to the marked block, so there
// is at least one. Evidence verifies its result, and the errors are those of Verify.
func (p Proof) Evidence(headers []*types.Header) ([]byte, error) {
	if p.subject == nil {
		p.subject = []byte{ofBlock}
	}
	var chain preimages
	for _, h := range slices.Backward(headers) {
		encoded, err := rlp.EncodeToBytes(h)
		if err != nil {
			return nil, fmt.Errorf("%w: header %d: %w", errEvidence, h.Number, err)
		}
		chain.add(encoded)
	}
	evidence := slices.Concat(binary.BigEndian.AppendUint64([]byte{version}, headers[0].Number.Uint64()), p.subject, chain, p.nodes)
	if _, err := Verify(headers[len(headers)-1].Hash(), evidence); err != nil {
		return nil, err
	}
	return evidence, nil
}

// preimages is an encoded sequence of preimages.
type preimages []byte

func (p *preimages) add(preimage []byte) {
	*p = append(binary.BigEndian.AppendUint32(*p, uint32(len(preimage))), preimage...)
}

// Put implements ethdb.KeyValueWriter.
func (p *preimages) Put(_, node []byte) error {
	p.add(node)
	return nil
}

// Delete implements ethdb.KeyValueWriter.
func (*preimages) Delete([]byte) error { return errors.ErrUnsupported }
