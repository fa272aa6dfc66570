package process

import (
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

func TestKilledDevLeavesNothing(t *testing.T) {
	testenv.NotShort(t)
	binary, tmp := Binary(t), t.TempDir()
	t.Setenv("TMPDIR", tmp)
	t.Run("a test that does not stop its node", func(t *testing.T) {
		Start(t, exec.Command(binary, "dev", "--http", "127.0.0.1:0", "--kv", "", "--sql", ""))
	})
	left, err := os.ReadDir(tmp)
	require.NoError(t, err)
	require.Empty(t, left)
}
