package statesync

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/store"
	"ledgerd/node/snapshot"
)

// This file proves the snapshots of other nodes (invariant 1).

// Prove returns a snapshot.ErrUnproven unless members have signed the whole content of a file, or sign
// it now. Other errors: as of store.LogState.Verify.
func (c *client) Prove(ctx context.Context, f *snapshot.File) error {
	if err := f.State.Verify(c.opts.Genesis.ID, c.opts.Genesis.Spec()); err != nil {
		return err
	}
	return c.prove(ctx, f, c.extend(ctx, c.goesOn(f.State)), append(strings.Split(f.Apps, ","), consensus.AppLog)...)
}

// prove returns a snapshot.ErrUnproven unless members have signed what a file says about these
// applications. They are members of the last of the segments. If those cannot be Byzantine, the members
// of the file's last segment count too. The caller has verified both segments.
func (c *client) prove(ctx context.Context, f *snapshot.File, segments []consensus.Segment, apps ...string) error {
	then, now := f.State.Segments[len(f.State.Segments)-1], segments[len(segments)-1]
	signers := []consensus.Spec{now.Spec}
	if now.Epoch != then.Epoch && now.Spec.MaxByzantine() == 0 {
		signers = []consensus.Spec{then.Spec, now.Spec}
	}
	if !slices.ContainsFunc(signers, consensus.Spec.HasAuthors) {
		return nil
	}
	signed := func(a snapshot.Attestation, signatures []snapshot.Signature) bool {
		return slices.ContainsFunc(signers, func(spec consensus.Spec) bool {
			_, proven := c.complete(ctx, spec, a, signatures)
			return proven
		})
	}
	for _, app := range apps {
		if !signed(f.Attestation(app)) {
			return fmt.Errorf("%w: fewer than %d members have signed its state of %s", snapshot.ErrUnproven, signers[0].MaxByzantine()+1, app)
		}
		kind, _ := c.opts.Catalog.App(app)
		if a, signatures, needed := f.ListAttestation(kind); needed && !signed(a, signatures) {
			return fmt.Errorf("%w: fewer than %d members have signed its closed files of %s", snapshot.ErrUnproven, signers[0].MaxByzantine()+1, app)
		}
		if kind.TrustsWriters {
			if m, member := then.Spec.Member(f.Maker()); !member || !writes(segments, app, m) {
				return fmt.Errorf("%w: %s takes snapshots only from the members that it trusts", snapshot.ErrUnproven, app)
			}
		}
	}
	return nil
}

func writes(segments []consensus.Segment, app string, m consensus.Member) bool {
	return apps.WritersOf(segments, app).Member(m.String()) == nil
}

// extend appends the later segments that other nodes know, and accepts their members as peers. Without
// them a Byzantine member would choose its signers by the LSN of its file.
func (c *client) extend(ctx context.Context, segments []consensus.Segment) []consensus.Segment {
	for c.opts.Peers != nil {
		c.opts.Peers.Follow(segments, nil)
		last := segments[len(segments)-1]
		asking, cancel := context.WithTimeout(ctx, confirmTimeout)
		ends, _ := c.opts.Peers.All.SegmentEnds(asking, last) // a backup must be usable when no node is left
		cancel()
		if len(ends) == 0 {
			break
		}
		segments = append(slices.Clip(segments), *ends[len(ends)-1].Next(last))
	}
	return segments
}

// goesOn returns the segments of a log state. If a pending recovery has ended the last segment, goesOn
// appends the next one, because only its members can still confirm the state.
func (c *client) goesOn(state store.LogState) []consensus.Segment {
	if c.log != nil {
		if r, waits := c.log.Pending(); waits && int(r.Epoch) == len(state.Segments)+1 {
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
func (c *client) confirm(ctx context.Context, f *snapshot.File) error {
	if err := c.Prove(ctx, f); err != nil {
		return err
	}
	state := f.State
	segments := c.goesOn(state)
	spec := segments[len(segments)-1].Spec
	good, against, errs := 0, 0, []error(nil)
	for _, m := range spec.Members {
		digest, err := c.digestAt(ctx, m, state.LSN)
		switch {
		case err != nil:
			errs = append(errs, fmt.Errorf("%v: %v", m, err)) // a sentinel of a lying member could end this node
		case digest != state.Digest():
			against++
			errs = append(errs, fmt.Errorf("%v has digest %v at lsn %d, the snapshot %v", m, digest, state.LSN, state.Digest()))
		default:
			good++
		}
	}
	want := spec.Confirmations()
	if _, member := spec.Member(c.opts.Peers.PublicKey()); member && spec.Faults == consensus.CrashFaults {
		want-- // this node may be part of the only quorum
	}
	if want = max(want, against+1); good < want && len(spec.Members) > 0 {
		return fmt.Errorf("%w: %d have confirmed it, %d must: %w", errUnconfirmed, good, want, errors.Join(errs...))
	}
	return nil
}

// digestAt returns the digest of a member's log at an LSN, which the member must not have trimmed.
func (c *client) digestAt(ctx context.Context, m consensus.Member, lsn consensus.LSN) (digest consensus.Digest, err error) {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	got := errors.New("got it")
	err = c.opts.Peers.All.Follow(ctx, m, lsn, func(entries []consensus.Entry) error {
		digest = entries[0].Digest
		return got
	})
	if errors.Is(err, got) {
		return digest, nil
	}
	return digest, err
}

// complete adds members' signatures of an attestation until it is proven, or no member is left.
func (c *client) complete(ctx context.Context, spec consensus.Spec, a snapshot.Attestation, have []snapshot.Signature) (_ []snapshot.Signature, proven bool) {
	if a.Proven(spec, have) {
		return have, true
	}
	for t := range c.answers(ctx, spec, a) {
		if t.stateHash == a.StateHash {
			if have = slices.Insert(slices.Clip(have), 0, t.signature); a.Proven(spec, have) {
				return have, true
			}
		}
	}
	return have, false
}

// An answer is a state hash with a member's signature.
type answer struct {
	stateHash consensus.Digest
	signature snapshot.Signature
}

// answers asks the other members of a spec for their hashes of the state and LSN in an attestation. It
// yields the valid answers as they arrive.
func (c *client) answers(ctx context.Context, spec consensus.Spec, about snapshot.Attestation) iter.Seq[answer] {
	return func(yield func(answer) bool) {
		ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
		arrived := make(chan *answer, len(spec.Members))
		var asking sync.WaitGroup
		defer asking.Wait()
		defer cancel()
		for _, m := range spec.Members {
			asking.Go(func() { arrived <- c.answerOf(ctx, m, about) })
		}
		for range spec.Members {
			if t := <-arrived; t != nil && !yield(*t) {
				return
			}
		}
	}
}

func (c *client) answerOf(ctx context.Context, m consensus.Member, a snapshot.Attestation) *answer {
	if c.opts.Peers == nil || m.NodeKey.Equal(c.opts.Peers.PublicKey()) {
		return nil
	}
	t := &answer{signature: snapshot.Signature{Key: m.NodeKey}}
	var err error
	t.stateHash, t.signature.Signature, err = c.opts.Peers.All.Attestation(ctx, m, a.State, a.LSN)
	if a.StateHash = t.stateHash; err != nil || !a.SignedBy(t.signature) {
		return nil
	}
	return t
}
