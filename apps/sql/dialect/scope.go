package dialect

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"ledgerd/apps/sql/functions"
)

// A scope has the names of one level of a query.
type scope struct {
	outer *scope
	source
	named   map[string]*namedQuery // of WITH
	windows map[string]*window
	uses    int // references to its columns so far

	allows      allowed
	conditional int             // of the translator, when the SELECT began
	keys        map[string]bool // of GROUP BY
	loose       []string        // the columns after grouping that are outside of keys and aggregates
	aggregated  bool
	vague       bool // PostgreSQL may regard expressions as equal although their keys differ
	calls       int  // of aggregates and window functions

	rowCall, rowAlias string // of the function that returns rows, after SELECT
}

// allowed says which calls a clause may have, and whether its columns must be grouped.
type allowed struct{ aggregates, windows, rows, grouped bool }

// allow changes what is allowed, until the returned function is called.
func (s *scope) allow(now allowed) (restore func()) {
	before := s.allows
	s.allows = now
	return func() { s.allows = before }
}

// mismatch returns the failure for two expressions that should be equal.
func (s *scope) mismatch(code, format string, args ...any) failure {
	if s.vague {
		return refuse("subqueries and casts that are repeated as keys (%s)", fmt.Sprintf(format, args...))
	}
	return errorf(code, format, args...)
}

func (s *scope) allUses() (n int) {
	for ; s != nil; s = s.outer {
		n += s.uses
	}
	return n
}

// A source is a translated item of FROM, or several.
type source struct {
	sql       string
	relations []relation
	columns   []column // that need no qualifier, as * lists them
	joins     bool
	keeps     bool // the rows of a right side: it has a RIGHT or FULL JOIN
}

type relation struct {
	schema, name string // schema is "" if the table has an alias
	columns      []column
	scalar       bool // it is a function whose name also stands for its only column
	partial      bool // see Table
}

func (r relation) has(c column) bool {
	return slices.ContainsFunc(r.columns, func(d column) bool { return d.sql == c.sql })
}

type column struct {
	name string
	value
}

// beside returns the names of two sources.
func (s source) beside(other source) source {
	for _, r := range other.relations {
		if slices.ContainsFunc(s.relations, func(q relation) bool {
			return q.name == r.name && (q.schema == r.schema || q.schema == "" || r.schema == "")
		}) {
			panic(errorf("42712", "table name %q specified more than once", r.name))
		}
	}
	return source{relations: slices.Concat(s.relations, other.relations), columns: slices.Concat(s.columns, other.columns)}
}

// within runs f in a scope.
func within[T any](t *translator, s *scope, f func() T) T {
	defer func(before *scope) { t.scope = before }(t.scope)
	t.scope = s
	return f()
}

// find returns the column with a name, nil if there is none.
func find(columns []column, name string) (found *column) {
	for i, c := range columns {
		if c.name == name && found != nil {
			panic(errorf("42702", "column reference %q is ambiguous", name))
		} else if c.name == name {
			found = &columns[i]
		}
	}
	return found
}

// relation returns the innermost table with a path, and the table's scope. Both may be nil.
func (t *translator) relation(path []string) (*scope, *relation) {
	for s := t.scope; s != nil; s = s.outer {
		found := slices.DeleteFunc(slices.Clone(s.relations), func(r relation) bool {
			return r.name != path[len(path)-1] || len(path) > 1 && r.schema != path[0]
		})
		if len(found) > 1 || len(path) > 2 {
			panic(refuse("references such as %s", strings.Join(path, ".")))
		} else if len(found) == 1 {
			return s, &found[0]
		}
	}
	return nil, nil
}

// qualifier is relation for a table that must exist.
func (t *translator) qualifier(path []string) (*scope, *relation) {
	s, r := t.relation(path)
	if r == nil {
		panic(errorf(UndefinedTable, "missing FROM-clause entry for table %q", path[len(path)-1]))
	}
	return s, r
}

func (t *translator) column(path []string) value {
	name, partial := path[len(path)-1], false
	if len(path) > 1 {
		s, r := t.qualifier(path[:len(path)-1])
		if c := find(r.columns, name); c != nil {
			return t.use(s, *c)
		}
		partial = r.partial || r.scalar
	} else {
		for s := t.scope; s != nil; s = s.outer {
			if c := find(s.columns, name); c != nil {
				return t.use(s, *c)
			}
			partial = partial || slices.ContainsFunc(s.relations, func(r relation) bool { return r.partial })
		}
		if s, r := t.relation(path); r != nil && r.scalar {
			return t.use(s, r.columns[0])
		} else if r != nil {
			panic(refuse("rows as values"))
		}
	}
	if partial || slices.Contains([]string{"ctid", "xmin", "xmax", "cmin", "cmax", "tableoid"}, name) {
		panic(refuse("columns such as %q", name))
	}
	panic(errorf("42703", "column %q does not exist", name))
}

func (t *translator) use(s *scope, c column) value {
	if t.rowUses, s.uses = t.rowUses+1, s.uses+1; s.allows.grouped && !s.keys[c.key()] {
		s.loose = append(s.loose, c.name)
	}
	t.reserve(len(c.sql))
	return c.value
}

// alias returns a name in SQLite that no other table of the statement has.
func (t *translator) alias(name string) string {
	name = strings.ReplaceAll(lowerASCII(name), "#", "")
	if t.aliases[name]++; t.aliases[name] > 1 {
		name = fmt.Sprintf("%s#%d", name, t.aliases[name])
	}
	return quoteName(name)
}

// from translates an item of FROM. before has the items to its left, for LATERAL.
func (t *translator) from(n *table, before source) source {
	defer descend(&t.depth)()
	if n.join != "" {
		return t.join(n, before)
	}
	lateral := &scope{outer: t.scope.outer, source: before}
	var r relation
	var sql string
	switch {
	case n.call != nil:
		sql = within(t, lateral, func() string { return t.fromCall(n, &r) })
	case n.query != nil:
		if !n.lateral {
			lateral.source = source{}
		}
		sql = t.fromQuery(t.nested(n.query, lateral), lateral, &r)
	default:
		sql = t.fromName(n.path, &r)
	}
	if n.alias != "" {
		r.schema, r.name = "", n.alias
	}
	alias := t.alias(r.name)
	r.columns = t.renamed(r.columns, n)
	for i := range r.columns {
		r.columns[i].sql = alias + "." + r.columns[i].sql
	}
	return source{sql: t.write("%s AS %s", sql, alias), relations: []relation{r}, columns: r.columns}
}

// renamed returns columns with the names from an alias.
func (t *translator) renamed(columns []column, n *table) []column {
	if t.step(len(columns)); len(n.columns) > len(columns) {
		panic(errorf("42P10", "table %q has %d columns available but %d columns specified", n.alias, len(columns), len(n.columns)))
	}
	columns = slices.Clone(columns)
	for i, name := range n.columns {
		columns[i].name = name
	}
	return columns
}

func (t *translator) fromName(path []string, r *relation) string {
	r.name = path[len(path)-1]
	for s := t.scope; s != nil && len(path) == 1; s = s.outer {
		if q := s.named[r.name]; q != nil {
			if q.uses++; q.columns == nil {
				panic(refuse("such references to %q in WITH RECURSIVE", r.name))
			}
			r.columns = q.columns
			return q.alias
		}
	}
	schema := strings.Join(path[:len(path)-1], ".")
	found := t.Table(schema, r.name)
	if found == nil && (len(path) > 2 || schema == "information_schema" || strings.HasPrefix(r.name, "pg_")) {
		panic(refuse("tables such as %s", strings.Join(path, ".")))
	} else if found == nil {
		panic(errorf(UndefinedTable, "relation %q does not exist", strings.Join(path, ".")))
	}
	r.schema, r.partial = found.Schema, found.Partial
	for _, c := range found.Columns {
		r.columns = append(r.columns, column{c.Name, value{sql: quoteName(c.Name), typ: c.Type, stored: true, hex: c.Hex && !t.ExactHex, notNull: c.NotNull}})
	}
	return quoteName(found.Schema) + "." + quoteName(found.Name)
}

func (t *translator) fromQuery(inner *result, lateral *scope, r *relation) string {
	t.settle(inner)
	if r.columns = inner.columns(); lateral.uses == 0 {
		return "(" + t.render(inner) + ")"
	} else if len(r.columns) > functions.MaxLateralColumns {
		panic(refuse("LATERAL subqueries with more than %d columns", functions.MaxLateralColumns))
	}
	return functions.Lateral(t.render(inner), mapped(r.columns, func(c column) string { return c.sql }))
}

func (t *translator) fromCall(n *table, r *relation) (sql string) {
	r.name, _ = nameOf(n.call)
	if n.call.kind != callNode || kindOf(n.call) != functions.Rows {
		if r.scalar = true; n.ordinality {
			panic(refuse("scalar functions WITH ORDINALITY"))
		}
		return t.fromQuery(&result{items: []value{t.value(n.call)}, names: []string{cmp.Or(n.alias, r.name)}}, t.scope, r)
	}
	args := t.values(n.call.args)
	f := t.resolve(n.call.text, args)
	for i, c := range f.Columns {
		r.columns = append(r.columns, column{cmp.Or(c.Name, n.alias, r.name), value{sql: columnName(i), typ: c.Type}})
	}
	if n.ordinality {
		r.columns = append(r.columns, column{"ordinality", value{sql: "place", typ: functions.Int8}})
	}
	r.scalar, r.partial = len(r.columns) == 1, f.Stable
	return f.SQL(mapped(t.arguments(f, args), sqlOf)...)
}

func (t *translator) join(n *table, before source) source {
	left := t.from(n.left, before)
	keeps := n.join == "right" || n.join == "full"
	uses := t.rowUses
	right := t.from(n.right, before.beside(left))
	if keeps && uses != t.rowUses && (n.right.call != nil || n.right.lateral || right.joins) {
		panic(refuse("functions, LATERAL subqueries and joins that use columns, after RIGHT and FULL JOIN,"))
	}
	s := left.beside(right)
	on := within(t, &scope{outer: t.scope.outer, source: s}, func() string {
		if n.on == nil {
			return t.using(n, left, right, &s)
		} else if n.join == "full" && !t.equates(n.on, left) {
			panic(refuse("FULL JOINs without an equality of two columns"))
		}
		return t.condition(n.on)
	})
	if right.joins {
		right.sql = "(" + right.sql + ")"
	}
	s.sql = t.write("%s %s JOIN %s%s", left.sql, n.join, right.sql, clause(" ON ", on))
	if s.joins, s.keeps = true, keeps || left.keeps; n.join != "inner" {
		t.mayBeNull(&s, right, keeps)
	}
	return s
}

// mayBeNull notes that an outer join may add NULL: to the columns of its right side, or to all.
func (t *translator) mayBeNull(s *source, right source, all bool) {
	nullable := func(c column) column {
		c.notNull = c.notNull && !all && !slices.ContainsFunc(right.relations, func(r relation) bool { return r.has(c) })
		return c
	}
	t.step(len(s.columns))
	s.columns = mapped(s.columns, nullable)
	s.relations = mapped(s.relations, func(r relation) relation { r.columns = mapped(r.columns, nullable); return r })
}

// equates reports whether a condition equates a column of each side, as PostgreSQL needs for FULL JOIN.
func (t *translator) equates(n *node, left source) bool {
	if n.kind == logicNode && n.text == "AND" {
		return slices.ContainsFunc(n.args, func(n *node) bool { return n.kind == operatorNode && t.equates(n, left) })
	} else if n.kind != operatorNode || n.text != "=" || n.args[0].kind != columnNode || n.args[1].kind != columnNode {
		return false
	}
	isLeft := func(n *node) bool {
		v := t.column(n.path)
		return slices.ContainsFunc(left.columns, func(c column) bool { return c.sql == v.sql })
	}
	uses := t.scope.uses
	return isLeft(n.args[0]) != isLeft(n.args[1]) && t.scope.uses == uses+2
}

// using returns the condition of USING, and puts the merged columns first.
func (t *translator) using(n *table, left, right source, s *source) string {
	var terms []string
	var merged []column
	for _, name := range n.using {
		a, b := find(left.columns, name), find(right.columns, name)
		if a == nil || b == nil || find(merged, name) != nil {
			panic(refuse("columns in USING that are missing or repeated, such as %q,", name))
		}
		x, y := t.operands("=", []value{a.value}, []value{b.value})
		both := t.unify(a.value, b.value)
		if n.join == "right" || n.join == "inner" && a.typ != both[0].typ && b.typ == both[0].typ {
			both[0] = both[1]
		} else if n.join == "full" {
			both[0] = t.compose(both[0].typ, "coalesce(%s, %s)", both[0].sql, both[1].sql)
		}
		terms, merged = append(terms, x+" = "+y), append(merged, column{name, both[0]})
	}
	s.columns = append(merged, slices.DeleteFunc(slices.Clone(s.columns), func(c column) bool { return slices.Contains(n.using, c.name) })...)
	return strings.Join(terms, " AND ")
}
