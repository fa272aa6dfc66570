package chaindb

import (
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/ethdb/dbtest"
	"github.com/stretchr/testify/require"
)

func open(t *testing.T, fs vfs.FS) *DB {
	d, err := Open("", Options{FS: fs})
	require.NoError(t, err)
	return d
}

// TestSuite runs go-ethereum's tests of a key-value store.
func TestSuite(t *testing.T) {
	dbtest.TestDatabaseSuite(t, func() ethdb.KeyValueStore { return open(t, vfs.NewMem()) })
}

func TestSyncSurvivesPowerLoss(t *testing.T) {
	fs := vfs.NewCrashableMem()
	d := open(t, fs)
	require.NoError(t, d.Put([]byte("empty"), nil))
	require.NoError(t, d.SyncKeyValue())
	after := open(t, fs.CrashClone(vfs.CrashCloneCfg{}))
	value, err := after.Get([]byte("empty"))
	require.NoError(t, err)
	require.Equal(t, []byte{}, value, "nil would mean that it is missing")
	require.NoError(t, after.Close())
	require.NoError(t, d.Close())
}

func TestIterator(t *testing.T) {
	d := open(t, vfs.NewMem())
	for _, key := range []string{"a", "a\xff1", "a\xff3", "b"} {
		require.NoError(t, d.Put([]byte(key), nil))
	}
	i := d.Iterate([]byte("a\xff"), nil)
	require.True(t, i.Seek([]byte("a\xff2")))
	require.Equal(t, "a\xff3", string(i.Key()))
	require.False(t, i.Next())
	i.Release()

	require.NoError(t, d.Close())
	i = d.Iterate(nil, nil)
	require.False(t, i.Next())
	require.ErrorIs(t, i.Error(), pebble.ErrClosed)
}
