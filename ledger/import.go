package ledger

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/consensus"
	"ledgerd/vm"
)

var (
	// ErrNotImported is the error of Import for a chain whose blocks come from the log.
	ErrNotImported = errors.New("cannot import blocks: the log orders this chain")
	// ErrBadBlock means that a block is not a valid successor of the chain's head.
	ErrBadBlock = errors.New("bad block")
)

// Import appends ordinary Ethereum blocks, in order, to an imported chain
// (genesis.Ledger.Imported), and returns the number of new blocks. It verifies and executes each
// block under the rules of the block's number and time, from proof of work on: the header against
// its parent, the uncles, and every root that execution gives. Only seals are not checked. Import
// skips known blocks, so it can be repeated; a different block with a known number is an error.
// Blocks imported before an error stay.
//
// Imported blocks come before the first entry of the log: their LSN is 0. Import must not be called
// while Run runs. Errors: ErrNotImported, ErrBadBlock, an error of blocks, or ctx's.
func (l *Ledger) Import(ctx context.Context, blocks iter.Seq2[*types.Block, error]) (imported int, err error) {
	if !l.genesis.Ledger.Imported {
		return 0, ErrNotImported
	}
	l.exec.Lock()
	defer l.exec.Unlock()
	if l.exec.closed {
		return 0, consensus.ErrClosed
	}
	for block, err := range blocks {
		if err == nil {
			err = ctx.Err()
		}
		if err != nil {
			return imported, errors.Join(err, l.writer.drain(context.WithoutCancel(ctx)))
		}
		isNew, err := l.importBlock(ctx, block)
		if err != nil {
			return imported, errors.Join(fmt.Errorf("block %d (%v): %w", block.Number(), block.Hash(), err), l.writer.drain(context.WithoutCancel(ctx)))
		}
		if isNew {
			imported++
		}
	}
	return imported, l.writer.drain(ctx)
}

// importBlock returns false for a known block. The caller holds exec.
func (l *Ledger) importBlock(ctx context.Context, block *types.Block) (isNew bool, err error) {
	parent, number := l.exec.head, block.NumberU64()
	if !block.Number().IsUint64() || number > parent.Number.Uint64()+1 {
		return false, fmt.Errorf("%w: the block before it is missing, the chain ends with block %d", ErrBadBlock, parent.Number)
	}
	if number <= parent.Number.Uint64() {
		if err := l.writer.drain(ctx); err != nil {
			return false, err
		}
		if have := l.canonicalHash(number); have != block.Hash() {
			return false, fmt.Errorf("%w: the chain has another block %d, %v", ErrBadBlock, number, have)
		}
		return false, nil
	}
	if block.ParentHash() != parent.Hash() {
		return false, fmt.Errorf("%w: its parent is %v, the chain ends with %v", ErrBadBlock, block.ParentHash(), parent.Hash())
	}
	if len(block.Uncles()) > 0 { // checked against earlier blocks, which must be in the store
		if err := l.writer.drain(ctx); err != nil {
			return false, err
		}
	}
	chain := importChain{l}
	if err := errors.Join(l.engine.VerifyHeader(chain, block.Header()), l.engine.VerifyUncles(chain, block)); err != nil {
		return false, fmt.Errorf("%w: %w", ErrBadBlock, err)
	}
	start := time.Now()
	st, err := state.New(parent.Root, l.store.state)
	if err != nil {
		return false, fmt.Errorf("state of block %d: %w", parent.Number, err)
	}
	out, err := l.executor.Replay(ctx, st, block)
	if st.Error() != nil {
		return false, st.Error()
	}
	if err == nil {
		err = out.RequestsErr
	}
	if err != nil {
		return false, fmt.Errorf("%w: %w", ErrBadBlock, err)
	}
	if err := l.commit(block, block.NumberU64(), st.Commit); err != nil {
		return false, err
	}
	return true, l.takeImported(block, out, start)
}

// takeImported makes an executed block the newest one.
func (l *Ledger) takeImported(block *types.Block, out *vm.Result, start time.Time) error {
	done := &executed{block: block, state: block.NumberU64(), receipts: out.Receipts, logs: out.Logs, reverts: out.Reverts, published: make(chan struct{})}
	l.take(done)
	next, _ := l.parametersOf(l.exec.head)
	l.exec.parameters, done.next = next, &next
	if err := l.writer.hand(done); err != nil {
		return err
	}
	l.metrics.execution.Observe(time.Since(start).Seconds())
	return nil
}

// importChain is the ledger as go-ethereum's engine sees it during an import: its head is the
// newest executed block, which may not be published yet.
type importChain struct{ *Ledger }

// CurrentHeader implements consensus.ChainHeaderReader.
func (c importChain) CurrentHeader() *types.Header { return c.exec.head }

// GetBlock implements consensus.ChainReader. VerifyUncles reads the last seven blocks.
func (c importChain) GetBlock(hash common.Hash, number uint64) *types.Block {
	return c.readBlock(hash, number)
}
