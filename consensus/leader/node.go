package leader

import (
	"cmp"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

// A Node is the part of a Driver that does not depend on the protocol. A step uses it in this order:
//
//	Advance           after an Apply or a Fetch
//	Begin             read the clocks
//	Receive, Tick     take in the frames and the time
//	Offer             take in appends and reads
//	Answer, Hand, Ask answer reads, hand the appends to the leader, begin a round of reads
//	Send, Wake        pack what was posted into frames, ask for the next step
//
// The Driver calls Follow whenever the leader changes. Not safe for concurrent use.
type Node struct {
	Ticks uint64  // since the start; read-only
	Peers []*Peer // the other nodes, in the order of Spec.Nodes; read-only

	opts     Options
	seg      consensus.Segment
	replica  *store.Replica // nil on a log server
	logger   *slog.Logger
	nonce    uint64
	position store.Position
	sealed   uint64 // engine's position at which the segment was known to be sealed here; 0: it is not

	leader        uint64 // 0: unknown
	lastLeader    uint64 // 0: there was none yet
	leaderChanges uint64

	clock     clock
	elapsed   time.Duration   // Inputs.Elapsed
	clocksOff map[uint64]bool // nodes whose wall clocks are off, as this leader has reported

	// Own appends, in the order in which they came, up to their answer. Those before cursor have
	// been handed over, or are done.
	own       []*Append
	cursor    int
	byKey     map[consensus.RecordKey][]*Append
	handed    int    // bytes of records that were handed to another leader and not answered
	unsure    uint64 // tick of the last look at appends that are overdue
	doubts    uint64 // how often the fate of an own append became unknown
	resolving uint64 // doubts at the last question of resolve

	// On the leader.
	forwarded []consensus.Record
	forwBytes int
	proposed  map[consensus.RecordKey]struct{} // since this node leads, and not yet applied
	based     bool                             // it has proposed the SegmentStart since then
	paced     map[string]time.Duration         // elapsed at the last proposal, of applications with an interval
	wake      time.Duration                    // until the first interval of gathering records ends; 0: none gather

	reads     []*Read // waiting for a round to begin
	round     *round
	confirmed []*round // waiting for their position to be applied
	rounds    uint64

	out     []outgoing
	refused uint64 // frames
}

// A Peer is another node of the segment, as of its last frame.
type Peer struct {
	ID      uint64
	Place   int    // in Spec.Nodes
	Applied uint64 // the engine's position
	Lag     uint64 // entries by which its application lags, or LagInstalling
	Hangs   bool   // a write to its disk takes longer than an election timeout

	heard uint64        // tick of the last frame, plus one; 0: none yet
	told  uint64        // likewise, of the last frame to it
	sent  uint64        // header.sent of the last frame
	got   time.Duration // Inputs.Elapsed when that frame came
	clock reading       // its wall clock
	read  uint64        // tick of that reading, plus one; 0: there is none
}

// LagInstalling is the lag of a member that is installing a snapshot. It is not a flag of the frame,
// because version 1.0 refuses unknown flags.
const LagInstalling = ^uint64(0)

type outgoing struct {
	to *Peer
	m  message // kind 0: none, only the header is wanted
}

// NewNode returns the Node of opts.Self in a segment. replica is nil on a log server. nonce is a
// random number of this process. opts must have its defaults.
func NewNode(seg consensus.Segment, replica *store.Replica, opts Options, nonce uint64, logger *slog.Logger) *Node {
	n := &Node{
		opts: opts, seg: seg, replica: replica, logger: logger, nonce: nonce, clock: newClock(), clocksOff: map[uint64]bool{},
		byKey: map[consensus.RecordKey][]*Append{}, proposed: map[consensus.RecordKey]struct{}{}, paced: map[string]time.Duration{},
	}
	for place, m := range seg.Spec.Nodes() {
		if m.ID != opts.Self {
			n.Peers = append(n.Peers, &Peer{ID: m.ID, Place: place})
		}
	}
	if replica != nil {
		n.Advance(replica.Position(), nil)
	}
	return n
}

// Peer returns the other node with an id, or nil.
func (n *Node) Peer(id uint64) *Peer {
	for _, p := range n.Peers {
		if p.ID == id {
			return p
		}
	}
	return nil
}

// Name returns what messages call the node with an id.
func (n *Node) Name(id uint64) string {
	if id == 0 {
		return "nobody"
	}
	return n.seg.Spec.NameOf(id)
}

// Advance takes in the replica's new position, and answers the own appends among the verdicts.
func (n *Node) Advance(to store.Position, verdicts []store.Verdict) {
	n.position = to
	for _, v := range verdicts {
		n.ordered(v)
	}
	if to.Sealed && n.sealed == 0 {
		n.sealed = max(1, to.Applied)
		n.answerSealed()
	}
	if len(n.own) > 64 && n.cursor > len(n.own)/2 {
		n.trimOwn()
	}
}

// Begin reads the clocks of a step.
func (n *Node) Begin(in Inputs) {
	n.elapsed, n.wake = in.Elapsed, 0
	n.clock.step(in.Now, in.Elapsed)
	n.clock.entry(n.position.UnixMilli)
}

// Follow notes a new leader, or a new term of the same leader; 0: none is known. Appends and reads
// that the last leader has not answered go to the new one.
func (n *Node) Follow(leader uint64) {
	if leader != n.leader {
		n.logger.Info(n.seg.Spec.Engine+" leader", "segment", n.seg.Epoch, "member", n.Name(n.opts.Self), "leader", n.Name(leader))
	}
	if n.leader = leader; leader != 0 && leader != n.lastLeader {
		n.lastLeader = leader
		n.leaderChanges++
	}
	clear(n.proposed)
	n.forwarded, n.forwBytes, n.based = nil, 0, false // their senders see the change too, or ask again
	n.sweep()
	for _, a := range n.own {
		n.doubt(a)
		a.after = 0
	}
	n.AskAgain()
}

func (n *Node) leads() bool { return n.leader == n.opts.Self }

// Tick is one tick of the clock.
func (n *Node) Tick() {
	n.Ticks++
	if n.leads() {
		n.watchClocks()
	}
	if n.Ticks-n.unsure >= uint64(n.opts.ElectionTicks) {
		n.unsure = n.Ticks
		n.overdue()
	}
	if r := n.round; r != nil && n.Ticks-r.begun >= uint64(n.opts.ElectionTicks) { // lost on the way
		n.AskAgain()
	}
	if n.sealed != 0 && n.Ticks%uint64(n.opts.HeartbeatTicks) == 0 { // for Status.Drained
		for _, p := range n.Peers {
			if n.isMember(p) {
				n.Post(p, nil)
			}
		}
	}
}

func (n *Node) isMember(p *Peer) bool { return p.Place < len(n.seg.Spec.Members) }

// Heard reports whether a frame of the peer has arrived within a number of ticks.
func (n *Node) Heard(p *Peer, ticks int) bool { return n.within(p.heard, ticks) }

// within reports whether a tick, plus one, was at most so many ticks ago; 0 stands for never.
func (n *Node) within(tick uint64, ticks int) bool {
	return tick != 0 && n.Ticks+1-tick <= uint64(ticks)
}

// lately is within two election timeouts.
func (n *Node) lately(tick uint64) bool { return n.within(tick, 2*n.opts.ElectionTicks) }

// Receive takes in frames, and calls take with each message of the engine. The body is take's to
// keep. Invalid frames, and those for which take returns an error, are counted and logged. Receive
// reports whether a peer was heard for the first time.
func (n *Node) Receive(frames [][]byte, take func(from *Peer, body []byte) error) (greeted bool) {
	for _, frame := range frames {
		from, h, ms, err := n.open(frame)
		if err == nil {
			greeted = greeted || from.heard == 0
			err = n.receive(from, h, ms, take)
		}
		if err == nil {
			continue
		}
		if n.refused++; n.refused&(n.refused-1) == 0 { // 1, 2, 4, ...
			n.logger.Warn("frame refused", "segment", n.seg.Epoch, "from", n.Name(h.from), "count", n.refused, "err", err)
		}
	}
	return greeted
}

// open checks a frame (invariant 1), and decodes it.
func (n *Node) open(frame []byte) (from *Peer, h header, ms []message, err error) {
	h, body, err := decodeHeader(frame)
	switch from = n.Peer(h.from); {
	case err != nil:
	case h.identity != n.seg.Identity:
		err = fmt.Errorf("%w: frame of epoch identity %v, this is %v", consensus.ErrInvalid, h.identity, n.seg.Identity)
	case from == nil || h.to != n.opts.Self:
		err = fmt.Errorf("%w: frame from %s to %s at %s", consensus.ErrInvalid, n.Name(h.from), n.Name(h.to), n.Name(n.opts.Self))
	default:
		ms, err = decodeMessages(body)
	}
	return from, h, ms, err
}

func (n *Node) receive(from *Peer, h header, ms []message, take func(*Peer, []byte) error) error {
	from.heard, from.sent, from.got = n.Ticks+1, h.sent, n.elapsed
	from.Applied, from.Lag, from.Hangs = h.applied, h.lag, h.hangs
	n.readClock(from, h)
	// A node with a leader ignores candidates, which would then report the node as missing.
	if len(ms) > 0 && n.leader != 0 && n.leader != from.ID && !n.within(from.told, n.opts.ElectionTicks/2) {
		n.Post(from, nil)
	}
	for _, m := range ms {
		switch {
		case m.kind == kindEngine:
			if err := take(from, m.engine.(encoded)); err != nil {
				return err
			}
		case !n.isMember(from):
			return fmt.Errorf("%w: a log server forwards no records, and refuses none", consensus.ErrInvalid)
		case m.kind == kindAppend:
			n.takeForwarded(from, m.record)
		default:
			n.takeRefusal(m.key)
		}
	}
	return nil
}

// Post adds a message to the next frame for a peer. With nil, the frame only reports this node's
// state.
func (n *Node) Post(to *Peer, m Message) {
	if m == nil {
		n.out = append(n.out, outgoing{to: to})
		return
	}
	n.out = append(n.out, outgoing{to, message{kind: kindEngine, engine: m}})
}

// Greet posts an empty frame to each peer.
func (n *Node) Greet() {
	for _, p := range n.Peers {
		n.Post(p, nil)
	}
}

// Send packs the posted messages into frames. The frames report lag and hangs as in Peer.
func (n *Node) Send(lag uint64, hangs bool) (frames []Frame) {
	slices.SortStableFunc(n.out, func(a, b outgoing) int { return cmp.Compare(a.to.ID, b.to.ID) })
	h := header{
		identity: n.seg.Identity, from: n.opts.Self, unixMilli: uint64(max(0, n.clock.own+n.clock.now)), sent: uint64(n.elapsed) + n.nonce,
		applied: n.position.Applied, lag: lag, hangs: hangs,
	}
	for _, o := range n.out {
		if last := len(frames) - 1; last < 0 || o.to.ID != h.to || len(frames[last].Data) > n.opts.MaxMessageBytes {
			if h.to, h.echo, h.held = o.to.ID, 0, 0; o.to.heard != 0 {
				h.echo, h.held = o.to.sent, uint64(n.elapsed-o.to.got)
			}
			o.to.told = n.Ticks + 1
			frames = append(frames, Frame{h.to, h.append(make([]byte, 0, 2*frameHeaderBytes))})
		}
		if f := &frames[len(frames)-1]; o.m.kind != 0 {
			f.Data = o.m.append(f.Data)
		}
	}
	clear(n.out)
	n.out = n.out[:0]
	return frames
}

// Offer takes in the appends and reads of a step.
func (n *Node) Offer(appends []*Append, reads []*Read) {
	for _, a := range appends {
		n.own = append(n.own, a)
		a.key = n.replica.Key(a.Record)
		n.byKey[a.key] = append(n.byKey[a.key], a)
	}
	n.queueReads(reads)
}

// End answers all waiting appends and reads with an error, once the Driver is no longer stepped.
func (n *Node) End(err error) {
	reads := n.reads
	for _, r := range append(n.confirmed, n.round) {
		if r != nil {
			reads = append(reads, r.reads...)
		}
	}
	refuse(n.own, reads, err)
	n.own, n.reads, n.confirmed, n.round = nil, nil, nil, nil
}

// refuse answers appends and reads with an error.
func refuse(appends []*Append, reads []*Read, err error) {
	for _, a := range appends {
		switch {
		case a.done:
		case a.state.CompareAndSwap(waiting, taken): // never handed over
			a.Done(0, err)
		default:
			a.Done(0, fmt.Errorf("%w: %w", consensus.ErrUnknownFate, err))
		}
		a.done = true
	}
	answerAll(reads, err)
}
