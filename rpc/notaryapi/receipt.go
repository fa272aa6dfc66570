package notaryapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/ethereum/go-ethereum/common"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/apps"
	"ledgerd/apps/notary"
	"ledgerd/apps/notary/receipt"
	"ledgerd/consensus"
	"ledgerd/ledger/chainproof"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
)

// A Query names the subject of a receipt. It has exactly one of leaf, hash, transaction and account, or only a block.
type Query struct {
	Leaf        *logapi.Quantity     `json:"leaf,omitempty"`        // an index in the tree
	Hash        string               `json:"hash,omitempty"`        // a statement; the first one with this hash counts
	After       time.Time            `json:"after,omitzero"`        // where the search for the hash begins (RFC 3339); default: the newest million leaves
	Transaction *common.Hash         `json:"transaction,omitempty"` // proven with its outcome and its events
	Account     *common.Address      `json:"account,omitempty"`     // proven as it is after the block
	Slots       []common.Hash        `json:"slots,omitempty"`       // of the account, at most 256
	Block       *gethrpc.BlockNumber `json:"block,omitempty"`       // with an account, the default is the head
	Witnesses   int                  `json:"witnesses,omitempty"`   // the least number of outside witnesses; -1: all
}

// UnmarshalJSON refuses unknown fields, because a receipt would silently lack what they ask for.
func (q *Query) UnmarshalJSON(raw []byte) error {
	type fields Query
	d := json.NewDecoder(bytes.NewReader(raw))
	d.DisallowUnknownFields()
	return d.Decode((*fields)(q))
}

func (q *Query) check() error {
	subjects := 0
	for _, given := range []bool{q.Leaf != nil, q.Hash != "", q.Transaction != nil, q.Account != nil || q.Block != nil} {
		if given {
			subjects++
		}
	}
	switch {
	case subjects != 1:
		return invalid("want exactly one of leaf, hash, transaction and account, or only a block")
	case !q.After.IsZero() && q.Hash == "":
		return invalid("after needs a hash")
	case len(q.Slots) > 0 && q.Account == nil:
		return invalid("slots need an account")
	case len(q.Slots) > chainproof.MaxSlots:
		return invalid("%d slots are too many; a receipt has at most %d", len(q.Slots), chainproof.MaxSlots)
	case q.Leaf != nil && *q.Leaf > math.MaxInt64:
		return invalid("no tree has a leaf %d", *q.Leaf)
	}
	return nil
}

func invalid(format string, args ...any) error {
	return apps.Classify(consensus.ErrInvalid, fmt.Errorf(format, args...))
}

// GetReceipt returns the text of a receipt, which anybody can verify without a node (c2sp.org/tlog-proof). It
// waits up to 5 seconds for the signatures. Then the error -32002 says what is missing, and the client may call
// again. The error -32001 means that the subject does not exist. A transaction, an account or a block also
// needs the right to read the ledger.
func (api *notaryAPI) GetReceipt(ctx context.Context, query Query) (string, error) {
	if err := query.check(); err != nil {
		return "", rpcError(err)
	}
	c := &call{notaryAPI: api, Query: query, deadline: jsonrpc.Arrival(ctx).Add(waitTime)}
	var err error
	if c.notary, c.log, err = api.find(ctx); err != nil {
		return "", rpcError(err)
	}
	prove := c.proveChain
	if query.Leaf != nil || query.Hash != "" {
		prove = c.proveLeaf
	}
	r, err := prove(ctx)
	if err != nil {
		return "", rpcError(err)
	}
	return string(r.Encode()), nil
}

// A call is one call of notary_getReceipt.
type call struct {
	*notaryAPI
	Query
	notary   *notary.Notary
	log      apps.Log
	deadline time.Time // of all waits
}

// proveLeaf returns the receipt for a leaf or a hash.
func (c *call) proveLeaf(ctx context.Context) (r receipt.Receipt, _ error) {
	if err := c.admitStatements(ctx); err != nil {
		return r, err
	}
	sync := func(ctx context.Context) error {
		_, err := c.log.Sync(ctx)
		return err
	}
	err := c.lookTwice(ctx, sync, func() error {
		leaf, err := c.findLeaf(ctx)
		if err == nil {
			r, err = c.awaitReceipt(ctx, leaf)
		}
		return err
	})
	return r, err
}

func (c *call) findLeaf(ctx context.Context) (int64, error) {
	if c.Leaf != nil {
		return int64(*c.Leaf), nil
	}
	hash, err := notary.ParseHash(c.Hash)
	if err != nil {
		return 0, err
	}
	ctx, release, err := c.server.AcquireReading(ctx, false, slotTime)
	if err != nil {
		return 0, err
	}
	defer release()
	return c.notary.FindStatement(ctx, hash, c.After)
}

func (c *call) awaitReceipt(ctx context.Context, leaf int64) (r receipt.Receipt, err error) {
	c.wait(ctx, func(ctx context.Context) { r, err = c.notary.Receipt(ctx, leaf, c.Witnesses) })
	return r, err
}

// lookTwice calls look. After a notary.ErrNotFound, it catches up with sync and calls look again (invariant 1).
func (c *call) lookTwice(ctx context.Context, sync func(context.Context) error, look func() error) error {
	missed := look()
	if !errors.Is(missed, notary.ErrNotFound) {
		return missed
	}
	var err error
	if c.wait(ctx, func(ctx context.Context) { err = sync(ctx) }); errors.Is(err, apps.ErrStopped) {
		return err
	} else if err != nil {
		return fmt.Errorf("%w: this node waits for a quorum to confirm that it has all entries (%v); so far: %v", notary.ErrPending, err, missed)
	}
	return look()
}

// wait calls f with a context that ends at the deadline. If too many calls are waiting, that context has
// already ended.
func (c *call) wait(ctx context.Context, f func(context.Context)) {
	bounded, cancel := context.WithDeadline(ctx, c.deadline)
	defer cancel()
	called := false
	c.server.Idle(ctx, func() { called = true; f(bounded) })
	if !called {
		cancel()
		f(bounded)
	}
}
