package consensus

import (
	"crypto/ed25519"
	"sync"

	voi "github.com/oasisprotocol/curve25519-voi/primitives/ed25519"
	"github.com/oasisprotocol/curve25519-voi/primitives/ed25519/extra/cache"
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
func signatureID(network NetworkID, key ed25519.PublicKey, r Record) string {
	return string(append(append(r.signed(network), key...), r.Signature...))
}

// verify reports whether r is signed with a key.
func (c *signatureCache) verify(network NetworkID, key ed25519.PublicKey, r Record) bool {
	id := signatureID(network, key, r)
	if c.has(id) {
		return true
	}
	valid := c.check(key, r.signed(network), r.Signature)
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
func (s *Store) Accept(seg Segment, key ed25519.PrivateKey, r Record) Record {
	signed := seg.Accept(key, s.hashes.add(r))
	if r.Author, r.Signature = signed.Author, signed.Signature; r.Author != 0 {
		s.signatures.add(signatureID(seg.Network, publicOf(key), signed))
	}
	return r
}

// Prefetch verifies the signatures of records that the engine is about to order, so that Apply need
// not. It changes no verdict, and may run beside Apply.
func (r *Replica) Prefetch(records []Record) {
	for _, record := range records {
		_ = r.seg.verifyAuthor(r.store.hashes.bare(record), &r.store.signatures) // Apply reports an invalid one
	}
}
