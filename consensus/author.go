package consensus

import (
	"crypto/ed25519"
	"encoding/binary"
	"fmt"
	"slices"
)

// authorTag separates the signatures of authors from other uses of a node key.
const authorTag = "ledgerd/author/1\x00"

// SigningMessage returns what the author of r signs. It covers the whole record and the network.
func (r Record) SigningMessage(network NetworkID) []byte {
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
		r.Signature = ed25519.Sign(key, r.SigningMessage(s.Network))
	}
	return r
}

// HasAuthors reports whether records can name their authors: the segment has members with node
// keys.
func (s Spec) HasAuthors() bool {
	return slices.ContainsFunc(s.Members, func(m Member) bool { return len(m.NodeKey) > 0 })
}

// Budgeted reports whether each record of an application needs an author, and the members bound what
// each author causes (package usage). That is so where members may lie, except in a network of ledgerd
// 1.0 that is not upgraded.
func (s Spec) Budgeted() bool { return s.Faults == ByzantineFaults && len(s.Organisations) > 0 }

// Signer returns the id of the member whose signature r claims: its Author, or the member in a
// StateReport. It is 0 if there is none.
func (r Record) Signer() uint64 {
	if IsStateReport(r) {
		report, _ := decodeStateReport(r.Payload) // the sequencer voids a malformed one
		return report.Member
	}
	return r.Author
}

// memberWith returns the member with a node key; false for nil.
func (s Segment) memberWith(key ed25519.PrivateKey) (Member, bool) {
	if key == nil {
		return Member{}, false
	}
	return s.Spec.Member(publicOf(key))
}

// VerifyAuthor returns an ErrInvalid if the record of an entry names an author that is no member of the
// segment, or that has not signed it (invariant 17).
func (s Segment) VerifyAuthor(r Record) error {
	if r.Author == 0 {
		return nil
	}
	return s.VerifyAuthorWith(r, func(network NetworkID, key ed25519.PublicKey, r Record) bool {
		return len(key) == ed25519.PublicKeySize && ed25519.Verify(key, r.SigningMessage(network), r.Signature)
	})
}

// VerifyAuthorWith is VerifyAuthor for a record that has an author, and for a caller that caches
// signatures. verify reports whether r.Signature is the signature of r.SigningMessage by a key.
func (s Segment) VerifyAuthorWith(r Record, verify func(NetworkID, ed25519.PublicKey, Record) bool) error {
	m, ok := s.Spec.MemberByID(r.Author)
	switch {
	case !ok:
		return fmt.Errorf("%w: the record's author, member %d, is not in epoch %d", ErrInvalid, r.Author, s.Epoch)
	case len(m.NodeKey) == 0 || !verify(s.Network, m.NodeKey, r):
		return fmt.Errorf("%w: the record is not signed by its author, %v", ErrInvalid, m)
	}
	return nil
}

func publicOf(key ed25519.PrivateKey) ed25519.PublicKey { return key.Public().(ed25519.PublicKey) }
