package chain

import (
	"context"
	"fmt"
	"strings"

	"github.com/ncruces/go-sqlite3"
)

// schemas are the schemas of the tables.
var schemas = []string{"chain", "log", "events"}

// A View connects the tables with one client's SQLite. Only one goroutine may use it. Set the
// exported fields before SetUp.
type View struct {
	// GroupMemory bounds the bytes of the rows that tables group for one snapshot; see Grouping.
	GroupMemory int64

	chain      *Chain
	snapshot   *Snapshot       // of the running statement
	ctx        context.Context // of the running statement
	projection *Projection     // whose Step is running
	grouping   bool            // inside of Grouping
	failure    error           // of the last search that has failed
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

// SetUp adds the tables to a connection.
func (v *View) SetUp(db *sqlite3.Conn) error {
	for _, schema := range schemas {
		if err := db.Exec("ATTACH ':memory:' AS " + schema); err != nil {
			return fmt.Errorf("schema %s: %w", schema, err)
		}
	}
	for _, t := range v.chain.fixed {
		if err := v.create(db, t); err != nil {
			return err
		}
	}
	for _, app := range v.chain.Applications() {
		if err := v.setUpApplication(db, app); err != nil {
			return err
		}
	}
	return nil
}

// Use adds event tables to db. A chain may have thousands, so Use adds only the tables that a
// statement mentions. It also adds the tables of applications that started after SetUp.
func (v *View) Use(db *sqlite3.Conn, mentions func(name string) bool) error {
	for _, app := range v.chain.Applications() {
		if !mentions(app.Name()) {
			continue
		}
		if err := v.setUpApplication(db, app); err != nil {
			return err
		}
	}
	for _, t := range v.chain.eventTables() {
		if !mentions(t.name) {
			continue
		}
		if err := v.create(db, t); err != nil {
			return err
		}
	}
	return nil
}

// create makes a module for one table, and the table, unless the connection has it with the
// same signature.
func (v *View) create(db *sqlite3.Conn, t *table) error {
	fail := func(err error) error { return fmt.Errorf("table %s.%s: %w", t.schema, t.name, err) }
	module := fmt.Sprintf("%s_%s_%x", t.schema, t.name, t.signature)
	path := t.schema + "." + sqlite3.QuoteIdentifier(t.name)
	create := fmt.Sprintf("CREATE VIRTUAL TABLE %s USING %s", path, sqlite3.QuoteIdentifier(module))
	if t.signature != nil {
		known, err := definition(db, t)
		if err != nil {
			return fail(err)
		}
		if strings.HasSuffix(known, sqlite3.QuoteIdentifier(module)) {
			return nil
		}
		create = "DROP TABLE IF EXISTS " + path + ";" + create
	}
	key := t.key
	if key == nil {
		key = t.order
	}
	connect := func(db *sqlite3.Conn, _, _, _ string, _ ...string) (*virtual, error) {
		return &virtual{v, t}, db.DeclareVTab(declaration(t.columns, key))
	}
	if err := sqlite3.CreateModule(db, module, connect, connect); err != nil { //nolint:staticcheck // its successor needs Go 1.27
		return fail(err)
	}
	if err := db.Exec(create); err != nil {
		return fail(err)
	}
	return nil
}

// definition returns the statement that has made a table, "" if there is no such table.
func definition(db *sqlite3.Conn, t *table) (sql string, err error) {
	stmt, _, err := db.Prepare("SELECT sql FROM " + t.schema + ".sqlite_schema WHERE name = ?")
	if err != nil {
		return "", err
	}
	defer stmt.Close()
	if err := stmt.BindText(1, t.name); err != nil {
		return "", err
	}
	if stmt.Step() {
		sql = stmt.ColumnText(0)
	}
	return sql, stmt.Err()
}
