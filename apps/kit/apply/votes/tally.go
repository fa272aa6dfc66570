package votes

import (
	"encoding/binary"
	"iter"
	"math/bits"
	"slices"

	"ledgerd/consensus"
)

// MaxTransactions bounds the transactions of an atomic entry.
const MaxTransactions = 64

// Votes are the known votes of one application on one entry. The zero value has none.
type Votes struct {
	Cast int    // on so many transactions, from the first on; MaxTransactions after the entry's end
	No   uint64 // bit i: the application has refused transaction i
}

// First returns the bits of the first n transactions.
func First(n int) uint64 { return 1<<n - 1 }

// Has reports whether the vote on transaction i is known.
func (v Votes) Has(i int) bool { return i < v.Cast }

// Refuses reports whether the vote on transaction i is known, and is no.
func (v Votes) Refuses(i int) bool { return v.No>>i&1 == 1 }

// Complete reports whether all votes are known.
func (v Votes) Complete() bool { return v.Cast == MaxTransactions }

// Or returns v, with the further votes of other.
func (v Votes) Or(other Votes) Votes {
	return Votes{max(v.Cast, other.Cast), v.No | other.No&^First(v.Cast)}
}

// Contradicts reports whether both know a vote, and differ in it.
func (v Votes) Contradicts(other Votes) bool { return v.shared(other) < min(v.Cast, other.Cast) }

// shared returns the number of equal votes from the first on.
func (v Votes) shared(other Votes) int {
	return min(v.Cast, other.Cast, bits.TrailingZeros64(v.No^other.No))
}

// A Record is what a member says about the votes of an application.
type Record struct {
	LSN consensus.LSN
	App int // index in Entry.Apps
	Votes
	Gone bool // the state is removed or replaced, and will cast no more votes on this member
	// Abstains means that the member will never say yes to transaction Cast, unless the log does.
	// Such a record has no votes.
	Abstains bool
}

const goneBit, abstainsBit = 0x80, 0x80

// Append appends the encoded vote record to a command.
func (c Record) Append(command []byte) []byte {
	app, cast := byte(c.App), byte(c.Cast)
	if c.Abstains {
		app |= abstainsBit
	}
	if c.Gone {
		cast |= goneBit
	}
	return binary.AppendUvarint(append(binary.AppendUvarint(command, uint64(c.LSN)), app, cast), c.No)
}

// Records yields the vote records of a command, as far as it is well-formed.
func Records(command []byte) iter.Seq[Record] {
	return func(yield func(Record) bool) {
		for rest := command; ; {
			lsn, n := binary.Uvarint(rest)
			if n <= 0 || len(rest) < n+2 {
				return
			}
			no, m := binary.Uvarint(rest[n+2:])
			c := Record{consensus.LSN(lsn), int(rest[n] &^ abstainsBit), Votes{int(rest[n+1] &^ goneBit), no}, rest[n+1]&goneBit != 0, rest[n]&abstainsBit != 0}
			if m <= 0 || c.Cast > MaxTransactions || no&^First(c.Cast) != 0 || !yield(c) {
				return
			}
			rest = rest[n+2+m:]
		}
	}
}

// An Entry is an atomic entry, with what the log says about its votes.
type Entry struct {
	LSN     consensus.LSN
	Digest  consensus.Digest
	Apps    []string
	Decided []Votes // in the order of Apps

	epoch       consensus.Epoch     // of the vote records
	voteRecords []map[string]Record // in the order of Apps; the last vote record of each member
	abstentions map[string]Record   // the last one of each member
}

// NewEntry returns an atomic entry without vote records.
func NewEntry(e *consensus.Entry) *Entry {
	apps := consensus.AppsOf(e.Record.App)
	return &Entry{LSN: e.LSN, Digest: e.Digest, Apps: apps, Decided: make([]Votes, len(apps))}
}

// Complete reports whether all votes are decided.
func (e *Entry) Complete() bool {
	return !slices.ContainsFunc(e.Decided, func(v Votes) bool { return !v.Complete() })
}

// Has reports whether a vote record is the member's last one in an epoch.
func (e *Entry) Has(epoch consensus.Epoch, member string, c Record) bool {
	return e.epoch == epoch && (e.voteRecords[c.App][member] == c || e.abstentions[member] == c)
}

// A Tally has the atomic entries whose vote records are counted, by LSN.
type Tally map[consensus.LSN]*Entry

// Count counts the vote record of a member of seg, and returns the vote record's entry or nil. Only
// the vote records of one segment count together, because the next segment may trust a single member.
func (t Tally) Count(seg *consensus.Segment, member string, c Record) *Entry {
	e := t[c.LSN]
	if e == nil || c.App >= len(e.Apps) || e.Decided[c.App].Complete() {
		return nil
	}
	if e.epoch != seg.Epoch {
		e.epoch, e.voteRecords, e.abstentions = seg.Epoch, make([]map[string]Record, len(e.Apps)), nil
	}
	defer e.countAbstentions(seg, c.App)
	if c.Abstains {
		if e.abstentions == nil {
			e.abstentions = make(map[string]Record)
		}
		e.abstentions[member] = c
		return e
	}
	if e.voteRecords[c.App] == nil {
		e.voteRecords[c.App] = make(map[string]Record)
	}
	voteRecords, decided := e.voteRecords[c.App], &e.Decided[c.App]
	voteRecords[member] = c
	var shared []int
	gone := 0
	for _, other := range voteRecords {
		if shared = append(shared, c.shared(other.Votes)); other.Gone {
			gone++
		}
	}
	if byzantine := seg.Spec.MaxByzantine(); len(shared) > byzantine && !c.Contradicts(*decided) {
		slices.Sort(shared)
		cast := shared[len(shared)-1-byzantine]
		*decided = decided.Or(Votes{cast, c.No & First(cast)})
	}
	if gone >= max(len(seg.Spec.Members), 1) {
		*decided = decided.Or(Votes{MaxTransactions, First(MaxTransactions)})
	}
	return e
}

// countAbstentions makes the next vote of an application a no, if no member can have cast it (invariant 5).
func (e *Entry) countAbstentions(seg *consensus.Segment, app int) {
	decided, members := &e.Decided[app], 0
	for member, c := range e.abstentions {
		if c.App == app && c.Cast == decided.Cast && !e.voteRecords[app][member].Gone {
			members++
		}
	}
	if members == 0 || decided.Complete() {
		return
	}
	for _, c := range e.voteRecords[app] {
		if c.Gone {
			members++
		}
	}
	if members >= len(seg.Spec.Members) {
		*decided = decided.Or(Votes{decided.Cast + 1, 1 << decided.Cast})
	}
}
