package node

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/peer"
	"ledgerd/consensus/wait"
	"ledgerd/node/home"
	"ledgerd/node/snapshot"
	"ledgerd/node/specs"
)

// This file proves states: a node uses a state of another node only if one more member than may lie
// has signed its fingerprint (snapshot.Attestation). Each node also compares its own applications with
// the members'.

// witness implements peer.Attester.
func (n *Node) witness(ctx context.Context, state string, lsn consensus.LSN) (consensus.Digest, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	s, err := n.statement(ctx, state, lsn)
	if err != nil {
		return consensus.Digest{}, nil, err
	}
	return s.StateHash, s.Sign(n.peers.Key).Signature, nil
}

// statement returns what this node knows of a state at an LSN. It waits until the node is there.
func (n *Node) statement(ctx context.Context, state string, lsn consensus.LSN) (s snapshot.Attestation, err error) {
	s = snapshot.Attestation{Network: n.opts.Genesis.ID, LSN: lsn, State: state}
	if state == consensus.AppLog {
		for n.log.Status().Tail <= lsn && err == nil {
			err = wait.Sleep(ctx, 10*time.Millisecond)
		}
		log, failed := n.log.Snapshot(ctx, lsn)
		if err = cmp.Or(err, failed); err == nil {
			s.Digest, s.StateHash = log.Digest(), log.StateHash()
		}
		return s, err
	}
	open, _ := n.appsNow()
	for _, r := range open {
		if filepath.Base(r.dir) != state || !r.applier.Checked() {
			continue
		}
		if err = r.applier.Problem(); err == nil {
			err = r.applier.WaitApplied(ctx, lsn)
		}
		if err != nil {
			return s, fmt.Errorf("%w: %v", peer.ErrNotServing, err)
		}
		if s.StateHash, err = r.applier.StateHashAt(lsn); err == nil {
			s.Digest, err = n.log.DigestAt(ctx, lsn)
		}
		return s, err
	}
	return s, fmt.Errorf("%w: this node does not run the state %.64q", peer.ErrNotServing, state)
}

// A testimony is a member's signed fingerprint.
type testimony struct {
	stateHash consensus.Digest
	signature snapshot.Signature
}

// testimonies asks the other members of a spec for their fingerprints at the place of a statement.
// It yields the valid answers as they arrive.
func (n *Node) testimonies(ctx context.Context, spec consensus.Spec, about snapshot.Attestation) iter.Seq[testimony] {
	return func(yield func(testimony) bool) {
		ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
		answers := make(chan *testimony, len(spec.Members))
		var asking sync.WaitGroup
		defer asking.Wait()
		defer cancel()
		for _, m := range spec.Members {
			asking.Go(func() { answers <- n.testimonyOf(ctx, m, about) })
		}
		for range spec.Members {
			if t := <-answers; t != nil && !yield(*t) {
				return
			}
		}
	}
}

func (n *Node) testimonyOf(ctx context.Context, m consensus.Member, s snapshot.Attestation) *testimony {
	if n.peers == nil || m.NodeKey.Equal(n.peers.PublicKey()) {
		return nil
	}
	t := &testimony{signature: snapshot.Signature{Key: m.NodeKey}}
	var err error
	t.stateHash, t.signature.Signature, err = n.peers.All.Attestation(ctx, m, s.State, s.LSN)
	if s.StateHash = t.stateHash; err != nil || !s.SignedBy(t.signature) {
		return nil
	}
	return t
}

// complete adds members' signatures of a statement until it is proven, or no member is left.
func (n *Node) complete(ctx context.Context, spec consensus.Spec, s snapshot.Attestation, have []snapshot.Signature) (_ []snapshot.Signature, proven bool) {
	if s.Proven(spec, have) {
		return have, true
	}
	for t := range n.testimonies(ctx, spec, s) {
		if t.stateHash == s.StateHash {
			if have = slices.Insert(slices.Clip(have), 0, t.signature); s.Proven(spec, have) {
				return have, true
			}
		}
	}
	return have, false
}

// source returns the source of this node's snapshots. A stopped node signs them alone.
func (n *Node) source() (snapshot.Source, error) {
	s := snapshot.Source{Log: n.log, Capture: n.capture, Catalog: n.catalog}
	if !n.opts.Genesis.Spec().HasAuthors() {
		return s, nil
	}
	key, err := home.ReadKey(n.opts.Home.NodeKey())
	s.Key, s.Prove = key, func(ctx context.Context, s snapshot.Attestation) []snapshot.Signature {
		segments := consensus.SegmentsAt(n.log.Segments(), s.LSN)
		signatures, proven := n.complete(ctx, segments[len(segments)-1].Spec, s, []snapshot.Signature{s.Sign(key)})
		if !proven && !n.stopped {
			n.opts.Logger.Warn("too few members have signed a snapshot, so other nodes may refuse it", "state", s.State, "lsn", uint64(s.LSN))
		}
		return signatures
	}
	return s, err
}

// prove returns a snapshot.ErrUnproven unless members have signed what a file says about these
// applications. They are members of the last segment in chain. If those cannot lie, the members of the
// file's last segment count too. The caller has verified both segments.
func (n *Node) prove(ctx context.Context, f *snapshot.File, segments []consensus.Segment, apps ...string) error {
	then, now := f.State.Segments[len(f.State.Segments)-1], segments[len(segments)-1]
	signers := []consensus.Spec{now.Spec}
	if now.Epoch != then.Epoch && now.Spec.MaxByzantine() == 0 {
		signers = []consensus.Spec{then.Spec, now.Spec}
	}
	if !slices.ContainsFunc(signers, consensus.Spec.HasAuthors) {
		return nil
	}
	for _, app := range apps {
		s, signatures := f.Attestation(app)
		if !slices.ContainsFunc(signers, func(spec consensus.Spec) bool {
			_, proven := n.complete(ctx, spec, s, signatures)
			return proven
		}) {
			return fmt.Errorf("%w: fewer than %d members have signed its state of %s", snapshot.ErrUnproven, signers[0].MaxByzantine()+1, app)
		}
		if kind, _ := n.catalog.App(app); kind.Trusts != nil {
			if m, member := then.Spec.Member(f.Maker()); !member || !kind.Trusts(consensus.Params(segments, app, now.Epoch), m.String()) {
				return fmt.Errorf("%w: %s takes snapshots only from the members that it trusts", snapshot.ErrUnproven, app)
			}
		}
	}
	return nil
}

// proveAll is prove for the whole content of a file.
func (n *Node) proveAll(ctx context.Context, f *snapshot.File) error {
	if err := f.State.Verify(n.opts.Genesis.ID, n.opts.Genesis.Spec()); err != nil {
		return err
	}
	return n.prove(ctx, f, n.extend(ctx, n.goesOn(f.State)), append(strings.Split(f.Apps, ","), consensus.AppLog)...)
}

// extend appends the segments that other nodes know after a chain, and accepts their members as peers.
// Without them a Byzantine member would choose its signers by the LSN of its file.
func (n *Node) extend(ctx context.Context, segments []consensus.Segment) []consensus.Segment {
	for n.peers != nil {
		n.peers.Follow(segments, nil)
		last := segments[len(segments)-1]
		asking, cancel := context.WithTimeout(ctx, confirmTimeout)
		ends, _ := n.peers.All.SegmentEnds(asking, last) // a backup must be usable when no node is left
		cancel()
		if len(ends) == 0 {
			break
		}
		segments = append(slices.Clip(segments), *ends[len(ends)-1].Next(last))
	}
	return segments
}

// runsElsewhere reports whether an honest other member has applied the log up to an LSN to a state.
func (n *Node) runsElsewhere(ctx context.Context, state string, lsn consensus.LSN) bool {
	digest, err := n.log.DigestAt(ctx, lsn)
	if err != nil {
		return false
	}
	spec, answers := specs.Last(n.log), 0
	for range n.testimonies(ctx, spec, snapshot.Attestation{Network: n.opts.Genesis.ID, LSN: lsn, Digest: digest, State: state}) {
		if answers++; answers > spec.MaxByzantine() {
			return true
		}
	}
	return false
}

// auditEvery is the interval at which a changed application is compared with the members'.
const auditEvery = 5 * time.Second

// audit compares the non-essential applications with the members', until ctx ends. It stops an
// application that has diverged, and the node then repairs it.
func (n *Node) audit(ctx context.Context) error {
	if n.peers == nil {
		return nil
	}
	agreed := make(map[string]consensus.Digest)
	for range wait.Ticks(ctx, auditEvery) {
		open, _ := n.appsNow()
		for name, r := range open {
			if r.kind.Essential {
				continue
			}
			own, err := n.statement(ctx, filepath.Base(r.dir), r.applier.Applied())
			if err == nil && own.LSN > 0 && own.StateHash != agreed[name] && n.compare(ctx, r, own) {
				agreed[name] = own.StateHash
			}
		}
	}
	return nil
}

// compare reports whether enough members have this node's fingerprint (consensus invariant 14).
func (n *Node) compare(ctx context.Context, r running, own snapshot.Attestation) bool {
	spec, votes := specs.Last(n.log), make(map[consensus.Digest]int)
	if _, member := spec.Member(n.peers.PublicKey()); member {
		votes[own.StateHash]++
	}
	for t := range n.testimonies(ctx, spec, own) {
		if votes[t.stateHash]++; t.stateHash == own.StateHash && votes[t.stateHash] >= spec.ReportQuorum() {
			break
		} else if votes[t.stateHash] >= spec.ReportQuorum() {
			r.applier.Fail(fmt.Errorf("%w: %d of %d members have the fingerprint %v after lsn %d, here it is %v",
				consensus.ErrDiverged, votes[t.stateHash], len(spec.Members), t.stateHash, own.LSN, own.StateHash))
			return false
		}
	}
	if len(votes) > 1 && votes[own.StateHash] < spec.ReportQuorum() {
		n.opts.Logger.Error("the members differ in the state of an application", "app", r.kind.Name, "lsn", uint64(own.LSN))
	}
	return votes[own.StateHash] >= spec.ReportQuorum()
}
