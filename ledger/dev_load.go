package ledger

import (
	"context"
	"errors"
	"fmt"
	"math/big"

	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/holiman/uint256"

	"ledgerd/consensus"
	"ledgerd/ledger/cheat"
	"ledgerd/ledger/index"
	"ledgerd/vm"
)

// LoadState sets the accounts of a state file in a development chain. Other accounts stay. A chain
// without blocks also takes the file's blocks. Another chain makes empty blocks if the file has a later
// head, so that contracts see neither the block number nor the time go back.
func (l *Ledger) LoadState(ctx context.Context, s *cheat.State) (err error) {
	var commands []cheat.Command
	if l.CurrentHeader().Number.Sign() == 0 && l.Fork() == nil && s.BestBlockNumber > 0 {
		if commands, err = s.LoadBlocks(); err != nil {
			return err
		}
	}
	commands = append(commands, cheat.Command{Change: &cheat.Settings{NotBefore: uint64(s.Block.Timestamp)}})
	for _, c := range append(commands, s.SetAccounts()...) {
		if _, err := l.Cheat(ctx, &c); err != nil {
			return err
		}
	}
	head := l.CurrentHeader()
	_, err = l.Mine(ctx, cheat.Mine{Blocks: s.BestBlockNumber - min(s.BestBlockNumber, head.Number.Uint64())})
	return err
}

// load carries out a command that loads blocks. Idle blocks fill the gaps between them. The caller
// holds exec.
func (d *devChain) load(ctx context.Context, c *cheats, e consensus.Entry, blocks []cheat.Block) (*CheatResult, error) {
	all, err := d.decodeLoaded(c, blocks)
	if err != nil {
		return &CheatResult{Err: err}, nil
	}
	number, root := d.stateAfter(d.exec.head)
	var before []*executed
	for _, b := range all {
		h := b.block.Header()
		if h.Number.Sign() == 0 {
			d.loadOrigin(c, h)
			continue
		}
		if parent := d.exec.head; h.Number.Uint64() > parent.Number.Uint64()+1 {
			missing := h.Number.Uint64() - parent.Number.Uint64() - 1
			step := (max(h.Time, parent.Time) - parent.Time) / (missing + 1)
			env := vm.Env{Number: parent.Number.Uint64() + 1, Time: parent.Time + step, ParentHash: parent.Hash(), GasLimit: h.GasLimit}
			before = append(before, d.addIdle(c, vm.IdleHeader(env, root), missing, step, number))
		}
		number++
		if err := d.store.state.Commit(&state.StateUpdate{OriginRoot: root, Root: root, BlockNumber: number}); err != nil {
			return nil, err
		}
		b.state, c.Loaded = number, h.Number.Uint64()
		d.take(b)
		before = append(before, b)
	}
	if len(before) == 0 {
		return new(CheatResult), errors.Join(d.storeCheats(c, e.LSN), d.useCheats(c))
	}
	last := before[len(before)-1]
	c.Parameters.BaseFee, _ = uint256.FromBig(baseFeeAfter(d.exec.head))
	last.amended = new(c.amend(c.Loaded, number, root, nil))
	last.before, last.lsn, last.cheats, last.published = before[:len(before)-1], e.LSN, c, make(chan struct{})
	d.cheats.Store(c)
	if err := errors.Join(d.writer.hand(last), d.writer.drain(context.WithoutCancel(ctx))); err != nil {
		return nil, err
	}
	return new(CheatResult), d.useCheats(c)
}

// loadOrigin makes h the chain's block 0, so that block 1 has its parent.
func (d *devChain) loadOrigin(c *cheats, h *types.Header) {
	rawdb.WriteBlock(d.store.db, types.NewBlockWithHeader(h).WithBody(types.Body{Withdrawals: types.Withdrawals{}}))
	rawdb.WriteReceipts(d.store.db, h.Hash(), 0, nil)
	c.Origin = new(h.Hash())
}

// decodeLoaded returns the blocks of a command, or the reason why the chain cannot take them.
func (d *devChain) decodeLoaded(c *cheats, blocks []cheat.Block) (all []*executed, err error) {
	head := d.exec.head.Number.Uint64()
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
		if err := receipts.DeriveFields(d.config, block.Hash(), number, block.Time(), block.BaseFee(), new(big.Int), block.Transactions()); err != nil {
			return nil, fmt.Errorf("block %d of a state file: %w", number, err)
		}
		d.setCreated(receipts, block)
		shown := index.Unexecuted(block, receipts, d.executor.Signer())
		b := &executed{block: block, receipts: receipts, logs: shown.Logs, touched: shown.Touched, created: shown.Created}
		all, head = append(all, b), number
	}
	return all, nil
}
