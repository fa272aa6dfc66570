package indexer

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/ledger/index"
	"ledgerd/rpc/jsonrpc"
)

const (
	pollEvery = 200 * time.Millisecond
	// glanceTime bounds a call for a session, which cannot be cancelled meanwhile.
	glanceTime  = time.Second
	maxCriteria = 1000 // the addresses that eth_getLogs takes
)

// A parentChain reads the parent network's chain through the standard JSON-RPC methods.
type parentChain struct {
	*Indexer
	span uint64 // the blocks of the next search; it adapts, because eth_getLogs has no limit argument
}

// A sighting is a recent head of the parent. All fills share it, so their number does not multiply the polls.
type sighting struct {
	blockID
	at time.Time
}

// sync does nothing, so the parent's node may lag behind an index.
func (*parentChain) sync(context.Context) error { return nil }
func (*parentChain) oldest() uint64             { return 0 }

func (*parentChain) changed() <-chan struct{} {
	due := make(chan struct{})
	time.AfterFunc(pollEvery, func() { close(due) })
	return due
}

func (c *parentChain) head(ctx context.Context) (blockID, error) {
	if s := c.parentHead.Load(); s != nil && time.Since(s.at) < pollEvery/2 {
		return s.blockID, nil
	}
	head, err := c.header(ctx, "latest")
	if err == nil {
		c.parentHead.Store(&sighting{head, time.Now()})
	}
	return head, err
}

func (c *parentChain) hash(ctx context.Context, number uint64) (common.Hash, error) {
	block, err := c.header(ctx, hexutil.EncodeUint64(number))
	return block.Hash, err
}

// header returns zero if the chain has no such header.
func (c *parentChain) header(ctx context.Context, number string) (blockID, error) {
	var h struct {
		Number hexutil.Uint64
		Hash   common.Hash
	}
	err := c.Parent(ctx, &h, "eth_getHeaderByNumber", number)
	return blockID{uint64(h.Number), h.Hash}, err
}

func (c *parentChain) logs(ctx context.Context, q index.LogQuery) (found []*types.Log, next uint64, err error) {
	if len(q.Addresses) > maxCriteria { // source.decode ignores the logs of other contracts
		q.Addresses = nil
	}
	next = min(q.To+1, q.From+c.span)
	for {
		err = c.Parent(ctx, &found, "eth_getLogs", map[string]any{"fromBlock": hexutil.Uint64(q.From), "toBlock": hexutil.Uint64(next - 1), "address": q.Addresses, "topics": q.Topics})
		last, advised := advisedEnd(err)
		if err == nil {
			break
		} else if !advised || last < q.From || last >= next-1 {
			return nil, q.From, err
		}
		next = last + 1
	}
	if len(found) > q.Limit {
		next = max(found[q.Limit].BlockNumber, found[0].BlockNumber+1)
		found = slices.DeleteFunc(found, func(l *types.Log) bool { return l.BlockNumber >= next })
	}
	if next <= q.To { // otherwise the search says nothing about a longer one
		c.span = 2 * (next - q.From)
	}
	return found, next, nil
}

// advisedEnd returns the last block of the range that an error of eth_getLogs suggests.
func advisedEnd(err error) (last uint64, advised bool) {
	e, ok := errors.AsType[*jsonrpc.Error](err)
	if !ok || e.Code != jsonrpc.CodeLimitExceeded {
		return 0, false
	}
	data, _ := e.Data.(map[string]any)
	text, _ := data["to"].(string)
	last, err = hexutil.DecodeUint64(text)
	return last, err == nil
}

func (c *parentChain) locate(ctx context.Context, tx common.Hash) (*location, error) {
	ctx, cancel := context.WithTimeout(ctx, glanceTime) // the parent waits for the end of an open block
	defer cancel()
	var r *struct {
		BlockNumber         hexutil.Uint64
		To, ContractAddress *common.Address // one of them is null
		Logs                []*types.Log
	}
	if err := c.Parent(ctx, &r, "eth_getTransactionReceipt", tx); err != nil && ctx.Err() == nil {
		return nil, err
	} else if r == nil {
		return nil, nil
	}
	return &location{uint64(r.BlockNumber), keysOf(*cmp.Or(r.To, r.ContractAddress, new(common.Address)), r.Logs)}, nil
}
