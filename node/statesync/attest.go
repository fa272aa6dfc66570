package statesync

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/consensus/peer"
	"ledgerd/consensus/wait"
	"ledgerd/node/snapshot"
	"ledgerd/node/specs"
	"ledgerd/node/supervisor"
)

// This file attests this node's states to the other nodes, and compares its applications with the
// members'.

// attest implements peer.Attester.
func (s *Syncer) attest(ctx context.Context, state string, lsn consensus.LSN) (consensus.Digest, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	a, err := s.attestation(ctx, state, lsn)
	if err != nil {
		return consensus.Digest{}, nil, err
	}
	return a.StateHash, a.Sign(s.opts.Peers.Key).Signature, nil
}

// attestation returns what this node knows of a state at an LSN. It waits until the node is there.
func (s *Syncer) attestation(ctx context.Context, state string, lsn consensus.LSN) (a snapshot.Attestation, err error) {
	a = snapshot.Attestation{Network: s.opts.Genesis.ID, LSN: lsn, State: state}
	if state == consensus.AppLog {
		for s.log.Status().Tail <= lsn && err == nil {
			err = wait.Sleep(ctx, 10*time.Millisecond)
		}
		err = cmp.Or(err, peer.Work(ctx, func() error { // it reads the whole dedup window
			log, err := s.log.Snapshot(ctx, lsn)
			if err == nil {
				a.Digest, a.StateHash = log.Digest(), log.StateHash()
			}
			return err
		}))
		return a, err
	}
	name, id, ofFile := strings.Cut(state, snapshot.ClosedFile)
	for _, r := range s.apps.Running() {
		if r.StateName() != name || !r.Applier.Checked() {
			continue
		}
		if err = r.Applier.Problem(); err == nil {
			err = r.Applier.WaitApplied(ctx, lsn)
		}
		if err != nil {
			return a, fmt.Errorf("%w: %v", peer.ErrNotServing, err)
		}
		if ofFile {
			a.StateHash, err = closedHash(ctx, r.App, id)
		} else {
			a.StateHash, err = r.Applier.StateHashAt(lsn)
		}
		if err == nil {
			a.Digest, err = s.log.DigestAt(ctx, lsn)
		}
		return a, err
	}
	return a, fmt.Errorf("%w: this node does not run the state %.64q", peer.ErrNotServing, state)
}

// closedHash returns the hash of the closed file with a decimal ID. It waits if this node may still close that file.
func closedHash(ctx context.Context, app apps.App, decimal string) (consensus.Digest, error) {
	lister, lists := app.(filestore.Lister)
	for id, err := strconv.ParseInt(decimal, 10, 64); lists && err == nil; err = wait.Sleep(ctx, 100*time.Millisecond) {
		list := lister.Files()
		if i, found := slices.BinarySearchFunc(list.Closed, id, func(f filestore.File, id int64) int { return cmp.Compare(f.ID, id) }); found {
			return list.Closed[i].Hash, nil
		} else if id < list.Next {
			break
		}
	}
	return consensus.Digest{}, fmt.Errorf("%w: this node has no closed file %.20q", peer.ErrNotServing, decimal)
}

// RunsElsewhere reports whether another honest member has applied the log up to an LSN to a state,
// which is an apply.StateName.
func (s *Syncer) RunsElsewhere(ctx context.Context, state string, lsn consensus.LSN) bool {
	digest, err := s.log.DigestAt(ctx, lsn)
	if err != nil {
		return false
	}
	spec, answered := specs.Last(s.log), 0
	for range s.answers(ctx, spec, snapshot.Attestation{Network: s.opts.Genesis.ID, LSN: lsn, Digest: digest, State: state}) {
		if answered++; answered > spec.MaxByzantine() {
			return true
		}
	}
	return false
}

// auditEvery is the interval at which a changed application is compared with the members'.
const auditEvery = 5 * time.Second

// audit compares the non-essential applications with the members', until ctx ends. It stops an
// application that has diverged, and the supervisor then repairs it.
func (s *Syncer) audit(ctx context.Context) {
	agreed := make(map[string]consensus.Digest)
	for range wait.Ticks(ctx, auditEvery) {
		for name, r := range s.apps.Running() {
			if r.Kind.Essential {
				continue
			}
			own, err := s.attestation(ctx, r.StateName(), r.Applier.Applied())
			if err == nil && own.LSN > 0 && own.StateHash != agreed[name] && s.compare(ctx, r, own) {
				agreed[name] = own.StateHash
			}
		}
	}
}

// compare reports whether enough members have this node's state hash (consensus invariant 14).
func (s *Syncer) compare(ctx context.Context, r supervisor.Instance, own snapshot.Attestation) bool {
	spec, votes := specs.Last(s.log), make(map[consensus.Digest]int)
	if _, member := spec.Member(s.opts.Peers.PublicKey()); member {
		votes[own.StateHash]++
	}
	for t := range s.answers(ctx, spec, own) {
		if votes[t.stateHash]++; t.stateHash == own.StateHash && votes[t.stateHash] >= spec.ReportQuorum() {
			break
		} else if votes[t.stateHash] >= spec.ReportQuorum() {
			r.Applier.Fail(fmt.Errorf("%w: %d of %d members have the state hash %v after lsn %d, here it is %v",
				consensus.ErrDiverged, votes[t.stateHash], len(spec.Members), t.stateHash, own.LSN, own.StateHash))
			return false
		}
	}
	if len(votes) > 1 && votes[own.StateHash] < spec.ReportQuorum() {
		s.opts.Logger.Error("the members differ in the state of an application", "app", r.Kind.Name, "lsn", uint64(own.LSN))
	}
	return votes[own.StateHash] >= spec.ReportQuorum()
}
