package consensus

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"ledgerd/consensus/internal/wire"
)

// A Request asks for the next segment. Administrators sign it. NotAfter and Expires keep
// an abandoned request from coming true much later.
type Request struct {
	NetworkID NetworkID
	Epoch     Epoch // of the requested segment: the current segment's plus one
	Spec      Spec
	NotAfter  LSN // the last LSN that its Seal may take; 0: no limit
	// Expires is the last log time at which the Seal may be ordered, in milliseconds since 1970; 0:
	// no limit.
	Expires uint64
	// Before is the Hash of the current segment's spec. It proves to administrators without a node
	// what the request changes. Zero: the request fits any current spec.
	Before Digest
}

const requestVersion = 8

// Encode returns the canonical encoding of the request.
func (q Request) Encode() []byte {
	w := &wire.Writer{Buf: []byte{q.Spec.version(requestVersion)}}
	w.Fixed(q.NetworkID[:])
	w.Uint64(uint64(q.Epoch))
	w.Uint64(uint64(q.NotAfter))
	w.Uint64(q.Expires)
	w.Fixed(q.Before[:])
	q.Spec.encode(w)
	return w.Buf
}

// DecodeRequest is strict: what it accepts is canonical and has a valid spec. The error is
// ErrInvalid.
func DecodeRequest(b []byte) (Request, error) {
	r := &wire.Reader{Rest: b}
	q := decodeRequest(r)
	if err := r.End(); err != nil {
		return Request{}, fmt.Errorf("request: %w", err)
	}
	return q, nil
}

func decodeRequest(r *wire.Reader) (q Request) {
	readSpec := readVersion(r, requestVersion)
	q.NetworkID = NetworkID(r.Digest())
	q.Epoch = Epoch(r.Uint64())
	q.NotAfter = LSN(r.Uint64())
	q.Expires = r.Uint64()
	q.Before = r.Digest()
	q.Spec = readSpec()
	return q
}

// Domain separation: a signature or hash made with one of these tags is never valid with another.
const (
	specHashTag     = "ledgerd/spec/1\x00"
	requestHashTag  = "ledgerd/request/1\x00"
	requestSignTag  = "ledgerd/reconfigure/1\x00"
	identityHashTag = "ledgerd/epoch/1\x00"
	readySignTag    = "ledgerd/ready/3\x00"
	reportSignTag   = "ledgerd/claim/1\x00"
	recoveryHashTag = "ledgerd/recovery/1\x00"
	recoverySignTag = "ledgerd/recover/1\x00"
	startSignTag    = "ledgerd/begun/1\x00"
)

// Hash names the request.
func (q Request) Hash() Digest {
	return sha256.Sum256(append([]byte(requestHashTag), q.Encode()...))
}

// SigningMessage is what an administrator signs with ed25519: a domain tag and the request's hash.
func (q Request) SigningMessage() []byte {
	h := q.Hash()
	return append([]byte(requestSignTag), h[:]...)
}

// Sign returns the signature of one administrator.
func (q Request) Sign(key ed25519.PrivateKey) Signature {
	return Signature{
		Key:   bytes.Clone(key.Public().(ed25519.PublicKey)),
		Bytes: [ed25519.SignatureSize]byte(ed25519.Sign(key, q.SigningMessage())),
	}
}

// Segment returns the requested segment without its place in the log, which only the Seal decides.
func (q Request) Segment() Segment {
	return Segment{Network: q.NetworkID, Epoch: q.Epoch, Identity: EpochIdentity(q.NetworkID, q.Epoch, q.Hash(), 0), Spec: q.Spec}
}

// inTime returns an ErrInvalid if the request has expired at a position and time of the log.
func (q Request) inTime(lsn LSN, unixMilli uint64) error {
	switch {
	case q.NotAfter != 0 && lsn > q.NotAfter:
		return fmt.Errorf("%w: the request expired after lsn %d, the log is at %d", ErrInvalid, q.NotAfter, lsn)
	case q.Expires != 0 && unixMilli > q.Expires:
		return fmt.Errorf("%w: the request expired at %s, the log's time is %s", ErrInvalid, formatMilli(q.Expires), formatMilli(unixMilli))
	}
	return nil
}

func formatMilli(ms uint64) string { return time.UnixMilli(int64(ms)).UTC().Format(time.RFC3339) }

// Follows returns an ErrInvalid, with the reason, if the request cannot end seg, whoever signs.
func (q Request) Follows(seg Segment) error {
	switch {
	case q.NetworkID != seg.Network:
		return fmt.Errorf("%w: request is for network %v, this is %v", ErrInvalid, q.NetworkID, seg.Network)
	case q.Epoch != seg.Epoch+1:
		return fmt.Errorf("%w: request asks for epoch %d, the next is %d", ErrInvalid, q.Epoch, seg.Epoch+1)
	case seg.Spec.Threshold == 0:
		return fmt.Errorf("%w: epoch %d has no administrators and cannot be sealed", ErrInvalid, seg.Epoch)
	case q.Before != Digest{} && q.Before != seg.Spec.Hash():
		return fmt.Errorf("%w: request changes a configuration that epoch %d does not have; make a new request", ErrInvalid, seg.Epoch)
	case seg.Spec.HasNodeKeys() && !q.Spec.HasNodeKeys():
		return fmt.Errorf("%w: the next segment has no members, or members without node keys", ErrInvalid)
	}
	return errors.Join(q.Spec.keepsRules(seg.Spec), q.Spec.keepsOrganisations(seg.Spec))
}

// Check returns an ErrInvalid with all reasons why the request cannot end seg, whoever signs. at is
// the last LSN of the log.
func (q Request) Check(seg Segment, at LSN, now time.Time) error {
	return errors.Join(q.Spec.Validate(), q.Follows(seg), q.inTime(at+1, uint64(max(0, now.UnixMilli()))))
}

// Authorised returns an ErrInvalid, with the reason, unless the request can end seg and enough
// administrators of seg signed it.
func (q Request) Authorised(seg Segment, signatures []Signature) error {
	if err := q.Follows(seg); err != nil {
		return err
	}
	if good := seg.Spec.approvals(q.SigningMessage(), signatures); good < seg.Spec.Threshold {
		return fmt.Errorf("%w: %d good signatures of administrators of epoch %d, want %d", ErrInvalid, good, seg.Epoch, seg.Spec.Threshold)
	}
	return nil
}

// approvals returns how many of the administrators signed a message.
func (s Spec) approvals(message []byte, signatures []Signature) int {
	good := make(map[string]bool)
	for _, sig := range signatures {
		if isAdmin(s, sig.Key) && ed25519.Verify(sig.Key, message, sig.Bytes[:]) {
			good[string(sig.Key)] = true
		}
	}
	return len(good)
}

// HasNodeKeys reports whether every member, of at least one, has a node key.
func (s Spec) HasNodeKeys() bool {
	return len(s.Members) > 0 && !slices.ContainsFunc(s.Members, func(m Member) bool { return len(m.NodeKey) == 0 })
}

func isAdmin(s Spec, key ed25519.PublicKey) bool {
	return slices.ContainsFunc(s.Admins, func(k ed25519.PublicKey) bool { return bytes.Equal(k, key) })
}

// EpochIdentity identifies an epoch to its engine, even before the base is known. It serves as
// Raft's cluster id, CometBFT's chain id, and the key of a signer's state.
func EpochIdentity(network NetworkID, epoch Epoch, request Digest, recovery uint64) Digest {
	w := &wire.Writer{Buf: []byte(identityHashTag)}
	w.Fixed(network[:])
	w.Uint64(uint64(epoch))
	w.Fixed(request[:])
	w.Uint64(recovery)
	return sha256.Sum256(w.Buf)
}

// A Signature is an administrator's, over a request or a recovery.
type Signature struct {
	Key   ed25519.PublicKey
	Bytes [ed25519.SignatureSize]byte
}

func encodeSignatures(w *wire.Writer, signatures []Signature) {
	sorted := slices.Clone(signatures)
	slices.SortFunc(sorted, func(a, b Signature) int { return bytes.Compare(a.Key, b.Key) })
	w.Uint32(uint32(len(sorted)))
	for _, sig := range sorted {
		w.Fixed(sig.Key)
		w.Fixed(sig.Bytes[:])
	}
}

// decodeSignatures requires ascending keys, so each key occurs once.
func decodeSignatures(r *wire.Reader) (signatures []Signature) {
	for range r.Count(ed25519.PublicKeySize + ed25519.SignatureSize) {
		sig := Signature{Key: bytes.Clone(r.Take(ed25519.PublicKeySize))}
		copy(sig.Bytes[:], r.Take(ed25519.SignatureSize))
		if n := len(signatures); n > 0 && bytes.Compare(signatures[n-1].Key, sig.Key) >= 0 {
			r.Fail("signatures out of order")
		}
		signatures = append(signatures, sig)
	}
	return signatures
}
