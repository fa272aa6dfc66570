package etcd

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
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
)

const noWatch = -1 // the id of an answer that concerns no watch, or all

// watchBytes is the memory of a watch beside its keys.
const watchBytes = 512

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
	reservation *port.Reservation // of the watches
	checked     time.Time         // when checkBacklog has last read the history
	events      mvcc.WatchStream
	watches     map[mvcc.WatchID]*watching
}

// watching is what a client has asked for.
type watching struct {
	previous bool          // send the pair before each change
	fragment bool          // split large answers
	progress bool          // tell the revision now and then
	quiet    bool          // no event since the last time
	bytes    int           // of memory, with the keys
	keys     *adt.Interval // nil unless the watch has a range
	past     *replay       // nil unless the watch begins with a long history
}

// Watch implements etcdserverpb.WatchServer.
func (s watch) Watch(to etcdserverpb.Watch_WatchServer) error {
	if err := s.log.Err(); err != nil {
		return unavailable(to.Context(), err)
	}
	from := s.clients.origin(to.Context())
	stream := &watchStream{server: s.server, to: to, client: from.client, reservation: from.reservation.Lasting(), events: s.Keys().NewWatchStream(), watches: make(map[mvcc.WatchID]*watching)}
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
		case e := <-s.events.Chan():
			if err = s.checkBacklog(e.Revision); err == nil {
				err = s.send(e)
			}
		case <-progress.C:
			for id, w := range s.watches {
				if w.progress && w.quiet {
					s.events.RequestProgress(id)
				}
				w.quiet = true
			}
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
		id := mvcc.WatchID(r.GetCancelRequest().WatchId)
		if !s.cancel(id) {
			return nil // unknown: etcd does not answer either
		}
		return s.to.Send(&etcdserverpb.WatchResponse{Header: s.header(nil), WatchId: int64(id), Canceled: true})
	case r.GetProgressRequest() != nil:
		s.events.RequestProgressAll()
	}
	return nil
}

func (s *watchStream) create(r *etcdserverpb.WatchCreateRequest) error {
	id, err := s.begin(r)
	resp := &etcdserverpb.WatchResponse{Header: s.header(nil), WatchId: int64(id), Created: true}
	if err != nil {
		resp.WatchId, resp.Canceled, resp.CancelReason = noWatch, true, err.Error()
		return s.to.Send(resp)
	}
	if err := s.to.Send(resp); err != nil || s.watches[id].past == nil {
		return err
	}
	return s.replay(id, s.watches[id].past)
}

// begin starts a watch. The error is the reason to cancel it.
func (s *watchStream) begin(r *etcdserverpb.WatchCreateRequest) (mvcc.WatchID, error) {
	if r.StartRevision < 0 {
		return 0, rpctypes.ErrCompacted
	}
	key, end := r.Key, r.RangeEnd
	if len(key) == 0 {
		key = []byte{0}
	}
	user, err := s.user(s.to.Context())
	if err != nil {
		return 0, answer(err)
	}
	if err := s.Users().IsRangePermitted(user, key, end); err != nil {
		return 0, refusal(err)
	}
	switch {
	case len(end) == 0:
		end = nil // one key
	case len(end) == 1 && end[0] == 0:
		end = []byte{} // all keys from key on
	}
	w := &watching{previous: r.PrevKv, fragment: r.Fragment, progress: r.ProgressNotify, quiet: true, bytes: watchBytes + 2*(len(key)+len(end))}
	if !s.hold(w) {
		return 0, rpctypes.ErrGRPCRequestTooManyRequests
	}
	if keys := adt.NewBytesAffineInterval(key, end); end != nil && keys.Begin.Compare(keys.End) < 0 {
		if !s.clients.overlaps.add(keys) {
			s.release(w)
			return 0, rpctypes.ErrGRPCRequestTooManyRequests
		}
		w.keys = &keys
	}
	first := r.StartRevision
	if now := s.Keys().Rev(); first > 0 && first >= s.Keys().FirstRev() && s.historyExceeds(first, now, shortHistory) {
		w.past, first = &replay{key: key, end: end, filters: filters(r), first: first, last: now}, now+1
	}
	id, err := s.events.Watch(s.to.Context(), mvcc.WatchID(r.WatchId), key, end, first, filters(r)...)
	if err != nil {
		s.release(w)
		return 0, err
	}
	s.watches[id] = w
	return id, nil
}

// hold counts a watch towards the limits of the client, and reports whether they allow it.
func (s *watchStream) hold(w *watching) bool {
	if !s.client.take(heldWatches, 1) {
		return false
	}
	if s.reservation.Reserve(w.bytes) != nil {
		s.client.give(heldWatches, 1)
		return false
	}
	return true
}

func (s *watchStream) release(w *watching) {
	s.client.give(heldWatches, 1)
	s.reservation.Release(w.bytes)
	if w.keys != nil {
		s.clients.overlaps.remove(*w.keys)
	}
}

func (s *watchStream) close() {
	s.events.Close()
	for _, w := range s.watches {
		s.release(w)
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

func filters(r *etcdserverpb.WatchCreateRequest) (all []mvcc.FilterFunc) {
	without := func(unwanted mvccpb.Event_EventType) mvcc.FilterFunc {
		return func(e *mvccpb.Event) bool { return e.Type == unwanted }
	}
	for _, f := range r.Filters {
		switch f {
		case etcdserverpb.WatchCreateRequest_NOPUT:
			all = append(all, without(mvccpb.Event_PUT))
		case etcdserverpb.WatchCreateRequest_NODELETE:
			all = append(all, without(mvccpb.Event_DELETE))
		}
	}
	return all
}

// cancel ends a watch, and reports whether it existed.
func (s *watchStream) cancel(id mvcc.WatchID) bool {
	if s.events.Cancel(id) != nil {
		return false
	}
	s.release(s.watches[id])
	delete(s.watches, id)
	return true
}

// send sends events, or the revision that a compaction has taken from a watch.
func (s *watchStream) send(e mvcc.WatchResponse) error {
	resp := &etcdserverpb.WatchResponse{
		Header: s.header(&etcdserverpb.ResponseHeader{Revision: e.Revision}), WatchId: int64(e.WatchID), Events: e.Events,
		CompactRevision: e.CompactRevision, Canceled: e.CompactRevision != 0,
	}
	w := s.watches[e.WatchID]
	if w == nil && e.WatchID != noWatch {
		return nil // cancelled meanwhile
	}
	if resp.Canceled {
		s.cancel(e.WatchID)
	}
	if w == nil || len(e.Events) == 0 {
		return s.to.Send(resp)
	}
	w.quiet = false
	if w.previous {
		reservation := s.reservation.Another()
		defer reservation.Close()
		var err error
		if resp.Events, err = s.withPrevious(e.Events, reservation); err != nil {
			return noMemory(err)
		}
	}
	if w.fragment && proto.Size(resp) >= maxRequest {
		return s.sendFragments(resp)
	}
	return s.to.Send(resp)
}

// withPrevious returns copies of events with the pair before each change, and charges a reservation for
// them. Other watches share the originals.
func (s *watchStream) withPrevious(events []*mvccpb.Event, reservation *port.Reservation) ([]*mvccpb.Event, error) {
	all := make([]*mvccpb.Event, len(events))
	for i, e := range events {
		all[i] = &mvccpb.Event{Type: e.Type, Kv: e.Kv}
		if e.Type == mvccpb.Event_PUT && e.Kv.CreateRevision == e.Kv.ModRevision {
			continue // a new key
		}
		before, err := s.Keys().Range(s.to.Context(), e.Kv.Key, nil, mvcc.RangeOptions{Rev: e.Kv.ModRevision - 1})
		if err != nil || len(before.KVs) == 0 { // it may be compacted
			continue
		}
		if err := reservation.Await(s.to.Context(), sizeOfPairs(before.KVs)); err != nil {
			return nil, err
		}
		all[i].PrevKv = before.KVs[0]
	}
	return all, nil
}

// sendFragments sends the events of one answer in several, each below the limit if possible.
func (s *watchStream) sendFragments(whole *etcdserverpb.WatchResponse) error {
	for rest := whole.Events; len(rest) > 0; {
		n, size := 0, 0
		for n < len(rest) && (n == 0 || size+proto.Size(rest[n]) < maxRequest) {
			size += proto.Size(rest[n])
			n++
		}
		part := &etcdserverpb.WatchResponse{Header: whole.Header, WatchId: whole.WatchId, Events: rest[:n], Fragment: n < len(rest)}
		if err := s.to.Send(part); err != nil {
			return err
		}
		rest = rest[n:]
	}
	return nil
}
