package ledger

import (
	"context"
	"errors"
	"math/big"
	"sort"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/ethdb"

	"ledgerd/vm"
)

// This file has all that the ledger knows of a development chain (package dev), and core.go all that
// such a chain may do to the ledger.

// Development is what a development chain adds to its ledger. The log of such a chain also has
// commands, which make empty blocks, change the state without a block, and remove the newest blocks.
// Except for Apply, the methods may be called concurrently.
type Development interface {
	// Apply takes the place of the ledger's own execution of a group; see [Ledger.Apply].
	Apply(ctx context.Context, g Group) ([]any, error)
	// Run does the chain's background work while the ledger can append to the log.
	Run(ctx context.Context) error
	// Adjust returns the environment of the block after parent as commands have changed it.
	// unixMilli is the time of the block's entry.
	Adjust(env vm.Env, parent *types.Header, unixMilli uint64) vm.Env

	// StateAfter returns the number and the root of the state after h's block.
	StateAfter(h *types.Header) (number uint64, root common.Hash)
	// IdleRun returns the first header and the last number of the run of idle blocks that has a
	// block, or nil if the block is not idle. An idle block is empty, and neither executed nor stored.
	IdleRun(number uint64) (first *types.Header, last uint64)
	// Watch precedes a read of a state. After the read, check returns a statestore.ErrBase if the
	// result lacks an answer of the chain that this one continues.
	Watch() (check func() error)

	// Decode returns the command in a record, or nil and no error if the payload is not meant as one.
	Decode(payload []byte) (*Command, error)
	// CatchUp changes st as the execution of the block after parent begins.
	CatchUp(st *state.StateDB, parent *types.Header)
}

// A Command is what [Ledger.Verify] knows of a development chain's command.
type Command struct {
	Blocks       uint64   // the number of blocks that it makes
	Transactions [][]byte // of the first block; nil if there is none
}

// A Setup is the result of [Options.Develop].
type Setup struct {
	Development
	// Store takes the place of [Core.Store]. It also answers for idle blocks. The ledger closes it.
	Store ethdb.Database
	// Executor takes the place of the ledger's.
	Executor *vm.Executor

	Parameters Parameters    // of the next block
	Paused     bool          // the pool does not order transactions itself
	MineEvery  time.Duration // between the blocks that the chain makes by itself, or 0
	AfterIdle  uint64        // the first block after all idle ones; 0 if there are none
}

// Ancestry says which blocks a development chain has from other chains. It is zero in other ledgers.
type Ancestry struct {
	// Fork is the last block of another chain that this one continues; nil: there is none.
	Fork *ForkPoint `json:"fork,omitempty"`
	// Loaded is the newest block from a state file, or 0. The states of earlier blocks are unknown.
	Loaded uint64 `json:"loaded,omitempty"`
	// Origin is the hash of that file's block 0.
	Origin *common.Hash `json:"origin,omitempty"`
}

// A ForkPoint names a block of another chain.
type ForkPoint struct {
	Number uint64      `json:"number"`
	Hash   common.Hash `json:"hash"`
}

// ForkNumber returns the number of a.Fork, or 0 if there is no fork.
func (a Ancestry) ForkNumber() uint64 {
	if a.Fork == nil {
		return 0
	}
	return a.Fork.Number
}

// Development returns what [Options.Develop] has added, or nil if this is no development chain.
func (l *Ledger) Development() Development { return l.dev }

// develop makes the ledger a development chain, while it is being opened.
func (l *Ledger) develop() (*Setup, error) {
	if l.opts.Develop == nil {
		return nil, errors.New("ledger: the genesis has ledger.cheats, and this program has no development chain")
	}
	s, err := l.opts.Develop(&Core{
		Ledger: l, Dir: l.dir, Genesis: l.genesis, First: l.first,
		Store: l.store.db, State: l.store.state, Logger: l.opts.Logger, Original: l.opts.original,
	})
	if err != nil {
		return nil, err
	}
	l.dev, l.store.db, l.executor = s.Development, s.Store, s.Executor
	l.blockGas = 0 // a development chain only harms its owner
	l.opts.Pool.Signer, l.opts.Pool.Rewinds = l.executor.Signer(), true
	return s, nil
}

func (l *Ledger) ancestry() Ancestry {
	if a := l.foreign.Load(); a != nil {
		return *a
	}
	return Ancestry{}
}

// stateAfter returns the number and the root of the state after h's block.
func (l *Ledger) stateAfter(h *types.Header) (number uint64, root common.Hash) {
	if l.dev == nil {
		return h.Number.Uint64(), h.Root
	}
	return l.dev.StateAfter(h)
}

// blockOfState returns the first block whose state has at least a number.
func (l *Ledger) blockOfState(number uint64) uint64 {
	if l.dev == nil {
		return number
	}
	base := max(l.base(), l.ancestry().Loaded)
	return base + uint64(sort.Search(int(max(base, l.CurrentHeader().Number.Uint64())-base), func(i int) bool {
		after, _ := l.stateAfter(&types.Header{Number: new(big.Int).SetUint64(base + uint64(i))})
		return after >= number
	}))
}

// idleRun is Development.IdleRun for every chain.
func (l *Ledger) idleRun(number uint64) (first *types.Header, last uint64) {
	if l.dev == nil {
		return nil, 0
	}
	return l.dev.IdleRun(number)
}

// watch is Development.Watch for every chain.
func (l *Ledger) watch() (check func() error) {
	if l.dev == nil {
		return func() error { return nil }
	}
	return l.dev.Watch()
}

// command is Development.Decode for every chain.
func (l *Ledger) command(payload []byte) (*Command, error) {
	if l.dev == nil {
		return nil, nil
	}
	return l.dev.Decode(payload)
}

// setCreated sets the contracts that the transactions of a development chain have created.
// go-ethereum recovers neither impersonated senders nor senders with another chain id.
func (l *Ledger) setCreated(receipts types.Receipts, block *types.Block) {
	for i, tx := range block.Transactions() {
		if tx.To() == nil {
			from, _ := types.Sender(l.executor.Signer(), tx) // the block has it
			receipts[i].ContractAddress = crypto.CreateAddress(from, tx.Nonce())
		}
	}
}
