package kv

import (
	"cmp"
	"context"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/proto"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
)

// A Change is an event of a watch on all keys.
type Change struct {
	At            mvcc.Revision // Sub counts the changes of one revision
	UnixMilli     int64         // the log's time; 0 for a change from an import or under OldestRules
	Key           []byte
	Before, After *Version // nil: the key does not exist
}

// A Version is a row of the table current.
type Version struct {
	Key      string `json:"key"`
	Value    string `json:"value"`
	Revision int64  `json:"revision"`
	Created  int64  `json:"created"`
	Version  int64  `json:"version"`
	Lease    int64  `json:"lease,string"` // many readers of JSON round numbers of 63 bits
}

func versionOf(kv *mvccpb.KeyValue) *Version {
	return &Version{readable(kv.Key), readable(kv.Value), kv.ModRevision, kv.CreateRevision, kv.Version, kv.Lease}
}

// MayReadAll returns an apps.ErrRestricted unless the roles of the client of ctx cover all keys.
func (s *Store) MayReadAll(ctx context.Context) error {
	return s.whileOpen(ctx, func() error {
		client := access.ClientOf(ctx)
		permitted, err := s.readableBy(client)
		if err == nil && !permitted([]byte{0}, []byte{0}) {
			err = fmt.Errorf("%w: the roles of %s do not cover all keys", apps.ErrRestricted, client.Name())
		}
		return err
	})
}

type changeBounds struct {
	revisions
	start, end mvcc.Revision
}

// ChangeBounds returns the lowest position that Changes takes, and the position after the last
// change. The start follows the last compacted change directly, so a compaction does not disturb a
// reader that has seen this change.
func (s *Store) ChangeBounds(ctx context.Context) (start, end mvcc.Revision, err error) {
	err = s.whileOpen(ctx, func() (err error) {
		b, last := changeBounds{revisions: s.published()}, s.bounds.Load()
		if last != nil && last.revisions == b.revisions {
			start, end = last.start, last.end
			return nil
		}
		if last != nil && last.compacted == b.compacted {
			b.start = last.start
		} else {
			b.start = s.after(b.compacted)
		}
		b.end = s.after(b.last)
		s.bounds.Store(&b)
		start, end = b.start, b.end
		return nil
	})
	return start, end, err
}

func (s *Store) published() revisions {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.revisions
}

// after returns the position after the last change of a revision. A compaction at the revision
// keeps this change, also a deletion. Only an import or a recovery can have a later revision
// than 1 without changes.
func (s *Store) after(revision int64) mvcc.Revision {
	if revision <= 1 {
		return mvcc.Revision{}
	}
	tx := s.db.ConcurrentReadTx()
	tx.RLock()
	defer tx.RUnlock()
	keys, _ := tx.UnsafeRange(schema.Key, bytesOf(revision), bytesOf(revision+1), 0)
	if len(keys) == 0 {
		return mvcc.Revision{Main: revision + 1}
	}
	return mvcc.Revision{Main: revision, Sub: mvcc.BytesToRev(keys[len(keys)-1]).Sub + 1}
}

// Changes returns the next changes at or after a position, with about maxBytes of keys and values.
// It returns at least one, unless there is none. The error is mvcc.ErrCompacted below the start.
func (s *Store) Changes(ctx context.Context, from mvcc.Revision, maxBytes int) (found []Change, err error) {
	err = s.whileOpen(ctx, func() error {
		for {
			compacted := s.keys.FirstRev()
			if from.Main <= compacted && s.after(compacted).GreaterThan(from) {
				return mvcc.ErrCompacted
			}
			// A compaction that has begun meanwhile may have removed changes.
			if found, err = s.readChanges(ctx, from, max(maxBytes, 1)); s.keys.FirstRev() == compacted {
				return err
			}
		}
	})
	return found, err
}

// changesPage is the number of revisions whose checksums Changes verifies at a time.
const changesPage = 16

func (s *Store) readChanges(ctx context.Context, from mvcc.Revision, room int) (found []Change, err error) {
	const overhead = 256 // bytes of a Change beside its keys and values
	left := room
	for last := s.published().last; from.Main <= last && left > 0 && err == nil; from = (mvcc.Revision{Main: from.Main + changesPage}) {
		err = s.eachVersion(from, min(from.Main+changesPage, last+1), func(at mvcc.Revision, kv *mvccpb.KeyValue, deleted bool) bool {
			c := Change{At: at, Key: kv.Key}
			if !deleted {
				c.After = versionOf(kv)
			}
			found, left = append(found, c), left-overhead-len(kv.Key)-len(kv.Value)
			return left > 0
		})
		err = cmp.Or(err, ctx.Err())
	}
	if err != nil {
		return nil, err
	}
	// The earlier versions are read afterwards, because a second transaction within eachVersion
	// could wait for a defragmentation that waits for the first one.
	for i := range found {
		c := &found[i]
		if room <= 0 {
			return found[:i], nil
		}
		if i > 0 && found[i-1].At.Main == c.At.Main {
			c.UnixMilli = found[i-1].UnixMilli
		} else {
			c.UnixMilli = s.db.timeOf(c.At)
		}
		if room -= overhead + len(c.Key); c.After != nil {
			if room -= len(c.After.Value); c.After.Version == 1 {
				continue
			}
		}
		earlier, err := s.keys.Range(ctx, c.Key, nil, mvcc.RangeOptions{Rev: c.At.Main - 1})
		if err != nil {
			return nil, err
		}
		if len(earlier.KVs) > 0 {
			c.Before = versionOf(earlier.KVs[0])
			room -= len(c.Before.Value)
		}
	}
	return found, nil
}

// eachVersion calls f for the stored changes from a position up to, not including, the revision
// end, until f returns false. A deletion has only its key.
func (s *Store) eachVersion(from mvcc.Revision, end int64, f func(at mvcc.Revision, kv *mvccpb.KeyValue, deleted bool) bool) error {
	tx := s.db.ConcurrentReadTx()
	tx.RLock()
	defer tx.RUnlock()
	keys, values := tx.UnsafeRange(schema.Key, mvcc.RevToBytes(from, mvcc.NewRevBytes()), bytesOf(end), 0)
	var before mvcc.Revision
	for i, key := range keys {
		at := mvcc.BytesToRev(key)
		if !at.GreaterThan(before) { // etcd returns some twice: from its buffer and from the file
			continue
		}
		before = at
		var kv mvccpb.KeyValue
		if err := proto.Unmarshal(values[i], &kv); err != nil {
			return fmt.Errorf("%w: revision %x: %w", consensus.ErrCorrupt, key, err)
		}
		if !f(at, &kv, mvcc.IsTombstone(key)) {
			break
		}
	}
	return nil
}

// whileOpen calls read for a caller outside of the application. The store is not closed meanwhile.
// The results of read are valid only if the error is nil.
func (s *Store) whileOpen(ctx context.Context, read func() error) error {
	s.reading.RLock()
	defer s.reading.RUnlock()
	if err := cmp.Or(ctx.Err(), s.usable()); err != nil {
		return err
	}
	err := read()
	return cmp.Or(s.health.err(), err)
}
