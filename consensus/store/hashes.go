package store

import (
	"bytes"
	"crypto/sha256"
	"slices"
	"sync"

	"ledgerd/consensus"
)

// A hashCache remembers the SHA-256 of the large payloads that are on their way into the log. A node
// needs that hash up to four times: to sign the record, to recognise it, to verify its signature, and
// to apply it. Comparing two payloads costs a tenth of hashing one. The zero value is empty; nil
// remembers nothing.
type hashCache struct {
	mu    sync.Mutex
	known []knownHash // oldest first
	bytes int         // of their payloads
}

type knownHash struct {
	id      consensus.RecordID // only a hint, because anybody can copy an id
	payload []byte
	hash    *[sha256.Size]byte
}

// Bounds of a hashCache.
const (
	minCachedPayload = 8 << 10
	maxCachedHashes  = 256
	maxCachedBytes   = 16 << 20
)

// bare is Record.Bare. It keeps the payload, which must not change any more.
func (c *hashCache) bare(r consensus.Record) consensus.Record {
	if c == nil || len(r.Payload) < minCachedPayload {
		return r.Bare()
	}
	if known, ok := c.find(r.ID); ok && bytes.Equal(known.payload, r.Payload) {
		r.Payload, r.Dropped = nil, known.hash
		return r
	}
	return c.add(r)
}

// add is bare for a payload that must be hashed anew.
func (c *hashCache) add(r consensus.Record) consensus.Record {
	bare := r.Bare()
	if len(r.Payload) < minCachedPayload {
		return bare
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.remove(c.index(r.ID))
	c.known, c.bytes = append(c.known, knownHash{r.ID, r.Payload, bare.Dropped}), c.bytes+len(r.Payload)
	for len(c.known) > maxCachedHashes || c.bytes > maxCachedBytes {
		c.remove(0)
	}
	return bare
}

func (c *hashCache) find(id consensus.RecordID) (knownHash, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := c.index(id); i >= 0 {
		return c.known[i], true
	}
	return knownHash{}, false
}

// forget releases the payloads of records that were applied.
func (c *hashCache) forget(items []Item) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range items {
		if r := &items[i].Record; len(r.Payload) >= minCachedPayload {
			c.remove(c.index(r.ID))
		}
	}
}

// index returns the place of an id in known, or -1. The caller holds mu.
func (c *hashCache) index(id consensus.RecordID) int {
	return slices.IndexFunc(c.known, func(k knownHash) bool { return k.id == id })
}

// remove removes known[i], unless i is -1. The caller holds mu.
func (c *hashCache) remove(i int) {
	if i >= 0 {
		c.bytes -= len(c.known[i].payload)
		c.known = slices.Delete(c.known, i, i+1)
	}
}

// Key is Record.Key. It remembers the hash of a large payload until the record is applied. A nil
// Replica remembers nothing.
func (r *Replica) Key(record consensus.Record) consensus.RecordKey {
	if r != nil {
		record = r.store.hashes.bare(record)
	}
	return record.Key()
}

// A hashed record has the hashes that the log needs of it, so that nobody reads the payload again.
type hashed struct {
	consensus.Record
	key  consensus.RecordKey
	bare consensus.Record // with the hash of its payload instead of the payload; its digests are the same
}

func hashRecord(r consensus.Record, known *hashCache) hashed {
	bare := known.bare(r)
	return hashed{r, bare.Key(), bare}
}
