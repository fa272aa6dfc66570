package notaryapi

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/notary"
	"ledgerd/apps/notary/receipt"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/ledger"
	"ledgerd/ledger/chainproof"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/query"
)

// poolInterval is the time between two looks at the pool. The mark takes much longer.
const poolInterval = 50 * time.Millisecond

// Estimates for the reservation of memory.
const (
	elementBytes   = 1 << 10 // the nodes for a transaction and its receipt in their tries, without input and events
	pathBytes      = 4 << 10 // the path to an account or a slot
	evidenceCopies = 5       // the proof, the evidence, its facts, and the receipt in base64
)

// proveChain returns the receipt for a transaction, an account or a block. It makes the proof before it waits
// for the mark, because the ledger soon drops the tries of a state.
func (c *call) proveChain(ctx context.Context) (r receipt.Receipt, _ error) {
	if err := c.admitChain(ctx); err != nil {
		return r, err
	}
	var block *types.Header
	var proof chainproof.Proof
	err := c.lookTwice(ctx, c.syncChain, func() (err error) {
		if c.Transaction != nil {
			block, proof, err = c.proveTransaction(ctx, *c.Transaction)
		} else if block, err = c.header(); err == nil && c.Account != nil {
			proof, err = c.proveAccount(ctx, block)
		}
		return err
	})
	if err != nil {
		return r, err
	}
	headers, err := c.awaitMark(ctx, block)
	if err != nil {
		return r, err
	}
	leaf, err := c.findMark(ctx, headers[len(headers)-1])
	if err != nil {
		return r, err
	}
	if r, err = c.awaitReceipt(ctx, leaf); err != nil {
		return r, err
	}
	if r.Evidence, err = proof.Evidence(headers); err != nil {
		return r, fmt.Errorf("this node cannot prove that: %w", err)
	}
	return r, nil
}

// admitChain checks that the network has a final chain, and that the client may read the subject (invariant 2).
func (c *call) admitChain(ctx context.Context) error {
	switch {
	case c.ledger == nil:
		return invalid("the network has no chain, so it has receipts only for statements")
	case c.ledger.Development() != nil:
		return invalid("a development chain can take its blocks back, so it has receipts only for statements; use a network without ledger.cheats, such as one of `ledgerd testnet`")
	case !c.server.Serves("eth"):
		return fmt.Errorf("%w: this node does not serve the chain, because rpc.namespaces lacks eth", access.ErrDenied)
	}
	client := access.ClientOf(ctx)
	err := cmp.Or(client.Check(ledger.App, access.Read), client.CheckMethod("eth_getBlockByNumber"))
	if c.Transaction != nil {
		err = cmp.Or(err, client.CheckMethod("eth_getTransactionByHash"), client.CheckMethod("eth_getTransactionReceipt"))
	} else if c.Account != nil {
		err = cmp.Or(err, client.CheckMethod("eth_getProof"))
	}
	return err
}

// syncChain waits until the ledger has every entry that any node has acknowledged.
func (c *call) syncChain(ctx context.Context) error {
	lsn, err := c.log.Sync(ctx)
	if err != nil {
		return err
	}
	if err := c.ledger.WaitApplied(ctx, lsn); err != nil {
		return err
	}
	return c.ledger.Drain(ctx) // applied blocks may not be published yet
}

// header returns the header of the query's block.
func (c *call) header() (*types.Header, error) {
	if c.Block == nil || *c.Block < 0 && *c.Block != gethrpc.EarliestBlockNumber {
		return c.ledger.CurrentHeader(), nil
	}
	number := c.ledger.PrunedBefore()
	if *c.Block >= 0 {
		number = uint64(*c.Block)
	}
	if h := c.ledger.HeaderByNumber(number); h != nil {
		return h, nil
	}
	return nil, fmt.Errorf("%w: the chain has no block %d", notary.ErrNotFound, number)
}

func (c *call) proveTransaction(ctx context.Context, hash common.Hash) (_ *types.Header, p chainproof.Proof, err error) {
	if c.wait(ctx, func(ctx context.Context) { err = c.awaitBlockOf(ctx, hash) }); err != nil {
		return nil, p, err
	}
	ctx, release, err := c.server.AcquireReading(ctx, false, slotTime)
	if err != nil {
		return nil, p, err
	}
	defer release()
	in, err := c.ledger.Transaction(ctx, hash)
	if in == nil {
		return nil, p, cmp.Or(err, fmt.Errorf("%w: the chain has no transaction %v", notary.ErrNotFound, hash))
	}
	block, err := c.ledger.BlockByHash(ctx, in.BlockHash)
	if err != nil {
		return nil, p, err
	}
	receipts, err := c.ledger.ReceiptsByHash(ctx, in.BlockHash)
	if err != nil {
		return nil, p, err
	} else if block == nil || in.Index >= uint64(len(receipts)) {
		return nil, p, jsonrpc.Errorf(jsonrpc.CodePruned, "this node no longer has the transactions of block %d", in.Header.Number)
	}
	size := evidenceCopies * int(in.Tx.Size()+uint64(receipts[in.Index].Size()))
	for i, tx := range block.Transactions() {
		size += elementBytes + int(tx.Size()) + int(receipts[i].Size())
	}
	if err := jsonrpc.Reserve(ctx, size); err != nil {
		return nil, p, err
	}
	p, err = chainproof.ProveTransaction(block.Transactions(), receipts, uint32(in.Index))
	return in.Header, p, err
}

// awaitBlockOf waits until a transaction is neither in the pool nor in the open block.
func (c *call) awaitBlockOf(ctx context.Context, hash common.Hash) error {
	for c.ledger.Pool().Get(hash) != nil {
		if wait.Sleep(ctx, poolInterval) != nil {
			return fmt.Errorf("%w: the transaction %v waits in the pool", notary.ErrPending, hash)
		}
	}
	if c.ledger.AwaitBlockOf(ctx, hash) != nil {
		return fmt.Errorf("%w: the transaction %v waits for the end of its block", notary.ErrPending, hash)
	}
	return nil
}

func (c *call) proveAccount(ctx context.Context, h *types.Header) (p chainproof.Proof, _ error) {
	if err := jsonrpc.Reserve(ctx, evidenceCopies*pathBytes*(1+len(c.Slots))); err != nil {
		return p, err
	}
	release, err := c.server.AcquireHeavy(ctx, false, slotTime)
	if err != nil {
		return p, err
	}
	defer release()
	err = query.WithTries(ctx, c.ledger, h, *c.Account, func(_ *state.StateDB, accounts, storage state.Trie) (err error) {
		p, err = chainproof.ProveAccount(accounts, storage, *c.Account, c.Slots)
		return err
	})
	return p, err
}

// awaitMark returns the headers from a block to the first marked block.
func (c *call) awaitMark(ctx context.Context, block *types.Header) (headers []*types.Header, err error) {
	first, marked := block.Number.Uint64(), uint64(0)
	if c.wait(ctx, func(ctx context.Context) { marked, err = c.notary.AwaitMark(ctx, first) }); err != nil {
		return nil, err
	}
	if marked-first >= chainproof.MaxHeaders {
		return nil, invalid("block %d is too old: the notary began at block %d, and its receipts reach %d blocks further back", first, marked, chainproof.MaxHeaders-1)
	}
	for number := first; number <= marked; number++ {
		h := c.ledger.HeaderByNumber(number)
		if h == nil { // the ledger is being repaired
			return nil, fmt.Errorf("%w: this node waits for block %d", notary.ErrPending, number)
		}
		headers = append(headers, h)
	}
	return headers, nil
}

// findMark returns the leaf of a marked block.
func (c *call) findMark(ctx context.Context, h *types.Header) (int64, error) {
	ctx, release, err := c.server.AcquireReading(ctx, false, slotTime)
	if err != nil {
		return 0, err
	}
	defer release()
	var at ledger.Position
	if h.Number.Uint64() > c.ledger.OldestBlock() { // the block of a dump may have a position in another log
		at, _ = ledger.PositionOf(h)
	}
	return c.notary.FindMark(ctx, consensus.Digest(h.Hash()), at.LSN)
}
