package offline

import (
	"context"
	"crypto/ed25519"
	"errors"
	"os"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/store"
	"ledgerd/node"
	"ledgerd/node/home"
	"ledgerd/node/peering"
	"ledgerd/node/specs"
)

// askTimeout is the time to wait for the other nodes.
const askTimeout = 5 * time.Second

// A lockedHome is the home of a stopped node, in the hands of one command.
type lockedHome struct {
	*node.Locked
	catalog specs.Catalog
	clock   *engine.Clock
	peers   *peering.Peers // nil before callFrom, and in a network without members
}

// withHome calls use with the locked home of a node, or returns a home.ErrRestoring.
func withHome(opts node.Options, use func(*lockedHome) error) error {
	return withLock(opts, func(h *lockedHome) error {
		if err := opts.Home.CheckRestored(); err != nil {
			return err
		}
		return use(h)
	})
}

// withLock is withHome for a home that may await the end of a restore.
func withLock(opts node.Options, use func(*lockedHome) error) (err error) {
	defer disk.Guard(&err)
	locked, err := node.Lock(opts)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, locked.Close()) }()
	return use(&lockedHome{Locked: locked, catalog: opts.Program.Catalog(), clock: engine.NewClock(nil, locked.Options.Logger)})
}

// withEmptyHome calls fill with a locked home that has applied no entry, or returns a home.ErrExists. fill replaces
// the directory of the data. If a crash or ctx interrupts it, the node does not start until a later fill succeeds.
func withEmptyHome(ctx context.Context, opts node.Options, fill func(*lockedHome) error) error {
	return withLock(opts, func(h *lockedHome) error {
		if err := h.Installer().Unused(ctx); err != nil {
			return err
		}
		marker := opts.Home.RestoreMarker()
		if _, err := os.Stat(marker); err == nil {
			return fill(h)
		} else if err := home.WriteFile(marker, nil, 0o644); err != nil {
			return err
		}
		err := fill(h)
		if err != nil && ctx.Err() == nil { // a refusal leaves the home as it was
			return errors.Join(err, os.RemoveAll(marker))
		}
		return err
	})
}

// withStore calls use with the log and the public key of a stopped node.
func withStore(ctx context.Context, opts node.Options, use func(*lockedHome, *store.Store, ed25519.PublicKey) error) error {
	key, err := home.ReadKey(opts.Home.NodeKey())
	if err != nil {
		return err
	}
	return withHome(opts, func(h *lockedHome) error {
		st, err := h.OpenStore(ctx)
		if err != nil {
			return err
		}
		return use(h, st, key.Public().(ed25519.PublicKey))
	})
}

// withApplied applies the log of a stopped node to its end, and then calls use.
func withApplied(ctx context.Context, opts node.Options, use func(context.Context, *node.Stopped) error) (err error) {
	defer disk.Guard(&err)
	s, err := node.OpenStopped(ctx, opts)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	return s.Apply(ctx, func(ctx context.Context) error { return use(ctx, s) })
}

// callFrom lets the node call the nodes of these segments, if it has peers.
func (h *lockedHome) callFrom(segments []consensus.Segment) (err error) {
	if h.peers, err = h.Connect(); h.peers != nil {
		h.peers.Follow(segments, nil)
	}
	return err
}

func lastOf(store *store.Store) consensus.Segment {
	segments := store.Segments()
	return segments[len(segments)-1]
}
