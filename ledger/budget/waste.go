package budget

import (
	"sync"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/lru"
)

// remembered is the number of skipped transactions whose repetition a Waste recognises.
const remembered = 1 << 14

// Waste has the recent work that no receipt shows, such as the run of a transaction that was then skipped. Each
// sender has a second budget for it. A Waste differs between nodes, so it may decide only what a node appends.
//
// A skipped transaction keeps its nonce, so anybody can send it again. Repetitions therefore have a third budget,
// which holds back only the repetitions. The zero value has no waste. The methods may be called concurrently.
type Waste struct {
	first, repeated Meter

	mu   sync.Mutex
	seen *lru.BasicLRU[common.Hash, struct{}] // nil: empty
}

// Skipped notes that a transaction was skipped, and reports whether that has happened before.
func (w *Waste) Skipped(tx common.Hash) (repeated bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.seen == nil {
		w.seen = new(lru.NewBasicLRU[common.Hash, struct{}](remembered))
	}
	repeated = w.seen.Contains(tx)
	w.seen.Add(tx, struct{}{})
	return repeated
}

// Repeats reports whether a transaction was skipped recently.
func (w *Waste) Repeats(tx common.Hash) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.seen != nil && w.seen.Contains(tx)
}

// Meter returns the meter of the repetitions, or of the other waste. Only its balances of senders have a meaning.
func (w *Waste) Meter(repeated bool) *Meter {
	if repeated {
		return &w.repeated
	}
	return &w.first
}
