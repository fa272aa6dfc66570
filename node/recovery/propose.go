package recovery

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"

	"ledgerd/consensus"
	"ledgerd/node/request"
	"ledgerd/node/specs"
)

// errContradiction means that two survivors have different logs, and neither is a prefix of the
// other.
var errContradiction = errors.New("the survivors' logs contradict each other")

// A Proposal is a recovery with information for the administrators who sign it.
type Proposal struct {
	consensus.Recovery
	Dead     consensus.Segment
	From     Status   // the survivor with the longest log
	Warnings []string // what may be lost, and what to do
}

// Propose makes a recovery from the longest log of the survivors. The surviving members become the
// next members, unless the change has others. Errors: errContradiction, and those of invalid
// arguments.
func Propose(catalog specs.Catalog, survivors []Status, change request.Change) (Proposal, error) {
	if len(survivors) == 0 {
		return Proposal{}, errors.New("no status file given")
	}
	best := survivors[0]
	for _, s := range survivors[1:] {
		if s.Tail > best.Tail || s.Tail == best.Tail && len(s.Segments) > len(best.Segments) {
			best = s
		}
	}
	chain, err := best.chain()
	if err != nil {
		return Proposal{}, err
	}
	p := Proposal{Dead: chain[len(chain)-1], From: best}
	count, err := p.compare(survivors, chain)
	if err != nil {
		return Proposal{}, err
	}
	if len(change.Names) == 0 && len(change.Members) == 0 {
		if change.Names = p.surviving(survivors); len(change.Names) == 0 && len(change.Add) == 0 {
			return Proposal{}, fmt.Errorf("no survivor is a member of epoch %d: set --members or --add", p.Dead.Epoch)
		}
	}
	spec, err := change.Apply(catalog, chain)
	if err != nil {
		return Proposal{}, err
	}
	p.Recovery = consensus.Recovery{
		NetworkID: best.Network, Epoch: p.Dead.Epoch + 1, Count: count + 1, Base: best.Tail, Digest: best.Digest, UnixMilli: best.UnixMilli,
		Before: p.Dead.Spec.Hash(), Spec: spec,
	}
	p.salvage(survivors, best)
	p.warn(survivors)
	return p, nil
}

// salvage appends the unapplied raft entries of one survivor to the longest log. It takes the
// survivor that would win an election, because its raft log has every committed entry that any
// survivor has. The lost members may have acknowledged some of them.
func (p *Proposal) salvage(survivors []Status, best Status) {
	var most *Unapplied
	for _, s := range survivors {
		u := s.Unapplied
		if u == nil || len(s.Segments) != len(best.Segments) || u.Tail <= best.Tail {
			continue
		}
		if digest, ok := s.digestAt(best.Tail - 1); best.Tail > 1 && (!ok || digest != best.Digest) {
			p.Warnings = append(p.Warnings, fmt.Sprintf("%s has unapplied entries up to lsn %d that do not continue the longest log; the recovery omits them", p.who(s), u.Tail-1))
			continue
		}
		if most == nil || u.Term > most.Term || u.Term == most.Term && u.Index > most.Index {
			most, p.From = u, s
		}
	}
	if most == nil {
		return
	}
	p.Base, p.Digest, p.UnixMilli = most.Tail, most.Digest, most.UnixMilli
	p.Warnings = append(p.Warnings, fmt.Sprintf("lsn %d to %d are only in the raft log of %s. The recovery includes them, because some of them may have been acknowledged. Apply the recovery on that node too, or the other nodes wait for these entries",
		best.Tail, most.Tail-1, p.who(p.From)))
}

// compare checks that the other survivors' logs are prefixes of the longest one. It returns the
// highest recovery count that a survivor knows.
func (p *Proposal) compare(survivors []Status, chain []consensus.Segment) (count uint64, err error) {
	for i, s := range survivors {
		other, err := s.chain()
		if err != nil {
			return 0, fmt.Errorf("survivor %d: %w", i+1, err)
		}
		if s.Network != p.From.Network {
			return 0, fmt.Errorf("%w: survivor %d is of network %v, another of %v", consensus.ErrWrongNetwork, i+1, s.Network, p.From.Network)
		}
		for e := range min(len(chain), len(other)) {
			if chain[e].Identity != other[e].Identity || chain[e].Base != other[e].Base {
				return 0, fmt.Errorf("%w: %s has another epoch %d; if this epoch was recovered, apply that recovery to all survivors first", errContradiction, p.who(s), e+1)
			}
		}
		for _, seg := range other {
			count = max(count, seg.Recovery)
		}
		end := min(s.Tail, p.From.Tail)
		if len(other) > len(chain) {
			next := other[len(chain)]
			if next.Recovery == 0 {
				return 0, fmt.Errorf("%w: %s has the Seal of epoch %d and ends at lsn %d, but the longest log has no such Seal", errContradiction, p.who(s), p.Dead.Epoch, s.Tail-1)
			}
			end = min(end, next.Base)
		}
		pending, err := s.pending(p.Dead.Epoch + 1)
		if err != nil {
			return 0, fmt.Errorf("survivor %d: pending recovery: %w", i+1, err)
		}
		count = max(count, pending)
		if err := p.compareDigests(s, end); err != nil {
			return 0, err
		}
	}
	return count, nil
}

// compareDigests compares the log of a survivor with the longest one, below end.
func (p *Proposal) compareDigests(s Status, end consensus.LSN) error {
	compared := consensus.LSN(0)
	for _, at := range s.Digests {
		i := slices.IndexFunc(p.From.Digests, func(a At) bool { return a.LSN == at.LSN })
		if i < 0 || at.LSN >= end {
			continue
		}
		if p.From.Digests[i].Digest != at.Digest {
			return fmt.Errorf("%w: at lsn %d %s has digest %v, %s has %v",
				errContradiction, at.LSN, p.who(p.From), p.From.Digests[i].Digest, p.who(s), at.Digest)
		}
		compared = at.LSN
	}
	if compared+1 < end {
		p.Warnings = append(p.Warnings, fmt.Sprintf("%s was compared only up to lsn %d; to compare the rest, make the status of %s with --at %d",
			p.who(s), compared, p.who(p.From), end-1))
	}
	return nil
}

// surviving returns the names of the dead segment's surviving members.
func (p *Proposal) surviving(survivors []Status) (names []string) {
	for _, m := range p.Dead.Spec.Members {
		if survives(survivors, m) {
			names = append(names, m.Name)
		}
	}
	return names
}

// who returns the member name of a survivor, or its key.
func (p *Proposal) who(s Status) string {
	if m, ok := p.Dead.Spec.Member(ed25519.PublicKey(s.NodeKey)); ok {
		return m.String()
	}
	return consensus.Member{NodeKey: ed25519.PublicKey(s.NodeKey)}.String()
}

func survives(survivors []Status, m consensus.Member) bool {
	return slices.ContainsFunc(survivors, func(s Status) bool { return bytes.Equal(s.NodeKey, m.NodeKey) })
}

func (p *Proposal) warn(survivors []Status) {
	alive := len(p.surviving(survivors))
	if quorum := p.Dead.Spec.Majority(); alive >= quorum {
		p.Warnings = append(p.Warnings, fmt.Sprintf("%d of the %d members of epoch %d survive, and %d are a quorum: start them, and nothing is lost",
			alive, len(p.Dead.Spec.Members), p.Dead.Epoch, quorum))
	} else {
		p.Warnings = append(p.Warnings, fmt.Sprintf("%d of the %d members of epoch %d survive: acknowledged entries after lsn %d may be lost",
			alive, len(p.Dead.Spec.Members), p.Dead.Epoch, p.Base-1))
	}
	for _, m := range p.Dead.Spec.Members {
		if !survives(survivors, m) {
			p.Warnings = append(p.Warnings, fmt.Sprintf("fence %v (%s) first: if it runs, the old members may continue without the new ones", m, m.PeerAddress))
		}
	}
	for _, s := range survivors {
		if m, ok := p.Spec.Member(ed25519.PublicKey(s.NodeKey)); ok && !s.Vouched {
			p.Warnings = append(p.Warnings, fmt.Sprintf("%v does not vote unless you apply the recovery there with --vouch: it may have voted with another disk", m))
		}
	}
}
