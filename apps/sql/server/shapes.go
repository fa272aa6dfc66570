package server

import (
	"encoding/binary"
	"math"

	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/sql/dialect"
)

// This file has the functions of dialect.Translation.Shapes: gather_rows makes one value of the
// rows of a subquery, and a table function returns them again. A value of a row begins with its
// type in SQLite:
//
//	INTEGER | varint
//	FLOAT   | 8 bytes of IEEE 754, big-endian
//	TEXT    | length, an uvarint | text
//	BLOB    | length, an uvarint | blob
//	NULL

// gatherer implements gather_rows.
type gatherer struct {
	rows []byte
	most int // of rows, in bytes
}

// Step implements sqlite3.AggregateFunction.
func (g *gatherer) Step(_ sqlite3.Context, arg ...sqlite3.Value) {
	if len(g.rows) > g.most {
		return
	}
	for _, v := range arg {
		kind := v.Type()
		g.rows = append(g.rows, byte(kind))
		switch kind {
		case sqlite3.INTEGER:
			g.rows = binary.AppendVarint(g.rows, v.Int64())
		case sqlite3.FLOAT:
			g.rows = binary.BigEndian.AppendUint64(g.rows, math.Float64bits(v.Float()))
		case sqlite3.TEXT:
			g.rows = appendSized(g.rows, v.RawText())
		case sqlite3.BLOB:
			g.rows = appendSized(g.rows, v.RawBlob())
		}
	}
}

func appendSized(out, data []byte) []byte {
	return append(binary.AppendUvarint(out, uint64(len(data))), data...)
}

// Value implements sqlite3.AggregateFunction.
func (g *gatherer) Value(ctx sqlite3.Context) {
	if len(g.rows) > g.most {
		ctx.ResultError(dialect.Errorf(dialect.OutOfMemory, "a LATERAL subquery has too many rows"))
		return
	}
	ctx.ResultBlob(g.rows)
}

// errRows is the answer to a client that calls a table function itself.
var errRows = dialect.Errorf(dialect.InvalidParameter, "malformed rows")

// takeValue returns the first value of gathered rows, and the rest.
func takeValue(rows []byte) (v any, rest []byte, err error) {
	if len(rows) == 0 {
		return nil, nil, errRows
	}
	kind, rest := sqlite3.Datatype(rows[0]), rows[1:]
	switch kind {
	case sqlite3.INTEGER:
		if n, size := binary.Varint(rest); size > 0 {
			return n, rest[size:], nil
		}
	case sqlite3.FLOAT:
		if len(rest) >= 8 {
			return math.Float64frombits(binary.BigEndian.Uint64(rest)), rest[8:], nil
		}
	case sqlite3.TEXT, sqlite3.BLOB:
		length, size := binary.Uvarint(rest)
		if size <= 0 || length > uint64(len(rest)-size) {
			break
		}
		data, rest := rest[size:size+int(length)], rest[size+int(length):]
		if kind == sqlite3.TEXT {
			return string(data), rest, nil
		}
		return data, rest, nil
	case sqlite3.NULL:
		return nil, rest, nil
	}
	return nil, nil, errRows
}

// maxShapes bounds the table functions of a session.
const maxShapes = 1000

// addShapes registers the table functions that a statement needs.
func (c *session) addShapes(wanted map[string]int) error {
	for name, columns := range wanted {
		if c.shapes[name] {
			continue
		}
		if len(c.shapes) >= maxShapes {
			return dialect.Errorf(dialect.LimitExceeded, "too many different LATERAL subqueries in one session")
		}
		//nolint:staticcheck // its successor needs Go 1.27
		err := sqlite3.CreateModule(c.db, name, nil, func(db *sqlite3.Conn, _, _, _ string, _ ...string) (shape, error) {
			return shape(columns), db.DeclareVTab("CREATE TABLE x(rows HIDDEN, " + name + ")")
		})
		if err != nil {
			return err
		}
		c.shapes[name] = true
	}
	return nil
}

// A shape is a table function that returns gathered rows. Its column 0 is the argument, and the
// number of the others is its value.
type shape int

// BestIndex implements sqlite3.VTab.
func (shape) BestIndex(info *sqlite3.IndexInfo) error {
	for i, c := range info.Constraint {
		if c.Column != 0 || c.Op != sqlite3.INDEX_CONSTRAINT_EQ {
			continue
		}
		if !c.Usable {
			return sqlite3.CONSTRAINT // the tables that the subquery uses come first
		}
		info.ConstraintUsage[i] = sqlite3.IndexConstraintUsage{ArgvIndex: 1, Omit: true}
	}
	info.EstimatedCost, info.EstimatedRows = 100, 10
	return nil
}

// Open implements sqlite3.VTab.
func (s shape) Open() (sqlite3.VTabCursor, error) { return &shapeCursor{row: make([]any, s)}, nil }

type shapeCursor struct {
	rest []byte
	row  []any
	at   int64 // of the row, from 1; 0: after the last one
}

// Filter implements sqlite3.VTabCursor.
func (c *shapeCursor) Filter(_ int, _ string, arg ...sqlite3.Value) error {
	c.at, c.rest = 0, nil
	if len(arg) > 0 {
		c.rest = arg[0].Blob(nil)
	}
	return c.Next()
}

// Next implements sqlite3.VTabCursor.
func (c *shapeCursor) Next() (err error) {
	if len(c.rest) == 0 {
		c.at = 0
		return nil
	}
	for i := 0; i < len(c.row) && err == nil; i++ {
		c.row[i], c.rest, err = takeValue(c.rest)
	}
	c.at++
	return err
}

// EOF implements sqlite3.VTabCursor.
func (c *shapeCursor) EOF() bool { return c.at == 0 }

// RowID implements sqlite3.VTabCursor.
func (c *shapeCursor) RowID() (int64, error) { return c.at, nil }

// Column implements sqlite3.VTabCursor.
func (c *shapeCursor) Column(ctx sqlite3.Context, n int) error {
	if n > 0 {
		resultOfGo(ctx, c.row[n-1])
	}
	return nil
}
