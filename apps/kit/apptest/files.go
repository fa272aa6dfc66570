package apptest

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"io/fs"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
)

func (i *inMemory) openFiles(t testing.TB) *filestore.Store {
	files, err := filestore.Open("files/"+i.kind.Name, filestore.Options{Format: *i.kind.Files, FS: i.fs, Fetch: i.fetch})
	require.NoError(t, err)
	i.files = files
	i.stores.Store(i, files)
	t.Cleanup(func() {
		i.stores.Delete(i)
		require.NoError(t, files.Close())
	})
	return files
}

// fetch returns a file of any replica.
func (i *inMemory) fetch(_ context.Context, f filestore.File) (data []byte, _ error) {
	i.fetches.Add(1)
	for _, other := range i.stores.Range {
		if other.(*filestore.Store).Peek(f.Name, func(r *io.SectionReader) (err error) {
			data, err = io.ReadAll(r)
			return cmp.Or(err, i.kind.Files.Verify(f.Name, data))
		}) == nil {
			return data, nil
		}
	}
	return nil, fs.ErrNotExist
}

// testFiles checks the contract of filestore.Lister, for an application of InMemory with Kind.Files. One replica
// loses each file as soon as a node might remove or evict it, and crashes. It must never need to fetch one.
func (h *Harness) testFiles(t *testing.T, log *Log, want consensus.Digest) {
	replica, ok := h.New(t).(*inMemory)
	if !ok || replica.kind.Files == nil {
		return // nothing to check
	}
	const steps = 6
	v, evicted, named := replica.Open(t), make(map[filestore.Name]bool), 0
	require.Implements(t, (*filestore.Lister)(nil), v)
	var earlier filestore.List
	for step := 1; step <= steps; step++ {
		h.replay(t, v, log, log.length()*step/steps)
		if step%2 == 0 {
			list := h.restoredFiles(t, replica)
			for _, f := range list.Closed {
				require.False(t, earlier.Retired(f.Name), "an earlier snapshot has retired the file %d", f.ID)
			}
			earlier, named = list, named+len(list.Closed)
		}
		list := v.(filestore.Lister).Files()
		for name := range replica.files.All() {
			if f, _ := list.Find(name); list.Retired(name) || f.Tier != filestore.Local {
				evicted[name] = !list.Retired(name)
				require.NoError(t, replica.files.Remove(name))
			}
		}
		require.NoError(t, replica.files.Sync())
		replica.Crash(t)
		v = replica.Open(t)
		for _, f := range v.(filestore.Lister).Files().Closed {
			if !evicted[f.Name] {
				_, err := replica.files.Load(t.Context(), f)
				require.NoError(t, err, "after a crash")
			}
		}
	}
	h.replay(t, v, log, log.length())
	require.Equal(t, want, digestOf(t, v))
	require.Zero(t, replica.fetches.Load(), "the application has needed a retired or evictable file")
	require.Positive(t, named, "the history closes no file")
	require.NoError(t, v.Close())
}

// restoredFiles returns the list of a new snapshot, after a replica without files has restored that snapshot.
func (h *Harness) restoredFiles(t *testing.T, from *inMemory) filestore.List {
	s, err := from.app.Capture(t.Context())
	require.NoError(t, err)
	defer s.Release()
	require.Implements(t, (*filestore.Lister)(nil), s)
	var snapshot bytes.Buffer
	require.NoError(t, s.Write(t.Context(), &snapshot))
	list, other := s.(filestore.Lister).Files(), h.New(t).(*inMemory)
	require.NoError(t, other.Open(t).Restore(t.Context(), &snapshot))
	require.Equal(t, namesOf(t, list), namesOf(t, other.app.(filestore.Lister).Files()), "after Restore")
	require.NoError(t, other.app.Close())
	require.Equal(t, namesOf(t, list), namesOf(t, other.Open(t).(filestore.Lister).Files()), "after a restart without the files")
	require.Zero(t, other.fetches.Load(), "Restore or Open has read a closed file")
	require.NoError(t, other.app.Close())
	return list
}

func namesOf(t *testing.T, list filestore.List) (names []filestore.Name) {
	require.True(t, slices.IsSorted(list.Open), "the open files are out of order")
	for i, f := range list.Closed {
		require.True(t, f.ID < list.Next && (i == 0 || f.ID > names[i-1].ID), "the file %d is out of order", f.ID)
		names = append(names, f.Name)
	}
	return names
}
