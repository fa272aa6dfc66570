package dialect

import (
	"slices"
	"strings"

	"ledgerd/apps/sql/functions"
)

// maxArguments is PostgreSQL's limit for a function. ARRAY[…], GREATEST and LEAST have none there.
const maxArguments = 100

func (t *translator) resolve(name string, args []value) *functions.Function {
	f := functions.Resolve(name, mapped(args, typeOf))
	if f == nil || len(args) > maxArguments && name[0] != '.' {
		panic(refuse("operators and functions such as %s(%.200s)", strings.TrimPrefix(name, "."), titles(args)))
	}
	return f
}

// arguments converts values to the types that a function wants.
func (t *translator) arguments(f *functions.Function, args []value) []value {
	converted := make([]value, len(args))
	for i, v := range args {
		switch wanted := f.Arg(i); {
		case wanted.OID != 0:
			v = t.convert(v, wanted)
		case v.typ == functions.Unknown && !v.known:
			panic(errorf("42P18", "could not determine data type of parameter $%d", v.param))
		case wanted == functions.Printed:
			v = t.invoke(".print", t.settled(v))
		case wanted == functions.Encoded && !strings.HasPrefix(v.typ.Name, "json"):
			v = t.invoke("to_json", t.settled(v))
		case wanted == functions.Encoded && strings.HasSuffix(f.Name, "object") && i%2 == 0:
			panic(refuse("documents as keys"))
		}
		converted[i] = v
	}
	return converted
}

func (t *translator) invoke(name string, args ...value) value {
	return t.apply(t.resolve(name, args), args...)
}

// apply calls a scalar function.
func (t *translator) apply(f *functions.Function, args ...value) value {
	args = t.arguments(f, args)
	v := t.compose(f.Result, "%s", f.SQL(mapped(args, sqlOf)...))
	if len(args) == 1 && v.sql == args[0].sql { // SQLite has the same values for both types
		args[0].typ = f.Result
		return args[0]
	}
	if f.Strict() && slices.ContainsFunc(args, func(v value) bool { return v.known && v.datum == nil }) {
		return constant(f.Result, nil)
	}
	v.fixed = !slices.ContainsFunc(args, func(v value) bool { return !v.fixed })
	v.aggregated = slices.ContainsFunc(args, func(v value) bool { return v.aggregated })
	if t.late = t.late || !f.Immutable(); f.Stable {
		t.unknowns++
	} else if !slices.ContainsFunc(args, func(v value) bool { return !v.known }) {
		return t.fold(v)
	}
	t.step(1)
	return v
}

func (t *translator) operator(n *node) value {
	if precedences[n.text] == precCompare {
		left, right := t.operands(n.text, t.fields(n.args[0]), t.fields(n.args[1]))
		return t.compose(functions.Bool, "(%s %s %s)", left, n.text, right)
	}
	args := t.values(n.args)
	if n.text == ".subscript" && args[1].typ == functions.Int8 {
		args[1] = t.convert(args[1], functions.Int4)
	}
	return t.invoke(n.text, args...)
}

// kindOf returns the kind of the functions with a call's name.
func kindOf(n *node) functions.Kind {
	kind, _ := functions.KindOf(n.text)
	switch isAggregate := kind == functions.Aggregate; {
	case n.over != nil && (isAggregate || kind == functions.Window) && !n.distinct && n.order == nil && (isAggregate || n.filter == nil):
		kind = functions.Window
	case n.over != nil || kind == functions.Window || !isAggregate && (n.distinct || n.order != nil || n.filter != nil):
		panic(refuse("such calls of %s", n.text))
	}
	if n.star != (n.text == "count" && n.args == nil) {
		panic(refuse("such calls of %s", n.text))
	}
	return kind
}

func (t *translator) call(n *node) value {
	kind, s := kindOf(n), t.scope
	if kind == functions.Scalar {
		return t.invoke(n.text, t.values(n.args)...)
	}
	if kind == functions.Rows {
		return t.rowsInList(n)
	}
	if kind == functions.Aggregate && !s.allows.aggregates {
		panic(errorf("42803", "aggregate functions are not allowed here"))
	} else if kind == functions.Window && !s.allows.windows {
		panic(errorf("42P20", "window functions are not allowed here"))
	}
	defer s.allow(allowed{grouped: kind == functions.Window, aggregates: kind == functions.Window})()
	t.rowUses, s.calls = t.rowUses+1, s.calls+1
	if kind == functions.Window {
		return t.windowCall(n)
	}
	outer := s.outer.allUses()
	v := t.aggregate(n)
	if outer != s.outer.allUses() {
		panic(refuse("aggregates over the columns of an outer query"))
	}
	s.aggregated, v.aggregated = true, true
	return v
}

func (t *translator) aggregate(n *node) value {
	args := t.values(n.args)
	f := t.resolve(n.text, args)
	args = t.arguments(f, args)
	if n.text == "min" || n.text == "max" {
		args[0].sql = args[0].sortable()
	}
	keys, order := t.sortKeys(n.order), n.order
	if !n.distinct {
		return t.compose(f.Result, "%s%s)%s", strings.TrimSuffix(f.SQL(mapped(args, sqlOf)...), ")"), orderBy(order, keys), t.filter(n.filter))
	}
	first := t.settled(args[0])
	if slices.ContainsFunc(keys, func(v value) bool { return v.known || v.key() != first.key() }) {
		panic(refuse("aggregates with DISTINCT and an ORDER BY other than the argument"))
	}
	if order == nil && !slices.Contains([]string{"count", "min", "max"}, n.text) { // PostgreSQL sorts to find equal values
		keys, order = []value{first}, []sortKey{{}}
	}
	distinct := "DISTINCT " + first.sortable() + orderBy(order, keys)
	if len(args) == 1 {
		return t.compose(f.Result, "%s%s", f.SQL(distinct), t.filter(n.filter))
	} else if args[1].datum == nil {
		panic(refuse("separators that are not constant, with DISTINCT,"))
	}
	// SQLite has DISTINCT only for one argument, so string_agg takes a detour.
	array := t.resolve("array_agg", args[:1])
	return t.invoke("array_to_string", t.compose(array.Result, "nullif(%s%s, '{NULL}')", array.SQL(distinct), t.filter(n.filter)), args[1])
}

func (t *translator) filter(condition *node) string {
	if condition == nil {
		return ""
	}
	defer t.scope.allow(allowed{grouped: t.scope.allows.grouped})()
	return " FILTER (WHERE " + t.condition(condition) + ")"
}

func (t *translator) sortKeys(keys []sortKey) []value {
	return mapped(keys, func(k sortKey) value { return t.settled(t.value(k.node)) })
}

// orderBy returns the clause for keys and their values.
func orderBy(keys []sortKey, values []value) string {
	var terms []string
	for i, v := range values {
		term := v.sortable()
		if keys[i].descending {
			term += " DESC"
		}
		// A table can sort its rows itself only if the term says nothing of NULL.
		if !v.notNull {
			term += map[bool]string{true: " NULLS FIRST", false: " NULLS LAST"}[keys[i].nullsFirst]
		}
		if !v.known { // SQLite would take an integer for the place of a column
			terms = append(terms, term)
		} else {
			terms = append(terms, "NULL")
		}
	}
	return clause(" ORDER BY ", commas(terms))
}

// clause returns a keyword and the rest, or "" if the rest is empty.
func clause(keyword, rest string) string {
	if rest == "" {
		return ""
	}
	return keyword + rest
}

func (t *translator) windowCall(n *node) value {
	args := t.values(n.args)
	f := t.resolve(n.text, args)
	args = t.arguments(f, args)
	if n.text == "min" || n.text == "max" {
		args[0].sql = args[0].sortable()
	}
	if counts := f.Kind == functions.Window && (len(args) > 1 || n.text == "ntile"); counts {
		count, ok := args[min(1, len(args)-1)].datum.(int64)
		if !ok || count < 0 || count == 0 && n.text != "lag" && n.text != "lead" {
			panic(refuse("calls of %s without a positive constant", n.text))
		}
	}
	w := n.over
	if w.base != "" {
		if w = t.scope.windows[w.base]; w == nil {
			panic(errorf(UndefinedObject, "window %q does not exist", n.over.base))
		}
	}
	return t.compose(f.Result, "%s%s OVER (%s)", f.SQL(mapped(args, sqlOf)...), t.filter(n.filter), t.window(w))
}

func (t *translator) window(w *window) string {
	partition := mapped(w.partition, func(n *node) string { return t.settled(t.value(n)).sortable() })
	keys := t.sortKeys(w.order)
	if w.offsets && strings.HasPrefix(w.frame, " range") && (len(keys) != 1 || !keys[0].typ.IsInteger() || keys[0].known) {
		panic(refuse("RANGE frames with an offset, except over one integer,"))
	}
	return clause("PARTITION BY ", commas(partition)) + orderBy(w.order, keys) + w.frame
}

// rowsInList translates a function that returns rows, after SELECT. It becomes the last table.
func (t *translator) rowsInList(n *node) value {
	s := t.scope
	if !s.allows.rows || t.conditional > s.conditional {
		panic(refuse("functions that return rows, outside of FROM and of plain SELECT lists,"))
	}
	defer s.allow(allowed{aggregates: true, windows: true})() // selection refuses them
	args := t.values(n.args)
	f := t.resolve(n.text, args)
	call := t.write("%s", f.SQL(mapped(t.arguments(f, args), sqlOf)...))
	if s.rowCall == "" {
		s.rowCall, s.rowAlias = call, t.alias(n.text)
	}
	if t.rowUses++; len(f.Columns) > 1 || s.rowCall != call {
		panic(refuse("functions that return rows, with several columns or several in one SELECT list,"))
	}
	return value{sql: s.rowAlias + ".c1", typ: f.Result}
}
