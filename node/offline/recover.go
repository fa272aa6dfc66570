package offline

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/store"
	"ledgerd/consensus/virtual"
	"ledgerd/node"
	"ledgerd/node/recovery"
	"ledgerd/node/snapshot"
)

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
func RecoveryStatus(ctx context.Context, opts node.Options, want StatusOptions) (s recovery.Status, err error) {
	for _, source := range want.Files {
		if source.Network != opts.Genesis.ID {
			return s, fmt.Errorf("%w: the slots of node %x belong to network %v", consensus.ErrWrongNetwork, []byte(source.NodeKey), source.Network)
		}
	}
	err = withStore(ctx, opts, func(h *lockedHome, st *store.Store, self ed25519.PublicKey) error {
		m, err := h.mergeSlots(ctx, st, want)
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
		s.HostProblem, err = backingStoreProblem(h.judgeUnapplied(ctx, st, m.seg, func(page engine.Unapplied, verdicts []store.Verdict) bool {
			s.Unplaced = page.Unplaced
			whole = s.GoOn(verdicts, page.Term, page.Index)
			return whole
		}))
		if m.seg.Spec.Quorums.Hosted && !whole {
			s.HostProblem = "the backing store has the segment's Seal; start the node to follow it"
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
	MayVote   bool     // the disk may vote in the new segment
	Asked     bool     // another node has answered whether the dead segment has a successor
	Snapshots []string // snapshots with removed entries, which get another name

	Fenced    bool   // the dead segment's backing store accepts no further entries
	Unfenced  string // why that store could not be fenced
	Unread    string // why that store could not supply the missing entries
	Unchecked string // why it is unknown whether entries were acknowledged after the recovery's end
}

// RecoverOptions has what the operator asserts about a recovery.
type RecoverOptions struct {
	Vouch bool // this node has not applied the recovery with another disk
	Alone bool // no other node can answer, and the dead segment has no successor
	Dry   bool // return the effect without applying the recovery
	// LoseEntries gives up the entries that the dead segment's backing store has after the recovery's base.
	LoseEntries bool
}

// ErrAlone means that no other node has answered whether the segment to recover has a successor.
var ErrAlone = errors.New("no other node answers")

// Recover applies a recovery to a stopped node. It can be repeated, also after a crash. An application
// that has applied removed entries returns to an earlier state when the node starts. Errors: as of
// store.Store.Recover; ErrAlone.
func Recover(ctx context.Context, opts node.Options, r consensus.SignedRecovery, say RecoverOptions) (done Recovered, err error) {
	err = withHome(opts, func(h *lockedHome) (err error) {
		done, err = h.recover(ctx, r, say)
		return err
	})
	return done, err
}

func (h *lockedHome) recover(ctx context.Context, r consensus.SignedRecovery, say RecoverOptions) (done Recovered, err error) {
	store, err := h.OpenStore(ctx)
	if err != nil {
		return done, err
	}
	if done.RecoveryPlan, err = store.PlanRecovery(r); err != nil {
		return done, err
	}
	if !done.Done {
		if done.Asked, err = h.askFinished(ctx, store, done.Dead); err != nil {
			return done, err
		}
		if !done.Asked && !say.Alone && !say.Dry {
			return done, fmt.Errorf("%w whether epoch %d already has a successor; if you know that it has none, add --alone", ErrAlone, done.Dead.Epoch)
		}
	}
	if done.Snapshots, err = snapshot.After(h.Options.Home.SnapshotsDir(), done.Cut); err != nil {
		return done, err
	}
	done.Salvaged, err = h.salvageable(ctx, store, r.Recovery, done.RecoveryPlan)
	if done.Unread, err = backingStoreProblem(err); err != nil {
		return done, err
	}
	done.Pending = done.Pending && !done.Salvaged
	mayVote, err := store.MayVote(r.Epoch)
	if done.MayVote = mayVote || say.Vouch && !done.Done || done.Cuts() && mayVoteNext(store); err != nil {
		return done, err
	}
	if !done.Done && !say.Dry { // later, the backing store may have lost the segment, and must not look like a new one
		if err := h.createNext(ctx, r.Segment()); err != nil {
			return done, err
		}
	}
	if err := h.fenceDead(ctx, store, r.Recovery, say, &done); err != nil || say.Dry {
		return done, err
	}
	if err := snapshot.SetAside(h.Options.Home.SnapshotsDir(), done.Snapshots); err != nil {
		return done, err
	}
	if say.Vouch && !mayVote && !done.Done {
		if err := store.AllowVoting(r.Epoch); err != nil {
			return done, err
		}
	}
	if _, err = store.Recover(r); err == nil && done.Salvaged {
		if done.Unread, err = backingStoreProblem(h.salvage(ctx, store, done.Dead)); done.Unread != "" {
			done.Salvaged, done.Pending = false, true
		}
	}
	return done, err
}

// askFinished asks the other nodes whether the segment to recover was sealed and the next one has
// begun. If so, it returns consensus.ErrInvalid. asked is false if no node answers. Package
// consensus has the rules.
func (h *lockedHome) askFinished(ctx context.Context, store *store.Store, dead consensus.Segment) (asked bool, err error) {
	if err := h.callFrom(store.Segments()); err != nil {
		return false, err
	}
	if h.peers == nil {
		return true, nil // the network has one node
	}
	segments := store.Segments()
	asking, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	ends, err := h.peers.All.SegmentEnds(asking, dead)
	if err != nil {
		h.Options.Logger.Debug("no other node answers whether the segment has ended", "segment", dead.Epoch, "err", err)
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
	h.peers.Follow(append(segments[:dead.Epoch:dead.Epoch], *next), nil)
	begun, _ := virtual.AskStart(ctx, *next, func(ctx context.Context, m consensus.Member) (consensus.StartAttestation, error) {
		return h.peers.All.StartAttestation(ctx, m, *next)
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

// mayVoteNext reports whether the disk may vote in the next epoch. Then it may also vote in the epoch
// that the recovery begins.
func mayVoteNext(store *store.Store) bool {
	mayVote, err := store.MayVote(consensus.Epoch(len(store.Segments()) + 1))
	return err == nil && mayVote
}
