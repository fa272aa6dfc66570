package diskstate

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/apps"
	"ledgerd/apps/kit/filestore"
	"ledgerd/apps/kit/statehash"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
)

const (
	// syncEvery is the number of LSNs between two syncs. After a power failure, the dispatcher applies the
	// entries since the last sync again.
	syncEvery = 256
	// releaseTimeout is how long Close waits for readers.
	releaseTimeout = 30 * time.Second

	positionKey  = "a"
	stateHashKey = "f"
	pairPrefix   = "p"
	pairsEnd     = "q"
)

// Options configure a DB.
type Options struct {
	FS    vfs.FS      // nil: the operating system's
	Fatal func(error) // see disk.PebbleOptions
	// Seed writes the pairs of a new state. nil: a new state is empty.
	Seed func(*Tx)
	// Quota is the default of apps.QuotaParam. 0: 256 MiB.
	Quota int64
	// NewImage is for an application that keeps all pairs in memory too. Open and Restore fill a new
	// Image. Open then computes the state hash on the way, so no write has to store its 2 KiB.
	// The application changes its image first, so it charges, undoes and counts its Size by itself.
	NewImage func() Image
	// HashFile is for an application that keeps bulk data in files, in the directory with the name of the
	// DB's and ".files". It returns the Extent.Hash of some bytes. NewImage must return a FileImage.
	HashFile func([]byte) consensus.Digest
	// Files is apps.Env.Files, whose Format has HashFile. It gets the closed files. nil: the state keeps them.
	Files *filestore.Store
}

// An Image is a copy of the whole state in memory, while it is loaded. An error of Put or Finish
// refuses the state.
type Image interface {
	// Put adds a pair. Pairs come by ascending key, and value is valid only during the call. hash is
	// for Tx.Replace.
	Put(key string, value []byte, hash consensus.Digest) error
	// Finish follows the last pair. meta is the last Tx.Meta.
	Finish(meta []byte) error
	// Show makes the image the application's state, after the DB has stored the same state.
	Show()
}

// A DB is the state of an application. Update, Advance and Restore must not run concurrently with
// each other; the other methods may be called at any time. After Close, methods that use the files
// return consensus.ErrClosed.
type DB struct {
	db    *pebble.DB
	dir   string
	opts  Options
	files *directory // nil without Options.HashFile
	held  held       // with files

	life struct {
		sync.Mutex
		closed bool
		users  sync.WaitGroup // of db; none is added once closed is set
	}
	mu struct {
		sync.Mutex // held while db is written, so that state and db match
		state
		durable consensus.LSN
		failed  bool // a write has failed
	}
}

// state is what a DB knows beside the pairs.
type state struct {
	position
	stateHash statehash.Set // of the pairs
	size      int64         // sum of pairSize; not kept with Options.NewImage
}

type position struct {
	applied   consensus.LSN    // the log has been applied up to here
	lastEntry consensus.LSN    // the last entry that was for this application
	logDigest consensus.Digest // the log's digest at lastEntry
	clock     apps.Clock
	meta      []byte
}

const (
	// version is the first byte of an encoded position. It covers the store and the snapshots, but
	// not the content of the pairs (Kind.Format).
	version     = 2
	clockOffset = 1 + 8 + 8 + sha256.Size // in an encoded position
)

func (p *position) encode() []byte {
	clock, _ := p.clock.MarshalBinary() // never fails
	b := make([]byte, 0, clockOffset+len(clock)+len(p.meta))
	b = binary.BigEndian.AppendUint64(append(b, version), uint64(p.applied))
	b = binary.BigEndian.AppendUint64(b, uint64(p.lastEntry))
	return append(append(append(b, p.logDigest[:]...), clock...), p.meta...)
}

func (p *position) decode(b []byte) error {
	if len(b) > 0 && b[0] != version {
		return consensus.CheckVersion("the format of the state", uint32(b[0]), version)
	}
	if len(b) < clockOffset+apps.ClockBytes {
		return fmt.Errorf("%w: a position of %d bytes", consensus.ErrCorrupt, len(b))
	}
	p.applied, p.lastEntry = consensus.LSN(binary.BigEndian.Uint64(b[1:])), consensus.LSN(binary.BigEndian.Uint64(b[9:]))
	p.logDigest, p.meta = consensus.Digest(b[17:]), slices.Clone(b[clockOffset+apps.ClockBytes:])
	return p.clock.UnmarshalBinary(b[clockOffset:][:apps.ClockBytes])
}

func (s *state) encodeStateHash() []byte {
	b, _ := binary.Append(make([]byte, 0, 8*len(s.stateHash)+8), binary.BigEndian, s.stateHash[:]) // never fails for numbers
	return b
}

// encodeSummary returns the value of stateHashKey.
func (s *state) encodeSummary() []byte {
	return binary.BigEndian.AppendUint64(s.encodeStateHash(), uint64(s.size))
}

func (s *state) decodeSummary(b []byte) error {
	n, err := binary.Decode(b, binary.BigEndian, s.stateHash[:])
	if err != nil || len(b) != n+8 {
		return fmt.Errorf("%w: a state hash of %d bytes", consensus.ErrCorrupt, len(b))
	}
	s.size = int64(binary.BigEndian.Uint64(b[n:]))
	return nil
}

// Open opens the state in a directory, and creates it if there is none. The error for a missing or
// short File is a consensus.ErrCorrupt, unless Options.Files is in charge of it.
func Open(dir string, opts Options) (*DB, error) {
	db, err := disk.OpenPebble(dir, disk.PebbleOptions(opts.FS, opts.Fatal))
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", dir, err)
	}
	d := &DB{db: db, dir: dir, opts: opts}
	if opts.HashFile != nil {
		d.files = newDirectory(dir, opts)
	}
	if err := d.load(); err != nil {
		return nil, fmt.Errorf("open %s: %w", dir, errors.Join(err, db.Close()))
	}
	return d, nil
}

// load reads the state, and fills the application's image.
func (d *DB) load() error {
	stored, err := get(d.db, positionKey)
	switch {
	case err != nil:
	case stored != nil:
		err = d.mu.decode(stored)
	case d.opts.Seed != nil:
		err = d.update(d.opts.Seed)
	}
	if err != nil {
		return err
	}
	d.mu.durable, d.held.from = d.mu.applied, d.mu.applied
	if d.opts.NewImage == nil {
		if stored != nil {
			if stored, err = get(d.db, stateHashKey); err == nil {
				err = d.mu.decodeSummary(stored)
			}
		}
		return err
	}
	l := d.newLoader()
	if err := scan(context.Background(), d.db, "", l.put); err != nil {
		return err
	}
	if err := l.image.Finish(d.mu.meta); err != nil {
		return err
	}
	d.mu.stateHash = l.stateHash
	d.show(l.image)
	return d.matchFiles()
}

func (d *DB) show(image Image) {
	if image.Show(); d.files != nil {
		d.files.image = image.(FileImage)
	}
}

func (d *DB) matchFiles() error {
	if d.files == nil {
		return nil
	}
	return d.files.match()
}

// use keeps pebble open until the caller calls d.life.users.Done.
func (d *DB) use() error {
	d.life.Lock()
	defer d.life.Unlock()
	if d.life.closed {
		return consensus.ErrClosed
	}
	d.life.users.Add(1)
	return nil
}

// Get returns the value of a key after the last Update, or nil if there is no such key.
func (d *DB) Get(key string) ([]byte, error) {
	if err := d.use(); err != nil {
		return nil, err
	}
	defer d.life.users.Done()
	return get(d.db, pairPrefix+key)
}

// ApplyBatch is Apply for an application without work of its own: it calls Tx.Run for each command. It votes
// on a part of an atomic commit: a result that is an error refuses the part. It undoes a part that does
// not commit.
func (d *DB) ApplyBatch(b apps.Batch, perform func(*Tx, apps.Command) any) ([]any, error) {
	results := make([]any, len(b.Commands))
	return results, d.Update(b, func(tx *Tx) {
		for i, c := range b.Commands {
			meta := tx.Meta
			if err := tx.Run(c.Meter, len(c.Payload), func() { results[i] = perform(tx, c) }); err != nil {
				results[i] = err
			}
			if refusal, _ := results[i].(error); c.Vote != nil && !tx.Vote(c.Vote, refusal) {
				tx.rollBack(meta)
			}
		}
	})
}

// Update calls apply, and stores its changes as the state after a batch. After an error of the Tx or
// a panic in apply, nothing is stored. The application returns the error from its Apply.
func (d *DB) Update(b apps.Batch, apply func(*Tx)) error {
	last := b.Entries[len(b.Entries)-1]
	return d.update(func(tx *Tx) {
		apply(tx)
		tx.next.position = position{applied: last.LSN, lastEntry: last.LSN, logDigest: last.Digest, clock: b.Clock}
	})
}

func (d *DB) update(change func(*Tx)) error {
	if err := d.use(); err != nil {
		return err
	}
	defer d.life.users.Done()
	tx := &Tx{batch: d.db.NewIndexedBatch(), next: d.now(), files: d.files}
	defer tx.batch.Close()
	tx.Meta = tx.next.meta
	var files fileChanges
	if change(tx); d.files != nil {
		files = d.files.endUpdate(tx)
	}
	if tx.err != nil {
		return tx.err
	}
	if tx.next.meta = tx.Meta; d.files != nil {
		return d.hold(tx.batch, files, &tx.next, false)
	}
	return d.commit(tx.batch, &tx.next, false)
}

// commit writes a batch together with the state after it. It syncs if forced to, or if a sync is due.
func (d *DB) commit(batch *pebble.Batch, next *state, force bool) error {
	if d.files != nil {
		return d.hold(batch, fileChanges{}, next, force)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.failed {
		return fmt.Errorf("write %s: %w", d.dir, consensus.ErrFailed)
	}
	err := batch.Set([]byte(positionKey), next.encode(), nil)
	if d.opts.NewImage == nil {
		err = errors.Join(err, batch.Set([]byte(stateHashKey), next.encodeSummary(), nil))
	}
	mode := pebble.NoSync
	if force || next.applied >= d.mu.durable+syncEvery {
		mode = pebble.Sync
	}
	d.mu.failed = true // stays so if the disk fails, because Commit then panics
	if err == nil {
		err = batch.Commit(mode)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", d.dir, err)
	}
	d.mu.failed, d.mu.state = false, *next
	if mode.Sync {
		d.mu.durable = next.applied
	}
	return nil
}

// sync makes the present state durable.
func (d *DB) sync() error {
	batch, now := d.db.NewBatch(), d.now()
	return errors.Join(d.commit(batch, &now, true), batch.Close())
}

// Advance implements apps.App. It syncs too, because no node trims the log above Durable.
func (d *DB) Advance(_ context.Context, lsn consensus.LSN) error {
	d.mu.Lock()
	d.mu.applied = lsn
	due := lsn >= d.mu.durable+syncEvery
	d.mu.Unlock()
	if !due {
		return nil
	}
	return d.update(func(*Tx) {})
}

func (d *DB) now() state {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.state
}

// Applied implements apps.App.
func (d *DB) Applied() consensus.LSN { return d.now().applied }

// Size implements apps.Sized.
func (d *DB) Size() int64 { return d.now().size }

// DefaultQuota implements apps.Sized.
func (d *DB) DefaultQuota() int64 { return cmp.Or(d.opts.Quota, 256<<20) }

// Clock implements apps.Timed.
func (d *DB) Clock() apps.Clock { return d.now().clock }

// LastEntry implements apps.App.
func (d *DB) LastEntry() (consensus.LSN, consensus.Digest) {
	s := d.now()
	return s.lastEntry, s.logDigest
}

// StateHash implements apps.App.
func (d *DB) StateHash() (sum consensus.Digest, err error) {
	s, h := d.now(), sha256.New()
	h.Write(s.encodeStateHash())
	h.Write(s.encode()[clockOffset:]) // the clock and the metadata
	h.Sum(sum[:0])
	return sum, nil
}

// Durable implements apps.App.
func (d *DB) Durable() consensus.LSN {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.durable
}

// Close implements apps.App. It first waits for all readers, because pebble would panic. If a Reader
// is not released in time, Close only syncs, and returns an error. After a failed write it returns
// consensus.ErrFailed. In both cases the directory stays locked until the process ends.
func (d *DB) Close() error {
	d.life.Lock()
	closed := d.life.closed
	d.life.closed = true
	d.life.Unlock()
	if closed {
		return consensus.ErrClosed
	}
	if d.files != nil {
		defer d.files.closed.Store(true)
		defer d.files.movers.Wait()
	}
	released := make(chan struct{})
	go func() { d.life.users.Wait(); close(released) }()
	closeFiles := d.db.Close
	select {
	case <-released:
	case <-time.After(releaseTimeout):
		closeFiles = func() error { return fmt.Errorf("close %s: a reader is still open", d.dir) }
	}
	if err := d.sync(); err != nil {
		return err
	}
	return closeFiles()
}
