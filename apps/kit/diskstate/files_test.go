package diskstate

import (
	"bytes"
	"crypto/sha256"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// blobs is an application that keeps each of its last three entries in a file.
type blobs struct {
	*DB
	shown *blobImage
}

type blobImage struct {
	of      *blobs
	extents map[int64]Extent
	pairs   map[int64]consensus.Digest
}

func blobOf(id int64) []byte { return []byte("blob " + strconv.FormatInt(id, 10)) }

func (i *blobImage) Put(key string, value []byte, hash consensus.Digest) error {
	id, err := strconv.ParseInt(key, 10, 64)
	i.extents[id], i.pairs[id] = Extent{&File{ID: id}, int64(len(blobOf(id))), consensus.Digest(value), false}, hash
	return err
}

func (*blobImage) Finish([]byte) error { return nil }
func (*blobImage) NextFile() int64     { return 0 }
func (i *blobImage) Show()             { i.of.shown = i }

func (i *blobImage) Files() (all []Extent) {
	for _, id := range slices.Sorted(maps.Keys(i.extents)) {
		all = append(all, i.extents[id])
	}
	return all
}

func openBlobs(t *testing.T, fs vfs.FS) *blobs {
	b := new(blobs)
	var err error
	b.DB, err = Open("blobs", Options{
		FS: fs, HashFile: func(data []byte) consensus.Digest { return sha256.Sum256(data) },
		NewImage: func() Image { return &blobImage{b, make(map[int64]Extent), make(map[int64]consensus.Digest)} },
	})
	require.NoError(t, err)
	t.Cleanup(func() { b.Close() })
	return b
}

func (b *blobs) playTo(t *testing.T, last consensus.LSN) {
	for b.Applied() < last {
		id, i := int64(b.Applied()+1), b.shown
		require.NoError(t, b.Update(apps.Batch{Entries: []consensus.Entry{{LSN: b.Applied() + 1}}}, func(tx *Tx) {
			e := Extent{&File{ID: id}, int64(len(blobOf(id))), sha256.Sum256(blobOf(id)), false}
			tx.WriteFile(e.File, 0, blobOf(id))
			i.extents[id], i.pairs[id] = e, tx.Replace(strconv.FormatInt(id, 10), consensus.Digest{}, e.Hash[:])
			if old, found := i.extents[id-3]; found {
				tx.Replace(strconv.FormatInt(id-3, 10), i.pairs[id-3], nil)
				tx.DeleteFile(old.File)
				delete(i.extents, id-3)
			}
		}))
	}
}

// snapshot also makes a checkpoint, and checks all files.
func (b *blobs) snapshot(t *testing.T) []byte {
	s, err := b.Capture(t.Context())
	require.NoError(t, err)
	defer s.Release()
	var out bytes.Buffer
	require.NoError(t, s.Write(t.Context(), &out))
	return out.Bytes()
}

func (b *blobs) names(t *testing.T) []string {
	names, err := b.files.fs.List(b.files.dir)
	require.NoError(t, err)
	return names
}

// TestFilesAfterPowerFailure: invariant 6.
func TestFilesAfterPowerFailure(t *testing.T) {
	fs, rng := vfs.NewCrashableMem(), rand.New(rand.NewPCG(1, 1))
	b, resumed := openBlobs(t, fs), 0
	for last := consensus.LSN(1); last < 4*syncEvery; last += 85 {
		b.playTo(t, last)
		other := openBlobs(t, fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50 * rng.IntN(3), RNG: rng}))
		if other.snapshot(t); other.Applied() > 0 {
			resumed++
		}
		other.playTo(t, last)
		other.snapshot(t)
		require.Len(t, other.names(t), int(min(last, 3)))
	}
	require.Positive(t, resumed)
}

func TestPinnedFileStays(t *testing.T) {
	b := openBlobs(t, vfs.NewMem())
	b.playTo(t, 1)
	first := b.shown.extents[1]
	first.File.Pin()
	b.playTo(t, 5)
	b.snapshot(t)
	data, err := b.LoadFile(t.Context(), first)
	require.NoError(t, err)
	require.Equal(t, blobOf(1), data)
	b.Unpin(first.File)
	require.Len(t, b.names(t), 3)
}

// TestRestoreChecksFiles: no damaged snapshot changes the state or leaves a file.
func TestRestoreChecksFiles(t *testing.T) {
	source, b := openBlobs(t, vfs.NewMem()), openBlobs(t, vfs.NewMem())
	source.playTo(t, 4)
	b.playTo(t, 2)
	good, before := source.snapshot(t), b.snapshot(t)
	for at := range 3*(fileHeaderBytes+len(blobOf(1))) + fileHeaderBytes {
		flipped := slices.Clone(good)
		flipped[at] ^= 1
		for _, bad := range [][]byte{flipped, good[:at]} {
			require.ErrorIs(t, b.Restore(t.Context(), bytes.NewReader(bad)), consensus.ErrCorrupt, "byte %d", at)
			require.Len(t, b.names(t), 2)
		}
	}
	require.Equal(t, before, b.snapshot(t))
	require.NoError(t, b.Restore(t.Context(), bytes.NewReader(good)))
	require.Equal(t, good, b.snapshot(t))
	require.Len(t, b.names(t), 3)
}
