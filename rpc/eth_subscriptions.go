package rpc

import (
	"context"
	"encoding/json"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/eth/filters"

	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
)

// maxReceiptHashes bounds the transactions of a "transactionReceipts" subscription, as in
// go-ethereum.
const maxReceiptHashes = 200

// subscribeAPI has the kinds of eth_subscribe: the method NewHeads is the subscription "newHeads".
type subscribeAPI struct{ *node }

// NewHeads announces the header of every new block.
func (api *subscribeAPI) NewHeads(ctx context.Context) (jsonrpc.Subscription, error) {
	return api.subscribe(ctx, &subscriber{
		kind:   "newHeads",
		onHead: func(a *announcement) []json.RawMessage { return []json.RawMessage{a.encodedHeader()} },
	})
}

// Logs announces every new matching log, one by one.
func (api *subscribeAPI) Logs(ctx context.Context, crit filters.FilterCriteria) (jsonrpc.Subscription, error) {
	match, err := api.newLogMatcher(crit)
	if err != nil {
		return nil, err
	}
	return api.subscribe(ctx, &subscriber{
		kind: "logs",
		onHead: func(a *announcement) []json.RawMessage {
			var messages []json.RawMessage
			for _, i := range a.index.find(match) {
				messages = append(messages, a.encodedLog(i))
			}
			return messages
		},
	})
}

// NewPendingTransactions announces transactions that become executable in the pool: their hashes
// or, if full is true, the transactions.
func (api *subscribeAPI) NewPendingTransactions(ctx context.Context, full *bool) (jsonrpc.Subscription, error) {
	return api.subscribe(ctx, api.newPendingSubscriber(full))
}

func (n *node) newPendingSubscriber(full *bool) *subscriber {
	return &subscriber{
		kind: "newPendingTransactions",
		onTransactions: func(a *pendingAnnouncement) []json.RawMessage {
			if full != nil && *full {
				return a.encodedTransactions()
			}
			return a.encodedHashes()
		},
	}
}

// receiptsQuery is the argument of the subscription "transactionReceipts".
type receiptsQuery struct {
	TransactionHashes []common.Hash `json:"transactionHashes"`
}

// TransactionReceipts announces the receipts of the given transactions, or of all, grouped by
// block.
func (api *subscribeAPI) TransactionReceipts(ctx context.Context, query *receiptsQuery) (jsonrpc.Subscription, error) {
	wanted := make(map[common.Hash]struct{})
	if query != nil {
		if len(query.TransactionHashes) > maxReceiptHashes {
			return nil, ethjson.InvalidParams("exceed max number of transaction hashes allowed per transactionReceipts subscription")
		}
		for _, h := range query.TransactionHashes {
			wanted[h] = struct{}{}
		}
	}
	return api.subscribe(ctx, newReceiptSubscriber(wanted))
}

// newReceiptSubscriber subscribes to the receipts of the wanted transactions, or of all if there
// are none.
func newReceiptSubscriber(wanted map[common.Hash]struct{}) *subscriber {
	return &subscriber{
		kind: "transactionReceipts",
		onHead: func(a *announcement) []json.RawMessage {
			if len(wanted) == 0 {
				return a.encodedReceipts()
			}
			var matching []json.RawMessage
			for i, tx := range a.Block.Transactions() {
				if _, ok := wanted[tx.Hash()]; ok {
					matching = append(matching, a.encodedReceipt(i))
				}
			}
			return listed(matching)
		},
	}
}

// syncingNotification is the notification of "syncing" while the node catches up. The last
// notification is false.
type syncingNotification struct {
	Syncing bool          `json:"syncing"`
	Status  *syncProgress `json:"status"`
}

// Syncing announces periodically how far the node has caught up with the log. When the node has
// caught up, it announces false once, also if that was so from the start.
func (api *subscribeAPI) Syncing(ctx context.Context) (jsonrpc.Subscription, error) {
	caughtUp := false // and announced
	return api.subscribe(ctx, &subscriber{
		kind: "syncing",
		onSyncing: func(progress *syncProgress) []json.RawMessage {
			switch {
			case progress != nil:
				caughtUp = false
				return []json.RawMessage{ethjson.Encode(syncingNotification{true, progress})}
			case caughtUp:
				return nil
			}
			caughtUp = true
			return []json.RawMessage{ethjson.Encode(false)}
		},
	})
}

// subscribe begins to fill sub's queue, and returns the subscription that sends it.
func (api *subscribeAPI) subscribe(ctx context.Context, sub *subscriber) (jsonrpc.Subscription, error) {
	overflow := make(chan struct{})
	sub.onOverflow = func() {
		api.metrics.slow.Inc()
		api.opts.Logger.Info("slow subscriber cut off", "kind", sub.kind, "limit", sub.limit)
		jsonrpc.Disconnect(ctx, "slow consumer: the queue of a subscription is full")
		close(overflow)
	}
	api.hub.subscribe(sub)
	return func(ctx context.Context, notify func(json.RawMessage) error) {
		defer api.hub.unsubscribe(sub)
		for {
			if m, ok := sub.take(); ok {
				if notify(m) != nil {
					return
				}
				continue
			}
			select {
			case <-sub.wake:
			case <-overflow:
				return
			case <-ctx.Done():
				return
			}
		}
	}, nil
}
