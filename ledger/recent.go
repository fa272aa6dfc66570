package ledger

import (
	"sync"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/ledger/index"
)

// recentBlocks caches recently executed and read blocks, since clients mostly ask for those.
type recentBlocks struct {
	blocks   *sizedCache[*types.Block]
	receipts *sizedCache[types.Receipts]
	headers  *lru.Cache[common.Hash, *types.Header]

	// Single transactions and receipts of the other blocks come from their encodings, which take a quarter of the memory.
	storedBodies   *sizedCache[storedBody]
	storedReceipts *sizedCache[*index.StoredReceipts]
}

// A storedBody has the transactions of a block, and the result of readSenders.
type storedBody struct {
	*index.StoredBody
	senders []byte
}

// newRecentBlocks returns caches of about so many bytes in all.
func newRecentBlocks(bytes int) recentBlocks {
	return recentBlocks{
		blocks:   newSizedCache(bytes/3, sizeOfBlock),
		receipts: newSizedCache(bytes/3, sizeOfReceipts),
		headers:  lru.NewCache[common.Hash, *types.Header](1024),

		storedBodies:   newSizedCache(bytes/6, func(b storedBody) int { return b.Size() + len(b.senders) }),
		storedReceipts: newSizedCache(bytes/6, (*index.StoredReceipts).Size),
	}
}

func (r *recentBlocks) purge() {
	r.blocks.Purge()
	r.receipts.Purge()
	r.headers.Purge()
	r.storedBodies.Purge()
	r.storedReceipts.Purge()
}

// decodedBytes is about the memory of a transaction without its data, or of a receipt without logs.
const decodedBytes = 700

func sizeOfBlock(b *types.Block) (bytes int) {
	for _, tx := range b.Transactions() {
		bytes += decodedBytes + int(tx.Size())
	}
	return bytes
}

func sizeOfReceipts(receipts types.Receipts) (bytes int) {
	for _, r := range receipts {
		bytes += decodedBytes + index.SizeOfLogs(r.Logs)
	}
	return bytes
}

// A sizedCache is an LRU cache by block hash that is bounded in bytes, because one block may be
// ten thousand times as large as another. It always keeps the newest value.
type sizedCache[V any] struct {
	limit  int
	sizeOf func(V) int

	mu struct {
		sync.Mutex
		values lru.BasicLRU[common.Hash, sized[V]]
		bytes  int
	}
}

type sized[V any] struct {
	value V
	bytes int
}

// maxRecent bounds the number of values in a sizedCache.
const maxRecent = 256

func newSizedCache[V any](limit int, sizeOf func(V) int) *sizedCache[V] {
	c := &sizedCache[V]{limit: limit, sizeOf: sizeOf}
	c.mu.values = lru.NewBasicLRU[common.Hash, sized[V]](maxRecent)
	return c
}

// Get returns the value of a block.
func (c *sizedCache[V]) Get(hash common.Hash) (V, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	v, ok := c.mu.values.Get(hash)
	return v.value, ok
}

// Load returns the value of a block, and calls read if the cache lacks it.
func (c *sizedCache[V]) Load(hash common.Hash, read func() (V, error)) (V, error) {
	if value, ok := c.Get(hash); ok {
		return value, nil
	}
	value, err := read()
	if err == nil {
		c.Add(hash, value)
	}
	return value, err
}

// Add adds the value of a block, unless the cache has it.
func (c *sizedCache[V]) Add(hash common.Hash, value V) {
	bytes := c.sizeOf(value)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.values.Contains(hash) {
		return
	}
	c.mu.bytes += bytes
	for n := c.mu.values.Len(); n == maxRecent || n > 0 && c.mu.bytes > c.limit; n-- {
		_, oldest, _ := c.mu.values.RemoveOldest()
		c.mu.bytes -= oldest.bytes
	}
	c.mu.values.Add(hash, sized[V]{value, bytes})
}

// Purge removes all values.
func (c *sizedCache[V]) Purge() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.values.Purge()
	c.mu.bytes = 0
}
