package consensus

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
)

// This file distinguishes a finished segment from a dead one, by the rules in "Recoveries of
// finished segments" (doc.go).

// A Begun is a member's signed statement that it holds the segment's committed Base.
type Begun struct {
	key   ed25519.PublicKey // node key
	bytes [ed25519.SignatureSize]byte
}

// signBegun signs the statement. The caller must know that the Base is committed.
func signBegun(key ed25519.PrivateKey, seg Segment) Begun {
	return Begun{key: bytes.Clone(publicOf(key)), bytes: [ed25519.SignatureSize]byte(ed25519.Sign(key, seg.begunMessage()))}
}

func (s Segment) begunMessage() []byte {
	b := append([]byte(begunSignTag), s.Identity[:]...)
	b = binary.BigEndian.AppendUint64(b, uint64(s.Base))
	return append(b, s.BaseDigest[:]...)
}

// Encode returns the statement as nodes hand it to each other.
func (b Begun) Encode() []byte { return append(bytes.Clone(b.key), b.bytes[:]...) }

// DecodeBegun is the strict inverse of Encode. It does not check the signature. The error is
// ErrInvalid.
func DecodeBegun(b []byte) (Begun, error) {
	if len(b) != ed25519.PublicKeySize+ed25519.SignatureSize {
		return Begun{}, fmt.Errorf("%w: statement of %d bytes that a segment has begun", ErrInvalid, len(b))
	}
	return Begun{key: bytes.Clone(b[:ed25519.PublicKeySize]), bytes: [ed25519.SignatureSize]byte(b[ed25519.PublicKeySize:])}, nil
}

// hasBegun reports whether the statements prove that the members have committed the segment's Base.
// It takes more signers than may be faulty. So a faulty minority cannot forge the proof, and any
// quorum can provide it.
func (s Segment) hasBegun(statements []Begun) bool {
	signed := make(map[uint64]bool)
	for _, b := range statements {
		if m, ok := s.Spec.Member(b.key); ok && ed25519.Verify(b.key, s.begunMessage(), b.bytes[:]) {
			signed[m.ID] = true
		}
	}
	return len(signed) > len(s.Spec.Members)-s.Spec.Quorum()
}

// Begun returns this node's statement that a segment of its chain has begun. ErrUnwritten if the
// node does not hold the segment's committed Base.
func (v *VirtualLog) Begun(_ context.Context, epoch Epoch) (Begun, error) {
	if err := v.live(); err != nil {
		return Begun{}, err
	}
	if v.opts.Self == nil {
		return Begun{}, fmt.Errorf("%w: this node has no key", ErrInvalid)
	}
	seg, begun := v.store.begun(epoch)
	if !begun {
		return Begun{}, fmt.Errorf("epoch %d has not begun, as far as this node knows: %w", epoch, ErrUnwritten)
	}
	return signBegun(v.opts.Self, seg), nil
}

// begun returns a segment of the chain, and whether this node holds its committed Base.
func (s *Store) begun(epoch Epoch) (Segment, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if epoch < 1 || int(epoch) > len(s.mu.segments) {
		return Segment{}, false
	}
	return s.mu.segments[epoch-1], s.mu.marks[epoch-1].started
}

// Begun returns the last epoch whose committed Base this node holds. It may be called after Close.
func (s *Store) Begun() Epoch {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for i, m := range slices.Backward(s.mu.marks) {
		if m.started {
			return Epoch(i + 1)
		}
	}
	panic("consensus: the first segment has begun")
}

// membersBegan reports whether the members of a segment prove that it has begun.
func (v *VirtualLog) membersBegan(ctx context.Context, seg Segment) bool {
	v.introduce(&seg)
	defer v.introduce(nil)
	begun, err := AskBegun(ctx, seg, func(ctx context.Context, m Member) (Begun, error) {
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
func AskBegun(ctx context.Context, seg Segment, ask func(context.Context, Member) (Begun, error)) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	type answer struct {
		begun Begun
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
	var statements []Begun
	var errs []error
	for range seg.Spec.Members {
		if a := <-answers; a.err != nil {
			errs = append(errs, a.err)
		} else if statements = append(statements, a.begun); seg.hasBegun(statements) {
			return true, nil
		}
	}
	return false, errors.Join(errs...)
}

// introduce makes the members of a segment outside this node's chain known, so that this node can
// ask them. nil ends this.
func (v *VirtualLog) introduce(next *Segment) {
	v.mu.Lock()
	v.mu.successor = next
	v.mu.Unlock()
	v.announce()
}
