package postgres

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/sql/dialect"
	"ledgerd/consensus/view"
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

// A portal is a statement with its parameters. If the client fetches the rows in parts, it stays
// open.
type portal struct {
	statement *statement
	values    []any
	formats   []int16 // of the results; one for all, or one for each
	simple    bool    // the client has not asked for a description
	described bool    // will not run

	lite     *sqlite3.Stmt
	columns  []uint32
	stepped  bool // the current row has not been sent
	finished bool
	rest     [][][]byte // rows that were read before their tables changed
	sent     int64
}

func (p *portal) close() {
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
		most := int64(m.MaxRows)
		if err := c.lookAhead(p.statement); err != nil {
			return err
		}
		return c.execute(p, most)
	case *pgproto3.Close:
		if m.ObjectType == 'S' {
			delete(c.statements, m.Name)
		} else if p := c.portals[m.Name]; p != nil {
			p.close()
			delete(c.portals, m.Name)
		}
		c.backend.Send(&pgproto3.CloseComplete{})
		return nil
	}
	return &dialect.Error{Code: dialect.ProtocolViolation, Message: "unexpected message", Fatal: true}
}

// lookAhead finds out whether a change is the last statement of its transaction. Then it can be
// repeated after a conflict. A client that waits for an answer has sent Sync or Flush.
func (c *session) lookAhead(s *statement) (err error) {
	c.last = false
	if c.block || s.reads() {
		return nil
	}
	if c.ahead, err = c.receive(); err == nil {
		_, c.last = c.ahead.(*pgproto3.Sync)
	}
	return err
}

// maxStatements bounds the prepared statements of a session.
const maxStatements = 10_000

func (c *session) parse(m *pgproto3.Parse) error {
	if len(c.statements) >= maxStatements {
		return dialect.Errorf(dialect.LimitExceeded, "too many prepared statements")
	}
	all, err := dialect.Tokens(m.Query)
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

func (c *session) bind(m *pgproto3.Bind) error {
	s := c.statements[m.PreparedStatement]
	if s == nil {
		return dialect.Errorf(dialect.InvalidStatement, "prepared statement %q does not exist", m.PreparedStatement)
	}
	if len(m.Parameters) != len(s.Params) {
		return dialect.Errorf(dialect.ProtocolViolation, "bind message supplies %d parameters, but prepared statement %q requires %d", len(m.Parameters), m.PreparedStatement, len(s.Params))
	}
	p := &portal{statement: s, formats: append([]int16(nil), m.ResultFormatCodes...)}
	for i, raw := range m.Parameters {
		format := int16(pgtype.TextFormatCode)
		switch {
		case len(m.ParameterFormatCodes) == 1:
			format = m.ParameterFormatCodes[0]
		case i < len(m.ParameterFormatCodes):
			format = m.ParameterFormatCodes[i]
		}
		value, err := c.decode(typeOr(s.Params[i], pgtype.TextOID), format, raw)
		if err != nil {
			return err
		}
		p.values = append(p.values, value)
	}
	if old := c.portals[m.DestinationPortal]; old != nil {
		old.close()
	}
	c.portals[m.DestinationPortal] = p
	c.backend.Send(&pgproto3.BindComplete{})
	return nil
}

func typeOr(oid, other uint32) uint32 {
	if oid == 0 {
		return other
	}
	return oid
}

func (c *session) describe(m *pgproto3.Describe) error {
	if m.ObjectType == 'P' {
		if k := c.cursors[m.Name]; k != nil {
			return c.describeCursor(k, nil)
		}
		p := c.portals[m.Name]
		if p == nil {
			return dialect.Errorf(dialect.InvalidCursor, "portal %q does not exist", m.Name)
		}
		return c.describePortal(p)
	}
	s := c.statements[m.Name]
	if s == nil {
		return dialect.Errorf(dialect.InvalidStatement, "prepared statement %q does not exist", m.Name)
	}
	params := make([]uint32, len(s.Params))
	for i, oid := range s.Params {
		params[i] = typeOr(oid, pgtype.TextOID)
	}
	c.backend.Send(&pgproto3.ParameterDescription{ParameterOIDs: params})
	return c.describePortal(&portal{statement: s, described: true})
}

func (c *session) describePortal(p *portal) error {
	if p.statement.tokens == nil {
		c.backend.Send(&pgproto3.NoData{})
		return nil
	}
	if p.statement.command != nil {
		if p.statement.verb == "FETCH" {
			k, _, err := c.fetched(p.statement)
			if err != nil {
				return err
			}
			return c.describeCursor(k, p.formats)
		} else if columns := commandColumns(p.statement); columns != nil {
			c.backend.Send(textColumns(columns...))
		} else {
			c.backend.Send(&pgproto3.NoData{})
		}
		return nil
	}
	if err := c.checkBlock(p.statement); err != nil {
		return err
	}
	if err := c.guarded(func(ctx context.Context) error { return c.open(ctx, p) }); err != nil {
		return err
	}
	c.backend.Send(c.rowDescription(p))
	if p.described {
		p.close()
	}
	return nil
}

func (c *session) rowDescription(p *portal) pgproto3.BackendMessage {
	if p.lite.ColumnCount() == 0 {
		return &pgproto3.NoData{}
	}
	fields := make([]pgproto3.FieldDescription, p.lite.ColumnCount())
	for i := range fields {
		size := int16(-1)
		if t := dialect.TypesByOID[p.columns[i]]; t != nil {
			size = int16(t.Size)
		}
		fields[i] = pgproto3.FieldDescription{
			Name: []byte(p.lite.ColumnName(i)), DataTypeOID: p.columns[i], DataTypeSize: size, TypeModifier: -1, Format: p.format(i),
		}
	}
	return &pgproto3.RowDescription{Fields: fields}
}

// checkBlock refuses statements after an error in a block.
func (c *session) checkBlock(s *statement) error {
	if c.failed && !endsBlock(s) {
		return dialect.Errorf(dialect.FailedTransaction, "current transaction is aborted, commands ignored until end of transaction block")
	}
	if c.settings["ledger.at"] != "latest" && s.command == nil {
		if slices.ContainsFunc(c.own, func(r relation) bool { return s.usesOwn(r.name) }) {
			return dialect.Errorf(dialect.NotSupported, "the network's own tables have no history; use SET ledger.at = latest")
		}
		if c.server.opts.Chain.UsesApplications(s.names) {
			return dialect.Errorf(dialect.NotSupported, "the tables of other applications have no history; use SET ledger.at = latest")
		}
	}
	if s.reads() {
		return nil
	}
	switch {
	case !c.changes:
		return errNoTables
	case c.role.readOnly:
		return dialect.Errorf(dialect.InsufficientRights, "the role %s may only read", c.role.name)
	case c.readOnly:
		return dialect.Errorf(dialect.ReadOnlyTransaction, "cannot execute %s in a read-only transaction", s.verb)
	}
	return nil
}

// open prepares the statement of a portal in SQLite.
func (c *session) open(ctx context.Context, p *portal) (err error) {
	if p.lite != nil {
		return nil
	}
	if err := c.view.Use(c.db.SQLite(), p.statement.mentions); err != nil {
		return err
	}
	if err := c.addShapes(p.statement.Shapes); err != nil {
		return err
	}
	if err := c.begin(ctx); err != nil {
		return err
	}
	prepare := c.db.Prepare
	if p.described { // without the effects on other transactions
		prepare = c.db.SQLite().Prepare
	}
	stmt, tail, err := prepare(p.statement.Translation.SQL)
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
	if c.last && !c.block && !c.executed && !p.statement.reads() {
		return c.guarded(func(ctx context.Context) error { return c.change(ctx, p) })
	}
	return c.guarded(func(ctx context.Context) error { return c.send(ctx, p, most) })
}

// change performs a change that is a transaction of its own. It repeats it after a conflict, so it
// keeps the rows until the end.
func (c *session) change(ctx context.Context, p *portal) error {
	for {
		var answer []pgproto3.BackendMessage
		if err := c.start(ctx, p); err != nil {
			return err
		}
		if p.simple && p.lite.ColumnCount() > 0 {
			answer = append(answer, c.rowDescription(p))
		}
		err := c.rows(p, func(values [][]byte) error {
			row := make([][]byte, len(values))
			for i, v := range values {
				row[i] = bytes.Clone(v)
			}
			answer = append(answer, &pgproto3.DataRow{Values: row})
			return nil
		})
		if err != nil {
			return err
		}
		tag := p.tag()
		p.close()
		err = c.commit(ctx)
		var state interface{ SQLState() string }
		if errors.As(err, &state) && state.SQLState() == dialect.SerializationFailure && ctx.Err() == nil {
			*p = portal{statement: p.statement, values: p.values, formats: p.formats, simple: p.simple}
			continue
		}
		if err != nil {
			return err
		}
		for _, m := range append(answer, &pgproto3.CommandComplete{CommandTag: []byte(tag)}) {
			c.backend.Send(m)
		}
		return nil
	}
}

// start begins or continues to run a portal.
func (c *session) start(ctx context.Context, p *portal) error {
	if !p.statement.reads() {
		if err := c.settle(p); err != nil {
			return err
		}
	}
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
	if p.stepped || p.finished || p.sent > 0 {
		return nil
	}
	return bindValues(p.lite, p.values)
}

// flushSize is the number of bytes after which rows are sent.
const flushSize = 64 << 10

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
		c.backend.Send(&pgproto3.DataRow{Values: values})
		return nil
	})
	if errors.Is(err, errSuspended) {
		c.backend.Send(&pgproto3.PortalSuspended{})
		return nil
	}
	if err != nil {
		return err
	}
	tag := p.tag()
	if p.simple {
		p.close()
	}
	return c.finish(ctx, tag)
}

var errSuspended = errors.New("the portal has more rows")

// rows calls f with each row, until f returns an error. The same row comes again then.
func (c *session) rows(p *portal, f func(values [][]byte) error) error {
	values := make([][]byte, p.lite.ColumnCount())
	buffer := make([]byte, 0, 1024) // not nil, which would be NULL
	unsent := 0
	for ; len(p.rest) > 0; p.rest = p.rest[1:] {
		if err := f(p.rest[0]); err != nil {
			return err
		}
		p.sent++
	}
	for p.stepped || !p.finished && p.lite.Step() {
		p.stepped = true
		buffer = buffer[:0]
		for i := range values {
			start := len(buffer)
			next, err := c.encode(p.lite, i, p.columns[i], p.format(i), buffer)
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
		if unsent += len(buffer); unsent > flushSize {
			unsent = 0
			if err := c.backend.Flush(); err != nil {
				return err
			}
		}
	}
	p.finished = true
	return p.lite.Err()
}

func (c *session) tooManyRows() error {
	return &dialect.Error{Code: dialect.LimitExceeded, Message: "the result has more than " + strconv.FormatInt(c.server.opts.MaxRows, 10) + " rows", Hint: "Use LIMIT, or raise " + c.role.setting("max_rows", c.role.limits.rows) + "."}
}

// tag returns the tag of a finished statement, such as "SELECT 5".
func (p *portal) tag() string {
	count := strconv.FormatInt(p.sent, 10)
	switch p.statement.verb {
	case "INSERT":
		return "INSERT 0 " + strconv.FormatInt(p.lite.Conn().Changes(), 10)
	case "UPDATE", "DELETE":
		return p.statement.verb + " " + strconv.FormatInt(p.lite.Conn().Changes(), 10)
	}
	return "SELECT " + count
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
