package disk

import (
	"cmp"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// Uncache asks the kernel to forget the pages of a file, so that the next read comes from the disk. That
// read reports any error.
func Uncache(fs vfs.FS, path string) {
	if f, err := fs.Open(path); err == nil {
		_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
		_ = f.Close()
	}
}

// OverwritesInPlace reports whether a file is on ext4 or XFS. These need no metadata to overwrite synced
// blocks, and each fsync flushes the cache of the whole device.
func OverwritesInPlace(f vfs.File) bool {
	var stat unix.Statfs_t
	return f.Fd() != vfs.InvalidFd && unix.Fstatfs(int(f.Fd()), &stat) == nil && (stat.Type == unix.EXT4_SUPER_MAGIC || stat.Type == unix.XFS_SUPER_MAGIC) &&
		unix.SyncFileRange(int(f.Fd()), 0, 0, 0) == nil
}

// WriteBack sends the changed pages of two files to the device, and waits until it has taken the pages of
// the second. They may still be in the device's cache. It needs OverwritesInPlace.
func WriteBack(first, second vfs.File) error {
	return os.NewSyscallError("sync_file_range", cmp.Or(
		unix.SyncFileRange(int(first.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE),
		unix.SyncFileRange(int(second.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT)))
}
