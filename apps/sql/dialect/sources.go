package dialect

import (
	"fmt"
	"slices"
	"strings"
)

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
		if columns, err := expandStars(t.from, results, ""); err == nil {
			named = sourceOf("", columns)
		}
		t.from = outer
		return t.sourceAlias("("+inner+")", named)
	}
	path, last, err := t.tablePath()
	if err != nil {
		return "", err
	}
	if t.Peek().Is("(") && t.Lookup(last) == nil {
		return t.functionSource(last)
	}
	return t.sourceAlias(path, source{last, t.tableColumns()})
}

// tablePath takes the name of a table. last is its last part.
func (t *Translator) tablePath() (path, last string, err error) {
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
		path += "." + QuoteName(last)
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
		columns, err = t.nameList()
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
	t.addSource(from)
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
		inner, err := t.namedSubquery(defined.Text, names)
		if err != nil {
			return "", err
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

// namedSubquery translates a subquery of WITH. names rename its first columns.
func (t *Translator) namedSubquery(name string, names []string) (string, error) {
	outer := t.from
	t.from = nil
	defer func() { t.from = outer }()
	define := func(results []expression) {
		results, _ = expandStars(t.from, results, "") // the columns stay unknown after an error
		for i := range min(len(names), len(results)) {
			results[i].Name = names[i]
			t.learn(names[i], results[i].OID)
		}
		if t.subqueries != nil {
			t.subqueries[name] = sourceOf(name, results).columns
		}
	}
	if t.has("recursive") {
		t.next.first = define
	}
	sql, results, err := t.clauses()
	define(results)
	return sql, err
}

// nameList takes names in brackets.
func (t *Translator) nameList() (names []string, err error) {
	if err := t.Expect("("); err != nil {
		return nil, err
	}
	for {
		names = append(names, t.Take().Text)
		if t.Accept(")") {
			return names, nil
		}
		if err := t.Expect(","); err != nil {
			return nil, err
		}
	}
}
