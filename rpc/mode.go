package rpc

import (
	"context"

	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/trie"

	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/query"
)

// Mode has the decisions in which a development chain differs from a production chain. It is all
// that this package knows of package dev. Its methods may be called concurrently.
type Mode interface {
	query.Mode

	// Accept gives a transaction to the pool (Steps.Add).
	Accept(ctx context.Context, tx *types.Transaction) error
	// PendingBlock returns the block "pending", nil if it cannot be made.
	PendingBlock() *types.Block
	// EstimatesPending reports whether an estimate runs on "pending" by default, not on the head.
	EstimatesPending() bool
	// PrepareCall may change a message and its state before a call or an estimate.
	PrepareCall(ctx context.Context, args *ethjson.CallArgs, st *state.StateDB)
	// Announced returns the first block from number on that subscriptions and filters announce. idle
	// says whether anybody wants to hear of idle blocks.
	Announced(number uint64, idle bool) uint64
	// Forked reports whether the chain continues another one, whose node has the older blocks.
	Forked() bool
	// ProofHeader returns h with the root of the state that eth_getProof proves for this block.
	ProofHeader(h *types.Header) *types.Header
}

// production is the default Mode.
type production struct{ n *node }

func (p production) Accept(ctx context.Context, tx *types.Transaction) error { return p.n.add(ctx, tx) }

// PendingBlock has no transactions, because only the log can order them, and the head's state root.
func (p production) PendingBlock() *types.Block {
	head := p.n.backend.CurrentHeader()
	next := p.n.chain.Next(head)
	next.Root = head.Root
	return types.NewBlock(next, &types.Body{Withdrawals: types.Withdrawals{}}, nil, trie.NewStackTrie(nil))
}

func (p production) WithPendingState(ctx context.Context, _ *types.Header, f func(*state.StateDB) error) error {
	return p.n.backend.Pending().WithState(ctx, f)
}

// FirstComplete is above 0 on a chain that began with a state dump.
func (p production) FirstComplete() uint64 {
	oldest := p.n.backend.OldestBlock()
	if oldest == 0 || p.n.backend.HeaderByNumber(oldest).GasUsed == 0 {
		return oldest
	}
	return oldest + 1
}

func (production) EstimatesPending() bool                                         { return true }
func (production) PrepareCall(context.Context, *ethjson.CallArgs, *state.StateDB) {}
func (production) Announced(number uint64, _ bool) uint64                         { return number }
func (production) Forked() bool                                                   { return false }
func (production) ProofHeader(h *types.Header) *types.Header                      { return h }
