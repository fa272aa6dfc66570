package redundant

import "github.com/cockroachdb/pebble/v2/vfs"

// A zeroedFile writes zeros ahead of its end, as PostgreSQL does (wal_init_zero). A sync then only
// overwrites blocks, and need not wait for the file's metadata. Pebble has the same gain once it
// reuses write-ahead logs of full size, but that takes some 50 MB of entries after each start. It reads
// zeros as the end of a log, like the old content of a reused file.
type zeroedFile struct {
	vfs.File
	ahead int   // pages of zeros that are written at a time
	end   int64 // of the data
	size  int64 // of the file; at least end
}

// zeroPages is zeroedFile.ahead for a write-ahead log and its mirror.
const zeroPages = 32

// Write implements io.Writer. Large writes get no zeros, which would double the disk's work.
func (f *zeroedFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	first := f.end == 0
	f.end += int64(n)
	f.size = max(f.size, f.end)
	if err != nil || f.end < f.size || n > pageBytes || first { // many files never get a second write
		return n, err
	}
	// Page by page, because Linux would keep a larger write in one large page.
	zeros := make([]byte, pageBytes)
	for range f.ahead {
		more, err := f.WriteAt(zeros[f.size%pageBytes:], f.size)
		if f.size += int64(more); err != nil {
			return n, err
		}
	}
	return n, nil
}
