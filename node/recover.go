package node

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"ledgerd/consensus"
	"ledgerd/consensus/virtual"
	"ledgerd/node/home"
	"ledgerd/node/recovery"
	"ledgerd/node/snapshot"
)

// advise adds the command that helps a node with entries outside of the recovered log.
func advise(err error) error {
	if errors.Is(err, consensus.ErrCutOff) {
		return fmt.Errorf("%w; `ledgerd log recover apply` moves them to a file", err)
	}
	return err
}

// openStore opens the log of a stopped node, without an engine or peers.
func (n *Node) openStore(ctx context.Context) (*consensus.Store, error) {
	if err := n.place(ctx); err != nil {
		return nil, err
	}
	opts := storeOptions(n.opts.Genesis, n.at)
	opts.Logger, opts.OnFatal = n.opts.Logger.With("part", "log"), n.opts.Fatal
	store, err := consensus.OpenStore(ctx, opts)
	if err != nil {
		return nil, fmt.Errorf("open the log: %w", err)
	}
	n.onClose(store.Close)
	return store, nil
}

// RecoveryStatus returns the status of a stopped node's log. at has further LSNs whose digests it
// includes.
func RecoveryStatus(ctx context.Context, opts Options, at []consensus.LSN) (s recovery.Status, err error) {
	defer guard(&err)
	n := newNode(opts)
	defer func() { err = errors.Join(err, n.Close()) }()
	key, err := home.ReadKey(opts.Home.NodeKey())
	if err != nil {
		return s, err
	}
	store, err := n.openStore(ctx)
	if err != nil {
		return s, err
	}
	if s, err = recovery.ReadStatus(store, key.Public().(ed25519.PublicKey), at...); err != nil {
		return s, err
	}
	if _, waits := store.Pending(); waits {
		return s, nil // a recovery has already set the end of this segment
	}
	chain := store.Segments()
	tail, verdicts, err := n.unapplied(store, chain[len(chain)-1])
	if err == nil {
		s.GoOn(verdicts, tail.Term, tail.Index)
	}
	return s, err
}

// unapplied returns what a stopped member's engine has promised but not applied, with the
// sequencer's verdicts on it.
func (n *Node) unapplied(store *consensus.Store, seg consensus.Segment) (tail consensus.Unapplied, verdicts []consensus.Verdict, err error) {
	kind, err := n.catalog.Engine(seg.Spec.Engine)
	if err != nil || kind.Unapplied == nil {
		return tail, nil, err
	}
	if tail, err = kind.Unapplied(store, seg); err != nil || len(tail.Items) == 0 {
		return tail, nil, err
	}
	replica, err := store.Replica(seg.Epoch)
	if err != nil {
		return tail, nil, err
	}
	defer replica.Close()
	verdicts, err = replica.Judge(consensus.Batch{Items: tail.Items})
	return tail, verdicts, err
}

// salvageable returns the batch of unapplied raft entries with which a stopped member reaches the
// base of a recovery. ok is false if these entries differ from the recovered log, or if the member
// needs none.
func (n *Node) salvageable(store *consensus.Store, r consensus.Recovery, plan consensus.RecoveryPlan) (b consensus.Batch, ok bool, err error) {
	if !plan.Pending || plan.Cuts() {
		return b, false, nil
	}
	tail, verdicts, err := n.unapplied(store, plan.Dead)
	for i, v := range verdicts {
		if v.Kind == consensus.Data && v.LSN+1 == r.Base {
			same := v.Next == nil && v.Entry.Digest == r.Digest && v.Entry.UnixMilli == r.UnixMilli
			return tail.Batch(i), same, err
		}
	}
	return b, false, err
}

// salvage applies the batch of salvageable. The store waits for the recovery's base, so it ends the
// segment in the same batch, and the segment's engine never runs again.
func salvage(store *consensus.Store, dead consensus.Epoch, b consensus.Batch) error {
	replica, err := store.Replica(dead)
	if err != nil {
		return err
	}
	defer replica.Close()
	_, err = replica.Apply(b)
	return err
}

// Recovered describes the effect of a recovery on a node.
type Recovered struct {
	consensus.RecoveryPlan
	Salvaged  bool     // the missing entries come from this node's raft log
	Vouched   bool     // the disk may vote in the new segment
	Asked     bool     // another node has answered whether the dead segment has a successor
	Snapshots []string // snapshots with removed entries, which get another name
}

// RecoverOptions has the statements of the operator about a recovery.
type RecoverOptions struct {
	Vouch bool // this node has not applied the recovery with another disk
	Alone bool // no other node can answer, and the dead segment has no successor
	Dry   bool // return the effect without applying the recovery
}

// errAlone means that no other node has answered whether the segment to recover has a successor.
var errAlone = errors.New("no other node answers")

// Recover applies a recovery to a stopped node. It can be repeated, also after a crash. An
// application that has applied removed entries returns to an earlier state when the node starts. Errors: as of consensus.Store.Recover; errAlone.
func Recover(ctx context.Context, opts Options, r consensus.SignedRecovery, say RecoverOptions) (done Recovered, err error) {
	defer guard(&err)
	n := newNode(opts)
	defer func() { err = errors.Join(err, n.Close()) }()
	store, err := n.openStore(ctx)
	if err != nil {
		return done, err
	}
	if done.RecoveryPlan, err = store.PlanRecovery(r); err != nil {
		return done, err
	}
	if !done.Done {
		if done.Asked, err = n.askFinished(ctx, store, done.Dead); err != nil {
			return done, err
		}
		if !done.Asked && !say.Alone && !say.Dry {
			return done, fmt.Errorf("%w whether epoch %d already has a successor; if you know that it has none, add --alone", errAlone, done.Dead.Epoch)
		}
	}
	if done.Snapshots, err = snapshot.After(n.opts.Home.SnapshotsDir(), done.Cut); err != nil {
		return done, err
	}
	var rest consensus.Batch
	if rest, done.Salvaged, err = n.salvageable(store, r.Recovery, done.RecoveryPlan); err != nil {
		return done, err
	}
	done.Pending = done.Pending && !done.Salvaged
	vouched, err := store.Vouched(r.Epoch)
	if done.Vouched = vouched || say.Vouch && !done.Done || done.Cuts() && vouchedAfter(store); err != nil || say.Dry {
		return done, err
	}
	if err := n.setAside(done.Snapshots); err != nil {
		return done, err
	}
	if say.Vouch && !vouched && !done.Done {
		if err := store.Vouch(r.Epoch); err != nil {
			return done, err
		}
	}
	if _, err = store.Recover(r); err == nil && done.Salvaged {
		err = salvage(store, r.Epoch-1, rest)
	}
	return done, err
}

// askFinished asks the other nodes whether the segment to recover was sealed and the next one has
// begun. If so, it returns consensus.ErrInvalid. asked is false if no node answers. Package
// consensus has the rules.
func (n *Node) askFinished(ctx context.Context, store *consensus.Store, dead consensus.Segment) (asked bool, err error) {
	if n.peers == nil {
		if err := n.openPeersAt(anyLoopback); err != nil {
			return false, err
		}
	}
	if n.peers == nil {
		return true, nil // the network has one node
	}
	chain := store.Segments()
	n.peers.follow(chain, nil)
	asking, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	ends, err := n.peers.all.SegmentEnds(asking, dead)
	if err != nil {
		n.opts.Logger.Debug("no other node answers whether the segment has ended", "segment", dead.Epoch, "err", err)
		return false, ctx.Err()
	}
	var next *consensus.Segment
	for _, end := range ends {
		if end.Recovery == nil {
			next = end.Next(dead)
		}
	}
	if int(dead.Epoch) < len(chain) {
		next = &chain[dead.Epoch]
	}
	if next == nil {
		return true, nil
	}
	n.peers.follow(append(chain[:dead.Epoch:dead.Epoch], *next), nil)
	begun, _ := virtual.AskBegun(ctx, *next, func(ctx context.Context, m consensus.Member) (consensus.Begun, error) {
		return n.peers.all.Begun(ctx, m, *next)
	})
	if begun {
		return true, fmt.Errorf("%w: epoch %d was sealed, and the members of epoch %d say that it has begun; start this node to follow them",
			consensus.ErrInvalid, dead.Epoch, next.Epoch)
	}
	return true, nil
}

// vouchedAfter reports whether the disk is vouched for in the next epoch. Then it is also vouched
// for in the epoch that the recovery begins.
func vouchedAfter(store *consensus.Store) bool {
	vouched, err := store.Vouched(consensus.Epoch(len(store.Segments()) + 1))
	return err == nil && vouched
}

// setAside renames snapshots that contain removed entries.
func (n *Node) setAside(snapshots []string) error {
	for _, name := range snapshots {
		path := filepath.Join(n.opts.Home.SnapshotsDir(), name)
		if err := os.Rename(path, path+".cut"); err != nil {
			return err
		}
	}
	return nil
}
