package ethjson

import (
	"sync"

	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/consensus"
)

// engineNames caches the name of each epoch's engine, which blocks show. It also has what blocks
// show of an imported engine.
type engineNames struct {
	imported bool                              // block 0 is another client's
	sealed   func(*types.Header) *types.Header // Source.Sealed
	segments func() []consensus.Segment        // nil: no log
	mu       sync.RWMutex
	names    map[consensus.Epoch]string
}

// of returns the name of an epoch's engine, or "" if this node's log does not have the epoch. It
// reads the log's segments again for an epoch that is not cached.
func (e *engineNames) of(epoch consensus.Epoch) string {
	e.mu.RLock()
	name, ok := e.names[epoch]
	e.mu.RUnlock()
	if ok || e.segments == nil {
		return name
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.names = make(map[consensus.Epoch]string)
	for _, s := range e.segments() {
		e.names[s.Epoch] = s.Spec.Engine
	}
	return e.names[epoch]
}
