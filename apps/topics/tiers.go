package topics

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ledgerd/apps/kit/diskstate"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus/wait"
)

// Each snapshot contains the open segments, and only names the closed ones. But each segment also takes memory
// and a file. So a segment closes when the next one begins, and in two more cases:
//
//   - It has been idle for idleMillis. A segment with an nth of a sizeable one's bytes waits n times as long.
//   - The sizeable open segments exceed maxUnclosedBytes together, and it has been idle the longest of them. A remote
//     segment counts with a quarter of its size, because remote topics have far more segments.
const (
	idleMillis       = int64(time.Hour / time.Millisecond)
	maxUnclosedBytes = 16 << 20
	sizeableBytes    = 256 << 10
	// leastRemoteBytes is sizeableBytes for a remote topic, and the least that a segment counts in remotePool.
	leastRemoteBytes = 1 << 20
	closeSteps       = 4 * rowSteps
)

func (s *segment) due() (line, int64) {
	sizeable := int64(sizeableBytes)
	if s.remote {
		sizeable = leastRemoteBytes
	}
	switch {
	case s.closed:
		return smallFiles, never
	case !s.summed: // right after the upgrade
		return smallFiles, 0
	case s.size < sizeable:
		return smallFiles, after(s.written, idleMillis*sizeable/max(s.size, 1))
	}
	return sizeableFiles, after(s.written, idleMillis)
}

func (s *segment) expire(m *machine) error {
	if err := m.meter.Charge(closeSteps, 0); err != nil {
		return err
	}
	s.close(m)
	return nil
}

func (s *segment) close(m *machine) {
	if !s.closed && !m.old {
		s.closed = true
		m.tx.CloseFile(s.described())
		m.touch(s)
	}
}

// countUnclosed brings state.unclosed up to date with a segment.
func (s *segment) countUnclosed(st *state) {
	st.unclosed, s.unclosed = st.unclosed-s.unclosed, 0
	if l, at := s.due(); l == sizeableFiles && at != never && !s.gone {
		if s.unclosed = s.size; s.remote {
			s.unclosed /= 4
		}
		st.unclosed += s.unclosed
	}
}

func poolOf(remote bool) pool {
	if remote {
		return remotePool
	}
	return messagePool
}

// weightOf returns what a segment counts in its pool, beside its row.
func weightOf(size int64, remote bool) int64 {
	if remote {
		return max(size+fileBytes, leastRemoteBytes)
	}
	return size + fileBytes
}

// evictable returns how many of the first segments are beyond the local retention at a time. It looks only at the others.
func (p *partition) evictable(unixMilli int64) int {
	t, later := p.topic, int64(0)
	if !t.remote {
		return 0
	} else if t.localBytes == t.retentionBytes && t.localMillis == t.retentionMillis {
		return p.segmentAt(p.tiered)
	}
	for i, s := range slices.Backward(p.segments) {
		if s.closed && (s.end <= p.tiered || later >= t.localBytes || unixMilli >= after(s.written, t.localMillis)) {
			return i + 1
		}
		later += s.size
	}
	return 0
}

// Files implements filestore.Lister. The local retention follows this node's clock, and so needs no entry.
func (s *Store) Files() filestore.List {
	now := time.Now().UnixMilli()
	s.mu.RLock()
	for t := range s.mu.remote {
		for _, p := range t.partitions {
			for i := p.evictable(now); i > 0 && p.segments[i-1].file.SetEvictable(true); {
				i--
			}
		}
	}
	s.mu.RUnlock()
	return s.DB.Files()
}

// prepareTiers checks and pays for the new policy of a topic. change must precede the change of the policy.
func (t *topic) prepareTiers(m *machine, next *Policy) (change func(), err error) {
	if next.compact && t.wasRemote {
		return nil, Refuse(kerr.InvalidConfig, "the topic %s has had remote.storage.enable=true, so it cannot be compacted", t.Name)
	} else if !t.remote && !next.remote {
		return func() {}, nil
	}
	deletes := !next.remote && next.deleteOnDisable
	tiered, bytes := make([]int64, len(t.partitions)), int64(0)
	var moved []*segment // to the other pool
	for i, p := range t.partitions {
		if err := m.meter.Charge(p.steps()+len(p.segments)/8, 0); err != nil {
			return nil, err
		}
		if n := p.evictable(m.unix); n > 0 && (next.remote || deletes) {
			tiered[i] = p.segments[n-1].end
		}
		for _, s := range p.segments[p.segmentAt(max(tiered[i], p.start)):] {
			if s.remote != next.remote && m.meter.Charge(2*rowSteps+len(s.portions), 0) == nil {
				moved, bytes = append(moved, s), bytes+rowBytes+weightOf(s.size, next.remote)
			}
		}
	}
	return func() {
		for i, p := range t.partitions {
			if p.tiered = tiered[i]; deletes {
				p.start = max(p.start, p.tiered)
			}
			m.touch(p)
		}
		for _, s := range moved {
			s.changePool(m)
		}
	}, cmp.Or(m.meter.Err(), m.room(poolOf(next.remote), bytes))
}

// changePool takes a segment out of its pool. The next flush counts it in the other.
func (s *segment) changePool(m *machine) {
	s.gone = true
	m.account(&s.row, 0)
	s.gone, s.remote = false, !s.remote
	s.file.SetEvictable(false)
	m.touch(s)
}

// Tiers returns the offset from which this node has a remote topic's messages on its disk, and the end of the
// closed segments, which backups take. Both are 0 if there is nothing remote.
func (p Partition) Tiers() (localStart, closedEnd int64) {
	_ = p.view(func(stored *partition) { // a Source has none
		for i := len(stored.segments) - 1; stored.topic.remote && i >= 0 && localStart == 0; i-- {
			if s := stored.segments[i]; s.closed {
				if closedEnd = max(closedEnd, s.end); !p.request.OnDisk(s.file) {
					localStart = s.end
				}
			}
		}
	})
	return localStart, closedEnd
}

// readAhead is the number of segments that a reader fetches before it needs them.
const readAhead = 2

// prefetch begins to fetch the first segment that a reader has yet to read, and the next ones.
func (f files) prefetch(rest []extent) {
	for _, e := range rest[:min(len(rest), 1+readAhead)] {
		f.Prefetch(e.file)
	}
}

// Downloads lets a request read many partitions without waiting for any one's file. It is not safe for
// concurrent use. The request must end the context of its reads, and then call Wait.
type Downloads struct {
	Wake chan struct{} // is notified when a read is worth repeating

	sync.WaitGroup
	byFile sync.Map // of bool: whether the file has arrived
	active atomic.Int32
}

// maxDownloads bounds the files for which one request waits, so that a wide one leaves room for others.
const maxDownloads = 8

// try calls read with a context for DB.ReadFile. If the file has to be fetched first, try returns false at once.
func (d *Downloads) try(ctx context.Context, db *diskstate.DB, e extent, read func(context.Context) error) (done bool, _ error) {
	if d == nil || !e.closed {
		return true, read(ctx)
	}
	if arrived, begun := d.byFile.Load(e.file); arrived == true { // read waits only if the cache could not keep the file
		return true, read(ctx)
	} else if begun || d.active.Load() >= maxDownloads && !db.AtHand(e.file) {
		return false, nil
	}
	impatient, cancel := context.WithCancel(ctx)
	cancel()
	if err := read(impatient); !errors.Is(err, context.Canceled) {
		return true, err
	}
	d.byFile.Store(e.file, false)
	d.active.Add(1)
	d.Go(func() {
		if _, err := db.LoadFile(ctx, e.described()); err == nil {
			d.byFile.Store(e.file, true)
		} else { // the next read gets the error
			d.byFile.Delete(e.file)
		}
		d.active.Add(-1)
		wait.Notify(d.Wake)
	})
	return false, nil
}
