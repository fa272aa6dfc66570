package dialect

import "slices"

// A source is a table after FROM.
type source struct {
	alias   string
	columns []Attribute // nil: unknown
}

// A scope has the tables of one SELECT, or of a change.
type scope struct {
	outer    *scope
	sources  []source // so far
	earlier  []source // all of them, as of the previous pass; the list after SELECT precedes them
	optional bool     // further sources follow a LEFT JOIN
}

// enter begins the scope of the clause at the next token.
func (t *Translator) enter(outer *scope) {
	t.scope = &scope{outer: outer}
	if before := t.scopes[t.At]; before != nil {
		t.scope.earlier = before.sources
	}
	if t.scopes != nil {
		t.scopes[t.At] = t.scope
	}
}

func (t *Translator) addSource(s source) {
	t.from = append(t.from, s)
	if t.scope == nil {
		return
	}
	if t.scope.optional {
		s.columns = slices.Clone(s.columns)
		for i := range s.columns {
			s.columns[i].NotNull, s.columns[i].Key = false, false
		}
	}
	t.scope.sources = append(t.scope.sources, s)
}

// attribute finds a column in the innermost scope that has it; table may be "". Aliases, and
// columns of sources that are not known yet, get the type that their name has in the statement.
func (t *Translator) attribute(table, name string) Attribute {
	if a, ok := t.find(table, name); ok {
		return a
	}
	return Attribute{Name: name, OID: t.Columns[name], Computed: isInteger(t.Columns[name])}
}

func (t *Translator) inScope(name string) bool {
	_, ok := t.find("", name)
	return ok
}

func (t *Translator) find(table, name string) (Attribute, bool) {
	for s, known := t.scope, true; s != nil && known; s = s.outer {
		for _, from := range slices.Concat(s.sources, s.earlier) {
			if table != "" && table != from.alias {
				continue
			}
			if a, ok := named(from.columns, name); ok {
				return a, true
			}
			known = known && from.columns != nil
		}
	}
	return Attribute{}, false
}

func named(columns []Attribute, name string) (Attribute, bool) {
	if i := slices.IndexFunc(columns, func(a Attribute) bool { return a.Name == name }); i >= 0 {
		return columns[i], true
	}
	return Attribute{Name: name}, false
}

// tableColumns returns the columns of the table that tablePath has just taken.
func (t *Translator) tableColumns() []Attribute {
	name, schema := t.Tokens[t.At-1].Text, publicSchema
	if t.At >= 3 && t.Tokens[t.At-2].Is(".") {
		schema = t.Tokens[t.At-3].Text
	} else if columns, ok := t.subqueries[name]; ok {
		return columns
	}
	if columns := t.Lookup(schema + "." + name); columns != nil {
		return columns
	}
	return t.Lookup(name)
}

// enterTable makes the columns of the table that tablePath has just taken known to a definition.
func (t *Translator) enterTable(name string) {
	t.scope = &scope{sources: []source{{name, t.tableColumns()}}}
}

// computed returns the columns of a row that is not stored, such as NEW.
func computed(columns []Attribute) []Attribute {
	columns = slices.Clone(columns)
	for i := range columns {
		columns[i].Computed = true
	}
	return columns
}

// withoutStars replaces each * by the columns of the scope, if all of them have paths.
func (t *Translator) withoutStars(items []expression) []expression {
	if t.scope == nil || len(t.scope.earlier) == 0 || t.has("using", "natural") {
		return items
	}
	for _, s := range t.scope.earlier {
		names := make(map[string]bool)
		for _, a := range s.columns {
			names[a.Name] = true
		}
		if s.alias == "" || len(names) == 0 || len(names) < len(s.columns) {
			return items
		}
	}
	all, _ := expandStars(t.scope.earlier, items, "") // all columns are known
	return all
}

func sourceOf(alias string, columns []expression) source {
	s := source{alias: alias}
	for _, c := range columns {
		s.columns = append(s.columns, Attribute{Name: c.Name, OID: c.OID, Caseless: c.caseless, Computed: true})
	}
	return s
}

// reference returns the expression of a column, with the path that a statement has for it.
func (a Attribute) reference(path ...string) expression {
	return expression{sql: quotePath(path), Name: a.Name, OID: a.OID, column: !a.Computed, caseless: a.Caseless, notNull: a.NotNull || a.Key}
}
