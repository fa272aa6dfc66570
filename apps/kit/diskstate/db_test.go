package diskstate

import (
	"bytes"
	"context"
	"crypto/sha256"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
)

// The tests of apps/counter and apps/zookeeper run apptest on a DB without and with an Image.

// words is an application that stores each command as a key with an empty value.
type words struct{ *DB }

func (w words) Apply(_ context.Context, b apps.Batch) ([]any, error) {
	return make([]any, len(b.Commands)), w.Update(b, func(tx *Tx) {
		for _, c := range b.Commands {
			tx.Set(string(c.Payload), []byte{})
		}
	})
}

func open(t *testing.T, fs vfs.FS, commands ...string) words {
	db, err := Open("words", Options{FS: fs})
	require.NoError(t, err)
	if commands != nil {
		apptest.Apply(t, words{db}, commands...)
	}
	return words{db}
}

func digest(t *testing.T, w words) consensus.Digest {
	sum, err := w.StateHash()
	require.NoError(t, err)
	return sum
}

// TestIdleStateDoesNotHoldTheLog: invariant 3.
func TestIdleStateDoesNotHoldTheLog(t *testing.T) {
	fs := vfs.NewCrashableMem()
	w := open(t, fs)
	for lsn := consensus.LSN(1); lsn <= 1000; lsn++ {
		require.NoError(t, w.Advance(t.Context(), lsn))
		require.Less(t, lsn, w.Durable()+syncEvery)
	}
	durable, left := w.Durable(), open(t, fs.CrashClone(vfs.CrashCloneCfg{}))
	require.Equal(t, durable, left.Applied())
	require.NoError(t, w.Close())
	require.NoError(t, left.Close())
}

// TestRestore: every damaged snapshot is refused, and a forged one has another state hash (invariant 2).
func TestRestore(t *testing.T) {
	source, w := open(t, vfs.NewMem()), open(t, vfs.NewMem(), "old")
	defer source.Close()
	defer w.Close()
	require.NoError(t, source.Update(apps.Batch{Entries: []consensus.Entry{{LSN: 1}}}, func(tx *Tx) {
		tx.Meta = []byte("meta")
		tx.Set("", []byte{})
		tx.Set("key", []byte("value"))
	}))
	var snapshot bytes.Buffer
	apptest.WriteSnapshot(t, source, &snapshot)
	good, before := snapshot.Bytes(), digest(t, w)
	restore := func(b []byte) error { return w.Restore(t.Context(), bytes.NewReader(b)) }
	flip := func(i int) []byte {
		b := bytes.Clone(good)
		b[i] ^= 1
		return b
	}
	for i := range good {
		require.ErrorIs(t, restore(good[:i]), consensus.ErrCorrupt, "cut at %d", i)
		want := consensus.ErrCorrupt
		if i == 4 { // the first byte of the position
			want = consensus.ErrVersion
		}
		require.ErrorIs(t, restore(flip(i)), want, "flipped at %d", i)
		require.Equal(t, before, digest(t, w))
	}
	at := func(text string) int { return bytes.Index(good, []byte(text)) }
	for part, i := range map[string]int{"clock": 4 + clockOffset, "meta": at("meta"), "key": at("key"), "value": at("value")} {
		forged := flip(i)[:len(good)-sha256.Size]
		sum := sha256.Sum256(forged)
		require.NoError(t, restore(append(forged, sum[:]...)))
		require.NotEqual(t, digest(t, source), digest(t, w), part)
	}
	require.NoError(t, restore(good))
	require.Equal(t, digest(t, source), digest(t, w))
	old, err := w.Get("old")
	require.NoError(t, err)
	require.Nil(t, old)
}

// TestDiskFails: if no Options.Fatal ends the process, the application stops, and can be closed.
func TestDiskFails(t *testing.T) {
	broken := errorfs.Toggle{Injector: errorfs.ErrInjected}
	w := open(t, errorfs.Wrap(vfs.NewMem(), &broken))
	p, stop := apptest.Start(t, apptest.NewLog(consensus.NetworkID{1}), "words", w, false)
	defer stop()
	for range syncEvery - 1 { // the next write syncs; pebble ends the process if it fails to close a full log before
		_, err := p.Propose(t.Context(), []byte("a"))
		require.NoError(t, err)
	}
	broken.On()
	_, err := p.Propose(t.Context(), []byte("a"))
	require.ErrorIs(t, err, consensus.ErrUnknownFate, "other nodes may have applied it")
	<-p.Done()
	require.ErrorIs(t, p.Err(), apps.ErrStopped)
	_, err = w.Capture(t.Context())
	require.ErrorIs(t, err, consensus.ErrFailed)
	require.ErrorIs(t, w.Close(), consensus.ErrFailed)
	require.ErrorIs(t, w.Close(), consensus.ErrClosed)
	_, err = w.Get("a")
	require.ErrorIs(t, err, consensus.ErrClosed)
}

// TestCloseWaitsForReaders: invariant 4.
func TestCloseWaitsForReaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := open(t, vfs.NewMem(), "a", "b")
		r, err := w.Read()
		require.NoError(t, err)
		closed := make(chan error, 1)
		require.NoError(t, r.Scan(t.Context(), "", func(key string, _ []byte) error {
			if key == "a" {
				r.Release()
				go func() { closed <- w.Close() }()
			}
			synctest.Wait()
			require.Empty(t, closed, "closed under an iterator")
			return nil
		}))
		require.NoError(t, <-closed)

		w = open(t, vfs.NewMem(), "a")
		r, err = w.Read()
		require.NoError(t, err)
		require.ErrorContains(t, w.Close(), "a reader is still open")
		require.Equal(t, w.Applied(), w.Durable())
		r.Release()
		require.NoError(t, w.db.Close())
	})
}

// TestRefusedCommandsAreUndone: invariant 5.
func TestRefusedCommandsAreUndone(t *testing.T) {
	fs := vfs.NewMem()
	w := open(t, fs, "kept")
	play := func(quota int64, f func(*Tx)) any {
		b := apps.Batch{Entries: []consensus.Entry{{LSN: w.Applied() + 1}}, Commands: make([]apps.Command, 1)}
		b.SetMeters(quota)
		results, err := w.ApplyBatch(b, func(tx *Tx, _ apps.Command) any { f(tx); return "done" })
		require.NoError(t, err)
		return results[0]
	}
	before, size := digest(t, w), w.Size()
	for want, last := range map[error]func(*Tx){
		apps.Panic{Value: "bug"}: func(*Tx) { panic("bug") },
		apps.ErrQuota:            func(tx *Tx) { tx.Set("large", make([]byte, 1000)) },
		apps.ErrBudget: func(tx *Tx) {
			for {
				tx.Get("kept")
			}
		},
	} {
		require.Equal(t, want, play(1000, func(tx *Tx) {
			tx.Meta = []byte("meta")
			tx.Set("kept", nil)
			tx.Set("new", []byte("1"))
			tx.Set("new", []byte("2"))
			last(tx)
		}))
		require.Equal(t, before, digest(t, w), want)
	}
	require.NoError(t, w.Close())
	w = open(t, fs)
	require.Equal(t, size, w.Size())
	require.Equal(t, "done", play(1, func(tx *Tx) { tx.Set("kept", nil); tx.Set("k", []byte{}) }), "a state above its quota shrinks")
	require.Equal(t, size-3, w.Size())
	require.NoError(t, w.Close())
}
