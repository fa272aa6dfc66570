package node_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/node"
)

// TestOpenClosesDirectories: a node makes closed directories, and closes the open ones of version 1.0.0.
func TestOpenClosesDirectories(t *testing.T) {
	opts := countingOptions(t)
	h := opts.Home
	for _, age := range []string{"new", "old"} {
		n, err := node.Open(t.Context(), opts)
		require.NoError(t, err)
		require.NoError(t, n.Close())
		apps, err := filepath.Glob(filepath.Join(h.AppsDir(), "*-1"))
		require.NoError(t, err)
		require.Len(t, apps, 2)
		for _, dir := range append(apps, string(h), h.DataDir(), h.LocalDir("")) {
			info, err := os.Stat(dir)
			require.NoError(t, err)
			require.Equal(t, fs.FileMode(0o700), info.Mode().Perm(), "%s of the %s home", dir, age)
			require.NoError(t, os.Chmod(dir, 0o755))
		}
	}
}
