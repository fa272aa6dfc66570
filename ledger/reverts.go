package ledger

import (
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"
)

// The data with which a transaction reverted is not part of its receipt's encoding, and no hash covers
// it. The ledger stores it in the batch of the block, under this prefix and the transaction's hash.
const revertPrefix = 0xf5

func revertKey(tx common.Hash) []byte { return append([]byte{revertPrefix}, tx[:]...) }

// writeReverts stores the revert data of a block.
func writeReverts(w ethdb.KeyValueWriter, b *executed) error {
	for i, data := range b.reverts {
		if err := w.Put(revertKey(b.receipts[i].TxHash), data); err != nil {
			return err
		}
	}
	return nil
}

// RevertData returns the data with which the transaction of a receipt reverted. It returns nil if
// there is none, or if it is too long to be kept (vm.Result.Reverts).
func (l *Ledger) RevertData(r *types.Receipt) []byte {
	if r.Status == types.ReceiptStatusSuccessful {
		return nil
	}
	data, _ := l.store.db.Get(revertKey(r.TxHash)) // as for rawdb, an unreadable key is missing
	return data
}
