package dialect

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"ledgerd/apps/sql/functions"
)

// A Table is a table that SQLite has under the same names.
type Table struct {
	Schema, Name string
	Columns      []Column
	Partial      bool // PostgreSQL's table of this name has more columns
}

// A Column belongs to a table or to a result.
type Column struct {
	Name    string
	Type    *functions.Type
	NotNull bool
	// Hex means that the values are hexadecimal, in lower case. Wallets show addresses in mixed case,
	// so =, <>, IN and ANY convert a text in quotes or a parameter to lower case.
	Hex bool
}

// An Environment is what a statement is translated for.
type Environment struct {
	Table     func(schema, name string) *Table // schema may be ""; nil: there is no such table
	Runtime   *functions.Runtime               // evaluates constants
	MaxMemory int64                            // of the SQL that the translator writes, in bytes
	ExactHex  bool                             // ignore Column.Hex
}

// A Translation is a query for SQLite. The result has oid's aliases, such as regclass, as texts.
type Translation struct {
	SQL     string
	Params  []*functions.Type
	Columns []Column
}

type translator struct {
	Environment
	scope   *scope
	params  []*functions.Type
	aliases map[string]int

	depth, steps int
	rowUses      int   // the columns, aggregates and subqueries so far
	unknowns     int   // the parameters and stable functions so far
	conditional  int   // the depth of branches; see branch
	modifiers    int   // the casts with some so far; the translator does not compare them
	late         bool  // PostgreSQL may evaluate one of the functions so far only when a row needs it
	failed       error // of the first constant; PostgreSQL reports it after all other errors
}

// Translate translates a query. known are the types that the client has chosen for the parameters,
// with 0 for none. An error is an *Error, or comes from the Runtime.
func Translate(all []Token, known []uint32, env Environment) (out Translation, err error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case failure:
			out, err = Translation{}, p.error
		default:
			panic(p)
		}
	}()
	t := translator{Environment: env, scope: new(scope), params: mapped(known, parameterType), aliases: make(map[string]int)}
	r := t.query((&Parser{Tokens: all}).statement())
	t.settle(r)
	for i, v := range r.items {
		out.Columns = append(out.Columns, Column{Name: r.names[i], Type: v.typ})
	}
	if slices.ContainsFunc(r.items, func(v value) bool { return v.typ.IsAlias() }) {
		r = t.wrap(r)
		for i, v := range r.items {
			if v.typ.IsAlias() {
				r.items[i] = t.convert(v, functions.Text)
			}
		}
	}
	if i := slices.Index(t.params, functions.Unknown); i >= 0 {
		return Translation{}, Errorf("42P18", "could not determine data type of parameter $%d", i+1)
	}
	out.SQL, out.Params = t.render(r), t.params
	return out, t.failed
}

func parameterType(oid uint32) *functions.Type {
	if oid == 0 || oid == functions.Unknown.OID {
		return functions.Unknown
	} else if t := functions.TypeByOID(oid); t != nil {
		return t
	}
	panic(refuse("parameters of the type with the OID %d", oid))
}

// maxSteps bounds the operations and columns of a statement. SQLite prepares a statement in
// quadratic time, and ignores timeouts meanwhile.
const maxSteps = 10_000

func (t *translator) step(n int) {
	if t.steps += n; t.steps > maxSteps {
		panic(errorf(TooComplex, "the statement has more than %d operations and columns", maxSteps))
	}
}

func (t *translator) reserve(bytes int) {
	if t.MaxMemory -= int64(bytes); t.MaxMemory < 0 {
		panic(errorf(OutOfMemory, "out of memory"))
	}
}

// write returns a part of the SQL. Parts that repeat an operand can grow exponentially.
func (t *translator) write(format string, args ...any) string {
	sql := fmt.Sprintf(format, args...)
	t.reserve(4 * len(sql)) // formatting and grouping copy it
	return sql
}

// A result is a translated query: with + "SELECT " + items + tail. The items may still change their
// types, unless the query is closed.
type result struct {
	with     string
	items    []value
	names    []string
	tail     string
	distinct bool
	closed   bool // it has a clause that depends on the items, or that cannot precede UNION
	compound bool // tail has further SELECTs
	oneRow   bool // at most
}

func columnName(i int) string { return "c" + strconv.Itoa(i+1) }

func (t *translator) render(r *result) string {
	items := make([]string, len(r.items))
	for i, v := range r.items {
		if items[i] = v.collated(); v.stored { // a bare column lets the chain's tables skip SQLite
			items[i] = v.sql
		}
		items[i] += " AS " + columnName(i)
	}
	return t.write("%s SELECT %s%s%s", r.with, map[bool]string{true: "DISTINCT "}[r.distinct], commas(items), r.tail)
}

// columns returns the items as an outer query sees them, without a qualifier.
func (r *result) columns() []column {
	columns := make([]column, len(r.items))
	for i, v := range r.items {
		columns[i] = column{r.names[i], value{sql: columnName(i), typ: v.typ, hex: v.hex}}
	}
	return columns
}

// wrap returns a query that selects all of r. An item of an unknown type remains itself.
func (t *translator) wrap(r *result) *result {
	alias := t.alias("subquery")
	t.step(len(r.items))
	outer := &result{names: r.names, tail: t.write(" FROM (%s) AS %s", t.render(r), alias), oneRow: r.oneRow}
	for i, c := range r.columns() {
		if c.sql = alias + "." + c.sql; c.typ == functions.Unknown {
			c.value = r.items[i]
		}
		outer.items = append(outer.items, c.value)
	}
	return outer
}

func (t *translator) settle(r *result) { r.items = mapped(r.items, t.settled) }

// nested translates a subquery, which sees the names of outer.
func (t *translator) nested(q *query, outer *scope) *result {
	defer t.branch()()
	t.rowUses++
	return within(t, outer, func() *result { return t.query(q) })
}

func (t *translator) query(q *query) (r *result) {
	defer descend(&t.depth)()
	s := &scope{outer: t.scope, named: make(map[string]*namedQuery)}
	return within(t, s, func() *result {
		with := t.with(q)
		if q.targets != nil {
			r = within(t, &scope{outer: s, windows: q.windows, conditional: t.conditional}, func() *result { return t.selection(q) })
		} else if r = t.body(q); q.order != nil {
			r = t.wrap(r)
			r.tail += orderBy(q.order, mapped(q.order, func(k sortKey) value { return r.items[t.place(k.node, r, true)] }))
		}
		if q.limit != nil || q.offset != nil {
			limit := t.rowCount(".limit", q.limit)
			r.tail += " LIMIT " + limit.sql + " OFFSET " + t.rowCount(".offset", q.offset).sql
			r.oneRow = r.oneRow || limit.datum == int64(1)
		}
		r.with, r.closed = with, r.closed || with != "" || q.order != nil || q.limit != nil || q.offset != nil
		return r
	})
}

func (t *translator) rowCount(clause string, n *node) value {
	v := constant(functions.Int8, nil)
	if n != nil {
		v = t.value(n)
	}
	if !v.fixed || v.typ.Category != 'N' && v.typ != functions.Unknown {
		panic(refuse("counts of rows that use tables or are no numbers"))
	} else if v.known && v.datum == nil {
		return constant(functions.Int8, int64(-1))
	}
	return t.invoke(clause, t.convert(v, functions.Int8))
}

// A namedQuery belongs to WITH.
type namedQuery struct {
	alias   string
	columns []column // nil: not known yet
	uses    int
}

func (t *translator) with(q *query) string {
	s, uses := t.scope, t.scope.allUses()
	for _, n := range q.with {
		if q.recursive { // each name is visible in all queries
			s.named[n.alias] = new(namedQuery)
		}
	}
	definitions := mapped(q.with, func(n *table) string {
		if before := s.named[n.alias]; before != nil && before.alias != "" {
			panic(errorf("42712", "WITH query name %q specified more than once", n.alias))
		}
		named := &namedQuery{alias: t.alias(n.alias)}
		var r *result
		if body := n.query; q.recursive && strings.HasPrefix(body.operation, "union") && body.with == nil && body.order == nil && body.limit == nil && body.offset == nil {
			r = t.recursion(n, named)
		} else {
			r = t.nested(body, s)
			t.settle(r)
		}
		named.columns, s.named[n.alias] = t.renamed(r.columns(), n), named
		return t.write("%s AS %s(%s)", named.alias, n.hint, t.render(r))
	})
	if uses != s.allUses() {
		panic(refuse("WITH queries that use the columns of an outer query"))
	}
	return clause("WITH ", commas(definitions))
}

// recursion translates a union whose second part may read the rows so far. SQLite passes single
// rows, so the second part must treat each row alone.
func (t *translator) recursion(n *table, named *namedQuery) *result {
	modifiers := t.modifiers
	first, q := t.nested(n.query.left, t.scope), n.query.right
	modified := t.modifiers > modifiers
	t.settle(first)
	named.columns, t.scope.named[n.alias] = t.renamed(first.columns(), n), named
	for i := range named.columns {
		named.columns[i].hex = false
	}
	second := t.nested(q, t.scope)
	if named.uses == 0 {
		return t.combine(n.query.operation, first, second)
	}
	var reads func(from *table) bool
	reads = func(from *table) bool {
		return slices.Equal(from.path, []string{n.alias}) || (from.join == "inner" || from.join == "left") && reads(from.left) ||
			from.join == "inner" && slices.Equal(from.right.path, []string{n.alias})
	}
	r := t.combine(n.query.operation, t.wrap(first), second)
	if named.uses > 1 || modified || second.closed || !slices.ContainsFunc(q.from, reads) || !slices.Equal(mapped(r.items, typeOf), mapped(first.items, typeOf)) {
		panic(refuse("such recursive queries"))
	}
	return r
}

// body translates VALUES or a set operation.
func (t *translator) body(q *query) *result {
	if q.rows == nil {
		return t.combine(q.operation, t.nested(q.left, t.scope), t.nested(q.right, t.scope))
	}
	defer t.branch()()
	rows, alias := mapped(q.rows, t.values), t.alias("values")
	if slices.ContainsFunc(rows, func(row []value) bool { return len(row) != len(rows[0]) }) {
		panic(errorf(SyntaxError, "VALUES lists must all be the same length"))
	}
	t.step(len(rows[0]))
	r := &result{oneRow: len(rows) == 1}
	for i := range rows[0] {
		for k, v := range t.unify(mapped(rows, func(row []value) value { return row[i] })...) {
			rows[k][i] = v
		}
		rows[0][i].sql = "+" + rows[0][i].sql // SQLite would name the column after a bare one
		r.names = append(r.names, "column"+strconv.Itoa(i+1))
		r.items = append(r.items, value{sql: alias + "." + r.names[i], typ: rows[0][i].typ})
	}
	r.tail = t.write(" FROM (VALUES (%s)) AS %s", strings.Join(mapped(rows, func(row []value) string { return commas(mapped(row, sqlOf)) }), "), ("), alias)
	return r
}

// combine joins two queries. SQLite applies all set operations from left to right.
func (t *translator) combine(operation string, left, right *result) *result {
	if len(left.items) != len(right.items) {
		panic(errorf(SyntaxError, "each %s query must have the same number of columns", strings.ToUpper(operation)))
	}
	widens := false
	for i, v := range left.items {
		widens = widens || functions.Common([]*functions.Type{v.typ, right.items[i].typ}) != v.typ
	}
	if left.closed || left.compound && widens {
		left = t.wrap(left)
	}
	if right.closed || right.compound {
		right = t.wrap(right)
	}
	for i := range left.items {
		both := t.unify(left.items[i], right.items[i])
		if operation != "union all" {
			both[0].sortable()
		}
		left.items[i], right.items[i] = value{sql: both[0].sql, typ: both[0].typ, hex: both[0].hex && both[1].hex}, both[1]
	}
	return &result{items: left.items, names: left.names, tail: t.write("%s %s %s", left.tail, operation, t.render(right)), compound: true}
}

// selection translates a SELECT with its ORDER BY.
func (t *translator) selection(q *query) *result {
	s, r := t.scope, &result{distinct: q.distinct}
	var from []string
	for i, n := range q.from {
		item := t.from(n, s.source)
		if s.source = s.beside(item); item.keeps && i > 0 { // in SQLite, a comma binds as strongly as JOIN
			item.sql = "(" + item.sql + ")"
		}
		from = append(from, item.sql)
	}
	where, having := "", ""
	if q.where != nil {
		where = t.condition(q.where)
	}
	targets := t.targets(q, r)
	groups := mapped(q.groups, func(n *node) string { return t.groupKey(n, targets, r) })

	s.allows = allowed{grouped: true, aggregates: true, windows: true, rows: q.distinctOn == nil}
	for i, n := range targets {
		if n.kind == translatedNode {
			t.use(s, column{n.name, r.items[i]})
		} else if r.items[i].typ == nil { // GROUP BY has not translated it
			r.items[i] = t.value(n)
		}
		if r.names[i] == "" {
			r.names[i], _ = nameOf(n)
		}
	}
	s.allows.rows = false
	keys := mapped(q.order, func(k sortKey) value { return t.sortValue(k.node, r) })
	distinctOn := mapped(q.distinctOn, func(n *node) value { return t.sortValue(n, r) })
	s.allows.windows = false
	for _, name := range slices.Sorted(maps.Keys(q.windows)) {
		t.window(q.windows[name])
	}
	if q.having != nil {
		having = t.condition(q.having)
	}
	t.checkDistinct(q, r, keys, distinctOn)
	grouped := s.aggregated || q.groups != nil || q.having != nil
	if grouped && len(s.loose) > 0 {
		panic(s.mismatch("42803", "column %q must appear in the GROUP BY clause or be used in an aggregate function", s.loose[0]))
	}
	if s.rowCall != "" {
		if from = append(from, s.rowCall+" AS "+s.rowAlias); grouped || s.calls > 0 {
			panic(refuse("functions that return rows, together with aggregates or window functions,"))
		}
	}
	r.tail = t.write("%s%s%s%s", clause(" FROM ", commas(from)), clause(" WHERE ", where), clause(" GROUP BY ", commas(groups)), clause(" HAVING ", having))
	r.closed, r.oneRow = grouped || s.calls > 0 || q.distinct, grouped && q.groups == nil
	if first := &r.items[0]; r.oneRow && !slices.ContainsFunc(r.items, func(v value) bool { return v.aggregated }) {
		// SQLite groups without GROUP BY only for an aggregate after SELECT.
		first.sql, first.stored = t.write("CASE WHEN count(*) >= 0 THEN %s END", first.sql), false
	}
	if q.distinctOn != nil {
		return t.firstOfEach(r, distinctOn, q.order, keys)
	}
	r.tail += orderBy(q.order, keys)
	return r
}

// targets replaces each * by its columns. It prepares the items and names of r.
func (t *translator) targets(q *query, r *result) (targets []*node) {
	for _, n := range q.targets {
		s, columns := t.scope, t.scope.columns
		switch {
		case n.kind != starNode:
			t.step(1)
			targets, r.items, r.names = append(targets, n.node), append(r.items, value{}), append(r.names, n.alias)
			continue
		case n.path != nil:
			var of *relation
			s, of = t.qualifier(n.path)
			columns = of.columns
		case q.from == nil:
			panic(errorf(SyntaxError, "SELECT * with no tables specified is not valid"))
		}
		if t.step(len(columns)); s != t.scope {
			panic(refuse("stars for the tables of an outer query"))
		}
		for _, c := range columns {
			targets, r.items, r.names = append(targets, &node{kind: translatedNode, name: c.name}), append(r.items, c.value), append(r.names, c.name)
		}
	}
	return targets
}

// place returns the item that a key of ORDER BY names, by number or by name. For other keys the
// result is -1, unless must is true.
func (t *translator) place(n *node, r *result, must bool) (found int) {
	switch found = -1; {
	case n.kind == numberNode, n.kind == textNode, n.kind == nullNode, n.kind == castNode && n.text == "" && n.name == "":
		i, err := strconv.ParseInt(n.text, 10, 32)
		if err != nil || n.kind != numberNode {
			panic(errorf(SyntaxError, "non-integer constant in ORDER BY, GROUP BY or DISTINCT ON"))
		} else if i < 1 || int(i) > len(r.items) {
			panic(errorf("42P10", "position %d is not in select list", i))
		}
		return int(i - 1)
	case n.kind == columnNode && len(n.path) == 1:
		for i, name := range r.names {
			if name == n.name && found >= 0 && (r.items[i].typ == nil || r.items[i].sql != r.items[found].sql) {
				panic(refuse("keys that name several columns, such as %q,", name))
			} else if name == n.name && found < 0 {
				found = i
			}
		}
	}
	if found < 0 && must {
		panic(refuse("keys other than the names and numbers of columns, after VALUES and set operations,"))
	}
	return found
}

func (t *translator) sortValue(n *node, r *result) value {
	i := t.place(n, r, false)
	if i < 0 {
		return t.settled(t.value(n))
	}
	r.items[i] = t.settled(r.items[i])
	t.reserve(len(r.items[i].sql))
	return r.items[i]
}

// groupKey translates a key of GROUP BY. There, a column of the tables hides an item of that name.
func (t *translator) groupKey(n *node, targets []*node, r *result) string {
	t.step(1 + len(targets)/100)
	s, i := t.scope, -1
	if n.kind != columnNode || len(n.path) > 1 || find(s.columns, n.name) == nil {
		names := slices.Clone(r.names)
		for k := range names {
			if names[k] == "" {
				names[k], _ = nameOf(targets[k])
			}
		}
		i = t.place(n, &result{items: r.items, names: names}, false)
	}
	var v value
	if i < 0 {
		v = t.settled(t.value(n))
	} else if v = r.items[i]; v.typ == nil {
		v = t.settled(t.value(targets[i]))
		r.items[i] = v
	}
	if s.vague = s.vague || n.kind == castNode; s.keys == nil {
		s.keys = make(map[string]bool)
	}
	if s.keys[v.key()] = true; v.known && v.sortable() != "" {
		return "NULL" // SQLite would take an integer for the place of a column
	}
	return t.write("%s", v.sortable())
}

func (t *translator) checkDistinct(q *query, r *result, keys, distinctOn []value) {
	among := func(all []value) func(value) bool {
		return func(v value) bool { return slices.ContainsFunc(all, func(w value) bool { return w.key() == v.key() }) }
	}
	if t.step(len(keys) + len(distinctOn)); q.distinct {
		t.settle(r)
		mapped(r.items, value.sortable)
		if slices.Contains(mapped(keys, among(r.items)), false) {
			panic(t.scope.mismatch("42P10", "for SELECT DISTINCT, ORDER BY expressions must appear in select list"))
		}
	}
	if other := slices.Index(mapped(keys, among(distinctOn)), false); other >= 0 && slices.Contains(mapped(distinctOn, among(keys[:other])), false) {
		panic(t.scope.mismatch("42P10", "SELECT DISTINCT ON expressions must match initial ORDER BY expressions"))
	}
}

// firstOfEach applies DISTINCT ON and ORDER BY. SQLite lacks the former, so it numbers the rows:
//
//	SELECT DISTINCT ON (a) b FROM t ORDER BY a, c
//	SELECT b FROM (SELECT *, row_number() OVER (PARTITION BY a ORDER BY a, c) AS n FROM t) WHERE n = 1 ORDER BY a, c
func (t *translator) firstOfEach(r *result, distinctOn []value, order []sortKey, keys []value) *result {
	t.settle(r)
	n, names := len(r.items), r.names
	r.items = slices.Concat(r.items, keys, distinctOn)
	r.names = make([]string, len(r.items)+1)
	r = t.wrap(r)
	partition := mapped(r.items[n+len(keys):], value.sortable)
	r.items = append(r.items, t.compose(functions.Int8, "row_number() OVER (PARTITION BY %s%s)", commas(partition), orderBy(order, r.items[n:n+len(keys)])))
	r = t.wrap(r)
	r.tail += " WHERE " + r.items[len(r.items)-1].sql + " = 1" + orderBy(order, r.items[n:n+len(keys)])
	r.items, r.names, r.closed = r.items[:n], names, true
	return r
}
