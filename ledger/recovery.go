package ledger

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/ethdb"

	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/ledger/history"
	"ledgerd/ledger/statestore"
)

// firstBlock returns the number of the first block with transactions that the store may have.
func (l *Ledger) firstBlock() uint64 { return l.base() + 1 }

// recover brings the ledger to the newest stored block (invariant 3). setup is nil, except in a
// development chain.
func (l *Ledger) recover(setup *Setup) error {
	if err := l.rollBack(nil); err != nil {
		return err
	}
	head := l.storedHead()
	if head == nil {
		return fmt.Errorf("ledger: %w: the head block is missing from the store", consensus.ErrCorrupt)
	}
	next, epoch := l.parametersOf(head)
	stored := l.firstBlock() // no later block may be missing
	if setup != nil {
		next, stored = setup.Parameters, max(stored, setup.AfterIdle)
	}
	if err := l.store.checkChain(stored, head.Number.Uint64()); err != nil {
		return err
	}
	if err := l.checkPrefix(head); err != nil && !errors.Is(err, errIncomplete) { // an import or a snapshot may follow
		return err
	}
	after, wanted := l.stateAfter(head)
	if number, root := l.store.state.Head(); number != after {
		return fmt.Errorf("ledger: %w: the state is from block %d, the head is block %d", consensus.ErrCorrupt, number, head.Number)
	} else if root != wanted {
		return fmt.Errorf("ledger: %w: block %d has stateRoot %v, its state is %v", apply.ErrDivergence, number, wanted, root)
	}
	l.store.closed.Prune(head.Number.Uint64())
	l.setNewest(head)
	if err := l.recoverSpan(head); err != nil {
		return fmt.Errorf("ledger: %w", err)
	}
	if err := l.openIndexes(head.Number.Uint64()); err != nil {
		return err
	}
	if l.dev == nil { // commands change the state without a block
		keep, _ := l.StateRetention()
		if err := l.openHistory(l.store, l.store.state.Oldest(), statestore.Options{History: keep, Proofs: l.opts.ArchiveProofs}); err != nil {
			return err
		}
	}
	applied := l.store.applied()
	if position, ok := l.positionOf(head); ok && position.LSN > applied {
		return fmt.Errorf("ledger: block %d is from lsn %d, but only lsn %d is noted as applied", head.Number, position.LSN, applied)
	}
	// Data that an earlier process wrote without a sync may still be in the operating system's
	// cache.
	if err := l.store.db.SyncKeyValue(); err != nil {
		return fmt.Errorf("ledger: sync: %w: %w", consensus.ErrFailed, err)
	}
	l.exec.parameters, l.exec.epoch = next, epoch
	l.next.Store(&next)
	l.applied.Store(uint64(applied))
	l.durable.Store(uint64(applied))
	l.head.Store(head)
	return nil
}

// openHistory opens s.past, for the ledger's blocks up to end. keep says which states and tries stay.
func (l *Ledger) openHistory(s *store, end uint64, keep statestore.Options) error {
	keep.CacheMiB, keep.RootPerTx = max(1, l.opts.CacheBytes>>23), !l.config.IsByzantium(common.Big1)
	opts, owed := history.Options{First: l.base(), End: end, State: keep, Logger: l.opts.Logger}, filepath.Join(l.dir, owedFile)
	if _, err := os.Stat(owed); err == nil {
		opts.Settle = func() error { return os.Remove(owed) }
	}
	past, err := history.Open(s.db, oldBlocks{l}, opts)
	if err != nil {
		return fmt.Errorf("ledger: open the old states: %w", err)
	}
	s.past = past
	return nil
}

// oldBlocks implements history.Chain.
type oldBlocks struct{ l *Ledger }

func (o oldBlocks) Newest() uint64 { return o.l.store.state.Newest() }

// Begin takes the state from the genesis file or from the imported dump.
func (o oldBlocks) Begin(ctx context.Context, db ethdb.Database) error {
	if o.l.base() > 0 {
		return o.loadDump(ctx, db)
	}
	s, err := statestore.Open(db, statestore.Options{CacheMiB: 1})
	defer s.Close() //nolint:staticcheck // Open returns a store to close with its error too
	if err != nil {
		return err
	}
	if err := initState(s, o.l.genesis, o.l.first.Root); err != nil {
		return err
	}
	batch := db.NewBatch()
	return errors.Join(s.Write(batch, 0), batch.Write())
}

func (o oldBlocks) loadDump(ctx context.Context, db ethdb.Database) error {
	header := o.l.HeaderByNumber(o.l.base())
	if header == nil {
		return corrupt("block %d is missing", o.l.base())
	}
	dump, err := o.l.openDump()
	if err != nil {
		return err
	}
	loader := statestore.NewLoader(db, o.l.base())
	if err := errors.Join(loader.Copy(ctx, dump.db), dump.db.Close()); err != nil {
		return err
	}
	return loader.Finish(header.Root)
}

// Execute returns a *BadBlockError if the block is missing, or gives another header.
func (o oldBlocks) Execute(ctx context.Context, s *statestore.Store, number uint64) error {
	hash := rawdb.ReadCanonicalHash(o.l.store.db, number)
	block, err := o.l.storedBlock(ctx, number) // the cache is for recent blocks
	if errors.Is(err, consensus.ErrCorrupt) {
		return &BadBlockError{number, hash, err}
	} else if err != nil {
		return fmt.Errorf("block %d: %w", number, err)
	}
	ctx = context.WithoutCancel(ctx) // an interrupted block would leave its changes in the open tries
	_, root := s.Head()
	st, err := state.New(root, s)
	if err != nil {
		return err
	}
	if _, err := o.l.executor.Replay(ctx, st, block); st.Error() != nil {
		return fmt.Errorf("block %d: %w", number, st.Error())
	} else if err != nil {
		return &BadBlockError{number, hash, fmt.Errorf("%w: %w", apply.ErrDivergence, err)}
	}
	return o.l.commit(block, number, st.Commit)
}
