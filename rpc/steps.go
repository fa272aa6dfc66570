package rpc

import (
	"context"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	gethmath "github.com/ethereum/go-ethereum/common/math"
	"github.com/ethereum/go-ethereum/core/types"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/rpc/ethjson"
	"ledgerd/vm"
)

// Steps are the parts of the eth_ methods from which another Mode builds its own methods. They may
// be called concurrently.
type Steps struct{ api *submitAPI }

// Steps returns the steps of this service.
func (s *Service) Steps() Steps { return Steps{s.sender} }

// Version returns Options.Version, or its default.
func (s Steps) Version() string { return s.api.opts.Version }

// ClientVersion is web3_clientVersion.
func (s Steps) ClientVersion() string { return s.api.clientVersion() }

// Call is eth_call on the head.
func (s Steps) Call(ctx context.Context, args ethjson.CallArgs, overrides *vm.StateOverride) ([]byte, error) {
	return (&callAPI{s.api.node}).Call(ctx, args, nil, overrides, nil)
}

// AccessList returns the list of eth_createAccessList on the head.
func (s Steps) AccessList(ctx context.Context, args ethjson.CallArgs) (types.AccessList, error) {
	result, err := (&callAPI{s.api.node}).CreateAccessList(ctx, args, nil, nil)
	if err != nil {
		return nil, err
	}
	return result.AccessList, nil
}

// Estimate is eth_estimateGas, except that it does not call Options.Reverted.
func (s Steps) Estimate(ctx context.Context, args *ethjson.CallArgs, ref *gethrpc.BlockNumberOrHash) (gas uint64, err error) {
	return s.api.estimate(ctx, args, ref, nil, nil)
}

// Fill sets the missing fields of args, and returns the unsigned transaction.
func (s Steps) Fill(ctx context.Context, args *ethjson.CallArgs) (*types.Transaction, error) {
	return s.api.fill(ctx, args)
}

// Sign signs a transaction with a key of Options.KeyStore, or returns ErrUnknownAccount.
func (s Steps) Sign(from common.Address, tx *types.Transaction) (*types.Transaction, error) {
	return s.api.signTransaction(from, tx)
}

// SignTypedData is eth_signTypedData_v4.
func (s Steps) SignTypedData(account common.Address, data ethjson.TypedData) (hexutil.Bytes, error) {
	return s.api.SignTypedData_v4(account, data)
}

// Add gives a transaction to the pool, and promises nothing.
func (s Steps) Add(ctx context.Context, tx *types.Transaction) error { return s.api.add(ctx, tx) }

// Submit calls Mode.Accept. The answer to the running call then waits until the node can promise
// the transaction (Options.Acknowledge).
func (s Steps) Submit(ctx context.Context, tx *types.Transaction) (common.Hash, error) {
	return s.api.submit(ctx, tx)
}

// Watch returns a channel for the receipt of a transaction that is about to be submitted. The
// caller must call forget.
func (s Steps) Watch(hash common.Hash) (included <-chan *ethjson.Receipt, forget func()) {
	return s.api.hub.await(hash)
}

// AwaitReceipt waits on a channel of Watch as eth_sendRawTransactionSync does.
func (s Steps) AwaitReceipt(ctx context.Context, hash common.Hash, included <-chan *ethjson.Receipt, timeout *gethmath.HexOrDecimal64) (*ethjson.Receipt, error) {
	return s.api.awaitReceipt(ctx, hash, included, timeout)
}

// Stopped returns a channel that is closed once the channels of Watch get no more receipts.
func (s Steps) Stopped() <-chan struct{} { return s.api.hub.done }

// MoveFilters replaces the first unreported block of each filter, after the chain has returned to an
// earlier block or has begun a fork.
func (s Steps) MoveFilters(move func(next uint64) uint64) { s.api.filters.MoveCursors(move) }
