package backup

import (
	"crypto/ed25519"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// newKey returns the files of a key and of its public key.
func newKey(t *testing.T) (secret, public string) {
	secret = filepath.Join(t.TempDir(), "key")
	line, err := NewKey(secret, KeyOptions{})
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(secret+".pub", line, 0o600))
	return secret, secret + ".pub"
}

func copyKey(t *testing.T, from, to string) {
	text, err := os.ReadFile(from)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(to, text, 0o600))
}

// rotate rotates a key file, and returns the objects from before.
func (w *world) rotate(file string, recipients ...string) (before map[string][]byte) {
	synctest.Wait()
	_, err := NewKey(file, KeyOptions{Rotate: true, Recipients: recipients})
	require.NoError(w.t, err)
	w.with(func() { before = maps.Clone(w.objects) })
	return before
}

// opensOnly checks that a key, with all keyrings that it can read, opens just the objects from before.
func (w *world) opensOnly(file string, before map[string][]byte) {
	w.keyFile = file
	b := w.backup()
	require.NoError(w.t, b.unlock(w.t.Context(), w.genesis.ID.String()))
	w.with(func() {
		for name, data := range w.objects {
			_, err := b.decrypt(name, data)
			require.Equal(w.t, slices.Equal(data, before[name]), err == nil, name)
		}
	})
}

// TestRotation: a running writer gets a recipient, and then another one. It merges, repairs and makes a snapshot.
func TestRotation(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		own, _ := newKey(t)
		former, formerPublic := newKey(t)
		offline, offlinePublic := newKey(t)
		w.keyFile = own
		writer, _ := w.writer(0, func(o *WriterOptions) { o.ScrubPeriod = day })
		last := w.write(time.Minute, 10*time.Second)
		w.with(func() {
			require.False(t, slices.ContainsFunc(slices.Collect(maps.Keys(w.objects)), func(name string) bool { return strings.HasPrefix(name, keysDir) }))
		})
		w.rotate(own, formerPublic)
		time.Sleep(5 * time.Second)
		w.keyFile = former
		w.proves(writer, last, 0)

		copyKey(t, own, own+".old")
		before := w.rotate(own, offlinePublic)
		w.flip(networksDir+"/"+w.genesis.ID.String(), -1)
		w.write(mergeEvery*time.Second, time.Second)
		w.rotate(own)
		last = w.write(2*time.Minute, 10*time.Second)
		w.keyFile = own
		timeline, _ := w.sound()
		require.Less(t, len(timeline.chunks), mergeEvery)
		require.Len(t, timeline.snapshots, 2)
		w.opensOnly(own+".old", before)
		w.opensOnly(former, before)

		require.NoError(t, w.remove(t.Context(), *writer.backup.keys.stored.Load())) // their copies remain
		w.keyFile = offline
		w.proves(writer, last, 0)
	})
}

// TestOldKeyWritesNothing: a writer with the old file must not take the new objects for damaged, and replace them.
func TestOldKeyWritesNothing(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		own, _ := newKey(t)
		old := own + ".old"
		copyKey(t, own, old)
		w.keyFile = own
		first, stop := w.writer(0)
		w.write(time.Minute, 10*time.Second)
		before := w.rotate(own)
		w.write(time.Minute, 10*time.Second)
		copyKey(t, own, own+".new")
		copyKey(t, old, own)
		w.keyFile = old
		second, _ := w.writer(0)
		last := w.write(time.Minute, 10*time.Second)
		for _, writer := range []*Writer{first, second} {
			_, _, err := writer.status()
			require.ErrorIs(t, err, ErrKey)
		}
		stop()
		b := w.backup()
		require.NoError(t, b.find(t.Context(), ""))
		require.ErrorIs(t, b.SetRetention(t.Context(), ed25519.NewKeyFromSeed(make([]byte, 32)), Retention{keep: 9}), ErrKey)
		w.opensOnly(old, before)

		copyKey(t, own+".new", old)
		time.Sleep(time.Minute)
		w.proves(second, last, 0)
	})
}

func TestBadKeyFiles(t *testing.T) {
	secret, public := newKey(t)
	_, err := NewKey(secret, KeyOptions{Rotate: true, Recipients: []string{secret}})
	require.ErrorContains(t, err, "only public keys")
	_, err = NewKey(public, KeyOptions{Rotate: true})
	require.ErrorContains(t, err, "no secret key")
	_, err = NewKey(secret, KeyOptions{Rotate: true, Recipients: slices.Repeat([]string{public}, 40)})
	require.ErrorContains(t, err, "too many keys")
	_, err = NewKey(secret, KeyOptions{})
	require.ErrorContains(t, err, "never overwrites")
}
