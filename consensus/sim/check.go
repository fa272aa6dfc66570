package sim

import (
	"bytes"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"

	"ledgerd/consensus"
	"ledgerd/consensus/paxos"
	"ledgerd/consensus/virtual"
)

// checker sees all nodes at once. It learns of every entry that a store takes and of every answer
// that a client gets, and compares them.
type checker struct {
	w     *world
	log   []stored // log[lsn-1]: the entry that the first node stored there
	segs  []consensus.Segment
	at    map[consensus.RecordID]consensus.LSN // first LSN of each record
	last  map[consensus.RecordID]consensus.LSN // its last LSN, if it was ordered again
	again []consensus.Entry                    // all entries of records that were ordered again
	floor consensus.LSN                        // base of the last recovery; at first 1

	lags   time.Duration // since when the log's time lags; 0: it does not
	lagged time.Duration // when it last lagged

	ops   []*operation // appends, in the order of their first attempts
	byID  map[consensus.RecordID]*operation
	reads []porcupine.Operation
	disks map[seat]int // the disk with which a node took part in an epoch

	synced map[*node]consensus.LSN // the most that node.synced has been, on any disk
}

type stored struct {
	entry consensus.Entry
	head  consensus.Digest // state of the toy application after the entry
}

type seat struct {
	node  int
	epoch consensus.Epoch
}

// operation is an append, with all its attempts at all nodes.
type operation struct {
	id     consensus.RecordID
	since  time.Duration
	until  time.Duration // the first acknowledgement; 0: none
	denied bool          // reported as surely not in the log
}

func newChecker(w *world) *checker {
	return &checker{w: w, floor: 1, at: map[consensus.RecordID]consensus.LSN{}, last: map[consensus.RecordID]consensus.LSN{}, byID: map[consensus.RecordID]*operation{}, disks: map[seat]int{}, synced: map[*node]consensus.LSN{}}
}

// tail returns the first LSN that no node holds.
func (c *checker) tail() consensus.LSN { return consensus.LSN(len(c.log)) + 1 }

func (c *checker) head(lsn consensus.LSN) consensus.Digest {
	if lsn == 0 {
		return consensus.Digest{}
	}
	return c.log[lsn-1].head
}

// cut handles a recovery. All entries from an LSN on are lost. This LSN may lie before the
// recovery's base: the recovery may hold entries that a survivor had promised, in place of others
// that the lost members had.
func (c *checker) cut(r consensus.Recovery, from consensus.LSN) {
	c.linearizable()
	c.reads = nil
	c.floor = r.Base
	for lsn := from; lsn < c.tail(); lsn++ {
		id := c.log[lsn-1].entry.Record.ID
		if o := c.byID[id]; o.until != 0 && c.at[id] >= from {
			c.w.stats.LostAcked++
			o.until = 0
		}
		if c.at[id] >= from {
			delete(c.at, id)
		}
		if delete(c.last, id); c.at[id] != 0 {
			c.last[id] = c.at[id]
		}
	}
	c.log = c.log[:min(len(c.log), int(from-1))]
	c.again = slices.DeleteFunc(c.again, func(e consensus.Entry) bool { return e.LSN >= from })
	c.segs = c.segs[:r.Epoch-1]
	clear(c.synced)
	for _, n := range c.w.nodes {
		n.synced, n.owed = 0, min(n.owed, r.Base)
	}
	for s := range c.disks {
		if s.epoch >= r.Epoch {
			delete(c.disks, s)
		}
	}
}

// keeps checks that a recovery keeps every entry that any node has stored.
func (c *checker) keeps(r consensus.Recovery) {
	if r.Base < c.tail() {
		c.w.fail("the recovery ends at lsn %d, though enough disks have survived for all entries up to %d", r.Base-1, c.tail()-1)
	}
}

// before returns the entry before an LSN.
func (c *checker) before(lsn consensus.LSN) consensus.Entry {
	if lsn == 1 {
		return consensus.Entry{Digest: consensus.Digest(c.w.operator.network)}
	}
	return c.log[lsn-2].entry
}

// stored checks the entries that a node has stored since the last call.
func (c *checker) stored(n *node) {
	if n.missed {
		return
	}
	next := n.store.Next()
	if next > n.seen {
		entries := n.entries(n.seen, next)
		for _, e := range entries {
			c.entry(n, e)
		}
		if entries[len(entries)-1].More {
			c.w.fail("%v holds a part of a group at lsn %d", n, next-1)
		}
		n.seen = next
	}
	c.segments(n)
}

// entry compares an entry with the other nodes' entry at the same LSN.
func (c *checker) entry(n *node, e consensus.Entry) {
	if n.rotten != 0 && e.Epoch <= n.rotten {
		return
	}
	if e.LSN < c.tail() {
		if have := c.log[e.LSN-1].entry; have.Digest != e.Digest || have.Epoch != e.Epoch {
			c.w.fail("%v has %v in epoch %d at lsn %d, others %v in epoch %d", n, e.Record.ID, e.Epoch, e.LSN, have.Record.ID, have.Epoch)
		}
		return
	}
	before := c.before(c.tail())
	switch {
	case e.LSN != c.tail():
		c.w.fail("%v takes in lsn %d after %d", n, e.LSN, c.tail()-1)
	case e.Verify(before.Digest) != nil:
		c.w.fail("%v: the digest at lsn %d does not follow from the one before", n, e.LSN)
	case e.UnixMilli < before.UnixMilli:
		c.w.fail("%v: the log's time goes back at lsn %d", n, e.LSN)
	case before.More && (e.Epoch != before.Epoch || consensus.IsSeal(e.Record)):
		c.w.fail("%v: the group at lsn %d goes on in another epoch, or with a Seal", n, before.LSN)
	case e.Epoch < before.Epoch || e.Epoch > before.Epoch+1 && c.w.operator.recovery == nil:
		c.w.fail("%v: lsn %d is of epoch %d, the one before of %d", n, e.LSN, e.Epoch, before.Epoch)
	}
	c.time(n, e)
	was, twice := c.last[e.Record.ID]
	switch {
	case !twice:
		c.at[e.Record.ID] = e.LSN
	case e.LSN-was <= consensus.LSN(c.w.mix.window):
		c.w.fail("%v: %v is there twice, at lsn %d and %d", n, e.Record.ID, was, e.LSN)
	default:
		c.w.stats.Repeated++
		c.again = append(c.again, e)
	}
	c.last[e.Record.ID] = e.LSN
	c.log = append(c.log, stored{e, fold(c.head(e.LSN-1), e)})
}

// rightClocks reports whether the clocks of a majority of a segment's nodes are up and right. A
// backing store's clock is always right, and needs one member's.
func (w *world) rightClocks(seg consensus.Segment) bool {
	right := 0
	for _, m := range seg.Spec.Nodes() {
		if n := w.operator.node(m); n.up && n.offset == 0 && n.engineOf(seg) != nil {
			right++
		}
	}
	return seg.Spec.Quorums.Hosted && right > 0 || 2*right > len(seg.Spec.Nodes())
}

// time compares an entry's time with the true time: it must lie between the first offer of the
// record and the moment when the first node has stored it. The log's time may lag for a moment.
// After an outage, a leader continues from the last stamp until it has heard the clocks of a
// quorum. They must be right, or the log's time goes on lagging.
func (c *checker) time(n *node, e consensus.Entry) {
	at := time.UnixMilli(int64(e.UnixMilli))
	tolerance := timeTolerance
	if c.w.mix.hosted > 0 && c.w.stats.Jumps > 0 {
		tolerance += hostDrift
	}
	if ahead := at.Sub(c.w.date()); ahead > tolerance {
		c.w.fail("%v: the log's time is %v ahead of the true time at lsn %d", n, ahead, e.LSN)
	}
	o := c.byID[e.Record.ID]
	if o == nil {
		return
	}
	behind := start.Add(o.since).Sub(at)
	switch {
	case behind <= tolerance, !c.w.rightClocks(n.store.Segments()[e.Epoch-1]):
		c.lags = 0
		return
	case c.lags == 0 || c.w.now-c.lagged > timeTolerance/4: // a new outage
		c.lags = c.w.now
	case o.since-c.lags > timeTolerance:
		c.w.fail("%v: the log's time is %v behind the true time at lsn %d, %v after it was first", n, behind, e.LSN, o.since-c.lags)
	}
	c.lagged = c.w.now
}

// segments compares a node's segment list with the other nodes' segment lists.
func (c *checker) segments(n *node) {
	if n.rotten != 0 {
		return
	}
	segments := n.store.Segments()
	if len(segments) == n.looked {
		return
	}
	n.looked = len(segments)
	for i, seg := range segments {
		if i < len(c.segs) {
			if !bytes.Equal(seg.Encode(), c.segs[i].Encode()) {
				c.w.fail("%v has another epoch %d: %+v, others %+v", n, seg.Epoch, seg, c.segs[i])
			}
			continue
		}
		c.segment(n, seg)
	}
}

// segment checks a segment that no node had before.
func (c *checker) segment(n *node, seg consensus.Segment) {
	if seg.Recovery != 0 {
		r, last := c.w.operator.recovery, c.before(seg.Base)
		if r == nil || !bytes.Equal(seg.Encode(), r.Segment().Encode()) || last.Digest != seg.BaseDigest || last.UnixMilli != seg.BaseUnixMilli {
			c.w.fail("%v: epoch %d is not the one that was recovered: %+v", n, seg.Epoch, seg)
		}
		c.w.say("epoch %d begins by a recovery at lsn %d: %s", seg.Epoch, seg.Base, c.w.operator.names(seg.Spec))
	} else if i := len(c.segs); i > 0 {
		q, ok := c.w.operator.valid[seg.Identity]
		last := c.log[seg.Base-2].entry
		switch {
		case !ok:
			c.w.fail("%v: epoch %d is one that nobody was to ask for", n, seg.Epoch)
		case seg.Epoch != consensus.Epoch(i)+1 || last.Epoch != seg.Epoch-1 || last.Digest != seg.BaseDigest || last.UnixMilli != seg.BaseUnixMilli:
			c.w.fail("%v: epoch %d does not begin where epoch %d ends: %+v", n, seg.Epoch, i, seg)
		case last.LSN > q.NotAfter:
			c.w.fail("%v: epoch %d was sealed at lsn %d, its request was good up to %d", n, seg.Epoch, last.LSN, q.NotAfter)
		}
		c.w.stats.Switches++
		c.w.say("epoch %d begins at lsn %d: %s", seg.Epoch, seg.Base, c.w.operator.names(seg.Spec))
	}
	c.count(seg.Spec)
	c.segs = append(c.segs, seg)
}

// count adds the next segment to the statistics.
func (c *checker) count(s consensus.Spec) {
	stats := &c.w.stats
	if n := len(c.segs); n > 0 && c.segs[n-1].Spec.Engine != s.Engine {
		stats.Changes++
	}
	if s.Engine == paxos.Name {
		stats.Paxos++
	}
	if s.Quorums.Hosted {
		stats.Hosted++
	}
	if len(s.Servers) > 0 {
		stats.WithServers++
	}
	if 2*s.Copies() <= len(s.Nodes()) || s.Quorums.Zones > 1 {
		stats.Flexible++
	}
}

// booted checks a node's log after a start.
func (c *checker) booted(n *node) {
	n.looked = 0
	if n.missed {
		return
	}
	next := n.store.Next()
	if next > c.tail() {
		if !n.unsure {
			c.w.fail("%v comes up at lsn %d, past all others", n, next)
		}
		n.seen = c.tail() // a failed fsync has stored the entries all the same
		c.stored(n)
	}
	n.unsure = false
	digest, err := n.store.DigestAt(next - 1)
	c.w.must(err, "%v comes up at lsn %d", n, next)
	if n.rotten == 0 && digest != c.before(next).Digest {
		c.w.fail("%v comes up with another history at lsn %d", n, next-1)
	}
	if have := consensus.Epoch(len(n.store.Segments())); have < n.durable {
		c.w.fail("%v comes up in epoch %d, it had stored %d", n, have, n.durable)
	}
	c.segments(n)
}

// orders notes that a node takes part in an epoch.
func (c *checker) orders(n *node, seg consensus.Segment) {
	s := seat{n.index, seg.Epoch}
	if was, ok := c.disks[s]; ok && was != n.wipes && !seg.Spec.Quorums.Hosted {
		c.w.fail("%v takes part in epoch %d with its disk %d, and did with disk %d", n, seg.Epoch, n.wipes, was)
	}
	c.disks[s] = n.wipes
}

// syncs notes that a node's disk has synced the entries before an LSN.
func (c *checker) syncs(n *node, next consensus.LSN) {
	n.synced, c.synced[n] = next, max(c.synced[n], next)
}

// put checks that a backing store's newest frame continues the one before. A writer cannot know of a loss
// that has broken no connection, until it checks the backing store.
func (c *checker) put(n *node, s *sequence) {
	frames := s.stored().Frames
	last := len(frames) - 1
	switch {
	case last == 0 && len(c.segs) >= int(s.seg.Epoch) && !n.missed && firstLSN(frames[0]) != c.segs[s.seg.Epoch-1].Base,
		last > 0 && logBefore(frames[last]) != logAfter(frames[last-1]) && !s.silent:
		c.w.fail("%v has put frame %d of epoch %d, which does not continue the backing store's frames", n, last, s.seg.Epoch)
	}
}

// trimmed checks that a majority of several members has synced the entries that a backing store has
// trimmed.
func (c *checker) trimmed(n *node, s *sequence) {
	spec := s.seg.Spec
	holders := spec.SetOf(func(m consensus.Member) bool { return c.synced[c.w.operator.node(m)] >= s.first() })
	if recovered := c.w.operator.recovery; (recovered == nil || recovered.Epoch <= s.seg.Epoch) && (len(spec.Members) < 2 || !spec.HoldsHistory(holders)) {
		c.w.fail("%v has trimmed the backing store before lsn %d, which too few members have synced", n, s.first())
	}
}

// voters returns the members of an epoch that have taken part in it and still have the same disk,
// and its log servers that have the same disk. It leaves out one node.
func (c *checker) voters(seg consensus.Segment, without *node) consensus.MemberSet {
	return seg.Spec.SetOf(func(m consensus.Member) bool {
		n := c.w.operator.node(m)
		return n != without && c.keepsDisk(seg, m) && n.gone == nil && n.strayed == 0 && !n.slotUnknown
	})
}

// keepsDisk reports whether a node has the disk with which it takes part in an epoch. A hosted
// member may take part with a new disk, which counts when it has all that the lost one may have had.
func (c *checker) keepsDisk(seg consensus.Segment, m consensus.Member) bool {
	n := c.w.operator.node(m)
	if n.reset >= seg.Epoch {
		return false
	}
	if n.server {
		return m.NodeKey.Equal(n.public())
	}
	was, ok := c.disks[seat{n.index, seg.Epoch}]
	return ok && was == n.wipes && (!seg.Spec.Quorums.Hosted || n.synced >= n.owed)
}

// held reports whether enough members of an epoch durably hold the entries before it.
func (c *checker) held(spec consensus.Spec, epoch consensus.Epoch) bool {
	return spec.HoldsHistory(spec.SetOf(func(m consensus.Member) bool { return c.w.operator.node(m).durable >= epoch }))
}

// offered notes that a record is about to be appended.
func (c *checker) offered(id consensus.RecordID) {
	if c.byID[id] == nil {
		o := &operation{id: id, since: c.w.now}
		c.byID[id] = o
		c.ops = append(c.ops, o)
	}
}

// acked checks the LSN that a node has reported for a record.
func (c *checker) acked(n *node, id consensus.RecordID, lsn consensus.LSN) {
	if o := c.byID[id]; o.until == 0 {
		o.until = c.w.now
	}
	if lsn >= c.tail() {
		c.w.fail("%v says that %v is at lsn %d, which nobody holds", n, id, lsn)
	}
	if have := c.log[lsn-1].entry.Record.ID; have != id {
		c.w.fail("%v says that %v is at lsn %d, where %v is", n, id, lsn, have)
	}
	if n.up && lsn >= n.store.Next() {
		c.w.fail("%v says that %v is at lsn %d, and is itself at %d", n, id, lsn, n.store.Next())
	}
}

// denied notes that a record was reported as surely not in the log.
func (c *checker) denied(id consensus.RecordID) { c.byID[id].denied = true }

// read checks the result of a client's read.
func (c *checker) read(n *node, since time.Duration, tail consensus.LSN, digest consensus.Digest) {
	if have := c.log; tail > 1 && have[tail-2].entry.Digest != digest {
		c.w.fail("%v reads another history up to lsn %d", n, tail-1)
	}
	// After a backing store has lost frames, a member that does not know of them reads an old tail.
	if c.w.operator.recovering && slices.ContainsFunc(c.w.sequences, func(s *sequence) bool { return s.lost }) {
		return
	}
	c.reads = append(c.reads, porcupine.Operation{Input: access{}, Call: int64(since), Output: tail, Return: int64(c.w.now)})
}

// attempted checks how an attempt ended. After a disaster, members may have lost entries that they
// had confirmed.
func (c *checker) attempted(q consensus.Request, p virtual.Progress) {
	if p.Stage != virtual.Complete || c.w.operator.recovering {
		return
	}
	if !c.held(q.Spec, q.Epoch) {
		c.w.fail("epoch %d is said to be complete, and too few of its members hold what is below it", q.Epoch)
	}
}

// end checks everything once more.
func (c *checker) end() {
	for _, n := range c.w.nodes {
		if n.gone == nil && n.rotten == 0 {
			n.seen, n.looked = n.store.Trimmed()+1, 0
			c.stored(n)
		}
	}
	for _, o := range c.ops {
		switch _, in := c.at[o.id]; {
		case o.until != 0 && !in:
			c.w.fail("%v was acknowledged and is not in the log", o.id)
		case o.denied && in:
			c.w.fail("%v is in the log, and was said not to be", o.id)
		}
	}
	c.linearizable()
}

// access is the input of an operation on the log: an append, with the final LSN of its record, or a
// read of the tail, with 0.
type access struct{ lsn consensus.LSN }

// model returns the log as its users see it. Its state is the tail. An append moves the tail past
// its record, unless the record is there already. A read returns the tail. The entries need not be
// part of the state, because all stores agree on them.
func (c *checker) model() porcupine.Model {
	return porcupine.Model{Init: func() any { return c.floor }, Step: step}
}

func step(state, input, output any) (bool, any) {
	tail := state.(consensus.LSN)
	switch at := input.(access).lsn; {
	case at == 0:
		return output.(consensus.LSN) == tail, tail
	case at == tail:
		return true, tail + 1
	default:
		return at < tail, tail
	}
}

// linearizable checks that some order of all appends and reads, within their times, is the order of one
// log on one machine.
func (c *checker) linearizable() {
	history := append([]porcupine.Operation(nil), c.reads...)
	known := 0
	for _, o := range c.ops {
		lsn, in := c.at[o.id]
		if !in {
			continue
		}
		if known++; lsn < c.floor {
			continue
		}
		until := int64(math.MaxInt64)
		if o.until != 0 {
			until = int64(o.until)
		}
		history = append(history, porcupine.Operation{Input: access{lsn}, Call: int64(o.since), Return: until})
	}
	for _, e := range c.again {
		known++
		history = append(history, porcupine.Operation{Input: access{e.LSN}, Call: int64(c.byID[e.Record.ID].since), Return: math.MaxInt64})
	}
	if known != len(c.log) {
		c.w.fail("%d of %d entries are ones that somebody appended", known, len(c.log))
	}
	if got := porcupine.CheckOperationsTimeout(c.model(), history, 30*time.Second); got != porcupine.Ok {
		c.w.fail("the history of %d appends and %d reads is not linearizable (%v)", known, len(c.reads), got)
	}
}
