package server

import (
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"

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
	case "commit", "end", "rollback", "abort":
		return (*session).endBlock
	case "savepoint":
		return (*session).savepoint
	case "release":
		return (*session).release
	case "set":
		return (*session).set
	case "show":
		return (*session).show
	case "reset":
		return (*session).reset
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
	}
	return nil
}

// rest returns a parser for what follows the verb of a command.
func (s *statement) rest() *dialect.Parser { return &dialect.Parser{Tokens: s.tokens, At: 1} }

// accept takes a sequence of keywords, or nothing.
func accept(t *dialect.Parser, words ...string) bool {
	start := t.At
	for _, word := range words {
		if !t.Accept(word) {
			t.At = start
			return false
		}
	}
	return true
}

// atEnd returns an error if the statement goes on.
func atEnd(t *dialect.Parser) error {
	if t.Peek().Kind != dialect.End {
		return t.Unexpected()
	}
	return nil
}

func takeName(t *dialect.Parser) (string, error) {
	if next := t.Peek(); next.Kind != dialect.Word && next.Kind != dialect.Name || next.Text == "" {
		return "", t.Unexpected()
	}
	return t.Take().Text, nil
}

// lastName takes a name that ends the statement.
func lastName(t *dialect.Parser) (string, error) {
	name, err := takeName(t)
	return name, errors.Join(err, atEnd(t))
}

// done sends the tag that ends a statement, unless the statement has failed.
func (c *session) done(tag string, err error) error {
	if err == nil {
		c.backend.Send(&pgproto3.CommandComplete{CommandTag: []byte(tag)})
	}
	return err
}

func (c *session) warn(code, message string) {
	if c.settings["client_min_messages"] != "error" {
		c.backend.Send(&pgproto3.NoticeResponse{Severity: "WARNING", SeverityUnlocalized: "WARNING", Code: code, Message: message})
	}
}

// table sends rows of texts as the result of a command.
func (c *session) table(p *portal, rows [][]string, columns ...string) {
	if p.simple {
		c.backend.Send(textColumns(columns...))
	}
	for _, row := range rows {
		values := make([][]byte, len(row))
		for i, v := range row {
			values[i] = []byte(v)
		}
		c.backend.sendRow(values)
	}
	c.backend.Send(&pgproto3.CommandComplete{CommandTag: []byte(p.statement.verb)})
}

func textColumns(names ...string) *pgproto3.RowDescription {
	d := new(pgproto3.RowDescription)
	for _, n := range names {
		d.Fields = append(d.Fields, pgproto3.FieldDescription{Name: []byte(n), DataTypeOID: pgtype.TextOID, DataTypeSize: -1, TypeModifier: -1})
	}
	return d
}

func (c *session) discard(p *portal) error {
	t := p.statement.rest()
	what := strings.ToUpper(t.Peek().Text)
	if !t.Accept("all", "plans", "sequences", "temp", "temporary") {
		return t.Unexpected()
	}
	if err := atEnd(t); err != nil {
		return err
	}
	if what != "ALL" { // the session has none of them
		return c.done("DISCARD "+strings.TrimSuffix(what, "ORARY"), nil)
	}
	if c.block || c.several {
		return dialect.Errorf(activeTransaction, "DISCARD ALL cannot run inside a transaction block")
	}
	clear(c.statements)
	c.channels = nil
	c.resetAll()
	return c.done("DISCARD ALL", nil)
}

func (c *session) deallocate(p *portal) error {
	t := p.statement.rest()
	t.Accept("prepare")
	all := t.Peek().Is("all")
	name, err := lastName(t)
	switch {
	case err != nil:
		return err
	case all:
		clear(c.statements)
		return c.done("DEALLOCATE ALL", nil)
	case c.statements[name] == nil:
		return dialect.Errorf(dialect.InvalidStatement, "prepared statement %q does not exist", name)
	}
	delete(c.statements, name)
	return c.done("DEALLOCATE", nil)
}

const planColumn = "QUERY PLAN"

// explain shows the plan of SQLite.
func (c *session) explain(p *portal) error {
	t := p.statement.rest()
	if t.Accept("analyze", "analyse", "verbose", "(") {
		return dialect.Unsupported("options of EXPLAIN")
	}
	s, err := c.prepareQuery(p.statement.sql, t.Tokens[t.At:], nil)
	if err != nil {
		return err
	}
	s.Translation.SQL = "EXPLAIN QUERY PLAN " + s.Translation.SQL
	var plan [][]string
	inner := c.innerPortal(s)
	err = c.guarded(func(context.Context) error {
		if err := c.open(inner); err != nil {
			return err
		}
		depth := map[int]int{}
		for inner.lite.Step() {
			level := depth[inner.lite.ColumnInt(1)]
			depth[inner.lite.ColumnInt(0)] = level + 1
			plan = append(plan, []string{strings.Repeat("  ", level) + inner.lite.ColumnText(3)})
		}
		return inner.lite.Err()
	})
	if err == nil {
		c.table(p, plan, planColumn)
	}
	return err
}
