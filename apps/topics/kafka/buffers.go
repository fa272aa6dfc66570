package kafka

import (
	"math/bits"
	"sync"
)

// buffers reuses the memory of large requests and answers. New memory must be cleared, and often mapped, which
// costs more than reading the messages. There are four sizes for each power of two.
type buffers struct{ bySize [4 * bits.UintSize]sync.Pool }

const minReusedBytes, maxReusedBytes = 64 << 10, 2 * maxFetchBytes

func (all *buffers) poolOf(n int) (_ *sync.Pool, size int) {
	shift := bits.Len(uint(n-1)) - 3
	quarters := (n - 1) >> shift
	return &all.bySize[4*shift+quarters%4], (quarters + 1) << shift
}

// get returns n bytes. They may be of another client, so the caller must overwrite what it sends.
func (all *buffers) get(n int) []byte {
	if n < minReusedBytes || n > maxReusedBytes {
		return make([]byte, n)
	}
	pool, size := all.poolOf(n)
	if b, ok := pool.Get().(*[]byte); ok {
		return (*b)[:n]
	}
	return make([]byte, n, size)
}

// put takes back a result of get, which nobody uses any more.
func (all *buffers) put(b []byte) {
	if len(b) >= minReusedBytes && len(b) <= maxReusedBytes {
		pool, _ := all.poolOf(len(b))
		pool.Put(new(b))
	}
}

// borrow is buffers.get until giveBack.
func (r *request) borrow(n int) []byte {
	r.borrowed = append(r.borrowed, r.conn.buffers.get(n))
	return r.borrowed[len(r.borrowed)-1]
}

func (r *request) giveBack() {
	for _, b := range r.borrowed {
		r.conn.buffers.put(b)
	}
	r.borrowed = nil
}
