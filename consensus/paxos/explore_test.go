package paxos

import (
	"cmp"
	"fmt"
	"hash/maphash"
	"maps"
	"math/bits"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// TestExplore runs the protocol of two members and a log server through all orders of events, within
// the bounds of a model. A sent message may arrive at any later time, any number of times, or never.
// No two members may apply different values in a slot, and no read may miss an applied slot.
func TestExplore(t *testing.T) {
	models := []model{
		{params: "copies=2", campaigns: 2, slots: 1, crashes: 1},
		{params: "copies=1", campaigns: 2, slots: 1, crashes: 1},
		{params: "copies=3", campaigns: 2, slots: 1, crashes: 1},
		{params: "copies=2", campaigns: 2, slots: 1, reads: 1},
	}
	if testenv.Long() {
		models = append(models,
			model{params: "copies=2", campaigns: 2, slots: 2, page: 1},
			model{params: "copies=2", campaigns: 2, slots: 2, crashes: 1},
			model{params: "copies=2", campaigns: 2, slots: 1, heartbeats: 1, reads: 1},
			model{params: "copies=2", campaigns: 2, slots: 1, heartbeats: 2})
	}
	for _, m := range models {
		t.Run(m.String(), func(t *testing.T) {
			testenv.NotShort(t)
			e := explore(t, m)
			require.Empty(t, e.violation)
			require.True(t, e.filled, "no order of events has filled all slots on both members")
			t.Logf("%d states, %d states of nodes, %d messages", e.worlds, len(e.states), len(e.messages.list))
		})
	}
}

// TestExplorePlanted: the exploration finds faults that are planted around the protocol.
func TestExplorePlanted(t *testing.T) {
	for _, m := range []model{
		{plant: majorityElects, params: "copies=1", campaigns: 2, slots: 1},
		{plant: droppedLooksEmpty, params: "copies=2", campaigns: 2, slots: 1},
		{plant: emptyDiskVotes, params: "copies=2", campaigns: 2, slots: 1, crashes: 1},
		{plant: ballotUsedTwice, params: "copies=2", campaigns: 2, slots: 1, crashes: 1},
		{plant: answerBeforeSync, params: "copies=2", campaigns: 2, slots: 1, crashes: 1},
		{plant: deposedAnswersRead, params: "copies=2", campaigns: 2, slots: 1, reads: 1},
	} {
		t.Run(string(m.plant), func(t *testing.T) {
			testenv.NotShort(t)
			e := explore(t, m)
			require.NotEmpty(t, e.violation)
			t.Log(e.violation)
		})
	}
}

// A model bounds an exploration. The numbers count events of the whole network.
type model struct {
	params                                       string
	campaigns, slots, crashes, heartbeats, reads int
	page                                         int // votes in a promise; 0: all
	plant                                        fault
}

func (m model) String() string {
	return fmt.Sprintf("%s campaigns=%d slots=%d crashes=%d heartbeats=%d reads=%d page=%d", m.params, m.campaigns, m.slots, m.crashes, m.heartbeats, m.reads, m.page)
}

type fault string

const (
	majorityElects     fault = "a majority elects"
	droppedLooksEmpty  fault = "a dropped slot looks empty"
	emptyDiskVotes     fault = "an empty disk votes"
	ballotUsedTwice    fault = "a ballot is used twice"
	answerBeforeSync   fault = "an answer comes before the fsync"
	deposedAnswersRead fault = "a deposed leader answers a read"
)

// A machine is a node with its disk.
type machine struct {
	protocol
	cached, durable platter
	crashes         int
}

// A platter is the content of a disk: the acceptor's data, and a member's log.
type platter struct {
	promised ballot
	dropped  uint64
	votes    map[uint64]vote
	log      []string
}

func (p platter) clone() platter {
	p.votes, p.log = maps.Clone(p.votes), slices.Clone(p.log)
	return p
}

func (m *machine) clone() *machine {
	c := *m
	c.cached, c.learner.values = m.cached.clone(), maps.Clone(m.learner.values)
	if m.proposer != nil {
		p := *m.proposer
		p.proposals, p.followers, p.found, p.reads = slices.Clone(p.proposals), slices.Clone(p.followers), maps.Clone(p.found), slices.Clone(p.reads)
		c.proposer = &p
	}
	return &c
}

// state returns what can still influence the machine: of its disk only the cache, and once no crash is
// left, not the durable part. Leaving out the rest makes equal states look equal.
func (e *exploration) state(m *machine) (running, durable string) {
	var p proposer
	if m.proposer != nil {
		p = *m.clone().proposer
		if p.spec = nil; p.repaired {
			p.dropped, p.found = 0, nil
			for i := range p.followers {
				p.followers[i].reported = 0
			}
		}
	}
	a, disk := m.acceptor, m.cached.clone()
	if e.heartbeats < 2 { // the first heartbeat asks how far the members have synced, the second one drops
		a.synced = 0
	}
	maps.DeleteFunc(disk.votes, func(slot uint64, _ vote) bool { return slot <= a.dropped })
	return fmt.Sprint(m.self, m.crashes, a, m.learner, p, disk.votes, disk.log), fmt.Sprint(m.durable)
}

type eventKind int

const (
	onReceive eventKind = iota
	onCampaign
	onHeartbeat
	onRead
	onFetch
	onSync
	onCrash
)

func (k eventKind) String() string {
	return [...]string{"receives", "campaigns", "beats", "reads", "fetches", "syncs", "crashes"}[k]
}

// An event happens on one node.
type event struct {
	kind eventKind
	arg  int  // the number of a message or a log; for a read, the leader's place + 2 × the slots applied so far
	fail bool // the power fails before the event's write has ended
}

// happen changes the machine by an event.
func (e *exploration) happen(m *machine, ev event) {
	switch ev.kind {
	case onReceive:
		e.receive(m, e.messages.list[ev.arg])
	case onCampaign:
		m.campaign(0)
	case onHeartbeat:
		if m.proposer != nil {
			m.sendHeartbeat(consensus.Everyone(), true)
		}
	case onRead:
		m.sendRead(ev.arg%2, uint64(ev.arg/2))
	case onFetch:
		if log := e.logs.list[ev.arg]; len(log) > len(m.cached.log) {
			m.cached.log = slices.Clone(log)
			m.applied(uint64(len(log)))
		}
	case onSync, onCrash:
	}
	if ev.kind == onCrash || ev.fail {
		e.restart(m)
		return
	}
	if m.acceptor.pending.asked() || ev.kind == onSync {
		e.write(m)
	}
	e.drive(m)
	// A node takes in its own messages at once. Only its prepares and accepts may wait, for the disk.
	for i := 0; i < len(m.out); i++ {
		switch own := m.out[i]; own.message.(type) {
		case *prepare, *accept, *tail:
		default:
			if own.to == m.self {
				m.out, i = slices.Delete(m.out, i, i+1), i-1
				e.receive(m, letter{m.self, own})
				e.drive(m)
			}
		}
	}
}

// drive does what the driver would do. It acts at once and sends to all nodes, because the network
// can make up for that by delaying or losing messages.
func (e *exploration) drive(m *machine) {
	for value, ok := m.learner.value(m.learner.applied + 1); ok; value, ok = m.learner.value(m.learner.applied + 1) {
		m.cached.log = append(m.cached.log, string(value))
		m.applied(m.learner.applied + 1)
	}
	p := m.proposer
	if p == nil {
		return
	}
	next := p.next()
	for m.repair() {
	}
	for p.repaired && p.next() <= uint64(e.slots) {
		p.propose(fmt.Append(nil, "by ", m.self, " in ", p.ballot.round, " after ", m.crashes, " crashes"))
	}
	for slot := max(next, p.chosen+1); slot < p.next(); slot++ {
		m.sendAccept(slot, consensus.Everyone())
	}
	for place := range p.followers {
		if p.needsPage(place) {
			m.sendPrepare(place)
		}
	}
}

func (e *exploration) receive(m *machine, l letter) {
	p := m.proposer
	switch got := l.message.(type) {
	case *promise:
		if e.plant == droppedLooksEmpty {
			l.message = &promise{ballot: got.ballot, from: got.from, votes: got.votes, more: got.more}
		}
		if e.plant == majorityElects && p != nil && l.from != m.self && p.followers[m.self].reported > 0 {
			m.receive(3-m.self-l.from, &promise{ballot: got.ballot, from: got.from})
		}
	case *read:
		if e.plant == deposedAnswersRead && p != nil {
			defer m.receive(2, &confirm{ballot: p.ballot, number: p.heartbeat + 1})
		}
	}
	m.receive(l.from, l.message)
}

// write stores the acceptor's next batch.
func (e *exploration) write(m *machine) {
	b, disk := m.acceptor.beginWrite(!m.acceptor.pending.asked()), &m.cached
	disk.promised, disk.dropped = b.promised, b.dropped
	for _, v := range b.votes {
		disk.votes[v.slot] = v
	}
	maps.DeleteFunc(disk.votes, func(slot uint64, _ vote) bool { return slot <= b.dropped })
	if b.sync && e.plant != answerBeforeSync {
		m.durable = disk.clone()
	}
	_ = m.written(func(from uint64) ([]vote, bool, error) {
		slots := slices.DeleteFunc(slices.Sorted(maps.Keys(disk.votes)), func(slot uint64) bool { return slot < from })
		var page []vote
		for _, slot := range slots[:min(len(slots), cmp.Or(e.page, e.slots))] {
			page = append(page, disk.votes[slot])
		}
		return page, len(page) < len(slots), nil
	})
}

// restart keeps the synced data, and the messages that have left.
func (e *exploration) restart(m *machine) {
	if e.plant == emptyDiskVotes {
		m.durable = platter{votes: map[uint64]vote{}}
	}
	if m.isMember(m.self) {
		m.crashes++
	}
	if e.plant != ballotUsedTwice {
		m.nonce = uint64(m.crashes)
	}
	m.cached = m.durable.clone()
	m.protocol = protocol{spec: m.spec, self: m.self, nonce: m.nonce, out: m.out, acceptor: acceptor{promised: m.cached.promised, dropped: m.cached.dropped}}
	m.applied(uint64(len(m.cached.log)))
}

// A letter is a message on its way.
type letter struct {
	from int
	envelope
}

// letters is a set of messages, by their numbers.
type letters [16]uint64

func (s *letters) add(id int) { s[id/64] |= 1 << (id % 64) }

func (s letters) within(other letters) bool {
	for i, word := range s {
		if word&^other[i] != 0 {
			return false
		}
	}
	return true
}

func (s letters) all(yield func(id int) bool) {
	for i, word := range s {
		for ; word != 0; word &= word - 1 {
			if !yield(64*i + bits.TrailingZeros64(word)) {
				return
			}
		}
	}
}

// A state is a state of one node. Each step from it is computed once.
type state struct {
	*machine
	running int // number of the state without the durable part
	log     int
	receipt []*step // by message
	steps   map[event]*step
}

// A step is the result of an event on a node.
type step struct {
	event
	from, to *state
	sent     letters
	stale    *tail // an answer to a read that misses an applied slot
}

// A world is a state of the network.
type world struct {
	nodes [3]*state
	net   letters
	log   int    // the longest log that any member has had
	left  [4]int // campaigns, crashes, heartbeats and reads
}

const (
	campaigns = iota
	crashes
	heartbeats
	reads
	unbounded
)

// An exploration is a depth-first search. It remembers a world by a 64-bit hash, as TLC does.
type exploration struct {
	model
	seed     maphash.Seed
	states   map[[2]string]*state
	running  numbered[struct{}]
	logs     numbered[[]string]
	messages numbered[letter]

	visited   map[uint64][]letters // by the hash of a world without its messages
	worlds    int
	trace     []*step
	violation string
	filled    bool
}

// numbered gives numbers to things, by their text.
type numbered[T any] struct {
	list []T
	ids  map[string]int
}

func (n *numbered[T]) id(text string, thing T) int {
	id, known := n.ids[text]
	if n.ids == nil {
		n.ids = map[string]int{}
	}
	if !known {
		id = len(n.list)
		n.ids[text], n.list = id, append(n.list, thing)
	}
	return id
}

func explore(t *testing.T, m model) *exploration {
	spec := shape{members: 2, servers: 1, params: m.params}.spec(t)
	e := &exploration{model: m, seed: maphash.MakeSeed(), states: map[[2]string]*state{}, visited: map[uint64][]letters{}}
	w := world{left: [4]int{m.campaigns, m.crashes, m.heartbeats, m.reads}}
	for place := range w.nodes {
		empty := platter{votes: map[uint64]vote{}}
		w.nodes[place] = e.stateOf(&machine{protocol: protocol{spec: &spec, self: place}, cached: empty, durable: empty})
	}
	e.visit(&w)
	return e
}

func (e *exploration) stateOf(m *machine) *state {
	running, durable := e.state(m)
	key := [2]string{running, durable}
	if e.states[key] == nil {
		log := e.logs.id(fmt.Sprintf("%q", m.cached.log), m.cached.log)
		e.states[key] = &state{machine: m, running: e.running.id(running, struct{}{}), log: log, steps: map[event]*step{}}
	}
	return e.states[key]
}

func (e *exploration) step(from *state, ev event) *step {
	if s := from.steps[ev]; s != nil {
		return s
	}
	m, s := from.clone(), &step{event: ev, from: from}
	e.happen(m, ev)
	for _, sent := range m.out {
		switch answer := sent.message.(type) {
		case *reject: // the higher ballot's own requests end the proposer just as well
		case *tail:
			if answer.chosen < answer.id {
				s.stale = answer
			}
		default:
			s.sent.add(e.messages.id(fmt.Sprint(m.self, sent.to, encode(nil, sent.message)), letter{m.self, sent}))
		}
	}
	m.out = nil
	s.to, from.steps[ev] = e.stateOf(m), s
	return s
}

// receipt is step for a message, but faster.
func (e *exploration) receipt(w *world, id int) *step {
	at := w.nodes[e.messages.list[id].to]
	if id >= len(at.receipt) {
		at.receipt = append(at.receipt, make([]*step, id+1-len(at.receipt))...)
	}
	if at.receipt[id] == nil {
		at.receipt[id] = e.step(at, event{kind: onReceive, arg: id})
	}
	return at.receipt[id]
}

// visit explores all worlds that follow a world.
func (e *exploration) visit(w *world) {
	for id := range w.net.all {
		e.try(w, e.receipt(w, id), unbounded)
	}
	happen := func(place int, ev event, bound int) {
		if bound == unbounded || w.left[bound] > 0 {
			e.try(w, e.step(w.nodes[place], ev), bound)
		}
	}
	for member := range 2 {
		if member == 0 || w.left[campaigns] < e.campaigns { // the members are alike
			happen(member, event{kind: onCampaign}, campaigns)
		}
		happen(member, event{kind: onFetch, arg: w.nodes[1-member].log}, unbounded)
		happen(member, event{kind: onHeartbeat}, heartbeats)
		for leader := range 2 {
			happen(member, event{kind: onRead, arg: leader + 2*len(e.logs.list[w.log])}, reads)
		}
		if e.heartbeats > 1 {
			happen(member, event{kind: onSync}, unbounded)
		}
	}
	for place := range w.nodes {
		happen(place, event{kind: onCrash}, crashes)
	}
	for id := range w.net.all {
		happen(e.messages.list[id].to, event{kind: onReceive, arg: id, fail: true}, crashes)
	}
}

// try visits the world after a step, unless it is known.
func (e *exploration) try(before *world, s *step, bound int) {
	w := *before
	for i := range w.net {
		w.net[i] |= s.sent[i]
	}
	if w.nodes[s.to.self] = s.to; e.violation != "" || w == *before && s.stale == nil {
		return
	}
	if bound != unbounded {
		w.left[bound]--
	}
	e.trace = append(e.trace, s)
	defer func() { e.trace = e.trace[:len(e.trace)-1] }()
	e.check(&w, s)
	for id := range w.net.all {
		if l := &e.messages.list[id]; (l.to == s.to.self || l.from == s.to.self || bound == crashes) && e.spent(&w, id) {
			w.net[id/64] &^= 1 << (id % 64)
		}
	}
	type key struct {
		world
		running [3]int
	}
	k := key{world: w}
	k.net = letters{}
	if w.left[crashes] == 0 {
		k.nodes, k.running = [3]*state{}, [3]int{w.nodes[0].running, w.nodes[1].running, w.nodes[2].running}
	}
	hash := maphash.Comparable(e.seed, k)
	// More messages allow all that fewer allow.
	if known := e.visited[hash]; !slices.ContainsFunc(known, w.net.within) {
		e.visited[hash] = append(slices.DeleteFunc(known, func(old letters) bool { return old.within(w.net) }), w.net)
		e.worlds++
		e.visit(&w)
	}
}

// spent reports whether a message can have no effect any more. A request that changes nothing now may
// still do so after a crash, and a prepare may get another answer later.
func (e *exploration) spent(w *world, id int) bool {
	l := &e.messages.list[id]
	switch m := l.message.(type) {
	case *read:
		return false
	case request:
		receiver, p := w.nodes[l.to], w.nodes[l.from].proposer
		if w.left[crashes] > 0 {
			return m.in().below(receiver.durable.promised) && e.plant != emptyDiskVotes
		}
		if _, prepares := m.(*prepare); prepares && p != nil && p.ballot == m.in() && !p.repaired {
			return m.in().below(receiver.acceptor.promised)
		}
	}
	s := e.receipt(w, id)
	if _, asks := l.message.(request); !asks || s.to.running != s.from.running {
		return s.to.running == s.from.running
	}
	for answer := range s.sent.all {
		if a := e.receipt(w, answer); a.to.running != a.from.running || a.stale != nil {
			return false
		}
	}
	return true
}

// check compares the result of a step with the longest log so far.
func (e *exploration) check(w *world, s *step) {
	logs := e.logs.list
	own, longest := logs[s.to.log], logs[w.log]
	switch n := min(len(own), len(longest)); {
	case !slices.Equal(own[:n], longest[:n]):
		e.report(fmt.Sprintf("the log was %q, and now is %q", longest, own))
	case s.stale != nil:
		e.report(fmt.Sprintf("a read ends at slot %d, but slot %d was applied before", s.stale.chosen, s.stale.id))
	case len(own) > n:
		w.log = s.to.log
	}
	e.filled = e.filled || len(logs[w.nodes[0].log]) == e.slots && len(logs[w.nodes[1].log]) == e.slots
}

func (e *exploration) report(violation string) {
	var b strings.Builder
	for _, s := range e.trace {
		fmt.Fprint(&b, "node ", s.to.self, " ", s.kind)
		if s.kind == onReceive {
			l := e.messages.list[s.arg]
			fmt.Fprintf(&b, " %T%v from %d", l.message, l.message, l.from)
		}
		if s.fail {
			b.WriteString(", and crashes")
		}
		b.WriteString("\n")
	}
	e.violation = b.String() + violation
}
