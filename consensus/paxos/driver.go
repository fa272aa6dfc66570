package paxos

import (
	"errors"
	"fmt"
	"slices"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/store"
)

// A driver is the leader.Driver of a member or a log server. It connects the protocol with frames,
// the disk and the ticks. The same inputs give the same actions.
type driver struct {
	protocol
	node  *leader.Node
	opts  leader.Options
	seg   consensus.Segment
	nodes []consensus.Member // Spec.Nodes
	peers []*leader.Peer     // by place; nil for this node

	store      *store.Store
	disk       *storage
	writeBegun uint64 // tick of the write in progress
	fenced     bool   // see fence.go

	position store.Position // of the log; zero on a log server
	applying bool
	appLag   uint64 // Inputs.Lag

	election election
	lead     lead // valid while there is a proposer
	catchUp  catchUp

	warning string // for the status
	started bool
	failed  error
}

// NewDriver is the engine's leader.Opener.
func NewDriver(store *store.Store, replica *store.Replica, opts leader.Options, nonce uint64) (leader.Driver, error) {
	seg := replica.Segment()
	if _, err := replica.Enter(opts.Self, storageVersion, false); err != nil { // invariant 3
		return nil, err
	}
	d, err := newDriver(store, seg.Epoch, seg, replica, opts, nonce)
	if err != nil {
		return nil, err
	}
	d.warning = backupWarning(store.Segments())
	d.advance(replica.Position(), nil)
	d.catchUp.unindexed, d.catchUp.keep = indexBytes, keepFrom(seg)
	d.promise(nil)
	if d.position.Applied == 0 && d.position.Next > seg.Base { // a fenced member has begun with a snapshot
		err = setAnchor(d.disk.EngineArea, slotEnd{0, seg.Base})
	}
	if err == nil {
		d.catchUp.slotUnknown, err = slotUnknown(d.disk.EngineArea, d.position)
	}
	if err == nil && seg.Recovery == 0 { // a repeated recovery needs the votes of the dead segment
		err = leader.Forget(store, seg, storageVersion)
	}
	if err != nil {
		return nil, errors.Join(err, d.disk.Close())
	}
	return d, nil
}

// NewServerDriver returns the driver of the log server opts.Self, with its votes in
// store.EngineArea(area). nonce is a random number of this process. consensus.ErrNotMember if the
// segment has no such server.
func NewServerDriver(store *store.Store, area consensus.Epoch, seg consensus.Segment, opts leader.Options, nonce uint64) (leader.Driver, error) {
	if !slices.ContainsFunc(seg.Spec.Servers, func(m consensus.Member) bool { return m.ID == opts.Self }) {
		return nil, fmt.Errorf("%w: epoch %d has no log server with id %d", consensus.ErrNotMember, seg.Epoch, opts.Self)
	}
	d, err := newDriver(store, area, seg, nil, opts, nonce)
	if err != nil {
		return nil, err
	}
	if d.disk.head.write > 0 { // otherwise the segment may never begin
		d.promise(nil)
	}
	return d, nil
}

func newDriver(store *store.Store, area consensus.Epoch, seg consensus.Segment, replica *store.Replica, opts leader.Options, nonce uint64) (*driver, error) {
	opts.EnsureDefaults()
	preferred, err := preferred(seg.Spec)
	if err != nil {
		return nil, err
	}
	fence, err := store.Fence(seg)
	if err != nil {
		return nil, err
	}
	disk, err := openStorage(store, area, seg)
	if err != nil {
		return nil, err
	}
	d := &driver{
		node: leader.NewNode(seg, replica, opts, nonce, store.Options().Logger), opts: opts, seg: seg, nodes: seg.Spec.Nodes(), store: store, disk: disk,
		election: newElection(preferred, opts),
	}
	d.protocol = protocol{
		spec: &d.seg.Spec, self: slices.IndexFunc(d.nodes, func(m consensus.Member) bool { return m.ID == opts.Self }), nonce: nonce,
		acceptor: acceptor{promised: disk.head.promised, dropped: disk.head.dropped},
	}
	d.peers = slices.Insert(slices.Clone(d.node.Peers), d.self, nil)
	d.obey(fence)
	d.election.ballot = d.acceptor.promised
	return d, nil
}

// Step implements leader.Driver.
func (d *driver) Step(in leader.Inputs) (act leader.Actions, err error) {
	d.appLag = in.Lag
	if in.Written != nil {
		d.disk.written()
		if err := d.written(pages(d.disk.EngineArea, d.opts.MaxMessageBytes)); err != nil {
			return act, err
		}
	}
	if a := in.Applied; a != nil {
		d.applying = false
		d.advance(a.Position, a.Verdicts)
		if a.Batch.Started { // only in fetchedBatch
			d.node.Fetched()
		}
	}
	d.node.Begin(in)
	greeted := d.node.Receive(in.Frames, d.receiveFrame) || !d.started
	if !d.started {
		d.started = true
		d.greet()
	}
	for range in.Ticks {
		d.node.Tick()
		d.tickElection()
		d.tickCatchUp()
	}
	d.node.Offer(in.Appends, in.Reads)
	d.deliver()

	beat := in.Ticks > 0 && d.node.Ticks%uint64(d.opts.HeartbeatTicks) < uint64(in.Ticks)
	if d.isMember(d.self) {
		d.canvass(beat || greeted)
		d.runLead(beat, greeted)
		d.serveClients()
		act.Apply = d.nextApply()
		d.fetch()
		d.deliver()
	}
	act.Write = d.nextWrite(beat)
	act.Send, act.Wake = d.node.Send(d.lag(), d.hangs(1)), d.node.Wake()
	return act, d.failed
}

// greet tells the members that this node is up, so that a candidate need not wait for a tick.
func (d *driver) greet() {
	for _, p := range d.peers[:len(d.spec.Members)] {
		if p != nil {
			d.node.Post(p, nil)
		}
	}
}

// receiveFrame checks a peer's message, and takes it in.
func (d *driver) receiveFrame(from *leader.Peer, body []byte) error {
	m, err := decodeMessage(body)
	if err != nil {
		return err
	}
	switch m := m.(type) {
	case *promise, *accepted, *confirm, *reject, *support:
	case request:
		if !d.isMember(from.Place) || m.in().member != from.Place || m.in().round == 0 { // invariant 8
			return fmt.Errorf("%w: %v may not lead in ballot %d of place %d", consensus.ErrInvalid, d.nodes[from.Place], m.in().round, m.in().member)
		}
	default:
		if _, asks := m.(*canvass); !d.isMember(from.Place) || !asks && !d.isMember(d.self) {
			return fmt.Errorf("%w: only members exchange a %T", consensus.ErrInvalid, m)
		}
	}
	return d.dispatch(from.Place, m)
}

// dispatch passes a message to the part that deals with it.
func (d *driver) dispatch(from int, m message) error {
	switch m := m.(type) {
	case *canvass:
		d.answerCanvass(from, m)
	case *support:
		d.takeSupport(from, m)
	case *fetch:
		return d.answerFetch(from, m)
	case *entries:
		return d.takeEntries(from, m)
	case *trimmed:
		d.takeTrimmed(from)
	case *tail:
		d.node.Confirm(m.id, m.chosen)
	case *heartbeat:
		d.receive(from, m)
		d.noteStable(m.stable)
	case *accept:
		if from != d.self && d.acceptor.pending.bytes > d.opts.MaxUncommittedBytes {
			return nil // the disk is too slow; the leader sends it again, or to another acceptor
		}
		if d.receive(from, m); from != d.self && d.learner.bytes > 2*d.opts.MaxUncommittedBytes {
			d.learner.forget(m.slot) // this member lags, and will fetch the entries
		}
	default:
		d.receive(from, m)
	}
	d.observe(from, m)
	d.noteAnswer(from, m)
	return nil
}

// deliver posts the outgoing messages, and takes in those that this node sends to itself.
func (d *driver) deliver() {
	for i := 0; i < len(d.out); i++ { // dispatch may add more
		if e := d.out[i]; e.to != d.self {
			d.node.Post(d.peers[e.to], wire{e.message})
		} else if err := d.dispatch(d.self, e.message); err != nil {
			panic(fmt.Sprintf("paxos: this node refuses its own %T: %v", e.message, err))
		}
	}
	clear(d.out)
	d.out = d.out[:0]
}

// serveClients hands the appends and reads to the leader, which may be this member.
func (d *driver) serveClients() {
	for asked := true; asked; { // an answer may free appends in doubt
		d.node.Answer()
		d.hand()
		var id uint64
		if id, asked = d.node.Ask(); asked {
			d.sendRead(d.election.leader, id)
			d.deliver()
		}
	}
	d.confirmReads()
}

// nextWrite returns the acceptor's next write, if one is due. Dropped votes are deleted at a beat,
// or together with other writes. Log servers drop slots only after the members' fsyncs, so a
// member with log servers syncs at a beat.
func (d *driver) nextWrite(beat bool) *leader.Write {
	a := &d.acceptor
	sync := beat && d.isMember(d.self) && len(d.spec.Servers) > 0 && a.synced < a.dropped
	lifts := d.fenced && a.dropped >= a.lost
	if sync = sync || lifts; a.writing != nil || !a.pending.asked() && !sync && !(beat && d.disk.unswept(a.dropped)) {
		return nil
	}
	d.writeBegun = d.node.Ticks
	b := a.beginWrite(sync)
	b.lifts, d.fenced = lifts, d.fenced && !lifts
	d.promise(b.votes)
	return d.disk.begin(b)
}

// hangs reports whether a write has been in progress for more than so many election timeouts.
func (d *driver) hangs(timeouts int) bool {
	return d.acceptor.writing != nil && d.node.Ticks-d.writeBegun > uint64(timeouts*d.opts.ElectionTicks)
}

// nextApply returns the next batch for the log, if there is one: fetched entries, or the values of
// the chosen slots that come next.
func (d *driver) nextApply() *leader.Apply {
	if d.applying {
		return nil
	}
	a := d.fetchedBatch()
	if a == nil && !d.catchUp.slotUnknown {
		a = d.chosenBatch()
	}
	if a != nil {
		d.applying = true
		d.indexBefore(a)
	}
	return a
}

func (d *driver) chosenBatch() *leader.Apply {
	b, size := store.Batch{Applied: d.position.Applied}, 0
	for {
		value, ok := d.learner.value(b.Applied + 1)
		if size += len(value); !ok || len(b.Items) > 0 && size > d.opts.MaxMessageBytes {
			break
		}
		items, err := itemsOf(value)
		if err != nil {
			panic(fmt.Sprintf("paxos: the chosen value of slot %d was valid, and does not decode: %v", b.Applied+1, err))
		}
		b.Applied, b.Items = b.Applied+1, append(b.Items, items...)
	}
	if b.Applied == d.position.Applied {
		return nil
	}
	d.catchUp.fetching = false
	return &leader.Apply{Batch: b}
}

// advance takes in the log's new position.
func (d *driver) advance(to store.Position, verdicts []store.Verdict) {
	d.position = to
	d.applied(to.Applied)
	d.node.Advance(to, verdicts)
	d.catchUp.advanced()
	d.lead.progressed = d.node.Ticks + 1
}

// lag returns by how many entries and slots the application is behind the chosen log.
func (d *driver) lag() uint64 {
	if !d.isMember(d.self) {
		return 0
	}
	return d.appLag + d.learner.chosen - min(d.learner.chosen, d.position.Applied)
}

// Status implements leader.Driver.
func (d *driver) Status() *leader.Status {
	s := d.node.Status(d.lag(), d.hangs(1))
	s.Term, s.Committed, s.Elections = d.acceptor.promised.round, max(d.learner.chosen, d.position.Applied), d.election.campaigns
	s.Installing, s.Missing = d.catchUp.slotUnknown || len(d.catchUp.trimmed) > 0, d.missing()
	s.Keep, s.Warning = d.catchUp.keep, d.warning
	s.Stored = engine.ServerStatus{Leader: s.Leader, Slots: d.disk.head.votes, Bytes: d.disk.head.bytes}
	switch {
	case d.election.leader == d.self:
		s.Role, s.Recovering = leader.RoleLeader, d.recovering()
		for place, p := range d.peers[:len(d.spec.Members)] {
			if p != nil {
				s.Nodes[place].Behind = s.Committed - min(s.Committed, p.Applied)
			}
		}
	case d.proposer != nil:
		s.Role = "candidate"
	default:
		s.Role = "follower"
	}
	return s
}

// Close implements leader.Driver. It removes the votes of a segment that a Seal has ended, whose
// engine is not opened again.
func (d *driver) Close(reason error) error {
	d.node.End(reason)
	if d.position.Sealed && d.seg.Epoch < consensus.Recoverable(d.store.Segments())[0].Epoch {
		return d.disk.Remove()
	}
	return d.disk.Close()
}
