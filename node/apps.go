package node

import (
	"bytes"
	"context"
	"crypto"
	"crypto/ed25519"
	"errors"
	"io"
	"net"
	"strings"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/node/home"
	"ledgerd/node/supervisor"
	"ledgerd/node/tiering"
)

// This file connects the supervisor of the applications with the rest of the node.

// App returns a running application and its applier, or nil. Unless the application is essential,
// the node may close it at any time after the applier has stopped.
func (n *Node) App(name string) (apps.App, *apply.Applier) { return n.apps.App(name) }

// Appliers returns the appliers of the open applications, by ascending name.
func (n *Node) Appliers() []*apply.Applier { return n.apps.Dispatcher().Appliers() }

// newSupervisor makes the supervisor. The node has its places and its peers, but no log yet.
func (n *Node) newSupervisor() {
	n.apps = supervisor.New(supervisor.Options{
		Catalog: n.catalog, Config: n.opts.Config, Version: n.opts.Version, FS: n.at.fs, Dir: n.at.apps, Home: n.opts.Home,
		Peers: n.peers, Without: n.opts.Without, Stopped: n.stopped, Repairable: n.repairable, Repaired: n.opts.damage.CountRepair, Env: n.appEnv,
		Ordering: func(app string) bool { return !n.isCopy && n.log.SpaceFor(app) == nil && n.log.Ordering() == nil },
		Fail:     n.fail, Fatal: n.opts.Fatal, Logger: n.opts.Logger, Registerer: n.registry,
	})
}

// urgency implements virtual.Options.Urgency. Ticks and atomic commits have no Kind, and are ordinary.
func (n *Node) urgency(r consensus.Record) consensus.Urgency {
	kind, _ := n.catalog.App(r.App)
	return apply.UrgencyOf(kind, r.Payload)
}

// maxWork implements virtual.Options.MaxWork.
func (n *Node) maxWork(app string, r consensus.Record) time.Duration {
	if kind, _ := n.catalog.App(app); kind.MaxWork != nil {
		return kind.MaxWork(r)
	}
	return 0
}

// large implements virtual.Options.Large.
func (n *Node) large(r consensus.Record) bool {
	kind, _ := n.catalog.App(r.App)
	return apply.HasLarge(kind, r.Payload)
}

// openApps opens the applications of the last segment, and their tunnels.
func (n *Node) openApps(ctx context.Context) error {
	n.onClose(n.apps.Close)
	if err := n.apps.Open(); err != nil {
		return err
	}
	if n.peers != nil {
		n.peers.Node.ServeTunnels(n.serveTunnel)
		n.onClose(func() error { n.peers.Node.ServeTunnels(nil); return nil })
	}
	if err := n.apps.RepairEssential(ctx, func() error { return n.openSnapshots(ctx) }); err != nil {
		return err
	}
	n.apps.Reconcile()
	select {
	case err := <-n.failed: // an essential application cannot be opened, or the log has reached a segment that this program cannot run
		return err
	default:
		return nil
	}
}

// appEnv implements supervisor.Options.Env.
func (n *Node) appEnv(app string) apps.Env {
	env := apps.Env{
		Genesis: n.opts.Genesis.Text, Files: n.files.Store(app), Offline: n.stopped, Copy: n.isCopy, Name: n.opts.Config.Node.Name,
		Params:    func(epoch consensus.Epoch) map[string]string { return consensus.Params(n.segments(), app, epoch) },
		Status:    func() consensus.Status { return n.log.Status() },
		Segments:  n.segments,
		MayAppend: func(key ed25519.PublicKey) bool { return n.peers != nil && n.peers.MayAppend(key) },
		Service:   func(name string) any { return n.Service(name) },
		Ready:     func(ctx context.Context) error { return n.ready(ctx, app) },
		Dial: func(ctx context.Context, to consensus.Member) (net.Conn, error) {
			if n.peers == nil {
				return nil, errNoPeers
			}
			return n.peers.Node.Tunnel(ctx, to, app)
		},
	}
	if n.peers != nil {
		env.NodeKey = n.peers.PublicKey()
	}
	if n.key != nil && !n.isCopy {
		env.NoteKey = noteKey{n.key}
	}
	return env
}

// nodeKey returns the key in a home. A node without a home gets a new one.
func nodeKey(h home.Home) (key ed25519.PrivateKey, err error) {
	if h != "" {
		return home.ReadKey(h.NodeKey())
	}
	_, key, err = ed25519.GenerateKey(nil)
	return key, err
}

// A noteKey implements apps.Env.NoteKey. Each other message of a node key has a control character or is a single
// line, so an application cannot use the key for anything else.
type noteKey struct{ key ed25519.PrivateKey }

// Public implements crypto.Signer.
func (k noteKey) Public() crypto.PublicKey { return k.key.Public() }

// Sign implements crypto.Signer.
func (k noteKey) Sign(_ io.Reader, text []byte, opts crypto.SignerOpts) ([]byte, error) {
	if opts.HashFunc() != 0 || !bytes.HasSuffix(text, []byte("\n")) || bytes.ContainsFunc(text, func(r rune) bool { return r < ' ' && r != '\n' }) {
		return nil, errors.New("an application may sign only the text of a note with the node key")
	}
	return ed25519.Sign(k.key, text), nil
}

// segments returns the log's segments. A node that restores a snapshot has no log yet, and knows only
// the first one.
func (n *Node) segments() []consensus.Segment {
	if n.log == nil {
		return n.opts.FirstSegments()
	}
	return n.log.Segments()
}

// removed returns an error if this node has been a member, and the last segment does not name it.
func (n *Node) removed() error {
	if n.isCopy || !apps.Removed(n.segments(), n.access.key) {
		return nil
	}
	return errors.New("this node was removed from the network; stop it, or admit it with `log reconfigure --add-observer`")
}

// serveTunnel implements peer.TunnelServer. A tunnel ends with its application.
func (n *Node) serveTunnel(ctx context.Context, name string, from ed25519.PublicKey, conn net.Conn) {
	switch name {
	case probeTunnel:
		n.serveProbe(ctx, from, conn)
		return
	case supervisor.DryRunTunnel:
		n.apps.DryRuns().Serve(from, conn)
		return
	}
	if strings.HasPrefix(name, tiering.TunnelPrefix) {
		n.files.Serve(ctx, name, from, conn)
		return
	}
	if serve := n.peers.Handler(name); serve != nil {
		serve(from, conn)
		return
	}
	app, applier := n.App(name)
	if server, ok := app.(apps.PeerServer); ok {
		ctx, cancel := wait.Until(ctx, applier.Done())
		defer cancel()
		defer context.AfterFunc(ctx, func() { conn.Close() })()
		server.ServePeer(ctx, conn, from)
	}
}
