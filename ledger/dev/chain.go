package dev

import (
	"errors"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"

	"ledgerd/apps"
	"ledgerd/ledger"
	"ledgerd/ledger/dev/cheat"
	"ledgerd/ledger/dev/devvm"
	"ledgerd/ledger/dev/fork"
	"ledgerd/vm"
)

// Chain is a development chain: a ledger whose clock, accounts and head obey its clients. Its methods
// may be called concurrently.
type Chain struct {
	*ledger.Ledger
	core  *ledger.Core
	db    ethdb.Database // the ledger's store, with the idle blocks
	forks *fork.Store    // what was read from other chains

	cheats  atomic.Pointer[cheats]     // written by setCheats
	forked  atomic.Pointer[fork.Chain] // the chain that this one continues; nil: none
	rewinds atomic.Pointer[[]uint64]   // the blocks to which commands have returned since Open

	idleNumbers *lru.Cache[common.Hash, uint64] // of the idle blocks that were read recently
	working     chan struct{}                   // closed once the ledger takes commands
	begin       sync.Once                       // closes working
}

// Kind is ledger.Kind for a program that can run development chains.
func Kind() apps.Kind {
	kind := ledger.Kind()
	open, describe := kind.Open, kind.Describe
	kind.Open = func(env apps.Env) (apps.App, error) {
		opts := *env.Settings.(*ledger.Options)
		if opts.Develop == nil {
			opts.Develop = With(fork.Options{})
		}
		env.Settings = &opts
		return open(env)
	}
	kind.Describe = func(payload []byte) string {
		if c, err := cheat.Decode(payload); err == nil {
			return c.String()
		}
		return describe(payload)
	}
	return kind
}

// With returns a ledger.Options.Develop. upstream says how a fork reads the other chain.
func With(upstream fork.Options) func(*ledger.Core) (*ledger.Setup, error) {
	return func(core *ledger.Core) (*ledger.Setup, error) { return open(core, upstream) }
}

// Of returns the development chain of a ledger, or nil if the ledger is none.
func Of(l *ledger.Ledger) *Chain {
	d, _ := l.Development().(development)
	return d.Chain
}

func open(core *ledger.Core, upstream fork.Options) (*ledger.Setup, error) {
	d := &Chain{Ledger: core.Ledger, core: core, working: make(chan struct{}), idleNumbers: lru.NewCache[common.Hash, uint64](1 << 16)}
	d.cheats.Store(new(cheats)) // until openCheats
	d.rewinds.Store(new([]uint64))
	s := store{KeyValueStore: core.Store, chain: d, closeForks: func() error { return nil }}
	if original, replays := core.Original.(development); replays { // a replay needs the same answers
		d.forks = original.forks
	} else {
		d.forks = fork.NewStore(core.Dir+".forks", upstream, core.Logger)
		s.closeForks = d.forks.Close
	}
	d.db = rawdb.NewDatabase(s)
	err := core.Rewind(nil, settleCheats)
	if err == nil {
		err = d.openCheats()
	}
	if err != nil {
		return nil, errors.Join(err, s.closeForks())
	}
	executor := vm.NewExecutor(d.Config(), ancestors{d})
	executor.SetInitialCodeSize(core.Ledger.Executor().InitialCodeSize())
	executor.Develop(devvm.New(d.Config(), d.chainIDAt))
	c := d.cheats.Load()
	return &ledger.Setup{
		Development: development{d}, Store: d.db, Executor: executor, Parameters: c.Parameters,
		Paused: c.paused(), MineEvery: d.Mining().Every, AfterIdle: c.afterIdle(),
	}, nil
}

// setCheats makes c the current cheats. Only the ledger's Apply and Open may call it.
func (d *Chain) setCheats(c *cheats) {
	d.cheats.Store(c)
	d.core.SetAncestry(c.Ancestry)
}

// Fork returns the chain that this one continues, nil if there is none.
func (d *Chain) Fork() *fork.Chain { return d.forked.Load() }

// chainIDAt returns the chain id of a block.
func (d *Chain) chainIDAt(number uint64) uint64 {
	for _, change := range slices.Backward(d.cheats.Load().ChainIDs) {
		if change.From <= number {
			return change.ID
		}
	}
	return d.Config().ChainID.Uint64()
}

// StateRoot returns the root of the state after h's block. It differs from the root in the header if
// commands have set accounts after the block.
func (d *Chain) StateRoot(h *types.Header) common.Hash {
	_, root := d.stateAfter(h)
	return root
}

// stateAfter returns the number and the root of the state after h's block.
func (d *Chain) stateAfter(h *types.Header) (number uint64, root common.Hash) {
	number = h.Number.Uint64()
	c := d.cheats.Load()
	if run, last := c.idleRunOf(number); run != nil && number < last {
		return run.State, h.Root
	}
	number -= c.ForkNumber()
	i := sort.Search(len(c.amended), func(i int) bool { return c.amended[i].Block > h.Number.Uint64() })
	if i == 0 {
		return number, h.Root
	}
	a := c.amended[i-1]
	if a.Block == h.Number.Uint64() {
		return number + a.Extra, a.Root
	}
	return number + a.Extra, h.Root
}
