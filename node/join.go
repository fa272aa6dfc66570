package node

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

// join fetches a snapshot of another node, if this node has no data and node.join asks for it. It
// uses the snapshot only after these checks:
//
//	the bytes have the advertised checksum and the checksum in the file
//	the chain of segments starts at this node's genesis, and administrators signed each Seal
//	enough of the last segment's members confirm the digest at the end of the snapshot
//	one more member than may lie has signed the fingerprint of each part (proof.go)
//	each application accepts its part, and then has that fingerprint
//
// The node is then an observer, because nothing vouches for its disk; only a member of a hosted segment
// orders at once. join waits until a node has a snapshot and enough members answer.
func (n *Node) join(ctx context.Context) error {
	if n.opts.Config.Node.Join != config.JoinSnapshot || n.peers == nil {
		return nil
	}
	if _, err := os.Stat(n.at.log); !errors.Is(err, fs.ErrNotExist) {
		return err // nil: the node has data
	}
	if err := n.unused(ctx); err != nil {
		return err
	}
	for from := new(fetcher); ; {
		err := n.joinOnce(ctx, from)
		if err == nil || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		if !errors.Is(err, peer.ErrNoSnapshot) && !errors.Is(err, peer.ErrNotServing) && !errors.Is(err, errRefused) ||
			errors.Is(err, consensus.ErrVersion) || errors.Is(err, specs.ErrUnknown) {
			return err
		}
		n.opts.Logger.Warn("join: no usable snapshot yet; set snapshot.every on a member, or node.join = \"full\" here", "err", err)
		if err := wait.Sleep(ctx, joinPause); err != nil {
			return err
		}
	}
}

func (n *Node) joinOnce(ctx context.Context, from *fetcher) error {
	return from.fetch(ctx, n, "joining", n.whole, func(f *snapshot.File) error {
		if err := n.confirm(ctx, f); err != nil {
			return err
		}
		r, err := n.restore(ctx, f, func(uint64, uint64) {})
		if err != nil {
			return err
		}
		n.opts.Logger.Info("joined by a snapshot", "lsn", uint64(r.LSN), "epoch", uint64(r.Epoch), "bytes", f.Size)
		return f.Keep(n.opts.Home.SnapshotsDir()) // for repairs
	})
}

// whole reports whether a node can begin with a snapshot, because it has the essential applications.
func (n *Node) whole(i snapshot.Info) bool {
	return !slices.ContainsFunc(n.catalog.Apps, func(k apps.Kind) bool {
		return k.Essential && n.opts.Genesis.Spec().Runs(k.Name) && !i.Has(k.Name)
	})
}

// goesOn returns the chain of segments of a log state. If a pending recovery has ended the last
// segment, goesOn appends the next one, because only its members can still confirm the state.
func (n *Node) goesOn(state store.LogState) []consensus.Segment {
	if n.log != nil {
		if r, waits := n.log.Pending(); waits && int(r.Epoch) == len(state.Segments)+1 {
			return append(slices.Clone(state.Segments), r.Segment())
		}
	}
	return state.Segments
}

// errUnconfirmed means that too few members have confirmed the digest of a snapshot.
var errUnconfirmed = errors.New("the members do not confirm the snapshot")

// confirm proves the content of a file. It then asks the members of the last segment (see goesOn) for
// the digest at the file's LSN. Enough of them must have the same digest (Spec.Confirmations), and
// more than have another one. The signatures of administrators in the file prove who the members are.
func (n *Node) confirm(ctx context.Context, f *snapshot.File) error {
	if err := n.proveAll(ctx, f); err != nil {
		return err
	}
	state := f.State
	segments := n.goesOn(state)
	spec := segments[len(segments)-1].Spec
	good, against, errs := 0, 0, []error(nil)
	for _, m := range spec.Members {
		digest, err := n.digestAt(ctx, m, state.LSN)
		switch {
		case err != nil:
			errs = append(errs, fmt.Errorf("%v: %w", m, err))
		case digest != state.Digest():
			against++
			errs = append(errs, fmt.Errorf("%v has digest %v at lsn %d, the snapshot %v", m, digest, state.LSN, state.Digest()))
		default:
			good++
		}
	}
	want := spec.Confirmations()
	if _, member := spec.Member(n.peers.PublicKey()); member && spec.Faults == consensus.CrashFaults {
		want-- // this node may be part of the only quorum
	}
	if want = max(want, against+1); good < want && len(spec.Members) > 0 {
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
	err = n.peers.All.Follow(ctx, m, lsn, func(entries []consensus.Entry) error {
		digest = entries[0].Digest
		return got
	})
	if errors.Is(err, got) {
		return digest, nil
	}
	return digest, err
}
