package peer

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"sync"
	"time"

	"connectrpc.com/connect"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/peerpb"
	"ledgerd/consensus/store"
	"ledgerd/consensus/wait"
)

// A Log is a log that the log service serves, such as a virtual.Log, which documents the
// methods.
//
// These methods are optional. Without one of the first five, its calls get ErrNotServing:
//
//	SegmentEnd(ctx, consensus.Epoch) (consensus.SegmentEnd, bool, error)
//	Begun(ctx, consensus.Epoch) (consensus.StartAttestation, error)
//	Attest(ctx, consensus.LSN) ([]byte, error)
//	Prepare(ctx, consensus.Prepare) (consensus.Ready, error)
//	Admit(ctx, ed25519.PublicKey, store.Admission) error
//	Stored(ctx, consensus.LSN, int) ([]consensus.Entry, error)
//	Health() consensus.Health
//	DigestAt(ctx, consensus.LSN) (consensus.Digest, error)
//
// Append and a consistent Tail are served only if the log's Status has the role "orders". An
// observing node forwards records of its own applications, but accepts none from other nodes.
// Otherwise a record could circulate among observing nodes.
type Log interface {
	Append(ctx context.Context, r consensus.Record) (consensus.LSN, error)
	Tail(ctx context.Context, c consensus.Consistency) (consensus.LSN, error)
	Follow(ctx context.Context, from consensus.LSN, limit int) ([]consensus.Entry, error)
	Segments() []consensus.Segment
	Status() consensus.Status
}

// The optional methods of a Log.
type (
	ender interface {
		SegmentEnd(ctx context.Context, epoch consensus.Epoch) (consensus.SegmentEnd, bool, error)
	}
	beginner interface {
		StartAttestation(ctx context.Context, epoch consensus.Epoch) (consensus.StartAttestation, error)
	}
	attester interface {
		Attest(ctx context.Context, lsn consensus.LSN) ([]byte, error)
	}
	preparer interface {
		Prepare(ctx context.Context, p consensus.Prepare) (consensus.Ready, error)
	}
	digester interface {
		DigestAt(ctx context.Context, lsn consensus.LSN) (consensus.Digest, error)
	}
	// Stored is Follow for a repair, which also takes entries that Follow refuses for their missing payloads.
	storer interface {
		Stored(ctx context.Context, from consensus.LSN, limit int) ([]consensus.Entry, error)
	}
	healthReporter interface{ Health() consensus.Health }
	admitter       interface {
		Admit(ctx context.Context, member ed25519.PublicKey, a store.Admission) error
	}
)

// orders returns an ErrNotServing if this node observes.
func orders(log Log) error {
	if log.Status().Role == consensus.Observes.String() {
		return fmt.Errorf("%w: this node observes the log and does not order it", ErrNotServing)
	}
	return nil
}

// Serve replaces the served log; nil: none. It aborts the calls that use the former log, and
// returns after the last has ended. Their callers get ErrNotServing. The former log can then be
// closed. After Close, Serve does nothing.
func (n *Node) Serve(log Log) { n.log.set(log, log != nil) }

// use calls f with the log, and with a context that ends when the log is replaced. It returns
// errors in their form for the wire.
func (n *Node) use(ctx context.Context, f func(context.Context, Log) error) error {
	return n.outcome(n.log.use(ctx, f))
}

// outcome converts a call's error to its form for the wire.
func (n *Node) outcome(err error) error {
	if err == nil {
		return nil
	}
	if ce, ok := errors.AsType[*connect.Error](err); ok {
		return ce // an error of the answer stream
	}
	out := toWire(err)
	if out.Code() == connect.CodeInternal {
		n.failures.Do(func() { n.opts.Logger.Error("log service", "err", err) })
	}
	return out
}

// A slot holds a value that is served to other nodes, or none.
type slot[T any] struct {
	mu struct {
		sync.RWMutex
		closed bool
		now    *served[T] // nil: nothing
	}
}

// served is a value with the calls that use it.
type served[T any] struct {
	what  T
	ended chan struct{} // closed when the value is replaced
	calls sync.WaitGroup
}

// set replaces the value, and returns when no call uses the former one.
func (s *slot[T]) set(what T, serve bool) {
	var next *served[T]
	if serve {
		next = &served[T]{what: what, ended: make(chan struct{})}
	}
	s.mu.Lock()
	if s.mu.closed {
		next = nil
	}
	old := s.mu.now
	s.mu.now = next
	s.mu.Unlock()
	if old != nil {
		close(old.ended)
		old.calls.Wait()
	}
}

// close removes the value for good.
func (s *slot[T]) close() {
	s.mu.Lock()
	s.mu.closed = true
	s.mu.Unlock()
	var nothing T
	s.set(nothing, false)
}

// use calls f with the value, and with a context that ends when the value is replaced.
// ErrNotServing in that case, and if there is no value.
func (s *slot[T]) use(ctx context.Context, f func(context.Context, T) error) error {
	s.mu.RLock()
	now := s.mu.now
	if now != nil {
		now.calls.Add(1) // under the lock, and so before set waits
	}
	s.mu.RUnlock()
	if now == nil {
		return ErrNotServing
	}
	defer now.calls.Done()
	ctx, cancel := wait.Until(ctx, now.ended)
	defer cancel()
	err := f(ctx, now.what)
	if err == nil {
		return nil
	}
	select {
	case <-now.ended:
		return fmt.Errorf("%w: %w", ErrNotServing, err)
	default:
		return err
	}
}

// signedSeal returns an ErrRefused unless r is a Seal with enough signatures of the last segment's
// administrators.
func signedSeal(segments []consensus.Segment, r consensus.Record) error {
	seal, err := consensus.DecodeSeal(r.Payload)
	if err == nil {
		err = seal.Request.Authorised(segments[len(segments)-1], seal.Signatures)
	}
	if err != nil {
		return fmt.Errorf("append: %w: %w", consensus.ErrRefused, err)
	}
	return nil
}

// mayForward checks a record from another node. It returns an ErrRefused if the caller is an observer
// without the right to the application, or has not written the record.
//
// It returns an ErrNotServing if this node would have to sign r for another member. A member signs
// its own records, so that it cannot write in the name of this one. An honest member that was
// admitted just now learns of it, and then signs.
func (n *Node) mayForward(log Log, caller ed25519.PublicKey, r consensus.Record) error {
	segments := log.Segments()
	spec := segments[len(segments)-1].Spec
	signer, signed := spec.MemberByID(r.Signer())
	switch m, member := spec.Member(caller); {
	case signed && spec.Budgeted() && !signer.NodeKey.Equal(caller): // the copy would wait on the signer's budget
		return fmt.Errorf("append: %w: only %v may send a record with its signature", consensus.ErrRefused, signer)
	case r.App == consensus.AppLog, r.Author != 0 && !r.Forwarded():
	case member && r.Forwarded() && r.Author == 0:
		return fmt.Errorf("%w: %v is a member, and signs its records itself", ErrNotServing, m)
	case r.Forwarded() && r.Author == 0 && !r.Origin.Equal(caller):
		return fmt.Errorf("append: %w: the record names another node as its origin", consensus.ErrRefused)
	case !member && n.opts.FromObserver != nil:
		if err := n.opts.FromObserver(segments, r.App, caller); err != nil {
			return fmt.Errorf("append: %w: %w", consensus.ErrRefused, err)
		}
	}
	return nil
}

// logService serves this node's log to its peers.
type logService struct{ node *Node }

// respond answers a call with the message that fill makes from the value in a slot.
func respond[V, M any](ctx context.Context, n *Node, from *slot[V], fill func(context.Context, V, *M) error) (*connect.Response[M], error) {
	out := new(M)
	if err := from.use(ctx, func(ctx context.Context, v V) error { return fill(ctx, v, out) }); err != nil {
		return nil, n.outcome(err)
	}
	return connect.NewResponse(out), nil
}

// Append implements peerpbconnect.LogHandler. A caller that may only read can still append a Seal
// that the administrators have signed. So a removed node can still reconfigure the log.
func (s logService) Append(ctx context.Context, req *connect.Request[peerpb.AppendRequest]) (*connect.Response[peerpb.AppendResponse], error) {
	caller := ctx.Value(sessionKey{}).(*session) // set by guard
	mayAppend := caller.rights.Load().append
	r, err := consensus.DecodeRecord(req.Msg.GetRecord())
	if !mayAppend && (err != nil || !consensus.IsSeal(r)) {
		return nil, toWire(fmt.Errorf("append: %w", consensus.ErrRefused))
	}
	return respond(ctx, s.node, &s.node.log, func(ctx context.Context, log Log, out *peerpb.AppendResponse) error {
		if err := errors.Join(err, orders(log)); err != nil {
			return err
		}
		if !mayAppend {
			if err := signedSeal(log.Segments(), r); err != nil {
				return err
			}
		}
		if err := s.node.mayForward(log, caller.key[:], r); err != nil {
			return err
		}
		lsn, err := s.node.appendFor(ctx, r)
		out.Lsn = uint64(lsn)
		return err
	})
}

// Read implements peerpbconnect.LogHandler.
func (s logService) Read(ctx context.Context, req *connect.Request[peerpb.ReadRequest]) (*connect.Response[peerpb.Entries], error) {
	return respond(ctx, s.node, &s.node.log, func(ctx context.Context, log Log, out *peerpb.Entries) error {
		from, end := consensus.LSN(req.Msg.GetFrom()), consensus.LSN(req.Msg.GetEnd())
		if from == 0 || from >= end {
			return fmt.Errorf("read lsn %d to %d: %w", from, end, consensus.ErrInvalid)
		}
		tail, err := log.Tail(ctx, consensus.Fast)
		if err != nil {
			return err
		}
		if from >= tail { // otherwise Follow would wait
			return fmt.Errorf("read lsn %d: tail is %d: %w", from, tail, consensus.ErrUnwritten)
		}
		read := log.Follow
		if stored, ok := log.(storer); ok && req.Msg.GetRepair() {
			read = stored.Stored
		}
		entries, err := read(ctx, from, chunk(from, end))
		out.Entries = encodeEntries(entries).Entries
		return err
	})
}

// Follow implements peerpbconnect.LogHandler. It holds one chunk in memory, and reads the next
// after HTTP/2 flow control has accepted the last.
func (s logService) Follow(ctx context.Context, req *connect.Request[peerpb.FollowRequest], stream *connect.ServerStream[peerpb.Entries]) error {
	return s.node.use(ctx, func(ctx context.Context, log Log) error {
		at, end := consensus.LSN(req.Msg.GetFrom()), consensus.LSN(req.Msg.GetEnd())
		if at == 0 || end != 0 && at > end {
			return fmt.Errorf("follow from lsn %d to %d: %w", at, end, consensus.ErrInvalid)
		}
		for end == 0 || at < end {
			tail, err := log.Tail(ctx, consensus.Fast)
			if err == nil && at >= tail {
				_, err = log.Follow(ctx, at, 1) // waits outside of the caller's turns
			}
			if err != nil {
				return err
			}
			sent := 0
			err = sendMetered(ctx, stream, func() (*peerpb.Entries, error) {
				entries, err := log.Follow(ctx, at, chunk(at, end))
				sent = len(entries)
				return encodeEntries(entries), err
			})
			if err != nil {
				return err
			}
			at += consensus.LSN(sent)
		}
		return nil
	})
}

// chunk returns how many entries to ask for in [from, end). An end of 0 means no end.
func chunk(from, end consensus.LSN) int {
	if end == 0 {
		return consensus.DefaultFollowLimit
	}
	return int(min(end-from, consensus.DefaultFollowLimit))
}

func encodeEntries(entries []consensus.Entry) *peerpb.Entries {
	size := 0
	for _, e := range entries {
		size += consensus.EntryHeaderBytes + e.Record.Size()
	}
	buf := make([]byte, 0, size)
	out := &peerpb.Entries{Entries: make([][]byte, len(entries))}
	for i, e := range entries {
		start := len(buf)
		buf = consensus.AppendEntry(buf, e)
		out.Entries[i] = buf[start:len(buf):len(buf)]
	}
	return out
}

// decodeEntries is the inverse of encodeEntries. It checks that the entries are dense from an LSN
// on, at least one, and below end unless end is 0. The caller must verify their digests.
func decodeEntries(in *peerpb.Entries, from, end consensus.LSN) ([]consensus.Entry, error) {
	if len(in.GetEntries()) == 0 {
		return nil, fmt.Errorf("%w: no entries", consensus.ErrInvalid)
	}
	entries := make([]consensus.Entry, len(in.GetEntries()))
	for i, b := range in.GetEntries() {
		e, err := consensus.DecodeEntry(b)
		if err != nil {
			return nil, err
		}
		if want := from + consensus.LSN(i); e.LSN != want || end != 0 && e.LSN >= end {
			return nil, fmt.Errorf("%w: entry %d in the place of %d, with end %d", consensus.ErrInvalid, e.LSN, want, end)
		}
		entries[i] = e
	}
	return entries, nil
}

// Tail implements peerpbconnect.LogHandler.
func (s logService) Tail(ctx context.Context, req *connect.Request[peerpb.TailRequest]) (*connect.Response[peerpb.TailResponse], error) {
	return respond(ctx, s.node, &s.node.log, func(ctx context.Context, log Log, out *peerpb.TailResponse) error {
		consistency := consensus.Fast
		if req.Msg.GetConsistent() {
			consistency = consensus.Consistent
			if err := orders(log); err != nil {
				return err
			}
		}
		tail, err := log.Tail(ctx, consistency)
		out.Lsn = uint64(tail)
		if d, ok := log.(digester); ok && err == nil {
			if digest, err := d.DigestAt(ctx, tail-1); err == nil { // this node may be behind the quorum
				out.Digest = digest[:]
			}
		}
		return err
	})
}

// Status implements peerpbconnect.LogHandler.
func (s logService) Status(ctx context.Context, _ *connect.Request[peerpb.StatusRequest]) (*connect.Response[peerpb.StatusResponse], error) {
	var status consensus.Status
	err := s.node.use(ctx, func(_ context.Context, log Log) error {
		status = log.Status()
		caller := ctx.Value(sessionKey{}).(*session)                                            // set by guard
		if r, ok := log.(healthReporter); ok && s.node.opts.Roster.Rights(caller.key[:]).read { // a reason may quote an entry
			status.Health = r.Health()
		}
		if segments := log.Segments(); len(segments) > 0 {
			status.Cuts = append(status.Cuts, s.node.Cuts(segments[len(segments)-1])...)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(encodeStatus(status)), nil
}

func encodeStatus(s consensus.Status) *peerpb.StatusResponse {
	out := &peerpb.StatusResponse{
		NetworkId: s.NetworkID[:], Epoch: uint64(s.Epoch), Base: uint64(s.Base), Engine: s.Engine,
		Tail: uint64(s.Tail), Trimmed: uint64(s.Trimmed), Role: s.Role, Problem: s.Problem, Started: s.Started, Notice: s.Notice, Applied: uint64(s.Applied),
		Loglet: encodeLogletStatus(s.Loglet), Version: s.Version, Health: encodeHealth(s.Health),
	}
	for _, identity := range s.Prepared {
		out.Prepared = append(out.Prepared, identity[:])
	}
	for _, c := range s.Cuts {
		out.Cuts = append(out.Cuts, &peerpb.CutLink{From: c.From, To: c.To, Relay: c.Relay})
	}
	for member, lsn := range s.Dissent {
		if out.Dissent == nil {
			out.Dissent = make(map[uint64]uint64, len(s.Dissent))
		}
		out.Dissent[member] = uint64(lsn)
	}
	return out
}

func encodeLogletStatus(s consensus.LogletStatus) *peerpb.LogletStatus {
	out := &peerpb.LogletStatus{
		Engine: s.Engine, Epoch: uint64(s.Epoch), State: s.State, Tail: uint64(s.Tail), Sealed: s.Sealed,
		Leads: s.Leads, Leader: s.Leader, Awaits: uint64(s.Awaits), Problem: s.Problem, Warning: s.Warning, Detail: s.Detail,
	}
	for _, m := range s.Members {
		out.Members = append(out.Members, &peerpb.MemberStatus{Id: m.ID, State: m.State, Applied: m.Applied, Detail: m.Detail})
	}
	return out
}

func decodeLogletStatus(in *peerpb.LogletStatus) consensus.LogletStatus {
	s := consensus.LogletStatus{
		Engine: in.GetEngine(), Epoch: consensus.Epoch(in.GetEpoch()), State: in.GetState(), Tail: consensus.Offset(in.GetTail()), Sealed: in.GetSealed(),
		Leads: in.GetLeads(), Leader: in.GetLeader(), Awaits: consensus.LSN(in.GetAwaits()),
		Problem: in.GetProblem(), Warning: in.GetWarning(), Detail: in.GetDetail(),
	}
	for _, m := range in.GetMembers() {
		s.Members = append(s.Members, consensus.MemberStatus{ID: m.GetId(), State: m.GetState(), Applied: m.GetApplied(), Detail: m.GetDetail()})
	}
	return s
}

func decodeStatus(in *peerpb.StatusResponse) (consensus.Status, error) {
	if len(in.GetNetworkId()) != len(consensus.NetworkID{}) {
		return consensus.Status{}, fmt.Errorf("%w: network id of %d bytes", consensus.ErrInvalid, len(in.GetNetworkId()))
	}
	s := consensus.Status{
		NetworkID: consensus.NetworkID(in.GetNetworkId()), Epoch: consensus.Epoch(in.GetEpoch()), Base: consensus.LSN(in.GetBase()), Engine: in.GetEngine(),
		Tail: consensus.LSN(in.GetTail()), Trimmed: consensus.LSN(in.GetTrimmed()), Role: in.GetRole(), Problem: in.GetProblem(),
		Started: in.GetStarted(), Notice: in.GetNotice(), Applied: consensus.LSN(in.GetApplied()),
		Loglet: decodeLogletStatus(in.GetLoglet()), Version: in.GetVersion(), Health: decodeHealth(in.GetHealth()),
	}
	for _, identity := range in.GetPrepared() {
		if len(identity) != len(consensus.Digest{}) {
			return consensus.Status{}, fmt.Errorf("%w: epoch identity of %d bytes", consensus.ErrInvalid, len(identity))
		}
		s.Prepared = append(s.Prepared, consensus.Digest(identity))
	}
	for _, c := range in.GetCuts() {
		s.Cuts = append(s.Cuts, consensus.CutLink{From: c.GetFrom(), To: c.GetTo(), Relay: c.GetRelay()})
	}
	for member, lsn := range in.GetDissent() {
		if s.Dissent == nil {
			s.Dissent = make(map[uint64]consensus.LSN, len(in.GetDissent()))
		}
		s.Dissent[member] = consensus.LSN(lsn)
	}
	return s, nil
}

// Segments implements peerpbconnect.LogHandler.
func (s logService) Segments(ctx context.Context, _ *connect.Request[peerpb.SegmentsRequest]) (*connect.Response[peerpb.SegmentsResponse], error) {
	return respond(ctx, s.node, &s.node.log, func(_ context.Context, log Log, out *peerpb.SegmentsResponse) error {
		for _, seg := range log.Segments() {
			out.Segments = append(out.Segments, seg.Encode())
		}
		return nil
	})
}

// SegmentEnd implements peerpbconnect.LogHandler.
func (s logService) SegmentEnd(ctx context.Context, req *connect.Request[peerpb.SegmentEndRequest]) (*connect.Response[peerpb.SegmentEndResponse], error) {
	return respond(ctx, s.node, &s.node.log, func(ctx context.Context, log Log, out *peerpb.SegmentEndResponse) error {
		e, ok := log.(ender)
		if !ok {
			return fmt.Errorf("%w: this node does not tell the ends of segments", ErrNotServing)
		}
		end, ended, err := e.SegmentEnd(ctx, consensus.Epoch(req.Msg.GetEpoch()))
		if err == nil && ended {
			out.Ended, out.End = true, end.Encode()
		}
		return err
	})
}

// Begun implements peerpbconnect.LogHandler.
func (s logService) Begun(ctx context.Context, req *connect.Request[peerpb.BegunRequest]) (*connect.Response[peerpb.BegunResponse], error) {
	return respond(ctx, s.node, &s.node.log, func(ctx context.Context, log Log, out *peerpb.BegunResponse) error {
		l, ok := log.(beginner)
		if !ok {
			return fmt.Errorf("%w: this node states nothing about segments", ErrNotServing)
		}
		attestation, err := l.StartAttestation(ctx, consensus.Epoch(req.Msg.GetEpoch()))
		if err == nil {
			out.Begun = attestation.Encode()
		}
		return err
	})
}

// Attest implements peerpbconnect.LogHandler.
func (s logService) Attest(ctx context.Context, req *connect.Request[peerpb.AttestRequest]) (*connect.Response[peerpb.AttestResponse], error) {
	return respond(ctx, s.node, &s.node.log, func(ctx context.Context, log Log, out *peerpb.AttestResponse) (err error) {
		a, ok := log.(attester)
		if !ok {
			return fmt.Errorf("%w: this node proves nothing", ErrNotServing)
		}
		out.Proof, err = a.Attest(ctx, consensus.LSN(req.Msg.GetLsn()))
		return err
	})
}

// Prepare implements peerpbconnect.LogHandler. The right to read suffices, because the log checks
// the administrators' signatures.
func (s logService) Prepare(ctx context.Context, req *connect.Request[peerpb.PrepareRequest]) (*connect.Response[peerpb.PrepareResponse], error) {
	return respond(ctx, s.node, &s.node.log, func(ctx context.Context, log Log, out *peerpb.PrepareResponse) error {
		l, ok := log.(preparer)
		if !ok {
			return fmt.Errorf("%w: this node takes part in no reconfiguration", ErrNotServing)
		}
		p, err := consensus.DecodePrepare(req.Msg.GetPrepare())
		if err != nil {
			return err
		}
		// The log verifies the request's signatures, of which there may be many.
		if err := callOf(ctx).account.Spend(ctx, min(time.Duration(len(req.Msg.GetPrepare()))*time.Microsecond, 10*time.Millisecond)); err != nil {
			return err
		}
		ready, err := l.Prepare(ctx, p)
		if err == nil {
			out.Ready = ready.Encode()
		}
		return err
	})
}

// Admit implements peerpbconnect.LogHandler. It answers about the caller, identified by the
// connection's key.
func (s logService) Admit(ctx context.Context, req *connect.Request[peerpb.AdmitRequest]) (*connect.Response[peerpb.AdmitResponse], error) {
	caller := ctx.Value(sessionKey{}).(*session) // set by guard
	return respond(ctx, s.node, &s.node.log, func(ctx context.Context, log Log, _ *peerpb.AdmitResponse) error {
		l, ok := log.(admitter)
		if !ok {
			return fmt.Errorf("%w: this node admits nobody", ErrNotServing)
		}
		a := store.Admission{Bind: req.Msg.GetBind()}
		if len(req.Msg.GetDisk()) != len(a.Disk) {
			return fmt.Errorf("%w: a disk's name of %d bytes", consensus.ErrInvalid, len(req.Msg.GetDisk()))
		}
		copy(a.Disk[:], req.Msg.GetDisk())
		return l.Admit(ctx, caller.key[:], a)
	})
}
