package chain

import (
	"errors"
	"strings"

	"github.com/ncruces/go-sqlite3"
)

// cursor implements sqlite3.VTabCursor.
type cursor struct {
	table  *virtual
	plan   plan
	filter filter
	rows   rows
	row    row
	value  Value // of the last column
}

// A plan is the parsed IdxStr of BestIndex.
type plan struct {
	text        string
	conditions  []condition // one for each argument of Filter
	newestFirst bool
	groupBy     []sqlite3.IndexOrderBy
}

type condition struct {
	column int
	op     string
}

func (t *table) parsePlan(text string) plan {
	p := plan{text: text}
	for step := range strings.SplitSeq(text, ",") {
		switch name, op, _ := strings.Cut(step, " "); op {
		case "":
			p.newestFirst = name == "desc"
		case groupOperator[false], groupOperator[true]:
			p.groupBy = append(p.groupBy, sqlite3.IndexOrderBy{Column: t.column(name), Desc: op == groupOperator[true]})
		default:
			p.conditions = append(p.conditions, condition{t.column(name), op})
		}
	}
	return p
}

// Filter implements sqlite3.VTabCursor. A join calls it for each row of the outer table.
func (c *cursor) Filter(used int, plan string, arg ...sqlite3.Value) error {
	if err := c.search(used, plan, arg); err != nil {
		c.table.view.failure = err
		return err
	}
	return c.Next()
}

func (c *cursor) search(used int, plan string, arg []sqlite3.Value) (err error) {
	t, f := c.table.table, &c.filter
	if plan != c.plan.text {
		c.plan = t.parsePlan(plan)
	}
	c.Close()
	if *f, err = newFilter(c.table.view, t); err != nil {
		return err
	}
	f.used, f.newestFirst = uint64(used), c.plan.newestFirst
	if f.projection != nil {
		f.used |= f.projection.attach(c)
	}
	for i, on := range c.plan.conditions {
		if on.op != "in" {
			f.add(t, on, arg[i])
		} else if err := f.addList(on.column, arg[i]); err != nil {
			return err
		}
	}
	if !f.nothing {
		c.rows, err = t.open(f)
	}
	if f.nothing { // open may have set it; see wanted
		c.rows = noRows{}
	} else if err == nil && c.plan.groupBy != nil {
		c.rows, err = f.group(c.rows, c.plan.groupBy)
	}
	return err
}

// Next implements sqlite3.VTabCursor.
func (c *cursor) Next() (err error) {
	if c.row, err = c.rows.next(); err != nil {
		c.table.view.failure = err
	}
	return err
}

// Close implements io.Closer.
func (c *cursor) Close() error {
	if c.filter.stop != nil {
		c.filter.stop()
	}
	return nil
}

// EOF implements sqlite3.VTabCursor.
func (c *cursor) EOF() bool { return c.row == nil }

// RowID implements sqlite3.VTabCursor.
func (c *cursor) RowID() (int64, error) { return 0, errors.New("chain: the table has no rowid") }

// Column implements sqlite3.VTabCursor.
func (c *cursor) Column(ctx sqlite3.Context, n int) error {
	value := c.row.value(n)
	switch v := value.(type) {
	case string:
		ctx.ResultText(v)
		return nil
	case blob:
		ctx.ResultBlob(v)
		return nil
	}
	if err := c.value.set(value); err != nil {
		c.table.view.failure = err
		return err
	}
	switch c.value.Kind {
	case Integer:
		ctx.ResultInt64(c.value.Int)
	case Time:
		ctx.ResultRawText(blockTime(c.value.Int).appendText(c.value.Text[:0]))
	case Text:
		ctx.ResultRawText(c.value.Text)
	default:
		ctx.ResultNull()
	}
	return nil
}
