package rpc

import (
	"context"
	"fmt"
	"math"
	"math/big"

	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/eth/filters"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/ledger"
	"ledgerd/rpc/jsonrpc"
)

// maxTopics is the number of topics that a log can have.
const maxTopics = 4

func (n *node) checkCriteria(crit filters.FilterCriteria) error {
	if len(crit.Topics) > maxTopics {
		return invalidParams("exceed max topics")
	}
	if len(crit.Addresses) > n.opts.MaxLogCriteria {
		return errTooManyCriteria
	}
	for _, alternatives := range crit.Topics {
		if len(alternatives) > n.opts.MaxLogCriteria {
			return errTooManyCriteria
		}
	}
	return nil
}

// newLogMatcher returns the matcher for new logs of a subscription or filter. A range that only
// covers past blocks is an error.
func (n *node) newLogMatcher(crit filters.FilterCriteria) (*logMatcher, error) {
	if err := n.checkCriteria(crit); err != nil {
		return nil, err
	}
	if crit.BlockHash != nil {
		return nil, errInvalidBlockRange
	}
	from, to := uint64(0), uint64(math.MaxUint64)
	if crit.FromBlock != nil {
		switch tag := crit.FromBlock.Int64(); {
		case tag == gethrpc.PendingBlockNumber.Int64():
			return nil, errPendingLogs
		case tag >= 0:
			from = uint64(tag)
		}
	}
	if crit.ToBlock != nil {
		switch tag := crit.ToBlock.Int64(); {
		case tag == gethrpc.PendingBlockNumber.Int64():
			return nil, errPendingLogs
		case tag == gethrpc.EarliestBlockNumber.Int64():
			return nil, errInvalidBlockRange
		case tag >= 0:
			to = uint64(tag)
		}
	}
	if from > to {
		return nil, errInvalidBlockRange
	}
	return newLogMatcher(from, to, crit.Addresses, crit.Topics), nil
}

// queryLogs answers eth_getLogs and eth_getFilterLogs.
func (n *node) queryLogs(ctx context.Context, crit filters.FilterCriteria) ([]*types.Log, error) {
	if err := n.checkCriteria(crit); err != nil {
		return nil, err
	}
	q := ledger.LogQuery{Addresses: crit.Addresses, Topics: crit.Topics}
	if crit.BlockHash != nil {
		if crit.FromBlock != nil || crit.ToBlock != nil {
			return nil, invalidParams("can't specify fromBlock/toBlock with blockHash")
		}
		h := n.backend.HeaderByHash(*crit.BlockHash)
		if h == nil {
			return nil, errUnknownBlock
		}
		q.From, q.To = h.Number.Uint64(), h.Number.Uint64()
	} else {
		head := n.backend.CurrentHeader().Number.Uint64()
		var err error
		if q.From, err = logBound(crit.FromBlock, head); err != nil {
			return nil, err
		}
		if q.To, err = logBound(crit.ToBlock, head); err != nil {
			return nil, err
		}
		if crit.FromBlock != nil && crit.FromBlock.Int64() == gethrpc.EarliestBlockNumber.Int64() {
			if q.From = n.firstComplete(); q.From > head && q.To == head { // as on a pruned geth
				return []*types.Log{}, nil
			}
		}
		if q.From > q.To {
			return nil, errInvalidBlockRange
		}
		if q.To > head {
			return nil, errRangeIntoFuture
		}
		if n.opts.MaxLogBlocks > 0 && q.To-q.From >= n.opts.MaxLogBlocks {
			return nil, tryRange(fmt.Sprintf("query exceeds max block range %d", n.opts.MaxLogBlocks), q.From, q.From+n.opts.MaxLogBlocks-1)
		}
	}
	if err := n.checkComplete(q.From); err != nil {
		return nil, err
	}
	return n.searchLogs(ctx, q)
}

// firstComplete returns the block from which on the node knows all transactions. It is above 0 on a
// chain that began with a state dump.
func (n *node) firstComplete() uint64 {
	oldest := n.backend.OldestBlock()
	if oldest == 0 || n.opts.Cheats != nil { // a fork asks the other chain's node
		return 0
	}
	if n.backend.HeaderByNumber(oldest).GasUsed == 0 {
		return oldest
	}
	return oldest + 1
}

// checkComplete refuses a search from a block before firstComplete, because its answer would lack
// results without saying so.
func (n *node) checkComplete(from uint64) error {
	if first := n.firstComplete(); from < first {
		return &jsonrpc.Error{Code: codePruned, Message: fmt.Sprintf("pruned history unavailable: this chain began with a state dump, so search from block %d on", first)}
	}
	return nil
}

// logBound resolves an end of a range; the default is the head.
func logBound(number *big.Int, head uint64) (uint64, error) {
	if number == nil {
		return head, nil
	}
	switch v := number.Int64(); {
	case v >= 0:
		return uint64(v), nil
	case v == gethrpc.EarliestBlockNumber.Int64():
		return 0, nil
	case v == gethrpc.PendingBlockNumber.Int64():
		return 0, errPendingLogs
	default:
		return head, nil
	}
}

// searchLogs runs a query and returns an error if a limit on results or time prevents a complete
// answer.
func (n *node) searchLogs(ctx context.Context, q ledger.LogQuery) ([]*types.Log, error) {
	logs, next, late, err := n.searchSome(ctx, q)
	switch size, most := ledger.SizeOfLogs(logs), n.maxLogBytes(); {
	case err != nil:
		return nil, err
	case next > q.To:
		return logs, jsonrpc.Reserve(ctx, 2*size) // the logs, and the buffer that encodes them
	case late:
		return nil, tryRange(fmt.Sprintf("query timed out after %v", n.opts.LogTimeout), q.From, next-1)
	// Report the limit that was reached first.
	case float64(size)/float64(most) > float64(len(logs))/float64(n.opts.MaxLogs):
		return nil, tryRange(fmt.Sprintf("query returned more than %d bytes", n.rpc.MaxResponseBytes()), q.From, next-1)
	default:
		return nil, tryRange(fmt.Sprintf("query returned more than %d results", n.opts.MaxLogs), q.From, next-1)
	}
}

// maxLogBytes bounds the logs of an answer, so that the answer stays below MaxResponseBytes.
func (n *node) maxLogBytes() int { return max(n.rpc.MaxResponseBytes()/3, 1) }

// searchSome returns the logs of the blocks from q.From up to next-1. It ends before q.To if a
// limit on results or time is reached; late reports the time limit. The first block with logs is
// always complete, since its gas limit bounds it.
func (n *node) searchSome(ctx context.Context, q ledger.LogQuery) (logs []*types.Log, next uint64, late bool, err error) {
	release, err := n.acquire(ctx)
	if err != nil {
		return nil, 0, false, err
	}
	defer release()
	bounded, cancel := context.WithTimeout(ctx, n.opts.LogTimeout)
	defer cancel()
	q.Limit, q.MaxBytes = n.opts.MaxLogs, n.maxLogBytes()
	logs, next, err = n.backend.SearchLogs(bounded, q)
	switch {
	case err == nil:
		return notNil(logs), next, false, nil
	case ctx.Err() != nil || bounded.Err() == nil:
		return nil, 0, false, err
	case next == q.From:
		return nil, 0, false, limitExceeded("query timed out after %v without getting past block %#x; name an address or a topic", n.opts.LogTimeout, q.From)
	}
	return notNil(logs), next, true, nil
}

// notNil returns an empty list instead of nil, which is encoded as [].
func notNil[T any](list []T) []T {
	if list == nil {
		return []T{}
	}
	return list
}

// tryRange is the error for a query that is too large. Indexers parse this form to find a smaller
// range.
func tryRange(message string, from, to uint64) error {
	return &jsonrpc.Error{
		Code:    jsonrpc.CodeLimitExceeded,
		Message: fmt.Sprintf("%s. Try with this block range [%#x, %#x].", message, from, to),
		Data:    map[string]string{"from": fmt.Sprintf("%#x", from), "to": fmt.Sprintf("%#x", to)},
	}
}
