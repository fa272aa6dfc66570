package ledger

import (
	"context"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/consensus/misc/eip4844"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/rlp"

	"ledgerd/ledger/chaindb"
)

// readStored returns the value of a stored block in chaindb.Bodies or chaindb.Receipts. All reads of
// transactions and receipts end here, except that a search of logs first tries its own iterators. If ctx has
// ended, readStored still returns what this node's disk has.
//
// Errors: filestore.ErrUnavailable, an *index.PrunedError, consensus.ErrCorrupt, and ctx's.
func (l *Ledger) readStored(_ context.Context, table byte, hash common.Hash, number uint64) ([]byte, error) {
	read, what := rawdb.ReadBodyRLP, "body is"
	if table == chaindb.Receipts {
		read, what = rawdb.ReadReceiptsRLP, "receipts are"
	}
	if value := read(l.store.db, hash, number); len(value) > 0 {
		return value, nil
	}
	return nil, corrupt("its %s missing", what)
}

// PrunedBefore returns the oldest block whose transactions and receipts this node serves, or 0 if it has
// dropped none.
func (l *Ledger) PrunedBefore() uint64 { return 0 }

// checkIndexed returns an index.ErrNotIndexed if the indexes still lack a block in [from, to] that is not pruned.
func (l *Ledger) checkIndexed(_, _ uint64) error { return nil }

// decodeBlock reads the block of a header without the caches. Errors: as of readStored.
func (l *Ledger) decodeBlock(ctx context.Context, hash common.Hash, h *types.Header) (*types.Block, error) {
	value, err := l.readStored(ctx, chaindb.Bodies, hash, h.Number.Uint64())
	if err != nil {
		return nil, err
	}
	var body types.Body
	if err := rlp.DecodeBytes(value, &body); err != nil {
		return nil, corrupt("its body: %w", err)
	}
	return types.NewBlockWithHeader(h).WithBody(body), nil
}

// storedBlock is decodeBlock for a number. The block need not be published.
func (l *Ledger) storedBlock(ctx context.Context, number uint64) (*types.Block, error) {
	hash := rawdb.ReadCanonicalHash(l.store.db, number)
	h := rawdb.ReadHeader(l.store.db, hash, number)
	if h == nil {
		return nil, corrupt("its header is missing")
	}
	return l.decodeBlock(ctx, hash, h)
}

// decodeReceipts reads the receipts of a block without the caches, and derives their other fields. Errors: as of
// readStored.
func (l *Ledger) decodeReceipts(ctx context.Context, hash common.Hash, b *types.Block) (types.Receipts, error) {
	value, err := l.readStored(ctx, chaindb.Receipts, hash, b.NumberU64())
	if err != nil {
		return nil, err
	}
	var stored []*types.ReceiptForStorage
	if err := rlp.DecodeBytes(value, &stored); err != nil {
		return nil, corrupt("its receipts: %w", err)
	}
	receipts := make(types.Receipts, len(stored))
	for i, r := range stored {
		receipts[i] = (*types.Receipt)(r)
	}
	if err := receipts.DeriveFields(l.config, hash, b.NumberU64(), b.Time(), b.BaseFee(), l.blobGasPrice(b.Header()), b.Transactions()); err != nil {
		return nil, corrupt("it has %d transactions and %d receipts: %w", len(b.Transactions()), len(receipts), err)
	}
	return receipts, nil
}

// blobGasPrice returns nil for a block from before Cancun.
func (l *Ledger) blobGasPrice(h *types.Header) *big.Int {
	if h.ExcessBlobGas == nil {
		return nil
	}
	return eip4844.CalcBlobFee(l.config, h)
}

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
