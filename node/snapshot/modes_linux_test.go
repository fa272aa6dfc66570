package snapshot

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestModes: only the owner can read a snapshot, and the data that are restored from it.
func TestModes(t *testing.T) {
	path, _ := created(t, openTwin(t, t.TempDir()), 1)
	f, err := OpenFile(t.Context(), path, noProgress)
	require.NoError(t, err)
	defer f.Close()
	data := filepath.Join(t.TempDir(), "data")
	_, err = f.Restore(t.Context(), target(t, data, testGenesis()), noProgress)
	require.NoError(t, err)
	for name, want := range map[string]fs.FileMode{path: 0o600, data: 0o700} {
		info, err := os.Stat(name)
		require.NoError(t, err)
		require.Equal(t, want, info.Mode().Perm(), name)
	}
}
