package server

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"

	"ledgerd/apps/sql/dialect"
)

// extended handles a message of the extended query protocol.
func (c *session) extended(message pgproto3.FrontendMessage) error {
	switch m := message.(type) {
	case *pgproto3.Parse:
		return c.parse(m)
	case *pgproto3.Bind:
		return c.bind(m)
	case *pgproto3.Describe:
		return c.describe(m)
	case *pgproto3.Execute:
		p := c.portals[m.Portal]
		if p == nil {
			return dialect.Errorf(dialect.InvalidCursor, "portal %q does not exist", m.Portal)
		}
		if p.statement.tokens == nil {
			c.backend.Send(&pgproto3.EmptyQueryResponse{})
			return nil
		}
		return c.execute(p, int64(m.MaxRows))
	case *pgproto3.Close:
		if m.ObjectType == 'S' {
			delete(c.statements, m.Name)
		} else {
			c.closePortal(m.Name)
		}
		c.backend.Send(&pgproto3.CloseComplete{})
		return nil
	}
	return &dialect.Error{Code: dialect.ProtocolViolation, Message: "unexpected message", Fatal: true}
}

// maxStatements bounds the prepared statements of a session.
const maxStatements = 10_000

func (c *session) parse(m *pgproto3.Parse) error {
	if len(c.statements) >= maxStatements {
		return dialect.Errorf(dialect.LimitExceeded, "too many prepared statements")
	}
	all, err := c.backend.conn.tokens(m.Query)
	if err != nil {
		return err
	}
	one, rest := firstStatement(all)
	if len(rest) > 1 {
		return dialect.Errorf(dialect.SyntaxError, "cannot insert multiple commands into a prepared statement")
	}
	s := new(statement)
	if len(one) > 1 {
		if s, err = c.prepare(strings.Clone(m.Query), one, m.ParameterOIDs); err != nil {
			return err
		}
	}
	if _, known := c.statements[m.Name]; known && m.Name != "" {
		return dialect.Errorf("42P05", "prepared statement %q already exists", m.Name)
	}
	c.statements[m.Name] = s
	c.backend.Send(&pgproto3.ParseComplete{})
	return nil
}

// prepared returns a statement by its name. It translates the statement again if the tables or
// search_path have changed.
func (c *session) prepared(name string) (*statement, error) {
	s := c.statements[name]
	if s == nil {
		return nil, dialect.Errorf(dialect.InvalidStatement, "prepared statement %q does not exist", name)
	}
	if s.catalogue == (catalogueKey{}) || s.catalogue == c.readTables() {
		return s, nil
	}
	again, err := c.prepare(s.sql, s.tokens, s.parameterOIDs())
	if err != nil {
		return nil, err
	}
	if !slices.Equal(s.Columns, again.Columns) {
		return nil, dialect.Errorf(dialect.NotSupported, "cached plan must not change result type")
	}
	c.statements[name] = again
	return again, nil
}

func (c *session) bind(m *pgproto3.Bind) error {
	s, err := c.prepared(m.PreparedStatement)
	if err != nil {
		return err
	}
	if len(m.Parameters) != len(s.Params) {
		return dialect.Errorf(dialect.ProtocolViolation, "bind message supplies %d parameters, but prepared statement %q requires %d", len(m.Parameters), m.PreparedStatement, len(s.Params))
	}
	p := &portal{statement: s, formats: append([]int16(nil), m.ResultFormatCodes...)}
	for i, raw := range m.Parameters {
		value, err := c.decode(s.Params[i], formatAt(m.ParameterFormatCodes, i), raw)
		if err != nil {
			return err
		}
		p.values = append(p.values, value)
	}
	if err := c.addPortal(m.DestinationPortal, p); err != nil {
		return err
	}
	c.backend.Send(&pgproto3.BindComplete{})
	return nil
}

func (c *session) describe(m *pgproto3.Describe) error {
	if m.ObjectType == 'P' {
		p := c.portals[m.Name]
		if p == nil {
			return dialect.Errorf(dialect.InvalidCursor, "portal %q does not exist", m.Name)
		}
		return c.describePortal(p)
	}
	s, err := c.prepared(m.Name)
	if err != nil {
		return err
	}
	c.backend.Send(&pgproto3.ParameterDescription{ParameterOIDs: s.parameterOIDs()})
	return c.describePortal(c.innerPortal(s))
}

func (c *session) describePortal(p *portal) error {
	var description pgproto3.BackendMessage = new(pgproto3.NoData)
	switch s := p.statement; {
	case s.verb == "SHOW":
		_, columns, err := shown(s)
		if err != nil {
			return err
		}
		description = textColumns(columns...)
	case s.verb == "EXPLAIN":
		description = textColumns(planColumn)
	case s.verb == "FETCH":
		source, _, err := c.fetched(s)
		if err != nil {
			return err
		}
		source.formats = p.formats
		return c.describePortal(source)
	case s.tokens != nil && s.command == nil:
		if err := c.checkBlock(s); err != nil {
			return err
		}
		if err := c.guarded(func(context.Context) error { return c.open(p) }); err != nil {
			return err
		}
		description = c.rowDescription(p)
	}
	c.backend.Send(description)
	return nil
}

func (c *session) rowDescription(p *portal) pgproto3.BackendMessage {
	fields := make([]pgproto3.FieldDescription, len(p.statement.Columns))
	for i, column := range p.statement.Columns {
		fields[i] = pgproto3.FieldDescription{
			Name: []byte(column.Name), DataTypeOID: column.Type.OID, DataTypeSize: int16(column.Type.Size), TypeModifier: -1, Format: formatAt(p.formats, i),
		}
	}
	return &pgproto3.RowDescription{Fields: fields}
}
