package consensus

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"

	"ledgerd/consensus/internal/wire"
)

// A Recovery ends a dead segment and begins the next one. A segment is dead if it can never order a
// Seal, because too many of its members are gone for good. In the place of the members, the
// administrators decide that the dead segment ended before Base. A disk that holds later entries
// has them cut off (Store.Recover). So acknowledged records may be lost. Before a recovery is
// applied, the members that do not answer must be kept from ordering by themselves.
//
// The dead segment stays in the segment list, without a Seal. It may be empty, if it never began.
//
// Of several recoveries of a segment, the one with the highest Count holds. So administrators can
// correct a mistake, or use a longer log that has turned up since. Nodes refuse a second recovery
// with the same count.
//
// A segment that was sealed, and whose successor has begun, cannot be recovered: see "Recoveries of
// finished segments" in doc.go.
type Recovery struct {
	NetworkID NetworkID
	Epoch     Epoch // of the new segment: the dead segment's plus one
	// Count is higher than the counts of all earlier recoveries in the segment list. It becomes
	// Segment.Recovery of the new segment.
	Count     uint64
	Base      LSN    // of the new segment
	Digest    Digest // of the log before Base
	UnixMilli uint64 // the log's clock there
	// Before is the Hash of the dead segment's spec, or zero. It proves to administrators without a
	// node whose signatures count.
	Before Digest
	Spec   Spec // of the new segment
}

const recoveryVersion = 7

// Recoverable returns the last segment, and the segments before it whose recovery can be
// repeated, because no Seal has followed.
func Recoverable(segments []Segment) []Segment {
	first := len(segments) - 1
	for first > 0 && segments[first].Recovery != 0 {
		first--
	}
	return segments[first:]
}

// Encode returns the canonical encoding of the recovery.
func (r Recovery) Encode() []byte {
	w := &wire.Writer{Buf: []byte{r.Spec.version(recoveryVersion)}}
	w.Fixed(r.NetworkID[:])
	w.Uint64(uint64(r.Epoch))
	w.Uint64(r.Count)
	w.Uint64(uint64(r.Base))
	w.Fixed(r.Digest[:])
	w.Uint64(r.UnixMilli)
	w.Fixed(r.Before[:])
	r.Spec.encode(w)
	return w.Buf
}

// DecodeRecovery is strict: what it accepts is canonical and has a valid spec. The error is
// ErrInvalid.
func DecodeRecovery(b []byte) (Recovery, error) {
	r := &wire.Reader{Rest: b}
	readSpec := readVersion(r, recoveryVersion)
	c := Recovery{
		NetworkID: NetworkID(r.Digest()),
		Epoch:     Epoch(r.Uint64()),
		Count:     r.Uint64(),
		Base:      LSN(r.Uint64()),
		Digest:    r.Digest(),
		UnixMilli: r.Uint64(),
		Before:    r.Digest(),
	}
	c.Spec = readSpec()
	if err := r.End(); err != nil {
		return Recovery{}, fmt.Errorf("recovery: %w", err)
	}
	return c, nil
}

// Hash names the recovery.
func (r Recovery) Hash() Digest {
	return sha256.Sum256(append([]byte(recoveryHashTag), r.Encode()...))
}

// SigningMessage is what an administrator signs with ed25519: a domain tag and the recovery's hash.
func (r Recovery) SigningMessage() []byte {
	h := r.Hash()
	return append([]byte(recoverySignTag), h[:]...)
}

// Sign returns the signature of one administrator.
func (r Recovery) Sign(key ed25519.PrivateKey) Signature {
	return Signature{
		Key:   bytes.Clone(publicOf(key)),
		Bytes: [ed25519.SignatureSize]byte(ed25519.Sign(key, r.SigningMessage())),
	}
}

// Segment returns the segment that the recovery begins.
func (r Recovery) Segment() Segment {
	return Segment{
		Network:       r.NetworkID,
		Epoch:         r.Epoch,
		Recovery:      r.Count,
		Base:          r.Base,
		BaseDigest:    r.Digest,
		BaseUnixMilli: r.UnixMilli,
		Identity:      EpochIdentity(r.NetworkID, r.Epoch, r.Hash(), r.Count),
		Spec:          r.Spec,
	}
}

// A SignedRecovery is a Recovery with the signatures that authorise it. Nodes may pass it on.
type SignedRecovery struct {
	Recovery
	Signatures []Signature // by ascending key, each key once
}

// Encode returns the form that is stored and sent to other nodes. It sorts the signatures.
func (s SignedRecovery) Encode() []byte {
	w := &wire.Writer{}
	w.Bytes(s.Recovery.Encode())
	encodeSignatures(w, s.Signatures)
	return w.Buf
}

// DecodeSignedRecovery is the strict inverse of Encode. It does not check the signatures: see
// Authorised. The error is ErrInvalid.
func DecodeSignedRecovery(b []byte) (SignedRecovery, error) {
	r := &wire.Reader{Rest: b}
	raw := r.Owned()
	s := SignedRecovery{Signatures: decodeSignatures(r)}
	err := r.End()
	if err == nil {
		s.Recovery, err = DecodeRecovery(raw)
	}
	if err != nil {
		return SignedRecovery{}, fmt.Errorf("signed recovery: %w", err)
	}
	return s, nil
}

// Follows returns an ErrInvalid, with the reason, if r cannot recover the segment dead, whoever
// signs.
func (r Recovery) Follows(dead Segment) error {
	switch {
	case r.NetworkID != dead.Network:
		return fmt.Errorf("%w: the recovery is for network %v, this is %v", ErrInvalid, r.NetworkID, dead.Network)
	case r.Epoch != dead.Epoch+1:
		return fmt.Errorf("%w: the recovery begins epoch %d, which does not follow on %d", ErrInvalid, r.Epoch, dead.Epoch)
	case r.Count == 0:
		return fmt.Errorf("%w: a recovery without a count", ErrInvalid)
	case r.Base < dead.Base:
		return fmt.Errorf("%w: the recovery begins epoch %d at lsn %d, epoch %d begins at %d only", ErrInvalid, r.Epoch, r.Base, dead.Epoch, dead.Base)
	case r.Before != Digest{} && r.Before != dead.Spec.Hash():
		return fmt.Errorf("%w: the recovery is for an epoch %d with another configuration", ErrInvalid, dead.Epoch)
	case dead.Spec.Threshold == 0:
		return fmt.Errorf("%w: epoch %d has no administrators and cannot be recovered", ErrInvalid, dead.Epoch)
	case dead.Spec.HasNodeKeys() && !r.Spec.HasNodeKeys():
		return fmt.Errorf("%w: the next segment has no members, or members without node keys", ErrInvalid)
	}
	return r.Spec.keepsOrganisations(dead.Spec)
}

// Authorised returns an ErrInvalid, with the reason, unless s recovers the segment dead and enough
// administrators of dead signed it. It does not compare the recovered log with a node's.
func (s SignedRecovery) Authorised(dead Segment) error {
	if err := s.Follows(dead); err != nil {
		return err
	}
	if good := dead.Spec.approvals(s.SigningMessage(), s.Signatures); good < dead.Spec.Threshold {
		return fmt.Errorf("%w: %d good signatures of administrators of epoch %d, want %d", ErrInvalid, good, dead.Epoch, dead.Spec.Threshold)
	}
	return nil
}

// Continues returns an ErrDiverged unless a node's log has the recovery's digest and time before
// Base.
func (r Recovery) Continues(digest Digest, unixMilli uint64) error {
	if digest != r.Digest || unixMilli != r.UnixMilli {
		return fmt.Errorf("%w: epoch %d was recovered with digest %v at lsn %d and time %d, this node's log has %v and %d",
			ErrDiverged, r.Epoch-1, r.Digest, r.Base-1, r.UnixMilli, digest, unixMilli)
	}
	return nil
}
