package server

import (
	"context"
	"math"
	"strconv"

	"ledgerd/apps/sql/dialect"
)

// A cursor of DECLARE is a portal with a name. FETCH computes the rows, so a large table takes no
// memory. A cursor cannot go backward, but can restart, because the snapshot stays.
type cursor struct {
	name     string
	query    *statement
	noScroll bool
}

// parseCursor parses DECLARE … CURSOR FOR a query. known are the types of the query's parameters.
func (c *session) parseCursor(s *statement, known []uint32) (k *cursor, err error) {
	t := s.rest()
	k = new(cursor)
	if k.name, err = takeName(t); err != nil {
		return nil, err
	}
	for !t.Accept("cursor") {
		switch {
		case accept(t, "no", "scroll"):
			k.noScroll = true
		case t.Accept("insensitive", "asensitive"):
		case t.Peek().Is("scroll"), t.Peek().Is("binary"):
			return nil, dialect.Unsupported("SCROLL and BINARY cursors")
		default:
			return nil, t.Unexpected()
		}
	}
	if accept(t, "with", "hold") {
		return nil, dialect.Unsupported("cursors WITH HOLD")
	}
	accept(t, "without", "hold")
	if err := t.Expect("for"); err != nil {
		return nil, err
	}
	k.query, err = c.prepareQuery(s.sql, t.Tokens[t.At:], known)
	return k, err
}

// declare performs DECLARE.
func (c *session) declare(p *portal) error {
	k := p.statement.cursor
	if !c.block && !c.several {
		return dialect.Errorf(dialect.NoActiveTransaction, "DECLARE CURSOR can only be used in transaction blocks")
	}
	query := &portal{statement: k.query, values: p.values, cursor: k}
	if err := c.addPortal(k.name, query); err != nil {
		return err
	}
	return c.done("DECLARE CURSOR", c.guarded(func(ctx context.Context) error { return c.startPortal(ctx, query) }))
}

// A movement is what FETCH or MOVE does.
type movement struct {
	rewinds bool  // to before the first row
	count   int64 // of rows forward, unless it rewinds
}

// fetched parses FETCH or MOVE.
func (c *session) fetched(s *statement) (*portal, movement, error) {
	t, m := s.rest(), movement{count: 1}
	backward := dialect.Unsupported("cursors that do not only move forward")
	switch {
	case s.verb == "MOVE" && accept(t, "backward", "all"):
		m.rewinds = true
	case t.Accept("prior", "first", "last", "absolute", "relative", "backward"):
		return nil, m, backward
	case t.Accept("next"):
	default:
		if t.Accept("forward"); t.Accept("all") {
			m.count = math.MaxInt64
		} else if t.Peek().Is("-") {
			return nil, m, backward
		} else if n, err := strconv.ParseInt(t.Peek().Text, 10, 32); err == nil && t.Peek().Kind == dialect.Number {
			t.Take()
			m.count = n
		}
	}
	if m.count == 0 { // the current row again
		return nil, m, backward
	}
	t.Accept("from", "in")
	p, _, err := c.findCursor(t)
	return p, m, err
}

// findCursor takes the name of a cursor, which ends the statement.
func (c *session) findCursor(t *dialect.Parser) (p *portal, name string, err error) {
	if name, err = lastName(t); err != nil {
		return nil, "", err
	}
	if p = c.portals[name]; p == nil || p.statement.tokens == nil || p.statement.command != nil {
		return nil, "", dialect.Errorf(dialect.InvalidCursor, "cursor %q does not exist", name)
	}
	return p, name, nil
}

// fetch performs FETCH and MOVE.
func (c *session) fetch(command *portal) error {
	p, m, err := c.fetched(command.statement)
	if err != nil {
		return err
	}
	if m.rewinds {
		return c.rewind(p)
	}
	var n int64
	send := func([][]byte) {}
	err = c.guarded(func(ctx context.Context) error {
		if err := c.startPortal(ctx, p); err != nil {
			return err
		}
		if p.formats = command.formats; command.statement.verb == "FETCH" {
			if send = c.backend.sendRow; command.simple {
				c.backend.Send(c.rowDescription(p))
			}
		}
		n, err = c.rows(p, m.count, send)
		return err
	})
	return c.done(command.statement.verb+" "+strconv.FormatInt(n, 10), err)
}

// rewind performs MOVE BACKWARD ALL, with which postgres_fdw reads a table again.
func (c *session) rewind(p *portal) error {
	if p.cursor == nil || p.cursor.noScroll {
		return &dialect.Error{Code: notInState, Message: "cursor can only scan forward"}
	}
	passed := p.sent
	if !p.finished {
		passed = max(0, passed-1) // the cursor is at its last row, and not after it
	}
	p.closeStatement()
	p.sent, p.finished = 0, false
	return c.done("MOVE "+strconv.FormatInt(passed, 10), nil)
}

// closeCursor performs CLOSE.
func (c *session) closeCursor(p *portal) error {
	t := p.statement.rest()
	if t.Accept("all") {
		if err := atEnd(t); err != nil {
			return err
		}
		for name, other := range c.portals {
			if other != p {
				c.closePortal(name)
			}
		}
		return c.done("CLOSE CURSOR ALL", nil)
	}
	_, name, err := c.findCursor(t)
	if err == nil {
		c.closePortal(name)
	}
	return c.done("CLOSE CURSOR", err)
}

// cursorRows are the rows of pg_cursors.
func (c *session) cursorRows() (all []record) {
	for name, p := range c.portals {
		if p.cursor != nil {
			all = append(all, record{"name": name, "statement": p.statement.sql, "is_holdable": false, "is_binary": false, "is_scrollable": false})
		}
	}
	return all
}
