package paxos

import (
	"cmp"
	"fmt"

	"ledgerd/consensus"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/store"
)

// A ballot names one campaign of one member. The zero ballot is below all others.
type ballot struct {
	round  uint64
	member int    // place in the spec
	nonce  uint64 // random number of the member's process (invariant 4)
}

func (b ballot) below(c ballot) bool {
	return cmp.Or(cmp.Compare(b.round, c.round), cmp.Compare(b.member, c.member), cmp.Compare(b.nonce, c.nonce)) < 0
}

// A vote is a value that a ballot has proposed for a slot.
type vote struct {
	slot   uint64
	ballot ballot
	value  []byte // an encoded group; empty: a no-op
}

// A message is one of the types below.
type message interface {
	code(*codec) // encodes or decodes the fields
}

// A request is a message that a proposer sends in its ballot.
type request interface {
	message
	in() ballot
}

// Requests.
type (
	prepare struct { // phase 1a
		ballot ballot
		from   uint64 // the first slot to report on
	}
	accept struct { // phase 2a
		vote
		chosen uint64 // as in commit
	}
	commit struct {
		ballot ballot
		chosen uint64 // all slots up to here are chosen, with this ballot's values if it proposed any
	}
	heartbeat struct {
		commit
		number  uint64 // ascending in a ballot
		stable  uint64 // log servers may drop the slots up to here
		working bool   // the proposer makes progress, so nobody should campaign
	}
)

// Answers of acceptors.
type (
	promise struct { // phase 1b
		ballot  ballot
		from    uint64 // as in the prepare
		dropped uint64 // all slots up to here are chosen, and their votes are not reported
		votes   []vote // by ascending slot
		more    bool   // the acceptor has further votes, after the last of these
	}
	accepted struct { // phase 2b
		ballot ballot
		slot   uint64
	}
	confirm struct { // the node has promised no higher ballot
		ballot ballot
		number uint64 // of the heartbeat
		synced uint64 // on a member: its log is durable up to this slot
	}
	reject struct {
		promised ballot
	}
)

// Consistent reads.
type (
	read struct {
		id       uint64 // leader.Node.Ask
		promised ballot // by the reader, which so confirms that ballot
	}
	tail struct {
		id     uint64
		chosen uint64
	}
)

// Elections.
type (
	canvass struct {
		base   consensus.Digest // of the log that the sender continues
		fitter bool             // the sender should replace a working leader
	}
	support struct {
		promised ballot
	}
)

// Catching up.
type (
	fetch struct {
		applied uint64        // slot
		next    consensus.LSN // the first entry that the sender lacks
	}
	entries struct {
		base    consensus.Digest // of the log that the sender continues
		applied uint64           // the slot that ends before next
		next    consensus.LSN
		list    []consensus.Entry // up to next
	}
	trimmed struct{} // the sender no longer has the entries
)

func (m *prepare) in() ballot { return m.ballot }
func (m *accept) in() ballot  { return m.ballot }
func (m *commit) in() ballot  { return m.ballot }

func (m *prepare) code(c *codec) { c.kind(1).ballot(&m.ballot).number(&m.from) }
func (m *promise) code(c *codec) {
	c.kind(2).ballot(&m.ballot).number(&m.from, &m.dropped).votes(&m.votes).flag(&m.more)
}
func (m *accept) code(c *codec)   { c.kind(3).vote(&m.vote).number(&m.chosen) }
func (m *accepted) code(c *codec) { c.kind(4).ballot(&m.ballot).number(&m.slot) }
func (m *commit) code(c *codec)   { c.kind(5).ballot(&m.ballot).number(&m.chosen) }
func (m *heartbeat) code(c *codec) {
	c.kind(6).ballot(&m.ballot).number(&m.chosen, &m.number, &m.stable).flag(&m.working)
}
func (m *confirm) code(c *codec) { c.kind(7).ballot(&m.ballot).number(&m.number, &m.synced) }
func (m *reject) code(c *codec)  { c.kind(8).ballot(&m.promised) }
func (m *read) code(c *codec)    { c.kind(9).varint(&m.id).ballot(&m.promised) }
func (m *tail) code(c *codec)    { c.kind(10).varint(&m.id).number(&m.chosen) }
func (m *canvass) code(c *codec) { c.kind(11).digest(&m.base).flag(&m.fitter) }
func (m *support) code(c *codec) { c.kind(12).ballot(&m.promised) }
func (m *fetch) code(c *codec)   { c.kind(13).number(&m.applied).lsn(&m.next) }
func (m *entries) code(c *codec) {
	c.kind(14).digest(&m.base).number(&m.applied).lsn(&m.next).entries(&m.list)
}
func (m *trimmed) code(c *codec) { c.kind(15) }

// newMessage returns an empty message of a kind, or nil.
func newMessage(kind byte) message {
	switch kind {
	case 1:
		return new(prepare)
	case 2:
		return new(promise)
	case 3:
		return new(accept)
	case 4:
		return new(accepted)
	case 5:
		return new(commit)
	case 6:
		return new(heartbeat)
	case 7:
		return new(confirm)
	case 8:
		return new(reject)
	case 9:
		return new(read)
	case 10:
		return new(tail)
	case 11:
		return new(canvass)
	case 12:
		return new(support)
	case 13:
		return new(fetch)
	case 14:
		return new(entries)
	case 15:
		return new(trimmed)
	}
	return nil
}

// wire is a message as a leader.Message.
type wire struct{ message }

func (w wire) Encode(dst []byte) []byte { return encode(dst, w.message) }

// decodeMessage decodes a message, and checks it as far as that needs no state. Values and payloads
// point into b. The error is ErrInvalid or ErrTooLarge.
func decodeMessage(b []byte) (m message, err error) {
	if len(b) > 0 {
		m = newMessage(b[0])
	}
	if m == nil {
		return nil, fmt.Errorf("%w: message of an unknown kind", consensus.ErrInvalid)
	}
	if err := decode(b, m); err != nil {
		return nil, err
	}
	switch m := m.(type) {
	case *accept:
		if m.slot > m.chosen+maxWindow {
			return nil, fmt.Errorf("%w: proposal for slot %d, but only %d are chosen", consensus.ErrInvalid, m.slot, m.chosen)
		}
		return m, validVotes([]vote{m.vote}, 1)
	case *promise:
		if m.more && len(m.votes) == 0 {
			return nil, fmt.Errorf("%w: empty page of votes", consensus.ErrInvalid)
		}
		return m, validVotes(m.votes, m.from)
	}
	return m, nil
}

// validVotes checks that the slots ascend from a slot on, and that the values can be applied.
func validVotes(votes []vote, from uint64) error {
	for _, v := range votes {
		if v.slot < from {
			return fmt.Errorf("%w: vote for slot %d, want at least %d", consensus.ErrInvalid, v.slot, from)
		}
		if _, err := itemsOf(v.value); err != nil {
			return fmt.Errorf("slot %d: %w", v.slot, err)
		}
		from = v.slot + 1
	}
	return nil
}

// itemsOf decodes the value of a slot.
func itemsOf(value []byte) ([]store.Item, error) {
	if len(value) == 0 {
		return nil, nil
	}
	return leader.DecodeGroup(value)
}
