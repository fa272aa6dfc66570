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

// A history is the list of segments as a server knows it. It is never modified.
type history struct {
	segments []consensus.Segment    // by epoch, from 1
	ends     []consensus.SegmentEnd // of all segments but the last
}

func (h history) last() consensus.Segment { return h.segments[len(h.segments)-1] }

// has reports whether a segment, which may lack its base, is in the history.
func (h history) has(seg consensus.Segment) bool {
	return seg.Epoch <= consensus.Epoch(len(h.segments)) && h.segments[seg.Epoch-1].Identity == seg.Identity
}

// ended returns the history in which a valid end ends an epoch.
func (h history) ended(epoch consensus.Epoch, end consensus.SegmentEnd) history {
	return history{
		segments: append(slices.Clip(h.segments[:epoch]), *end.Next(h.segments[epoch-1])),
		ends:     append(slices.Clip(h.ends[:epoch-1]), end),
	}
}

// live reports whether members may still need the acceptors of a segment. A sealed engine runs until
// all members know the Seal. A recovery fences its segment at once.
func (h history) live(seg consensus.Segment) bool {
	last := h.last()
	return seg.Epoch > last.Epoch || h.has(seg) && (seg.Epoch == last.Epoch || seg.Epoch+1 == last.Epoch && last.Recovery == 0)
}

// final returns the last epoch that no recovery can replace: a Seal began it, and it has ordered.
// begun is the identity of a segment that is known to have ordered.
func (h history) final(begun consensus.Digest) consensus.Epoch {
	for i, seg := range slices.Backward(h.segments) {
		if sealed := i < len(h.ends) && h.ends[i].Recovery == nil; seg.Recovery == 0 && (sealed || seg.Identity == begun) {
			return seg.Epoch
		}
	}
	return 1
}

// choose returns the end of an epoch among the history's own end and those that other nodes report;
// nil if there is none. The recovery with the highest count wins, unless the segment after another
// end has begun.
func (h history) choose(epoch consensus.Epoch, told []consensus.SegmentEnd, begun func(consensus.Segment) bool) *consensus.SegmentEnd {
	seg, count := h.segments[epoch-1], uint64(0)
	for _, earlier := range h.segments[:epoch] {
		count = max(count, earlier.Recovery)
	}
	all := told
	if epoch <= consensus.Epoch(len(h.ends)) {
		all = append([]consensus.SegmentEnd{h.ends[epoch-1]}, told...)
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

// learn asks the members how the segments after the final one have ended, and extends the history. It
// returns only errors that end the server.
func (s *Server) learn(ctx context.Context) error {
	h := s.now().history
	if last := h.last(); h.final(s.begun) < last.Epoch && last.Recovery == 0 && s.hasBegun(ctx, last) {
		s.begun = last.Identity
	}
	for epoch := h.final(s.begun); epoch <= h.last().Epoch; epoch++ {
		seg := h.segments[epoch-1]
		asking, cancel := context.WithTimeout(ctx, askTimeout)
		told, err := s.peers.SegmentEnds(asking, seg)
		cancel()
		if errors.Is(err, consensus.ErrVersion) && epoch == h.last().Epoch && s.serves(seg) {
			return err
		} else if err != nil {
			s.logger.Debug("no member answers whether the segment has ended", "segment", epoch, "err", err)
		}
		end := h.choose(epoch, told, func(next consensus.Segment) bool { return s.hasBegun(ctx, next) })
		if end == nil || h.has(*end.Next(seg)) {
			continue
		}
		h = h.ended(epoch, *end)
		if err := s.checkpoint.Verify(h.segments); err != nil {
			return err
		}
		if err := s.adopt(h); err != nil {
			return err
		}
	}
	return nil
}

// adopt stores a history whose last end is new, and joins its last segment.
func (s *Server) adopt(h history) error {
	s.change.Lock()
	defer s.change.Unlock()
	last := h.last()
	if err := s.disk.setEnd(last.Epoch-1, h.ends[last.Epoch-2]); err != nil {
		return err
	}
	s.logger.Info("log segment", "segment", last.Epoch, "lsn", last.Base, "engine", last.Spec.Engine, "serves", s.serves(last))
	s.publish(func(st *state) { st.history = h })
	return s.matchSegments()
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
