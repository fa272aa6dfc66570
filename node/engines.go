package node

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"ledgerd/consensus"
	"ledgerd/consensus/observer"
	"ledgerd/consensus/view"
	"ledgerd/consensus/virtual"
	"ledgerd/ledger"
	"ledgerd/ledger/genesis"
	"ledgerd/node/home"
	"ledgerd/node/specs"
)

// engines returns the consensus engines of this node.
func (n *Node) engines() (map[string]consensus.Engine, error) {
	listen, err := n.engineAddresses()
	if err != nil {
		return nil, err
	}
	all := make(map[string]consensus.Engine)
	for _, kind := range specs.Kinds() {
		site, lacks, err := n.site(kind)
		if err != nil {
			return nil, err
		}
		if lacks != nil {
			all[kind.Name] = lacking{lacks}
			continue
		}
		site.Listen = listen[kind.Name]
		engine, err := kind.New(site)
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

// site returns what this node offers an engine. lacks is the reason why the engine cannot run here.
func (n *Node) site(kind consensus.EngineKind) (site consensus.EngineEnv, lacks, err error) {
	site = consensus.EngineEnv{Now: n.clock.Now, Applied: n.executed, Logger: n.opts.Logger, Registerer: n.registry}
	if kind.SingleNode {
		return site, nil, nil
	}
	if n.peers == nil {
		return site, errNoPeers, nil
	}
	site.NodeKey, site.Transport, site.Fetcher, site.Dir = n.peers.key, n.peers.node, n.peers.client, n.opts.Home.EngineDir(kind.Name)
	if kind.Votes {
		path := n.opts.Home.ConsensusKey()
		site.ConsensusKey, err = home.ReadKey(path)
		if errors.Is(err, fs.ErrNotExist) {
			return site, fmt.Errorf("%w: the node has no consensus key; make one with `ledgerd keys new %s`", consensus.ErrNotMember, path), nil
		}
	}
	return site, nil, err
}

// engineAddresses returns the configured addresses of the engines with listeners of their own.
func (n *Node) engineAddresses() (map[string][]string, error) {
	all := n.opts.Config.Peer.EngineAddresses()
	for engine, addresses := range all {
		k, err := specs.Kind(engine)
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

// Open implements consensus.Engine.
func (l lacking) Open(context.Context, *consensus.Store, consensus.Segment) (consensus.Loglet, error) {
	return nil, l.err
}

// Prepare implements consensus.Engine.
func (l lacking) Prepare(context.Context, *consensus.Store, consensus.Segment) error { return l.err }

// Reach implements consensus.Engine.
func (l lacking) Reach(seg consensus.Segment) []consensus.Link {
	links := consensus.EngineFunc(nil).Reach(seg)
	for i := range links {
		links[i].Up, links[i].Err = false, l.err.Error()
	}
	return links
}

// application returns the callbacks of the log to the applications, which open after the log.
func (n *Node) application() virtual.Application {
	return virtual.Application{
		Applied: n.applied,
		Fingerprint: func(lsn consensus.LSN) (consensus.Digest, error) {
			if l := n.opened.Load(); l != nil && l.Attached() {
				return n.fingerprint(lsn)
			}
			return consensus.Digest{}, fmt.Errorf("the ledger has not been compared with the log yet: %w", consensus.ErrUnwritten)
		},
		Sound:     func() bool { return n.opened.Load() != nil && n.stoppedApp() == nil },
		ValidSpec: specs.Validate,
	}
}

// executed returns the last LSN that the ledger has applied. While the ledger opens, it is 0, so
// that this node does not become the leader. Engines call it often, so it must not block.
func (n *Node) executed() consensus.LSN {
	if l := n.opened.Load(); l != nil {
		return l.Applied()
	}
	return 0
}

// applied returns the last LSN that all applications have applied, and 0 while they open.
func (n *Node) applied() consensus.LSN {
	if l := n.opened.Load(); l != nil {
		return n.least(l.Applied(), (*view.Player).Applied)
	}
	return 0
}

// memberOf returns the member with a node key, or consensus.ErrNotMember.
func memberOf(members []consensus.Member, key ed25519.PublicKey) (consensus.Member, error) {
	for _, m := range members {
		if key.Equal(m.NodeKey) {
			return m, nil
		}
	}
	return consensus.Member{}, fmt.Errorf("%w: none of the %d members has its node key, %x", consensus.ErrNotMember, len(members), []byte(key))
}

// Prepare makes the first log of a new home, for a member of the first segment. It marks the disk
// as new. A single member may vote with this mark. Other members ask each other first
// (consensus.Store.MarkNew). Errors: consensus.ErrNotMember if no member in the genesis has the
// node key of this home; specs.ErrUnknownEngine.
func Prepare(ctx context.Context, h home.Home, g *genesis.Genesis) error {
	spec := g.Spec()
	if err := specs.Validate(spec); err != nil {
		return err
	}
	if kind, err := specs.Kind(spec.Engine); err != nil || kind.SingleNode {
		return err
	}
	key, err := home.ReadKey(h.NodeKey())
	if err != nil {
		return err
	}
	if _, err := memberOf(spec.Members, key.Public().(ed25519.PublicKey)); err != nil {
		return err
	}
	id, err := g.NetworkID()
	if err != nil {
		return err
	}
	at, err := placeAt(h)
	if err != nil {
		return err
	}
	store, err := consensus.OpenStore(ctx, consensus.StoreOptions{
		FS: at.fs, Dir: at.log, NetworkID: id, Genesis: spec, Window: int(g.Network.DedupWindow),
		OnFatal: func(error) {}, // the failed write returns the error
	})
	if err != nil {
		return err
	}
	if spec.Witnesses() == 0 {
		err = store.Vouch(1)
	} else {
		err = store.MarkNew()
	}
	return errors.Join(err, store.Close())
}

// observer returns the engine for segments in which this node does not order. It verifies proofs if
// the segment's engine has them.
func (n *Node) observer() consensus.Engine {
	return consensus.EngineFunc(func(ctx context.Context, store *consensus.Store, seg consensus.Segment) (consensus.Loglet, error) {
		opts := observer.Options{Peers: n.peers.all, Needs: []string{ledger.App}}
		if kind, err := specs.Kind(seg.Spec.Engine); err == nil && kind.Verify != nil {
			opts.Prove = n.peers.prove
		}
		return observer.Engine(opts).Open(ctx, store, seg)
	})
}
