package topics

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
)

// A Producer is the id and the epoch of an idempotent producer (KIP-98).
type Producer struct {
	ID    int64 // negative: none
	Epoch int16
}

var noProducer = Producer{-1, -1}

// Produce appends a batch to a partition. Result.Offset is the base offset, and Start the log start
// offset. UnixMilli is the append time under LogAppendTime, else -1. A duplicate batch is not
// appended again, and gets the original base offset.
type Produce struct {
	Partition PartitionID
	Batch     []byte // checked by Batch.Inspect

	Transaction string // the transactional id, for a batch in a transaction
	Adds        bool   // the partition joins the transaction by itself (KIP-890)

	// With Conditional, the batch is appended only at the offset Expect. Otherwise the error is
	// ErrConflict, and Result.Offset is the partition's end.
	Conditional bool
	Expect      int64
}

// ErrConflict means that a conditional append found a different log end offset.
var ErrConflict = Refuse(kerr.OffsetOutOfRange, "the partition has another next offset")

// check returns the partition, and pays for the append.
func (op *Produce) check(m *machine) (*partition, error) {
	p, b := m.partition(op.Partition), Batch(op.Batch)
	if p == nil {
		return nil, kerr.UnknownTopicOrPartition
	}
	return p, cmp.Or(m.meter.Charge(appendSteps+p.steps()+rowSteps, len(b)), p.topic.CheckSize(b), b.checkNew())
}

func (op *Produce) apply(m *machine, r *Result) error {
	p, err := op.check(m)
	if err != nil {
		return err
	}
	b := Batch(op.Batch)
	t, err := op.transaction(m, p)
	if err != nil {
		return err
	}
	r.Offset, r.Start, r.UnixMilli = p.end, p.start, -1
	w := m.windows[p.id][b.producer().ID]
	own := m.ownWindow(w, p)
	if earlier, err := own.admit(b, m.old && p.end == 0); earlier != nil {
		r.Offset, r.UnixMilli = earlier.offset, earlier.appendTime
		return nil
	} else if err != nil {
		return err
	}
	if op.Conditional && op.Expect != p.end {
		return ErrConflict
	}
	if err := op.reserve(m, p, t, w); err != nil {
		return err
	}

	if t != nil {
		t.addPartitions(m, p.id)
		if p.opened(t.ID) < 0 {
			p.open = append(p.open, openStart{t.ID, p.end})
		}
	}
	if b, r.UnixMilli = m.write(p, b); b.producer().ID >= 0 {
		if own != w {
			w.sent = w.sent[:0]
			m.adopt(&w.row)
		}
		w.note(m, p.id, b, r.UnixMilli)
	}
	return nil
}

// write appends a copy of a batch, which is valid until the next call. appendTime is as Result.UnixMilli.
func (m *machine) write(p *partition, b Batch) (written Batch, appendTime int64) {
	b, appendTime = append(m.scratch[:0], b...), -1
	if p.topic.appendTime {
		appendTime, b[22] = m.unix, b[22]|appendTimeBit
		order.PutUint64(b[35:], uint64(m.unix))
		b.seal()
	}
	m.scratch = b
	p.append(m, b, m.sender.Holder)
	return b, appendTime
}

// CheckSize returns kerr.MessageTooLarge for a batch beyond max.message.bytes.
func (t Topic) CheckSize(b Batch) error {
	if len(b) > MaxBatchBytes && t.maxMessageBytes == MaxBatchBytes {
		return Refuse(kerr.MessageTooLarge, "the batch has %d bytes, and the log takes at most %d, whatever max.message.bytes says", len(b), MaxBatchBytes)
	} else if len(b) > t.maxMessageBytes {
		return Refuse(kerr.MessageTooLarge, "the batch has %d bytes, and the topic's max.message.bytes is %d", len(b), t.maxMessageBytes)
	}
	return nil
}

func (op *Produce) transaction(m *machine, p *partition) (*transaction, error) {
	b := Batch(op.Batch)
	if !b.is(transactionalBit) {
		if p.opened(b.producer().ID) >= 0 {
			return nil, Refuse(kerr.InvalidTxnState, "the producer has an open transaction in the partition")
		}
		return nil, nil
	}
	t, err := m.owned(op.Transaction, b.producer(), kerr.InvalidProducerEpoch)
	switch {
	case err != nil:
		return nil, err
	case !op.Adds && !t.has(p.id):
		return nil, errPartitionNotAdded
	case len(p.open) >= m.maxOpen && p.opened(t.ID) < 0:
		return nil, Refuse(kerr.PolicyViolation, "the partition has %d open transactions", m.maxOpen)
	}
	return t, nil
}

// reserve finds room for everything the append adds.
func (op *Produce) reserve(m *machine, p *partition, t *transaction, w *window) error {
	bytes, remote := int64(len(op.Batch)), p.topic.remote
	if p.rolls(m, len(op.Batch)) {
		bytes = weightOf(bytes, remote) + rowBytes
	}
	if err := m.room(poolOf(remote), bytes); err != nil {
		return err
	}
	if w != nil && !m.old {
		m.touch(w) // see reclaim
	}
	if t != nil && !t.has(p.id) {
		if err := t.prepareAdd(m, []PartitionID{p.id}, nil); err != nil {
			return err
		}
	}
	if w != nil || Batch(op.Batch).producer().ID < 0 {
		return nil
	}
	refusedBy := m.meter.RefusedBy()
	err := m.room(producerPool, rowBytes+128)
	if q := m.queues[producers]; m.old && err != nil && len(q) > 0 && !q[0].dirty && q[0].at-producerExpiry+m.producerRetention <= m.unix {
		m.meter.Refuse(refusedBy)
		return q[0].object.(*window).expire(m) // the new window takes the place of the oldest
	}
	return err
}

const (
	// windowBatches is the maximum of in-flight requests of an idempotent producer.
	windowBatches = 5
	// producerExpiry is how long a partition remembers idle producers (producer.id.expiration.ms).
	producerExpiry = int64(24 * time.Hour / time.Millisecond)
)

// A window has the last batches of a producer in a partition.
type window struct {
	row
	id PartitionID
	Producer
	written int64    // the log's time at the last batch or marker
	sent    []sent   // the oldest first; none after a marker with a higher epoch
	last    activity // zero under OldestRules
	spare   spare
}

// An activity is what a producer has last done in a partition.
type activity struct {
	UnixMilli int64 // the timestamp of the batch or marker
	Open      bool  // the batch belongs to an open transaction
	Marked    bool  // some transaction of the producer has ended here
}

type sent struct {
	sequence, count    int32
	offset, appendTime int64
}

// next returns the sequence number after the batch. Sequence numbers wrap to 0.
func (s sent) next() int32 { return (s.sequence + s.count) & math.MaxInt32 }

func (s *sent) fields(c *codec) { c.walk(&s.sequence, &s.count, &s.offset, &s.appendTime) }

func (w *window) fields(c *codec) {
	c.walk(&w.id, &w.Producer, &w.written, &w.sent)
	c.optional(w.last != activity{}, &w.last)
}

func (w *window) key() string          { return w.id.key(windowKey, w.ID) }
func (w *window) weigh() (pool, int64) { return producerPool, 0 }

func (w *window) due() (line, int64) {
	if w.last.Open {
		return producers, never
	}
	return producers, w.written + producerExpiry
}

func (w *window) unused() (*spare, int64) {
	switch {
	case w.last.Open:
		return &w.spare, never
	case len(w.sent) == 0: // dead at once, because the transactional id refuses all batches that the window had
		return &w.spare, 0
	}
	return &w.spare, w.written
}

func (w *window) link(s *state) bool {
	if s.windows[w.id] == nil {
		s.windows[w.id] = make(map[int64]*window)
	}
	s.windows[w.id][w.ID] = w
	return len(w.sent) > 0 || w.last.Marked
}

func (w *window) expire(m *machine) error {
	if err := m.meter.Charge(rowSteps, 0); err != nil {
		return err
	}
	w.forget(m)
	return nil
}

func (w *window) forget(m *machine) {
	if delete(m.windows[w.id], w.ID); len(m.windows[w.id]) == 0 {
		delete(m.windows, w.id)
	}
	m.remove(w)
	m.schedule(&w.row)
}

// admit checks a batch's sequence number, and returns the earlier entry for a duplicate. As in
// Kafka, an unknown producer may begin with any number, because the window may have expired, or the
// topic may have been deleted and created again. With fromZero, it must begin with 0.
func (w *window) admit(b Batch, fromZero bool) (duplicate *sent, err error) {
	want := int32(0)
	switch producer := b.producer(); {
	case producer.ID < 0, w == nil && !fromZero:
		return nil, nil
	case w == nil || producer.Epoch > w.Epoch:
	case producer.Epoch < w.Epoch:
		return nil, kerr.InvalidProducerEpoch
	default:
		for i, s := range w.sent {
			if want = s.next(); s.sequence == b.sequence() && s.count == b.count() {
				return &w.sent[i], nil
			}
		}
	}
	if b.sequence() != want {
		return nil, Refuse(kerr.OutOfOrderSequenceNumber, "the batch has the sequence number %d, want %d", b.sequence(), want)
	}
	return nil, nil
}

// note adds an appended batch to w, or to a new window if w is nil.
func (w *window) note(m *machine, id PartitionID, b Batch, appendTime int64) {
	if w == nil {
		w = &window{id: id, Producer: b.producer()}
		m.add(w)
	}
	if w.Producer != b.producer() {
		w.sent = w.sent[:0]
	} else if len(w.sent) == windowBatches {
		w.sent = append(w.sent[:0], w.sent[1:]...)
	}
	w.Producer, w.written, w.sent = b.producer(), m.unix, append(w.sent, sent{b.sequence(), b.count(), b.base(), appendTime})
	if m.touch(w); !m.old {
		w.last.UnixMilli, w.last.Open = b.maxTime(), b.is(transactionalBit)
	}
}

// mark notes the marker that ends a transaction.
func (w *window) mark(m *machine, epoch int16) {
	if epoch > w.Epoch {
		w.Epoch, w.sent = epoch, nil
	}
	w.written, w.last = m.unix, activity{UnixMilli: m.unix, Marked: true}
	m.touch(w)
}

// A ProducerState is what a partition knows of a producer (KIP-664). -1 stands for none.
type ProducerState struct {
	Producer
	LastSequence     int32
	UnixMilli        int64 // the timestamp of the last batch or marker
	CoordinatorEpoch int32 // of the last marker
	TransactionStart int64 // the first offset of the open transaction
}

// Producers returns the producers that the partition remembers, by ascending id.
func (p Partition) Producers() (all []ProducerState) {
	_ = p.view(func(stored *partition) { // a Source has none
		open := make(map[int64]int64)
		for _, o := range stored.open {
			open[o.producer] = o.offset
		}
		for _, w := range p.request.mu.windows[stored.id] {
			one := ProducerState{w.Producer, -1, cmp.Or(w.last.UnixMilli, w.written), -1, -1}
			if len(w.sent) > 0 {
				one.LastSequence = (w.sent[len(w.sent)-1].next() - 1) & math.MaxInt32
			}
			if w.last.Marked {
				one.CoordinatorEpoch = 0
			}
			if offset, found := open[w.ID]; found {
				one.TransactionStart = offset
			}
			all = append(all, one)
		}
	})
	slices.SortFunc(all, func(a, b ProducerState) int { return cmp.Compare(a.ID, b.ID) })
	return all
}
