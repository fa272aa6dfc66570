package leader

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/store"
)

// An Opener returns the Driver of a member of the replica's segment, which continues where the store
// stands. nonce is a random number of this process. consensus.ErrNotMember if the disk must not vote
// (Replica.Enter).
type Opener func(store *store.Store, replica *store.Replica, opts Options, nonce uint64) (Driver, error)

// An Engine is an engine.Engine whose loglets run a Driver.
type Engine struct {
	NewDriver Opener
	Options   Options
	// Key, if not nil, is the node key. It determines Options.Self in each segment.
	Key ed25519.PublicKey
}

// NewEngine returns the Engine on a node.
func NewEngine(env engine.Env, open Opener) Engine {
	return Engine{
		NewDriver: open, Key: env.NodeKey.Public().(ed25519.PublicKey),
		Options: Options{
			Now: env.Now, Applied: env.Applied, Interval: env.Interval, BackedUp: env.BackedUp,
			Transport: env.Transport, Fetcher: env.Fetcher, Registerer: env.Registerer,
		},
	}
}

// Open implements engine.Engine. The result is a *Loglet. Appends before the first election wait
// for a leader.
func (e Engine) Open(_ context.Context, store *store.Store, seg consensus.Segment) (engine.Loglet, error) {
	if e.Key != nil {
		self, ok := seg.Spec.Member(e.Key)
		if !ok {
			return nil, fmt.Errorf("%w: none of the %d members has its node key, %x", consensus.ErrNotMember, len(seg.Spec.Members), []byte(e.Key))
		}
		e.Options.Self = self.ID
	}
	replica, err := store.Replica(seg.Epoch)
	if err != nil {
		return nil, err
	}
	r, err := Run(store, seg, replica, e.Options, func(opts Options, nonce uint64) (Driver, error) { return e.NewDriver(store, replica, opts, nonce) })
	if err != nil {
		return nil, err
	}
	return &Loglet{Runner: r, room: engine.NewByteLimiter(r.opts.MaxQueueBytes, r.closing)}, nil
}

// Prepare implements engine.Engine. It lets the transport connect to the next nodes.
func (e Engine) Prepare(_ context.Context, _ *store.Store, next consensus.Segment) error {
	if alone(next) {
		return nil
	}
	return e.Options.Transport.Mesh(next)
}

// Reach implements engine.Engine.
func (e Engine) Reach(seg consensus.Segment) []engine.Link {
	if alone(seg) {
		return engine.Func(nil).Reach(seg) // the only member reaches itself
	}
	return e.Options.Transport.Reach(seg)
}

// A Loglet is an engine.Loglet that runs a member's Driver. It is also an engine.Drainer and a
// engine.Stopper.
type Loglet struct {
	*Runner
	room *engine.ByteLimiter // MaxQueueBytes
}

// Append implements engine.Loglet. It offers the record to the current leader, again and again,
// until ctx ends.
func (l *Loglet) Append(ctx context.Context, r consensus.Record) (consensus.Offset, error) {
	if err := r.Validate(); err != nil {
		return 0, err
	}
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	size := r.Size()
	if err := l.room.Acquire(ctx, size); err != nil {
		return 0, err
	}
	type answer struct {
		offset consensus.Offset
		err    error
	}
	answers := make(chan answer, 1)
	a := &Append{Record: r, Done: func(o consensus.Offset, err error) {
		l.room.Release(size)
		answers <- answer{o, err}
	}}
	if err := l.put(func(in *Inputs) { in.Appends = append(in.Appends, a) }); err != nil {
		l.room.Release(size)
		return 0, err
	}
	select {
	case got := <-answers:
		return got.offset, got.err
	case <-ctx.Done():
	}
	if a.Withdraw() {
		return 0, ctx.Err()
	}
	select {
	case got := <-answers: // answered just now
		// Otherwise the driver has dropped the append because nobody waits for it.
		if !errors.Is(got.err, consensus.ErrUnknownFate) {
			return got.offset, got.err
		}
	default:
	}
	return 0, fmt.Errorf("%w: %w", consensus.ErrUnknownFate, ctx.Err())
}

// Tail implements engine.Loglet. A consistent Tail waits until the leader has confirmed with a
// quorum that it still leads, and this node has applied everything that was committed then.
// Without a quorum it waits until ctx ends.
func (l *Loglet) Tail(ctx context.Context, c consensus.Consistency) (consensus.Tail, error) {
	if err := ctx.Err(); err != nil {
		return consensus.Tail{}, err
	}
	if c == consensus.Consistent {
		done := make(chan error, 1)
		r := &Read{Done: func(err error) { done <- err }, Gone: func() bool { return ctx.Err() != nil }}
		if err := l.put(func(in *Inputs) { in.Reads = append(in.Reads, r) }); err != nil {
			return consensus.Tail{}, err
		}
		select {
		case err := <-done:
			if err != nil {
				return consensus.Tail{}, err
			}
		case <-ctx.Done():
			return consensus.Tail{}, ctx.Err()
		}
	}
	return l.replica.Tail()
}

// Status implements engine.Loglet.
func (l *Loglet) Status() consensus.LogletStatus {
	d := l.status.Load()
	l.inbox.Lock()
	stopped := l.inbox.err
	l.inbox.Unlock()
	s := l.replica.Status(l.seg.Spec.Engine, stopped)
	s.Leads, s.Leader, s.Members, s.Detail = d.Role == RoleLeader, d.Leader, d.members(), d.detail()
	if s.Keep, s.Warning = d.Keep, d.Warning; d.Missing != nil {
		s.Problem = d.Missing.Error()
	}
	switch {
	case s.State != consensus.StateOrdering:
	case d.Leader == 0: // the log then asks whether the segment has ended
		s.State = consensus.StateElecting
	case d.Installing && errors.Is(d.Missing, consensus.ErrTrimmed):
		s.State, s.Awaits = consensus.StateTrimmed, d.Awaits
	case d.Installing:
		s.State = StateInstalling
	case d.Recovering:
		s.State = StateRecovering
	}
	return s
}

// The states of a loglet besides the states in package consensus.
const (
	StateInstalling = "installing" // this node fetches entries from the logs of other members
	StateRecovering = "recovering" // this node leads, and first decides the slots of earlier leaders
)

// Close implements engine.Loglet.
func (l *Loglet) Close() error {
	defer l.replica.Close()
	return l.Runner.Close()
}
