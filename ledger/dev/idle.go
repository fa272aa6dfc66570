package dev

import (
	"cmp"
	"math/big"
	"slices"
	"sync"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/ledger"
	"ledgerd/ledger/chaindb"
	"ledgerd/vm"
)

// A command makes any number of empty blocks in constant time, because most of them are idle. An
// idle block is neither executed nor stored. Its header follows from the record of its run, and
// the store (store.go) computes it for each reader.
//
//	executed         idle, unlinked            idle, linked        executed
//	1 … 64   │   65 … (any number)   │   … at most 16,384   │   the last one
//
// A hash depends on all earlier hashes, so only the newest blocks of a run can have the hash of their
// parent. The parentHash of an older block is the parent's alias, which also finds the parent.

const (
	// busyBlocks is the number of blocks that a command executes before the others are idle.
	busyBlocks = 64
	// linkedBlocks exceeds the number of blocks whose hashes contracts can read.
	linkedBlocks = 1 << 14
)

// An idleRun is a sequence of idle blocks. The amendment of its last block has it. After a return into
// the run, that block is before End.
type idleRun struct {
	First *types.Header `json:"first"`
	End   uint64        `json:"end"`   // the last block that was made
	Step  uint64        `json:"step"`  // seconds between two blocks
	State uint64        `json:"state"` // the number of the state after each block

	once   sync.Once
	fees   []*big.Int    // of the first blocks; the others have the last one
	hashes []common.Hash // of the blocks from linked to End
}

func (r *idleRun) first() uint64 { return r.First.Number.Uint64() }

// linked returns the oldest block whose child has its hash.
func (r *idleRun) linked() uint64 { return max(r.first(), r.End-min(r.End, linkedBlocks-1)) }

// compute sets fees and hashes, which takes about 50 ms.
func (r *idleRun) compute() {
	h := types.CopyHeader(r.First)
	for len(r.fees) == 0 || h.BaseFee.Cmp(r.fees[len(r.fees)-1]) != 0 { // at most 1,400 steps
		r.fees = append(r.fees, h.BaseFee)
		h.BaseFee = baseFeeAfter(h)
	}
	for n := r.linked(); n <= r.End; n++ {
		r.hashes = append(r.hashes, r.build(n).Hash())
	}
}

// header returns the header of a block of the run. The caller must not change it.
func (r *idleRun) header(number uint64) *types.Header {
	r.once.Do(r.compute)
	return r.build(number)
}

func (r *idleRun) build(number uint64) *types.Header {
	h, i := *r.First, number-r.first()
	h.Number, h.Time, h.BaseFee = new(big.Int).SetUint64(number), h.Time+i*r.Step, r.fees[min(i, uint64(len(r.fees)-1))]
	switch {
	case number > r.linked():
		h.ParentHash = r.hashes[number-1-r.linked()]
	case i > 0:
		h.ParentHash = aliasOf(number - 1)
	}
	return &h
}

// aliasOf returns the alias of an idle block: its number, as a hash.
func aliasOf(number uint64) common.Hash { return common.BytesToHash(chaindb.Number(number)) }

// idleRunOf returns the run that has a block, and its last block; nil if the block is not idle.
func (c *cheats) idleRunOf(number uint64) (_ *idleRun, last uint64) {
	i, _ := slices.BinarySearchFunc(c.amended, number, func(a amendment, n uint64) int { return cmp.Compare(a.Block, n) })
	if i == len(c.amended) || c.amended[i].Idle == nil || number < c.amended[i].Idle.first() {
		return nil, 0
	}
	return c.amended[i].Idle, c.amended[i].Block
}

// afterIdle returns the first block after all idle ones; 0 if there are none.
func (c *cheats) afterIdle() uint64 {
	for _, a := range slices.Backward(c.amended) {
		if a.Idle != nil {
			return a.Block + 1
		}
	}
	return 0
}

// Announced returns the first block from number on that subscriptions and filters of a development
// chain announce. They leave out all but the newest 16,384 idle blocks of one command, and without idle
// all but the newest one.
func (d *Chain) Announced(number uint64, idle bool) uint64 {
	run, last := d.cheats.Load().idleRunOf(number)
	switch {
	case run == nil:
		return number
	case idle:
		return max(number, min(run.linked(), last))
	}
	return last
}

// idleHeader returns the header of the block that env describes, without transactions. root is the
// state root of its parent.
func idleHeader(env vm.Env, root common.Hash) *types.Header {
	h := vm.HeaderOf(env)
	h.Root, h.TxHash, h.ReceiptHash, h.RequestsHash = root, types.EmptyTxsHash, types.EmptyReceiptsHash, &types.EmptyRequestsHash
	return h
}

// addIdle appends idle blocks to the newest block, and adds them to c. first is the header of the
// first one, and state is the number of the newest state.
func (d *Chain) addIdle(draft *ledger.Draft, c *cheats, first *types.Header, blocks, step, state uint64) {
	run := &idleRun{First: first, End: first.Number.Uint64() + blocks - 1, Step: step, State: state}
	draft.Put(c.amend(run.End, state, first.Root, run).pair())
	d.setCheats(new(*c)) // first, because a reader of the newest block finds its parents there
	draft.Skip(run.header(run.End))
}

// idleBefore returns the idle blocks directly before the next block on parent, the oldest first, as
// far as contracts can read their hashes.
func (d *Chain) idleBefore(parent *types.Header) (idle []*types.Header) {
	last := parent.Number.Uint64()
	run, _ := d.cheats.Load().idleRunOf(last)
	if run == nil {
		return nil
	}
	for n := max(run.first(), last-min(last, vm.RingLength-1)); n <= last; n++ {
		idle = append(idle, run.header(n))
	}
	return idle
}

// catchUp lets the next block store the parent hashes of the idle blocks before it (EIP-2935), the
// oldest first. It leaves out their beacon roots, which are all equal and would take two thirds of
// the time. A contract that somebody has put in the place of Ethereum's keeps its storage.
func (d *Chain) catchUp(st *state.StateDB, idle []*types.Header) {
	if len(idle) == 0 {
		return
	}
	if vm.HasRings(st) {
		for _, h := range idle {
			slot := vm.RingSlots(h.Number.Uint64(), h.Time)[0]
			st.SetState(slot.Contract, slot.Key, h.ParentHash)
		}
	}
	last := idle[len(idle)-1]
	st.Finalise(d.Config().Rules(last.Number, true, last.Time))
}
