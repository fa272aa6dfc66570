package comet

import "time"

// report returns this member's report to the others.
func (l *loglet) report(sealed bool) report {
	return report{height: l.replica.Applied(), base: uint64(max(0, l.blocks.Base())), sealed: sealed}
}

// checkDrained closes drained, after drainGrace, once every member has reported the Seal.
func (l *loglet) checkDrained() {
	if !l.ready.Load() || !l.replica.Position().Sealed {
		return
	}
	for _, m := range l.members {
		if r, ok := l.gossip.heard(peerID(m)); !ok || !r.sealed {
			return
		}
	}
	l.drain.Do(func() { time.AfterFunc(drainGrace, func() { close(l.drained) }) })
}

// drainGrace is how long a member stays after it has heard from all others, so that its own report
// reaches them.
const drainGrace = 250 * time.Millisecond

const (
	// strandedAfter is how long a member may take to send the next block that this node needs, if
	// it reports that it has the block.
	strandedAfter = 30 * time.Second
	// maxOfferGap bounds how much the time between two looks adds to the waiting time. After a
	// longer gap, this node may have been stopped or partitioned, and unable to receive the block.
	// The node looks every second.
	maxOfferGap = 2 * time.Second
)

// stranded reports whether this node cannot go on because the others have dropped the next block
// that it needs. Call it regularly (maxOfferGap).
func (l *loglet) stranded() bool {
	var heard []report
	for _, m := range l.members {
		if r, ok := l.gossip.heard(peerID(m)); ok && l.peers.Peers().Has(peerID(m)) {
			heard = append(heard, r)
		}
	}
	height := l.replica.Applied() + 1
	l.mu.Lock()
	waited := l.mu.offer.look(height, heard, time.Now())
	l.mu.Unlock()
	return blockGone(height, heard, l.seg.Spec.MaxByzantine(), waited)
}

// An offer is the next block that this node needs, while connected members report that they have
// it.
type offer struct {
	height uint64
	last   time.Time     // the last look, if the block was offered then; otherwise zero
	waited time.Duration // total time of the offer, at this height
}

// look notes whether the block is offered now, and returns the total time of the offer.
func (o *offer) look(height uint64, heard []report, now time.Time) time.Duration {
	if o.height != height {
		*o = offer{height: height}
	}
	if _, offered := standing(height, heard); !offered {
		o.last = time.Time{}
		return o.waited
	}
	if !o.last.IsZero() {
		o.waited += min(now.Sub(o.last), maxOfferGap)
	}
	o.last = now
	return o.waited
}

// blockGone reports whether no member can still send the block that this node needs, given that up
// to mayLie of the reports are false. More than mayLie members have dropped the block. No other
// member has it, or the members that offer it have not sent it for strandedAfter.
func blockGone(height uint64, heard []report, mayLie int, waited time.Duration) bool {
	gone, offered := standing(height, heard)
	return gone > mayLie && (!offered || waited > strandedAfter)
}

// standing returns how many members have dropped a block, and whether any member still has it.
func standing(height uint64, heard []report) (gone int, offered bool) {
	for _, r := range heard {
		switch {
		case r.height < height:
		case r.base > height:
			gone++
		default:
			offered = true
		}
	}
	return gone, offered
}
