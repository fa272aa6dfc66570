package rpc

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"math"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/eth/filters"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/ledger/index"
	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/filter"
	"ledgerd/rpc/jsonrpc"
)

// filterAPI has eth_getLogs and the filters that clients poll.
type filterAPI struct{ *node }

// GetLogs returns the matching logs in order. If the query exceeds a limit on blocks or logs, the
// error is -32005 and suggests a smaller range.
func (api *filterAPI) GetLogs(ctx context.Context, crit filters.FilterCriteria) ([]*types.Log, error) {
	return api.chain.Logs(ctx, crit)
}

// NewFilter creates a filter for logs of blocks after the current head.
func (api *filterAPI) NewFilter(ctx context.Context, crit filters.FilterCriteria) (gethrpc.ID, error) {
	if _, err := api.newLogMatcher(crit); err != nil {
		return "", err
	}
	bound := func(number *big.Int) uint64 {
		return uint64(cmp.Or(number, big.NewInt(gethrpc.LatestBlockNumber.Int64())).Int64())
	}
	return api.install(ctx, filter.Filter{Kind: filter.Logs, From: bound(crit.FromBlock), To: bound(crit.ToBlock), Addresses: crit.Addresses, Topics: crit.Topics})
}

func criteriaOf(f filter.Filter) filters.FilterCriteria {
	return filters.FilterCriteria{FromBlock: big.NewInt(int64(f.From)), ToBlock: big.NewInt(int64(f.To)), Addresses: f.Addresses, Topics: f.Topics}
}

// NewBlockFilter creates a filter for the hashes of new blocks.
func (api *filterAPI) NewBlockFilter(ctx context.Context) (gethrpc.ID, error) {
	return api.install(ctx, filter.Filter{Kind: filter.Blocks})
}

// NewPendingTransactionFilter creates a filter for transactions that become executable. It returns
// their hashes or, if full is true, the transactions.
func (api *filterAPI) NewPendingTransactionFilter(ctx context.Context, full *bool) (gethrpc.ID, error) {
	if full != nil && *full {
		return api.install(ctx, filter.Filter{Kind: filter.PendingTransactions})
	}
	return api.install(ctx, filter.Filter{Kind: filter.PendingHashes})
}

func (api *filterAPI) install(ctx context.Context, f filter.Filter) (gethrpc.ID, error) {
	f.Next = api.backend.CurrentHeader().Number.Uint64() + 1
	id, err := api.filters.Install(jsonrpc.CallerOf(ctx).Client(), f)
	return gethrpc.ID(id), err
}

// UninstallFilter removes a filter and returns whether it existed.
func (api *filterAPI) UninstallFilter(ctx context.Context, id gethrpc.ID) (bool, error) {
	if err := api.filters.Uninstall(ctx, string(id)); !errors.Is(err, filter.ErrNotFound) {
		return err == nil, err
	}
	return false, nil
}

// GetFilterChanges returns everything new since the last call, at any node. While the node that has
// made the filter restarts, the answer is empty, and a later call has the changes.
func (api *filterAPI) GetFilterChanges(ctx context.Context, id gethrpc.ID) (any, error) {
	changes, err := api.poll(ctx, string(id))
	if err == nil && changes == nil || errors.Is(err, filter.ErrAway) {
		return []any{}, nil
	}
	return changes, err
}

// poll returns the changes of a filter, or nil.
func (api *filterAPI) poll(ctx context.Context, id string) (changes any, err error) {
	head := api.backend.CurrentHeader().Number.Uint64()
	f, err := api.filters.Read(ctx, id, head)
	next := f.Next
	switch {
	case err != nil:
	case f.Kind >= filter.PendingHashes:
		txs, err := api.filters.Take(ctx, id)
		return ethjson.NotNil(txs), err
	case head < f.Next:
	case f.Kind == filter.Logs:
		changes, next, err = api.newLogs(ctx, f, head)
	default:
		changes, next = api.newBlocks(f.Next, head)
	}
	if err != nil || changes == nil {
		return nil, err
	}
	// If the keeper's answer is lost, the cursor may have moved. A repeated log is better than a lost one.
	if first, err := api.filters.Advance(ctx, id, f, next); !first && !errors.Is(err, filter.ErrAway) {
		return nil, err
	}
	return changes, nil
}

// GetFilterLogs returns all logs that match a filter of NewFilter, including past ones.
func (api *filterAPI) GetFilterLogs(ctx context.Context, id gethrpc.ID) ([]*types.Log, error) {
	f, err := api.filters.Read(ctx, string(id), math.MaxUint64)
	if err != nil || f.Kind != filter.Logs {
		return nil, cmp.Or(err, filter.ErrNotFound)
	}
	return api.chain.Logs(ctx, criteriaOf(f))
}

// newLogs searches from the filter's cursor, and returns the next cursor. An answer that would be too
// large stops at the end of a block.
func (n *node) newLogs(ctx context.Context, f filter.Filter, head uint64) ([]*types.Log, uint64, error) {
	match, err := n.newLogMatcher(criteriaOf(f)) // it also checks the limits, which another keeper may ignore
	if err != nil {
		return nil, 0, err
	}
	logs, next, _, err := n.chain.SomeLogs(ctx, index.LogQuery{From: f.Next, To: head, Addresses: f.Addresses, Topics: f.Topics})
	found := []*types.Log{}
	for _, l := range logs {
		if match.matches(l) {
			found = append(found, l)
		}
	}
	return found, next, err
}

// maxPolledBlocks bounds the blocks of one poll.
const maxPolledBlocks = 1 << 15

// newBlocks returns the hashes from a cursor on, and the next cursor.
func (n *node) newBlocks(next, head uint64) ([]common.Hash, uint64) {
	hashes := []common.Hash{}
	for i := 0; next <= head && i < maxPolledBlocks; i, next = i+1, next+1 {
		next = n.mode.Announced(next, true)
		if h := n.backend.HeaderByNumber(next); h != nil {
			hashes = append(hashes, h.Hash())
		}
	}
	return hashes, next
}

func (n *node) openFilters() (*filter.Table, error) {
	opts := filter.Options{
		Dir: n.opts.FilterDir, Self: n.opts.Network.Self().Key, Network: n.opts.Network, Subscribe: n.newPendingQueue,
		Max: n.opts.MaxFilters, MaxPerClient: n.opts.MaxClientFilters, Timeout: n.opts.FilterTimeout, Count: n.metrics.filters, Logger: n.opts.Logger,
	}
	if n.log != nil {
		for _, seg := range n.log.Segments() {
			if seg.Recovery > 0 { // only a recovery takes blocks back
				opts.History = common.Hash(seg.Identity)
			}
		}
	}
	return filter.Open(opts)
}

// pendingQueue implements filter.Queue.
type pendingQueue struct {
	*subscriber
	hub *hub
}

func (n *node) newPendingQueue(kind filter.Kind) filter.Queue {
	s := n.newPendingSubscriber(new(kind == filter.PendingTransactions))
	s.kind, s.onOverflow = "pendingTransactionFilter", n.metrics.slow.Inc
	n.hub.subscribe(s)
	return pendingQueue{s, n.hub}
}

func (q pendingQueue) Take(bytes int) (txs []json.RawMessage, ok bool) {
	for bytes > 0 {
		tx, more := q.take()
		if !more {
			break
		}
		txs, bytes = append(txs, tx), bytes-len(tx)
	}
	return txs, !q.overflown()
}

func (q pendingQueue) Close() { q.hub.unsubscribe(q.subscriber) }
