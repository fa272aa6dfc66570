package disk

import (
	"fmt"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// WatchWAL returns a file system for pebble that calls failed with each error of creating, writing, syncing
// or closing a write-ahead log, or of syncing a directory, before pebble gets that error. If the error meets pebble
// while it changes to the next log, pebble unlocks a free mutex. No recover can catch that, so only failed can end
// the process with the cause and its exit code. failed may be called from any goroutine.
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

// about returns a reporter that names the file, which pebble's own system calls do not.
func (r reporter) about(path string) reporter {
	return func(err error) {
		if !strings.Contains(err.Error(), path) {
			err = fmt.Errorf("%s: %w", path, err)
		}
		r(err)
	}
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

func (f watchedFS) OpenDir(path string) (vfs.File, error) {
	dir, err := f.FS.OpenDir(path)
	if err != nil {
		return nil, err
	}
	return watchedFile{dir, f.failed.about(path)}, nil
}

func (f watchedFS) watch(path string, file vfs.File, err error) (vfs.File, error) {
	if !strings.HasSuffix(path, ".log") || f.failed.pass(err) != nil {
		return file, err
	}
	return watchedFile{file, f.failed.about(path)}, nil
}

// A watchedFile leaves out Preallocate, whose errors pebble ignores.
type watchedFile struct {
	vfs.File
	failed reporter
}

func (w watchedFile) Write(p []byte) (int, error) {
	n, err := w.File.Write(p)
	return n, w.failed.pass(err)
}

func (w watchedFile) SyncTo(length int64) (bool, error) {
	full, err := w.File.SyncTo(length)
	return full, w.failed.pass(err)
}

func (w watchedFile) Sync() error     { return w.failed.pass(w.File.Sync()) }
func (w watchedFile) SyncData() error { return w.failed.pass(w.File.SyncData()) }
func (w watchedFile) Close() error    { return w.failed.pass(w.File.Close()) }
