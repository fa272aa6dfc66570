package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// voteTimeout is how long a reconfiguration waits after the switch for its new members to vote.
const voteTimeout = time.Minute

// awaitVotes waits until the members that a sealed request adds, or gives another disk, key or
// address, take part in ordering. The error says why a member does not.
func (r *reconfigurations) awaitVotes(ctx context.Context, q consensus.Request) error {
	segments := r.log.Segments()
	if len(segments) != int(q.Epoch) || r.peers == nil { // a later segment may have other members
		return nil
	}
	var errs []error
	deadline := time.Now().Add(voteTimeout)
	for _, m := range q.Spec.Members {
		if slices.ContainsFunc(segments[q.Epoch-2].Spec.Members, func(was consensus.Member) bool {
			return was.ID == m.ID && was.NodeKey.Equal(m.NodeKey) && was.PeerAddress == m.PeerAddress
		}) {
			continue
		}
		err := r.votes(ctx, q, m)
		for err != nil && time.Now().Before(deadline) && wait.Sleep(ctx, 20*time.Millisecond) == nil {
			err = r.votes(ctx, q, m)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%v does not vote: %v", m, err))
		}
	}
	return errors.Join(errs...)
}

// votes returns why a member does not order the requested segment, or nil.
func (r *reconfigurations) votes(ctx context.Context, q consensus.Request, m consensus.Member) error {
	s, err := r.statusOf(ctx, m, checkTimeout)
	if r.self.Equal(m.NodeKey) {
		s = r.log.Status()
	}
	switch {
	case err != nil || s.Epoch > q.Epoch:
		return err
	case s.Epoch < q.Epoch:
		return fmt.Errorf("it is still in epoch %d", s.Epoch)
	case s.Role != consensus.Orders.String() || s.Loglet.State == consensus.StateSealed:
		return errors.New(cmp.Or(s.Notice, s.Problem, "its engine has not started"))
	}
	return s.Ordering(q.Spec, r.log.Guarantees)
}
