package dialect

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"
)

// The precedence of operators, from PostgreSQL's manual, section 4.1.6.
const (
	precOr = iota + 1
	precAnd
	precNot
	precIs
	precCompare
	precIn
	precOther
	precAdd
	precMultiply
	precPower
	precSign
	precPostfix = 20
)

var precedences = map[string]int{
	"or": precOr, "and": precAnd, "is": precIs, "isnull": precIs, "notnull": precIs,
	"=": precCompare, "<": precCompare, ">": precCompare, "<=": precCompare, ">=": precCompare, "<>": precCompare, "!=": precCompare,
	"in": precIn, "between": precIn, "like": precIn, "ilike": precIn, "similar": precIn, "not": precIn,
	"||": precOther, "~": precOther, "~*": precOther, "!~": precOther, "!~*": precOther, "~~": precOther, "~~*": precOther, "!~~": precOther, "!~~*": precOther,
	"->": precOther, "->>": precOther, "&": precOther, "|": precOther, "<<": precOther, ">>": precOther, "operator": precOther,
	"@>": precOther, "<@": precOther, "&&": precOther, "#>": precOther, "#>>": precOther, "#": precOther,
	"+": precAdd, "-": precAdd, "*": precMultiply, "/": precMultiply, "%": precMultiply, "^": precPower,
}

// expression translates an expression whose operators bind at least as strongly as least.
func (t *Translator) expression(least int) (expression, error) {
	left, err := t.operand()
	for err == nil {
		next := t.Peek()
		precedence, ok := precedences[next.Text]
		if !ok || next.Kind != Word && next.Kind != Symbol || precedence < least {
			break
		}
		if next.Is("not") && !t.ahead(1).Is("in") && !t.ahead(1).Is("like") && !t.ahead(1).Is("ilike") && !t.ahead(1).Is("between") && !t.ahead(1).Is("similar") {
			break
		}
		t.Take()
		left, err = t.operator(left, next.Text, precedence)
	}
	return left, err
}

func (t *Translator) operand() (e expression, err error) {
	switch {
	case t.Accept("not"):
		e, err = t.expression(precNot)
		return expression{sql: "NOT " + e.sql, OID: pgtype.BoolOID, compound: true}, err
	case t.Accept("-"):
		e, err = t.expression(precSign)
		if e.literal != "" {
			if positive, negative := strings.CutPrefix(e.literal, "-"); negative {
				return numberLiteral(positive), err
			}
			return numberLiteral("-" + e.literal), err
		}
		if e.OID == pgtype.NumericOID {
			return expression{sql: "numeric_sub(0, " + e.sql + ")", OID: e.OID}, err
		}
		return expression{sql: "- " + e.sql, OID: e.OID, compound: true}, err
	case t.Accept("+"):
		return t.expression(precSign)
	}
	if e, err = t.primary(); err != nil {
		return e, err
	}
	return t.postfix(e)
}

func (t *Translator) postfix(e expression) (expression, error) {
	for {
		switch {
		case t.Accept("::"):
			var err error
			if e, err = t.castToNext(e); err != nil {
				return e, err
			}
		case t.Peek().Is("at") && t.ahead(1).Is("time"):
			t.Advance(3)
			zone, err := t.operandOnly()
			if err != nil {
				return e, err
			}
			if z := strings.ToLower(strings.Trim(zone.sql, "'")); z != "utc" && z != "gmt" && z != "etc/utc" {
				return e, Unsupported("time zones other than UTC")
			}
		case t.Accept("collate"):
			collation := t.Take().Text
			if t.Accept(".") {
				collation = t.Take().Text
			}
			if collation != "default" && collation != "c" && collation != "C" && collation != "POSIX" {
				return e, Unsupported("collations such as " + collation)
			}
		case strings.HasPrefix(e.sql, "(") && t.Accept("."):
			var err error
			if e, err = t.field(e); err != nil {
				return e, err
			}
		case t.Accept("["):
			index, err := t.expression(0)
			if err == nil {
				err = t.Expect("]")
			}
			if err != nil {
				return e, err
			}
			if e.OID == int2vectorOID { // its first element has the index 0
				index.sql = inBrackets(index) + " + 1"
			}
			e = expression{sql: fmt.Sprintf("array_element(%s, %s)", e.sql, index.sql), Name: e.Name, OID: ElementOf(e.OID)}
		default:
			return e, nil
		}
	}
}

func (t *Translator) operandOnly() (expression, error) { return t.expression(precPostfix) }

func (t *Translator) operator(left expression, op string, precedence int) (expression, error) {
	negated := ""
	if op == "not" {
		negated, op = "NOT ", t.Take().Text
	}
	truth := func(sql string) expression {
		return expression{sql: sql, OID: pgtype.BoolOID, compound: true}
	}
	switch op {
	case "isnull", "notnull":
		return truth(left.sql + " " + op), nil
	case "is":
		return t.is(left)
	case "in":
		return t.in(left, negated)
	case "between":
		if t.Accept("symmetric") {
			return left, Unsupported("BETWEEN SYMMETRIC conditions")
		}
		low, err := t.expression(precOther)
		if err != nil {
			return left, err
		}
		if err := t.Expect("and"); err != nil {
			return left, err
		}
		high, err := t.expression(precOther)
		all := []expression{left, low, high}
		t.comparable(all)
		return truth(fmt.Sprintf("%s %sBETWEEN %s AND %s", all[0].sql, negated, all[1].sql, all[2].sql)), err
	case "similar":
		return left, Unsupported("SIMILAR TO patterns")
	case "operator":
		if err := t.Expect("("); err != nil {
			return left, err
		}
		for t.ahead(1).Is(".") {
			t.Advance(2)
		}
		op = t.Take().Text
		if err := t.Expect(")"); err != nil {
			return left, err
		}
	}
	if next := t.Peek(); precedence == precCompare && (next.Is("any") || next.Is("some") || next.Is("all")) && t.ahead(1).Is("(") {
		return t.quantified(left, op)
	}
	right, err := t.expression(precedence + 1)
	if err != nil {
		return left, err
	}
	return t.combine(left, op, negated, right)
}

// combine translates an operator with two operands.
func (t *Translator) combine(left expression, op, negated string, right expression) (expression, error) {
	truth := func(format string, args ...any) (expression, error) {
		return expression{sql: fmt.Sprintf(format, args...), OID: pgtype.BoolOID, compound: true}, nil
	}
	switch op {
	case "and", "or":
		return truth("%s %s %s", left.sql, strings.ToUpper(op), right.sql)
	case "=", "<", ">", "<=", ">=", "<>", "!=":
		if left.OID == pgtype.IntervalOID || right.OID == pgtype.IntervalOID {
			return left, Unsupported("comparisons of intervals")
		}
		if op == "=" {
			return truth("%s", t.equality(left, right))
		}
		a, b := t.compare(left, right)
		return truth("%s %s %s", a, op, b)
	case "~", "~*", "!~", "!~*":
		flag := ""
		if strings.HasSuffix(op, "*") {
			flag = "i"
		}
		if strings.HasPrefix(op, "!") {
			return truth("NOT regexp_like(%s, %s, '%s')", left.sql, right.sql, flag)
		}
		return truth("regexp_like(%s, %s, '%s')", left.sql, right.sql, flag)
	case "like", "ilike", "~~", "~~*", "!~~", "!~~*":
		if strings.HasPrefix(op, "!") {
			negated = "NOT "
		}
		escape := ` ESCAPE '\'`
		if t.Accept("escape") {
			e, err := t.operandOnly()
			if err != nil {
				return left, err
			}
			escape = " ESCAPE " + e.sql
		}
		if op == "ilike" || left.caseless || strings.HasSuffix(op, "*") {
			return truth("lower(%s) %sLIKE lower(%s)%s", left.sql, negated, right.sql, escape)
		}
		return truth("%s %sLIKE %s%s", left.sql, negated, right.sql, escape)
	case "#>>":
		t.infer(right, pgtype.TextArrayOID)
		return expression{sql: fmt.Sprintf("json_text_at(%s, %s)", left.sql, right.sql), OID: pgtype.TextOID}, nil
	case "@>", "<@", "&&", "#>", "#":
		return left, Unsupported("operators such as " + op)
	case "^":
		return expression{sql: fmt.Sprintf("pow(%s, %s)", left.sql, right.sql), OID: pgtype.Float8OID}, nil
	case "||":
		if joined := TypesByOID[wider(left.OID, right.OID)]; joined != nil && (joined.Category == "A" || joined.OID == pgtype.JSONBOID || joined.OID == pgtype.ByteaOID) {
			return left, Unsupported("concatenations of " + joined.Title + " values")
		}
		left, right = t.coerce(left, pgtype.TextOID), t.coerce(right, pgtype.TextOID)
		return expression{sql: inBrackets(left) + " || " + inBrackets(right), OID: pgtype.TextOID, compound: true}, nil
	case "->>":
		return expression{sql: "json_text(" + left.sql + " -> " + right.sql + ")", OID: pgtype.TextOID}, nil
	case "->":
		return expression{sql: left.sql + " -> " + right.sql, OID: pgtype.JSONBOID, compound: true}, nil
	case "&", "|", "<<", ">>":
		return expression{sql: inBrackets(left) + " " + op + " " + inBrackets(right), OID: left.OID, compound: true}, nil
	}
	return t.calculate(left, op, right)
}

func inBrackets(e expression) string {
	if e.compound {
		return "(" + e.sql + ")"
	}
	return e.sql
}

var exactFunctions = map[string]string{"+": "numeric_add", "-": "numeric_sub", "*": "numeric_mul", "/": "numeric_div", "%": "numeric_mod"}

// calculate translates arithmetic. SQLite would turn large numbers into floating-point ones.
func (t *Translator) calculate(left expression, op string, right expression) (expression, error) {
	if op == "*" && right.OID == pgtype.IntervalOID {
		left, right = right, left
	}
	if op == "*" && left.OID == pgtype.IntervalOID {
		return expression{sql: fmt.Sprintf("interval_mul(%s, %s)", left.sql, t.coerce(right, pgtype.Float8OID).sql), OID: left.OID}, nil
	}
	t.infer(left, right.OID)
	if right.param != 0 && isTime(left.OID) {
		t.infer(right, pgtype.IntervalOID)
		right.OID = t.params[right.param-1]
	}
	t.infer(right, left.OID)
	switch {
	case right.OID == pgtype.IntervalOID && (op == "+" || op == "-"):
		return expression{sql: fmt.Sprintf("time_add(%s, %s1, %s)", left.sql, op, right.sql), OID: timeOr(left.OID)}, nil
	case left.OID == pgtype.IntervalOID && op == "+":
		return expression{sql: fmt.Sprintf("time_add(%s, 1, %s)", right.sql, left.sql), OID: timeOr(right.OID)}, nil
	case left.OID == pgtype.DateOID && isInteger(right.OID) && (op == "+" || op == "-"):
		return expression{sql: fmt.Sprintf("to_date(time_add(%s, %s(%s), '1 day'))", left.sql, op, right.sql), OID: left.OID}, nil
	case isTime(left.OID) || isTime(right.OID) || left.OID == pgtype.IntervalOID || right.OID == pgtype.IntervalOID:
		return left, Unsupported("calculations with times other than adding an interval")
	case isFloat(left.OID) || isFloat(right.OID):
		if op == "/" { // SQLite returns NULL for x / 0
			return expression{sql: fmt.Sprintf("float_div(%s, %s)", left.sql, right.sql), OID: pgtype.Float8OID}, nil
		}
		return expression{sql: fmt.Sprintf("%s %s %s", left.sql, op, right.sql), OID: pgtype.Float8OID, compound: true}, nil
	case left.OID == pgtype.NumericOID || right.OID == pgtype.NumericOID:
		return expression{sql: fmt.Sprintf("%s(%s, %s)", exactFunctions[op], left.sql, right.sql), OID: pgtype.NumericOID}, nil
	}
	e := expression{sql: fmt.Sprintf("%s %s %s", left.sql, op, right.sql), OID: wider(left.OID, right.OID), compound: true}
	if divisor, err := strconv.Atoi(right.literal); (op == "/" || op == "%") && e.OID != 0 && (err != nil || divisor == 0) {
		e.sql, e.compound = fmt.Sprintf("whole_%s(%s, %s)", map[string]string{"/": "div", "%": "mod"}[op], left.sql, right.sql), false // SQLite returns NULL for x / 0
	}
	if op == "*" && isInteger(left.OID) && isInteger(right.OID) { // SQLite would overflow into a float
		e.sql, e.compound = "no_overflow("+e.sql+")", false
	}
	return e, nil
}

func timeOr(oid uint32) uint32 {
	if isTime(oid) {
		return wider(oid, pgtype.TimestampOID)
	}
	return pgtype.TimestamptzOID
}

// is translates what follows IS.
func (t *Translator) is(left expression) (expression, error) {
	out := " IS"
	if t.Accept("not") {
		out += " NOT"
	}
	switch {
	case t.Accept("distinct"):
		if err := t.Expect("from"); err != nil {
			return left, err
		}
		right, err := t.expression(precIs + 1)
		a, b := t.compare(left, right)
		return expression{sql: a + out + " DISTINCT FROM " + b, OID: pgtype.BoolOID, compound: true}, err
	case t.Accept("unknown"), t.Accept("null"):
		out += " NULL"
	case t.Accept("true"):
		out += " TRUE"
	case t.Accept("false"):
		out += " FALSE"
	default:
		return left, t.Unexpected()
	}
	return expression{sql: left.sql + out, OID: pgtype.BoolOID, compound: true}, nil
}

// in translates what follows IN.
func (t *Translator) in(left expression, negated string) (expression, error) {
	if err := t.Expect("("); err != nil {
		return left, err
	}
	if t.atSubquery() {
		return t.inSubquery(left, negated)
	}
	_, items, err := t.subqueryOrList()
	if left.fields != nil {
		return t.inRows(left, negated, items), err
	}
	all := append([]expression{left}, items...)
	t.comparable(all)
	return membership(all[0], negated, join(all[1:])), err
}

func membership(left expression, negated, inner string) expression {
	return expression{sql: fmt.Sprintf("%s %sIN (%s)", left.sql, negated, inner), OID: pgtype.BoolOID, compound: true}
}

// inRows translates (a, b) IN ((1, 2), …).
func (t *Translator) inRows(left expression, negated string, items []expression) expression {
	rows := append([]expression{left}, items...)
	if slices.ContainsFunc(items, func(e expression) bool { return len(e.fields) != len(left.fields) }) {
		return membership(left, negated, join(items)) // SQLite says what is wrong
	}
	column := make([]expression, len(rows))
	for k := range left.fields {
		for i, r := range rows {
			column[i] = r.fields[k]
		}
		t.comparable(column)
		for i, r := range rows {
			r.fields[k] = column[i]
		}
	}
	for i, r := range rows {
		rows[i].sql = "(" + join(r.fields) + ")"
	}
	return membership(rows[0], negated, join(rows[1:]))
}

// inSubquery translates the rest of IN (SELECT …).
func (t *Translator) inSubquery(left expression, negated string) (expression, error) {
	inner, items, err := t.subqueryOrList()
	if len(items) != 1 || items[0].Name == "*" {
		return membership(left, negated, inner), err
	}
	column := sourceOf("", items).columns[0].reference(items[0].Name)
	pair := []expression{left, column}
	if t.comparable(pair); pair[1].sql != column.sql {
		inner = "SELECT " + pair[1].sql + " FROM (" + inner + ")"
	}
	return membership(pair[0], negated, inner), err
}

// quantified translates = ANY (…) and <> ALL (…), with a subquery or an array.
func (t *Translator) quantified(left expression, op string) (expression, error) {
	all := t.Take().Is("all")
	t.Take()
	var negated string
	switch {
	case op == "=" && !all:
	case (op == "<>" || op == "!=") && all:
		negated = "NOT "
	default:
		return left, Unsupported("ANY and ALL with the operator " + op)
	}
	if t.atSubquery() {
		return t.inSubquery(left, negated)
	}
	array, err := t.expression(0)
	if left.OID != 0 {
		t.infer(array, arrayOID(left.OID))
	}
	pair := []expression{left, {sql: "value", quoted: true}} // the elements are texts
	if t.comparable(pair); isInteger(left.OID) || left.OID == pgtype.OIDOID {
		pair[1].sql = "CAST(value AS NUMERIC)"
	}
	return membership(pair[0], negated, "SELECT "+pair[1].sql+" FROM unnest("+array.sql+")"), cmp.Or(err, t.Expect(")"))
}

func (t *Translator) atSubquery() bool {
	return t.Peek().Is("select") || t.Peek().Is("with") || t.Peek().Is("values")
}

// subqueryOrList translates the rest of brackets with a subquery or with expressions.
func (t *Translator) subqueryOrList() (sql string, items []expression, err error) {
	if t.atSubquery() {
		from := t.from
		if sql, items, err = t.clauses(); err == nil {
			err = t.Expect(")")
		}
		t.from = from // its tables do not belong to a * outside
		return sql, items, err
	}
	for !t.Accept(")") {
		e, err := t.expression(0)
		if err != nil {
			return "", nil, err
		}
		items = append(items, e)
		if !t.Accept(",") && !t.Peek().Is(")") {
			return "", nil, t.Unexpected()
		}
	}
	return join(items), items, nil
}

func (t *Translator) primary() (expression, error) {
	next := t.Peek()
	switch next.Kind {
	case Number:
		t.Take()
		return numberLiteral(next.Text), nil
	case text:
		t.Take()
		if strings.ContainsRune(next.Text, 0) {
			return expression{}, &Error{Code: "22021", Message: "invalid byte sequence for encoding \"UTF8\": 0x00", Position: next.At + 1}
		}
		return expression{sql: QuoteText(next.Text), quoted: true}, nil
	case parameter:
		t.Take()
		n, err := strconv.Atoi(next.Text)
		if err != nil || n < 1 || n > 65535 {
			return expression{}, Errorf(undefinedParameter, "there is no parameter $%s", next.Text)
		}
		for len(t.params) < n {
			t.params = append(t.params, 0)
		}
		return expression{sql: "?" + strconv.Itoa(n), param: n, OID: t.params[n-1]}, nil
	case Name:
		return t.path()
	case Word:
		if special := t.special(next); special != nil {
			t.Take()
			return special()
		}
		if reservedWords[next.Text] && !t.ahead(1).Is("(") && !t.ahead(1).Is(".") {
			return expression{}, t.Unexpected()
		}
		return t.path()
	}
	if t.Accept("(") {
		subquery := t.atSubquery()
		inner, items, err := t.subqueryOrList()
		var e expression
		switch {
		case len(items) != 1 && !subquery:
			e.fields = items
		case len(items) != 1 || items[0].Name == "*":
		case subquery:
			e.OID, e.Name, e.caseless = items[0].OID, items[0].Name, items[0].caseless
		default:
			e = items[0]
		}
		e.sql, e.compound = "("+inner+")", false
		return e, err
	}
	return expression{}, t.Unexpected()
}

func numberLiteral(s string) expression {
	s = strings.ReplaceAll(s, "_", "")
	n, err := strconv.ParseInt(s, 10, 64)
	switch {
	case err != nil:
		return expression{sql: exactLiteral(s), literal: s, OID: pgtype.NumericOID}
	case n != int64(int32(n)):
		return expression{sql: s, literal: s, OID: pgtype.Int8OID}
	}
	return expression{sql: s, literal: s, OID: pgtype.Int4OID}
}

// path translates the name of a column, or a call of a function.
func (t *Translator) path() (expression, error) {
	parts := []string{t.Take().Text}
	for t.Peek().Is(".") {
		t.Take()
		if t.Accept("*") {
			return expression{sql: quotePath(parts) + ".*", Name: "*"}, nil
		}
		parts = append(parts, t.Take().Text)
	}
	last := parts[len(parts)-1]
	if t.Accept("(") {
		return t.call(last)
	}
	t.used++
	if e, ok := t.scalars[last]; ok && len(parts) == 1 && !t.inScope(last) {
		return e, nil
	}
	if len(parts) == 3 { // SQLite has schema.table.column too, but not with every alias
		parts = parts[1:]
	}
	table := strings.Join(parts[:len(parts)-1], ".")
	return t.attribute(table, last).reference(parts...), nil
}

func quotePath(parts []string) string {
	quoted := make([]string, len(parts))
	for i, p := range parts {
		quoted[i] = QuoteName(p)
	}
	return strings.Join(quoted, ".")
}
