package ledgercli

import (
	"bytes"
	"log/slog"
	"testing"

	gethlog "github.com/ethereum/go-ethereum/log"
	"github.com/stretchr/testify/require"

	"ledgerd/cmd/ledgerd/cli"
)

// TestLibraryMessages: routine messages of the library get a lower level, and warnings keep theirs.
// A "crit" message ends the process with the exit code for failed storage.
func TestLibraryMessages(t *testing.T) {
	var out bytes.Buffer
	logger, err := cli.NewLogger(&out, "text", slog.LevelInfo)
	require.NoError(t, err)
	var exited []cli.ExitCode
	library := gethlog.NewLogger(libraryHandler{logger.Handler(), func(code cli.ExitCode) { exited = append(exited, code) }})

	library.Info("opened database")
	library.Debug("detail")
	require.Empty(t, out.String())
	library.Warn("slow compaction", "seconds", 3)
	require.Contains(t, out.String(), `level=WARN msg="slow compaction" seconds=3`)
	out.Reset()
	require.Empty(t, out.String())

	library.Write(gethlog.LevelCrit, "Failed to store block", "err", "no space left on device")
	require.Contains(t, out.String(), `level=ERROR msg="Failed to store block" err="no space left on device"`)
	require.Equal(t, []cli.ExitCode{cli.ExitStorage}, exited)
}

func TestLoggerOptions(t *testing.T) {
	var out bytes.Buffer
	logger, err := cli.NewLogger(&out, "json", slog.LevelWarn)
	require.NoError(t, err)
	logger.Info("a")
	require.Empty(t, out.String())
	logger.Warn("b", slog.Int("lsn", 7))
	require.Contains(t, out.String(), `"msg":"b","lsn":7`)

	_, err = cli.NewLogger(&out, "xml", slog.LevelWarn)
	require.Equal(t, cli.ExitUsage, cli.CodeOf(err))
}
