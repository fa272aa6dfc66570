package view

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
)

// PebbleOptions returns the options for an application that keeps its state in pebble. fatal is
// AppEnv.Fatal; if it is nil, a failed write panics.
//
// A read that finds damage returns an error, and fatal gets a consensus.ErrCorrupt. A commit that the
// disk refuses panics; in Apply, that stops the application and not the node. Pebble would retry a
// failed flush or compaction for ever, and writes would stall. So such an error goes to fatal, as a
// consensus.ErrFailed.
func PebbleOptions(fs vfs.FS, fatal func(error)) *pebble.Options {
	report := func(kind, cause error) {
		err := fmt.Errorf("store of an application: %w: %w", kind, cause)
		if fatal != nil {
			fatal(err)
		} else if !errors.Is(err, consensus.ErrCorrupt) {
			panic(err)
		}
	}
	return &pebble.Options{
		MaxOpenFiles:       consensus.StoreFiles(),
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

type pebbleLogger struct{}

func (pebbleLogger) Infof(string, ...any)              {}
func (pebbleLogger) Errorf(string, ...any)             {}
func (pebbleLogger) Fatalf(format string, args ...any) { panic(fmt.Errorf(format, args...)) }
