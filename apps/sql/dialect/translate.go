package dialect

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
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
// know the types of parameters and results before a statement runs. It makes several passes: each
// one learns the types of the names that later parts of the statement define.
type Translator struct {
	Tokens []Token
	At     int
	Lookup func(table string) []Attribute // by "table" or "schema.table"

	// Results beside the SQL.
	Shapes map[string]int // see Translation.Shapes

	// What one pass leaves to the next.
	Columns map[string]uint32     // types by name alone, for columns that no scope has
	params  []uint32              // types; 0: unknown
	scopes  map[int]*scope        // by their first token
	common  map[int][]Attribute   // the types of the results of UNION and VALUES, by their first token
	scalars map[string]expression // the columns of functions whose alias stands for the column, too
	words   map[string]bool       // see has

	// The state of a pass.
	scope      *scope
	from       []source               // the tables that a * stands for
	subqueries map[string][]Attribute // of WITH, by name
	list       *rowList               // the current list after SELECT
	types      []uint32               // of all results so far
	used       int                    // number of columns in the expressions so far
	next       branches               // what the context demands of the next clauses
	bodyOnly   bool                   // the next clauses end before ORDER BY, LIMIT or another SELECT
	inFrom     bool                   // the next function may return rows
}

// A Translation is a statement for SQLite.
type Translation struct {
	SQL     string
	Params  []uint32
	Results []expression      // of the outermost SELECT; a "*" stands for any number
	Columns map[string]uint32 // types by name
	// Shapes are the table functions that the statement needs; see rows.go. The name of each one is
	// the definition of its columns, and the value is their number.
	Shapes map[string]int
}

// An expression is translated. Unless stated otherwise, its zero fields mean that nothing is known.
type expression struct {
	sql      string
	OID      uint32
	Name     string       // that PostgreSQL gives the column
	param    int          // the expression is this parameter
	literal  string       // the expression is this number
	column   bool         // the expression is a stored column, which has an affinity and a collation
	quoted   bool         // the expression is a text in quotes, which takes the type of its context
	caseless bool         // see Attribute.Caseless
	notNull  bool         // but for outer joins
	fields   []expression // the expression is a row of these
	compound bool         // the expression has an operator
	weak     bool         // name is a type's name, and gives way to another one
	rows     *rowCall     // the expression is a call in FROM that returns rows
}

// Translate translates one statement. known are the types of parameters that the client has chosen.
func Translate(all []Token, known []uint32, lookup func(table string) []Attribute) (Translation, error) {
	t := Translator{Tokens: all, Columns: make(map[string]uint32), params: slices.Clone(known), Lookup: lookup}
	sql, results, err := t.statement()
	if err == nil && t.Peek().Kind != End {
		err = t.Unexpected()
	}
	return Translation{sql, t.params, results, t.Columns, t.Shapes}, err
}

// maxPasses bounds the passes over a statement. A type passes at least one level of subqueries in
// each.
const maxPasses = 32

// statement translates a query, until a pass learns nothing new.
func (t *Translator) statement() (sql string, results []expression, err error) {
	t.learnTables()
	t.words = nil
	t.scalars, t.subqueries = make(map[string]expression), make(map[string][]Attribute)
	t.scopes, t.common = make(map[int]*scope), make(map[int][]Attribute)
	start, given := t.At, slices.Clone(t.params)
	var before []uint32
	for pass := range maxPasses {
		t.At, t.from, t.Shapes, t.types = start, nil, nil, nil
		if pass == 1 && len(t.scopes) > 1 {
			t.params = given // the first pass has only guessed the types of the subqueries' columns
		}
		clear(t.subqueries)
		if sql, results, err = t.clauses(); err != nil {
			return "", nil, err
		}
		learned := append(t.types, t.params...)
		if pass > 0 && slices.Equal(learned, before) {
			return sql, results, nil
		}
		before = learned
	}
	return "", nil, Errorf(LimitExceeded, "the subqueries are nested too deeply")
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

// Advance takes n tokens, or all that remain.
func (t *Translator) Advance(n int) { t.At = min(t.At+n, len(t.Tokens)-1) }

// has reports whether the statement has one of these keywords.
func (t *Translator) has(words ...string) bool {
	if t.words == nil {
		t.words = make(map[string]bool)
		for _, k := range t.Tokens {
			if k.Kind == Word {
				t.words[k.Text] = true
			}
		}
	}
	return slices.ContainsFunc(words, func(w string) bool { return t.words[w] })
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
	clauseWords = WordSet(`between by conflict current delete exclude first following insert last materialized nothing nulls partition preceding range recursive replace
		row rows set unbounded update values`)
)

// beforeExpressions are the keywords that an expression follows.
var beforeExpressions = WordSet("where having on ,")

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
// subquery. The results are those of the first SELECT.
func (t *Translator) clauses() (sql string, results []expression, err error) {
	var out []string
	emit := func(s string, e error) {
		out, err = append(out, s), e
	}
	limited, expects, bodyOnly := false, false, t.bodyOnly
	t.bodyOnly = false
	outer, joined, tables := t.list, "", false // joined: the source of a function in the list after SELECT
	t.list = nil
	enclosing := t.scope
	rows := t.newBranches()
	defer func() { t.list, t.scope = outer, enclosing }()
	for err == nil {
		next := t.Peek()
		ends := next.Kind == End || next.Is(")") || next.Is(";")
		if joined != "" && (afterFrom[next.Text] && next.Kind == Word || ends) {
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
		if next.Is("left") && t.scope != nil {
			t.scope.optional = true
		}
		wants := expects && !reservedWords[next.Text] && !next.Is("conflict")
		expects = beforeExpressions[next.Text]
		switch {
		case wants && next.Kind == Word:
			var e expression
			e, err = t.expression(0)
			emit(e.sql, err)
		case ends, bodyOnly && afterBody[next.Text] && next.Kind == Word:
			return strings.Join(out, " "), results, nil
		case next.Is("select"):
			t.enter(enclosing)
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
			if t.has("union", "intersect", "except") {
				items = t.withoutStars(items)
			}
			if results == nil {
				results = items
			}
			t.addBranch(rows, items)
			emit(head+" "+selectList(items), err)
		case next.Is("into"):
			return "", nil, Unsupported("SELECT INTO statements")
		case next.Is("from"), next.Is("join"):
			t.Take()
			t.Accept("only")
			tables = true
			emit(next.Text, nil)
			emit(t.sources())
		case next.Is("window"):
			t.Take()
			emit(t.namedWindows())
		case (next.Is("group") || next.Is("partition")) && t.ahead(1).Is("by"):
			t.Advance(2)
			emit(next.Text+" by", nil)
			emit(t.groupBy())
		case next.Is("with") && len(out) == 0:
			t.Take()
			emit(t.subqueriesWithNames())
		case next.Is("values"):
			t.Take()
			var row []expression
			var list string
			list, row, err = t.values(rows)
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

// values translates the rows of VALUES.
func (t *Translator) values(b *branches) (sql string, first []expression, err error) {
	var rows []string
	for {
		if err := t.Expect("("); err != nil {
			return "", nil, err
		}
		row, items, err := t.valueRow(b)
		if rows == nil {
			first = items
		}
		if rows = append(rows, row); err != nil || !t.Accept(",") {
			return "VALUES " + strings.Join(rows, ", "), first, err
		}
	}
}

// valueRow translates the rest of a row in brackets.
func (t *Translator) valueRow(b *branches) (sql string, items []expression, err error) {
	for i := 0; i == 0 || t.Accept(","); i++ {
		e, err := t.expression(0)
		if err != nil {
			return "", nil, err
		}
		e.Name = "column" + strconv.Itoa(i+1)
		items = append(items, e)
	}
	t.addBranch(b, items)
	return "(" + joinCollated(items) + ")", items, t.Expect(")")
}

func join(list []expression) string {
	parts := make([]string, len(list))
	for i, e := range list {
		parts[i] = e.sql
	}
	return strings.Join(parts, ", ")
}

func joinCollated(list []expression) string {
	parts := make([]string, len(list))
	for i, e := range list {
		parts[i] = e.collated()
	}
	return strings.Join(parts, ", ")
}

// branches are the parts of a UNION, or the rows of VALUES. Their columns get common types.
type branches struct {
	start  int         // token
	wanted []Attribute // by the context, or else by the previous pass
	found  []Attribute
	first  func([]expression) // learns the results of the first branch; may be nil
}

func (t *Translator) newBranches() *branches {
	b := t.next
	if t.next, b.start = (branches{}), t.At; b.wanted == nil {
		b.wanted = t.common[t.At]
	}
	return &b
}

// addBranch notes the types of a branch's results, and converts them in place.
func (t *Translator) addBranch(b *branches, items []expression) {
	if b.first != nil {
		b.first(items)
		b.first = nil
	}
	first := b.found == nil
	for i, e := range items {
		if e.Name == "*" {
			break
		}
		if i == len(b.found) {
			b.found = append(b.found, Attribute{})
		}
		b.found[i].OID = wider(b.found[i].OID, e.OID)
		if i < len(b.wanted) {
			items[i] = t.assign(e, b.wanted[i])
		}
		t.types = append(t.types, e.OID, items[i].OID)
	}
	if !first && t.common != nil {
		t.common[b.start] = b.found
	}
}

// selectList returns the results with their names.
func selectList(items []expression) string {
	parts := make([]string, len(items))
	for i, e := range items {
		if parts[i] = e.sql; e.Name != "*" {
			parts[i] = e.collated() + " AS " + QuoteName(e.Name)
		}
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
				t.alias(&e)
			}
			items = append(items, e)
		}
		if !t.Accept(",") {
			return items, nil
		}
	}
}

// alias takes the alias of a result, or makes one.
func (t *Translator) alias(e *expression) {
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
}

// learn notes the type of a name that the statement defines.
func (t *Translator) learn(name string, oid uint32) {
	if _, known := t.Columns[name]; !known && oid != 0 {
		t.Columns[name] = oid
	}
}

// QuoteName returns a name in SQL.
func QuoteName(s string) string { return `"` + strings.ReplaceAll(s, `"`, `""`) + `"` }

// QuoteText returns a text in SQL.
func QuoteText(s string) string { return "'" + strings.ReplaceAll(s, "'", "''") + "'" }
