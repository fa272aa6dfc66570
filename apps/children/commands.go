package children

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/diskstate"
	"ledgerd/apps/kit/outcome"
	"ledgerd/consensus"
)

const (
	// window is the time before its deadline in which an id can get a stored outcome, in milliseconds. An outcome stays
	// at least until its deadline.
	window = uint64(time.Minute/time.Millisecond) + 5000
	// minAge gives each party the time to read an outcome, even if the sender calls it settled too early.
	minAge = 10 * time.Minute
	// sweepSteps is the number of old outcomes that one command looks at.
	sweepSteps = 8

	abortSuffix = "/aborts" // of a payer, for its second queue
	ledgerApp   = "ledger"
)

const clockKey, commitPrefix, abortPrefix, accountPrefix, queuePrefix, itemPrefix = "clock", "c/", "x/", "a/", "p/", "q/"

func keyOf(prefix string, child consensus.NetworkID, key outcome.Key) string {
	return prefix + string(child[:]) + string(key[:])
}

func accountKey(child consensus.NetworkID, sender string) string {
	return accountPrefix + string(child[:]) + sender
}

func itemKey(payer string, number uint64) string {
	return string(binary.BigEndian.AppendUint64([]byte(itemPrefix+payer+"\x00"), number))
}

// A clock is the time and the history of the last command.
type clock struct {
	UnixMilli uint64
	Basis     consensus.Digest // basisOf its segments
	Timeline  consensus.Digest // invariant 2
}

// basisOf returns the identity of the last segment that may have taken outcomes away, or zero.
func basisOf(segments []consensus.Segment) (basis consensus.Digest) {
	for i, seg := range segments {
		if seg.Recovery != 0 || apply.Replaces(segments, i, App) {
			basis = seg.Identity
		}
	}
	return basis
}

// current reports whether the clock has the timeline of the last of the segments.
func (c clock) current(segments []consensus.Segment) bool {
	return c.Timeline != consensus.Digest{} && c.Basis == basisOf(segments)
}

type queue struct{ First, Next uint64 }

// An item is a stored outcome in the queue of its payer.
type item struct {
	Child    consensus.NetworkID
	Key      outcome.Key
	Stored   uint64 // the log's time
	Deadline uint64
}

// A getter returns the value of a key, or nil.
type getter func(key string) []byte

func read[T any](get getter, key string) (value T, found bool) {
	text := get(key)
	return value, text != nil && json.Unmarshal(text, &value) == nil
}

// stateOf returns the outcome of an id, by the table in the package's comment. The state may change between two
// calls of get, so it reads a key before those that later commands change instead.
func stateOf(get getter, segments []consensus.Segment, id outcome.ID) outcome.State {
	now, _ := read[clock](get, clockKey)
	wanted := id.Commit(0, 0)
	switch {
	case get(keyOf(commitPrefix, id.Child, wanted.Key)) != nil:
		return outcome.Committed
	case !now.current(segments) || id.Timeline != now.Timeline:
		return outcome.Forgotten
	case get(keyOf(abortPrefix, id.Child, wanted.Key)) != nil:
		return outcome.Aborted
	}
	switch account, _ := read[outcome.Account](get, accountKey(id.Child, id.Sender)); {
	case account.Forgotten.Covers(wanted):
		return outcome.Forgotten
	case now.UnixMilli > id.Deadline:
		return outcome.Aborted
	}
	return outcome.Open
}

// A change applies the commands of one entry.
type change struct {
	tx       *diskstate.Tx
	entry    *consensus.Entry
	segments []consensus.Segment // up to the entry's
	limits   limits
	parts    map[string][][]byte // of an atomic entry; nil before its first command
}

// An abortResult is the result of a command outside of an atomic commit.
type abortResult struct{}

func (c *change) set(key string, value any) {
	text, _ := json.Marshal(value) // only numbers and texts
	c.tx.Set(key, text)
}

func (c *change) apply(command apps.Command) any {
	now, _ := read[clock](c.tx.Get, clockKey)
	if now.UnixMilli = c.entry.UnixMilli; !now.current(c.segments) {
		now.Basis, now.Timeline = basisOf(c.segments), c.entry.Digest
	}
	c.set(clockKey, now)
	if command.Vote == nil && string(command.Payload) == tick {
		return abortResult{}
	}
	p, err := decode(command.Payload)
	if err != nil {
		return err
	}
	// The member that forwards an observer's command could name any observer.
	isSender := command.Origin == "" && p.ID.Sender == outcome.SenderOf(command.Author, command.Client)
	if isSender && command.Vote != nil {
		c.settle(p) // first, so that it can make room
	}
	payer := command.Payer(&c.segments[len(c.segments)-1].Spec)
	room := c.sweep(payer, minAge, c.limits.retention)
	roomToAbort := c.sweep(payer+abortSuffix, 0, 0)
	open, early := stateOf(c.tx.Get, c.segments, p.ID) == outcome.Open, p.ID.Deadline > now.UnixMilli+window
	switch {
	case command.Vote == nil:
		if open && isSender && !early && roomToAbort {
			c.tx.Set(keyOf(abortPrefix, p.ID.Child, p.ID.Key()), []byte{})
			c.enqueue(payer+abortSuffix, item{p.ID.Child, p.ID.Key(), now.UnixMilli, p.ID.Deadline})
		}
		return abortResult{}
	case !isSender:
		return fmt.Errorf("%w: only %q may send this commit, and only as a member", access.ErrDenied, p.ID.Sender)
	case p.ID.Timeline != now.Timeline:
		return fmt.Errorf("%w: the parent was restored after this commit had begun", apps.ErrConflict)
	case now.UnixMilli > p.ID.Deadline:
		return fmt.Errorf("%w: the commit has reached the parent %d ms after its deadline", apps.ErrConflict, now.UnixMilli-p.ID.Deadline)
	case early:
		return fmt.Errorf("%w: the deadline is more than a minute ahead of the parent's log; check the clocks", consensus.ErrInvalid)
	case !open:
		return fmt.Errorf("%w: the commit has an outcome", apps.ErrExists)
	case !room:
		return fmt.Errorf("%w: %s has %d outcomes that are recent or not settled; the administrators can raise %s.max_outcomes", apps.ErrQuota, payer, c.limits.outcomes, App)
	}
	return c.commit(p, payer, command.Vote.Index())
}

// settle notes what a sender calls settled. That never covers the part's own commit, so each account keeps a commit,
// which counts for its payer. A restored child may go back in time, so the last word counts, and not the highest.
func (c *change) settle(p outcome.Part) {
	key := accountKey(p.ID.Child, p.ID.Sender)
	if account, _ := read[outcome.Account](c.tx.Get, key); p.Settled != 0 {
		account.Settled = min(p.Settled, p.ID.Time)
		c.set(key, account)
	}
}

// commit stores a commit, if the entry has the parts that its id names (invariant 3).
func (c *change) commit(p outcome.Part, payer string, index int) any {
	if c.parts == nil {
		c.parts, _ = apply.PartsOf(c.entry.Record) // the dispatcher has decoded them
	}
	var transaction consensus.Digest
	if signed := c.parts[ledgerApp]; signed != nil {
		transaction = outcome.TransactionHash(signed[index])
	}
	if p.ID.Apps != c.entry.Record.App || p.ID.Transaction != transaction {
		return fmt.Errorf("%w: the id names other applications or another transaction than the commit has", consensus.ErrInvalid)
	}
	commit := p.ID.Commit(c.entry.LSN, index)
	c.set(keyOf(commitPrefix, p.ID.Child, commit.Key), commit)
	c.enqueue(payer, item{p.ID.Child, commit.Key, c.entry.UnixMilli, commit.Deadline})

	account, _ := read[outcome.Account](c.tx.Get, accountKey(p.ID.Child, p.ID.Sender))
	account.Child, account.Sender, account.Last = p.ID.Child, p.ID.Sender, c.entry.UnixMilli
	account.Commits++
	for _, parts := range c.parts {
		account.Bytes += uint64(len(parts[index]))
	}
	c.set(accountKey(p.ID.Child, p.ID.Sender), account)
	return commit.Key
}

func (c *change) enqueue(payer string, it item) {
	q, _ := read[queue](c.tx.Get, queuePrefix+payer)
	c.set(itemKey(payer, q.Next), it)
	q.Next++
	c.set(queuePrefix+payer, q)
}

// sweep deletes a payer's oldest outcomes, and reports whether there is room for a new one. An outcome that must stay
// moves to the end of the queue. The outcomes stay for the time keep, or for least if room is short.
func (c *change) sweep(payer string, least, keep time.Duration) (room bool) {
	for step := 0; ; step++ {
		q, _ := read[queue](c.tx.Get, queuePrefix+payer)
		count, keep := int(q.Next-q.First), keep
		if count >= c.limits.outcomes-c.limits.outcomes/8 {
			keep = least
		}
		it, found := read[item](c.tx.Get, itemKey(payer, q.First))
		if !found || step == sweepSteps || c.entry.UnixMilli < it.Stored+uint64(keep.Milliseconds()) || c.entry.UnixMilli <= it.Deadline {
			return count < c.limits.outcomes
		}
		c.tx.Set(itemKey(payer, q.First), nil)
		q.First++
		if c.set(queuePrefix+payer, q); !c.forget(it) {
			c.enqueue(payer, it)
		}
	}
}

// forget deletes an outcome after its deadline, or reports false if a child may still need it (invariant 4).
func (c *change) forget(it item) bool {
	commit, committed := read[outcome.Commit](c.tx.Get, keyOf(commitPrefix, it.Child, it.Key))
	if !committed {
		c.tx.Set(keyOf(abortPrefix, it.Child, it.Key), nil) // the clock says the same now
		return true
	}
	account, _ := read[outcome.Account](c.tx.Get, accountKey(it.Child, commit.Sender))
	if commit.Time() >= account.Settled {
		return false
	}
	account.Forgotten = outcome.Horizon{Time: max(account.Forgotten.Time, commit.Time()), Deadline: max(account.Forgotten.Deadline, commit.Deadline)}
	c.set(accountKey(it.Child, commit.Sender), account)
	c.tx.Set(keyOf(commitPrefix, it.Child, it.Key), nil)
	return true
}
