package ledger

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/trie"

	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/ledger/index"
	"ledgerd/ledger/statestore"
	"ledgerd/vm"
	"ledgerd/vm/foreign"
)

// A BadBlockError reports the first bad block that Verify found. The verified blocks before it are
// sound.
type BadBlockError struct {
	Number uint64
	Hash   common.Hash // the chain's hash for this number; zero if the chain has none
	// consensus.ErrCorrupt: the stored data is inconsistent; apply.ErrDivergence: execution gives another
	// result.
	Err error
}

func (e *BadBlockError) Error() string {
	return fmt.Sprintf("block %d (%v): %v", e.Number, e.Hash, e.Err)
}
func (e *BadBlockError) Unwrap() error { return e.Err }

// VerifyQuery selects the blocks to verify and the checks.
type VerifyQuery struct {
	From, To uint64    // block numbers, both inclusive; To is at most the head
	Log      LogReader // the log that the blocks were made from; nil: entries are not compared
	Execute  bool      // execute the blocks again
}

// LogReader is the read method of the shared log. *virtual.Log implements it.
type LogReader interface {
	// Read returns at least one entry of [lo, hi), beginning with lo. consensus.ErrTrimmed if lo is
	// trimmed.
	Read(ctx context.Context, lo, hi consensus.LSN) ([]consensus.Entry, error)
}

// Verified counts the blocks that passed each check.
type Verified struct {
	Blocks       uint64      // all verified blocks, from VerifyQuery.From on
	Hash         common.Hash // of the last verified block; it covers everything before
	Transactions uint64
	// Blocks executed again with the same receipts; the others lack the state before them.
	Executed uint64
	// Executed blocks with the same state root; for the others the trie is not kept.
	StateRoots uint64
	// Blocks that match their log entry, by the log's digests; the entries of the others are
	// trimmed, or lack their payloads.
	Entries uint64
}

// Verify reads blocks from the store, bypassing all caches, and checks for each block, in order:
//
//   - its header: the hash is the chain's hash for this number, the parent is the block before, and
//     position and time do not go back;
//   - its transactions, receipts, bloom and gas against the roots in the header, and that each
//     transaction is found by its hash;
//   - the log: each entry since the parent's has the digest that follows from the previous one, and
//     the block matches the last entry: digest, position and time, and every transaction of the
//     block is in the entry;
//   - its execution on the state after its parent: the same receipts and, where the trie of that
//     state is kept, the same state root.
//
// Verify writes nothing, and the ledger keeps running. If ctx ends, the error is ctx's and the
// result covers the blocks verified so far. Other errors: a *BadBlockError, or an error of q.Log.
func (l *Ledger) Verify(ctx context.Context, q VerifyQuery) (v Verified, err error) {
	if head := l.CurrentHeader().Number.Uint64(); q.From > q.To || q.To > head {
		return v, fmt.Errorf("verify blocks %d to %d: the head is block %d", q.From, q.To, head)
	}
	check := verification{Ledger: l, query: &q}
	if a := l.ancestry(); a.Fork != nil || l.base() > 0 || a.Loaded > 0 { // earlier blocks are another chain's
		q.From = max(q.From, l.firstBlock(), a.Loaded+1)
		if check.parent = l.HeaderByNumber(q.From - 1); q.From > q.To {
			return v, nil
		}
	} else if q.From > 0 {
		if check.parent = rawdb.ReadHeader(l.store.db, rawdb.ReadCanonicalHash(l.store.db, q.From-1), q.From-1); check.parent == nil {
			return v, &BadBlockError{Number: q.From - 1, Err: fmt.Errorf("%w: its header is missing", consensus.ErrCorrupt)}
		}
	}
	for n := q.From; n <= q.To; n++ {
		if err := ctx.Err(); err != nil {
			return v, err
		}
		if idle, last := l.idleRun(n); idle != nil { // idle blocks are not stored, so nothing can be damaged
			last = min(last, q.To)
			if check.parent = l.HeaderByNumber(last); check.parent == nil {
				return v, fmt.Errorf("verify block %d: the chain has returned to an earlier block", last)
			}
			v.Hash, v.Blocks, n = check.parent.Hash(), v.Blocks+last-n+1, last
			continue
		}
		hash := rawdb.ReadCanonicalHash(l.store.db, n)
		header, err := check.block(ctx, &v, n, hash)
		switch {
		case errors.Is(err, consensus.ErrCorrupt) || errors.Is(err, apply.ErrDivergence):
			return v, &BadBlockError{n, hash, err}
		case err != nil:
			return v, fmt.Errorf("verify block %d: %w", n, err)
		}
		v.Hash, check.parent = hash, header
		v.Blocks++
	}
	return v, nil
}

// verifyState computes the state root from all stored accounts and slots. The error is
// consensus.ErrCorrupt if the head has another one.
func (l *Ledger) verifyState(ctx context.Context) error {
	if err := l.store.state.Verify(ctx); err != nil {
		return fmt.Errorf("ledger: %w", err)
	}
	return nil
}

// verification is one run of Verify. The next block to check is the one after parent.
type verification struct {
	*Ledger
	query  *VerifyQuery
	parent *types.Header // nil before block 0

	skipFiles bool // check only the header of a block in a closed file
}

func corrupt(format string, args ...any) error {
	return fmt.Errorf("%w: %w", consensus.ErrCorrupt, fmt.Errorf(format, args...))
}

// block checks one block, adds it to the counts and returns its header. A block with an error is
// not counted.
func (c *verification) block(ctx context.Context, v *Verified, number uint64, hash common.Hash) (*types.Header, error) {
	header := rawdb.ReadHeader(c.store.db, hash, number)
	if header == nil {
		return nil, corrupt("its header is missing")
	}
	if err := c.header(header, number, hash); err != nil || number <= c.base() || c.skipFiles && c.store.closed.Has(number) {
		return header, err
	}
	block, err := c.content(ctx, header, hash)
	if err != nil {
		return nil, err
	}
	compared, err := c.entry(ctx, block)
	if err != nil {
		return nil, err
	}
	executed, rooted, err := c.execution(ctx, block)
	if err != nil {
		return nil, err
	}
	v.Transactions += uint64(len(block.Transactions()))
	for count, done := range map[*uint64]bool{&v.Entries: compared, &v.Executed: executed, &v.StateRoots: rooted} {
		if done {
			*count++
		}
	}
	return header, nil
}

func (c *verification) header(h *types.Header, number uint64, hash common.Hash) error {
	switch got := h.Hash(); {
	case got != hash:
		return corrupt("its header has hash %v", got)
	case h.Number.Uint64() != number:
		return corrupt("its header has number %v", h.Number)
	case number == 0 && hash != c.first.Hash():
		return corrupt("it is not the genesis block %v", c.first.Hash())
	case c.hasSeals(h) && !c.sealsMatch(h):
		return corrupt("its seals are missing or from another block")
	case number <= c.base():
		return nil
	case h.ParentHash != c.parent.Hash():
		return corrupt("its parent is %v, block %d is %v", h.ParentHash, number-1, c.parent.Hash())
	case foreign.Seconds(h) < foreign.Seconds(c.parent):
		return corrupt("its timestamp %d is before its parent's, %d", h.Time, c.parent.Time)
	}
	at, ok := c.positionOf(h)
	if !ok {
		if number <= c.lastImported() {
			return nil
		}
		return corrupt("its extraData is not a position in the log")
	}
	before, _ := c.positionOf(c.parent)
	follows := at.Span < at.LSN && at.LSN-at.Span > before.LSN || at.LSN == before.LSN && c.dev != nil // see further
	switch {
	case !follows || at.Epoch < before.Epoch || at.UnixMilli < before.UnixMilli:
		return corrupt("it has lsn %d, epoch %d, millisecond %d, which do not follow its parent's %d, %d, %d", at.LSN, at.Epoch, at.UnixMilli, before.LSN, before.Epoch, before.UnixMilli)
	case h.MixDigest != prevRandao(h.ParentHash, at.LSN-at.Span) && c.dev == nil:
		return corrupt("its prevRandao does not match lsn %d", at.LSN-at.Span)
	}
	_, err := c.endOf(h)
	return err
}

// sealsMatch reports whether the stored seals of a block belong to its header. It does not
// recover their signers.
func (c *verification) sealsMatch(h *types.Header) bool {
	engine, sealed := &c.genesis.Ledger.Prefix.Engine, c.Sealed(h)
	hashed, err := engine.Hashed(sealed)
	return sealed != h && err == nil && hashed.Hash() == h.Hash()
}

// content checks a block's body and receipts against its header.
func (c *verification) content(ctx context.Context, h *types.Header, hash common.Hash) (*types.Block, error) {
	number := h.Number.Uint64()
	block, err := c.decodeBlock(ctx, hash, h)
	if err != nil {
		return nil, err
	}
	receipts, err := c.decodeReceipts(ctx, hash, block)
	if err != nil {
		return nil, err
	}
	body := block.Body()
	switch hasher := trie.NewStackTrie(nil); {
	case types.DeriveSha(block.Transactions(), hasher) != h.TxHash:
		return nil, corrupt("its transactions do not match its transactionsRoot")
	case types.CalcUncleHash(body.Uncles) != h.UncleHash:
		return nil, corrupt("its uncles do not match its sha3Uncles")
	case (h.WithdrawalsHash == nil) != (body.Withdrawals == nil):
		return nil, corrupt("its withdrawals do not match its withdrawalsRoot")
	case h.WithdrawalsHash != nil && types.DeriveSha(types.Withdrawals(body.Withdrawals), hasher) != *h.WithdrawalsHash:
		return nil, corrupt("its withdrawals do not match its withdrawalsRoot")
	case types.DeriveSha(receipts, hasher) != h.ReceiptHash:
		return nil, corrupt("its receipts do not match its receiptsRoot")
	case types.MergeBloom(receipts) != h.Bloom:
		return nil, corrupt("its logsBloom does not match its receipts")
	case len(receipts) > 0 && receipts[len(receipts)-1].CumulativeGasUsed != h.GasUsed:
		return nil, corrupt("its gasUsed is %d, its receipts have %d", h.GasUsed, receipts[len(receipts)-1].CumulativeGasUsed)
	}
	indexed := c.checkIndexed(number, number) == nil
	for _, tx := range block.Transactions() {
		if indexed && !slices.Contains(index.Lookup(c.store.db, tx.Hash()), number) {
			return nil, corrupt("its transaction %v is not found by its hash", tx.Hash())
		}
	}
	return block, nil
}

// verifyStep is the number of entries per read of the log; an entry has at most 1 MiB.
const verifyStep = 8

// entry checks the log's digests from the parent's entry to the block's, and the block against its
// entry. It returns false if an entry is trimmed, if its payload is dropped, or if no log was given.
func (c *verification) entry(ctx context.Context, b *types.Block) (compared bool, err error) {
	at, ok := c.positionOf(b.Header())
	if !ok || c.query.Log == nil {
		return false, nil
	}
	before, ok := c.positionOf(c.parent)
	end, err := c.endOf(c.parent)
	if err != nil {
		return false, err
	}
	digest := end.Digest
	if !ok { // the parent is the genesis block: the digest begins with the network id
		id, err := c.genesis.NetworkID()
		if err != nil {
			return false, err
		}
		digest = consensus.Digest(id)
	}
	if at.LSN == before.LSN {
		return c.further(ctx, b, at)
	}
	room := c.newSpace(b.GasLimit())
	var raws [][]byte // transactions of the entries that the block is made of, up to next
	heartbeat, first := false, at.LSN-at.Span
	changed := at.Epoch > max(before.Epoch, 1) || before.Span > 0 // a segment may have asked for a block
	bare := false                                                 // an entry lacks its payload
	for next := before.LSN + 1; next <= at.LSN; {
		entries, err := c.query.Log.Read(ctx, next, min(at.LSN+1, next+verifyStep))
		switch {
		case errors.Is(err, consensus.ErrTrimmed):
			return false, nil
		case err != nil:
			return false, err
		case len(entries) == 0:
			return false, fmt.Errorf("the log gives no entry at lsn %d", next)
		}
		for _, e := range entries {
			if e.LSN != next {
				return false, corrupt("the log has lsn %d where %d should be", e.LSN, next)
			}
			if err := e.Verify(digest); err != nil {
				return false, err
			}
			if consensus.Names(e.Record.App, App) {
				bare = bare || e.Record.Dropped != nil
				more, txs, command := c.transactionsOf(e)
				if e.LSN <= first && (!room.put(txs) || command) {
					raws, heartbeat = nil, false
				}
				raws, heartbeat = append(raws, more...), heartbeat || more != nil && (len(more) == 0 || command)
			}
			if e.LSN == first {
				if err := sameDigest(b, e); err != nil {
					return true, err
				}
			}
			if digest, next = e.Digest, next+1; e.LSN == at.LSN {
				if err := sameTransactions(b, e, raws, heartbeat || changed); err == nil || !bare {
					return true, cmp.Or(sameEnd(at, e), err)
				}
				return false, sameEnd(at, e)
			}
			if command, invalid := c.command(e.Record.Payload); e.LSN < first && (!e.More || command != nil || invalid != nil) {
				room, raws, heartbeat = c.newSpace(b.GasLimit()), nil, false
			}
		}
	}
	return false, nil
}

// further checks a block that is from the same entry as its parent. The entry must be a development
// chain's command for several blocks, of which only the first one has transactions.
func (c *verification) further(ctx context.Context, b *types.Block, at Position) (compared bool, err error) {
	entries, err := c.query.Log.Read(ctx, at.LSN, at.LSN+1)
	switch {
	case errors.Is(err, consensus.ErrTrimmed):
		return false, nil
	case err != nil:
		return false, err
	}
	if _, command, err := c.decode(entries[0].Record); err != nil || command == nil || command.Blocks < 2 {
		return false, corrupt("its parent is from lsn %d too, which is no command to make several blocks", at.LSN)
	}
	return true, cmp.Or(sameDigest(b, entries[0]), sameEnd(at, entries[0]), sameTransactions(b, entries[0], nil, true))
}

// transactionsOf returns the records of transactions in an entry, and those that decode. raws is
// nil if the entry makes no block, and empty if it is a heartbeat. isCommand reports that the entry
// is a development chain's command, which shares its block with no other entry.
func (c *verification) transactionsOf(e consensus.Entry) (raws [][]byte, txs []*types.Transaction, isCommand bool) {
	raws, command, err := c.decode(e.Record)
	if err != nil {
		return nil, nil, false
	}
	for _, raw := range raws {
		if tx, err := vm.DecodeTransaction(raw); err == nil {
			txs = append(txs, tx)
		}
	}
	return raws, txs, command != nil
}

// decode returns the transactions of a record, and its command if it is one.
func (c *verification) decode(r consensus.Record) (raws [][]byte, command *Command, err error) {
	if !consensus.IsAtomic(r.App) {
		if command, err = c.command(r.Payload); err != nil {
			return nil, nil, err
		} else if command != nil {
			return command.Transactions, command, nil
		}
	}
	raws, err = transactionsIn(r)
	return raws, nil, err
}

// sameDigest checks that a block has begun at an entry.
func sameDigest(b *types.Block, e consensus.Entry) error {
	if root := b.BeaconRoot(); root == nil || consensus.Digest(*root) != e.Digest {
		return corrupt("its parentBeaconBlockRoot is not %v, the digest of the log at lsn %d", e.Digest, e.LSN)
	}
	return nil
}

// sameEnd checks that a block with a position has ended at an entry.
func sameEnd(at Position, e consensus.Entry) error {
	if !consensus.Names(e.Record.App, App) || e.Epoch != at.Epoch || e.UnixMilli != at.UnixMilli {
		return corrupt("the entry at lsn %d is of %q in epoch %d, millisecond %d; the block says epoch %d, millisecond %d", e.LSN, e.Record.App, e.Epoch, e.UnixMilli, at.Epoch, at.UnixMilli)
	}
	return nil
}

// sameTransactions checks that a block was made from entries with these transactions. e is the last of
// the entries; heartbeat reports whether one of them has no transactions. Transactions that are not
// in the block were skipped.
func sameTransactions(b *types.Block, e consensus.Entry, raws [][]byte, heartbeat bool) error {
	if len(b.Transactions()) == 0 && !heartbeat {
		return corrupt("the block is empty, and its entries up to lsn %d have %d transactions and no heartbeat", e.LSN, len(raws))
	}
	for _, tx := range b.Transactions() {
		if vm.IsChange(tx) { // from a segment, and not from an entry
			continue
		}
		raw, err := tx.MarshalBinary()
		if err != nil {
			return corrupt("transaction %v: %w", tx.Hash(), err)
		}
		for len(raws) > 0 && string(raws[0]) != string(raw) {
			raws = raws[1:]
		}
		if len(raws) == 0 {
			return corrupt("transaction %v is missing from the entries up to lsn %d, or in another order", tx.Hash(), e.LSN)
		}
		raws = raws[1:]
	}
	return nil
}

// execution executes a block again, if the state before it is kept.
func (c *verification) execution(ctx context.Context, b *types.Block) (executed, rooted bool, err error) {
	if !c.query.Execute {
		return false, false, nil
	}
	err = c.WithState(ctx, c.parent, func(st *state.StateDB) error {
		number, root := c.stateAfter(c.parent)
		if c.dev != nil {
			c.dev.CatchUp(st, c.parent)
		}
		if head, _ := c.stateAfter(c.CurrentHeader()); !c.opts.ArchiveProofs && number+statestore.Recent <= head {
			return c.receipts(ctx, st, b) // making the tries of all blocks in the ProofWindow would take too long
		}
		_, err := st.Database().OpenTrie(root)
		if rooted = err == nil; errors.Is(err, statestore.ErrNoTries) {
			return c.receipts(ctx, st, b)
		}
		if err == nil {
			_, err = c.executor.Replay(ctx, st, b)
		}
		return err
	})
	switch {
	case err == nil:
		return true, rooted, nil
	case errors.Is(err, ErrStateUnavailable):
		return false, false, nil
	case ctx.Err() != nil:
		return false, false, ctx.Err()
	}
	return false, false, fmt.Errorf("%w: %w", apply.ErrDivergence, err)
}

// receipts executes a block on a state without its trie, and checks the receipts.
func (c *verification) receipts(ctx context.Context, st *state.StateDB, b *types.Block) error {
	run, err := c.executor.Rerun(ctx, st, b)
	if err != nil {
		return err
	}
	receipts := make(types.Receipts, 0, len(b.Transactions()))
	for range b.Transactions() {
		r, err := run.Next(ctx, nil)
		if err != nil {
			return err
		}
		receipts = append(receipts, r)
	}
	if types.DeriveSha(receipts, trie.NewStackTrie(nil)) != b.ReceiptHash() {
		return errors.New("the receipts of its execution do not match its receiptsRoot")
	}
	return nil
}
