package postgres

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"fmt"
	"iter"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/postgres/logfile"
	"ledgerd/consensus"
	"ledgerd/consensus/metric"
	"ledgerd/consensus/wait"
)

// An App is the application on one node: the store, and the supervisor of the node's server.
type App struct {
	*store
	env      apps.Env
	settings options
	service  string        // of the Embedded
	home     string        // the server's directory, beside the store's
	logFile  *logfile.File // set by Work; nil on a node without a home

	applier  atomic.Pointer[apply.Applier] // set by Work
	endpoint atomic.Pointer[endpoint]      // nil: this node's server admits no clients
	circle   atomic.Pointer[circle]        // see writers
	leading  atomic.Uint64                 // the term that this node takes or writes in; 0: none
	wanted   atomic.Bool                   // a client has asked for a database
	problem  atomic.Pointer[error]         // the last failure since the server has worked

	foreignReads sync.Map             // has the id of each server process, as a text, whose postgres_fdw is in a transaction with this node
	echoes       sync.Map             // see echoesOf
	released     atomic.Pointer[head] // see releasedBy
	called       chan struct{}        // has a token after released is set

	unconfined atomic.Pointer[error] // installation.unconfined of the last server; nil before the first

	staged     atomic.Pointer[staged]
	pins       atomic.Int32 // snapshots that need the WAL to stay
	copying    sync.Map     // has the copySlot of each peer that copies the server
	copyFailed rate.Sometimes

	finishing  chan struct{} // closed by Finish
	supervised chan struct{} // closed when the supervisor has ended
}

func open(env apps.Env, service string) (apps.App, error) {
	s, err := openStore(env)
	if err != nil {
		return nil, err
	}
	return &App{
		store: s, env: env, settings: *env.Settings.(*options), service: service, home: env.Dir + ".server",
		copyFailed: rate.Sometimes{Interval: time.Minute}, finishing: make(chan struct{}), supervised: make(chan struct{}),
		called: make(chan struct{}, 1),
	}, nil
}

// Attach implements apps.Worker.
func (a *App) Attach(_ context.Context, log apps.LogReader) error {
	a.log, a.borrows = log, !a.env.Offline // a command may replay a backup, whose entries the log lacks
	return nil
}

// Work implements apps.Worker. Only a failure of the store ends it early (invariant 3).
func (a *App) Work(ctx context.Context, p apps.Log) error {
	a.applier.Store(p.(*apply.Applier)) // the writer also commits through its Dispatcher
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return a.keepSynced(ctx) })
	g.Go(func() error {
		for range wait.Ticks(ctx, time.Second) {
			_ = a.copyOutcomes(ctx) // the next round tries again
		}
		return nil
	})
	if !a.env.Offline {
		g.Go(func() error { return a.env.Metrics.Register(collector{a}) })
		if a.env.LocalDir != "" {
			a.logFile = logfile.New(filepath.Join(a.env.LocalDir, "postgresql.log"), a.settings.MaxLog, a.env.Logger)
			g.Go(func() error { a.logFile.Run(ctx); return nil })
		}
		if !a.env.Copy {
			g.Go(func() error { a.echo(ctx); return nil })
		}
		g.Go(func() error { a.followSettings(ctx); return nil })
		g.Go(func() error { a.supervise(ctx); return nil })
		g.Go(func() error { return a.boundWAL(ctx) })
	}
	return g.Wait()
}

// Finish implements apps.Finisher. A writer shuts its server down and resigns, so the next writer
// does not wait for a lease, and this directory needs no pg_rewind.
func (a *App) Finish(ctx context.Context) {
	close(a.finishing)
	if a.applier.Load() != nil {
		select {
		case <-a.supervised:
		case <-ctx.Done():
		}
	}
}

// The pauses between two syncs of the store. Under load, a standby lags by the shorter one
// (invariant 4).
const (
	syncPause       = 100 * time.Millisecond
	writerSyncPause = 500 * time.Millisecond
)

func (a *App) keepSynced(ctx context.Context) error {
	for {
		select {
		case <-a.dirty:
		case err := <-a.failed:
			return err
		case <-ctx.Done():
			return nil
		}
		if err := a.sync(); err != nil {
			return err
		}
		pause := writerSyncPause
		if e := a.endpoint.Load(); e != nil && e.writer == nil {
			pause = syncPause
		}
		// The store syncs more often than the log, and should not be ahead of it after a crash.
		if log, syncs := a.log.(interface{ Sync() error }); wait.Sleep(ctx, pause) == nil && len(a.dirty) == 0 && syncs {
			_ = log.Sync() // a failure ends the node
		}
	}
}

// boundWAL trims the WAL beyond postgres.max_wal, if a writer elsewhere has the data. Normally the
// server's checkpoints trim it much earlier.
func (a *App) boundWAL(ctx context.Context) error {
	for range wait.Ticks(ctx, time.Second) {
		now, limit := a.status(), position(a.settings.MaxWAL)
		if now.WAL.Whole-now.Begin <= limit || a.pins.Load() > 0 || a.leading.Load() != 0 || a.pingWriter(ctx, now) != nil {
			continue
		}
		if err := a.trim(now.WAL.Whole - limit + segmentBytes); err != nil {
			return err
		}
	}
	return nil
}

// rules returns the spec and the parameters of the last segment.
func (a *App) rules() (consensus.Spec, map[string]string) {
	segments := a.env.Segments()
	last := segments[len(segments)-1]
	return last.Spec, a.env.Params(last.Epoch)
}

// writerWith returns the name of the node with a key, and whether it is a member that may write.
func (a *App) writerWith(key ed25519.PublicKey) (name string, may bool) {
	writers := a.writers()
	if !writers.Spec.HasAuthors() {
		return "", true
	}
	m, member := writers.Spec.Member(key)
	return m.String(), member && writers.Member(m.String()) == nil
}

// mayWrite reports whether this node is a member that may write. Only such a node can authenticate every
// client (Login), because it could write any row anyway.
func (a *App) mayWrite() bool {
	_, may := a.writerWith(a.env.NodeKey)
	return may
}

// Writes reports whether this node's server is the writer, or is about to be.
func (a *App) Writes() bool { return a.leading.Load() != 0 }

// alone reports whether no other member could write.
func (a *App) alone() bool {
	spec, _ := a.rules()
	return len(spec.Members) <= 1 && a.mayWrite()
}

// Usable returns why this node cannot run PostgreSQL, with the remedy, or nil.
func (a *App) Usable(ctx context.Context) error {
	_, err := a.installation(ctx)
	return err
}

func (a *App) installation(ctx context.Context) (installation, error) {
	_, params := a.rules()
	return findInstallation(ctx, a.settings, a.status().state, params, a.env.Segments(), a.env.NodeKey)
}

// Tables implements apps.TableSource.
func (*App) Tables() []apps.Table {
	return []apps.Table{{Name: "writer", Public: true, Columns: []apps.Column{
		{Name: "term", Type: "bigint"}, {Name: "member", Type: "text"}, {Name: "timeline", Type: "bigint"}, {Name: "version", Type: "bigint"},
	}}}
}

// ReadTables implements apps.TableSource. The table has one row while a member holds a term.
func (a *App) ReadTables(context.Context) (apps.TableReader, error) {
	return writerTable{a.status().state, a.env.Name}, nil
}

type writerTable struct {
	now  state
	node string // stands for the only node of a network without members
}

func (t writerTable) Changed() consensus.LSN { return t.now.Changed }
func (writerTable) Release()                 {}

func (t writerTable) Rows(context.Context, string, apps.KeyRange) iter.Seq2[[]any, error] {
	return func(yield func([]any, error) bool) {
		if s := t.now; !s.vacant() {
			yield([]any{int64(s.Term), cmp.Or(s.Writer, t.node), int64(len(s.Timelines)), int64(s.Cluster.Major)}, nil)
		}
	}
}

// collector reports the state of the server.
type collector struct{ app *App }

func gauge(name, help string) *prometheus.Desc {
	return prometheus.NewDesc(fmt.Sprintf("ledgerd_%s_%s", Name, name), help, nil, nil)
}

var (
	descWriter  = gauge("writer", "1 while this node's server is the writer, admits clients and reaches a quorum.")
	descStandby = gauge("standby", "1 while this node's server is a standby that follows the log.")
	descTerm    = gauge("term", "Number of claims so far. It rises with each takeover.")
	descLag     = gauge("standby_lag_bytes", "WAL in the log that this node's standby has not replayed.")
	descStored  = gauge("stored_wal_bytes", "WAL that the node keeps for its server, before compression.")
	descBlocked = gauge("blocked_outboxes", "Topics, counted for each database, to which the writer cannot publish the oldest messages of its outbox.")
	descFailing = gauge("failing_indexes", "Indexes of chain.index that wait or have stopped after an error, as of the last 15 s. Only the writer counts them.")
)

// Describe implements prometheus.Collector.
func (c collector) Describe(to chan<- *prometheus.Desc) { prometheus.DescribeByCollect(c, to) }

// Collect implements prometheus.Collector.
func (c collector) Collect(to chan<- prometheus.Metric) {
	now, e := c.app.status(), c.app.endpoint.Load()
	role, lag := c.app.Role()
	blocked, failing := 0, 0
	if e != nil && e.writer != nil {
		blocked, failing = e.writer.commits.blockedQueues(), e.writer.commits.failingIndexes()
	}
	for desc, value := range map[*prometheus.Desc]float64{
		descWriter: metric.Bool(role == "writer"), descStandby: metric.Bool(role == "standby" && e != nil && e.writer == nil && e.feed.follows.Load()),
		descTerm: float64(now.Term), descLag: float64(lag), descStored: float64(now.WAL.End - now.Begin), descBlocked: float64(blocked),
		descFailing: float64(failing),
	} {
		to <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value)
	}
}
