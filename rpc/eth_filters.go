package rpc

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/eth/filters"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/consensus/wait"
	"ledgerd/ledger/index"
	"ledgerd/rpc/ethjson"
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
	match, err := api.newLogMatcher(crit)
	if err != nil {
		return "", err
	}
	return api.filters.install(ctx, &filter{crit: crit, match: match, next: api.backend.CurrentHeader().Number.Uint64() + 1})
}

// NewBlockFilter creates a filter for the hashes of new blocks.
func (api *filterAPI) NewBlockFilter(ctx context.Context) (gethrpc.ID, error) {
	return api.filters.install(ctx, &filter{next: api.backend.CurrentHeader().Number.Uint64() + 1})
}

// NewPendingTransactionFilter creates a filter for transactions that become executable. It returns
// their hashes or, if full is true, the transactions.
func (api *filterAPI) NewPendingTransactionFilter(ctx context.Context, full *bool) (gethrpc.ID, error) {
	f := &filter{pending: api.newPendingSubscriber(full)}
	f.pending.kind = "pendingTransactionFilter"
	f.pending.onOverflow = api.metrics.slow.Inc // the next poll then returns an error
	id, err := api.filters.install(ctx, f)
	if err != nil {
		return "", err
	}
	api.hub.subscribe(f.pending)
	return id, nil
}

// UninstallFilter removes a filter and returns whether it existed.
func (api *filterAPI) UninstallFilter(id gethrpc.ID) bool { return api.filters.uninstall(id) }

// GetFilterChanges returns everything new since the last call.
func (api *filterAPI) GetFilterChanges(ctx context.Context, id gethrpc.ID) (any, error) {
	f := api.filters.use(id)
	if f == nil {
		return nil, errFilterNotFound
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.pending != nil:
		if f.pending.overflown() {
			api.filters.uninstall(id)
			return nil, errFilterNotFound
		}
		return ethjson.NotNil(f.pending.takeAll()), nil
	case f.match != nil:
		return api.newLogs(ctx, f)
	default:
		return api.newBlocks(f), nil
	}
}

// GetFilterLogs returns all logs that match a filter of NewFilter, including past ones.
func (api *filterAPI) GetFilterLogs(ctx context.Context, id gethrpc.ID) ([]*types.Log, error) {
	f := api.filters.use(id)
	if f == nil || f.match == nil {
		return nil, errFilterNotFound
	}
	return api.chain.Logs(ctx, f.crit)
}

// newLogs searches from the filter's cursor. An answer that would be too large stops at the end of
// a block, and the next call continues there.
func (n *node) newLogs(ctx context.Context, f *filter) ([]*types.Log, error) {
	head := n.backend.CurrentHeader().Number.Uint64()
	found := []*types.Log{}
	if head < f.next {
		return found, nil
	}
	logs, next, _, err := n.chain.SomeLogs(ctx, index.LogQuery{From: f.next, To: head, Addresses: f.crit.Addresses, Topics: f.crit.Topics})
	if err != nil {
		return nil, err
	}
	for _, l := range logs {
		if f.match.matches(l) {
			found = append(found, l)
		}
	}
	f.next = next
	return found, nil
}

func (n *node) newBlocks(f *filter) []common.Hash {
	hashes := []common.Hash{}
	for head := n.backend.CurrentHeader().Number.Uint64(); f.next <= head; f.next++ {
		f.next = n.mode.Announced(f.next, true)
		if h := n.backend.HeaderByNumber(f.next); h != nil {
			hashes = append(hashes, h.Hash())
		}
	}
	return hashes
}

// moveCursors replaces the first unreported block of each filter, after a development chain has
// returned to an earlier block or has begun a fork.
func (t *filterTable) moveCursors(move func(next uint64) uint64) {
	t.mu.Lock()
	all := slices.Collect(maps.Values(t.filters))
	t.mu.Unlock()
	for _, f := range all {
		f.mu.Lock()
		f.next = move(f.next)
		f.mu.Unlock()
	}
}

// filter is a filter that a client polls. Filters of logs and blocks are a cursor into the chain,
// which never reorganises, so they miss nothing and cost nothing between polls. Pending
// transactions need a bounded queue. A filter with a full queue is removed, so that the client
// notices the loss.
type filter struct {
	crit    filters.FilterCriteria
	match   *logMatcher // for logs
	pending *subscriber // for pending transactions; if both are nil, the filter is for blocks

	mu   sync.Mutex // one poll at a time
	next uint64     // cursor: the first block not yet reported

	client string    // see jsonrpc.Caller.Client
	used   time.Time // guarded by filterTable.mu
}

// filterTable holds the filters of all clients.
type filterTable struct {
	*node
	mu      sync.Mutex
	filters map[gethrpc.ID]*filter
	clients map[string]int // number of filters per client; no zeros
}

func newFilterTable(n *node) *filterTable {
	return &filterTable{node: n, filters: make(map[gethrpc.ID]*filter), clients: make(map[string]int)}
}

// run removes idle filters until ctx ends.
func (t *filterTable) run(ctx context.Context) error {
	for now := range wait.Ticks(ctx, t.opts.FilterTimeout/4) {
		t.expire(now)
	}
	return nil
}

func (t *filterTable) install(ctx context.Context, f *filter) (gethrpc.ID, error) {
	f.client = jsonrpc.CallerOf(ctx).Client()
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.filters) >= t.opts.MaxFilters {
		return "", jsonrpc.Busyf("too many filters, at most %d", t.opts.MaxFilters)
	}
	if t.clients[f.client] >= t.opts.MaxClientFilters {
		return "", ethjson.LimitExceeded("too many filters of one client, at most %d; uninstall those that are not polled", t.opts.MaxClientFilters)
	}
	t.clients[f.client]++
	id := gethrpc.NewID()
	f.used = time.Now()
	t.filters[id] = f
	t.metrics.filters.Inc()
	return id, nil
}

func (t *filterTable) use(id gethrpc.ID) *filter {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.filters[id]
	if f != nil {
		f.used = time.Now()
	}
	return f
}

func (t *filterTable) uninstall(id gethrpc.ID) bool {
	t.mu.Lock()
	f := t.filters[id]
	if f != nil {
		t.forget(id, f)
	}
	t.mu.Unlock()
	if f == nil {
		return false
	}
	t.removed(f)
	return true
}

func (t *filterTable) expire(now time.Time) {
	t.mu.Lock()
	var idle []*filter
	for id, f := range t.filters {
		if now.Sub(f.used) > t.opts.FilterTimeout {
			idle = append(idle, f)
			t.forget(id, f)
		}
	}
	t.mu.Unlock()
	for _, f := range idle {
		t.removed(f)
	}
}

// forget removes f from the table. The caller holds mu.
func (t *filterTable) forget(id gethrpc.ID, f *filter) {
	delete(t.filters, id)
	if t.clients[f.client]--; t.clients[f.client] == 0 {
		delete(t.clients, f.client)
	}
}

func (t *filterTable) removed(f *filter) {
	if f.pending != nil {
		t.hub.unsubscribe(f.pending)
	}
	t.metrics.filters.Dec()
}
