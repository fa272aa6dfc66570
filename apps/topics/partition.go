package topics

import (
	"cmp"
	"fmt"
	"slices"
	"sort"

	"ledgerd/apps/kit/diskstate"
	"ledgerd/apps/kit/share"
)

// A PartitionID names a partition.
type PartitionID struct {
	Topic TopicID
	Index int32
}

func (id PartitionID) String() string { return fmt.Sprintf("partition %d of %v", id.Index, id.Topic) }

func (id PartitionID) compare(other PartitionID) int {
	return cmp.Or(id.Topic.compare(other.Topic), cmp.Compare(id.Index, other.Index))
}

// key returns a key ordered by partition and then by numbers. The numbers must not be negative.
func (id PartitionID) key(kind string, numbers ...int64) string {
	b := order.AppendUint32(append(append(make([]byte, 0, 32), kind...), id.Topic[:]...), uint32(id.Index))
	for _, n := range numbers {
		b = order.AppendUint64(b, uint64(n))
	}
	return string(b)
}

type partition struct {
	row
	id         PartitionID
	start, end int64        // the log start offset and the log end offset
	epochs     []epochStart // ascending
	open       []openStart  // of the open transactions; ascending
	cleaning
	tiered int64 // earlier options have made the segments below this offset evictable

	topic    *topic
	segments []*segment // ascending; the last takes the appends
	aborts   []*abort   // by ascending last offset
	bytes    int64      // of the segments
}

// An epochStart is the first offset written in a leader epoch.
type epochStart struct {
	epoch  int32
	offset int64
}

// An openStart is the first offset of an open transaction in a partition.
type openStart struct{ producer, offset int64 }

func (e *epochStart) fields(c *codec) { c.walk(&e.epoch, &e.offset) }
func (o *openStart) fields(c *codec)  { c.walk(&o.producer, &o.offset) }

func (p *partition) fields(c *codec) {
	c.walk(&p.id, &p.start, &p.end, &p.cleaning, &p.epochs, &p.open)
	c.optional(p.tiered > 0, &p.tiered)
}

func (p *partition) key() string          { return p.id.key(partitionKey) }
func (p *partition) weigh() (pool, int64) { return topicPool, 0 }

// steps is the price of storing the partition's row.
func (p *partition) steps() int { return rowSteps + len(p.open)/16 }

func (p *partition) link(s *state) bool {
	if p.topic = s.byID[p.id.Topic]; p.topic == nil || int(p.id.Index) != len(p.topic.partitions) {
		return false
	}
	p.topic.partitions = append(p.topic.partitions, p)
	return true
}

// partition returns a partition of a topic that is not deleted, or nil.
func (s *state) partition(id PartitionID) *partition {
	if s.find(id.Topic) == nil {
		return nil
	}
	return s.parent(id)
}

// parent is partition for deleted topics too.
func (s *state) parent(id PartitionID) *partition {
	if t := s.byID[id.Topic]; t != nil && id.Index >= 0 && int(id.Index) < len(t.partitions) {
		return t.partitions[id.Index]
	}
	return nil
}

// stable returns the last stable offset. No transaction is open below this offset.
func (p *partition) stable() int64 {
	if len(p.open) > 0 {
		return max(p.open[0].offset, p.start)
	}
	return p.end
}

func (p *partition) opened(producer int64) int {
	return slices.IndexFunc(p.open, func(o openStart) bool { return o.producer == producer })
}

// A segment is a file of a partition.
type segment struct {
	row
	id PartitionID
	extent
	portions []portion
	unclosed int64 // as counted in state.unclosed
}

// An extent is a segment at one moment. Later appends do not change the extent's bytes.
type extent struct {
	file *diskstate.File
	content
	marks
	base, end       int64 // the offset range of the batches, maybe with gaps
	maxTime         int64 // of the records
	opened, written int64 // log time of the first and the last append
}

// marks are zero under OldestRules.
type marks struct {
	sum    headerSum
	summed bool // false for a segment that has begun under OldestRules
	closed bool // it takes no more batches
	remote bool // it counts in remotePool
}

func (k *marks) fields(c *codec) { c.walk(&k.sum, &k.summed, &k.closed, &k.remote) }

// add notes a batch at the end of the file.
func (e *extent) add(b Batch) {
	if e.content.add(b); e.summed {
		e.sum = e.sum.add(b)
	}
	e.maxTime = max(e.maxTime, b.maxTime())
}

func (e extent) described() diskstate.Extent {
	return diskstate.Extent{File: e.file, Size: e.size, Hash: e.hash, Closed: e.closed}
}

// fileBytes is the quota overhead of a segment. The overhead bounds memory and inodes.
const fileBytes = 8 << 10

func (s *segment) fields(c *codec) {
	if s.file == nil {
		s.file = new(diskstate.File)
	}
	c.walk(&s.id, &s.file.ID, &s.size, &s.hash, &s.base, &s.end, &s.maxTime, &s.opened, &s.written)
	c.optional(len(s.portions) > 0 || s.marks != marks{}, &s.portions)
	c.optional(s.marks != marks{}, &s.marks)
}

func (s *segment) key() string          { return s.id.key(segmentKey, s.base) }
func (s *segment) weigh() (pool, int64) { return poolOf(s.remote), weightOf(s.size, s.remote) }

func (s *segment) link(st *state) bool {
	p := st.parent(s.id)
	if p != nil {
		p.segments, p.bytes = append(p.segments, s), p.bytes+s.size
	}
	return p != nil
}

func extentsOf(segments []*segment) []extent {
	all := make([]extent, len(segments))
	for i, s := range segments {
		all[i] = s.extent
	}
	return all
}

// segmentAt returns the index of the first segment that ends after an offset.
func (p *partition) segmentAt(offset int64) int {
	return sort.Search(len(p.segments), func(i int) bool { return p.segments[i].end > offset })
}

// pin keeps the files of some segments until unpin. The caller holds the lock of the state.
func pin(all []extent) []extent {
	for _, e := range all {
		e.file.Pin()
	}
	return all
}

func (f files) unpin(all []extent) {
	for _, e := range all {
		f.Unpin(e.file)
	}
}

// An Abort is the range of an aborted transaction in a partition.
type Abort struct {
	Producer, First int64
	last            int64 // the offset of the abort marker
	stable          int64 // of the partition, after the marker
}

type abort struct {
	row
	id PartitionID
	Abort
	light bool // it counts only for the bytes of its pair
}

func (a *abort) fields(c *codec) {
	c.walk(&a.id, &a.Producer, &a.First, &a.last, &a.stable)
	c.optional(a.light, &a.light)
}

func (a *abort) key() string { return a.id.key(abortKey, a.last) }

func (a *abort) weigh() (pool, int64) {
	if a.light {
		return messagePool, -rowBytes
	}
	return messagePool, fileBytes
}

// lightAborts reports whether a new abort is light. Aborts are in memory and cannot be refused. So once
// they are many, each further one counts like a file, and the quota bounds their number.
func (m *machine) lightAborts() bool { return !m.old && m.aborts < m.limit(producerPool)>>10 }

func (a *abort) link(s *state) bool {
	s.aborts++
	p := s.parent(a.id)
	if p != nil {
		p.aborts = append(p.aborts, a)
	}
	return p != nil
}

// abortAt returns the index of the first abort with a marker at or after an offset.
func (p *partition) abortAt(offset int64) int {
	return sort.Search(len(p.aborts), func(i int) bool { return p.aborts[i].last >= offset })
}

// abortedIn returns the aborted transactions that overlap a range of offsets.
func (p *partition) abortedIn(from, to int64) (found []Abort) {
	for _, a := range p.aborts[p.abortAt(from):] {
		if a.First < to {
			found = append(found, a.Abort)
		}
		if a.stable >= to { // all later transactions have begun after the range
			break
		}
	}
	return found
}

// appendSteps is the price of an append beside its bytes and the partition's row.
const appendSteps = 20

// rolls reports whether a batch of some bytes begins a new segment.
func (p *partition) rolls(m *machine, bytes int) bool {
	if len(p.segments) == 0 {
		return true
	}
	last := p.segments[len(p.segments)-1]
	return last.closed || last.remote != p.topic.remote || last.size+int64(bytes) > p.topic.segmentBytes || m.unix >= after(last.opened, p.topic.segmentMillis)
}

// append assigns offsets to b in place, and writes b for a holder.
func (p *partition) append(m *machine, b Batch, h share.Holder) {
	b.place(p.end, m.leaderEpoch)
	if len(p.epochs) == 0 || p.epochs[len(p.epochs)-1].epoch != m.leaderEpoch {
		p.epochs = append(p.epochs, epochStart{m.leaderEpoch, p.end})
	}
	bytes := int64(len(b))
	if p.rolls(m, len(b)) {
		bytes += fileBytes + rowBytes
		if len(p.segments) > 0 {
			p.segments[len(p.segments)-1].close(m)
		}
		m.add(&segment{id: p.id, extent: extent{file: m.newFile(), marks: marks{summed: !m.old, remote: p.topic.remote}, base: p.end, maxTime: -1, opened: m.unix}})
	}
	s := p.segments[len(p.segments)-1]
	m.tx.WriteFile(s.file, s.size, b)
	s.add(b)
	s.charge(m, h, bytes)
	s.end, s.written = b.end(), m.unix
	p.end, p.bytes = b.end(), p.bytes+int64(len(b))
	m.touch(s)
	m.touch(p)
}

// newFile returns a file whose ID is at least the log's time. So it also retires the files that an abandoned history
// has left on the disk and in the backup, such as the one before a restore.
func (m *machine) newFile() *diskstate.File {
	if m.serial++; !m.old {
		m.serial = max(m.serial, m.unix)
	}
	return &diskstate.File{ID: m.serial}
}

// due returns when the first segment or abort expires. Retention counts from the log time of the
// segment's last append, because client timestamps are arbitrary.
func (p *partition) due() (line, int64) {
	if len(p.aborts) > 0 && p.aborts[0].last < p.start {
		return retention, 0
	}
	if len(p.segments) == 0 {
		return retention, never
	}
	switch first := p.segments[0]; {
	case first.end <= p.start:
		return retention, 0
	case !p.topic.delete:
		return retention, never
	case p.bytes-first.size >= p.topic.retentionBytes:
		return retention, 0
	default:
		return retention, after(first.written, p.topic.retentionMillis)
	}
}

func (p *partition) expire(m *machine) error {
	if err := m.meter.Charge(p.steps(), 0); err != nil {
		return err
	}
	if len(p.aborts) == 0 || p.aborts[0].last >= p.start {
		p.start = max(p.start, p.segments[0].end)
	}
	m.touch(p)
	return p.dropBelow(m, p.start)
}

// dropBelow removes the segments and aborts below an offset, as far as the meter allows.
func (p *partition) dropBelow(m *machine, offset int64) error {
	defer m.schedule(&p.row)
	for len(p.segments) > 0 && p.segments[0].end <= offset && m.meter.Charge(rowSteps, 0) == nil {
		p.retire(m, p.segments[0])
		p.segments[0], p.segments = nil, p.segments[1:]
	}
	for len(p.aborts) > 0 && p.aborts[0].last < offset && m.meter.Charge(rowSteps, 0) == nil {
		m.remove(p.aborts[0])
		p.aborts[0], p.aborts = nil, p.aborts[1:]
	}
	return m.meter.Err()
}

// retire removes a segment's pair and file. The caller unlinks the segment.
func (p *partition) retire(m *machine, s *segment) {
	p.bytes -= s.size
	m.tx.DeleteFile(s.file)
	m.remove(s)
}
