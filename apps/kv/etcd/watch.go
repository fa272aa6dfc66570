package etcd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/pkg/v3/adt"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"ledgerd/apps/kit/port"
	"ledgerd/consensus/wait"
)

const noWatch = -1 // the id of an answer that concerns no watch, or all

// watchBytes is the memory of a watch beside its keys.
const watchBytes = 1024

// Answers with manyEvents or more pass at eventRate in a second for each core. Otherwise thousands of streams would
// encode a large deletion at once, and leave the rest of the node no time.
const manyEvents, eventRate = 512, 500_000

// watch is the service Watch.
type watch struct {
	*server
	etcdserverpb.UnsafeWatchServer
}

// A watchStream has the watches of one call. Only the goroutine of run uses it.
type watchStream struct {
	*server
	to          etcdserverpb.Watch_WatchServer
	client      *client
	reservation *port.Reservation   // of the watches
	part        *port.Reservation   // of the events from the file that are being sent; nil or closed otherwise
	watches     map[int64]*watching // by id
	byRange     ranges[*watching]
	nextID      int64

	wake   chan struct{}
	unread backlog // guarded by feed.mu
}

// watching is what a client has asked for.
type watching struct {
	id                  int64
	keys                adt.Interval
	start               int64 // the request's revision, or the store's at that time
	first               int64 // no earlier revision is left to send
	noPuts, noDeletions bool
	previous            bool // send the pair before each change
	fragment            bool // split large answers
	progress            bool // tell the revision now and then
	quiet               bool // no event since the last time
	bytes               int  // of memory, with the keys
	overlaps            bool // it counts in clients.overlaps
}

// Watch implements etcdserverpb.WatchServer.
func (s watch) Watch(to etcdserverpb.Watch_WatchServer) error {
	if err := s.log.Err(); err != nil {
		return unavailable(to.Context(), err)
	}
	from := s.clients.origin(to.Context())
	stream := &watchStream{server: s.server, to: to, client: from.client, reservation: from.reservation.Lasting(), unread: backlog{}}
	stream.watches, stream.byRange, stream.wake = make(map[int64]*watching), newRanges[*watching](), make(chan struct{}, 1)
	s.watchStreams.Add(1)
	defer stream.close()
	ctx, cancel := context.WithCancel(to.Context())
	defer cancel()
	requests, ended := make(chan *etcdserverpb.WatchRequest), make(chan error, 1)
	go func() {
		for {
			r, err := to.Recv()
			if errors.Is(err, io.EOF) {
				return // the client sends no more requests, but still reads events
			}
			if err != nil {
				ended <- err
				return
			}
			select {
			case requests <- r:
			case <-ctx.Done():
				return
			}
		}
	}()
	err := stream.run(requests, ended)
	if errors.Is(err, context.Canceled) || status.Code(err) == codes.Canceled {
		return rpctypes.ErrGRPCWatchCanceled
	}
	return err
}

// run answers requests and sends events until the client or the application ends. One goroutine
// does both, so the answer to a new watch comes before its first event.
func (s *watchStream) run(requests <-chan *etcdserverpb.WatchRequest, ended <-chan error) error {
	interval := s.opts.ProgressInterval
	progress := time.NewTicker(interval + rand.N(interval/10)) // not all clients at once
	defer progress.Stop()
	for {
		var err error
		select {
		case r := <-requests:
			err = s.request(r)
		case <-s.wake:
			_, err = s.catchUp(false)
		case <-progress.C:
			err = s.tellQuiet()
		case <-s.log.Done():
			return rpctypes.ErrGRPCStopped
		case <-s.to.Context().Done():
			return s.to.Context().Err()
		case err = <-ended:
		}
		if err != nil {
			return err
		}
	}
}

func (s *watchStream) request(r *etcdserverpb.WatchRequest) error {
	switch {
	case r.GetCreateRequest() != nil:
		return s.create(r.GetCreateRequest())
	case r.GetCancelRequest() != nil:
		if w := s.watches[r.GetCancelRequest().WatchId]; w != nil { // etcd does not answer for an unknown id either
			s.cancel(w)
			return s.to.Send(&etcdserverpb.WatchResponse{Header: s.header(nil), WatchId: w.id, Canceled: true})
		}
	case r.GetProgressRequest() != nil:
		return s.tellAll()
	}
	return nil
}

// tellQuiet sends the revision to the watches that ask for it, and have had no event since the last call.
func (s *watchStream) tellQuiet() error {
	last, err := s.catchUp(true)
	for _, w := range s.watches {
		if w.progress && w.quiet && w.start <= last && err == nil {
			err = s.to.Send(s.response(w.id, last))
		}
		w.quiet = true
	}
	return err
}

// tellAll sends the revision once for all watches. As in etcd, it is silent while a watch begins in the future.
func (s *watchStream) tellAll() error {
	last, err := s.catchUp(true)
	if err != nil || len(s.watches) == 0 {
		return err
	}
	for _, w := range s.watches {
		if w.start > last {
			return nil
		}
	}
	return s.to.Send(s.response(noWatch, last))
}

func (s *watchStream) response(id, revision int64) *etcdserverpb.WatchResponse {
	return &etcdserverpb.WatchResponse{Header: s.header(&etcdserverpb.ResponseHeader{Revision: revision}), WatchId: id}
}

func (s *watchStream) create(r *etcdserverpb.WatchCreateRequest) error {
	w, err := s.admitWatch(r)
	if err != nil {
		return s.to.Send(&etcdserverpb.WatchResponse{Header: s.header(nil), WatchId: noWatch, Created: true, Canceled: true, CancelReason: err.Error()})
	}
	for taken := w.id == 0; taken; s.nextID++ {
		w.id, taken = s.nextID, s.watches[s.nextID] != nil
	}
	s.watches[w.id] = w
	s.byRange.count(w.keys, w, 1)
	past := s.feed.subscribe(s, w.keys, 1)
	now := s.Keys().Rev()
	w.start, w.first = cmp.Or(r.StartRevision, now), cmp.Or(r.StartRevision, now+1)
	resp := s.response(w.id, now)
	resp.Created = true
	if err := s.to.Send(resp); err != nil {
		return err
	}
	return s.replay(w, past)
}

// admitWatch checks a watch, and counts it towards the limits. The error is the reason to cancel it.
func (s *watchStream) admitWatch(r *etcdserverpb.WatchCreateRequest) (*watching, error) {
	if r.StartRevision < 0 {
		return nil, rpctypes.ErrCompacted
	}
	key, end := r.Key, r.RangeEnd
	if len(key) == 0 {
		key = []byte{0}
	}
	user, err := s.user(s.to.Context())
	if err != nil {
		return nil, answer(err)
	}
	if err := s.Users().IsRangePermitted(user, key, end); err != nil {
		return nil, refusal(err)
	}
	w := &watching{
		id: r.WatchId, keys: adt.NewBytesAffineInterval(key, end), overlaps: len(end) > 0, bytes: watchBytes + 2*(len(key)+len(end)),
		previous: r.PrevKv, fragment: r.Fragment, progress: r.ProgressNotify, quiet: true,
		noPuts: slices.Contains(r.Filters, etcdserverpb.WatchCreateRequest_NOPUT), noDeletions: slices.Contains(r.Filters, etcdserverpb.WatchCreateRequest_NODELETE),
	}
	switch {
	case len(end) == 0:
		w.keys = adt.NewBytesAffinePoint(key)
	case bytes.Equal(end, []byte{0}): // all keys from key on
		w.keys = adt.NewBytesAffineInterval(key, nil)
	case bytes.Compare(key, end) >= 0:
		return nil, mvcc.ErrEmptyWatcherRange
	}
	if w.id != 0 && s.watches[w.id] != nil {
		return nil, mvcc.ErrWatcherDuplicateID
	} else if !s.hold(w) {
		return nil, rpctypes.ErrGRPCRequestTooManyRequests
	}
	return w, nil
}

// hold counts a watch towards the limits of the client, and reports whether they allow it.
func (s *watchStream) hold(w *watching) bool {
	if !s.client.take(heldWatches, 1) {
		s.log.Refused(s.to.Context(), "max_client_watches")
		return false
	}
	if s.reservation.Reserve(w.bytes) != nil {
		s.client.give(heldWatches, 1)
		return false
	}
	if w.overlaps && !s.clients.overlaps.add(w.keys) {
		s.log.Refused(s.to.Context(), "max_overlapping_watches")
		s.release(w)
		return false
	}
	return true
}

func (s *watchStream) release(w *watching) {
	s.client.give(heldWatches, 1)
	s.reservation.Release(w.bytes)
}

// cancel ends a watch.
func (s *watchStream) cancel(w *watching) {
	if s.release(w); w.overlaps {
		s.clients.overlaps.remove(w.keys)
	}
	s.feed.subscribe(s, w.keys, -1)
	s.byRange.count(w.keys, w, -1)
	delete(s.watches, w.id)
}

func (s *watchStream) close() {
	s.watchStreams.Add(-1)
	for _, w := range s.watches {
		s.cancel(w)
	}
}

// refusal returns the reason that etcd gives a client without the permission to watch.
func refusal(err error) error {
	switch {
	case errors.Is(err, auth.ErrAuthOldRevision), errors.Is(err, auth.ErrUserEmpty):
		return answer(err)
	}
	return rpctypes.ErrGRPCPermissionDenied
}

// sendCompacted ends a watch whose next events a compaction at a revision has removed.
func (s *watchStream) sendCompacted(w *watching, revision int64) error {
	s.cancel(w)
	return s.to.Send(&etcdserverpb.WatchResponse{Header: s.header(nil), WatchId: w.id, CompactRevision: revision, Canceled: true})
}

// send sends the events up to a revision that a watch's filters allow. Other watches share the slice.
func (s *watchStream) send(w *watching, revision int64, events []*mvccpb.Event) error {
	wanted := func(e *mvccpb.Event) bool {
		return e.Type == mvccpb.Event_PUT && !w.noPuts || e.Type == mvccpb.Event_DELETE && !w.noDeletions
	}
	if !slices.ContainsFunc(events, wanted) {
		return nil
	} else if err := s.awaitPace(len(events)); err != nil {
		return err
	}
	if w.noPuts || w.noDeletions {
		events = slices.DeleteFunc(slices.Clone(events), func(e *mvccpb.Event) bool { return !wanted(e) })
	}
	s.events.Add(int64(len(events)))
	w.quiet = false
	needed := 0
	return s.patiently(func() (err error) {
		resp := s.response(w.id, revision)
		if resp.Events = events; w.previous {
			reservation := s.reservation.Patient()
			defer reservation.Close()
			if needed, err = s.addPrevious(resp, w.fragment, reservation, needed); err != nil {
				return noMemory(err)
			}
		}
		if w.fragment && proto.Size(resp) >= maxRequest {
			sent, err := s.sendFragments(resp)
			events = events[sent:]
			return err
		}
		return s.to.Send(resp)
	})
}

// memoryPatience is how long a stream waits for memory. Many streams need it at once after a large write, and
// clients do not resume a watch after the error.
const memoryPatience = 5 * time.Minute

// patiently repeats an attempt while other requests have the memory, for at most memoryPatience.
func (s *watchStream) patiently(attempt func() error) error {
	for waited := time.Duration(0); ; {
		err := attempt()
		if !errors.Is(err, port.ErrMemoryBusy) || s.log.Err() != nil || waited > memoryPatience {
			return err
		}
		pause := rand.N(time.Second + waited/2)
		if waited += pause; wait.Sleep(s.to.Context(), pause) != nil {
			return err
		}
	}
}

// awaitPace waits for the turn of an answer with manyEvents.
func (s *watchStream) awaitPace(events int) error {
	if events < manyEvents {
		return nil
	}
	s.part.EndWait() // the client does not cause this wait
	defer s.part.BeginWait()
	select {
	case s.pace <- struct{}{}:
		time.AfterFunc(time.Duration(events)*time.Second/eventRate, func() { <-s.pace })
		return nil
	case <-s.to.Context().Done():
		return s.to.Context().Err()
	}
}

// addPrevious replaces the events of an answer by copies with the pair before each change, because other watches
// share the originals. It charges an empty reservation for the pairs, and returns the bytes that it has needed so far.
//
// The size is known only after the pairs are read. If all receivers of a large deletion repeated their attempts at once,
// each would take a part of the budget, and none would finish. So repetitions take turns, and begin only if the budget
// has the bytes that the last attempt has needed.
func (s *watchStream) addPrevious(resp *etcdserverpb.WatchResponse, fragment bool, reservation *port.Reservation, neededLast int) (needed int, err error) {
	if neededLast > 0 {
		s.repeating.Lock()
		defer s.repeating.Unlock()
		if err := reservation.Reserve(neededLast); err != nil {
			return neededLast, err
		}
		reservation.Release(neededLast)
	}
	resp.Events = slices.Clone(resp.Events)
	for i, e := range resp.Events {
		if e.Type == mvccpb.Event_PUT && e.Kv.CreateRevision == e.Kv.ModRevision {
			continue // a new key
		}
		before, err := s.Keys().Range(s.to.Context(), e.Kv.Key, nil, mvcc.RangeOptions{Rev: e.Kv.ModRevision - 1})
		if err != nil || len(before.KVs) == 0 { // it may be compacted
			continue
		}
		needed += sizeOfPairs(before.KVs)
		if err := reservation.Resize(needed); err != nil {
			return needed, err
		}
		resp.Events[i] = &mvccpb.Event{Type: e.Type, Kv: e.Kv, PrevKv: before.KVs[0]}
	}
	if fragment {
		return needed, nil
	}
	size := proto.Size(resp)
	return needed + answerCopies*size, reserveWithRoom(reservation, 0, size)
}

// sendFragments sends the events of one answer in several, each below the limit if possible. It counts the sent events.
func (s *watchStream) sendFragments(whole *etcdserverpb.WatchResponse) (sent int, err error) {
	for rest := whole.Events; len(rest) > 0; {
		n, size := 0, 0
		for n < len(rest) && (n == 0 || size+proto.Size(rest[n]) < maxRequest) {
			size += proto.Size(rest[n])
			n++
		}
		part := &etcdserverpb.WatchResponse{Header: whole.Header, WatchId: whole.WatchId, Events: rest[:n], Fragment: n < len(rest)}
		if err := s.to.Send(part); err != nil {
			return sent, err
		}
		rest, sent = rest[n:], sent+n
	}
	return sent, nil
}
