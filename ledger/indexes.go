package ledger

import (
	"context"
	"errors"
	"fmt"
	"math/big"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"

	"ledgerd/consensus"
	"ledgerd/ledger/chaindb"
	"ledgerd/ledger/index"
	"ledgerd/vm"
)

// This file connects the ledger with its indexes (package index).

// queries are the searches of a Ledger: for logs, the transactions of accounts, and the catalog.
type queries = index.Reader

// openIndexes opens the indexes of the store, whose newest block is head.
func (l *Ledger) openIndexes(head uint64) error {
	l.queries, l.indexes = index.New(l.store.kv, indexedChain{l}, index.Options{Catalog: l.opts.Catalog, Rewinds: l.genesis.Ledger.Cheats})
	return l.indexes.Resume(head)
}

// buildCatalog adds the blocks that were stored without the catalog.
func (l *Ledger) buildCatalog(ctx context.Context) error {
	err := l.indexes.BuildCatalog(ctx, indexedChain{l}, l.opts.Logger)
	if index.Pruned(err) {
		l.opts.Logger.Error("cannot build the catalog without the old blocks; set ledger.block_history = 0 until it is built, or ledger.catalog = false", "err", err)
		return nil
	}
	return ignoreEnd(ctx, err)
}

// backfill indexes the blocks of a snapshot with closed files.
func (l *Ledger) backfill(ctx context.Context) error {
	return ignoreEnd(ctx, l.store.backfill.Run(ctx, l.firstBlock(), func(ctx context.Context, number uint64) (b index.Block, err error) {
		if b.Block, err = l.storedBlock(ctx, number); err == nil {
			b.Signer = l.executor.SignerOf(b.Number(), b.Time())
			b.RawReceipts, err = l.readStored(ctx, chaindb.Receipts, b.Hash(), number)
		}
		return b, err
	}, l.opts.Logger))
}

// indexedChain implements index.Chain and index.Source.
type indexedChain struct{ *Ledger }

func (c indexedChain) HeaderRLP(number uint64) (common.Hash, []byte) {
	hash := c.canonicalHash(number)
	return hash, rawdb.ReadHeaderRLP(c.store.db, hash, number)
}

func (c indexedChain) Stored(ctx context.Context, table byte, number uint64) (common.Hash, []byte, error) {
	hash := c.canonicalHash(number)
	if c.store.closed.Has(number) { // a search needs neither the header nor a copy
		value, err := c.readClosed(ctx, table, number)
		return hash, value, c.readError(hash, err)
	}
	value, err := c.readStored(ctx, table, hash, number)
	return hash, value, c.readError(hash, err)
}

func (c indexedChain) CheckIndexed(from, to uint64) error { return c.checkIndexed(from, to) }

func (c indexedChain) IdleRun(number uint64) (*types.Header, uint64) { return c.idleRun(number) }

func (c indexedChain) StoredHead() uint64 { return c.storedHead().Number.Uint64() }

// StoredBlock executes the block again to find its contracts. If the state before the block is gone,
// the result has only the contracts that transactions have created directly.
func (c indexedChain) StoredBlock(ctx context.Context, number uint64) (index.Block, error) {
	block, err := c.storedBlock(ctx, number)
	var receipts types.Receipts
	if err == nil {
		receipts, err = c.decodeReceipts(ctx, block.Hash(), block)
	}
	if err != nil {
		return index.Block{}, fmt.Errorf("block %d: %w", number, err)
	}
	b := index.Unexecuted(block, receipts, c.executor.SignerOf(block.Number(), block.Time()))
	created, err := c.creations(ctx, block)
	if errors.Is(err, ErrStateUnavailable) {
		return b, nil
	}
	b.Created = created
	return b, err
}

// creations executes a stored block again to find the contracts that it has created.
func (l *Ledger) creations(ctx context.Context, b *types.Block) (created []vm.Creation, err error) {
	if b.GasUsed() == 0 {
		return nil, nil
	}
	parent := l.readHeader(b.ParentHash(), b.NumberU64()-1)
	if parent == nil {
		return nil, fmt.Errorf("%w: block %d is missing", consensus.ErrCorrupt, b.NumberU64()-1)
	}
	err = l.WithState(ctx, parent, func(st *state.StateDB) error {
		created = nil
		rerun, err := l.executor.Rerun(ctx, st, b)
		if err != nil {
			return err
		}
		for i := range b.Transactions() {
			var made []vm.Creation
			hooks := &tracing.Hooks{OnEnter: func(_ int, op byte, from, to common.Address, _ []byte, _ uint64, _ *big.Int) {
				if op := gethvm.OpCode(op); op == gethvm.CREATE || op == gethvm.CREATE2 {
					made = slices.DeleteFunc(made, func(c vm.Creation) bool { return c.Contract == to }) // after a revert
					made = append(made, vm.Creation{Transaction: i, Contract: to, Creator: from})
				}
			}}
			if _, err := rerun.Next(ctx, hooks); err != nil {
				return err
			}
			for _, c := range made {
				if st.GetCodeSize(c.Contract) > 0 {
					created = append(created, c)
				}
			}
		}
		return nil
	})
	return created, err
}
