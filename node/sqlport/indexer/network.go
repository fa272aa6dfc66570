package indexer

import (
	"context"
	"errors"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/parent"
	"ledgerd/ledger"
	"ledgerd/ledger/index"
)

// A network reads the chain that an index copies. Only one goroutine uses it.
type network interface {
	// sync returns once the reads are as recent as this network can make them.
	sync(ctx context.Context) error
	// changed returns a channel that is closed when there may be a new block.
	changed() <-chan struct{}
	head(ctx context.Context) (blockID, error)
	// hash returns zero if the chain has no such header.
	hash(ctx context.Context, number uint64) (common.Hash, error)
	// oldest is ledger.Ledger.OldestBlock, or 0 if that is unknown.
	oldest() uint64
	// logs is index.Reader.SearchLogs, but may return further logs, and may end earlier.
	logs(ctx context.Context, q index.LogQuery) (found []*types.Log, next uint64, err error)
	// locate returns nil if no block has the transaction after a moment.
	locate(ctx context.Context, tx common.Hash) (*location, error)
}

// parentNetwork is the only name of a network. The node's own network has the name "".
const parentNetwork = parent.App

// open returns the network with a name, unless this node lacks it.
func (x *Indexer) open(name string) (network, error) {
	switch {
	case name == parentNetwork && x.HasParent():
		return &parentChain{Indexer: x, span: 1}, nil
	case name == parentNetwork:
		return nil, refuse("55000", "this network has no parent")
	case x.Ledger == nil:
		return nil, refuse("55000", "this network has no chain of its own; use network => 'parent'")
	}
	return ownChain{x}, nil
}

// permit returns why a client may not read the chain of a network, or nil.
func permit(client *access.Client, network string) error {
	if network == parentNetwork {
		return client.Check(parent.App, access.Read)
	}
	return client.Check(ledger.App, access.Read)
}

// has reports whether a network's chain has a block.
func has(ctx context.Context, n network, block blockID) (bool, error) {
	hash, err := n.hash(ctx, block.Number)
	return hash == block.Hash, err
}

// ownChain is the network of this node.
type ownChain struct{ *Indexer }

func (c ownChain) sync(ctx context.Context) error { return c.Sync(ctx) }
func (c ownChain) changed() <-chan struct{}       { return c.Changed() }
func (c ownChain) oldest() uint64                 { return c.Ledger.OldestBlock() }

func (c ownChain) head(context.Context) (blockID, error) {
	h := c.Ledger.CurrentHeader()
	return blockID{h.Number.Uint64(), h.Hash()}, nil
}

func (c ownChain) hash(_ context.Context, number uint64) (hash common.Hash, _ error) {
	if h := c.Ledger.HeaderByNumber(number); h != nil {
		hash = h.Hash()
	}
	return hash, nil
}

func (c ownChain) logs(ctx context.Context, q index.LogQuery) ([]*types.Log, uint64, error) {
	return c.Ledger.SearchLogs(ctx, q)
}

func (c ownChain) locate(ctx context.Context, tx common.Hash) (*location, error) {
	for patience := time.After(200 * time.Millisecond); ; {
		changed := c.Changed()
		in, err := c.Ledger.Transaction(ctx, tx)
		if in != nil {
			var receipt *types.Receipt
			if receipt, err = c.Ledger.ReceiptAt(ctx, in.BlockHash, in.Index); receipt != nil {
				return &location{in.Header.Number.Uint64(), keysOf(recipientOf(in.Tx, receipt), receipt.Logs)}, nil
			}
		}
		if err != nil && !errors.Is(err, index.ErrNotIndexed) {
			return nil, err
		}
		select {
		case <-changed:
		case <-patience:
			return nil, nil
		}
	}
}
