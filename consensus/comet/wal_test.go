package comet

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestCutCountsFailedRounds: the write-ahead log also grows by proposals that become no block.
func TestCutCountsFailedRounds(t *testing.T) {
	c := walCutter{path: filepath.Join(t.TempDir(), walFile)}
	grow := func(suffix string) {
		require.NoError(t, os.WriteFile(c.path+suffix, nil, 0o600))
		require.NoError(t, os.Truncate(c.path+suffix, maxWALBytes))
	}
	grow(".000")
	grow(".001")
	c.wanted.Store(true)
	require.NoError(t, c.committed(7))
	require.FileExists(t, c.path+".000", "CometBFT is still replaying it")

	c.replayed.Store(true)
	c.wanted.Store(false)
	require.NoError(t, c.committed(8), "what the log had before a restart counts")
	require.NoError(t, c.committed(9))
	require.NoFileExists(t, c.path+".000")
	require.NoFileExists(t, c.path+".001")
	mark, err := lastMark(c.path)
	require.NoError(t, err)
	require.EqualValues(t, 8, mark, "a small log is not cut again")
}
