package chain

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/apps/sql/functions"
	"ledgerd/consensus"
)

// Ledger is what the tables of the schemas chain and events read. Its methods may be called
// concurrently, and see only published blocks.
type Ledger interface {
	// SignerOf returns the signer that recovers the senders in a block, also impersonated ones.
	SignerOf(block *types.Header) types.Signer
	CurrentHeader() *types.Header
	HeaderByNumber(number uint64) *types.Header
	HeaderByHash(hash common.Hash) *types.Header
	BlockByNumber(ctx context.Context, number uint64) (*types.Block, error)
	ReceiptsByHash(ctx context.Context, hash common.Hash) (types.Receipts, error)
	// Locate returns the place of an included transaction.
	Locate(ctx context.Context, hash common.Hash) (p Place, found bool, err error)
	// TransactionAt and ReceiptAt return one element of a block, or nil, without decoding the others.
	TransactionAt(ctx context.Context, block common.Hash, index uint64) (*types.Transaction, error)
	ReceiptAt(ctx context.Context, block common.Hash, index uint64) (*types.Receipt, error)
	// AccountTransactions returns the transactions in the blocks [from, to] that involve an
	// account, by whole blocks, until it has at least limit. more reports whether others follow.
	AccountTransactions(ctx context.Context, account common.Address, from, to uint64, newestFirst bool, limit int) (found []Place, more bool, err error)
	// Logs returns the matching logs of whole blocks, ascending, and the first block that was not
	// searched. It ends after about limit logs.
	Logs(ctx context.Context, q LogQuery, limit int) (found []*types.Log, next uint64, err error)
	// NewestLogs returns the newest matching logs below a place, newest first, at most limit. more
	// reports whether others may follow. It ignores q.From.
	NewestLogs(ctx context.Context, q LogQuery, before Place, limit int) (found []*types.Log, more bool, err error)
	// ScanHeaders calls f for the blocks in [from, to] that the node has, ascending. The time is in
	// seconds. The header is in RLP, and valid only during the call.
	ScanHeaders(from, to uint64, f func(number uint64, hash common.Hash, time uint64, header []byte)) error
	// MomentAt returns the chain after a block, with the next block's transactions up to lsn.
	MomentAt(ctx context.Context, h *types.Header, lsn consensus.LSN) (Moment, error)
	// AwaitBlockOf returns once a transaction is not in the open block.
	AwaitBlockOf(ctx context.Context, hash common.Hash) error
	// Wait waits until everything that the log has up to lsn is published.
	Wait(ctx context.Context, lsn consensus.LSN) error
	// Position returns the place of a block in the shared log. ok is false for a block that is not
	// from a log.
	Position(h *types.Header) (lsn consensus.LSN, epoch consensus.Epoch, ok bool)
	// Contract returns the name of the contract with this code, "" if it is unknown.
	Contract(codeHash common.Hash, code []byte) string
}

// A Moment is the chain at an entry of the log. With a block period, a block may be open there.
type Moment interface {
	// Open returns the transactions that the open block has executed.
	Open() []*types.Transaction
	// WithState calls f with the state after them.
	WithState(ctx context.Context, f func(*state.StateDB) error) error
}

// LogQuery selects the logs of the blocks [From, To]. Empty lists match everything.
type LogQuery struct {
	From, To  uint64
	Addresses []common.Address
	Topics    [][]common.Hash
	// The fields that the logs must have beside their position. Content is address, topics and data.
	Content, TxHash, Time bool
}

// A Place is the position of a transaction or a log in the chain.
type Place struct {
	Block uint64
	Index int // in the block
}

// Log is what the tables of the schema log read.
type Log interface {
	Read(ctx context.Context, lo, hi consensus.LSN) ([]consensus.Entry, error)
	Segments() []consensus.Segment
	Status() consensus.Status
	Tail(ctx context.Context, c consensus.Consistency) (consensus.LSN, error)
	Guarantees(consensus.Spec) consensus.Guarantees
}

// An Event is an event of a contract whose ABI this node knows.
type Event struct {
	Contract string // name
	abi.Event
}

// Sources are the readers of the tables.
type Sources struct {
	Ledger Ledger // nil if the network has no chain; then Events is not used
	Log    Log
	// Events returns the known events. version changes when they do.
	Events func() (events []Event, version uint64)
	// Applications returns the running applications that have tables.
	Applications func() []Application
}

// A Chain has the tables. Its methods may be called concurrently.
type Chain struct {
	Sources
	fixed []*table // of the schemas chain and log

	mu      sync.Mutex
	events  []*table
	version uint64 // of events
	all     []*table
	public  []Table  // describes all
	shown   []string // the applications in all
	changes uint64   // of all
}

// New returns the tables of these sources.
func New(s Sources) *Chain {
	c := &Chain{Sources: s, fixed: []*table{entriesTable, segmentsTable, membersTable}}
	if s.Ledger != nil {
		c.fixed = slices.Concat(chainTables, c.fixed)
	} else {
		c.Events = func() ([]Event, uint64) { return nil, 0 }
	}
	return c
}

// tables returns the tables of all schemas.
func (c *Chain) tables() []*table {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refresh()
	return c.all
}

// refresh describes the tables again if the events or the applications have changed. The caller
// holds mu.
func (c *Chain) refresh() {
	events, version := c.Events()
	applications := c.Applications()
	names := make([]string, len(applications))
	for i, a := range applications {
		names[i] = a.Name()
	}
	if c.all != nil && version == c.version && slices.Equal(names, c.shown) {
		return
	}
	if c.all == nil || version != c.version {
		c.events, c.version = eventTables(events), version
	}
	c.all, c.shown = slices.Concat(c.fixed, c.events), names
	for _, a := range applications {
		c.all = append(c.all, applicationTables(a)...)
	}
	c.public = describe(c.all)
	c.changes++
}

// A Table describes a table to clients.
type Table struct {
	Schema, Name string
	Columns      []Column
	// OfApplication is true if the schema names an application; see Snapshot.ReadApplications.
	OfApplication bool
}

// A Column has a name and the type that SQLite knows.
type Column struct {
	Name, Kind string
	Key        bool // the table is sorted by it, and it is never NULL
}

// Hex reports whether the values are hexadecimal texts.
func (c Column) Hex() bool { return c.Kind == hexa }

// Type returns the type that clients see.
func (c Column) Type() *functions.Type {
	name, _, _ := strings.Cut(strings.ToLower(c.Kind), " ")
	return functions.TypeNamed(cmp.Or(map[string]string{"bigint": "int8", "boolean": "bool"}[name], name))
}

// Tables returns the tables, and a version that counts the changes.
func (c *Chain) Tables() ([]Table, uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refresh()
	return c.public, c.changes
}

func describe(tables []*table) (all []Table) {
	for _, t := range tables {
		one := Table{Schema: t.schema, Name: t.name, OfApplication: t.ofApplication}
		for i, c := range t.columns {
			if c.kind != hidden {
				one.Columns = append(one.Columns, Column{c.name, c.kind, slices.Contains(t.order, i)})
			}
		}
		all = append(all, one)
	}
	return all
}
