package postgres

import (
	"context"
	"errors"
	"maps"
	"net"
	"reflect"
	"slices"
	"sync"

	"ledgerd/consensus/wait"
)

// An importer remembers which databases have the foreign tables.
type importer struct {
	sync.Mutex
	tables []ForeignTable
	done   map[string]bool // by the databases' OIDs
}

func (a *App) embedded() (e Embedded, ok bool) {
	e, ok = a.env.Service(a.service).(Embedded)
	return e, ok
}

func (a *App) serveForeign(ctx context.Context, conn net.Conn) {
	if e, ok := a.embedded(); ok {
		e.ServeForeign(ctx, conn)
	}
}

// importInto brings the foreign tables of a database up to date for a role. A failure leaves the old
// tables, and importEverywhere tries again.
func (w *writer) importInto(ctx context.Context, oid, database, role string) {
	embedded, ok := w.embedded()
	if !ok {
		return
	}
	tables, f := embedded.ForeignTables(), &w.foreign
	f.Lock()
	defer f.Unlock()
	if f.done == nil || !reflect.DeepEqual(tables, f.tables) {
		f.tables, f.done = tables, make(map[string]bool)
	}
	if slices.ContainsFunc(tables, func(t ForeignTable) bool { return t.Schema == role }) {
		oid += " " + role // the role may be newer than the schema
	}
	if _, tried := f.done[oid]; tried {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, hangTimeout)
	defer cancel()
	conn, err := w.server.connect(ctx, database)
	if err == nil {
		err = importTables(ctx, conn, tables)
		_ = conn.Close(ctx) // the result is known
	}
	if f.done[oid] = err == nil; err != nil && !errors.Is(ctx.Err(), context.Canceled) {
		w.env.Logger.Warn("cannot make the foreign tables", "database", database, "err", err)
	}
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
		for _, d := range databases {
			w.importInto(ctx, field([][]string{d}, 0), field([][]string{d}, 1), "")
		}
	}
}
