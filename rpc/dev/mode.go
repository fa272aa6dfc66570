package dev

import (
	"context"
	"errors"
	"fmt"

	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
)

// mode is the rpc.Mode of a development chain.
type mode struct{ *development }

// Accept gives a transaction to the pool. If commands order the transactions and no client has to ask
// for that, it returns after the block.
func (d mode) Accept(ctx context.Context, tx *types.Transaction) error {
	if id := d.backend.ChainConfig().ChainID; tx.Protected() && tx.ChainId().Cmp(id) != 0 {
		return fmt.Errorf("invalid sender: %w: have %d want %d", types.ErrInvalidChainId, tx.ChainId(), id)
	}
	if d.isHardhat(ctx) {
		return d.acceptForHardhat(ctx, tx)
	}
	if err := d.steps.Add(ctx, tx); errors.Is(err, core.ErrFeeCapTooLow) && tx.GasFeeCap().Sign() == 0 {
		return jsonrpc.Errorf(ethjson.CodeTransactionRejected, "%v; --base-fee 0 or --consortium makes gas free", core.ErrFeeCapTooLow)
	} else if err != nil {
		return err
	}
	return d.cheats.MineWaiting(ctx)
}

// PendingBlock returns the block that the waiting transactions would make; nil if the state cannot be
// read.
func (d mode) PendingBlock() (pending *types.Block) {
	ctx, cancel := context.WithTimeout(context.Background(), d.chain.Limits.CallTimeout)
	defer cancel()
	err := d.cheats.WithPending(ctx, func(b *types.Block, _ *state.StateDB) error {
		pending = b
		return nil
	})
	if err != nil {
		d.chain.Logger.Warn("no pending block", "err", err)
		return nil
	}
	return pending
}

// WithPendingState includes the waiting transactions in the state.
func (d mode) WithPendingState(ctx context.Context, head *types.Header, f func(*state.StateDB) error) error {
	if pending := d.cheats.Pending(); len(pending.Open()) > 0 {
		return pending.WithState(ctx, f)
	}
	if waiting, _ := d.pool.Stats(); waiting > 0 {
		return d.cheats.WithPending(ctx, func(_ *types.Block, st *state.StateDB) error { return f(st) })
	}
	return d.backend.WithState(ctx, head, f)
}

// EstimatesPending is true without automine or with an open block, because the message then follows the waiting
// transactions.
func (d mode) EstimatesPending() bool {
	return !d.cheats.Mining().Automatic || len(d.cheats.Pending().Open()) > 0
}

// PrepareCall gives a message of Hardhat the first account as its default sender, and lends the sender
// the value.
func (d mode) PrepareCall(ctx context.Context, args *ethjson.CallArgs, st *state.StateDB) {
	if !d.isHardhat(ctx) {
		return
	}
	if accounts := d.accounts(); args.From == nil && len(accounts) > 0 {
		args.From = &accounts[0]
	}
	if value := ethjson.Uint256(args.Value); value != nil && st.GetBalance(args.Sender()).Lt(value) {
		st.SetBalance(args.Sender(), value, tracing.BalanceChangeUnspecified)
	}
}

func (d mode) Announced(number uint64, idle bool) uint64 { return d.cheats.Announced(number, idle) }

func (d mode) Forked() bool { return d.cheats.Fork() != nil }

// FirstComplete is 0, because a fork asks the other chain's node for older blocks.
func (mode) FirstComplete() uint64 { return 0 }

// ProofHeader replaces the root, because commands may have changed the state after the block.
func (d mode) ProofHeader(h *types.Header) *types.Header {
	h = types.CopyHeader(h)
	h.Root = d.cheats.StateRoot(h)
	return h
}
