package logserver

import (
	"context"
	"errors"
	"slices"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/virtual"
)

// askTimeout bounds a question to the members.
const askTimeout = 2 * time.Second

// A chain is the list of segments as a server knows it. It is never modified.
type chain struct {
	segments []consensus.Segment    // by epoch, from 1
	ends     []consensus.SegmentEnd // of all segments but the last
}

func (c chain) last() consensus.Segment { return c.segments[len(c.segments)-1] }

// has reports whether a segment, which may lack its base, is in the chain.
func (c chain) has(seg consensus.Segment) bool {
	return int(seg.Epoch) <= len(c.segments) && c.segments[seg.Epoch-1].Identity == seg.Identity
}

// ended returns the chain in which a valid end ends an epoch.
func (c chain) ended(epoch consensus.Epoch, end consensus.SegmentEnd) chain {
	return chain{
		segments: append(slices.Clip(c.segments[:epoch]), *end.Next(c.segments[epoch-1])),
		ends:     append(slices.Clip(c.ends[:epoch-1]), end),
	}
}

// live reports whether members may still need the acceptors of a segment. A sealed engine runs until
// all members know the Seal. A recovery fences its segment at once.
func (c chain) live(seg consensus.Segment) bool {
	last := c.last()
	return seg.Epoch > last.Epoch || c.has(seg) && (seg.Epoch == last.Epoch || seg.Epoch+1 == last.Epoch && last.Recovery == 0)
}

// final returns the last epoch that no recovery can replace: a Seal began it, and it has ordered.
// begun is the identity of a segment that is known to have ordered.
func (c chain) final(begun consensus.Digest) consensus.Epoch {
	for i, seg := range slices.Backward(c.segments) {
		if sealed := i < len(c.ends) && c.ends[i].Recovery == nil; seg.Recovery == 0 && (sealed || seg.Identity == begun) {
			return seg.Epoch
		}
	}
	return 1
}

// choose returns the end of an epoch among the chain's own end and those that other nodes report;
// nil if there is none. The recovery with the highest count wins, unless the segment after another
// end has begun.
func (c chain) choose(epoch consensus.Epoch, told []consensus.SegmentEnd, begun func(consensus.Segment) bool) *consensus.SegmentEnd {
	seg, count := c.segments[epoch-1], uint64(0)
	for _, earlier := range c.segments[:epoch] {
		count = max(count, earlier.Recovery)
	}
	all := told
	if int(epoch) <= len(c.ends) {
		all = append([]consensus.SegmentEnd{c.ends[epoch-1]}, told...)
	}
	var best *consensus.SegmentEnd
	for _, end := range all {
		if r := end.Recovery; r != nil && r.Count > count {
			best, count = &end, r.Count
		} else if r == nil && best == nil {
			best = &end
		}
	}
	for _, end := range all {
		if best == nil || best.Recovery == nil {
			break
		}
		if next := *end.Next(seg); next.Identity != best.Next(seg).Identity && begun(next) {
			return &end
		}
	}
	return best
}

// learn asks the members how the segments after the final one have ended, and extends the chain. It
// returns only errors that end the server.
func (s *Server) learn(ctx context.Context) error {
	c := s.now().chain
	if last := c.last(); c.final(s.begun) < last.Epoch && last.Recovery == 0 && s.hasBegun(ctx, last) {
		s.begun = last.Identity
	}
	for epoch := c.final(s.begun); epoch <= c.last().Epoch; epoch++ {
		seg := c.segments[epoch-1]
		asking, cancel := context.WithTimeout(ctx, askTimeout)
		told, err := s.peers.SegmentEnds(asking, seg)
		cancel()
		if errors.Is(err, consensus.ErrVersion) && epoch == c.last().Epoch && s.serves(seg) {
			return err
		} else if err != nil {
			s.logger.Debug("no member answers whether the segment has ended", "segment", epoch, "err", err)
		}
		end := c.choose(epoch, told, func(next consensus.Segment) bool { return s.hasBegun(ctx, next) })
		if end == nil || c.has(*end.Next(seg)) {
			continue
		}
		c = c.ended(epoch, *end)
		if err := s.checkpoint.Verify(c.segments); err != nil {
			return err
		}
		if err := s.adopt(c); err != nil {
			return err
		}
	}
	return nil
}

// adopt stores a chain whose last end is new, and joins its last segment.
func (s *Server) adopt(c chain) error {
	s.change.Lock()
	defer s.change.Unlock()
	last := c.last()
	if err := s.disk.setEnd(last.Epoch-1, c.ends[last.Epoch-2]); err != nil {
		return err
	}
	s.logger.Info("log segment", "segment", last.Epoch, "lsn", last.Base, "engine", last.Spec.Engine, "serves", s.serves(last))
	s.publish(func(st *state) { st.chain = c })
	return s.matchChain()
}

// hasBegun reports whether the members of a segment prove that it has begun.
func (s *Server) hasBegun(ctx context.Context, seg consensus.Segment) bool {
	introduce := func(next ...consensus.Segment) {
		s.change.Lock()
		defer s.change.Unlock()
		s.publish(func(st *state) { st.asked = next })
	}
	if !s.now().has(seg) {
		introduce(seg)
		defer introduce()
	}
	begun, _ := virtual.AskStart(ctx, seg, func(ctx context.Context, m consensus.Member) (consensus.StartAttestation, error) {
		return s.peers.StartAttestation(ctx, m, seg)
	})
	return begun
}
