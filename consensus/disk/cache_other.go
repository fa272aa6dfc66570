//go:build !linux

package disk

import (
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Uncache works only on Linux. Elsewhere, a scrub may read the kernel's cache instead of the disk.
func Uncache(vfs.FS, string) {}

// OverwritesInPlace is known only for file systems of Linux.
func OverwritesInPlace(vfs.File) bool { return false }

// WriteBack needs OverwritesInPlace.
func WriteBack(_, _ vfs.File) error { return errors.ErrUnsupported }
