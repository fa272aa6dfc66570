package etcd

import (
	"bytes"
	"cmp"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/pkg/v3/adt"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// A watch that is behind may lack the whole database. So it gets its events from the file in parts.
const (
	pageRevisions = 8       // are looked up at once
	pageBytes     = 3 << 20 // after which no further revision is decoded before the page has a reservation
	partBytes     = 1 << 20 // after which the events so far are sent
)

// readPage returns the changes in some ranges from the revision first to the revision last, and their memory in bytes.
// It stops early, after a whole revision, if they have pageBytes.
func (s *server) readPage(first, last int64, wanted adt.IntervalTree) (page []*revision, size int, err error) {
	keyOf := func(revision int64) []byte { return mvcc.RevToBytes(mvcc.Revision{Main: revision}, mvcc.NewRevBytes()) }
	s.paging <- struct{}{}
	defer func() { <-s.paging }()
	tx := s.Backend().ConcurrentReadTx()
	tx.RLock()
	defer tx.RUnlock()
	places, pairs := tx.UnsafeRange(schema.Key, keyOf(first), keyOf(last+1), 0)
	if s.Failed() { // a damaged file looks empty
		return nil, 0, errFailed
	}
	var before []byte
	for i, place := range places {
		if bytes.Compare(place, before) <= 0 { // etcd returns some twice: from its buffer and from the file
			continue
		}
		before = place
		if key, _ := protowire.ConsumeBytes(pairs[i][1:]); !wanted.Intersects(adt.NewBytesAffinePoint(key)) { // the first field
			continue
		}
		kv := new(mvccpb.KeyValue)
		if err := proto.Unmarshal(pairs[i], kv); err != nil {
			return nil, 0, answer(err)
		}
		if number := mvcc.BytesToRev(place).Main; len(page) == 0 || page[len(page)-1].number != number {
			if size >= pageBytes {
				break
			}
			page = append(page, &revision{number: number})
		}
		r := page[len(page)-1]
		r.changes, size = append(r.changes, kv), size+pairBytes+len(pairs[i])
	}
	return page, size, nil
}

// readPart reads the changes in some ranges from the revision first on, up to last or partBytes, and calls send
// with them. It returns the first revision that it has not read, which is first itself if that is compacted.
func (s *watchStream) readPart(first, last int64, wanted adt.IntervalTree, send func([]*revision) error) (next int64, err error) {
	s.part = s.reservation.Patient()
	defer s.part.Close()
	var part []*revision
	for total := 0; first <= last && total < partBytes; {
		end := min(first+pageRevisions-1, last)
		var page []*revision
		var size int
		if err := s.patiently(func() (err error) {
			page, size, err = s.readPage(first, end, wanted)
			if err = cmp.Or(err, s.to.Context().Err(), noMemory(reserveWithRoom(s.part, size, size))); err != nil {
				page = nil
			}
			return err
		}); err != nil {
			return 0, err
		}
		if s.Keys().FirstRev() > first {
			break
		} else if size >= pageBytes {
			end = page[len(page)-1].number
		}
		part, total, first = append(part, page...), total+size, end+1
	}
	s.part.BeginWait()
	return first, send(part)
}

// replay sends the past events of a new watch, up to a revision. The stream's new events wait meanwhile.
func (s *watchStream) replay(w *watching, last int64) error {
	wanted := adt.NewIntervalTree()
	for wanted.Insert(w.keys, nil); w.first <= last; {
		next, err := s.readPart(w.first, last, wanted, func(part []*revision) error {
			var events []*mvccpb.Event
			for _, r := range part {
				r.prepare()
				events = append(events, r.events...)
			}
			return s.send(w, last, events)
		})
		if err != nil {
			return err
		} else if next == w.first {
			return s.sendCompacted(w, s.Keys().FirstRev())
		}
		w.first = next
	}
	return nil
}

// catchUp sends the new events of all watches, and returns the revision up to which they have all events. newest is
// as in feed.take.
func (s *watchStream) catchUp(newest bool) (last int64, err error) {
	unread, last := s.feed.take(s, newest)
	first := last + 1
	for _, changed := range unread {
		first = min(first, changed.first)
	}
	for next := int64(0); first <= last && err == nil; first = next {
		if r := s.feed.get(first); r != nil {
			next, err = first+1, s.sendRevisions([]*revision{r})
		} else if next, err = s.readPart(first, last, s.byRange, s.sendRevisions); next == first {
			next = s.Keys().FirstRev()
			for _, w := range s.watches {
				if s.feed.mayHaveChanged(unread, w.keys, span{max(first, w.first), next - 1}) && err == nil {
					err = s.sendCompacted(w, next)
				}
			}
		}
	}
	return last, err
}

func (s *watchStream) sendRevisions(all []*revision) (err error) {
	for _, r := range all {
		s.byRange.match(r, func(watches *watchers[*watching], indexes []int) {
			events := r.pick(indexes)
			for w := range watches.counts {
				if w.first <= r.number && err == nil {
					err = s.send(w, r.number, events)
				}
			}
		})
	}
	return err
}
