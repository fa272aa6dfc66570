package sim

import (
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/paxos"
	"ledgerd/consensus/raft"
	"ledgerd/consensus/store"
)

// mix says how much a run has of everything. Each seed draws its own mix. Some runs have much of
// one fault and none of another, because frequent faults can hide rare ones.
type mix struct {
	nodes, members, clients int
	servers                 int
	hosted                  float64 // share of the segments
	paxos                   float64 // share of the other segments; the rest have Raft
	window                  int     // the dedup window
	keep                    int     // raft entries that are kept after they are applied
	chunk                   int     // entries that an observer gets at a time, at most

	think                            time.Duration // of a client between two operations
	interval                         time.Duration // that the application wants between its groups
	latency                          time.Duration // of the network, mean
	drop, double, late               float64
	write, apply, play               time.Duration // of disks and applications, mean
	stall, lag, tear, fail           float64
	full                             time.Duration // until a full disk has room; 0: none is full
	crash, cut, clock, wipe, hang    time.Duration // between two faults, mean; 0: never
	reconfigure, forge, trim         time.Duration
	damage, ruin                     time.Duration
	stray, disaster                  time.Duration
	byzantine                        int // index of the node with false reports; -1: none
	minDown, maxDown, minCut, maxCut time.Duration

	hostLatency    time.Duration // of a request or an answer, mean
	hostFaults     float64       // share of the requests
	terse          bool          // the backing store does not say why a read has no frame
	outage, backup time.Duration // between two faults, mean; 0: never
}

// defaultWindow is a dedup window that no run fills.
const defaultWindow = 4096

func newMix(w *world) mix {
	sometimes := func(p float64, mean time.Duration) time.Duration {
		if !w.chance(p) {
			return 0
		}
		return mean/2 + w.about(mean)
	}
	level := func(p, most float64) float64 {
		if !w.chance(p) {
			return 0
		}
		return w.rng.Float64() * most
	}
	m := mix{
		nodes: 3 + w.rng.IntN(3), clients: 2 + w.rng.IntN(3), window: defaultWindow, keep: pick(w, []int{4, 32, 1000}), chunk: pick(w, []int{2, 16, 64}),
		think: w.between(10*time.Millisecond, 300*time.Millisecond), latency: w.between(time.Millisecond, 15*time.Millisecond),
		drop: level(0.6, 0.2), double: level(0.5, 0.2), late: level(0.5, 0.1),
		write: w.between(500*time.Microsecond, 8*time.Millisecond), apply: w.between(200*time.Microsecond, 8*time.Millisecond),
		play: w.between(5*time.Millisecond, 50*time.Millisecond), stall: level(0.5, 0.05), lag: level(0.4, 0.9), tear: level(0.5, 0.004),
		crash: sometimes(0.8, 3*time.Second), cut: sometimes(0.7, 4*time.Second), clock: sometimes(0.4, 5*time.Second), wipe: sometimes(0.4, 5*time.Second),
		reconfigure: sometimes(0.85, 3*time.Second), forge: sometimes(0.5, 2*time.Second),
		minDown: 20 * time.Millisecond, maxDown: w.between(500*time.Millisecond, 6*time.Second),
		minCut: 100 * time.Millisecond, maxCut: w.between(time.Second, 5*time.Second),
	}
	m.fail, m.full, m.hang = level(0.4, 0.003), sometimes(0.7, 2*time.Second), sometimes(0.4, 5*time.Second)
	m.trim = sometimes(0.4, 500*time.Millisecond)
	if m.byzantine = -1; w.chance(0.3) {
		m.byzantine = w.rng.IntN(m.nodes)
	} else {
		m.stray = sometimes(0.3, 5*time.Second)
	}
	if w.chance(0.2) {
		m.window = pick(w, []int{16, 32, 64, 128})
	}
	m.members = pick(w, []int{1, 3, 3, m.nodes})
	if m.clock > 0 { // with two clocks, nobody can tell which is wrong
		m.members, m.stray = max(3, m.members), 0
	}
	m.disaster = sometimes(0.15, 5*time.Second)
	if m.paxos = pick(w, []float64{0, 0.5, 0.5, 1}); w.opts.Engine != "" {
		m.paxos = map[string]float64{paxos.Name: 1}[w.opts.Engine]
	}
	if m.paxos > 0 {
		m.servers = pick(w, []int{0, 1, 1, 2, 3, 4})
	}
	if m.clock == 0 && m.paxos == 1 && w.chance(0.3) {
		m.members = 2
	}
	// On a backing store, a member with another history stops the others if it writes first. So Rot
	// has none.
	if w.opts.Engine == hostedName {
		m.hosted = 1
	} else if w.opts.Engine == "" && !w.opts.rot() {
		m.hosted = pick(w, []float64{0, 0, 0.3, 0.5, 1})
	}
	if m.hosted > 0 {
		m.hostLatency, m.hostFaults, m.terse = w.between(200*time.Microsecond, 15*time.Millisecond), level(0.7, 0.08), w.chance(0.3)
		m.outage, m.backup, m.disaster = sometimes(0.4, 5*time.Second), sometimes(0.4, time.Second), sometimes(0.3, 5*time.Second)
		if w.chance(0.3) { // long segments, for the trims of the backing store
			m.reconfigure *= 5
		}
	}
	m.damage, m.ruin = sometimes(0.5, 3*time.Second), sometimes(0.5, 2*time.Second)
	if w.opts.Plant == VoteDespiteDamage { // it shows only if the damaged member and a lagging one elect
		m.nodes, m.members, m.servers, m.reconfigure, m.disaster, m.wipe, m.ruin = 3, 3, 0, 0, 0, 0, time.Second
	}
	if w.opts.rot() {
		m.ruin = 0
		m.nodes, m.members, m.wipe, m.disaster, m.stray, m.reconfigure = 5, 3, 0, 0, 0, time.Second
	}
	if w.opts.Plant == TrustFailedSync { // it shows only if the forgotten write was needed
		m.fail = 0.01
	}
	// These need several survivors, some of them lagging observers.
	if w.opts.Plant == RecoverShortest || w.opts.Plant == StayAhead || w.opts.Plant == IgnoreHost {
		m.nodes, m.members, m.disaster = 5, 3, time.Second
	}
	if w.opts.Seed%4 == 0 {
		m.interval = 2 * m.think
	}
	return m
}

// disk returns how long an operation on the disk takes.
func (w *world) disk(mean time.Duration) time.Duration {
	d := w.about(mean)
	if w.chance(w.mix.stall) {
		d += w.about(50 * mean)
	}
	return d
}

// trouble starts the faults.
func (w *world) trouble() {
	w.repeat(w.mix.crash, w.crashes)
	w.repeat(w.mix.cut, func() {
		w.net.partition()
		w.after(w.between(w.mix.minCut, w.mix.maxCut), func() { w.net.cut = nil })
	})
	w.repeat(w.mix.clock, w.jump)
	w.repeat(w.mix.hang, func() {
		if n := pick(w, w.all); n.up && n.hung < w.now {
			n.hang(w.about(pick(w, []time.Duration{time.Second, 5 * time.Second, time.Minute})))
		}
	})
	w.repeat(w.mix.wipe, func() {
		if n := pick(w, w.all); n.up && w.operator.mayLose(n) {
			n.wipe()
			w.restart(n)
		}
	})
	w.repeat(w.mix.damage, w.damage)
	w.repeat(w.mix.ruin, w.ruin)
	w.repeat(w.mix.reconfigure, w.operator.reconfigure)
	w.repeat(w.mix.forge, w.operator.forge)
	w.repeat(w.mix.stray, w.stray)
	w.repeat(w.mix.disaster, w.disaster)
	w.repeat(w.mix.outage, w.outage)
	w.repeat(w.mix.backup, w.backUp)
	if w.mix.trim > 0 {
		w.maintain()
	}
}

// repeat calls f again and again until the faults end.
func (w *world) repeat(mean time.Duration, f func()) {
	if mean == 0 {
		return
	}
	w.after(w.about(mean), func() {
		if !w.calm {
			f()
			w.repeat(mean, f)
		}
	})
}

// crashes takes down one node, or all that are up.
func (w *world) crashes() {
	victims := []*node{pick(w, w.all)}
	if w.chance(0.1) {
		victims = w.all
	}
	for _, n := range victims {
		if n.up {
			n.crash(pick(w, []loss{none, some, most}))
			w.restart(n)
		}
	}
}

// jump sets one clock wrong for a while: one at a time, and only if there are at least three
// members, because nobody can tell the time if most clocks are wrong.
func (w *world) jump() {
	for _, n := range w.all {
		if n.offset != 0 || w.now < n.right+2*time.Second {
			return
		}
	}
	n, segments := pick(w, w.all), w.check.segs
	r := w.operator.recovery
	// After a recovery, the segment list may still lack the new segment.
	if len(segments) == 0 || len(segments[len(segments)-1].Spec.Members) < 3 || r != nil && len(segments) < int(r.Epoch) {
		return
	}
	most := pick(w, []time.Duration{30 * time.Second, time.Hour, 365 * 24 * time.Hour})
	n.offset = w.between(-most, most)
	n.say("the clock jumps by %v", n.offset)
	w.stats.Jumps++
	w.after(w.about(3*time.Second), func() {
		n.say("the clock is right again")
		n.offset, n.right = 0, w.now
	})
}

// restart starts a node again, later.
func (w *world) restart(n *node) { w.bootLater(n, w.between(w.mix.minDown, w.mix.maxDown)) }

func (w *world) bootLater(n *node, d time.Duration) {
	life := n.life
	w.after(d, func() {
		if !n.up && n.life == life {
			n.boot()
		}
	})
}

// heal ends all faults.
func (w *world) heal() {
	w.say("the faults end")
	w.calm = true
	w.net.cut = nil
	w.mix.drop, w.mix.double, w.mix.late, w.mix.stall, w.mix.latency = 0, 0, 0, 0, 2*time.Millisecond
	w.mix.hostFaults, w.hostAway = 0, 0
	for _, n := range w.all {
		n.offset, n.hung, n.full, n.hostCut = 0, 0, 0, 0
		if !n.up && n.gone == nil {
			n.boot()
		}
	}
}

// operator runs the network, and holds the administrators' keys.
type operator struct {
	w       *world
	network consensus.NetworkID
	genesis consensus.Spec
	admins  []ed25519.PrivateKey
	forged  uint64
	valid   map[consensus.Digest]consensus.Request // with enough signatures, by epoch identity
	recent  []signed
	open    []consensus.Request // that somebody tried to seal, and whose Seal may still be ordered

	recovering bool // a quorum is lost, and the log is not recovered yet
	recovery   *consensus.SignedRecovery
	applied    store.Position // the end of the longest log from which the recovery was proposed
}

type signed struct {
	request    consensus.Request
	signatures []consensus.Signature
}

func newOperator(w *world) *operator {
	o := &operator{w: w, network: sha256.Sum256([]byte("simulation")), valid: map[consensus.Digest]consensus.Request{}}
	for i := range 3 {
		seed := sha256.Sum256(fmt.Appendf(nil, "administrator %d", i))
		o.admins = append(o.admins, ed25519.NewKeyFromSeed(seed[:]))
	}
	o.genesis = o.spec(w.nodes[:w.mix.members])
	return o
}

// spec returns a spec with these nodes as members, and draws its engine.
func (o *operator) spec(nodes []*node) consensus.Spec {
	s := consensus.Spec{Engine: raft.Name, Threshold: 2}
	for _, a := range o.admins {
		s.Admins = append(s.Admins, a.Public().(ed25519.PublicKey))
	}
	for _, n := range nodes {
		s.Members = append(s.Members, o.member(n))
	}
	switch {
	case o.w.chance(o.w.mix.hosted):
		s.Engine, s.Quorums.Hosted = hostedName, true
		s.Params = map[string]string{"address": "memory", "interval": pick(o.w, []string{"0s", "0s", "20ms", "200ms"})}
	case o.w.chance(o.w.mix.paxos):
		o.drawPaxos(&s)
	}
	return s
}

// member returns a node as a part of a spec, in one of three zones. A node that has lost a disk gets
// a new id.
func (o *operator) member(n *node) consensus.Member {
	return consensus.Member{
		ID: uint64(idsPerDisk*n.wipes + n.index + 1), Name: strings.ToLower(n.String()), NodeKey: n.public(), Zone: pick(o.w, []string{"x", "y", "z"}),
	}
}

const idsPerDisk = 100

// drawPaxos changes a spec to Paxos, with some of the log servers and any valid parameters.
func (o *operator) drawPaxos(s *consensus.Spec) {
	w := o.w
	s.Engine = paxos.Name
	for _, n := range w.servers {
		if w.chance(0.75) {
			s.Servers = append(s.Servers, o.member(n))
		}
	}
	for {
		s.Params = map[string]string{}
		if w.chance(0.6) {
			s.Params["copies"] = strconv.Itoa(pick(w, []int{1, 2, 2, 2, 2, 3, 3, 4, 5}))
		}
		if w.chance(0.3) {
			s.Params["zones"] = strconv.Itoa(2 + w.rng.IntN(2))
		}
		if w.chance(0.3) {
			s.Params["acceptors"] = "servers"
		}
		if w.chance(0.3) {
			s.Params["prefer"] = pick(w, s.Members).Name
		}
		var err error
		if s.Quorums, err = engines[paxos.Name].Quorums(*s); err == nil {
			w.must(s.Validate(), "the engine's quorums")
			return
		}
	}
}

// node returns the node of a member or log server, which may have lost its disk since.
func (o *operator) node(m consensus.Member) *node { return o.w.all[(m.ID-1)%idsPerDisk] }

// names describes a spec for the trace.
func (o *operator) names(s consensus.Spec) string {
	text := s.Engine
	for _, m := range s.Nodes() {
		if text += " " + o.node(m).String(); s.Quorums.Zones > 1 {
			text += "/" + m.Zone
		}
	}
	if len(s.Params) > 0 {
		text += fmt.Sprint(" ", s.Params)
	}
	return text
}

// sign signs with some of the administrators' keys.
func (o *operator) sign(q consensus.Request, keys ...int) (signatures []consensus.Signature) {
	for _, i := range keys {
		signatures = append(signatures, q.Sign(o.admins[i]))
	}
	return signatures
}

// someone returns a node that is up, or nil.
func (o *operator) someone() *node {
	if n := pick(o.w, o.w.nodes); n.up && !n.missed {
		return n
	}
	return nil
}

// reconfigure attempts a change of members at a node. Now and then it makes another attempt at
// another node at the same time, or repeats an earlier one.
func (o *operator) reconfigure() {
	for range 1 + o.w.rng.IntN(5)/4 {
		n := o.someone()
		if n == nil {
			return
		}
		if len(o.recent) > 0 && o.w.chance(0.25) {
			again := pick(o.w, o.recent)
			n.reconfigure(again.request, again.signatures)
			continue
		}
		s := o.request(n)
		o.recent = append(o.recent, s)
		o.valid[s.request.Segment().Identity] = s.request
		n.reconfigure(s.request, s.signatures)
	}
}

// request makes a valid request, based on a node's view of the log.
func (o *operator) request(n *node) signed {
	var nodes []*node
	for _, n := range o.w.nodes {
		if n.strayed == 0 {
			nodes = append(nodes, n)
		}
	}
	o.w.rng.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	size := min(pick(o.w, []int{1, 2, 3, 3, 3, 4, 5, 5}), len(nodes))
	if o.w.opts.rot() {
		size = 5
	}
	if o.w.mix.clock > 0 {
		size = max(3, size)
	}
	segments := n.store.Segments()
	q := consensus.Request{
		NetworkID: o.network, Epoch: segments[len(segments)-1].Epoch + 1, Spec: o.spec(nodes[:size]), NotAfter: n.store.Next() + consensus.LSN(5+o.w.rng.IntN(150)),
	}
	return signed{q, o.sign(q, pick(o.w, [][]int{{0, 1}, {1, 2}, {0, 1, 2}})...)}
}

// sealing notes that an attempt is about to append its Seal.
func (o *operator) sealing(q consensus.Request) { o.open = append(o.open, q) }

// mayWipe reports whether the network tolerates the loss of a node. The nodes of the last epoch that
// keep the disks with which they take part must be able to order. Hosted members must be a majority,
// because only a majority surely has the entries that the backing store has trimmed.
func (o *operator) mayWipe(n *node) bool {
	if !o.dispensable(n) {
		return false
	}
	last := o.w.check.segs[len(o.w.check.segs)-1]
	voters := o.w.check.voters(last, n)
	return last.Spec.MayOrder(voters) && (!last.Spec.Quorums.Hosted || last.Spec.HoldsHistory(voters))
}

// mayLose is mayWipe for a node that returns. The only member of a hosted segment trims nothing, so
// it needs only another node with the earlier segments.
func (o *operator) mayLose(n *node) bool {
	if !o.dispensable(n) {
		return false
	}
	last := o.w.check.segs[len(o.w.check.segs)-1]
	alone := last.Spec.Quorums.Hosted && len(last.Spec.Members) == 1 && last.Spec.Place(n.public()) == 0 && o.w.check.keepsDisk(last, last.Spec.Members[0])
	return o.mayWipe(n) || alone && slices.ContainsFunc(o.w.nodes, func(other *node) bool {
		return other != n && other.durable == last.Epoch && other.gone == nil && other.strayed == 0 && !other.missed
	})
}

// dispensable reports whether no Seal that may still be appended counts on a node.
func (o *operator) dispensable(n *node) bool {
	c := o.w.check
	if len(c.segs) == 0 || o.recovering && c.segs[len(c.segs)-1].Spec.Quorums.Hosted {
		return false
	}
	last := c.segs[len(c.segs)-1]
	for _, other := range o.w.nodes {
		if other.dropEnded(); len(other.attempts) > 0 {
			return false
		}
	}
	for _, q := range o.open {
		if q.Spec.Place(n.public()) >= 0 && q.Epoch > last.Epoch && q.NotAfter >= c.tail() {
			return false
		}
	}
	return true
}

// forge appends an invalid Seal.
func (o *operator) forge() {
	n := o.someone()
	if n == nil || n.store.Next() < 3 {
		return
	}
	q, at := o.request(n).request, n.store.Next()-1
	o.forged++
	// The parameter keeps the request from being valid by chance.
	q.Spec.Params = map[string]string{"forged": fmt.Sprint(o.forged)}
	digest, err := n.store.DigestAt(at)
	o.w.must(err, "%v forges", n)
	statements := func(q consensus.Request, at consensus.LSN, digest consensus.Digest) (ready []consensus.Ready) {
		for place, m := range q.Spec.Nodes() {
			if q.Spec.IsServer(place) { // and so are all further nodes
				digest = consensus.Digest{}
			}
			ready = append(ready, consensus.SignReady(o.node(m).key, q.Hash(), at, digest, consensus.Digest{}, consensus.Everyone()))
		}
		return ready
	}
	seal := consensus.Seal{Request: q, Signatures: o.sign(q, 0, 1), Ready: statements(q, at, digest)}
	kind := o.w.rng.IntN(11)
	switch kind {
	case 0: // unsigned
		seal.Signatures = nil
	case 1: // under-signed
		seal.Signatures = o.sign(q, o.w.rng.IntN(3))
	case 2: // signed by others
		key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
		seal.Signatures = append(o.sign(q, 0), q.Sign(key))
	case 3: // expired
		q.NotAfter = at
	case 4: // for an epoch that is over, or not next
		q.Epoch += pick(o.w, []consensus.Epoch{^consensus.Epoch(0), 7})
	case 5: // for another network
		q.NetworkID[0]++
	case 6: // nobody is ready
		seal.Ready = nil
	case 7: // attestations for another request
		other := q
		other.NotAfter++
		seal.Ready = statements(other, at, digest)
	case 8: // attestations about future entries
		seal.Ready = statements(q, at+10_000, digest)
	case 9: // too few agree
		for i, m := range q.Spec.Members {
			seal.Ready[i] = consensus.SignReady(o.node(m).key, q.Hash(), at, consensus.Digest{byte(i)}, consensus.Digest{}, consensus.Everyone())
		}
		if len(q.Spec.Members) == 1 {
			seal.Ready = nil
		}
	case 10: // the ready nodes cannot elect, or cannot write
		for signers := consensus.Everyone(); q.Spec.MayElect(signers) && q.Spec.MayWrite(signers); {
			i := o.w.rng.IntN(len(seal.Ready))
			seal.Ready = slices.Delete(seal.Ready, i, i+1)
			signers = q.Spec.SetOf(func(m consensus.Member) bool {
				return slices.ContainsFunc(seal.Ready, func(r consensus.Ready) bool { return r.Key.Equal(m.NodeKey) })
			})
		}
	}
	if kind == 3 || kind == 4 || kind == 5 {
		seal = consensus.Seal{Request: q, Signatures: o.sign(q, 0, 1), Ready: statements(q, at-1, digest)}
	}
	o.w.stats.Forged++
	record := seal.Record()
	n.say("is handed a forged seal of kind %d for epoch %d", kind, q.Epoch)
	n.append(record, callTimeout, func(lsn consensus.LSN, err error) {
		if err == nil {
			o.w.fail("%v took a forged seal of kind %d at lsn %d", n, kind, lsn)
		}
	})
}
