package virtual

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ledgerd/consensus"
)

// ErrSuperseded: another request was sealed for the requested epoch, so this request has failed for
// good.
var ErrSuperseded = errors.New("another request was sealed first")

// An Attempt is one node's attempt to carry out a request: prepare, seal, wait until the new
// segment orders, wait until the old members can be turned off. It is a step function, like the
// Switcher. It may stop at any point: before the Seal is in the log nothing has happened, and
// afterwards the members continue by themselves. Another Attempt for the same request, on any node,
// continues where this one stopped.
//
// Not safe for concurrent use.
type Attempt struct {
	opts    AttemptOptions
	seg     consensus.Segment // that the request ends
	request consensus.Request
	sigs    []consensus.Signature
	hash    consensus.Digest
	next    consensus.Segment // without its place in the log
	at      consensus.LSN

	stage     Stage
	seal      *consensus.Record // the Seal, once it is appended
	unsealed  bool              // the last append of seal has failed; the Seal may still be in the log
	again     time.Time         // when seal may be appended again
	members   []*nextMember     // and log servers, in the order of Spec.Nodes
	agreed    []*nextMember     // the best set of them that agree and reach each other
	awaitsAll string            // the result of AttemptOptions.AwaitAll
	begun     time.Time
	tried     time.Time // when every member had answered once, with or without an error
	enough    time.Time // when a quorum was ready
	sealed    time.Time // when this node saw the Seal
	ordering  time.Time // when this node saw the new segment order
	base      consensus.LSN
	started   bool // a member reports that the new segment orders
	result    error
}

// A Stage of an Attempt.
type Stage int

const (
	Preparing  Stage = iota // the next members get ready
	Sealing                 // the Seal is being ordered
	Switching               // the Seal is ordered; the next segment does not order yet
	Completing              // the next segment orders; old members may still be needed
	Complete                // enough of the next members have stored everything before the base
	Abandoned               // the attempt has failed, and nothing was sealed
)

func (s Stage) String() string {
	return [...]string{"preparing", "sealing", "switching", "completing", "complete", "abandoned"}[s]
}

// MarshalText returns the stage's name, for JSON.
func (s Stage) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// nextMember is a member or log server of the next segment, with its answers.
type nextMember struct {
	consensus.Member
	place  int // in Spec.Nodes
	asking bool
	asked  time.Time // when the member was last asked
	after  time.Time // when the member may be asked again
	tried  bool      // the member has answered once, with or without an error
	ready  *consensus.Ready
	err    error
	lost   bool // the member cannot get ready in this attempt
	needed bool // the Seal waits for the member (AttemptOptions.AwaitNew and AwaitAll)
	over   bool // the member has the new segment in its segment list
}

// AttemptOptions of an Attempt. Zero means the default.
type AttemptOptions struct {
	Timeout time.Duration // how long a quorum may take to get ready. Default 30 s
	Grace   time.Duration // for the other members, after a quorum is ready. Default 2 s
	Retry   time.Duration // pause between questions to a member. Default 100 ms

	// Connect is how long a next member waits for connections to a quorum, before it answers that
	// it is not ready. After a quorum it waits half of Grace for the other members. Default 5 s.
	Connect time.Duration
	// AwaitNew delays the Seal until all members with a new id are ready, and abandons the attempt if
	// one is not. Such a member could not vote in the segment, because its disk has no permission to
	// vote.
	AwaitNew bool
	// AwaitAll does the same for all members, if it returns a reason. Otherwise a quorum outvotes a
	// silent member, whose Application.Fit might have refused the segment. May be nil.
	AwaitAll func(next consensus.Segment) (reason string)
	// Address returns the address at which the next members reach a member, for errors. Default:
	// its PeerAddress.
	Address func(consensus.Member) string
}

// ensureDefaults fills in what is zero.
func (o *AttemptOptions) ensureDefaults() {
	o.Timeout = cmp.Or(o.Timeout, 30*time.Second)
	o.Grace = cmp.Or(o.Grace, 2*time.Second)
	o.Retry = cmp.Or(o.Retry, 100*time.Millisecond)
	o.Connect = cmp.Or(o.Connect, 5*time.Second)
	if o.Address == nil {
		o.Address = func(m consensus.Member) string { return m.PeerAddress }
	}
}

// AttemptInputs are the events since the last step. All fields but Now and Segments may be empty.
type AttemptInputs struct {
	Now      time.Time
	Segments []consensus.Segment // the segment list
	Started  bool                // the last of Segments has begun to order
	Prepared []PrepareAnswer
	Appended *AppendAnswer
	Statuses []StatusAnswer
}

// PrepareAnswer is a member's answer to AttemptActions.Prepare.
type PrepareAnswer struct {
	Member uint64
	Ready  consensus.Ready
	Err    error
}

// AppendAnswer is the result of AttemptActions.Append.
type AppendAnswer struct{ Err error }

// StatusAnswer is a member's answer to AttemptActions.Ask.
type StatusAnswer struct {
	Member  uint64
	Epoch   consensus.Epoch
	Started bool // Status.Started
	Err     error
}

// AttemptActions are what the caller must do next.
type AttemptActions struct {
	Prepare []consensus.Member // members to ask, with Attempt.Prepare
	Append  *consensus.Record
	Ask     []consensus.Member // members whose Status is needed
}

// NewAttempt returns an Attempt that begins now. segments are this node's. at is the LSN at which
// the next members compare their logs; this node's application has reached it. ErrInvalid if the
// request is invalid, ErrSuperseded if it comes too late.
func NewAttempt(opts AttemptOptions, segments []consensus.Segment, q consensus.Request, sigs []consensus.Signature, at consensus.LSN, now time.Time) (*Attempt, error) {
	opts.ensureDefaults()
	a := &Attempt{opts: opts, request: q, sigs: sigs, hash: q.Hash(), next: q.Segment(), at: at, begun: now}
	for i, m := range q.Spec.Nodes() {
		known := slices.ContainsFunc(segments, func(seg consensus.Segment) bool { _, ok := seg.Spec.MemberByID(m.ID); return ok })
		a.members = append(a.members, &nextMember{Member: m, place: i, needed: opts.AwaitNew && !known && !q.Spec.IsServer(i) && len(m.NodeKey) > 0})
	}
	last := segments[len(segments)-1]
	if q.Epoch < 2 || q.Epoch > last.Epoch+1 || q.NetworkID != last.Network {
		return nil, fmt.Errorf("%w: request for epoch %d of network %v; the next is %d of %v", consensus.ErrInvalid, q.Epoch, q.NetworkID, last.Epoch+1, last.Network)
	}
	a.seg = segments[q.Epoch-2]
	if q.Epoch <= last.Epoch { // the segment list already has that epoch
		if segments[q.Epoch-1].Identity != a.next.Identity {
			return nil, fmt.Errorf("epoch %d: %w", q.Epoch, ErrSuperseded)
		}
		a.stage = Switching
		return a, nil
	}
	if err := q.Check(a.seg, at, now); err != nil {
		return nil, err
	}
	if opts.AwaitAll != nil {
		a.awaitsAll = opts.AwaitAll(a.next)
	}
	for _, m := range a.members {
		m.needed = m.needed || a.awaitsAll != "" && !a.isServer(m) && len(m.NodeKey) > 0
	}
	return a, q.Authorised(a.seg, sigs)
}

// Prepare returns the question to the next members.
func (a *Attempt) Prepare() consensus.Prepare {
	return consensus.Prepare{Request: a.request, Signatures: a.sigs, At: a.at}
}

// Step processes events and returns the next actions.
func (a *Attempt) Step(in AttemptInputs) (act AttemptActions) {
	a.answers(in)
	a.followSegments(in)
	switch a.stage {
	case Preparing:
		a.prepare(in.Now, &act)
	case Sealing:
		if a.unsealed && a.request.Expires != 0 && in.Now.After(a.expired()) {
			a.abandon(a.request.Check(a.seg, a.at, in.Now))
			break
		}
		if a.unsealed && !in.Now.Before(a.again) {
			a.unsealed, act.Append = false, a.seal
		}
	case Switching:
		// A node that is not a member would learn only with the first entry that the segment has
		// begun.
		a.ask(in.Now, &act)
	case Completing:
		a.complete(in.Now, &act)
	}
	return act
}

// expired returns the time after which no member orders the Seal any more, even if its clock is
// slow.
func (a *Attempt) expired() time.Time {
	return time.UnixMilli(int64(a.request.Expires)).Add(sealSlack)
}

// sealSlack is how long an Attempt waits for a Seal's append after the request has expired.
const sealSlack = 15 * time.Second

// followSegments notices Seals in the segment list, also those that other nodes have appended.
func (a *Attempt) followSegments(in AttemptInputs) {
	if len(in.Segments) < int(a.request.Epoch) || a.stage == Abandoned {
		return
	}
	got := in.Segments[a.request.Epoch-1]
	if got.Identity != a.next.Identity {
		a.abandon(fmt.Errorf("epoch %d: %w", a.request.Epoch, ErrSuperseded))
		return
	}
	if a.stage <= Switching && a.sealed.IsZero() {
		a.stage, a.sealed, a.base = Switching, in.Now, got.Base
		for _, m := range a.members {
			m.after = time.Time{}
		}
	}
	if a.stage == Switching && (in.Started || a.started || len(in.Segments) > int(a.request.Epoch)) {
		a.stage, a.ordering = Completing, in.Now
	}
}

func (a *Attempt) abandon(err error) {
	if a.stage < Switching {
		a.stage, a.result = Abandoned, err
	}
}

func (a *Attempt) answers(in AttemptInputs) {
	for _, p := range in.Prepared {
		if m := a.member(p.Member); m != nil {
			m.asking, m.tried, m.after = false, true, in.Now.Add(a.opts.Retry)
			if m.err = p.Err; m.err == nil {
				m.err = a.good(m, p.Ready)
			}
			m.lost = errors.Is(m.err, consensus.ErrUnknownNode) || errors.Is(m.err, consensus.ErrUnreachable) && a.allHadTried(m.asked)
			m.ready = nil
			if m.err == nil {
				m.ready = &p.Ready
			}
			switch {
			case a.stage != Preparing:
			case lacksApp(m.err):
				a.abandon(fmt.Errorf("the program of %v lacks an application; replace its binary first: %w", m.Member, m.err))
			case errors.Is(m.err, consensus.ErrUnfit):
				a.abandon(fmt.Errorf("%v: %w", m.Member, m.err))
			}
		}
	}
	if len(in.Prepared) > 0 {
		a.agreed = a.agree()
		if a.tried.IsZero() && !slices.ContainsFunc(a.members, func(m *nextMember) bool { return !m.tried }) {
			a.tried = in.Now
		}
	}
	for _, s := range in.Statuses {
		if m := a.member(s.Member); m != nil {
			m.asking, m.after = false, in.Now.Add(a.opts.Retry/4)
			if s.Err == nil && s.Epoch >= a.request.Epoch {
				m.over = true
				a.started = a.started || s.Started || s.Epoch > a.request.Epoch
			}
		}
	}
	// If the segment list has the epoch, followSegments knows the better reason.
	if in.Appended != nil && in.Appended.Err != nil && a.stage == Sealing && len(in.Segments) < int(a.request.Epoch) {
		if errors.Is(in.Appended.Err, consensus.ErrInvalid) { // the Seal is not in the log and never will be
			a.abandon(in.Appended.Err)
		} else { // the Seal may be in the log: appending it again is harmless
			a.unsealed, a.again = true, in.Now.Add(a.opts.Retry)
		}
	}
}

// lacksApp reports whether a member has refused a spec because its program lacks an application. That node would
// end at the switch, so a quorum must not outvote it. Release 1.0 tells this only in the text of an ErrInvalid.
func lacksApp(err error) bool {
	return errors.Is(err, consensus.ErrInvalid) && strings.Contains(err.Error(), "this program has no application")
}

// allHadTried reports whether every member had answered once before a time. By then, every working
// member was dialling the others. So a member that has waited for connections since then, without
// success, will not get them.
func (a *Attempt) allHadTried(before time.Time) bool {
	return !a.tried.IsZero() && !before.Before(a.tried)
}

func (a *Attempt) good(m *nextMember, r consensus.Ready) error {
	switch {
	case !bytes.Equal(r.Key, m.NodeKey) || !r.Verify(a.hash):
		return fmt.Errorf("%w: the statement is not the member's", consensus.ErrInvalid)
	case r.At != a.at:
		return fmt.Errorf("%w: the statement is about lsn %d, asked for %d", consensus.ErrInvalid, r.At, a.at)
	case a.isServer(m) && !r.Agrees(consensus.Ready{At: a.at}):
		return fmt.Errorf("%w: the statement of a log server describes a history", consensus.ErrInvalid)
	}
	return nil
}

func (a *Attempt) member(id uint64) *nextMember {
	if i := slices.IndexFunc(a.members, func(m *nextMember) bool { return m.ID == id }); i >= 0 {
		return a.members[i]
	}
	return nil
}

func (a *Attempt) isServer(m *nextMember) bool { return a.request.Spec.IsServer(m.place) }

// mayBegin reports whether the attestations of some nodes are enough for the Seal.
func (a *Attempt) mayBegin(some []*nextMember) bool {
	return a.request.Spec.MayFollow(a.seg.Spec, setOf(some))
}

func setOf(some []*nextMember) (set consensus.MemberSet) {
	for _, m := range some {
		set.Add(m.place)
	}
	return set
}

func pick(all []*nextMember, keep func(*nextMember) bool) []*nextMember {
	return slices.DeleteFunc(slices.Clone(all), func(m *nextMember) bool { return !keep(m) })
}

// prepare asks members until a quorum is ready, and then waits up to Grace for the others.
func (a *Attempt) prepare(now time.Time, act *AttemptActions) {
	enough := a.mayBegin(a.agreed)
	for _, m := range a.members {
		// A ready member is asked again only if more connections could complete a quorum.
		finished := m.ready != nil && (enough || a.reachesAll(m))
		if !finished && !m.lost && !m.asking && !now.Before(m.after) && len(m.NodeKey) > 0 {
			m.asking, m.asked = true, now
			act.Prepare = append(act.Prepare, m.Member)
		}
	}
	if enough && a.awaits(now) {
		return
	}
	if enough {
		if a.enough.IsZero() {
			a.enough = now
		}
		if a.mayBegin(nil) || !a.tried.IsZero() || len(a.agreed) == len(a.members) || now.Sub(a.enough) >= a.opts.Grace {
			seal := consensus.Seal{Request: a.request, Signatures: a.sigs}
			for _, m := range a.agreed {
				seal.Ready = append(seal.Ready, *m.ready)
			}
			r := seal.Record()
			a.stage, a.seal, act.Append, act.Prepare = Sealing, &r, &r, nil
		}
		return
	}
	a.enough = time.Time{}
	if possible := pick(a.members, func(m *nextMember) bool { return !m.lost }); !a.mayBegin(possible) || now.Sub(a.begun) >= a.opts.Timeout {
		a.abandon(a.unready())
	}
}

// awaits reports whether a needed member is not ready. It abandons the attempt if the member cannot
// get ready any more.
func (a *Attempt) awaits(now time.Time) bool {
	late := pick(a.members, func(m *nextMember) bool {
		return m.needed && (m.ready == nil || len(a.agreed) > 0 && !m.ready.Agrees(*a.agreed[0].ready))
	})
	if slices.ContainsFunc(late, func(m *nextMember) bool { return m.lost || m.ready != nil || now.Sub(a.begun) >= a.opts.Timeout }) {
		why := "would not vote, because a new member must run and catch up first; then send the same request again"
		if a.awaitsAll != "" {
			why = "must answer, because " + a.awaitsAll
		}
		a.abandon(fmt.Errorf("%s %s\n%w", a.request.Spec.Names(setOf(late)), why, a.unready()))
	}
	return len(late) > 0
}

func (a *Attempt) reachesAll(m *nextMember) bool {
	return !slices.ContainsFunc(a.members, func(other *nextMember) bool { return !a.reaches(m, other) })
}

// agree returns the best set of nodes that reach each other, and whose members' attestations agree.
func (a *Attempt) agree() (best []*nextMember) {
	ready := pick(a.members, func(m *nextMember) bool { return m.ready != nil && a.reaches(m, m) })
	for i, m := range ready {
		agrees := func(other *nextMember) bool { return a.isServer(other) || other.ready.Agrees(*m.ready) }
		if slices.ContainsFunc(ready[:i], agrees) {
			continue
		}
		steps := maxMeshSteps
		if same := a.meshed(pick(ready, agrees), &steps); a.better(same, best) {
			best = same
		}
	}
	return best
}

// better reports whether some nodes make a better Seal than others. A set that may begin the
// segment beats any set that may not. Otherwise the larger set is better.
func (a *Attempt) better(some, others []*nextMember) bool {
	if may := a.mayBegin(some); may != a.mayBegin(others) {
		return may
	}
	return len(some) > len(others)
}

// maxMeshSteps bounds the search for members that reach each other. The search is exhaustive for up
// to about ten missing connections. Beyond the bound it stops backtracking, and may miss the
// best set.
const maxMeshSteps = 200

// meshed returns the best set of nodes that all reach each other. It takes the node with the most
// missing connections, and tries both without this node and without the nodes that it does not reach.
func (a *Attempt) meshed(members []*nextMember, steps *int) []*nextMember {
	var worst *nextMember
	most := 0
	for _, m := range members {
		apart := 0
		for _, other := range members {
			if !a.reachEachOther(m, other) {
				apart++
			}
		}
		if apart > most {
			worst, most = m, apart
		}
	}
	if most == 0 {
		return members
	}
	best := a.meshed(pick(members, func(m *nextMember) bool { return m != worst }), steps)
	reached := pick(members, func(m *nextMember) bool { return a.reachEachOther(m, worst) })
	if *steps--; *steps > 0 && a.better(reached, best) {
		if with := a.meshed(reached, steps); a.better(with, best) {
			return with
		}
	}
	return best
}

// reaches reports whether a ready node has the connection to another node that a Seal demands.
func (a *Attempt) reaches(m, other *nextMember) bool {
	return m.ready.Reach.Has(other.place) || !a.request.Spec.Linked(m.place, other.place)
}

func (a *Attempt) reachEachOther(m, other *nextMember) bool {
	return a.reaches(m, other) && a.reaches(other, m)
}

// unready returns an error that explains why no quorum is ready.
func (a *Attempt) unready() error {
	spec := a.request.Spec
	errs := []error{fmt.Errorf("epoch %d needs %s; ready and connected: %s", a.request.Epoch, spec.NeedsToFollow(a.seg.Spec), spec.Names(setOf(a.agreed)))}
	for i, m := range a.members {
		switch {
		case m.err != nil:
			errs = append(errs, fmt.Errorf("%v: %w", m.Member, m.err))
			continue
		case m.ready == nil:
			errs = append(errs, fmt.Errorf("%v does not answer", m.Member))
			continue
		case len(a.agreed) > 0 && !a.isServer(m) && !a.isServer(a.agreed[0]) && !m.ready.Agrees(*a.agreed[0].ready):
			errs = append(errs, fmt.Errorf("%v has another history: at lsn %d digest %v, head %v",
				m.Member, m.ready.At, m.ready.Digest, m.ready.StateHash))
		}
		for _, other := range a.members[i+1:] {
			if other.ready != nil && !a.reachEachOther(m, other) {
				errs = append(errs, fmt.Errorf("%w: %v at %s and %v at %s",
					consensus.ErrUnreachable, m.Member, a.opts.Address(m.Member), other.Member, a.opts.Address(other.Member)))
			}
		}
	}
	return errors.Join(errs...)
}

// complete asks members until enough of them are known to have stored the Seal, and so everything
// before it.
func (a *Attempt) complete(now time.Time, act *AttemptActions) {
	if a.request.Spec.HoldsHistory(setOf(pick(a.members, func(m *nextMember) bool { return m.over }))) {
		a.stage = Complete
		return
	}
	a.ask(now, act)
}

// ask asks for the status of members that are not known to be in the new epoch.
func (a *Attempt) ask(now time.Time, act *AttemptActions) {
	for _, m := range a.members[:len(a.request.Spec.Members)] {
		if (!m.over || a.stage == Switching) && !m.asking && !now.Before(m.after) && len(m.NodeKey) > 0 {
			m.asking = true
			act.Ask = append(act.Ask, m.Member)
		}
	}
}

// Progress describes the state of an attempt.
type Progress struct {
	Stage    Stage
	Ready    []uint64      // ids of the members and log servers that are ready
	CaughtUp []uint64      // ids of the members known to hold everything before the base
	Base     consensus.LSN // of the new segment; 0 before it is sealed
	// Gap is the time from the Seal to the new segment's first item, as this node saw them; 0 if it
	// has not seen both.
	Gap time.Duration
	Err error // why the attempt was abandoned
}

// Progress returns the state of the attempt.
func (a *Attempt) Progress() Progress {
	p := Progress{Stage: a.stage, Base: a.base, Err: a.result}
	for _, m := range a.members {
		if m.ready != nil {
			p.Ready = append(p.Ready, m.ID)
		}
		if m.over {
			p.CaughtUp = append(p.CaughtUp, m.ID)
		}
	}
	if a.stage >= Completing {
		p.Gap = a.ordering.Sub(a.sealed)
	}
	return p
}
