package node

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"net"
	"slices"
	"sync"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// This file calls the optional methods of applications that run more than a state machine.

// fit implements virtual.Application.Fit.
func (n *Node) fit(ctx context.Context, next consensus.Segment) error {
	segments := append(slices.Clone(n.log.Segments()), next)
	if err := n.keepsVotes(ctx, segments); err != nil {
		return err
	}
	if err := n.canUpgrade(ctx, next.Spec); err != nil {
		return err
	}
	for _, kind := range n.catalog.Apps {
		if err := n.canSkip(ctx, segments, kind.Name); err != nil {
			return fmt.Errorf("%s: %w", kind.Name, err)
		}
		if err := apps.CheckWriters(next.Spec, kind.Name, consensus.Params(segments, kind.Name, next.Epoch)); err != nil {
			return err
		}
		if kind.Fit == nil || !next.Spec.Runs(kind.Name) {
			continue
		}
		app, applier := n.App(kind.Name)
		if app != nil && applier.Problem() == nil {
			if _, err := applier.Sync(ctx); err != nil {
				return err
			}
		}
		if err := kind.Fit(ctx, segments, n.opts.Config.Settings(kind.Name), app); err != nil {
			return fmt.Errorf("%s: %w", kind.Name, err)
		}
	}
	return nil
}

// dialer returns the apps.Env.Dial of an application.
func (n *Node) dialer(app string) func(context.Context, consensus.Member) (net.Conn, error) {
	return func(ctx context.Context, to consensus.Member) (net.Conn, error) {
		if n.peers == nil {
			return nil, errNoPeers
		}
		return n.peers.Node.Tunnel(ctx, to, app)
	}
}

// mayAppend implements apps.Env.MayAppend.
func (n *Node) mayAppend(key ed25519.PublicKey) bool {
	return n.peers != nil && n.peers.MayAppend(key)
}

// serveTunnel implements peer.TunnelServer. A tunnel ends with its application.
func (n *Node) serveTunnel(ctx context.Context, name string, from ed25519.PublicKey, conn net.Conn) {
	switch name {
	case probeTunnel:
		n.serveProbe(ctx, from, conn)
		return
	case rehearsalTunnel:
		n.serveRehearsal(from, conn)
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

// finishApps calls each apps.Finisher. They get half of node.stop_timeout.
func (n *Node) finishApps(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, n.opts.Config.Node.StopTimeout/2)
	defer cancel()
	var finishing sync.WaitGroup
	for _, p := range n.dispatcher.Appliers() {
		app, _ := n.App(p.Name())
		if f, ok := app.(apps.Finisher); ok && p.Problem() == nil {
			finishing.Go(func() { f.Finish(ctx) })
		}
	}
	finishing.Wait()
}
