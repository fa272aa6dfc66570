package node

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/sql"
	"ledgerd/apps/sql/chain"
	"ledgerd/apps/sql/postgres"
	"ledgerd/consensus"
	"ledgerd/consensus/view"
	"ledgerd/ledger"
	"ledgerd/rpc/registry"
)

// This file serves SQL to clients of PostgreSQL. Applications do not import the ledger, so the node
// gives the tables of the chain their readers.

func (n *Node) serveSQL(ctx context.Context, port view.Port) error {
	c := n.opts.Config.SQL
	sources := chain.Sources{Ledger: chainLedger{n.ledger, n.contracts}, Log: n.log, Events: eventsOf(n.contracts), Applications: n.tabled}
	opts := postgres.Options{
		Database: n.tables, Chain: chain.New(sources),
		Sync: n.syncSQL, Version: n.opts.Version,
		Timeout: c.Timeout, MaxMemory: int64(c.MaxMemory), MaxRows: int64(c.MaxRows),
		Logger: n.opts.Logger.With("part", "sql"),
	}
	var err error
	if c.Roles != "" {
		if opts.Roles, err = os.ReadFile(n.inHome(c.Roles)); err != nil {
			return fmt.Errorf("sql.roles: %w", err)
		}
	}
	heads := newHeads(n.ledger)
	defer heads.stop()
	opts.Changed = heads.changed
	server, err := postgres.New(opts)
	if err != nil {
		return fmt.Errorf("sql.roles: %w", err)
	}
	server.Serve(ctx, port)
	return nil
}

// tables returns the database of the application sql, nil if it does not run.
func (n *Node) tables() postgres.Database {
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	r, runs := n.apps.running["sql"]
	if !runs {
		return nil
	}
	return ownTables{r.app.(*sql.App), r.player}
}

// tabled returns the applications that show tables, by ascending name.
func (n *Node) tabled() (all []chain.Application) {
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(n.apps.running)) {
		if p := n.apps.running[name].player; p.Tables() != nil {
			all = append(all, p)
		}
	}
	return all
}

// ownTables adapts the application sql to postgres.Database.
type ownTables struct {
	app    *sql.App
	player *view.Player
}

// Connect implements postgres.Database.
func (t ownTables) Connect(ctx context.Context, setUp func(*sqlite3.Conn) error) (postgres.Connection, error) {
	return t.app.Connect(ctx, t.player, setUp)
}

// syncSQL waits until the ledger has published, and the network's own tables have, everything that
// any node has acknowledged.
func (n *Node) syncSQL(ctx context.Context) error {
	tail, err := n.log.Tail(ctx, consensus.Consistent)
	if err != nil {
		return err
	}
	if own, ok := n.tables().(ownTables); ok {
		if err := own.player.WaitApplied(ctx, tail-1); err != nil {
			return err
		}
	}
	return chainLedger{Ledger: n.ledger}.Wait(ctx, tail-1)
}

// heads tells any number of listeners that the chain has grown.
type heads struct {
	stop func()
	mu   sync.Mutex
	next chan struct{} // closed with the next block
}

func newHeads(l *ledger.Ledger) *heads {
	events := make(chan ledger.HeadEvent, 16)
	subscription := l.SubscribeHeads(events)
	h := &heads{next: make(chan struct{})}
	var done sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	done.Go(func() {
		for {
			select {
			case <-events:
				h.mu.Lock()
				close(h.next)
				h.next = make(chan struct{})
				h.mu.Unlock()
			case <-ctx.Done():
				return
			}
		}
	})
	h.stop = func() { subscription.Unsubscribe(); cancel(); done.Wait() }
	return h
}

func (h *heads) changed() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.next
}

// chainLedger adapts the ledger to chain.Ledger.
type chainLedger struct {
	*ledger.Ledger
	contracts *registry.Registry
}

// omitted returns the parts of logs that a query does not need.
func omitted(q chain.LogQuery) (parts ledger.LogParts) {
	if !q.Content {
		parts |= ledger.LogContent
	}
	if !q.TxHash {
		parts |= ledger.LogTxHash
	}
	if !q.Time {
		parts |= ledger.LogTime
	}
	return parts
}

// Logs implements chain.Ledger.
func (l chainLedger) Logs(ctx context.Context, q chain.LogQuery, limit int) ([]*types.Log, uint64, error) {
	return l.SearchLogs(ctx, ledger.LogQuery{From: q.From, To: q.To, Addresses: q.Addresses, Topics: q.Topics, Limit: limit, Omit: omitted(q)})
}

// NewestLogs implements chain.Ledger.
func (l chainLedger) NewestLogs(ctx context.Context, q chain.LogQuery, before chain.Place, limit int) ([]*types.Log, bool, error) {
	found, next, err := l.Ledger.NewestLogs(ctx, []ledger.LogQuery{{Addresses: q.Addresses, Topics: q.Topics, Omit: omitted(q)}}, ledger.LogPlace{Block: before.Block, Index: uint(before.Index)}, limit)
	return found, next != nil, err
}

// AccountTransactions implements chain.Ledger.
func (l chainLedger) AccountTransactions(ctx context.Context, account common.Address, from, to uint64, newestFirst bool, limit int) ([]chain.Place, bool, error) {
	found, more, err := l.Ledger.AccountTransactions(ctx, account, from, to, newestFirst, limit)
	places := make([]chain.Place, len(found))
	for i, p := range found {
		places[i] = chain.Place(p)
	}
	return places, more, err
}

// Wait implements chain.Ledger.
func (l chainLedger) Wait(ctx context.Context, lsn consensus.LSN) error {
	if err := l.WaitApplied(ctx, lsn); err != nil {
		return err
	}
	return l.Drain(ctx)
}

// Position implements chain.Ledger.
func (l chainLedger) Position(h *types.Header) (consensus.LSN, consensus.Epoch, bool) {
	p, ok := ledger.PositionOf(h)
	return p.LSN, p.Epoch, ok
}

// Contract implements chain.Ledger.
func (l chainLedger) Contract(codeHash common.Hash, code []byte) string {
	found, _ := l.contracts.Find(codeHash, func() []byte { return code })
	return found.Name
}

// eventsOf returns a function for the events of all contracts in a registry.
func eventsOf(r *registry.Registry) func() ([]chain.Event, uint64) {
	var mu sync.Mutex
	var events []chain.Event
	var version uint64
	return func() ([]chain.Event, uint64) {
		mu.Lock()
		defer mu.Unlock()
		now := r.Version()
		if now == version {
			return events, version
		}
		contracts, err := r.Contracts()
		if err != nil {
			return events, version // the next call tries again
		}
		events, version = nil, now
		for _, c := range contracts {
			parsed, err := abi.JSON(bytes.NewReader(c.ABI))
			if err != nil {
				continue // the ABI of a newer compiler
			}
			for _, name := range slices.Sorted(maps.Keys(parsed.Events)) {
				events = append(events, chain.Event{Contract: c.Name, Event: parsed.Events[name]})
			}
		}
		return events, version
	}
}
