package counter

import (
	"context"
	"encoding/binary"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/apps"
	"ledgerd/apps/kit/diskstate"
)

// App is the name of the application in the log.
const App = "counter"

// Kind declares the application to a program.
func Kind() apps.Kind {
	return apps.Kind{
		Name: App, Rules: 3, Format: 3, Path: "/counters/", Describe: describe, Parts: &apps.PartKind{Make: makePart},
		Open: func(s apps.Env) (apps.App, error) { return Open(s.FS, s.Dir, s.Fatal) },
	}
}

// A Counter is the state machine. The DB keeps its keys, and has all methods of apps.App but Apply.
type Counter struct{ *diskstate.DB }

// The keys of the state.
const (
	counterPrefix = "counter/" // NAME: the last number
	requestPrefix = "request/" // HASH: the answer to a request, by the SHA-256 of its command
	recentPrefix  = "recent/"  // SLOT: the HASH of a request; a new one takes the slot of the oldest
	requestsKey   = "requests" // how many have been remembered, including the forgotten ones
)

// Open opens the counters in a directory, which it creates if there is none. For fatal, see
// disk.PebbleOptions.
func Open(fs vfs.FS, dir string, fatal func(error)) (*Counter, error) {
	db, err := diskstate.Open(dir, diskstate.Options{FS: fs, Fatal: fatal})
	if err != nil {
		return nil, err
	}
	return &Counter{db}, nil
}

// Apply implements apps.App. The DB charges the meter, and enforces the quota.
func (c *Counter) Apply(_ context.Context, b apps.Batch) ([]any, error) {
	return c.ApplyBatch(b, applyCommand)
}

func bytes8(v uint64) []byte { return binary.BigEndian.AppendUint64(nil, v) }

// number decodes what bytes8 encoded. A missing key counts as 0.
func number(b []byte) uint64 {
	if b == nil {
		return 0
	}
	return binary.BigEndian.Uint64(b)
}
