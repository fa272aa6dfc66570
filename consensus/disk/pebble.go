package disk

import (
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"github.com/cockroachdb/errors"
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
)

// PebbleOptions returns the options for an application that keeps its state in pebble. fatal is
// Env.Fatal; if it is nil, the process panics instead.
//
// A read that finds damage returns an error, and fatal gets a consensus.ErrCorrupt. Pebble would retry
// a failed flush or compaction for ever, and writes would stall. So such an error goes to fatal, as a
// consensus.ErrFailed. So does a failure of the write-ahead log (WatchWAL); without fatal, the commit panics.
func PebbleOptions(fs vfs.FS, fatal func(error)) *pebble.Options {
	report := func(kind, cause error) {
		err := fmt.Errorf("store of an application: %w: %w", kind, cause)
		if fatal == nil {
			panic(err)
		}
		fatal(err)
	}
	fs = VerifyBlocks(cmp.Or(fs, vfs.Default))
	if fatal != nil {
		fs = WatchWAL(fs, func(err error) { report(consensus.ErrFailed, err) })
	}
	return &pebble.Options{
		MaxOpenFiles:       StoreFiles(),
		FS:                 fs,
		FormatMajorVersion: pebble.FormatTableFormatV6,
		Logger:             pebbleLogger{},
		EventListener: &pebble.EventListener{
			DataCorruption: func(info pebble.DataCorruptionInfo) { report(consensus.ErrCorrupt, info.Details) },
			BackgroundError: func(err error) {
				if pebble.IsCorruptionError(err) {
					report(consensus.ErrCorrupt, err)
				} else {
					report(consensus.ErrFailed, err)
				}
			},
		},
	}
}

// OpenPebble is pebble.Open, but returns a consensus.ErrCorrupt as in DamagedAtOpen, or if the manifest is
// damaged. Pebble takes that for a torn write, and silently opens without the tables that it names.
func OpenPebble(dir string, opts *pebble.Options) (*pebble.DB, error) {
	files := cmp.Or(opts.FS, vfs.Default)
	if found, err := pebble.Peek(dir, files); err == nil && found.Exists { // Open reports the errors of Peek
		if err := checkManifest(files, found.ManifestFilename); err != nil {
			return nil, err
		}
	}
	db, err := pebble.Open(dir, opts)
	if err != nil && DamagedAtOpen(err) {
		err = fmt.Errorf("%w: %w", consensus.ErrCorrupt, err)
	}
	return db, err
}

// DamagedAtOpen reports whether an error of pebble.Open comes from damage that pebble does not call
// corruption: a missing file, a table of the wrong size, or a changed file of options.
func DamagedAtOpen(err error) bool {
	return errors.IsAny(err, fs.ErrNotExist, pebble.ErrDBNotPristine) || strings.Contains(err.Error(), "size mismatch") || strings.Contains(err.Error(), "name from file")
}

func checkManifest(files vfs.FS, path string) error {
	f, err := files.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	for edits := record.NewReader(f, 0); ; {
		edit, err := edits.Next()
		if err == io.EOF { //nolint:errorlint // only the plain EOF is the end
			return nil
		} else if err == nil {
			_, err = io.Copy(io.Discard, edit)
		}
		if err != nil {
			return fmt.Errorf("%w: %s: %w", consensus.ErrCorrupt, path, err)
		}
	}
}

type pebbleLogger struct{}

func (pebbleLogger) Infof(string, ...any)              {}
func (pebbleLogger) Errorf(string, ...any)             {}
func (pebbleLogger) Fatalf(format string, args ...any) { panic(fmt.Errorf(format, args...)) }
