package index

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"

	"ledgerd/consensus"
	"ledgerd/ledger/chaindb"
	"ledgerd/vm"
)

// Chain is the ledger as the indexes read it. The lookups return nil for blocks that are unknown or
// not published. Its methods may be called concurrently.
type Chain interface {
	CurrentHeader() *types.Header
	HeaderByNumber(number uint64) *types.Header
	HeaderByHash(hash common.Hash) *types.Header
	// HeaderRLP returns the hash of a block and its header in RLP.
	HeaderRLP(number uint64) (common.Hash, []byte)
	BlockByNumber(ctx context.Context, number uint64) (*types.Block, error)
	// Stored returns the hash of a block and its value in chaindb.Bodies or chaindb.Receipts, also if the value
	// has left that table.
	Stored(ctx context.Context, table byte, number uint64) (common.Hash, []byte, error)
	// PrunedBefore returns the oldest block that has not been dropped, or 0.
	PrunedBefore() uint64
	// CheckIndexed returns an ErrNotIndexed if the indexes still lack a block in [from, to].
	CheckIndexed(from, to uint64) error
	// OldestBlock returns the block after which the store has all transactions.
	OldestBlock() uint64
	// IdleRun returns the first header and the last number of the run of idle blocks that has a
	// block, or nil if the block is not idle. An idle block is empty and has no keys in the store.
	IdleRun(number uint64) (first *types.Header, last uint64)
	// Executor has the signers of the blocks.
	Executor() *vm.Executor
}

// Options configure the indexes.
type Options struct {
	Catalog bool // keep the catalog
	Rewinds bool // the chain may remove blocks while a query reads them
}

// A Reader answers queries. Its methods may be called concurrently.
type Reader struct {
	db      *chaindb.DB
	chain   Chain
	rewinds bool
	catalog *catalog // nil: there is none
}

// A Writer adds blocks to the indexes.
type Writer struct {
	chain   Chain
	catalog *catalog // nil: there is none
}

// New returns both sides of the indexes in db. [Writer.Resume] must precede all other calls.
func New(db *chaindb.DB, chain Chain, opts Options) (*Reader, *Writer) {
	var c *catalog
	if opts.Catalog {
		c = &catalog{db: db, chain: chain}
	}
	return &Reader{db, chain, opts.Rewinds, c}, &Writer{chain, c}
}

// A Block is a block with the results of its execution.
type Block struct {
	*types.Block
	Signer      types.Signer // of its transactions
	Receipts    types.Receipts
	RawReceipts []byte // Receipts in RLP, as they are stored
	Logs        []*types.Log
	Packed      bool // it gets the layout of packed.go, and so must all later blocks

	Touched   [][]common.Address // vm.Result.Touched; nil: the block was not executed here
	Created   []vm.Creation
	Latencies []time.Duration // since their arrival, of the transactions from this node's pool
}

// Unexecuted returns a block that cannot be executed here. It has only the accounts and contracts
// that the transactions and receipts show.
func Unexecuted(block *types.Block, receipts types.Receipts, signer types.Signer) Block {
	b := Block{Block: block, Signer: signer, Receipts: receipts, Touched: [][]common.Address{}}
	for i, r := range receipts {
		tx := block.Transactions()[i]
		b.Logs, b.Touched = append(b.Logs, r.Logs...), append(b.Touched, shownBy(tx, r))
		if tx.To() != nil || r.Status != types.ReceiptStatusSuccessful {
			continue
		}
		if from, err := types.Sender(signer, tx); err == nil {
			b.Created = append(b.Created, vm.Creation{Transaction: i, Contract: r.ContractAddress, Creator: from})
		}
	}
	return b
}

// Resume makes the writer continue after the stored block head: at the start, and after the chain
// has got another head than by Write.
func (w *Writer) Resume(head uint64) error {
	if w.catalog == nil {
		return nil
	}
	return w.catalog.open(w.chain.OldestBlock(), head)
}

// Write adds the keys of the next blocks to the batch that stores these blocks, and writes the batch.
// If the store refuses the batch, the error wraps consensus.ErrFailed.
func (w *Writer) Write(batch ethdb.Batch, blocks []Block) error {
	if w.catalog != nil {
		w.catalog.mu.Lock()
		defer w.catalog.mu.Unlock()
	}
	for i := range blocks {
		b := &blocks[i]
		err := errors.Join(writeDerived(batch, b), writeTouched(batch, b))
		if err == nil && w.catalog != nil {
			err = w.catalog.write(batch, b)
		}
		if err != nil {
			return err
		}
	}
	if err := batch.Write(); err != nil {
		return fmt.Errorf("%w: %w", consensus.ErrFailed, err)
	}
	return nil
}

// writeDerived adds the keys that need no execution (AfterDerived).
func writeDerived(w ethdb.Batch, b *Block) error {
	return errors.Join(writeLookups(w, b), writeLogIndex(w, b), writeParties(w, b))
}

// BeginAfter makes the indexes begin after a block of another chain, whose transactions are unknown.
func BeginAfter(w ethdb.KeyValueWriter, number uint64) error {
	return errors.Join(w.Put(catalogKey(catalogTotals, chaindb.Number(number)), new(totals).encode()), w.Put(keyAddressSince, chaindb.Number(number+1)))
}

// RollBack removes the blocks with a number above to from the indexes in db. It can be repeated
// after a crash.
func RollBack(db ethdb.KeyValueStore, to uint64) error {
	return errors.Join(forgetPostings(db, to), forgetCatalog(db, to))
}

// head returns the number of the published head.
func (r *Reader) head() uint64 { return r.chain.CurrentHeader().Number.Uint64() }

// skipIdle returns number, or the first block after its run if that block is idle.
func skipIdle(chain Chain, number uint64) uint64 {
	if first, last := chain.IdleRun(number); first != nil {
		return last + 1
	}
	return number
}
