package rpc

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	gethmath "github.com/ethereum/go-ethereum/common/math"
	gethpool "github.com/ethereum/go-ethereum/core/txpool"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/consensus"
	"ledgerd/ledger"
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
	promise := n.journal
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
		return errors.New("only replay-protected (EIP-155) transactions allowed over RPC")
	}
	err := n.pool.Submit(ctx, tx, jsonrpc.Arrival(ctx))
	if err != nil && n.backend.OpenTransaction(tx.Hash()) != nil {
		return gethpool.ErrAlreadyKnown // "nonce too low" without a receipt would mean that it was replaced
	}
	if errors.Is(err, consensus.ErrNoSpace) {
		return jsonrpc.Busyf("%v", err)
	}
	return err
}

// journal returns once the journal has the accepted transactions.
func (n *node) journal(ctx context.Context) error {
	if n.opts.Acknowledge == acknowledgeWritten {
		return n.pool.Write()
	}
	return n.pool.Flush(ctx)
}

// awaitOrder returns nil once a transaction is in a block. If the transaction still waits after
// SyncTimeout, as for a missing nonce, it stays in the pool, and the error says so.
func (n *node) awaitOrder(ctx context.Context, hash common.Hash) error {
	bounded, cancel := context.WithDeadline(ctx, jsonrpc.Arrival(ctx).Add(n.opts.SyncTimeout))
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
		err := syncTimeoutError(hash, min(n.opts.SyncTimeout, time.Since(jsonrpc.Arrival(ctx)).Round(time.Millisecond)))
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
	} else if err != nil {
		return nil, err
	}
	return api.awaitReceipt(ctx, hash, included, timeout)
}

// awaitReceipt waits for the receipt that the hub sends to included, for at most timeout milliseconds.
func (n *node) awaitReceipt(ctx context.Context, hash common.Hash, included <-chan *ethjson.Receipt, timeout *gethmath.HexOrDecimal64) (*ethjson.Receipt, error) {
	wait := n.opts.SyncTimeout
	if timeout != nil && *timeout > 0 {
		wait = n.opts.MaxSyncTimeout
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
		if r := n.chain.ReceiptOf(hash); r != nil {
			return r, nil
		}
		return nil, cmp.Or[error](n.journal(ctx), syncTimeoutError(hash, wait))
	case <-n.hub.done:
		return nil, jsonrpc.ErrStopping
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
