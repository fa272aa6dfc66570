package ledger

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
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/holiman/uint256"
	"golang.org/x/sync/errgroup"

	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/ledger/cheat"
	"ledgerd/ledger/fork"
	"ledgerd/ledger/index"
	"ledgerd/vm"
)

// A development chain can continue another chain (package fork). Its own blocks then begin after the
// fork's block, which the store has without its body:
//
//	other chain      0  1  …  N
//	this chain                N  N+1  N+2
//	state                     1    2    3
//
// State 0 is that of the genesis, and below it lies the other chain's. State 1 is after the command,
// which gives the accounts of the genesis the nonces that they have there. The earlier blocks are not
// in the store. Clients read them from the upstream (rpc/dev_fork.go).

// forkPoint is the last block of the other chain.
type forkPoint struct {
	Number uint64      `json:"number"`
	Hash   common.Hash `json:"hash"`
}

// number returns 0 if there is no fork.
func (p *forkPoint) number() uint64 {
	if p == nil {
		return 0
	}
	return p.Number
}

// StartFork returns to the genesis, and then continues the chain behind a URL after a block; nil:
// after its newest one.
func (l *Ledger) StartFork(ctx context.Context, url string, number *uint64) error {
	if l.opts.Forks == nil {
		return errors.New("this node keeps no data of other chains")
	}
	chain, err := l.opts.Forks.Dial(ctx, url, number)
	if err != nil {
		return err
	}
	accounts, err := l.dev.accountsOn(chain)
	if err := errors.Join(err, chain.Sync()); err != nil {
		return err
	}
	head := chain.Header()
	header, err := rlp.EncodeToBytes(head)
	if err != nil {
		return err
	}
	fee := l.genesis.BaseFee
	if head.BaseFee != nil {
		fee = eip1559.CalcBaseFee(params.MergedTestChainConfig, head)
	}
	_, err = l.Cheat(ctx, &cheat.Command{Fork: &cheat.Fork{Header: header, BaseFee: (*hexutil.Big)(fee), Accounts: accounts}})
	return err
}

// SetUpstream makes a fork read from another URL, which must serve the same chain.
func (l *Ledger) SetUpstream(ctx context.Context, url string) error {
	chain := l.Fork()
	if chain == nil {
		return nil
	}
	last := chain.Header()
	found, err := l.opts.Forks.Dial(ctx, url, new(last.Number.Uint64()))
	if err == nil && found != chain {
		err = fmt.Errorf("the node at this URL has another block %d than %v; reset the chain to continue that one", last.Number, last.Hash())
	}
	return err
}

// accountsOn returns what the accounts of the genesis have on another chain. Funded accounts keep
// their balance, and have no code, because others know their keys and may have delegated them. The
// predeployed contracts are the other chain's if they exist there.
func (d *devChain) accountsOn(chain *fork.Chain) (map[common.Address]cheat.Account, error) {
	var mu sync.Mutex
	accounts := make(map[common.Address]cheat.Account)
	var g errgroup.Group
	g.SetLimit(8)
	for address, own := range d.genesis.Alloc {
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
func (d *devChain) fork(ctx context.Context, c *cheats, e consensus.Entry, command *cheat.Fork) error {
	head, err := command.Block()
	if err != nil {
		return err
	}
	if d.opts.Forks == nil {
		return errors.New("this node keeps no data of other chains")
	}
	chain, err := d.opts.Forks.At(head)
	if err != nil {
		return err
	}
	before := e
	before.LSN--
	if err := d.returnToGenesis(ctx, c, before); err != nil {
		return err
	}
	next := *c
	next.Fork = &forkPoint{head.Number.Uint64(), head.Hash()}
	next.Offset = int64(head.Time) - int64(e.UnixMilli/1000)
	next.Parameters = next.Parameters.with(ParameterChange{BaseFee: uint256.MustFromBig(command.BaseFee.ToInt())})
	d.store.state.SetBase(chain)
	d.forked.Store(chain)
	batch := d.store.db.NewBatch()
	if err := d.store.writeForkPoint(batch, head); err != nil {
		return err
	}
	if err := d.amend(batch, &next, e.LSN, chainSnapshot{Block: next.Fork.Number, Root: d.first.Root}, command.Accounts); err != nil {
		return err
	}
	return d.enterFork(ctx, &next, head)
}

// writeForkPoint stores a block of another chain as the head, without its body.
func (s *store) writeForkPoint(batch ethdb.Batch, head *types.Header) error {
	hash, number := head.Hash(), head.Number.Uint64()
	rawdb.WriteHeader(batch, head)
	rawdb.WriteBody(batch, hash, number, &types.Body{})
	rawdb.WriteReceipts(batch, hash, number, nil)
	rawdb.WriteHeadBlockHash(batch, hash)
	return index.BeginAfter(batch, number)
}

// enterFork makes the fork's block the head.
func (d *devChain) enterFork(ctx context.Context, c *cheats, head *types.Header) error {
	d.cheats.Store(c)
	d.head.Store(head)
	d.setNewest(head)
	if err := d.indexes.Resume(c.Fork.Number); err != nil {
		return err
	}
	rewinds := slices.Repeat([]uint64{c.Fork.Number}, len(*d.rewinds.Load())+1) // whatever was before is gone
	d.rewinds.Store(&rewinds)
	if err := d.retryUpstream(ctx, func() error { return d.pool.Changed() }); err != nil {
		return err
	}
	if err := d.useCheats(c); err != nil {
		return err
	}
	d.heads.Send(HeadEvent{Block: d.BlockByNumber(c.Fork.Number), Rewound: true})
	return nil
}

// openFork connects the state with the chain that it continues, when the ledger is opened.
func (d *devChain) openFork() error {
	c := d.cheats.Load()
	if c.Fork == nil {
		return nil
	}
	head := rawdb.ReadHeader(d.store.db, c.Fork.Hash, c.Fork.Number)
	if head == nil || d.opts.Forks == nil {
		return fmt.Errorf("ledger: %w: the chain continues block %v of another one, which is missing", consensus.ErrCorrupt, c.Fork.Hash)
	}
	chain, err := d.opts.Forks.At(head)
	if err != nil {
		return err
	}
	d.store.state.SetBase(chain)
	d.forked.Store(chain)
	return nil
}

// skipRings tells the state which slots the next block sets without a look at them, so that a fork does
// not ask the upstream for three slots in each block.
func (d *devChain) skipRings(idle []*types.Header, next vm.Env) {
	if d.forked.Load() == nil {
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
	d.store.state.SkipBase(func(contract common.Address, key common.Hash) bool {
		_, ok := set[vm.RingSlot{Contract: contract, Key: key}]
		return ok
	})
}

// retryUpstream calls f until the upstream of the fork gives all that f needs. An entry of the log cannot
// be skipped, because a replay might have the answers. f must undo what an earlier call has changed.
func (d *devChain) retryUpstream(ctx context.Context, f func() error) error {
	for {
		err := withAncestors(d.forked.Load(), f)
		if !errors.Is(err, fork.ErrUpstream) || ctx.Err() != nil {
			return err
		}
		d.opts.Logger.Error("the chain waits for the upstream of the fork", "err", err)
		if wait.Sleep(ctx, time.Second) != nil {
			return err
		}
	}
}

// withAncestors calls f. It returns fork.ErrUpstream if f took the hash of a missing block of the
// other chain for zero. chain may be nil.
func withAncestors(chain *fork.Chain, f func() error) error {
	if chain == nil {
		return f()
	}
	missed := chain.Missed()
	err := f()
	if err == nil && chain.Missed() != missed {
		return fmt.Errorf("%w: the header of an earlier block", fork.ErrUpstream)
	}
	return err
}

// InterruptFork ends all requests to the upstream of a development chain, for good.
func (l *Ledger) InterruptFork() {
	if l.opts.Forks != nil {
		l.opts.Forks.Interrupt()
	}
}
