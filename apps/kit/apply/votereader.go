package apply

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply/votes"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// A counter counts the vote records in the entries of the log.
type counter struct {
	log     apps.LogReader
	tally   votes.Tally
	segment consensus.Segment // of the last entry
	off     bool              // that segment refuses all transactions
}

// count takes the next entry. It calls complete for each atomic entry whose last vote is decided there.
func (c *counter) count(e *consensus.Entry, complete func(*votes.Entry)) {
	r := &e.Record
	if r.App != consensus.AppAtomic && !consensus.IsAtomic(r.App) {
		return
	}
	if c.segment.Epoch != e.Epoch {
		segments := c.log.Segments()[:e.Epoch]
		c.segment, c.off = segments[e.Epoch-1], atomicIn(segments) != nil
	}
	if r.App != consensus.AppAtomic {
		open := votes.NewEntry(e)
		if c.tally[e.LSN] = open; c.off {
			open.Decided = slices.Repeat([]votes.Votes{{Cast: votes.MaxTransactions, No: votes.First(votes.MaxTransactions)}}, len(open.Apps))
			complete(open)
		}
		return
	}
	member := ""
	if m, signed := c.segment.Spec.MemberByID(r.Author); r.Forwarded() || !signed && c.segment.Spec.HasAuthors() {
		return
	} else if signed {
		member = m.String()
	}
	if checkClaims(r.Payload, &c.segment.Spec) != nil {
		return
	}
	commands, _, _ := decodeRecord(r.Payload) // a malformed record has none
	for _, command := range commands {
		for voteRecord := range votes.Records(command[:min(len(command), maxVoteBytes)]) {
			if open := c.tally.Count(&c.segment, member, voteRecord); open != nil && open.Complete() {
				complete(open)
			}
		}
	}
}

// A voteReader finds the votes on atomic entries, by ascending LSN. It asks this node first, and then reads
// the log after the entry. So no node stores the decisions, and a replay finds them all.
type voteReader struct {
	counter
	local  *votes.Local
	next   consensus.LSN // the first entry that is not counted
	remote bool          // the last wait has needed the log
}

func (h *Dispatcher) newVoteReader() *voteReader {
	q := &voteReader{counter: counter{log: h.log, tally: make(votes.Tally)}, local: h.opts.Votes}
	if h.verifies() {
		q.log = h.opts.Verify
	}
	return q
}

// decided returns the votes of an application in the log, as far as it has been read.
func (q *voteReader) decided(e *votes.Entry, app int) votes.Votes {
	if counted := q.tally[e.LSN]; counted != nil {
		return counted.Decided[app]
	}
	return votes.Votes{}
}

// votes returns the known votes of an application, and whether this node has seen it reach the entry.
func (q *voteReader) votes(e *votes.Entry, app int) (_ votes.Votes, reached bool) {
	seen, reached := q.local.Of(e.Apps[app], e)
	return q.decided(e, app).Or(seen), reached
}

// readLimit is the number of entries that an inquiry reads at a time.
const readLimit = 256

// read counts further entries from e on, and waits if there are none.
func (q *voteReader) read(ctx context.Context, e *votes.Entry) error {
	q.next = max(q.next, e.LSN)
	maps.DeleteFunc(q.tally, func(lsn consensus.LSN, _ *votes.Entry) bool { return lsn < e.LSN })
	entries, err := q.log.FollowApp(ctx, consensus.AppAtomic, q.next, readLimit)
	for i := range entries {
		if r := &entries[i].Record; r.App == consensus.AppAtomic && r.Dropped != nil {
			return fmt.Errorf("%w: the decisions at lsn %d were dropped", consensus.ErrTrimmed, q.next)
		}
		q.count(&entries[i], func(*votes.Entry) {})
		q.next++
	}
	return err
}

func (q *voteReader) complete(e *votes.Entry) bool {
	return q.tally[e.LSN] != nil && q.tally[e.LSN].Complete()
}

// readTo reads until all votes on an entry are decided, or the entries before end are counted.
func (q *voteReader) readTo(ctx context.Context, e *votes.Entry, end consensus.LSN) (err error) {
	for err == nil && !q.complete(e) && max(q.next, e.LSN) < end {
		err = q.read(ctx, e)
	}
	return err
}

// localPatience is how long an inquiry waits for this node's applications before it reads the log too.
const localPatience = 20 * time.Millisecond

// await returns when enough, which looks at the votes on an entry, returns true.
func (q *voteReader) await(ctx context.Context, e *votes.Entry, enough func() bool) error {
	patience := time.NewTimer(localPatience)
	defer patience.Stop()
	for ctx.Err() == nil {
		changed := q.local.Changed()
		if enough() {
			q.remote = q.remote && q.complete(e)
			return nil
		}
		if !q.remote {
			select {
			case <-patience.C:
				q.remote = true
			case <-changed:
			case <-ctx.Done():
			}
			continue
		}
		reading, cancel := wait.Until(ctx, changed)
		err, interrupted := q.read(reading, e), reading.Err() != nil
		if cancel(); err != nil && !interrupted {
			return fmt.Errorf("read the decisions on lsn %d: %w", e.LSN, err)
		}
	}
	return ctx.Err()
}

// A Verdict is what is known about a transaction. It has committed if it is decided without refusers.
type Verdict struct {
	Decided  bool
	Refusers []string
}

func (q *voteReader) verdict(e *votes.Entry, index int) (v Verdict) {
	all := true
	for i, app := range e.Apps {
		known, _ := q.votes(e, i)
		if all = all && known.Has(index); known.Refuses(index) {
			v.Refusers = append(v.Refusers, app)
		}
	}
	v.Decided = all || v.Refusers != nil
	return v
}

// awaitVerdict waits until a transaction of the entry at lsn is decided.
func (h *Dispatcher) awaitVerdict(ctx context.Context, lsn consensus.LSN, index int) (v Verdict, err error) {
	entries, err := h.log.FollowApp(ctx, consensus.AppAtomic, lsn, 1)
	if err != nil {
		return v, err
	}
	if !consensus.IsAtomic(entries[0].Record.App) || index < 0 || index >= votes.MaxTransactions {
		return v, fmt.Errorf("%w: lsn %d has no transaction %d", consensus.ErrInvalid, lsn, index)
	}
	q, e := h.newVoteReader(), votes.NewEntry(&entries[0])
	err = q.await(ctx, e, func() bool { v = q.verdict(e, index); return v.Decided })
	return v, err
}

// Outcome waits until a transaction of an atomic entry is decided, and reports whether it has committed.
// index is the Vote.Index of a part. Errors: ctx's, and consensus.ErrTrimmed if the entry is trimmed.
func (h *Dispatcher) Outcome(ctx context.Context, lsn consensus.LSN, index int) (committed bool, err error) {
	v, err := h.awaitVerdict(ctx, lsn, index)
	return err == nil && v.Refusers == nil, err
}

// Verdicts reads the outcomes of atomic entries for people, by ascending LSN. It is for one goroutine.
type Verdicts struct{ voteReader *voteReader }

// Verdicts returns a new reader.
func (h *Dispatcher) Verdicts() *Verdicts { return &Verdicts{h.newVoteReader()} }

// maxSearch bounds the entries after an atomic one that Verdicts.Of reads.
const maxSearch = 1 << 16

// Of returns the verdicts on the first transactions of an atomic entry. It does not wait for new entries.
func (v *Verdicts) Of(ctx context.Context, entry consensus.Entry, transactions int) ([]Verdict, error) {
	q, e := v.voteReader, votes.NewEntry(&entry)
	tail, err := q.log.Tail(ctx, consensus.Fast)
	if err == nil {
		err = q.readTo(ctx, e, min(tail, e.LSN+maxSearch))
	}
	all := make([]Verdict, min(transactions, votes.MaxTransactions))
	for i := range all {
		all[i] = q.verdict(e, i)
	}
	return all, err
}
