package dialect

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"
)

// SQLite understands most of PostgreSQL's SQL. The translator rewrites the rest:
//
//	PostgreSQL                        SQLite
//	value::text                       CAST(value AS TEXT)
//	amount * 2                        numeric_mul(amount, 2), if amount is NUMERIC
//	time > now() - interval '1 day'   time > time_add(now(), -1, '1 day')
//	a ~ 'b'                           regexp_like(a, 'b', '')
//	extract(hour FROM time)           date_part('hour', time)
//	count(*)                          count(*) AS "count"
//
// It knows clauses only by their keywords, and leaves it to SQLite to judge their order. It parses
// expressions in full, because a rewritten operator needs its operands, and because clients want to
// know the types of parameters and results before a statement runs. Two passes are made: the first
// one learns the types of the names that later parts of the statement define.
type Translator struct {
	Tokens  []Token
	At      int
	Columns map[string]uint32 // types by name, of the tables that the statement names, and of its aliases
	params  []uint32          // types; 0: unknown
	into    string            // the table of an INSERT
	targets []string          // its columns
	Filled  string            // the table of a CREATE TABLE AS
	Shapes  map[string]int    // see Translation.Shapes
	Added   []AddedConstraint
	inFrom  bool // the next function may return rows
	from    []source
	// bodyOnly ends the next clauses before ORDER BY and LIMIT, and before another SELECT.
	bodyOnly bool
	used     int                   // number of columns in the expressions so far
	scalars  map[string]expression // the columns of functions whose alias stands for the column, too
	computed map[string]bool       // the names that the statement gives to exact numbers; see exact
	list     *rowList              // the current list after SELECT
	Lookup   func(table string) []Attribute
	Trigger  func(name, table string) string // the name in SQLite of a trigger
	inBody   bool                            // of a trigger, where SQLite refuses schemas
}

// A Translation is a statement for SQLite.
type Translation struct {
	SQL     string
	Params  []uint32
	Results []expression      // of the outermost SELECT or RETURNING; a "*" stands for any number
	Columns map[string]uint32 // types by name
	// Shapes are the table functions that the statement needs; see rows.go. The name of each one is
	// the definition of its columns, and the value is their number.
	Shapes map[string]int
}

// An expression is translated. Unless stated otherwise, its zero fields mean that nothing is known.
type expression struct {
	sql      string
	OID      uint32
	Name     string   // that PostgreSQL gives the column
	param    int      // the expression is this parameter
	literal  string   // the expression is this number
	column   bool     // the expression is a column
	compound bool     // the expression has an operator
	weak     bool     // name is that of a type, and gives way to another one
	rows     *rowCall // the expression is a call in FROM that returns rows
}

// Translate translates one statement. known are the types of parameters that the client has chosen.
func Translate(all []Token, known []uint32, lookup func(table string) []Attribute) (Translation, error) {
	columns := make(map[string]uint32)
	(&Translator{Tokens: all, Columns: columns, Lookup: lookup}).learnTables()
	params, scalars := append([]uint32(nil), known...), make(map[string]expression)
	computed := make(map[string]bool)
	for pass := 1; ; pass++ {
		t := Translator{Tokens: all, Columns: columns, params: params, scalars: scalars, computed: computed, Lookup: lookup}
		sql, results, err := t.clauses()
		if err == nil && t.Peek().Kind != End {
			err = t.Unexpected()
		}
		if err != nil || pass == 2 {
			return Translation{sql, t.params, results, columns, t.Shapes}, err
		}
		params = t.params
	}
}

// learnTables notes the types of the columns of all tables that the statement names.
func (t *Translator) learnTables() {
	for _, token := range t.Tokens {
		if token.Kind == Word || token.Kind == Name {
			for _, a := range t.Lookup(token.Text) {
				t.Columns[a.Name] = a.OID
			}
		}
	}
}

// Peek returns the next token.
func (t *Translator) Peek() Token { return t.Tokens[t.At] }

func (t *Translator) ahead(n int) Token { return t.Tokens[min(t.At+n, len(t.Tokens)-1)] }

// Take returns the next token and moves on.
func (t *Translator) Take() Token {
	next := t.Tokens[t.At]
	if next.Kind != End {
		t.At++
	}
	return next
}

// Accept takes the next token if it is one of these.
func (t *Translator) Accept(texts ...string) bool {
	for _, s := range texts {
		if t.Peek().Is(s) {
			t.At++
			return true
		}
	}
	return false
}

// Expect takes the next token, which must be this one.
func (t *Translator) Expect(s string) error {
	if !t.Accept(s) {
		return t.Unexpected()
	}
	return nil
}

// Unexpected returns the error for the next token.
func (t *Translator) Unexpected() error {
	next := t.Peek()
	if next.Kind == End {
		return &Error{Code: SyntaxError, Message: "syntax error at end of input"}
	}
	return &Error{Code: SyntaxError, Message: fmt.Sprintf("syntax error at or near %q", next.Text), Position: next.At + 1}
}

// clauseWords begin or join clauses. Those that are reserved are never names.
var (
	reservedWords = WordSet(`all and as asc cross default desc distinct do else end except fetch for from full group having inner intersect into join left limit
		natural not offset on only or order outer returning right select then union using when where window with`)
	clauseWords = WordSet(`by conflict current delete exclude first following insert last materialized nothing nulls partition preceding range recursive replace
		row rows set unbounded update values`)
)

// beforeExpressions are the keywords that an expression follows.
var beforeExpressions = WordSet("where having by on set ,")

// afterBody are the keywords that may follow the body of a SELECT.
var afterBody = WordSet("order limit offset fetch union intersect except")

// afterFrom are the keywords that may follow the tables of a SELECT.
var afterFrom = WordSet("where group having window order limit offset fetch for union intersect except")

// WordSet returns the words of a text as a set.
func WordSet(list string) map[string]bool {
	set := make(map[string]bool)
	for _, w := range strings.Fields(list) {
		set[w] = true
	}
	return set
}

// clauses translates everything up to the end of the statement, or up to the bracket that closes a
// subquery. The results are those of the first SELECT, or of RETURNING.
func (t *Translator) clauses() (sql string, results []expression, err error) {
	var out []string
	emit := func(s string, e error) {
		out, err = append(out, s), e
	}
	limited, expects, bodyOnly := false, false, t.bodyOnly
	t.bodyOnly = false
	outer, joined, tables := t.list, "", false // joined: the source of a function in the list after SELECT
	t.list = nil
	defer func() { t.list = outer }()
	for err == nil {
		next := t.Peek()
		if joined != "" && (afterFrom[next.Text] && next.Kind == Word || next.Kind == End || next.Is(")") || next.Is(";")) {
			if next.Is("group") || next.Is("having") {
				return "", nil, Unsupported("functions that return rows, together with GROUP BY,")
			}
			if tables {
				emit(", "+joined, nil)
			} else {
				emit("FROM "+joined, nil)
			}
			joined = ""
		}
		wants := expects && !reservedWords[next.Text] && !next.Is("conflict")
		expects = beforeExpressions[next.Text]
		switch {
		case wants && next.Kind == Word:
			var e expression
			e, err = t.expression(0)
			emit(e.sql, err)
		case next.Kind == End, next.Is(")"), next.Is(";"), bodyOnly && afterBody[next.Text] && next.Kind == Word:
			return strings.Join(out, " "), results, nil
		case next.Is("select"), next.Is("returning"):
			t.Take()
			var items []expression
			head := next.Text
			if t.Accept("distinct") {
				if t.Peek().Is("on") {
					var sql string
					sql, items, err = t.distinctOn()
					if results == nil {
						results = items
					}
					emit(sql, err)
					continue
				}
				head += " distinct"
			}
			t.Accept("all")
			items, joined, err = t.resultsWithRows()
			tables = false
			if results == nil {
				results = items
			}
			emit(head+" "+join(items), err)
		case next.Is("from") && t.ahead(1).Is("only"), next.Is("update") && t.ahead(1).Is("only"):
			t.Take()
			t.Take()
			emit(next.Text, nil)
			emit(t.sources())
		case next.Is("into"):
			t.Take()
			emit("into", nil)
			emit(t.target())
		case next.Is("from"), next.Is("join"), next.Is("update") && len(out) == 0:
			t.Take()
			tables = true
			emit(next.Text, nil)
			emit(t.sources())
		case next.Is("with") && len(out) == 0:
			t.Take()
			emit(t.subqueriesWithNames())
		case next.Is("values"):
			t.Take()
			var row []expression
			var list string
			list, row, err = t.values()
			if results == nil {
				results = row
			}
			emit(list, err)
		case next.Is("order") && t.ahead(1).Is("by"):
			t.Take()
			t.Take()
			emit(t.orderBy(results))
		case next.Is("limit"), next.Is("offset"), next.Is("fetch"):
			if limited {
				return "", nil, t.Unexpected()
			}
			limited = true
			emit(t.limit())
		case next.Is("for") && (t.ahead(1).Is("update") || t.ahead(1).Is("share") || t.ahead(1).Is("no") || t.ahead(1).Is("key")):
			for next := t.Peek(); next.Kind != End && !next.Is(")") && !next.Is(";"); next = t.Peek() {
				t.Take() // the transaction is serializable anyway
			}
		case next.Is(","):
			t.Take()
			emit(",", nil)
		case next.Kind == Word && (reservedWords[next.Text] || clauseWords[next.Text]) && (reservedWords[next.Text] && next.Text != "left" && next.Text != "right" || !t.ahead(1).Is("(") || next.Is("by")):
			t.Take()
			emit(next.Text, nil)
		default:
			var e expression
			e, err = t.expression(0)
			emit(e.sql, err)
		}
	}
	return "", nil, err
}

func join(list []expression) string {
	parts := make([]string, len(list))
	for i, e := range list {
		parts[i] = e.sql
	}
	return strings.Join(parts, ", ")
}

// resultList translates the list after SELECT and gives each column the name that PostgreSQL gives
// it.
func (t *Translator) resultList() (items []expression, err error) {
	for {
		if next := t.Peek(); next.Is("from") || next.Kind == End || next.Is(")") || next.Is(";") {
			return nil, t.Unexpected()
		}
		if t.Accept("*") {
			items = append(items, expression{sql: "*", Name: "*"})
		} else {
			e, err := t.expression(0)
			if err != nil {
				return nil, err
			}
			if e.Name != "*" {
				alias := t.alias(&e)
				if e.OID == pgtype.NumericOID && !e.column {
					e.sql = inBrackets(e) + " COLLATE numeric"
					t.exact(e.Name)
				}
				e.sql += " AS " + alias
			}
			items = append(items, e)
		}
		if !t.Accept(",") {
			return items, nil
		}
	}
}

// alias takes the alias of a result, or makes one.
func (t *Translator) alias(e *expression) string {
	next := t.Peek()
	if t.Accept("as") {
		next = t.Peek()
		e.Name = t.Take().Text
	} else if next.Kind == Name || next.Kind == Word && !reservedWords[next.Text] {
		e.Name = t.Take().Text
	} else if e.Name == "" {
		e.Name = "?column?"
	}
	t.learn(e.Name, e.OID)
	return QuoteName(e.Name)
}

// learn notes the type of a name that the statement defines.
func (t *Translator) learn(name string, oid uint32) {
	if _, known := t.Columns[name]; !known && oid != 0 {
		t.Columns[name] = oid
		if oid == pgtype.NumericOID {
			t.exact(name)
		}
	}
}

// exact notes that a name stands for a computed exact number. Unlike the column of a table, such a
// value may be an integer or a text in SQLite, so comparisons have to convert it.
func (t *Translator) exact(name string) {
	if t.computed != nil {
		t.computed[name] = true
	}
}

// QuoteName returns a name in SQL.
func QuoteName(s string) string { return `"` + strings.ReplaceAll(s, `"`, `""`) + `"` }

// QuoteText returns a text in SQL.
func QuoteText(s string) string { return "'" + strings.ReplaceAll(s, "'", "''") + "'" }

// schemas are the schemas of PostgreSQL that SQLite knows under another name.
var schemas = map[string]string{publicSchema: "main"}

const publicSchema = "public"

// sources translates a list of tables.
func (t *Translator) sources() (string, error) {
	var out []string
	for {
		one, err := t.source()
		if err != nil {
			return "", err
		}
		out = append(out, one)
		if !t.Accept(",") {
			return strings.Join(out, ", "), nil
		}
	}
}

func (t *Translator) source() (string, error) {
	if t.Accept("lateral") && t.Accept("(") {
		return t.lateralSubquery()
	}
	if t.Accept("(") {
		outer := t.from
		t.from = nil
		inner, results, err := t.sourceInBrackets()
		if err != nil {
			return "", err
		}
		var named source
		if columns, err := t.expandStars(results, ""); err == nil {
			named = sourceOf("", columns)
		}
		t.from = outer
		return t.sourceAlias("("+inner+")", named)
	}
	path, last, err := t.TablePath()
	if err != nil {
		return "", err
	}
	if t.Peek().Is("(") && t.Lookup(last) == nil {
		return t.functionSource(last)
	}
	return t.sourceAlias(path, source{last, t.Lookup(last)})
}

// TablePath takes the name of a table. last is its last part.
func (t *Translator) TablePath() (path, last string, err error) {
	first := t.Take()
	if first.Kind != Word && first.Kind != Name {
		t.At--
		return "", "", t.Unexpected()
	}
	path, last = QuoteName(first.Text), first.Text
	for t.Accept(".") {
		if s, ok := schemas[first.Text]; ok {
			path = QuoteName(s)
		}
		last = t.Take().Text
		if path += "." + QuoteName(last); t.inBody && first.Is(publicSchema) {
			path = QuoteName(last)
		}
	}
	return path, last, nil
}

// sourceInBrackets translates a subquery or a join.
func (t *Translator) sourceInBrackets() (string, []expression, error) {
	var inner string
	var results []expression
	var err error
	used := t.used
	if next := t.Peek(); next.Is("select") || next.Is("with") || next.Is("values") {
		inner, results, err = t.clauses()
		if next.Is("values") && t.used > used {
			inner = namedValues(results) + inner
		}
	} else {
		var first, rest string
		if first, err = t.sources(); err == nil {
			rest, _, err = t.clauses()
			inner = first + " " + rest
		}
	}
	if err != nil {
		return "", nil, err
	}
	return inner, results, t.Expect(")")
}

// namedValues begins a VALUES list whose first row has columns. SQLite would name the results after
// them.
func namedValues(results []expression) string {
	items := make([]string, len(results))
	for i, e := range results {
		items[i] = "NULL AS " + QuoteName(e.Name)
	}
	return "SELECT " + strings.Join(items, ", ") + " WHERE FALSE UNION ALL "
}

// tableAlias takes the alias of a table, and the names that it gives the columns, if there are any.
func (t *Translator) tableAlias() (alias string, columns []string, err error) {
	next := t.Peek()
	if !t.Accept("as") && next.Kind != Name && (next.Kind != Word || reservedWords[next.Text] || next.Is("set")) {
		return "", nil, nil
	}
	alias = t.Take().Text
	if t.Peek().Is("(") && !t.ahead(1).Is("select") {
		columns, err = t.NameList()
	}
	return alias, columns, err
}

// sourceAlias takes the alias of a table or a subquery. from says what is known of its columns.
func (t *Translator) sourceAlias(sql string, from source) (string, error) {
	alias, names, err := t.tableAlias()
	switch {
	case err != nil:
		return "", err
	case alias != "":
		from.alias = alias
	}
	if len(names) > len(from.columns) {
		return "", Unsupported("column names in the alias of a table")
	}
	if len(names) > 0 {
		from.columns = slices.Clone(from.columns)
		selected := make([]string, len(from.columns))
		for i := range selected {
			c := &from.columns[i]
			selected[i] = QuoteName(c.Name)
			if i < len(names) {
				c.Name = names[i]
				selected[i] += " AS " + QuoteName(c.Name)
				t.learn(c.Name, c.OID)
			}
		}
		sql = fmt.Sprintf("(SELECT %s FROM %s)", strings.Join(selected, ", "), sql)
	}
	t.from = append(t.from, from)
	if alias == "" {
		return sql, nil
	}
	return sql + " AS " + QuoteName(alias), nil
}

// subqueriesWithNames translates what follows WITH.
func (t *Translator) subqueriesWithNames() (string, error) {
	out := "WITH "
	if t.Accept("recursive") {
		out += "RECURSIVE "
	}
	for {
		defined := t.Take()
		out += QuoteName(defined.Text)
		var names []string
		if t.Accept("(") {
			for !t.Accept(")") {
				if t.Peek().Kind == End {
					return "", t.Unexpected()
				}
				if next := t.Take(); !next.Is(",") {
					names = append(names, next.Text)
				}
			}
			quoted := make([]string, len(names))
			for i, n := range names {
				quoted[i] = QuoteName(n)
			}
			out += "(" + strings.Join(quoted, ", ") + ")"
		}
		out += " AS "
		if err := t.Expect("as"); err != nil {
			return "", err
		}
		if t.Accept("not") {
			out += "NOT "
		}
		if t.Accept("materialized") {
			out += "MATERIALIZED "
		}
		if err := t.Expect("("); err != nil {
			return "", err
		}
		inner, results, err := t.clauses()
		if err != nil {
			return "", err
		}
		for i := range min(len(names), len(results)) {
			t.learn(names[i], results[i].OID)
		}
		out += "(" + inner + ")"
		if err := t.Expect(")"); err != nil {
			return "", err
		}
		if !t.Accept(",") {
			return out, nil
		}
		out += ", "
	}
}

// target translates the table and the columns of an INSERT.
func (t *Translator) target() (string, error) {
	path, table, err := t.TablePath()
	if err != nil {
		return "", err
	}
	if t.Accept("as") {
		path += " AS " + QuoteName(t.Take().Text)
	}
	t.into, t.targets = table, t.Ordered(table)
	if !t.Peek().Is("(") || t.ahead(1).Is("select") {
		return path, nil
	}
	t.Take()
	t.targets = nil
	var quoted []string
	for {
		column := t.Take()
		t.targets, quoted = append(t.targets, column.Text), append(quoted, QuoteName(column.Text))
		if !t.Accept(",") {
			return path + " (" + strings.Join(quoted, ", ") + ")", t.Expect(")")
		}
	}
}

// Ordered returns the columns of a table.
func (t *Translator) Ordered(table string) (names []string) {
	for _, a := range t.Lookup(table) {
		names = append(names, a.Name)
	}
	return names
}

// values translates the rows of VALUES. The columns of an INSERT have types for their parameters.
func (t *Translator) values() (sql string, first []expression, err error) {
	var rows []string
	for {
		if err := t.Expect("("); err != nil {
			return "", nil, err
		}
		var row []string
		for i := 0; ; i++ {
			if t.Accept("default") {
				row = append(row, t.defaultOf(i))
				if !t.Accept(",") {
					break
				}
				continue
			}
			e, err := t.expression(0)
			if err != nil {
				return "", nil, err
			}
			if i < len(t.targets) {
				t.infer(e, t.Columns[t.targets[i]])
			}
			row = append(row, e.sql)
			if rows == nil {
				first = append(first, expression{OID: e.OID, Name: fmt.Sprintf("column%d", i+1)})
			}
			if !t.Accept(",") {
				break
			}
		}
		if err := t.Expect(")"); err != nil {
			return "", nil, err
		}
		rows = append(rows, "("+strings.Join(row, ", ")+")")
		if !t.Accept(",") {
			return "VALUES " + strings.Join(rows, ", "), first, nil
		}
	}
}

// defaultOf returns the default of a column of an INSERT. SQLite takes NULL for the next number of
// a serial column.
func (t *Translator) defaultOf(column int) string {
	for _, a := range t.Lookup(t.into) {
		if column < len(t.targets) && a.Name == t.targets[column] && a.Fallback != "" {
			return "(" + a.Fallback + ")"
		}
	}
	return "NULL"
}

// orderBy translates the terms of ORDER BY.
func (t *Translator) orderBy(results []expression) (string, error) {
	var out []string
	for {
		e, err := t.expression(0)
		if err != nil {
			return "", err
		}
		if place, err := strconv.Atoi(e.literal); err == nil && place > 0 && place <= len(results) {
			e.OID, e.column = results[place-1].OID, results[place-1].column
		}
		term := e.sql
		if e.OID == pgtype.NumericOID && !e.column {
			term += " COLLATE numeric"
		}
		direction := t.direction()
		if e.column && neverNull[e.Name] {
			direction, _, _ = strings.Cut(direction, " NULLS")
		}
		out = append(out, term+direction)
		if !t.Accept(",") {
			return "ORDER BY " + strings.Join(out, ", "), nil
		}
	}
}

// neverNull are the columns by which the tables of package chain are sorted. SQLite asks a virtual
// table for a sorted result only if the term says nothing of NULL.
var neverNull = WordSet("number block_number log_index transaction_index lsn")

// limit translates LIMIT, OFFSET and FETCH, which may come in any order.
func (t *Translator) limit() (string, error) {
	limit, offset := "-1", ""
	for {
		switch {
		case t.Accept("limit"):
			if t.Accept("all") {
				continue
			}
			e, err := t.expression(0)
			if err != nil {
				return "", err
			}
			t.infer(e, pgtype.Int8OID)
			limit = e.sql
		case t.Accept("offset"):
			e, err := t.expression(0)
			if err != nil {
				return "", err
			}
			t.infer(e, pgtype.Int8OID)
			offset = " OFFSET " + e.sql
			t.Accept("rows", "row")
		case t.Accept("fetch"):
			t.Accept("first", "next")
			limit = "1"
			if !t.Peek().Is("row") && !t.Peek().Is("rows") {
				e, err := t.expression(20)
				if err != nil {
					return "", err
				}
				limit = e.sql
			}
			t.Accept("rows", "row")
			if err := t.Expect("only"); err != nil {
				return "", err
			}
		default:
			return "LIMIT " + limit + offset, nil
		}
	}
}

// infer notes the type of a parameter.
func (t *Translator) infer(e expression, oid uint32) {
	if e.param == 0 || oid == 0 {
		return
	}
	if t.params[e.param-1] == 0 {
		t.params[e.param-1] = oid
	}
}
