package dev

import (
	"cmp"
	"context"
	"fmt"
	"math/big"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/consensus/misc/eip1559"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	"github.com/holiman/uint256"

	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/ledger"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/dev/cheat"
)

// This file makes the blocks that clients of a development chain ask for.

// maxNumber bounds the number and the time of a block, so that JavaScript can represent both, the
// time also in milliseconds.
const maxNumber = (1<<53 - 1) / 1000

// Mine makes the blocks that m describes, none if m.Blocks is 0, and returns the first one. While
// transactions wait for a command, each block has those that fit by the gas that they use.
func (d *Chain) Mine(ctx context.Context, m cheat.Mine) (first *types.Header, err error) {
	for left, waiting := m.Blocks, true; left > 0; left -= m.Blocks {
		m.Blocks, m.Transactions = left, nil
		underpriced := false
		if waiting && d.cheats.Load().paused() {
			underpriced = d.underpriced()
			if m.Transactions, err = encodeAll(d.waiting()); err != nil {
				return first, err
			}
		}
		if len(m.Transactions) > 0 || underpriced {
			m.Blocks = 1
		}
		made, err := d.Cheat(ctx, &cheat.Command{Mine: &m})
		if err != nil {
			return first, err
		}
		first, waiting, m.Time = cmp.Or(first, made.Header), made.Header.GasUsed > 0 || underpriced, 0
		if m.Step > 0 {
			m.Time = made.Header.Time + m.Step
		}
	}
	return first, nil
}

// underpriced reports whether a transaction waits for a lower base fee that empty blocks can reach.
func (d *Chain) underpriced() bool {
	const lowest = params.DefaultBaseFeeChangeDenominator - 1 // wei; an eighth of it is rounded to 0
	fee := d.BaseFee()
	pending, _ := d.Pool().Content()
	for _, list := range pending {
		if len(list) > 0 && list[0].GasFeeCapIntCmp(fee) < 0 && list[0].GasFeeCapIntCmp(big.NewInt(lowest)) >= 0 {
			return true
		}
	}
	return false
}

// MineWaiting makes blocks until no executable transaction waits, if transactions get their blocks at
// once and the pool does not order them itself.
func (d *Chain) MineWaiting(ctx context.Context) error {
	for c := d.cheats.Load(); !c.Manual && c.paused() && len(d.waiting()) > 0; {
		if made, err := d.Mine(ctx, cheat.Mine{Blocks: 1}); err != nil || made.GasUsed == 0 {
			return err
		}
	}
	return nil
}

// paused reports whether commands order the transactions. Otherwise the pool does, and transactions
// that arrive together spread a block.
func (c *cheats) paused() bool { return c.Manual || c.Manner == cheat.Hardhat || c.MaxTransactions > 0 }

func encodeAll(txs []*types.Transaction) (raws [][]byte, err error) {
	raws = make([][]byte, len(txs))
	for i := 0; i < len(txs) && err == nil; i++ {
		raws[i], err = txs[i].MarshalBinary()
	}
	return raws, err
}

// waiting returns the executable transactions of the pool in the order of the next block, as many as
// one command holds.
func (d *Chain) waiting() (txs []*types.Transaction) {
	c, next := d.cheats.Load(), d.NextParameters()
	before := func(a, b *types.Transaction) int {
		byFee := 0
		switch {
		case c.ByArrival:
		case c.Manner == cheat.Hardhat:
			byFee = b.EffectiveGasTipCmp(a, next.BaseFee)
		default:
			byFee = b.GasFeeCapCmp(a)
		}
		return cmp.Or(byFee, a.Time().Compare(b.Time()), a.Hash().Cmp(b.Hash()))
	}
	// A transaction cannot overtake a lower nonce, so it takes the rank of the worst one before it.
	type ranked struct{ tx, as *types.Transaction }
	var all []ranked
	pending, _ := d.Pool().Content()
	for _, list := range pending {
		var worst *types.Transaction
		for _, tx := range list {
			if tx.Gas() > next.GasLimit || tx.GasFeeCapIntCmp(next.BaseFee.ToBig()) < 0 {
				break // execution would drop it, but the base fee may fall
			}
			if worst == nil || before(worst, tx) < 0 {
				worst = tx
			}
			all = append(all, ranked{tx, worst})
		}
	}
	slices.SortStableFunc(all, func(a, b ranked) int { return before(a.as, b.as) })
	size := uint64(0)
	for _, r := range all {
		full := !c.Manual && c.MaxTransactions > 0 && uint64(len(txs)) == c.MaxTransactions
		if size += r.tx.Size(); full || size > batch.MaxBytes && len(txs) > 0 {
			break
		}
		txs = append(txs, r.tx)
	}
	return txs
}

// WithPending calls f with the block that the waiting transactions of a development chain would make
// now, and with the state after that block. f may run several times, and the errors are as in
// WithState.
func (d *Chain) WithPending(ctx context.Context, f func(*types.Block, *state.StateDB) error) error {
	txs, head := d.waiting(), d.CurrentHeader()
	return d.WithState(ctx, head, func(st *state.StateDB) error {
		block, err := d.Executor().Preview(st, head, d.NextHeader(head, time.Now()), d.Limits(), txs)
		if err != nil {
			return err
		}
		return f(block, st)
	})
}

// checkMine returns an error if the blocks of a command would pass maxNumber.
func (d *Chain) checkMine(m *cheat.Mine, e consensus.Entry) error {
	c, head, blocks := d.cheats.Load(), d.core.Newest(), max(m.Blocks, 1)
	first := max(c.timeOf(head, e.UnixMilli/1000), m.Time)
	if blocks > maxNumber-min(maxNumber, head.Number.Uint64()) || max(m.Later, m.Step, c.Interval) > (maxNumber-min(maxNumber, first))/blocks || first > maxNumber {
		return fmt.Errorf("the number or the time of the last block would exceed %d", uint64(maxNumber))
	}
	return nil
}

// executeMine makes the blocks of a command. Only the first one has transactions. After the first
// blocks, all but the last one are idle (idle.go).
func (d *Chain) executeMine(ctx context.Context, draft *ledger.Draft, mine *cheat.Mine) error {
	if err := d.checkMine(mine, draft.Entry()); err != nil {
		draft.Refuse(err) // the command fails, and the ledger goes on
		return nil
	}
	for n := uint64(1); ; n++ {
		c := *d.cheats.Load()
		c.Offset += int64(mine.Later)
		switch {
		case n == 1 && mine.Time > 0:
			c.NextTime = mine.Time
		case n > 1 && mine.Step > 0:
			c.NextTime = d.core.Newest().Time + mine.Step
		}
		d.setCheats(&c)
		if busyBlocks < n && n < mine.Blocks {
			d.mineIdle(draft, c, mine, mine.Blocks-n)
			n = mine.Blocks - 1
			continue
		}
		if _, err := d.execute(ctx, draft); err != nil {
			return err
		}
		if n >= mine.Blocks {
			draft.Put(keyCheats, d.cheats.Load().encode())
			return nil
		}
		draft.Next()
	}
}

// mineIdle makes the idle blocks of a command. c has the time of the first one.
func (d *Chain) mineIdle(draft *ledger.Draft, c cheats, mine *cheat.Mine, blocks uint64) {
	state, root := d.stateAfter(d.core.Newest())
	first := idleHeader(c.adjust(draft.Env(), d.core.Newest(), draft.Entry().UnixMilli/1000), root)
	step := cmp.Or(mine.Step, c.Interval, mine.Later)
	if c.Manner == cheat.Hardhat {
		step = max(step, 1)
	}
	c.Offset += int64((blocks - 1) * mine.Later)
	d.addIdle(draft, &c, first, blocks, step, state)
	d.useUp(draft)
}

// baseFeeAfter returns the base fee of the block after h in a development chain. It follows EIP-1559,
// except that free gas stays free, as in Anvil.
func baseFeeAfter(h *types.Header) *big.Int {
	if h.BaseFee == nil || h.BaseFee.Sign() == 0 {
		return new(big.Int)
	}
	return eip1559.CalcBaseFee(params.MergedTestChainConfig, h)
}

// useUp removes the cheats that were meant for the newest block alone, and sets the next base fee.
func (d *Chain) useUp(draft *ledger.Draft) {
	head, next := d.core.Newest(), d.core.Parameters()
	next.BaseFee, _ = uint256.FromBig(baseFeeAfter(head)) // a sender has paid the old fee many times
	draft.SetParameters(next)
	d.setCheats(d.cheats.Load().after(head, next, draft.Entry().UnixMilli/1000))
}

// mineOften makes blocks at the interval that a command has set.
func (d *Chain) mineOften(ctx context.Context) error {
	for last, spread := time.Now(), rand.Float64(); ; {
		pause, c := 100*time.Millisecond, d.cheats.Load() // until the next look
		if every := time.Duration(c.MineEvery+uint64(spread*float64(c.Jitter))) * time.Millisecond; c.MineEvery > 0 {
			if pause = min(pause, time.Until(last.Add(every))); pause <= 0 {
				last, spread = time.Now(), rand.Float64()
				if _, err := d.Mine(ctx, cheat.Mine{Blocks: 1}); err != nil && ctx.Err() == nil {
					d.core.Logger.Warn("block was not ordered", "err", err)
				}
			}
		} else {
			last = time.Now()
		}
		if err := wait.Sleep(ctx, max(pause, time.Millisecond)); err != nil {
			return err
		}
	}
}

// Mining says when and how a development chain makes blocks.
type Mining struct {
	Manner    cheat.Manner
	Automatic bool          // each transaction gets a block at once
	Every     time.Duration // between the blocks that the node makes by itself; 0: it makes none

	// See cheat.Settings.
	ByArrival       bool
	MaxTransactions uint64
	ImpersonateAll  bool
}

// Mining returns the current settings.
func (d *Chain) Mining() Mining {
	c := d.cheats.Load()
	return Mining{cmp.Or(c.Manner, cheat.Anvil), !c.Manual, time.Duration(c.MineEvery) * time.Millisecond, c.ByArrival, c.MaxTransactions, c.ImpersonateAll}
}
