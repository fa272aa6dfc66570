package ledger

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"runtime"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/trie"
	"golang.org/x/sync/errgroup"

	"ledgerd/consensus"
	"ledgerd/vm"
	"ledgerd/vm/foreign"
)

var (
	// errNoPrefix is the error of an import into a chain that has begun here.
	errNoPrefix = errors.New("cannot import: this genesis begins a new chain; make the home with `ledgerd init --genesis` and the other chain's genesis, " +
		`and add "ledger": {"imported": true} to that file if its chain has had Osaka from block 0 on`)
	// ErrBadBlock means that a block is not a valid successor of the chain's head.
	ErrBadBlock = errors.New("bad block")
)

// Import appends blocks to the chain's prefix (genesis.Prefix), up to its end, and returns the
// number of new blocks. The blocks are as their client has exported them. Import verifies each one
// under the rules of its number and time: its seals or, for Ethereum's engine, its header and uncles
// without the proof of work; and every root that execution gives. It skips known blocks, so it can
// be repeated; a different block with a known number is an error. Blocks imported before an error
// stay. Operators use [Ledger.ImportFiles].
//
// Imported blocks come before the first entry of the log: their LSN is 0. Import must not be called
// while Run runs. Errors: ErrBadBlock, an error of blocks, or ctx's.
func (l *Ledger) Import(ctx context.Context, blocks iter.Seq2[*types.Block, error]) (imported int, err error) {
	prefix := l.genesis.Ledger.Prefix
	if prefix == nil {
		return 0, errNoPrefix
	}
	l.exec.Lock()
	defer l.exec.Unlock()
	if l.exec.closed {
		return 0, consensus.ErrClosed
	}
	i := &importer{Ledger: l, engine: &prefix.Engine, known: l.exec.head.Number.Uint64()}
	if i.verifier, err = i.engine.NewVerifier(i, l.exec.head); err != nil {
		return 0, fmt.Errorf("ledger: %w", err)
	}
	for b := range i.ahead(ctx, blocks) {
		if err = errors.Join(b.unreadable, ctx.Err()); err != nil {
			break
		}
		if err = i.add(ctx, b); err != nil {
			err = fmt.Errorf("block %d (%v): %w", b.Number(), b.Hash(), err)
			break
		}
	}
	// The pool has not heard of the blocks, and gets the new head with the parameters.
	return int(l.exec.head.Number.Uint64() - i.known), errors.Join(err, l.announceParameters(), l.writer.drain(context.WithoutCancel(ctx)))
}

// An importer is one call of Import, which holds exec. It is also the chain that the engines see: its
// head is the newest executed block, which may not be published yet.
type importer struct {
	*Ledger
	engine   *foreign.Engine
	verifier *foreign.Verifier
	known    uint64 // the head at the start
}

// An incoming block has passed the steps that need no other block.
type incoming struct {
	*types.Block        // with the hashed header (package foreign)
	sealed       []byte // the extraData of the sealed header; nil if it is the same
	signers      []common.Address
	bad          error // of the seals
	unreadable   error // there is no block
	ready        chan struct{}
}

// importAhead is the number of blocks whose signatures are recovered before their turn.
const importAhead = 32

// ahead returns the blocks in order. It reads them and recovers their signatures on all cores, while
// the caller executes earlier ones.
func (i *importer) ahead(ctx context.Context, blocks iter.Seq2[*types.Block, error]) iter.Seq[*incoming] {
	return func(yield func(*incoming) bool) {
		reading, stop := context.WithCancel(context.WithoutCancel(ctx)) // only the caller ends the sequence
		queue := make(chan *incoming, importAhead)
		var g errgroup.Group
		g.SetLimit(1 + runtime.GOMAXPROCS(0))
		g.Go(func() error {
			defer close(queue)
			for block, err := range blocks {
				b := &incoming{Block: block, unreadable: err, ready: make(chan struct{})}
				g.Go(func() error { i.prepare(b); return nil })
				select {
				case queue <- b:
				case <-reading.Done():
					return nil
				}
			}
			return nil
		})
		defer func() { stop(); _ = g.Wait() }()
		for b := range queue {
			if <-b.ready; !yield(b) {
				return
			}
		}
	}
}

func (i *importer) prepare(b *incoming) {
	defer close(b.ready)
	if b.unreadable != nil {
		return
	}
	sealed := b.Header()
	hashed, err := i.engine.Hashed(sealed)
	if b.bad = err; err != nil {
		return
	}
	if hashed != sealed {
		b.Block, b.sealed = b.WithSeal(hashed), sealed.Extra
	}
	if b.NumberU64() > i.known {
		b.signers, b.bad = i.engine.Signers(sealed)
		vm.RecoverSenders(i.executor.SignerOf(b.Number(), b.Time()), b.Transactions())
	}
}

// add verifies and executes a block, unless the chain has it.
func (i *importer) add(ctx context.Context, b *incoming) error {
	parent, end := i.exec.head, i.genesis.PrefixEnd()
	switch number := b.NumberU64(); {
	case b.bad != nil:
		return fmt.Errorf("%w: %w", ErrBadBlock, b.bad)
	case !b.Number().IsUint64() || number > parent.Number.Uint64()+1:
		return fmt.Errorf("%w: the block before it is missing, the chain ends with block %d", ErrBadBlock, parent.Number)
	case number <= parent.Number.Uint64():
		return i.compareKnown(ctx, b)
	case b.ParentHash() != parent.Hash():
		return fmt.Errorf("%w: its parent is %v, the chain ends with %v%s", ErrBadBlock, b.ParentHash(), parent.Hash(), otherGenesis(number-1))
	case number > end.Block || number == end.Block && b.Hash() != end.Hash:
		return fmt.Errorf("%w: the genesis ends the import with block %d, %v", ErrBadBlock, end.Block, end.Hash)
	}
	if len(b.Uncles()) > 0 { // checked against earlier blocks, which must be in the store
		if err := i.writer.drain(ctx); err != nil {
			return err
		}
	}
	if err := i.verify(parent, b); err != nil {
		return fmt.Errorf("%w: %w", ErrBadBlock, err)
	}
	return i.replay(ctx, b)
}

func (i *importer) compareKnown(ctx context.Context, b *incoming) error {
	if b.NumberU64() > i.known {
		if err := i.writer.drain(ctx); err != nil {
			return err
		}
	}
	if have := i.canonicalHash(b.NumberU64()); have != b.Hash() {
		return fmt.Errorf("%w: the chain has another block %d, %v%s", ErrBadBlock, b.Number(), have, otherGenesis(b.NumberU64()))
	}
	return nil
}

// otherGenesis returns a hint if the block that differs is block 0.
func otherGenesis(number uint64) string {
	if number > 0 {
		return ""
	}
	return "; the home was made with the genesis of another chain"
}

// verify checks a block without executing it.
func (i *importer) verify(parent *types.Header, b *incoming) error {
	if at := slices.IndexFunc(b.Transactions(), func(tx *types.Transaction) bool { return i.engine.Private(i.config, tx) }); at >= 0 {
		return fmt.Errorf("transaction %v is private, and a ledger has no private state; %s", b.Transactions()[at].Hash(), useDump)
	}
	if staked := b.Difficulty().Sign() == 0 && i.config.TerminalTotalDifficulty != nil; staked || i.engine.Kind == foreign.Ethereum {
		return errors.Join(i.Engine().VerifyHeader(i, b.Header()), i.Engine().VerifyUncles(i, b.Block))
	}
	return i.verifier.Verify(parent, b.Header(), b.signers)
}

// useDump is the way out for blocks that cannot be imported.
const useDump = "`ledgerd import --state` continues the chain from a dump of its public state, without the old blocks"

// replay executes a block and makes it the newest one.
func (i *importer) replay(ctx context.Context, b *incoming) error {
	st, err := state.New(i.exec.head.Root, i.store.state)
	if err != nil {
		return err
	}
	out, err := i.executor.Replay(ctx, st, b.Block)
	if failed := errors.Join(st.Error(), ctx.Err()); failed != nil {
		return errors.Join(failed, i.undo(ctx))
	}
	if err == nil {
		err = out.RequestsErr
	}
	if err != nil {
		if failed := i.undo(ctx); failed != nil {
			return failed
		}
		return fmt.Errorf("%w: %w", ErrBadBlock, i.explain(ctx, b.Block, err))
	}
	if err := i.commit(b.Block, b.NumberU64(), st.Commit); err != nil {
		return err
	}
	done := &executed{
		block: b.Block, imported: true, sealed: b.sealed, state: b.NumberU64(), receipts: out.Receipts, logs: out.Logs, reverts: out.Reverts,
		published: make(chan struct{}),
	}
	if i.config.IsBerlin(b.Number()) { // earlier rules do not show the accounts of internal calls
		done.touched, done.created = out.Touched, out.Created
	}
	i.take(done)
	return i.writer.hand(done)
}

// undo removes the changes of a failed block from the open tries.
func (i *importer) undo(ctx context.Context) error {
	if err := i.writer.drain(context.WithoutCancel(ctx)); err != nil {
		return err
	}
	return i.store.state.RollBack(i.exec.head.Number.Uint64())
}

// explain returns why a block with a valid header does not execute.
func (i *importer) explain(ctx context.Context, b *types.Block, cause error) error {
	if types.DeriveSha(b.Transactions(), trie.NewStackTrie(nil)) != b.TxHash() {
		return errors.New("its transactions do not match its transactionsRoot, so the file is damaged")
	}
	st, err := state.New(i.exec.head.Root, i.store.state)
	if err != nil {
		return errors.Join(cause, err)
	}
	if oversized := i.executor.Oversized(ctx, st, b); oversized != nil {
		cause = oversized
	}
	return errors.Join(fmt.Errorf("go-ethereum cannot execute it as its client did: %w\n%s", cause, useDump), i.undo(ctx))
}

// CurrentHeader implements consensus.ChainHeaderReader.
func (i *importer) CurrentHeader() *types.Header { return i.exec.head }

// GetBlock implements consensus.ChainReader. VerifyUncles reads the last seven blocks.
func (i *importer) GetBlock(hash common.Hash, number uint64) *types.Block {
	b, _ := i.readBlock(context.Background(), hash, i.readHeader(hash, number)) // without it, the uncles are refused
	return b
}

// Call implements foreign.Chain.
func (i *importer) Call(contract common.Address, input []byte) ([]byte, error) {
	st, err := state.New(i.exec.head.Root, i.store.state)
	if err != nil {
		return nil, err
	}
	result, err := i.executor.Call(context.Background(), st, i.exec.head, vm.CallMsg{To: &contract, Data: input}, vm.CallOptions{Timeout: -1}) // gas bounds it
	if err != nil {
		return nil, err
	}
	return result.ReturnData, vm.ResultError(result)
}
