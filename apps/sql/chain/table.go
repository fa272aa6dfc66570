package chain

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/kit/access"
)

// The types of columns, as SQLite knows them; see package functions. Hashes, addresses and data are
// texts in hexadecimal with 0x, in lower case.
const (
	whole  = "BIGINT"
	text   = "TEXT"
	hexa   = "TEXT COLLATE BINARY"
	exact  = "NUMERIC TEXT COLLATE numeric"
	moment = "TIMESTAMPTZ TEXT"
	truth  = "BOOLEAN"
	hidden = "BIGINT HIDDEN" // a part of a key that clients do not see
)

// A table has rows that a function makes from the sources.
type table struct {
	schema, name string
	columns      []column
	// open returns the rows that meet a filter, in the filter's order. The result may include
	// rows that do not match, unless a column's use requires an exact match.
	open func(f *filter) (rows, error)
	// order are the columns by which open can sort the rows.
	order []int
	// key are the columns that identify a row; nil: the same as order.
	key  []int
	rows float64 // estimated
	// signature tells apart the events that a name has had; nil for other tables.
	signature []byte
	event     *event // nil for other tables
	// ofApplication is true if the schema names an application. Such a table ignores the blocks.
	ofApplication bool
	// admit is Application.Admit for such a table.
	admit func(context.Context, access.Level) error
}

// column returns the position of a column.
func (t *table) column(name string) int {
	return slices.IndexFunc(t.columns, func(c column) bool { return c.name == name })
}

// declaration returns the statement that describes a virtual table to SQLite. SQLite needs the key
// to recognise a row that it finds twice, for OR and for RIGHT JOIN.
func (t *table) declaration() string {
	var all, keys []string
	for _, c := range t.columns {
		all = append(all, sqlite3.QuoteIdentifier(c.name)+" "+c.kind)
	}
	key := t.key
	if key == nil {
		key = t.order
	}
	for _, i := range key {
		keys = append(keys, sqlite3.QuoteIdentifier(t.columns[i].name))
	}
	return fmt.Sprintf("CREATE TABLE x(%s, PRIMARY KEY(%s)) WITHOUT ROWID", strings.Join(all, ", "), strings.Join(keys, ", "))
}

// A column helps to find rows if it has a use.
type column struct {
	name, kind string
	use        use
}

// A use says what a condition on a column is good for.
type use int

const (
	none       use = iota
	byValue        // equality finds a few rows
	byList         // as byValue, and several values are looked for at once
	exactly        // as byList, and open returns no other rows
	byKey          // equality finds the rows of one block or transaction
	byPosition     // a range selects blocks, or entries of the log, and open returns no other rows
	byTime         // a range selects blocks
	byRange        // a range selects the keys of an application
	byLaterKey     // as byRange, but the application may ignore it, so the plan does not count on it
	required       // the table can only be read with a value for this column
)

// rows are a stream of rows.
type rows interface {
	// next returns the next row, nil after the last one.
	next() (row, error)
}

// A row computes a column when it is asked for: an int, int64, uint64, string, bool, *big.Int,
// blockTime, blob or nil, or what rawOf knows.
type row interface{ value(column int) any }

// virtual implements sqlite3.VTab.
type virtual struct {
	view  *View
	table *table
}

// operators are the conditions that a filter can use.
var operators = map[sqlite3.IndexConstraintOp]string{
	sqlite3.INDEX_CONSTRAINT_EQ: "=", sqlite3.INDEX_CONSTRAINT_GT: ">", sqlite3.INDEX_CONSTRAINT_GE: ">=",
	sqlite3.INDEX_CONSTRAINT_LT: "<", sqlite3.INDEX_CONSTRAINT_LE: "<=",
}

// BestIndex implements sqlite3.VTab. It asks for the values of all useful conditions, and describes
// the plan in IdxStr: "address =,block_number >=,desc". EXPLAIN shows it.
func (t *virtual) BestIndex(info *sqlite3.IndexInfo) error {
	var plan []string
	share, unique, demanded := 1.0, false, false
	exact := 0 // bits of the columns whose condition the rows meet
	for i, c := range info.Constraint {
		if c.Column < 0 {
			continue
		}
		use, op := t.table.columns[c.Column].use, operators[c.Op]
		if use == none || op == "" || use != byPosition && use != byTime && use != byRange && use != byLaterKey && op != "=" {
			continue
		}
		if demanded = demanded || use == required; !c.Usable {
			continue
		}
		if use == exactly {
			if exact&(1<<c.Column) != 0 {
				continue // SQLite checks a second condition
			}
			exact |= 1 << c.Column
		}
		info.ConstraintUsage[i].Omit = use == exactly || use == byPosition
		if (use == byList || use == exactly) && info.In(i, -1) {
			info.In(i, 1)
			op = "in"
		}
		plan = append(plan, t.table.columns[c.Column].name+" "+op)
		info.ConstraintUsage[i].ArgvIndex = len(plan)
		switch {
		case use == byLaterKey:
		case use == byKey, use == required:
			unique = true
		case op != "=":
			share /= 4
		case use == byRange, use == byPosition && len(t.table.order) == 1:
			unique = true
		case use == byPosition:
			share /= t.table.rows / 100
		default:
			share /= 1000
		}
	}
	if demanded && !unique {
		return sqlite3.CONSTRAINT // another order of the joined tables provides the value
	}
	estimate := max(1, t.table.rows*share)
	if unique {
		estimate = 1
	}
	info.EstimatedRows, info.EstimatedCost = int64(estimate), 10*estimate
	if sorted, newestFirst := t.sorts(info.OrderBy); sorted {
		info.OrderByConsumed = true
		if newestFirst {
			plan = append(plan, "desc")
		}
	} else if t.groups(info.OrderBy) {
		info.OrderByConsumed = true
		for _, term := range info.OrderBy {
			plan = append(plan, t.table.columns[term.Column].name+" "+groupOperator[term.Desc])
		}
	}
	info.IdxStr = strings.Join(plan, ",")
	info.IdxNum = int(int32(info.ColumnsUsed)) // only tables of events have more than 32 columns
	return nil
}

// sorts reports whether the table can return its rows in the wanted order.
func (t *virtual) sorts(by []sqlite3.IndexOrderBy) (sorted, newestFirst bool) {
	if len(by) == 0 || len(by) > len(t.table.order) {
		return false, false
	}
	for i, term := range by {
		if term.Column != t.table.order[i] || term.Desc != by[0].Desc {
			return false, false
		}
	}
	return true, by[0].Desc
}

// Open implements sqlite3.VTab.
func (t *virtual) Open() (sqlite3.VTabCursor, error) { return &cursor{table: t}, nil }
