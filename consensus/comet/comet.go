package comet

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/cometbft/cometbft/types"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/peer/budget"
	"ledgerd/consensus/store"
)

// Name is the engine's name in a consensus.Spec.
const Name = "comet"

// Options of the engine. Zero means the default.
type Options struct {
	NodeKey      ed25519.PrivateKey // this node's identity among the members. Required
	ConsensusKey ed25519.PrivateKey // signs this node's votes. Required
	// Dir is the directory of CometBFT's own write-ahead logs, one for each epoch. It is on the
	// operating system's file system. Required.
	Dir string
	// Listen are the addresses to listen on, in even and in odd epochs. Default: this node's
	// addresses in the spec.
	Listen [2]string
	// Address returns the address of another member in even (0) or odd (1) epochs. Default: the
	// member's address in the spec.
	Address func(m consensus.Member, parity int) string
	// Now is the wall clock for this node's proposals. Default time.Now. It may jump; the log's
	// clock does not go back.
	Now func() time.Time

	// MaxQueueBytes bounds this node's unanswered appends; further ones wait. Default 64 MiB, not
	// less than one record.
	MaxQueueBytes int
	// MaxForeignBytes bounds the memory for waiting transactions of each other member. Further ones
	// are refused, and sent again later. Default 16 MiB, not less than one record.
	MaxForeignBytes int
	// MaxHeldBytes bounds the old blocks that this node keeps only because another member has not
	// applied them. A member that lags by more cannot catch up within its epoch. Default 4 GiB.
	MaxHeldBytes int64
	// PrepareTimeout is how long an epoch stays prepared without beginning. Default 2 min.
	PrepareTimeout time.Duration

	Metrics *Metrics // nil: none

	budget         *budget.Budget                                             // of the node; nil: each loglet has its own
	tightClock     func(consensus.Spec) bool                                  // see engine.Env
	byzantineHooks func(l *loglet, honest types.PrivValidator) byzantineHooks // nil: honest
	network        newNetwork                                                 // default: tcp
}

// ensureDefaults fills in what is zero.
func (o *Options) ensureDefaults() {
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.network == nil {
		o.network = tcp
	}
	if o.Address == nil {
		o.Address = address
	}
	o.MaxQueueBytes = cmp.Or(o.MaxQueueBytes, 64<<20)
	o.MaxForeignBytes = cmp.Or(o.MaxForeignBytes, 16<<20)
	o.MaxHeldBytes = cmp.Or(o.MaxHeldBytes, 4<<30)
	o.PrepareTimeout = cmp.Or(o.PrepareTimeout, 2*time.Minute)
}

// validate returns all problems, joined.
func (o *Options) validate() error {
	var errs []error
	bad := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("%w: "+format, append([]any{consensus.ErrInvalid}, args...)...))
	}
	if len(o.NodeKey) != ed25519.PrivateKeySize || len(o.ConsensusKey) != ed25519.PrivateKeySize {
		bad("NodeKey or ConsensusKey is missing")
	}
	if o.Dir == "" {
		bad("Dir is missing")
	}
	if min(o.MaxQueueBytes, o.MaxForeignBytes) < consensus.MaxRecordBytes {
		bad("MaxQueueBytes %d, MaxForeignBytes %d: less than one record of %d", o.MaxQueueBytes, o.MaxForeignBytes, consensus.MaxRecordBytes)
	}
	return errors.Join(errs...)
}

// An Engine is the engine on one node. It also holds the prepared loglet of a possible next epoch.
// Close it after the log.
type Engine struct {
	opts  Options
	ended map[consensus.Digest]*pruner // of epochs without a loglet, by identity; only Prune uses it
	mu    struct {
		sync.Mutex
		closed   bool
		prepared *loglet     // nil: nothing is prepared
		expires  *time.Timer // of prepared
		kept     uint64      // how often expires was set
		last     [2]*loglet  // last opened loglets, by parity of the epoch; each holds its port
	}
}

var (
	_ engine.Engine   = (*Engine)(nil)
	_ engine.Attester = (*Engine)(nil)
	_ engine.Pruner   = (*Engine)(nil)
)

// New returns the engine with these options.
func New(opts Options) (*Engine, error) {
	opts.ensureDefaults()
	if err := opts.validate(); err != nil {
		return nil, fmt.Errorf("comet engine: %w", err)
	}
	return &Engine{opts: opts, ended: make(map[consensus.Digest]*pruner)}, nil
}

// Open implements engine.Engine. It continues the epoch's prepared loglet if there is one.
// Otherwise the loglet starts at its stored position.
func (e *Engine) Open(ctx context.Context, store *store.Store, seg consensus.Segment) (engine.Loglet, error) {
	l, err := e.open(ctx, store, seg)
	if err != nil {
		return nil, err
	}
	return l, nil
}

func (e *Engine) open(ctx context.Context, store *store.Store, seg consensus.Segment) (*loglet, error) {
	replica, err := store.Replica(seg.Epoch)
	if err != nil {
		return nil, err
	}
	l, fresh, err := e.admit(store, seg, replica)
	if err != nil {
		return nil, err
	}
	if l == nil {
		e.makeWay(seg.Epoch, nil)
		if fresh {
			if err := wipeWAL(e.walDir(seg)); err != nil {
				return nil, err
			}
		}
		if l, err = e.build(ctx, store, seg, replica); err != nil {
			return nil, err
		}
	}
	e.forgetWALs(seg.Epoch)
	if err := l.begin(seg, replica); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	e.makeWay(seg.Epoch, l)
	return l, nil
}

// admit enters the epoch on this node, and returns the epoch's prepared loglet, or nil. It holds
// the lock for both, so that no Prepare removes the data that Open has written.
func (e *Engine) admit(store *store.Store, seg consensus.Segment, replica *store.Replica) (prepared *loglet, fresh bool, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	prepared = e.take(seg)
	self, err := e.memberOf(seg)
	if at := replica.Position(); err == nil && at.Applied == 0 && at.Next > seg.Base {
		err = fmt.Errorf("%w: this node's log comes from a snapshot, and CometBFT needs all blocks of epoch %d", consensus.ErrNotMember, seg.Epoch)
	}
	if err == nil {
		fresh, err = replica.Enter(self.ID, storageVersion, prepared != nil)
	}
	if err != nil && prepared != nil {
		prepared.discard()
	}
	return prepared, fresh, err
}

// Prepare implements engine.Engine. It starts CometBFT without its consensus, and connects to
// the next members. Nothing is signed before Open. An earlier preparation for another request is
// taken down.
func (e *Engine) Prepare(ctx context.Context, store *store.Store, next consensus.Segment) error {
	if err := e.prepare(ctx, store, next); err != nil {
		return fmt.Errorf("prepare comet loglet: %w", err)
	}
	return nil
}

func (e *Engine) prepare(ctx context.Context, store *store.Store, next consensus.Segment) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.mu.closed {
		return consensus.ErrClosed
	}
	if p := e.mu.prepared; p != nil && p.seg.Identity == next.Identity {
		e.keep()
		return nil
	}
	e.abandon()
	if err := e.clean(store, next); err != nil {
		return err
	}
	if old := e.mu.last[parity(next.Epoch)]; old != nil {
		old.leave() // from two epochs before
		e.mu.last[parity(next.Epoch)] = nil
	}
	l, err := e.build(ctx, store, next, nil)
	if err != nil {
		return err
	}
	e.mu.prepared = l
	e.keep()
	return nil
}

// Reach implements engine.Engine. It does not matter which of two members dialled, because
// CometBFT's connections carry messages both ways.
func (e *Engine) Reach(seg consensus.Segment) []engine.Link {
	e.mu.Lock()
	l := e.mu.prepared
	if l == nil || l.seg.Identity != seg.Identity {
		l = e.mu.last[parity(seg.Epoch)]
	}
	e.mu.Unlock()
	if l != nil && l.seg.Identity != seg.Identity {
		l = nil
	}
	all := make([]engine.Link, len(seg.Spec.Members))
	for i, m := range seg.Spec.Members {
		all[i] = engine.Link{Member: m, Address: e.opts.Address(m, parity(seg.Epoch))}
		switch {
		case publicOf(e.opts.NodeKey).Equal(m.NodeKey):
			all[i].Up = true
		case l == nil:
			all[i].Err = "it was not dialled"
		case l.peers.Peers().Has(peerID(m)):
			all[i].Up = true
		default:
			if err, ok := l.dials.Load(m.ID); ok {
				all[i].Err = err.(error).Error()
			}
		}
	}
	return all
}

func publicOf(key ed25519.PrivateKey) ed25519.PublicKey { return key.Public().(ed25519.PublicKey) }

// keep restarts the timeout of the prepared loglet. The caller holds the lock.
func (e *Engine) keep() {
	if e.mu.expires != nil {
		e.mu.expires.Stop()
	}
	e.mu.kept++
	kept := e.mu.kept
	e.mu.expires = time.AfterFunc(e.opts.PrepareTimeout, func() { e.expire(kept) })
}

// expire takes down the prepared loglet, unless its timeout was restarted. Stop alone does not
// ensure this, because the timer may already wait for the lock.
func (e *Engine) expire(kept uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.mu.kept == kept {
		e.abandon()
	}
}

// abandon takes down the prepared loglet. The caller holds the lock.
func (e *Engine) abandon() {
	if p := e.mu.prepared; p != nil {
		e.mu.expires.Stop()
		p.discard()
		e.mu.prepared = nil
	}
}

// take returns the prepared loglet of a segment, or nil. It takes down a loglet that was prepared
// for another request. The caller holds the lock.
func (e *Engine) take(seg consensus.Segment) *loglet {
	p := e.mu.prepared
	switch {
	case p == nil || p.seg.Epoch > seg.Epoch:
		return nil
	case p.seg.Identity != seg.Identity:
		e.abandon()
		return nil
	}
	e.mu.expires.Stop()
	e.mu.prepared = nil
	return p
}

// makeWay records l as the loglet on an epoch's port, and stops the previous one.
func (e *Engine) makeWay(epoch consensus.Epoch, l *loglet) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if old := e.mu.last[parity(epoch)]; old != nil && old != l {
		old.leave()
	}
	e.mu.last[parity(epoch)] = l
}

// Close takes down the prepared loglet.
func (e *Engine) Close() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.mu.closed = true
	e.abandon()
	return nil
}

// A loglet is an engine.Loglet whose members agree by CometBFT.
type loglet struct {
	node // CometBFT and its parts

	opts    Options
	seg     consensus.Segment // its place in the log is unknown until Open
	store   *store.Store
	replica *store.Replica // nil until Open if the loglet was prepared
	room    *engine.ByteLimiter
	closing chan struct{} // closed by Close
	begun   bool          // consensus was started
	wait    sync.WaitGroup
	drained chan struct{} // closed once every member has reported the Seal
	drain   sync.Once     // closes drained
	left    sync.Once
	pruning sync.Mutex // guards pruner, and keeps the databases open for it
	pruner  pruner

	mu struct {
		sync.Mutex
		closed   bool
		offer    offer                                // of the next block
		err      error                                // why appends are refused, if they are
		waiting  map[consensus.RecordKey][]*appending // own appends
		barriers map[nonce]chan struct{}              // closed once the barrier is in a block
		round    *tailRound                           // in flight
		next     *tailRound                           // for calls that arrive meanwhile
	}
}

var _ interface {
	engine.Loglet
	engine.Drainer
	engine.Stopper
} = (*loglet)(nil)

// An appending is one of this node's appends that waits for its answer.
type appending struct {
	record consensus.Record
	key    consensus.RecordKey
	tx     types.TxKey
	answer chan answer // buffered
}

type answer struct {
	offset consensus.Offset
	err    error
}

// Append implements engine.Loglet. If ctx ends after the record was sent to the members, its
// fate is unknown.
func (l *loglet) Append(ctx context.Context, r consensus.Record) (consensus.Offset, error) {
	if err := errors.Join(r.Validate(), ctx.Err()); err != nil {
		return 0, err
	}
	release, err := l.app.usage.Acquire(ctx, l.closing, l.replica.Segment(), r)
	if err != nil {
		return 0, err
	}
	defer release()
	if err := l.room.Acquire(ctx, r.Size()); err != nil {
		return 0, err
	}
	defer l.room.Release(r.Size())
	tx := encodeRecord(r)
	a := &appending{record: r, key: r.Key(), tx: types.Tx(tx).Key(), answer: make(chan answer, 1)}
	if err := l.expect(a); err != nil {
		return 0, err
	}
	defer l.forget(a)
	// The order matters: a block that brings the record in between is seen by expect or by lookup.
	if in, offset, err := l.lookup(r); in || err != nil {
		return offset, err
	}
	l.pool.addOwn(tx, time.Now())
	select {
	case got := <-a.answer:
		return got.offset, got.err
	case <-ctx.Done():
	}
	select {
	case got := <-a.answer: // answered just now
		return got.offset, got.err
	default:
		return 0, fmt.Errorf("%w: %w", consensus.ErrUnknownFate, ctx.Err())
	}
}

// lookup looks for a record in the log. An error means that it is not there, and cannot get there.
func (l *loglet) lookup(r consensus.Record) (in bool, offset consensus.Offset, err error) {
	if l.replica.Position().Sealed {
		offset, err = l.replica.AnswerSealed(r)
		return true, offset, err
	}
	verdicts, err := l.replica.Judge(store.Batch{Items: []store.Item{{Record: r}}, Started: true})
	if err != nil {
		return false, 0, err
	}
	switch v := verdicts[0]; v.Kind {
	case store.Data:
		return false, 0, nil
	case store.Started:
		return false, 0, fmt.Errorf("%w: a SegmentStart is the engine's to append", consensus.ErrInvalid)
	default:
		offset, err = v.Answer(l.replica.Segment())
		return true, offset, err
	}
}

func (l *loglet) expect(a *appending) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.err != nil {
		return l.mu.err
	}
	l.mu.waiting[a.key] = append(l.mu.waiting[a.key], a)
	return nil
}

// forget removes a waiting append, whatever its outcome. This node stops sending the record if no
// other append waits for it.
func (l *loglet) forget(a *appending) {
	l.mu.Lock()
	defer l.mu.Unlock()
	rest := l.mu.waiting[a.key][:0:0]
	same := false
	for _, other := range l.mu.waiting[a.key] {
		if other != a {
			rest, same = append(rest, other), same || other.tx == a.tx
		}
	}
	if len(rest) > 0 {
		l.mu.waiting[a.key] = rest
	} else {
		delete(l.mu.waiting, a.key)
	}
	if !same {
		l.pool.remove(a.tx)
	}
}

// blockCommitted answers the appends and barriers of a block. The app calls it on CometBFT's
// goroutine.
func (l *loglet) blockCommitted(b block, verdicts []store.Verdict) {
	sealed := l.replica.Position().Sealed
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, v := range verdicts {
		if v.Kind == store.Data || v.Kind == store.Duplicate {
			offset, err := v.Answer(l.replica.Segment())
			l.answer(v.Key, answer{offset, err})
		}
	}
	for _, n := range b.nonces {
		if done := l.mu.barriers[n]; done != nil {
			close(done)
			delete(l.mu.barriers, n)
		}
	}
	if sealed {
		for key, waiting := range l.mu.waiting {
			offset, err := l.replica.AnswerSealed(waiting[0].record)
			l.answer(key, answer{offset, err})
		}
		for n, done := range l.mu.barriers {
			close(done)
			delete(l.mu.barriers, n)
		}
		l.pool.close()
	} else {
		l.rejudge()
	}
	l.gossip.tell(l.report(sealed))
	if sealed {
		l.wait.Go(l.checkDrained)
	}
}

func (l *loglet) answer(key consensus.RecordKey, got answer) {
	for _, a := range l.mu.waiting[key] {
		select {
		case a.answer <- got:
		default: // already answered
		}
	}
}

// rejudge answers waiting records that can no longer become entries: those past their NotAfter, and
// the log's own, such as a Seal whose request has expired.
func (l *loglet) rejudge() {
	next := l.replica.Position().Next
	for key, waiting := range l.mu.waiting {
		if r := waiting[0].record; r.App == consensus.AppLog || r.NotAfter != 0 && next > r.NotAfter {
			if in, offset, err := l.lookup(r); in || err != nil {
				l.answer(key, answer{offset, err})
			}
		}
	}
}

// A tailRound is a barrier that several Tail calls share.
type tailRound struct {
	nonce nonce
	done  chan struct{} // closed when the barrier is in the log, or the loglet has stopped
}

// Tail implements engine.Loglet. A consistent Tail orders a barrier: everything that was
// acknowledged before the call, on any node, lies before it. Calls that arrive while a barrier is
// in flight share the next one.
func (l *loglet) Tail(ctx context.Context, c consensus.Consistency) (consensus.Tail, error) {
	if err := ctx.Err(); err != nil {
		return consensus.Tail{}, err
	}
	if c == consensus.Consistent {
		if err := l.barrier(ctx); err != nil {
			return consensus.Tail{}, err
		}
	}
	return l.replica.Tail()
}

// barrier waits until a barrier that was sent after the call is in the log here, or the segment is
// sealed.
func (l *loglet) barrier(ctx context.Context) error {
	if l.replica.Position().Sealed {
		return nil
	}
	l.mu.Lock()
	if l.mu.err != nil {
		defer l.mu.Unlock()
		return l.mu.err
	}
	if l.mu.next == nil {
		l.mu.next = &tailRound{done: make(chan struct{})}
		_, _ = rand.Read(l.mu.next.nonce[:]) // never fails
	}
	round := l.mu.next
	if l.mu.round == nil {
		l.beginRound()
	}
	l.mu.Unlock()
	select {
	case <-round.done:
	case <-ctx.Done():
		return ctx.Err()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.err
}

// beginRound sends the barrier of the next round. The caller holds the lock.
func (l *loglet) beginRound() {
	round, in := l.mu.next, make(chan struct{})
	l.mu.round, l.mu.next = round, nil
	l.mu.barriers[round.nonce] = in
	l.wait.Go(func() {
		key := l.pool.addOwn(round.nonce.encode(), time.Now())
		sealed := make(chan struct{})
		if l.replica.Position().Sealed { // blockCommitted may have run before the barrier was there
			close(sealed)
		}
		select {
		case <-in:
		case <-sealed:
		case <-l.closing:
		case <-l.node.ended:
		}
		l.pool.remove(key)
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.mu.barriers, round.nonce)
		if l.mu.round = nil; l.mu.next != nil {
			if l.mu.err == nil {
				l.beginRound()
			} else {
				close(l.mu.next.done)
			}
		}
		close(round.done)
	})
}

// Drained implements engine.Drainer.
func (l *loglet) Drained() <-chan struct{} { return l.drained }

// Stopped implements engine.Stopper. It returns why the loglet stopped by itself, or nil.
func (l *loglet) Stopped() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if errors.Is(l.mu.err, consensus.ErrClosed) {
		return nil
	}
	return l.mu.err
}

// stop refuses all waiting and later appends. It keeps the first cause.
func (l *loglet) stop(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.err = cmp.Or(l.mu.err, err)
	for key := range l.mu.waiting {
		l.answer(key, answer{err: fmt.Errorf("%w: %w", consensus.ErrUnknownFate, err)})
	}
}

// Close implements engine.Loglet.
func (l *loglet) Close() error {
	l.mu.Lock()
	first := !l.mu.closed
	l.mu.closed = true
	if first && l.mu.err != nil {
		l.mu.err = nil // ErrClosed replaces an earlier failure
	}
	l.mu.Unlock()
	l.stop(consensus.ErrClosed)
	if first {
		close(l.closing)
	}
	l.leave()
	l.wait.Wait()
	if l.replica != nil {
		l.replica.Close()
	}
	return nil
}

// leave ends this node's part in the epoch, and frees its port. The stored entries remain readable.
func (l *loglet) leave() {
	l.left.Do(func() {
		l.pruning.Lock()
		defer l.pruning.Unlock()
		l.opts.Metrics.end(l)
		l.node.stop()
	})
}
