package recovery

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/node/request"
	"ledgerd/node/specs"
)

// errContradiction means that two survivors have different logs, and neither is a prefix of the
// other.
var errContradiction = errors.New("the survivors' logs contradict each other")

// errUnmerged means that no status has the slots of all surviving members.
var errUnmerged = errors.New("the survivors' slots are not merged")

const howToRepeat = "to repeat a recovery, make every status with --epoch and the epoch that lost its quorum"

// A Proposal is a recovery with information for the administrators who sign it.
type Proposal struct {
	consensus.Recovery
	Dead     consensus.Segment
	From     Status   // the survivor that has the whole recovered log
	Warnings []string // what may be lost, and what to do
	Loss     string   // for request.AskedRecovery

	moves    bool                // members get other addresses, so the dead segment may be unable to order
	repeated bool                // it replaces an earlier recovery of the dead segment
	replaced []consensus.Segment // the survivors' segments after the dead one
}

// Propose makes a recovery from the longest log of the survivors. The surviving members become the
// next members, unless the change has others. Only the log servers that were read stay. Errors:
// errContradiction, errUnmerged, and the errors of invalid arguments.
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
	segments, _, err := best.decodeSegments()
	if err != nil {
		return Proposal{}, err
	}
	p := Proposal{Dead: segments[len(segments)-1], From: best, moves: len(change.Update) > 0}
	count, err := p.compare(survivors, segments)
	if err != nil {
		return Proposal{}, err
	}
	p.repeated = count > 0 && !slices.ContainsFunc(segments, func(s consensus.Segment) bool { return s.Recovery == count })
	if len(change.Names) == 0 && len(change.Members) == 0 {
		if change.Names = p.surviving(survivors, change.Replace); len(change.Names)+len(change.Add)+len(change.Organisations.Add) == 0 {
			return Proposal{}, fmt.Errorf("no survivor is a member of epoch %d: set --members or --add", p.Dead.Epoch)
		}
	}
	p.Recovery = consensus.Recovery{
		NetworkID: best.Network, Epoch: p.Dead.Epoch + 1, Count: count + 1, Base: best.Tail, Digest: best.Digest, UnixMilli: best.UnixMilli,
		Before: p.Dead.Spec.Hash(),
	}
	if kind, err := catalog.Engine(p.Dead.Spec.Engine); err == nil && kind.Import != nil {
		merged, err := p.merged(survivors)
		if err != nil {
			return Proposal{}, err
		}
		p.From = merged
		p.salvage([]Status{merged}, best)
	} else {
		p.salvage(survivors, best)
	}
	lost := p.lostServers()
	change.Remove = slices.Concat(change.Remove, lost) // Apply accepts a server twice
	if p.Spec, err = change.Apply(catalog, segments); err != nil {
		if len(lost) > 0 {
			err = fmt.Errorf("%s. The next segment, without %s: %w", p.loss(survivors), strings.Join(lost, ", "), err)
		}
		return Proposal{}, err
	}
	p.warn(survivors)
	if p.Loss = "all entries are kept that the proposer has found in the status files; "; p.repeated || len(p.replaced) > 0 {
		p.Loss = "all entries since an earlier recovery are given up; "
	}
	p.Loss += p.loss(survivors)
	return p, nil
}

// merged returns the survivor whose slots continue the recovery, for an engine in which no single
// member need have all. It has the slots of all surviving members of the dead segment, and among such
// survivors the most slots of other nodes and the longest log.
func (p *Proposal) merged(survivors []Status) (Status, error) {
	current := slices.DeleteFunc(slices.Clone(survivors), func(s Status) bool { return len(s.Segments) != int(p.Dead.Epoch) })
	members := slices.DeleteFunc(slices.Clone(p.Dead.Spec.Members), func(m consensus.Member) bool { return !survives(current, m) })
	longest := consensus.LSN(0) // among the members; a shorter log may end before the first slot
	for _, s := range current {
		if _, member := p.Dead.Spec.Member(ed25519.PublicKey(s.NodeKey)); member && !s.Unplaced {
			longest = max(longest, s.Tail)
		}
	}
	complete := slices.DeleteFunc(current, func(s Status) bool {
		return s.Tail < longest || slices.ContainsFunc(members, func(m consensus.Member) bool { return !s.has(m) })
	})
	if len(complete) == 0 {
		return Status{}, fmt.Errorf("%w: run `ledgerd log recover export` on each surviving member, and make each status again with --slots for the files of the others", errUnmerged)
	}
	return slices.MaxFunc(complete, func(a, b Status) int {
		return cmp.Or(cmp.Compare(a.usable(), b.usable()), cmp.Compare(a.Tail, b.Tail))
	}), nil
}

// lostServers returns the names of the log servers that cannot serve the next segment.
func (p *Proposal) lostServers() (names []string) {
	for _, m := range p.Dead.Spec.Servers {
		if !listed(p.From.Read, m) || listed(p.From.Ahead, m) {
			names = append(names, m.Name)
		}
	}
	return names
}

// salvage appends the unapplied entries of one survivor to the longest log. It takes the survivor
// that would win Raft's election, because its log has every committed entry that any survivor has.
// The lost members may have acknowledged some of them.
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
		if most == nil || u.Term > most.Term || u.Term == most.Term && p.further(u, most) {
			most, p.From = u, s
		}
	}
	if most == nil {
		return
	}
	p.Base, p.Digest, p.UnixMilli = most.Tail, most.Digest, most.UnixMilli
	if p.Dead.Spec.Quorums.Hosted {
		p.Warnings = append(p.Warnings, fmt.Sprintf("lsn %d to %d are only on the backing store, where %s has read them. The backing store must still answer when you apply the recovery on that node",
			best.Tail, most.Tail-1, p.who(p.From)))
		return
	}
	p.Warnings = append(p.Warnings, fmt.Sprintf("lsn %d to %d are only among the unapplied entries of %s. The recovery includes them, because some of them may have been acknowledged. Apply the recovery on that node too, or the other nodes wait for these entries",
		best.Tail, most.Tail-1, p.who(p.From)))
}

// further reports whether a's items reach further than b's in the same term. A survivor may have read
// only a part of a backing store's frames.
func (p *Proposal) further(a, b *Unapplied) bool {
	if p.Dead.Spec.Quorums.Hosted {
		return a.Tail > b.Tail
	}
	return a.Index > b.Index
}

// compare checks that the other survivors' logs are prefixes of the longest one. It returns the
// highest recovery count that a survivor knows.
func (p *Proposal) compare(survivors []Status, segments []consensus.Segment) (count uint64, err error) {
	for i, s := range survivors {
		other, replaced, err := s.decodeSegments()
		if err != nil {
			return 0, fmt.Errorf("survivor %d: %w", i+1, err)
		}
		if s.Network != p.From.Network {
			return 0, fmt.Errorf("%w: survivor %d is of network %v, another of %v", consensus.ErrWrongNetwork, i+1, s.Network, p.From.Network)
		}
		if s.Repeats != 0 && s.Repeats != p.Dead.Epoch {
			return 0, fmt.Errorf("%w: the status of %s repeats the recovery of epoch %d, but the longest log ends in epoch %d; %s", consensus.ErrInvalid, p.who(s), s.Repeats, p.Dead.Epoch, howToRepeat)
		}
		p.replaced = slices.Concat(p.replaced, other[min(len(segments), len(other)):], replaced)
		for e := range min(len(segments), len(other)) {
			if segments[e].Identity != other[e].Identity || segments[e].Base != other[e].Base {
				return 0, fmt.Errorf("%w: %s has another epoch %d; if this epoch was recovered, apply that recovery to all survivors first", errContradiction, p.who(s), e+1)
			}
		}
		end := min(s.Tail, p.From.Tail)
		if len(other) > len(segments) {
			next := other[len(segments)]
			if next.Recovery == 0 {
				return 0, fmt.Errorf("%w: %s has the Seal of epoch %d and ends at lsn %d, but the longest log has no such Seal", errContradiction, p.who(s), p.Dead.Epoch, s.Tail-1)
			}
			end = min(end, next.Base)
		}
		pending, err := s.pending(p.Dead.Epoch + 1)
		if err != nil {
			return 0, fmt.Errorf("survivor %d: pending recovery: %w", i+1, err)
		}
		count = max(count, s.Count, pending)
		if err := p.compareDigests(s, end); err != nil {
			if len(other) < len(segments) && segments[len(other)].Recovery != 0 {
				err = fmt.Errorf("%w; %s", err, howToRepeat)
			}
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

// surviving returns the names of the dead segment's members that survive or are replaced.
func (p *Proposal) surviving(survivors []Status, replaced []network.Member) (names []string) {
	for _, m := range p.Dead.Spec.Members {
		if survives(survivors, m) || slices.ContainsFunc(replaced, func(r network.Member) bool { return r.Name == m.Name }) {
			names = append(names, m.Name)
		}
	}
	return names
}

// who returns the name of a survivor, or its key.
func (p *Proposal) who(s Status) string { return Name(p.Dead.Spec, s.NodeKey).Name }

func survives(survivors []Status, m consensus.Member) bool {
	return slices.ContainsFunc(survivors, func(s Status) bool { return bytes.Equal(s.NodeKey, m.NodeKey) })
}

func (p *Proposal) warn(survivors []Status) {
	p.Warnings = append(p.Warnings, p.loss(survivors))
	if len(p.From.Read) > 0 {
		p.Warnings = append(p.Warnings, fmt.Sprintf("%s has read the slots of %s", p.who(p.From), Names(p.From.Read)))
	}
	if len(p.From.Files) > 0 {
		p.Warnings = append(p.Warnings, fmt.Sprintf("the slots of %s come only from a file; if a server has run since its export, the recovery loses acknowledged entries: export it again", Names(p.From.Files)))
	}
	if p.repeated {
		p.Warnings = append(p.Warnings, fmt.Sprintf("this replaces an earlier recovery of epoch %d: all entries that were ordered since then leave the log, and are kept in files", p.Dead.Epoch))
	}
	if len(p.replaced) > 0 && p.Base <= p.replaced[0].Base {
		p.Warnings = append(p.Warnings, "this recovery brings back no entry that the earlier one lacks")
	}
	for _, why := range p.From.Unread {
		p.Warnings = append(p.Warnings, "a log server was not read, and leaves the network; start it or use --slots, and make the status again: "+why)
	}
	for _, seg := range append([]consensus.Segment{p.Dead}, p.replaced...) {
		for _, m := range seg.Spec.Members {
			fence := fmt.Sprintf("fence %v (%s) first: if it runs, the old members may continue without the new ones", m, m.PeerAddress)
			if !survives(survivors, m) && !slices.Contains(p.Warnings, fence) {
				p.Warnings = append(p.Warnings, fence)
			}
		}
	}
	for _, s := range survivors {
		if m, ok := p.Spec.Member(ed25519.PublicKey(s.NodeKey)); ok && !s.MayVote && !p.Spec.Quorums.Hosted {
			p.Warnings = append(p.Warnings, fmt.Sprintf("%v does not vote unless you apply the recovery there with --vouch: it may have voted with another disk", m))
		}
	}
}

// loss says which nodes survive, and whether the recovery loses acknowledged entries.
func (p *Proposal) loss(survivors []Status) string {
	spec, from := p.Dead.Spec, p.From
	if spec.Quorums.Hosted {
		return p.hostedLoss(survivors)
	}
	// A member with a new disk has forgotten its votes.
	voters := slices.DeleteFunc(slices.Clone(survivors), func(s Status) bool { return !s.MayVote })
	members := spec.SetOf(func(m consensus.Member) bool { return survives(voters, m) })
	servers := spec.SetOf(func(m consensus.Member) bool { return spec.IsServer(spec.Place(m.NodeKey)) && listed(from.Read, m) })
	both := spec.SetOf(func(m consensus.Member) bool { return survives(voters, m) || servers.Has(spec.Place(m.NodeKey)) })
	// The nodes of a set hold each acknowledged entry, if the others could neither write it nor let the
	// servers drop it.
	holdAll := func(set consensus.MemberSet) bool {
		return !from.Unplaced && spec.MayElect(set) && !spec.Redundant(func(place int) bool { return !set.Has(place) && !spec.IsServer(place) })
	}
	count := func(set consensus.MemberSet) (n int) {
		for place := range spec.Nodes() {
			if set.Has(place) {
				n++
			}
		}
		return n
	}
	left := fmt.Sprintf("%d of the %d members", count(members), len(spec.Members))
	if len(spec.Servers) > 0 {
		left += fmt.Sprintf(" and %d of the %d log servers", count(servers), len(spec.Servers))
	}
	left += fmt.Sprintf(" of epoch %d survive", p.Dead.Epoch)
	switch {
	case len(from.Ahead) > 0:
		return fmt.Sprintf("%s, but it has ended, as log servers know (%s): all entries after lsn %d are lost, and these servers leave the network; find a newer backup, or the missing servers",
			left, Names(from.Ahead), p.Base-1)
	case p.repeated: // the members cannot order in the dead segment, and may have new disks
	case p.moves && count(both) == len(spec.Nodes()):
		return left + ": no acknowledged entry is lost, unless a member's disk comes from a backup"
	case spec.MayOrder(both):
		return left + ", and they can order: start them, and nothing is lost. This does not hold if a member's disk comes from a backup; then " + lossOf(holdAll(servers), p.Base)
	case spec.Faults == consensus.ByzantineFaults: // a status lacks the blocks that its node has only voted for
	case holdAll(both) && !holdAll(servers):
		return left + ": no acknowledged entry is lost, unless a member's disk comes from a backup"
	}
	return left + ": " + lossOf(holdAll(servers), p.Base)
}

// hostedLoss is loss for a segment that a backing store has kept.
func (p *Proposal) hostedLoss(survivors []Status) string {
	reader, problems := "", ""
	for _, s := range survivors {
		if len(s.Segments) != int(p.Dead.Epoch) {
			continue
		}
		if s.HostProblem != "" {
			problems += fmt.Sprintf(". %s reports: %s", p.who(s), s.HostProblem)
		}
		// A backing store that ends before the base has lost frames, even if this survivor has not noticed.
		if s.HostRead && (s.Unapplied == nil && s.Tail == p.Base || s.Unapplied != nil && s.Unapplied.Tail == p.Base && s.Unapplied.Digest == p.Digest) {
			reader = p.who(s)
		}
	}
	if reader == "" {
		return fmt.Sprintf("the backing store of epoch %d was not read up to the end of the log: %s%s",
			p.Dead.Epoch, lossOf(false, p.Base), problems)
	}
	return fmt.Sprintf("%s has read the backing store of epoch %d to its end: no acknowledged entry is lost, unless the backing store has lost frames that no survivor has applied%s",
		reader, p.Dead.Epoch, problems)
}

func lossOf(none bool, base consensus.LSN) string {
	if none {
		return "the log servers hold every acknowledged entry"
	}
	return fmt.Sprintf("acknowledged entries after lsn %d may be lost", base-1)
}
