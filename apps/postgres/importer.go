package postgres

import (
	"context"
	"maps"
	"net"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// An importer remembers which databases have the foreign tables.
type importer struct {
	sync.Mutex
	tables []ForeignTable
	done   map[string]bool // by the databases' OIDs; false: the import has failed
	turn   chan struct{}   // has a token during an import
}

// due returns the map in which to note an import of these tables, or nil if it has been tried.
func (f *importer) due(key string, tables []ForeignTable) map[string]bool {
	f.Lock()
	defer f.Unlock()
	if f.done == nil || !reflect.DeepEqual(tables, f.tables) {
		f.tables, f.done = tables, make(map[string]bool)
	}
	if _, tried := f.done[key]; tried {
		return nil
	}
	return f.done
}

// How long an import may take while a client waits to log in, and in the background.
const (
	loginImportTimeout = 4 * time.Second
	importTimeout      = 2 * time.Minute
)

func (a *App) embedded() (e Embedded, ok bool) {
	e, ok = a.env.Service(a.service).(Embedded)
	return e, ok
}

func (a *App) serveForeign(ctx context.Context, conn net.Conn) {
	if e, ok := a.embedded(); ok {
		e.ServeForeign(ctx, conn, a.clientOf(conn))
	}
}

// importInto brings the foreign tables of a database up to date for a role. A failure leaves the old
// tables, and importEverywhere tries again.
func (w *writer) importInto(ctx context.Context, oid, database, role string, timeout time.Duration) {
	embedded, ok := w.embedded()
	if !ok {
		return
	}
	tables, f, key := embedded.ForeignTables(), &w.foreign, oid
	spec, _ := w.rules()
	_, atomic := spec.Apps[consensus.AppAtomic]
	if atomic {
		key += " atomic"
	}
	if slices.ContainsFunc(tables, func(t ForeignTable) bool { return t.Schema == role }) || atomic && strings.Contains(functions, "FUNCTION "+role+".") {
		key += " " + role // the role may be newer than the schema
	}
	done := f.due(key, tables)
	if done == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	select {
	case f.turn <- struct{}{}:
		defer func() { <-f.turn }()
	case <-ctx.Done():
		return
	}
	if f.due(key, tables) == nil {
		return
	}
	conn, err := w.server.connect(ctx, database)
	if err == nil {
		err = importTables(ctx, conn, tables, atomic)
		_ = conn.Close(ctx) // the result is known
	}
	if ctx.Err() != nil {
		return
	} else if err != nil {
		w.env.Logger.Warn("cannot make the foreign tables", "database", database, "err", err)
	}
	f.Lock()
	defer f.Unlock()
	done[key] = err == nil
}

// importEverywhere keeps the foreign tables of all databases up to date, also for open sessions and
// for standbys, until ctx ends.
func (w *writer) importEverywhere(ctx context.Context) {
	const retryEvery = 30 // rounds
	for round := 1; wait.Sleep(ctx, 2*probeEvery) == nil; round++ {
		databases, _ := w.server.query(ctx, "SELECT oid, datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2") // -2: half dropped
		w.foreign.Lock()
		maps.DeleteFunc(w.foreign.done, func(_ string, done bool) bool { return !done && round%retryEvery == 0 })
		w.foreign.Unlock()
		for i := range databases {
			w.importInto(ctx, field(databases[i:], 0), field(databases[i:], 1), "", importTimeout)
		}
	}
}
