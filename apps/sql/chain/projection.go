package chain

import (
	"errors"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"
)

// A Projection runs a query that only selects columns of this package's tables. SQLite finds the
// rows, but the values come straight from the cursors (late materialization). Copying each value
// into SQLite and out again would take more time than the rest of the query.
type Projection struct {
	view    *View
	stmt    *sqlite3.Stmt // the query without its columns
	columns []projected
}

// A projected column gets a cursor and a position at the table's first search.
type projected struct {
	schema, table, name string
	cursor              *cursor
	position            int
}

// Project returns the Projection of a prepared query, or nil if the query needs SQLite for more.
// The query must have no outer joins, subqueries or views. bind binds its parameters to a statement.
func (v *View) Project(query *sqlite3.Stmt, bind func(*sqlite3.Stmt) error) (*Projection, error) {
	p := &Projection{view: v}
	tables := make(map[[2]string]bool)
	for i := range query.ColumnCount() {
		c := projected{schema: query.ColumnDatabaseName(i), table: query.ColumnTableName(i), name: query.ColumnOriginName(i)}
		if !slices.Contains([]string{"chain", "log", "events"}, c.schema) { // a Value cannot hold an application's blob
			return nil, nil
		}
		p.columns, tables[[2]string{c.schema, c.table}] = append(p.columns, c), true
	}
	bare := "SELECT 1 FROM (" + query.SQL() + ")"
	ok, err := onlyScans(query.Conn(), bare, len(tables), bind)
	if err != nil || !ok {
		return nil, err
	}
	if p.stmt, err = prepare(query.Conn(), bare, bind); err != nil {
		return nil, err
	}
	return p, nil
}

// onlyScans reports whether the plan of a query consists of so many scans of virtual tables. Then
// each table has one cursor, and the cursors together hold the query's current row.
func onlyScans(db *sqlite3.Conn, query string, tables int, bind func(*sqlite3.Stmt) error) (bool, error) {
	plan, err := prepare(db, "EXPLAIN QUERY PLAN "+query, bind)
	if err != nil {
		return false, err
	}
	defer plan.Close()
	const detail = 3
	for ; plan.Step(); tables-- {
		if !strings.Contains(plan.ColumnText(detail), " VIRTUAL TABLE ") {
			return false, nil
		}
	}
	return tables == 0, plan.Err()
}

func prepare(db *sqlite3.Conn, query string, bind func(*sqlite3.Stmt) error) (*sqlite3.Stmt, error) {
	stmt, _, err := db.Prepare(query)
	if err != nil {
		return nil, err
	}
	if err := bind(stmt); err != nil {
		return nil, errors.Join(err, stmt.Close())
	}
	return stmt, nil
}

// attach makes the projection read from a cursor, and returns a bit for each selected column.
func (p *Projection) attach(c *cursor) (used uint64) {
	t := c.table.table
	for i := range p.columns {
		column := &p.columns[i]
		if column.cursor != c {
			if column.table != t.name || column.schema != t.schema {
				continue
			}
			column.cursor, column.position = c, t.column(column.name)
		}
		used |= 1 << column.position
	}
	return used
}

// Step moves to the next row. It returns false after the last row, or after an error; see Err.
func (p *Projection) Step() bool {
	p.view.projection = p
	defer func() { p.view.projection = nil }()
	return p.stmt.Step()
}

// Column returns a value of the current row. It is valid until the next call.
func (p *Projection) Column(i int) (*Value, error) {
	c := p.columns[i].cursor
	return &c.value, c.value.set(c.row.value(p.columns[i].position))
}

// Err returns the error of the last Step.
func (p *Projection) Err() error { return p.stmt.Err() }

// Close ends the query.
func (p *Projection) Close() error { return p.stmt.Close() }
