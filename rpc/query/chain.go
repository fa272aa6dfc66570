package query

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/ledger/index"
	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/vm"
)

// Ledger has the blocks and states of a chain; *ledger.Ledger implements it. Its methods may be
// called concurrently. The results are shared and must not be changed.
type Ledger interface {
	ChainConfig() *params.ChainConfig
	Executor() *vm.Executor

	// CurrentHeader returns the head: the newest block that can be queried completely.
	CurrentHeader() *types.Header
	// NextHeader returns the header of the next block on head if it were ordered at the given time;
	// see ledger.Ledger.
	NextHeader(head *types.Header, now time.Time) *types.Header
	// OldestBlock returns the block from which on the ledger has all headers.
	OldestBlock() uint64
	// PrunedBefore returns the oldest block whose transactions the node has not dropped, or 0.
	PrunedBefore() uint64
	// The lookups return nil for unknown blocks and for blocks beyond the head. A method passes their errors on,
	// and the server gives them their codes.
	HeaderByNumber(number uint64) *types.Header
	HeaderByHash(hash common.Hash) *types.Header
	BlockByNumber(ctx context.Context, number uint64) (*types.Block, error)
	BlockByHash(ctx context.Context, hash common.Hash) (*types.Block, error)
	// ReceiptsByHash returns the receipts of a block with all derived fields.
	ReceiptsByHash(ctx context.Context, hash common.Hash) (types.Receipts, error)
	// Transaction returns an included transaction and its place, or nil.
	Transaction(ctx context.Context, hash common.Hash) (*index.Included, error)
	// IncludedIn returns the block of a transaction, or nil. It does not depend on old files.
	IncludedIn(hash common.Hash) *types.Header
	// TransactionAt and ReceiptAt return one element of a block, or nil, without decoding the others.
	TransactionAt(ctx context.Context, block common.Hash, index uint64) (*types.Transaction, error)
	ReceiptAt(ctx context.Context, block common.Hash, index uint64) (*types.Receipt, error)
	// OpenTransaction returns a transaction that is executed and waits for the end of its block, or nil.
	OpenTransaction(hash common.Hash) *types.Transaction
	// SearchLogs returns the matching logs of the blocks from q.From up to, not including, next. It
	// stops before a block whose logs would exceed q.Limit or q.MaxBytes, unless there are no logs
	// yet, and when ctx ends, with ctx's error.
	SearchLogs(ctx context.Context, q index.LogQuery) (logs []*types.Log, next uint64, err error)
	// AccountBlocks calls f with the blocks in [from, to] that may hold a transaction involving an
	// account of each list; see index.Reader.AccountBlocks.
	AccountBlocks(ctx context.Context, lists [][]common.Address, from, to uint64, f func(number uint64) (bool, error)) error

	// OldestState returns the number of the oldest block whose state can be read.
	OldestState() uint64
	// WithState runs f on the state after block h. f may run twice, so it must reset its results
	// first. f may write to the StateDB, which is discarded afterwards.
	WithState(ctx context.Context, h *types.Header, f func(*state.StateDB) error) error
}

// Mode is the part of rpc.Mode that this package uses.
type Mode interface {
	// FirstComplete returns the block from which on requests can see all transactions.
	FirstComplete() uint64
	// WithPendingState is Ledger.WithState for "pending", which follows head.
	WithPendingState(ctx context.Context, head *types.Header, f func(*state.StateDB) error) error
}

// A Chain is the ledger as the requests of one server read it. Package rpc makes it. Its fields do
// not change, and its methods may be called concurrently.
type Chain struct {
	Ledger
	Mode   Mode
	Limits Limits
	Forms  *ethjson.Forms
	Signer types.Signer
	Server *jsonrpc.Server
	Logger *slog.Logger
}

// The text is go-ethereum's.
var errHeaderOfHashNotFound = errors.New("header for hash not found")

// Number resolves a tag to the number of an existing block; package rpc defines the tags.
func (c *Chain) Number(bn gethrpc.BlockNumber) uint64 {
	switch {
	case bn >= 0:
		return uint64(bn)
	case bn == gethrpc.EarliestBlockNumber:
		return c.PrunedBefore()
	default:
		return c.CurrentHeader().Number.Uint64()
	}
}

// Earliest returns the first block of a search from "earliest".
func (c *Chain) Earliest() uint64 { return max(c.Mode.FirstComplete(), c.PrunedBefore()) }

// BlockAt returns the block with a number or tag, nil if there is none.
func (c *Chain) BlockAt(ctx context.Context, bn gethrpc.BlockNumber) (*types.Block, error) {
	return c.BlockByNumber(ctx, c.Number(bn))
}

// HeaderOf resolves a block reference of EIP-1898 to a header, or to an error for methods that need
// an existing block. requireCanonical has no effect, because every known block is canonical.
func (c *Chain) HeaderOf(ref *gethrpc.BlockNumberOrHash) (*types.Header, error) {
	if ref == nil {
		return c.CurrentHeader(), nil
	}
	if hash, ok := ref.Hash(); ok {
		if h := c.HeaderByHash(hash); h != nil {
			return h, nil
		}
		return nil, errHeaderOfHashNotFound
	}
	bn, _ := ref.Number()
	if bn < 0 && bn != gethrpc.EarliestBlockNumber {
		return c.CurrentHeader(), nil
	}
	if h := c.HeaderByNumber(c.Number(bn)); h != nil {
		return h, nil
	}
	return nil, ethjson.ErrHeaderNotFound
}

// BlockOf is HeaderOf for a block with its transactions.
func (c *Chain) BlockOf(ctx context.Context, ref gethrpc.BlockNumberOrHash) (*types.Block, error) {
	h, err := c.HeaderOf(&ref)
	if err != nil {
		return nil, err
	}
	return c.Body(ctx, h)
}

// Body returns the block of a header, or an error. A development chain may have removed the block, so h may be nil.
func (c *Chain) Body(ctx context.Context, h *types.Header) (*types.Block, error) {
	if h == nil {
		return nil, ethjson.ErrUnknownBlock
	}
	b, err := c.BlockByHash(ctx, h.Hash())
	if b == nil {
		return nil, cmp.Or(err, ethjson.ErrUnknownBlock)
	}
	return b, c.CheckBody(b.NumberU64())
}

// Receipts returns a receipt for each transaction of a block, or an error.
func (c *Chain) Receipts(ctx context.Context, b *types.Block) (types.Receipts, error) {
	receipts, err := c.ReceiptsByHash(ctx, b.Hash())
	if err == nil && len(receipts) != len(b.Transactions()) {
		return nil, ethjson.ErrUnknownBlock
	}
	return receipts, err
}

// BlockWith returns the block of a transaction and its index there. The block is nil if there is none.
func (c *Chain) BlockWith(ctx context.Context, tx common.Hash) (*types.Block, int, error) {
	in, err := c.Transaction(ctx, tx)
	if in == nil {
		return nil, 0, err
	}
	b, err := c.BlockByHash(ctx, in.BlockHash)
	return b, int(in.Index), err
}

// TransactionIn returns the transaction with an index in a block, nil if there is none. h may be nil.
func (c *Chain) TransactionIn(ctx context.Context, h *types.Header, i uint64) (*index.Included, error) {
	if h == nil {
		return nil, nil
	}
	hash := h.Hash()
	tx, err := c.TransactionAt(ctx, hash, i)
	if tx == nil {
		return nil, err
	}
	return &index.Included{Tx: tx, Header: h, BlockHash: hash, Index: i}, nil
}

// ReceiptOf returns the receipt of an included transaction, nil if there is none.
func (c *Chain) ReceiptOf(ctx context.Context, hash common.Hash) (*ethjson.Receipt, error) {
	in, err := c.Transaction(ctx, hash)
	if in == nil {
		return nil, err
	}
	r, err := c.ReceiptAt(ctx, in.BlockHash, in.Index)
	if r == nil {
		return nil, err
	}
	return c.Forms.Receipt(r, in.Tx), nil
}

// CheckBody returns an error for the block of a state dump, if it had transactions. The node has only
// its header.
func (c *Chain) CheckBody(number uint64) error {
	if number > 0 && number < c.Mode.FirstComplete() {
		return &jsonrpc.Error{Code: jsonrpc.CodePruned, Message: fmt.Sprintf("pruned history unavailable: this chain began with a state dump, and lacks the transactions of block %d", number)}
	}
	return nil
}

// CheckComplete refuses a search from a block before Mode.FirstComplete, because its answer would lack
// results without saying so.
func (c *Chain) CheckComplete(from uint64) error {
	if first := c.Mode.FirstComplete(); from < first {
		return &jsonrpc.Error{Code: jsonrpc.CodePruned, Message: fmt.Sprintf("pruned history unavailable: this chain began with a state dump, so search from block %d on", first)}
	}
	return nil
}

// Read runs f on the state after the referenced block.
func (c *Chain) Read(ctx context.Context, ref *gethrpc.BlockNumberOrHash, f func(*state.StateDB)) error {
	h, err := c.HeaderOf(ref)
	if err != nil {
		return err
	}
	return c.WithStateOf(ctx, ref, h, func(st *state.StateDB) error {
		if ethjson.IsPending(ref) {
			c.Executor().Install(st, h.Number.Uint64())
		}
		f(st)
		return st.Error()
	})
}

// WithStateOf is Ledger.WithState for the block h, which ref names. Only "pending" may differ.
func (c *Chain) WithStateOf(ctx context.Context, ref *gethrpc.BlockNumberOrHash, h *types.Header, f func(*state.StateDB) error) error {
	if ethjson.IsPending(ref) {
		return c.Mode.WithPendingState(ctx, h, f)
	}
	return c.WithState(ctx, h, f)
}

// Next returns the header of the block that would follow head, the newest block, if it were ordered
// now.
func (c *Chain) Next(head *types.Header) *types.Header { return c.NextHeader(head, time.Now()) }

// AsNamed is the context of calls, as in go-ethereum: the block that the client named, and the next
// block for "pending".
func (c *Chain) AsNamed(ref *gethrpc.BlockNumberOrHash, h *types.Header) *types.Header {
	if ethjson.IsPending(ref) {
		return c.Next(h)
	}
	return h
}

// CallOptions returns the options of a message with overrides, which may be nil.
func (c *Chain) CallOptions(overrides *vm.StateOverride, blockOverrides *vm.BlockOverrides) vm.CallOptions {
	o := vm.CallOptions{GasCap: c.Limits.CallGas, Timeout: c.Limits.CallTimeout, Block: blockOverrides}
	if overrides != nil {
		o.State = *overrides
	}
	return o
}
