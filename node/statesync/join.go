package statesync

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/peer"
	"ledgerd/consensus/store"
	"ledgerd/consensus/wait"
	"ledgerd/node/config"
	"ledgerd/node/snapshot"
	"ledgerd/node/specs"
)

// joinPause is the time between two attempts of a joining node.
const joinPause = 2 * time.Second

// Join fetches a snapshot of another node, if this node has no data and node.join asks for it. It
// uses the snapshot only after these checks:
//
//	the bytes have the advertised checksum and the checksum in the file
//	the segments start at this node's genesis, and administrators signed each Seal
//	enough of the last segment's members confirm the digest at the end of the snapshot
//	enough members have attested the state hash of each part (invariant 1)
//	each application accepts its part, and then has that state hash
//
// The node is then an observer, because its new disk may not vote; only a member of a hosted segment
// orders at once. Join waits until a node has a snapshot and enough members answer.
func (in *Installer) Join(ctx context.Context) error {
	if in.opts.Config.Node.Join != config.JoinSnapshot || in.opts.Peers == nil {
		return nil
	}
	if _, err := os.Stat(in.logOptions.Dir); !errors.Is(err, fs.ErrNotExist) {
		return err // nil: the node has data
	}
	if err := in.Unused(ctx); err != nil {
		return err
	}
	for from := (&fetcher{client: &in.client}); ; {
		err := in.joinOnce(ctx, from)
		if err == nil || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		if !errors.Is(err, peer.ErrNoSnapshot) && !errors.Is(err, peer.ErrNotServing) && !errors.Is(err, errRefused) {
			return err
		}
		advice := `set snapshot.every on a member, or node.join = "full" here`
		if errors.Is(err, consensus.ErrVersion) || errors.Is(err, specs.ErrUnknown) { // any node can claim that
			advice = "if the other members' snapshots are refused too, this node needs their program"
		}
		in.opts.Logger.Warn("join: no usable snapshot yet; "+advice, "err", err)
		if err := wait.Sleep(ctx, joinPause); err != nil {
			return err
		}
	}
}

func (in *Installer) joinOnce(ctx context.Context, from *fetcher) error {
	return from.fetch(ctx, "joining", in.whole, func(f *snapshot.File) error {
		if err := in.confirm(ctx, f); err != nil {
			return err
		}
		if err := in.restore(ctx, f); err != nil {
			return err
		}
		in.opts.Logger.Info("joined by a snapshot", "lsn", uint64(f.LSN), "epoch", uint64(f.State.Segments[len(f.State.Segments)-1].Epoch), "bytes", f.Size)
		return f.Keep(in.opts.Home.SnapshotsDir()) // for repairs
	})
}

// whole reports whether a node can begin with a snapshot, because it has the essential applications.
func (c *client) whole(i snapshot.Info) bool {
	return !slices.ContainsFunc(c.opts.Catalog.Apps, func(k apps.Kind) bool {
		return k.Essential && c.opts.Genesis.Spec().Runs(k.Name) && !i.Has(k.Name)
	})
}

// A Chain is an apply.Blockchain whose snapshots have all blocks. It can verify its history without the
// log's beginning, by executing these blocks.
type Chain interface {
	// SkipsBlocks returns why the application cannot execute all blocks of a snapshot again, or nil.
	SkipsBlocks() error
	// OweBlocks makes a restored application execute all blocks from its next start on, whatever states it keeps.
	OweBlocks() error
	// VerifyBlocks executes all blocks from the first state on, in the new directory dir, and compares
	// each result with its header. It also compares the stored state with the head, and the blocks with
	// the entries that read still has; read is the log's Read. progress gets block numbers. Errors:
	// apply.ErrDivergence or consensus.ErrCorrupt, with the first bad block.
	VerifyBlocks(ctx context.Context, dir string, read func(context.Context, consensus.LSN, consensus.LSN) ([]consensus.Entry, error), progress func(done, total uint64)) error
}

// ErrNoFullJoin means that a new node cannot get the history that its settings ask for (invariant 4).
var ErrNoFullJoin = errors.New(`node.join is "full", but no other node has offered the beginning of the log`)

// joinsFully reports whether the node is new, and must verify the whole history. Its log ends before tail.
func (s *Syncer) joinsFully(tail consensus.LSN) bool {
	_, err := os.Stat(s.opts.Home.LogDir() + store.DamagedSuffix)
	wasReset := err == nil
	return !wasReset && tail <= 1 && s.opts.Config.Node.Join != config.JoinSnapshot
}

// checkFullJoin returns the name of the Chain whose blocks replace the log, or an ErrNoFullJoin.
func (s *Syncer) checkFullJoin() (app string, _ error) {
	why := errors.New("the network has no chain whose blocks could replace the log")
	for _, r := range s.apps.Running() {
		if chain, ok := r.App.(Chain); ok {
			app, why = r.Kind.Name, chain.SkipsBlocks()
		}
	}
	if why == nil {
		return app, nil
	}
	return "", fmt.Errorf(`%w, and %w; set node.join = "snapshot" to accept a state that the members have signed`, ErrNoFullJoin, why)
}
