package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"

	"ledgerd/apps/sql/dialect"
)

// command returns the function for a statement that the session performs itself, by its first word;
// nil if SQLite performs it.
func command(first dialect.Token) func(*session, *portal) error {
	if first.Kind != dialect.Word {
		return nil
	}
	switch first.Text {
	case "begin", "start":
		return (*session).beginBlock
	case "commit", "end":
		return (*session).commitBlock
	case "rollback", "abort":
		return (*session).rollbackBlock
	case "set":
		return (*session).set
	case "show":
		return (*session).show
	case "reset":
		return func(c *session, p *portal) error { return c.done(p, c.reset(lastWord(p.statement))) }
	case "discard":
		return (*session).discard
	case "deallocate":
		return (*session).deallocate
	case "listen":
		return (*session).listen
	case "unlisten":
		return (*session).unlisten
	case "copy":
		return (*session).copy
	case "declare":
		return (*session).declare
	case "fetch", "move":
		return (*session).fetch
	case "close":
		return (*session).closeCursor
	case "explain":
		return (*session).explain
	case "savepoint", "release":
		return (*session).savepoint
	}
	return nil
}

// commandColumns returns the columns of a command's result, nil if it has none.
func commandColumns(s *statement) []string {
	switch s.verb {
	case "SHOW":
		if key := shown(s); key != "all" {
			return []string{key}
		}
		return []string{"name", "setting", "description"}
	case "EXPLAIN":
		return []string{"QUERY PLAN"}
	}
	return nil
}

func lastWord(s *statement) string { return s.tokens[len(s.tokens)-2].Text }

// endsBlock reports whether a statement ends a block, and is allowed after an error.
func endsBlock(s *statement) bool {
	switch s.verb {
	case "COMMIT", "END", "ROLLBACK", "ABORT": // also ROLLBACK TO
		return true
	}
	return false
}

// done sends the tag of a command that has no result.
func (c *session) done(p *portal, err error) error {
	if err == nil {
		c.backend.Send(&pgproto3.CommandComplete{CommandTag: []byte(p.statement.verb)})
	}
	return err
}

func (c *session) warn(code, message string) {
	c.backend.Send(&pgproto3.NoticeResponse{Severity: "WARNING", SeverityUnlocalized: "WARNING", Code: code, Message: message})
}

func (c *session) beginBlock(p *portal) error {
	t := dialect.Translator{Tokens: p.statement.tokens}
	t.Take()
	if c.block {
		c.warn("25001", "there is already a transaction in progress")
		return c.done(p, nil)
	}
	readOnly, err := transactionModes(&t, c.readOnlyByDefault())
	if err != nil {
		return err
	}
	c.block, c.failed, c.readOnly = true, false, readOnly
	return c.done(&portal{statement: &statement{verb: "BEGIN"}}, nil)
}

func (c *session) commitBlock(p *portal) error {
	if !c.block {
		c.warn(dialect.NoActiveTransaction, "there is no transaction in progress")
	}
	if c.failed {
		return c.rollbackBlock(p)
	}
	c.leaveBlock()
	c.endTransaction(true)
	return c.done(&portal{statement: &statement{verb: "COMMIT"}}, nil)
}

func (c *session) rollbackBlock(p *portal) error {
	if slices.ContainsFunc(p.statement.tokens, func(t dialect.Token) bool { return t.Is("to") }) {
		return c.savepoint(p)
	}
	if !c.block {
		c.warn(dialect.NoActiveTransaction, "there is no transaction in progress")
	}
	c.leaveBlock()
	c.endTransaction(false)
	return c.done(&portal{statement: &statement{verb: "ROLLBACK"}}, nil)
}

// leaveBlock ends a block, and with it the mode of its BEGIN.
func (c *session) leaveBlock() {
	c.block, c.failed, c.readOnly = false, false, c.readOnlyByDefault()
}

// savepoint performs SAVEPOINT, RELEASE, and ROLLBACK TO, which makes a failed block good again.
func (c *session) savepoint(p *portal) error {
	if !c.block {
		return dialect.Errorf(dialect.NoActiveTransaction, "%s can only be used in transaction blocks", p.statement.verb)
	}
	label := dialect.QuoteName(lastWord(p.statement))
	sql := map[string]string{"SAVEPOINT": "SAVEPOINT ", "RELEASE": "RELEASE ", "ROLLBACK": "ROLLBACK TO "}[p.statement.verb] + label
	err := c.guarded(func(ctx context.Context) error {
		if err := c.begin(ctx); err != nil {
			return err
		}
		stmt, _, err := c.db.Prepare(sql)
		if err != nil {
			return err
		}
		return errors.Join(stmt.Exec(), stmt.Close())
	})
	if err == nil && p.statement.verb == "ROLLBACK" {
		c.failed = false
		err = c.revertCursors()
	}
	return c.done(p, err)
}

func (c *session) discard(p *portal) error {
	if c.block {
		return dialect.Errorf("25001", "DISCARD cannot run inside a transaction block")
	}
	if lastWord(p.statement) == "all" {
		clear(c.statements)
		c.removeCursors(func(*cursor) bool { return true })
		c.listening.clear()
		if err := c.reset("all"); err != nil {
			return err
		}
	}
	return c.done(&portal{statement: &statement{verb: "DISCARD " + strings.ToUpper(lastWord(p.statement))}}, nil)
}

func (c *session) deallocate(p *portal) error {
	which := lastWord(p.statement)
	if which == "all" {
		clear(c.statements)
	} else if _, known := c.statements[which]; !known {
		return dialect.Errorf(dialect.InvalidStatement, "prepared statement %q does not exist", which)
	}
	delete(c.statements, which)
	return c.done(p, nil)
}

// explain shows the plan of SQLite.
func (c *session) explain(p *portal) error {
	rest := p.statement.tokens[1:]
	if rest[0].Is("(") {
		for len(rest) > 1 && !rest[0].Is(")") {
			rest = rest[1:]
		}
		rest = rest[min(1, len(rest)-1):]
	}
	for rest[0].Is("verbose") || rest[0].Is("analyze") {
		rest = rest[1:]
	}
	s, err := c.prepare(p.statement.sql, rest, nil)
	if err != nil {
		return err
	}
	if s.command != nil {
		return dialect.Unsupported("plans of this statement")
	}
	s.Translation.SQL = "EXPLAIN QUERY PLAN " + s.Translation.SQL
	var plan [][]string
	inner := &portal{statement: s}
	defer inner.close()
	err = c.guarded(func(ctx context.Context) error {
		if err := c.open(ctx, inner); err != nil {
			return err
		}
		depth := map[int]int{}
		for inner.lite.Step() {
			level := depth[inner.lite.ColumnInt(1)]
			depth[inner.lite.ColumnInt(0)] = level + 1
			plan = append(plan, []string{fmt.Sprintf("%s%s", strings.Repeat("  ", level), inner.lite.ColumnText(3))})
		}
		return inner.lite.Err()
	})
	if err == nil {
		c.table(p, plan, "QUERY PLAN")
	}
	return err
}
