package rpc

import (
	"context"
	"math/big"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/event"

	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/txpool"
	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/query"
	"ledgerd/vm"
)

// Backend is the part of the ledger that this package uses; *ledger.Ledger implements it. Its
// methods may be called concurrently. The results are shared and must not be changed.
type Backend interface {
	query.Ledger
	query.Prover
	ethjson.Source

	// Code returns the contract code with this hash, nil if there is none.
	Code(hash common.Hash) []byte
	// StateRetention returns of how many recent blocks the states and the proofs are kept; 0: all.
	StateRetention() (states, proofs uint64)
	// BlockRetention is the same for transactions and receipts.
	BlockRetention() uint64

	// SubscribeHeads announces new heads; see ledger.HeadEvent.
	SubscribeHeads(ch chan<- ledger.HeadEvent) event.Subscription

	// BaseFee returns the base fee of the next block, in wei. BaseFeeAfter returns the base fee of
	// the block after parent.
	BaseFee() *big.Int
	BaseFeeAfter(parent *types.Header) *big.Int
	// NextParameters returns the parameters of the next block, including its base fee.
	NextParameters() ledger.Parameters
	// GenesisAccounts returns the accounts to which the genesis file gives permissions.
	GenesisAccounts() []common.Address
	// Limits returns the limits for the transactions of the next block.
	Limits() vm.Limits
	// Applied returns the LSN of the newest executed entry. Drain returns once everything executed
	// before the call is published.
	Applied() consensus.LSN
	Drain(ctx context.Context) error
	TransactionStatus(hash common.Hash) ledger.TransactionStatus
	// Outcome returns what an applied entry did to the ledger.
	Outcome(ctx context.Context, e consensus.Entry) (ledger.Outcome, error)
	// HeaderAt returns the newest block that has ended at lsn or before.
	HeaderAt(lsn consensus.LSN) (*types.Header, error)

	// Pending returns the head with the open block. AwaitBlockOf waits while that block has a transaction.
	Pending() ledger.Moment
	AwaitBlockOf(ctx context.Context, hash common.Hash) error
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
	// Lost follows Submit, and reports whether the nonce has gone to a transaction of another node.
	Lost(ctx context.Context, tx *types.Transaction, arrived time.Time) bool
	// Delayed reports whether the pool holds a transaction that cannot be expected in the next block.
	Delayed(hash common.Hash) bool
	// BlockPeriod returns the time between two blocks, or 0.
	BlockPeriod() time.Duration

	// Networked reports whether there may be other nodes.
	Networked() bool
	// Sync waits a bounded time for their blocks, and for the waiting transactions that q selects.
	Sync(ctx context.Context, q txpool.Query)
	// Current is Sync, but returns an error if this node is starting or stays behind them.
	Current(ctx context.Context, q txpool.Query) error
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
