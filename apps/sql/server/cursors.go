package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/sql/dialect"
)

// A cursor of DECLARE has the rows that its query had then, in a temporary table of SQLite. So it
// can go backward, later changes do not show in it, and it can outlive its transaction (WITH HOLD).
type cursor struct {
	name    string
	query   *statement
	forward bool // NO SCROLL
	holds   bool // WITH HOLD
	fresh   bool // made by the current transaction

	table   string // in SQLite
	names   []string
	columns []uint32 // types
	rows    int64
	at      int64 // the row that was fetched last, from 1; 0: before the first; rows+1: after the last
}

// parseCursor parses DECLARE … CURSOR FOR a query. known are the types of the query's parameters.
func (c *session) parseCursor(sql string, all []dialect.Token, known []uint32) (made cursor, err error) {
	t := dialect.Translator{Tokens: all}
	t.Take()
	made.name = t.Take().Text
	for {
		if t.Accept("no") {
			made.forward = true
		}
		if !t.Accept("scroll", "insensitive", "asensitive") {
			break
		}
	}
	if t.Accept("binary") {
		return made, dialect.Unsupported("binary cursors")
	}
	if err := t.Expect("cursor"); err != nil {
		return made, err
	}
	if made.holds = t.Accept("with"); made.holds || t.Accept("without") {
		if err := t.Expect("hold"); err != nil {
			return made, err
		}
	}
	if err := t.Expect("for"); err != nil {
		return made, err
	}
	if made.query, err = c.prepare(sql, t.Tokens[t.At:], known); err != nil {
		return made, err
	}
	if made.query.command != nil {
		return made, dialect.Errorf(dialect.SyntaxError, "a cursor needs a query")
	}
	return made, nil
}

// declare performs DECLARE.
func (c *session) declare(p *portal) error {
	made := p.statement.cursor
	if !c.block && !made.holds {
		return dialect.Errorf(dialect.NoActiveTransaction, "DECLARE CURSOR can only be used in transaction blocks")
	}
	if c.cursors[made.name] != nil {
		return dialect.Errorf("42P03", "cursor %q already exists", made.name)
	}
	if err := c.checkBlock(made.query); err != nil {
		return err
	}
	if err := c.guarded(func(ctx context.Context) error { return c.keep(ctx, &made, p.values) }); err != nil {
		return err
	}
	c.cursors[made.name] = &made
	return c.done(&portal{statement: &statement{verb: "DECLARE CURSOR"}}, nil)
}

// keep runs the query of a cursor. One row more than a result may have is enough to report the
// limit.
func (c *session) keep(ctx context.Context, made *cursor, values []any) error {
	query := &portal{statement: made.query, values: values}
	defer query.close()
	if err := c.start(ctx, query); err != nil {
		return err
	}
	c.declared++
	made.fresh, made.table, made.columns = true, fmt.Sprintf("cursor %d", c.declared), query.columns
	numbers := make([]string, len(made.columns))
	for i := range numbers {
		made.names, numbers[i] = append(made.names, query.lite.ColumnName(i)), fmt.Sprintf(`"%d"`, i+1)
	}
	create := fmt.Sprintf("CREATE TABLE temp.%q AS WITH query(%s) AS (%s) SELECT * FROM query LIMIT %d",
		made.table, strings.Join(numbers, ", "), made.query.Translation.SQL, c.server.opts.MaxRows+1)
	stmt, _, err := c.db.Prepare(create)
	if err != nil {
		return err
	}
	defer stmt.Close()
	if err := errors.Join(bindValues(stmt, values), stmt.Exec()); err != nil {
		return err
	}
	return eachRow(c.db, fmt.Sprintf("SELECT count(*) FROM temp.%q", made.table), func(q *sqlite3.Stmt) error { made.rows = q.ColumnInt64(0); return nil })
}

// read returns a portal with some rows of a cursor.
func (c *session) read(k *cursor, m movement, formats []int16) (*portal, error) {
	items := make([]string, len(k.names))
	for i, name := range k.names {
		items[i] = fmt.Sprintf(`"%d" AS %s`, i+1, dialect.QuoteName(name))
	}
	order := ""
	if m.backward {
		order = " DESC"
	}
	stmt, _, err := c.db.Prepare(fmt.Sprintf("SELECT %s FROM temp.%q WHERE rowid BETWEEN %d AND %d ORDER BY rowid%s", strings.Join(items, ", "), k.table, m.first, m.last, order))
	return &portal{statement: k.query, lite: stmt, columns: k.columns, formats: formats}, err
}

// A movement is what FETCH or MOVE does: it visits the rows from first to last, or back.
type movement struct {
	first, last int64
	backward    bool
	to          int64 // the new position
}

// by moves a number of rows forward, or backward. 0 stays at the row.
func (k *cursor) by(n int64) movement {
	switch {
	case n > 0:
		last := min(k.rows, k.at+min(n, k.rows+1))
		return movement{first: k.at + 1, last: last, to: min(k.rows+1, k.at+min(n, k.rows+1))}
	case n < 0:
		to := max(0, k.at+max(n, -k.rows-1))
		return movement{first: max(1, to), last: k.at - 1, backward: true, to: to}
	}
	return k.toRow(k.at)
}

// toRow moves to a row and visits only this one.
func (k *cursor) toRow(n int64) movement {
	n = max(0, min(n, k.rows+1))
	m := movement{first: n, last: n, backward: n < k.at, to: n}
	if n == 0 || n > k.rows {
		m.last = n - 1
	}
	return m
}

// fetched parses what follows FETCH or MOVE.
func (c *session) fetched(s *statement) (*cursor, movement, error) {
	t := dialect.Translator{Tokens: s.tokens}
	t.Take()
	number := func() (n int64, err error) {
		sign := ""
		if t.Accept("-") {
			sign = "-"
		}
		if n, err = strconv.ParseInt(sign+t.Peek().Text, 10, 64); err != nil {
			return 0, t.Unexpected()
		}
		t.Take()
		return n, nil
	}
	var move func(*cursor) movement
	sign, count := int64(1), int64(1)
	var err error
	switch {
	case t.Accept("first"):
		move = func(k *cursor) movement { return k.toRow(1) }
	case t.Accept("last"):
		move = func(k *cursor) movement { return k.toRow(k.rows) }
	case t.Accept("absolute"):
		count, err = number()
		move = func(k *cursor) movement {
			if count < 0 {
				return k.toRow(k.rows + 1 + count)
			}
			return k.toRow(count)
		}
	case t.Accept("relative"):
		count, err = number()
		move = func(k *cursor) movement { return k.toRow(k.at + count) }
	case t.Accept("next"):
	case t.Accept("prior"):
		sign = -1
	default:
		if t.Accept("backward") {
			sign = -1
		} else {
			t.Accept("forward")
		}
		if t.Accept("all") {
			count = math.MaxInt64
		} else if t.Peek().Kind == dialect.Number || t.Peek().Is("-") {
			count, err = number()
		}
	}
	if err != nil {
		return nil, movement{}, err
	}
	t.Accept("from", "in")
	name := t.Take().Text
	if t.Peek().Kind != dialect.End {
		return nil, movement{}, t.Unexpected()
	}
	k := c.cursors[name]
	if k == nil {
		return nil, movement{}, dialect.Errorf(dialect.InvalidCursor, "cursor %q does not exist", name)
	}
	if move == nil {
		move = func(k *cursor) movement { return k.by(sign * count) }
	}
	m := move(k)
	if k.forward && (m.backward || m.to == k.at && m.last >= m.first) {
		return nil, movement{}, &dialect.Error{Code: "55000", Message: "cursor can only scan forward", Hint: "Declare it with SCROLL option to enable backward scan."}
	}
	return k, m, nil
}

// fetch performs FETCH and MOVE.
func (c *session) fetch(p *portal) error {
	k, m, err := c.fetched(p.statement)
	if err != nil {
		return err
	}
	if m.last > c.server.opts.MaxRows {
		return c.tooManyRows()
	}
	if p.statement.verb == "FETCH" {
		err = c.guarded(func(context.Context) error {
			rows, err := c.read(k, m, p.formats)
			if err != nil {
				return err
			}
			defer rows.close()
			if p.simple {
				c.backend.Send(c.rowDescription(rows))
			}
			return c.rows(rows, func(values [][]byte) error { c.backend.sendRow(values); return nil })
		})
		if err != nil {
			return err
		}
	}
	k.at = m.to
	c.backend.Send(&pgproto3.CommandComplete{CommandTag: []byte(p.statement.verb + " " + strconv.FormatInt(max(0, m.last-m.first+1), 10))})
	return nil
}

// describeCursor sends the columns of a cursor.
func (c *session) describeCursor(k *cursor, formats []int16) error {
	nothing, err := c.read(k, movement{last: -1}, formats)
	if err != nil {
		return err
	}
	defer nothing.close()
	c.backend.Send(c.rowDescription(nothing))
	return nil
}

// closeCursor performs CLOSE.
func (c *session) closeCursor(p *portal) error {
	name, tag := lastWord(p.statement), "CLOSE CURSOR"
	if name == "all" {
		name, tag = "", "CLOSE CURSOR ALL"
	} else if c.cursors[name] == nil {
		return dialect.Errorf(dialect.InvalidCursor, "cursor %q does not exist", name)
	}
	err := c.guarded(func(context.Context) error { return c.settle(nil) }) // SQLite removes no table while it reads another one
	if err != nil {
		return err
	}
	c.removeCursors(func(k *cursor) bool { return name == "" || k.name == name })
	return c.done(&portal{statement: &statement{verb: tag}}, nil)
}

// endCursors removes the cursors that end with the transaction.
func (c *session) endCursors(committed bool) {
	c.removeCursors(func(k *cursor) bool {
		ends := k.fresh && !(committed && k.holds)
		k.fresh = false
		return ends
	})
}

// revertCursors removes the cursors that were made after a savepoint, and their tables.
func (c *session) revertCursors() error {
	left := make(map[string]bool)
	err := eachRow(c.db, "SELECT name FROM temp.sqlite_schema", func(q *sqlite3.Stmt) error { left[q.ColumnText(0)] = true; return nil })
	c.removeCursors(func(k *cursor) bool { return err == nil && !left[k.table] })
	return err
}

func (c *session) removeCursors(ends func(*cursor) bool) {
	maps.DeleteFunc(c.cursors, func(_ string, k *cursor) bool {
		if !ends(k) {
			return false
		}
		// After an error, the table takes memory until the session ends.
		_ = c.db.Exec(fmt.Sprintf("DROP TABLE IF EXISTS temp.%q", k.table))
		return true
	})
}

// cursorRows are the rows of pg_cursors.
func (c *session) cursorRows() (all []record) {
	for name, k := range c.cursors {
		all = append(all, record{"name": name, "statement": k.query.sql, "is_holdable": k.holds, "is_binary": false, "is_scrollable": !k.forward})
	}
	return all
}

// settle reads the remaining rows of the open portals, before a statement changes tables that they
// may still read.
func (c *session) settle(except *portal) error {
	for _, p := range c.portals {
		if p == except || p.lite == nil || p.finished || p.sent == 0 && !p.stepped {
			continue
		}
		var rest [][][]byte
		size, sent := int64(0), p.sent
		err := c.rows(p, func(values [][]byte) error {
			row := make([][]byte, len(values))
			for i, v := range values {
				row[i] = slices.Clone(v)
				size += int64(len(v)) + 24
			}
			if size > c.server.opts.MaxMemory {
				return dialect.Errorf(dialect.OutOfMemory, "the open results are too large to be kept while tables change")
			}
			rest = append(rest, row)
			return nil
		})
		if err != nil {
			return err
		}
		p.rest, p.sent = rest, sent
	}
	return nil
}

func eachRow(db *sqlite3.Conn, sql string, f func(*sqlite3.Stmt) error) error {
	q, _, err := db.Prepare(sql)
	if err != nil {
		return err
	}
	defer q.Close()
	for q.Step() {
		if err := f(q); err != nil {
			return err
		}
	}
	return q.Err()
}
