package ledger

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/apps/kit/apply"
	"ledgerd/ledger/budget"
	"ledgerd/ledger/statestore"
	"ledgerd/vm"
)

// This file is the block period (ADR 034). Entries are executed as soon as they are ordered, but their block
// stays open until a period after the end of its parent, by the log's clock:
//
//	for the entries of each draft:
//	    if no block is open: begin one; its timestamp is the time at which it may end
//	    include or skip each transaction
//	    if the entries' time has reached that time: end the block
//
// So a block ends with its first entries if the chain was idle or has no period. If no entry comes in time, a
// member appends a heartbeat (heartbeat.go). Holding transactions back until the end of the period would be
// simpler, but an atomic commit would then stop its other applications for as long.

// An openBlock is the block after the newest one, while it is executed. It belongs to exec.
type openBlock struct {
	*vm.OpenBlock
	state     *state.StateDB
	first     anchor
	drawn     budget.Reserves
	latencies []time.Duration // see executed
	*outline
}

// An outline is what the readers of an open block share.
type outline struct {
	parent  *types.Header
	header  *types.Header       // without the results of execution
	due     uint64              // the log's time from which the block may end, in milliseconds
	overlay *statestore.Overlay // its versions are counts of transactions; nil: the block ends at once
	ended   chan struct{}       // closed when the block is published

	mu     sync.RWMutex
	byHash map[common.Hash]*types.Transaction // the published transactions
}

// An openView is an open block after one of its steps.
type openView struct {
	*outline
	span    *span
	gasUsed uint64
	drawn   budget.Reserves
}

func (b *openBlock) view(s *span) *openView {
	return &openView{b.outline, s, b.GasUsed(), maps.Clone(b.drawn)}
}

// A Committer commits the state after a block, and returns that state's number.
type Committer func(*state.StateDB, *vm.Result) (number uint64, err error)

// dueAfter returns the log's time from which the block after parent may end, in milliseconds.
func (l *Ledger) dueAfter(parent *types.Header, p Parameters) uint64 {
	if position, ok := l.positionOf(parent); ok && p.BlockPeriod > 0 {
		return position.UnixMilli + 1000*p.BlockPeriod
	}
	return 0
}

// Extend is Execute under the block period and the gas budgets. made is false while the block stays open.
func (d *Draft) Extend(commit Committer) (made bool, err error) {
	l, at := d.ledger, anchorOf(d.Entry())
	return d.Execute(func(env vm.Env, txs []*types.Transaction) (_ *vm.Result, _ uint64, err error) {
		b, before := l.exec.open, 0
		if b != nil {
			before = len(l.exec.span.Transactions)
		} else if b, err = l.begin(at); err != nil {
			return nil, 0, err
		}
		skipped, err := d.offer(b, txs, d.guardWork(b, env.Referee))
		if err != nil {
			return nil, 0, err
		}
		d.divide(b.Spent())
		included, touched := b.Included()
		d.done.announced, d.done.latencies = before, b.latencies
		switch due := at.UnixMilli >= b.due || d.prepared[0].forced; {
		case len(included) == 0 && (!due || !env.AllowEmpty):
			b.Release()
		case due:
			return d.end(b, at, commit)
		case len(included) > before:
			s := &span{First: b.first, Last: at, Transactions: included}
			if before > 0 {
				s.Steps = l.exec.span.Steps
			}
			s.Steps = append(s.Steps, step{at.LSN - b.first.LSN, uint64(len(included))})
			b.overlay.Record(b.state, len(included))
			b.latencies = append(b.latencies, latenciesOf(d.prepared)...)
			l.exec.open, d.done.open, d.done.touched = b, b.view(s), touched
		}
		return &vm.Result{Skipped: skipped}, 0, b.state.Error()
	})
}

// begin begins the block after the newest one, at an entry. The caller holds exec.
func (l *Ledger) begin(first anchor) (*openBlock, error) {
	parent, env := l.exec.head, l.envAt(first)
	b := &openBlock{first: first, drawn: budget.Reserves{}, outline: &outline{parent: parent, due: l.dueAfter(parent, l.exec.parameters)}}
	if err := l.loadMeter(); err != nil {
		return nil, err
	}
	_, root := l.stateAfter(parent)
	reader, err := l.store.state.Reader(root)
	if err != nil {
		return nil, err
	}
	if first.UnixMilli < b.due {
		b.overlay, b.ended, b.byHash = statestore.NewOverlay(), make(chan struct{}), make(map[common.Hash]*types.Transaction)
		watching, stop := b.overlay.Watch(reader)
		defer stop()
		reader, env.Observer = watching, b.overlay
	}
	if b.state, err = state.NewWithReader(root, l.store.state, reader); err != nil {
		return nil, err
	}
	if l.dev != nil {
		env = l.dev.Adjust(env, parent, max(first.UnixMilli, b.due))
		env.RecordWrites = true
		l.dev.CatchUp(b.state, parent)
	}
	env.Extra = nil // known at the end
	b.header = vm.HeaderOf(env)
	b.OpenBlock, err = l.executor.Begin(b.state, parent, env)
	return b, err
}

// end ends a block at an entry. Its results are a Runner's.
func (d *Draft) end(b *openBlock, last anchor, commit Committer) (*vm.Result, uint64, error) {
	defer b.Release()
	l := d.ledger
	out, err := b.Finish(encodeExtra(last.position(b.first.LSN)))
	if err != nil {
		return nil, 0, err
	}
	if s := l.exec.span; s != nil {
		d.done.span = &span{First: s.First, Last: last, Steps: s.Steps}
	}
	if l.exec.open = nil; l.exec.parameters.budgeted() {
		l.exec.metered = out.Block.Hash()
	}
	number, err := commit(b.state, out)
	return out, number, err
}

// resume executes the stored open block again, after a start or a Restore. The caller holds exec.
func (l *Ledger) resume() error {
	s := l.exec.span
	if s == nil || l.exec.open != nil {
		return nil
	}
	if err := l.enter(s.First.Epoch); err != nil {
		return err
	}
	b, err := l.begin(s.First)
	if err != nil {
		return fmt.Errorf("ledger: resume the open block: %w", err)
	}
	included, touched := b.Included()
	for _, st := range s.Steps {
		txs := s.Transactions[min(uint64(len(included)), st.Count):st.Count]
		skipped, err := b.Offer(txs, nil, admitted{l.budgetOf(b, s.First.UnixMilli)})
		if err != nil {
			return fmt.Errorf("ledger: resume the open block: %w", err)
		}
		if included, touched = b.Included(); uint64(len(included)) != st.Count || b.overlay == nil {
			return fmt.Errorf("ledger: %w: the open block %d does not execute as before; skipped: %v", apply.ErrDivergence, b.header.Number, skipped)
		}
		b.overlay.Record(b.state, len(included))
	}
	l.exec.open = b
	return l.writer.hand(&executed{open: b.view(s), touched: touched, published: make(chan struct{})})
}

// showOpen publishes a step of the open block, and returns the step's transactions.
func (l *Ledger) showOpen(v *openView, announced int) []*types.Transaction {
	txs := v.span.Transactions[announced:]
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, tx := range txs {
		v.byHash[tx.Hash()] = tx
	}
	l.shown.Store(v)
	return txs
}

// openView returns the published part of the open block, or nil if the head has all published transactions.
func (l *Ledger) openView() *openView {
	if v := l.shown.Load(); v != nil && v.header.Number.Cmp(l.CurrentHeader().Number) > 0 {
		return v
	}
	return nil
}

// transaction returns a published transaction of the block, or nil. v may be nil.
func (v *openView) transaction(hash common.Hash) *types.Transaction {
	if v == nil {
		return nil
	}
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.byHash[hash]
}

// OpenTransaction returns a transaction of the open block, or nil. A transaction moves from the pool through the
// open block to [Ledger.Transaction], so a caller that looks in this order cannot miss it.
func (l *Ledger) OpenTransaction(hash common.Hash) *types.Transaction {
	return l.openView().transaction(hash)
}

// AwaitBlockOf returns nil once a transaction is not in the open block, or ctx's error. The block cannot end
// while the log has no quorum.
func (l *Ledger) AwaitBlockOf(ctx context.Context, hash common.Hash) error {
	v := l.openView()
	if v.transaction(hash) == nil {
		return nil
	}
	select {
	case <-v.ended:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
