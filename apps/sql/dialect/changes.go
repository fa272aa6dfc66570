package dialect

import (
	"cmp"
	"strconv"
	"strings"
)

// target translates the table and the columns of an INSERT.
func (t *Translator) target() (sql string, columns []Attribute, err error) {
	path, alias, err := t.TablePath()
	if err != nil {
		return "", nil, err
	}
	all := t.tableColumns()
	if t.Accept("as") {
		alias = t.Take().Text
		path += " AS " + QuoteName(alias)
	}
	if t.scope != nil {
		t.scope.sources = []source{{alias, all}, {"excluded", all}}
	}
	if !t.Peek().Is("(") || t.ahead(1).Is("select") {
		return path, all, nil
	}
	list, columns, err := t.columnList(all)
	return path + " " + list, columns, err
}

// columnList takes some columns of a table, in brackets.
func (t *Translator) columnList(all []Attribute) (sql string, columns []Attribute, err error) {
	names, err := t.NameList()
	for _, name := range names {
		a, _ := named(all, name) // SQLite reports an unknown one
		columns = append(columns, a)
	}
	return "(" + strings.Join(Quoted(names), ", ") + ")", columns, err
}

// assignments translates what follows SET, for a table with these columns.
func (t *Translator) assignments(all []Attribute) (string, error) {
	var out []string
	for {
		one, err := t.assignment(all)
		if out = append(out, one); err != nil || !t.Accept(",") {
			return "set " + strings.Join(out, ", "), err
		}
	}
}

func (t *Translator) assignment(all []Attribute) (string, error) {
	if !t.Peek().Is("(") {
		column, _ := named(all, t.Take().Text)
		if err := t.Expect("="); err != nil {
			return "", err
		}
		e, err := t.valueOrDefault(column)
		return QuoteName(column.Name) + " = " + t.assign(e, column).sql, err
	}
	list, columns, err := t.columnList(all)
	if err := cmp.Or(err, t.Expect("="), t.Expect("(")); err != nil {
		return "", err
	}
	if t.atSubquery() {
		t.wanted = columns
		query, _, err := t.subqueryOrList()
		return list + " = (" + query + ")", err
	}
	row, _, err := t.valueRow(&branches{wanted: columns})
	return list + " = " + row, err
}

// Ordered returns the columns of a table.
func (t *Translator) Ordered(table string) (names []string) {
	for _, a := range t.Lookup(table) {
		names = append(names, a.Name)
	}
	return names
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
		var column Attribute
		if i < len(b.wanted) {
			column = b.wanted[i]
		}
		e, err := t.valueOrDefault(column)
		if err != nil {
			return "", nil, err
		}
		e.Name = "column" + strconv.Itoa(i+1)
		items = append(items, e)
	}
	t.addBranch(b, items)
	return "(" + joinCollated(items) + ")", items, t.Expect(")")
}

// valueOrDefault translates the new value of a column. SQLite takes NULL for the next number of a
// serial column.
func (t *Translator) valueOrDefault(column Attribute) (expression, error) {
	if t.Accept("default") {
		return expression{sql: "(" + cmp.Or(column.Fallback, "NULL") + ")"}, nil
	}
	return t.expression(0)
}
