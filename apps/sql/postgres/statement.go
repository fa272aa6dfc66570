package postgres

import (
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
	cursor  cursor // of DECLARE
	dialect.Translation
}

// mentions reports whether a word or a name of the statement is this one.
func (s *statement) mentions(wanted string) bool {
	return slices.ContainsFunc(s.tokens, func(t dialect.Token) bool {
		return (t.Kind == dialect.Word || t.Kind == dialect.Name) && t.Text == wanted
	})
}

// names reports whether the statement has the name of a table with its schema.
func (s *statement) names(schema, table string) bool {
	for i := 2; i < len(s.tokens); i++ {
		if s.tokens[i].Text == table && s.tokens[i-1].Is(".") && s.tokens[i-2].Text == schema {
			return true
		}
	}
	return false
}

// usesOwn reports whether the statement may use the network's own table with a name.
func (s *statement) usesOwn(table string) bool {
	for i, t := range s.tokens {
		if (t.Kind == dialect.Word || t.Kind == dialect.Name) && t.Text == table && (i < 2 || !s.tokens[i-1].Is(".") || s.tokens[i-2].Text == publicSchema) {
			return true
		}
	}
	return false
}

// reads reports whether the statement changes nothing.
func (s *statement) reads() bool {
	switch s.verb {
	case "INSERT", "UPDATE", "DELETE", "CREATE", "ALTER", "DROP", "TRUNCATE":
		return false
	case "WITH":
		return !s.changesAfterWith()
	case "COPY":
		return !s.mentions("from") || s.mentions("stdout")
	}
	return true
}

// changesAfterWith reports whether a change follows the subqueries of WITH, or is one of them. A
// verb after AS or a dot is only the name of a column.
func (s *statement) changesAfterWith() bool {
	for i, t := range s.tokens[1:] {
		verb := t.Is("insert") || t.Is("update") || t.Is("delete")
		if before := s.tokens[i]; verb && !before.Is("as") && !before.Is(".") {
			return true
		}
	}
	return false
}

// prepare translates a statement. known are the types of its parameters that the client has chosen.
func (c *session) prepare(sql string, all []dialect.Token, known []uint32) (s *statement, err error) {
	s = &statement{sql: sql, tokens: all, verb: strings.ToUpper(all[0].Text)}
	if s.command = command(all[0]); s.command != nil {
		if s.verb != "DECLARE" {
			return s, nil
		}
		if s.cursor, err = c.parseCursor(sql, all, known); err == nil {
			s.Params = s.cursor.query.Params
		}
		return s, err
	}
	err = c.readTables()
	if err != nil {
		return nil, err
	}
	if all[0].Kind != dialect.Word && !all[0].Is("(") || !allowed[s.verb] && !all[0].Is("(") {
		t := dialect.Translator{Tokens: all}
		if _, reserved := unsupportedStatements[s.verb]; reserved {
			return nil, dialect.Unsupported(s.verb + " statements")
		}
		return nil, t.Unexpected()
	}
	if all[0].Is("(") {
		s.verb = "SELECT"
	}
	s.Translation, err = dialect.Translate(all, known, c.columnsOf)
	return s, err
}

var allowed = map[string]bool{"SELECT": true, "VALUES": true, "WITH": true, "INSERT": true, "UPDATE": true, "DELETE": true}

var unsupportedStatements = map[string]bool{
	"CALL": true, "CLUSTER": true, "COMMENT": true, "DO": true, "GRANT": true, "LOCK": true, "MERGE": true,
	"NOTIFY": true, "REINDEX": true, "REVOKE": true, "SECURITY": true, "PREPARE": true, "EXECUTE": true,
	"ATTACH": true, "PRAGMA": true, "DETACH": true,
}
