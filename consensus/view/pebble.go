package view

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
)

// PebbleOptions returns the options for an application that keeps its state in pebble.
//
// A commit that the disk refuses panics; in Apply, that stops the application and not the node.
// Pebble would retry a failed flush or compaction for ever, and writes would stall. So such an error
// goes to fatal (AppEnv.Fatal), as a consensus.ErrFailed. If fatal is nil, the process panics.
func PebbleOptions(fs vfs.FS, fatal func(error)) *pebble.Options {
	if fatal == nil {
		fatal = func(err error) { panic(err) }
	}
	return &pebble.Options{
		MaxOpenFiles:       consensus.StoreFiles(),
		FS:                 fs,
		FormatMajorVersion: pebble.FormatTableFormatV6,
		Logger:             pebbleLogger{},
		EventListener: &pebble.EventListener{BackgroundError: func(err error) {
			if !pebble.IsCorruptionError(err) { // the read that finds the damage panics
				fatal(fmt.Errorf("store of an application: %w: %w", consensus.ErrFailed, err))
			}
		}},
	}
}

type pebbleLogger struct{}

func (pebbleLogger) Infof(string, ...any)              {}
func (pebbleLogger) Errorf(string, ...any)             {}
func (pebbleLogger) Fatalf(format string, args ...any) { panic(fmt.Errorf(format, args...)) }
