package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/peer"
	"ledgerd/consensus/wait"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/snapshot"
)

// joinPause is the time between two attempts of a joining node.
const joinPause = 2 * time.Second

// join fetches a snapshot of another node, if this node has no data and node.join asks for it. It
// uses the snapshot only after these checks:
//
//	the bytes have the advertised checksum and the checksum in the file
//	the chain of segments starts at this node's genesis, and administrators signed each Seal
//	a quorum of the last segment's members confirms the digest at the end of the snapshot
//	each application accepts its part, and its anchor has the digest of the log
//
// The node is then an observer, because nothing vouches for its disk. join waits until a node has a
// snapshot and enough members answer.
func (n *Node) join(ctx context.Context) error {
	if n.opts.Config.Node.Join != config.JoinSnapshot || n.peers == nil {
		return nil
	}
	if _, err := os.Stat(n.at.log); !errors.Is(err, fs.ErrNotExist) {
		return err // nil: the node has data
	}
	for {
		err := n.joinOnce(ctx)
		if err == nil || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		if !errors.Is(err, peer.ErrNoSnapshot) && !errors.Is(err, peer.ErrNotServing) && !errors.Is(err, errUnconfirmed) {
			return err
		}
		n.opts.Logger.Warn("join: no usable snapshot yet; set snapshot.every on a member, or node.join = \"full\" here", "err", err)
		if err := wait.Sleep(ctx, joinPause); err != nil {
			return err
		}
	}
}

func (n *Node) joinOnce(ctx context.Context) (err error) {
	path := filepath.Join(n.opts.Home.SnapshotsDir(), "joining")
	defer func() { err = errors.Join(err, removed(path)) }()
	f, err := n.fetchConfirmed(ctx, path, nil)
	if err != nil {
		return err
	}
	if err := f.Close(); err != nil {
		return err
	}
	r, err := n.restore(ctx, path, func(string, uint64, uint64) {})
	if err != nil {
		return err
	}
	n.opts.Logger.Info("joined by a snapshot", "lsn", uint64(r.LSN), "epoch", uint64(r.Epoch), "bytes", f.Size)
	return nil
}

// fetchConfirmed fetches a snapshot of another node into a file, and opens it after a quorum of the
// members has confirmed its digest. choose is as in peer.FetchOptions.
func (n *Node) fetchConfirmed(ctx context.Context, path string, choose func([]peer.SnapshotInfo) (peer.SnapshotInfo, bool)) (*snapshot.File, error) {
	if err := n.fetchSnapshot(ctx, path, choose); err != nil {
		return nil, err
	}
	f, err := snapshot.OpenFile(ctx, path, func(uint64, uint64) {})
	if err != nil {
		return nil, err
	}
	if err := n.confirm(ctx, f.State); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func removed(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// fetchSnapshot fetches a snapshot of another node into a file.
func (n *Node) fetchSnapshot(ctx context.Context, path string, choose func([]peer.SnapshotInfo) (peer.SnapshotInfo, bool)) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return fmt.Errorf("%w %s: %w", home.ErrCannotCreate, filepath.Dir(path), err)
	}
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		return fmt.Errorf("%w %s: %w", home.ErrCannotCreate, path, err)
	}
	last := time.Now()
	info, err := n.peers.client.FetchSnapshot(ctx, consensus.NewBulkFile(file), peer.FetchOptions{Choose: choose, Progress: func(info peer.SnapshotInfo, written int64) {
		if time.Since(last) > 2*time.Second {
			last = time.Now()
			n.opts.Logger.Info("join: fetching a snapshot", "lsn", uint64(info.LSN), "bytes", written, "of", info.Size)
		}
	}})
	if err == nil {
		err = errors.Join(file.Truncate(info.Size), file.Sync())
	}
	return errors.Join(err, file.Close())
}

// goesOn returns the chain of segments of a log state. If a pending recovery has ended the last
// segment, goesOn appends the next one, because only its members can still confirm the state.
func (n *Node) goesOn(state consensus.LogState) []consensus.Segment {
	if n.log != nil {
		if r, waits := n.log.Pending(); waits && int(r.Epoch) == len(state.Segments)+1 {
			return append(slices.Clone(state.Segments), r.Segment())
		}
	}
	return state.Segments
}

// errUnconfirmed means that fewer members than a quorum have confirmed the digest of a snapshot.
var errUnconfirmed = errors.New("the members do not confirm the snapshot")

// confirm asks the members of the last segment (see goesOn) for the digest at the end of a log
// state. A quorum must have the same digest. The signatures of administrators in the state prove
// who the members are.
func (n *Node) confirm(ctx context.Context, state consensus.LogState) error {
	if err := state.Verify(n.opts.Genesis.ID, n.opts.Genesis.Spec()); err != nil {
		return err
	}
	chain := n.goesOn(state)
	n.peers.follow(chain, nil) // so that this node accepts newer members
	spec := chain[len(chain)-1].Spec
	good, errs := 0, []error(nil)
	for _, m := range spec.Members {
		digest, err := n.digestAt(ctx, m, state.LSN)
		switch {
		case err != nil:
			errs = append(errs, fmt.Errorf("%v: %w", m, err))
		case digest != state.Digest():
			errs = append(errs, fmt.Errorf("%v has digest %v at lsn %d, the snapshot %v", m, digest, state.LSN, state.Digest()))
		default:
			good++
		}
	}
	if want := spec.Quorum(); good < want {
		return fmt.Errorf("%w: %d have confirmed it, %d must: %w", errUnconfirmed, good, want, errors.Join(errs...))
	}
	return nil
}

// confirmTimeout is the time to wait for one member.
const confirmTimeout = 5 * time.Second

// digestAt returns the digest of a member's log at an LSN, which the member must not have trimmed.
func (n *Node) digestAt(ctx context.Context, m consensus.Member, lsn consensus.LSN) (digest consensus.Digest, err error) {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	got := errors.New("got it")
	err = n.peers.all.Follow(ctx, m, lsn, func(entries []consensus.Entry) error {
		digest = entries[0].Digest
		return got
	})
	if errors.Is(err, got) {
		return digest, nil
	}
	return digest, err
}
