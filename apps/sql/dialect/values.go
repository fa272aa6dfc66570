package dialect

import (
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"ledgerd/apps/sql/functions"
)

// A value is a translated expression.
type value struct {
	sql string // needs no brackets as an operand
	typ *functions.Type

	known      bool // the value is datum
	datum      any
	param      int  // the value is this parameter
	fixed      bool // it uses no rows
	given      bool // it is a text in quotes, a parameter, or an array of these
	aggregated bool // SQLite certainly finds an aggregate in it

	stored       bool // it is a column of a table, which has the collation of its type
	hex, notNull bool // see Column
}

func constant(t *functions.Type, datum any) value {
	v := value{sql: "NULL", typ: t, known: true, datum: datum, fixed: true}
	switch d := datum.(type) {
	case int64:
		v.sql = "(" + strconv.FormatInt(d, 10) + ")"
	case float64: // SQLite may round a literal in another way
		v.sql = functions.Cast(functions.Text, functions.Float8).SQL("'" + strconv.FormatFloat(d, 'g', -1, 64) + "'")
	case []byte:
		v.sql = "x'" + hex.EncodeToString(d) + "'"
	case string:
		v.sql = "'" + strings.ReplaceAll(d, "'", "''") + "'"
	}
	return v
}

// key is the same for expressions that PostgreSQL regards as equal.
func (v value) key() string { return v.sql + v.typ.Name }

// collated returns the SQL of a value that is compared. The collation is explicit even if it is the
// default, because SQLite would pass on an argument's collation.
func (v value) collated() string {
	if v.typ.Collation == "" || v.typ.IsInteger() || v.typ == functions.Bool {
		return v.sql
	}
	return v.sql + " COLLATE " + quoteName(v.typ.Collation)
}

// sortable returns the SQL of a value that is sorted or grouped.
func (v value) sortable() string {
	if v.typ.Collation == "" {
		panic(refuse("comparisons of the type %s", v.typ.Title))
	} else if v.stored {
		return v.sql
	}
	return v.collated()
}

func mapped[T, U any](all []T, f func(T) U) []U {
	results := make([]U, len(all))
	for i, item := range all {
		results[i] = f(item)
	}
	return results
}

func sqlOf(v value) string           { return v.sql }
func typeOf(v value) *functions.Type { return v.typ }
func commas(all []string) string     { return strings.Join(all, ", ") }
func titles(all []value) string {
	return commas(mapped(all, func(v value) string { return v.typ.Title }))
}
func (t *translator) values(all []*node) []value { return mapped(all, t.value) }

func (t *translator) compose(typ *functions.Type, format string, args ...any) value {
	return value{sql: t.write(format, args...), typ: typ}
}

// value translates an expression.
func (t *translator) value(n *node) value {
	defer descend(&t.depth)()
	s, rows, unknowns, loose := t.scope, t.rowUses, t.unknowns, len(t.scope.loose)
	v := t.translate(n)
	if v.fixed = rows == t.rowUses; v.fixed && unknowns == t.unknowns {
		v = t.fold(v)
	}
	switch grouped := s.keys[v.key()]; {
	case grouped && !v.known:
		s.loose = s.loose[:loose]
	case grouped && len(s.loose) > loose:
		s.vague = true // different expressions may fold to the same constant
	}
	return v
}

// fold evaluates an expression of constants. PostgreSQL does that before it reads any row, and so
// reports the error even if no row needs the expression.
func (t *translator) fold(v value) value {
	if v.known {
		return v
	}
	datum, err := t.Runtime.Evaluate(v.sql)
	var state interface{ SQLState() string }
	if err != nil && (!errors.As(err, &state) || state.SQLState() == NotSupported || state.SQLState() == OutOfMemory) {
		panic(failure{err})
	} else if err != nil && t.failed == nil {
		if t.failed = err; t.conditional > 0 || t.late {
			t.failed = Unsupported(fmt.Sprintf("constants that fail (%v), where PostgreSQL may skip them,", err))
		}
	}
	v = constant(v.typ, datum)
	t.reserve(len(v.sql))
	return v
}

func (t *translator) translate(n *node) value {
	switch n.kind {
	case nullNode:
		return constant(functions.Unknown, nil)
	case textNode:
		t.reserve(len(n.text))
		v := constant(functions.Unknown, n.text)
		v.given = true
		return v
	case numberNode:
		return t.number(n.text)
	case parameterNode:
		return t.parameter(n.text)
	case castNode:
		return t.cast(n)
	}
	t.step(1)
	switch n.kind {
	case columnNode:
		return t.column(n.path)
	case operatorNode:
		return t.operator(n)
	case callNode:
		return t.call(n)
	case logicNode:
		return t.logic(n, false)
	case testNode:
		return t.compose(functions.Bool, n.text, t.truth(t.value(n.args[0])).sql)
	case isNullNode:
		return t.compose(functions.Bool, "(%s %s)", t.value(n.args[0]).sql, n.text)
	case distinctNode:
		left, right := t.operands("=", t.fields(n.args[0]), t.fields(n.args[1]))
		return t.compose(functions.Bool, "(%s %s %s)", left, n.text, right)
	case caseNode:
		return t.caseOf(n.args)
	case commonNode:
		return t.common(n, nil)
	case nullifNode:
		return t.nullif(t.value(n.args[0]), t.value(n.args[1]))
	case inNode:
		return t.in(n)
	case anyNode:
		return t.anyOf(n)
	case subqueryNode:
		return t.subquery(n)
	case collateNode:
		if v := t.value(n.args[0]); n.text == "default" && (v.typ.Category == 'S' || v.typ == functions.Unknown && v.known) {
			return v
		}
		panic(refuse("collations such as %q", n.text))
	}
	panic(refuse("rows as values"))
}

func (t *translator) number(text string) value {
	switch n, err := strconv.ParseInt(text, 10, 64); {
	case err != nil:
		return t.convert(constant(functions.Unknown, text), functions.Numeric)
	case n != int64(int32(n)):
		return constant(functions.Int8, n)
	default:
		return constant(functions.Int4, n)
	}
}

func (t *translator) parameter(text string) value {
	n, err := strconv.Atoi(text[1:])
	if err != nil || n < 1 || n > 65535 {
		panic(errorf("42P02", "there is no parameter %s", text))
	}
	for t.unknowns++; len(t.params) < n; {
		t.params = append(t.params, functions.Unknown)
	}
	return value{sql: "?" + strconv.Itoa(n), typ: t.params[n-1], param: n, given: true}
}

// convert casts a value to a type.
func (t *translator) convert(v value, to *functions.Type) value {
	switch f := functions.Cast(v.typ, to); {
	case v.typ == to:
		return v
	case f != nil:
		return t.apply(f, v)
	case v.typ == functions.Unknown && v.known && v.datum == nil:
		return constant(to, nil)
	case v.typ == functions.Unknown && v.known && !to.IsAlias():
		datum, err := t.Runtime.Parse(to, v.datum.(string))
		if err != nil {
			panic(failure{err})
		}
		parsed := constant(to, datum)
		parsed.given = v.given
		t.reserve(len(parsed.sql))
		return parsed
	case v.typ == functions.Unknown && !to.IsAlias():
		if before := t.params[v.param-1]; before != functions.Unknown && before != to {
			panic(errorf("42P08", "inconsistent types deduced for parameter $%d", v.param))
		}
		t.params[v.param-1], v.typ = to, to
		return v
	case v.typ != functions.Text && to != functions.Text && (v.typ == functions.Unknown || v.typ.Category == 'S' || to.Name == "varchar"):
		return t.convert(t.convert(v, functions.Text), to)
	}
	panic(refuse("casts from %s to %s", v.typ.Title, to.Title))
}

// settled makes a value of an unknown type a text.
func (t *translator) settled(v value) value {
	if v.typ == functions.Unknown {
		return t.convert(v, functions.Text)
	}
	return v
}

func (t *translator) truth(v value) value {
	if !functions.Converts(v.typ, functions.Bool) {
		panic(errorf("42804", "a condition must be type boolean, not type %s", v.typ.Title))
	}
	return t.convert(v, functions.Bool)
}

// unify converts values to their common type.
func (t *translator) unify(all ...value) []value {
	common := functions.Common(mapped(all, typeOf))
	if common == nil {
		panic(refuse("mixtures of the types %.200s", titles(all)))
	}
	return mapped(all, func(v value) value { return t.convert(v, common) })
}

func (t *translator) cast(n *node) (v value) {
	if inner := n.args[0]; inner.kind == commonNode && inner.text == ".array" && n.typ.Element != nil {
		v = t.common(inner, n.typ.Element)
	} else {
		v = t.convert(t.value(inner), n.typ)
	}
	modifiers := n.args[1:]
	if len(modifiers) == 1 && n.typ == functions.Numeric {
		modifiers = []*node{modifiers[0], {kind: numberNode, text: "0"}}
	}
	if len(modifiers) > 0 {
		t.modifiers++
		if f := t.resolve(".fit", append([]value{v}, t.values(modifiers)...)); f.Result == n.typ {
			return t.apply(f, append([]value{v}, t.values(modifiers)...)...)
		}
		panic(refuse("modifiers of the type %s", n.typ.Title))
	}
	return v
}

// branch counts a part that PostgreSQL may skip, until the returned function is called.
func (t *translator) branch() (end func()) {
	t.conditional++
	return func() { t.conditional-- }
}

// condition translates an expression that selects rows. SQLite plans by its AND and OR.
func (t *translator) condition(n *node) string {
	if n.kind == logicNode && t.scope.keys == nil { // otherwise it may be a key of GROUP BY
		defer descend(&t.depth)()
		return t.logic(n, true).sql
	}
	return t.truth(t.value(n)).sql
}

func (t *translator) logic(n *node, selects bool) value {
	defer t.branch()()
	t.step(len(n.args))
	terms, decisive, decided := make([]string, len(n.args)), map[string]int64{"AND": 0, "OR": 1}[n.text], false
	for i, arg := range n.args {
		if selects {
			terms[i] = t.condition(arg)
			continue
		}
		// For a value, SQLite skips a needless operand only if that has a subquery.
		v := t.truth(t.value(arg))
		if terms[i] = v.sql; i > 0 && !v.known {
			terms[i] = "coalesce(" + v.sql + ", (SELECT NULL))"
		}
		decided = decided || v.datum == decisive
	}
	if decided {
		return constant(functions.Bool, decisive)
	}
	return t.compose(functions.Bool, "(%s)", strings.Join(terms, " "+n.text+" "))
}

func (t *translator) caseOf(args []*node) value {
	defer t.branch()()
	t.step(len(args))
	var tests []value
	results := []value{{}} // ELSE has the first say about the type
	for pair := range slices.Chunk(args, 2) {
		if len(pair) == 1 {
			results[0] = t.value(pair[0])
		} else {
			tests, results = append(tests, t.truth(t.value(pair[0]))), append(results, t.value(pair[1]))
		}
	}
	results = t.unify(results...)
	// PostgreSQL drops the branches that constants decide. What remains may be a constant.
	first := slices.IndexFunc(tests, func(v value) bool { return !v.known || v.datum == int64(1) })
	if chosen := results[first+1]; chosen.known && (first < 0 || tests[first].known) {
		return constant(chosen.typ, chosen.datum)
	}
	branches := make([]string, len(tests))
	for i, test := range tests {
		branches[i] = "WHEN " + test.sql + " THEN " + results[i+1].sql
	}
	return t.compose(results[0].typ, "CASE %s ELSE %s END", strings.Join(branches, " "), results[0].sql)
}

// common translates COALESCE, GREATEST, LEAST and ARRAY[…]. A cast may prescribe the type.
func (t *translator) common(n *node, typ *functions.Type) value {
	if n.text == ".coalesce" {
		defer t.branch()()
	}
	args := t.values(n.args)
	switch {
	case typ != nil && len(args) == 0:
		return constant(typ.Array, "{}")
	case typ != nil && !slices.ContainsFunc(args, func(v value) bool { return v.typ.Element != nil }):
		args = mapped(args, func(v value) value { return t.convert(v, typ) })
	default:
		args = t.unify(args...)
	}
	if n.text != ".coalesce" {
		if f := t.resolve(n.text, args); f.Args[0] == args[0].typ {
			v := t.apply(f, args...)
			v.given = n.text == ".array" && !slices.ContainsFunc(args, func(v value) bool { return !v.given })
			return v
		}
		panic(refuse("such uses of the type %s", args[0].typ.Title))
	} else if len(args) == 1 {
		return args[0]
	}
	if i := slices.IndexFunc(args, func(v value) bool { return !v.known || v.datum != nil }); i >= 0 && args[i].known {
		return constant(args[i].typ, args[i].datum)
	}
	return t.compose(args[0].typ, "coalesce(%s)", commas(mapped(args, sqlOf)))
}

// nullif keeps the type of a where PostgreSQL compares the two types without a cast.
func (t *translator) nullif(a, b value) value {
	left, right := t.pair("=", a, b)
	if direct := a.typ.IsInteger() && b.typ.IsInteger() || a.typ.Category == 'D' || a.typ.Name == "name"; !direct {
		a = t.convert(a, left.typ)
	}
	return t.compose(a.typ, "CASE WHEN %s = %s THEN NULL ELSE %s END", left.collated(), right.sql, a.sql)
}

// pair converts the operands of a comparison.
func (t *translator) pair(op string, a, b value) (value, value) {
	f := t.resolve(op, []value{a, b})
	a, b = t.convert(a, f.Args[0]), t.convert(b, f.Args[1])
	if op == "=" || op == "<>" {
		return t.lowered(a, b), t.lowered(b, a)
	}
	return a, b
}

// lowered returns a value in lower case, if the client has given it and compares it with a hex column.
func (t *translator) lowered(v, other value) value {
	if !other.hex || !v.given {
		return v
	} else if text, ok := v.datum.(string); ok {
		return constant(v.typ, lowerASCII(text))
	}
	return t.compose(v.typ, "lower(%s)", v.sql)
}

// fields translates a row, or any other expression as a row with one field.
func (t *translator) fields(n *node) []value {
	if n.kind == rowNode {
		defer t.branch()()
		return t.values(n.args)
	}
	return []value{t.value(n)}
}

// operands returns the SQL for both sides of a comparison of rows.
func (t *translator) operands(op string, a, b []value) (left, right string) {
	if len(a) != len(b) {
		panic(refuse("comparisons of rows with different lengths"))
	}
	t.step(len(a))
	lefts, rights := make([]string, len(a)), make([]string, len(a))
	for i := range a {
		x, y := t.pair(op, a[i], b[i])
		lefts[i], rights[i] = x.collated(), y.sql
		if x.typ.Collation == "BINARY" && !strings.Contains(x.sql+y.sql, " COLLATE ") {
			lefts[i] = x.sql // SQLite turns a = 1 OR a = 2 into one search only for a bare column
		}
	}
	return t.write("(%s)", commas(lefts)), t.write("(%s)", commas(rights))
}

// in follows PostgreSQL: several fixed items get a common type, and other items are compared
// separately.
func (t *translator) in(n *node) value {
	left := t.fields(n.args[0])
	defer t.branch()()
	var terms []string
	var fixed []value
	var others [][]value
	for _, item := range n.args[1:] {
		if row := t.fields(item); len(left) == 1 && len(row) == 1 && row[0].fixed {
			fixed = append(fixed, row[0])
		} else {
			others = append(others, row)
		}
	}
	all := slices.Concat(left, fixed)
	if common := functions.Common(mapped(all, typeOf)); len(fixed) > 1 && common != nil && common.Element == nil {
		all = t.unify(all...)
		f := t.resolve("=", all[:2])
		items := mapped(all[1:], func(v value) string { return t.lowered(t.convert(v, f.Args[1]), left[0]).sql })
		terms = append(terms, t.write("%s IN (%s)", t.convert(all[0], f.Args[0]).collated(), commas(items)))
	} else if len(fixed) > 1 && slices.Contains(mapped(all, typeOf), functions.Float4) {
		panic(refuse("lists that PostgreSQL would convert to real"))
	} else {
		others = slices.AppendSeq(others, slices.Chunk(fixed, 1))
	}
	for _, row := range others {
		a, b := t.operands("=", left, row)
		terms = append(terms, a+" = "+b)
	}
	return t.compose(functions.Bool, "(%s)", strings.Join(terms, " OR "))
}

// anyOf compares with the rows of a subquery or the elements of an array. SQLite has only IN.
func (t *translator) anyOf(n *node) value {
	calls := t.scope.calls
	left := t.fields(n.args[0])
	if n.text == "=" {
		calls = t.scope.calls // the left side stays outside of the subquery
	}
	r := t.candidates(n, left[0])
	if calls != t.scope.calls || n.text != "=" && len(left) > 1 {
		panic(refuse("rows, aggregates and window functions with ANY and ALL"))
	}
	a, b := t.operands(n.text, left, r.items)
	if n.text == "=" {
		return t.compose(functions.Bool, "(%s IN (SELECT %s%s))", a, b[1:len(b)-1], r.tail)
	}
	return t.compose(functions.Bool, "(SELECT CASE max(coalesce(2 * (%s %s %s), 1)) WHEN 2 THEN 1 WHEN 1 THEN NULL ELSE 0 END%s)", a, n.text, b, r.tail)
}

func (t *translator) candidates(n *node, left value) *result {
	if n.query != nil {
		t.scope.vague = true
		inner := t.nested(n.query, t.scope)
		t.settle(inner)
		return t.wrap(inner)
	}
	array := t.value(n.args[1])
	if array.typ == functions.Unknown {
		if of := t.resolve(n.text, []value{left, array}).Args[1]; of.Array != nil {
			array = t.convert(array, of.Array)
		}
	}
	f := t.resolve(".any", []value{array})
	return &result{items: []value{{sql: columnName(0), typ: f.Result, given: array.given}}, tail: " FROM " + f.SQL(array.sql)}
}

func (t *translator) subquery(n *node) value {
	inner := t.nested(n.query, t.scope)
	t.scope.vague = true
	t.settle(inner)
	if n.text == "exists" {
		return t.compose(functions.Bool, "EXISTS (%s)", t.render(inner))
	} else if len(inner.items) != 1 {
		panic(errorf(SyntaxError, "subquery must return only one column"))
	}
	if n.text == "" {
		n.name = inner.names[0]
	}
	switch r := t.wrap(inner); {
	case n.text == "array":
		f := t.resolve("array_agg", r.items)
		return t.compose(f.Result, "(SELECT coalesce(%s, '{}')%s)", f.SQL(r.items[0].sql), r.tail)
	case inner.oneRow:
		return t.compose(inner.items[0].typ, "(%s)", t.render(inner))
	default:
		return t.compose(r.items[0].typ, "(SELECT %s%s)", t.resolve(".only", r.items).SQL(r.items[0].sql), r.tail)
	}
}
