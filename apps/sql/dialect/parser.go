package dialect

import (
	"cmp"
	"fmt"

	"ledgerd/apps/sql/functions"
)

// A Parser moves through the tokens of a statement, of which the last is an end. Sessions use it for
// the commands that they perform themselves.
type Parser struct {
	Tokens []Token
	At     int

	depth   int
	closers map[int]int // the place of the closing bracket for each opening one
}

// Peek returns the next token.
func (p *Parser) Peek() Token { return p.Tokens[p.At] }

func (p *Parser) ahead(n int) Token { return p.Tokens[min(p.At+n, len(p.Tokens)-1)] }

// advance takes n tokens, or all that remain.
func (p *Parser) advance(n int) { p.At = min(p.At+n, len(p.Tokens)-1) }

// Take returns the next token and moves on.
func (p *Parser) Take() Token {
	defer p.advance(1)
	return p.Peek()
}

// Accept takes the next token if it is one of these.
func (p *Parser) Accept(texts ...string) bool { return p.Peek().Is(texts...) && p.Take().Kind != End }

// Expect takes the next token, which must be this one.
func (p *Parser) Expect(s string) error {
	if !p.Accept(s) {
		return p.Unexpected()
	}
	return nil
}

// Unexpected returns the error for the next token.
func (p *Parser) Unexpected() error {
	next := p.Peek()
	if next.Kind == End {
		return &Error{Code: SyntaxError, Message: "syntax error at end of input"}
	}
	return &Error{Code: SyntaxError, Message: fmt.Sprintf("syntax error at or near %.100q", next.Text), Position: next.At + 1}
}

// check ends the translation at the next token, unless ok is true. PostgreSQL's grammar of queries is
// much larger, so only an early end is certainly a mistake.
func (p *Parser) check(ok bool) {
	if next := p.Peek(); !ok && next.Kind != End {
		panic(failure{&Error{Code: NotSupported, Message: fmt.Sprintf("wrong or unsupported syntax at or near %.100q", next.Text), Position: next.At + 1}})
	} else if !ok {
		panic(failure{p.Unexpected()})
	}
}

// need takes these tokens, one after the other.
func (p *Parser) need(texts ...string) {
	for _, s := range texts {
		p.check(p.Accept(s))
	}
}

// maxDepth bounds the nesting of a statement, and so the stacks of this package and of SQLite.
const maxDepth = 200

// descend counts a level of nesting until the returned function is called.
func descend(depth *int) (ascend func()) {
	if *depth++; *depth > maxDepth {
		panic(errorf(TooComplex, "the statement is nested more than %d levels deep", maxDepth))
	}
	return func() { *depth-- }
}

// list parses items with commas between them.
func list[T any](p *Parser, item func() T) []T {
	all := []T{item()}
	for p.Accept(",") {
		all = append(all, item())
	}
	return all
}

// enclosed parses something in brackets.
func enclosed[T any](p *Parser, inner func() T) T {
	p.need("(")
	result := inner()
	p.need(")")
	return result
}

func (t Token) isName() bool {
	return t.Kind == Name || t.Kind == Word && cmp.Or(functions.Keywords[t.Text], "C") == "C"
}

func (p *Parser) name() string {
	p.check(p.Peek().isName())
	return p.Take().Text
}

// label takes a name that may be any keyword.
func (p *Parser) label() string {
	p.check(p.Peek().Kind == Word || p.Peek().Kind == Name)
	return p.Take().Text
}

// path takes names with dots between them. It leaves a final .*.
func (p *Parser) path() []string {
	names := []string{p.label()}
	for !p.ahead(1).Is("*") && p.Accept(".") {
		names = append(names, p.label())
	}
	return names
}

// columnNames takes the names in brackets after an alias, if there are any.
func (p *Parser) columnNames() []string {
	if !p.Peek().Is("(") {
		return nil
	}
	return enclosed(p, func() []string { return list(p, p.name) })
}

// A query is a SELECT, VALUES or a set operation.
type query struct {
	with      []*table // with an alias and a subquery
	recursive bool

	operation   string // such as "union all"
	left, right *query
	rows        [][]*node // of VALUES

	distinct      bool
	distinctOn    []*node
	targets       []target
	from          []*table
	where, having *node
	groups        []*node
	windows       map[string]*window

	order         []sortKey
	limit, offset *node
}

// A target is an item after SELECT.
type target struct {
	*node
	alias string
}

type sortKey struct {
	*node
	descending, nullsFirst bool
}

// A table is an item after FROM: a name, a subquery, a call or a join.
type table struct {
	path       []string
	query      *query
	call       *node
	lateral    bool
	ordinality bool
	hint       string // MATERIALIZED or NOT MATERIALIZED, in WITH
	alias      string
	columns    []string

	join        string // inner, left, right or full
	left, right *table
	on          *node
	using       []string
}

func (p *Parser) statement() *query {
	p.closers = make(map[int]int)
	var open []int
	for i, t := range p.Tokens {
		if t.Is("(") {
			open = append(open, i)
		} else if last := len(open) - 1; t.Is(")") && last >= 0 {
			p.closers[open[last]], open = i, open[:last]
		}
	}
	q := p.query()
	p.check(p.Peek().Kind == End)
	return q
}

// atSubquery reports whether the next token opens a query, and not a list that begins with one.
func (p *Parser) atSubquery() bool {
	n := 0
	for ; p.ahead(n).Is("("); n++ {
		after := p.ahead(max(0, p.closers[p.At+n]-p.At) + 1)
		if n > 0 && !after.Is(")", "union", "intersect", "except", "order", "limit", "offset", "fetch") {
			return false
		}
	}
	return n > 0 && (p.ahead(n).Is("select", "with") || p.ahead(n).Is("values") && p.ahead(n+1).Is("("))
}

func (p *Parser) query() *query {
	defer descend(&p.depth)()
	var with []*table
	recursive := false
	if p.Accept("with") {
		recursive = p.Accept("recursive")
		with = list(p, p.namedQuery)
	}
	q := p.operations([]string{"union", "except"}, func() *query { return p.operations([]string{"intersect"}, p.simpleQuery) })
	if with != nil {
		p.check(q.with == nil)
		q.with, q.recursive = with, recursive
	}
	if q.order == nil {
		q.order = p.orderBy()
	}
	for p.rowCount(q) {
	}
	return q
}

func (p *Parser) namedQuery() *table {
	t := &table{alias: p.name(), columns: p.columnNames()}
	if p.need("as"); p.Accept("not") {
		p.need("materialized")
		t.hint = "NOT MATERIALIZED "
	} else if p.Accept("materialized") {
		t.hint = "MATERIALIZED "
	}
	t.query = enclosed(p, p.query)
	return t
}

func (p *Parser) operations(words []string, operand func() *query) *query {
	q := operand()
	for p.Peek().Is(words...) {
		q = &query{operation: p.Take().Text, left: q}
		if q.operation == "union" && p.Accept("all") {
			q.operation += " all"
		} else {
			p.Accept("distinct")
		}
		q.right = operand()
	}
	return q
}

// rowCount takes one of LIMIT, OFFSET and FETCH.
func (p *Parser) rowCount(q *query) bool {
	switch {
	case q.limit == nil && p.Accept("limit"):
		if q.limit = (&node{kind: nullNode}); !p.Accept("all") {
			q.limit = p.expression()
		}
	case q.offset == nil && p.Peek().Is("offset") && p.ahead(2).Is("row", "rows"):
		p.advance(1)
		q.offset = p.primary()
		p.advance(1)
	case q.offset == nil && p.Accept("offset"):
		q.offset = p.expression()
	case q.limit == nil && p.Accept("fetch"):
		p.check(p.Accept("first", "next"))
		if q.limit = (&node{kind: numberNode, text: "1"}); !p.Peek().Is("row", "rows") {
			q.limit = p.primary()
		}
		p.check(p.Accept("row", "rows") && p.Accept("only"))
	default:
		return false
	}
	return true
}

func (p *Parser) orderBy() []sortKey {
	if !p.Accept("order") {
		return nil
	}
	p.need("by")
	return list(p, func() sortKey {
		key := sortKey{node: p.expression()}
		if key.kind == collateNode && key.text == "C" { // sorts as the default
			key.text = "default"
		}
		key.descending = !p.Accept("asc") && p.Accept("desc")
		if key.nullsFirst = key.descending; p.Accept("nulls") {
			key.nullsFirst = p.Peek().Is("first")
			p.check(p.Accept("first", "last"))
		}
		return key
	})
}

func (p *Parser) simpleQuery() *query {
	q := new(query)
	if p.Peek().Is("(") {
		return enclosed(p, p.query)
	} else if p.Accept("values") {
		q.rows = list(p, func() []*node { return enclosed(p, p.expressions) })
		return q
	}
	if p.need("select"); p.Peek().Kind == End || p.Peek().Is("all") && p.ahead(1).Kind == End {
		panic(refuse("queries without columns"))
	}
	if q.distinct = !p.Accept("all") && p.Accept("distinct"); q.distinct && p.Accept("on") {
		q.distinct, q.distinctOn = false, enclosed(p, p.expressions)
	}
	if q.targets = list(p, p.target); p.Accept("from") {
		q.from = list(p, p.joins)
	}
	if p.Accept("where") {
		q.where = p.expression()
	}
	if p.Accept("group") {
		p.need("by")
		q.groups = p.expressions()
	}
	if p.Accept("having") {
		q.having = p.expression()
	}
	q.windows = make(map[string]*window)
	for more := p.Accept("window"); more; more = p.Accept(",") {
		p.check(q.windows[p.Peek().Text] == nil)
		name := p.name()
		p.need("as")
		q.windows[name] = enclosed(p, p.window)
		p.check(q.windows[name].base == "")
	}
	return q
}

func (p *Parser) target() target {
	if p.Accept("*") {
		return target{node: &node{kind: starNode}}
	}
	t := target{node: p.expression()}
	needsAs := p.Peek().Is("char", "character", "day", "filter", "hour", "minute", "month", "over", "precision", "second", "varying", "within", "without", "year")
	if p.Accept("as") || p.Peek().isName() && !needsAs {
		t.alias = p.label()
	}
	return t
}

func (p *Parser) joins() *table {
	t := p.table()
	for p.Peek().Is("join", "inner", "left", "right", "full", "cross") {
		t = &table{join: "inner", left: t}
		cross := p.Accept("cross")
		if !cross && !p.Accept("inner") && !p.Peek().Is("join") {
			t.join = p.Take().Text
			p.Accept("outer")
		}
		p.need("join")
		switch t.right = p.table(); {
		case cross:
		case p.Accept("using"):
			t.using = p.columnNames()
			p.check(t.using != nil)
		default:
			p.need("on")
			t.on = p.expression()
		}
	}
	return t
}

func (p *Parser) table() *table {
	defer descend(&p.depth)()
	t := &table{lateral: p.Accept("lateral")}
	switch start := p.At; {
	case p.atSubquery():
		if t.query = enclosed(p, p.query); !p.Peek().Is("as") && !p.Peek().isName() {
			panic(errorf(SyntaxError, "subquery in FROM must have an alias"))
		}
	case p.Peek().Is("(") && !t.lateral:
		t = enclosed(p, p.joins)
		p.check(t.join != "")
		return t
	default:
		p.check(p.Peek().isName())
		if t.path = p.path(); p.Peek().Is("(") {
			p.At = start
			t.call, t.ordinality = p.primary(), p.Accept("with")
		}
		p.check((t.call != nil && t.call.over == nil || t.call == nil && !t.lateral) && (!t.ordinality || p.Accept("ordinality")))
	}
	if p.Accept("as") || p.Peek().isName() {
		t.alias, t.columns = p.name(), p.columnNames()
	}
	return t
}
