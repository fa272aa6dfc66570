package counter

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
)

// App is the name of the application in the log.
const App = "counter"

// Kind declares the application to a program.
func Kind() view.AppKind {
	return view.AppKind{
		Name: App, Rules: 1, Path: "/counters/", Describe: describe,
		Open: func(s view.AppEnv) (view.App, error) { return Open(s.FS, s.Dir, s.Fatal) },
	}
}

// syncEvery is the number of LSNs between two syncs of the store. After a power failure, the host
// plays the entries since the last sync again.
const syncEvery = 256

// A Counter is the state machine: it plays the log's commands and keeps the counters in pebble.
type Counter struct {
	db *pebble.DB

	reading sync.RWMutex // read-locked while clients and snapshots read db; locked before mu
	closed  bool         // guarded by reading

	mu struct {
		sync.Mutex // held while db is written, so that state and db match
		state      state
		durable    consensus.LSN
		failed     bool // a write has failed
	}
}

// state is stored with the counters. Its fields have a fixed size, as encoding/binary requires.
type state struct {
	Applied   consensus.LSN    // the log has been played up to here
	Anchor    consensus.LSN    // the last entry that was for this application
	LogDigest consensus.Digest // the log's digest at Anchor
	Content   content
}

// content is what Digest covers.
type content struct {
	Counters    uint64 // how many there are
	Requests    uint64 // how many have been remembered, with those that are forgotten again
	Fingerprint view.SetHash
}

// Open opens the counters in a directory, which it creates if there is none. For fatal, see
// view.PebbleOptions.
func Open(fs vfs.FS, dir string, fatal func(error)) (*Counter, error) {
	db, err := pebble.Open(dir, view.PebbleOptions(fs, fatal))
	if err != nil {
		return nil, fmt.Errorf("open counters: %w", err)
	}
	c := &Counter{db: db}
	stored, err := read(db, stateKey)
	if err == nil && stored != nil {
		_, err = binary.Decode(stored, binary.BigEndian, &c.mu.state)
	}
	if err != nil {
		return nil, fmt.Errorf("open counters: %w", errors.Join(err, db.Close()))
	}
	c.mu.durable = c.mu.state.Applied
	return c, nil
}

// value returns the last number of a counter, 0 if there is no such counter.
func (c *Counter) value(name string) (uint64, error) {
	c.reading.RLock()
	defer c.reading.RUnlock()
	if c.closed {
		return 0, consensus.ErrClosed
	}
	value, err := read(c.db, counterKey(name))
	return number(value), err
}

// Apply implements view.App. A batch is stored whole or not at all, with its position.
func (c *Counter) Apply(_ context.Context, b view.Batch) ([]any, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	u := update{batch: c.db.NewIndexedBatch(), content: c.mu.state.Content}
	results := make([]any, len(b.Commands))
	for i, command := range b.Commands {
		results[i] = u.play(command)
	}
	if u.err != nil {
		return nil, u.err
	}
	last := b.Entries[len(b.Entries)-1]
	mode := pebble.NoSync
	if last.LSN >= c.mu.durable+syncEvery {
		mode = pebble.Sync
	}
	next := state{Applied: last.LSN, Anchor: last.LSN, LogDigest: last.Digest, Content: u.content}
	return results, c.write(u.batch, next, mode)
}

// Advance implements view.App. It syncs too, because no node trims the log above Durable.
func (c *Counter) Advance(_ context.Context, lsn consensus.LSN) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.state.Applied = lsn
	if lsn < c.mu.durable+syncEvery {
		return nil
	}
	return c.write(c.db.NewBatch(), c.mu.state, pebble.Sync)
}

// write commits a batch together with the state after it, and closes the batch. The caller holds
// mu.
func (c *Counter) write(batch *pebble.Batch, next state, mode *pebble.WriteOptions) error {
	defer batch.Close()
	c.mu.failed = true // stays so if the disk fails, because logger.Fatalf panics
	if err := errors.Join(batch.Set([]byte(stateKey), encode(next), nil), batch.Commit(mode)); err != nil {
		return fmt.Errorf("write counters: %w", err)
	}
	c.mu.failed = false
	c.mu.state = next
	if mode.Sync {
		c.mu.durable = next.Applied
	}
	return nil
}

// Applied implements view.App.
func (c *Counter) Applied() consensus.LSN { return c.now().Applied }

// Anchor implements view.App.
func (c *Counter) Anchor() (consensus.LSN, consensus.Digest) {
	s := c.now()
	return s.Anchor, s.LogDigest
}

// Digest implements view.App.
func (c *Counter) Digest() (consensus.Digest, error) {
	return sha256.Sum256(encode(c.now().Content)), nil
}

func (c *Counter) now() state {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.state
}

// Durable implements view.App.
func (c *Counter) Durable() consensus.LSN {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.durable
}

// Close implements view.App. It waits for requests and snapshots that read. After a failed write
// pebble cannot be closed, and its directory stays locked until the process ends.
func (c *Counter) Close() error {
	c.reading.Lock()
	defer c.reading.Unlock()
	if c.closed {
		return consensus.ErrClosed
	}
	c.closed = true
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.failed {
		return fmt.Errorf("close counters: %w", consensus.ErrFailed)
	}
	return errors.Join(c.write(c.db.NewBatch(), c.mu.state, pebble.Sync), c.db.Close())
}
