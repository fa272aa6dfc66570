package paxos

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"ledgerd/consensus"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/store"
)

// A member that has missed a chosen value fetches entries from the log of another member. They come
// in frames, so they pass wherever votes do. Each answer ends with a slot, and is applied in one
// batch. So the log never stops between two slots, and the member can continue with votes alone if
// the other member dies. For this each member has an index: the LSN after every few slots.
//
// Only a snapshot leaves the log between two slots. The member is then adrift: it votes, but applies
// no values and does not campaign, until another member has sent it the entries up to a slot.

// indexBytes is the size of the entries between two slot ends of the index, and so of an answer. A single
// batch may be larger.
const indexBytes = 1 << 20

// catchUp is the state of a member's fetches, and of its index.
type catchUp struct {
	slotUnknown bool
	stalled     int      // ticks for which another member is ahead, and nothing was applied
	fetching    bool     // the last batch was fetched
	asked       uint64   // tick of the unanswered fetch, plus one; 0: there is none
	turn        int      // selects the member to ask
	fetched     *entries // waits to be applied
	trimmed     []int    // places of the members that no longer have the next entries
	skipped     uint64   // the highest slot that a proposer of this member has skipped
	unindexed   int      // bytes applied since the last slot end

	keep    consensus.LSN // consensus.LogletStatus.Keep
	pending slotEnd       // keep moves there once its slot is stable
	unsaved slotEnd       // proposer.backedUp moves there once the backup has a later entry
}

func (c *catchUp) advanced() { c.slotUnknown, c.stalled, c.trimmed = false, 0, nil }

// missing returns why this member does not get the entries that it lacks, or nil.
func (d *driver) missing() error {
	switch c := &d.catchUp; {
	case len(c.trimmed) > 0:
		return fmt.Errorf("the next entries are missing here, and other members have dropped them: %w", consensus.ErrTrimmed)
	case d.position.Applied < c.skipped && !slices.ContainsFunc(d.node.Peers, d.isAhead):
		return fmt.Errorf("only members that are down have the entries from lsn %d on; start one of them", d.position.Next)
	case c.slotUnknown:
		return errors.New("this member has continued from a snapshot, and needs another member to tell it the slot")
	}
	return nil
}

// keepFrom returns the first entry that a member must keep whole, until it hears of stable slots.
// Entries without payloads must not replace the last whole copies on the log servers (invariant 7).
// And a member that returns must not need a snapshot: adrift, it could not go on with the servers alone.
// If the members are too few for that, the servers drop only slots that all members have.
func keepFrom(seg consensus.Segment) consensus.LSN {
	if len(seg.Spec.Servers) > 0 && seg.Spec.MembersSuffice() {
		return seg.Base
	}
	return 0
}

// noteStable lets the entries of stable slots go, one heartbeat late.
func (d *driver) noteStable(slot uint64) {
	if c := &d.catchUp; c.keep != 0 && slot >= c.pending.slot && !c.slotUnknown {
		c.keep, c.pending = max(c.keep, c.pending.next), slotEndOf(d.position)
	}
}

// noteBackup tells the proposer which slots this member's backup has. The slot with the backup's last
// entry stays on the log servers, because a recovery finds the later slots by that entry (lastEntry).
func (d *driver) noteBackup() {
	if c := &d.catchUp; !c.slotUnknown && d.opts.BackedUp() >= c.unsaved.next {
		d.proposer.backedUp, c.unsaved = c.unsaved.slot, slotEndOf(d.position)
	}
}

// isAhead reports whether a peer is a member that is up, and has applied more than this one.
func (d *driver) isAhead(p *leader.Peer) bool {
	return d.isMember(p.Place) && p.Applied > d.position.Applied && d.node.Heard(p, 2*d.opts.ElectionTicks)
}

func (d *driver) tickCatchUp() {
	c := &d.catchUp
	if c.stalled++; !slices.ContainsFunc(d.node.Peers, d.isAhead) {
		c.stalled, c.fetching, c.trimmed = 0, false, nil
	}
}

// fetch asks for entries if this member has stalled. The next value is usually on its way, so a member
// waits for two ticks, except after a fetch or a skip.
func (d *driver) fetch() {
	c := &d.catchUp
	skipped := d.proposer != nil && d.position.Applied < d.proposer.dropped
	if d.applying || d.within(c.asked, d.opts.ElectionTicks) || c.stalled < 2 && !c.fetching && !skipped {
		return
	}
	var sources, others []int
	for _, p := range d.node.Peers {
		if d.isAhead(p) && !slices.Contains(c.trimmed, p.Place) {
			sources = append(sources, p.Place)
		} else if d.isMember(p.Place) {
			others = append(others, p.Place)
		}
	}
	if c.asked != 0 { // the last one has not answered
		c.turn++
	}
	switch {
	case len(sources) > 0:
		sources = sources[c.turn%len(sources):][:1]
	case len(c.trimmed) > 0 || skipped: // a follower does not hear how far the other followers are
		sources = others
	default:
		return
	}
	c.asked = d.node.Ticks + 1
	for _, place := range sources {
		d.send(place, &fetch{d.position.Applied, d.position.Next})
	}
}

// answerFetch sends the entries up to the next slot end of the index, or up to the end of the log.
func (d *driver) answerFetch(from int, m *fetch) error {
	if d.catchUp.slotUnknown || !d.position.Started || d.position.Applied <= m.applied || d.position.Next < m.next {
		return nil
	}
	end, ok, err := d.disk.endAfter(slotEnd{m.applied, m.next})
	if err != nil {
		return err
	}
	if !ok {
		end = slotEndOf(d.position)
	}
	answer := &entries{base: d.seg.BaseDigest, applied: end.slot, next: end.next}
	if first := max(m.next, d.seg.Base); first < end.next {
		answer.list, err = d.store.Read(context.Background(), first, end.next)
		if err == nil && first <= d.store.ReplayableAfter() {
			err = consensus.ErrTrimmed
		}
	}
	switch {
	case err == nil:
		d.send(from, answer)
	case errors.Is(err, consensus.ErrTrimmed):
		d.send(from, &trimmed{})
	default:
		return fmt.Errorf("read the entries for a lagging member: %w", err)
	}
	return nil
}

func (d *driver) takeTrimmed(from int) {
	if c := &d.catchUp; c.asked != 0 && !slices.Contains(c.trimmed, from) {
		c.trimmed, c.asked = append(c.trimmed, from), 0
	}
}

// takeEntries verifies the answer to a fetch, and keeps it for the next batch.
func (d *driver) takeEntries(from int, m *entries) error {
	at := d.position
	if m.base != d.seg.BaseDigest && !at.Started { // the sender has applied the chosen SegmentStart
		d.failed = fmt.Errorf("%w: %v began epoch %d with digest %v, here it is %v", consensus.ErrDiverged, d.nodes[from], d.seg.Epoch, m.base, d.seg.BaseDigest)
		return nil
	}
	if d.catchUp.asked = 0; d.applying || m.applied <= at.Applied {
		return nil // the values have arrived meanwhile
	}
	m.list = slices.DeleteFunc(m.list, func(e consensus.Entry) bool { return e.LSN < at.Next })
	next, digest, more := at.Next, at.Digest, false
	for _, e := range m.list {
		if e.LSN != next || e.Epoch != d.seg.Epoch {
			return fmt.Errorf("%w: got lsn %d of epoch %d instead of lsn %d", consensus.ErrInvalid, e.LSN, e.Epoch, next)
		}
		if err := e.Verify(digest); err != nil {
			return err
		}
		next, digest, more = next+1, e.Digest, e.More
	}
	if next != m.next || more {
		return fmt.Errorf("%w: the entries end before lsn %d, and slot %d before %d", consensus.ErrInvalid, next, m.applied, m.next)
	}
	d.catchUp.fetched = m
	return nil
}

// fetchedBatch returns the batch of the fetched entries, or nil.
func (d *driver) fetchedBatch() *leader.Apply {
	c := &d.catchUp
	m := c.fetched
	if m == nil {
		return nil
	}
	c.fetched, c.fetching = nil, true
	a := &leader.Apply{Batch: store.Batch{Applied: m.applied, Started: true}}
	for _, e := range m.list {
		a.Batch.Items = append(a.Batch.Items, store.ItemOf(e))
	}
	return a
}

// indexBefore makes an Apply add the present position to the index, if its entries would make the
// stretch since the last slot end too long.
func (d *driver) indexBefore(a *leader.Apply) {
	c, size := &d.catchUp, 0
	for _, item := range a.Batch.Items {
		size += consensus.EntryHeaderBytes + item.Record.Size()
	}
	if c.unindexed += size; c.unindexed > indexBytes && d.position.Started && !c.slotUnknown {
		before := slotEndOf(d.position)
		c.unindexed, a.Then = size, func(store.Position) error { return d.disk.index(before) }
	}
}

// missingBefore is engine.Kind.MissingBefore. A member may continue from any later snapshot
// of its segment. For that, missingBefore stores an anchor: the slot and the LSN at which the log
// stands. If the log later has another LSN at the anchor's slot, the member does not know its slot.
func missingBefore(st *store.Store, seg consensus.Segment) (before consensus.LSN, ok bool, err error) {
	replica, err := st.Replica(seg.Epoch)
	if err != nil {
		return 0, false, err
	}
	defer replica.Close()
	at, area := replica.Position(), st.EngineArea(seg.Epoch)
	if member, err := area.Entered(seg.Identity, storageVersion); err != nil || member == 0 || at.Observed {
		return 0, false, err
	}
	already, err := slotUnknown(area, at)
	if err == nil && !already {
		err = setAnchor(area, slotEndOf(at))
	}
	return math.MaxUint64, err == nil, err
}

func setAnchor(area *store.EngineArea, anchor slotEnd) error {
	return area.Write(true, func(to *store.EngineBatch) error { return to.Set([]byte{keyAnchor}, encode(nil, &anchor)) })
}
