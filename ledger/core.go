package ledger

import (
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/params"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/ledger/chaindb"
	"ledgerd/ledger/genesis"
	"ledgerd/ledger/index"
	"ledgerd/ledger/statestore"
)

// Core is the inside of a ledger, for its [Development]. Propose and SetAncestry may be called at any
// time. The other methods may be called only within [Development.Apply], or within [Options.Develop]
// where they say so.
type Core struct {
	Ledger  *Ledger
	Dir     string
	Genesis *genesis.Genesis
	First   *types.Header // the genesis block's
	Store   ethdb.Database
	State   *statestore.Store
	Logger  *slog.Logger
	// Original is the chain whose log this ledger replays for a comparison; nil: there is none.
	Original Development
}

// Propose appends a record, and returns the result of [Development.Apply] for it. The result of a
// [Draft] is the header of its first block, which is published by then, and the error is the argument
// of [Draft.Refuse].
func (c *Core) Propose(ctx context.Context, payload []byte) (any, error) {
	applier := c.Ledger.applier.Load()
	if applier == nil {
		return nil, apps.ErrStopped
	}
	result, err := c.Ledger.order(ctx, applier, payload)
	if r, ok := result.(*batchResult); ok {
		return r.Header, r.Err
	}
	return result, err
}

// Initial returns the parameters of block 1. The result shares no memory with an earlier one. It may
// also be called within [Options.Develop].
func (c *Core) Initial() Parameters {
	p, _ := c.Ledger.parametersOf(c.First)
	return p
}

// SetAncestry says which blocks are from other chains.
func (c *Core) SetAncestry(a Ancestry) { c.Ledger.foreign.Store(&a) }

// Newest returns the header on which the next block is executed.
func (c *Core) Newest() *types.Header { return c.Ledger.exec.head }

// Parameters returns the parameters with which the next block is executed.
func (c *Core) Parameters() Parameters { return c.Ledger.exec.parameters }

// SetParameters changes the parameters of the next block, and announces them to the readers.
func (c *Core) SetParameters(p Parameters) error {
	c.Ledger.exec.parameters = p
	return c.Ledger.announceParameters()
}

// Apply applies a group without commands as any ledger does, except that execute takes each block
// through [Draft.Execute] or [Draft.Extend].
func (c *Core) Apply(g Group, execute func(*Draft) error) ([]any, error) {
	return c.Ledger.applyGroup(g, execute)
}

// EndOpenBlock ends the open block, if there is one, before its period is over. execute is as in Apply, and
// must call [Draft.Extend].
func (c *Core) EndOpenBlock(execute func(*Draft) error) error {
	s := c.Ledger.exec.span
	if s == nil {
		return nil
	}
	last := consensus.Entry{LSN: s.Last.LSN, Epoch: s.Last.Epoch, UnixMilli: s.Last.UnixMilli, Digest: s.Last.Digest}
	d := c.Ledger.newDraft([]consensus.Entry{last}, []*preparation{{forced: true}})
	d.done.lsn = c.Ledger.Applied() // later entries have skipped their transactions in this block
	if err := execute(d); err != nil {
		return err
	}
	_, err := d.Finish()
	return err
}

// Commit commits the state after a block under a number, for a [Runner].
func (c *Core) Commit(block *types.Block, number uint64, commitState func(params.Rules, uint64) (common.Hash, error)) error {
	return c.Ledger.commit(block, number, commitState)
}

// Write writes the batch with the effects of the command at lsn, if that command makes no block. The
// ledger must be drained.
func (c *Core) Write(batch ethdb.Batch, lsn consensus.LSN) error {
	return errors.Join(putApplied(batch, lsn), batch.Write())
}

// SetApplied ends the command at lsn, if that command makes no block.
func (c *Core) SetApplied(lsn consensus.LSN) { c.Ledger.applied.Store(uint64(lsn)) }

// PutForeignHead adds a block of another chain to a batch as the stored head, without its body.
func (c *Core) PutForeignHead(batch ethdb.Batch, h *types.Header) error {
	return putForeignHead(batch, h)
}

// A Rewind is the order to return to an earlier state (rollback.go).
type Rewind struct {
	Block uint64        // the newest block that stays
	State uint64        // the newest state that stays
	LSN   consensus.LSN // of the command, which stays applied
	Note  []byte        // for the Settler; not empty
}

// A Settler adds the development chain's own changes to the batch that ends a [Rewind], and returns
// the hash of the block that stays.
type Settler func(batch ethdb.Batch, block uint64, note []byte) (head common.Hash, err error)

// OrderRewind stores r, so that a crash cannot leave it half done.
func (c *Core) OrderRewind(r Rewind) error {
	order := (&rollbackTarget{Block: r.Block, LSN: r.LSN}).encode()
	return c.Ledger.store.db.Put(keyRollBack, slices.Concat(order, chaindb.Number(r.State), r.Note))
}

// Rewind carries out the stored order, if there is one. It first publishes head, so that readers see
// no block that it removes. [Options.Develop] must call it, with a nil head.
func (c *Core) Rewind(head *types.Header, settle Settler) error {
	c.Ledger.head.Store(head)
	return c.Ledger.rollBack(settle)
}

// SetHead makes the chain continue after the stored head h, which Rewind or PutForeignHead has set.
func (c *Core) SetHead(h *types.Header) error {
	c.Ledger.head.Store(h)
	c.Ledger.setNewest(h)
	c.Ledger.exec.metered = common.Hash{}
	c.Ledger.meters.Store(new(meters))
	if err := c.Ledger.recoverSpan(h); err != nil {
		return err
	}
	return c.Ledger.indexes.Resume(h.Number.Uint64())
}

// AnnounceHead tells the subscribers of the head that SetHead has set.
func (c *Core) AnnounceHead(ctx context.Context) error {
	l, head := c.Ledger, c.Newest()
	position, _ := l.positionOf(head)
	block, err := l.BlockByNumber(ctx, head.Number.Uint64())
	if err == nil {
		l.heads.Send(HeadEvent{Block: block, Position: position, Rewound: true})
	}
	return err
}

// Slice returns the entries from the index lo up to, not including, hi.
func (g Group) Slice(lo, hi int) Group {
	g.Entries, g.prepared = g.Entries[lo:hi], g.prepared[lo:hi]
	return g
}

// Void sets the reason why the entry with an index, which is no batch, does nothing.
func (g Group) Void(i int, reason error) { g.prepared[i].err = reason }

// Draft begins the blocks of a command, which is the only entry of g. raws are the transactions of
// the first block. Each Execute makes a block, even an empty one.
func (c *Core) Draft(g Group, raws [][]byte) *Draft {
	p := &preparation{begun: g.prepared[0].begun, forced: true}
	var unknown unknownSenders
	c.Ledger.decodeAll(p, raws, nil, false, &unknown)
	c.Ledger.findSenders(unknown)
	return c.Ledger.newDraft(g.Entries, []*preparation{p})
}

// Refuse sets the reason why the command makes no block.
func (d *Draft) Refuse(reason error) { d.results[0].Err = reason }

// Next ends the block that Execute or Add has made, if there is one, so that another one can follow.
// The last block of a draft is ended by Finish.
func (d *Draft) Next() {
	if d.done.block == nil {
		return
	}
	made := d.done
	d.done = executed{
		before: append(made.before, &made), lsn: made.lsn, keys: made.keys, published: made.published,
		refused: append(made.refused, refusalsOf(d.entries, d.prepared, d.results)...),
	}
	d.prepared, d.results = []*preparation{{forced: true}}, []*batchResult{{}}
}

// Skip passes over idle blocks, up to last. Another block must follow in the same draft.
func (d *Draft) Skip(last *types.Header) { d.ledger.setNewest(last) }

// Add appends a block of another chain without executing it. state is the number of the committed
// state after the block.
func (d *Draft) Add(block *types.Block, receipts types.Receipts, state uint64) {
	d.ledger.setCreated(receipts, block)
	b, done := index.Unexecuted(block, receipts, d.ledger.executor.Signer()), &d.done
	done.block, done.state, done.receipts, done.logs, done.touched, done.created = block, state, receipts, b.Logs, b.Touched, b.Created
	d.ledger.take(done)
}

// SetParameters changes the parameters after the newest block. Readers see them with that block.
func (d *Draft) SetParameters(p Parameters) { d.ledger.exec.parameters, d.done.next = p, &p }

// Put adds a key to the batch that stores the blocks.
func (d *Draft) Put(key, value []byte) { d.done.keys = append(d.done.keys, [2][]byte{key, value}) }
