package chain

import (
	"context"
	"fmt"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/kit/access"
)

// A View connects the tables with one client's SQLite. Only one goroutine may use it. Set the
// exported fields before SetUp.
type View struct {
	// GroupMemory bounds the bytes of the rows that tables group for one snapshot; see Grouping.
	GroupMemory int64

	chain      *Chain
	made       map[string]string // the connection's schemas, and the module of each of its tables
	snapshot   *Snapshot         // of the running statement
	ctx        context.Context   // of the running statement
	projection *Projection       // whose Step is running
	grouping   bool              // inside of Grouping
	failure    error             // of the last search that has failed
}

// View returns a view. Call Show before a statement reads its tables.
func (c *Chain) View() *View { return &View{chain: c} }

// Show lets the tables show a snapshot, until the next call. ctx ends their work.
func (v *View) Show(ctx context.Context, s *Snapshot) { v.ctx, v.snapshot = ctx, s }

// Cause returns the error of a table behind the error of a statement, or else that error. SQLite
// passes on only the text.
func (v *View) Cause(err error) error {
	cause := v.failure
	if v.failure = nil; err != nil && cause != nil && strings.Contains(err.Error(), cause.Error()) {
		return cause
	}
	return err
}

// SetUp adds the tables to a new connection, except for the tables of events.
func (v *View) SetUp(db *sqlite3.Conn) error {
	v.made = make(map[string]string)
	return v.add(db, func(t *table) bool { return t.signature == nil })
}

// Use adds the missing tables that a statement mentions. A chain may have thousands of
// events, and an application may start after SetUp.
func (v *View) Use(db *sqlite3.Conn, mentions func(name string) bool) error {
	return v.add(db, func(t *table) bool { return mentions(t.name) })
}

func (v *View) add(db *sqlite3.Conn, needed func(*table) bool) error {
	for _, t := range v.chain.tables() {
		if !needed(t) {
			continue
		}
		if err := v.create(db, t); err != nil {
			return fmt.Errorf("table %s.%s: %w", t.schema, t.name, err)
		}
	}
	return nil
}

// create makes a table, a module and perhaps a schema. A table with an old signature is replaced.
func (v *View) create(db *sqlite3.Conn, t *table) error {
	module, path := fmt.Sprintf("%s_%s_%x", t.schema, t.name, t.signature), t.schema+"."+sqlite3.QuoteIdentifier(t.name)
	if v.made[path] == module {
		return nil
	}
	if _, attached := v.made[t.schema]; !attached {
		if err := db.Exec("ATTACH ':memory:' AS " + t.schema); err != nil {
			return err
		}
		v.made[t.schema] = ""
	}
	connect := func(db *sqlite3.Conn, _, _, _ string, _ ...string) (*virtual, error) {
		return &virtual{v, t}, db.DeclareVTab(t.declaration())
	}
	if err := db.CreateModule(module, connect, connect); err != nil {
		return err
	}
	create := fmt.Sprintf("CREATE VIRTUAL TABLE %s USING %s", path, sqlite3.QuoteIdentifier(module))
	if _, old := v.made[path]; old {
		v.made[path], create = "", "DROP TABLE IF EXISTS "+path+";"+create
	}
	err := db.Exec(create)
	if err == nil {
		v.made[path] = module
	}
	return err
}

// MayRead returns the error of access.Client.Check if the client of ctx may not read the tables of a
// schema.
func MayRead(ctx context.Context, schema string) error {
	if schema == "chain" || schema == "events" {
		schema = ledgerApp
	}
	return access.ClientOf(ctx).Check(schema, access.Read)
}

// mayRead is called for each search of a table.
func (t *table) mayRead(ctx context.Context) error {
	if t.ofApplication {
		return t.admit(ctx, access.Read)
	}
	return MayRead(ctx, t.schema)
}
