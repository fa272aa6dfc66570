package node

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/virtual"
	"ledgerd/node/peering"
	"ledgerd/node/pending"
	"ledgerd/node/specs"
	"ledgerd/rpc/logapi"
)

// The time limit of an attempt, and the number of attempts that are remembered for later questions.
const (
	attemptTimeout = 5 * time.Minute
	attemptsKept   = 8
)

// How members are asked for their status.
const (
	memberTimeout = time.Second
	checkTimeout  = 5 * time.Second // for CheckRequest
	membersAsked  = 16              // in parallel
)

// reconfigurable has the methods of *virtual.Log that reconfigurations use.
type reconfigurable interface {
	Reconfigure(ctx context.Context, q consensus.Request, signatures []consensus.Signature, progress func(virtual.Progress)) (virtual.Progress, error)
	Segments() []consensus.Segment
	Check(q consensus.Request) error
	Tail(ctx context.Context, c consensus.Consistency) (consensus.LSN, error)
	Status() consensus.Status
	Guarantees(consensus.Spec) consensus.Guarantees
}

// reconfigurations implements logapi.Reconfigurer. It runs this node's attempts to add a
// segment. An attempt continues after the RPC request that started it. Attempts are not stored: if
// the node ends before the Seal, nothing has changed, and after the Seal the members complete the
// change.
type reconfigurations struct {
	log    reconfigurable
	self   ed25519.PublicKey       // nil: this node has no key
	peers  virtual.Peers           // nil: this node has no peers
	status func() consensus.Status // of this node
	ctx    context.Context         // of all attempts
	stop   context.CancelFunc
	over   sync.WaitGroup // running attempts

	mu struct {
		sync.Mutex
		attempts []*attempt // oldest first
		closed   bool
	}
}

// attempt is one call of Reconfigure. reconfigurations.mu guards all its fields except begun.
type attempt struct {
	hash  consensus.Digest
	state logapi.Reconfiguration
	// begun is closed when the log has accepted or refused the request.
	begun   chan struct{}
	waiting bool  // begun is not closed
	refused error // why the log has refused the request
}

func newReconfigurations(log reconfigurable, self ed25519.PublicKey, peers virtual.Peers) *reconfigurations {
	r := &reconfigurations{log: log, self: self, peers: peers, status: log.Status}
	r.ctx, r.stop = context.WithCancel(context.Background())
	return r
}

// openReconfigurations makes the reconfigurations of this node. Close ends them.
func (n *Node) openReconfigurations() *reconfigurations {
	var self ed25519.PublicKey
	var peers virtual.Peers
	if n.peers != nil {
		self, peers = n.peers.PublicKey(), n.peers.All
	}
	r := newReconfigurations(n.log, self, peers)
	r.status = n.status
	n.onClose(r.Close)
	return r
}

// openRequests opens the list of the requests that wait for signatures. peers may be nil.
func openRequests(opts Options, log *virtual.Log, peers *peering.Peers) (*pending.List, error) {
	o := pending.Options{Home: opts.Home, Logger: opts.Logger.With("part", "requests")}
	if peers != nil {
		o.NodeKey = peers.PublicKey()
		o.Dial = func(ctx context.Context, to consensus.Member) (net.Conn, error) {
			return peers.Node.Tunnel(ctx, to, pending.Tunnel)
		}
	}
	list, err := pending.Open(log, opts.Program.Catalog(), o)
	if err == nil && peers != nil {
		peers.Handle(pending.Tunnel, list.Serve)
	}
	return list, err
}

// Close ends all attempts.
func (r *reconfigurations) Close() error {
	r.mu.Lock()
	r.mu.closed = true
	r.mu.Unlock()
	r.stop()
	r.over.Wait()
	return nil
}

// BeginReconfiguration implements logapi.Reconfigurer.
func (r *reconfigurations) BeginReconfiguration(ctx context.Context, q consensus.Request, signatures []consensus.Signature) (logapi.Reconfiguration, error) {
	a, err := r.take(q, signatures)
	if err != nil {
		return logapi.Reconfiguration{}, err
	}
	select {
	case <-a.begun:
	case <-ctx.Done():
		return logapi.Reconfiguration{}, ctx.Err()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return a.state, a.refused
}

// take returns the running or completed attempt for a request, or starts one.
func (r *reconfigurations) take(q consensus.Request, signatures []consensus.Signature) (*attempt, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.closed {
		return nil, consensus.ErrClosed
	}
	hash := q.Hash()
	for _, a := range r.mu.attempts {
		if a.hash == hash && (a.state.Running || a.state.Progress.Stage == virtual.Complete && a.state.Err == nil) {
			return a, nil
		}
	}
	for _, a := range r.mu.attempts { // after the switch, an attempt only watches the new members catch up
		if a.state.Running && a.state.Progress.Stage < virtual.Completing {
			return nil, fmt.Errorf("%w, to epoch %d", logapi.ErrReconfiguring, a.state.Request.Epoch)
		}
	}
	a := &attempt{hash: hash, state: logapi.Reconfiguration{Request: q, Running: true}, begun: make(chan struct{}), waiting: true}
	r.forget(func(other *attempt) bool { return other.hash == hash })
	r.mu.attempts = append(r.mu.attempts, a)
	if n := len(r.mu.attempts) - attemptsKept; n > 0 {
		r.mu.attempts = slices.Delete(r.mu.attempts, 0, n)
	}
	r.over.Go(func() { r.run(a, q, signatures) })
	return a, nil
}

// run carries out an attempt.
func (r *reconfigurations) run(a *attempt, q consensus.Request, signatures []consensus.Signature) {
	ctx, cancel := context.WithTimeout(r.ctx, attemptTimeout)
	defer cancel()
	last, err := r.log.Reconfigure(ctx, q, signatures, func(p virtual.Progress) {
		r.mu.Lock()
		defer r.mu.Unlock()
		if p.Stage == virtual.Complete {
			p.Stage = virtual.Completing // until the new members vote, and have the closed files
		}
		a.state.Progress = p
		a.open()
	})
	if err == nil {
		err = r.awaitVotes(ctx, q)
		if lacks := r.awaitFiles(ctx, q); lacks != nil {
			last.Stage, err = virtual.Completing, errors.Join(err, lacks)
		}
	}
	if last.Err != nil {
		err = last.Err // without epoch and stage, which the caller knows
	}
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() != nil { // not a single node's timeout
		err = fmt.Errorf("no result after %v: %w", attemptTimeout, err)
	}
	if errors.Is(err, consensus.ErrUnknownFate) {
		last.Stage = virtual.Sealing // the request may still be sealed, so it is not abandoned
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	a.state.Progress, a.state.Running, a.state.Err = last, false, err
	// If another request was sealed first, this one has ended, even if it was never accepted.
	if a.waiting && err != nil && !errors.Is(err, virtual.ErrSuperseded) {
		a.refused = err
		r.forget(func(other *attempt) bool { return other == a })
	}
	a.open()
}

// open wakes the callers that wait until the log has accepted or refused the request.
func (a *attempt) open() {
	if a.waiting {
		a.waiting = false
		close(a.begun)
	}
}

func (r *reconfigurations) forget(which func(*attempt) bool) {
	r.mu.attempts = slices.DeleteFunc(r.mu.attempts, which)
}

// CheckRequest implements logapi.Reconfigurer.
func (r *reconfigurations) CheckRequest(ctx context.Context, q consensus.Request) (logapi.RequestCheck, error) {
	if err := r.log.Check(q); err != nil {
		return logapi.RequestCheck{}, err
	}
	segments := append(slices.Clone(r.log.Segments()), consensus.Segment{Epoch: q.Epoch, Spec: q.Spec})
	for app := range q.Spec.Apps { // the spec has only the parameters that change
		if err := apps.CheckWriters(q.Spec, app, consensus.Params(segments, app, q.Epoch)); err != nil {
			return logapi.RequestCheck{}, err
		}
	}
	check := logapi.RequestCheck{Members: make([]logapi.NextMember, len(q.Spec.Nodes()))}
	var asking errgroup.Group
	asking.SetLimit(membersAsked)
	asking.Go(func() error {
		check.Log = r.orders(ctx)
		return nil
	})
	for i, m := range q.Spec.Nodes() {
		asking.Go(func() error {
			_, err := r.statusOf(ctx, m, checkTimeout)
			if errors.Is(err, consensus.ErrUnknownNode) { // only a signed request lets it be dialled
				check.Members[i] = logapi.NextMember{Member: m, Unasked: true}
			} else {
				check.Members[i] = logapi.NextMember{Member: m, Err: err}
			}
			return nil
		})
	}
	_ = asking.Wait() // the errors are in check
	return check, nil
}

// orders returns the reason why the log cannot order now, or nil.
func (r *reconfigurations) orders(ctx context.Context) error {
	if err := r.log.Status().Ordering(specs.Last(r.log), r.log.Guarantees); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	if _, err := r.log.Tail(ctx, consensus.Consistent); err != nil {
		if specs.Last(r.log).Quorums.Hosted {
			return fmt.Errorf("the log's backing store has not answered within %v: %w", checkTimeout, err)
		}
		return fmt.Errorf("no quorum of the members has answered within %v: %w", checkTimeout, err)
	}
	return nil
}

// Reconfiguration implements logapi.Reconfigurer.
func (r *reconfigurations) Reconfiguration(epoch consensus.Epoch) (logapi.Reconfiguration, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, a := range slices.Backward(r.mu.attempts) {
		if a.state.Request.Epoch == epoch && !a.waiting {
			return a.state, true
		}
	}
	return logapi.Reconfiguration{}, false
}

// Members implements logapi.Reconfigurer.
func (r *reconfigurations) Members(ctx context.Context) []logapi.MemberStatus {
	segments := r.log.Segments()
	last := segments[len(segments)-1]
	members := everMembers(segments)
	answers := r.askMembers(ctx, members)
	for i, s := range answers {
		if members[i].Epoch, members[i].Version = s.Epoch, s.Version; r.isSelf(members[i].Member) {
			members[i].Epoch = last.Epoch
		}
	}
	complete, pruned := lacksFiles(last, members, answers) == nil, len(prunedByAll(members, answers)) > 0
	over := last.Spec.SetOf(func(m consensus.Member) bool {
		return slices.ContainsFunc(members, func(s logapi.MemberStatus) bool { return s.InSegment && s.ID == m.ID && s.Epoch >= last.Epoch })
	})
	for i, m := range members {
		copied := complete && (!pruned || answers[i].Health.Apps != nil) // a silent one may have what the others have pruned
		members[i].MayStop = !m.InSegment && last.Spec.HoldsHistory(over) && (!m.Server && copied || m.Server && last.Spec.MembersSuffice())
	}
	return members
}

// askMembers returns the status of each node. It is zero if the node does not answer.
func (r *reconfigurations) askMembers(ctx context.Context, members []logapi.MemberStatus) []consensus.Status {
	answers := make([]consensus.Status, len(members))
	var asking errgroup.Group
	asking.SetLimit(membersAsked)
	for i, m := range members {
		asking.Go(func() error {
			if answers[i], _ = r.statusOf(ctx, m.Member, memberTimeout); r.isSelf(m.Member) {
				answers[i] = r.status()
			}
			return nil
		})
	}
	_ = asking.Wait()
	return answers
}

// everMembers returns all current and former members and log servers, each from the newest segment
// that has it, and all banned nodes.
func everMembers(segments []consensus.Segment) (all []logapi.MemberStatus) {
	for i, seg := range slices.Backward(segments) {
		for place, m := range seg.Spec.Nodes() {
			same := func(other logapi.MemberStatus) bool {
				return other.NodeKey.Equal(m.NodeKey) && (len(m.NodeKey) > 0 || other.ID == m.ID)
			}
			if !slices.ContainsFunc(all, same) {
				all = append(all, logapi.MemberStatus{Member: m, Server: seg.Spec.IsServer(place), InSegment: i == len(segments)-1})
			}
		}
	}
	last := segments[len(segments)-1].Spec
	for _, key := range last.Banned {
		i := slices.IndexFunc(all, func(m logapi.MemberStatus) bool { return m.NodeKey.Equal(key) })
		if i < 0 {
			i, all = len(all), append(all, logapi.MemberStatus{Member: consensus.Member{NodeKey: key}})
			for _, seg := range segments {
				if m, named := seg.Spec.Observer(key); named {
					all[i].Name = m.Name
				}
			}
		}
		all[i].Banned = true
	}
	return all
}

// isSelf reports whether a member is this node. A member without a key has no peers, so it is.
func (r *reconfigurations) isSelf(m consensus.Member) bool {
	return len(m.NodeKey) == 0 || r.self.Equal(m.NodeKey)
}

// statusOf asks a member for its status. For this node, it returns the zero value.
func (r *reconfigurations) statusOf(ctx context.Context, m consensus.Member, timeout time.Duration) (consensus.Status, error) {
	if r.isSelf(m) {
		return consensus.Status{}, nil
	}
	if r.peers == nil {
		return consensus.Status{}, errNoPeers
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return r.peers.Status(ctx, m)
}
