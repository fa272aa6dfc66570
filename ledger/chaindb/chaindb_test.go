package chaindb

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/ethdb/dbtest"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

func open(t *testing.T, fs vfs.FS) *DB {
	d, err := Open("", Options{FS: fs})
	require.NoError(t, err)
	return d
}

// TestSuite runs go-ethereum's tests of a key-value store.
func TestSuite(t *testing.T) {
	dbtest.TestDatabaseSuite(t, func() ethdb.KeyValueStore {
		d := open(t, vfs.NewMem())
		d.releaseTimeout = time.Millisecond // the suite does not release all its iterators
		return d
	})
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

func TestTableSurvivesPowerLoss(t *testing.T) {
	fs, value := vfs.NewCrashableMem(), make([]byte, 7*tableBuffer+1)
	_, _ = rand.Read(value) // cannot fail
	d := open(t, fs)
	require.NoError(t, d.Put([]byte("key"), value))
	require.NoError(t, d.db.Flush())
	after := open(t, fs.CrashClone(vfs.CrashCloneCfg{}))
	got, err := after.Get([]byte("key"))
	require.NoError(t, err)
	require.Equal(t, value, got)
	require.NoError(t, errors.Join(after.Close(), d.Close()))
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

// heldCompactions is a file system on which compactions wait until release is closed.
type heldCompactions struct {
	vfs.FS
	begun   func()
	release <-chan struct{}
}

func (fs heldCompactions) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if category == "pebble-compaction" {
		fs.begun()
		<-fs.release
	}
	return fs.FS.Create(name, category)
}

// A compaction that is due at the start runs, but Open does not wait for it.
func TestOpenBeforeCompaction(t *testing.T) {
	opts := Options{FS: vfs.NewMem()}.pebble()
	opts.DisableAutomaticCompactions = true
	db, err := pebble.Open("", opts)
	require.NoError(t, err)
	for i := range opts.L0CompactionThreshold {
		require.NoError(t, db.Flush())
		require.NoError(t, db.Set([]byte("key"), []byte{byte(i)}, pebble.Sync))
	}
	require.NoError(t, db.Close())

	held, release := context.WithTimeout(t.Context(), 20*time.Second)
	defer release()
	due, begun := context.WithCancel(held)
	d := open(t, heldCompactions{opts.FS, begun, held.Done()})
	require.NoError(t, held.Err(), "Open waited for the compaction")
	<-due.Done()
	require.NoError(t, held.Err(), "no compaction began")
	release()
	require.NoError(t, d.Close())
}

// Writes stall for ever if compactions stop.
func TestCompactionsContinue(t *testing.T) {
	d := open(t, vfs.NewMem())
	for range 4 * (Options{}).pebble().L0StopWritesThreshold {
		require.NoError(t, d.Put([]byte("key"), nil))
		require.NoError(t, d.db.Flush())
	}
	require.NoError(t, d.Compact(nil, nil))
	require.Zero(t, d.db.Metrics().Levels[0].Sublevels)
	require.NoError(t, d.Close())
}

// Pebble alone would retry a failed flush for ever, without a word.
func TestFailedFlush(t *testing.T) {
	var full atomic.Bool
	full.Store(true)
	disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWrite && strings.HasSuffix(op.Path, ".sst") && full.Swap(false) {
			return syscall.ENOSPC
		}
		return nil
	}))
	var fatal error
	d, err := Open("", Options{FS: disk, Fatal: func(err error) { fatal = err }})
	require.NoError(t, err)
	require.NoError(t, errors.Join(d.Put([]byte("key"), nil), d.db.Flush(), d.Close()))
	require.ErrorIs(t, fatal, consensus.ErrFailed)
	require.ErrorIs(t, fatal, syscall.ENOSPC)
}

// TestCloseWaitsForIterators: a reader that outlives its request ends before pebble is closed.
func TestCloseWaitsForIterators(t *testing.T) {
	db, err := Open(t.TempDir(), Options{})
	require.NoError(t, err)
	require.NoError(t, db.Put([]byte("a"), []byte("1")))
	require.NoError(t, db.Compact(nil, nil)) // so that the iterator holds a table
	it := db.NewIterator(nil, nil)
	require.True(t, it.Next())

	closed := make(chan error, 1)
	go func() { closed <- db.Close() }()
	require.Eventually(t, func() bool {
		_, err := db.Get([]byte("a"))
		return errors.Is(err, pebble.ErrClosed)
	}, time.Minute, time.Millisecond)
	require.Equal(t, []byte("1"), it.Value())
	require.Empty(t, closed)
	it.Release()
	require.NoError(t, <-closed)
}
