package sql

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ncruces/go-sqlite3"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
)

const (
	name = "sql" // of the application in the log

	sizeParam   = "size" // of the tables, in MiB
	defaultSize = 256
	maxSize     = 4096

	// syncEvery is the number of LSNs between two writes to the disk. After a crash, the host plays
	// the entries since the last write again.
	syncEvery = 1024
)

type options struct {
	functions func(*sqlite3.Conn) error               // see Kind
	params    func(consensus.Epoch) map[string]string // as in view.AppEnv
	fatal     func(error)                             // as in view.AppEnv
}

// An App is the state machine: it plays the transactions of the log on the tables.
type App struct {
	opts   options
	store  *store
	tables *tables // only the goroutine of Apply uses them

	turn       chan struct{}  // has an element while a transaction writes; see Connection.write
	background sync.WaitGroup // sends transactions, or writes to the disk

	mu struct {
		sync.Mutex
		state   state
		moment  *moment // after the last applied transaction
		digest  consensus.Digest
		durable consensus.LSN
		writing bool  // to the disk
		playing bool  // stays true if Apply has failed
		failed  error // of the last write to the disk
		closed  bool
		pending pending
	}
}

// validateParams implements view.AppKind.ValidateParams.
func validateParams(raw []byte) error {
	return view.CheckParams(name, raw, map[string]func(string) error{sizeParam: func(value string) error {
		_, err := parseSize(value)
		return err
	}})
}

// parseSize returns the bytes of a number of MiB.
func parseSize(value string) (int64, error) {
	mib, err := strconv.ParseInt(value, 10, 64)
	if err != nil || mib < 1 || mib > maxSize {
		return 0, fmt.Errorf("must be a number of MiB from 1 to %d", maxSize)
	}
	return mib << 20, nil
}

// open opens the tables in a directory, which it creates if there is none.
func open(fs vfs.FS, dir string, opts options) (*App, error) {
	a := &App{opts: opts, turn: make(chan struct{}, 1)}
	var err error
	if a.store, err = openStore(fs, dir, opts.fatal); err != nil {
		return nil, fmt.Errorf("open tables: %w", err)
	}
	last, err := a.store.read()
	if err == nil {
		a.tables, err = openTables(opts.functions)
	}
	if err == nil {
		err = a.tables.load(a.store.pages, last)
	}
	if err != nil {
		return nil, fmt.Errorf("open tables: %w", errors.Join(err, a.store.db.Close()))
	}
	a.publish(last)
	a.mu.durable = last.Applied
	return a, nil
}

// publish shows the tables to clients. The caller holds mu, or is the only user.
func (a *App) publish(next state) {
	now := a.tables.now
	next.SchemaVersion, next.Histories, next.Sums = now.schemaVersion, now.histories, a.tables.sums
	a.mu.state, a.mu.moment, a.mu.digest = next, &now, a.tables.digest()
}

// Apply implements view.App. The result of a command is an []error, with the verdict on each of its
// transactions.
func (a *App) Apply(_ context.Context, b view.Batch) (results []any, err error) {
	a.mu.Lock()
	a.mu.playing = true
	a.mu.Unlock()
	results = make([]any, len(b.Commands))
	var outcomes []outcome
	if len(b.Commands) > 0 {
		if outcomes, err = a.tables.playAll(b.Commands, results, a.limit); err != nil {
			return nil, err
		}
	}
	last := b.Entries[len(b.Entries)-1]
	a.mu.Lock()
	defer a.mu.Unlock()
	a.publish(state{Applied: last.LSN, Anchor: last.LSN, LogDigest: last.Digest})
	a.mu.pending.decided(outcomes)
	a.mu.playing = false
	return results, a.sync()
}

// limit returns the size that the tables may have in an epoch.
func (a *App) limit(epoch consensus.Epoch) int64 {
	if a.opts.params != nil {
		if size, err := parseSize(a.opts.params(epoch)[sizeParam]); err == nil {
			return size
		}
	}
	return defaultSize << 20
}

// Advance implements view.App.
func (a *App) Advance(_ context.Context, lsn consensus.LSN) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.state.Applied = lsn
	return a.sync()
}

// sync begins to write to the disk now and then, because no node trims the log above Durable. Apply
// does not wait for the disk. The caller holds mu. It returns the last write's error.
func (a *App) sync() error {
	if a.mu.failed != nil || a.mu.writing || a.mu.state.Applied < a.mu.durable+syncEvery {
		return a.mu.failed
	}
	a.mu.writing = true
	pages, next := a.mu.moment.pages, a.mu.state
	a.background.Go(func() {
		err := a.store.write(pages, next)
		a.mu.Lock()
		defer a.mu.Unlock()
		a.mu.writing = false
		if a.mu.failed = err; err == nil {
			a.mu.durable = next.Applied
		}
	})
	return nil
}

// Applied implements view.App.
func (a *App) Applied() consensus.LSN {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.state.Applied
}

// Durable implements view.App.
func (a *App) Durable() consensus.LSN {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.durable
}

// Anchor implements view.App.
func (a *App) Anchor() (consensus.LSN, consensus.Digest) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.state.Anchor, a.mu.state.LogDigest
}

// Digest implements view.App.
func (a *App) Digest() (consensus.Digest, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.digest, nil
}

// Close implements view.App. The player must have stopped. After a failure, pebble cannot be
// closed, and its directory stays locked until the process ends.
func (a *App) Close() error {
	a.mu.Lock()
	closed := a.mu.closed
	a.mu.closed = true
	a.mu.Unlock()
	if closed {
		return consensus.ErrClosed
	}
	a.background.Wait()
	if a.mu.playing || a.mu.failed != nil {
		return fmt.Errorf("close tables: %w", consensus.ErrFailed)
	}
	return errors.Join(a.store.write(a.mu.moment.pages, a.mu.state), a.store.db.Close(), a.tables.db.close())
}
