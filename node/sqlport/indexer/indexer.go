package indexer

import (
	"cmp"
	"context"
	_ "embed" // for functions.sql
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/jackc/pgx/v5/pgconn"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
	"ledgerd/apps/postgres"
	"ledgerd/ledger"
)

//go:embed functions.sql
var functions string

// An Indexer implements postgres.Indexer. It needs all its exported fields, but the first three only with a chain.
type Indexer struct {
	Ledger  *ledger.Ledger
	Changed func() <-chan struct{}      // returns a channel that is closed at the next block
	Sync    func(context.Context) error // returns when Ledger has each block that any node has shown

	HasParent func() bool // reports whether the network has a parent now
	// Parent calls a JSON-RPC method at a node of the parent, and bounds the time of the call.
	Parent func(ctx context.Context, result any, method string, params ...any) error

	Gate   *access.Gate
	Memory *port.Memory
	Logger *slog.Logger

	planning   sync.Mutex // bounds the memory of parsed ABIs
	parentHead atomic.Pointer[sighting]
}

var _ postgres.Indexer = (*Indexer)(nil)

// Functions implements postgres.Indexer.
func (x *Indexer) Functions() string {
	if x.Ledger == nil && !x.HasParent() {
		return ""
	}
	return functions
}

// A question is the argument of atomic.ask_indexer. It has one field beside Network.
type question struct {
	Network string // as in definition

	Plan   *request
	Locate *string // the hash of a transaction
	Has    *blockID
	Head   bool // the answer is null without the right to read the chain, or if that fails
	Follow bool // asks for that right
}

const maxShortQuestion = 16 << 10 // bytes

// Answer implements postgres.Indexer.
func (x *Indexer) Answer(ctx context.Context, client *access.Client, text json.RawMessage) (any, error) {
	if len(text) > maxShortQuestion {
		x.planning.Lock()
		defer x.planning.Unlock()
	}
	var q question
	if err := json.Unmarshal(text, &q); err != nil {
		return nil, refuse("22023", "%v", err)
	}
	if q.Plan != nil {
		p, err := planFor(*q.Plan)
		if err == nil {
			_, err = x.open(p.Definition.Network)
		}
		return p, err
	}
	n, absent := x.open(q.Network)
	switch denied := permit(client, q.Network); {
	case q.Head && (denied != nil || absent != nil), q.Locate != nil && absent != nil:
		return nil, nil
	case denied != nil || absent != nil || q.Follow:
		return nil, cmp.Or(denied, absent)
	case q.Has != nil:
		found, err := has(ctx, n, *q.Has)
		if err != nil {
			return nil, refuse("57P03", "this node cannot read the chain: %v", err)
		}
		return found, nil
	case q.Locate != nil:
		return locate(ctx, n, *q.Locate)
	}
	ctx, cancel := context.WithTimeout(ctx, glanceTime)
	defer cancel()
	if head, err := n.head(ctx); err == nil {
		return head.Number, nil
	}
	return nil, nil // the index has the error
}

type blockID struct {
	Number uint64
	Hash   common.Hash
}

// A location has a transaction's block, and its keys as in definition.keys.
type location struct {
	Block uint64   `json:"block"`
	Keys  []string `json:"keys"`
}

// locate returns nil if no block has the transaction after a moment. The caller can be cancelled only between its questions.
func locate(ctx context.Context, n network, text string) (*location, error) {
	var hash common.Hash
	if hash.UnmarshalText([]byte(text)) != nil {
		return nil, refuse("22023", "the hash of a transaction is 0x and 64 hexadecimal digits")
	}
	found, err := n.locate(ctx, hash)
	if err != nil {
		return nil, refuse("57P03", "this node cannot find the transaction: %v", err)
	}
	return found, nil
}

func keysOf(recipient common.Address, logs []*types.Log) []string {
	keys := []string{anyKey, "to " + recipient.Hex()}
	for _, l := range logs {
		if keys = append(keys, l.Address.Hex()); len(l.Topics) > 0 {
			keys = append(keys, l.Topics[0].Hex())
		}
	}
	return keys
}

// recipientOf returns the account that a transaction has called or created.
func recipientOf(tx *types.Transaction, receipt *types.Receipt) common.Address {
	if to := tx.To(); to != nil {
		return *to
	}
	return receipt.ContractAddress
}

// An entry is a row of atomic.indexes, with the present name of its schema.
type entry struct {
	Schema, Name, Owner, Version string // Schema is the OID
	database                     string
}

const (
	hasEntries  = "SELECT FROM pg_proc WHERE oid = to_regproc('atomic.followed')"
	listEntries = `SELECT jsonb_build_object('Schema', schema::text, 'Name', name, 'Owner', owner, 'Version', version, 'Skips', skips, 'Failed', error IS NOT NULL, 'Stopped', stopped)
FROM atomic.followed() JOIN atomic.indexes USING (schema)`
)

// A term has the fills of one term of the writer.
type term struct {
	*Indexer
	host    postgres.Host
	sources *port.Memory
	turns   sync.Map // a *sync.Mutex for each owner (invariant 6)
	mu      struct {
		sync.Mutex
		running map[entry]*fill
	}
}

// Lead implements postgres.Indexer.
func (x *Indexer) Lead(host postgres.Host) postgres.Review {
	t := &term{Indexer: x, host: host, sources: port.NewMemory(sourcesBytes)}
	t.mu.running = make(map[entry]*fill)
	return t.review
}

// review ends and starts the fills of a database, so that they match its entries.
func (t *term) review(ctx context.Context, database string, conn *pgconn.PgConn) (followed, failing int, err error) {
	var found [][][]byte
	if conn != nil {
		result := conn.ExecParams(ctx, hasEntries, nil, nil, nil, nil).Read()
		if result.Err == nil && result.CommandTag.RowsAffected() > 0 {
			result = conn.ExecParams(ctx, listEntries, nil, nil, nil, nil).Read()
			found = result.Rows
		}
		if result.Err != nil {
			return 0, 0, result.Err
		}
	}
	wanted := make(map[entry]*fill)
	for _, row := range found {
		f := &fill{term: t, entry: entry{database: database}}
		if err := errors.Join(json.Unmarshal(row[0], &f.entry), json.Unmarshal(row[0], &f.trouble)); err != nil {
			return 0, 0, fmt.Errorf("a row of atomic.indexes: %w", err)
		}
		if f.Failed {
			failing++
		}
		if !f.Stopped {
			wanted[f.entry] = f
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for e, f := range t.mu.running {
		if e.database == database && wanted[e] == nil {
			close(f.dismissed)
			delete(t.mu.running, e)
		}
	}
	for e, f := range wanted {
		if t.mu.running[e] == nil {
			t.mu.running[e], f.dismissed = f, make(chan struct{})
			t.host.Go(func(ctx context.Context) { defer t.forget(f); f.run(ctx) })
		}
	}
	return len(found), failing, nil
}

// forget lets the next review start a fill again, if its entry still asks for one.
func (t *term) forget(f *fill) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.running[f.entry] == f {
		delete(t.mu.running, f.entry)
	}
}
