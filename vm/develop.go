package vm

import (
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/trie"
)

// Develop prepares the executor for a development chain, before its first use. The executor then
// accepts the signature of [Impersonate]. The chain id may change: chainID returns the id for a
// block's number, and is called concurrently. With nil, the id is the config's.
func (x *Executor) Develop(chainID func(number uint64) uint64) {
	x.signer, x.chainID = impersonating{x.signer}, chainID
}

// at returns the executor with the chain id of a block.
func (x *Executor) at(number uint64) *Executor {
	if x.chainID == nil {
		return x
	}
	other, config := *x, *x.config
	config.ChainID, other.config = new(big.Int).SetUint64(x.chainID(number)), &config
	return &other
}

// after returns the executor for messages on the state after h's block.
func (x *Executor) after(h *types.Header) *Executor { return x.at(h.Number.Uint64() + 1) }

// Preview is Execute for a block that is only shown to clients. It computes no state root, so st
// needs no tries, and the block has the root of its parent. Afterwards st has the block's changes.
// The error is the state database's.
func (x *Executor) Preview(st *state.StateDB, parent, header *types.Header, limits Limits, txs []*types.Transaction) (*types.Block, error) {
	header = types.CopyHeader(header)
	run := newBlockRun(x.after(parent), st, header, limits)
	defer run.release()
	run.begin(parent)
	for _, tx := range txs {
		_ = run.apply(tx) // the transaction is left out
	}
	header.GasUsed, header.Root, header.RequestsHash = run.gas.Used(), parent.Root, &types.EmptyRequestsHash
	body := &types.Body{Transactions: run.txs, Withdrawals: types.Withdrawals{}}
	return types.NewBlock(header, body, run.Receipts, trie.NewStackTrie(nil)), st.Error()
}

// SetState implements go-ethereum's vm.StateDB.
func (r *recorder) SetState(account common.Address, key, value common.Hash) common.Hash {
	if r.written != nil {
		*r.written = append(*r.written, key)
	}
	return r.StateDB.SetState(account, key, value)
}
