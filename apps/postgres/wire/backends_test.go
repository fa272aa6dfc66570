package wire

import (
	"bufio"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

const login = "R\x00\x00\x00\x08\x00\x00\x00\x00" + "S\x00\x00\x00\x0anameK\x00" + "K\x00\x00\x00\x0c\x00\x00\x00\x07key!"

func TestAwaitPID(t *testing.T) {
	for sent, want := range map[string]int{login: 7, "E\x00\x00\x00\x0cSFATAL\x00\x00": 0} {
		backend := new(Backends).Watch(iotest.OneByteReader(strings.NewReader(sent)), nil)
		answers := bufio.NewReader(backend)
		if err := backend.AwaitPID(answers); want == 0 {
			require.ErrorIs(t, err, io.EOF)
		} else {
			require.NoError(t, err)
		}
		require.Equal(t, want, backend.PID())
		all, err := io.ReadAll(answers)
		require.NoError(t, err)
		require.Equal(t, sent, string(all), "the client gets every byte")
	}
}

func TestBackends(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all Backends
		silent, server := io.Pipe()
		answers := all.Watch(iotest.OneByteReader(io.MultiReader(strings.NewReader(login), silent)), func() { server.Close() })
		ended := make(chan error)
		go func() { _, err := io.ReadAll(answers); ended <- err }()
		time.Sleep(time.Hour)
		require.False(t, all.HangUpIfBlocked(7), "the relay waits for the server")
		all.HangUpSoon(7)
		require.NoError(t, <-ended)

		time.Sleep(time.Second)
		require.Zero(t, all.HangUpBlockedFor(2*time.Second))
		require.Equal(t, 1, all.HangUpBlockedFor(time.Second))
		answers.Forget()
		require.False(t, all.HangUpIfBlocked(7))
	})
}
