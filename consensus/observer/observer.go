package observer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/store"
	"ledgerd/consensus/wait"
)

// errNeedsSnapshot: the other nodes have trimmed this node's next entries. It can continue from a
// snapshot, or when a node returns that still has them.
var errNeedsSnapshot = errors.New("entries are trimmed everywhere: a snapshot is needed")

// Peers calls the other nodes. consensus/peer.Peers implements it. Its methods may be called
// concurrently, and return when their context ends.
type Peers interface {
	// Known returns the members and all other known nodes: each node once, without this node. It
	// does not block.
	Known(members []consensus.Member) []consensus.Member
	// Follow calls take with a node's entries, dense from an LSN on, until the node fails or take
	// returns an error. It returns take's error unchanged.
	Follow(ctx context.Context, m consensus.Member, from consensus.LSN, take func([]consensus.Entry) error) error
	// Status returns the state of a node's log.
	Status(ctx context.Context, m consensus.Member) (consensus.Status, error)
	// Append has one of the members order r. It tries again until r's fate is known or ctx ends.
	// ErrUnknownFate if r may be in the log. It does not try again after ErrInvalid or ErrTooLarge.
	Append(ctx context.Context, among []consensus.Member, r consensus.Record) (consensus.LSN, error)
	// Tail returns the tail from one of the members, and the digest of the log before it; zero if unknown.
	Tail(ctx context.Context, among []consensus.Member, c consensus.Consistency) (consensus.LSN, consensus.Digest, error)
}

// Options of the loglet. Zero means the default.
type Options struct {
	Peers Peers // required

	// Prove gets a proof from a node that the segment's members ordered a log with that digest at
	// an LSN, and verifies it. Without a proof it returns an error, and nothing is applied. nil:
	// trust the followed node.
	Prove func(ctx context.Context, from consensus.Member, seg consensus.Segment, lsn consensus.LSN, digest consensus.Digest) ([]byte, error)

	// Needs names applications whose payloads this node cannot do without. It takes none of their
	// entries without the payload, unless enough members confirm that it has changed nothing.
	Needs []string
	// Newest returns the network's last segment, whose members must confirm that, and which Peers can then
	// call. nil: the followed segment.
	Newest func(context.Context) consensus.Segment

	// CheckInterval is how often the watch asks the other nodes for their tails. After this time,
	// the follower leaves a node that sends nothing for a node that is ahead. Default 2 s.
	CheckInterval time.Duration

	// PayloadTimeout is how long the follower waits for a node's first entry, after another node
	// had dropped the payload of that entry. Default 30 s.
	PayloadTimeout time.Duration

	// OnStuck is called when the loglet cannot continue by itself: with errNeedsSnapshot each time
	// this state begins, with ErrDiverged or ErrFailed once. It must not block or close the log.
	// Default: none.
	OnStuck func(error)
}

// ensureDefaults fills in what is zero.
func (o *Options) ensureDefaults() {
	o.CheckInterval = cmp.Or(o.CheckInterval, 2*time.Second)
	o.PayloadTimeout = cmp.Or(o.PayloadTimeout, 30*time.Second)
	if o.OnStuck == nil {
		o.OnStuck = func(error) {}
	}
}

// validate returns all problems, joined.
func (o *Options) validate() error {
	var errs []error
	if o.Peers == nil {
		errs = append(errs, fmt.Errorf("%w: Peers is missing", consensus.ErrInvalid))
	}
	if o.CheckInterval < 0 {
		errs = append(errs, fmt.Errorf("%w: CheckInterval is %v", consensus.ErrInvalid, o.CheckInterval))
	}
	if o.PayloadTimeout < 0 {
		errs = append(errs, fmt.Errorf("%w: PayloadTimeout is %v", consensus.ErrInvalid, o.PayloadTimeout))
	}
	return errors.Join(errs...)
}

// Engine returns an engine with these options. It can open the segments of all engines.
func Engine(opts Options) engine.Engine {
	return engine.Func(func(_ context.Context, store *store.Store, seg consensus.Segment) (engine.Loglet, error) {
		l, err := open(store, seg, opts)
		if err != nil {
			return nil, err
		}
		return l, nil
	})
}

// A loglet is an engine.Loglet on a node that does not order in the segment.
type loglet struct {
	store   *store.Store
	replica *store.Replica
	seg     consensus.Segment
	opts    Options
	logger  *slog.Logger
	cancel  context.CancelFunc // of run
	closing chan struct{}      // closed by Close
	ended   chan struct{}      // closed when run has ended: sealed, failed or closed
	look    chan struct{}      // holds a token if the watch should look now
	wait    sync.WaitGroup     // for run
	dropped consensus.LSN      // entries before it may lack their payloads; only run uses it

	mu struct {
		sync.Mutex
		closed       bool
		err          error                       // why run has ended; nil after the Seal or Close
		problem      error                       // present obstacle, for people
		trimmed      bool                        // all nodes that are ahead have trimmed the next entry
		unconfirmed  consensus.LSN               // of an entry in the next chunk, whose needed payload no node has; 0: none
		heard        consensus.LSN               // the highest tail that a node has reported
		source       consensus.Member            // the node that is or was last followed
		leave        context.CancelFunc          // makes the follower leave source; nil if it is idle
		stay         time.Time                   // before it, the watch leaves source only if source is behind
		first        consensus.Member            // the node to follow next
		against      map[string]consensus.Member // nodes that contradict this log, by node key
		lastOrdering lastOrdering
	}
}

var (
	_ engine.Loglet  = (*loglet)(nil)
	_ engine.Stopper = (*loglet)(nil)
)

// open opens the loglet of a segment on the store, and starts to follow.
func open(store *store.Store, seg consensus.Segment, opts Options) (*loglet, error) {
	opts.ensureDefaults()
	if err := opts.validate(); err != nil {
		return nil, fmt.Errorf("open observer: %w", err)
	}
	replica, err := store.Replica(seg.Epoch)
	if err != nil {
		return nil, fmt.Errorf("open observer: %w", err)
	}
	l := &loglet{
		store: store, replica: replica, seg: seg, opts: opts, logger: store.Options().Logger.With("segment", seg.Epoch),
		closing: make(chan struct{}), ended: make(chan struct{}), look: make(chan struct{}, 1),
	}
	l.mu.against = map[string]consensus.Member{}
	ctx, cancel := context.WithCancel(context.Background())
	l.cancel = cancel
	l.wait.Go(func() { l.run(ctx) })
	return l, nil
}

// run follows until the Seal, a failure or Close.
func (l *loglet) run(ctx context.Context) {
	defer close(l.ended)
	watching, stop := context.WithCancel(ctx)
	var watch sync.WaitGroup
	watch.Go(func() { l.watch(watching) })
	watch.Go(func() { l.askQuorum(watching) })
	err := l.follow(ctx)
	stop()
	watch.Wait()
	if err == nil || ctx.Err() != nil {
		return
	}
	l.logger.Error("observer stopped", "err", err)
	l.mu.Lock()
	l.mu.err = err
	l.mu.Unlock()
	l.opts.OnStuck(err)
}

// bound returns a context that ends with ctx, with Close, or with run.
func (l *loglet) bound(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watch sync.WaitGroup
	watch.Go(func() {
		select {
		case <-l.closing:
			cancel()
		case <-l.ended:
			cancel()
		case <-ctx.Done():
		}
	})
	return ctx, func() {
		cancel()
		watch.Wait()
	}
}

// Append is engine.Loglet.Append. A member orders r. Append returns when the entry has arrived
// on this node.
func (l *loglet) Append(ctx context.Context, r consensus.Record) (consensus.Offset, error) {
	if err := r.Validate(); err != nil {
		return 0, err
	}
	if err := errors.Join(l.live(), ctx.Err()); err != nil {
		return 0, err
	}
	if tail, err := l.replica.Tail(); err != nil || tail.Sealed {
		return l.answerSealed(r, err)
	}
	bounded, done := l.bound(ctx)
	defer done()
	lsn, err := l.opts.Peers.Append(bounded, l.seg.Spec.Members, r)
	switch {
	case err != nil:
		return l.refused(ctx, r, err)
	case lsn < l.seg.Base:
		return 0, consensus.DuplicateError{LSN: lsn}
	}
	l.hear(lsn + 1)
	e, err := l.await(bounded, lsn)
	if p := l.replica.Position(); p.Sealed && (err != nil || lsn >= p.Next) {
		return l.late(r, lsn)
	}
	switch {
	case err == nil && e != nil && e.Record.Key() != r.Key():
		return 0, fmt.Errorf("%w: a peer said that record %v is lsn %d, which is %v", consensus.ErrUnknownFate, r.ID, lsn, e.Record.ID)
	case err == nil:
		return l.seg.Offset(lsn), nil
	}
	return 0, fmt.Errorf("%w: a member ordered it as lsn %d, which has not arrived here: %w", consensus.ErrUnknownFate, lsn, l.reason(ctx, err))
}

// late answers an append that a member has ordered, if this node has reached the Seal meanwhile. If
// the record is not in this segment, the member has ordered it in the next one, where another copy
// is void.
func (l *loglet) late(r consensus.Record, lsn consensus.LSN) (consensus.Offset, error) {
	o, err := l.answerSealed(r, nil)
	if errors.Is(err, consensus.ErrSealed) || errors.Is(err, consensus.ErrClosed) {
		return 0, fmt.Errorf("%w: it was ordered as lsn %d: %w", consensus.ErrUnknownFate, lsn, err)
	}
	return o, err
}

// refused returns the result of an append that no member has accepted.
func (l *loglet) refused(ctx context.Context, r consensus.Record, err error) (consensus.Offset, error) {
	unknown := errors.Is(err, consensus.ErrUnknownFate)
	switch {
	case l.sealed(): // this node can tell r's fate by itself
		return l.answerSealed(r, nil)
	case errors.Is(err, consensus.ErrRefused) && !unknown:
		return 0, fmt.Errorf("%w: this node is neither a member nor on the other nodes' lists of observers: %v", consensus.ErrRefused, err)
	case errors.Is(err, consensus.ErrNoSpace) && !unknown:
		return 0, fmt.Errorf("%w at the members: %v", consensus.ErrNoSpace, err)
	case errors.Is(err, consensus.ErrTooLarge) && !unknown:
		return 0, fmt.Errorf("%w: %v", consensus.ErrTooLarge, err)
	case errors.Is(err, consensus.ErrInvalid) && !unknown:
		// If another Seal was first, this Seal is late, not invalid. The peer is already in the
		// next segment, and cannot tell the difference.
		if r.App == consensus.AppLog {
			if tail, err := l.Tail(ctx, consensus.Consistent); err == nil && tail.Sealed {
				return l.answerSealed(r, nil)
			}
		}
		return 0, fmt.Errorf("%w: %v", consensus.ErrInvalid, err)
	case unknown:
		return 0, fmt.Errorf("%w: %w", consensus.ErrUnknownFate, l.reason(ctx, err))
	}
	return 0, l.reason(ctx, err)
}

// answerSealed answers an append after the Seal, or returns err.
func (l *loglet) answerSealed(r consensus.Record, err error) (consensus.Offset, error) {
	if err != nil {
		return 0, err
	}
	return l.replica.AnswerSealed(r)
}

// reason returns why a call to other nodes failed: the end of its context, the end of the loglet,
// or otherwise their error without its sentinels.
func (l *loglet) reason(ctx context.Context, err error) error {
	l.mu.Lock()
	problem := errors.Join(l.mu.err, l.mu.problem)
	l.mu.Unlock()
	switch {
	case l.live() != nil:
		return l.live()
	case l.Stopped() != nil:
		return l.Stopped()
	case ctx.Err() != nil && problem != nil:
		return fmt.Errorf("%w: %v: %v", ctx.Err(), err, problem)
	case ctx.Err() != nil:
		return fmt.Errorf("%w: %v", ctx.Err(), err)
	case errors.Is(err, consensus.ErrClosed): // the connections to the others are closed
		return fmt.Errorf("%w: %v", consensus.ErrClosed, err)
	}
	return fmt.Errorf("%w: %v", errPeers, err)
}

// errOtherHistory means that a member's log differs from this node's. A restore can abandon segments that
// have begun, and this node accepts no such recovery from its peers.
var errOtherHistory = errors.New("a member has another history; after a restore, this node needs a new data directory")

// errPeers marks an error of another node.
var errPeers = errors.New("peers")

// await waits until there is an entry at lsn. It returns nil without an error if the entry was
// trimmed.
func (l *loglet) await(ctx context.Context, lsn consensus.LSN) (*consensus.Entry, error) {
	entries, err := l.store.Follow(ctx, lsn, 1)
	switch {
	case errors.Is(err, consensus.ErrTrimmed):
		return nil, nil
	case err != nil:
		return nil, err
	}
	return &entries[0], nil
}

// Tail is engine.Loglet.Tail. A consistent Tail asks a member, and waits until this node has
// reached the member's tail.
func (l *loglet) Tail(ctx context.Context, c consensus.Consistency) (consensus.Tail, error) {
	if err := errors.Join(l.live(), ctx.Err()); err != nil {
		return consensus.Tail{}, err
	}
	if c == consensus.Fast || l.sealed() {
		return l.replica.Tail()
	}
	bounded, done := l.bound(ctx)
	defer done()
	for pause := minPause; ; {
		lsn, digest, err := l.opts.Peers.Tail(bounded, l.seg.Spec.Members, consensus.Consistent)
		if err == nil && lsn > l.seg.Base {
			l.hear(lsn)
			_, err = l.await(bounded, lsn-1)
		}
		if err == nil && digest != (consensus.Digest{}) && lsn > 0 {
			if own, unknown := l.store.DigestAt(lsn - 1); unknown == nil && own != digest {
				err = errOtherHistory
			}
		}
		switch {
		case err == nil, l.sealed():
			return l.replica.Tail()
		case bounded.Err() != nil:
			return consensus.Tail{}, l.reason(ctx, err)
		}
		wait.Backoff(bounded, nil, &pause, maxPause)
	}
}

func (l *loglet) live() error {
	select {
	case <-l.closing:
		return consensus.ErrClosed
	default:
		return nil
	}
}

func (l *loglet) sealed() bool { return l.replica.Position().Sealed }

// Stopped is engine.Stopper.Stopped: ErrDiverged, or an error of the store.
func (l *loglet) Stopped() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.err
}

// hear records the tail of another node.
func (l *loglet) hear(tail consensus.LSN) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.heard = max(l.mu.heard, tail)
}

// Status is engine.Loglet.Status. The detail has the number of entries that this node is behind,
// and the member that it follows.
func (l *loglet) Status() consensus.LogletStatus {
	p := l.replica.Position()
	l.mu.Lock()
	defer l.mu.Unlock()
	s := consensus.LogletStatus{
		Engine: l.seg.Spec.Engine, Epoch: l.seg.Epoch, State: consensus.StateFollowing, Tail: l.seg.Offset(p.Next), Sealed: p.Sealed,
		Detail: map[string]string{"behind": "0"},
	}
	if time.Since(l.mu.lastOrdering.at) < orderingLife {
		s.Leader = l.mu.lastOrdering.leader
	}
	if l.mu.source.ID != 0 {
		s.Detail["from"] = l.mu.source.String()
	}
	if l.mu.heard > p.Next && !p.Sealed {
		s.Detail["behind"] = strconv.FormatUint(uint64(l.mu.heard-p.Next), 10)
	}
	if err := cmp.Or(l.mu.err, l.mu.problem); err != nil {
		s.Problem = err.Error()
	}
	switch {
	case l.mu.closed:
		s.State = consensus.StateClosed
	case l.mu.err != nil:
		s.State = consensus.StateFailed
	case p.Sealed:
		s.State = consensus.StateSealed
	case l.mu.trimmed:
		s.State = consensus.StateTrimmed
	case errors.Is(l.mu.problem, errLater):
		s.State = consensus.StateOutdated
	}
	return s
}

// Close is engine.Loglet.Close.
func (l *loglet) Close() error {
	l.mu.Lock()
	first := !l.mu.closed
	l.mu.closed = true
	l.mu.Unlock()
	if first {
		close(l.closing)
		l.cancel()
	}
	l.wait.Wait()
	l.replica.Close()
	return nil
}
