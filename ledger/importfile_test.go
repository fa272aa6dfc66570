package ledger

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestFailedReplacementKeepsTheStore: the old store stays if the new one cannot take its place.
func TestFailedReplacementKeepsTheStore(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "ledger")
	require.NoError(t, os.MkdirAll(filepath.Join(dir, "data"), 0o700))
	require.ErrorIs(t, replaceDir(dir, dir+".missing"), fs.ErrNotExist)
	require.DirExists(t, filepath.Join(dir, "data"))
}
