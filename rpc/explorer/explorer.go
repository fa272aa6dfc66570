package explorer

import (
	"context"
	"net/http"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/index"
	"ledgerd/rpc/query"
	"ledgerd/rpc/registry"
)

// Index has the ledger's indexes; *ledger.Ledger implements it. Its methods may be called
// concurrently.
type Index interface {
	// AccountTransactions returns the transactions in the blocks [from, to] that involve an
	// account; see index.Reader.AccountTransactions.
	AccountTransactions(ctx context.Context, account common.Address, from, to uint64, newestFirst bool, limit int) (found []index.TransactionPlace, more bool, err error)
	// TransactionBySenderAndNonce returns the place of the included transaction with this sender
	// and nonce.
	TransactionBySenderAndNonce(ctx context.Context, sender common.Address, nonce uint64) (place index.TransactionPlace, ok bool, err error)
	// NewestLogs returns the newest logs before a place that match one of the queries; see
	// index.Reader.NewestLogs.
	NewestLogs(ctx context.Context, queries []index.LogQuery, before index.LogPlace, limit int) (found []*types.Log, next *index.LogPlace, err error)
	// LastWithTransactions returns the newest block up to number that has transactions, or 0.
	LastWithTransactions(ctx context.Context, number uint64) (uint64, error)
	// Hashes returns the blocks and the transactions whose hashes have a prefix, at most most of
	// each.
	Hashes(ctx context.Context, p index.Prefix, most int) (blocks, transactions []common.Hash, err error)

	// The catalog of the ledger. The errors are index.ErrNoCatalog and index.ErrCatalogBuilding.

	// Contracts and Tokens return the newest ones after a position, which next continues.
	Contracts(after []byte, limit int) (found []index.ContractPlace, next []byte, err error)
	Tokens(after []byte, limit int) (found []index.TokenPlace, next []byte, err error)
	Token(account common.Address) (t index.TokenPlace, ok bool, err error)
	// Transfers returns how many transfers a token had logged before each of the times.
	Transfers(ctx context.Context, token common.Address, times []uint64) (counts []uint64, err error)
	// Holders returns accounts that have received a token, at most most.
	Holders(token common.Address, most int) ([]common.Address, error)
	ContractsWith(p index.Prefix, most int) ([]common.Address, error)
	// Series returns a sample for each step with blocks; see index.Reader.Series.
	Series(ctx context.Context, from, to, step uint64) ([]index.Sample, error)
}

// Sources are what the explorer reads besides blocks and states.
type Sources struct {
	Index Index
	// Registry has the names, ABIs and sources of contracts.
	Registry *registry.Registry
	// Pool lets a search find a waiting transaction.
	Pool interface {
		Get(hash common.Hash) *types.Transaction
	}
	// Log lets a search find an entry. Nil: the ledger has no log.
	Log interface {
		Tail(ctx context.Context, c consensus.Consistency) (consensus.LSN, error)
	}
}

// explorer has the shared fields of all receivers and handlers. It has no exported methods, because
// they would become RPC methods of the receivers that embed it.
type explorer struct {
	Sources
	chain     *query.Chain
	tokens    *tokenTable
	uploading chan struct{} // held by the running upload to the registry
	verifying verifyJobs
}

// Register adds the methods and handlers of this package to the chain's server, which must not
// serve yet.
func Register(chain *query.Chain, sources Sources) {
	e := &explorer{
		Sources: sources, chain: chain, tokens: newTokenTable(),
		uploading: make(chan struct{}, 1), verifying: verifyJobs{turn: make(chan struct{}, 1)},
	}
	server := chain.Server
	server.Register("ledger", &registryAPI{e})
	server.Register("ledger", &catalogAPI{e})
	server.Register("ots", &otsAPI{e})
	server.Register("erigon", &erigonAPI{e})
	server.Handle("/registry", http.HandlerFunc(e.serveRegistry))
	server.Handle(sourcifyPath, http.HandlerFunc(e.serveSourcify))
	server.Require(access.Right{Scope: ledger.App, Level: access.Read}, "erigon", "ledger", "ots", sourcifyPath)
	server.Require(access.Right{Scope: ledger.App, Level: access.Admin}, "ledger_addSignature", "ledger_setContract", "ledger_setName", "/registry")
}
