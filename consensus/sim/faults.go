package sim

import (
	"bytes"
	"errors"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
	"ledgerd/consensus/virtual"
)

// A Fault is planted in the simulation's own code, to test that the checks find it.
type Fault int

const (
	None           Fault = iota
	SkipSync             // the engine's writes are reported as synced, but are not
	AckEarly             // the leader acknowledges entries that are not committed
	AcceptSealed         // an append after the Seal is acknowledged
	LoseReappend         // an append that met a Seal is not repeated in the next segment
	ApplyTwice           // the application replays an entry after a restart
	WrongStart           // LSNs are counted from a wrong base after a switch
	WipedVotes           // a node allows a disk to vote that has replaced a lost one
	StaleTail            // a consistent tail is answered without asking the members
	Rot                  // not a fault of the code: one node's copy differs. It must stop
	StartUnchecked       // Rot, and the node takes its own SegmentStart for the members'

	TrustFailedSync // the process goes on after a failed fsync
	TrimUnsaved     // a node trims entries that its application has not saved
	WrongSnapshot   // a node joins with a state that differs from its snapshot
	NoReports       // no node reports its state, or compares reports
	RecoverShortest // a recovery does not take over the survivors' longest log
	WrongTime       // the leaders' clocks are an hour ahead
	StayAhead       // an application keeps the effects of entries that a recovery has removed

	TwoWinners    // the backing store acknowledges a put whose position is taken
	IgnoreHost    // a recovery does not read the backing store's further frames
	WrongHostTime // the backing store's clock is an hour ahead

	VoteDespiteDamage // a node whose store was reset ignores its fence
)

func (f Fault) String() string {
	return [...]string{"none", "skip sync", "ack early", "accept sealed", "lose reappend", "apply twice", "wrong base", "wiped votes", "stale tail", "rot", "base unchecked",
		"trust failed sync", "trim unsaved", "wrong snapshot",
		"no reports", "recover shortest", "wrong time", "stay ahead", "two winners", "ignore host", "wrong host time", "vote despite the damage"}[f]
}

// answered plants faults in the reaction to a loglet's answer to an append.
func (f Fault) answered(next virtual.AppendNext, err error) virtual.AppendNext {
	switch {
	case f == AcceptSealed && errors.Is(err, consensus.ErrSealed):
		return virtual.AppendDone
	case f == LoseReappend && next == virtual.AppendElsewhere:
		return -1
	}
	return next
}

// lsn plants faults in the LSN that an append returns.
func (f Fault) lsn(n *node, seg consensus.Segment, lsn consensus.LSN) consensus.LSN {
	switch {
	case f == AcceptSealed && lsn == 0:
		return n.store.Next()
	case f == WrongStart && seg.Epoch > 1:
		return lsn - 1
	}
	return lsn
}

func (o Options) rot() bool { return o.Plant == Rot || o.Plant == StartUnchecked }

// rot changes an entry that the last node stores while it observes.
func (n *node) rot(seg consensus.Segment, item store.Item) store.Item {
	if !n.w.opts.rot() || n.index != len(n.w.nodes)-1 || n.rotten != 0 || item.Record.App == consensus.AppLog {
		return item
	}
	n.say("stores something else than it was given")
	n.rotten = seg.Epoch
	item.Record.Payload = append(bytes.Clone(item.Record.Payload), 'x')
	return item
}

// forgeStart puts a node's own base digest into a frame, so that the node does not notice that its
// copy differs.
func (n *node) forgeStart(seg consensus.Segment, frame []byte) []byte {
	segments := n.store.Segments()
	if n.rotten == 0 || int(seg.Epoch) > len(segments) || int(seg.Epoch) > len(n.w.check.segs) {
		return frame
	}
	theirs, own := n.w.check.segs[seg.Epoch-1].BaseDigest, segments[seg.Epoch-1].BaseDigest
	return bytes.ReplaceAll(frame, theirs[:], own[:])
}
