package history

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/ethdb"

	"ledgerd/consensus/disk"
	"ledgerd/consensus/wait"
	"ledgerd/ledger/index"
	"ledgerd/ledger/statestore"
)

// ErrMissing means that a state is to be kept, but the execution has not reached its block. The text
// has the progress, or why the execution has stopped.
var ErrMissing = errors.New("the node has not executed this block again")

// A Chain has the blocks, and executes them.
type Chain interface {
	// Newest returns the number of the newest stored block.
	Newest() uint64
	// Begin writes the state after block Options.First into an empty database.
	Begin(ctx context.Context, db ethdb.Database) error
	// Execute executes a block on s, which has the state after its parent. It compares the result with
	// the block's header, and commits it. After ctx's error or a filestore.ErrUnavailable, s is unchanged.
	Execute(ctx context.Context, s *statestore.Store, number uint64) error
}

// Options describe a history. Only Settle may be nil.
type Options struct {
	First  uint64             // the block of the chain's first state
	End    uint64             // the last block to execute: the oldest one whose state the ledger has
	State  statestore.Options // its History counts from Chain.Newest, and is 0 or at least statestore.Recent
	Logger *slog.Logger
	// Settle makes Run execute all blocks, also if none of their states is kept. Run calls it afterwards.
	Settle func() error
}

// A History has the states before Options.End. The zero value has none, and wants none. One goroutine at
// a time calls Run, Build or Close. The other methods may be called at any time.
type History struct {
	db    ethdb.Database // the table
	chain Chain
	opts  Options

	state  atomic.Pointer[statestore.Store] // nil: not begun, or deleted
	failed atomic.Pointer[error]
	owed   atomic.Bool // Options.Settle is still to be called
}

// Open opens the history in a pebble database. It deletes stored states that are damaged, or do not suit
// the options any more. The error is the database's.
func Open(db ethdb.Database, chain Chain, opts Options) (*History, error) {
	h := &History{db: rawdb.NewTable(db, string([]byte{statestore.TableHistory})), chain: chain, opts: opts}
	h.owed.Store(opts.Settle != nil)
	keys := h.db.NewIterator(nil, nil)
	stored, err := keys.Next(), keys.Error()
	if keys.Release(); !stored {
		return h, err
	}
	s, err := statestore.Open(h.db, opts.State)
	if h.state.Store(s); err != nil {
		opts.Logger.Warn("cannot open the old states; deleting them", "err", err)
	}
	if err != nil || s.Empty() || !h.wanted() || s.Oldest() > h.from() {
		return h, h.delete()
	}
	return h, nil
}

// from returns the oldest block whose state is to be kept.
func (h *History) from() uint64 {
	if keep := h.opts.State.History; keep > 0 {
		return max(h.opts.First, max(h.chain.Newest(), keep)-keep)
	}
	return h.opts.First
}

func (h *History) wanted() bool { return h.owed.Load() || h.from() < h.opts.End }

// reached returns the newest executed block.
func (h *History) reached() uint64 {
	if s := h.state.Load(); s != nil {
		return s.Newest()
	}
	return h.opts.First
}

const (
	// workSlice is the work between two rests. A block is never interrupted.
	workSlice   = 20 * time.Millisecond
	reportEvery = 30 * time.Second
)

// Run executes the remaining blocks, and deletes the states when they have become too old. It returns
// when ctx ends or nothing is left to do. The error is the database's; see also Err.
func (h *History) Run(ctx context.Context) (err error) {
	defer disk.Guard(&err)
	if h.Remaining() > 0 && h.Err() == nil {
		switch err := index.Await(ctx, func() error { return h.Build(ctx, h.pacer(ctx)) }); {
		case err != nil && errors.Is(err, ctx.Err()):
			return nil
		case index.Pruned(err):
			h.failed.Store(&err)
			h.opts.Logger.Info("the states before the snapshot stay missing, because ledger.block_history has pruned their blocks")
		case err != nil:
			h.failed.Store(&err)
			h.opts.Logger.Error("cannot execute the old blocks again, so their states stay missing", "err", err)
		case h.wanted():
			h.opts.Logger.Info("the old blocks are executed again, and all state roots match", "block", h.opts.End)
		}
	}
	if h.Remaining() == 0 && h.owed.Swap(false) {
		if err := h.opts.Settle(); err != nil {
			return err
		}
	}
	if h.opts.State.History == 0 || h.state.Load() == nil {
		return nil
	}
	for range wait.Ticks(ctx, time.Second) {
		if !h.wanted() {
			h.opts.Logger.Info("ledger.state_history no longer asks for the states of the old blocks; deleting them", "block", h.opts.End)
			return h.delete()
		}
	}
	return nil
}

// pacer returns a callback for Build that logs the progress, and rests (invariant 3).
func (h *History) pacer(ctx context.Context) func(done, total uint64) {
	var rested, reported time.Time
	return func(done, total uint64) {
		if time.Since(reported) >= reportEvery {
			reported = time.Now()
			h.opts.Logger.Info("executing the old blocks again, for their states", "block", done, "of", total)
		}
		if rested.IsZero() {
			rested = time.Now()
		} else if worked := time.Since(rested); worked >= workSlice {
			_ = wait.Sleep(ctx, worked) // Build checks ctx
			rested = time.Now()
		}
	}
}

// Build executes the remaining blocks without a rest. Before each one, it calls progress with the
// newest executed block and Options.End. Errors: ctx's, after which Build may be called again; the
// chain's; the database's.
func (h *History) Build(ctx context.Context, progress func(done, total uint64)) error {
	if h.Remaining() > 0 && h.state.Load() == nil {
		if err := h.begin(ctx); err != nil {
			return errors.Join(err, h.delete())
		}
	}
	batch := h.db.NewBatch()
	defer batch.Close()
	for s := h.state.Load(); h.Remaining() > 0; batch.Reset() {
		if progress(s.Newest(), h.opts.End); ctx.Err() != nil {
			return ctx.Err()
		}
		number := s.Newest() + 1
		if err := h.chain.Execute(ctx, s, number); err != nil {
			return err
		}
		if err := s.Write(batch, number); err != nil {
			return err
		}
		if err := batch.Write(); err != nil {
			return err
		}
		s.Written(number)
	}
	return h.db.SyncKeyValue()
}

func (h *History) begin(ctx context.Context) error {
	if err := h.chain.Begin(ctx, h.db); err != nil {
		return err
	}
	s, err := statestore.Open(h.db, h.opts.State)
	if err != nil {
		s.Close()
		return err
	}
	h.state.Store(s)
	return nil
}

// Remaining returns the number of blocks that are still to be executed.
func (h *History) Remaining() uint64 {
	if reached := h.reached(); h.wanted() && reached < h.opts.End {
		return h.opts.End - reached
	}
	return 0
}

// Err returns why Run has given up, or nil. Only the next Open tries again.
func (h *History) Err() error {
	if err := h.failed.Load(); err != nil && h.wanted() {
		return *err
	}
	return nil
}

// Covers reports whether the state after a block is the history's, now or after its execution.
func (h *History) Covers(number uint64) bool { return number < h.opts.End && number >= h.from() }

// Read is statestore.Store.Read for a block that the history covers. A further error is ErrMissing.
func (h *History) Read(ctx context.Context, number uint64, f func(*statestore.View) error) error {
	s := h.state.Load()
	if s == nil || number > s.Newest() {
		if err := h.Err(); err != nil {
			return fmt.Errorf("%w, and cannot: %v", ErrMissing, err)
		}
		return fmt.Errorf("%w yet; it has reached block %d of %d, so try again later", ErrMissing, h.reached(), h.opts.End)
	}
	err := s.Read(ctx, number, f)
	if h.state.Load() != s { // f may have missed deleted values
		return statestore.ErrPruned
	}
	return err
}

// Oldest returns the oldest block from which on bound holds without a gap, in the history and in the
// ledger's store. bound is Oldest or OldestTries of statestore.Store.
func (h *History) Oldest(ledger *statestore.Store, bound func(*statestore.Store) uint64) uint64 {
	oldest := bound(ledger)
	if s := h.state.Load(); s != nil && s.Newest() >= oldest {
		return min(oldest, max(bound(s), h.from()))
	}
	return oldest
}

func (h *History) delete() error {
	h.Close()
	return h.db.DeleteRange(nil, nil)
}

// Close frees the caches. It leaves the database open.
func (h *History) Close() {
	if s := h.state.Swap(nil); s != nil {
		s.Close()
	}
}
