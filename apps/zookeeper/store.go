package zookeeper

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
	"ledgerd/consensus/view"
)

// App is the name of the application in the log.
const App = "zookeeper"

// The versions of view.AppKind.
const (
	Rules  = 3 // of what Apply does with a command
	Format = 2 // of the files and of snapshots
)

const (
	// syncEvery is the number of LSNs between two syncs of the database. After a power failure, the
	// host plays the entries since the last sync again.
	syncEvery = 256
	// sweepEvery is the interval at which containers without children are deleted, and nodes whose
	// time to live is over.
	sweepEvery = 10 * time.Second
)

// A Store is the state machine: it plays the log's commands on a tree in memory, and keeps a copy
// of the tree in pebble.
type Store struct {
	db      *pebble.DB
	watches watches

	reading sync.RWMutex // read-locked while snapshots read db; locked before mu
	closed  bool         // guarded by reading

	mu struct {
		sync.RWMutex
		*tree
		state       state
		clock       view.Clock
		fingerprint view.SetHash // of the stored nodes, sessions and servers
		durable     consensus.LSN
		failed      bool // the state in memory may hold a part of a batch
	}
}

// state is stored with the tree. Its fields have a fixed size, as encoding/binary requires.
type state struct {
	Applied   consensus.LSN    // the log has been played up to here
	Anchor    consensus.LSN    // the last entry that was for this application
	LogDigest consensus.Digest // the log's digest at Anchor
	Clock     [view.ClockBytes]byte
	Changed   consensus.LSN // the last entry that has changed a node
	Content   content
}

// content is what Digest covers, beside the fingerprint.
type content struct {
	Zxid  int64         // of the last transaction
	Swept time.Duration // log's clock when the tree was last swept
}

// Open opens the tree in a directory, which it creates if there is none. For fatal, see
// view.PebbleOptions.
func Open(fs vfs.FS, dir string, fatal func(error)) (*Store, error) {
	db, err := pebble.Open(dir, view.PebbleOptions(fs, fatal))
	if err != nil {
		return nil, fmt.Errorf("open the ZooKeeper tree: %w", err)
	}
	s := &Store{db: db}
	s.watches.init()
	if err := s.load(); err != nil {
		return nil, fmt.Errorf("open the ZooKeeper tree: %w", errors.Join(err, db.Close()))
	}
	s.mu.durable = s.mu.state.Applied
	return s, nil
}

// Apply implements view.App. A batch is stored whole or not at all, with its position. Clients see
// the tree before it or after it.
func (s *Store) Apply(_ context.Context, b view.Batch) ([]any, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.failed = true // until write has stored the whole batch
	p := player{tree: s.mu.tree, content: s.mu.state.Content, now: b.Clock.Now(), watches: &s.watches}
	results := make([]any, len(b.Commands))
	for i, c := range b.Commands {
		p.unix = int64(c.Entry.UnixMilli)
		results[i] = p.play(c.Payload)
	}
	p.passTime()
	last := b.Entries[len(b.Entries)-1]
	next := state{Applied: last.LSN, Anchor: last.LSN, LogDigest: last.Digest, Changed: s.mu.state.Changed, Content: p.content}
	if len(p.touched) > 0 {
		next.Changed = last.LSN
	}
	clock, err := b.Clock.MarshalBinary()
	if err != nil {
		return nil, err
	}
	copy(next.Clock[:], clock)
	mode := pebble.NoSync
	if last.LSN >= s.mu.durable+syncEvery {
		mode = pebble.Sync
	}
	s.mu.clock = b.Clock
	return results, s.write(next, mode)
}

// Advance implements view.App. It syncs too, because no node trims the log above Durable.
func (s *Store) Advance(_ context.Context, lsn consensus.LSN) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.state.Applied = lsn
	if lsn < s.mu.durable+syncEvery {
		return nil
	}
	return s.write(s.mu.state, pebble.Sync)
}

// write stores what has changed, together with the state after it. The caller holds mu.
func (s *Store) write(next state, mode *pebble.WriteOptions) error {
	s.mu.failed = true // stays so if the disk fails, because logger.Fatalf panics
	batch := s.db.NewBatch()
	defer batch.Close()
	err := s.mu.store(batch, &s.mu.fingerprint)
	if err = errors.Join(err, batch.Set([]byte{keyState}, encode(next), nil), batch.Commit(mode)); err != nil {
		return fmt.Errorf("write the ZooKeeper tree: %w", err)
	}
	s.mu.failed, s.mu.state = false, next
	if mode.Sync {
		s.mu.durable = next.Applied
	}
	return nil
}

func (s *Store) now() state {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.mu.state
}

// Applied implements view.App.
func (s *Store) Applied() consensus.LSN { return s.now().Applied }

// Anchor implements view.App.
func (s *Store) Anchor() (consensus.LSN, consensus.Digest) {
	at := s.now()
	return at.Anchor, at.LogDigest
}

// Digest implements view.App.
func (s *Store) Digest() (consensus.Digest, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	b := append(encode(s.mu.state.Content), s.mu.state.Clock[:]...)
	for _, word := range s.mu.fingerprint {
		b = binary.BigEndian.AppendUint64(b, word)
	}
	return sha256.Sum256(b), nil
}

// Durable implements view.App.
func (s *Store) Durable() consensus.LSN {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.mu.durable
}

// Clock implements view.Timed.
func (s *Store) Clock() view.Clock {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.mu.clock
}

// Waiting implements view.Timed.
func (s *Store) Waiting() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return len(s.mu.sessions.all) > 0 || len(s.mu.dying) > 0
}

// Close implements view.App. It waits for snapshots. After a failed write pebble cannot be closed,
// and its directory stays locked until the process ends.
func (s *Store) Close() error {
	s.reading.Lock()
	defer s.reading.Unlock()
	if s.closed {
		return consensus.ErrClosed
	}
	s.closed = true
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.failed {
		return fmt.Errorf("close the ZooKeeper tree: %w", consensus.ErrFailed)
	}
	return errors.Join(s.write(s.mu.state, pebble.Sync), s.db.Close())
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
	one := &session{id: id, index: -1, sessionState: sessionState{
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
	server := uint64(r.Long())
	changes := make([]Heard, r.Count(20))
	for i := range changes {
		changes[i] = Heard{r.Long(), uint64(r.Long()), time.Duration(r.Int()) * time.Millisecond}
	}
	if r.Err() != nil {
		return nil
	}
	known := p.sessions.renew(server, p.now)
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
