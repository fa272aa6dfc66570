package dialect

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// insertion translates the target of an INSERT, and its rows.
func (t *Translator) insertion() (string, error) {
	target, columns, err := t.target()
	var rows string
	switch {
	case err != nil, t.Peek().Is("default"):
	case t.Accept("values"):
		rows, _, err = t.values(&branches{start: t.At, wanted: columns})
	default:
		rows, err = t.insertedQuery(columns)
	}
	return "into " + target + " " + rows, err
}

// insertedQuery translates a query, and converts its results after it has grouped and sorted them.
func (t *Translator) insertedQuery(columns []Attribute) (string, error) {
	brackets := t.Accept("(")
	t.next.inserted = true
	query, results, err := t.clauses()
	if brackets {
		err = cmp.Or(err, t.Expect(")"))
	}
	if slices.ContainsFunc(results, func(e expression) bool { return e.Name == "*" }) {
		results = make([]expression, len(columns))
	}
	if len(results) != len(columns) {
		return query, err // SQLite says what is wrong
	}
	names, values := make([]string, len(results)), make([]expression, len(results))
	for i, e := range results {
		names[i] = QuoteName(strconv.Itoa(i + 1))
		values[i] = t.assign(expression{sql: names[i], OID: e.OID, quoted: e.quoted, param: e.param}, columns[i])
	}
	// Without WHERE, SQLite would take ON CONFLICT for the condition of a join.
	return fmt.Sprintf(`WITH "new rows"(%s) AS (%s) SELECT %s FROM "new rows" WHERE TRUE`, strings.Join(names, ", "), query, join(values)), err
}

// target translates the table and the columns of an INSERT.
func (t *Translator) target() (sql string, columns []Attribute, err error) {
	path, alias, err := t.tablePath()
	if err != nil {
		return "", nil, err
	}
	all := t.tableColumns()
	if t.Accept("as") {
		alias = t.Take().Text
		path += " AS " + QuoteName(alias)
	}
	if t.scope != nil {
		t.scope.sources = []source{{alias, all}, {"excluded", computed(all)}}
	}
	if !t.Peek().Is("(") || t.ahead(1).Is("select") {
		return path, all, nil
	}
	list, columns, err := t.columnList(all)
	return path + " " + list, columns, err
}

// columnList takes some columns of a table, in brackets.
func (t *Translator) columnList(all []Attribute) (sql string, columns []Attribute, err error) {
	names, err := t.nameList()
	for _, name := range names {
		a, _ := named(all, name) // SQLite reports an unknown one
		columns = append(columns, a)
	}
	return "(" + strings.Join(quoteNames(names), ", ") + ")", columns, err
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
		t.next.wanted = columns
		query, _, err := t.subqueryOrList()
		return list + " = (" + query + ")", err
	}
	row, _, err := t.valueRow(&branches{wanted: columns})
	return list + " = " + row, err
}

// CopyTarget takes the table and the columns of COPY FROM. It returns the statement that inserts a
// row, and the types of its parameters.
func (t *Translator) CopyTarget() (insert string, types []uint32, err error) {
	target, columns, err := t.target()
	if err == nil && len(columns) == 0 {
		err = Errorf(UndefinedTable, "relation %s does not exist", target)
	}
	t.params = make([]uint32, len(columns))
	values := make([]expression, len(columns))
	for i, a := range columns {
		if a.OID == 0 {
			err = cmp.Or[error](err, Errorf(UndefinedColumn, "column %q does not exist", a.Name))
		}
		values[i] = t.assign(expression{sql: "?" + strconv.Itoa(i+1), param: i + 1, OID: a.OID}, a)
	}
	return "INSERT INTO " + target + " VALUES (" + join(values) + ")", t.params, err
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
