package disk

import (
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// WatchWAL returns a file system for pebble that calls failed with each error of creating, writing, syncing
// or closing a write-ahead log, before pebble gets that error. If the error meets pebble while it changes to
// the next log, pebble unlocks a free mutex. No recover can catch that, so only failed can end the process with
// the cause and its exit code. failed may be called from any goroutine.
func WatchWAL(fs vfs.FS, failed func(error)) vfs.FS {
	return &watchedFS{fs, failed} // a pointer, because pebble compares file systems
}

type watchedFS struct {
	vfs.FS
	failed reporter
}

type reporter func(error)

func (r reporter) pass(err error) error {
	if err != nil {
		r(err)
	}
	return err
}

func (f watchedFS) Unwrap() vfs.FS { return f.FS }

func (f watchedFS) Create(path string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(path, category)
	return f.watch(path, file, err)
}

func (f watchedFS) ReuseForWrite(old, path string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.ReuseForWrite(old, path, category)
	return f.watch(path, file, err)
}

func (f watchedFS) watch(path string, file vfs.File, err error) (vfs.File, error) {
	if !strings.HasSuffix(path, ".log") || f.failed.pass(err) != nil {
		return file, err
	}
	return watchedLog{file, f.failed}, nil
}

// A watchedLog leaves out Preallocate, whose errors pebble ignores.
type watchedLog struct {
	vfs.File
	failed reporter
}

func (l watchedLog) Write(p []byte) (int, error) {
	n, err := l.File.Write(p)
	return n, l.failed.pass(err)
}

func (l watchedLog) SyncTo(length int64) (bool, error) {
	full, err := l.File.SyncTo(length)
	return full, l.failed.pass(err)
}

func (l watchedLog) Sync() error     { return l.failed.pass(l.File.Sync()) }
func (l watchedLog) SyncData() error { return l.failed.pass(l.File.SyncData()) }
func (l watchedLog) Close() error    { return l.failed.pass(l.File.Close()) }
