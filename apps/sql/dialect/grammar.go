package dialect

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"ledgerd/apps/sql/functions"
)

// A node is an expression as the client wrote it. The parser turns special syntax into calls and
// operators where PostgreSQL's parser does.
type node struct {
	kind  nodeKind
	text  string
	name  string // of the result's column; "": see nameOf
	args  []*node
	path  []string
	query *query
	typ   *functions.Type

	between        bool // the AND stands for BETWEEN
	distinct, star bool // of a call
	order          []sortKey
	filter         *node
	over           *window
}

type nodeKind int

const (
	nullNode       nodeKind = iota
	numberNode              // text
	textNode                // text
	parameterNode           // text
	columnNode              // path
	starNode                // path.*
	translatedNode          // stands for a column of *, and is never translated
	operatorNode            // text is the operator, or a name of the table that begins with a dot
	callNode                // text(args)
	castNode                // args[0]::typ(args[1:])
	collateNode             // args[0] COLLATE text
	logicNode               // text is AND or OR
	testNode                // text is SQL with a %s for the boolean args[0]
	isNullNode              // args[0] text
	distinctNode            // args[0] text args[1]
	caseNode                // pairs of WHEN and THEN, and then ELSE
	commonNode              // text(args), where all arguments get one type
	nullifNode
	rowNode
	inNode       // args[0] IN (args[1:])
	anyNode      // args[0] text ANY (args[1]), or ANY (query)
	subqueryNode // text is "", "exists" or "array"
)

type window struct {
	base      string
	partition []*node
	order     []sortKey
	frame     string // in SQL
	offsets   bool   // the frame has some
}

func operator(op string, args ...*node) *node { return &node{kind: operatorNode, text: op, args: args} }

func call(name string, args ...*node) *node {
	return &node{kind: callNode, text: name, name: name, args: args}
}

// listed refuses an unknown name early, because its arguments may have a meaning of their own.
func listed(name string) string {
	if _, ok := functions.KindOf(name); !ok {
		panic(refuse("operators and functions such as %s", name))
	}
	return name
}

func literal(text string) *node { return &node{kind: textNode, text: text} }

func cast(n *node, to *functions.Type) *node { return &node{kind: castNode, typ: to, args: []*node{n}} }

func not(n *node) *node { return &node{kind: testNode, text: "(NOT %s)", args: []*node{n}} }

// logic keeps a chain of AND or OR flat.
func logic(op string, left, right *node) *node {
	if left.kind != logicNode || left.text != op || left.between {
		left = &node{kind: logicNode, text: op, args: []*node{left}}
	}
	left.args = append(left.args, right)
	return left
}

// The precedence of operators, from PostgreSQL's manual, section 4.1.6.
const (
	precOr = iota + 1
	precAnd
	precNot
	precIs
	precCompare
	precIn
	precOther
	precAdd
	precMultiply
	precPower
	precZone
	precCollate
	precSign
)

var precedences = map[string]int{
	"or": precOr, "and": precAnd, "is": precIs, "isnull": precIs, "notnull": precIs,
	"=": precCompare, "<": precCompare, ">": precCompare, "<=": precCompare, ">=": precCompare, "<>": precCompare, "!=": precCompare,
	"in": precIn, "between": precIn, "like": precIn, "ilike": precIn, "not": precIn, "operator": precOther,
	"+": precAdd, "-": precAdd, "*": precMultiply, "/": precMultiply, "%": precMultiply, "^": precPower, "at": precZone, "collate": precCollate,
}

// precedence returns the next token's precedence, 0 if it is no operator.
func (p *Parser) precedence() int {
	switch next := p.Peek(); {
	case next.Is("at") && !p.ahead(1).Is("time"):
		return 0
	case next.Kind == Symbol && isOperator(next.Text[0]):
		return cmp.Or(precedences[next.Text], precOther)
	case next.Kind == Word:
		return precedences[next.Text]
	}
	return 0
}

func (p *Parser) expression() *node    { return p.above(0) }
func (p *Parser) expressions() []*node { return list(p, p.expression) }

// above parses an expression whose operators bind more strongly than a precedence.
func (p *Parser) above(precedence int) *node {
	defer descend(&p.depth)()
	n := p.operand()
	for p.precedence() > precedence {
		n = p.infix(n)
	}
	return n
}

// last is above for the last operand of an operator. Comparisons cannot be chained, as in a < b < c.
func (p *Parser) last(precedence int) *node {
	n := p.above(precedence)
	p.check(p.precedence() != precedence || precedence > precIn)
	return n
}

func (p *Parser) operand() *node {
	switch {
	case p.Accept("not"):
		return not(p.above(precNot))
	case p.Accept("+"):
		return operator("+", p.above(precSign))
	case p.Accept("-"):
		n := p.above(precSign)
		if n.kind != numberNode {
			return operator("-", n)
		}
		n.text = strings.TrimPrefix("-"+n.text, "--")
		return n
	}
	n := p.primary()
	for p.Accept("::") {
		n = p.typed(n)
	}
	return n
}

func (p *Parser) infix(left *node) *node {
	precedence, op := p.precedence(), p.Take().Text
	switch op {
	case "and", "or":
		return logic(strings.ToUpper(op), left, p.above(precedence))
	case "isnull", "notnull":
		return &node{kind: isNullNode, text: op, args: []*node{left}}
	case "is":
		return p.is(left)
	case "not":
		p.check(p.Peek().Is("in", "between", "like", "ilike"))
		return not(p.infix(left))
	case "in":
		if p.atSubquery() {
			return p.quantified(left, "=")
		}
		return &node{kind: inNode, args: append([]*node{left}, enclosed(p, p.expressions)...)}
	case "between":
		low := operator(">=", left, p.above(precIn))
		p.need("and")
		return &node{kind: logicNode, text: "AND", args: []*node{low, operator("<=", left, p.last(precIn))}, between: true}
	case "like", "ilike":
		pattern := p.last(precIn)
		if p.Accept("escape") {
			pattern = call("like_escape", pattern, p.last(precIn))
		}
		return operator(map[string]string{"like": "~~", "ilike": "~~*"}[op], left, pattern)
	case "at":
		p.need("time", "zone")
		return call("timezone", p.above(precZone), left)
	case "collate":
		return &node{kind: collateNode, text: p.builtIn(), args: []*node{left}}
	case "operator":
		p.need("(", "pg_catalog", ".")
		p.check(p.Peek().Kind == Symbol && p.precedence() > 0)
		op = p.Take().Text
		p.need(")")
	}
	if op == "!=" {
		op = "<>"
	}
	if opposite := opposites[op]; opposite != "" && p.Accept("any", "some") {
		return p.quantified(left, op)
	} else if opposite != "" && p.Accept("all") {
		return not(p.quantified(left, opposite))
	}
	return operator(listed(op), left, p.last(precedence))
}

var opposites = map[string]string{"=": "<>", "<>": "=", "<": ">=", ">=": "<", ">": "<=", "<=": ">"}

func (p *Parser) quantified(left *node, op string) *node {
	if p.atSubquery() {
		return &node{kind: anyNode, text: op, args: []*node{left}, query: enclosed(p, p.query)}
	}
	return &node{kind: anyNode, text: op, args: []*node{left, enclosed(p, p.expression)}}
}

func (p *Parser) is(left *node) *node {
	is := "IS"
	if p.Accept("not") {
		is = "IS NOT"
	}
	if p.Accept("null") {
		return &node{kind: isNullNode, text: is + " NULL", args: []*node{left}}
	} else if p.Peek().Is("true", "false", "unknown") {
		truth := map[string]string{"true": " 1)", "false": " 0)", "unknown": " NULL)"}[p.Take().Text]
		return &node{kind: testNode, text: "(%s " + is + truth, args: []*node{left}}
	}
	p.need("distinct", "from")
	return &node{kind: distinctNode, text: is + " DISTINCT FROM", args: []*node{left, p.last(precIs)}}
}

// builtIn takes a name that may have the schema pg_catalog.
func (p *Parser) builtIn() string {
	if p.Accept("pg_catalog") {
		p.need(".")
	}
	return p.label()
}

// typeWords are the names of types in the grammar.
var typeWords = map[string]string{
	"smallint": "int2", "int": "int4", "integer": "int4", "bigint": "int8", "real": "float4", "float": "float8", "double": "float8",
	"decimal": "numeric", "dec": "numeric", "boolean": "bool", "char": "bpchar", "character": "bpchar",
}

// typed takes the name of a type, and returns a cast to it.
func (p *Parser) typed(n *node) *node {
	first, name := p.Peek(), p.builtIn()
	switch {
	case first.Is("char", "character") && p.Accept("varying"):
		name = "varchar"
	case first.Is("double"):
		p.need("precision")
		fallthrough
	case first.Kind == Word && typeWords[first.Text] != "":
		name = typeWords[name]
	case first.Is("timestamp") && p.Peek().Is("with", "without"):
		if p.Take().Is("with") {
			name = "timestamptz"
		}
		p.need("time", "zone")
	}
	if n = cast(n, functions.TypeNamed(name)); n.typ == nil {
		panic(refuse("types such as %q", name))
	}
	if p.Peek().Is("(") {
		n.args = append(n.args, enclosed(p, p.expressions)...)
		p.check(!slices.ContainsFunc(n.args[1:], func(m *node) bool { return m.kind != numberNode }))
	} else if name == "bpchar" && first.Is("char", "character") {
		n.args = append(n.args, &node{kind: numberNode, text: "1"})
	}
	if n.text = name; n.typ.Array != nil && p.Accept("[") {
		p.need("]")
		n.typ = n.typ.Array
	}
	return n
}

func (p *Parser) primary() *node {
	switch next := p.Peek(); {
	case next.Kind == Number:
		return &node{kind: numberNode, text: p.Take().Text}
	case next.Kind == text:
		return literal(p.Take().Text)
	case next.Kind == parameter:
		return p.selectors(&node{kind: parameterNode, text: p.Take().Text})
	case p.atSubquery():
		return p.selectors(&node{kind: subqueryNode, query: enclosed(p, p.query)})
	case next.Is("("):
		items := enclosed(p, p.expressions)
		if len(items) > 1 {
			return &node{kind: rowNode, args: items}
		}
		return p.selectors(items[0])
	case p.ahead(1).Kind == text && !next.Is("case", "char", "character"),
		next.Is("timestamp") && p.ahead(1).Is("with", "without"), next.Is("double") && p.ahead(1).Is("precision"):
		n := p.typed(nil)
		p.check(p.Peek().Kind == text)
		n.args[0] = p.primary()
		return n
	case next.Kind == Word && (functions.Keywords[next.Text] == "R" || functions.Keywords[next.Text] == "C" && p.ahead(1).Is("(")):
		return p.special()
	case next.Is("current_schema") && !p.ahead(1).Is("("):
		return call(p.Take().Text)
	}
	isName, path := p.Peek().isName(), p.path()
	last := path[len(path)-1]
	if p.Peek().Is("(") {
		schema := strings.Join(path[:len(path)-1], ".")
		p.check(isLetter(last[0]) && (schema == "information_schema") == (last[0] == '_') && (last[0] == '_' || schema == "" || schema == "pg_catalog"))
		return p.call(last)
	}
	if p.check(isName); p.Accept(".") {
		p.need("*")
		return &node{kind: starNode, path: path}
	}
	return p.selectors(&node{kind: columnNode, path: path, name: last})
}

// selectors takes a subscript or the name of a field.
func (p *Parser) selectors(n *node) *node {
	if p.Accept("[") {
		n = operator(".subscript", n, p.expression())
		p.need("]")
	} else if p.Peek().Is(".") && p.ahead(1).Kind != Symbol && (p.ahead(1).Text == "x" || p.ahead(1).Text == "n") {
		p.advance(1)
		n = operator("."+p.Peek().Text, n)
		n.name = p.label()
	}
	return n
}

// special parses an expression that begins with a keyword.
func (p *Parser) special() (n *node) {
	word := p.Take().Text
	switch word {
	case "null":
		return &node{kind: nullNode}
	case "true", "false":
		return cast(literal(word), functions.Bool)
	case "case":
		return p.caseOf()
	case "cast":
		return enclosed(p, func() *node { n = p.expression(); p.need("as"); return p.typed(n) })
	case "current_timestamp":
		n = call("now")
	case "current_date":
		n = call("date", call("now"))
	case "localtimestamp":
		n = cast(call("now"), functions.TypeNamed("timestamp"))
	case "current_user", "current_role", "user", "session_user":
		n = call("current_user")
	case "current_catalog":
		n = call("current_database")
	case "exists", "array":
		if word == "exists" || !p.Accept("[") {
			n = &node{kind: subqueryNode, text: word, query: enclosed(p, p.query)}
		} else if n = (&node{kind: commonNode, text: ".array"}); !p.Accept("]") {
			n.args = p.expressions()
			p.need("]")
		}
	case "coalesce", "greatest", "least":
		n = &node{kind: commonNode, text: "." + word, args: enclosed(p, p.expressions)}
	case "nullif":
		n = &node{kind: nullifNode, args: enclosed(p, p.expressions)}
		p.check(len(n.args) == 2)
	case "extract", "position", "substring", "trim":
		return enclosed(p, func() *node { return p.withWords(word) })
	default:
		p.At--
		p.check(false)
	}
	n.name = word
	return n
}

// withWords parses the arguments of a function that has keywords between them.
func (p *Parser) withWords(name string) *node {
	switch name {
	case "extract":
		p.check(p.Peek().Kind == text || p.Peek().isName())
		field := literal(p.Take().Text)
		p.need("from")
		return call(name, field, p.expression())
	case "position":
		part := p.above(precIn)
		p.need("in")
		return call(name, p.above(precIn), part)
	case "trim":
		if name = "btrim"; p.Peek().Is("both", "leading", "trailing") {
			name = map[string]string{"both": "btrim", "leading": "ltrim", "trailing": "rtrim"}[p.Take().Text]
		}
		bare := p.Accept("from")
		args := p.expressions()
		if !bare && len(args) == 1 && p.Accept("from") {
			args = append(p.expressions(), args[0])
		}
		return call(name, args...)
	}
	n := call(name, p.expressions()...)
	if len(n.args) == 1 && p.Accept("for") {
		return call(name, n.args[0], &node{kind: numberNode, text: "1"}, cast(p.expression(), functions.Int4))
	} else if len(n.args) == 1 && p.Accept("from") {
		if n.args = append(n.args, p.expression()); p.Accept("for") {
			n.args = append(n.args, p.expression())
		}
	}
	return n
}

func (p *Parser) caseOf() *node {
	n := &node{kind: caseNode}
	var subject *node
	if !p.Peek().Is("when") {
		subject = &node{kind: commonNode, text: ".coalesce", args: []*node{p.expression()}} // makes an unknown type text
	}
	for p.check(p.Peek().Is("when")); p.Accept("when"); {
		test := p.expression()
		if p.need("then"); subject != nil {
			test = operator("=", subject, test)
		}
		n.args = append(n.args, test, p.expression())
	}
	if n.args = append(n.args, &node{kind: nullNode}); p.Accept("else") {
		n.args[len(n.args)-1] = p.expression()
	}
	p.need("end")
	return n
}

func (p *Parser) call(name string) *node {
	n := call(listed(name))
	p.need("(")
	if n.star = p.Accept("*"); !n.star && !p.Peek().Is(")") {
		n.distinct = !p.Accept("all") && p.Accept("distinct")
		n.args, n.order = p.expressions(), p.orderBy()
	}
	if p.need(")"); p.Accept("filter") {
		n.filter = enclosed(p, func() *node { p.need("where"); return p.expression() })
	}
	if over := p.Accept("over"); over && p.Peek().Is("(") {
		n.over = enclosed(p, p.window)
	} else if over {
		n.over = &window{base: p.name()}
	}
	return n
}

func (p *Parser) window() *window {
	w := new(window)
	if p.Accept("partition") {
		p.need("by")
		w.partition = p.expressions()
	}
	if w.order = p.orderBy(); !p.Peek().Is("rows", "range", "groups") {
		return w
	}
	p.check(w.order != nil || !p.Peek().Is("groups"))
	mode, between := p.Take().Text, p.Accept("between")
	start, end := p.bound(w), "current row"
	if between {
		p.need("and")
		end = p.bound(w)
	}
	side := func(bound string) int {
		return slices.Index([]string{"preceding", "row", "following"}, strings.Fields(bound)[1])
	}
	if side(start) > side(end) || start == "unbounded following" || end == "unbounded preceding" {
		panic(refuse("frames from %s to %s", start, end))
	}
	w.frame = " " + mode + " between " + start + " and " + end
	return w
}

// bound takes the start or the end of a frame.
func (p *Parser) bound(w *window) string {
	_, err := strconv.ParseUint(p.Peek().Text, 10, 31)
	isOffset := p.Peek().Kind == Number && err == nil
	p.check(p.Peek().Is("current") && p.ahead(1).Is("row") || (isOffset || p.Peek().Is("unbounded")) && p.ahead(1).Is("preceding", "following"))
	w.offsets = w.offsets || isOffset
	return p.Take().Text + " " + p.Take().Text
}

// nameOf returns the name of a result's column. A weak name gives way to an enclosing cast's.
func nameOf(n *node) (name string, weak bool) {
	switch {
	case n.name != "":
		return n.name, false
	case n.kind == collateNode, n.kind == operatorNode && n.text == ".subscript":
		return nameOf(n.args[0])
	case n.kind == castNode:
		if name, weak = nameOf(n.args[0]); weak {
			name = cmp.Or(n.text, name)
		}
		return name, weak
	case n.kind == caseNode:
		if name, weak = nameOf(n.args[len(n.args)-1]); weak {
			name = "case"
		}
		return name, weak
	}
	return "?column?", true
}
