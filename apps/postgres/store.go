package postgres

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/wait"
)

// The keys in pebble. The keys that change sort after the newest WAL, so that a compaction leaves
// older WAL alone.
const (
	prefixImage = 'i' // and the part's number
	prefixWAL   = 'w' // and the position of a block (blocks.go)
	keyHead     = 'x' // head, in JSON
	keyProgress = 'y' // progress and place, in encoding/binary
	keyPending  = 'z' // state.Pending, likewise; absent before the first part
	prefixEarly = '{' // and an index in state.Early: the command
)

func key(prefix byte, n uint64) []byte { return binary.BigEndian.AppendUint64([]byte{prefix}, n) }

// A place says which parts of the shared log and of the WAL a store holds.
type place struct {
	Applied, LastEntry consensus.LSN
	LogDigest          consensus.Digest // at LastEntry
	Begin              position         // the WAL before it is trimmed
}

// A status is the content of a store at one moment.
type status struct {
	state
	place
}

// hasImage reports whether the store has the first image, with all WAL after it.
func (s *status) hasImage() bool { return s.Begin == s.Cluster.Begin }

// A store keeps the state, the first image and the blocks of the recent WAL. It has the methods of apps.App that
// need no server. Package diskstate does not fit, because each node trims the WAL by itself.
type store struct {
	db     *pebble.DB
	params func(consensus.Epoch) map[string]string
	dirty  chan struct{} // has a token when a sync is due
	failed chan error    // has the failure of the files

	life   sync.RWMutex // held for reading while db is used
	closed bool
	write  sync.Mutex // held from reading mu.now to replacing it; taken after life
	// Guarded by write. Apply only adds to batch, so that many entries share one write to pebble.
	batch  *pebble.Batch
	stored status // as in db, without batch

	log       apps.LogReader // set by Attach, before the first Apply; may be nil
	borrows   bool           // new blocks may refer to log
	reading   sync.RWMutex   // held for reading while a reference from db is in use
	returning sync.Mutex     // held during Return

	mu struct {
		sync.Mutex
		now, synced status
		head        []byte        // now.head.encode()
		resynced    chan struct{} // closed when synced changes
		termEnded   chan struct{} // closed at the next takeover or resignation
	}
}

func openStore(env apps.Env) (*store, error) {
	opts := disk.PebbleOptions(env.FS, env.Fatal)
	opts.FlushDelayDeleteRange = 10 * time.Second // an idle node frees the disk too
	db, err := disk.OpenPebble(env.Dir, opts)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", env.Dir, err)
	}
	s := &store{db: db, params: env.Params, dirty: make(chan struct{}, 1), failed: make(chan error, 1)}
	s.mu.resynced, s.mu.termEnded = make(chan struct{}), make(chan struct{})
	if err := s.use(func() error { return each(db, []byte{keyHead}, nil, s.mu.now.load) }); err != nil {
		return nil, fmt.Errorf("open %s: %w", env.Dir, errors.Join(err, db.Close()))
	}
	s.mu.synced, s.mu.head, s.stored, s.batch = s.mu.now, s.mu.now.head.encode(), s.mu.now, db.NewBatch()
	return s, nil
}

// load reads the value of keyHead or of a later key.
func (s *status) load(key, value []byte) (err error) {
	if key[0] == keyHead {
		err = json.Unmarshal(value, &s.head)
	} else if key[0] == prefixEarly {
		p, ok := parsePiece(slices.Clone(value))
		if s.Early = append(s.Early, p); !ok || len(s.Early) > maxEarly {
			err = errNotWAL
		}
	} else if key[0] == keyPending {
		s.Pending = make([]pending, len(value)/binary.Size(pending{}))
		_, err = binary.Decode(value, binary.BigEndian, s.Pending)
	} else if n, failed := binary.Decode(value, binary.BigEndian, &s.progress); failed != nil {
		err = failed
	} else {
		_, err = binary.Decode(value[n:], binary.BigEndian, &s.place)
	}
	if err != nil {
		return fmt.Errorf("%w: key %c: %w", consensus.ErrCorrupt, key[0], err)
	}
	return nil
}

func (s *status) encodeProgress() []byte {
	return append(encodeFixed(&s.progress), encodeFixed(&s.place)...)
}

// each calls visit for the pairs in [from, to). A nil bound is open.
func each(db pebble.Reader, from, to []byte, visit func(key, value []byte) error) (err error) {
	pairs, err := db.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, pairs.Close()) }()
	for ok := pairs.First(); ok && err == nil; ok = pairs.Next() {
		var value []byte
		if value, err = pairs.ValueAndErr(); err == nil {
			err = visit(pairs.Key(), value)
		}
	}
	return err
}

// use calls f while pebble is open. Pebble panics after a failed write or at a damaged block, and
// most callers are outside the dispatcher's guard. So use reports a panic to the application's Work.
func (s *store) use(f func() error) (err error) {
	s.life.RLock()
	defer s.life.RUnlock()
	if s.closed {
		return consensus.ErrClosed
	}
	defer func() {
		if cause := recover(); cause != nil {
			err = s.fail(cause)
		}
	}()
	return f()
}

// fail ends the application with damage, which the node then repairs.
func (s *store) fail(cause any) error {
	err := fmt.Errorf("%w: the store of the WAL: %v", consensus.ErrCorrupt, cause)
	select {
	case s.failed <- err:
	default:
	}
	return err
}

// A change collects the writes that lead to the status next.
type change struct {
	batch *pebble.Batch
	next  status
	err   error
}

func (c *change) set(key, value []byte) { c.err = errors.Join(c.err, c.batch.Set(key, value, nil)) }
func (c *change) delete(from, to []byte) {
	c.err = errors.Join(c.err, c.batch.DeleteRange(from, to, nil))
}

func (c *change) clear()                            { c.delete([]byte{0}, []byte{keyHead}) }
func (c *change) putImage(part uint32, data []byte) { c.set(key(prefixImage, uint64(part)), data) }

// maxBatchBytes is the size at which Apply writes its changes to pebble before the next sync.
const maxBatchBytes = 256 << 10

// update stores a change, completely or not at all, without a sync.
func (s *store) update(edit func(*change)) error { return s.change(edit, 0) }

// change is update, but leaves up to a number of bytes in the batch.
func (s *store) change(edit func(*change), leave int) error {
	return s.use(func() error {
		s.write.Lock()
		defer s.write.Unlock()
		before := s.status()
		c := &change{batch: s.db.NewBatch(), next: before}
		defer c.batch.Close()
		if edit(c); c.err != nil {
			return c.err
		}
		err := s.batch.Apply(c.batch, nil)
		if err == nil && s.batch.Len() >= leave {
			err = s.flush(c.next)
		}
		if err != nil {
			return s.fail(err)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if c.next.Changed != before.Changed {
			s.mu.head = c.next.head.encode()
		}
		if s.mu.now = c.next; c.next.Term != before.Term || c.next.Resigned != before.Resigned {
			close(s.mu.termEnded)
			s.mu.termEnded = make(chan struct{})
		}
		return nil
	})
}

// flush writes the batch to pebble, with the status to which it leads. The caller holds write.
func (s *store) flush(next status) error {
	c := &change{batch: s.batch}
	if next.Changed != s.stored.Changed {
		c.set([]byte{keyHead}, next.head.encode())
	}
	if !slices.Equal(next.Pending, s.stored.Pending) {
		c.set([]byte{keyPending}, encodeFixed(next.Pending))
	}
	if !slices.EqualFunc(next.Early, s.stored.Early, func(a, b piece) bool { return bytes.Equal(a.command, b.command) }) {
		c.delete([]byte{prefixEarly}, []byte{prefixEarly + 1})
		for i, p := range next.Early {
			c.set(key(prefixEarly, uint64(i)), p.command)
		}
	}
	if c.set([]byte{keyProgress}, next.encodeProgress()); c.err != nil {
		return c.err
	}
	if err := c.batch.Commit(pebble.NoSync); err != nil {
		return err
	}
	s.stored, s.batch = next, s.db.NewBatch()
	return c.batch.Close()
}

// Apply implements apps.App. The results are those of state.apply.
func (s *store) Apply(_ context.Context, b apps.Batch) ([]any, error) {
	results, last := make([]any, len(b.Commands)), b.Entries[len(b.Entries)-1]
	params := s.params(last.Epoch)
	defer wait.Notify(s.dirty)
	return results, s.change(func(c *change) {
		for i, command := range b.Commands {
			var source reference
			if s.borrows && command.Rules >= pipelinedRules { // ledgerd 1.0 can no longer open the store
				source = reference{last.LSN, uint16(i)}
			}
			if command.Vote != nil {
				c.err = errors.Join(c.err, command.Vote.Cast(c.next.vote(command, command.Vote.Index())))
			} else if results[i] = c.next.apply(command, source, params, c); results[i] == nil && command.Payload[0] == kindCreate {
				c.next.Begin = c.next.Cluster.Begin
			}
		}
		c.next.Applied, c.next.LastEntry, c.next.LogDigest = last.LSN, last.LSN, last.Digest
	}, maxBatchBytes)
}

// syncEvery is the number of other applications' entries after which Durable follows.
const syncEvery = 256

// Advance implements apps.App.
func (s *store) Advance(_ context.Context, lsn consensus.LSN) error {
	s.write.Lock()
	defer s.write.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.now.Applied = lsn; lsn >= s.mu.synced.Applied+syncEvery {
		wait.Notify(s.dirty)
	}
	return nil
}

// sync makes the present status durable.
func (s *store) sync() error {
	var written status
	if err := s.update(func(c *change) { written = c.next }); err != nil {
		return err
	}
	if err := s.use(func() error { return s.db.LogData(nil, pebble.Sync) }); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if written.Applied >= s.mu.synced.Applied { // a later call may have been faster
		s.mu.synced = written
		close(s.mu.resynced)
		s.mu.resynced = make(chan struct{})
	}
	return nil
}

func (s *store) status() status {
	now, _ := s.term()
	return now
}

// term returns the status, and a channel that is closed at the next takeover or resignation.
func (s *store) term() (status, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.now, s.mu.termEnded
}

// synced returns the durable status, and a channel that is closed when it changes.
func (s *store) synced() (status, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.synced, s.mu.resynced
}

// Applied implements apps.App.
func (s *store) Applied() consensus.LSN { return s.status().Applied }

// Durable implements apps.App.
func (s *store) Durable() consensus.LSN {
	synced, _ := s.synced()
	return synced.Applied
}

// LastEntry implements apps.App.
func (s *store) LastEntry() (consensus.LSN, consensus.Digest) {
	now := s.status()
	return now.LastEntry, now.LogDigest
}

// StateHash implements apps.App. It covers the image and all WAL, but not the pages that a server has
// made of them.
func (s *store) StateHash() (consensus.Digest, error) {
	s.mu.Lock()
	now, head := s.mu.now, s.mu.head
	s.mu.Unlock()
	return now.digest(head), nil
}

// Close implements apps.App.
func (s *store) Close() error {
	if err := s.sync(); err != nil {
		return err
	}
	s.life.Lock()
	defer s.life.Unlock()
	s.closed = true
	return s.db.Close()
}

// image returns the first image. It is valid only if the status hasImage afterwards.
func (s *store) image() (archive []byte, err error) {
	if err := s.sync(); err != nil {
		return nil, err
	}
	err = s.use(func() error {
		return each(s.db, []byte{prefixImage}, []byte{prefixImage + 1}, func(_, part []byte) error {
			archive = append(archive, part...)
			return nil
		})
	})
	return archive, err
}

// trim deletes the image, and the segments of WAL before the one that has a position.
func (s *store) trim(at position) error {
	now := s.status()
	if at = min(at, now.WAL.Whole).segment(); at <= now.Begin || !now.exists() {
		return nil
	}
	err := s.update(func(c *change) {
		if c.err = s.flush(c.next); c.err != nil {
			return
		}
		var first []byte
		if first, c.err = blockOf(s.db, at); c.err == nil && at > c.next.Begin {
			c.delete([]byte{0}, first)
			c.next.Begin = at
		}
	})
	if err != nil {
		return err
	}
	return s.sync()
}
