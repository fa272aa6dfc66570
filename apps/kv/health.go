package kv

import (
	"errors"
	"fmt"
	"runtime/debug"
	"sync/atomic"

	"ledgerd/consensus"
)

// health has the first failure of a store. After it, the store neither reads nor writes its file.
//
// etcd's packages also use the file from goroutines of their own, where a panic would end the process.
// So damage never reaches them as a panic or an error: writes do nothing, and reads return nothing of
// value. Instead, the store checks its health before each result leaves it.
type health struct {
	failure atomic.Pointer[error]
	serves  atomic.Bool // Open or Restore has returned, so damage goes to fatal
	fatal   func(error)
}

func (h *health) err() error {
	if err := h.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// fail notes a consensus.ErrCorrupt or a consensus.ErrFailed.
func (h *health) fail(err error) {
	if h.failure.CompareAndSwap(nil, &err) && errors.Is(err, consensus.ErrCorrupt) && h.serves.Load() {
		h.fatal(err)
	}
}

// guard runs an operation on the file, unless the store has failed, and reports whether the store is
// still sound. bbolt trusts its pages, so a panic or a fault of its memory map means damage.
func (h *health) guard(operation func()) (sound bool) {
	if h.err() != nil {
		return false
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			h.fail(damage("%v", p))
		}
	}()
	operation()
	return h.err() == nil
}

func damage(format string, args ...any) error {
	return fmt.Errorf("%w: the file of the key-value store: %s", consensus.ErrCorrupt, fmt.Sprintf(format, args...))
}
