package dev

import (
	"context"
	"errors"
	"fmt"
	"math/big"

	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/holiman/uint256"

	"ledgerd/ledger"
	"ledgerd/ledger/dev/cheat"
	"ledgerd/vm"
)

// LoadState sets the accounts of a state file in a development chain. Other accounts stay. A chain
// without blocks also takes the file's blocks. Another chain makes empty blocks if the file has a later
// head, so that contracts see neither the block number nor the time go back.
func (d *Chain) LoadState(ctx context.Context, s *cheat.State) (err error) {
	var commands []cheat.Command
	if d.CurrentHeader().Number.Sign() == 0 && d.Fork() == nil && s.BestBlockNumber > 0 {
		if commands, err = s.LoadBlocks(); err != nil {
			return err
		}
	}
	commands = append(commands, cheat.Command{Change: &cheat.Settings{NotBefore: uint64(s.Block.Timestamp)}})
	for _, c := range append(commands, s.SetAccounts()...) {
		if _, err := d.Cheat(ctx, &c); err != nil {
			return err
		}
	}
	head := d.CurrentHeader()
	_, err = d.Mine(ctx, cheat.Mine{Blocks: s.BestBlockNumber - min(s.BestBlockNumber, head.Number.Uint64())})
	return err
}

// load carries out a command that loads blocks, which is the only entry of g. Idle blocks fill the
// gaps between them.
func (d *Chain) load(ctx context.Context, c *cheats, g ledger.Group, blocks []cheat.Block) (*CheatResult, error) {
	all, err := d.decodeLoaded(c, blocks)
	if err != nil {
		return &CheatResult{Err: err}, nil
	}
	number, root := d.stateAfter(d.core.Newest())
	draft, added := d.core.Draft(g, nil), false
	for _, b := range all {
		h := b.block.Header()
		if h.Number.Sign() == 0 {
			d.loadOrigin(c, h)
			continue
		}
		draft.Next()
		if parent := d.core.Newest(); h.Number.Uint64() > parent.Number.Uint64()+1 {
			missing := h.Number.Uint64() - parent.Number.Uint64() - 1
			step := (max(h.Time, parent.Time) - parent.Time) / (missing + 1)
			env := vm.Env{Number: parent.Number.Uint64() + 1, Time: parent.Time + step, ParentHash: parent.Hash(), GasLimit: h.GasLimit}
			d.addIdle(draft, c, idleHeader(env, root), missing, step, number)
		}
		number++
		if err := d.core.State.Commit(&state.StateUpdate{OriginRoot: root, Root: root, BlockNumber: number}); err != nil {
			return nil, err
		}
		c.Loaded, added = h.Number.Uint64(), true
		draft.Add(b.block, b.receipts, number)
	}
	if !added {
		return new(CheatResult), errors.Join(d.storeCheats(c, g.Entries[0].LSN), d.useCheats(c))
	}
	c.Parameters.BaseFee, _ = uint256.FromBig(baseFeeAfter(d.core.Newest()))
	draft.Put(c.amend(c.Loaded, number, root, nil).pair())
	draft.Put(keyCheats, c.encode())
	d.setCheats(c)
	_, err = draft.Finish()
	if err := errors.Join(err, d.Drain(context.WithoutCancel(ctx))); err != nil {
		return nil, err
	}
	return new(CheatResult), d.useCheats(c)
}

// loadOrigin makes h the chain's block 0, so that block 1 has its parent.
func (d *Chain) loadOrigin(c *cheats, h *types.Header) {
	rawdb.WriteBlock(d.db, types.NewBlockWithHeader(h).WithBody(types.Body{Withdrawals: types.Withdrawals{}}))
	rawdb.WriteReceipts(d.db, h.Hash(), 0, nil)
	c.Origin = new(h.Hash())
}

// A loadedBlock is a decoded cheat.Block.
type loadedBlock struct {
	block    *types.Block
	receipts types.Receipts
}

// decodeLoaded returns the blocks of a command, or the reason why the chain cannot take them.
func (d *Chain) decodeLoaded(c *cheats, blocks []cheat.Block) (all []loadedBlock, err error) {
	head := d.core.Newest().Number.Uint64()
	if c.Fork != nil || head != c.Loaded {
		return nil, errors.New("the chain has blocks of its own, so it takes none from a state file")
	}
	for i, encoded := range blocks {
		block, receipts, err := encoded.Decode()
		if err != nil {
			return nil, err
		}
		number := block.NumberU64()
		if number <= head && (head > 0 || i > 0) || number > maxNumber || block.Time() > maxNumber || block.BaseFee() == nil || block.BaseFee().BitLen() > 128 || block.GasLimit() < 2 {
			return nil, fmt.Errorf("block %d of a state file cannot follow block %d, or its time, gas limit or base fee is invalid", number, head)
		}
		if err := receipts.DeriveFields(d.Config(), block.Hash(), number, block.Time(), block.BaseFee(), new(big.Int), block.Transactions()); err != nil {
			return nil, fmt.Errorf("block %d of a state file: %w", number, err)
		}
		all, head = append(all, loadedBlock{block, receipts}), number
	}
	return all, nil
}
