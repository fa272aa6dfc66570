package raft

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"ledgerd/consensus"
)

// A Driver is the protocol as one node takes part in it: a state machine that is given inputs and
// returns what is to be done. It sees no clock, starts no goroutine and waits for nothing; the only
// I/O in it is reading raft entries that have left its cache. The same inputs give the same
// actions, but for the election timeouts, which the raft library draws from crypto/rand.Reader.
//
// One step:
//
//	take in what was written, applied and fetched            (and release the messages that waited for it)
//	take in frames, ticks, appends and reads
//	hand appends over: propose them if leading, else forward them to the leader
//	collect what raft wants: writes, items to apply, messages
//	answer
//
// There is at most one Write, one Apply and one Fetch under way at a time, and the Driver must be
// given each back before it asks for the next. What comes up meanwhile gathers, and goes into the
// next one together.
//
// Not safe for concurrent use, nor are its actions to be changed. A storage or a peer's state that
// contradicts what it has promised makes Step panic with a raftPanic, in the words of the raft
// library.
type Driver struct {
	opts   Options
	seg    consensus.Segment
	self   uint64
	voters []uint64
	logger *slog.Logger
	log    *storage
	rn     *raft.RawNode
	judge  func(consensus.Record) (consensus.Offset, error) // of a record offered to the sealed segment

	started bool
	greeted bool // a member of a new segment was heard of for the first time in this step
	clock   clock
	elapsed time.Duration // Inputs.Elapsed
	appLag  uint64
	tick    uint64 // since the start
	leader  uint64 // 0: unknown
	term    uint64
	role    raft.StateType
	commit  uint64

	elections     uint64 // in which this node has stood
	leaderChanges uint64
	lastLeader    uint64 // who led last; 0: nobody yet

	sealed uint64 // applied index at which the segment was known to be sealed here; 0: it is not

	// Own appends, in the order in which they came, up to their answer. Those before cursor have
	// been handed over, or are done.
	own       []*Append
	cursor    int
	byKey     map[consensus.RecordKey][]*Append
	handed    int    // bytes of records that were handed to another leader and not answered
	unsure    uint64 // tick of the last look at appends that are overdue
	doubts    uint64 // how often the fate of an own append became unknown
	resolving uint64 // doubts at the last question of resolve
	forwarded []consensus.Record
	forwBytes int
	proposed  map[consensus.RecordKey]struct{} // by this leader in this term, not yet applied
	baseTerm  uint64                           // in which this leader proposed the Base; 0: in none
	diverged  error                            // a quorum of the members has begun from another log than this node's

	writes   []*raftpb.Message // MsgStorageAppend, to go into the next Write
	writing  *Write
	begun    uint64            // tick at which that was asked for
	applies  []*raftpb.Message // MsgStorageApply
	applying *Apply
	refs     []ref

	reads     []*Read // waiting for a round to begin
	round     *round
	confirmed []*round // waiting for their index to be applied
	roundSeq  uint64
	nonce     uint64

	install   *incoming // what is being fetched; applying waits for it
	rebase    *rebase   // raft's log is to begin anew; raft stands still until it does
	refused   int       // campaigns in a row, not held because this node lags
	wrong     uint64
	transfers uint64          // tick before which the lead is not handed over again
	clocksOff map[uint64]bool // members whose wall clocks are off, as this leader has reported

	peers map[uint64]*peer
	out   []outgoing
	act   Actions
}

// Inputs of a step. All of it may be empty.
type Inputs struct {
	Now     time.Time     // the wall clock, which may jump
	Elapsed time.Duration // the monotonic clock, which never does: time since any moment before the first step
	Ticks   int
	Lag     uint64 // by how many entries the application is behind the log's tail on this node
	Frames  [][]byte
	Appends []*Append
	Reads   []*Read
	Written *Write // what the last Actions.Write asked for is stored
	Applied *Apply // what the last Actions.Apply asked for is done
	Fetched *Fetch // what the last Actions.Fetch asked for has ended
}

// Actions are what a step asks for.
type Actions struct {
	Write *Write
	Apply *Apply
	Fetch *Fetch
	Send  []Frame
}

// An Apply is a batch of committed items for the replica. Perform it, then give it back in
// Inputs.Applied.
type Apply struct {
	batch     consensus.Batch
	entries   []*raftpb.Entry
	responses []*raftpb.Message
	verdicts  []consensus.Verdict
	position  consensus.Position
}

// Perform applies the batch. It may run beside Driver.Step.
func (a *Apply) Perform(r *consensus.Replica) error {
	var err error
	if a.verdicts, err = r.Apply(a.batch); err == nil {
		a.position = r.Position()
	}
	return err
}

// NewDriver returns the driver of a member of the replica's segment, which goes on where its store
// stands. consensus.ErrNotMember if that does not hold the segment's identity and is not vouched
// for. nonce must differ from every earlier driver's nonce on this member.
func NewDriver(store *consensus.Store, replica *consensus.Replica, opts Options, nonce uint64) (*Driver, error) {
	opts.ensureDefaults()
	log, err := openStorage(store, replica, opts.Self, opts.CacheBytes)
	if err != nil {
		return nil, err
	}
	d := &Driver{
		opts: opts, seg: replica.Segment(), self: opts.Self, voters: log.members, logger: log.logger, log: log, judge: replica.AnswerSealed,
		byKey: map[consensus.RecordKey][]*Append{}, proposed: map[consensus.RecordKey]struct{}{}, nonce: nonce, peers: map[uint64]*peer{},
		clock: newClock(), clocksOff: map[uint64]bool{},
	}
	for _, id := range log.members {
		if id != d.self {
			d.peers[id] = &peer{}
		}
	}
	if log.position.Sealed {
		d.sealed = max(1, log.position.Applied)
	}
	if p := log.pending; p != nil {
		d.install = &incoming{pendingSnapshot: *p, stored: true, fetched: log.position.Applied >= p.index}
	}
	if err := d.restart(); err != nil {
		return nil, errors.Join(err, log.close())
	}
	return d, nil
}

// name returns what messages call a member.
func (d *Driver) name(id uint64) string {
	if id == 0 {
		return "nobody"
	}
	return d.seg.Spec.NameOf(id)
}

// restart makes a raft node of what is stored.
func (d *Driver) restart() error {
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
		Logger:                    raftLogger{d.logger.With("segment", d.seg.Epoch, "member", d.name(d.self))},
		DisableProposalForwarding: true,
	}
	config.Applied = max(d.log.compacted.index, min(d.log.position.Applied, d.log.last)) // it lies past the end if the log is to begin anew
	rn, err := raft.NewRawNode(config)
	if err != nil {
		return fmt.Errorf("start raft: %w", err)
	}
	d.rn, d.writes, d.applies = rn, nil, nil
	d.askAgain()
	d.observe()
	return nil
}

// Step takes in what has happened and returns what is to be done. An error means that this node
// cannot go on.
func (d *Driver) Step(in Inputs) (Actions, error) {
	d.act, d.elapsed, d.appLag = Actions{}, in.Elapsed, in.Lag
	d.clock.step(in.Now, in.Elapsed)
	if err := d.completed(in); err != nil {
		return d.act, err
	}
	d.clock.entry(d.log.position.UnixMilli)
	for _, f := range in.Frames {
		if err := d.frame(f); err != nil {
			if d.wrong++; d.wrong&(d.wrong-1) == 0 { // 1, 2, 4, ...
				d.logger.Warn("frame refused", "segment", d.seg.Epoch, "count", d.wrong, "err", err)
			}
		}
	}
	switch {
	case !d.started:
		d.started = true
		d.greet()
		d.begin()
	case d.greeted:
		d.begin()
	}
	d.greeted = false
	if d.diverged != nil {
		return d.act, d.diverged
	}
	for range in.Ticks {
		d.ticked()
	}
	for _, a := range in.Appends {
		d.own = append(d.own, a)
		a.key = a.Record.Key()
		d.byKey[a.key] = append(d.byKey[a.key], a)
	}
	d.queueReads(in.Reads)
	for {
		d.answerReads()
		d.resolve()
		d.hand()
		d.beginRound()
		more, err := d.collect()
		if err != nil {
			return d.act, err
		}
		if !more && !d.startWrite(in.Ticks > 0) && !d.startApply() {
			break
		}
	}
	d.startFetch()
	d.send(in.Ticks > 0)
	return d.act, nil
}

// completed takes in what was done outside.
func (d *Driver) completed(in Inputs) error {
	if w := in.Written; w != nil {
		d.writing = nil
		d.log.written(w)
		if i := d.install; i != nil && w.pending == &i.pendingSnapshot {
			i.stored = true
		}
		if w.rebased != (mark{}) {
			if err := d.rebased(); err != nil {
				return err
			}
		} else if w.installed {
			d.installed()
		}
		d.respond(w.responses)
	}
	if a := in.Applied; a != nil {
		d.applied(a)
	}
	if f := in.Fetched; f != nil {
		d.fetched(f)
	}
	return nil
}

// respond delivers messages that waited for the disk. When raft's log is about to begin anew they
// are dropped, as a network might.
func (d *Driver) respond(ms []*raftpb.Message) {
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
func (d *Driver) step(m *raftpb.Message) {
	if d.rebase != nil {
		return
	}
	_ = d.rn.Step(m)
	d.observe()
}

// observe notes what raft has come to, and begins anew with the appends when another term or leader
// has.
func (d *Driver) observe() {
	st := d.rn.BasicStatus()
	leader, term := st.Lead, st.HardState.GetTerm()
	if st.RaftState == raft.StateCandidate && (d.role != raft.StateCandidate || term != d.term) {
		d.elections++
	}
	d.commit, d.role = st.HardState.GetCommit(), st.RaftState
	if leader != 0 && leader != d.lastLeader {
		d.lastLeader = leader
		d.leaderChanges++
	}
	if leader == d.leader && term == d.term {
		return
	}
	if leader != d.leader {
		d.logger.Info("raft leader", "segment", d.seg.Epoch, "member", d.name(d.self), "leader", d.name(leader), "term", term)
	}
	d.leader, d.term = leader, term
	if leader != 0 {
		d.refused = 0
	}
	clear(d.proposed)
	d.forwarded, d.forwBytes = nil, 0 // their senders see the change too, or ask again
	for _, p := range d.peers {
		p.snap = 0
	}
	d.sweep()
	for _, a := range d.own {
		d.doubt(a)
		a.after = 0
	}
	d.cursor = 0
	d.askAgain()
}

// ticked is one tick of the clock.
func (d *Driver) ticked() {
	d.tick++
	if d.rebase == nil {
		d.begin()
		d.rn.Tick()
		d.observe()
	}
	d.fitness()
	if d.tick-d.unsure >= uint64(d.opts.ElectionTicks) {
		d.unsure = d.tick
		d.overdue()
	}
	if r := d.round; r != nil && d.tick-r.begun >= uint64(d.opts.ElectionTicks) { // lost on the way
		d.askAgain()
	}
	for _, id := range d.voters { // not over the map, whose order would be another input
		p := d.peers[id]
		if p != nil && p.delayed != nil {
			d.out = append(d.out, outgoing{id, message{kind: kindRaft, raft: p.delayed}})
			p.delayed = nil
		}
		if p != nil && p.snap != 0 && d.tick-p.snap >= 4*uint64(d.opts.ElectionTicks) {
			p.snap = 0
			d.rn.ReportSnapshot(id, raft.SnapshotFailure) // it may be; raft looks again how far the member is
		}
	}
}

// greet tells the other members of a new segment that this one is up. The member that campaigns
// may have opened its engine before them, and then need not wait for a tick to ask for their votes.
func (d *Driver) greet() {
	if d.term != 0 {
		return
	}
	for _, id := range d.voters {
		if id != d.self {
			d.out = append(d.out, outgoing{to: id})
		}
	}
}

// begin campaigns without an election timeout if there is no leader to wait for: in a segment with
// one member, and in a segment in which nobody has voted yet. There the first member of the spec
// campaigns, again with every tick and every member that comes up, and the others in their turn if
// those before them do not come up.
func (d *Driver) begin() {
	alone := len(d.voters) == 1 && d.role == raft.StateFollower
	first := d.term == 0 && d.leader == 0 && d.tick >= d.turn() && d.tick <= uint64(d.opts.ElectionTicks)
	if (alone || first) && d.install == nil {
		_ = d.rn.Campaign()
		d.observe()
	}
}

// turn returns the tick from which on this member campaigns in a segment in which nobody has voted.
func (d *Driver) turn() uint64 {
	rank := slices.IndexFunc(d.seg.Spec.Members, func(m consensus.Member) bool { return m.ID == d.self })
	return uint64(rank) * uint64(d.opts.HeartbeatTicks+1)
}

// collect takes what raft has ready. It reports whether there was anything.
func (d *Driver) collect() (bool, error) {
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
func (d *Driver) startWrite(idle bool) bool {
	if d.writing != nil || d.act.Write != nil {
		return false
	}
	if d.planRebase(); d.rebase != nil {
		d.rebaseWrite(d.rebase)
		return false
	}
	w := d.log.newWrite()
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
	w.Sync = len(w.entries) > 0 || w.hard.term != d.log.hard.term || w.hard.vote != d.log.hard.vote || w.pending != nil || w.installed
	if !w.Sync && more {
		d.log.hard = w.hard
		d.respond(w.responses)
		return true
	}
	if !w.Sync && !(idle && d.applying == nil && len(d.refs) > 0) {
		return false
	}
	if len(w.entries) > 0 && w.entries[0].GetIndex() <= d.log.last {
		w.cut = w.entries[0].GetIndex()
	}
	d.housekeeping(w)
	d.writing, d.act.Write, d.begun = w, w, d.tick
	return false
}

// merge adds a MsgStorageAppend. Later entries replace earlier ones.
func (w *Write) merge(m *raftpb.Message) {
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
func (d *Driver) housekeeping(w *Write) {
	keep := uint64(d.opts.KeepEntries)
	applied := min(d.log.position.Applied, d.rn.BasicStatus().Applied)
	at := min(d.log.shed(), applied)
	if applied > keep && applied-keep >= d.log.compacted.index+max(1, keep/4) {
		at = max(at, applied-keep)
	}
	if d.log.position.Started && at > d.log.compacted.index {
		if term, err := d.log.Term(at); err == nil {
			w.compacted = mark{at, term}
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

// Flush returns the write that ends the driver: what would have ridden along with the next one.
// Nothing may be under way, and Step is not called any more. nil: there is nothing to write.
func (d *Driver) Flush() *Write {
	if len(d.refs) == 0 || d.rebase != nil {
		return nil
	}
	w := d.log.newWrite()
	d.housekeeping(w)
	return w
}

// Close lets go of what the driver holds. Nothing may be under way, and Step is not called any
// more.
func (d *Driver) Close() error { return d.log.close() }

// startApply asks for the next batch to be applied, if none is. It reports whether there was one of
// entries that a snapshot has brought: then raft may have more.
func (d *Driver) startApply() bool {
	if d.applying != nil || len(d.applies) == 0 || d.install != nil {
		return false
	}
	a := &Apply{}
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
		group, err := decodeEnvelope(e.GetData())
		if err != nil { // frame and propose let nothing else in, and the disk has its checksums
			panic(raftPanic(fmt.Sprintf("committed entry %d: %v", e.GetIndex(), err)))
		}
		a.batch.Items = append(a.batch.Items, group...)
	}
	a.batch.Applied = a.entries[len(a.entries)-1].GetIndex()
	d.applying, d.act.Apply = a, a
	return false
}

// applied answers the own appends of a batch, and makes references of its entries.
func (d *Driver) applied(a *Apply) {
	d.applying = nil
	d.log.position = a.position
	first := 0 // item of the raft entry
	for _, e := range a.entries {
		if len(e.GetData()) == 0 {
			continue
		}
		end := first + 1
		for a.batch.Items[end-1].More {
			end++
		}
		verdicts := a.verdicts[first:end]
		void := func(v consensus.Verdict) bool { return v.Kind != consensus.Data }
		if slices.ContainsFunc(verdicts, void) { // the log does not hold the whole group
			d.log.whole = append(d.log.whole, whole{e.GetIndex(), a.position.Next - 1})
		} else {
			d.refs = append(d.refs, ref{e.GetIndex(), e.GetTerm(), verdicts[0].LSN, uint32(len(verdicts))})
		}
		for _, v := range verdicts {
			d.ordered(v.Key, v)
		}
		first = end
	}
	if a.position.Sealed && d.sealed == 0 {
		d.sealed = a.position.Applied
		d.logger.Info("raft segment sealed", "segment", d.seg.Epoch, "lsn", a.position.Next-1)
		d.answerSealed()
	}
	d.respond(a.responses)
	if len(d.own) > 64 && d.cursor > len(d.own)/2 {
		d.trimOwn()
	}
}
