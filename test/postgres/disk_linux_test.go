package postgres

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/testenv"
)

// TestFullDisk fills the disk of the writer's server. Another member takes over, the ledger goes on,
// and the server returns when there is room.
func TestFullDisk(t *testing.T) {
	testenv.Shard(t, "postgres")
	r := newRig(t, nil)
	victim := r.writer(t)
	r.settle(t)
	r.Nodes[victim].Terminate(t)
	home := postgres.ServerHome(t, r.Nodes[victim].Home)
	if err := syscall.Mount("tmpfs", home, "tmpfs", 0, "size=200m"); err != nil {
		testenv.Missing(t, "the right to mount a tmpfs: %v", err)
	}
	defer syscall.Unmount(home, syscall.MNT_DETACH)
	r.Nodes[victim].Start()
	r.settle(t)
	r.In(t).Reconfigure("--app-param", fmt.Sprint("postgres.writers=node", victim))
	testenv.Eventually(t, "the victim writes", func() bool { return r.Writer(t, victim) == victim })
	r.In(t).Reconfigure("--app-param", "postgres.writers=")
	r.exec(t, victim, "CREATE TABLE IF NOT EXISTS kept AS SELECT 1 AS n")

	filler := filepath.Join(home, "filler")
	require.ErrorIs(t, os.WriteFile(filler, make([]byte, 200<<20), 0o600), syscall.ENOSPC)
	testenv.Eventually(t, "another member takes over", func() bool {
		_ = once(t.Context(), r.url(victim), fillWAL) // fails while there is no room for a WAL file
		return r.Writer(t, victim) != victim
	})
	r.exec(t, victim, "UPDATE kept SET n = 2 WHERE n = 1")
	ledgerd(t, "log", "status", "--rpc", r.Nodes[victim].HTTP)
	require.NoError(t, os.Remove(filler))
	r.expect(t, victim, "(SELECT n FROM kept) = 2")
}
