package hosted

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"ledgerd/consensus"
)

const (
	// A member syncs its disk after this time or these bytes, so that the backing store can be trimmed.
	syncEvery, syncBytes = time.Second, 8 << 20
	// The writer trims after this time, or when it frees these bytes or frames.
	trimEvery, trimBytes, trimFrames = 10 * time.Second, 8 << 20, 4096
	// warnFor is how long a member that no longer writes warns of its failed trim. The failure itself may have
	// moved that role.
	warnFor = time.Minute
	// spareBytes is how much the backing store keeps for a present member that lags behind a majority.
	spareBytes = 64 << 20
)

// retention is what a member knows for trimming the backing store.
type retention struct {
	first      Cursor        // Bounds.First
	held       Cursor        // of the last frame that this member's disk has synced
	synced     time.Duration // time of the last sync
	trimmed    time.Duration // time of the last trim
	trimFailed bool          // that trim has not succeeded, so the next one waits for trimEvery whatever its size
	holdsPuts  bool          // puts wait for the end of that trim
	untrimmed  error         // why trims fail; nil after a success
	deleted    uint64        // a trim of this process has deleted all frames before this position
	exposed    bool          // the last Apply has not synced

	backedUp Cursor        // the backup has this frame and all before
	awaited  Cursor        // the next value of backedUp
	awaitEnd consensus.LSN // the backup has that frame if it has the entries before this LSN
}

// syncDue reports whether the next Apply should sync. After a survey, it also marks the segment as begun.
// After a fault the member syncs at once, because its disk may now have the only copy of some entries.
func (m *member) syncDue() bool {
	if m.host == nil {
		return m.exposed || len(m.queue) > 0
	}
	last := m.queued.last
	unsynced := last.Writer != 0 && (last.Cursor != m.held || !m.replica.Started() && len(m.queue) == 0)
	return unsynced && (m.now-m.synced >= syncEvery || last.Bytes >= m.held.Bytes+syncBytes)
}

// inBackup returns a frame that both this member's disk and its backup have.
func (m *member) inBackup() Cursor {
	if lsn := m.engine.env.BackedUp; lsn != nil && lsn()+1 >= m.awaitEnd {
		m.backedUp, m.awaited, m.awaitEnd = m.awaited, m.held, m.applied.Next
	}
	return m.backedUp
}

// trim lets the writer delete the frames before those that a majority of several members holds, or
// a single member and its backup (invariant 6).
func (m *member) trim() {
	if m.writer != m.self && m.writer != 0 && m.now-m.trimmed > warnFor {
		m.untrimmed = nil
	}
	if m.writer != m.self || m.host == nil || m.trimming || m.sealed {
		return
	}
	cursors, slowest := []Cursor{m.held}, m.held
	for _, p := range m.peers {
		if !m.hears(p, maxPause) { // it may have lost its disk since its report
			cursors = append(cursors, Cursor{})
			continue
		}
		if cursors = append(cursors, p.Held); p.Held.Position < slowest.Position {
			slowest = p.Held
		}
	}
	slices.SortFunc(cursors, func(a, b Cursor) int { return cmp.Compare(b.Position, a.Position) })
	to := cursors[m.seg.Spec.Majority()-1]
	if slowest.Position >= m.first.Position && to.Bytes <= slowest.Bytes+spareBytes && slowest.Position < to.Position {
		to = slowest
	}
	if len(m.peers) == 0 {
		to = m.inBackup()
	}
	// A trim moves Bounds.First before it deletes. So this member repeats any trim whose end it has not seen, because
	// a full backing store would get no frame that calls for the next one. Bounds.First alone may be damaged.
	due := to.Position > m.first.Position || to.Position == m.first.Position && (to.Position > m.deleted || m.trimFailed)
	large := to.Bytes >= m.first.Bytes+trimBytes || to.Position >= m.first.Position+trimFrames
	if !due || to.Position >= m.queued.Position || m.now-m.trimmed < trimEvery && (!large || m.trimFailed) {
		return
	}
	// Another refused put would end the trim's connection. But a trim that hangs each time must not keep all puts out.
	m.holdsPuts = m.refusal != nil && m.putAt > m.trimmed
	m.trimmed, m.trimFailed = m.now, true
	m.call(&m.trimming, func(ctx context.Context, host Sequence) error {
		if err := host.Trim(ctx, to); err != nil {
			return fmt.Errorf("%w: %w", errTrim, err)
		}
		return nil
	}, func(error) {
		m.trimFailed, m.untrimmed, m.deleted = false, nil, to.Position
		m.bounded(Bounds{First: to})
	})
}
