package vm

import (
	"context"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"
)

var (
	beaconRootsHash    = crypto.Keccak256Hash(params.BeaconRootsCode)
	historyStorageHash = crypto.Keccak256Hash(params.HistoryStorageCode)
)

// begin makes the state changes that precede the transactions: the system calls of EIP-4788 and
// EIP-2935. Both contracts only write to their ring buffers, so begin does that itself, unless
// somebody has replaced a contract, which is possible on a development node.
func (r *blockRun) begin(parent *types.Header) {
	h := r.header
	if !HasRings(r.st) {
		core.PreExecution(context.Background(), h.ParentBeaconRoot, parent, r.x.config, r.evm, h.Number, h.Time)
		return
	}
	fillRings(r.st, h)
	r.st.Finalise(r.rules)
}

// HasRings reports whether the contracts with the ring buffers are Ethereum's.
func HasRings(st *state.StateDB) bool {
	return st.GetCodeHash(params.BeaconRootsAddress) == beaconRootsHash && st.GetCodeHash(params.HistoryStorageAddress) == historyStorageHash
}

// RingLength is the number of blocks whose hashes and beacon roots contracts can read. Each block
// stores its parent's hash (EIP-2935) and its beacon root (EIP-4788) in ring buffers of this length.
const RingLength = params.HistoryServeWindow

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
