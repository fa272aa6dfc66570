package raft

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"ledgerd/consensus"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/store"
)

// A driver is the leader.Driver of Raft. The same inputs give the same actions, but for the election
// timeouts, which the raft library draws from crypto/rand.Reader.
//
// One step:
//
//	take in what was written, applied and fetched            (and release the messages that waited for it)
//	take in frames, ticks, appends and reads
//	hand appends over: propose them if leading, else forward them to the leader
//	collect what raft wants: writes, items to apply, messages
//	answer
type driver struct {
	node   *leader.Node
	opts   leader.Options
	seg    consensus.Segment
	self   uint64
	voters []uint64
	logger *slog.Logger
	log    *storage
	rn     *raft.RawNode

	started   bool
	appLag    uint64
	leader    uint64 // 0: unknown
	term      uint64
	role      raft.StateType
	commit    uint64
	elections uint64 // in which this node has stood
	diverged  error  // a quorum of the members has begun from another log than this node's

	writes   []*raftpb.Message // MsgStorageAppend, to go into the next write
	writing  *write
	begun    uint64            // tick at which that was asked for
	applies  []*raftpb.Message // MsgStorageApply
	applying *apply
	refs     []ref

	install   *incoming // what is being fetched; applying waits for it
	rebase    *rebase   // raft's log is to begin anew; raft stands still until it does
	refused   int       // campaigns in a row, not held because this node lags
	transfers uint64    // tick before which the lead is not handed over again

	peers map[uint64]*peer
	act   leader.Actions
}

// An apply is a leader.Apply with its raft entries.
type apply struct {
	leader.Apply
	entries   []*raftpb.Entry
	responses []*raftpb.Message
}

// NewDriver is the engine's leader.Opener.
func NewDriver(store *store.Store, replica *store.Replica, opts leader.Options, nonce uint64) (leader.Driver, error) {
	opts.EnsureDefaults()
	log, err := openStorage(store, replica, opts.Self, opts.CacheBytes)
	if err != nil {
		return nil, err
	}
	d := &driver{
		node: leader.NewNode(replica.Segment(), replica, opts, nonce, log.logger),
		opts: opts, seg: replica.Segment(), self: opts.Self, voters: log.members, logger: log.logger, log: log, peers: map[uint64]*peer{},
	}
	for _, p := range d.node.Peers {
		d.peers[p.ID] = &peer{Peer: p}
	}
	if p := log.pending; p != nil {
		d.install = &incoming{pendingSnapshot: *p, stored: true, fetched: log.position.Applied >= p.index}
	}
	if err := d.restart(); err != nil {
		return nil, errors.Join(err, log.close())
	}
	return d, nil
}

// restart makes a raft node of what is stored.
func (d *driver) restart() error {
	config := &raft.Config{
		ID:                        d.self,
		ElectionTick:              d.opts.ElectionTicks,
		HeartbeatTick:             d.opts.HeartbeatTicks,
		Storage:                   d.log,
		AsyncStorageWrites:        true,
		MaxSizePerMsg:             uint64(d.opts.MaxMessageBytes),
		MaxCommittedSizePerReady:  uint64(d.opts.MaxBatchBytes),
		MaxUncommittedEntriesSize: uint64(d.opts.MaxUncommittedBytes),
		MaxInflightMsgs:           d.opts.MaxInflight,
		CheckQuorum:               true,
		PreVote:                   true,
		ReadOnlyOption:            raft.ReadOnlySafe,
		Logger:                    raftLogger{d.logger.With("segment", d.seg.Epoch, "member", d.node.Name(d.self))},
		DisableProposalForwarding: true,
	}
	config.Applied = max(d.log.compacted.index, min(d.log.position.Applied, d.log.last)) // it lies past the end if the log is to begin anew
	rn, err := raft.NewRawNode(config)
	if err != nil {
		return fmt.Errorf("start raft: %w", err)
	}
	d.rn, d.writes, d.applies = rn, nil, nil
	d.node.AskAgain()
	d.observe()
	return nil
}

// Step implements leader.Driver. The raft library panics when the disk or a peer contradicts its
// earlier statements. Step returns that as an ErrCorrupt, which ends this node's part in the
// segment, not the process.
func (d *driver) Step(in leader.Inputs) (act leader.Actions, err error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case raftPanic:
			err = fmt.Errorf("%w: raft: %s", consensus.ErrCorrupt, string(p))
		default:
			panic(p)
		}
	}()
	d.act, d.appLag = leader.Actions{}, in.Lag
	if err := d.completed(in); err != nil {
		return act, err
	}
	d.node.Begin(in)
	greeted := d.node.Receive(in.Frames, d.message)
	if !d.started && d.term == 0 {
		// The member that campaigns in a new segment may have opened its engine before this one. It
		// then need not wait for a tick to ask for this member's vote.
		d.node.Greet()
	}
	if greeted || !d.started {
		d.started = true
		d.begin()
	}
	if d.diverged != nil {
		return act, d.diverged
	}
	for range in.Ticks {
		d.ticked()
	}
	d.node.Offer(in.Appends, in.Reads)
	for {
		d.node.Answer()
		if d.install == nil {
			d.hand()
			d.beginRound()
		}
		more, err := d.collect()
		if err != nil {
			return act, err
		}
		if !more && !d.startWrite(in.Ticks > 0) && !d.startApply() {
			break
		}
	}
	d.startFetch()
	d.act.Send, d.act.Wake = d.node.Send(d.reportedLag(), d.hangs()), d.node.Wake()
	return d.act, nil
}

// hand gives the appends to the leader. While a write is under way, a leader lets them gather.
func (d *driver) hand() {
	if d.writing != nil || len(d.writes) > 0 {
		d.node.Hand(nil)
		return
	}
	// Raft drops a proposal if its log is full of uncommitted entries, or the lead is being handed over.
	d.node.Hand(func(group []byte) bool {
		entry := &raftpb.Entry{Type: raftpb.EntryNormal.Enum(), Data: group}
		return d.rn.Step(&raftpb.Message{Type: raftpb.MsgProp.Enum(), From: new(d.self), Entries: []*raftpb.Entry{entry}}) == nil
	})
}

// completed takes in what was done outside.
func (d *driver) completed(in leader.Inputs) error {
	if w := d.writing; in.Written != nil {
		d.writing = nil
		d.log.written(w)
		if i := d.install; i != nil && w.pending == &i.pendingSnapshot {
			i.stored = true
		}
		if w.rebased != (entryID{}) {
			if err := d.rebased(); err != nil {
				return err
			}
		} else if w.installed {
			d.install = nil
		}
		d.respond(w.responses)
	}
	if in.Applied != nil {
		d.applied(d.applying)
	}
	if f := in.Fetched; f != nil {
		d.fetched(f)
	}
	return nil
}

// respond delivers messages that waited for the disk. When raft's log is about to begin anew they
// are dropped, as a network might.
func (d *driver) respond(ms []*raftpb.Message) {
	if d.rebase != nil {
		return
	}
	for _, m := range ms {
		if m.GetTo() == d.self {
			d.step(m)
		} else {
			d.post(m)
		}
	}
}

// step gives raft a message. raft returns an error if it ignores the message.
func (d *driver) step(m *raftpb.Message) {
	if d.rebase != nil {
		return
	}
	_ = d.rn.Step(m)
	d.observe()
}

// observe notes what raft has come to, and begins anew with the appends when another term or leader
// has.
func (d *driver) observe() {
	st := d.rn.BasicStatus()
	lead, term := st.Lead, st.HardState.GetTerm()
	if st.RaftState == raft.StateCandidate && (d.role != raft.StateCandidate || term != d.term) {
		d.elections++
	}
	d.commit, d.role = st.HardState.GetCommit(), st.RaftState
	if lead == d.leader && term == d.term {
		return
	}
	d.leader, d.term = lead, term
	if lead != 0 {
		d.refused = 0
	}
	for _, p := range d.peers {
		p.snap = 0
	}
	d.node.Follow(lead)
}

// ticked is one tick of the clock.
func (d *driver) ticked() {
	d.node.Tick()
	if d.rebase == nil {
		d.begin()
		d.rn.Tick()
		d.observe()
	}
	d.fitness()
	if d.refused > 0 && d.leader == 0 && d.node.Ticks%uint64(d.opts.HeartbeatTicks) == 0 {
		d.node.Greet() // the others learn that this member lags
	}
	for _, id := range d.voters { // not over the map, whose order would be another input
		p := d.peers[id]
		if p != nil && p.delayed != nil {
			d.node.Post(p.Peer, wire{p.delayed})
			p.delayed = nil
		}
		if p != nil && p.snap != 0 && d.node.Ticks-p.snap >= 4*uint64(d.opts.ElectionTicks) {
			p.snap = 0
			d.rn.ReportSnapshot(id, raft.SnapshotFailure) // it may be; raft looks again how far the member is
		}
	}
}

// begin campaigns without an election timeout if there is no leader to wait for: in a segment with
// one member, and in a segment in which nobody has voted yet. There the first member of the spec
// campaigns, again with every tick and every member that comes up, and the others in their turn if
// those before them do not come up.
func (d *driver) begin() {
	alone := len(d.voters) == 1 && d.role == raft.StateFollower
	first := d.term == 0 && d.leader == 0 && d.node.Ticks >= d.turn() && d.node.Ticks <= uint64(d.opts.ElectionTicks)
	if (alone || first) && d.install == nil {
		_ = d.rn.Campaign()
		d.observe()
	}
}

// turn returns the tick from which on this member campaigns in a segment in which nobody has voted.
func (d *driver) turn() uint64 {
	rank := slices.IndexFunc(d.seg.Spec.Members, func(m consensus.Member) bool { return m.ID == d.self })
	return uint64(rank) * uint64(d.opts.HeartbeatTicks+1)
}

// collect takes what raft has ready. It reports whether there was anything.
func (d *driver) collect() (bool, error) {
	if d.rebase != nil || !d.rn.HasReady() {
		return false, nil
	}
	rd := d.rn.Ready()
	for _, rs := range rd.ReadStates {
		d.confirm(rs)
	}
	asks := func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgPreVote }
	unfit := slices.ContainsFunc(rd.Messages, asks) && !d.fit()
	for _, m := range rd.Messages {
		switch {
		case unfit && asks(m): // stays what it is, and votes for whoever does ask
		case m.GetType() == raftpb.MsgStorageAppend:
			if m.Snapshot != nil && !raft.IsEmptySnap(m.Snapshot) {
				return false, fmt.Errorf("%w: raft wants to restore a snapshot by itself", consensus.ErrCorrupt) // snapshot keeps this from happening
			}
			d.writes = append(d.writes, m)
		case m.GetType() == raftpb.MsgStorageApply:
			d.applies = append(d.applies, m)
		default:
			d.post(m)
		}
	}
	d.observe()
	return true, nil
}

// startWrite asks for the next write, if none is under way. A commit index alone is not worth one:
// whatever waited for it is released at once, and startWrite reports that raft may have more.
func (d *driver) startWrite(idle bool) bool {
	if d.writing != nil || d.act.Write != nil {
		return false
	}
	if d.planRebase(); d.rebase != nil {
		d.rebaseWrite(d.rebase)
		return false
	}
	w := &write{hard: d.log.hard}
	for _, m := range d.writes {
		w.merge(m)
	}
	more := len(d.writes) > 0
	d.writes = nil
	if i := d.install; i != nil && d.applying == nil {
		if !i.stored {
			w.pending = &i.pendingSnapshot
		}
		w.installed = i.fetched || i.needless
	}
	w.sync = len(w.entries) > 0 || w.hard.term != d.log.hard.term || w.hard.vote != d.log.hard.vote || w.pending != nil || w.installed
	if !w.sync && more {
		d.log.hard = w.hard
		d.respond(w.responses)
		return true
	}
	if !w.sync && !(idle && d.applying == nil && len(d.refs) > 0) {
		return false
	}
	if len(w.entries) > 0 && w.entries[0].GetIndex() <= d.log.last {
		w.cut = w.entries[0].GetIndex()
	}
	d.housekeeping(w)
	d.writing, d.act.Write, d.begun = w, d.log.begin(w), d.node.Ticks
	return false
}

// merge adds a MsgStorageAppend. Later entries replace earlier ones.
func (w *write) merge(m *raftpb.Message) {
	if m.Term != nil {
		w.hard = hardState{m.GetTerm(), m.GetVote(), m.GetCommit()}
	}
	if es := m.GetEntries(); len(es) > 0 {
		if n := len(w.entries); n > 0 && es[0].GetIndex() <= w.entries[n-1].GetIndex() {
			first := w.entries[0].GetIndex()
			if es[0].GetIndex() <= first {
				w.entries = nil
			} else {
				w.entries = w.entries[:es[0].GetIndex()-first]
			}
		}
		w.entries = append(w.entries, es...)
	}
	w.responses = append(w.responses, m.GetResponses()...)
}

// housekeeping lets references and compaction ride along with a write. After an install, this node
// has applied more than raft has handed out for it; what raft is still to hand out must stay.
func (d *driver) housekeeping(w *write) {
	keep := uint64(d.opts.KeepEntries)
	applied := min(d.log.position.Applied, d.rn.BasicStatus().Applied)
	at := min(d.log.shed(), applied)
	if applied > keep && applied-keep >= d.log.compacted.index+max(1, keep/4) {
		at = max(at, applied-keep)
	}
	if d.log.position.Started && at > d.log.compacted.index {
		if term, err := d.log.Term(at); err == nil {
			w.compacted = entryID{at, term}
		}
	}
	compacted := max(d.log.compacted.index, w.compacted.index)
	for _, r := range d.refs {
		if r.index > compacted {
			w.refs = append(w.refs, r)
		}
	}
	d.refs = nil
}

// Close implements leader.Driver. It writes what would have ridden along with the next write.
func (d *driver) Close(reason error) error {
	d.node.End(reason)
	if errors.Is(reason, consensus.ErrClosed) && len(d.refs) > 0 && d.rebase == nil {
		w := &write{hard: d.log.hard}
		d.housekeeping(w)
		_ = d.log.begin(w).Persist() // only saves space; the store reports a failure
	}
	return d.log.close()
}

// startApply asks for the next batch to be applied, if none is. It reports whether there was one of
// entries that a snapshot has brought: then raft may have more.
func (d *driver) startApply() bool {
	if d.applying != nil || len(d.applies) == 0 || d.install != nil {
		return false
	}
	a := &apply{}
	for _, m := range d.applies {
		a.entries = append(a.entries, m.GetEntries()...)
		a.responses = append(a.responses, m.GetResponses()...)
	}
	d.applies = nil
	a.entries = slices.DeleteFunc(a.entries, func(e *raftpb.Entry) bool { return e.GetIndex() <= d.log.position.Applied }) // they were fetched
	if len(a.entries) == 0 {
		d.respond(a.responses)
		return true
	}
	for _, e := range a.entries {
		if len(e.GetData()) == 0 {
			continue
		}
		group, err := leader.DecodeGroup(e.GetData())
		if err != nil { // frame and propose let nothing else in, and the disk has its checksums
			panic(raftPanic(fmt.Sprintf("committed entry %d: %v", e.GetIndex(), err)))
		}
		a.Batch.Items = append(a.Batch.Items, group...)
	}
	a.Batch.Applied = a.entries[len(a.entries)-1].GetIndex()
	d.applying, d.act.Apply = a, &a.Apply
	return false
}

// applied answers the own appends of a batch, and makes references of its entries.
func (d *driver) applied(a *apply) {
	d.applying = nil
	d.log.position = a.Position
	first := 0 // item of the raft entry
	for _, e := range a.entries {
		if len(e.GetData()) == 0 {
			continue
		}
		end := first + 1
		for a.Batch.Items[end-1].More {
			end++
		}
		verdicts := a.Verdicts[first:end]
		void := func(v store.Verdict) bool { return v.Kind != store.Data }
		if slices.ContainsFunc(verdicts, void) { // the log does not hold the whole group
			d.log.whole = append(d.log.whole, whole{e.GetIndex(), a.Position.Next - 1})
		} else {
			d.refs = append(d.refs, ref{e.GetIndex(), e.GetTerm(), verdicts[0].LSN, uint32(len(verdicts))})
		}
		first = end
	}
	d.node.Advance(a.Position, a.Verdicts)
	d.respond(a.responses)
}
