package virtual

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
)

// Bounds of Reconfigure and Prepare: the poll interval, and the time for a question to a peer.
const (
	attemptTick    = 5 * time.Millisecond
	prepareTimeout = 10 * time.Second
	statusTimeout  = time.Second
	maxPrepared    = 8
)

// Reconfigure ends the last segment and begins the requested one, with other members, another
// engine, other administrators or parameters. The log accepts appends throughout. Reconfigure
// returns when enough of the next members hold everything before the new segment, so that former
// members can be turned off. progress, if not nil, is called after each change.
//
// It may be called on any node. A second call with the same request, on any node, continues where
// the first one stopped. If ctx ends after the Seal is in the log, the members continue by
// themselves.
//
// ErrInvalid: the request is not for the next epoch, not authorised, expired, or refused by the
// application. ErrSuperseded: another request was sealed. Other errors before the Seal say why too
// few members got ready; then nothing has happened.
func (v *Log) Reconfigure(ctx context.Context, q consensus.Request, signatures []consensus.Signature, progress func(Progress)) (Progress, error) {
	a, err := v.attempt(q, signatures)
	if err != nil {
		return Progress{Stage: Abandoned, Err: err}, fmt.Errorf("reconfigure: %w", err)
	}
	switch {
	case a.stage != Preparing:
	case len(q.Spec.Members) == 0 && v.opts.Application.Fit != nil: // the node orders alone, and nobody calls Prepare
		if err := v.opts.Application.Fit(ctx, q.Segment()); err != nil {
			err = fmt.Errorf("%w: %w", consensus.ErrInvalid, err)
			return Progress{Stage: Abandoned, Err: err}, fmt.Errorf("reconfigure: %w", err)
		}
	case slices.ContainsFunc(q.Spec.Members, v.isSelf):
		// Make the other next members known here before they are asked. Prepare reports errors.
		_ = v.enlist(ctx, q.Segment())
	default: // new members and log servers are unknown nodes until now
		v.expect(q.Segment())
	}
	v.logger.Info("reconfigure", "segment", q.Epoch, "engine", q.Spec.Engine, "members", len(q.Spec.Members), "lsn", a.at)
	last, err := v.runAttempt(ctx, a, progress)
	if err == nil {
		err = last.Err
	}
	if err != nil {
		return last, fmt.Errorf("reconfigure: epoch %d, %v: %w", q.Epoch, last.Stage, err)
	}
	return last, nil
}

func (v *Log) attempt(q consensus.Request, signatures []consensus.Signature) (*Attempt, error) {
	if err := v.live(); err != nil {
		return nil, err
	}
	opts := v.opts.Attempt
	if engine := v.opts.Engines[q.Spec.Engine]; engine != nil {
		opts.Address = addresses(engine.Reach(q.Segment()))
	}
	a, err := NewAttempt(opts, v.store.Segments(), q, signatures, v.applied(), time.Now())
	if err != nil || a.stage != Preparing {
		return a, err
	}
	return a, v.acceptable(q.Spec)
}

// addresses returns a function for AttemptOptions.Address.
func addresses(links []engine.Link) func(consensus.Member) string {
	return func(m consensus.Member) string {
		if i := slices.IndexFunc(links, func(l engine.Link) bool { return l.Member.ID == m.ID }); i >= 0 {
			return links[i].Address
		}
		return m.PeerAddress
	}
}

// Check returns an ErrInvalid if Reconfigure would refuse the request on this node, whoever signs
// it. It does not ask the next members.
func (v *Log) Check(q consensus.Request) error {
	if err := v.live(); err != nil {
		return err
	}
	segments := v.store.Segments()
	if err := q.Check(segments[len(segments)-1], v.applied(), time.Now()); err != nil {
		return err
	}
	return v.acceptable(q.Spec)
}

// acceptable returns an ErrInvalid if this node or its application cannot accept a spec.
func (v *Log) acceptable(spec consensus.Spec) error {
	if v.opts.Engines[spec.Engine] == nil {
		return fmt.Errorf("%w: engine %q is not known to this ledgerd", consensus.ErrInvalid, spec.Engine)
	}
	if spec.HasNodeKeys() && v.opts.Peers == nil {
		return fmt.Errorf("%w: this node cannot reach the members: it has no peers", consensus.ErrInvalid)
	}
	err := v.opts.Application.validSpec(spec)
	if err != nil && !errors.Is(err, consensus.ErrInvalid) {
		err = fmt.Errorf("%w: %w", consensus.ErrInvalid, err)
	}
	return err
}

// applied returns the LSN up to which the application has applied the log.
func (v *Log) applied() consensus.LSN {
	held := v.store.Next() - 1
	if v.opts.Application.Applied == nil {
		return held
	}
	return min(held, v.opts.Application.Applied())
}

// attached reports whether the application can return its state hash. After opening, it may first
// have to compare its state with the log.
func (v *Log) attached() bool {
	_, err := v.opts.Application.stateHash(v.applied())
	return !errors.Is(err, consensus.ErrUnwritten)
}

// runAttempt drives an Attempt until it is complete, abandoned, or ctx ends.
func (v *Log) runAttempt(ctx context.Context, a *Attempt, progress func(Progress)) (Progress, error) {
	ctx, cancel := context.WithCancel(ctx)
	events := make(chan func(*AttemptInputs), 16)
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()
	do := func(call func() func(*AttemptInputs)) {
		asking.Go(func() {
			event := call()
			select {
			case events <- event:
			case <-ctx.Done():
			}
		})
	}
	ticker := time.NewTicker(attemptTick)
	defer ticker.Stop()
	event, before := func(*AttemptInputs) {}, Progress{Stage: -1}
	for {
		extended := v.store.Extended()
		in := AttemptInputs{Now: time.Now(), Segments: v.store.Segments(), Started: v.store.Started()}
		event(&in)
		v.attend(ctx, a, a.Step(in), do)
		now := a.Progress()
		if changed := now.Stage != before.Stage || len(now.Ready) != len(before.Ready) || len(now.CaughtUp) != len(before.CaughtUp); changed && progress != nil {
			progress(now)
		}
		if before = now; now.Stage == Complete || now.Stage == Abandoned {
			return now, nil
		}
		event = func(*AttemptInputs) {}
		select {
		case event = <-events:
		case <-extended:
		case <-ticker.C:
		case <-v.closing:
			return now, consensus.ErrClosed
		case <-ctx.Done():
			return now, ctx.Err()
		}
		if err := v.live(); err != nil {
			return now, err
		}
	}
}

// attend performs an Attempt's actions.
func (v *Log) attend(ctx context.Context, a *Attempt, act AttemptActions, do func(func() func(*AttemptInputs))) {
	for _, m := range act.Prepare {
		do(func() func(*AttemptInputs) {
			begun := time.Now()
			ready, err := v.prepareAt(ctx, m, a.Prepare())
			if err != nil && ctx.Err() == nil {
				v.logger.Warn("member is not ready", "segment", a.request.Epoch, "member", m.String(), "took", time.Since(begun).Round(time.Millisecond), "err", err)
			}
			return func(in *AttemptInputs) { in.Prepared = []PrepareAnswer{{Member: m.ID, Ready: ready, Err: err}} }
		})
	}
	for _, m := range act.Ask {
		do(func() func(*AttemptInputs) {
			s, err := v.statusAt(ctx, m)
			return func(in *AttemptInputs) {
				in.Statuses = []StatusAnswer{{Member: m.ID, Epoch: s.Epoch, Started: s.Started, Err: err}}
			}
		})
	}
	if r := act.Append; r != nil {
		do(func() func(*AttemptInputs) {
			ctx, cancel := ctx, context.CancelFunc(func() {})
			if a.request.Expires != 0 { // an engine may silently drop an expired Seal
				ctx, cancel = context.WithDeadline(ctx, a.expired())
			}
			defer cancel()
			_, err := v.Append(ctx, *r)
			return func(in *AttemptInputs) { in.Appended = &AppendAnswer{Err: err} }
		})
	}
}

// prepareAt calls Prepare on a member, which may be this node.
func (v *Log) prepareAt(ctx context.Context, m consensus.Member, p consensus.Prepare) (consensus.Ready, error) {
	if v.isSelf(m) {
		return v.Prepare(ctx, p)
	}
	ctx, cancel := context.WithTimeout(ctx, prepareTimeout)
	defer cancel()
	return v.opts.Peers.Prepare(ctx, m, p)
}

func (v *Log) statusAt(ctx context.Context, m consensus.Member) (consensus.Status, error) {
	if v.isSelf(m) {
		return v.Status(), nil
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	return v.opts.Peers.Status(ctx, m)
}

func (v *Log) isSelf(m consensus.Member) bool {
	return v.opts.Self != nil && v.self.Equal(m.NodeKey)
}

// Prepare prepares this node to order the requested epoch as one of its members, and returns its
// attestation. The steps may be repeated:
//
//	learn from a quorum that the epoch has not begun, and catch up with the log
//	let the other next members connect, and the engine prepare
//	note that this disk may take on a membership from that epoch on
//	wait for connections to nodes that may begin the epoch, at their addresses of that epoch
//	wait until the application has reached p.At
//
// ErrInvalid: the request is not for the next epoch, not authorised, does not name this node, or is
// refused by the application or this program. ErrUnreachable: no quorum was connected within
// AttemptOptions.Connect. ErrUnfit: as Application.Fit says.
func (v *Log) Prepare(ctx context.Context, p consensus.Prepare) (consensus.Ready, error) {
	r, err := v.prepare(ctx, p)
	if err != nil {
		return consensus.Ready{}, fmt.Errorf("prepare epoch %d: %w", p.Request.Epoch, err)
	}
	return r, nil
}

func (v *Log) prepare(ctx context.Context, p consensus.Prepare) (consensus.Ready, error) {
	q := p.Request
	if v.opts.Self == nil {
		return consensus.Ready{}, fmt.Errorf("%w: this node has no key", consensus.ErrInvalid)
	}
	if _, ok := q.Spec.Member(v.self); !ok {
		return consensus.Ready{}, fmt.Errorf("%w: this node is not among the members", consensus.ErrInvalid)
	}
	if err := errors.Join(q.Spec.Validate(), v.acceptable(q.Spec)); err != nil {
		return consensus.Ready{}, err
	}
	tail, err := v.Tail(ctx, consensus.Consistent)
	if err != nil {
		return consensus.Ready{}, err
	}
	if err := v.waitFor(ctx, func() bool { return v.store.Next() >= tail }); err != nil {
		return consensus.Ready{}, fmt.Errorf("catch up to lsn %d: %w", tail-1, err)
	}
	segments := v.store.Segments()
	if err := q.Authorised(segments[len(segments)-1], p.Signatures); err != nil {
		return consensus.Ready{}, err
	}
	if err := q.Check(segments[len(segments)-1], tail-1, time.Now()); err != nil {
		return consensus.Ready{}, err
	}
	if fit := v.opts.Application.Fit; fit != nil {
		if err := fit(ctx, q.Segment()); err != nil {
			return consensus.Ready{}, fmt.Errorf("%w: %w", consensus.ErrUnfit, err)
		}
	}
	if err := v.enlist(ctx, q.Segment()); err != nil {
		return consensus.Ready{}, err
	}
	if err := v.store.AllowVoting(q.Epoch); err != nil {
		return consensus.Ready{}, err
	}
	next := q.Segment()
	reach, err := connect(ctx, v.closing, v.opts.Attempt, q.Spec, v.self, func() []engine.Link { return v.opts.Engines[q.Spec.Engine].Reach(next) })
	if err != nil {
		return consensus.Ready{}, err
	}
	return v.state(ctx, q, p.At, reach)
}

// Connect waits until the node with the key self is connected to nodes that may begin a segment,
// and then for half of opts.Grace to give the other nodes time to connect. It returns the Reach of
// the node's Ready. links returns one Link for each of next.Spec.Nodes. ErrUnreachable if too few
// are connected after opts.Connect. A log server calls Connect; Log.Prepare does the same.
func Connect(ctx context.Context, opts AttemptOptions, next consensus.Segment, self ed25519.PublicKey, links func() []engine.Link) (consensus.MemberSet, error) {
	return connect(ctx, nil, opts, next.Spec, self, links)
}

func connect(ctx context.Context, closing <-chan struct{}, opts AttemptOptions, spec consensus.Spec, self ed25519.PublicKey, links func() []engine.Link) (consensus.MemberSet, error) {
	opts.ensureDefaults()
	var c connections
	begun, enough := time.Now(), time.Time{}
	err := poll(ctx, closing, func() bool {
		c = connectionsOf(spec, self, links())
		now := time.Now()
		if !spec.MayBegin(c.usable) {
			enough = time.Time{}
			return now.Sub(begun) >= opts.Connect
		}
		if enough.IsZero() {
			enough = now
		}
		return len(c.missing) == 0 || now.Sub(enough) >= opts.Grace/2
	})
	switch {
	case spec.MayBegin(c.usable):
		return c.up, err
	case err != nil: // ctx ended before opts.Connect had passed
		return consensus.MemberSet{}, fmt.Errorf("%w: %v", err, c.unreachable(spec.NeedsToBegin()))
	}
	return consensus.MemberSet{}, c.unreachable(spec.NeedsToBegin())
}

// connections sorts a node's links to the nodes of an epoch.
type connections struct {
	up      consensus.MemberSet
	usable  consensus.MemberSet // up, or no connection is needed
	missing []engine.Link       // the others
}

func connectionsOf(spec consensus.Spec, self ed25519.PublicKey, links []engine.Link) (c connections) {
	own := spec.Place(self)
	for place, l := range links {
		switch {
		case l.Up:
			c.up.Add(place)
			c.usable.Add(place)
		case !spec.Linked(own, place):
			c.usable.Add(place)
		default:
			c.missing = append(c.missing, l)
		}
	}
	return c
}

// unreachable returns an ErrUnreachable that names the missing nodes and their addresses.
func (c connections) unreachable(needs string) error {
	var missing []string
	for _, l := range c.missing {
		text := fmt.Sprintf("%v at %s", l.Member, l.Address)
		if l.Err != "" {
			text += " (" + l.Err + ")"
		}
		missing = append(missing, text)
	}
	return fmt.Errorf("%w: the epoch needs %s; this node is not connected to %s", consensus.ErrUnreachable, needs, strings.Join(missing, ", "))
}

// enlist adds an epoch to the prepared ones, and has its engine prepare.
func (v *Log) enlist(ctx context.Context, next consensus.Segment) error {
	v.expect(next)
	return v.opts.Engines[next.Spec.Engine].Prepare(ctx, v.store, next)
}

// expect adds an epoch to the prepared ones, so that this node and the epoch's nodes may connect.
func (v *Log) expect(next consensus.Segment) {
	v.mu.Lock()
	known := slices.ContainsFunc(v.mu.prepared, func(s consensus.Segment) bool { return s.Identity == next.Identity })
	if !known {
		v.mu.prepared = append(slices.Clone(v.mu.prepared), next)
		if n := len(v.mu.prepared) - maxPrepared; n > 0 {
			// Drop the oldest: its members ask again, or have given up.
			v.mu.prepared = v.mu.prepared[n:]
		}
	}
	v.mu.Unlock()
	if !known {
		v.announce()
	}
}

// state waits until the application has reached an LSN, and signs the attestation.
func (v *Log) state(ctx context.Context, q consensus.Request, at consensus.LSN, reach consensus.MemberSet) (consensus.Ready, error) {
	if err := v.waitFor(ctx, func() bool { return v.applied() >= at && v.attached() }); err != nil {
		return consensus.Ready{}, fmt.Errorf("apply up to lsn %d, now at %d: %w", at, v.applied(), err)
	}
	digest, err := v.store.DigestAt(at)
	if err != nil {
		return consensus.Ready{}, err
	}
	head, err := v.opts.Application.stateHash(at)
	if err != nil {
		return consensus.Ready{}, err
	}
	return consensus.SignReady(v.opts.Self, q.Hash(), at, digest, head, reach), nil
}

// waitFor polls until done returns true, or the log is closed.
func (v *Log) waitFor(ctx context.Context, done func() bool) error {
	if err := poll(ctx, v.closing, done); err != nil {
		return err
	}
	return v.live()
}

func poll(ctx context.Context, closing <-chan struct{}, done func() bool) error {
	ticker := time.NewTicker(attemptTick)
	defer ticker.Stop()
	for !done() {
		select {
		case <-ticker.C:
		case <-closing:
			return consensus.ErrClosed
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// Attest returns a proof of the log up to and including an LSN, for nodes that do not trust this
// one. The package of the segment's engine verifies it (Attester). ErrUnwritten if this node has no
// proof of that LSN, ErrTrimmed if it has dropped the proof, ErrInvalid if the engine has no
// proofs.
func (v *Log) Attest(_ context.Context, lsn consensus.LSN) ([]byte, error) {
	if err := v.live(); err != nil {
		return nil, err
	}
	if lsn == 0 || lsn >= v.store.Next() {
		return nil, fmt.Errorf("attest lsn %d: tail is %d: %w", lsn, v.store.Next(), consensus.ErrUnwritten)
	}
	segments := slices.DeleteFunc(v.store.Segments(), func(s consensus.Segment) bool { return s.Base > lsn })
	seg := segments[len(segments)-1]
	if end, ended, err := v.store.SegmentEnd(seg.Epoch); err != nil {
		return nil, err
	} else if ended && end.Seal.LSN == lsn && len(end.Proof) > 0 {
		return end.Proof, nil
	}
	a, ok := v.opts.Engines[seg.Spec.Engine].(engine.Attester)
	if !ok {
		return nil, fmt.Errorf("attest lsn %d: %w: engine %q has no proofs", lsn, consensus.ErrInvalid, seg.Spec.Engine)
	}
	return a.Attest(v.store, seg, lsn)
}

// SegmentEnd returns how a segment ended; false if this node knows no end.
func (v *Log) SegmentEnd(_ context.Context, epoch consensus.Epoch) (consensus.SegmentEnd, bool, error) {
	if err := v.live(); err != nil {
		return consensus.SegmentEnd{}, false, err
	}
	return v.store.SegmentEnd(epoch)
}
