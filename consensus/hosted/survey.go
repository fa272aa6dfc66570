package hosted

import (
	"context"
	"errors"
	"fmt"

	"ledgerd/consensus"
)

// A survey says where a node's log lies in a sequence.
type survey struct {
	Bounds
	next uint64 // the position of the first frame that the node has not applied completely
	last *frame // the frame before it, if the node's log ends with that frame
}

// readFrame returns the frame at a position that should have one.
func readFrame(ctx context.Context, host Sequence, seg consensus.Segment, position uint64) (*frame, error) {
	frames, err := host.Read(ctx, position)
	if err != nil {
		return nil, err
	}
	if len(frames) == 0 {
		return nil, fmt.Errorf("%w: frame %d is missing", ErrLost, position)
	}
	return decodeFrame(seg, position, frames[0])
}

// locate finds the end of a log in a sequence, and checks that the backing store has it (invariant
// 4). guess is probably survey.next. The node stores no position, so any copy of the log can go on.
func locate(ctx context.Context, host Sequence, seg consensus.Segment, at point, guess uint64) (s survey, err error) {
	if s.Bounds, err = host.Bounds(ctx, guess); err != nil {
		return s, err
	}
	if s.First.Position >= max(s.Next, 1) { // a trim keeps the last frame
		return s, Missing(s.First.Position)
	}
	if s.next = s.First.Position; at.Next == seg.Base && guess == 0 {
		return s, nil
	}
	// The log has all frames below s.next, and lacks entries of the frame at high.
	high, probe := s.Next, min(max(guess, s.next+1), s.Next)-1
	for ; s.next < high; probe = s.next + (high-s.next)/2 {
		f, err := readFrame(ctx, host, seg, probe)
		switch {
		case errors.Is(err, consensus.ErrTrimmed):
			return s, err
		case errors.Is(err, errBadFrame), errors.Is(err, ErrLost): // the node's next read reports it, if it matters
			high = probe
		case err != nil:
			return s, err
		case len(f.items) == 0 || f.After.Next > at.Next:
			high = probe
		case f.After == at:
			s.next, s.last = probe+1, f
			return s, nil
		case f.After.Next == at.Next:
			return s, forked(probe, at)
		default:
			s.next = probe + 1
		}
	}
	if s.next >= s.Next && at.Next > seg.Base || s.Next == 0 { // a frame may hold only the SegmentStart
		return s, lostEnd(s.Next, at)
	}
	return s, nil
}

// lostEnd returns the error for a sequence whose frames end before a node's log does.
func lostEnd(frames uint64, at point) error {
	return fmt.Errorf("%w: it has %d frames, and this node has applied more, up to lsn %d", ErrLost, frames, at.Next-1)
}
