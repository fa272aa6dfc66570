package topics

import (
	"cmp"
	"context"
	"encoding/json"
	"iter"
	"math"
	"slices"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
)

// Tables implements apps.TableSource. messages has the read_committed messages, without Sources.
// groups has a row for each committed offset, and partitions one for each partition, without Sources.
func (*Store) Tables() []apps.Table {
	return []apps.Table{
		{Name: "messages", KeyColumns: 3, Columns: []apps.Column{
			{Name: "topic", Type: "text"}, {Name: "partition", Type: "bigint"}, {Name: "offset", Type: "bigint"}, {Name: "time", Type: "timestamptz"},
			{Name: "key", Type: "bytea"}, {Name: "value", Type: "bytea"}, {Name: "headers", Type: "text"},
		}},
		{Name: "groups", KeyColumns: 3, Columns: []apps.Column{
			{Name: "name", Type: "text"}, {Name: "topic", Type: "text"}, {Name: "partition", Type: "bigint"}, {Name: "offset", Type: "bigint"},
			{Name: "lag", Type: "bigint"}, {Name: "state", Type: "text"}, {Name: "members", Type: "bigint"},
		}},
		{Name: "partitions", KeyColumns: 2, Columns: []apps.Column{
			{Name: "topic", Type: "text"}, {Name: "partition", Type: "bigint"}, {Name: "first_offset", Type: "bigint"},
			{Name: "next_offset", Type: "bigint"}, {Name: "bytes", Type: "bigint"},
		}},
	}
}

// A progress is a committed offset with its group.
type progress struct {
	group   string
	state   GroupState
	members int
	Position
	next int64
	lag  int64 // in offsets; -1 for a Source
}

// progress returns the offsets of all groups, in no order.
func (s *state) progress() (all []progress) {
	for _, g := range s.groups {
		phase := g.Phase()
		for _, o := range g.offsets {
			one := progress{g.Name, phase, g.size(), o.Position, o.Next, -1}
			if p := s.partition(PartitionID{o.TopicID, o.Partition}); p != nil {
				one.lag = max(p.end-max(o.Next, p.start), 0)
			}
			if s.counts(&o.Offset) {
				all = append(all, one)
			}
		}
	}
	return all
}

// ReadTables implements apps.TableSource.
func (s *Store) ReadTables(context.Context) (apps.TableReader, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	r := &tableReader{files: s.files, changed: consensus.LSN(s.mu.changed), offsets: s.mu.progress()}
	for _, name := range sortedKeys(s.mu.topics, cmp.Compare) {
		for _, p := range s.mu.topics[name].partitions {
			r.bounds = append(r.bounds, partitionRow{name, p.id.Index, p.start, p.end, p.bytes})
			if len(p.segments) > 0 {
				r.partitions = append(r.partitions, p.freeze())
			}
		}
	}
	return r, nil
}

type tableReader struct {
	files      files
	changed    consensus.LSN
	partitions []*frozen
	offsets    []progress
	bounds     []partitionRow
}

type partitionRow struct {
	topic             string
	index             int32
	start, end, bytes int64
}

// Changed implements apps.TableReader.
func (r *tableReader) Changed() consensus.LSN { return r.changed }

// Release implements apps.TableReader.
func (r *tableReader) Release() {
	for _, p := range r.partitions {
		r.files.unpin(p.segments)
	}
	r.partitions = nil
}

// Rows implements apps.TableReader. Topics and groups hidden from the client are omitted.
func (r *tableReader) Rows(ctx context.Context, table string, in apps.KeyRange) iter.Seq2[[]any, error] {
	may := func(resource, name string) bool {
		return access.ClientOf(ctx).CheckResource(App, access.Read, resource, name) == nil
	}
	wanted := func(name string) bool {
		from, _ := in.From.(string)
		to, limited := in.To.(string)
		return name >= from && (!limited || name <= to)
	}
	return func(yield func([]any, error) bool) {
		if table == "partitions" {
			for _, p := range r.bounds {
				if wanted(p.topic) && may(TopicResource, p.topic) && !yield([]any{p.topic, int64(p.index), p.start, p.end, p.bytes}, nil) {
					return
				}
			}
			return
		}
		if table == "messages" {
			lowest, highest, offsets := numbers(in.Next)
			first, last, _ := numbers(offsets)
			for _, p := range r.partitions {
				if index := int64(p.index); wanted(p.Name) && lowest <= index && index <= highest && may(TopicResource, p.Name) && !r.messages(ctx, p, first, last, yield) {
					return
				}
			}
			return
		}
		slices.SortFunc(r.offsets, func(a, b progress) int { return cmp.Or(cmp.Compare(a.group, b.group), a.compare(b.Position)) })
		for _, o := range r.offsets {
			row := []any{o.group, o.Topic, int64(o.Partition), o.next, nil, o.state.String(), int64(o.members)}
			if o.lag >= 0 {
				row[4] = o.lag
			}
			if wanted(o.group) && may(GroupResource, o.group) && may(TopicResource, o.Topic) && !yield(row, nil) {
				return
			}
		}
	}
}

// numbers returns the limits of a column with numbers, and the range of the next column.
func numbers(in *apps.KeyRange) (from, to int64, next *apps.KeyRange) {
	in = cmp.Or(in, new(apps.KeyRange))
	from, _ = in.From.(int64)
	to, limited := in.To.(int64)
	if !limited {
		to = math.MaxInt64
	}
	return from, to, in.Next
}

// messages yields the rows of a partition from the offset first up to last, and perhaps some later ones. It
// reports whether more rows are wanted.
func (r *tableReader) messages(ctx context.Context, p *frozen, first, last int64, yield func([]any, error) bool) bool {
	aborted := indexAborts(p.aborted)
	for i, e := range p.segments {
		if e.end <= first || e.base > last {
			continue
		} else if e.end <= last {
			r.files.prefetch(p.segments[i:])
		}
		for from := max(p.Start, e.base, first); from < min(e.end, p.Stable) && from <= last; {
			data, next, err := r.files.cut(ctx, e, Query{From: from, MaxBytes: 256 << 10, AtLeastOne: true}, p.Stable, unreserved)
			if err = cmp.Or(err, ctx.Err()); err != nil {
				yield(nil, err)
				return false
			}
			var messages []Message
			if len(data) > 0 {
				messages, next, _ = visible(data, aborted, from, 4<<20)
			} else if next <= from { // only open transactions follow
				return true
			}
			for _, m := range messages {
				if !yield(m.row(p), nil) {
					return false
				}
			}
			from = next
		}
	}
	return true
}

// maxTime is the last millisecond of the year 9999.
const maxTime = 253_402_300_799_999

func (m *Message) row(p *frozen) []any {
	row := []any{p.Name, int64(p.index), m.Offset, nil, nil, nil, nil}
	if m.UnixMilli >= 0 && m.UnixMilli <= maxTime {
		row[3] = time.UnixMilli(m.UnixMilli).UTC()
	}
	if m.Key != nil {
		row[4] = m.Key
	}
	if m.Value != nil {
		row[5] = m.Value
	}
	if len(m.Headers) > 0 {
		headers := make(map[string]*string) // the last value of each key
		for _, h := range m.Headers {
			if headers[h.Key] = nil; h.Value != nil {
				headers[h.Key] = new(string(h.Value))
			}
		}
		text, _ := json.Marshal(headers) // strings can be encoded
		row[6] = string(text)
	}
	return row
}
