package disk

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

// TestLargeDamagedBlock: neither a reader nor the scrub waits for pebble's search, and the owner hears of the damage.
func TestLargeDamagedBlock(t *testing.T) {
	dir, reports := t.TempDir(), make(chan error, 10)
	db, err := OpenPebble(dir, PebbleOptions(vfs.Default, func(err error) { reports <- err }))
	require.NoError(t, err)
	defer db.Close()
	key, value := []byte("k"), make([]byte, 100_000)
	rand.Read(value)
	require.NoError(t, errors.Join(db.Set(key, value, pebble.NoSync), db.Flush()))
	tables, err := filepath.Glob(filepath.Join(dir, "*.sst"))
	require.NoError(t, err)
	require.NoError(t, CheckTable(vfs.Default, tables[0], Unpaced))

	table, err := os.OpenFile(tables[0], os.O_WRONLY, 0)
	require.NoError(t, err)
	_, err = table.WriteAt(make([]byte, 100), 50_000)
	require.NoError(t, errors.Join(err, table.Close()))
	require.ErrorContains(t, CheckTable(vfs.Default, tables[0], Unpaced), "in the block at byte 0")
	_, _, err = db.Get(key)
	require.ErrorContains(t, err, "in the block at byte 0")
	require.NotEmpty(t, reports)
	require.ErrorIs(t, <-reports, consensus.ErrCorrupt)
}
