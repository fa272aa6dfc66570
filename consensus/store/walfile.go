package store

import (
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A walFS writes zeros ahead of the end of pebble's write-ahead logs, as PostgreSQL does
// (wal_init_zero). A sync then only overwrites blocks, and need not wait for the file's metadata.
// Pebble has the same gain once it reuses files of full size, but that takes some 50 MB of entries
// after each start. It reads zeros as the end of a log, like the old content of a reused file.
type walFS struct {
	vfs.FS
	noReuse *atomic.Bool // a new file replaces a reused one, whose old content must go
}

const (
	walCategory vfs.DiskWriteCategory = "pebble-wal"

	pageBytes = 4 << 10
	zeroPages = 32 // written at a time
)

// Create implements vfs.FS.
func (fs walFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, category)
	if err != nil || category != walCategory {
		return f, err
	}
	return &walFile{File: f}, nil
}

// ReuseForWrite implements vfs.FS. Pebble reuses only write-ahead logs.
func (fs walFS) ReuseForWrite(old, name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if fs.noReuse.Load() {
		if err := fs.Remove(old); err != nil {
			return nil, err
		}
		return fs.Create(name, category)
	}
	info, err := fs.Stat(old)
	if err != nil {
		return nil, err
	}
	f, err := fs.FS.ReuseForWrite(old, name, category)
	if err != nil {
		return nil, err
	}
	return &walFile{File: f, size: info.Size()}, nil
}

// Unwrap implements vfs.FS.
func (fs walFS) Unwrap() vfs.FS { return fs.FS }

type walFile struct {
	vfs.File
	end  int64 // of the data
	size int64 // of the file; at least end
}

// Write implements io.Writer. Large writes get no zeros, which would double the disk's work.
func (f *walFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	f.end += int64(n)
	f.size = max(f.size, f.end)
	if err != nil || f.end < f.size || n > pageBytes {
		return n, err
	}
	// Page by page, because Linux would keep a larger write in one large page.
	zeros := make([]byte, pageBytes)
	for range zeroPages {
		more, err := f.WriteAt(zeros[f.size%pageBytes:], f.size)
		if f.size += int64(more); err != nil {
			return n, err
		}
	}
	return n, nil
}
