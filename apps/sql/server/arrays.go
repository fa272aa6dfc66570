package server

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/sql/dialect"
	"ledgerd/apps/sql/functions"
)

// SQLite has no arrays. They are texts in PostgreSQL's format here, such as {1,2}.

// registerArrays adds the functions on arrays, and those that return rows.
func (c *session) registerArrays(db *sqlite3.Conn) error {
	const pure = sqlite3.DETERMINISTIC | sqlite3.INNOCUOUS
	return errors.Join(
		db.CreateFunction("make_array", -1, pure, func(ctx sqlite3.Context, arg ...sqlite3.Value) { resultArray(ctx, valuesOf(arg)) }),
		db.CreateFunction("array_element", 2, pure, func(ctx sqlite3.Context, arg ...sqlite3.Value) {
			elements, err := elementsOf(arg[0])
			if n := arg[1].Int(); err != nil {
				ctx.ResultError(err)
			} else if n > 0 && n <= len(elements) && elements[n-1] != nil {
				ctx.ResultText(elements[n-1].(string))
			}
		}),
		db.CreateFunction("json_text_at", 2, pure, jsonTextAt),
		db.CreateFunction("array_length", 2, pure, arrayLength),
		db.CreateFunction("array_lower", 2, pure, func(ctx sqlite3.Context, _ ...sqlite3.Value) { ctx.ResultInt(1) }),
		db.CreateFunction("string_to_array", 2, pure, func(ctx sqlite3.Context, arg ...sqlite3.Value) {
			resultArray(ctx, anyOf(strings.Split(arg[0].Text(), arg[1].Text())))
		}),
		db.CreateFunction("parse_ident", 1, pure, func(ctx sqlite3.Context, arg ...sqlite3.Value) {
			all, err := dialect.Tokens(arg[0].Text())
			if err != nil {
				ctx.ResultError(err)
				return
			}
			var parts []string
			for _, t := range all {
				if t.Kind == dialect.Word || t.Kind == dialect.Name {
					parts = append(parts, t.Text)
				}
			}
			resultArray(ctx, anyOf(parts))
		}),
		db.CreateFunction("array_upper", 2, pure, arrayLength), // the first element has the index 1
		db.CreateFunction("array_to_string", 2, pure, func(ctx sqlite3.Context, arg ...sqlite3.Value) {
			elements, err := elementsOf(arg[0])
			if err != nil {
				ctx.ResultError(err)
				return
			}
			if arg[0].Type() == sqlite3.NULL {
				return
			}
			var parts []string
			for _, e := range elements {
				if text, ok := e.(string); ok {
					parts = append(parts, text)
				}
			}
			ctx.ResultText(strings.Join(parts, arg[1].Text()))
		}),
		db.CreateWindowFunction("array_agg", 1, pure, func() sqlite3.AggregateFunction { return &gathered{session: c} }),
		registerRows(db, "unnest", 1, func(arg []sqlite3.Value) ([]any, error) { return elementsOf(arg[0]) }),
		registerRows(db, "generate_series", 3, series),
		registerRows(db, "time_series", 3, timeSeries),
		registerRows(db, "expand_array", 1, expandArray),
		db.CreateFunction("record_field", 2, pure, func(ctx sqlite3.Context, arg ...sqlite3.Value) {
			fields := strings.Split(strings.Trim(arg[0].Text(), "()"), ",")
			if n := arg[1].Int(); n <= len(fields) && fields[n-1] != "" {
				ctx.ResultText(fields[n-1])
			}
		}),
	)
}

// arrayLength implements array_length for arrays of one dimension.
func arrayLength(ctx sqlite3.Context, arg ...sqlite3.Value) {
	if elements, err := elementsOf(arg[0]); err != nil {
		ctx.ResultError(err)
	} else if len(elements) > 0 && arg[1].Int() == 1 {
		ctx.ResultInt(len(elements))
	}
}

// elementsOf returns the elements of an array: texts, and nil for NULL.
func elementsOf(v sqlite3.Value) ([]any, error) {
	if v.Type() == sqlite3.NULL {
		return nil, nil
	}
	return arrayElements(v.Text())
}

func anyOf(texts []string) []any {
	all := make([]any, len(texts))
	for i, text := range texts {
		all[i] = text
	}
	return all
}

func valuesOf(arg []sqlite3.Value) []any {
	elements := make([]any, len(arg))
	for i, v := range arg {
		if v.Type() != sqlite3.NULL {
			elements[i] = v.Text()
		}
	}
	return elements
}

func resultArray(ctx sqlite3.Context, elements []any) {
	text, err := arrayText(elements)
	if err != nil {
		ctx.ResultError(err)
		return
	}
	ctx.ResultText(text.(string))
}

// gathered implements array_agg. It counts the bytes of the elements, because SQLite's memory
// limit does not cover Go's heap.
type gathered struct {
	session  *session
	elements []any
	size     int64 // in bytes
}

// elementOverhead is the size of an interface value and a string header, in bytes.
const elementOverhead = 32

// Step implements sqlite3.AggregateFunction.
func (g *gathered) Step(ctx sqlite3.Context, arg ...sqlite3.Value) {
	g.elements = append(g.elements, valuesOf(arg)...)
	if g.size += elementOverhead + int64(len(arg[0].RawText())); g.size > g.session.server.opts.MaxMemory {
		g.elements = nil
		ctx.ResultError(g.session.outOfMemory())
	}
}

// Value implements sqlite3.AggregateFunction.
func (g *gathered) Value(ctx sqlite3.Context) {
	if len(g.elements) > 0 {
		resultArray(ctx, g.elements)
	}
}

// expandArray implements _pg_expandarray for whole numbers. Its rows have the fields x, an element,
// and n, the place of the element.
func expandArray(arg []sqlite3.Value) ([]any, error) {
	all, err := elementsOf(arg[0])
	for i, element := range all {
		all[i] = fmt.Sprintf("(%v,%d)", element, i+1)
	}
	return all, err
}

// maxSeries bounds generate_series, whose rows are in memory.
const maxSeries = 1_000_000

var errLongSeries = dialect.Errorf(dialect.LimitExceeded, "generate_series returns at most %d rows", maxSeries)

// timeSeries implements generate_series for times.
func timeSeries(arg []sqlite3.Value) ([]any, error) {
	all, err := functions.TimeSeries(arg[0].Text(), arg[1].Text(), arg[len(arg)-1].Text(), maxSeries+1)
	if len(all) > maxSeries {
		return nil, errLongSeries
	}
	return anyOf(all), err
}

// series implements generate_series for whole numbers.
func series(arg []sqlite3.Value) (all []any, err error) {
	from, to, step := arg[0].Int64(), arg[1].Int64(), int64(1)
	if len(arg) > 2 {
		step = arg[2].Int64()
	}
	if step == 0 {
		return nil, dialect.Errorf(dialect.InvalidParameter, "step size cannot equal zero")
	}
	for n := from; step > 0 && n <= to || step < 0 && n >= to; n += step {
		if len(all) == maxSeries {
			return nil, errLongSeries
		}
		all = append(all, n)
	}
	return all, nil
}

// rowFunction is a function that returns rows. SQLite sees a table with hidden columns for the
// arguments.
type rowFunction struct {
	arguments int
	call      func(arg []sqlite3.Value) ([]any, error)
}

func registerRows(db *sqlite3.Conn, name string, arguments int, call func(arg []sqlite3.Value) ([]any, error)) error {
	hidden := strings.Repeat(", x HIDDEN", arguments)
	for i := range arguments {
		hidden = strings.Replace(hidden, " x ", " a"+string(rune('0'+i))+" ", 1)
	}
	//nolint:staticcheck // its successor needs Go 1.27
	return sqlite3.CreateModule(db, name, nil, func(db *sqlite3.Conn, _, _, _ string, _ ...string) (rowFunction, error) {
		return rowFunction{arguments, call}, db.DeclareVTab("CREATE TABLE x(value" + hidden + ")")
	})
}

// BestIndex implements sqlite3.VTab.
func (f rowFunction) BestIndex(info *sqlite3.IndexInfo) error {
	for i, c := range info.Constraint {
		if c.Column < 1 || c.Op != sqlite3.INDEX_CONSTRAINT_EQ {
			continue
		}
		if !c.Usable {
			return sqlite3.CONSTRAINT
		}
		info.ConstraintUsage[i] = sqlite3.IndexConstraintUsage{ArgvIndex: c.Column, Omit: true}
		info.IdxNum++
	}
	info.EstimatedCost, info.EstimatedRows = 100, 100
	return nil
}

// Open implements sqlite3.VTab.
func (f rowFunction) Open() (sqlite3.VTabCursor, error) { return &rowCursor{function: f}, nil }

type rowCursor struct {
	function rowFunction
	values   []any
	at       int
}

// Filter implements sqlite3.VTabCursor.
func (c *rowCursor) Filter(_ int, _ string, arg ...sqlite3.Value) (err error) {
	c.at = 0
	if len(arg) < min(2, c.function.arguments) {
		return dialect.Errorf(dialect.UndefinedFunction, "the function needs more arguments")
	}
	if c.values = nil; slices.ContainsFunc(arg, func(v sqlite3.Value) bool { return v.Type() == sqlite3.NULL }) {
		return nil
	}
	c.values, err = c.function.call(arg)
	return err
}

// Next implements sqlite3.VTabCursor.
func (c *rowCursor) Next() error { c.at++; return nil }

// EOF implements sqlite3.VTabCursor.
func (c *rowCursor) EOF() bool { return c.at >= len(c.values) }

// RowID implements sqlite3.VTabCursor.
func (c *rowCursor) RowID() (int64, error) { return int64(c.at), nil }

// Column implements sqlite3.VTabCursor.
func (c *rowCursor) Column(ctx sqlite3.Context, n int) error {
	if n == 0 {
		resultOfGo(ctx, c.values[c.at])
	}
	return nil
}

func resultOfGo(ctx sqlite3.Context, v any) {
	switch v := v.(type) {
	case string:
		ctx.ResultText(v)
	case int:
		ctx.ResultInt(v)
	case int64:
		ctx.ResultInt64(v)
	case uint32:
		ctx.ResultInt64(int64(v))
	case bool:
		ctx.ResultBool(v)
	case float64:
		ctx.ResultFloat(v)
	case []byte:
		ctx.ResultBlob(v)
	}
}
