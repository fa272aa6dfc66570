package store

import (
	"crypto/ed25519"
	"fmt"
	"sync"

	voi "github.com/oasisprotocol/curve25519-voi/primitives/ed25519"
	"github.com/oasisprotocol/curve25519-voi/primitives/ed25519/extra/cache"

	"ledgerd/consensus"
)

// A signatureCache remembers the signatures of authors that this node has made or verified lately.
// A verification costs more than all other work on a small record, and CometBFT judges a record
// several times. The zero value is empty; nil remembers nothing.
type signatureCache struct {
	mu    sync.Mutex
	known map[string]struct{}
	ring  [1024]string // of known; more records are seldom in flight
	at    int
	keys  *cache.Verifier // with the tables of the members' keys; nil at first
}

// signatureID identifies a signature together with everything that it depends on.
func signatureID(network consensus.NetworkID, key ed25519.PublicKey, r consensus.Record) string {
	return string(append(append(r.SigningMessage(network), key...), r.Signature...))
}

// verify reports whether r is signed with a key.
func (c *signatureCache) verify(network consensus.NetworkID, key ed25519.PublicKey, r consensus.Record) bool {
	id := signatureID(network, key, r)
	if c.has(id) {
		return true
	}
	valid := c.check(key, r.SigningMessage(network), r.Signature)
	if valid {
		c.add(id)
	}
	return valid
}

// cachedKeys is more than the members of a large network.
const cachedKeys = 256

// check accepts the same signatures as ed25519.Verify, in 60 % of the time.
func (c *signatureCache) check(key ed25519.PublicKey, message, signature []byte) bool {
	if c == nil {
		return ed25519.Verify(key, message, signature)
	}
	c.mu.Lock()
	if c.keys == nil {
		c.keys = cache.NewVerifier(cache.NewLRUCache(cachedKeys))
	}
	keys := c.keys
	c.mu.Unlock()
	return keys.VerifyWithOptions(voi.PublicKey(key), message, signature, &voi.Options{Verify: voi.VerifyOptionsStdLib})
}

func (c *signatureCache) add(id string) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.known == nil {
		c.known = make(map[string]struct{}, len(c.ring))
	}
	delete(c.known, c.ring[c.at])
	c.known[id], c.ring[c.at] = struct{}{}, id
	c.at = (c.at + 1) % len(c.ring)
}

func (c *signatureCache) has(id string) bool {
	if c == nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	_, ok := c.known[id]
	return ok
}

// Accept is Segment.Accept, with the store's memory of the signature and of the payload's hash.
func (s *Store) Accept(seg consensus.Segment, key ed25519.PrivateKey, r consensus.Record) consensus.Record {
	signed := seg.Accept(key, s.hashes.add(r))
	if r.Author, r.Signature = signed.Author, signed.Signature; r.Author != 0 {
		s.signatures.add(signatureID(seg.Network, key.Public().(ed25519.PublicKey), signed))
	}
	return r
}

// Prefetch verifies the signatures of records that the engine is about to order, so that Apply need
// not. It changes no verdict, and may run beside Apply.
func (r *Replica) Prefetch(records []consensus.Record) {
	for _, record := range records {
		_ = r.seg.VerifyAuthorWith(r.store.hashes.bare(record), r.store.signatures.verify) // Apply reports an invalid one
	}
}

// outlived reports whether r was made for an earlier segment than s, and only a new record can take its
// place: its author has signed it there, or it has no author and s needs one. w is the dedup window.
func outlived(s consensus.Segment, r consensus.Record, w int) bool {
	return !r.Forwarded() && (r.Author != 0 || r.NotAfter != 0 && s.Spec.Budgeted()) && r.NotAfter < s.Base-1+consensus.LSN(w)
}

// validAuthor returns an error if r names an author that does not answer for it in this segment. w
// is the dedup window. A record without an author is valid unless the segment is Budgeted.
// Signatures in valid are not verified again.
//
// A record that its author wrote is good only in the segment in which it was stamped. Otherwise its
// fate would never be final: the record could return together with a former member. A forwarded
// record outlives its segment, because another member can sign it.
func validAuthor(s consensus.Segment, r consensus.Record, w int, valid *signatureCache) error {
	switch {
	case r.Author == 0 && r.Forwarded():
		return fmt.Errorf("%w: no member has signed the forwarded record", consensus.ErrInvalid)
	case r.Author == 0 && outlived(s, r, w):
		return fmt.Errorf("%w: from epoch %d on, a record needs an author", consensus.ErrExpired, s.Epoch)
	case r.Author == 0 && s.Spec.Budgeted():
		return fmt.Errorf("%w: the record has no author", consensus.ErrInvalid)
	case r.Author == 0:
		return nil
	case outlived(s, r, w):
		return fmt.Errorf("%w: its author signed the record before epoch %d", consensus.ErrExpired, s.Epoch)
	}
	err := s.VerifyAuthorWith(r, valid.verify)
	// A member of an earlier segment may have accepted the record. The stamp does not show that,
	// because the member may lag behind the writer.
	if err != nil && r.Forwarded() && s.Epoch > 1 {
		return fmt.Errorf("%w: epoch %d needs another signature: %v", consensus.ErrExpired, s.Epoch, err)
	}
	return err
}
