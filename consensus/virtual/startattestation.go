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

// StartAttestation is Store.AttestStart with this node's key.
func (v *Log) StartAttestation(_ context.Context, epoch consensus.Epoch) (consensus.StartAttestation, error) {
	if err := v.live(); err != nil {
		return consensus.StartAttestation{}, err
	}
	if v.opts.Self == nil {
		return consensus.StartAttestation{}, fmt.Errorf("%w: this node has no key", consensus.ErrInvalid)
	}
	return v.store.AttestStart(v.opts.Self, epoch)
}

// membersBegan reports whether the members of a segment prove that it has begun.
func (v *Log) membersBegan(ctx context.Context, seg consensus.Segment) bool {
	v.introduce(&seg)
	defer v.introduce(nil)
	begun, err := AskStart(ctx, seg, func(ctx context.Context, m consensus.Member) (consensus.StartAttestation, error) {
		if v.isSelf(m) {
			return v.StartAttestation(ctx, seg.Epoch)
		}
		return v.opts.Peers.StartAttestation(ctx, m, seg)
	})
	if !begun {
		v.logger.Debug("not proven that the segment has begun", "segment", seg.Epoch, "err", err)
	}
	return begun
}

// AskStart asks all members of a segment at the same time whether the segment has begun. It returns
// when this is proven, when all members have answered, or after two seconds. The error holds the
// members' errors.
func AskStart(ctx context.Context, seg consensus.Segment, ask func(context.Context, consensus.Member) (consensus.StartAttestation, error)) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	type answer struct {
		attestation consensus.StartAttestation
		err         error
	}
	answers := make(chan answer, len(seg.Spec.Members))
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()
	for _, m := range seg.Spec.Members {
		asking.Go(func() {
			attestation, err := ask(ctx, m)
			answers <- answer{attestation, err}
		})
	}
	var attestations []consensus.StartAttestation
	var errs []error
	for range seg.Spec.Members {
		if a := <-answers; a.err != nil {
			errs = append(errs, a.err)
		} else if attestations = append(attestations, a.attestation); seg.HasStarted(attestations) {
			return true, nil
		}
	}
	return false, errors.Join(errs...)
}

// introduce makes the members of a segment outside this node's segment list known, so that this node can
// ask them. nil ends this.
func (v *Log) introduce(next *consensus.Segment) {
	v.mu.Lock()
	v.mu.successor = next
	v.mu.Unlock()
	v.announce()
}
