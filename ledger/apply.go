package ledger

import (
	"context"
	"errors"
	"fmt"
	"sort"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/keyhint"
	"ledgerd/ledger/txpool"
	"ledgerd/vm"
)

// batchResult is the outcome of a batch for its proposer. All fields except Published are equal on
// every replica.
type batchResult struct {
	Header  *types.Header // of the block that ends with the batch; nil if there is none
	Open    bool          // the batch has added to a block that stays open
	Skipped []vm.Skipped  // of the batch
	Err     error         // why the record is not a batch; nil if it is one

	// Published is closed once the effects of the batch can be read here.
	Published <-chan struct{}
}

// executed is the outcome of the entries of one block, on its way from execution to the store: a
// block, a step of the open block, skipped transactions, new parameters, or nothing.
type executed struct {
	before    []*executed   // earlier blocks of the same entry; see Draft.Next
	imported  bool          // block is of the prefix
	sealed    []byte        // its extraData with the seals; nil if its header has them
	lsn       consensus.LSN // of the last entry
	block     *types.Block  // nil if nothing was included
	state     uint64        // the number of the state after block
	keys      [][2][]byte   // further keys and values for the batch of block
	receipts  types.Receipts
	logs      []*types.Log
	touched   [][]common.Address // vm.Result.Touched; nil: the block was not executed here
	created   []vm.Creation
	reverts   map[int][]byte
	latencies []time.Duration // from the arrival at this node's pool, of transactions that came there
	skipped   []txpool.Skipped
	refused   []refusal   // skipped, by entry
	parts     bool        // the entry is an atomic one
	next      *Parameters // of the blocks after this one; nil: no change
	changed   bool        // with next: a change waits for its block
	begun     time.Time   // when the first entry reached the ledger; zero if block is not from batches
	published chan struct{}

	open      *openView // the step; nil if there is none
	span      *span     // of block, if it has been open
	announced int       // transactions of the earlier steps
}

// preparation is what Prefetch did for one entry.
type preparation struct {
	txs       []*types.Transaction
	own       []time.Time      // when those that were in this node's pool had arrived
	heartbeat bool             // the batch holds no transaction
	forced    bool             // the entry makes a block, even an empty one
	skipped   []txpool.Skipped // records that are not transactions
	err       error            // why the payload is not a batch
	places    []int            // of txs among the parts of an atomic entry
	voter     *voter           // of an atomic entry
	awaited   bool             // this node has appended the batch
	begun     time.Time        // when the entry reached the ledger
	stretch   *stretch

	// After the execution:
	included  int           // number of txs in a block
	wastedGas uint64        // by all txs
	work      time.Duration // of their gas
	draft     *Draft        // nil if the entry's parts were refused unseen
}

// appendedHere reports whether this node has appended p.txs[i].
func (p *preparation) appendedHere(i int) bool {
	return p.awaited || p.voter != nil && p.voter.commands[p.places[i]].Awaited
}

// prepare decodes a record. Transactions in this node's pool are reused together with their sender.
// The others are added to unknown.
func (l *Ledger) prepare(p *preparation, r consensus.Record, unknown *unknownSenders) {
	raws, err := transactionsIn(r)
	if err != nil {
		p.err = err
		return
	}
	p.heartbeat = len(raws) == 0
	if consensus.IsAtomic(r.App) {
		l.decodeAll(p, raws, nil, true, unknown)
	} else {
		l.decodeAll(p, raws, batch.Hints(r.Payload), false, unknown)
	}
}

// decodeAll adds transactions to p. encodedHints may be nil.
func (l *Ledger) decodeAll(p *preparation, raws [][]byte, encodedHints []byte, atomic bool, unknown *unknownSenders) {
	p.txs = make([]*types.Transaction, 0, len(raws))
	hints := keyhint.Decode(encodedHints, len(raws))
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

// A Group has entries that were ordered together, with their decoded transactions.
type Group struct {
	apps.Batch
	// Refusal is the ledger's vote against all parts of an atomic entry; nil: execution decides.
	Refusal error

	prepared []*preparation // for Entries
}

// Apply implements apps.App. The commands are batches of transactions that were ordered together.
// Apply executes them on the newest block, in one draft or several (space), and hands the outcome
// to the writer. It does not end with the context, because a block that is executed but not written
// would be missing after a clean stop.
func (l *Ledger) Apply(ctx context.Context, b apps.Batch) ([]any, error) {
	g := Group{Batch: b, prepared: l.takePreparations(b.Entries)}
	if !consensus.IsAtomic(b.Entries[0].Record.App) {
		for i, c := range b.Commands { // one for each entry
			g.prepared[i].awaited = c.Awaited
		}
	}
	l.exec.Lock()
	defer l.exec.Unlock()
	if l.exec.closed {
		return nil, consensus.ErrClosed
	}
	if first := b.Entries[0].LSN; first <= l.Applied() {
		panic(fmt.Sprintf("ledger: lsn %d is applied already, the ledger is at %d", first, l.Applied()))
	}
	if err := l.resume(); err != nil {
		return nil, err
	}
	if err := l.enter(b.Entries[0].Epoch); err != nil {
		return nil, err
	}
	if l.dev != nil {
		return l.dev.Apply(ctx, g)
	}
	results, err := l.applyGroup(g, l.execute)
	if err == nil {
		g.setCosts()
	}
	return results, err
}

// applyGroup divides a group into blocks, applies each one with execute, and returns a result for
// each command. The caller holds exec.
func (l *Ledger) applyGroup(g Group, execute func(*Draft) error) ([]any, error) {
	if len(g.Entries) == 0 {
		return nil, nil
	}
	if consensus.IsAtomic(g.Entries[0].Record.App) {
		return l.applyParts(g, execute)
	}
	results := make([]any, 0, len(g.Entries))
	room, first := l.newSpace(l.exec.parameters.GasLimit), 0
	for i, p := range g.prepared {
		if room.put(p.txs) {
			continue
		}
		of, err := l.applyBlock(g.Entries[first:i], g.prepared[first:i], execute)
		if err != nil {
			return nil, err
		}
		results, first = append(results, of...), i
		room.limit = l.newSpace(l.exec.parameters.GasLimit).limit // as on a replica that restarts here
	}
	of, err := l.applyBlock(g.Entries[first:], g.prepared[first:], execute)
	return append(results, of...), err
}

// applyBlock applies the entries of one block, and returns a result for each.
func (l *Ledger) applyBlock(entries []consensus.Entry, prepared []*preparation, execute func(*Draft) error) ([]any, error) {
	d := l.newDraft(entries, prepared)
	if err := execute(d); err != nil {
		return nil, err
	}
	results, err := d.Finish()
	if err != nil {
		return nil, err
	}
	return results, l.enter(d.Entry().Epoch) // a segment may have begun while the block was open
}

// execute runs a draft on the state of the newest block.
func (l *Ledger) execute(d *Draft) error {
	_, err := d.Extend(func(st *state.StateDB, out *vm.Result) (uint64, error) {
		return out.Block.NumberU64(), l.commit(out.Block, out.Block.NumberU64(), st.Commit)
	})
	return err
}

// A Draft is a block in the making, or a step of the open block: Execute or Extend makes it from its entries,
// and Finish hands it to the writer. A Draft is used only while Apply runs.
type Draft struct {
	ledger   *Ledger
	entries  []consensus.Entry // not empty
	prepared []*preparation    // for entries
	results  []*batchResult    // for entries
	answers  []any             // the results that the proposers get
	done     executed
}

func (l *Ledger) newDraft(entries []consensus.Entry, prepared []*preparation) *Draft {
	d := &Draft{ledger: l, entries: entries, prepared: prepared, results: make([]*batchResult, len(entries)), answers: make([]any, len(entries))}
	d.done.lsn, d.done.published = d.Entry().LSN, make(chan struct{})
	for i, p := range prepared {
		d.results[i] = &batchResult{Err: p.err, Published: d.done.published}
		d.answers[i], p.draft = d.results[i], d
		d.done.skipped = append(d.done.skipped, p.skipped...)
		if p.err != nil && entries[i].Record.Dropped == nil {
			// A record that is not a batch is void on every replica, but it still counts as
			// applied.
			l.warnVoid.Do(func() {
				l.opts.Logger.Warn("record is not a batch", "lsn", uint64(entries[i].LSN), "member", entries[i].Record.Author, "err", p.err)
			})
		}
	}
	return d
}

// Entry returns the last entry, which gives the block its position in the log.
func (d *Draft) Entry() consensus.Entry { return d.entries[len(d.entries)-1] }

// Env returns the environment of the block, which follows from its entry, its parent and the
// parameters in force (invariant 1).
func (d *Draft) Env() vm.Env { return d.ledger.envAt(anchorOf(d.Entry())) }

// envAt returns the environment of a block on the newest one that begins at an entry. The caller holds exec.
func (l *Ledger) envAt(first anchor) vm.Env {
	env := l.env(l.exec.head, l.exec.parameters, first.position(first.LSN), first.Digest)
	env.Changes, env.AllowEmpty = l.pendingChanges()
	return env
}

// A Runner executes transactions on the newest block. If they make a block, it commits the state
// after the block and returns that state's number.
type Runner func(vm.Env, []*types.Transaction) (out *vm.Result, number uint64, err error)

// Execute runs the transactions of the entries. If they make a block, that block becomes the newest
// one.
func (d *Draft) Execute(run Runner) (made bool, err error) {
	start := time.Now()
	l, done, last := d.ledger, &d.done, d.Entry()
	parent, env := l.exec.head, d.Env()
	env.AllowEmpty = env.AllowEmpty || l.exec.open != nil
	env.Referee = l.refereeOf(d.prepared[0], last.Epoch)
	var txs []*types.Transaction
	var of []int // the first transaction of each batch
	for _, p := range d.prepared {
		env.AllowEmpty = env.AllowEmpty || p.forced || p.heartbeat && l.heartbeatDue(parent, last.UnixMilli)
		txs, of = append(txs, p.txs...), append(of, len(txs))
	}
	if len(txs) == 0 && !env.AllowEmpty {
		return false, nil
	}
	out, number, err := run(env, txs)
	if err != nil {
		return false, fmt.Errorf("execute on block %d: %w", parent.Number, err)
	}
	for _, s := range out.Skipped {
		tx, reason := txs[s.Index], s.Err
		if errors.Is(reason, core.ErrGasLimitReached) && tx.Gas() <= env.Limits.GasOf(env.GasLimit) {
			reason = txpool.ErrDeferred // other transactions have taken the gas
		}
		done.skipped = append(done.skipped, txpool.Skipped{Hash: s.Hash, Tx: tx, Err: reason})
		i := sort.SearchInts(of, s.Index+1) - 1 // the last batch that begins at or before it
		s.Index -= of[i]
		d.results[i].Skipped = append(d.results[i].Skipped, s)
	}
	l.metrics.skipped.Add(float64(len(out.Skipped)))
	for _, result := range d.results {
		result.Open = done.open != nil
	}
	if done.begun = d.prepared[0].begun; out.Block == nil {
		return false, nil
	}
	done.state = number
	done.block, done.receipts, done.logs, done.touched, done.created = out.Block, out.Receipts, out.Logs, out.Touched, out.Created
	done.reverts, done.latencies = out.Reverts, append(done.latencies, latenciesOf(d.prepared)...)
	l.take(done)
	for _, result := range d.results {
		result.Header = l.exec.head
	}
	l.metrics.execution.Observe(time.Since(start).Seconds())
	return true, nil
}

// Finish hands the outcome to the writer, and returns a result for each entry.
func (d *Draft) Finish() ([]any, error) {
	d.done.refused = append(d.done.refused, refusalsOf(d.entries, d.prepared, d.results)...)
	if d.done.parts = d.prepared[0].voter != nil; d.done.parts {
		d.done.skipped = nil // the pool would refuse them from now on
	}
	if d.done.open != nil {
		d.ledger.setSpan(d.done.open.span)
	}
	if err := d.ledger.writer.hand(&d.done); err != nil {
		return nil, err
	}
	d.ledger.applied.Store(uint64(d.done.lsn)) // after hand, so that Drain publishes everything up to here
	return d.answers, nil
}

// take makes an executed block the newest one.
func (l *Ledger) take(done *executed) {
	header := done.block.Header()
	l.unwritten.Store(done.block.Hash(), header)
	if done.span != nil {
		l.last.Store(&done.span.Last)
	}
	l.setNewest(header)
}

// setNewest sets the block on which the next one is executed. The caller holds exec, or no other
// goroutine runs yet.
func (l *Ledger) setNewest(h *types.Header) {
	l.exec.head, l.exec.span = h, nil
	if p, _ := l.positionOf(h); p.Span == 0 { // otherwise the caller has set last
		end, _ := l.endOf(h) // from the header alone
		l.last.Store(&end)
	}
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
