package chain

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"github.com/ncruces/go-sqlite3"
)

// ErrTooManyToGroup means that the rows of a query from View.Grouping exceed View.GroupMemory. The
// query has not returned a row yet. Prepare it again without Grouping.
var ErrTooManyToGroup = errors.New("too many rows to group in memory")

// Grouping calls a function that prepares a query with GROUP BY and without subqueries. The tables
// of logs and events then group their rows in a hash table. SQLite would sort all rows, which takes
// three times as long.
func (v *View) Grouping(prepare func()) {
	v.grouping = true
	defer func() { v.grouping = false }()
	prepare()
}

// groupOperator marks a term of GROUP BY in a plan, by whether it descends.
var groupOperator = map[bool]string{false: "group", true: "group desc"}

// groups reports whether the table can group its rows by these terms.
func (t *virtual) groups(by []sqlite3.IndexOrderBy) bool {
	columns := t.table.columns
	if !t.view.grouping || len(by) == 0 || len(columns) < len(logColumns) || !slices.Equal(columns[:len(logColumns)], logColumns) {
		return false
	}
	return !slices.ContainsFunc(by, func(term sqlite3.IndexOrderBy) bool {
		return term.Column < 0 || !slices.Contains([]string{whole, truth, hexa}, columns[term.Column].kind)
	})
}

// size estimates the bytes that the row of a log, a transfer or a decoded event keeps in memory.
func (r *logRow) size() int64 { return 512 + 4*int64(len(r.Data)) }

// group reads all rows, which must be of logs, and returns them sorted by some columns. It sorts
// only the distinct keys.
func (v *View) group(from rows, by []sqlite3.IndexOrderBy) (rows, error) {
	var (
		groups = make(map[string]*listed)
		key    []byte
		value  Value
	)
	for {
		r, err := from.next()
		if err != nil {
			return nil, err
		}
		if r == nil {
			break
		}
		if v.snapshot.grouped += r.(interface{ size() int64 }).size(); v.snapshot.grouped > v.GroupMemory {
			return nil, ErrTooManyToGroup
		}
		key = key[:0]
		for _, term := range by {
			if err := value.set(r.value(term.Column)); err != nil {
				return nil, err
			}
			key = value.appendKey(key, term.Desc)
		}
		if g := groups[string(key)]; g != nil {
			*g = append(*g, r)
		} else {
			groups[string(key)] = &listed{r}
		}
	}
	all := &grouped{by: by}
	for _, key := range slices.Sorted(maps.Keys(groups)) {
		all.later = append(all.later, *groups[key])
	}
	return all, nil
}

// grouped returns the rows of one group after the other, and is itself the current row. It formats
// the columns of the key once for each group.
type grouped struct {
	by    []sqlite3.IndexOrderBy
	key   []any // a value for each term
	row   row
	now   listed
	later []listed
}

func (g *grouped) next() (row, error) {
	if len(g.now) == 0 {
		if len(g.later) == 0 {
			return nil, nil
		}
		g.now, g.later, g.key = g.later[0], g.later[1:], g.key[:0]
		for _, term := range g.by {
			value := g.now[0].value(term.Column)
			if raw := rawOf(value); raw != nil {
				value = string(appendHex(nil, raw))
			}
			g.key = append(g.key, value)
		}
	}
	g.row, g.now = g.now[0], g.now[1:]
	return g, nil
}

func (g *grouped) value(column int) any {
	for i, term := range g.by {
		if term.Column == column {
			return g.key[i]
		}
	}
	return g.row.value(column)
}

// appendKey appends bytes that sort as SQLite sorts the value. A text must have no zero byte.
func (v *Value) appendKey(key []byte, descending bool) []byte {
	start := len(key)
	switch key = append(key, byte(v.Kind)); v.Kind {
	case Integer, Time:
		key = binary.BigEndian.AppendUint64(key, uint64(v.Int)^1<<63)
	case Text:
		key = append(append(key, v.Text...), 0)
	}
	for i := start; descending && i < len(key); i++ {
		key[i] = ^key[i]
	}
	return key
}
