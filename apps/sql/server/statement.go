package server

import (
	"context"
	"slices"
	"strings"

	"ledgerd/apps/sql/dialect"
)

// A statement is parsed and translated.
type statement struct {
	sql     string          // as the client wrote it
	tokens  []dialect.Token // nil: the statement is empty
	verb    string          // the first keyword, in capitals
	command func(*session, *portal) error
	cursor  *cursor // of DECLARE
	// applications names the applications whose tables a query reads.
	applications []string
	catalogue    catalogueKey // from which the names were resolved
	dialect.Translation
}

// mentions reports whether a word or a name of the statement is this one.
func (s *statement) mentions(wanted string) bool {
	return slices.ContainsFunc(s.tokens, func(t dialect.Token) bool {
		return (t.Kind == dialect.Word || t.Kind == dialect.Name) && t.Text == wanted
	})
}

// prepare translates a statement. known are the parameters' types, as chosen by the client.
func (c *session) prepare(sql string, all []dialect.Token, known []uint32) (s *statement, err error) {
	s = &statement{sql: sql, tokens: all, verb: strings.ToUpper(all[0].Text), command: command(all[0])}
	switch err = c.checkBlock(s); {
	case err != nil:
	case s.command == nil:
		return c.prepareQuery(sql, all, known)
	case s.verb == "DECLARE":
		if s.cursor, err = c.parseCursor(s, known); err == nil {
			s.Params, s.catalogue = s.cursor.query.Params, s.cursor.query.catalogue
		}
	}
	return s, err
}

// prepareQuery is prepare for a statement that is not a command.
func (c *session) prepareQuery(sql string, all []dialect.Token, known []uint32) (s *statement, err error) {
	s = &statement{sql: sql, tokens: all, verb: strings.ToUpper(all[0].Text)}
	switch first := all[0]; {
	case first.Kind == dialect.Word && writingVerbs[first.Text], s.writesAfterWith():
		return nil, c.onlyReads()
	case first.Kind == dialect.Word && unsupportedVerbs[first.Text]:
		return nil, dialect.Unsupported(s.verb + " statements")
	case !first.Is("select") && !first.Is("values") && !first.Is("with") && !first.Is("("):
		return nil, dialect.Errorf(dialect.SyntaxError, "syntax error at or near %.100q", first.Text)
	}
	s.catalogue = c.readTables()
	table := func(schema, name string) *dialect.Table {
		r := c.named[strings.TrimPrefix(schema+"."+name, ".")]
		if r.Table == nil || r.Name != name {
			return nil
		}
		if r.ofApplication && !slices.Contains(s.applications, r.Schema) {
			s.applications = append(s.applications, r.Schema)
		}
		return r.Table
	}
	return s, c.guarded(func(context.Context) (err error) {
		s.Translation, err = dialect.Translate(all, known, dialect.Environment{Table: table, Runtime: c.runtime, MaxMemory: c.server.opts.MaxMemory, ExactHex: c.role == foreignRole})
		return err
	})
}

// errNoParameters is the error for a parameter in a statement that gets no values.
var errNoParameters = dialect.Errorf("42P02", "there is no parameter $1")

// parameterOIDs returns the types of the parameters.
func (s *statement) parameterOIDs() []uint32 {
	oids := make([]uint32, len(s.Params))
	for i, t := range s.Params {
		oids[i] = t.OID
	}
	return oids
}

// The first words of PostgreSQL's statements that this server does not perform.
var (
	writingVerbs = dialect.WordSet(`alter analyse analyze call checkpoint cluster comment create delete do drop grant import insert lock merge
		notify reassign refresh reindex revoke security truncate update vacuum`)
	unsupportedVerbs = dialect.WordSet("execute load prepare table")
)

// writesAfterWith reports whether a change follows the subqueries of WITH, or is one of them.
func (s *statement) writesAfterWith() bool {
	for i := 1; s.verb == "WITH" && i+2 < len(s.tokens); i++ {
		verb, next := s.tokens[i], s.tokens[i+1]
		if before := s.tokens[i-1]; !before.Is("(") && !before.Is(")") {
			continue
		}
		if (verb.Is("insert") || verb.Is("merge")) && next.Is("into") || verb.Is("delete") && next.Is("from") || verb.Is("update") && s.mentions("set") {
			return true
		}
	}
	return false
}

// onlyReads returns the error for a statement that would write.
func (c *session) onlyReads() error {
	err := dialect.Errorf(dialect.NotSupported, "the database %s only reads", ownDatabase)
	if hint := c.server.opts.WriteHint; hint != nil {
		err.Hint = hint()
	}
	return err
}
