package functions

import (
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/ncruces/go-sqlite3"
)

// rows returns the next row of a function, nil after the last one.
type rows func() []any

// A rowTable is a function that returns rows. SQLite sees a table whose last columns are hidden,
// and take the arguments.
type rowTable struct {
	call
	body func(*call) rows
}

func (r *Runtime) registerRows(f *Function, body func(*call) rows) error {
	return r.db.CreateModule(f.signature, nil, func(db *sqlite3.Conn, _, _, _ string, _ ...string) (*rowTable, error) {
		columns := "place"
		for i := range f.Columns {
			columns += fmt.Sprintf(", c%d", i+1)
		}
		for i := range f.Args {
			columns += fmt.Sprintf(", a%d HIDDEN", i+1)
		}
		return &rowTable{call{Runtime: r, Function: f}, body}, db.DeclareVTab("CREATE TABLE x(" + columns + ")")
	})
}

// BestIndex implements sqlite3.VTab.
func (t *rowTable) BestIndex(info *sqlite3.IndexInfo) error {
	missing := len(t.Args)
	for i, c := range info.Constraint {
		if c.Column > len(t.Columns) && c.Op == sqlite3.INDEX_CONSTRAINT_EQ && c.Usable {
			info.ConstraintUsage[i] = sqlite3.IndexConstraintUsage{ArgvIndex: c.Column - len(t.Columns), Omit: true}
			missing--
		}
	}
	if missing != 0 {
		return sqlite3.CONSTRAINT // the tables that the arguments use come first
	}
	info.EstimatedCost, info.EstimatedRows = 100, 100
	return nil
}

// Open implements sqlite3.VTab.
func (t *rowTable) Open() (sqlite3.VTabCursor, error) { return &rowCursor{rowTable: *t}, nil }

type rowCursor struct {
	rowTable
	next  rows
	row   []any
	place int64 // of row, from 1
}

// Filter implements sqlite3.VTabCursor.
func (c *rowCursor) Filter(_ int, _ string, args ...sqlite3.Value) error {
	c.release()
	c.row, c.place = nil, 0
	return c.try(func() {
		if c.load(args) {
			c.next = c.body(&c.call)
			c.row, c.place = c.next(), 1
		}
	})
}

// Next implements sqlite3.VTabCursor.
func (c *rowCursor) Next() error { return c.try(func() { c.row, c.place = c.next(), c.place+1 }) }

// EOF implements sqlite3.VTabCursor.
func (c *rowCursor) EOF() bool { return c.row == nil }

// RowID implements sqlite3.VTabCursor.
func (c *rowCursor) RowID() (int64, error) { return c.place, nil }

// Column implements sqlite3.VTabCursor.
func (c *rowCursor) Column(ctx sqlite3.Context, n int) error {
	if n == 0 {
		ctx.ResultInt64(c.place)
	} else if n <= len(c.row) {
		SetResult(ctx, c.row[n-1])
	}
	return nil
}

// Close implements io.Closer.
func (c *rowCursor) Close() error {
	c.release()
	return nil
}

// rowsOf returns a row for each item.
func rowsOf[T any](items []T, row func(T) []any) rows {
	return func() (next []any) {
		if len(items) > 0 {
			next, items = row(items[0]), items[1:]
		}
		return next
	}
}

func checkStep(sign int64) {
	if sign == 0 {
		panic(errorf("22023", "step size cannot equal zero"))
	}
}

func series(c *call) rows {
	n, last, step, ended := c.int(0), c.int(1), optional(c, 2, int64(1)), false
	checkStep(step)
	return func() []any {
		if ended || step > 0 && n > last || step < 0 && n < last {
			return nil
		}
		row := []any{n}
		n, ended = n+step, step > 0 && n > math.MaxInt64-step || step < 0 && n < math.MinInt64-step
		return row
	}
}

func timeSeries(c *call) rows {
	t, last, step := c.time(0), c.time(1), c.interval(2)
	direction := step.compare(interval{})
	checkStep(int64(direction))
	return func() []any {
		if t.Compare(last) == direction {
			return nil
		}
		row := []any{c.result(t)}
		t = step.addTo(t)
		return row
	}
}

// A subquery of SQLite cannot use the tables before it in FROM, but the arguments of a function can.
// So a LATERAL subquery packs its rows into one value, and a function returns them again:
//
//	FROM a, LATERAL (SELECT x, y FROM b WHERE b.z = a.z)
//	FROM a, unpack((SELECT pack(c1, c2) FROM (SELECT x AS c1, y AS c2 FROM b WHERE b.z = a.z)))
//
// The value has the elements of an array of texts. Each one begins with its place in packedTypes.
var (
	pack        = &Function{Name: "pack", Result: Text, Kind: Aggregate, lax: true, signature: "pack"}
	unpack      = &Function{Name: "unpack", Args: []*Type{Text, Int4}, Columns: make([]Column, MaxLateralColumns), Kind: Rows, signature: "unpack"}
	packedTypes = []*Type{Int8, Float8, bytea, Text}
)

// MaxLateralColumns bounds the columns of a LATERAL subquery.
const MaxLateralColumns = 64

// Lateral returns a table for FROM with the rows of a subquery that uses the tables before it.
func Lateral(subquery string, columns []string) string {
	return unpack.SQL("(SELECT "+pack.SQL(columns...)+" FROM ("+subquery+"))", fmt.Sprint(len(columns)))
}

func (r *Runtime) registerLateral() error {
	return errors.Join(r.registerAggregate(pack, func() accumulator { return new(packed) }), r.registerRows(unpack, unpackRows))
}

type packed struct{ text strings.Builder }

func (p *packed) add(c *call) {
	for _, v := range c.args {
		switch v.(type) {
		case int64:
			v = "0" + Int8.print(v)
		case float64:
			v = "1" + Float8.print(v)
		case []byte:
			v = "2" + bytea.print(v)
		case string:
			v = "3" + Text.print(v)
		}
		c.write(&p.text, elementText(Text, v), ",")
	}
}

func (p *packed) value(*call) any { return p.text.String() }

func unpackRows(c *call) rows {
	rest := &elements{Text, strings.TrimSuffix(c.text(0), ",")}
	return func() (row []any) {
		for rest.more() && len(row) < int(c.int(1)) {
			v := rest.next()
			if text, ok := v.(string); ok {
				v = stored(packedTypes[text[0]-'0'], text[1:])
			}
			row = append(row, v)
		}
		return row
	}
}
