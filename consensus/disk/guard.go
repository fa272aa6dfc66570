package disk

import (
	"errors"
	"fmt"
	"strings"
	"syscall"

	"ledgerd/consensus"
)

// Guard must be deferred. It recovers from a panic of pebble or go-ethereum after a failed write or
// sync, and adds the panic to err as a consensus.ErrFailed. Any other panic continues.
func Guard(err *error) {
	switch p := recover().(type) {
	case nil:
	case error:
		if !strings.HasPrefix(p.Error(), "fatal: ") && !Failed(p) {
			panic(p)
		}
		*err = errors.Join(*err, fmt.Errorf("%w: %w", consensus.ErrFailed, p))
	default:
		panic(p)
	}
}

// Guarded calls f, which uses a store, under Guard.
func Guarded(f func() error) (err error) {
	defer Guard(&err)
	return f()
}

// Failed reports whether err comes from a failed write or sync.
func Failed(err error) bool {
	return errors.Is(err, consensus.ErrFailed) || errors.Is(err, syscall.EIO) || errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}
