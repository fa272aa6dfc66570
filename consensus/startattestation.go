package consensus

import (
	"bytes"
	"crypto/ed25519"
	"encoding/binary"
	"fmt"
)

// This file distinguishes a finished segment from a dead one, by the rules in "Recoveries of
// finished segments" (doc.go).

// A StartAttestation is a member's signed attestation that it holds the segment's committed SegmentStart.
type StartAttestation struct {
	key   ed25519.PublicKey // node key
	bytes [ed25519.SignatureSize]byte
}

// AttestStart signs the attestation. The caller must know that the SegmentStart is committed.
func AttestStart(key ed25519.PrivateKey, seg Segment) StartAttestation {
	return StartAttestation{key: bytes.Clone(publicOf(key)), bytes: [ed25519.SignatureSize]byte(ed25519.Sign(key, seg.startMessage()))}
}

func (s Segment) startMessage() []byte {
	b := append([]byte(startSignTag), s.Identity[:]...)
	b = binary.BigEndian.AppendUint64(b, uint64(s.Base))
	return append(b, s.BaseDigest[:]...)
}

// Encode returns the attestation as nodes hand it to each other.
func (b StartAttestation) Encode() []byte { return append(bytes.Clone(b.key), b.bytes[:]...) }

// DecodeStartAttestation is the strict inverse of Encode. It does not check the signature. The error is
// ErrInvalid.
func DecodeStartAttestation(b []byte) (StartAttestation, error) {
	if len(b) != ed25519.PublicKeySize+ed25519.SignatureSize {
		return StartAttestation{}, fmt.Errorf("%w: statement of %d bytes that a segment has begun", ErrInvalid, len(b))
	}
	return StartAttestation{key: bytes.Clone(b[:ed25519.PublicKeySize]), bytes: [ed25519.SignatureSize]byte(b[ed25519.PublicKeySize:])}, nil
}

// HasStarted reports whether the attestations prove that the members have committed the segment's
// SegmentStart. It takes more signers than may be faulty, so that a faulty minority cannot forge the
// proof. But any nodes that go on ordering must be able to provide it, even if they include few
// members.
func (s Segment) HasStarted(attestations []StartAttestation) bool {
	signed := make(map[uint64]bool)
	for _, b := range attestations {
		if m, ok := s.Spec.Member(b.key); ok && ed25519.Verify(b.key, s.startMessage(), b.bytes[:]) {
			signed[m.ID] = true
		}
	}
	return len(signed) >= min(len(s.Spec.Members)-s.Spec.Majority()+1, s.Spec.fewestMembers())
}
