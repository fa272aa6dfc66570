package statehash

import (
	"cmp"
	"fmt"
	"slices"
	"sync"

	"ledgerd/consensus"
)

// maxHistory bounds the state hashes that a History holds.
const maxHistory = 4096

// A History remembers the last state hashes of an application. Its methods may be called
// concurrently.
type History struct {
	mu      sync.Mutex
	first   consensus.LSN // the oldest LSN with a known state hash
	last    consensus.LSN
	changes []change // ascending
}

type change struct {
	from   consensus.LSN // the state hash holds from here to the next change
	digest consensus.Digest
}

// Add notes the state hash after lsn. lsn ascends from call to call.
func (h *History) Add(lsn consensus.LSN, d consensus.Digest) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.last = lsn
	if n := len(h.changes); n == 0 {
		h.first = lsn
	} else if h.changes[n-1].digest == d {
		return
	}
	h.changes = append(h.changes, change{lsn, d})
	if len(h.changes) > maxHistory {
		h.changes = slices.Clone(h.changes[maxHistory/2:])
		h.first = h.changes[0].from
	}
}

// Advance notes that the state hash did not change up to lsn.
func (h *History) Advance(lsn consensus.LSN) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.last = max(h.last, lsn)
}

// StateHashAt implements HashHistory.
func (h *History) StateHashAt(lsn consensus.LSN) (consensus.Digest, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case lsn > h.last:
		return consensus.Digest{}, fmt.Errorf("state hash at lsn %d: applied up to lsn %d: %w", lsn, h.last, consensus.ErrUnwritten)
	case len(h.changes) == 0 || lsn < h.first:
		return consensus.Digest{}, fmt.Errorf("state hash at lsn %d: known from lsn %d on: %w", lsn, h.first, consensus.ErrTrimmed)
	}
	i, found := slices.BinarySearchFunc(h.changes, lsn, func(m change, lsn consensus.LSN) int { return cmp.Compare(m.from, lsn) })
	if !found {
		i--
	}
	return h.changes[i].digest, nil
}
