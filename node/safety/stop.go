package safety

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"

	"ledgerd/consensus"
)

// The refusals of MayStop.
var (
	// ErrNotNow means that the other nodes must first return or catch up.
	ErrNotNow = errors.New("this node may not stop now")
	// ErrNever means that the network needs the node even while all others are well.
	ErrNever = errors.New("the network has no substitute for this node")
)

// MayStop returns nil if the log, and each application that runs on the node with a key, go on without
// that node. Otherwise it returns an ErrNotNow or an ErrNever. An application that has stopped on the
// node is no obstacle, because a restart may be its cure. The other arguments are as in Assess.
func MayStop(segments []consensus.Segment, answers []*consensus.Status, key ed25519.PublicKey) error {
	spec := segments[len(segments)-1].Spec
	self := spec.Place(key)
	if !spec.HasNodeKeys() {
		return fmt.Errorf("%w: it orders alone", ErrNever)
	} else if self < 0 {
		return Assess(segments, answers).mayLeave(key)
	}
	own, answers := answers[self], slices.Clone(answers)
	for place, s := range answers {
		// If all disks refuse writes, the cure may need a restart of each node. They all still vote.
		if own != nil && own.Health.Refuses != "" && s != nil && (s.Notice == "" || s.Notice == full(s.Health)) {
			answers[place] = new(*s)
			answers[place].Notice, answers[place].Health = "", consensus.Health{Apps: s.Health.Apps}
		}
	}
	if own != nil { // it remains a witness
		answers[self] = new(*own)
		answers[self].Notice = "it stops"
	}
	n, needs := Assess(segments, answers), spec.Guarantees().Needs
	if !spec.MayOrder(n.set(func(place int) bool { return place != self })) {
		return fmt.Errorf("%w: the log needs %s", ErrNever, needs)
	}
	if !spec.MayOrder(n.set(n.counts)) {
		errs := []error{fmt.Errorf("%w: the log needs %s", ErrNotNow, needs)}
		for place, m := range spec.Nodes() {
			if place != self && !n.counts(place) {
				errs = append(errs, fmt.Errorf("%v does not count: %.500q", m, n.Uncounted[place]))
			}
		}
		return errors.Join(errs...)
	}
	var never error // comes last, so that the caller waits for all that waiting can cure
	for _, app := range n.Safety().Apps {
		writers := n.writers(app.Name)
		switch _, runs := running(own, app.Name); {
		case !runs || !slices.Contains(writers, self):
		case len(writers) == 1:
			never = fmt.Errorf("%w: it is the only member among %s.writers", ErrNever, app.Name)
		case !slices.ContainsFunc(writers, func(place int) bool { return n.serves(place, app.Name) }):
			return fmt.Errorf("%w: no other member is ready to serve %s", ErrNotNow, app.Name)
		}
	}
	return never
}

// mayLeave is MayStop for a node outside of the last segment.
func (n *Network) mayLeave(key ed25519.PublicKey) error {
	for _, seg := range slices.Backward(n.segments) {
		switch place := seg.Spec.Place(key); {
		case place < 0:
			continue
		case !n.spec.HoldsHistory(n.set(func(p int) bool { return n.answers[p] != nil && n.answers[p].Epoch >= n.epoch })):
			return fmt.Errorf("%w: it has left, but too few members confirm that they have the earlier entries", ErrNotNow)
		case seg.Spec.IsServer(place) && !n.spec.MembersSuffice():
			return fmt.Errorf("%w: the members are too few to replace its copies of earlier entries; back up a member first", ErrNever)
		}
		break
	}
	return nil
}
