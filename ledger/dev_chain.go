package ledger

import (
	"context"
	"math"
	"math/big"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"

	"ledgerd/consensus"
	"ledgerd/ledger/fork"
	"ledgerd/vm"
)

// devChain is what a development chain adds to its ledger. The files dev_*.go have its methods, and
// the exported methods of Ledger that only such a chain supports.
type devChain struct {
	*Ledger
	cheats  atomic.Pointer[cheats]     // written under exec
	forked  atomic.Pointer[fork.Chain] // the chain that this one continues; nil: none
	rewinds atomic.Pointer[[]uint64]   // the blocks to which commands have returned since Open

	idleNumbers *lru.Cache[common.Hash, uint64] // of the idle blocks that were read recently
	working     chan struct{}                   // closed once the ledger takes commands
	begin       sync.Once                       // closes working
}

func newDevChain(l *Ledger) *devChain {
	d := &devChain{Ledger: l, working: make(chan struct{}), idleNumbers: lru.NewCache[common.Hash, uint64](1 << 16)}
	l.executor.Develop(d.chainIDAt)
	l.opts.Pool.Signer = l.executor.Signer()
	l.store.db = rawdb.NewDatabase(idleStore{l.store.kv, d})
	d.cheats.Store(new(cheats)) // until openCheats
	d.rewinds.Store(new([]uint64))
	return d
}

// executeBlock wraps Ledger.execute for a development chain. The caller holds exec.
func (d *devChain) executeBlock(ctx context.Context, done *executed, results []*batchResult, last consensus.Entry, prepared []*preparation) error {
	err := d.execute(done, results, last, prepared, func(env vm.Env, txs []*types.Transaction) (*vm.Result, uint64, error) {
		return d.runOnAmended(ctx, env, txs)
	})
	if err == nil && done.block != nil {
		d.useUp(done, last)
	}
	return err
}

// runOnAmended is the runner of a development chain. It begins with the state that commands have
// left, and repeats the execution until the upstream of a fork has answered.
func (d *devChain) runOnAmended(ctx context.Context, env vm.Env, txs []*types.Transaction) (out *vm.Result, number uint64, err error) {
	parent := d.exec.head
	before, root := d.stateAfter(parent)
	idle := d.idleBefore(parent)
	d.skipRings(idle, env)
	var st *state.StateDB
	err = d.retryUpstream(ctx, func() (err error) {
		if out != nil && out.Block != nil { // the last attempt has changed the open tries
			if err := d.writer.drain(context.WithoutCancel(ctx)); err != nil {
				return err
			}
			if err := d.store.state.RollBack(before); err != nil {
				return err
			}
		}
		if st, err = state.New(root, d.store.state); err != nil {
			return err
		}
		d.catchUp(st, idle)
		out, err = d.executor.Execute(st, parent, env, txs)
		return err
	})
	if chain := d.forked.Load(); err == nil && chain != nil {
		err = chain.Sync()
	}
	if err != nil || out.Block == nil {
		return out, 0, err
	}
	return out, before + 1, d.commit(out.Block, before+1, func(rules params.Rules, number uint64) (common.Hash, error) {
		root, update, err := st.CommitWithUpdate(rules, number)
		if err == nil {
			err = d.storeNames(update, keysOf(out, idle))
		}
		return root, err
	})
}

// setCreated sets the contracts that the transactions of a block have created. go-ethereum knows
// neither impersonated senders nor those with another chain id.
func (d *devChain) setCreated(receipts types.Receipts, block *types.Block) {
	if block == nil {
		return
	}
	for i, tx := range block.Transactions() {
		if tx.To() == nil {
			from, _ := types.Sender(d.executor.Signer(), tx) // the block has it
			receipts[i].ContractAddress = crypto.CreateAddress(from, tx.Nonce())
		}
	}
}

// chainIDAt returns the chain id of a block.
func (d *devChain) chainIDAt(number uint64) uint64 {
	for _, change := range slices.Backward(d.cheats.Load().ChainIDs) {
		if change.From <= number {
			return change.ID
		}
	}
	return d.config.ChainID.Uint64()
}

// nextConfig returns the rules with the chain id of the next block.
func (d *devChain) nextConfig() *params.ChainConfig {
	id := d.chainIDAt(math.MaxUint64)
	if id == d.config.ChainID.Uint64() {
		return d.config
	}
	config := *d.config
	config.ChainID = new(big.Int).SetUint64(id)
	return &config
}

// StateRoot returns the root of the state after h's block. It differs from the root in the header if
// commands have set accounts after the block.
func (l *Ledger) StateRoot(h *types.Header) common.Hash {
	_, root := l.stateAfter(h)
	return root
}

// Every chain has the following methods.

// HasCheats reports whether this is a development chain, which obeys commands.
func (l *Ledger) HasCheats() bool { return l.dev != nil }

// Fork returns the chain that this one continues, nil if there is none.
func (l *Ledger) Fork() *fork.Chain {
	if l.dev == nil {
		return nil
	}
	return l.dev.forked.Load()
}

// forkPoint returns the last block of the chain that this one continues, nil if there is none.
func (l *Ledger) forkPoint() *forkPoint {
	if l.dev == nil {
		return nil
	}
	return l.dev.cheats.Load().Fork
}

// base returns the number of the newest block that is not this chain's own: 0 for the genesis, the
// fork's, or the dump's.
func (l *Ledger) base() uint64 {
	if p := l.genesis.Ledger.Prefix; p != nil && p.Border.Dump {
		return p.Border.Block
	}
	return l.forkPoint().number()
}

// stateAfter returns the number and the root of the state after h's block.
func (l *Ledger) stateAfter(h *types.Header) (number uint64, root common.Hash) {
	number = h.Number.Uint64()
	if l.dev == nil {
		return number, h.Root
	}
	c := l.dev.cheats.Load()
	if run, last := c.idleRunOf(number); run != nil && number < last {
		return run.State, h.Root
	}
	number -= c.Fork.number()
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

// blockOfState returns the first block whose state has at least a number.
func (l *Ledger) blockOfState(number uint64) uint64 {
	if l.dev == nil {
		return number
	}
	base := max(l.base(), l.loaded())
	return base + uint64(sort.Search(int(max(base, l.CurrentHeader().Number.Uint64())-base), func(i int) bool {
		after, _ := l.stateAfter(&types.Header{Number: new(big.Int).SetUint64(base + uint64(i))})
		return after >= number
	}))
}

// loaded returns the newest block that comes from a state file; 0 if there is none. The states of
// earlier blocks are unknown.
func (l *Ledger) loaded() uint64 {
	if l.dev == nil {
		return 0
	}
	return l.dev.cheats.Load().Loaded
}
