package node

import (
	"context"
	"crypto/ed25519"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/node/clients"
)

// An accessFollower keeps the ports' guard in step with the clients in the application access.
type accessFollower struct {
	node    *Node
	key     ed25519.PublicKey // nil: the node has no home
	guard   *access.Guard
	digests *clients.Digests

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
	a := &accessFollower{node: n}
	if n.opts.Home != "" {
		a.key = n.key.Public().(ed25519.PublicKey)
	}
	a.openDigests()
	a.guard = access.NewGuard(access.Options{
		Network: n.opts.Genesis.ID, NodeKey: a.key, Sync: a.sync, Digests: a.digests, Logger: n.opts.Logger.With("part", "audit"),
		Expose: slices.Concat(n.opts.Config.Apps.Expose, n.essentialNames()), Pages: n.essentialNames(),
	})
	n.access = a
	if a.refresh(); a.key == nil && a.guard.Enforced() {
		return errors.New("the application access needs a node with a home, whose operator can add clients")
	}
	return nil
}

func (a *accessFollower) openDigests() {
	n := a.node
	opts := clients.DigestOptions{NodeKey: a.key, Logger: n.opts.Logger, Dial: func(ctx context.Context, to consensus.Member) (net.Conn, error) {
		if n.peers == nil { // a restored copy
			return nil, net.ErrClosed
		}
		return n.peers.Node.Tunnel(ctx, to, clients.DigestTunnel)
	}}
	if n.opts.Home != "" {
		opts.Dir = n.opts.Home.LocalDir(access.App)
	}
	if a.digests = clients.OpenDigests(opts); n.peers != nil {
		n.peers.Handle(clients.DigestTunnel, a.digests.Serve)
	}
}

// Guard returns the guard of all ports.
func (n *Node) Guard() *access.Guard { return n.access.guard }

const maxRefreshPause = 250 * time.Millisecond

// follow keeps the guard up to date until ctx ends.
func (a *accessFollower) follow(ctx context.Context) error {
	tick := time.NewTicker(100 * time.Millisecond) // for a new segment, and a stopped application
	defer tick.Stop()
	var followed *apply.Applier
	for {
		begun := time.Now()
		changed, _ := a.refresh()
		// No author pays for this work, so a stream of changes gets a tenth of the time.
		if wait.Sleep(ctx, min(9*time.Since(begun), maxRefreshPause)) != nil {
			return nil
		}
		if _, applier := a.node.App(access.App); applier != nil && applier != followed {
			followed = applier
			a.begin(ctx, applier)
		}
		select {
		case <-changed:
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// begin decides from when a new applier's table counts. Without a quorum, this node's log must do.
func (a *accessFollower) begin(ctx context.Context, applier *apply.Applier) {
	ctx, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	tail, err := a.node.log.Tail(ctx, consensus.Consistent)
	if err != nil {
		tail = a.node.log.Status().Tail
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.applier, a.mu.tail = applier, tail
}

// refresh gives the guard the state of this moment. known is false if the network has clients, and
// this node does not know them.
func (a *accessFollower) refresh() (changed <-chan struct{}, known bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	segments := a.node.log.Segments()
	last := segments[len(segments)-1]
	_, enforced := last.Spec.Apps[access.App]
	app, applier := a.node.App(access.App)
	now := version{segment: last.Identity}
	if known = applier != nil && applier == a.mu.applier && applier.Err() == nil && applier.Checked() && applier.Applied()+1 >= a.mu.tail; known {
		now.table, _ = app.StateHash() // memstate has no error
	}
	if now != a.mu.given {
		s := access.State{Enforced: enforced, Params: consensus.Params(segments, access.App, last.Epoch), Node: a.name(last.Spec)}
		s.Organisation, s.Policies = last.Spec.OrganisationOf(s.Node), access.PoliciesOf(segments)
		for _, m := range last.Spec.Members {
			s.Members = append(s.Members, m.Name)
		}
		for _, m := range last.Spec.Observers {
			s.Observers = append(s.Observers, m.Name)
		}
		if known {
			s.Table, a.mu.changed, _ = clients.Read(app, segments) // after an error, the table is unknown
		}
		a.digests.Follow(s.Table, last.Spec)
		a.guard.Set(s)
		a.mu.given = now
	}
	return a.mu.changed, known || !enforced
}

// name returns this node's name in a spec, or "".
func (a *accessFollower) name(s consensus.Spec) string {
	for _, m := range slices.Concat(s.Members, s.Observers) {
		if m.NodeKey.Equal(a.key) {
			return m.Name
		}
	}
	return ""
}

// ready returns why this node refuses all clients, or nil.
func (a *accessFollower) ready() error {
	if _, known := a.refresh(); !known {
		return errors.New("the application access does not run or has not caught up, so this node admits no clients")
	}
	return nil
}

// await returns when this node knows the clients, when their application has failed, or when ctx ends.
func (a *accessFollower) await(ctx context.Context) {
	for a.ready() != nil {
		if _, runs := a.node.apps.Await(ctx, access.App); !runs || wait.Sleep(ctx, 5*time.Millisecond) != nil {
			return
		}
	}
}

// sync implements access.Options.Sync.
func (a *accessFollower) sync(ctx context.Context) {
	if _, applier := a.node.App(access.App); applier != nil {
		_, _ = applier.Sync(ctx) // without a quorum, the known table decides
	}
	a.await(ctx)
}
