package chainproof

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/ethereum/go-ethereum/trie"
)

// errEvidence begins every error of Verify.
var errEvidence = errors.New("the evidence is invalid")

// Verify checks evidence from an untrusted source against the trusted hash of a block. Its work is linear in
// the length of the evidence, which may have 8 MiB. An error names the check that has failed.
func Verify(mark common.Hash, evidence []byte) (*Facts, error) {
	facts, err := verify(mark, evidence)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errEvidence, err)
	}
	return facts, nil
}

func verify(mark common.Hash, evidence []byte) (*Facts, error) {
	if len(evidence) > maxBytes {
		return nil, fmt.Errorf("it has %d bytes, and the limit is %d", len(evidence), maxBytes)
	}
	r := &reader{rest: evidence}
	q, err := r.question()
	if err != nil {
		return nil, err
	}
	h, hash, err := r.header(mark, q.block)
	if err != nil {
		return nil, err
	}
	facts := &Facts{Block: Block{Number: q.block, Hash: hash, Time: timeOf(h), StateRoot: h.Root}}
	switch q.kind {
	case ofTransaction:
		facts.Transaction, err = r.transaction(h, q.index)
	case ofAccount:
		facts.Account, err = r.account(h.Root, q.address, q.slots)
	}
	if err == nil && len(r.rest) > 0 {
		err = fmt.Errorf("%d bytes follow the proof", len(r.rest))
	}
	return facts, err
}

// timeOf returns the time of a block. Blocks from GoQuorum's Raft count nanoseconds.
func timeOf(h *types.Header) time.Time {
	const earliestNano = 1e18 // September 2001
	if h.Time >= earliestNano {
		return time.Unix(int64(h.Time/1e9), 0).UTC()
	}
	return time.Unix(int64(h.Time), 0).UTC()
}

// A reader consumes evidence from the front.
type reader struct {
	rest []byte
	err  error // the first failure of fixed or Get
}

var errShort = errors.New("it ends too early")

// fixed returns the next field of a small, constant length, or zeros after an error.
func (r *reader) fixed(length int) (field []byte) {
	if len(r.rest) < length {
		r.err = errShort
		return make([]byte, length)
	}
	field, r.rest = r.rest[:length], r.rest[length:]
	return field
}

// A question is the start of evidence, which no hash covers.
type question struct {
	block   uint64
	kind    byte
	index   uint32
	address common.Address
	slots   []common.Hash
}

func (r *reader) question() (q question, _ error) {
	if v := r.fixed(1)[0]; r.err == nil && v != version {
		return q, fmt.Errorf("it has version %d, and this program reads version %d", v, version)
	}
	q.block = binary.BigEndian.Uint64(r.fixed(8))
	switch q.kind = r.fixed(1)[0]; q.kind {
	case ofBlock:
	case ofTransaction:
		q.index = binary.BigEndian.Uint32(r.fixed(4))
	case ofAccount:
		q.address = common.Address(r.fixed(common.AddressLength))
		count := int(binary.BigEndian.Uint16(r.fixed(2)))
		if count > MaxSlots {
			return q, fmt.Errorf("it has %d slots, and the limit is %d", count, MaxSlots)
		}
		for i := range count {
			q.slots = append(q.slots, common.Hash(r.fixed(common.HashLength)))
			if r.err == nil && i > 0 && q.slots[i-1].Cmp(q.slots[i]) >= 0 {
				return q, errors.New("the slots do not ascend")
			}
		}
	default:
		return q, fmt.Errorf("its subject has the unknown kind %d", q.kind)
	}
	return q, r.err
}

// Get implements ethdb.KeyValueReader. It returns the next preimage, which must have the hash (invariant 1).
func (r *reader) Get(hash []byte) (preimage []byte, _ error) {
	length := binary.BigEndian.Uint32(r.fixed(4))
	if r.err != nil || uint64(length) > uint64(len(r.rest)) {
		r.err = errShort
		return nil, r.err
	}
	preimage, r.rest = r.rest[:length], r.rest[length:]
	if crypto.Keccak256Hash(preimage) != common.Hash(hash) {
		r.err = fmt.Errorf("the next bytes do not have the hash %#x", hash)
		return nil, r.err
	}
	return preimage, nil
}

// Has implements ethdb.KeyValueReader.
func (*reader) Has([]byte) (bool, error) { return false, errors.ErrUnsupported }

// header follows the parents from the marked block to the block with a number. It returns that block's header
// and hash.
func (r *reader) header(hash common.Hash, number uint64) (*types.Header, common.Hash, error) {
	for range MaxHeaders {
		h := new(types.Header)
		encoded, err := r.Get(hash[:])
		if err == nil {
			err = rlp.DecodeBytes(encoded, h)
		}
		if err != nil {
			return nil, hash, fmt.Errorf("the headers from the mark to block %d: %w", number, err)
		}
		if h.Number.IsUint64() && h.Number.Uint64() == number {
			return h, hash, nil
		}
		hash = h.ParentHash
	}
	return nil, hash, fmt.Errorf("block %d is not among the %d blocks up to the mark", number, MaxHeaders)
}

// lookUp consumes the path to a key. It returns the value, or nil if the trie lacks the key.
func (r *reader) lookUp(root common.Hash, key []byte) ([]byte, error) {
	if root == types.EmptyRootHash {
		return nil, nil
	}
	value, err := trie.VerifyProof(root, key, r)
	if r.err != nil { // VerifyProof calls every such node missing
		return nil, r.err
	}
	return value, err
}

// element consumes the path to a transaction or a receipt, and decodes it.
func (r *reader) element(root common.Hash, index uint32, into interface{ UnmarshalBinary([]byte) error }) error {
	value, err := r.lookUp(root, indexKey(index))
	if err != nil {
		return err
	} else if value == nil {
		return errors.New("the block has no such index")
	}
	return into.UnmarshalBinary(value)
}

func (r *reader) transaction(h *types.Header, index uint32) (*Transaction, error) {
	tx, receipt := new(types.Transaction), new(types.Receipt)
	if err := r.element(h.TxHash, index, tx); err != nil {
		return nil, fmt.Errorf("the path to transaction %d: %w", index, err)
	}
	if err := r.element(h.ReceiptHash, index, receipt); err != nil {
		return nil, fmt.Errorf("the path to the outcome of transaction %d: %w", index, err)
	}
	if len(receipt.PostState) > 0 {
		return nil, fmt.Errorf("block %d is older than EIP-658, so it does not say whether transaction %d has succeeded", h.Number, index)
	}
	from, err := senderOf(tx)
	if err != nil {
		return nil, fmt.Errorf("the signature of transaction %d: %w", index, err)
	}
	t := &Transaction{
		Hash: tx.Hash(), Index: index, From: from, To: tx.To(), Value: (*hexutil.Big)(tx.Value()), Nonce: tx.Nonce(), Input: tx.Data(),
		Succeeded: receipt.Status == types.ReceiptStatusSuccessful, Events: make([]Event, len(receipt.Logs)),
	}
	if t.To == nil && t.Succeeded {
		t.Created = new(crypto.CreateAddress(from, t.Nonce))
	}
	for i, l := range receipt.Logs {
		t.Events[i] = Event{l.Address, l.Topics, l.Data}
	}
	return t, nil
}

// senderOf recovers the sender with the transaction's own chain id, which the chain has already checked.
func senderOf(tx *types.Transaction) (common.Address, error) {
	if !tx.Protected() {
		return types.FrontierSigner{}.Sender(tx)
	} else if tx.ChainId().Sign() <= 0 { // go-ethereum would panic
		return common.Address{}, types.ErrInvalidChainId
	}
	return types.LatestSignerForChainID(tx.ChainId()).Sender(tx)
}

func (r *reader) account(root common.Hash, address common.Address, slots []common.Hash) (*Account, error) {
	state := types.NewEmptyStateAccount()
	value, err := r.lookUp(root, crypto.Keccak256(address[:]))
	if value != nil {
		err = rlp.DecodeBytes(value, state)
	}
	if err != nil {
		return nil, fmt.Errorf("the path to the account %v: %w", address, err)
	}
	a := &Account{Address: address, Exists: value != nil, Balance: (*hexutil.Big)(state.Balance.ToBig()), Nonce: state.Nonce, Slots: make([]Slot, len(slots))}
	if a.Exists {
		a.CodeHash = common.BytesToHash(state.CodeHash)
	}
	for i, key := range slots {
		word, err := r.lookUp(state.Root, crypto.Keccak256(key[:]))
		if word != nil {
			word, _, err = rlp.SplitString(word)
		}
		if err != nil {
			return nil, fmt.Errorf("the path to the slot %v: %w", key, err)
		}
		a.Slots[i] = Slot{key, common.BytesToHash(word)}
	}
	return a, nil
}
