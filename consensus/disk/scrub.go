package disk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
)

// A Pace bounds the rate of a scrub, which reads stored data again to find damage early. The scrub calls
// it with the number of bytes that it has read. It waits, or returns an error that ends the scrub.
type Pace func(bytes int) error

// Unpaced is the Pace that never waits.
func Unpaced(int) error { return nil }

// Reader returns a reader that reads r at this pace.
func (p Pace) Reader(r io.Reader) io.Reader { return io.TeeReader(r, pacer(p)) }

type pacer Pace

func (p pacer) Write(b []byte) (int, error) { return len(b), p(len(b)) }

// A Check is one step of a scrub, usually one file.
type Check struct {
	// Name orders the steps of a store. After a restart, the scrub continues after the last name.
	Name string
	// Run returns a consensus.ErrCorrupt if it finds damage that it cannot repair, and nil if the data
	// have been deleted meanwhile. It holds no lock while it waits.
	Run func(Pace) error
}

// CheckTable verifies the checksums of all blocks in a table of pebble with the default order of keys.
// The error is a consensus.ErrCorrupt, an error of pace, or one of opening the file.
func CheckTable(fs vfs.FS, path string, pace Pace) error {
	return ReadTable(fs, path, pace, (*sstable.Reader).ValidateBlockChecksums)
}

// ReadTable calls read with a table, without pebble's cache. Errors: as of CheckTable.
func ReadTable(fs vfs.FS, path string, pace Pace, read func(*sstable.Reader) error) error {
	file, err := VerifyBlocks(fs).Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	paced := &pacedFile{File: file, pace: pace}
	readable, err := sstable.NewSimpleReadable(paced)
	if err != nil {
		return err
	}
	var defaults pebble.Options
	defaults.EnsureDefaults()
	table, err := sstable.NewReader(context.Background(), readable, defaults.MakeReaderOptions())
	if err == nil {
		err = errors.Join(read(table), table.Close())
	}
	if err != nil {
		return cmp.Or(paced.ended, fmt.Errorf("%w: %s: %w", consensus.ErrCorrupt, path, err))
	}
	return nil
}

// TableIsComplete reports whether pebble has finished a table: the file has its footer, or has not changed
// for so long that the footer must be damaged.
func TableIsComplete(fs vfs.FS, path string) bool {
	info, err := fs.Stat(path)
	return err == nil && (time.Since(info.ModTime()) > time.Hour || ReadTable(fs, path, Unpaced, func(*sstable.Reader) error { return nil }) == nil)
}

type pacedFile struct {
	vfs.File
	pace  Pace
	ended error
}

func (f *pacedFile) ReadAt(p []byte, offset int64) (int, error) {
	if f.ended = f.pace(len(p)); f.ended != nil {
		return 0, f.ended
	}
	return f.File.ReadAt(p, offset)
}

func (*pacedFile) Close() error { return nil }
