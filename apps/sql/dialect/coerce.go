package dialect

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"

	"ledgerd/apps/sql/functions"
)

// PostgreSQL converts the operands of an operator, and the branches of CASE, UNION and the like, to
// a common type (manual, chapter 10). SQLite converts only beside a column, and sorts every number
// before every text. So the translator writes each conversion out, and keeps two invariants:
//
//  1. The value of a numeric expression is a text.
//  2. Each result of a SELECT has the collation of its type.

// Within each list, a type converts to the later ones.
var (
	numberTypes = []uint32{pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID, pgtype.NumericOID, pgtype.Float4OID, pgtype.Float8OID}
	timeTypes   = []uint32{pgtype.DateOID, pgtype.TimestampOID, pgtype.TimestamptzOID}
)

func isInteger(oid uint32) bool { return slices.Contains(numberTypes[:3], oid) }
func isFloat(oid uint32) bool   { return oid == pgtype.Float4OID || oid == pgtype.Float8OID }
func isTime(oid uint32) bool    { return slices.Contains(timeTypes, oid) }

// wider returns the common type of a and b. Without a common type it returns a, or b if a is unknown.
func wider(a, b uint32) uint32 {
	for _, family := range [][]uint32{numberTypes, timeTypes} {
		if i, j := slices.Index(family, a), slices.Index(family, b); i >= 0 && j >= 0 {
			return family[max(i, j)]
		}
	}
	return cmp.Or(a, b)
}

// commonType returns an expression without SQL that has the common type of all.
func commonType(all []expression) (common expression) {
	for _, e := range all {
		common.OID, common.caseless = wider(common.OID, e.OID), common.caseless || e.caseless
	}
	return common
}

// unify converts expressions to their commonType, and returns that.
func (t *Translator) unify(all []expression) expression {
	common := commonType(all)
	for i, e := range all {
		all[i] = t.coerce(e, common.OID)
	}
	return common
}

// coerce converts an expression to a type, if SQLite would hold the value in another way.
func (t *Translator) coerce(e expression, oid uint32) expression {
	t.infer(e, oid)
	input := e.quoted || e.param != 0 // in any of the formats that PostgreSQL reads
	as := func(sql string) expression { return expression{sql: sql, OID: oid, Name: e.Name} }
	switch {
	case oid == 0, e.OID == oid && !input:
		return e
	case oid == pgtype.NumericOID && e.literal != "":
		return as(exactLiteral(e.literal))
	case oid == pgtype.NumericOID && (input || isFloat(e.OID)):
		return as("to_numeric(" + e.sql + ")")
	case oid == pgtype.NumericOID:
		return as("CAST(" + e.sql + " AS TEXT)")
	case isFloat(oid) && !isFloat(e.OID):
		return as(toFloat(e))
	case isTime(oid):
		return as(toTime(e, oid))
	case isInteger(oid) && (e.quoted || e.OID == pgtype.NumericOID || isFloat(e.OID)):
		return as("to_integer(" + e.sql + ")")
	case oid == pgtype.BoolOID && e.quoted:
		return as("to_boolean(" + e.sql + ")")
	case oid == pgtype.ByteaOID && e.quoted:
		return as("to_bytea(" + e.sql + ")")
	case isText(expression{OID: oid}) && (e.OID == pgtype.BoolOID || e.OID == pgtype.TimestampOID || isFloat(e.OID)):
		return as(toText(e))
	}
	e.OID = wider(e.OID, oid)
	return e
}

// assign converts an expression for a column, and rounds it to the column's scale.
func (t *Translator) assign(e expression, to Attribute) expression {
	const header = 4 // a modifier is precision<<16 | scale, plus this
	if e = t.coerce(e, to.OID); to.OID == pgtype.NumericOID && to.Modifier >= header {
		return expression{sql: fmt.Sprintf("numeric_fit(%s, %d, %d)", e.sql, (to.Modifier-header)>>16, (to.Modifier-header)&0xffff), OID: to.OID, Name: e.Name}
	}
	return e
}

// exactLiteral returns a number as a numeric value.
func exactLiteral(number string) string {
	if text, err := functions.Numeric(number); err == nil {
		return QuoteText(text)
	}
	return "to_numeric(" + QuoteText(number) + ")" // reports the error
}

func toFloat(e expression) string {
	if isText(e) { // CAST would turn any other text into 0
		return "CAST(to_numeric(" + e.sql + ") AS REAL)"
	}
	return "CAST(" + cmp.Or(e.literal, e.sql) + " AS REAL)"
}

// relativeTimes are the special inputs of manual section 8.5.1.4, without infinity.
var relativeTimes = map[string]string{
	"'now'": "now()", "'today'": "to_date(now())", "'epoch'": "'1970-01-01'",
	"'tomorrow'": "time_add(to_date(now()), 1, '1 day')", "'yesterday'": "time_add(to_date(now()), -1, '1 day')",
}

var timeFunctions = map[uint32]string{pgtype.DateOID: "to_date", pgtype.TimestampOID: "to_local_timestamp", pgtype.TimestamptzOID: "to_timestamptz"}

func toTime(e expression, oid uint32) string {
	value := cmp.Or(relativeTimes[strings.ToLower(e.sql)], e.sql)
	if e.OID == pgtype.TimestamptzOID && oid != e.OID { // the other functions ignore a zone
		value = "to_timestamptz(" + value + ")"
	}
	return timeFunctions[oid] + "(" + value + ")"
}

func toText(e expression) string {
	switch e.OID {
	case pgtype.BoolOID:
		return "CASE " + inBrackets(e) + " WHEN TRUE THEN 'true' WHEN FALSE THEN 'false' END"
	case pgtype.TimestampOID:
		return "replace(" + e.sql + ", '+00', '')"
	case pgtype.Float4OID, pgtype.Float8OID:
		return "float_text(" + e.sql + ")"
	case pgtype.NumericOID:
		return "CAST(" + e.sql + " AS TEXT) COLLATE BINARY"
	}
	return "CAST(" + e.sql + " AS TEXT)"
}

// printed converts values in place, if SQLite would print them in another way than PostgreSQL.
func printed(all []expression) {
	for i, e := range all {
		if e.OID == pgtype.BoolOID {
			all[i].sql = "substr(" + toText(e) + ", 1, 1)"
		} else if e.OID == pgtype.TimestampOID || isFloat(e.OID) {
			all[i].sql = toText(e)
		}
	}
}

// toJSON returns an expression that SQLite's JSON functions embed as PostgreSQL's do.
func toJSON(e expression) string {
	switch e.OID {
	case pgtype.NumericOID, pgtype.JSONOID, pgtype.JSONBOID:
		return "json(" + e.sql + ")"
	case pgtype.BoolOID:
		return "json(" + toText(e) + ")"
	case pgtype.TimestampOID:
		return "replace(" + toText(e) + ", ' ', 'T')"
	case pgtype.TimestamptzOID:
		return "replace(" + e.sql + ", ' ', 'T') || ':00'"
	}
	return e.sql
}

// collation returns the clause with which SQLite compares values of the expression's type, or "".
func (e expression) collation() string {
	switch {
	case e.caseless:
		return " COLLATE NOCASE"
	case e.OID == pgtype.NumericOID:
		return " COLLATE numeric"
	case e.OID == pgtype.TimestamptzOID, e.OID == pgtype.TimestampOID:
		return " COLLATE timestamptz"
	}
	return ""
}

// collated returns the SQL of an expression whose values are sorted, grouped or selected.
func (e expression) collated() string {
	if e.column || e.collation() == "" {
		return e.sql
	}
	return inBrackets(e) + e.collation()
}

// comparable prepares the operands of a comparison, in place. SQLite takes the collation of the
// first one. A column stays bare where its affinity or collation suffices, so that an index helps.
func (t *Translator) comparable(all []expression) {
	common := commonType(all)
	for i, e := range all {
		bare := e.column && (isTime(e.OID) || isInteger(e.OID) && i == 0)
		if !bare {
			all[i] = t.coerce(e, common.OID)
		}
	}
	first := &all[0]
	if common.collation() != "" && (!first.column || first.collation() != common.collation() && !isInteger(first.OID)) {
		first.sql, first.compound = inBrackets(*first)+common.collation(), false
	}
}

// equality translates =. An index of a text column cannot ignore case, so a join with the chain
// also looks up the spellings that EIP-55 allows.
func (t *Translator) equality(left, right expression) string {
	a, b := t.compare(left, right)
	if left.caseless {
		left, right = right, left
	}
	if left.column && isText(left) && !left.caseless && right.caseless && !strings.Contains(right.sql, "(") {
		return fmt.Sprintf("(%s = %s AND %s IN (lower(%[4]s), checksummed(%[4]s), upper(%[4]s), replace(upper(%[4]s), 'X', 'x')))", a, b, left.sql, right.sql)
	}
	return a + " = " + b
}

// compare is comparable for two operands.
func (t *Translator) compare(left, right expression) (string, string) {
	if n := len(left.fields); n > 0 && n == len(right.fields) {
		a, b := make([]string, n), make([]string, n)
		for i := range n {
			a[i], b[i] = t.compare(left.fields[i], right.fields[i])
		}
		return "(" + strings.Join(a, ", ") + ")", "(" + strings.Join(b, ", ") + ")"
	}
	pair := []expression{left, right}
	if right.column && isInteger(right.OID) { // needs no collation, and stays bare as the first
		slices.Reverse(pair)
		t.comparable(pair)
		return pair[1].sql, pair[0].sql
	}
	t.comparable(pair)
	return pair[0].sql, pair[1].sql
}

// infer notes the type of a parameter.
func (t *Translator) infer(e expression, oid uint32) {
	if e.param == 0 || oid == 0 {
		return
	}
	if t.params[e.param-1] == 0 {
		t.params[e.param-1] = oid
	}
}
