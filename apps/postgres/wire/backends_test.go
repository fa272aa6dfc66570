package wire

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestBackends(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const login = "R\x00\x00\x00\x08\x00\x00\x00\x00" + "S\x00\x00\x00\x0anameK\x00" + "K\x00\x00\x00\x0c\x00\x00\x00\x07key!"
		var all Backends
		silent, server := io.Pipe()
		answers, forget := all.Watch(iotest.OneByteReader(io.MultiReader(strings.NewReader(login), silent)), func() { server.Close() })
		ended := make(chan error)
		go func() { _, err := io.ReadAll(answers); ended <- err }()
		time.Sleep(time.Hour)
		require.False(t, all.HangUpIfBlocked(7), "the relay waits for the server")
		all.HangUpSoon(7)
		require.NoError(t, <-ended)

		time.Sleep(time.Second)
		require.Zero(t, all.HangUpBlockedFor(2*time.Second))
		require.Equal(t, 1, all.HangUpBlockedFor(time.Second))
		forget()
		require.False(t, all.HangUpIfBlocked(7))
	})
}
