package chain

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/sql/functions"
	"ledgerd/consensus"
	"ledgerd/consensus/view"
)

// An Application shows its state as tables. A *view.Player is one.
type Application interface {
	Name() string // the schema of the tables
	Tables() []view.Table
	TablesAt(ctx context.Context, lsn consensus.LSN) (view.TableReader, error)
	TablesSince(ctx context.Context, lsn consensus.LSN) (view.TableReader, error)
}

// kinds are the types of columns as SQLite knows them, by view.Column.Type.
var kinds = map[string]string{"text": text, "bytea": "BYTEA BLOB", "bigint": whole, "boolean": truth, "timestamptz": moment}

// setUpApplication adds the tables of an application, unless the connection has them.
func (v *View) setUpApplication(db *sqlite3.Conn, app Application) error {
	if slices.Contains(databases(db), app.Name()) {
		return nil
	}
	if err := db.Exec("ATTACH ':memory:' AS " + app.Name()); err != nil {
		return fmt.Errorf("schema %s: %w", app.Name(), err)
	}
	for _, t := range app.Tables() {
		var columns []column
		var key []int
		for i, c := range t.Columns {
			columns = append(columns, column{name: c.Name, kind: kinds[c.Type]})
			if i < max(t.KeyColumns, 1) {
				key = append(key, i)
			}
		}
		connect := func(db *sqlite3.Conn, _, _, _ string, _ ...string) (*applicationTable, error) {
			return &applicationTable{v, app.Name(), t}, db.DeclareVTab(declaration(columns, key))
		}
		module := app.Name() + "_" + t.Name
		if err := sqlite3.CreateModule(db, module, connect, connect); err != nil { //nolint:staticcheck // its successor needs Go 1.27
			return fmt.Errorf("table %s.%s: %w", app.Name(), t.Name, err)
		}
		if err := db.Exec(fmt.Sprintf("CREATE VIRTUAL TABLE %s.%s USING %s", app.Name(), sqlite3.QuoteIdentifier(t.Name), sqlite3.QuoteIdentifier(module))); err != nil {
			return fmt.Errorf("table %s.%s: %w", app.Name(), t.Name, err)
		}
	}
	return nil
}

// databases returns the names of the schemas that a connection has.
func databases(db *sqlite3.Conn) (names []string) {
	for i := 0; ; i++ {
		name := db.DBName(i)
		if name == "" {
			return names
		}
		names = append(names, name)
	}
}

// applicationTable implements sqlite3.VTab.
type applicationTable struct {
	view        *View
	application string
	table       view.Table
}

// BestIndex implements sqlite3.VTab. It asks for the limits of the first column.
func (t *applicationTable) BestIndex(info *sqlite3.IndexInfo) error {
	var plan []string
	info.EstimatedRows = 1e6
	for i, c := range info.Constraint {
		op := operators[c.Op]
		if c.Column != 0 || op == "" || !c.Usable || info.Collation(i) != "BINARY" {
			continue
		}
		plan = append(plan, op)
		info.ConstraintUsage[i].ArgvIndex = len(plan)
		if op == "=" {
			info.EstimatedRows = 1
		}
		info.EstimatedRows = max(info.EstimatedRows/10, 1)
	}
	info.EstimatedCost = 10 * float64(info.EstimatedRows)
	info.IdxStr = strings.Join(plan, ",")
	return nil
}

// Open implements sqlite3.VTab.
func (t *applicationTable) Open() (sqlite3.VTabCursor, error) {
	return &applicationCursor{table: t, stop: func() {}}, nil
}

// applicationCursor implements sqlite3.VTabCursor.
type applicationCursor struct {
	table *applicationTable
	next  func() ([]any, error, bool)
	stop  func()
	row   []any // nil: after the last one
}

// Filter implements sqlite3.VTabCursor.
func (c *applicationCursor) Filter(_ int, plan string, arg ...sqlite3.Value) error {
	c.stop()
	c.row = nil
	v := c.table.view
	r := v.snapshot.readers[c.table.application]
	if r == nil { // its name is spelled in another way, such as "KV".current
		return fmt.Errorf("table %s.%s must be written in lower case", c.table.application, c.table.table.Name)
	}
	var in view.KeyRange
	for i, op := range strings.Split(plan, ",") {
		if op == "" {
			break
		}
		if arg[i].Type() == sqlite3.NULL {
			return nil // no comparison with NULL is true
		}
		limit := keyOf(arg[i], c.table.table.Columns[0].Type)
		if op != "<" && op != "<=" {
			in.From = limit
		}
		if op != ">" && op != ">=" {
			in.To = limit
		}
	}
	// A portal outlives the context of its first rows, so Next checks the current one.
	c.next, c.stop = iter.Pull2(r.Rows(context.WithoutCancel(v.ctx), c.table.table.Name, in))
	return c.Next()
}

// keyOf returns a value for a column of a type, nil if it has another type.
func keyOf(v sqlite3.Value, kind string) any {
	switch {
	case kind == "text" && v.Type() == sqlite3.TEXT:
		return v.Text()
	case kind == "bigint" && v.Type() == sqlite3.INTEGER:
		return v.Int64()
	case kind == "bytea" && v.Type() == sqlite3.BLOB:
		return v.Blob(nil)
	}
	return nil
}

// Next implements sqlite3.VTabCursor.
func (c *applicationCursor) Next() (err error) {
	if c.row, err, _ = c.next(); err != nil {
		c.table.view.failure = err
	}
	return cmp.Or(err, c.table.view.ctx.Err())
}

// EOF implements sqlite3.VTabCursor.
func (c *applicationCursor) EOF() bool { return c.row == nil }

// RowID implements sqlite3.VTabCursor.
func (c *applicationCursor) RowID() (int64, error) { return 0, errNoRowID }

// Column implements sqlite3.VTabCursor.
func (c *applicationCursor) Column(ctx sqlite3.Context, n int) error {
	switch v := c.row[n].(type) {
	case nil:
		ctx.ResultNull()
	case string:
		ctx.ResultText(v)
	case []byte:
		ctx.ResultBlob(v)
	case int64:
		ctx.ResultInt64(v)
	case bool:
		ctx.ResultBool(v)
	case time.Time:
		ctx.ResultText(functions.FormatTime(v))
	default:
		return fmt.Errorf("column %s has a value of type %T", c.table.table.Columns[n].Name, v)
	}
	return nil
}

// Close implements io.Closer.
func (c *applicationCursor) Close() error {
	c.stop()
	return nil
}
