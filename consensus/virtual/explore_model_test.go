package virtual

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// The model of TestExplore: three members that each run a Switcher, and Attempts at requests that
// compete for the next epoch. Engines, disks and the network are as simple as they can be:
//
//   - The log has only the Seals that ended a segment. An engine orders when a quorum of the
//     members runs it, and orders a SegmentStart first.
//   - A node applies one entry at a time: from its engine if a quorum runs the engine, otherwise
//     from another node.
//   - Answers may come at any time, and may be lost. An append whose answer is lost may be ordered
//     later.
//   - A crash takes all but the disk: the entries that the node has applied, and which epochs the
//     disk may vote in (Store.AllowVoting, EngineBatch.Enter).
const exMembers, exQuorum, exEpochs = 3, 2, 4

// An exModel is what all states of an exploration share.
type exModel struct {
	requests []exRequest
	crashes  uint8
	losses   uint8 // of a disk

	forgetDisks bool // plants a fault: a disk that was lost may vote as if it had not been

	genesis  consensus.Segment
	segments map[string]consensus.Segment // by the requests whose Seals lead to it
	seals    map[string]error             // verdicts of SegmentEnd.Verify
	ready    map[[2]uint64]consensus.Ready
}

// An exRequest is an attempt that is to be made at a node.
type exRequest struct {
	consensus.Request
	sigs []consensus.Signature
	home int
	hash consensus.Digest
}

// An exNode is a node. Its machines are shared by states, and copied before they are stepped.
type exNode struct {
	// On its disk.
	disk     uint8           // how many it has lost
	applied  uint8           // Seals, and so how many segments it has beside the first
	mayVote  uint8           // the first epoch that the disk may begin to vote in; 0: none
	entered  [exEpochs]uint8 // 1: the disk belongs to a member of the epoch
	observed [exEpochs]uint8 // 1: entries of the epoch came from another node

	// In its process.
	up        uint8
	now       time.Time
	switcher  *Switcher
	engines   [exEpochs]uint8 // open loglets: 1 + Role
	opening   uint8           // epoch of the loglet that is to be opened; only during a step
	role      consensus.Role  // of that
	asking    uint8           // epoch that peers are asked about; 0: none
	closing   uint8           // epoch of the engine that closes before observing; or 0
	attempt   *Attempt
	request   uint8
	preparing uint8 // members that are asked to get ready, as bits
	polling   uint8 // members that are asked for their status, as bits
	appending uint8

	states string // canonical forms of the machines
}

// An exWorld is a state of the network.
type exWorld struct {
	m       *exModel
	id      int32
	nodes   [exMembers]exNode
	sealed  string                      // the requests whose Seals the log has, as digits
	based   uint8                       // 1: the last segment has its SegmentStart
	offered [exEpochs]*consensus.Record // Seals that were handed to the log, by request
	refused [exEpochs]uint8             // 1: the Seal was ordered and is void
	started [exEpochs]uint8
	votes   [exMembers][exEpochs]uint8 // 1 + the disk with which a member ordered in an epoch
	crashes uint8
	losses  uint8
	wrong   string // an invariant that a move broke
}

func (m *exModel) first() *exWorld {
	m.segments, m.seals, m.ready = map[string]consensus.Segment{}, map[string]error{}, map[[2]uint64]consensus.Ready{}
	m.genesis = request(1, exMembers).Segment()
	m.genesis.Base = 1
	spec := m.genesis.Spec
	for i := range m.requests {
		r := &m.requests[i]
		r.NetworkID, r.NotAfter, r.Spec = m.genesis.Network, 100, spec
		r.Spec.Params = map[string]string{"request": fmt.Sprint(i)}
		r.sigs, r.hash = []consensus.Signature{r.Sign(testKey(0))}, r.Hash()
	}
	w := &exWorld{m: m, based: 1, crashes: m.crashes, losses: m.losses}
	for i := range w.nodes {
		n := &w.nodes[i]
		n.mayVote, n.now = 1, time.Unix(1<<30, 0)
		w.start(i)
		n.asking = 0
		w.step(i, SwitchInputs{Ended: &EndedAnswer{Epoch: 1}})
	}
	return w
}

// segment returns the last segment of a log with these Seals.
func (m *exModel) segment(sealed string) consensus.Segment {
	if sealed == "" {
		return m.genesis
	}
	if seg, ok := m.segments[sealed]; ok {
		return seg
	}
	before, r := m.segment(sealed[:len(sealed)-1]), m.requests[sealed[len(sealed)-1]-'0']
	e := consensus.Entry{LSN: before.Base, Epoch: before.Epoch, Record: consensus.Seal{Request: r.Request, Signatures: r.sigs}.Record()}
	e.Digest = consensus.NextDigest(before.BaseDigest, e)
	seg := *consensus.SegmentEnd{Seal: e}.Next(before)
	m.segments[sealed] = seg
	return seg
}

func (m *exModel) chain(sealed string) (segments []consensus.Segment) {
	for i := range len(sealed) + 1 {
		segments = append(segments, m.segment(sealed[:i]))
	}
	return segments
}

func (w *exWorld) last() uint8 { return uint8(len(w.sealed)) + 1 }

func (n *exNode) epoch() uint8 { return n.applied + 1 }

func exName(i int) string { return string(rune('A' + i)) }

// runs reports whether a quorum of the members runs the engine of an epoch.
func (w *exWorld) runs(epoch uint8) bool {
	count := 0
	for _, n := range w.nodes {
		if n.up == 1 && n.engines[epoch] == 1+uint8(consensus.Orders) {
			count++
		}
	}
	return count >= exQuorum
}

// move returns the state after a change.
func (w *exWorld) move(what string, change func(*exWorld)) move {
	to := *w
	change(&to)
	return move{what, &to}
}

// start begins a process.
func (w *exWorld) start(i int) {
	n := &w.nodes[i]
	n.up = 1
	n.switcher = NewSwitcher(SwitcherOptions{Self: w.m.genesis.Spec.Members[i].NodeKey, Linger: 2 * recently, AskAfter: time.Second, AskEvery: time.Second})
	w.step(i, SwitchInputs{})
}

// step steps a node's Switcher, and takes down what it asks for.
func (w *exWorld) step(i int, in SwitchInputs) {
	n := &w.nodes[i]
	n.now = n.now.Add(2 * time.Second) // longer than a pause after an error
	n.switcher = cloned(n.switcher)
	last := w.m.segment(w.sealed[:n.applied])
	for more := true; more; {
		in.Now, in.Last = n.now, &last
		more = w.act(i, n.switcher.Step(in))
		if more {
			in = SwitchInputs{Opened: w.open(i)}
		}
	}
	n.note()
}

// act records a Switcher's actions. It reports whether a loglet must be opened, which Log
// does first.
func (w *exWorld) act(i int, act SwitchActions) bool {
	n := &w.nodes[i]
	for _, epoch := range act.Close {
		if n.engines[epoch] == 0 {
			w.wrong = fmt.Sprintf("%s is to close the loglet of epoch %d, which is not open", exName(i), epoch)
		}
		n.engines[epoch] = 0
		if uint8(epoch) == n.epoch() { // the Switcher waits for the end of no other
			n.closing = uint8(epoch)
		}
	}
	if act.Ask != nil {
		n.asking = uint8(act.Ask.Epoch)
	}
	if act.Open != nil {
		n.opening, n.role = uint8(act.Open.Segment.Epoch), act.Open.Role
	}
	return act.Open != nil
}

// stepAttempt steps a node's Attempt.
func (w *exWorld) stepAttempt(i int, in AttemptInputs) {
	n := &w.nodes[i]
	n.now = n.now.Add(2 * time.Second)
	n.attempt = cloned(n.attempt)
	in.Now, in.Segments = n.now, w.m.chain(w.sealed[:n.applied])
	in.Started = w.based == 1 && n.epoch() == w.last()
	act := n.attempt.Step(in)
	for _, m := range act.Prepare {
		n.preparing |= 1 << (m.ID - 1)
	}
	for _, m := range act.Ask {
		n.polling |= 1 << (m.ID - 1)
	}
	if act.Append != nil {
		n.appending, w.offered[n.request] = 1, act.Append
	}
	if s := n.attempt.stage; s == Complete || s == Abandoned {
		if s == Complete && !strings.Contains(w.sealed, fmt.Sprint(n.request)) {
			w.wrong = fmt.Sprintf("%s says that request %d is complete, and its Seal is not in the log", exName(i), n.request)
		}
		n.attempt, n.preparing, n.polling, n.appending = nil, 0, 0, 0
	}
	n.note()
}

func (n *exNode) note() {
	n.states = canonical(n.switcher, n.now)
	if n.attempt != nil {
		n.states += canonical(n.attempt, n.now)
	}
}

// moves returns all that may happen next.
func (w *exWorld) moves() (all []move) {
	add := func(what string, change func(*exWorld)) { all = append(all, w.move(what, change)) }
	for i := range w.nodes {
		w.nodeMoves(i, add)
	}
	last := w.last()
	if w.based == 0 && w.runs(last) {
		add(fmt.Sprintf("epoch %d begins: its SegmentStart is ordered", last), func(w *exWorld) { w.based = 1 })
	}
	for k, seal := range w.offered {
		if seal != nil && w.based == 1 && w.runs(last) {
			add(fmt.Sprintf("the Seal of request %d is ordered in epoch %d", k, last), func(w *exWorld) { w.order(k) })
		}
	}
	return all
}

// order orders a Seal in the last segment, where it is valid or void.
func (w *exWorld) order(k int) {
	if strings.Contains(w.sealed, fmt.Sprint(k)) { // a copy, which is void
		w.offered[k] = nil
		return
	}
	seg := w.m.segment(w.sealed)
	key := fmt.Sprintf("%s %v", w.sealed, w.offered[k].Key())
	err, known := w.m.seals[key]
	if !known {
		err = consensus.SegmentEnd{Seal: consensus.Entry{LSN: seg.Base, Epoch: seg.Epoch, Record: *w.offered[k]}}.Verify(seg)
		w.m.seals[key] = err
	}
	if w.offered[k] = nil; err != nil {
		w.refused[k] = 1
		return
	}
	w.sealed += fmt.Sprint(k)
	w.based = 0
}

func (w *exWorld) nodeMoves(i int, add func(string, func(*exWorld))) {
	n, name := &w.nodes[i], exName(i)
	if n.up == 0 {
		add(name+" starts", func(w *exWorld) { w.start(i) })
		return
	}
	if epoch := n.closing; epoch != 0 {
		add(fmt.Sprintf("%s has closed epoch %d", name, epoch), func(w *exWorld) {
			w.nodes[i].closing = 0
			w.step(i, SwitchInputs{Closed: consensus.Epoch(epoch)})
		})
	}
	if n.asking != 0 {
		w.answers(i, add)
	}
	if n.epoch() < w.last() && w.reaches(i) {
		add(fmt.Sprintf("%s applies the Seal of epoch %d", name, n.epoch()), func(w *exWorld) { w.apply(i) })
	}
	add("time passes at "+name, func(w *exWorld) {
		w.nodes[i].now = w.nodes[i].now.Add(time.Hour)
		w.step(i, SwitchInputs{Lost: w.nodes[i].engines[w.nodes[i].epoch()] == 1 && !w.runs(w.nodes[i].epoch())})
		if w.nodes[i].attempt != nil {
			w.stepAttempt(i, AttemptInputs{})
		}
	})
	w.attemptMoves(i, add)
	if w.crashes > 0 {
		add(name+" crashes", func(w *exWorld) { w.crashes--; w.crash(i) })
	}
	if w.losses > 0 && w.bears(i) {
		add(name+" loses its disk", func(w *exWorld) { w.losses--; w.lose(i) })
	}
}

func (w *exWorld) crash(i int) {
	n := &w.nodes[i]
	*n = exNode{disk: n.disk, applied: n.applied, mayVote: n.mayVote, entered: n.entered, observed: n.observed, now: n.now}
}

func (w *exWorld) lose(i int) {
	n := &w.nodes[i]
	*n = exNode{disk: n.disk + 1, now: n.now}
	if w.m.forgetDisks {
		n.mayVote = 1
	}
}

// bears reports whether a quorum of the last segment's members keeps the disks with which it
// orders.
func (w *exWorld) bears(without int) bool {
	count := 0
	for i, n := range w.nodes {
		if i != without && w.votes[i][w.last()] == n.disk+1 {
			count++
		}
	}
	return count >= exQuorum
}

// open opens a loglet. An engine opens on a disk that has entered the epoch, or that may begin to
// vote in it.
func (w *exWorld) open(i int) *OpenAnswer {
	n := &w.nodes[i]
	epoch, role := n.opening, n.role
	n.opening = 0
	answer := OpenAnswer{Epoch: consensus.Epoch(epoch)}
	switch {
	case role == consensus.Observes:
		n.engines[epoch] = 1 + uint8(consensus.Observes)
	case n.observed[epoch] == 1 || n.entered[epoch] == 0 && (n.mayVote == 0 || n.mayVote > epoch):
		answer.Err = consensus.ErrNotMember
	default:
		n.engines[epoch], n.entered[epoch], n.mayVote = 1+uint8(consensus.Orders), 1, max(n.mayVote, epoch+1)
		if was := w.votes[i][epoch]; was != 0 && was != n.disk+1 {
			w.wrong = fmt.Sprintf("%s orders in epoch %d with its disk %d, and did with disk %d", exName(i), epoch, n.disk, was-1)
		}
		w.votes[i][epoch] = n.disk + 1
	}
	return &answer
}

// answers are what peers may say of whether a segment has ended. A peer that knows the end may not
// be heard.
func (w *exWorld) answers(i int, add func(string, func(*exWorld))) {
	epoch := w.nodes[i].asking
	answer := func(ended bool) {
		add(fmt.Sprintf("%s hears that epoch %d has ended: %v", exName(i), epoch, ended), func(w *exWorld) {
			w.nodes[i].asking = 0
			w.step(i, SwitchInputs{Ended: &EndedAnswer{Epoch: consensus.Epoch(epoch), Ended: ended}})
		})
	}
	if !w.nodes[i].switcher.Running() { // else it asks again: as if the answer were still to come
		answer(false)
	}
	for j, other := range w.nodes {
		if j != i && other.up == 1 && other.epoch() > epoch {
			answer(true)
			return
		}
	}
}

// reaches reports whether a node can get the next entry: from its engine, or as an observer from
// another node.
func (w *exWorld) reaches(i int) bool {
	n := &w.nodes[i]
	switch n.engines[n.epoch()] {
	case 1 + uint8(consensus.Orders):
		return w.runs(n.epoch())
	case 1 + uint8(consensus.Observes):
		for j, other := range w.nodes {
			if j != i && other.up == 1 && (other.applied > n.applied || other.engines[n.epoch()] == 1+uint8(consensus.Orders) && w.runs(n.epoch())) {
				return true
			}
		}
	}
	return false
}

func (w *exWorld) apply(i int) {
	n := &w.nodes[i]
	if n.engines[n.epoch()] == 1+uint8(consensus.Observes) {
		n.observed[n.epoch()] = 1
	}
	n.applied++
	w.step(i, SwitchInputs{})
	if n.attempt != nil {
		w.stepAttempt(i, AttemptInputs{})
	}
}

// attemptMoves are the moves of the attempt that a node makes, or may begin.
func (w *exWorld) attemptMoves(i int, add func(string, func(*exWorld))) {
	n, name := &w.nodes[i], exName(i)
	if n.attempt == nil {
		for k, r := range w.m.requests {
			if r.home == i && w.started[k] == 0 && consensus.Epoch(n.epoch())+1 >= r.Epoch {
				add(fmt.Sprintf("%s attempts request %d, for epoch %d", name, k, r.Epoch), func(w *exWorld) { w.attempt(i, k) })
			}
		}
		return
	}
	if n.preparing != 0 {
		able := uint8(0)
		for j := range w.nodes {
			if n.preparing&(1<<j) != 0 && w.prepares(j, w.m.requests[n.request]) {
				able |= 1 << j
			}
		}
		sets := []uint8{able}
		if able == 7 { // a quorum is ready, and one member does not answer
			sets = append(sets, 3, 6)
		}
		for _, ready := range sets {
			if ready != 0 { // without an answer time passes
				add(fmt.Sprintf("%s hears that %s ready", name, exNames(ready)), func(w *exWorld) { w.prepared(i, ready) })
			}
		}
	}
	if n.polling != 0 {
		add(name+" hears how the members are", func(w *exWorld) { w.polled(i) })
	}
	if n.appending != 0 {
		w.appended(i, add)
	}
}

func exNames(set uint8) string {
	var names []string
	for i := range exMembers {
		if set&(1<<i) != 0 {
			names = append(names, exName(i))
		}
	}
	if len(names) == 1 {
		return names[0] + " is"
	}
	return strings.Join(names, ", ") + " are"
}

func (w *exWorld) attempt(i, k int) {
	n, r := &w.nodes[i], w.m.requests[k]
	w.started[k] = 1
	segments := w.m.chain(w.sealed[:n.applied])
	a, err := NewAttempt(AttemptOptions{Timeout: 2 * recently, Grace: time.Second, Retry: time.Second}, segments, r.Request, r.sigs, consensus.LSN(n.applied), n.now)
	if err == nil {
		n.attempt, n.request = a, uint8(k)
		w.stepAttempt(i, AttemptInputs{})
	}
}

// prepares reports whether a member can get ready for a request: a quorum confirms that the epoch
// has not begun, and the member has the whole log.
func (w *exWorld) prepares(i int, r exRequest) bool {
	n := &w.nodes[i]
	return n.up == 1 && w.based == 1 && w.runs(w.last()) && n.epoch() == w.last() && r.Epoch == consensus.Epoch(w.last())+1
}

// prepared answers for all members that were asked: some are ready, and may vote from the next
// epoch on.
func (w *exWorld) prepared(i int, ready uint8) {
	n := &w.nodes[i]
	var in AttemptInputs
	r := w.m.requests[n.request]
	for j := range w.nodes {
		if n.preparing&(1<<j) == 0 {
			continue
		}
		answer := PrepareAnswer{Member: uint64(j) + 1, Err: errors.New("no answer")}
		if ready&(1<<j) != 0 {
			if w.nodes[j].mayVote == 0 {
				w.nodes[j].mayVote = uint8(r.Epoch)
			}
			answer.Ready, answer.Err = w.m.statement(j, int(n.request), n.attempt.at), nil
		}
		in.Prepared = append(in.Prepared, answer)
	}
	n.preparing = 0
	w.stepAttempt(i, in)
}

func (m *exModel) statement(i, k int, at consensus.LSN) consensus.Ready {
	key := [2]uint64{uint64(i)<<8 | uint64(k), uint64(at)}
	if _, ok := m.ready[key]; !ok {
		m.ready[key] = consensus.SignReady(testKey(i+1), m.requests[k].hash, at, consensus.Digest{byte(at)}, consensus.Digest{}, consensus.Everyone())
	}
	return m.ready[key]
}

func (w *exWorld) polled(i int) {
	n := &w.nodes[i]
	var in AttemptInputs
	for j, other := range w.nodes {
		if n.polling&(1<<j) != 0 {
			answer := StatusAnswer{Member: uint64(j) + 1, Epoch: consensus.Epoch(other.epoch()), Started: other.epoch() < w.last() || w.based == 1}
			if other.up == 0 {
				answer.Err = errors.New("no answer")
			}
			in.Statuses = append(in.Statuses, answer)
		}
	}
	n.polling = 0
	w.stepAttempt(i, in)
}

// appended are the answers to the append of a Seal.
func (w *exWorld) appended(i int, add func(string, func(*exWorld))) {
	k := w.nodes[i].request
	answer := func(what string, err error) {
		add(fmt.Sprintf("%s hears that its Seal %s", exName(i), what), func(w *exWorld) {
			w.nodes[i].appending = 0
			w.stepAttempt(i, AttemptInputs{Appended: &AppendAnswer{Err: err}})
		})
	}
	answer("may be in the log", consensus.ErrUnknownFate)
	if strings.Contains(w.sealed, fmt.Sprint(k)) {
		answer("is in the log", nil)
	} else if w.refused[k] == 1 {
		answer("is void", consensus.ErrInvalid)
	}
}

// violation returns which invariant does not hold; "" if all do.
func (w *exWorld) violation() string {
	if w.wrong != "" {
		return w.wrong
	}
	for i, n := range w.nodes {
		if n.epoch() > w.last() {
			return fmt.Sprintf("%s has %d segments, the log has %d", exName(i), n.epoch(), w.last())
		}
		for epoch := n.epoch() + 1; epoch < exEpochs; epoch++ {
			if n.engines[epoch] != 0 {
				return fmt.Sprintf("%s runs epoch %d, and has not applied the Seal before it", exName(i), epoch)
			}
		}
		if n.up == 1 && n.switcher.Running() && n.engines[n.epoch()] == 0 {
			return fmt.Sprintf("%s takes epoch %d for served, and no loglet is open", exName(i), n.epoch())
		}
	}
	return ""
}

// rests reports whether nothing is left to be done: all nodes serve the last segment, which orders,
// and no attempt is under way.
func (w *exWorld) rests() bool {
	for _, n := range w.nodes {
		if n.up == 0 || n.epoch() != w.last() || !n.switcher.Running() || n.attempt != nil {
			return false
		}
	}
	return w.based == 1 && w.runs(w.last())
}

func (w *exWorld) canonical() []byte {
	b := []byte(w.sealed)
	b = append(b, 0, w.based, w.crashes, w.losses)
	for k := range w.m.requests {
		b = append(b, w.refused[k], w.started[k], 0)
		if w.offered[k] != nil {
			b[len(b)-1] = 1
		}
	}
	for i, n := range w.nodes {
		b = append(b, n.disk, n.applied, n.mayVote, n.up, n.closing, n.asking, n.request, n.preparing, n.polling, n.appending)
		for _, list := range [][exEpochs]uint8{n.entered, n.observed, n.engines, w.votes[i]} {
			b = append(b, list[:]...)
		}
		b = append(append(b, byte(len(n.states)), byte(len(n.states)>>8)), n.states...)
	}
	return b
}

func (w *exWorld) String() string {
	s := fmt.Sprintf("  log: epoch %d, orders: %v", w.last(), w.based == 1 && w.runs(w.last()))
	for i, n := range w.nodes {
		if n.up == 0 {
			s += fmt.Sprintf("\n  %s: down, has %d segments, disk %d", exName(i), n.epoch(), n.disk)
			continue
		}
		s += fmt.Sprintf("\n  %s: has %d segments, disk %d, %v, running: %v", exName(i), n.epoch(), n.disk, n.switcher.Role(), n.switcher.Running())
		if n.attempt != nil {
			s += fmt.Sprintf(", attempts request %d: %v", n.request, n.attempt.stage)
		}
	}
	return s
}

// exCompeting are two requests for the same epoch, attempted at different members.
func exCompeting() []exRequest {
	return []exRequest{{Request: consensus.Request{Epoch: 2}, home: 0}, {Request: consensus.Request{Epoch: 2}, home: 1}}
}

// TestExplore reaches every state of a small network and checks the invariants in each. The largest
// instances stop after a number of states.
func TestExplore(t *testing.T) {
	testenv.NotShort(t)
	type instance struct {
		requests        int
		crashes, losses uint8
		states          int
	}
	instances := []instance{{1, 0, 0, math.MaxInt}}
	if testenv.Long() {
		all := testenv.Full(300_000, math.MaxInt)
		instances = append(instances, instance{2, 1, 0, all}, instance{1, 2, 1, all}, instance{2, 2, 1, min(all, 3_000_000)})
	}
	for _, in := range instances {
		t.Run(fmt.Sprintf("requests=%d,crashes=%d,losses=%d", in.requests, in.crashes, in.losses), func(t *testing.T) {
			m := &exModel{requests: exCompeting()[:in.requests], crashes: in.crashes, losses: in.losses}
			got := explore(m.first(), in.states)
			t.Log(got)
			require.Empty(t, got.violation, "%v", got)
		})
	}
}

// TestExplorePlanted finds a planted fault, and shows the way to it.
func TestExplorePlanted(t *testing.T) {
	m := &exModel{requests: exCompeting()[:1], losses: 1, forgetDisks: true}
	got := explore(m.first(), math.MaxInt)
	t.Log(got)
	require.Contains(t, got.violation, "orders in epoch 1 with its disk 1, and did with disk 0")
	require.NotEmpty(t, got.path)
}
