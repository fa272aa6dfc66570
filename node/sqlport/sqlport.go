// Package sqlport is a node's port for clients of PostgreSQL. Applications do not import the ledger,
// so this service joins the chain's tables with the applications' tables.
package sqlport

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
	"ledgerd/apps/postgres"
	"ledgerd/apps/sql/chain"
	"ledgerd/apps/sql/server"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/ledger"
	"ledgerd/ledger/index"
	"ledgerd/node"
	"ledgerd/node/config"
	"ledgerd/node/ethrpc"
	"ledgerd/node/sqlport/indexer"
	"ledgerd/rpc/registry"
)

// Options are the settings of the section [sql], beside the port's settings.
type Options struct{ server.Options }

var _ node.PortSettings = (*Options)(nil)

// Ineffective implements node.PortSettings.
func (o *Options) Ineffective(s consensus.Spec) map[string]string {
	switch enforced := s.Runs(access.App); {
	case enforced && o.TrustLocal:
		return map[string]string{"sql.trust_local": "in a network with the application access, every client logs in"}
	case !enforced && !o.TrustLocal:
		return map[string]string{"sql.listen": "nobody can log in; add the application access, or set sql.trust_local"}
	}
	return nil
}

// CheckConfig raises the port's default limit to PostgreSQL's, so that the operator sets only one.
func (*Options) CheckConfig(c *config.Config, _ func(key, format string, args ...any)) {
	if p, server := c.Port(name), c.Settings(postgres.Name); server != nil && p.MaxConnections == postgres.DefaultConnections {
		p.MaxConnections = max(p.MaxConnections, postgres.Connections(server))
	}
}

// Develop lets local clients of a development network connect without a password.
func (o *Options) Develop() { o.TrustLocal = true }

// name is the name of the service.
const name = "sql"

// Service declares the port to a program, which must list ethrpc.Service before it.
func Service() node.Service {
	return node.Service{
		Name: name, Doc: "SQL for clients of PostgreSQL (docs/sql.md): the chain and the applications as tables.",
		Settings: func() any { return &Options{Options: server.DefaultOptions()} },
		Port:     &apps.PortKind{Address: "127.0.0.1:5432", URL: "postgres://%s/ledger", MaxConnections: postgres.DefaultConnections, Authenticates: true, CheckLimit: server.CheckLimit, App: postgres.Name},
		Open:     open,
	}
}

type service struct {
	node    *node.Node
	ledger  chain.Ledger // nil without a chain
	indexer *indexer.Indexer
	server  *server.Server
	gate    *access.Gate // for the sessions that do not come through port
	port    port.Port    // nil: only the foreign tables are served
	turns   turns
}

func open(n *node.Node, port port.Port) (node.Runner, error) {
	s := &service{node: n, port: port, gate: n.Guard().Gate(access.GateOptions{})}
	opts := n.Options().Config.Settings(name).(*Options).Options
	sources := chain.Sources{Log: n.Log(), Applications: s.tableSources}
	s.indexer = &indexer.Indexer{HasParent: s.hasParent, Parent: s.callParent, Gate: s.gate, Memory: n.Memory(), Logger: n.Options().Logger.With("part", name)}
	if eth := ethrpc.Of(n); eth != nil {
		s.ledger = chainLedger{eth.Ledger, eth.Contracts}
		sources.Ledger, sources.Events, opts.Changed = s.ledger, EventsOf(eth.Contracts), eth.Changed
		s.indexer.Ledger, s.indexer.Changed, s.indexer.Sync = eth.Ledger, eth.Changed, s.syncLedger
	}
	opts.Chain, opts.Sync = chain.New(sources), s.sync
	opts.Others, opts.WriteHint, opts.Memory = s.others, s.writeHint, n.Memory()
	opts.Version, opts.Logger = n.Options().Version, n.Options().Logger.With("part", name)
	s.server = server.New(opts)
	rpc, _ := n.RPC()
	s.serveHandOver(rpc)
	if n.Options().Config.RPC.Explorer {
		s.serveConsole(rpc)
	}
	n.Options().Config.OnTry(s.trySettings)
	return s, s.trySettings(n.Options().Config)
}

// Run implements node.Runner.
func (s *service) Run(ctx context.Context) error {
	if s.port != nil {
		s.server.Serve(ctx, s.port)
	}
	return nil
}

// tableSources returns the applications that have tables, by ascending name.
func (s *service) tableSources() (all []chain.Application) {
	private := func(t apps.Table) bool { return !t.Public }
	for _, p := range s.node.Appliers() {
		switch tables := p.Tables(); {
		case !s.gate.Enforced() && slices.ContainsFunc(tables, private) && !s.node.Options().Config.Apps.Exposes(p.Name()):
			all = append(all, unexposed{p})
		case tables != nil:
			all = append(all, p)
		}
	}
	return all
}

// An unexposed application declares its tables, and refuses their rows. So the foreign tables in
// PostgreSQL do not depend on the settings of the writer's node.
type unexposed struct{ chain.Application }

// TablesAt implements chain.Application.
func (u unexposed) TablesAt(context.Context, consensus.LSN) (apps.TableReader, error) {
	return nil, fmt.Errorf("%w: this node does not expose the application %s (apps.expose)", apps.ErrRestricted, u.Name())
}

// TablesSince implements chain.Application.
func (u unexposed) TablesSince(ctx context.Context, lsn consensus.LSN) (apps.TableReader, error) {
	return u.TablesAt(ctx, lsn)
}

// sync waits until this node has received every entry that any node has acknowledged.
func (s *service) sync(ctx context.Context) error {
	log := s.node.Log()
	want, err := log.Tail(ctx, consensus.Consistent)
	for err == nil {
		var have consensus.LSN
		if have, err = log.Tail(ctx, consensus.Fast); err != nil || have >= want {
			break
		}
		err = wait.Sleep(ctx, time.Millisecond)
	}
	return err
}

// syncLedger waits until this node shows every block that any node has shown.
func (s *service) syncLedger(ctx context.Context) error {
	tail, err := s.node.Log().Tail(ctx, consensus.Consistent)
	if err != nil {
		return err
	}
	return s.ledger.Wait(ctx, tail-1)
}

// chainLedger adapts the ledger to chain.Ledger.
type chainLedger struct {
	*ledger.Ledger
	contracts *registry.Registry
}

func (l chainLedger) SignerOf(h *types.Header) types.Signer {
	return l.Executor().SignerOf(h.Number, h.Time)
}

// omitted returns the parts of logs that a query does not need.
func omitted(q chain.LogQuery) (parts index.LogParts) {
	if !q.Content {
		parts |= index.LogContent
	}
	if !q.TxHash {
		parts |= index.LogTxHash
	}
	if !q.Time {
		parts |= index.LogTime
	}
	return parts
}

// Logs implements chain.Ledger.
func (l chainLedger) Logs(ctx context.Context, q chain.LogQuery, limit int) ([]*types.Log, uint64, error) {
	return l.SearchLogs(ctx, index.LogQuery{From: q.From, To: q.To, Addresses: q.Addresses, Topics: q.Topics, Limit: limit, Omit: omitted(q)})
}

// NewestLogs implements chain.Ledger.
func (l chainLedger) NewestLogs(ctx context.Context, q chain.LogQuery, before chain.Place, limit int) ([]*types.Log, bool, error) {
	found, next, err := l.Ledger.NewestLogs(ctx, []index.LogQuery{{Addresses: q.Addresses, Topics: q.Topics, Omit: omitted(q)}}, index.LogPlace{Block: before.Block, Index: uint(before.Index)}, limit)
	if index.Absent(err) {
		if done := next.Block <= q.From && next.Index == 0; done || len(found) > 0 { // the query may need no older log
			return found, !done, nil
		}
	}
	return found, next != nil, err
}

// Locate implements chain.Ledger.
func (l chainLedger) Locate(ctx context.Context, hash common.Hash) (chain.Place, bool, error) {
	in, err := l.Transaction(ctx, hash)
	if in == nil {
		return chain.Place{}, false, err
	}
	return chain.Place{Block: in.Header.Number.Uint64(), Index: int(in.Index)}, true, nil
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

// MomentAt implements chain.Ledger.
func (l chainLedger) MomentAt(ctx context.Context, h *types.Header, lsn consensus.LSN) (chain.Moment, error) {
	m, err := l.Ledger.MomentAt(ctx, h, lsn)
	if err != nil {
		return nil, err
	}
	return m, nil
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

// EventsOf returns a function for the events of all contracts in a registry, as
// chain.Sources.Events.
func EventsOf(r *registry.Registry) func() ([]chain.Event, uint64) {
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
