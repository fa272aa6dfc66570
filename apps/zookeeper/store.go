package zookeeper

import (
	"context"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
	"ledgerd/consensus/view"
	"ledgerd/consensus/view/viewdb"
)

// App is the name of the application in the log.
const App = "zookeeper"

// The versions of view.AppKind.
const (
	Rules  = 4 // of what Apply does with a command
	Format = 3 // of the files and of snapshots
)

// sweepEvery is the interval at which containers without children are deleted, and nodes whose time
// to live is over.
const sweepEvery = 10 * time.Second

// A Store is the state machine: it plays the log's commands on a tree in memory, and keeps a copy
// of the tree in the DB.
type Store struct {
	*viewdb.DB
	watches watches

	mu struct {
		sync.RWMutex
		*tree
		content content
	}
}

// content is the state beside the tree.
type content struct {
	Zxid    int64         // of the last transaction
	Swept   time.Duration // log's clock when the tree was last swept
	Changed consensus.LSN // the last entry that has changed a node
}

// Open opens the tree in a directory, which it creates if there is none. For fatal, see
// view.PebbleOptions.
func Open(fs vfs.FS, dir string, fatal func(error)) (*Store, error) {
	s := new(Store)
	s.watches.init()
	db, err := viewdb.Open(dir, viewdb.Options{
		FS: fs, Fatal: fatal, Seed: seed,
		NewImage: func() viewdb.Image { return &image{of: s, tree: newTree()} },
	})
	if err != nil {
		return nil, err
	}
	s.DB = db
	return s, nil
}

// Apply implements view.App. Clients see the tree before a batch or after it.
func (s *Store) Apply(_ context.Context, b view.Batch) ([]any, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := player{tree: s.mu.tree, content: s.mu.content, now: b.Clock.Now(), watches: &s.watches}
	results := make([]any, len(b.Commands))
	for i, c := range b.Commands {
		p.unix = int64(c.Entry.UnixMilli)
		results[i] = p.play(c.Payload)
	}
	p.passTime()
	if len(p.touched) > 0 {
		p.Changed = b.LSN()
	}
	for path := range p.touched {
		p.expect(p.nodes[path])
	}
	s.mu.content = p.content
	return results, s.Update(b, func(tx *viewdb.Tx) { p.store(tx, p.content) })
}

// Deadline implements view.Timed.
func (s *Store) Deadline() (time.Duration, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	next := min(s.mu.sessions.next(), max(s.mu.due, s.mu.content.Swept+sweepEvery))
	return next, next != never
}

// A player plays the commands of a batch.
type player struct {
	*tree
	content
	now     time.Duration // log's clock after the batch
	unix    int64         // milliseconds, of the entry
	watches *watches
}

// play performs one command. The result depends only on the command and the state, so it is the
// same on all nodes. A faulty node may have put anything into the log: the result of a malformed
// command is nil.
func (p *player) play(command []byte) any {
	if len(command) == 0 {
		return nil
	}
	r := jute.NewReader(command[1:])
	switch command[0] {
	case commandOpen:
		return p.open(r)
	case commandAttach:
		return p.attach(r)
	case commandRequest:
		return p.requests(r)
	case commandRenew:
		return p.renew(r)
	}
	return nil
}

func (p *player) open(r *jute.Reader) any {
	id := r.Long()
	one := &session{id: id, sessionState: sessionState{
		Timeout: time.Duration(r.Int()) * time.Millisecond, Secret: readSecret(r), Heard: notQuiet,
	}}
	server, conn := uint64(r.Long()), uint64(r.Long())
	if r.Err() != nil || id <= 0 || one.Timeout <= 0 {
		return nil
	}
	if p.sessions.all[id] != nil {
		return false
	}
	p.Zxid++
	p.sessions.attach(one, server, conn, p.now)
	return true
}

func (p *player) attach(r *jute.Reader) any {
	id, secret, server, conn := r.Long(), readSecret(r), uint64(r.Long()), uint64(r.Long())
	if r.Err() != nil {
		return nil
	}
	one := p.sessions.all[id]
	if one == nil || one.Secret != secret {
		return time.Duration(0)
	}
	p.watches.moved(id, conn)
	p.sessions.attach(one, server, conn, p.now)
	return one.Timeout
}

func (p *player) renew(r *jute.Reader) any {
	server, shortest := uint64(r.Long()), time.Duration(r.Int())*time.Millisecond
	changes := make([]Heard, r.Count(20))
	for i := range changes {
		changes[i] = Heard{r.Long(), uint64(r.Long()), time.Duration(r.Int()) * time.Millisecond}
	}
	if r.Err() != nil {
		return nil
	}
	known := p.sessions.renew(server, shortest, p.now)
	for _, c := range changes {
		heard := time.Duration(notQuiet)
		if c.Ago >= 0 {
			heard = max(p.now-c.Ago, 0)
		}
		p.sessions.hear(c.Session, c.Conn, heard)
	}
	return known
}

func (p *player) requests(r *jute.Reader) any {
	id, conn := r.Long(), uint64(r.Long())
	ids := make([]jute.ID, r.Count(8))
	for i := range ids {
		ids[i] = r.ID()
	}
	results := make([]Result, r.Count(8))
	for i := range results {
		results[i] = p.request(id, conn, ids, jute.Op(r.Int()), r.Buffer())
	}
	return results
}

// request performs one request of a client. Like in ZooKeeper, a failed request has a zxid, too.
func (p *player) request(id int64, conn uint64, ids []jute.ID, op jute.Op, record []byte) Result {
	one := p.sessions.all[id]
	if one == nil {
		return Result{Op: op, Err: jute.SessionExpired}
	}
	if one.Conn != conn {
		return Result{Op: op, Err: jute.SessionMoved}
	}
	t := p.begin()
	t.session, t.ids = id, ids
	result := Result{Op: op}
	r := jute.NewReader(record)
	switch op {
	case jute.OpCloseSession:
		t.end(one)
	case jute.OpMulti:
		parts, err := r.Changes()
		if err != nil {
			result.Err = jute.MarshallingError
			break
		}
		result.Multi = t.multi(parts)
	default:
		c, err := r.Change(op)
		if err != nil {
			result.Err = jute.MarshallingError
			break
		}
		if result = t.run(c); result.Err != jute.OK {
			t.rollBack()
		}
	}
	p.watches.trigger(t.events)
	result.Zxid = t.zxid
	return result
}

func (p *player) begin() transaction {
	p.Zxid++
	return transaction{tree: p.tree, zxid: p.Zxid, unix: p.unix, now: p.now}
}

// end removes a session with its ephemeral nodes.
func (t *transaction) end(one *session) {
	for _, path := range sortedKeys(one.nodes) {
		t.drop(path)
	}
	t.sessions.end(one)
}

// passTime does what is due after a batch.
func (p *player) passTime() {
	p.sessions.bury(p.now)
	for one := p.sessions.expired(p.now); one != nil; one = p.sessions.expired(p.now) {
		t := p.begin()
		t.end(one)
		p.watches.trigger(t.events)
		p.watches.moved(one.id, 0)
	}
	if p.now < p.Swept+sweepEvery {
		return
	}
	p.Swept = p.now
	for _, path := range p.tree.expired(p.now) {
		t := p.begin()
		t.drop(path)
		p.watches.trigger(t.events)
	}
}
