package topics

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"sort"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ledgerd/apps/kit/filestore"
	"ledgerd/apps/kit/port"
)

// A Partition reads a partition for a Request. After the topic's deletion, the methods return
// kerr.UnknownTopicOrPartition.
type Partition struct {
	Topic
	Index   int32
	request *Request
}

// Partition returns a partition of a topic, or kerr.UnknownTopicOrPartition.
func (r *Request) Partition(ctx context.Context, t Topic, index int32) (Partition, error) {
	p := Partition{t, index, r}
	if index >= 0 && index < t.Partitions {
		return p, nil
	}
	return p, r.confirm(ctx, func() error { return p.view(func(*partition) {}) })
}

// Key returns the id of the partition.
func (p Partition) Key() PartitionID { return PartitionID{p.ID, p.Index} }

// view calls look under the lock of the state.
func (p Partition) view(look func(*partition)) error {
	p.request.mu.RLock()
	defer p.request.mu.RUnlock()
	stored := p.request.mu.partition(p.Key())
	if stored == nil {
		return kerr.UnknownTopicOrPartition
	}
	look(stored)
	return nil
}

// Sync waits until this node has every message acknowledged before the request.
func (p Partition) Sync(ctx context.Context) error { return p.request.sync(ctx, p.Topic) }

// Watch calls wait.Notify(wake) whenever the partition may have new messages, until stop.
func (p Partition) Watch(wake chan<- struct{}) (stop func()) {
	if p.Source != nil {
		return p.Source.Watch(wake)
	}
	return p.request.watch(p.Key().key(partitionKey), wake)
}

// Bounds are the offsets delimiting a partition: Start ≤ Stable ≤ End.
type Bounds struct {
	Start  int64 // the log start offset
	Stable int64 // the last stable offset
	End    int64 // the next offset; Kafka's high watermark
}

func (p *partition) bounds() Bounds { return Bounds{p.start, p.stable(), p.end} }

// Limit returns the offset where a consumer stops, with or without read_committed.
func (b Bounds) Limit(committed bool) int64 {
	if committed {
		return b.Stable
	}
	return b.End
}

// Bounds returns the bounds at this node.
func (p Partition) Bounds(ctx context.Context) (b Bounds, err error) {
	if p.Source != nil {
		b.Start, b.End, err = p.Source.Bounds(ctx)
		b.Stable = b.End
		return b, err
	}
	err = p.view(func(stored *partition) { b = stored.bounds() })
	return b, err
}

// A Query asks for the batches from an offset on.
type Query struct {
	From       int64
	MaxBytes   int
	AtLeastOne bool // return the first batch even beyond MaxBytes
	Committed  bool // read_committed: the batches end at Bounds.Stable
	// With Downloads, the Slice has no batches while their file is on its way. nil: Read waits for the file.
	Downloads *Downloads
	// Buffer returns memory for the batches, with any content. nil: it is new.
	Buffer func(bytes int) []byte
}

// A Slice is the answer to a Query.
type Slice struct {
	Bounds
	Batches []byte  // whole batches; the first may begin before Query.From
	Aborted []Abort // with Query.Committed, the aborted transactions among the batches
	More    bool    // the partition has further batches now
}

// Read returns batches, and reserves twice their memory in port.ReservationOf(ctx). Errors:
// kerr.OffsetOutOfRange with the Slice's Bounds, filestore.ErrUnavailable and port.ErrNoMemory.
func (p Partition) Read(ctx context.Context, q Query) (s Slice, err error) {
	read := p.readStored
	if p.Source != nil {
		read = p.readSource
	}
	if s, err = read(ctx, q); errors.Is(err, kerr.OffsetOutOfRange) && q.From > s.End {
		if err := p.Sync(ctx); err != nil {
			return s, err
		}
		return read(ctx, q)
	} else if p.caughtUpAfter(ctx, err) {
		return read(ctx, q)
	}
	return s, err
}

// caughtUpAfter reports whether a file was unavailable, and this node has caught up since. The other nodes may
// have deleted the file (invariant 5).
func (p Partition) caughtUpAfter(ctx context.Context, err error) bool {
	return errors.Is(err, filestore.ErrUnavailable) && p.Source == nil && p.Sync(ctx) == nil
}

func (p Partition) readStored(ctx context.Context, q Query) (s Slice, err error) {
	for from := q.From; ; {
		var segment []extent // and the next ones
		err := p.view(func(stored *partition) {
			s.Bounds = stored.bounds()
			if i := stored.segmentAt(from); i < len(stored.segments) && from < s.Limit(q.Committed) {
				segment = pin(extentsOf(stored.segments[i:min(i+1+readAhead, len(stored.segments))]))
			}
		})
		if err == nil && (q.From < s.Start || q.From > s.End) {
			err = kerr.OffsetOutOfRange
		}
		if s.More = segment != nil; err != nil || !s.More || q.MaxBytes < headerBytes && !q.AtLeastOne {
			p.request.files.unpin(segment)
			return s, err
		}
		var next int64
		p.request.files.prefetch(segment)
		done, err := q.Downloads.try(ctx, p.request.DB, segment[0], func(fetching context.Context) (err error) {
			s.Batches, next, err = p.request.files.cut(fetching, segment[0], Query{From: from, MaxBytes: q.MaxBytes, AtLeastOne: q.AtLeastOne}, s.Limit(q.Committed), reserved(ctx, q.Buffer))
			return err
		})
		if p.request.files.unpin(segment); err != nil || !done {
			return s, err
		}
		if len(s.Batches) == 0 && next > from { // compaction has left a gap at the end of the segment
			from = next
			continue
		}
		if s.More = next < s.Limit(q.Committed); len(s.Batches) == 0 || !q.Committed {
			return s, nil
		}
		// Retention or compaction may have dropped an abort together with the batches just read.
		same := false
		err = p.view(func(stored *partition) {
			i := stored.segmentAt(from)
			same = i < len(stored.segments) && stored.segments[i].file == segment[0].file && stored.start <= q.From
			s.Aborted = stored.abortedIn(from, next)
		})
		if same || err != nil {
			return s, err
		}
		s = Slice{}
	}
}

// An allocator returns the memory for some bytes of batches.
type allocator func(bytes int) ([]byte, error)

func unreserved(bytes int) ([]byte, error) { return make([]byte, bytes), nil }

func reserved(ctx context.Context, buffer func(int) []byte) allocator {
	return func(bytes int) ([]byte, error) {
		if err := port.ReservationOf(ctx).Await(ctx, 2*bytes); err != nil {
			return nil, err
		} else if buffer != nil {
			return buffer(bytes), nil
		}
		return unreserved(bytes)
	}
}

// cut returns a segment's batches for q, below limit. next is the offset for the following query.
func (f files) cut(ctx context.Context, e extent, q Query, limit int64, allocate allocator) (found []byte, next int64, err error) {
	boundaries, err := f.boundaries(ctx, e)
	if err == nil && !f.AtHand(e.file) { // so that the reader holds no memory during the fetch
		err = f.ReadFile(ctx, e.file, func(io.ReaderAt) error { return nil })
	}
	if err != nil {
		return nil, 0, err
	}
	first := sort.Search(len(boundaries), func(i int) bool { return boundaries[i].offset > q.From }) - 1
	from, to := boundaries[first], batchBoundary{position: e.size, sum: e.sum}
	if reach := from.position + indexBytes + int64(q.MaxBytes); reach < e.size {
		end := max(sort.Search(len(boundaries), func(i int) bool { return boundaries[i].position > reach })-1, first+1)
		if end < len(boundaries) {
			to = boundaries[end]
		}
	}
	if !q.AtLeastOne && to.position-from.position > int64(q.MaxBytes)+2*indexBytes { // the next batch is too large
		return nil, q.From, nil
	}
	data, err := allocate(int(to.position - from.position))
	if err == nil {
		err = f.read(ctx, e, from, to, data)
	}
	if err != nil {
		return nil, 0, err
	}
	begin, size := 0, 0
	for next = q.From; begin+size < len(data); {
		switch b, _ := cutBatch(data[begin+size:]); {
		case b.end() <= q.From:
			begin += len(b)
		case b.base() >= limit, size+len(b) > q.MaxBytes && (size > 0 || !q.AtLeastOne):
			return data[begin : begin+size], next, nil
		default:
			size, next = size+len(b), b.end()
		}
	}
	if size == 0 {
		next = e.end
	}
	return data[begin:], next, nil
}

// searchTimeout is below the 30 s for which clients wait, so that they learn why a search has failed.
const searchTimeout = 20 * time.Second

// Search returns the offset and timestamp of the first message at or after unixMilli, or -1, -1.
func (p Partition) Search(ctx context.Context, unixMilli int64) (offset, found int64, err error) {
	if p.Source != nil {
		if offset, found, err = p.Source.Search(ctx, unixMilli); offset < 0 {
			found = -1
		}
		return offset, found, err
	}
	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()
	offset, found = -1, -1
	for from := int64(0); offset < 0 && err == nil; {
		var segment []extent
		err = p.view(func(stored *partition) {
			from = max(from, stored.start)
			for _, s := range stored.segments[stored.segmentAt(from):] {
				if s.maxTime >= unixMilli {
					segment = pin([]extent{s.extent})
					return
				}
			}
		})
		if segment == nil {
			break
		}
		offset, found, from, err = p.request.files.search(ctx, segment[0], from, unixMilli)
		p.request.files.unpin(segment)
		err = cmp.Or(err, ctx.Err())
	}
	return offset, found, err
}

// search looks at a few batches of a segment. If offset is -1, the search goes on at next.
func (f files) search(ctx context.Context, e extent, from, unixMilli int64) (offset, found, next int64, err error) {
	boundaries, err := f.boundaries(ctx, e)
	if err != nil {
		return -1, -1, 0, err
	}
	earlier := max(sort.Search(len(boundaries), func(i int) bool { return boundaries[i].maxTime >= unixMilli })-1, 0)
	data, next, err := f.cut(ctx, e, Query{From: max(from, boundaries[earlier].offset), MaxBytes: indexBytes, AtLeastOne: true}, never, unreserved)
	offset, found = -1, -1
	for b := range batches(data) {
		if b.maxTime() < unixMilli || offset >= 0 {
			continue
		}
		_, _ = b.scan(func(r *record) error { // a faulty member's malformed batch is unreadable anyway
			if offset < 0 && r.Offset >= from && r.UnixMilli >= unixMilli {
				offset, found = r.Offset, r.UnixMilli
			}
			return nil
		})
	}
	return offset, found, next, err
}

// Latest is Search for the greatest time of a message (KIP-734).
func (p Partition) Latest(ctx context.Context) (offset, found int64, err error) {
	latest := int64(-1)
	if p.Source == nil {
		err = p.view(func(stored *partition) {
			for _, s := range stored.segments {
				latest = max(latest, s.maxTime)
			}
		})
	} else if b, failed := p.Bounds(ctx); failed != nil || b.End == b.Start {
		err = failed
	} else if last, failed := p.Source.Read(ctx, b.End-1, 1); failed != nil || len(last) == 0 {
		err = failed
	} else {
		latest = last[0].UnixMilli
	}
	if err != nil || latest < 0 {
		return -1, -1, err
	}
	return p.Search(ctx, latest)
}

// Messages returns about maxBytes of committed messages from an offset on, and the offset for the
// next call. The list may be empty even if next < Bounds.Stable. Memory and errors are as in Read.
func (p Partition) Messages(ctx context.Context, from int64, maxBytes int) (_ []Message, next int64, _ Bounds, _ error) {
	s, err := p.Read(ctx, Query{From: from, MaxBytes: maxBytes, AtLeastOne: true, Committed: true})
	if err != nil {
		return nil, from, s.Bounds, err
	} else if len(s.Batches) == 0 { // compaction may have left a gap before an open transaction
		return nil, max(from, s.Stable), s.Bounds, nil
	}
	messages, next, size := visible(s.Batches, indexAborts(s.Aborted), from, maxBytes)
	return messages, next, s.Bounds, port.ReservationOf(ctx).Reserve(size)
}

// visible decodes about maxBytes of batches like a read_committed consumer. Malformed batches are
// skipped. Only a faulty member can append such a batch.
func visible(data []byte, aborted aborts, from int64, maxBytes int) (messages []Message, next int64, size int) {
	next, work := from, 0
	for b := range batches(data) {
		if size >= maxBytes || work >= maxPlainBytes {
			break
		}
		if b.end() <= from {
			continue
		}
		if next = b.end(); b.is(controlBit) || aborted.cover(b) {
			continue
		}
		before := len(messages)
		plain, err := b.scan(func(r *record) error {
			if r.Offset >= from && size < maxBytes {
				messages = append(messages, r.message())
				size += messages[len(messages)-1].bytes()
			} else if r.Offset >= from {
				next = min(next, r.Offset)
			}
			return nil
		})
		if work += plain; err != nil {
			messages, next = messages[:before], b.end()
		}
	}
	return messages, next, size
}

// aborts has the ascending aborted transactions of each producer.
type aborts map[int64][]Abort

func indexAborts(all []Abort) aborts {
	index := make(aborts)
	for _, a := range all {
		index[a.Producer] = append(index[a.Producer], a)
	}
	return index
}

func (index aborts) cover(b Batch) bool {
	own := index[b.producer().ID]
	i := sort.Search(len(own), func(i int) bool { return own[i].last > b.base() })
	return b.is(transactionalBit) && i < len(own) && own[i].First <= b.base()
}

// A frozen partition is a copy with pinned segments, for a long scan.
type frozen struct {
	Topic
	index int32
	Bounds
	cleaning
	segments []extent
	aborted  []Abort
}

func (p *partition) freeze() *frozen {
	return &frozen{p.topic.Topic, p.id.Index, p.bounds(), p.cleaning, pin(extentsOf(p.segments)), p.abortedIn(0, never)}
}

// LeaderEpoch returns the number of recoveries of the log. Consumers use the epoch to detect
// truncation by a recovery (KIP-320).
func (s *Store) LeaderEpoch() int32 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.mu.leaderEpoch
}

// NextEpoch returns the first offset written after a leader epoch, or -1 if there is none.
func (p Partition) NextEpoch(epoch int32) (offset int64) {
	offset = -1
	_ = p.view(func(stored *partition) { // a Source has none
		if i := slices.IndexFunc(stored.epochs, func(e epochStart) bool { return e.epoch > epoch }); i >= 0 {
			offset = stored.epochs[i].offset
		}
	})
	return offset
}

// Bytes returns the size of the partition's segments.
func (p Partition) Bytes() (size int64) {
	_ = p.view(func(stored *partition) { size = stored.bytes }) // a Source has none
	return size
}
