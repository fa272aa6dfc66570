package zookeeper

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/diskstate"
	"ledgerd/apps/kit/importer"
	"ledgerd/apps/kit/share"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
)

// App is the name of the application in the log.
const App = "zookeeper"

// The versions of apps.Kind.
const (
	Rules       = 7 // of what Apply does with a command
	OldestRules = 6 // of ledgerd 1.0
	Format      = 5 // of the files and of snapshots
)

// defaultQuota lets the tree fit into the default memory of a node, beside the other applications.
const defaultQuota = 256 << 20

// A Store is the state machine: it applies the log's commands on a tree in memory, and keeps a copy
// of the tree in the DB.
type Store struct {
	*diskstate.DB
	env     apps.Env
	watches watches
	sweepAt atomic.Pointer[time.Time] // for SweepOverdue; nil: never

	mu struct {
		sync.RWMutex
		*tree
		content content
		epoch   consensus.Epoch // of the last batch
		rules   rules           // of that epoch; zero before the first batch
		// configured is the first zxid after the last ChangeConfig; 0: there was none.
		configured int64
	}
}

// content is the state beside the tree.
type content struct {
	Zxid    int64         // of the last transaction
	Swept   time.Duration // log's clock when the tree was last swept
	Changed consensus.LSN // the last entry that has changed a node
	// Recovery is the last apps.Batch.Recovery.
	Recovery uint64
}

// Open opens the tree in env.Dir, which it creates if there is none.
func Open(env apps.Env) (*Store, error) {
	s := &Store{env: env}
	s.watches.init()
	db, err := diskstate.Open(env.Dir, diskstate.Options{
		FS: env.FS, Fatal: env.Fatal, Seed: seed, Quota: defaultQuota,
		NewImage: func() diskstate.Image { return &image{of: s, tree: newTree()} },
	})
	if err != nil {
		return nil, err
	}
	s.DB = db
	return s, nil
}

// Apply implements apps.App. Clients see the tree before a batch or after it.
func (s *Store) Apply(_ context.Context, b apps.Batch) (_ []any, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if epoch := b.Entries[0].Epoch; epoch != s.mu.epoch || s.mu.rules == (rules{}) {
		s.mu.epoch, s.mu.rules = epoch, rulesOf(b.Rules, s.env.Params(epoch))
	}
	p := batchApplier{tree: s.mu.tree, rules: s.mu.rules, content: s.mu.content, now: b.Clock.Now(), watches: &s.watches, slots: slots{db: s.DB}}
	p.recover(b.Recovery)
	results := make([]any, len(b.Commands))
	for i, c := range b.Commands {
		p.unix, p.meter, p.policy = int64(c.Entry.UnixMilli), c.Meter, c.Policy
		p.sender = share.SenderOf(c.Policy, c.Client)
		if c.Vote == nil {
			results[i] = p.applyCommand(c)
		} else if results[i], err = p.applyPart(c); err != nil {
			return nil, err
		}
	}
	if p.slots.err != nil {
		return nil, p.slots.err
	}
	p.meter, p.sender = b.Meter, share.Sender{}
	p.passTime()
	if len(p.touched) > 0 {
		p.Changed = b.LSN()
	}
	s.mu.content = p.content
	return results, s.Update(b, func(tx *diskstate.Tx) {
		p.store(tx, p.content)
		p.storeSlots(tx)
		s.planSweep(p.now)
	})
}

// Deadline implements apps.Timed.
func (s *Store) Deadline() (time.Duration, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	next := min(s.mu.sessions.next(), s.nextSweep())
	return next, next != never
}

// nextSweep returns the time of the next sweep that deletes a node. The caller holds mu.
func (s *Store) nextSweep() time.Duration {
	if len(s.mu.byDue) == 0 {
		return never
	}
	return max(s.mu.byDue[0].due, s.mu.content.Swept+s.mu.rules.sweepEvery)
}

// planSweep sets sweepAt after a batch. The caller holds mu.
func (s *Store) planSweep(now time.Duration) {
	var at *time.Time
	if left := s.nextSweep() - now; max(left, s.mu.rules.sweepEvery) < apps.MaxStep {
		at = new(time.Now().Add(left))
	}
	s.sweepAt.Store(at)
}

// SweepOverdue reports whether the administrators want sweeps more often than the log ticks, and one is due by
// this node's clock. Any command causes that sweep, even an empty Batch.
func (s *Store) SweepOverdue() bool {
	at := s.sweepAt.Load()
	return at != nil && time.Now().After(*at)
}

// A batchApplier applies the commands of a batch.
type batchApplier struct {
	*tree
	content
	slots
	rules
	now     time.Duration  // log's clock after the batch
	unix    int64          // milliseconds, of the entry
	meter   *apps.Meter    // of the command, or of the batch
	policy  *access.Policy // of the command
	sender  share.Sender   // of the command
	watches *watches
}

// recover skips zxids after a recovery of the log, and ends all sessions. Their clients may rely on
// ephemeral nodes and watches of the abandoned history. passTime deletes the sessions' nodes.
func (p *batchApplier) recover(recovery uint64) {
	if recovery <= p.Recovery {
		return
	}
	p.Zxid, p.Recovery = p.Zxid+int64(recovery-p.Recovery)*apps.RecoveryGap, recovery
	for id, one := range p.sessions.all { // the result does not depend on their order
		p.sessions.end(one)
		p.watches.moved(id, 0)
	}
}

// applyCommand performs one command. The result depends only on the command and the state, so it is the
// same on all nodes. A faulty node may have put anything into the log: the result of a malformed
// command is nil.
func (p *batchApplier) applyCommand(c apps.Command) any {
	command := c.Payload
	if importer.IsCommand(command) {
		return importer.Apply(p, c)
	}
	if p.meter.Charge(changeSteps, len(command)) != nil || len(command) == 0 {
		return nil
	}
	r := jute.NewReader(command[1:])
	switch command[0] {
	case commandOpen:
		return p.open(r)
	case commandAttach:
		return p.attach(r)
	case commandRequest:
		return p.requests(r, c.Restricted, false)
	case commandLarge:
		if !p.old {
			p.meter.Extend(p.budget)
			return p.requests(r, c.Restricted, true)
		}
	case commandRenew:
		return p.renew(r)
	}
	return nil
}

func (p *batchApplier) readServer(r *jute.Reader) uint64 {
	return ServerOf(p.policy.Owner(), uint64(r.Long()))
}

func (p *batchApplier) open(r *jute.Reader) any {
	id := r.Long()
	one := &session{id: id, owner: p.policy.Owner(), holder: p.sender.Holder, sessionState: sessionState{
		Timeout: time.Duration(r.Int()) * time.Millisecond, Secret: readSecret(r), Heard: notQuiet,
	}}
	server, conn := p.readServer(r), uint64(r.Long())
	if r.Err() != nil || id <= 0 || one.Timeout <= 0 {
		return nil
	}
	if p.sessions.all[id] != nil || !p.sessions.hasRoom(p.sender, p.sessionLimit) || !p.sessions.admits(server, p.policy) || p.meter.Charge(2*storeSteps, 0) != nil {
		return false
	}
	p.Zxid++
	p.sessions.shares.Add(one.holder, 1)
	p.sessions.attach(one, server, conn, p.sender.Holder, p.now)
	return true
}

func (p *batchApplier) attach(r *jute.Reader) any {
	id, secret, server, conn := r.Long(), readSecret(r), p.readServer(r), uint64(r.Long())
	if r.Err() != nil {
		return nil
	}
	one := p.sessions.living(id)
	if one == nil || one.Secret != secret || !p.mayAttach(one) || !p.sessions.admits(server, p.policy) || p.meter.Charge(2*storeSteps, 0) != nil {
		return time.Duration(0)
	}
	p.watches.moved(id, conn)
	p.sessions.attach(one, server, conn, p.sender.Holder, p.now)
	one.owner = p.policy.Owner()
	return one.Timeout
}

func (p *batchApplier) renew(r *jute.Reader) any {
	server, shortest := p.readServer(r), time.Duration(r.Int())*time.Millisecond
	n := r.Count(20)
	if !p.sessions.admits(server, p.policy) || p.meter.Charge((1+n)*(changeSteps+storeSteps), 0) != nil {
		return nil
	}
	changes := make([]Heard, n)
	for i := range changes {
		changes[i] = Heard{r.Long(), uint64(r.Long()), time.Duration(r.Int()) * time.Millisecond}
	}
	if r.Err() != nil {
		return nil
	}
	known := p.sessions.renew(server, p.sender.Holder, shortest, p.now)
	for _, c := range changes {
		heard := time.Duration(notQuiet)
		if c.Ago >= 0 {
			heard = max(p.now-c.Ago, 0)
		}
		p.sessions.hear(c.Session, server, c.Conn, heard)
	}
	return known
}

// requests performs requests until the meter is empty. It leaves out the request that empties the
// meter, unless that is the first, so the node can send it again with a whole budget.
func (p *batchApplier) requests(r *jute.Reader, restricted, large bool) any {
	id, conn := r.Long(), uint64(r.Long())
	ids := readIDs(r)
	if !ValidIDs(ids) {
		return nil
	}
	ids = permitted(ids, restricted)
	n := r.Count(8)
	if large && n != 1 {
		return nil
	}
	var results []Result
	for ; n > 0 && p.meter.Charge(requestSteps, 0) == nil; n-- {
		zxid, op := p.Zxid, jute.Op(r.Int())
		result := p.request(id, conn, ids, op, r.Buffer(), large)
		if p.meter.Err() != nil && (op != jute.OpCloseSession || !p.old) && len(results) > 0 {
			p.Zxid = zxid
			break
		}
		results = append(results, result)
	}
	return results
}

// request performs one request of a client. Like in ZooKeeper, a failed request has a zxid, too.
func (p *batchApplier) request(id int64, conn uint64, ids []jute.ID, op jute.Op, record []byte, large bool) Result {
	one := p.sessions.living(id)
	if one == nil {
		return Result{Op: op, Err: jute.SessionExpired}
	}
	if one.Conn != conn || !p.policy.Owns(one.owner) {
		return Result{Op: op, Err: jute.SessionMoved}
	}
	t := p.begin()
	t.session, t.ids, t.large = id, ids, large
	result := Result{Op: op}
	if op == jute.OpCloseSession {
		t.dropEphemerals(one)
	} else {
		result = t.request(op, record)
	}
	if t.needsMore() {
		t.rollBack()
		p.Zxid--
		return Result{Op: op, Err: jute.BadArguments, Large: true}
	}
	if op == jute.OpCloseSession {
		p.sessions.end(one)
	}
	p.watches.trigger(t.zxid, t.events)
	result.Zxid = t.zxid
	return result
}

func (p *batchApplier) begin() transaction {
	p.Zxid++
	return transaction{tree: p.tree, old: p.old, meter: p.meter, policy: p.policy, sender: p.sender, zxid: p.Zxid, unix: p.unix, now: p.now}
}

// dropEphemerals removes the nodes of a session that ends. Later entries remove the nodes that the meter
// does not pay for.
func (t *transaction) dropEphemerals(one *session) {
	for one.nodes.len() > 0 && t.meter.Err() == nil {
		t.drop(one.nodes.first())
	}
	t.pay(changeSteps+storeSteps, 0)
}

// passTime does what is due after a batch, as far as the batch's meter allows. The last session may
// exceed that meter, so that all its nodes disappear at once. Their creation has paid as much.
func (p *batchApplier) passTime() {
	p.sessions.bury(p.now, p.meter)
	if !p.old {
		p.meter.Extend(p.budget)
	}
	spent := func() bool { return p.meter.Err() != nil || p.meter.Used() > apps.Budget/2 }
	for one := p.sessions.expired(p.now); one != nil && !spent(); one = p.sessions.expired(p.now) {
		t := p.begin()
		t.dropEphemerals(one)
		p.sessions.end(one)
		p.watches.trigger(t.zxid, t.events)
		p.watches.moved(one.id, 0)
	}
	if p.now < p.Swept+p.sweepEvery {
		return
	}
	for len(p.byDue) > 0 && p.byDue[0].due < p.now {
		if p.meter.Charge(1, 0) != nil || spent() {
			return
		}
		path := p.byDue[0].path
		if p.nodes[path].end() < p.now { // the batch may have changed the node
			t := p.begin()
			t.drop(path)
			p.watches.trigger(t.zxid, t.events)
		}
		p.schedule(path)
	}
	p.Swept = p.now
}
