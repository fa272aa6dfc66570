package rpc

import (
	"context"
	"math/big"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/event"
	"github.com/ethereum/go-ethereum/params"

	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/txpool"
	"ledgerd/vm"
)

// Backend is the part of the ledger that this package uses; *ledger.Ledger implements it. Its
// methods may be called concurrently. The results are shared and must not be changed.
type Backend interface {
	ChainConfig() *params.ChainConfig
	Executor() *vm.Executor

	// CurrentHeader returns the head: the newest block that can be queried completely.
	CurrentHeader() *types.Header
	// OldestBlock returns the block from which on the ledger has all headers.
	OldestBlock() uint64
	// Sealed returns a header as clients expect it; see ledger.Ledger.
	Sealed(h *types.Header) *types.Header
	// The lookups return nil for unknown blocks and for blocks beyond the head.
	HeaderByNumber(number uint64) *types.Header
	HeaderByHash(hash common.Hash) *types.Header
	BlockByNumber(number uint64) *types.Block
	BlockByHash(hash common.Hash) *types.Block
	// ReceiptsByHash returns the receipts of a block with all derived fields.
	ReceiptsByHash(hash common.Hash) types.Receipts
	// RevertData returns the data with which the transaction of a receipt reverted, or nil.
	RevertData(r *types.Receipt) []byte
	// Transaction returns an included transaction and its place.
	Transaction(hash common.Hash) (tx *types.Transaction, blockHash common.Hash, number, index uint64, ok bool)
	// SearchLogs returns the matching logs of the blocks from q.From up to, not including, next. It
	// stops before a block whose logs would exceed q.Limit or q.MaxBytes, unless there are no logs
	// yet, and when ctx ends, with ctx's error.
	SearchLogs(ctx context.Context, q ledger.LogQuery) (logs []*types.Log, next uint64, err error)

	Explorer

	// WithState runs f on the state after block h. f may run twice, so it must reset its results
	// first. f may write to the StateDB, which is discarded afterwards.
	WithState(ctx context.Context, h *types.Header, f func(*state.StateDB) error) error

	// OldestState and OldestProof return the number of the oldest block whose state can be read or
	// proved. StateRetention returns how many recent blocks of each are kept; 0: all.
	OldestState() uint64
	OldestProof() uint64
	StateRetention() (states, proofs uint64)

	// SubscribeHeads announces new heads; see ledger.HeadEvent.
	SubscribeHeads(ch chan<- ledger.HeadEvent) event.Subscription

	// BaseFee returns the base fee of the next block, in wei, and BaseFeeAfter that of the block
	// after parent.
	BaseFee() *big.Int
	BaseFeeAfter(parent *types.Header) *big.Int
	// NextHeader returns the header of the next block on head if it were ordered at the given time;
	// see ledger.Ledger.
	NextHeader(head *types.Header, now time.Time) *types.Header
	// NextParameters returns the parameters of the next block, including its base fee.
	NextParameters() ledger.Parameters
	// Limits returns the limits for the transactions of the next block.
	Limits() vm.Limits
	// Applied returns the LSN of the newest executed entry. Drain returns once everything executed
	// before the call is published.
	Applied() consensus.LSN
	Drain(ctx context.Context) error
	TransactionStatus(hash common.Hash) ledger.TransactionStatus
	// Outcome returns what an applied entry did to the ledger.
	Outcome(e consensus.Entry) ledger.Outcome
	// StateHashAt returns the hash of the newest block from lsn or an earlier entry.
	StateHashAt(lsn consensus.LSN) (consensus.Digest, error)
	// Verify checks stored blocks. A bad block is a *ledger.BadBlockError. When ctx ends, Verify
	// returns ctx's error and its result so far.
	Verify(ctx context.Context, q ledger.VerifyQuery) (ledger.Verified, error)
}

// Pool is the transaction pool; *txpool.Pool implements it and has the contracts. Its methods may be called
// concurrently.
type Pool interface {
	// Submit accepts a transaction. Errors are go-ethereum's sentinels, possibly wrapped, with their
	// texts.
	Submit(ctx context.Context, tx *types.Transaction, arrived time.Time) error
	// Write and Flush put the accepted transactions into the journal; Flush also syncs it.
	Write() error
	Flush(ctx context.Context) error
	// Await returns once the pool does not hold a transaction.
	Await(ctx context.Context, hash common.Hash) error

	// Networked reports whether there may be other nodes.
	Networked() bool
	// Sync waits a bounded time for their blocks, and for the waiting transactions that q selects.
	Sync(ctx context.Context, q txpool.Query)
	// Current follows Sync, and returns an error if this node stays behind them.
	Current(ctx context.Context) error
	// Reach waits for a block.
	Reach(ctx context.Context, block uint64) error
	// DropEverywhere drops a waiting transaction on all nodes, and reports whether there was one.
	DropEverywhere(ctx context.Context, hash common.Hash) (bool, error)

	// Get returns the pooled transaction with this hash, or nil.
	Get(hash common.Hash) *types.Transaction
	// Nonce returns the next nonce of an account, counting the pool's transactions that follow the
	// state's nonce without a gap.
	Nonce(account common.Address) uint64
	// Content returns the executable and the waiting transactions by sender, each sorted by nonce.
	Content() (pending, queued map[common.Address][]*types.Transaction)
	// ContentFrom is Content for one sender.
	ContentFrom(account common.Address) (pending, queued []*types.Transaction)
	// Inspect is Content with a line of text for each transaction, by nonce.
	Inspect() (pending, queued map[common.Address]map[uint64]string)
	// Stats returns the numbers of executable and of waiting transactions.
	Stats() (pending, queued int)
	// Drop removes a transaction that is not in flight, and reports whether it did.
	Drop(hash common.Hash) bool
	// SubscribeTransactions announces transactions that became executable.
	SubscribeTransactions(ch chan<- []*types.Transaction) event.Subscription
}

// SharedLog is the part of the shared log that this package uses; *virtual.Log implements
// it. Its methods may be called concurrently.
type SharedLog interface {
	Tail(ctx context.Context, c consensus.Consistency) (consensus.LSN, error)
	Read(ctx context.Context, lo, hi consensus.LSN) ([]consensus.Entry, error)
	Segments() []consensus.Segment
	Status() consensus.Status
	Guarantees(consensus.Spec) consensus.Guarantees
}

// KeyStore holds the keys of the accounts for which the node itself signs: in development, ten
// well-known accounts. Its methods may be called concurrently.
type KeyStore interface {
	// Accounts returns the addresses in a fixed order.
	Accounts() []common.Address
	// Sign returns the 65 byte signature (r, s, v in {0, 1}) of a 32 byte hash, or
	// ErrUnknownAccount.
	Sign(account common.Address, hash []byte) ([]byte, error)
}
