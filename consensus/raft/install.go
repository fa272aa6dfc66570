package raft

import (
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"ledgerd/consensus"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/store"
)

// incoming is a snapshot that this node is fetching. Raft learns of the snapshot only after all
// entries have arrived. Until then Raft votes and appends with the old log, but applies nothing.
type incoming struct {
	pendingSnapshot
	from     uint64          // the sender
	message  *raftpb.Message // checked again after the fetch; nil after a restart
	stored   bool            // pendingSnapshot is on disk
	fetch    bool            // a Fetch is under way
	fetched  bool
	needless bool   // Raft's own log already has the snapshot's entries
	unserved error  // why the last Fetch brought no entries; or nil
	after    uint64 // no Fetch before this tick
}

// A rebase is the new start of Raft's log. The shared log has all entries up to there.
type rebase struct {
	entryID
	message *raftpb.Message // the snapshot that says so, for raft to look at afterwards; nil after a restart
	last    bool            // nothing is to be fetched any more
}

// snapshot decides about a snapshot: whether it is one of this segment, whether it is needed, and
// whether raft need only be told of its index.
func (d *driver) snapshot(from uint64, m *raftpb.Message) error {
	meta := m.GetSnapshot().GetMetadata()
	at, err := decodePlace(m.GetSnapshot().GetData())
	if err != nil {
		return err
	}
	conf := meta.GetConfState()
	voters := slices.Sorted(slices.Values(conf.GetVoters()))
	p, i := d.log.position, d.install
	switch {
	case !slices.Equal(voters, d.voters) || len(conf.GetLearners())+len(conf.GetVotersOutgoing())+len(conf.GetLearnersNext()) > 0:
		return fmt.Errorf("%w: snapshot for the members %v, they are %v", consensus.ErrInvalid, voters, d.voters)
	case meta.GetTerm() > m.GetTerm() || meta.GetTerm() == 0 || at.next < d.seg.Base:
		return fmt.Errorf("%w: snapshot at raft index %d of term %d, sent in term %d, at lsn %d", consensus.ErrInvalid, meta.GetIndex(), meta.GetTerm(), m.GetTerm(), at.next)
	case i == nil && meta.GetIndex() == p.Applied && (at.next != p.Next || at.digest != p.Digest):
		return fmt.Errorf("%w: snapshot at raft index %d has lsn %d and digest %v, here they are %d and %v", consensus.ErrCorrupt, p.Applied, at.next, at.digest, p.Next, p.Digest)
	case i == nil && meta.GetIndex() > p.Applied && at.next < p.Next:
		return fmt.Errorf("%w: snapshot at raft index %d ends before lsn %d, index %d did before %d", consensus.ErrCorrupt, meta.GetIndex(), at.next, p.Applied, p.Next)
	case at.next <= p.Next && !d.log.had(at):
		return fmt.Errorf("%w: snapshot at raft index %d has digest %v before lsn %d, here it is another", consensus.ErrCorrupt, meta.GetIndex(), at.digest, at.next)
	}
	in := &incoming{pendingSnapshot: pendingSnapshot{entryID{meta.GetIndex(), meta.GetTerm()}, at, p.Next}, from: from, message: m}
	if d.log.unplaced() {
		in.since = d.seg.Base // as if its entries had been fetched
	}
	switch {
	case d.rebase != nil:
	case m.GetTerm() < d.term || meta.GetIndex() <= d.commit || d.log.has(in.entryID):
		d.step(m) // raft does not restore it
		if i != nil && !i.fetch && !i.needless && errors.Is(i.unserved, consensus.ErrTrimmed) && in.index > i.index && at.next > i.next {
			d.replaceInstall(in)
		}
	case d.opts.Fetcher == nil:
		return fmt.Errorf("%w: a snapshot is needed, and there is no fetcher", consensus.ErrInvalid)
	case i == nil:
		d.logger.Info("raft snapshot", "segment", d.seg.Epoch, "member", d.node.Name(d.self), "index", in.index, "lsn", at.next, "from", d.node.Name(from))
		d.install = in
	case i.fetch || i.fetched:
	case in.index <= i.index && at.next <= p.Next:
		d.rebase = &rebase{entryID: in.entryID, message: m}
	case in.index > i.index && at.next >= i.next && i.unserved != nil, in.index < i.index:
		d.replaceInstall(in)
	}
	return nil
}

// replaceInstall gives up the pending snapshot for another one. The fetched entries stay.
func (d *driver) replaceInstall(in *incoming) {
	i := d.install
	d.logger.Debug("another raft snapshot", "segment", d.seg.Epoch, "member", d.node.Name(d.self), "index", in.index, "lsn", in.next, "from", d.node.Name(in.from), "instead", i.index, "err", i.unserved)
	in.after, in.unserved, in.since = i.after, i.unserved, i.since
	d.install = in
}

// askForSnapshot is for a member that needs a snapshot although the leader's raft log has all entries that
// it lacks. The raft library sends no MsgSnapStatus to peers, so that type is free for the request.
func (d *driver) askForSnapshot(lead uint64) {
	d.post(&raftpb.Message{Type: raftpb.MsgSnapStatus.Enum(), From: new(d.self), To: new(lead)})
}

// sendSnapshot answers askForSnapshot.
func (d *driver) sendSnapshot(member uint64) {
	if snapshot, err := d.log.Snapshot(); err == nil && d.role == raft.StateLeader {
		d.post(&raftpb.Message{Type: raftpb.MsgSnap.Enum(), From: new(d.self), To: new(member), Term: new(d.term), Snapshot: snapshot})
	}
}

// planRebase plans a new raft log after the snapshot that is being installed, if all its entries
// have been fetched and the present raft log does not continue it. No write may be under way.
func (d *driver) planRebase() {
	if i := d.install; i != nil && i.fetched && d.rebase == nil && !d.log.has(i.entryID) {
		d.rebase = &rebase{entryID: i.entryID, message: i.message, last: true}
	}
}

// rebaseWrite is the write with which raft's log begins anew. What raft has not written by then is
// dropped: nobody was promised it. Of what is dropped with the old log, entries up to the position are
// in the log, and one behind it could not be committed any more, or the log would have the position.
func (d *driver) rebaseWrite(r *rebase) {
	if d.applying != nil {
		return
	}
	d.writes, d.applies, d.refs = nil, nil, nil
	w := &write{hard: d.log.hard}
	w.sync, w.rebased, w.compacted, w.installed = true, r.entryID, r.entryID, r.last
	if w.hard.term < r.term {
		w.hard.term, w.hard.vote = r.term, 0
	}
	w.hard.commit = r.index
	d.writing, d.act.Write, d.begun = w, d.log.begin(w), d.node.Ticks
}

// rebased goes on behind the position.
func (d *driver) rebased() error {
	r := d.rebase
	if d.rebase = nil; r.last {
		d.install = nil
	}
	if err := d.restart(); err != nil {
		return err
	}
	if r.message != nil {
		d.step(r.message) // raft knows it now, and tells the leader
	}
	return nil
}

func (d *driver) startFetch() {
	i := d.install
	if i == nil || !i.stored || i.fetch || i.fetched || i.needless || d.rebase != nil || d.applying != nil || d.node.Ticks < i.after || d.opts.Fetcher == nil {
		return
	}
	if i.needless = d.outgrown(i); i.needless {
		return // the next write ends the install
	}
	i.fetch = true
	d.act.Fetch = &leader.Fetch{Hint: i.from, Next: i.next, Digest: i.digest, Index: i.index}
}

// outgrown reports whether the raft log holds every entry that a snapshot stands for. That happens
// if a later leader has kept its raft log further back than the leader that sent the snapshot. The
// entries are then applied from the raft log, and need no peer that still has them. This works only
// if nothing of the snapshot has been fetched: otherwise the log is ahead of the applied raft
// index.
func (d *driver) outgrown(i *incoming) bool {
	p := d.log.position
	return p.Next == i.since && d.log.compacted.index <= p.Applied && d.commit >= i.index && d.log.has(i.entryID)
}

func (d *driver) fetched(f *leader.Fetch) {
	i := d.install
	i.fetch = false
	before := d.log.position
	if f.Position != (store.Position{}) {
		d.log.position = f.Position
		d.node.Advance(f.Position, nil)
	}
	if f.Err == nil {
		i.fetched, i.unserved = true, nil
		return
	}
	d.logger.Warn("fetch entries", "segment", d.seg.Epoch, "lsn", d.log.position.Next, "before", i.next, "err", f.Err)
	i.after = d.node.Ticks + uint64(d.opts.ElectionTicks)
	if i.unserved = nil; d.log.position.Next == before.Next {
		i.unserved = f.Err
	}
	if errors.Is(i.unserved, consensus.ErrTrimmed) { // only a log state helps, which must be older than the snapshot
		d.askForSnapshot(d.leader)
	}
}
