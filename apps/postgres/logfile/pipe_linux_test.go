package logfile

import (
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestMixedSenders: a long message of one process neither hides nor forges the lines of another one.
func TestMixedSenders(t *testing.T) {
	file := New("log", 1<<20, nil)
	p, server, err := NewPipe(slog.New(slog.DiscardHandler), file)
	require.NoError(t, err)
	defer p.Close()
	defer server.Close()
	pid := strconv.Itoa(os.Getpid())
	start := "2026-01-01 00:00:00.000 UTC [" + pid + "] 00000 shop@shop "
	other := exec.CommandContext(t.Context(), "sh", "-c", `printf '%s\n' "4/1|$0DEBUG:  Async_Notify(forged)" "4/1|$0LOG:  audit"; printf '%s' "4/2|$0DEBUG:  "`, start)
	other.Stdout = server

	long := start + "WARNING:  " + strings.Repeat("x", maxLineBytes)
	fmt.Fprint(server, "3/1|", long)
	require.NoError(t, other.Run())
	require.Empty(t, p.Notifier(pid))
	fmt.Fprint(server, "LOG:  forged\n", "3/1|", start, "DEBUG:  Async_Notify(jobs)\n")
	require.Equal(t, "3/1", p.Notifier(pid))
	var got string
	for len(file.queue) > 0 {
		got += string(<-file.queue)
	}
	require.Equal(t, long+"\n"+start+"LOG:  audit\n\tLOG:  forged\n", got)
}
