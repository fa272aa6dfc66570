package ledger

import (
	"context"
	"fmt"
	"sort"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/cheat"
	"ledgerd/ledger/keyhint"
	"ledgerd/ledger/txpool"
	"ledgerd/vm"
)

// batchResult is the outcome of a batch for its proposer. All fields except Published are equal on
// every replica.
type batchResult struct {
	Header  *types.Header // of the block that the batch is part of; nil if there is none
	Skipped []vm.Skipped  // of the batch
	Err     error         // why the record is not a batch; nil if it is one

	// Published is closed once the effects of the batch can be read here.
	Published <-chan struct{}
}

// executed is the outcome of the entries of one block, on its way from execution to the store: a
// block, skipped transactions, new parameters, or nothing.
type executed struct {
	before    []*executed   // earlier blocks of the same entry, which a development chain's command made
	imported  bool          // block is of the prefix
	sealed    []byte        // its extraData with the seals; nil if its header has them
	amended   *amendment    // of block, or of idle blocks (dev_idle.go) if block is nil
	lsn       consensus.LSN // of the last entry
	block     *types.Block  // nil if nothing was included
	state     uint64        // the number of the state after block; see dev_cheats.go
	cheats    *cheats       // after block; nil, except in a development chain
	receipts  types.Receipts
	logs      []*types.Log
	touched   [][]common.Address // vm.Result.Touched; nil: the block was not executed here
	created   []vm.Creation
	reverts   map[int][]byte
	latencies []time.Duration // from the arrival at this node's pool, of transactions that came there
	skipped   []txpool.Skipped
	refused   []refusal   // skipped, by entry
	next      *Parameters // of the blocks after this one; nil: no change
	begun     time.Time   // when the first entry reached the ledger; zero if block is not from batches
	published chan struct{}
}

// preparation is what Prefetch did for one entry.
type preparation struct {
	txs       []*types.Transaction
	own       []time.Time      // when those that were in this node's pool had arrived
	heartbeat bool             // the batch holds no transaction
	command   *cheat.Command   // the record is one, of a development chain
	skipped   []txpool.Skipped // records that are not transactions
	err       error            // why the payload is not a batch
	places    []int            // of txs among the parts of an atomic entry
	voter     *voter           // of an atomic entry
	begun     time.Time        // when the entry reached the ledger
	stretch   *stretch
}

// prepare decodes a record. Transactions in this node's pool are reused together with their sender.
// The others are added to unknown.
func (l *Ledger) prepare(p *preparation, r consensus.Record, unknown *unknownSenders) {
	raws, err := l.decode(p, r)
	if err != nil {
		p.err = err
		return
	}
	p.heartbeat = len(raws) == 0
	p.txs = make([]*types.Transaction, 0, len(raws))
	atomic := consensus.IsAtomic(r.App)
	var encoded []byte
	if !atomic {
		encoded = batch.Hints(r.Payload)
	}
	hints := keyhint.Decode(encoded, len(raws))
	for i, raw := range raws {
		if l.pool != nil && !atomic {
			if tx := l.pool.Get(crypto.Keccak256Hash(raw)); tx != nil {
				p.txs, p.own = append(p.txs, tx), append(p.own, tx.Time())
				continue
			}
		}
		tx, err := vm.DecodeTransaction(raw)
		if err != nil {
			p.skipped = append(p.skipped, txpool.Skipped{Hash: crypto.Keccak256Hash(raw), Err: err})
			continue
		}
		unknown.txs, unknown.hints = append(unknown.txs, tx), append(unknown.hints, hints[i])
		if p.txs = append(p.txs, tx); atomic {
			p.places = append(p.places, i)
		}
	}
}

// decode returns the transactions of a record.
func (l *Ledger) decode(p *preparation, r consensus.Record) (raws [][]byte, err error) {
	if l.dev == nil || consensus.IsAtomic(r.App) || !cheat.Is(r.Payload) {
		return transactionsIn(r)
	}
	if p.command, err = cheat.Decode(r.Payload); err != nil {
		return nil, err
	}
	return p.command.Transactions(), nil
}

// Apply implements apps.App. The commands are batches of transactions that were ordered together.
// Apply executes them on the newest block, as one block or several (space), and hands the outcome
// to the writer. It does not end with the context, because a block that is executed but not written
// would be missing after a clean stop.
func (l *Ledger) Apply(ctx context.Context, b apps.Batch) ([]any, error) {
	prepared := l.takePreparations(b.Entries)
	l.exec.Lock()
	defer l.exec.Unlock()
	if l.exec.closed {
		return nil, consensus.ErrClosed
	}
	if first := b.Entries[0].LSN; first <= l.Applied() {
		panic(fmt.Sprintf("ledger: lsn %d is applied already, the ledger is at %d", first, l.Applied()))
	}
	if err := l.enter(b.Entries[0].Epoch); err != nil {
		return nil, err
	}
	if consensus.IsAtomic(b.Entries[0].Record.App) {
		return l.applyParts(ctx, b, prepared[0])
	}
	results := make([]any, 0, len(b.Entries))
	room, first := l.newSpace(l.exec.parameters.GasLimit), 0
	for i := range b.Entries {
		command := prepared[i].command != nil
		if !command && room.put(prepared[i].txs) {
			continue
		}
		of, err := l.apply(ctx, b.Entries[first:i], prepared[first:i])
		if err != nil {
			return nil, err
		}
		results, first = append(results, of...), i
		if command {
			result, err := l.dev.applyCheat(ctx, b.Entries[i], prepared[i])
			if err != nil {
				return nil, err
			}
			results, first, room = append(results, result), i+1, l.newSpace(l.exec.parameters.GasLimit)
		}
	}
	of, err := l.apply(ctx, b.Entries[first:], prepared[first:])
	return append(results, of...), err
}

// apply applies the batches of one block, and returns a result for each. The caller holds exec.
func (l *Ledger) apply(ctx context.Context, entries []consensus.Entry, prepared []*preparation) ([]any, error) {
	if len(entries) == 0 {
		return nil, nil
	}
	last := entries[len(entries)-1]
	done := &executed{lsn: last.LSN, begun: prepared[0].begun, published: make(chan struct{})}
	results, batches := make([]any, len(entries)), make([]*batchResult, len(entries))
	for i, p := range prepared {
		batches[i] = &batchResult{Err: p.err, Published: done.published}
		results[i] = batches[i]
		done.skipped = append(done.skipped, p.skipped...)
		if p.err != nil {
			// A record that is not a batch is void on every replica, but it still counts as
			// applied.
			l.opts.Logger.Warn("record is not a batch", "lsn", uint64(entries[i].LSN), "err", p.err)
		}
	}
	var err error
	switch {
	case l.dev == nil:
		err = l.execute(done, batches, last, prepared, l.run)
	case prepared[0].command != nil:
		err = l.dev.executeMine(ctx, done, batches, last, prepared)
	default:
		err = l.dev.executeBlock(ctx, done, batches, last, prepared)
	}
	if err != nil {
		return nil, err
	}
	if done.refused = refusalsOf(entries, prepared, batches); prepared[0].voter != nil {
		done.skipped = nil // the pool would refuse them from now on
	}
	if err := l.writer.hand(done); err != nil {
		return nil, err
	}
	l.applied.Store(uint64(last.LSN)) // after hand, so that Drain publishes everything up to here
	return results, nil
}

// execute makes the block of the batches up to an entry, if there is one, and commits its state.
// The caller holds exec.
func (l *Ledger) execute(done *executed, results []*batchResult, last consensus.Entry, prepared []*preparation, run runner) error {
	start := time.Now()
	parent := l.exec.head
	env := l.envOf(parent, last)
	env.Referee = l.refereeOf(prepared[0], last.Epoch)
	var txs []*types.Transaction
	var of []int // the first transaction of each batch
	for _, p := range prepared {
		env.AllowEmpty = env.AllowEmpty || p.command != nil || p.heartbeat && l.heartbeatDue(parent, last.UnixMilli)
		txs, of = append(txs, p.txs...), append(of, len(txs))
	}
	if len(txs) == 0 && !env.AllowEmpty {
		return nil
	}
	out, number, err := run(env, txs)
	if err != nil {
		return fmt.Errorf("execute on block %d: %w", parent.Number, err)
	}
	for _, s := range out.Skipped {
		done.skipped = append(done.skipped, txpool.Skipped{Hash: s.Hash, Tx: txs[s.Index], Err: s.Err})
		i := sort.SearchInts(of, s.Index+1) - 1 // the last batch that begins at or before it
		s.Index -= of[i]
		results[i].Skipped = append(results[i].Skipped, s)
	}
	l.metrics.skipped.Add(float64(len(out.Skipped)))
	if out.Block == nil {
		return nil
	}
	done.state = number
	done.block, done.receipts, done.logs, done.touched, done.created = out.Block, out.Receipts, out.Logs, out.Touched, out.Created
	done.reverts, done.latencies = out.Reverts, latenciesOf(prepared)
	l.take(done)
	for _, result := range results {
		result.Header = l.exec.head
	}
	l.metrics.execution.Observe(time.Since(start).Seconds())
	return nil
}

// A runner executes transactions on the newest block. If they make a block, it commits the state
// after the block and returns that state's number.
type runner func(vm.Env, []*types.Transaction) (out *vm.Result, number uint64, err error)

// run is the runner of a chain without commands.
func (l *Ledger) run(env vm.Env, txs []*types.Transaction) (*vm.Result, uint64, error) {
	st, err := state.New(l.exec.head.Root, l.store.state)
	if err != nil {
		return nil, 0, err
	}
	out, err := l.executor.Execute(st, l.exec.head, env, txs)
	if err != nil || out.Block == nil {
		return out, 0, err
	}
	return out, env.Number, l.commit(out.Block, env.Number, st.Commit)
}

// take makes an executed block the newest one.
func (l *Ledger) take(done *executed) {
	header := done.block.Header()
	l.unwritten.Store(done.block.Hash(), header)
	l.setNewest(header)
}

// setNewest sets the block on which the next one is executed. The caller holds exec, or no other
// goroutine runs yet.
func (l *Ledger) setNewest(h *types.Header) {
	l.exec.head = h
	l.newest.Store(h)
}

// commit commits the state after block, under its number. The writer stores it with the block.
func (l *Ledger) commit(block *types.Block, number uint64, commitState func(params.Rules, uint64) (common.Hash, error)) error {
	rules := l.config.Rules(block.Number(), block.Difficulty().Sign() == 0, block.Time())
	// Since Cancun, go-ethereum refuses to commit the deletion of an account with storage, because
	// Ethereum has no state in which a transaction can do that. A genesis file, an imported state or a
	// cheat can make one: an account with storage, but neither code nor nonce. The commit uses the
	// flag for nothing else that the store reads.
	rules.IsCancun = false
	root, err := commitState(rules, number)
	if err != nil {
		return fmt.Errorf("commit state of block %d: %w", block.NumberU64(), err)
	}
	if root != block.Root() {
		panic(fmt.Sprintf("ledger: block %d has state root %v, its commit gave %v", block.NumberU64(), block.Root(), root))
	}
	return nil
}

// Advance implements apps.App. A skipped entry may be a Seal, after which other parameters may
// apply.
func (l *Ledger) Advance(_ context.Context, lsn consensus.LSN) error {
	l.exec.Lock()
	defer l.exec.Unlock()
	if l.exec.closed {
		return consensus.ErrClosed
	}
	if err := l.enterAt(lsn); err != nil {
		return err
	}
	l.applied.Store(max(l.applied.Load(), uint64(lsn)))
	return nil
}

// latenciesOf returns how long ago the transactions of this node's pool had arrived there.
func latenciesOf(prepared []*preparation) (all []time.Duration) {
	now := time.Now()
	for _, p := range prepared {
		for _, arrived := range p.own {
			all = append(all, now.Sub(arrived))
		}
	}
	return all
}
