package server

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/sql/chain"
	"ledgerd/apps/sql/dialect"
	"ledgerd/consensus/view"
)

// A portal is a statement with its parameters. If the client fetches the rows in parts, it stays
// open.
type portal struct {
	statement *statement
	values    []any
	formats   []int16 // of the results; one for all, or one for each
	simple    bool    // the client has not asked for a description

	lite       *sqlite3.Stmt
	projection *chain.Projection // runs in place of lite, unless it is nil
	columns    []uint32
	stepped    bool // the current row has not been sent
	finished   bool
	rest       [][][]byte // rows that were read before their tables changed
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

func (p *portal) close() {
	if p.projection != nil {
		p.projection.Close()
		p.projection = nil
	}
	if p.lite != nil {
		p.lite.Close()
		p.lite = nil
	}
}

func (p *portal) format(column int) int16 {
	switch len(p.formats) {
	case 0:
		return pgtype.TextFormatCode
	case 1:
		return p.formats[0]
	}
	return p.formats[min(column, len(p.formats)-1)]
}

// checkBlock refuses statements after an error in a block, and tables without a history at an
// earlier block.
func (c *session) checkBlock(s *statement) error {
	if c.failed && !endsBlock(s) {
		return dialect.Errorf(dialect.FailedTransaction, "current transaction is aborted, commands ignored until end of transaction block")
	}
	if c.settings["ledger.at"] != "latest" && s.command == nil && c.server.opts.Chain.UsesApplications(s.names) {
		return dialect.Errorf(dialect.NotSupported, "the tables of other applications have no history; use SET ledger.at = latest")
	}
	return nil
}

// open prepares the statement of a portal in SQLite.
func (c *session) open(ctx context.Context, p *portal) (err error) {
	if p.lite != nil {
		return nil
	}
	if err := c.view.Use(c.db, p.statement.mentions); err != nil {
		return err
	}
	if err := c.addShapes(p.statement.Shapes); err != nil {
		return err
	}
	if err := c.begin(ctx); err != nil {
		return err
	}
	var stmt *sqlite3.Stmt
	var tail string
	run := func() { stmt, tail, err = c.db.Prepare(p.statement.Translation.SQL) }
	if s := p.statement; s.mentions("group") && s.flat() {
		c.view.Grouping(run)
	} else {
		run()
	}
	if err != nil {
		return err
	}
	if stmt == nil || strings.TrimSpace(tail) != "" {
		return dialect.Errorf(dialect.SyntaxError, "syntax error at or near %q", tail)
	}
	p.lite = stmt
	p.columns = columnTypes(p.statement.Translation, stmt)
	return nil
}

// flat reports whether a statement is a SELECT without subqueries and set operations.
func (s *statement) flat() bool {
	return len(s.tokens) > 0 && s.tokens[0].Is("select") &&
		!slices.ContainsFunc(s.tokens[1:], func(t dialect.Token) bool { return t.Is("select") || t.Is("values") })
}

// columnTypes returns the types of the results: those of tables' columns from SQLite, the others
// from the translator.
func columnTypes(t dialect.Translation, stmt *sqlite3.Stmt) []uint32 {
	types, results := make([]uint32, stmt.ColumnCount()), t.Results
	star := len(results)
	for i, e := range results {
		if e.Name == "*" {
			star = i
			break
		}
	}
	for i := range types {
		if oid := dialect.DeclaredType(stmt.ColumnDeclType(i)); oid != 0 {
			types[i] = oid
			continue
		}
		fromEnd := len(results) - (len(types) - i)
		switch {
		case i < star:
			types[i] = results[i].OID
		case fromEnd > star:
			types[i] = results[fromEnd].OID
		default:
			types[i] = t.Columns[stmt.ColumnName(i)]
		}
		types[i] = typeOr(types[i], pgtype.TextOID)
	}
	return types
}

// execute runs a portal until it has sent most rows; 0: all.
func (c *session) execute(p *portal, most int64) error {
	if err := c.checkBlock(p.statement); err != nil {
		return err
	}
	if p.statement.command != nil {
		return p.statement.command(c, p)
	}
	return c.guarded(func(ctx context.Context) error { return c.send(ctx, p, most) })
}

// start begins or continues to run a portal.
func (c *session) start(ctx context.Context, p *portal) error {
	for {
		if err := c.open(ctx, p); err != nil {
			return err
		}
		err := c.pin(ctx, p.statement)
		if err == nil {
			break
		}
		if c.executed || !errors.Is(err, view.ErrPassed) {
			return err
		}
		p.close()
		if err := c.restart(ctx); err != nil {
			return err
		}
	}
	c.executed = true
	if p.stepped || p.finished || p.sent > 0 || p.projection != nil {
		return nil
	}
	bind := func(stmt *sqlite3.Stmt) error { return bindValues(stmt, p.values) }
	err := bind(p.lite)
	if s := p.statement; err == nil && s.flat() && !s.mentions("left") && !s.mentions("right") && !s.mentions("full") {
		p.projection, err = c.view.Project(p.lite, bind)
	}
	return err
}

// send runs a statement and sends its rows.
func (c *session) send(ctx context.Context, p *portal, most int64) error {
	if err := c.start(ctx, p); err != nil {
		return err
	}
	if p.simple && p.lite.ColumnCount() > 0 {
		c.backend.Send(c.rowDescription(p))
	}
	sent := int64(0)
	err := c.rows(p, func(values [][]byte) error {
		if most > 0 && sent == most {
			return errSuspended
		}
		sent++
		c.backend.sendRow(values)
		return nil
	})
	if errors.Is(err, errSuspended) {
		c.backend.Send(&pgproto3.PortalSuspended{})
		return nil
	}
	if err != nil {
		return err
	}
	c.complete("SELECT " + strconv.FormatInt(p.sent, 10))
	return nil
}

var errSuspended = errors.New("the portal has more rows")

// rows calls f with each row, until f returns an error. The same row comes again then.
func (c *session) rows(p *portal, f func(values [][]byte) error) error {
	values := make([][]byte, p.lite.ColumnCount())
	buffer := make([]byte, 0, 1024) // not nil, which would be NULL
	source := p.stepper()
	for ; len(p.rest) > 0; p.rest = p.rest[1:] {
		if err := f(p.rest[0]); err != nil {
			return err
		}
		p.sent++
	}
	for p.stepped || !p.finished && source.Step() {
		p.stepped = true
		buffer = buffer[:0]
		for i := range values {
			start := len(buffer)
			next, err := c.encode(p, i, buffer)
			if err != nil {
				return err
			}
			if next == nil {
				values[i] = nil
				continue
			}
			buffer = next
			values[i] = buffer[start:len(buffer):len(buffer)]
		}
		if p.sent++; p.sent > c.server.opts.MaxRows {
			return c.tooManyRows()
		}
		if err := f(values); err != nil {
			p.sent--
			return err
		}
		p.stepped = false
		if err := c.backend.flushIfFull(); err != nil {
			return err
		}
	}
	err := c.view.Cause(source.Err())
	if errors.Is(err, chain.ErrTooManyToGroup) && p.sent == 0 {
		if err := c.prepareAgain(p); err != nil {
			return err
		}
		return c.rows(p, f)
	}
	p.finished = true
	return err
}

// prepareAgain gives a portal a statement in which SQLite sorts the groups. SQLite keeps less of each row.
func (c *session) prepareAgain(p *portal) (err error) {
	p.close()
	if p.lite, _, err = c.db.Prepare(p.statement.Translation.SQL); err != nil {
		return err
	}
	return bindValues(p.lite, p.values)
}

func (c *session) tooManyRows() error {
	return &dialect.Error{Code: dialect.LimitExceeded, Message: "the result has more than " + strconv.FormatInt(c.server.opts.MaxRows, 10) + " rows", Hint: "Use LIMIT, or raise " + c.role.setting("max_rows", c.role.limits.rows) + "."}
}

func bindValues(stmt *sqlite3.Stmt, values []any) (err error) {
	for i, v := range values {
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
