package chaindb

import (
	"bufio"
	"errors"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A tableFS writes tables in large pieces. Pebble makes a system call for every 4 KiB, which took a
// tenth of a compaction's CPU time. It only appends to a table, and reads it after closing it.
type tableFS struct{ vfs.FS }

const tableBuffer = 256 << 10

// Create implements vfs.FS.
func (fs tableFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, category)
	if err != nil || !strings.HasSuffix(name, ".sst") {
		return f, err
	}
	return tableFile{f, bufio.NewWriterSize(f, tableBuffer)}, nil
}

// Unwrap implements vfs.FS.
func (fs tableFS) Unwrap() vfs.FS { return fs.FS }

type tableFile struct {
	vfs.File
	buffer *bufio.Writer
}

func (f tableFile) Write(p []byte) (int, error) { return f.buffer.Write(p) }
func (f tableFile) Sync() error                 { return errors.Join(f.buffer.Flush(), f.File.Sync()) }
func (f tableFile) SyncData() error             { return errors.Join(f.buffer.Flush(), f.File.SyncData()) }
func (f tableFile) Close() error                { return errors.Join(f.buffer.Flush(), f.File.Close()) }

// SyncTo only starts the write-back. It never reports a full sync, because the buffer may hold data.
func (f tableFile) SyncTo(length int64) (fullSync bool, err error) {
	_, err = f.File.SyncTo(length)
	return false, err
}
