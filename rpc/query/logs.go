package query

import (
	"context"
	"fmt"
	"math/big"

	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/eth/filters"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/ledger/index"
	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
)

// MaxTopics is the number of topics that a log can have.
const MaxTopics = 4

// CheckCriteria refuses a filter with too many addresses or topics.
func (c *Chain) CheckCriteria(crit filters.FilterCriteria) error {
	if len(crit.Topics) > MaxTopics {
		return ethjson.InvalidParams("exceed max topics")
	}
	if len(crit.Addresses) > c.Limits.MaxLogCriteria {
		return ethjson.ErrTooManyCriteria
	}
	for _, alternatives := range crit.Topics {
		if len(alternatives) > c.Limits.MaxLogCriteria {
			return ethjson.ErrTooManyCriteria
		}
	}
	return nil
}

// Logs answers eth_getLogs and eth_getFilterLogs.
func (c *Chain) Logs(ctx context.Context, crit filters.FilterCriteria) ([]*types.Log, error) {
	if err := c.CheckCriteria(crit); err != nil {
		return nil, err
	}
	q := index.LogQuery{Addresses: crit.Addresses, Topics: crit.Topics}
	if crit.BlockHash != nil {
		if crit.FromBlock != nil || crit.ToBlock != nil {
			return nil, ethjson.InvalidParams("can't specify fromBlock/toBlock with blockHash")
		}
		h := c.HeaderByHash(*crit.BlockHash)
		if h == nil {
			return nil, ethjson.ErrUnknownBlock
		}
		q.From, q.To = h.Number.Uint64(), h.Number.Uint64()
	} else {
		head := c.CurrentHeader().Number.Uint64()
		var err error
		if q.From, err = LogBound(crit.FromBlock, head); err != nil {
			return nil, err
		}
		if q.To, err = LogBound(crit.ToBlock, head); err != nil {
			return nil, err
		}
		if crit.ToBlock != nil && crit.ToBlock.Int64() == gethrpc.EarliestBlockNumber.Int64() {
			q.To = c.PrunedBefore()
		}
		if crit.FromBlock != nil && crit.FromBlock.Int64() == gethrpc.EarliestBlockNumber.Int64() {
			if q.From = c.Earliest(); q.From > head && q.To == head { // as on a pruned geth
				return []*types.Log{}, nil
			}
		}
		// A listener that has handled the head resumes with the next block, which an idle chain lacks.
		if q.From == head+1 && q.To == head && (crit.ToBlock == nil || crit.ToBlock.Sign() < 0) {
			return []*types.Log{}, nil
		}
		if q.From > q.To {
			return nil, ethjson.ErrInvalidBlockRange
		}
		if q.To > head {
			return nil, ethjson.ErrRangeIntoFuture
		}
		if c.Limits.MaxLogBlocks > 0 && q.To-q.From >= c.Limits.MaxLogBlocks {
			return nil, ethjson.TryRange(fmt.Sprintf("query exceeds max block range %d", c.Limits.MaxLogBlocks), q.From, q.From+c.Limits.MaxLogBlocks-1)
		}
	}
	if err := c.CheckComplete(q.From); err != nil {
		return nil, err
	}
	return c.searchLogs(ctx, q)
}

// LogBound resolves an end of a range; the default is the head.
func LogBound(number *big.Int, head uint64) (uint64, error) {
	if number == nil {
		return head, nil
	}
	switch v := number.Int64(); {
	case v >= 0:
		return uint64(v), nil
	case v == gethrpc.EarliestBlockNumber.Int64():
		return 0, nil
	case v == gethrpc.PendingBlockNumber.Int64():
		return 0, ethjson.ErrPendingLogs
	default:
		return head, nil
	}
}

// searchLogs runs a query and returns an error if a limit on results or time prevents a complete
// answer.
func (c *Chain) searchLogs(ctx context.Context, q index.LogQuery) ([]*types.Log, error) {
	logs, next, late, err := c.SomeLogs(ctx, q)
	switch size, most := index.SizeOfLogs(logs), c.maxLogBytes(); {
	case err != nil:
		return nil, err
	case next > q.To:
		return logs, jsonrpc.Reserve(ctx, 2*size) // the logs, and the buffer that encodes them
	case late:
		return nil, ethjson.TryRange(fmt.Sprintf("query timed out after %v", c.Limits.LogTimeout), q.From, next-1)
	// Report the limit that was reached first.
	case float64(size)/float64(most) > float64(len(logs))/float64(c.Limits.MaxLogs):
		return nil, ethjson.TryRange(fmt.Sprintf("query returned more than %d bytes", c.Server.MaxResponseBytes()), q.From, next-1)
	default:
		return nil, ethjson.TryRange(fmt.Sprintf("query returned more than %d results", c.Limits.MaxLogs), q.From, next-1)
	}
}

// maxLogBytes bounds the logs of an answer, so that the answer stays below MaxResponseBytes.
func (c *Chain) maxLogBytes() int { return max(c.Server.MaxResponseBytes()/3, 1) }

// SomeLogs returns the logs of the blocks from q.From up to next-1. It ends before q.To if a
// limit on results or time is reached; late reports the time limit. The first block with logs is
// always complete, since its gas limit bounds it.
func (c *Chain) SomeLogs(ctx context.Context, q index.LogQuery) (logs []*types.Log, next uint64, late bool, err error) {
	ctx, release, err := c.AcquireReading(ctx)
	if err != nil {
		return nil, 0, false, err
	}
	defer release()
	bounded, cancel := context.WithTimeout(ctx, c.Limits.LogTimeout)
	defer cancel()
	q.Limit, q.MaxBytes = c.Limits.MaxLogs, c.maxLogBytes()
	logs, next, err = c.SearchLogs(bounded, q)
	switch {
	case err == nil:
		return ethjson.NotNil(logs), next, false, nil
	case ctx.Err() != nil || bounded.Err() == nil || next == q.From && index.Absent(err):
		return nil, 0, false, err
	case next == q.From:
		return nil, 0, false, ethjson.LimitExceeded("query timed out after %v without getting past block %#x; name an address or a topic", c.Limits.LogTimeout, q.From)
	}
	return ethjson.NotNil(logs), next, true, nil
}
