package ledger

import (
	"context"
	"fmt"
	"runtime/debug"
	"sync"
	"time"

	"ledgerd/consensus"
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
			if err := l.store.writeBlocks(append(b.before, b), l.executor.SignerOf(b.block.Number(), b.block.Time()), l.indexes); err != nil {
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

// publish makes b's block the published head, then informs the pool, then the subscribers. When a
// subscriber hears of a head, that head can be queried and the pool's pending nonces match it.
func (l *Ledger) publish(b *executed) {
	if b.next != nil {
		l.next.Store(b.next)
	}
	next := l.next.Load()
	if b.block == nil {
		if len(b.skipped) > 0 || b.next != nil {
			l.pool.Applied(txpool.Applied{Header: l.show(*next, l.CurrentHeader()), Skipped: b.skipped})
		}
		return
	}
	hash := b.block.Hash()
	header := b.block.Header()
	l.recent.headers.Add(hash, header)
	l.recent.blocks.Add(hash, b.block)
	l.recent.receipts.Add(hash, b.receipts)
	l.head.Store(header)
	l.unwritten.Delete(hash)
	if b.imported { // there are no clients yet
		return
	}
	l.pool.Applied(txpool.Applied{Header: l.show(*next, header), Included: b.block.Transactions(), Skipped: b.skipped, Touched: b.touched})
	if !b.begun.IsZero() {
		l.pace.observe(len(b.block.Transactions()), time.Since(b.begun))
	}
	l.metrics.transactions.Add(float64(len(b.block.Transactions())))
	l.metrics.gas.Add(float64(b.block.GasUsed()))
	position, _ := l.positionOf(header)
	l.heads.Send(HeadEvent{Block: b.block, Receipts: b.receipts, Logs: b.logs, Position: position})
}
