package node

import "github.com/cockroachdb/pebble/v2/vfs"

// A scratchFS has the files of a node without a home. They are on disk, because an application may
// write more than fits in memory. They are never synced, because they end with the process.
type scratchFS struct{ vfs.FS }

func (s scratchFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return unsynced(s.FS.Create(name, c))
}

func (s scratchFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return unsynced(s.FS.OpenReadWrite(name, c, opts...))
}

func (s scratchFS) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return unsynced(s.FS.ReuseForWrite(old, name, c))
}

func (s scratchFS) OpenDir(name string) (vfs.File, error) { return unsynced(s.FS.OpenDir(name)) }

// GetDiskUsage turns log.reserve off, because a small temporary directory would refuse all writes.
func (scratchFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{}, vfs.ErrUnsupported
}

func unsynced(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return scratchFile{f}, nil
}

type scratchFile struct{ vfs.File }

func (scratchFile) Sync() error                         { return nil }
func (scratchFile) SyncData() error                     { return nil }
func (scratchFile) SyncTo(int64) (full bool, err error) { return true, nil }

// Fd hides the descriptor, so that the log does not write the file back by itself.
func (scratchFile) Fd() uintptr { return vfs.InvalidFd }
