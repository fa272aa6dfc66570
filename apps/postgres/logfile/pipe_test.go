//go:build unix

package logfile

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// startPipe returns a function that writes to a Pipe, and returns its count of "the phrase".
func startPipe(t *testing.T, logger *slog.Logger) (write func(string) uint64) {
	p, server, err := NewPipe(logger, nil, "the phrase")
	require.NoError(t, err)
	t.Cleanup(func() { server.Close(); p.Close() })
	return func(text string) uint64 {
		_, err := server.WriteString(text)
		require.NoError(t, err)
		count, err := p.Count()
		require.NoError(t, err)
		return count
	}
}

func TestPhraseInALongLine(t *testing.T) {
	write := startPipe(t, slog.New(slog.DiscardHandler))
	require.Zero(t, write(strings.Repeat("x", maxLineBytes)+"the phr"))
	require.EqualValues(t, 1, write("ase\n"))
	require.EqualValues(t, 1, write("another line\n"))
}

// TestFlood: any role can raise the error of a full disk. That does not fill the node's messages, and hides no phrase.
func TestFlood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logged strings.Builder
		write := startPipe(t, slog.New(slog.NewTextHandler(&logged, nil)))
		for i := range 1000 {
			require.EqualValues(t, i+1, write("2026-01-01 00:00:00.000 UTC [7] 53100 shop@shop WARNING:  the phrase\n"))
		}
		require.Equal(t, 100, strings.Count(logged.String(), "level=WARN"))
	})
}
