package vm

import (
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
)

// A development chain makes millions of empty blocks at once. Most of them are idle: they are not
// executed, so their state is their parent's. Under Ethereum's rules, each block also stores its
// parent's hash (EIP-2935) and its beacon root (EIP-4788) in ring buffers of 8191 places. The next
// block that is executed stores the hashes for the idle ones before it (CatchUp). It leaves out their
// beacon roots, which are all equal and would take two thirds of the time.

// RingLength is the number of blocks whose hashes and beacon roots contracts can read.
const RingLength = params.HistoryServeWindow

// IdleHeader returns the header of the block that env describes, without transactions. root is the
// state root of its parent.
func IdleHeader(env Env, root common.Hash) *types.Header {
	h := HeaderOf(env)
	h.Root, h.TxHash, h.ReceiptHash, h.RequestsHash = root, types.EmptyTxsHash, types.EmptyReceiptsHash, &types.EmptyRequestsHash
	return h
}

// A RingSlot is a place in one of the ring buffers.
type RingSlot struct {
	Contract common.Address
	Key      common.Hash
}

// RingSlots returns the three slots that a block sets: for the parent's hash, the time and the beacon
// root.
func RingSlots(number, time uint64) [3]RingSlot {
	at := func(place uint64) common.Hash { return common.BigToHash(new(big.Int).SetUint64(place)) }
	return [3]RingSlot{
		{params.HistoryStorageAddress, at((number - 1) % RingLength)},
		{params.BeaconRootsAddress, at(time % RingLength)},
		{params.BeaconRootsAddress, at(time%RingLength + RingLength)},
	}
}

// fillRings stores what a block puts into the ring buffers.
func fillRings(st *state.StateDB, h *types.Header) {
	values := [3]common.Hash{h.ParentHash, common.BigToHash(new(big.Int).SetUint64(h.Time)), *h.ParentBeaconRoot}
	for i, slot := range RingSlots(h.Number.Uint64(), h.Time) {
		st.SetState(slot.Contract, slot.Key, values[i])
	}
}

// CatchUp stores the parent hashes of idle blocks, the oldest first. A contract that somebody has put
// in the place of Ethereum's keeps its storage.
func CatchUp(st *state.StateDB, idle []*types.Header) {
	if !hasRings(st) {
		return
	}
	for _, h := range idle {
		slot := RingSlots(h.Number.Uint64(), h.Time)[0]
		st.SetState(slot.Contract, slot.Key, h.ParentHash)
	}
}
