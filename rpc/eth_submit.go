package rpc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	gethmath "github.com/ethereum/go-ethereum/common/math"
	"github.com/ethereum/go-ethereum/core"
	gethpool "github.com/ethereum/go-ethereum/core/txpool"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/ledger"
	"ledgerd/ledger/txpool"
	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
)

// submitAPI has the eth_ methods that submit transactions.
type submitAPI struct {
	*node
	// signing is held from the choice of a nonce until the transaction is in the pool. Otherwise
	// two requests could choose the same nonce.
	signing *sync.Mutex
}

func newSubmitAPI(n *node) *submitAPI { return &submitAPI{n, new(sync.Mutex)} }

// SendRawTransaction adds a signed transaction to the pool and returns its hash. The transaction
// then survives a crash of the node. With rpc.acknowledge = "ordered" it is in a block.
func (api *submitAPI) SendRawTransaction(ctx context.Context, raw hexutil.Bytes) (common.Hash, error) {
	tx, err := api.backend.Executor().DecodeSigned(raw)
	if err != nil {
		return common.Hash{}, err
	}
	return api.submit(ctx, tx)
}

// submit gives a transaction to the pool. The answer to the running call then waits until the node
// can promise the transaction (Options.Acknowledge).
func (n *node) submit(ctx context.Context, tx *types.Transaction) (common.Hash, error) {
	hash, err := tx.Hash(), n.mode.Accept(ctx, tx)
	known := errors.Is(err, gethpool.ErrAlreadyKnown)
	if err != nil && !known {
		return common.Hash{}, err
	}
	promise := func(ctx context.Context) error { return cmp.Or(n.journal(ctx), n.checkRivals(ctx, tx)) }
	if n.opts.Acknowledge == acknowledgeOrdered {
		promise, err = func(ctx context.Context) error { return n.awaitOrder(ctx, hash) }, nil
	}
	// Clients take "already known" for a promise too.
	if err := cmp.Or(jsonrpc.BeforeAnswer(ctx, promise), err); err != nil {
		return common.Hash{}, err
	}
	return hash, nil
}

// add gives a transaction to the pool, and promises nothing.
func (n *node) add(ctx context.Context, tx *types.Transaction) error {
	if !tx.Protected() && !n.opts.AllowUnprotected {
		return errors.New("only replay-protected (EIP-155) transactions allowed over RPC; sign with the chain id, or turn on the node's setting rpc.allow_unprotected")
	}
	err := n.pool.Submit(ctx, tx, jsonrpc.Arrival(ctx))
	if err != nil && n.backend.OpenTransaction(tx.Hash()) != nil {
		return gethpool.ErrAlreadyKnown // "nonce too low" without a receipt would mean that it was replaced
	}
	switch {
	case errors.Is(err, consensus.ErrNoSpace), errors.Is(err, txpool.ErrNoMember): // another node may accept it
		return jsonrpc.Busyf("%v", err)
	case errors.Is(err, core.ErrGasLimitTooHigh):
		return fmt.Errorf("%w; `ledgerd log reconfigure --max-tx-gas` raises the cap", err)
	}
	return err
}

// checkRivals returns an error if an accepted transaction has lost its nonce to one that another node
// has accepted at the same time. It is the error that the transaction would have got a moment later.
func (n *node) checkRivals(ctx context.Context, tx *types.Transaction) error {
	if n.pool.Lost(ctx, tx, jsonrpc.Arrival(ctx)) {
		if s := n.backend.TransactionStatus(tx.Hash()); s.State == ledger.TransactionDropped {
			return fmt.Errorf("%w: %s", gethpool.ErrReplaceUnderpriced, s.Reason)
		}
	}
	return nil
}

// syncTimeout returns the default time for which a sender waits for its block.
func (n *node) syncTimeout() time.Duration {
	return n.opts.SyncTimeout + min(n.pool.BlockPeriod(), n.opts.MaxSyncTimeout)
}

// journal returns once the journal has the accepted transactions.
func (n *node) journal(ctx context.Context) error {
	if n.opts.Acknowledge == acknowledgeWritten {
		return n.pool.Write()
	}
	return n.pool.Flush(ctx)
}

// awaitOrder returns nil once a transaction is in a block. If the transaction still waits after
// syncTimeout, as for a missing nonce, it stays in the pool, and the error says so.
func (n *node) awaitOrder(ctx context.Context, hash common.Hash) error {
	bounded, cancel := context.WithDeadline(ctx, jsonrpc.Arrival(ctx).Add(n.syncTimeout()))
	defer cancel()
	if n.pool.Await(bounded, hash) != nil || n.backend.AwaitBlockOf(bounded, hash) != nil { // also if the node stops
		if err := n.journal(context.WithoutCancel(ctx)); err != nil {
			return err
		}
	}
	switch s := n.backend.TransactionStatus(hash); s.State {
	case ledger.TransactionIncluded:
		return nil
	case ledger.TransactionPending, ledger.TransactionInFlight:
		err := syncTimeoutError(hash, min(n.syncTimeout(), time.Since(jsonrpc.Arrival(ctx)).Round(time.Millisecond)))
		if s.Reason != "" {
			err.Message += ": it " + s.Reason
		}
		return err
	default:
		return errors.New(strings.TrimSuffix("the transaction was dropped: "+s.Reason, ": "))
	}
}

// SendRawTransactionSync submits a signed transaction and waits for its receipt (EIP-7966), for at
// most timeout milliseconds. After that the error has code 4 with the hash as data, and the
// transaction stays in the pool.
func (api *submitAPI) SendRawTransactionSync(ctx context.Context, raw hexutil.Bytes, timeout *gethmath.HexOrDecimal64) (*ethjson.Receipt, error) {
	tx, err := api.backend.Executor().DecodeSigned(raw)
	if err != nil {
		return nil, err
	}
	included, forget := api.hub.await(tx.Hash())
	defer forget()
	// A receipt needs no journal. Every other answer after an accepted transaction does.
	hash, err := tx.Hash(), api.mode.Accept(ctx, tx)
	if errors.Is(err, gethpool.ErrAlreadyKnown) {
		return nil, cmp.Or(api.journal(ctx), err)
	} else if err == nil {
		err = api.checkRivals(ctx, tx)
	}
	if err != nil {
		return nil, err
	}
	return api.awaitReceipt(ctx, hash, included, timeout)
}

// awaitReceipt waits for the receipt that the hub sends to included, for at most timeout milliseconds.
func (n *node) awaitReceipt(ctx context.Context, hash common.Hash, included <-chan *ethjson.Receipt, timeout *gethmath.HexOrDecimal64) (*ethjson.Receipt, error) {
	wait := n.syncTimeout()
	if timeout != nil && *timeout > 0 {
		wait = n.opts.MaxSyncTimeout + min(n.pool.BlockPeriod(), n.opts.SyncTimeout)
		if uint64(*timeout) < uint64(wait/time.Millisecond) {
			wait = time.Duration(*timeout) * time.Millisecond
		}
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case r := <-included:
		return r, nil
	case <-timer.C:
	case <-n.hub.done: // the node stops, but the transaction may still get its block
		parting, cancel := context.WithTimeout(ctx, partingWait)
		defer cancel()
		if n.pool.Await(parting, hash) == nil {
			_ = n.backend.AwaitBlockOf(parting, hash) // the receipt decides
		}
		wait = time.Since(jsonrpc.Arrival(ctx)).Round(time.Millisecond)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if r, _ := n.chain.ReceiptOf(ctx, hash); r != nil { // after an error too, the client must ask by the hash
		return r, nil
	}
	return nil, cmp.Or[error](n.journal(context.WithoutCancel(ctx)), syncTimeoutError(hash, wait))
}

// partingWait is how long a stopping node still waits for a receipt.
const partingWait = 2 * time.Second

// maxReceiptWait is below the 10 s after which web3j and viem give up a request.
const maxReceiptWait = 8 * time.Second

// receiptDeadline returns the time until which all calls of a request may wait for receipts.
func (n *node) receiptDeadline(ctx context.Context) time.Time {
	return jsonrpc.Arrival(ctx).Add(max(n.opts.ReceiptWait, min(n.opts.ReceiptWait+n.pool.BlockPeriod(), maxReceiptWait)))
}

// awaitImminent waits a bounded time for the block of a transaction that is about to be included.
// web3j asks for a receipt once, and then sleeps for 15 s.
func (n *node) awaitImminent(ctx context.Context, hash common.Hash) {
	if n.waiting(hash) == nil || n.pool.Delayed(hash) {
		return
	}
	period, deadline := n.pool.BlockPeriod(), n.receiptDeadline(ctx)
	if last := time.UnixMilli(int64(ledger.UnixMilliOf(n.backend.CurrentHeader()))); period > maxReceiptWait && deadline.Sub(last) < period {
		return // the next block is too far away
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	n.rpc.Idle(ctx, func() {
		ctx, stop := wait.Until(ctx, n.hub.done)
		defer stop()
		if n.pool.Await(ctx, hash) == nil {
			_ = n.backend.AwaitBlockOf(ctx, hash) // the caller looks for the receipt in any case
		}
	})
}
