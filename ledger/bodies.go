package ledger

import (
	"bytes"
	"context"
	"fmt"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/consensus/misc/eip4844"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/rlp"

	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/ledger/blockstore"
	"ledgerd/ledger/chaindb"
	"ledgerd/ledger/index"
)

// openClosed opens the parts of a store that concern closed files.
func (l *Ledger) openClosed(s *store) (err error) {
	s.backfill = index.OpenBackfill(s.kv)
	s.closed, err = blockstore.Open(s.kv, blockstore.Options{
		Files: l.opts.Files, First: l.firstBlock(), Window: l.opts.BlockHistory, Needed: l.metered, FileBytes: l.opts.fileBytes, Logger: l.opts.Logger,
	})
	return err
}

// closesFiles reports whether the next block may have the layouts that version 1.0 cannot read. A development
// chain never has them, because it often removes blocks.
func (l *Ledger) closesFiles() bool { return l.dev == nil && l.NextParameters().Rules > oldestRules }

// closeFiles moves old blocks into closed files until ctx ends.
func (l *Ledger) closeFiles(ctx context.Context) error {
	return ignoreEnd(ctx, l.store.closed.Run(ctx, func() *types.Header {
		if !l.closesFiles() {
			return nil
		}
		return l.CurrentHeader()
	}))
}

// Files implements filestore.Lister.
func (l *Ledger) Files() filestore.List { return l.store.closed.Files() }

// closedUpTo returns the LSN of the newest block in a closed file, also after a power failure, or 0. It reads only
// a header.
func (l *Ledger) closedUpTo() consensus.LSN {
	if h := l.HeaderByNumber(l.store.closed.Durable()); h != nil {
		return l.lsnOf(h)
	}
	return 0
}

// readStored returns the value of a stored block in chaindb.Bodies or chaindb.Receipts. All reads of
// transactions and receipts end here, except that a search of logs first tries its own iterators. If ctx has
// ended, readStored still returns what this node's disk has.
//
// Errors: filestore.ErrUnavailable, an *index.PrunedError, consensus.ErrCorrupt, and ctx's.
func (l *Ledger) readStored(ctx context.Context, table byte, hash common.Hash, number uint64) ([]byte, error) {
	read, what := rawdb.ReadBodyRLP, "body is"
	if table == chaindb.Receipts {
		read, what = rawdb.ReadReceiptsRLP, "receipts are"
	}
	if !l.store.closed.Has(number) {
		if value := read(l.store.db, hash, number); len(value) > 0 {
			return value, nil
		} else if !l.store.closed.Has(number) { // it may have been closed meanwhile
			return nil, corrupt("its %s missing", what)
		}
	}
	if h := l.readHeader(hash, number); h != nil && h.EmptyBody() {
		return emptyValue(table, h)
	}
	value, err := l.readClosed(ctx, table, number)
	return bytes.Clone(value), err // a cache must not keep the whole frame
}

// readClosed is readStored for a block in a closed file. The caller must not change the value.
func (l *Ledger) readClosed(ctx context.Context, table byte, number uint64) ([]byte, error) {
	if oldest := l.PrunedBefore(); number < oldest {
		return nil, &index.PrunedError{Oldest: oldest}
	}
	b, err := l.store.closed.Read(ctx, number)
	if table == chaindb.Receipts {
		return b.Receipts, err
	}
	return b.Body, err
}

// emptyValue is readStored for an empty block, which needs no file.
func emptyValue(table byte, h *types.Header) ([]byte, error) {
	switch {
	case table == chaindb.Receipts:
		return rlp.EncodeToBytes(types.Receipts{})
	case h.WithdrawalsHash != nil:
		return rlp.EncodeToBytes(&types.Body{Withdrawals: types.Withdrawals{}})
	}
	return rlp.EncodeToBytes(&types.Body{})
}

// PrunedBefore returns the oldest block whose transactions and receipts this node serves, or 0 if it has
// dropped none.
func (l *Ledger) PrunedBefore() uint64 { return l.store.closed.PrunedBefore() }

// checkIndexed returns an index.ErrNotIndexed if the indexes still lack a block in [from, to]. If all such blocks
// are pruned, they stay missing, and the error is an *index.PrunedError.
func (l *Ledger) checkIndexed(from, to uint64) error {
	switch missing, oldest := min(to, l.store.backfill.Unindexed()), l.PrunedBefore(); {
	case missing < max(from, l.firstBlock()):
		return nil
	case missing < oldest:
		return &index.PrunedError{Oldest: oldest}
	}
	return fmt.Errorf("%w, or search from block %d on", index.ErrNotIndexed, l.store.backfill.Unindexed()+1)
}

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
