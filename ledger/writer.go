package ledger

import (
	"context"
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/ledger/txpool"
)

// writer is the last stage. It stores executed blocks in order, informs the pool, and publishes.
type writer struct {
	queue  chan *executed
	done   chan struct{}
	failed chan struct{} // closed after err is set
	err    error
	once   sync.Once
}

func (w *writer) start(l *Ledger, depth int) {
	w.queue = make(chan *executed, depth)
	w.done = make(chan struct{})
	w.failed = make(chan struct{})
	go func() {
		defer close(w.done)
		if err := w.run(l); err != nil {
			w.err = err
			close(w.failed)
			l.opts.Logger.Error("ledger cannot write", "err", err)
		}
	}()
}

// run returns an error that wraps consensus.ErrFailed if the store fails. It recovers panics,
// because package chaindb panics when it cannot write.
func (w *writer) run(l *Ledger) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("ledger: %w: panic: %v\n%s", consensus.ErrFailed, r, debug.Stack())
		}
	}()
	for b := range w.queue {
		if err := l.store.writeRefusals(b.refused); err != nil {
			return err
		}
		if b.block != nil {
			if err := l.store.writeBlocks(append(b.before, b), l.executor.SignerOf(b.block.Number(), b.block.Time()), l.indexes, l.closesFiles()); err != nil {
				return err
			}
		}
		for _, before := range b.before {
			l.publish(before)
		}
		l.publish(b)
		close(b.published)
	}
	return nil
}

// hand queues b. It waits while the queue is full, but not after the writer has failed.
func (w *writer) hand(b *executed) error {
	select {
	case w.queue <- b:
		return nil
	case <-w.failed:
		return w.err
	}
}

// drain returns once everything handed over before is published. It queues an empty marker and
// waits for it.
func (w *writer) drain(ctx context.Context) error {
	marker := &executed{published: make(chan struct{})}
	if err := w.hand(marker); err != nil {
		return err
	}
	select {
	case <-marker.published:
		return nil
	case <-w.failed:
		return w.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// stop ends the writer after everything queued is written. Nothing may be handed over afterwards.
func (w *writer) stop() error {
	w.once.Do(func() { close(w.queue) })
	<-w.done
	return w.err
}

// publish makes b's block the published head, or shows its step of the open block. Then it informs the pool,
// and then the subscribers. When a subscriber hears of a head, that head can be queried and the pool's pending
// nonces match it.
func (l *Ledger) publish(b *executed) {
	if b.next != nil {
		l.next.Store(b.next)
	}
	news := txpool.Applied{Parts: b.parts, Skipped: b.skipped, Touched: b.touched[min(b.announced, len(b.touched)):]}
	switch {
	case b.block != nil:
		if l.showBlock(b); b.imported { // there are no clients yet
			return
		}
		news.Included = b.block.Transactions()[b.announced:]
	case b.open != nil:
		news.Included = l.showOpen(b.open, b.announced)
	case len(b.skipped) == 0 && b.next == nil:
		return
	}
	next := l.NextParameters()
	if b.block != nil || b.next != nil {
		l.changed.Store(b.changed)
	}
	if b.next != nil || next.BlockPeriod > 0 && (b.block != nil || b.open != nil && b.announced == 0) {
		wait.Notify(l.moved)
	}
	news.Header, news.Open = l.show(next, l.CurrentHeader()), len(l.Pending().open)
	l.pool.Applied(news)
	if !b.begun.IsZero() && (b.block != nil || b.open != nil) {
		l.pace.observe(len(news.Included), time.Since(b.begun))
	}
	if b.block != nil {
		l.metrics.transactions.Add(float64(len(b.block.Transactions())))
		l.metrics.gas.Add(float64(b.block.GasUsed()))
		position, _ := l.positionOf(l.CurrentHeader())
		l.heads.Send(HeadEvent{Block: b.block, Receipts: b.receipts, Logs: b.logs, Position: position})
	}
}

// showBlock makes a stored block the published head.
func (l *Ledger) showBlock(b *executed) {
	hash, header := b.block.Hash(), b.block.Header()
	l.recent.headers.Add(hash, header)
	l.recent.blocks.Add(hash, b.block)
	l.recent.receipts.Add(hash, b.receipts)
	l.head.Store(header)
	l.unwritten.Delete(hash)
	if v := l.shown.Swap(nil); v != nil {
		l.spans.Delete(b.block.NumberU64())
		close(v.ended)
	}
}

// A block costs each node as much as some twenty transfers in it. So a ledger under load asks for a
// pause between blocks, in which the transactions of the whole network gather.
const (
	// rest is added to the time that a block takes on this node.
	rest = 5 * time.Millisecond
	// loadedBlocks is the number of blocks for which a block with several transactions shows load. A
	// client that waits for each receipt makes no such block, and so never waits for the interval.
	loadedBlocks = 4
)

// pace derives the interval between blocks from the last blocks.
type pace struct {
	interval atomic.Int64 // time.Duration

	// Owned by the writer.
	loaded int           // blocks until the load counts as gone
	last   time.Duration // the latency of the last block
}

// observe notes a published block. latency is the time since its first entry reached the ledger. It
// includes the waits for earlier blocks and for the CPU, so blocks grow until the node keeps up.
func (p *pace) observe(transactions int, latency time.Duration) {
	steady := min(latency, p.last) // one slow block must not delay the next
	p.last, p.loaded = latency, max(p.loaded-1, 0)
	if transactions > 1 {
		p.loaded = loadedBlocks
	}
	interval := min(steady+rest, consensus.MaxInterval)
	if p.loaded == 0 {
		interval = 0
	}
	p.interval.Store(int64(interval))
}

// Interval implements apply.BatchInterval. It counts from the last group, so a quiet network has no delay.
func (l *Ledger) Interval() time.Duration { return time.Duration(l.pace.interval.Load()) }
