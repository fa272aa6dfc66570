package dev

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/dev/cheat"
	"ledgerd/vm"
)

// development is the side of a Chain that its ledger calls.
type development struct{ *Chain }

var _ ledger.Development = development{}

// errForkVotes is a fork's vote in atomic commits. A fork repeats an execution until the upstream has
// answered, but a vote cannot be repeated.
var errForkVotes = apps.Classify(consensus.ErrInvalid, errors.New("a fork of another chain takes no part in atomic commits"))

// Apply implements ledger.Development. It carries out the commands itself, and gives the entries
// between them back to the ledger.
func (d development) Apply(ctx context.Context, g ledger.Group) (results []any, err error) {
	if d.Fork() != nil {
		g.Refusal = errForkVotes
	}
	execute := func(draft *ledger.Draft) error {
		made, err := d.extend(ctx, draft)
		if made {
			draft.Put(keyCheats, d.cheats.Load().encode())
		}
		return err
	}
	first := 0 // of the entries that are not applied yet
	for i, e := range g.Entries {
		if consensus.IsAtomic(e.Record.App) || !cheat.Is(e.Record.Payload) {
			continue
		}
		command, err := cheat.Decode(e.Record.Payload)
		if err != nil {
			g.Void(i, err)
			continue
		}
		before, err := d.core.Apply(g.Slice(first, i), execute)
		if err == nil {
			err = d.core.EndOpenBlock(execute) // commands work on whole blocks
		}
		if err != nil {
			return nil, err
		}
		result, err := d.applyCommand(ctx, g.Slice(i, i+1), command)
		if err != nil {
			return nil, err
		}
		results, first = append(append(results, before...), result), i+1
	}
	rest, err := d.core.Apply(g.Slice(first, len(g.Entries)), execute)
	return append(results, rest...), err
}

// Run implements ledger.Development.
func (d development) Run(ctx context.Context) error {
	d.begin.Do(func() { close(d.working) })
	return d.mineOften(ctx)
}

// Adjust implements ledger.Development.
func (d development) Adjust(env vm.Env, parent *types.Header, unixMilli uint64) vm.Env {
	return d.cheats.Load().adjust(env, parent, unixMilli/1000)
}

// StateAfter implements ledger.Development.
func (d development) StateAfter(h *types.Header) (uint64, common.Hash) { return d.stateAfter(h) }

// IdleRun implements ledger.Development.
func (d development) IdleRun(number uint64) (*types.Header, uint64) {
	if run, last := d.cheats.Load().idleRunOf(number); run != nil {
		return run.First, last
	}
	return nil, 0
}

// Watch implements ledger.Development.
func (d development) Watch() func() error { return watchAncestors(d.Fork()) }

// Decode implements ledger.Development.
func (development) Decode(payload []byte) (*ledger.Command, error) {
	if !cheat.Is(payload) {
		return nil, nil
	}
	c, err := cheat.Decode(payload)
	switch {
	case err != nil:
		return nil, err
	case c.Mine == nil:
		return new(ledger.Command), nil
	}
	return &ledger.Command{Blocks: max(c.Mine.Blocks, 1), Transactions: c.Transactions()}, nil
}

// CatchUp implements ledger.Development.
func (d development) CatchUp(st *state.StateDB, parent *types.Header) {
	d.catchUp(st, d.idleBefore(parent))
}

// applyCommand carries out the command that is the only entry of g.
func (d *Chain) applyCommand(ctx context.Context, g ledger.Group, command *cheat.Command) (any, error) {
	if command.Mine != nil {
		draft := d.core.Draft(g, command.Mine.Transactions)
		if err := d.executeMine(ctx, draft, command.Mine); err != nil {
			return nil, err
		}
		results, err := draft.Finish()
		if err != nil {
			return nil, err
		}
		return results[0], nil
	}
	c := *d.cheats.Load()
	// The other commands change what the ledger's writer uses.
	if err := d.Drain(context.WithoutCancel(ctx)); err != nil {
		return nil, err
	}
	result, err := d.change(ctx, &c, g, command)
	if err != nil {
		return nil, fmt.Errorf("ledger: %v: %w", command, err)
	}
	result.Clock = c.Offset
	d.core.SetApplied(g.Entries[0].LSN)
	return result, nil
}

// change carries out a command that makes no block. It returns the store's error.
func (d *Chain) change(ctx context.Context, c *cheats, g ledger.Group, command *cheat.Command) (*CheatResult, error) {
	e := g.Entries[0]
	switch {
	case command.Change != nil:
		interval := c.Interval > 0
		if err := c.set(command.Change, d.core.Newest(), int64(e.UnixMilli/1000)); err != nil {
			return &CheatResult{Err: err}, nil
		}
		return &CheatResult{Found: interval}, errors.Join(d.storeCheats(c, e.LSN), d.useCheats(c))
	case command.Set != nil:
		return new(CheatResult), d.retryUpstream(ctx, func() error { return d.setAccounts(c, e.LSN, command.Set) })
	case command.Snapshot:
		state, root := d.stateAfter(d.core.Newest())
		made := chainSnapshot{c.NextID, d.core.Newest().Number.Uint64(), state, root, c.Offset, d.core.Parameters(), int64(e.UnixMilli / 1000), c.NextTime, c.PrevRandao}
		c.Snapshots, c.NextID = append(slices.Clip(c.Snapshots), made), c.NextID+1
		return &CheatResult{Snapshot: made.ID}, errors.Join(d.storeCheats(c, e.LSN), d.useCheats(c))
	case command.Revert != nil:
		i := slices.IndexFunc(c.Snapshots, func(s chainSnapshot) bool { return s.ID == *command.Revert })
		if i < 0 {
			return new(CheatResult), nil
		}
		if c.Snapshots[i].State < d.core.State.Oldest() {
			return &CheatResult{Err: fmt.Errorf("%w: the snapshot's", ledger.ErrStateUnavailable)}, nil
		}
		return &CheatResult{Found: true}, d.returnTo(ctx, c, e, c.Snapshots[i])
	case command.RollBack != nil:
		h := d.HeaderByNumber(*command.RollBack)
		if h == nil {
			return &CheatResult{Err: fmt.Errorf("block %d does not exist", *command.RollBack)}, nil
		}
		state, root := d.stateAfter(h)
		if state < d.core.State.Oldest() || *command.RollBack < c.Loaded {
			return &CheatResult{Err: fmt.Errorf("%w: block %d's", ledger.ErrStateUnavailable, h.Number)}, nil
		}
		return new(CheatResult), d.returnTo(ctx, c, e, chainSnapshot{ID: c.NextID, Block: *command.RollBack, State: state, Root: root, Offset: c.Offset, Parameters: d.core.Parameters()})
	case len(command.Load) > 0:
		return d.load(ctx, c, g, command.Load)
	}
	if d.core.State.Oldest() > 0 {
		return &CheatResult{Err: fmt.Errorf("%w: the genesis block's", ledger.ErrStateUnavailable)}, nil
	}
	if command.Fork != nil {
		return new(CheatResult), d.fork(ctx, c, e, command.Fork)
	}
	return new(CheatResult), d.returnToGenesis(ctx, c, e)
}

// extend is execute for entries that are no commands. They follow the block period and the gas budgets, except
// in a fork, which must be able to repeat an execution.
func (d *Chain) extend(ctx context.Context, draft *ledger.Draft) (made bool, err error) {
	if !d.core.Parameters().Paced() || d.Fork() != nil {
		return d.execute(ctx, draft)
	}
	if made, err = draft.Extend(d.commit); made {
		d.useUp(draft)
	}
	return made, err
}

// execute makes the block of a draft, if it has one, with the clock and the state that commands have
// left. The caller stores the new cheats with the block.
func (d *Chain) execute(ctx context.Context, draft *ledger.Draft) (made bool, err error) {
	made, err = draft.Execute(func(env vm.Env, txs []*types.Transaction) (*vm.Result, uint64, error) {
		env.RecordWrites = true // for storeNames
		return d.runOnAmended(ctx, d.cheats.Load().adjust(env, d.core.Newest(), draft.Entry().UnixMilli/1000), txs)
	})
	if made {
		d.useUp(draft)
	}
	return made, err
}

// runOnAmended is the ledger.Runner of a development chain. It begins with the state that commands
// have left, and repeats the execution until the upstream of a fork has answered.
func (d *Chain) runOnAmended(ctx context.Context, env vm.Env, txs []*types.Transaction) (out *vm.Result, number uint64, err error) {
	parent := d.core.Newest()
	before, root := d.stateAfter(parent)
	idle := d.idleBefore(parent)
	d.skipRings(idle, env)
	var st *state.StateDB
	err = d.retryUpstream(ctx, func() (err error) {
		if out != nil && out.Block != nil { // the last attempt has changed the open tries
			if err := d.Drain(context.WithoutCancel(ctx)); err != nil {
				return err
			}
			if err := d.core.State.RollBack(before); err != nil {
				return err
			}
		}
		if st, err = state.New(root, d.core.State); err != nil {
			return err
		}
		d.catchUp(st, idle)
		out, err = d.Executor().Execute(st, parent, env, txs)
		return err
	})
	if chain := d.Fork(); err == nil && chain != nil {
		err = chain.Sync()
	}
	if err != nil || out.Block == nil {
		return out, 0, err
	}
	number, err = d.commit(st, out)
	return out, number, err
}

// commit is the ledger.Committer of a development chain.
func (d *Chain) commit(st *state.StateDB, out *vm.Result) (uint64, error) {
	before, _ := d.stateAfter(d.core.Newest())
	idle := d.idleBefore(d.core.Newest())
	return before + 1, d.core.Commit(out.Block, before+1, func(rules params.Rules, number uint64) (common.Hash, error) {
		root, update, err := st.CommitWithUpdate(rules, number)
		if err == nil {
			err = d.storeNames(update, keysOf(out, idle))
		}
		return root, err
	})
}
