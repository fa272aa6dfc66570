package index

import (
	"fmt"
	"sync"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"
)

// This file reads single transactions and receipts of a block, which may have ten thousand. Package rawdb can do
// that too, but it copies and hashes the block for each one, so a client that asks for all would take quadratic time.

// itemOverhead is about the memory of a transaction or receipt beside its encoding, in bytes.
const itemOverhead = 40

// Included is a transaction with its place in the chain.
type Included struct {
	Tx        *types.Transaction
	Header    *types.Header
	BlockHash common.Hash
	Index     uint64 // in the block
}

// A StoredBody has the transactions of a block in RLP. Its methods may be called concurrently.
type StoredBody struct {
	txs  [][]byte // in the encoding of EIP-2718
	size int

	mu struct {
		sync.Mutex
		prefixes [][8]byte // of the hashes of the first transactions, as far as Find has come
	}
}

// SplitBody finds the transactions in a value of the table chaindb.Bodies, and keeps the value. Its
// error wraps consensus.ErrCorrupt.
func SplitBody(value []byte) (*StoredBody, error) {
	rest, err := transactionsOf(value)
	if err != nil {
		return nil, malformed(err)
	}
	count, err := rlp.CountValues(rest)
	b := &StoredBody{txs: make([][]byte, count), size: len(value) + count*itemOverhead}
	for i := 0; i < count && err == nil; i++ {
		b.txs[i], rest, err = splitTransaction(rest)
	}
	return b, malformed(err)
}

// Len returns the number of transactions.
func (b *StoredBody) Len() int { return len(b.txs) }

// Size returns about the bytes of memory that b holds.
func (b *StoredBody) Size() int { return b.size }

// Find returns the index of the transaction with a hash, or -1.
func (b *StoredBody) Find(hash common.Hash) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, tx := range b.txs {
		if i == len(b.mu.prefixes) {
			b.mu.prefixes = append(b.mu.prefixes, [8]byte(crypto.Keccak256(tx)))
		}
		if b.mu.prefixes[i] == [8]byte(hash[:]) && crypto.Keccak256Hash(tx) == hash {
			return i
		}
	}
	return -1
}

// Transaction decodes the transaction with an index below Len. Its error wraps consensus.ErrCorrupt.
func (b *StoredBody) Transaction(i int) (*types.Transaction, error) {
	tx := new(types.Transaction)
	return tx, malformed(tx.UnmarshalBinary(b.txs[i]))
}

// StoredReceipts are the receipts of a block in RLP. They do not change.
type StoredReceipts struct {
	receipts []storedReceipt
	size     int
}

type storedReceipt struct {
	encoded    []byte
	gasBefore  uint64 // of the block's earlier transactions
	logsBefore uint
}

// SplitReceipts finds the receipts in a value of the table chaindb.Receipts, and keeps the value. Its
// error wraps consensus.ErrCorrupt.
func SplitReceipts(value []byte) (*StoredReceipts, error) {
	all, err := rlp.NewListIterator(value)
	if err != nil {
		return nil, malformed(err)
	}
	receipts := make([]storedReceipt, 0, all.Count())
	for next := (storedReceipt{}); all.Next(); {
		next.encoded = all.Value()
		receipts = append(receipts, next)
		gas, logs, _, err := splitReceipt(next.encoded)
		if err != nil {
			return nil, malformed(err)
		}
		count, err := rlp.CountValues(logs)
		if err != nil {
			return nil, malformed(err)
		}
		next.gasBefore, next.logsBefore = gas, next.logsBefore+uint(count)
	}
	return &StoredReceipts{receipts, len(value) + len(receipts)*itemOverhead}, malformed(all.Err())
}

// Size returns about the bytes of memory that s holds.
func (s *StoredReceipts) Size() int { return s.size }

// Receipt decodes the receipt with the index at.TxIndex, and derives its other fields. The caller sets all of
// at except GasUsed and LogIndex. The error wraps consensus.ErrCorrupt.
func (s *StoredReceipts) Receipt(signer types.Signer, at types.DeriveReceiptContext) (*types.Receipt, error) {
	if at.TxIndex >= uint(len(s.receipts)) {
		return nil, malformed(fmt.Errorf("transaction %d has no receipt", at.TxIndex))
	}
	stored, r := s.receipts[at.TxIndex], new(types.Receipt)
	if err := rlp.DecodeBytes(stored.encoded, (*types.ReceiptForStorage)(r)); err != nil {
		return nil, malformed(err)
	}
	at.GasUsed, at.LogIndex = r.CumulativeGasUsed-stored.gasBefore, stored.logsBefore
	r.DeriveFields(signer, at)
	return r, nil
}

// transactionsOf returns the transactions of a body: [[transaction, …], …].
func transactionsOf(body []byte) (txs []byte, err error) {
	if txs, _, err = rlp.SplitList(body); err == nil {
		txs, _, err = rlp.SplitList(txs)
	}
	return txs, err
}

// splitTransaction returns the first of some transactions in the encoding of EIP-2718, and the others.
func splitTransaction(txs []byte) (tx, rest []byte, err error) {
	kind, tx, rest, err := rlp.Split(txs)
	if kind == rlp.List { // a legacy transaction has no envelope
		tx = txs[:len(txs)-len(rest)]
	}
	return tx, rest, err
}

// splitReceipt returns the cumulative gas and the logs of the first receipt, and the other receipts.
func splitReceipt(receipts []byte) (gas uint64, logs, rest []byte, err error) {
	fields, rest, err := rlp.SplitList(receipts)
	if err == nil {
		fields, err = skip(fields, 1)
	}
	if err == nil {
		gas, fields, err = rlp.SplitUint64(fields)
	}
	if err == nil {
		logs, _, err = rlp.SplitList(fields)
	}
	return gas, logs, rest, err
}
