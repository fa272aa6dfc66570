package store

import (
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/consensus"
)

// An essential application cannot replay the log before the point of DropPayloads, so that comes to it
// late or never. But an entry that has changed nothing replays alike without its payload. The application marks
// such an entry as ineffective (keyMarked), and the store drops the payload later (keyEmptied).

// ReplayableAfter returns the LSN after which each missing payload of an essential application is ineffective. To a
// node that would apply them, the entries up to there count as trimmed. A sender asks after it has read the entries,
// because a drop may be running.
func (s *Store) ReplayableAfter() consensus.LSN {
	after := s.Trimmed()
	for _, app := range s.opts.Essential {
		dropped, err := s.Dropped(app)
		if err != nil { // the store has failed or is closed, so it vouches for no entry
			return s.Next() - 1
		}
		after = max(after, dropped)
	}
	return after
}

// minMarkedBytes is the length from which a payload is worth its mark and its hash.
const minMarkedBytes = 256

// MarkIneffective is virtual.Log.MarkIneffective. The mark is not synced: after a crash, the payload may stay.
func (s *Store) MarkIneffective(e consensus.Entry) error {
	kind := byte(keyMarked)
	if e.Record.Dropped != nil { // it has come from another node
		kind = keyEmptied
	} else if len(e.Record.Payload) < minMarkedBytes {
		return nil
	}
	if err := s.enter(); err != nil {
		return err
	}
	defer s.leave()
	defer s.marked.Add(int64(len(e.Record.Payload)))
	return s.write(false, func(b *pebble.Batch) error { return b.Set(key(kind, e.LSN), []byte(e.Record.App), nil) })
}

// MarkedBytes returns the sum of the payloads that MarkIneffective has got since Open.
func (s *Store) MarkedBytes() int64 { return s.marked.Load() }

// DropIneffective is virtual.Log.DropIneffective.
func (s *Store) DropIneffective(ctx context.Context, app string, upTo consensus.LSN) (count int, err error) {
	for from := consensus.LSN(1); from <= upTo && err == nil; err = errors.Join(err, ctx.Err()) {
		var some int
		from, some, err = s.dropMarked(app, from, upTo)
		count += some
	}
	if err != nil {
		return count, fmt.Errorf("drop the ineffective payloads of %s up to lsn %d: %w", app, upTo, err)
	}
	return count, nil
}

var errBatchFull = errors.New("the batch is full")

// dropMarked drops the first marked payloads between two LSNs, and returns where to go on.
func (s *Store) dropMarked(app string, from, upTo consensus.LSN) (next consensus.LSN, count int, err error) {
	if err := s.enter(); err != nil {
		return 0, 0, err
	}
	defer s.leave()
	s.trim.Lock()
	defer s.trim.Unlock()
	allowed, failed := s.droppable(app, upTo)
	var marks []consensus.LSN
	next = upTo + 1
	err = s.scanTo(keyMarked, uint64(min(max(from, s.Trimmed()+1), next)), key(keyMarked, next), func(n uint64, apps []byte) error {
		if lsn := consensus.LSN(n); len(marks) == dropEntries {
			next = lsn
			return errBatchFull
		} else if lsn <= allowed(string(apps)) {
			marks = append(marks, lsn)
		}
		return *failed
	})
	if err != nil && !errors.Is(err, errBatchFull) || len(marks) == 0 {
		return next, 0, err
	}
	var entries []consensus.Entry
	for _, lsn := range marks {
		found, _, err := s.readDropped(lsn, lsn, allowed)
		if entries = append(entries, found...); err != nil {
			return 0, 0, err
		}
	}
	return next, len(entries), s.drop(entries, marks[len(marks)-1], func(b *pebble.Batch) (err error) {
		for _, lsn := range marks {
			err = errors.Join(err, b.Delete(key(keyMarked, lsn), nil), b.Set(key(keyEmptied, lsn), nil, nil))
		}
		return err
	})
}

// lastEmptied returns the LSN of the last entry that has lost an ineffective payload, or 0.
func (s *Store) lastEmptied() (consensus.LSN, error) {
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: []byte{keyEmptied}, UpperBound: keyEnd(keyEmptied)})
	if err != nil {
		return 0, err
	}
	defer it.Close()
	if it.Last() {
		n, err := keyNumber(it.Key())
		return consensus.LSN(n), err
	} else if err := it.Error(); err != nil {
		return 0, openError(err)
	}
	return 0, nil
}

// deleteMarks deletes the marks of the entries in [lo, hi).
func deleteMarks(b *pebble.Batch, lo, hi consensus.LSN) error {
	return errors.Join(b.DeleteRange(key(keyMarked, lo), key(keyMarked, hi), nil), b.DeleteRange(key(keyEmptied, lo), key(keyEmptied, hi), nil))
}
