package redundant

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

// TestZerosAhead: small writes seldom change the size of a write-ahead log, and the zeros never
// replace data, in a new file or in a reused one.
func TestZerosAhead(t *testing.T) {
	dir := t.TempDir()
	fs := New(vfs.Default, dir, nil)
	fill := func(f vfs.File, name string, writes int) {
		var want []byte
		sizes := map[int64]bool{}
		for i := range writes {
			data := bytes.Repeat([]byte{byte(1 + (i+writes)%255)}, 700)
			if i == 100 {
				data = bytes.Repeat(data, 500) // beyond the zeros
			}
			want = append(want, data...)
			_, err := f.Write(data)
			require.NoError(t, err)
			info, err := f.Stat()
			require.NoError(t, err)
			sizes[info.Size()] = true
		}
		require.NoError(t, f.Close())
		got, err := os.ReadFile(name)
		require.NoError(t, err)
		require.True(t, bytes.Equal(want, bytes.TrimRight(got, "\x00")))
		require.Less(t, len(sizes), 11)
	}
	first, second := filepath.Join(dir, "1.log"), filepath.Join(dir, "2.log")
	f, err := fs.Create(first, vfs.WriteCategoryUnspecified)
	require.NoError(t, err)
	fill(f, first, 500)
	f, err = fs.ReuseForWrite(first, second, vfs.WriteCategoryUnspecified)
	require.NoError(t, err)
	fill(f, second, 1000)
}
