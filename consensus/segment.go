package consensus

import (
	"fmt"

	"ledgerd/consensus/internal/wire"
)

// GenesisSegment returns the first segment, a function of the genesis alone.
func GenesisSegment(network NetworkID, spec Spec) Segment {
	request := Request{NetworkID: network, Epoch: 1, Spec: spec}
	return Segment{
		Network:    network,
		Epoch:      1,
		Base:       1,
		BaseDigest: Digest(network),
		Identity:   EpochIdentity(network, 1, request.Hash(), 0),
		Spec:       spec,
	}
}

// NextSegment returns the segment that the valid Seal in e opens after seg: a function of the
// committed log alone.
func NextSegment(seg Segment, e Entry) (Segment, error) {
	s, err := DecodeSeal(e.Record.Payload)
	if err != nil {
		return Segment{}, err
	}
	return Segment{
		Network:       seg.Network,
		Epoch:         seg.Epoch + 1,
		Base:          e.LSN + 1,
		BaseDigest:    e.Digest,
		BaseUnixMilli: e.UnixMilli,
		Identity:      EpochIdentity(seg.Network, seg.Epoch+1, s.Request.Hash(), 0),
		Spec:          s.Request.Spec,
	}, nil
}

// Encode returns the stored form of the segment.
func (s Segment) Encode() []byte {
	w := &wire.Writer{Buf: []byte{s.Spec.version(segmentVersion)}}
	w.Fixed(s.Network[:])
	w.Uint64(uint64(s.Epoch))
	w.Uint64(s.Recovery)
	w.Uint64(uint64(s.Base))
	w.Fixed(s.BaseDigest[:])
	w.Uint64(s.BaseUnixMilli)
	w.Fixed(s.Identity[:])
	s.Spec.encode(w)
	return w.Buf
}

// DecodeSegment is the strict inverse of Encode. The error is ErrInvalid.
func DecodeSegment(b []byte) (Segment, error) {
	r := &wire.Reader{Rest: b}
	readSpec := readVersion(r, segmentVersion)
	s := Segment{
		Network:       NetworkID(r.Digest()),
		Epoch:         Epoch(r.Uint64()),
		Recovery:      r.Uint64(),
		Base:          LSN(r.Uint64()),
		BaseDigest:    r.Digest(),
		BaseUnixMilli: r.Uint64(),
		Identity:      r.Digest(),
	}
	s.Spec = readSpec()
	if err := r.End(); err != nil {
		return Segment{}, fmt.Errorf("segment: %w", err)
	}
	return s, nil
}

// A SegmentEnd says how a segment ended: by its Seal or by a Recovery. Nodes may pass it on,
// because both carry the administrators' signatures, and the entries before the end are verified
// against its digest.
type SegmentEnd struct {
	Seal     Entry           // the last entry; zero after a recovery
	Proof    []byte          // that the members ordered Seal; empty if the engine has no proofs
	Recovery *SignedRecovery // nil if there was a Seal
}

// First byte of an encoded SegmentEnd.
const (
	endBySeal     = 1
	endByRecovery = 2
)

// LastRecovery returns the Count of the last recovery in a list of segments; 0 if there was none.
func LastRecovery(segments []Segment) (count uint64) {
	for _, seg := range segments {
		count = max(count, seg.Recovery)
	}
	return count
}

// Tail returns the first LSN after the segment.
func (e SegmentEnd) Tail() LSN {
	if e.Recovery != nil {
		return e.Recovery.Base
	}
	return e.Seal.LSN + 1
}

// Next returns the segment that follows seg. e must be the valid end of seg.
func (e SegmentEnd) Next(seg Segment) *Segment {
	if e.Recovery != nil {
		next := e.Recovery.Segment()
		return &next
	}
	next, err := NextSegment(seg, e.Seal)
	if err != nil {
		panic(fmt.Sprintf("consensus: a valid Seal at lsn %d does not decode: %v", e.Seal.LSN, err))
	}
	return &next
}

// Encode returns the form that is stored and sent to other nodes.
func (e SegmentEnd) Encode() []byte {
	if e.Recovery != nil {
		return append([]byte{endByRecovery}, e.Recovery.Encode()...)
	}
	w := &wire.Writer{Buf: []byte{endBySeal}}
	w.Bytes(AppendEntry(nil, e.Seal))
	w.Bytes(e.Proof)
	return w.Buf
}

// DecodeSegmentEnd is the strict inverse of Encode. It checks neither signatures nor proof. The
// error is ErrInvalid.
func DecodeSegmentEnd(b []byte) (SegmentEnd, error) {
	e, err := decodeSegmentEnd(b)
	if err != nil {
		return SegmentEnd{}, fmt.Errorf("segment end: %w", err)
	}
	return e, nil
}

func decodeSegmentEnd(b []byte) (e SegmentEnd, err error) {
	r := &wire.Reader{Rest: b}
	switch v := r.Uint8(); v {
	case endByRecovery:
		s, err := DecodeSignedRecovery(r.Rest)
		return SegmentEnd{Recovery: &s}, err
	case endBySeal:
		raw := r.Owned()
		if e.Proof = r.Owned(); r.End() == nil {
			e.Seal, err = DecodeEntry(raw)
			return e, err
		}
	default:
		r.Fail("version %d is unknown", v)
	}
	return e, r.Err
}

// Verify returns an ErrInvalid unless e ends seg with a Seal or a Recovery that seg's
// administrators authorised. It does not verify the digest, which takes the entries before the end.
func (e SegmentEnd) Verify(seg Segment) error {
	if e.Recovery != nil {
		return e.Recovery.Authorised(seg)
	}
	if e.Seal.Epoch != seg.Epoch || e.Seal.LSN < seg.Base {
		return fmt.Errorf("%w: end of epoch %d at lsn %d, asked for epoch %d from %d", ErrInvalid, e.Seal.Epoch, e.Seal.LSN, seg.Epoch, seg.Base)
	}
	return ValidSeal(seg, e.Seal.LSN, e.Seal.UnixMilli, e.Seal.Record)
}

// SegmentsAt returns the segment list up to the segment that has the entry after lsn.
func SegmentsAt(segments []Segment, lsn LSN) []Segment {
	for len(segments) > 1 && segments[len(segments)-1].Base > lsn+1 {
		segments = segments[:len(segments)-1]
	}
	return segments
}
