package retention

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/store"
	"ledgerd/consensus/wait"
)

// This file has the node's work on the backing store of a hosted segment that has ended.

// Keys in the EngineArea of a hosted segment. The value is the segment's identity.
const keyFenced, keyReleased = "fenced", "released"

const (
	// maxHostedPause bounds the time between two attempts to reach the backing store of an ended segment.
	maxHostedPause = time.Hour

	quorumTimeout = 5 * time.Second // for the tail of the log
	memberTimeout = time.Second     // for the status of one member
)

// TidyHosted fences the hosted segments that a recovery has ended, and deletes ended segments from their
// backing stores when the members hold them. It returns when ctx ends or the storage fails.
func (k *Keeper) TidyHosted(ctx context.Context) (err error) {
	if k.opts.Peers == nil {
		return nil
	}
	defer disk.Guard(&err)
	type retry struct {
		at    time.Time
		pause time.Duration
	}
	retries := make(map[consensus.Digest]retry)
	for range wait.Ticks(ctx, chorePause) {
		segments := k.log.Segments()
		for _, seg := range segments[:len(segments)-1] {
			last := retries[seg.Identity]
			if !seg.Spec.Quorums.Hosted || time.Now().Before(last.at) {
				continue
			}
			err := k.tidySegment(ctx, segments, seg)
			if ctx.Err() != nil {
				return nil
			} else if errors.Is(err, consensus.ErrFailed) {
				k.opts.Fail(err)
				return err
			} else if err == nil {
				continue
			}
			if last.pause == 0 {
				k.opts.Logger.Warn("cannot fence or delete an ended segment on its backing store; trying again", "segment", seg.Epoch, "err", err)
			}
			pause := min(max(2*last.pause, chorePause), maxHostedPause)
			retries[seg.Identity] = retry{time.Now().Add(pause), pause}
		}
	}
	return nil
}

// tidySegment does what is due for an ended segment.
func (k *Keeper) tidySegment(ctx context.Context, segments []consensus.Segment, seg consensus.Segment) error {
	_, was := seg.Spec.Member(k.opts.Peers.PublicKey())
	_, is := segments[len(segments)-1].Spec.Member(k.opts.Peers.PublicKey())
	once := func(key string, due func() bool, do func(engine.Hosted) error) error {
		area := k.log.EngineArea(seg.Epoch)
		if done, err := area.Get([]byte(key)); err != nil || bytes.Equal(done, seg.Identity[:]) || !due() {
			return err
		}
		engine, err := k.opts.Hosted(seg)
		if err == nil {
			err = do(engine)
		}
		if err != nil {
			return err
		}
		k.opts.Logger.Info("ended segment "+key+" on its backing store", "segment", seg.Epoch)
		return area.Write(false, func(b *store.EngineBatch) error { // a late fence means that frames have returned since a release
			return errors.Join(b.Delete([]byte(keyReleased)), b.Set([]byte(key), seg.Identity[:]))
		})
	}
	err := once(keyFenced, func() bool { return was && segments[seg.Epoch].Recovery != 0 }, func(e engine.Hosted) error {
		_, err := e.Fence(ctx, seg)
		return err
	})
	if errors.Is(err, consensus.ErrFailed) {
		return err
	}
	// A backing store that has lost its last frame takes no fence, but can delete the other frames.
	return cmp.Or(once(keyReleased, func() bool { return (was || is) && k.outlived(ctx, segments, seg) }, func(e engine.Hosted) error {
		return e.Release(ctx, seg)
	}), err)
}

// outlived reports whether nobody needs the backing store's copy of a segment: no recovery can read it,
// the last segment orders, and a majority of several members has passed the segment's end.
func (k *Keeper) outlived(ctx context.Context, segments []consensus.Segment, seg consensus.Segment) bool {
	spec := segments[len(segments)-1].Spec
	if len(spec.Members) < 2 || seg.Epoch >= consensus.Recoverable(segments)[0].Epoch {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout+time.Duration(len(spec.Members))*memberTimeout)
	defer cancel()
	if _, err := k.log.Tail(ctx, consensus.Consistent); err != nil {
		return false
	}
	past := 0
	for _, m := range spec.Members {
		if m.NodeKey.Equal(k.opts.Peers.PublicKey()) {
			past++
			continue
		}
		asking, cancel := context.WithTimeout(ctx, memberTimeout)
		if s, err := k.opts.Peers.All.Status(asking, m); err == nil && s.Epoch > seg.Epoch {
			past++
		}
		cancel()
	}
	return past >= spec.Majority()
}
