package etcd

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// For a watch that is behind, etcd loads all missing events at once, which may be the whole database.
// So a new watch gets a long history from here, in parts. A stream that has fallen far behind ends,
// and its client resumes with new watches.
const (
	shortHistory  = 4 << 20  // bytes that etcd may load for a new watch
	maxBacklog    = 32 << 20 // the same for a stream that has fallen behind
	pageRevisions = 8
	partBytes     = 1 << 20 // after which the events so far are sent
)

// A replay is the part of a watch that lies in the past.
type replay struct {
	key, end    []byte // as for mvcc.ReadView.Range
	filters     []mvcc.FilterFunc
	first, last int64 // revisions
}

func (r *replay) wants(e *mvccpb.Event) bool {
	within := bytes.Equal(e.Kv.Key, r.key)
	if r.end != nil {
		within = bytes.Compare(e.Kv.Key, r.key) >= 0 && (len(r.end) == 0 || bytes.Compare(e.Kv.Key, r.end) < 0)
	}
	return within && !slices.ContainsFunc(r.filters, func(drops mvcc.FilterFunc) bool { return drops(e) })
}

// readHistory calls f with the stored changes of pageRevisions from first on, but none after last.
// The arguments are valid only during the call.
func (s *server) readHistory(first, last int64, f func(revision, pair []byte)) {
	keyOf := func(revision int64) []byte { return mvcc.RevToBytes(mvcc.Revision{Main: revision}, mvcc.NewRevBytes()) }
	tx := s.Backend().ConcurrentReadTx()
	tx.RLock()
	defer tx.RUnlock()
	revisions, pairs := tx.UnsafeRange(schema.Key, keyOf(first), keyOf(min(first+pageRevisions, last+1)), 0)
	var before []byte
	for i, revision := range revisions {
		if bytes.Compare(revision, before) > 0 { // etcd returns some twice: from its buffer and from the file
			f(revision, pairs[i])
			before = revision
		}
	}
}

// historyExceeds reports whether the events of some revisions need more memory than most bytes.
func (s *server) historyExceeds(first, last int64, most int) bool {
	for ; first <= last && most >= 0; first += pageRevisions {
		s.readHistory(first, last, func(_, pair []byte) { most -= pairBytes + len(pair) })
	}
	return most < 0
}

// replay sends the past events of a watch. The stream's new events wait meanwhile.
func (s *watchStream) replay(id mvcc.WatchID, r *replay) (err error) {
	reservation := s.reservation.Another()
	defer reservation.Close()
	var events []*mvccpb.Event
	for first := r.first; first <= r.last && err == nil; first += pageRevisions {
		size := 0
		s.paging <- struct{}{}
		s.readHistory(first, r.last, func(revision, pair []byte) {
			e := &mvccpb.Event{Kv: new(mvccpb.KeyValue)}
			if failed := proto.Unmarshal(pair, e.Kv); failed != nil {
				err = answer(failed)
			}
			if mvcc.IsTombstone(revision) {
				e.Type, e.Kv.ModRevision = mvccpb.Event_DELETE, mvcc.BytesToRev(revision).Main
			}
			if r.wants(e) {
				events, size = append(events, e), size+pairBytes+len(pair)
			}
		})
		<-s.paging
		if compacted := s.Keys().FirstRev(); compacted > first {
			return s.send(mvcc.WatchResponse{WatchID: id, CompactRevision: compacted})
		}
		err = cmp.Or(err, s.to.Context().Err(), noMemory(reservation.Reserve(size)))
		if err == nil && len(events) > 0 && (reservation.Size() >= partBytes || first+pageRevisions > r.last) {
			reservation.BeginWait()
			err = s.send(mvcc.WatchResponse{WatchID: id, Events: events, Revision: r.last})
			reservation.EndWait()
			reservation.Release(reservation.Size())
			events = nil
		}
	}
	return err
}

// errBacklog has a code after which clients resume their watches.
var errBacklog = status.Error(codes.Unavailable, "ledgerd: the client reads its events too slowly; resume the watches")

// checkBacklog returns errBacklog if the stream's queue has overflowed, and the history after the
// events of a revision is long.
func (s *watchStream) checkBacklog(revision int64) error {
	if queue := s.events.Chan(); len(queue) < cap(queue)-1 || revision == 0 || time.Since(s.checked) < 100*time.Millisecond {
		return nil
	}
	if s.checked = time.Now(); s.historyExceeds(revision, s.Keys().Rev(), maxBacklog) {
		return errBacklog
	}
	return nil
}
