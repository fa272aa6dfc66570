package node

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/network"
	"ledgerd/consensus/observer"
	"ledgerd/consensus/store"
	"ledgerd/consensus/wait"
	"ledgerd/node/home"
)

// engines returns the consensus engines of this node.
func (n *Node) engines() (map[string]engine.Engine, error) {
	if n.isCopy {
		return n.sameEngine(openFrozen), nil
	}
	listen, err := n.engineAddresses()
	if err != nil {
		return nil, err
	}
	all := make(map[string]engine.Engine)
	for _, kind := range n.catalog.Engines {
		env, lacks, err := n.engineEnv(kind)
		if err != nil {
			return nil, err
		}
		if lacks != nil {
			all[kind.Name] = lacking{lacks}
			continue
		}
		env.Listen = listen[kind.Name]
		engine, err := kind.New(env)
		if err != nil {
			return nil, fmt.Errorf("engine %s: %w", kind.Name, err)
		}
		if c, ok := engine.(io.Closer); ok {
			n.onClose(c.Close)
		}
		all[kind.Name] = engine
	}
	return all, nil
}

// engineEnv returns what this node offers an engine. lacks is the reason why the engine cannot run here.
func (n *Node) engineEnv(kind engine.Kind) (env engine.Env, lacks, err error) {
	env = engine.Env{Now: n.clock.Now, TightClock: n.catalog.TightClock, Applied: n.apps.Applied, Logger: n.opts.Logger, Registerer: n.registry}
	if kind.SingleNode {
		return env, nil, nil
	}
	if n.peers == nil {
		return env, errNoPeers, nil
	}
	env.NodeKey, env.Transport, env.Fetcher, env.Dir = n.peers.Key, n.peers.Node, n.peers.Client, n.opts.Home.EngineDir(kind.Name)
	env.Login, env.CatchUp, env.Interval, env.BackedUp = n.opts.Config.Login, n.holdTail, n.interval, n.backedUp
	if kind.Votes {
		path := n.opts.Home.ConsensusKey()
		env.ConsensusKey, err = home.ReadKey(path)
		if errors.Is(err, fs.ErrNotExist) {
			return env, fmt.Errorf("%w: the node has no consensus key; make one with `ledgerd keys new %s`", consensus.ErrNotMember, path), nil
		}
	}
	return env, nil, err
}

// interval implements engine.Env.Interval.
func (n *Node) interval(name string) time.Duration {
	app, _ := n.App(name)
	if paced, ok := app.(apply.BatchInterval); ok {
		return paced.Interval()
	}
	return 0
}

// holdTail implements engine.Env.CatchUp.
func (n *Node) holdTail(ctx context.Context) error {
	tail, err := n.log.Tail(ctx, consensus.Consistent)
	for err == nil && n.log.Status().Tail < tail {
		err = wait.Sleep(ctx, 2*time.Millisecond)
	}
	return err
}

// engineAddresses returns the configured addresses of the engines with listeners of their own.
func (n *Node) engineAddresses() (map[string][]string, error) {
	all := n.opts.Config.Peer.EngineAddresses()
	for engine, addresses := range all {
		k, err := n.catalog.Engine(engine)
		if err != nil {
			return nil, fmt.Errorf("peer.engine_listen: %w", err)
		}
		if len(addresses) != k.Addresses {
			return nil, fmt.Errorf("peer.engine_listen: %w: %d addresses for engine %s, want %d", consensus.ErrInvalid, len(addresses), engine, k.Addresses)
		}
	}
	return all, nil
}

// errNoPeers is the error of engines that need peers.
var errNoPeers = fmt.Errorf("%w: the genesis has no members, or the node has no home with a key", consensus.ErrNotMember)

// lacking is an engine that cannot run on this node. err has the reason.
type lacking struct{ err error }

// Open implements engine.Engine.
func (l lacking) Open(context.Context, *store.Store, consensus.Segment) (engine.Loglet, error) {
	return nil, l.err
}

// Prepare implements engine.Engine.
func (l lacking) Prepare(context.Context, *store.Store, consensus.Segment) error { return l.err }

// Reach implements engine.Engine.
func (l lacking) Reach(seg consensus.Segment) []engine.Link {
	links := engine.Func(nil).Reach(seg)
	for i := range links {
		links[i].Up, links[i].Err = false, l.err.Error()
	}
	return links
}

// Prepare makes the first log of a new home, for a member of the first segment. It records that the
// disk is new. A single member may then vote. Other members ask each other first
// (store.Store.MarkNew). In a backing store, only a new disk may begin the log. Errors:
// consensus.ErrNotMember if no member in the genesis has the node key of this home; specs.ErrUnknown.
func Prepare(ctx context.Context, p Program, h home.Home, g *network.Genesis) error {
	spec := g.Spec()
	if kind, err := p.Catalog().Engine(spec.Engine); err != nil || kind.SingleNode {
		return err
	}
	key, err := home.ReadKey(h.NodeKey())
	if err != nil {
		return err
	}
	public := key.Public().(ed25519.PublicKey)
	if _, ok := spec.Member(public); !ok {
		return fmt.Errorf("%w: none of the %d members has its node key, %x", consensus.ErrNotMember, len(spec.Members), []byte(public))
	}
	if err := h.MakeDataDir(); err != nil {
		return err
	}
	store, err := store.Open(ctx, Options{Genesis: g, Home: h}.StoreOptions())
	if err != nil {
		return err
	}
	alone := len(spec.Nodes()) == 1
	if alone {
		err = store.AllowVoting(1)
	}
	if !alone || spec.Quorums.Hosted {
		err = errors.Join(err, store.MarkNew())
	}
	return errors.Join(err, store.Close())
}

// StoreOptions returns the options with which a command opens the log in the home of a stopped node. A
// failed write returns its error.
func (o Options) StoreOptions() store.Options {
	g := o.Genesis
	return store.Options{FS: vfs.Default, Dir: o.Home.LogDir(), NetworkID: g.ID, Genesis: g.Spec(), Window: int(g.DedupWindow), OnFatal: func(error) {}}
}

// HostedEngine returns the engine of a hosted segment, for work on its backing store. The engine has no
// transport, and so orders nothing. now is its clock.
func (o Options) HostedEngine(seg consensus.Segment, now func() time.Time) (engine.Hosted, error) {
	kind, err := o.Program.Catalog().Engine(seg.Spec.Engine)
	if err != nil {
		return nil, err
	}
	key, err := home.ReadKey(o.Home.NodeKey())
	if err != nil {
		return nil, err
	}
	eng, err := kind.New(engine.Env{NodeKey: key, Now: now, Logger: o.Logger, Login: o.Config.Login})
	if err != nil {
		return nil, err
	}
	hosted, ok := eng.(engine.Hosted)
	if !ok {
		return nil, fmt.Errorf("%w: engine %s has no host", consensus.ErrInvalid, kind.Name)
	}
	return hosted, nil
}

// essentialNames returns the names of the program's essential applications.
func (n *Node) essentialNames() (names []string) {
	for _, kind := range n.catalog.Apps {
		if kind.Essential || kind.Name == consensus.AppAtomic { // a replay of the others may need its decisions
			names = append(names, kind.Name)
		}
	}
	return names
}

// observer returns the engine for segments in which this node does not order. It verifies proofs if
// the segment's engine has them.
func (n *Node) observer() engine.Engine {
	return engine.Func(func(ctx context.Context, store *store.Store, seg consensus.Segment) (engine.Loglet, error) {
		if err := n.rotate(seg); err != nil {
			return nil, err
		}
		opts := observer.Options{Peers: n.peers.All, Needs: n.essentialNames(), Newest: n.peers.Newest}
		if kind, err := n.catalog.Engine(seg.Spec.Engine); err == nil && kind.Verify != nil {
			opts.Prove = n.peers.Prover(store.Pending).Prove
		}
		return observer.Engine(opts).Open(ctx, store, seg)
	})
}
