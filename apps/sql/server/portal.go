package server

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/sql/chain"
	"ledgerd/apps/sql/dialect"
)

// A portal is a statement with its parameters. If the client fetches the rows in parts, it stays
// open.
type portal struct {
	statement *statement
	values    []any
	formats   []int16 // of the results; one for all, or one for each
	simple    bool    // the client has not asked for a description
	cursor    *cursor // nil unless DECLARE has made the portal
	number    int     // of the portals that the session had made before

	pinned bool            // the portal has a snapshot
	own    *chain.Snapshot // nil: the portal uses the transaction's

	lite       *sqlite3.Stmt
	projection *chain.Projection // runs in place of lite, unless it is nil
	bound      bool              // lite has its parameters
	finished   bool
	broken     bool // by an error, so later rows would be missing
	sent       int64
}

// A stepper moves through the rows of a result.
type stepper interface {
	Step() bool
	Err() error
}

func (p *portal) stepper() stepper {
	if p.projection != nil {
		return p.projection
	}
	return p.lite
}

func (p *portal) closeStatement() {
	if p.projection != nil {
		p.projection.Close()
	}
	if p.lite != nil {
		p.lite.Close()
	}
	p.projection, p.lite, p.bound = nil, nil, false
}

// maxPortals bounds the portals and cursors of a session.
const maxPortals = 10_000

// innerName is the name of the portal that a command uses itself. A client cannot send it.
const innerName = "\x00"

// addPortal gives a portal a name. The portal "" is replaced.
func (c *session) addPortal(name string, p *portal) error {
	if name != "" && c.portals[name] != nil {
		return dialect.Errorf("42P03", "cursor %q already exists", name)
	}
	if len(c.portals) >= maxPortals {
		return dialect.Errorf(dialect.LimitExceeded, "too many cursors")
	}
	c.replacePortal(name, p)
	return nil
}

func (c *session) replacePortal(name string, p *portal) {
	c.closePortal(name)
	c.portals[name], p.number = p, c.made
	c.made++
}

// innerPortal returns a portal that lasts until the next call, or the end of the transaction.
func (c *session) innerPortal(s *statement) *portal {
	p := &portal{statement: s}
	c.replacePortal(innerName, p)
	return p
}

func (c *session) closePortal(name string) {
	if p := c.portals[name]; p != nil {
		if p.closeStatement(); p.own != nil {
			p.own.Release()
		}
		delete(c.portals, name)
	}
}

// closePortals closes the portals from a number on.
func (c *session) closePortals(from int) {
	for name, p := range c.portals {
		if p.number >= from {
			c.closePortal(name)
		}
	}
}

// formatAt returns the format of a parameter or a column. A client sends no format, one for all
// values, or one for each value.
func formatAt(formats []int16, i int) int16 {
	if len(formats) == 0 {
		return pgtype.TextFormatCode
	}
	return formats[min(i, len(formats)-1)]
}

// open prepares the statement of a portal in SQLite.
func (c *session) open(p *portal) (err error) {
	if p.lite != nil {
		return nil
	}
	s := p.statement
	if err := c.view.Use(c.db, s.mentions); err != nil {
		return err
	}
	prepare := func() { p.lite, _, err = c.db.Prepare(s.Translation.SQL) }
	if s.mentions("group") && s.flat() {
		c.view.Grouping(prepare)
	} else {
		prepare()
	}
	return err
}

// flat reports whether a statement is a SELECT without subqueries and set operations.
func (s *statement) flat() bool {
	return len(s.tokens) > 0 && s.tokens[0].Is("select") &&
		!slices.ContainsFunc(s.tokens[1:], func(t dialect.Token) bool { return t.Is("select") || t.Is("values") })
}

// execute runs a portal until it has sent most rows; 0: all.
func (c *session) execute(p *portal, most int64) error {
	if err := c.checkBlock(p.statement); err != nil {
		return err
	}
	if c.now.IsZero() {
		c.now = time.Now()
	}
	if p.statement.command != nil {
		return p.statement.command(c, p)
	}
	return c.guarded(func(ctx context.Context) error { return c.send(ctx, p, cmp.Or(most, math.MaxInt64)) })
}

// notInState is the SQLSTATE of a request that a cursor cannot perform.
const notInState = "55000"

// startPortal begins or continues to run a portal.
func (c *session) startPortal(ctx context.Context, p *portal) (err error) {
	if p.broken {
		return dialect.Errorf(notInState, "the portal cannot be run after an error")
	}
	if err := c.open(p); err != nil {
		return err
	}
	if !p.pinned {
		if err := c.pin(ctx, p); err != nil {
			return err
		}
	}
	c.view.Show(ctx, cmp.Or(p.own, c.snapshot))
	if p.bound {
		return nil
	}
	p.bound = true
	bind := func(stmt *sqlite3.Stmt) error { return bindValues(stmt, p.values) }
	err = bind(p.lite)
	if s := p.statement; err == nil && s.flat() && !s.mentions("distinct") && !s.mentions("left") && !s.mentions("right") && !s.mentions("full") {
		p.projection, err = c.view.Project(p.lite, bind)
	}
	return err
}

// send runs a statement and sends at most so many rows.
func (c *session) send(ctx context.Context, p *portal, most int64) error {
	if err := c.startPortal(ctx, p); err != nil {
		return err
	}
	if p.simple {
		c.backend.Send(c.rowDescription(p))
	}
	n, err := c.rows(p, most, c.backend.sendRow)
	if err == nil && !p.finished {
		c.backend.Send(&pgproto3.PortalSuspended{})
		return nil
	}
	return c.done("SELECT "+strconv.FormatInt(n, 10), err)
}

// rows calls f with the next rows of a started portal, at most so many, and returns their number.
func (c *session) rows(p *portal, most int64, f func(values [][]byte)) (n int64, err error) {
	defer func() { p.broken = err != nil }()
	values := make([][]byte, p.lite.ColumnCount())
	buffer := make([]byte, 0, 1024) // not nil, which would be NULL
	for source := p.stepper(); n < most && !p.finished; n++ {
		if !source.Step() {
			err := c.view.Cause(c.runtime.Cause(source.Err()))
			if p.finished = !errors.Is(err, chain.ErrTooManyToGroup) || p.sent > 0; p.finished {
				return n, err
			}
			if err := c.prepareAgain(p); err != nil {
				return 0, err
			}
			return c.rows(p, most, f)
		}
		if buffer, err = c.encodeRow(p, values, buffer[:0]); err != nil {
			return n, err
		}
		if p.sent++; p.sent > c.server.opts.MaxRows {
			return n, c.tooManyRows()
		}
		f(values)
		if err := c.backend.flushIfFull(); err != nil {
			return n, err
		}
	}
	return n, nil
}

// encodeRow appends the current row to a buffer, and lets values point to its columns.
func (c *session) encodeRow(p *portal, values [][]byte, buffer []byte) ([]byte, error) {
	for i := range values {
		next, err := c.encode(p, i, buffer)
		if err != nil {
			return nil, err
		}
		if int64(len(next)) > c.server.opts.MaxMemory {
			return nil, errOutOfMemory
		}
		if len(next) > flushSize {
			if err := c.memory.need(3 * int64(len(next))); err != nil { // the value, this buffer and the backend's
				return nil, err
			}
		}
		if values[i] = nil; next != nil {
			values[i], buffer = next[len(buffer):len(next):len(next)], next
		}
	}
	return buffer, nil
}

// prepareAgain gives a portal a statement in which SQLite sorts the groups. SQLite keeps less of each row.
func (c *session) prepareAgain(p *portal) (err error) {
	p.closeStatement()
	p.bound = true
	if p.lite, _, err = c.db.Prepare(p.statement.Translation.SQL); err != nil {
		return err
	}
	return bindValues(p.lite, p.values)
}

func (c *session) tooManyRows() error {
	return &dialect.Error{Code: dialect.LimitExceeded, Message: "the result has more than " + strconv.FormatInt(c.server.opts.MaxRows, 10) + " rows", Hint: "Use LIMIT, or raise " + c.role.setting("max_rows", c.role.limits.rows) + "."}
}

func bindValues(stmt *sqlite3.Stmt, values []any) (err error) {
	for i, v := range values[:stmt.BindCount()] { // the translator may have dropped the last ones
		switch v := v.(type) {
		case nil:
			err = stmt.BindNull(i + 1)
		case int64:
			err = stmt.BindInt64(i+1, v)
		case float64:
			err = stmt.BindFloat(i+1, v)
		case []byte:
			err = stmt.BindBlob(i+1, v)
		case string:
			err = stmt.BindText(i+1, v)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
