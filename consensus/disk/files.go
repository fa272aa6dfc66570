package disk

import (
	"errors"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// FileLimit returns how many files and sockets the process may have open (RLIMIT_NOFILE).
func FileLimit() int {
	files := syscall.Rlimit{Cur: 1024}
	_ = syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files) // fails only for an unknown resource
	return int(min(files.Cur, 1<<30))
}

// StoreFiles returns how many files one store may keep open. Pebble raises it to at least 74.
func StoreFiles() int { return min(max(FileLimit()/20, 1), 1024) }

// SyncDir makes the names of the files in a directory durable, such as after a rename.
func SyncDir(fs vfs.FS, dir string) error {
	d, err := fs.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
