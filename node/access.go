package node

import (
	"context"
	"crypto/ed25519"
	"errors"
	"slices"
	"sync"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/node/clients"
	"ledgerd/node/home"
)

// A doorkeeper gives the ports' guard the replicated clients.
type doorkeeper struct {
	node  *Node
	key   ed25519.PublicKey // nil: the node has no home
	guard *access.Guard

	mu struct {
		sync.Mutex
		// applier's table counts once it has applied the log up to tail. An older table may have
		// clients that were revoked while this node was down.
		applier *apply.Applier
		tail    consensus.LSN

		given   version         // to the guard
		changed <-chan struct{} // of clients.Read
	}
}

// A version identifies an access.State.
type version struct {
	segment, table consensus.Digest // the table's is zero while it is unknown
}

// openGuard makes the guard. If the network has clients, the guard knows them only after Run.
func (n *Node) openGuard(context.Context) error {
	d := &doorkeeper{node: n}
	if n.peers != nil {
		d.key = n.peers.PublicKey()
	} else if n.opts.Home != "" {
		key, err := home.ReadKey(n.opts.Home.NodeKey())
		if err != nil {
			return err
		}
		d.key = key.Public().(ed25519.PublicKey)
	}
	d.guard = access.NewGuard(access.Options{
		Network: n.opts.Genesis.ID, NodeKey: d.key, Sync: d.sync, Logger: n.opts.Logger.With("part", "audit"),
		Expose: slices.Concat(n.opts.Config.Apps.Expose, n.essentialNames()), Pages: n.essentialNames(),
	})
	n.door = d
	if d.refresh(); d.key == nil && d.guard.Enforced() {
		return errors.New("the application access needs a node with a home, whose operator can add clients")
	}
	return nil
}

// Guard returns the guard of all ports.
func (n *Node) Guard() *access.Guard { return n.door.guard }

// follow keeps the guard up to date until ctx ends.
func (d *doorkeeper) follow(ctx context.Context) error {
	tick := time.NewTicker(100 * time.Millisecond) // for a new segment, and a stopped application
	defer tick.Stop()
	var followed *apply.Applier
	for {
		changed, _ := d.refresh()
		if _, applier := d.node.App(access.App); applier != nil && applier != followed {
			followed = applier
			d.begin(ctx, applier)
		}
		select {
		case <-changed:
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// begin decides from when a new player's table counts. Without a quorum, this node's log must do.
func (d *doorkeeper) begin(ctx context.Context, applier *apply.Applier) {
	ctx, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	tail, err := d.node.log.Tail(ctx, consensus.Consistent)
	if err != nil {
		tail = d.node.log.Status().Tail
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.applier, d.mu.tail = applier, tail
}

// refresh gives the guard the state of this moment. known is false if the network has clients, and
// this node does not know them.
func (d *doorkeeper) refresh() (changed <-chan struct{}, known bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	segments := d.node.log.Segments()
	last := segments[len(segments)-1]
	_, enforced := last.Spec.Apps[access.App]
	app, applier := d.node.App(access.App)
	now := version{segment: last.Identity}
	if known = applier != nil && applier == d.mu.applier && applier.Err() == nil && applier.Checked() && applier.Applied()+1 >= d.mu.tail; known {
		now.table, _ = app.StateHash() // memstate has no error
	}
	if now != d.mu.given {
		s := access.State{Enforced: enforced, Params: consensus.Params(segments, access.App, last.Epoch), Node: d.name(last.Spec)}
		for _, m := range last.Spec.Members {
			s.Members = append(s.Members, m.Name)
		}
		for _, m := range last.Spec.Observers {
			s.Observers = append(s.Observers, m.Name)
		}
		if known {
			s.Table, d.mu.changed, _ = clients.Read(app) // after an error, the table is unknown
		}
		d.guard.Set(s)
		d.mu.given = now
	}
	return d.mu.changed, known || !enforced
}

// name returns this node's name in a spec, or "".
func (d *doorkeeper) name(s consensus.Spec) string {
	for _, m := range slices.Concat(s.Members, s.Observers) {
		if m.NodeKey.Equal(d.key) {
			return m.Name
		}
	}
	return ""
}

// ready returns why this node refuses all clients, or nil.
func (d *doorkeeper) ready() error {
	if _, known := d.refresh(); !known {
		return errors.New("the application access does not run or has not caught up, so this node admits no clients")
	}
	return nil
}

// await returns when this node knows the clients, when their application has failed, or when ctx ends.
func (d *doorkeeper) await(ctx context.Context) {
	for d.ready() != nil {
		if _, runs := d.node.apps.Await(ctx, access.App); !runs || wait.Sleep(ctx, 5*time.Millisecond) != nil {
			return
		}
	}
}

// sync implements access.Options.Sync.
func (d *doorkeeper) sync(ctx context.Context) {
	if _, applier := d.node.App(access.App); applier != nil {
		_, _ = applier.Sync(ctx) // without a quorum, the known table decides
	}
	d.await(ctx)
}
