package index

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/wait"
	"ledgerd/ledger/chaindb"
)

// keyUnindexed has the newest block whose derived keys are missing, in 8 bytes, big endian. All earlier blocks
// lack them too. Without the key, the indexes are complete.
var keyUnindexed = []byte("\xf0unindexed")

// AfterDerived returns the end of the run of derived keys that has a key, or nil if the key is not derived. Derived
// keys follow from the transactions and receipts alone, so a snapshot with closed files leaves them out. The catalog
// and the postings of touched accounts are not derived, because they need the old states.
func AfterDerived(key []byte) []byte {
	switch {
	case key[0] == lookupPrefix, key[0] == wholeLookupPrefix:
		return []byte{key[0] + 1}
	case key[0] == postingPrefix && (len(key) == 1 || key[1] < postingTouched):
		return []byte{postingPrefix, postingTouched}
	}
	return nil
}

// Restored prepares the database from a snapshot that ends with the block head. Unless the snapshot is whole, it
// deletes all derived keys, which only a lying node has sent.
func Restored(db *chaindb.DB, head uint64, whole bool) (err error) {
	if whole {
		return db.Delete(keyUnindexed)
	}
	for _, start := range [][]byte{{wholeLookupPrefix}, {postingPrefix}, {lookupPrefix}} {
		err = errors.Join(err, db.DeleteRange(start, AfterDerived(start)))
	}
	return errors.Join(err, db.Put(keyUnindexed, chaindb.Number(head)))
}

// A Backfill adds the derived keys that a snapshot has left out. It begins with the newest block, because clients
// mostly ask for new blocks, and the oldest ones may be nowhere.
type Backfill struct {
	db        *chaindb.DB
	unindexed atomic.Uint64
}

// OpenBackfill reads the progress.
func OpenBackfill(db *chaindb.DB) *Backfill {
	b := &Backfill{db: db}
	b.unindexed.Store(chaindb.ReadNumber(db, keyUnindexed))
	return b
}

// Unindexed returns the newest block that is not indexed, or 0. It may be called at any time.
func (b *Backfill) Unindexed() uint64 { return b.unindexed.Load() }

// Run adds the missing blocks down to the block first, or to a pruned one. It waits for unavailable files, and rests
// for as long as it works. read sets the block, its signer, and RawReceipts. Errors: ctx's, read's, the database's.
func (b *Backfill) Run(ctx context.Context, first uint64, read func(context.Context, uint64) (Block, error), logger *slog.Logger) (err error) {
	defer disk.Guard(&err)
	const workSlice, reportEvery = 20 * time.Millisecond, 30 * time.Second
	var worked time.Duration
	for reported := time.Now(); b.Unindexed() > 0 && ctx.Err() == nil; {
		var block Block
		err := Await(ctx, func() (err error) {
			block, err = read(ctx, b.Unindexed())
			return err
		})
		begun := time.Now()
		if Pruned(err) {
			return nil
		} else if err == nil {
			err = b.add(&block, first)
		}
		if err != nil {
			return fmt.Errorf("ledger: index block %d: %w", b.Unindexed(), err)
		}
		if worked += time.Since(begun); worked >= workSlice {
			_ = wait.Sleep(ctx, worked) // the loop checks ctx
			worked = 0
		}
		if b.Unindexed() == 0 {
			logger.Info("the old blocks are indexed")
		} else if time.Since(reported) >= reportEvery {
			reported = time.Now()
			logger.Info("indexing the old blocks, the newest first", "block", b.Unindexed())
		}
	}
	return ctx.Err()
}

// add writes the keys of a block and the progress in one batch, so no crash adds a block twice.
func (b *Backfill) add(block *Block, first uint64) error {
	batch, next := b.db.NewBatch(), block.NumberU64()-1
	defer batch.Close()
	progress := chaindb.Number(next)
	if block.Packed = true; next < first {
		next, progress = 0, nil
	}
	if err := errors.Join(writeDerived(batch, block), replace(batch, keyUnindexed, progress)); err != nil {
		return err
	}
	if err := batch.Write(); err != nil {
		return fmt.Errorf("%w: %w", consensus.ErrFailed, err)
	}
	b.unindexed.Store(next)
	return nil
}
