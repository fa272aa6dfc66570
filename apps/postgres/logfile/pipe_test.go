//go:build unix

package logfile

import (
	"log/slog"
	"os"
	"slices"
	"strconv"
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

// TestQuietMessages: the lines below WARNING show who has notified, and stay out of the file.
func TestQuietMessages(t *testing.T) {
	file := New("log", 1<<20, nil)
	p, server, err := NewPipe(slog.New(slog.DiscardHandler), file)
	require.NoError(t, err)
	defer p.Close()
	defer server.Close()
	const long = 3 * maxLineBytes
	pid := strconv.Itoa(os.Getpid())
	start := "2026-01-01 00:00:00.000 UTC [" + pid + "] 00000 shop@"
	var want, got string
	for _, line := range []struct {
		prefix, text string
		kept         bool
	}{
		{"3/16|", start + "shop DEBUG:  Async_Notify(jobs)\n", false},
		{"3/17|", start + "shop DEBUG:  00000: Async_Notify(jobs)\n", false},
		{"3/17|", start + "shop CONTEXT:  PL/pgSQL function\n", false},
		{"3/18|", start + "shop NOTICE:  " + strings.Repeat("x", long) + "\n", false},
		{"", "\t3/18|" + start + "shop DEBUG:  Async_Notify(forged)\n", false},
		{"3/18|", start + "DEBUG:   LOG:  AUDIT: " + strings.Repeat("y", long) + "\n", true},
		{"3/18|", start + "DEBUG:   STATEMENT:  SELECT\n", true},
		{"", "\t1\n", true},
		{"|", "2026-01-01 00:00:00.000 UTC [5] 00000 DEBUG:  checkpoint sync\n", false},
		{"", "a library's complaint\n", true},
	} {
		for part := range slices.Chunk([]byte(line.prefix+line.text), 1000) {
			_, err := server.Write(part)
			require.NoError(t, err)
			require.Empty(t, p.Notifier("5"))
		}
		if line.kept {
			want += line.text
		}
	}
	for len(file.queue) > 0 {
		got += string(<-file.queue)
	}
	require.Equal(t, want, got)
	require.Equal(t, "3/17", p.Notifier(pid))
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
