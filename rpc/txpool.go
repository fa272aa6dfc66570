package rpc

import (
	"context"
	"maps"
	"slices"
	"strconv"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/rpc/ethjson"
)

// txpoolAPI is the txpool_ namespace: the waiting transactions of all nodes.
type txpoolAPI struct{ *node }

// byNonce maps nonces in decimal to the transactions of an account.
type byNonce[T any] map[string]T

// poolContent is the content of the pool by sender, with checksummed addresses as keys.
type poolContent[T any] struct {
	Pending map[string]byNonce[T] `json:"pending"`
	Queued  map[string]byNonce[T] `json:"queued"`
}

// accountContent is the content of the pool for one account.
type accountContent struct {
	Pending byNonce[*ethjson.Transaction] `json:"pending"`
	Queued  byNonce[*ethjson.Transaction] `json:"queued"`
}

// poolStatus is the number of transactions in the pool.
type poolStatus struct {
	Pending hexutil.Uint `json:"pending"`
	Queued  hexutil.Uint `json:"queued"`
}

// Status returns the number of transactions in the pool.
func (api *txpoolAPI) Status() poolStatus {
	pending, queued := api.pool.Stats()
	return poolStatus{hexutil.Uint(pending), hexutil.Uint(queued)}
}

// Content returns the pool's transactions by sender and nonce.
func (api *txpoolAPI) Content(ctx context.Context) (content poolContent[*ethjson.Transaction], err error) {
	release, err := api.chain.Acquire(ctx) // expensive for a full pool
	if err != nil {
		return content, err
	}
	defer release()
	forms := func(content map[common.Address][]*types.Transaction) map[string]byNonce[*ethjson.Transaction] {
		out := make(map[string]byNonce[*ethjson.Transaction], len(content))
		for account, txs := range content {
			out[account.Hex()] = api.pooled(txs)
		}
		return out
	}
	pending, queued := api.pool.Content()
	return poolContent[*ethjson.Transaction]{forms(pending), forms(queued)}, nil
}

func (n *node) pooled(txs []*types.Transaction) byNonce[*ethjson.Transaction] {
	out := make(byNonce[*ethjson.Transaction], len(txs))
	for _, tx := range txs {
		out[strconv.FormatUint(tx.Nonce(), 10)] = n.chain.Forms.Pending(tx)
	}
	return out
}

// ContentFrom returns one sender's transactions by nonce.
func (api *txpoolAPI) ContentFrom(ctx context.Context, account common.Address) (content accountContent, err error) {
	release, err := api.chain.Acquire(ctx)
	if err != nil {
		return content, err
	}
	defer release()
	pending, queued := api.pool.ContentFrom(account)
	return accountContent{api.pooled(pending), api.pooled(queued)}, nil
}

// BesuPendingTransactions returns the pool's transactions as one list, as Besu does: the executable
// ones first, each part by sender and nonce. It returns at most limit, by default all. Besu's filters
// are not supported.
func (api *txpoolAPI) BesuPendingTransactions(ctx context.Context, limit *uint64) ([]*ethjson.Transaction, error) {
	release, err := api.chain.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	list := []*ethjson.Transaction{}
	pending, queued := api.pool.Content()
	for _, part := range []map[common.Address][]*types.Transaction{pending, queued} {
		for _, sender := range slices.SortedFunc(maps.Keys(part), common.Address.Cmp) {
			for _, tx := range part[sender] {
				if limit != nil && uint64(len(list)) == *limit {
					return list, nil
				}
				list = append(list, api.chain.Forms.Pending(tx))
			}
		}
	}
	return list, nil
}

// Inspect returns a line of text for each transaction.
func (api *txpoolAPI) Inspect(ctx context.Context) (content poolContent[string], err error) {
	release, err := api.chain.Acquire(ctx)
	if err != nil {
		return content, err
	}
	defer release()
	lines := func(content map[common.Address]map[uint64]string) map[string]byNonce[string] {
		out := make(map[string]byNonce[string], len(content))
		for account, txs := range content {
			byNonce := make(byNonce[string], len(txs))
			for nonce, line := range txs {
				byNonce[strconv.FormatUint(nonce, 10)] = line
			}
			out[account.Hex()] = byNonce
		}
		return out
	}
	pending, queued := api.pool.Inspect()
	return poolContent[string]{lines(pending), lines(queued)}, nil
}
