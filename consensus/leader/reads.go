package leader

import (
	"errors"
	"slices"
)

// errOverloaded: too many reads of the tail wait already.
var errOverloaded = errors.New("overloaded")

// A Read asks for a tail that is not below any acknowledged append. Done is called once, when the
// replica has got there.
type Read struct {
	Done func(error)
	Gone func() bool // reports that nobody waits any more; nil: somebody does
}

// A round is one question to the leader, for all reads that were waiting when it began.
type round struct {
	id       uint64
	position uint64 // the leader's answer
	begun    uint64 // tick
	reads    []*Read
}

// queueReads takes in reads of the tail. Those that come while a round is under way wait for the
// next: it may have begun too early for them.
func (n *Node) queueReads(reads []*Read) {
	for _, r := range reads {
		switch {
		case n.sealed != 0:
			r.Done(nil) // the tail does not move any more
		case len(n.reads) >= n.opts.MaxReads:
			r.Done(errOverloaded)
		default:
			n.reads = append(n.reads, r)
		}
	}
}

// Ask begins a round of reads, if one is due. The Driver must then ask the leader up to which
// position the log is decided, and call Confirm with the id. The leader must prove that it still
// led after Ask had returned (ReadIndex, Raft thesis §6.4).
func (n *Node) Ask() (id uint64, ok bool) {
	if n.round != nil || len(n.reads) == 0 || n.leader == 0 {
		return 0, false
	}
	n.rounds++
	n.round, n.reads = &round{id: n.nonce + n.rounds, begun: n.Ticks, reads: n.reads}, nil
	return n.round.id, true
}

// AskAgain puts the reads of a round that may get no answer into the next one.
func (n *Node) AskAgain() {
	if n.round != nil {
		n.reads, n.round = append(n.round.reads, n.reads...), nil
	}
}

// Confirm takes in the leader's answer to a round.
func (n *Node) Confirm(id, position uint64) {
	if r := n.round; r != nil && r.id == id {
		r.position = position
		n.confirmed, n.round = append(n.confirmed, r), nil
	}
}

// Answer answers the reads whose position is applied. After the Seal all are, because nothing is
// acknowledged after it. Answer also queues the read that appends in doubt wait for.
func (n *Node) Answer() {
	n.confirmed = slices.DeleteFunc(n.confirmed, func(r *round) bool {
		if n.sealed == 0 && r.position > n.position.Applied {
			return false
		}
		answerAll(r.reads, nil)
		return true
	})
	if n.sealed != 0 {
		n.AskAgain()
		answerAll(n.reads, nil)
		n.reads = nil
	}
	n.resolve()
}

func answerAll(reads []*Read, err error) {
	for _, r := range reads {
		r.Done(err)
	}
}
