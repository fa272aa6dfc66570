package topics

import "context"

// A Message is a record of a partition.
type Message struct {
	Offset     int64
	UnixMilli  int64
	Key, Value []byte // nil is not the same as empty; a nil Value is a tombstone
	Headers    []Header
}

// A Header is a pair that a Message carries beside its value. Keys may repeat.
type Header struct {
	Key   string
	Value []byte
}

// Sources has the topics without a producer. It is a service of the node (view.AppEnv.Service),
// because applications import neither the ledger nor each other.
type Sources interface {
	// Names returns the names of all sources, ascending. The caller must not change them.
	Names() []string
	// Source returns the source with a name, or nil. It is quick, because each request calls it.
	Source(name string) Source
}

// A Source is a topic with one partition, which is read from another application without a copy. Its
// offsets ascend with gaps, and are the same on all nodes. Its methods may be called concurrently.
type Source interface {
	// Check returns an error unless access.ClientOf(ctx) may read the data in the other application.
	// The other methods do not check it.
	Check(ctx context.Context) error
	// Sync waits until the source has every message that any node had before the call.
	Sync(ctx context.Context) error
	// Bounds returns the lowest offset that Read takes, and the offset of the last message + 1. Both
	// are equal if there is no message.
	Bounds(ctx context.Context) (start, end int64, err error)
	// Read returns the next messages at or after an offset, with about maxBytes of keys and values. It
	// returns at least one, unless from is the end or beyond. Below the start, the error is
	// kerr.OffsetOutOfRange.
	Read(ctx context.Context, from int64, maxBytes int) ([]Message, error)
	// Search returns the offset and the time of the first message at or after a time in milliseconds
	// since 1970. offset is -1 if there is none.
	Search(ctx context.Context, unixMilli int64) (offset, found int64, err error)
	// Watch makes the source call wait.Notify(wake) when it may have new messages, until stop.
	Watch(wake chan<- struct{}) (stop func())
}
