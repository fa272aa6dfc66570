package view

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/view/votes"
)

// A Ballot belongs to a command that is a part of a transaction. Apply tries the command, and votes once
// on it before the next command. A vote must be a function of the state and of the command. The errors
// of the methods are errors of Apply, which must then store nothing of the command.
type Ballot struct {
	poll    *poll
	index   int
	cast    bool
	refusal error
}

// Index returns the place of the transaction in its entry.
func (b *Ballot) Index() int { return b.index }

// Vote says that the application can apply its part, or with a refusal why it cannot. It waits for the
// other applications, and reports whether all agree. Otherwise the part must leave no trace. The refusal
// goes to the client.
func (b *Ballot) Vote(refusal error) (commit bool, err error) {
	if err := b.Cast(refusal); err != nil || b.refusal != nil {
		return false, err
	}
	return b.Others()
}

// Cast is Vote without the wait, for an application that learns the outcome later (Host.Outcome).
func (b *Ballot) Cast(refusal error) error {
	t, no := b.poll, refusal != nil
	p := t.player
	if err := p.running.Err(); err != nil { // Apply has hung, and the node has given the state up
		return err
	}
	b.cast, b.refusal = true, refusal
	if t.settled.Has(b.index) && t.settled.Refuses(b.index) != no {
		if !t.lenient {
			return fmt.Errorf("%w on transaction %d than this replica (%v)", ErrOtherVote, b.index, cmp.Or(refusal, errors.New("yes")))
		}
		if no = !no; !no {
			p.host.opts.Logger.Warn("a committed part no longer fits after a skip, and is dropped", "app", p.name, "lsn", uint64(t.entry.LSN), "transaction", b.index, "err", refusal)
		}
		b.refusal = cmp.Or(refusal, errSkipped)
	}
	if p.host.verifies() {
		return nil
	}
	return p.host.opts.Votes.Cast(p.name, t.entry, b.index, no)
}

// Others waits for the other applications, and reports whether they all agree. Only the Essential
// application may call it before its own vote, because two callers would wait for each other. The
// ledger does so, and never has to undo a transaction.
func (b *Ballot) Others() (agree bool, err error) {
	t := b.poll
	err = t.await(func() (missing []string) {
		for i, app := range t.entry.Apps {
			switch v, _ := t.player.inquiry.votes(t.entry, i); {
			case i == t.own:
			case v.Refuses(b.index):
				agree = false
				return nil
			case !v.Has(b.index):
				missing = append(missing, app)
			}
		}
		agree = missing == nil
		return missing
	})
	return agree, err
}

// ErrOtherVote is the consensus.ErrDiverged of a replica that contradicts its application's vote in the log.
var ErrOtherVote = fmt.Errorf("%w: the log has another vote", consensus.ErrDiverged)

var errSkipped = errors.New("the administrators have skipped a record")

// A poll is an atomic entry while one application plays it.
type poll struct {
	player  *Player
	entry   *votes.Entry
	own     int // the application's place in entry.Apps
	awaited bool

	// settled are the application's votes that others may have acted on. Another vote is a divergence,
	// unless a skip has changed the state: then the poll is lenient, and the settled vote stands.
	settled votes.Votes
	lenient bool

	transactions int   // 0 if the record is void
	refusal      error // of the transactions without a command
	resumed      bool  // the state holds a part of the batch, whose ballots the application passes over
}

// openPoll returns the batch of an atomic entry. The host refuses the parts that the application must
// not see. For the others it waits until the partners have reached the entry, so that a long wait
// holds no lock of the application.
func (p *Player) openPoll(entries []consensus.Entry) (b Batch, t *poll, err error) {
	e := &entries[0]
	if p.share.epoch != e.Epoch {
		p.share = p.shareIn(e.Epoch)
	}
	if p.share.first != p.first || p.share.skips > len(p.skips) {
		return b, nil, fmt.Errorf("%w: a removal or a skip has replaced this state", ErrStopped)
	}
	t = &poll{player: p, entry: votes.NewEntry(e), awaited: p.proposer.recognize(e)}
	t.own = slices.Index(t.entry.Apps, p.name)
	anchor, _ := p.app.Anchor()
	t.resumed = anchor == e.LSN
	if err := t.settle(); err != nil {
		return b, nil, err
	}
	commands, reading := t.commands(e)
	b = Batch{Entries: entries, Commands: commands, Clock: p.timer.get()}
	if !p.opts.Unbatched {
		b.Clock = b.Clock.follow(e, reading)
		b.SetMeters(p.share.quota)
	}
	if p.host.verifies() {
		return b, t, nil
	}
	unplayed := votes.First(votes.MaxTransactions)
	for _, c := range commands {
		unplayed &^= 1 << c.Ballot.index
	}
	no := unplayed
	if t.lenient {
		no &= t.settled.No
	} else if t.refusal == nil {
		no = 0 // there are no such transactions
	}
	if err := p.host.opts.Votes.Reach(p.name, t.entry, unplayed, no); err != nil || len(commands) == 0 || p.opts.Parts.Casts {
		return b, t, err
	}
	err = t.await(func() (missing []string) {
		for i, app := range t.entry.Apps {
			if v, reached := p.inquiry.votes(t.entry, i); !reached && !v.Complete() && i != t.own {
				missing = append(missing, app)
			}
		}
		return missing
	})
	t.settled = t.settled.Or(p.inquiry.decided(t.entry, t.own))
	return b, t, err
}

// settle finds the application's earlier votes, if it replays the entry for a verification or after a skip.
// After a skip it casts none of its own, because the earlier state of any member may have voted.
func (t *poll) settle() error {
	p, lsn := t.player, t.entry.LSN
	t.lenient = slices.ContainsFunc(p.skips, func(s skip) bool { return s.lsn <= lsn && lsn < s.base })
	switch {
	case p.host.verifies():
		tail, err := p.inquiry.log.Tail(p.running, consensus.Fast)
		if err == nil {
			err = p.inquiry.readTo(p.running, t.entry, tail)
		}
		t.settled, _ = p.inquiry.votes(t.entry, t.own)
		return err
	case t.lenient:
		p.inquiry.remote = true
		return t.await(func() []string {
			if t.settled = p.inquiry.decided(t.entry, t.own); t.settled.Complete() {
				return nil
			}
			return []string{p.name}
		})
	}
	return nil
}

// commands returns the parts that the application votes on, and its reading. A skipped entry keeps
// only the parts with an earlier yes, because the partners may have committed. A forced skip keeps none.
func (t *poll) commands(e *consensus.Entry) (commands []Command, reading uint64) {
	p := t.player
	parts, reading, malformed := decodeParts(&e.Record, p.name)
	author, origin, foreign := p.share.writers.of(&e.Record, nil, nil)
	t.transactions, t.refusal = len(parts[p.name]), cmp.Or(malformed, p.share.refusesParts, foreign)
	if t.refusal != nil {
		return nil, 0
	}
	skipped, forced := p.skips.has(e.LSN)
	if skipped {
		p.warnSkipped(e.LSN)
		t.refusal, reading = errSkipped, 0
	}
	for i, part := range parts[p.name] {
		if !skipped || !forced && t.settled.Has(i) && !t.settled.Refuses(i) {
			c := p.share.command(e, part, author, origin, t.awaited)
			c.Ballot = &Ballot{poll: t, index: i}
			commands = append(commands, c)
		}
	}
	return commands, reading
}

// check returns an error if Apply has passed over a ballot, which would count as a yes.
func (t *poll) check(commands []Command) error {
	passing := t.resumed
	for _, c := range commands {
		if passing = passing && !c.Ballot.cast; !c.Ballot.cast && !passing {
			return fmt.Errorf("no vote on transaction %d", c.Ballot.index)
		}
	}
	return nil
}

// close ends the entry, and hands a result or a refusedPart for each transaction to the proposer.
func (t *poll) close(b Batch, results []any) {
	p := t.player
	if !p.host.verifies() {
		p.host.opts.Votes.Pass(p.name, t.entry.LSN, votes.MaxTransactions)
	}
	if !t.awaited {
		return
	}
	all := slices.Repeat([]any{refusedPart{t.refusal}}, t.transactions)
	for i, c := range b.Commands {
		if all[c.Ballot.index] = results[i]; c.Ballot.refusal != nil {
			all[c.Ballot.index] = refusedPart{c.Ballot.refusal}
		}
		if errors.Is(c.Meter.Err(), ErrPostponed) {
			all[c.Ballot.index] = refusedPart{ErrPostponed}
		}
	}
	p.proposer.resolve(b.Entries[0], all)
}

type refusedPart struct{ reason error }

// ErrWaits means that an application has waited for a partner for longer than Options.HangAfter.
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
func (p *Player) Waits() (Wait, bool) {
	if w := p.waiting.Load(); w != nil && time.Since(w.Since) >= min(shortWait, p.host.opts.HangAfter) {
		return *w, true
	}
	return Wait{}, false
}

// await returns when no application is missing. There is no timeout, because another node may have
// committed.
func (t *poll) await(missing func() []string) error {
	p := t.player
	absent := missing()
	if absent == nil {
		return nil
	} else if p.host.verifies() {
		return fmt.Errorf("neither the log nor this node has the votes of %v yet; start the node once", absent)
	}
	if p.applying != 0 { // if the process ends now, a partner is the cause
		p.opts.Applying(0)
		defer p.opts.Applying(p.applying)
	}
	since := time.Now()
	defer p.waiting.Store(nil)
	defer p.watchdog.resume()
	return p.inquiry.await(p.running, t.entry, func() bool {
		if absent = missing(); absent != nil {
			p.waiting.Store(&Wait{t.entry.LSN, absent, since})
		}
		return absent == nil
	})
}
