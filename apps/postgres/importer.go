package postgres

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"net"
	"reflect"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ledgerd/apps/postgres/process"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// An offer is what the node has for the databases.
type offer struct {
	tables []ForeignTable
	atomic bool // the functions of atomic.sql too
	notary bool // the network runs the notary
	parent bool // it has a parent network
	optIn  bool // only for the databases that ask; false under the rules of 1.0
	// indexes is Indexer.Functions, or "". They need the schemas atomic and chain of atomic.sql.
	indexes string
}

func (a *App) offer(embedded Embedded) offer {
	spec, _ := a.rules()
	_, atomic := spec.Apps[consensus.AppAtomic]
	o := offer{tables: embedded.ForeignTables(), atomic: atomic, notary: spec.Runs(notaryApp), parent: spec.Runs(parentApp), optIn: spec.Rules[Name] >= notedRules}
	if o.optIn {
		o.indexes = embedded.Indexer().Functions()
	}
	return o
}

// hasFunctions reports whether the offer has the functions of a schema. Without the application notary or
// parent, its name stays free for users, whose databases may be older than that application.
func (o offer) hasFunctions(schema string) bool {
	switch schema {
	case notaryApp:
		return o.atomic && o.notary
	case parentApp:
		return o.atomic && o.parent
	}
	return o.atomic || o.indexes != "" && (schema == atomicSchema || schema == "chain")
}

// schemas returns the usual names of the offer's schemas, sorted.
func (o offer) schemas() []string {
	all := map[string]bool{foreignSchema: true, "events": true} // the registry may still be empty
	for _, t := range o.tables {
		all[t.Schema] = true
	}
	for _, m := range functionNames() {
		if o.hasFunctions(m[1]) {
			all[m[1]] = true
		}
	}
	return slices.Sorted(maps.Keys(all))
}

var functionNames = sync.OnceValue(func() [][]string { return functionName.FindAllStringSubmatch(functions, -1) })

// An importer remembers which databases are up to date.
type importer struct {
	sync.Mutex
	offer offer
	done  map[string]bool // by the databases' OIDs; false: the import has failed
	turn  chan struct{}   // has a token during an import
}

// due returns the map in which to note an import of an offer, or nil if it has been tried.
func (f *importer) due(key string, o offer) map[string]bool {
	f.Lock()
	defer f.Unlock()
	if f.done == nil || !reflect.DeepEqual(o, f.offer) {
		f.offer, f.done = o, make(map[string]bool)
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
		pid, _ := process.Peer(conn.(*net.UnixConn)) // 0 is no process
		watched := foreignConn{conn, &a.foreignReads, strconv.Itoa(pid)}
		defer a.foreignReads.CompareAndDelete(watched.pid, conn)
		e.ServeForeign(ctx, watched, a.clientOf(conn))
	}
}

// A foreignConn keeps App.foreignReads up to date, before the server gets each ReadyForQuery.
type foreignConn struct {
	net.Conn
	reading *sync.Map
	pid     string
}

func (c foreignConn) Write(b []byte) (int, error) {
	if bytes.HasSuffix(b, []byte("Z\x00\x00\x00\x05I")) {
		c.reading.Delete(c.pid)
	} else {
		c.reading.Store(c.pid, c.Conn)
	}
	return c.Conn.Write(b)
}

// importInto brings the foreign tables of a database up to date for a role. A failure leaves the old
// tables, and importEverywhere tries again.
func (w *writer) importInto(ctx context.Context, oid, database, role string, timeout time.Duration) {
	embedded, ok := w.embedded()
	if !ok {
		return
	}
	o, key := w.offer(embedded), oid
	if o.optIn && role != "" { // just after an upgrade, the session must not copy the objects of 1.0
		w.importOnce(ctx, "template1", "template1", o, timeout)
	}
	if slices.Contains(o.schemas(), role) {
		key += " " + role // the role may be newer than the schema
	}
	w.importOnce(ctx, key, database, o, timeout)
}

// importOnce imports an offer into a database, unless that has been tried under the same key.
func (w *writer) importOnce(ctx context.Context, key, database string, o offer, timeout time.Duration) {
	f := &w.foreign
	done := f.due(key, o)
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
	if f.due(key, o) == nil {
		return
	}
	conn, err := w.server.connect(ctx, database)
	if err == nil {
		err = importTables(ctx, conn, o)
		_ = conn.Close(ctx) // the result is known
	}
	if ctx.Err() != nil {
		return
	} else if gone := errors.As(err, new(*pgconn.ConnectError)) && (stateOf(err) == "3D000" || stateOf(err) == "55000"); err != nil && !gone {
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
		databases, _ := w.server.ask(ctx, "SELECT oid, datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2") // -2: half dropped
		w.foreign.Lock()
		maps.DeleteFunc(w.foreign.done, func(_ string, done bool) bool { return !done && round%retryEvery == 0 })
		w.foreign.Unlock()
		for i := range databases {
			w.importInto(ctx, field(databases[i:], 0), field(databases[i:], 1), "", importTimeout)
		}
	}
}
