package dialect

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"
)

// A subquery of SQLite cannot use the tables before it in FROM, but the arguments of a table
// function can. So a LATERAL subquery becomes the argument of a function that returns its rows:
//
//	FROM a, LATERAL (SELECT x FROM b WHERE b.y = a.y) AS l
//	FROM a, "x INT8"((SELECT gather_rows(x) FROM (SELECT x FROM b WHERE b.y = a.y))) AS l
//
// The name of the function is the definition of its columns. Functions of PostgreSQL that return
// rows take the same way if they have columns as arguments, and in the list after SELECT:
//
//	SELECT name, unnest(tags) FROM t
//	SELECT name, r.value FROM t, "value TEXT HIDDEN"((SELECT gather_rows(value) FROM unnest(tags))) AS r

// A rowFunction returns rows.
type rowFunction struct {
	from    string       // in SQLite, with the arguments at %s
	columns []expression // one without a name has the alias of the function
}

// jsonValue is a value of json_each as JSON, and jsonText as a text.
const (
	jsonValue = "CASE type WHEN 'text' THEN json_quote(value) WHEN 'true' THEN 'true' WHEN 'false' THEN 'false' WHEN 'null' THEN 'null' ELSE value END"
	jsonText  = "CASE type WHEN 'true' THEN 'true' WHEN 'false' THEN 'false' ELSE CAST(value AS TEXT) END"
)

var rowFunctions = makeRowFunctions()

func makeRowFunctions() map[string]rowFunction {
	all := map[string]rowFunction{
		"unnest":              {"unnest(%s)", []expression{{sql: "value"}}},
		"generate_series":     {"generate_series(%s)", []expression{{sql: "value"}}},
		"generate_subscripts": {"generate_series(1, array_length(%s))", []expression{{sql: "value", OID: pgtype.Int4OID}}},
		"_pg_expandarray":     {"expand_array(%s)", []expression{{sql: "value", OID: recordOID}}},
		// There are no partitions.
		"pg_partition_ancestors": {"(SELECT %s AS value WHERE FALSE)", []expression{{sql: "value", OID: regclassOID}}},
	}
	reserved := QuoteText("{" + strings.Join(slices.Sorted(maps.Keys(reservedWords)), ",") + "}")
	all["pg_get_keywords"] = rowFunction{"unnest(" + reserved + "%s)", []expression{
		{sql: "value", Name: "word", OID: pgtype.TextOID}, {sql: "'R'", Name: "catcode", OID: pgtype.QCharOID},
	}}
	key := expression{sql: "key", Name: "key", OID: pgtype.TextOID}
	for prefix, oid := range map[string]uint32{"json": pgtype.JSONOID, "jsonb": pgtype.JSONBOID} {
		value, text := expression{sql: jsonValue, Name: "value", OID: oid}, expression{sql: jsonText, Name: "value", OID: pgtype.TextOID}
		all[prefix+"_array_elements"] = rowFunction{"json_each(%s)", []expression{value}}
		all[prefix+"_array_elements_text"] = rowFunction{"json_each(%s)", []expression{text}}
		all[prefix+"_each"] = rowFunction{"json_each(%s)", []expression{key, value}}
		all[prefix+"_each_text"] = rowFunction{"json_each(%s)", []expression{key, text}}
		all[prefix+"_object_keys"] = rowFunction{"json_each(%s)", []expression{{sql: "key", OID: pgtype.TextOID}}}
	}
	return all
}

// callRows translates a call of a function that returns rows.
func (t *Translator) callRows(called string, args []expression) (*rowCall, error) {
	f := rowFunctions[called]
	c := &rowCall{from: " FROM " + fmt.Sprintf(f.from, join(args)), columns: slices.Clone(f.columns)}
	first, err := &c.columns[0], error(nil)
	switch {
	case called == "unnest" && len(args) == 1 && ElementOf(args[0].OID) != pgtype.TextOID:
		*first, err = t.cast(*first, ElementOf(args[0].OID)) // the elements are texts
		first.Name = ""
	case called == "unnest":
		first.OID = pgtype.TextOID
	case called == "generate_series" && len(args) > 1:
		first.OID = commonType(args).OID
		if len(args) == 3 && (isTime(first.OID) || args[2].OID == pgtype.IntervalOID) {
			if first.OID != pgtype.TimestampOID {
				first.OID = pgtype.TimestamptzOID
			}
			c.from = fmt.Sprintf(" FROM time_series(%s, %s, %s)", t.coerce(args[0], first.OID).sql, t.coerce(args[1], first.OID).sql, args[2].sql)
		} else if first.OID != 0 && !isInteger(first.OID) {
			err = Unsupported("series of values other than integers and times")
		}
	}
	return c, err
}

// A rowCall is what a function in FROM returns, or a subquery.
type rowCall struct {
	from    string // "" if there is one row
	columns []expression
}

// table returns the rows as a table that uses no other ones.
func (c *rowCall) table(alias string) string {
	return "(SELECT " + selectList(c.columns) + c.from + ") AS " + QuoteName(alias)
}

// functionSource translates a call in FROM.
func (t *Translator) functionSource(called string) (string, error) {
	t.At--
	used := t.used
	t.inFrom = true
	e, err := t.expression(precPostfix)
	if err != nil {
		return "", err
	}
	call := e.rows
	if call == nil {
		call = &rowCall{columns: []expression{{sql: e.sql, OID: e.OID}}}
	}
	if t.Peek().Is("with") && t.ahead(1).Is("ordinality") {
		t.Advance(2)
		call.from = " FROM (SELECT *, row_number() OVER () AS ordinality" + call.from + ")"
		call.columns = append(call.columns, expression{sql: "ordinality", Name: "ordinality", OID: pgtype.Int8OID})
	}
	alias, names, err := t.tableAlias()
	if err != nil {
		return "", err
	}
	alias = cmp.Or(alias, called)
	if len(names) > len(call.columns) {
		return "", Errorf("42P10", "table %q has %d columns available but %d columns specified", alias, len(call.columns), len(names))
	}
	for i := range call.columns {
		c := &call.columns[i]
		if i < len(names) {
			c.Name = names[i]
		} else if c.Name == "" {
			c.Name = alias
		}
		t.learn(c.Name, c.OID)
	}
	t.addSource(sourceOf(alias, call.columns))
	if c := call.columns[0]; len(call.columns) == 1 && c.Name != alias && t.scalars != nil {
		t.scalars[alias] = expression{sql: quotePath([]string{alias, c.Name}), OID: c.OID, Name: alias, column: true}
	}
	if t.used == used {
		return call.table(alias), nil
	}
	return t.lateral(call, alias, ""), nil
}

// lateralSubquery translates what follows LATERAL and a bracket.
func (t *Translator) lateralSubquery() (string, error) {
	outer := t.from
	t.from = nil
	query, results, err := t.sourceInBrackets()
	if err == nil {
		results, err = expandStars(t.from, results, "LATERAL subqueries")
	}
	t.from = outer
	if err != nil {
		return "", err
	}
	alias, names, err := t.tableAlias()
	if err != nil {
		return "", err
	}
	call := &rowCall{from: " FROM (" + query + ")"}
	known := make(map[string]bool)
	for i, e := range results {
		if known[e.Name] {
			return "", Unsupported("LATERAL subqueries with two columns of the same name")
		}
		known[e.Name] = true
		column := expression{sql: QuoteName(e.Name), Name: e.Name, OID: e.OID}
		if i < len(names) {
			column.Name = names[i]
		}
		t.learn(column.Name, column.OID)
		call.columns = append(call.columns, column)
	}
	t.addSource(sourceOf(alias, call.columns))
	return t.lateral(call, alias, ""), nil
}

// lateral returns rows as a table that may use the ones before it. use is HIDDEN if its columns do
// not belong to a *.
func (t *Translator) lateral(c *rowCall, alias, use string) string {
	var definitions []string
	for _, e := range c.columns {
		definition := QuoteName(e.Name)
		if e.OID != 0 {
			definition += " " + declaration(e.OID)
		}
		definitions = append(definitions, definition+use)
	}
	shape := strings.Join(definitions, ", ")
	if t.Shapes == nil {
		t.Shapes = make(map[string]int)
	}
	t.Shapes[shape] = len(c.columns)
	source := fmt.Sprintf("%s((SELECT gather_rows(%s)%s))", QuoteName(shape), join(c.columns), c.from)
	if alias != "" {
		source += " AS " + QuoteName(alias)
	}
	return source
}

// A rowList is a list after SELECT, in which a function may return rows.
type rowList struct {
	source     string // "": there is no such function
	aggregates bool   // there is one, or a window function
}

// callInList translates a function that returns rows in the list after SELECT. PostgreSQL calls it
// for each row of the result.
func (t *Translator) callInList(called string, call *rowCall) (expression, error) {
	if t.list == nil {
		return expression{}, Unsupported("functions that return rows, outside of FROM and SELECT lists,")
	}
	if len(call.columns) > 1 {
		return expression{}, Unsupported("functions that return several columns, outside of FROM,")
	}
	column := call.columns[0]
	column.Name = "value"
	alias := "rows of " + called
	source := t.lateral(&rowCall{call.from, []expression{column}}, alias, " HIDDEN")
	if t.list.source != "" && t.list.source != source {
		return expression{}, Unsupported("several functions that return rows in one SELECT list")
	}
	t.list.source = source
	return expression{sql: quotePath([]string{alias, "value"}), OID: column.OID, Name: called}, nil
}

// resultsWithRows translates the list after SELECT. source is what a function in it adds to FROM.
func (t *Translator) resultsWithRows() (items []expression, source string, err error) {
	outer, list := t.list, new(rowList)
	t.list = list
	items, err = t.resultList()
	t.list = outer
	if err == nil && list.source != "" && list.aggregates {
		err = Unsupported("functions that return rows, together with aggregates,")
	}
	return items, list.source, err
}

// field translates the field of a composite value. Only _pg_expandarray returns some, for drivers.
func (t *Translator) field(e expression) (expression, error) {
	name := t.Take().Text
	place := map[string]int{"x": 1, "n": 2}[name]
	if e.OID != recordOID || place == 0 {
		return e, Unsupported("fields of composite values")
	}
	return expression{sql: fmt.Sprintf("CAST(record_field(%s, %d) AS INTEGER)", e.sql, place), OID: pgtype.Int4OID, Name: name}, nil
}

// declaration returns the declared type of a column in SQLite.
func declaration(oid uint32) string {
	switch t := TypesByOID[oid]; oid {
	case pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID, pgtype.OIDOID, pgtype.TextOID:
		return strings.ToUpper(t.Name)
	case pgtype.Float4OID, pgtype.Float8OID, pgtype.BoolOID:
		return strings.ToUpper(t.Title)
	case pgtype.NumericOID:
		return "NUMERIC TEXT COLLATE numeric"
	case pgtype.TimestamptzOID, pgtype.TimestampOID:
		return strings.ToUpper(t.Name) + " TEXT COLLATE timestamptz"
	case pgtype.ByteaOID:
		return "BYTEA BLOB"
	default:
		return strings.ToUpper(t.Name) + " TEXT"
	}
}
