package topics

import (
	"cmp"
	"context"
	"math"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"ledgerd/apps/kit/port"
)

// A Message is a record of a partition.
type Message struct {
	Offset     int64
	UnixMilli  int64
	Key, Value []byte // nil is not the same as empty; a nil Value is a tombstone
	Headers    []Header
}

// bytes estimates the memory of the message.
func (m *Message) bytes() int {
	size := 96 + len(m.Key) + len(m.Value)
	for _, h := range m.Headers {
		size += 48 + len(h.Key) + len(h.Value)
	}
	return size
}

// A Header is a key-value pair of a Message. Keys may repeat.
type Header struct {
	Key   string
	Value []byte
}

// Sources lists the topics without a producer. The node provides Sources as a service
// (apps.Env.Service), because applications import neither the ledger nor each other.
type Sources interface {
	// Names returns the names of all sources, ascending. The slice is read-only.
	Names() []string
	// Source returns the named source, or nil. Each request calls Source, so the call is quick.
	Source(name string) Source
}

// A Source is a single-partition topic, read from a different application without a copy. Offsets
// ascend with gaps, also above 2³², and are equal on all nodes. Methods may run concurrently.
//
// An error wrapping a *kerr.Error has the code for the client. From Check, such an error is not a
// denial: the source is unavailable, and the client should retry.
type Source interface {
	// Check returns an error unless access.ClientOf(ctx) may read the other application's data. The
	// other methods check no rights.
	Check(ctx context.Context) error
	// Sync waits until the source has every message that any node had before the call.
	Sync(ctx context.Context) error
	// Bounds returns the lowest offset for Read, and the last offset + 1; both are equal if empty.
	Bounds(ctx context.Context) (start, end int64, err error)
	// Read returns about maxBytes of keys and values at or after from: at least one message, if
	// from is below the end. Below the start, the error is kerr.OffsetOutOfRange. The messages may
	// lie beyond the end of an earlier Bounds, and may share headers. UnixMilli is 0 if it is unknown.
	Read(ctx context.Context, from int64, maxBytes int) ([]Message, error)
	// Search finds the first message at or after unixMilli. offset is -1 if there is none.
	Search(ctx context.Context, unixMilli int64) (offset, found int64, err error)
	// Watch calls wait.Notify(wake) whenever the source may have new messages, until stop.
	Watch(wake chan<- struct{}) (stop func())
}

// mayBeSource reports whether a name has the prefix of a source. The changes of tables are ordinary topics.
func mayBeSource(name string) bool {
	return strings.HasPrefix(name, "chain.") || strings.HasPrefix(name, "events.") ||
		strings.HasPrefix(name, "changes.") && !strings.HasPrefix(name, "changes.sql.")
}

// isInternal reports whether Kafka keeps its own state in a topic. An empty one would tell its readers that there is none.
func isInternal(name string) bool {
	return name == "__consumer_offsets" || name == "__transaction_state" || name == "__share_group_state" || name == "__cluster_metadata"
}

// sourceBatchBytes is about the size of a batch with the messages of a Source.
const sourceBatchBytes = 256 << 10

func (p Partition) readSource(ctx context.Context, q Query) (s Slice, err error) {
	if s.Bounds, err = p.Bounds(ctx); err != nil || q.From < s.Start || q.From > s.End {
		return s, cmp.Or(err, error(kerr.OffsetOutOfRange))
	}
	if s.More = q.From < s.End; !s.More || q.MaxBytes <= 0 && !q.AtLeastOne {
		return s, nil
	}
	// The other application's rules may have changed during a long poll or a stream.
	if err := p.request.checkSource(ctx, p.Source); err != nil {
		return s, err
	}
	reservation := port.ReservationOf(ctx)
	if err := reservation.Await(ctx, 3*q.MaxBytes); err != nil {
		return s, err
	}
	messages, err := p.Source.Read(ctx, q.From, max(q.MaxBytes, 1))
	if reservation.Release(3 * q.MaxBytes); err != nil || len(messages) == 0 {
		return Slice{Bounds: s.Bounds}, err
	}
	total := 0
	for i := range messages {
		total += messages[i].bytes()
	}
	if err := reservation.Reserve(2 * total); err != nil {
		return s, err
	}
	next, epoch := messages[len(messages)-1].Offset+1, p.request.LeaderEpoch()
	s.Batches = make([]byte, 0, total)
	for len(messages) > 0 {
		n := 0
		for size := 0; n < len(messages) && size < sourceBatchBytes && messages[n].Offset-messages[0].Offset < math.MaxInt32; n++ {
			size += messages[n].bytes()
		}
		s.Batches, messages = appendBatch(s.Batches, messages[:n], 0, noProducer, epoch), messages[n:]
	}
	s.End = max(s.End, next)
	s.Stable, s.More = s.End, next < s.End
	return s, nil
}
