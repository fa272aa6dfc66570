package disk

import (
	"errors"
	"os"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

func TestGuard(t *testing.T) {
	try := func(p any) (err error) {
		defer Guard(&err)
		if p != nil {
			panic(p)
		}
		return nil
	}
	require.NoError(t, try(nil))
	require.ErrorIs(t, try(errors.New("fatal: commit")), consensus.ErrFailed)
	require.ErrorIs(t, try(&os.PathError{Op: "sync", Path: "x", Err: syscall.EIO}), consensus.ErrFailed)
	require.Panics(t, func() { _ = try(errors.New("index out of range")) })
	require.Panics(t, func() { _ = try("invariant 3") })
}
