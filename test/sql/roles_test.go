package sql

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
)

// TestKeysSQL: `ledgerd keys sql` writes the limits of a role. A bad limit leaves the file unchanged.
func TestKeysSQL(t *testing.T) {
	path := filepath.Join(t.TempDir(), "roles")
	keys := func(flags ...string) ([]byte, error) {
		return exec.CommandContext(t.Context(), process.Binary(t), append([]string{"keys", "sql", path, "anna"}, flags...)...).CombinedOutput()
	}
	out, err := keys("--read", "--timeout=5s", "--max-memory=64MiB", "--max-rows=100", "--max-connections=2")
	require.NoError(t, err, "%s", out)
	out, err = keys("--max-memory=64")
	require.Error(t, err)
	require.Contains(t, string(out), `want a size from 8MiB to 2GiB, have "64"`)
	file, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Regexp(t, `^anna \S+ read timeout=5s max_memory=64MiB max_rows=100 max_connections=2\n$`, string(file))
}
