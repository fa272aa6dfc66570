package consensus

import (
	"crypto/ed25519"
	"encoding/binary"
	"fmt"
	"slices"
)

// authorTag separates the signatures of authors from other uses of a node key.
const authorTag = "ledgerd/author/1\x00"

// signed returns what the author of r signs. It covers the whole record and the network.
func (r Record) signed(network NetworkID) []byte {
	hash := r.hash()
	b := append([]byte(authorTag), network[:]...)
	b = binary.BigEndian.AppendUint64(b, r.Author)
	return append(b, hash[:]...)
}

// Accept returns r signed with a node key, if the node is a member of the segment. Otherwise it
// returns r without an author.
func (s Segment) Accept(key ed25519.PrivateKey, r Record) Record {
	r.Author, r.Signature = 0, nil
	if m, ok := s.memberWith(key); ok {
		r.Author = m.ID
		r.Signature = ed25519.Sign(key, r.signed(s.Network))
	}
	return r
}

// HasAuthors reports whether records can name their authors: the segment has members with node
// keys.
func (s Spec) HasAuthors() bool {
	return slices.ContainsFunc(s.Members, func(m Member) bool { return len(m.NodeKey) > 0 })
}

// memberWith returns the member with a node key; false for nil.
func (s Segment) memberWith(key ed25519.PrivateKey) (Member, bool) {
	if key == nil {
		return Member{}, false
	}
	return s.Spec.Member(publicOf(key))
}

// stampedBefore reports whether r was stamped by a node that did not hold all entries before the
// segment. w is the dedup window.
func (s Segment) stampedBefore(r Record, w int) bool { return r.NotAfter < s.Base-1+LSN(w) }

// validAuthor returns an error if r names an author that does not answer for it in this segment. w
// is the dedup window. A record without an author is valid, because many applications need none.
// Signatures in valid are not verified again.
//
// A record that its author wrote is good only in the segment in which it was stamped. Otherwise its
// fate would never be final: the record could return together with a former member. A forwarded
// record outlives its segment, because another member can sign it.
func (s Segment) validAuthor(r Record, w int, valid *signatureCache) error {
	switch {
	case r.Author == 0 && r.Forwarded():
		return fmt.Errorf("%w: no member has signed the forwarded record", ErrInvalid)
	case r.Author == 0:
		return nil
	}
	old := s.stampedBefore(r, w)
	if old && !r.Forwarded() {
		return fmt.Errorf("%w: its author signed the record before epoch %d", ErrExpired, s.Epoch)
	}
	err := s.verifyAuthor(r, valid)
	// A member of an earlier segment may have accepted the record. The stamp does not show that,
	// because the member may lag behind the writer.
	if err != nil && r.Forwarded() && s.Epoch > 1 {
		return fmt.Errorf("%w: epoch %d needs another signature: %v", ErrExpired, s.Epoch, err)
	}
	return err
}

// VerifyAuthor returns an ErrInvalid if the record of an entry names an author that is no member of the
// segment, or that has not signed it (invariant 17).
func (s Segment) VerifyAuthor(r Record) error {
	if r.Author == 0 {
		return nil
	}
	return s.verifyAuthor(r, new(signatureCache))
}

func (s Segment) verifyAuthor(r Record, valid *signatureCache) error {
	m, ok := s.Spec.MemberByID(r.Author)
	switch {
	case !ok:
		return fmt.Errorf("%w: the record's author, member %d, is not in epoch %d", ErrInvalid, r.Author, s.Epoch)
	case len(m.NodeKey) == 0 || !valid.verify(s.Network, m.NodeKey, r):
		return fmt.Errorf("%w: the record is not signed by its author, %v", ErrInvalid, m)
	}
	return nil
}

func publicOf(key ed25519.PrivateKey) ed25519.PublicKey { return key.Public().(ed25519.PublicKey) }
