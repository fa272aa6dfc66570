package dev

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/consensus/misc/eip1559"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/holiman/uint256"
	"golang.org/x/sync/errgroup"

	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/ledger"
	"ledgerd/ledger/dev/cheat"
	"ledgerd/ledger/dev/fork"
	"ledgerd/vm"
)

// A development chain can continue another chain (package fork). Its own blocks then begin after the
// fork's block, which the store has without its body:
//
//	other chain      0  1  …  N
//	this chain                N  N+1  N+2
//	state                     1    2    3
//
// State 0 is the genesis block's, and below it lies the other chain's. State 1 is after the command,
// which gives the accounts of the genesis the nonces that they have there. The earlier blocks are not
// in the store. Clients read them from the upstream, through package rpc.

// StartFork returns to the genesis, and then continues the chain behind a URL after a block; nil:
// after its newest one.
func (d *Chain) StartFork(ctx context.Context, url string, number *uint64) error {
	chain, err := d.forks.Dial(ctx, url, number)
	if err != nil {
		return err
	}
	accounts, err := d.accountsOn(chain)
	if err := errors.Join(err, chain.Sync()); err != nil {
		return err
	}
	head := chain.Header()
	header, err := rlp.EncodeToBytes(head)
	if err != nil {
		return err
	}
	fee := d.core.Genesis.BaseFee
	if head.BaseFee != nil {
		fee = eip1559.CalcBaseFee(params.MergedTestChainConfig, head)
	}
	_, err = d.Cheat(ctx, &cheat.Command{Fork: &cheat.Fork{Header: header, BaseFee: (*hexutil.Big)(fee), Accounts: accounts}})
	return err
}

// SetUpstream makes a fork read from another URL, which must serve the same chain.
func (d *Chain) SetUpstream(ctx context.Context, url string) error {
	chain := d.Fork()
	if chain == nil {
		return nil
	}
	last := chain.Header()
	found, err := d.forks.Dial(ctx, url, new(last.Number.Uint64()))
	if err == nil && found != chain {
		err = fmt.Errorf("the node at this URL has another block %d than %v; reset the chain to continue that one", last.Number, last.Hash())
	}
	return err
}

// accountsOn returns what the accounts of the genesis have on another chain. Funded accounts keep
// their balance, and have no code, because others know their keys and may have delegated them. The
// predeployed contracts are the other chain's if they exist there.
func (d *Chain) accountsOn(chain *fork.Chain) (map[common.Address]cheat.Account, error) {
	var mu sync.Mutex
	accounts := make(map[common.Address]cheat.Account)
	var g errgroup.Group
	g.SetLimit(8)
	for address, own := range d.core.Genesis.Alloc {
		g.Go(func() error {
			a, err := chain.Read(address)
			if err != nil {
				return err
			}
			set := cheat.Account{Nonce: &a.Nonce}
			if len(own.Code) > 0 {
				if a.Code == types.EmptyCodeHash {
					return nil
				}
				code := hexutil.Bytes(chain.Code(a.Code))
				set.Balance, set.Code, set.Storage = (*hexutil.Big)(a.Balance.ToBig()), &code, make(map[common.Hash]common.Hash)
				for slot := range own.Storage {
					if set.Storage[slot], err = chain.Slot(address, slot); err != nil {
						return err
					}
				}
			}
			mu.Lock()
			defer mu.Unlock()
			accounts[address] = set
			return nil
		})
	}
	return accounts, g.Wait()
}

// fork carries out a command that continues another chain. If it is interrupted, it is repeated.
func (d *Chain) fork(ctx context.Context, c *cheats, e consensus.Entry, command *cheat.Fork) error {
	head, err := command.Block()
	if err != nil {
		return err
	}
	chain, err := d.forks.At(head)
	if err != nil {
		return err
	}
	before := e
	before.LSN--
	if err := d.returnToGenesis(ctx, c, before); err != nil {
		return err
	}
	next := *c
	next.Fork = &ledger.ForkPoint{Number: head.Number.Uint64(), Hash: head.Hash()}
	next.Offset = int64(head.Time) - int64(e.UnixMilli/1000)
	next.Parameters = next.Parameters.With(ledger.ParameterChange{BaseFee: uint256.MustFromBig(command.BaseFee.ToInt())})
	d.core.State.SetBase(chain)
	d.forked.Store(chain)
	batch := d.db.NewBatch()
	if err := d.core.PutForeignHead(batch, head); err != nil {
		return err
	}
	if err := d.amend(batch, &next, e.LSN, chainSnapshot{Block: next.Fork.Number, Root: d.core.First.Root}, command.Accounts); err != nil {
		return err
	}
	return d.enterFork(ctx, &next, head)
}

// enterFork makes the fork's block the head.
func (d *Chain) enterFork(ctx context.Context, c *cheats, head *types.Header) error {
	d.setCheats(c)
	if err := d.core.SetHead(head); err != nil {
		return err
	}
	rewinds := slices.Repeat([]uint64{c.Fork.Number}, len(*d.rewinds.Load())+1) // whatever was before is gone
	d.rewinds.Store(&rewinds)
	if err := d.retryUpstream(ctx, func() error { return d.Pool().Changed() }); err != nil {
		return err
	}
	if err := d.useCheats(c); err != nil {
		return err
	}
	return d.core.AnnounceHead(ctx)
}

// openFork connects the state with the chain that it continues, when the ledger is opened.
func (d *Chain) openFork() error {
	c := d.cheats.Load()
	if c.Fork == nil {
		return nil
	}
	head := rawdb.ReadHeader(d.db, c.Fork.Hash, c.Fork.Number)
	if head == nil {
		return fmt.Errorf("ledger: %w: the chain continues block %v of another one, which is missing", consensus.ErrCorrupt, c.Fork.Hash)
	}
	chain, err := d.forks.At(head)
	if err != nil {
		return err
	}
	d.core.State.SetBase(chain)
	d.forked.Store(chain)
	return nil
}

// skipRings tells the state which slots the next block sets without a look at them, so that a fork does
// not ask the upstream for three slots in each block.
func (d *Chain) skipRings(idle []*types.Header, next vm.Env) {
	if d.Fork() == nil {
		return
	}
	set := make(map[vm.RingSlot]struct{}, 3*len(idle)+3)
	add := func(number, time uint64) {
		for _, slot := range vm.RingSlots(number, time) {
			set[slot] = struct{}{}
		}
	}
	for _, h := range idle {
		add(h.Number.Uint64(), h.Time)
	}
	add(next.Number, next.Time)
	d.core.State.SkipBase(func(contract common.Address, key common.Hash) bool {
		_, ok := set[vm.RingSlot{Contract: contract, Key: key}]
		return ok
	})
}

// retryUpstream calls f until the upstream of the fork gives all that f needs. An entry of the log cannot
// be skipped, because a replay might have the answers. f must undo what an earlier call has changed.
func (d *Chain) retryUpstream(ctx context.Context, f func() error) error {
	for {
		check := watchAncestors(d.Fork())
		err := f()
		if err == nil {
			err = check()
		}
		if !errors.Is(err, fork.ErrUpstream) || ctx.Err() != nil {
			return err
		}
		d.core.Logger.Error("the chain waits for the upstream of the fork", "err", err)
		if wait.Sleep(ctx, time.Second) != nil {
			return err
		}
	}
}

// watchAncestors precedes an execution. Afterwards, check returns fork.ErrUpstream if the execution
// took the hash of a missing block of the other chain for zero. chain may be nil.
func watchAncestors(chain *fork.Chain) (check func() error) {
	if chain == nil {
		return func() error { return nil }
	}
	missed := chain.Missed()
	return func() error {
		if chain.Missed() != missed {
			return fmt.Errorf("%w: the header of an earlier block", fork.ErrUpstream)
		}
		return nil
	}
}

// ancestors is the chain as the EVM sees it, which includes the blocks before a fork.
type ancestors struct{ *Chain }

// GetHeader implements core.ChainContext.
func (a ancestors) GetHeader(hash common.Hash, number uint64) *types.Header {
	h := a.Ledger.GetHeader(hash, number)
	if chain := a.Fork(); h == nil && chain != nil && number < a.OldestBlock() {
		return chain.Ancestor(hash)
	}
	return h
}

// InterruptFork ends all requests to the upstream of a development chain, for good.
func (d *Chain) InterruptFork() { d.forks.Interrupt() }
