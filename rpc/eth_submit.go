package rpc

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	gethmath "github.com/ethereum/go-ethereum/common/math"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/consensus"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/vm"
)

// submitAPI has the eth_ methods that submit transactions.
type submitAPI struct {
	*node
	// signing is held from the choice of a nonce until the transaction is in the pool. Otherwise
	// two requests could choose the same nonce.
	signing *sync.Mutex
}

func newSubmitAPI(n *node) *submitAPI { return &submitAPI{n, new(sync.Mutex)} }

// SendRawTransaction adds a signed transaction to the pool and returns its hash.
func (api *submitAPI) SendRawTransaction(ctx context.Context, raw hexutil.Bytes) (common.Hash, error) {
	tx, err := decodeTransaction(raw)
	if err != nil {
		return common.Hash{}, err
	}
	return api.submit(ctx, tx)
}

// decodeTransaction decodes a transaction that a client has signed.
func decodeTransaction(raw []byte) (*types.Transaction, error) {
	tx, err := vm.DecodeTransaction(raw)
	if err == nil {
		if _, ok := vm.Impersonated(tx); ok {
			err = types.ErrInvalidSig
		}
	}
	return tx, err
}

func (n *node) submit(ctx context.Context, tx *types.Transaction) (common.Hash, error) {
	if !tx.Protected() && !n.opts.AllowUnprotected {
		return common.Hash{}, errors.New("only replay-protected (EIP-155) transactions allowed over RPC")
	}
	if err := n.warm(ctx, tx); err != nil {
		return common.Hash{}, err
	}
	if err := n.pool.Add(tx); errors.Is(err, consensus.ErrNoSpace) {
		return common.Hash{}, limitExceeded("%v", err)
	} else if err != nil {
		return common.Hash{}, err
	}
	return tx.Hash(), nil
}

// SendRawTransactionSync submits a signed transaction and waits for its receipt (EIP-7966), for at
// most timeout milliseconds. After that the error has code 4 with the hash as data, and the
// transaction stays in the pool.
func (api *submitAPI) SendRawTransactionSync(ctx context.Context, raw hexutil.Bytes, timeout *gethmath.HexOrDecimal64) (*receipt, error) {
	tx, err := decodeTransaction(raw)
	if err != nil {
		return nil, err
	}
	wait := api.opts.SyncTimeout
	if timeout != nil && *timeout > 0 {
		wait = api.opts.MaxSyncTimeout
		if uint64(*timeout) < uint64(wait/time.Millisecond) {
			wait = time.Duration(*timeout) * time.Millisecond
		}
	}
	included, forget := api.hub.await(tx.Hash())
	defer forget()
	hash, err := api.submit(ctx, tx)
	if err != nil {
		return nil, err
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case r := <-included:
		return r, nil
	case <-timer.C:
		if r := api.receipt(hash); r != nil {
			return r, nil
		}
		return nil, syncTimeoutError(hash, wait)
	case <-api.hub.done:
		return nil, jsonrpc.ErrStopping
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
