package virtual

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"ledgerd/consensus"
)

// This file asks whether a segment has begun: see "Recoveries of finished segments" in package
// consensus.

// Begun is Store.SignBegun with this node's key.
func (v *Log) Begun(_ context.Context, epoch consensus.Epoch) (consensus.Begun, error) {
	if err := v.live(); err != nil {
		return consensus.Begun{}, err
	}
	if v.opts.Self == nil {
		return consensus.Begun{}, fmt.Errorf("%w: this node has no key", consensus.ErrInvalid)
	}
	return v.store.SignBegun(v.opts.Self, epoch)
}

// membersBegan reports whether the members of a segment prove that it has begun.
func (v *Log) membersBegan(ctx context.Context, seg consensus.Segment) bool {
	v.introduce(&seg)
	defer v.introduce(nil)
	begun, err := AskBegun(ctx, seg, func(ctx context.Context, m consensus.Member) (consensus.Begun, error) {
		if v.isSelf(m) {
			return v.Begun(ctx, seg.Epoch)
		}
		return v.opts.Peers.Begun(ctx, m, seg)
	})
	if !begun {
		v.logger.Debug("not proven that the segment has begun", "segment", seg.Epoch, "err", err)
	}
	return begun
}

// AskBegun asks all members of a segment at the same time whether the segment has begun. It returns
// when this is proven, when all members have answered, or after two seconds. The error holds the
// members' errors.
func AskBegun(ctx context.Context, seg consensus.Segment, ask func(context.Context, consensus.Member) (consensus.Begun, error)) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	type answer struct {
		begun consensus.Begun
		err   error
	}
	answers := make(chan answer, len(seg.Spec.Members))
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()
	for _, m := range seg.Spec.Members {
		asking.Go(func() {
			begun, err := ask(ctx, m)
			answers <- answer{begun, err}
		})
	}
	var statements []consensus.Begun
	var errs []error
	for range seg.Spec.Members {
		if a := <-answers; a.err != nil {
			errs = append(errs, a.err)
		} else if statements = append(statements, a.begun); seg.HasBegun(statements) {
			return true, nil
		}
	}
	return false, errors.Join(errs...)
}

// introduce makes the members of a segment outside this node's chain known, so that this node can
// ask them. nil ends this.
func (v *Log) introduce(next *consensus.Segment) {
	v.mu.Lock()
	v.mu.successor = next
	v.mu.Unlock()
	v.announce()
}
