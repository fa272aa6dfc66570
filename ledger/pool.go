package ledger

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"net"
	"time"

	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/ledger/txpool"
)

// This file connects the pool with the node: its journal, the other nodes, the start and the stop.

// placePool gives the pool the journal and the network of a node that serves the ledger.
func placePool(opts *txpool.Options, env apps.Env) {
	opts.FS, opts.Dir, opts.Fatal = env.FS, env.LocalDir, env.Fatal
	if env.LocalDir != "" && env.NodeKey != nil {
		opts.Network = poolNetwork{env}
	}
}

// Screen implements txpool.Chain.
func (c poolChain) Screen(tx *types.Transaction) error {
	next, limits := c.l.NextHeader(c.l.CurrentHeader(), time.Now()), c.Limits()
	return c.ReadState(func(reader txpool.StateReader) error {
		st := reader.(*state.StateDB)
		verdict := c.l.executor.Screen(st, next, limits, tx)
		return cmp.Or(st.Error(), verdict)
	})
}

// poolNetwork implements txpool.Network.
type poolNetwork struct{ env apps.Env }

func (n poolNetwork) spec() consensus.Spec {
	segments := n.env.Segments()
	return segments[len(segments)-1].Spec
}

func (n poolNetwork) Roster() txpool.Roster {
	spec := n.spec()
	r := txpool.Roster{MayLie: spec.MaxByzantine()}
	for _, m := range spec.Members {
		if m.NodeKey.Equal(n.env.NodeKey) {
			r.Member = true
		} else {
			r.Members = append(r.Members, m.NodeKey)
		}
	}
	return r
}

func (n poolNetwork) MayAppend(key ed25519.PublicKey) bool { return n.env.MayAppend(key) }

func (n poolNetwork) Dial(ctx context.Context, key ed25519.PublicKey) (net.Conn, error) {
	m, ok := n.spec().Member(key)
	if !ok {
		return nil, errors.New("the node is no longer a member")
	}
	return n.env.Dial(ctx, m)
}

// ServePeer implements apps.PeerServer.
func (a *app) ServePeer(ctx context.Context, conn net.Conn, from ed25519.PublicKey) {
	a.pool.ServePeer(ctx, conn, from)
}

// Finish implements apps.Finisher.
func (a *app) Finish(ctx context.Context) {
	if applier := a.applier.Load(); applier != nil {
		a.pool.HandOver(ctx, applier.Quorum() == nil)
	}
}

// runBatcher appends the pool's transactions until ctx ends. Transactions from the journal may have
// been ordered, replaced or dropped since, so the node first catches up with the log and the other
// pools.
func (l *Ledger) runBatcher(ctx context.Context, log apps.Log, opts txpool.BatcherOptions) error {
	if l.pool.Restored() {
		for pause := 20 * time.Millisecond; ; wait.Backoff(ctx, nil, &pause, time.Second) {
			if _, err := log.Sync(ctx); err == nil || ctx.Err() != nil {
				break
			}
		}
		if err := l.Drain(ctx); err != nil {
			return err
		}
		l.pool.Sync(ctx, txpool.Query{})
	}
	return txpool.NewBatcher(l.pool, l.propose, opts).Run(ctx)
}
