package node

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"os"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/store"
	"ledgerd/consensus/virtual"
	"ledgerd/node/peering"
	"ledgerd/node/recovery"
	"ledgerd/node/snapshot"
)

// advise adds the command that helps a node with entries outside of the recovered log.
func advise(err error) error {
	if errors.Is(err, consensus.ErrCutOff) {
		return fmt.Errorf("%w; `ledgerd log recover apply` moves them to a file for good; to bring them back instead, repeat the recovery (`ledgerd log recover status --epoch`)", err)
	}
	return err
}

// openStore opens the log of a stopped node, without an engine or peers.
func (n *Node) openStore(ctx context.Context) (*store.Store, error) {
	if err := n.place(ctx); err != nil {
		return nil, err
	}
	opts := storeOptions(n.opts.Genesis, n.at)
	opts.Logger, opts.OnFatal = n.opts.Logger.With("part", "log"), n.opts.Fatal
	store, err := store.Open(ctx, opts)
	if err != nil {
		return nil, fmt.Errorf("open the log: %w", err)
	}
	n.onClose(store.Close)
	return store, nil
}

// StatusOptions select the content of a RecoveryStatus.
type StatusOptions struct {
	// Epoch is a recovered segment whose recovery is to be repeated. The status then describes the log
	// without that recovery and the later entries. 0: the whole log.
	Epoch consensus.Epoch
	At    []consensus.LSN   // further LSNs whose digests the status includes
	Files []recovery.Source // exported slots of other nodes
}

// RecoveryStatus returns the status of a stopped node's log. First it merges the slots of the files,
// and of the log servers that answer, into the node's store; this changes no entry that the node has.
// ErrWrongNetwork if a file belongs to another network. ErrInvalid if the epoch can no longer be
// recovered, or if a file is of use only for another epoch.
func RecoveryStatus(ctx context.Context, opts Options, want StatusOptions) (s recovery.Status, err error) {
	for _, source := range want.Files {
		if source.Network != opts.Genesis.ID {
			return s, fmt.Errorf("%w: the slots of node %x belong to network %v", consensus.ErrWrongNetwork, []byte(source.NodeKey), source.Network)
		}
	}
	err = withStore(ctx, opts, func(n *Node, st *store.Store, self ed25519.PublicKey) error {
		m, err := n.mergeSlots(ctx, st, want)
		if err != nil {
			return err
		}
		if s, err = recovery.ReadStatus(st, m.seg, self, want.At...); err != nil {
			return err
		}
		s.Merged, s.Count, s.Repeats = m.Merged, max(s.Count, m.count), want.Epoch
		if s.Pending != "" && want.Epoch != m.seg.Epoch {
			return nil // a recovery has already set the end of this segment
		}
		whole := true
		s.HostProblem, err = hostProblem(n.rehearse(ctx, st, m.seg, func(page engine.Unapplied, verdicts []store.Verdict) bool {
			s.Unplaced = page.Unplaced
			whole = s.GoOn(verdicts, page.Term, page.Index)
			return whole
		}))
		if m.seg.Spec.Quorums.Hosted && !whole {
			s.HostProblem = "the host has the segment's Seal; start the node to follow it"
		}
		s.HostRead = m.seg.Spec.Quorums.Hosted && s.HostProblem == ""
		return err
	})
	return s, err
}

// Recovered describes the effect of a recovery on a node.
type Recovered struct {
	store.RecoveryPlan
	Salvaged  bool     // the missing entries come from the unapplied items of this node's engine
	Vouched   bool     // the disk may vote in the new segment
	Asked     bool     // another node has answered whether the dead segment has a successor
	Snapshots []string // snapshots with removed entries, which get another name

	Fenced   bool   // the dead segment's host accepts no further entries
	Unfenced string // why that host could not be fenced
	Unread   string // why that host could not supply the missing entries
}

// RecoverOptions has the statements of the operator about a recovery.
type RecoverOptions struct {
	Vouch bool // this node has not applied the recovery with another disk
	Alone bool // no other node can answer, and the dead segment has no successor
	Dry   bool // return the effect without applying the recovery
	// LoseEntries gives up the entries that the dead segment's host has after the recovery's base.
	LoseEntries bool
}

// errAlone means that no other node has answered whether the segment to recover has a successor.
var errAlone = errors.New("no other node answers")

// Recover applies a recovery to a stopped node. It can be repeated, also after a crash. An
// application that has applied removed entries returns to an earlier state when the node starts. Errors: as of store.Store.Recover; errAlone.
func Recover(ctx context.Context, opts Options, r consensus.SignedRecovery, say RecoverOptions) (done Recovered, err error) {
	defer disk.Guard(&err)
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
	done.Salvaged, err = n.salvageable(ctx, store, r.Recovery, done.RecoveryPlan)
	if done.Unread, err = hostProblem(err); err != nil {
		return done, err
	}
	done.Pending = done.Pending && !done.Salvaged
	vouched, err := store.MayVote(r.Epoch)
	if done.Vouched = vouched || say.Vouch && !done.Done || done.Cuts() && vouchedAfter(store); err != nil {
		return done, err
	}
	if !done.Done && !say.Dry { // later, the host may have lost the segment, and must not look like a new one
		if err := n.createNext(ctx, r.Segment()); err != nil {
			return done, err
		}
	}
	if err := n.fenceDead(ctx, store, r.Recovery, say, &done); err != nil || say.Dry {
		return done, err
	}
	if err := snapshot.SetAside(n.opts.Home.SnapshotsDir(), done.Snapshots); err != nil {
		return done, err
	}
	if say.Vouch && !vouched && !done.Done {
		if err := store.AllowVoting(r.Epoch); err != nil {
			return done, err
		}
	}
	if _, err = store.Recover(r); err == nil && done.Salvaged {
		if done.Unread, err = hostProblem(n.salvage(ctx, store, done.Dead)); done.Unread != "" {
			done.Salvaged, done.Pending = false, true
		}
	}
	return done, err
}

// callFrom lets a stopped node call the nodes in the chain of its store, if it has peers.
func (n *Node) callFrom(store *store.Store) (err error) {
	if n.peers == nil {
		err = n.openPeersAt(peering.AnyLoopback)
	}
	if n.peers != nil {
		n.peers.Follow(store.Segments(), nil)
	}
	return err
}

// askFinished asks the other nodes whether the segment to recover was sealed and the next one has
// begun. If so, it returns consensus.ErrInvalid. asked is false if no node answers. Package
// consensus has the rules.
func (n *Node) askFinished(ctx context.Context, store *store.Store, dead consensus.Segment) (asked bool, err error) {
	if err := n.callFrom(store); err != nil {
		return false, err
	}
	if n.peers == nil {
		return true, nil // the network has one node
	}
	segments := store.Segments()
	asking, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	ends, err := n.peers.All.SegmentEnds(asking, dead)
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
	if int(dead.Epoch) < len(segments) {
		next = &segments[dead.Epoch]
	}
	if next == nil {
		return true, nil
	}
	n.peers.Follow(append(segments[:dead.Epoch:dead.Epoch], *next), nil)
	begun, _ := virtual.AskStart(ctx, *next, func(ctx context.Context, m consensus.Member) (consensus.StartAttestation, error) {
		return n.peers.All.StartAttestation(ctx, m, *next)
	})
	if begun && next.Recovery != 0 {
		return true, fmt.Errorf("%w: members of epoch %d still run; stop them before you replace the recovery that began it", consensus.ErrInvalid, next.Epoch)
	}
	if begun {
		return true, fmt.Errorf("%w: epoch %d was sealed, and the members of epoch %d say that it has begun; start this node to follow them",
			consensus.ErrInvalid, dead.Epoch, next.Epoch)
	}
	return true, nil
}

// vouchedAfter reports whether the disk is vouched for in the next epoch. Then it is also vouched
// for in the epoch that the recovery begins.
func vouchedAfter(store *store.Store) bool {
	vouched, err := store.MayVote(consensus.Epoch(len(store.Segments()) + 1))
	return err == nil && vouched
}

// recoveryFile lies in an application's directory in networks that were recovered.
const recoveryFile = "RECOVERY"

// A recoveryNote is a apply.RecoveryNote in a file, in hexadecimal. Its errors only make the next start
// compare the state with the log again.
type recoveryNote string

func (path recoveryNote) Load() (identity consensus.Digest) {
	if text, err := os.ReadFile(string(path)); err != nil || identity.UnmarshalText(text) != nil {
		return consensus.Digest{}
	}
	return identity
}

func (path recoveryNote) Store(identity consensus.Digest) {
	_ = os.WriteFile(string(path), []byte(identity.String()), 0o600)
}
