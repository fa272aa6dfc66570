package ledger

import (
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"

	"ledgerd/ledger/chaindb"
	"ledgerd/vm"
)

// The ledger stores the senders of a block's transactions in chaindb.Senders, 20 bytes each. So a reader of an old
// block recovers nothing. No hash covers the senders, so snapshots and closed files leave them out. Readers recover
// the senders of blocks from a snapshot, and of blocks whose file has left the disk.

func sendersKey(number uint64, hash common.Hash) []byte {
	return slices.Concat([]byte{chaindb.Senders}, chaindb.Number(number), hash[:])
}

// writeSenders stores the senders of a block, if it has any and all are known.
func writeSenders(w ethdb.KeyValueWriter, signer types.Signer, b *types.Block) error {
	senders := make([]byte, 0, len(b.Transactions())*common.AddressLength)
	for _, tx := range b.Transactions() {
		if from, err := types.Sender(signer, tx); err == nil {
			senders = append(senders, from[:]...)
		}
	}
	if len(senders) == 0 || len(senders) < cap(senders) {
		return nil
	}
	return w.Put(sendersKey(b.NumberU64(), b.Hash()), senders)
}

// readSenders returns the stored senders of a block with count transactions, or nil.
func (l *Ledger) readSenders(hash common.Hash, number uint64, count int) []byte {
	if count == 0 {
		return nil
	}
	senders, _ := l.store.db.Get(sendersKey(number, hash)) // as for rawdb, an unreadable key is missing
	if len(senders) != count*common.AddressLength {
		return nil
	}
	return senders
}

// cacheSenders caches the result of readSenders in the transactions of a block from the index first on.
func (l *Ledger) cacheSenders(h *types.Header, senders []byte, first int, txs ...*types.Transaction) {
	if senders == nil {
		return
	}
	signer := l.executor.SignerOf(h.Number, h.Time)
	for i, tx := range txs {
		vm.CacheSender(signer, tx, common.Address(senders[(first+i)*common.AddressLength:]))
	}
}
