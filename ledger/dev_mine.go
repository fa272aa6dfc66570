package ledger

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/ledger/cheat"
	"ledgerd/vm"
)

// This file makes the blocks that clients of a development chain ask for.

// Mine makes a number of blocks, each a number of seconds later than the clock says. The first one
// has the given time, unless that is 0. While transactions wait for a command, it also has those of
// the pool that fit. Mine returns the first block.
func (l *Ledger) Mine(ctx context.Context, blocks, later, at uint64) (first *types.Header, err error) {
	if blocks == 0 {
		return nil, nil
	}
	m := cheat.Mine{Later: later, Time: at}
	if l.dev.cheats.Load().Manual {
		m.Transactions = l.pool.Best()
	}
	for ; blocks > 0; blocks -= m.Blocks {
		m.Blocks = min(blocks, cheat.MaxBlocks)
		made, err := l.Cheat(ctx, &cheat.Command{Mine: &m})
		if err != nil {
			return first, err
		}
		first = cmp.Or(first, made.Header)
		m.Time, m.Transactions = 0, nil
	}
	return first, nil
}

// busyBlocks is the number of blocks that a command makes before the others are idle.
const busyBlocks = 64

// executeMine is executeBlock for a command, which may make many blocks. After the first ones, all but
// the last one are idle (vm.IdleBlock).
func (d *devChain) executeMine(ctx context.Context, done *executed, results []*batchResult, e consensus.Entry, prepared []*preparation) error {
	mine := prepared[0].command.Mine
	for n := uint64(1); ; n++ {
		c := *d.cheats.Load()
		c.Offset += int64(mine.Later)
		if n == 1 && mine.Time > 0 {
			c.NextTime = mine.Time
		}
		d.cheats.Store(&c)
		var err error
		if busyBlocks < n && n < mine.Blocks {
			err = d.idle(done, e)
		} else {
			err = d.executeBlock(ctx, done, results, e, prepared)
		}
		if err != nil || n >= mine.Blocks {
			return err
		}
		// Only the first block has transactions, and its header is the command's result.
		results, prepared = []*batchResult{{}}, []*preparation{{command: prepared[0].command}}
		before := *done
		before.before = nil
		*done = executed{lsn: done.lsn, published: done.published, before: append(done.before, &before)}
	}
}

// idle makes an idle block. The state store counts it, but nothing changes there.
func (d *devChain) idle(done *executed, e consensus.Entry) error {
	parent := d.exec.head
	before, root := d.stateAfter(parent)
	done.idle, done.block, done.state = true, vm.IdleBlock(d.envOf(parent, e), root), before+1
	if err := d.store.state.Commit(&state.StateUpdate{OriginRoot: root, Root: root, BlockNumber: done.state}); err != nil {
		return err
	}
	d.take(done)
	d.useUp(done, e)
	return nil
}

// isIdle reports whether a block of a development chain is idle. Other blocks change the state,
// because they store their parent's hash.
func isIdle(h, parent *types.Header) bool { return parent != nil && h.Root == parent.Root }

// idleBefore returns the idle blocks directly before the next block on parent, the oldest first.
func (d *devChain) idleBefore(parent *types.Header) (idle []*types.Header) {
	for h := parent; len(idle) < vm.RingLength && h.Number.Uint64() > d.base(); {
		before := d.GetHeader(h.ParentHash, h.Number.Uint64()-1)
		if !isIdle(h, before) {
			break
		}
		idle, h = append(idle, h), before
	}
	slices.Reverse(idle)
	return idle
}

// catchUp lets the next block do what idle blocks before it have left out.
func (d *devChain) catchUp(st *state.StateDB, idle []*types.Header) {
	if len(idle) > 0 {
		vm.CatchUp(st, idle)
		last := idle[len(idle)-1]
		st.Finalise(d.config.Rules(last.Number, true, last.Time))
	}
}

// mineOften makes blocks at the interval that a command has set.
func (d *devChain) mineOften(ctx context.Context) error {
	for last := time.Now(); ; {
		pause := heartbeatWait / 10 // until the next look
		if every := time.Duration(d.cheats.Load().MineEvery) * time.Millisecond; every > 0 {
			if pause = min(pause, time.Until(last.Add(every))); pause <= 0 {
				if _, err := d.Mine(ctx, 1, 0, 0); err != nil && ctx.Err() == nil {
					d.opts.Logger.Warn("block was not ordered", "err", err)
				}
				last = time.Now()
			}
		} else {
			last = time.Now()
		}
		if err := wait.Sleep(ctx, max(pause, time.Millisecond)); err != nil {
			return err
		}
	}
}

// Mining returns when a development chain makes blocks: at once for each transaction, at an
// interval, or, if neither, only when a client asks.
func (l *Ledger) Mining() (automatic bool, every time.Duration) {
	c := l.dev.cheats.Load()
	return !c.Manual, time.Duration(c.MineEvery) * time.Millisecond
}
