package apply

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply/votes"
	"ledgerd/consensus"
)

// A pendingVote is the apps.Vote of one part.
type pendingVote struct {
	round   *round
	index   int
	cast    bool
	agreed  bool // the result of AwaitOthers
	refusal error
}

func voteOf(c apps.Command) *pendingVote { return c.Vote.(*pendingVote) }

// Index implements apps.Vote.
func (b *pendingVote) Index() int { return b.index }

// Decide implements apps.Vote.
func (b *pendingVote) Decide(refusal error) (commit bool, err error) {
	if a := b.round.applier.agent; a != nil && refusal == nil {
		if refusal, err = a.await(b); err != nil {
			return false, err
		}
	}
	if err := b.Cast(refusal); err != nil || b.refusal != nil {
		return false, err
	}
	return b.AwaitOthers()
}

// Cast implements apps.Vote.
func (b *pendingVote) Cast(refusal error) error {
	t, no := b.round, refusal != nil
	p := t.applier
	if err := p.running.Err(); err != nil { // Apply has hung, and the node has given the state up
		return err
	}
	b.cast, b.refusal = true, refusal
	if t.settled.Has(b.index) && t.settled.Refuses(b.index) != no {
		if !t.lenient {
			return fmt.Errorf("%w on transaction %d than this replica (%v)", ErrOtherVote, b.index, cmp.Or(refusal, errors.New("yes")))
		}
		if no = !no; !no {
			p.dispatcher.opts.Logger.Warn("a committed part no longer fits after a skip, and is dropped", "app", p.name, "lsn", uint64(t.entry.LSN), "transaction", b.index, "err", refusal)
		}
		b.refusal = cmp.Or(refusal, errSkipped)
	}
	if p.dispatcher.verifies() {
		return nil
	}
	return p.dispatcher.opts.Votes.Cast(p.name, t.entry, b.index, no)
}

// AwaitOthers implements apps.Vote.
func (b *pendingVote) AwaitOthers() (agree bool, err error) {
	t := b.round
	err = t.await(func() (missing []string) {
		b.agreed, missing = t.others(t.applier.voteReader, b.index, b.cast)
		return missing
	})
	return b.agreed, err
}

// others reports whether the other participants agree to a transaction, or returns those whose votes are missing.
// Without last, it leaves out an apps.LastAgent.
func (t *round) others(q *voteReader, index int, last bool) (agree bool, missing []string) {
	for i, app := range t.entry.Apps {
		switch v, _ := q.votes(t.entry, i); {
		case i == t.own, !last && t.applier.dispatcher.opts.Last(app):
		case v.Refuses(index), slices.Contains(t.doomedBy, app):
			return false, nil
		case !v.Has(index):
			missing = append(missing, app)
		}
	}
	return missing == nil, missing
}

// ErrOtherVote is the consensus.ErrDiverged of a replica that contradicts its application's vote in the log.
var ErrOtherVote = fmt.Errorf("%w: the log has another vote", consensus.ErrDiverged)

var errSkipped = errors.New("the administrators have skipped a record")

// A round is an atomic entry while one application applies it.
type round struct {
	applier *Applier
	entry   *votes.Entry
	own     int // the application's place in entry.Apps
	awaited bool
	limits  *limits // in the entry's epoch

	doomedBy []string // the other participants that will refuse all parts unseen

	// settled are the application's votes that others may have acted on. Another vote is a divergence,
	// unless a skip has changed the state: then the round is lenient, and the settled vote stands.
	settled votes.Votes
	lenient bool

	transactions int   // 0 if the record is void
	refusal      error // of the transactions without a command
	resumed      bool  // the state holds a part of the batch, whose votes the application passes over
}

// newRound returns the round of an atomic entry. limits belongs to the calling goroutine, and moves to the entry's epoch.
func (p *Applier) newRound(e *consensus.Entry, limits *limits) (*round, error) {
	if limits.epoch != e.Epoch {
		*limits = p.limitsIn(e.Epoch)
	}
	if err := p.replacedIn(limits); err != nil {
		return nil, err
	}
	t := &round{applier: p, entry: votes.NewEntry(e), limits: limits}
	t.own = slices.Index(t.entry.Apps, p.name)
	t.lenient = slices.ContainsFunc(p.skips, func(s skip) bool { return s.covers(e.LSN) })
	return t, nil
}

// openRound returns the batch of an atomic entry. The dispatcher refuses the parts that the
// application must not see. For the others it waits until the other participants have reached the
// entry, so that a long wait holds no lock of the application.
func (p *Applier) openRound(entries []consensus.Entry) (b apps.Batch, t *round, err error) {
	e := &entries[0]
	if t, err = p.newRound(e, &p.limits); err != nil {
		return b, nil, err
	}
	t.awaited = p.proposer.recognize(e)
	lastEntry, _ := p.app.LastEntry()
	t.resumed = lastEntry == e.LSN
	if err := t.settle(); err != nil {
		return b, nil, err
	}
	commands, reading := t.commands(e)
	b = apps.Batch{Entries: entries, Commands: commands, Clock: p.timer.get()}
	if !p.opts.Unbatched {
		b.Clock = b.Clock.After(e, reading)
		b.SetMeters(p.limits.quota)
	}
	if p.dispatcher.verifies() {
		return b, t, nil
	}
	unapplied := votes.First(votes.MaxTransactions)
	for _, c := range commands {
		unapplied &^= 1 << voteOf(c).index
	}
	no := unapplied
	if t.lenient {
		no &= t.settled.No
	} else if t.refusal == nil {
		no = 0 // there are no such transactions
	}
	if err := p.dispatcher.opts.Votes.Reach(p.name, t.entry, unapplied, no); err != nil || len(commands) == 0 || p.opts.Parts.Casts {
		return b, t, err
	}
	for _, other := range p.dispatcher.Appliers() {
		if p.foresees(other, e) {
			t.doomedBy = append(t.doomedBy, other.name)
		}
	}
	if t.doomedBy != nil {
		return b, t, nil
	}
	err = t.await(func() (missing []string) {
		for i, app := range t.entry.Apps {
			if v, reached := p.voteReader.votes(t.entry, i); !reached && !v.Complete() && i != t.own {
				missing = append(missing, app)
			}
		}
		return missing
	})
	t.settled = t.settled.Or(p.voteReader.decided(t.entry, t.own))
	return b, t, err
}

// foresees reports whether an atomic entry names another application that takes no parts from its author. A hostile
// member could otherwise make each application wait for any other.
func (p *Applier) foresees(other *Applier, e *consensus.Entry) bool {
	if other == p || !consensus.Names(e.Record.App, other.name) {
		return false
	}
	if p.limits.others[other.name] == nil {
		p.limits.others[other.name] = new(other.limitsIn(e.Epoch))
	}
	its := p.limits.others[other.name]
	_, _, foreign := authorOf(its.writers, &e.Record, nil, nil)
	return its.refusesParts != nil || foreign != nil
}

// settle finds the application's earlier votes, if it replays the entry for a verification or after a skip.
// After a skip it casts none of its own, because the earlier state of any member may have voted.
func (t *round) settle() error {
	switch p := t.applier; {
	case p.dispatcher.verifies():
		tail, err := p.voteReader.log.Tail(p.running, consensus.Fast)
		if err == nil {
			err = p.voteReader.readTo(p.running, t.entry, tail)
		}
		t.settled, _ = p.voteReader.votes(t.entry, t.own)
		return err
	case t.lenient:
		p.voteReader.remote = true
		return t.await(func() []string {
			if t.settled = p.voteReader.decided(t.entry, t.own); t.settled.Complete() {
				return nil
			}
			return []string{p.name}
		})
	}
	return nil
}

// commands returns the parts that the application votes on, and its reading. A skipped entry keeps
// only the parts with an earlier yes, because the other participants may have committed. A forced
// skip keeps none.
func (t *round) commands(e *consensus.Entry) (commands []apps.Command, reading uint64) {
	p := t.applier
	parts, reading, malformed := decodeParts(&e.Record, p.name)
	author, origin, foreign := authorOf(t.limits.writers, &e.Record, nil, nil)
	first, _ := cutField(e.Record.Payload)
	t.transactions, t.refusal = len(parts[p.name]), cmp.Or(malformed, checkClaims(first, &t.limits.writers.Spec), t.limits.refusesParts, foreign, t.checkRanks())
	if t.refusal != nil {
		return nil, 0
	}
	skipped, forced := p.skips.has(e.LSN)
	if skipped {
		p.warnSkipped(e.LSN)
		t.refusal, reading = errSkipped, 0
	}
	for i, part := range parts[p.name] {
		c := t.limits.command(p.name, e, part, author, origin, t.awaited)
		c.Vote = &pendingVote{round: t, index: i}
		commands = append(commands, c)
	}
	nameClients(commands, first)
	return slices.DeleteFunc(commands, func(c apps.Command) bool {
		i := voteOf(c).index
		return skipped && (forced || !t.settled.Has(i) || t.settled.Refuses(i))
	}), reading
}

// checkRanks refuses an entry with two last agents, which would wait for each other.
func (t *round) checkRanks() error {
	p := t.applier
	if p.agent != nil && slices.ContainsFunc(t.entry.Apps, func(app string) bool { return app != p.name && p.dispatcher.opts.Last(app) }) {
		return apps.Classify(consensus.ErrInvalid, errors.New("only one application of a commit may vote last"))
	}
	return nil
}

// check returns an error if Apply has passed over a vote, which would count as a yes.
func (t *round) check(commands []apps.Command) error {
	passing := t.resumed
	for _, c := range commands {
		if passing = passing && !voteOf(c).cast; !voteOf(c).cast && !passing {
			return fmt.Errorf("no vote on transaction %d", voteOf(c).index)
		}
	}
	return nil
}

// close ends the entry, and hands a result or a refusedPart for each transaction to the proposer.
func (t *round) close(b apps.Batch, results []any) {
	p := t.applier
	if !p.dispatcher.verifies() {
		p.dispatcher.opts.Votes.Pass(p.name, t.entry.LSN, votes.MaxTransactions)
	}
	if p.agent != nil {
		p.agent.pass(b, results)
	}
	if !t.awaited {
		return
	}
	all := slices.Repeat([]any{refusedPart{t.refusal}}, t.transactions)
	for i, c := range b.Commands {
		if all[voteOf(c).index] = results[i]; voteOf(c).refusal != nil {
			all[voteOf(c).index] = refusedPart{voteOf(c).refusal}
		}
		if errors.Is(c.Meter.Err(), apps.ErrPostponed) {
			all[voteOf(c).index] = refusedPart{apps.ErrPostponed}
		}
	}
	p.proposer.resolve(b.Entries[0], all)
}

type refusedPart struct{ reason error }

// ErrWaits means that an application has waited for a participant for longer than Options.HangAfter.
var ErrWaits = errors.New("the application waits")

// A Wait is the reason why an application stands at an atomic entry.
type Wait struct {
	LSN   consensus.LSN
	For   []string // the applications whose votes are missing
	Since time.Time
}

// shortWait is longer than the way of a decision through the log.
const shortWait = 2 * time.Second

// Waits returns for whom the application waits, unless the wait is short.
func (p *Applier) Waits() (Wait, bool) {
	if w := p.waiting.Load(); w != nil && time.Since(w.Since) >= min(shortWait, p.dispatcher.opts.HangAfter) {
		return *w, true
	}
	return Wait{}, false
}

// await returns when no application is missing. There is no timeout, because another node may have
// committed.
func (t *round) await(missing func() []string) error {
	p := t.applier
	absent := missing()
	if absent == nil {
		return nil
	} else if p.dispatcher.verifies() {
		return fmt.Errorf("neither the log nor this node has the votes of %v yet; start the node once", absent)
	}
	since := time.Now()
	defer p.waiting.Store(nil)
	defer p.watchdog.resume()
	if p.applying != 0 { // if the process ends now, a participant is the cause
		p.opts.Applying(0)
		defer p.opts.Applying(p.applying)
	}
	return p.voteReader.await(p.running, t.entry, func() bool {
		if absent = missing(); absent != nil {
			p.waiting.Store(&Wait{t.entry.LSN, absent, since})
		}
		return absent == nil
	})
}
