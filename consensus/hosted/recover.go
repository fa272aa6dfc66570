package hosted

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/store"
)

// This file has the engine's work on segments that it does not order: for a recovery, and after their end.

// Create implements engine.Hosted.
func (e *Engine) Create(ctx context.Context, seg consensus.Segment) error {
	if err := e.create(ctx, seg); err != nil {
		return e.describe(seg, err)
	}
	return nil
}

// Check implements engine.Hosted.
func (e *Engine) Check(ctx context.Context, st *store.Store, seg consensus.Segment) (sound, frames uint64, err error) {
	at, disk := point{Next: seg.Base}, store.DiskUnmarked
	if st != nil {
		replica, err := st.Replica(seg.Epoch)
		if err != nil {
			return 0, 0, err
		}
		at = pointOf(replica.Position())
		replica.Close()
		if _, disk, err = st.Disk(); err != nil {
			return 0, 0, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, scrubTime+8*callTimeout)
	defer cancel()
	err = e.with(ctx, seg, func(host Sequence) error {
		asking, cancel := context.WithTimeout(ctx, 4*callTimeout)
		defer cancel()
		if err := host.Check(asking); err != nil {
			return err
		}
		s, err := locate(asking, host, seg, at, 0)
		if errors.Is(err, ErrLost) && disk == store.DiskNew { // the first start creates the sequence
			return nil
		} else if err == nil {
			frames = s.Next - s.First.Position
			sound, err = scrub(ctx, host, seg, s.Bounds)
		}
		return err
	})
	if err != nil {
		return 0, 0, e.describe(seg, err)
	}
	return sound, frames, nil
}

const scrubTime = time.Minute

// scrub checks frames until scrubTime has passed, or a trim overtakes it. It returns their number.
func scrub(ctx context.Context, host Sequence, seg consensus.Segment, b Bounds) (uint64, error) {
	next := b.First.Position
	for begun := time.Now(); next < b.Next && time.Since(begun) < scrubTime; {
		frames, err := host.Read(ctx, next)
		if err == nil && len(frames) == 0 { // a driver need not tell a trim from a loss
			now, failed := host.Bounds(ctx, b.Next)
			err = cmp.Or(failed, now.First.Trimmed(next), Missing(next))
		}
		if errors.Is(err, consensus.ErrTrimmed) {
			break
		}
		for ; err == nil && len(frames) > 0; frames, next = frames[1:], next+1 {
			_, err = decodeFrame(seg, next, frames[0])
		}
		if err != nil {
			return 0, err
		}
	}
	return min(next, b.Next) - b.First.Position, nil
}

// Unapplied implements engine.Hosted. Each page has a connection of its own.
func (e *Engine) Unapplied(ctx context.Context, st *store.Store, seg consensus.Segment) (engine.Unapplied, error) {
	replica, err := st.Replica(seg.Epoch)
	if err != nil {
		return engine.Unapplied{}, err
	}
	defer replica.Close()
	at := replica.Position()
	r := &rest{engine: e, seg: seg, replica: replica, at: pointOf(at)}
	err = e.with(ctx, seg, func(host Sequence) error {
		s, err := locate(ctx, host, seg, r.at, at.Applied)
		r.position, r.end, r.first = s.next, s.Next, s.First.Position
		r.unmatched = s.last == nil && r.at.Next > seg.Base
		return err
	})
	if err != nil {
		return engine.Unapplied{}, e.describe(seg, err)
	}
	page, err := r.page(ctx)
	if len(page.Items) > 0 && !at.Started { // the SegmentStart may lie before the first frame that was read
		page.Items = slices.Insert(page.Items, 0, store.Item{Record: consensus.SegmentStart(seg)})
		page.Indexes = slices.Insert(page.Indexes, 0, page.Indexes[0])
	}
	return page, err
}

// rest reads the frames after a log, up to the position end.
type rest struct {
	engine               *Engine
	seg                  consensus.Segment
	replica              *store.Replica
	at                   point
	first, position, end uint64
	unmatched            bool  // the log has entries of the segment, and no frame so far has had the last one
	failed               error // of the frame at position
}

// page returns the next items. The good frames before a bad one have a page of their own.
func (r *rest) page(ctx context.Context) (u engine.Unapplied, err error) {
	if r.failed == nil && r.position < r.end {
		r.failed = r.engine.with(ctx, r.seg, func(host Sequence) error { return r.read(ctx, host, &u) })
	}
	if errors.Is(r.failed, errFenced) {
		r.failed, r.end = nil, r.position
	}
	if r.failed != nil && len(u.Items) == 0 {
		return u, r.engine.describe(r.seg, r.failed)
	}
	if u.Index = r.end; r.position < r.end {
		u.Rest = func() (engine.Unapplied, error) { return r.page(ctx) }
	}
	return u, nil
}

func (r *rest) read(ctx context.Context, host Sequence, u *engine.Unapplied) error {
	ctx, cancel := context.WithTimeout(ctx, 4*callTimeout)
	defer cancel()
	frames, err := host.Read(ctx, r.position)
	if err == nil && len(frames) == 0 {
		err = fmt.Errorf("%w: frame %d is missing", ErrLost, r.position)
	}
	for _, raw := range frames {
		f, err := decodeFrame(r.seg, r.position, raw)
		if err != nil {
			return err
		}
		items, err := f.after(r.at, r.first, r.replica)
		if errors.Is(err, consensus.ErrTrimmed) {
			u.End = r.endLSN(ctx, host, f)
		} else if errors.Is(err, errFenced) && r.position == r.first && r.first > 0 {
			return errors.New("it has deleted all frames but a fence, because a recovery has already ended this epoch")
		} else if errors.Is(err, errFenced) && r.unmatched {
			return lostEnd(r.position, r.at)
		}
		if err != nil {
			return err
		}
		r.at, r.position, r.unmatched = f.After, r.position+1, false
		index := max(r.position, r.replica.Applied()) // the store's position is a guess, and must not decrease
		u.Items, u.Indexes = append(u.Items, items...), append(u.Indexes, slices.Repeat([]uint64{index}, len(items))...)
	}
	return err
}

// endLSN returns engine.Unapplied.End, by the last readable frame that is no fence. f is the frame at r.position.
func (r *rest) endLSN(ctx context.Context, host Sequence, f *frame) consensus.LSN {
	for position := r.end - 1; position > f.Position && ctx.Err() == nil; position-- {
		if later, err := readFrame(ctx, host, r.seg, position); err == nil && len(later.items) > 0 {
			f = later
			break
		}
	}
	if slices.ContainsFunc(f.items, func(item store.Item) bool { return consensus.IsSeal(item.Record) }) {
		return max(f.Before.Next, f.After.Next-1) // a void Seal has no LSN
	}
	return f.After.Next
}

// Fence implements engine.Hosted. A fence is a frame without records.
func (e *Engine) Fence(ctx context.Context, seg consensus.Segment) (placed bool, err error) {
	self, member := seg.Spec.Member(e.Key)
	if !member {
		return false, fmt.Errorf("%w: only a member of epoch %d can sign a fence", consensus.ErrNotMember, seg.Epoch)
	}
	ctx, cancel := context.WithTimeout(ctx, 4*callTimeout)
	defer cancel()
	err = e.with(ctx, seg, func(host Sequence) (err error) {
		placed, err = e.fence(ctx, host, seg, self.ID)
		return err
	})
	if errors.Is(err, ErrLost) { // without the advice to recover, which the operator has followed
		err = errors.New(err.Error() + "; the fence matters only if that data returns")
	}
	if err != nil {
		return false, e.describe(seg, err)
	}
	return placed, nil
}

func (e *Engine) fence(ctx context.Context, host Sequence, seg consensus.Segment, self uint64) (placed bool, err error) {
	b, err := host.Bounds(ctx, 0)
	if err != nil {
		return false, err
	}
	if b.Next > b.First.Position {
		if last, err := readFrame(ctx, host, seg, b.Next-1); err == nil && len(last.items) == 0 {
			return false, nil
		}
	}
	f := &frame{header: header{Cursor: Cursor{Position: b.Next}, Writer: self}}
	for f.sign(seg, e.key); ; f.sign(seg, e.key) { // without a read in between, or a busy writer would always win
		if err := host.Put(ctx, f.Position, f.raw); !errors.Is(err, ErrTaken) {
			return err == nil, err
		}
		if b, err = host.Bounds(ctx, f.Position); err != nil {
			return false, err
		}
		f.Position = b.Next
	}
}

// Release implements engine.Hosted. The last frame stays, so that nobody can begin the
// sequence again (invariant 5).
func (e *Engine) Release(ctx context.Context, seg consensus.Segment) error {
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	err := e.with(ctx, seg, func(host Sequence) error {
		b, err := host.Bounds(ctx, 0)
		if err != nil || b.Next == 0 {
			return err
		}
		return host.Trim(ctx, Cursor{Position: b.Next - 1})
	})
	if err != nil && !errors.Is(err, ErrLost) {
		return e.describe(seg, err)
	}
	return nil
}

const releaseTimeout = 120 * callTimeout
