package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// This file takes a transaction with parts from PREPARE to its end:
//
//	PREPARE ─► the log has that WAL ─► atomic record ─► COMMIT PREPARED or ROLLBACK PREPARED

const (
	// gidPrefix begins the names of the node's prepared transactions. The xid and a nonce follow.
	gidPrefix = "ledgerd:"
	// prepareText does not wait for the log, because a cancel would end that wait with success. The
	// guard in atomic.sql knows how the text begins.
	prepareText = "SET LOCAL synchronous_commit = local; PREPARE TRANSACTION '%s'; " + flushedText
	flushedText = "SELECT pg_catalog.pg_current_wal_flush_lsn()"

	// slowCommit is how long a proposed commit holds up other statements, even if the log lacks its record.
	slowCommit = time.Second
)

// A flight is a transaction that this writer is committing atomically.
type flight struct {
	database, gid string
	parts         apply.Transaction
	ledger        []byte // that one of the parts, which others may read at any time
	elsewhere     bool   // its other effects are all in the parent network
	part          part
	proposed      time.Time // first

	done   chan struct{} // closed when the transaction is finished
	result apply.Committed
	err    error
}

// commits are the atomic commits of a term.
type commits struct {
	proposed atomic.Pointer[[]*flight] // unfinished, by ascending serial; replaced under mu
	pool     pool
	blocked  sync.Map // has each queue whose last commit has failed
	enqueues sync.Map // by the OID of a database, whether its outbox has had rows in this term; absent: unknown

	review  Review      // may be nil
	reviews atomic.Bool // it has reported an index
	failing sync.Map    // by database, the result of its last review

	finishing  sync.Map // has an ending for each call of finish, by its gid
	reopening  sync.Mutex
	background sync.WaitGroup // of finishSoon
	bolters    []string       // for sentry.NoLogin, of each bolt that breakIn has finished

	mu struct {
		sync.Mutex
		start    func(job func(context.Context) error) // runs a job until the term ends; nil afterwards
		serial   uint64                                // the last one
		gids     map[string]bool                       // of the flights, from before their PREPARE
		draining map[queue]bool                        // true: rows may have arrived since the last look
	}
}

func (a *App) dispatcher() *apply.Dispatcher { return a.applier.Load().Dispatcher() }

// startCommits lets the writer commit atomically until ctx ends.
func (w *writer) startCommits(ctx context.Context, g *errgroup.Group) {
	c := &w.commits
	if embedded, ok := w.embedded(); ok {
		c.review = embedded.Indexer().Lead(w)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.start = func(job func(context.Context) error) { g.Go(func() error { return job(ctx) }) }
	c.mu.gids, c.mu.draining = make(map[string]bool), make(map[queue]bool)
	g.Go(func() error { w.scanOutboxes(ctx); return nil })
	g.Go(func() error {
		for wait.Sleep(ctx, 2*probeEvery) == nil {
			_ = w.sweep(ctx) // the next round tries again
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.mu.start = nil
		return nil
	})
}

// Go implements Host.
func (w *writer) Go(job func(context.Context)) { w.commits.spawn(job) }

// spawn runs a job until the term ends, or reports false if it has ended.
func (c *commits) spawn(job func(context.Context)) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.start != nil {
		c.mu.start(func(ctx context.Context) error { job(ctx); return nil })
	}
	return c.mu.start != nil
}

// launch prepares a transaction, and commits it with its parts in the background. run sends a text to
// the transaction's session. It returns the text's last value, or no error if only that is missing.
// client is nil for the node itself.
func (w *writer) launch(client *access.Client, database, xid, nonce string, parts apply.Transaction, run func(string) (string, error)) (_ *flight, err error) {
	c, f := &w.commits, &flight{database: database, gid: gidPrefix + xid + ":" + nonce, parts: parts, ledger: parts[ledgerApp], done: make(chan struct{})}
	f.elsewhere = len(parts) == 1 && parts[parentApp] != nil
	if f.part.Xid, err = strconv.ParseUint(xid, 10, 64); err != nil {
		return nil, err
	}
	c.mu.Lock()
	c.mu.gids[f.gid], f.part.Term, f.part.Finished = true, w.term, c.mu.serial
	if open := c.unfinished(); len(open) > 0 {
		f.part.Finished = open[0].part.Serial - 1
	}
	c.mu.Unlock()
	forget := w.witness.Expect(uint32(f.part.Xid), client.Claim())
	flushed, err := run(fmt.Sprintf(prepareText, f.gid))
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil || c.mu.start == nil {
		delete(c.mu.gids, f.gid) // if it is prepared after all, a sweep rolls it back
		forget()
		return nil, cmp.Or(err, errDeposed)
	}
	c.mu.start(func(ctx context.Context) error {
		defer forget()
		return w.decide(access.WithClient(ctx, client), f, flushed)
	})
	return f, nil
}

// decide proposes a prepared transaction, and finishes it by the outcome (invariant 10). An error ends
// the term, and the next takeover then settles the fate of the record.
func (w *writer) decide(ctx context.Context, f *flight, flushed string) error {
	if flushed == "" {
		found, _ := w.server.query(ctx, flushedText) // parsePosition fails too
		flushed = field(found, 0)
	}
	if f.part.At, f.err = parsePosition(flushed); f.err == nil {
		f.err = w.awaitShipped(ctx, f.part.At)
	}
	for again := f.err == nil; again; again = errors.Is(f.err, apps.ErrPostponed) {
		w.commits.list(f, true)
		f.parts[Name] = f.part.encode()
		f.result, f.err = w.dispatcher().Commit(ctx, f.parts)
	}
	if ctx.Err() == nil && errors.Is(f.err, consensus.ErrUnknownFate) {
		return fmt.Errorf("an atomic commit: %w", f.err)
	}
	if w.finish(ctx, f.database, f.gid, f.err == nil) == nil {
		w.commits.list(f, false)
		close(f.done)
	}
	return nil
}

func (c *commits) unfinished() []*flight {
	if list := c.proposed.Load(); list != nil {
		return *list
	}
	return nil
}

// list gives a flight the next serial, or forgets the flight.
func (c *commits) list(f *flight, proposed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	list := slices.DeleteFunc(slices.Clone(c.unfinished()), func(other *flight) bool { return other == f })
	if proposed {
		if f.part.Serial == 0 { // afterwards, others read it without the lock
			f.proposed = time.Now()
		}
		c.mu.serial++
		f.part.Serial, list = c.mu.serial, append(list, f)
	} else {
		delete(c.mu.gids, f.gid)
	}
	c.proposed.Store(&list)
}

// awaitVisible waits for the commits in a database that are proposed now. A client may have seen their
// messages, and must then see their rows. It returns false if such a commit is older than quorumTimeout.
// It does not wait for effects in the parent network, because each statement would then take a round trip to it.
func (w *writer) awaitVisible(ctx context.Context, database string) bool {
	const maxName = 63 // the server cuts a longer name in a login
	for _, f := range w.commits.unfinished() {
		if f.elsewhere || database != "" && len(database) <= maxName && database != f.database || f.endsWithin(ctx, slowCommit) {
			continue
		}
		unseen := w.confirmTerm(ctx, quorumTimeout) == nil && !slices.ContainsFunc(w.status().Pending, func(p pending) bool { return p.Xid == f.part.Xid })
		if !unseen && !f.endsWithin(ctx, quorumTimeout) {
			return false
		}
	}
	return true
}

// endsWithin waits until the flight is finished or has an age, and reports whether it is finished.
func (f *flight) endsWithin(ctx context.Context, age time.Duration) bool {
	select {
	case <-f.done:
		return true
	case <-time.After(time.Until(f.proposed.Add(age))):
	case <-ctx.Done():
	}
	return false
}

// names returns the gids of the flights.
func (c *commits) names() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.mu.gids))
}
