package topics

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
)

// cleaning is how far the compaction of a partition has come.
type cleaning struct {
	cleaned int64 // below this offset, each key has at most one message
	// Tombstones and markers below horizon survived a pass at log time horizonTime, and expire
	// delete.retention.ms later. horizon is 0 if the last pass left none.
	horizon, horizonTime int64
}

func (cl *cleaning) fields(c *codec) { c.walk(&cl.cleaned, &cl.horizon, &cl.horizonTime) }

// maxRewriteBytes bounds the input and the output of a rewrite, to fit a command's budget.
const maxRewriteBytes = 5 << 20

// rewrite replaces a compacted segment, or two adjacent segments, with a new segment. Apply trusts
// the cleaner's edits, because a writer could also delete or replace any key by producing.
type rewrite struct {
	Partition PartitionID
	Base      int64   // of the first segment
	Files     []int64 // the segments' file ids, as the cleaner saw them
	Edits     []edit  // ascending
}

// An edit drops the batches that begin in [From, To). Batch, if set, replaces the only such batch.
type edit struct {
	From, To int64
	Batch    []byte
}

var errOutdated = Refuse(kerr.InvalidRequest, "the partition has changed since its cleaner has read it")

func (m *machine) compacted(id PartitionID) (*partition, error) {
	p := m.partition(id)
	if p == nil || !p.topic.compact {
		return nil, errOutdated
	}
	return p, cmp.Or(m.administer(), m.meter.Charge(p.steps()+len(p.segments)/64+len(p.aborts)/64, 0))
}

// awaitRewritten fetches the missing segments of a cleaner's command, while clients can still read.
func (s *Store) awaitRewritten(ctx context.Context, command []byte) {
	c, all, kind := codec{b: command, reading: true}, kinds(), int32(-1)
	c.take(c.length(0)) // the client
	if integer(&c, &kind); kind < 0 || int(kind) >= len(all) || all[kind] != (*rewrite)(nil) {
		return
	}
	var op rewrite
	decode(c.b, &op.Partition, &op.Base, &op.Files) // the edits follow
	// Only Apply changes the state, so it needs no lock to read it.
	if p := s.mu.partition(op.Partition); p != nil && p.topic.compact {
		for i, old := range p.segments[p.segmentAt(op.Base):] {
			if i >= min(len(op.Files), 2) || old.file.ID != op.Files[i] {
				return
			}
			s.AwaitFile(ctx, old.described())
		}
	}
}

func (op *rewrite) apply(m *machine, _ *Result) error {
	p, err := m.compacted(op.Partition)
	if err != nil {
		return err
	}
	first := p.segmentAt(op.Base)
	old, size := p.segments[first:min(first+len(op.Files), len(p.segments))], int64(0)
	if len(old) == 0 || len(old) > 2 || !slices.EqualFunc(old, op.Files, func(s *segment, id int64) bool { size += s.size; return s.file.ID == id }) || size > maxRewriteBytes {
		return errOutdated
	}
	if err := m.meter.Charge(2*appendSteps+3*rowSteps, int(size)); err != nil {
		return err
	}
	data, markers, err := op.edit(m, p, old, size)
	if err != nil {
		return err
	}
	if len(data) > maxRewriteBytes {
		return Refuse(kerr.MessageTooLarge, "the segment would grow to %d bytes", len(data))
	}
	if err := cmp.Or(m.meter.Charge(len(markers)*rowSteps, len(data)), m.room(messagePool, int64(len(data))-size)); err != nil {
		return err
	}

	last, replaced := old[len(old)-1], slices.Clone(old)
	next := &segment{id: p.id, extent: extent{marks: marks{summed: !m.old}, base: old[0].base, end: last.end, maxTime: -1, opened: old[0].opened, written: last.written}}
	for _, s := range old {
		p.retire(m, s)
	}
	if p.segments = slices.Delete(p.segments, first, first+len(old)); len(data) > 0 {
		for b := range batches(data) {
			next.add(b)
		}
		next.file = m.newFile()
		m.tx.WriteFile(next.file, 0, data)
		next.inherit(m, replaced, size)
		m.add(next)
		next.close(m)
		p.segments = slices.Insert(p.segments[:len(p.segments)-1], first, next) // add has put it last
	}
	p.aborts = slices.DeleteFunc(p.aborts, func(a *abort) bool {
		_, dropped := slices.BinarySearch(markers, a.last)
		if dropped {
			m.remove(a)
		}
		return dropped
	})
	m.touch(p)
	return nil
}

// edit returns the bytes of the new segment, and the offsets of the dropped markers.
func (op *rewrite) edit(m *machine, p *partition, old []*segment, size int64) (data []byte, markers []int64, err error) {
	edits := op.Edits
	data = make([]byte, 0, size)
	for _, s := range old {
		loaded, err := m.load(s.described())
		if err != nil {
			return nil, nil, kerr.KafkaStorageError
		}
		for b := range batches(loaded) {
			for len(edits) > 0 && edits[0].To <= b.base() {
				edits = edits[1:]
			}
			if len(edits) == 0 || edits[0].From > b.base() {
				data = append(data, b...)
				continue
			}
			switch next := Batch(edits[0].Batch); {
			case b.end() > p.stable() || next != nil && !next.replaces(b):
				return nil, nil, errOutdated
			case next != nil:
				data = append(data, next...)
			case b.is(controlBit):
				markers = append(markers, b.base())
			}
		}
	}
	return data, markers, nil
}

// replaces reports whether b can be old with fewer records.
func (b Batch) replaces(old Batch) bool {
	return len(b) >= headerBytes && b.base() == old.base() && b.end() == old.end() && b[22]&^compressionBits == old[22]&^compressionBits &&
		b.producer() == old.producer() && !b.is(controlBit) && b.count() >= 0 && b.count() < old.count() && b.check() == nil
}

// finishCleaning records the end of a cleaner's pass over a partition.
type finishCleaning struct {
	Partition PartitionID
	Before    cleaning // at the start of the pass
	Cleaned   int64
	Expired   bool // the pass has dropped the tombstones and markers below the horizon
	Remaining bool // some tombstones or markers remain
}

func (op *finishCleaning) apply(m *machine, _ *Result) error {
	p, err := m.compacted(op.Partition)
	if err != nil {
		return err
	}
	if p.cleaning != op.Before || op.Cleaned < p.cleaned || op.Cleaned > p.stable() {
		return errOutdated
	}
	if p.cleaned = op.Cleaned; op.Expired || p.horizon == 0 {
		if p.horizon, p.horizonTime = 0, 0; op.Remaining {
			p.horizon, p.horizonTime = op.Cleaned, m.unix
		}
	}
	m.touch(p)
	return nil
}
