package dialect

import (
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"
)

// special returns the translator of an expression that begins with a keyword, or nil.
func (t *Translator) special(first Token) func() (expression, error) {
	fixed := func(sql string, oid uint32, name string) func() (expression, error) {
		return func() (expression, error) {
			return expression{sql: sql, OID: oid, Name: name, weak: oid == pgtype.BoolOID}, nil
		}
	}
	opens := t.ahead(1).Is("(")
	switch first.Text {
	case "null":
		return fixed("NULL", 0, "")
	case "true":
		return fixed("TRUE", pgtype.BoolOID, "bool")
	case "false":
		return fixed("FALSE", pgtype.BoolOID, "bool")
	case "current_timestamp", "localtimestamp":
		return fixed("now()", pgtype.TimestamptzOID, first.Text)
	case "current_date":
		return fixed("to_date(now())", pgtype.DateOID, first.Text)
	case "current_user", "session_user", "user", "current_role", "current_catalog":
		function := "current_user"
		if first.Text == "current_catalog" {
			function = "current_database"
		}
		return fixed(function+"()", pgtype.NameOID, first.Text)
	case "current_schema":
		if !opens {
			return fixed("current_schema()", pgtype.NameOID, first.Text)
		}
	case "case":
		return t.caseOf
	case "cast":
		return t.castCall
	case "exists":
		return t.exists
	case "array":
		return t.array
	case "row":
		if opens {
			return func() (expression, error) { return expression{}, Unsupported("row constructors") }
		}
	case "extract":
		return t.extract
	case "position":
		return t.position
	case "substring":
		if opens {
			return t.substring
		}
	case "trim":
		return t.trim
	case "timestamp", "timestamptz", "date", "interval", "time":
		if t.ahead(1).Kind == text || t.ahead(1).Is("with") || t.ahead(1).Is("without") {
			return func() (expression, error) {
				t.At-- // the keyword is the name of the type
				return t.typed()
			}
		}
	}
	return nil
}

// typed translates a type and a text, such as interval '1 day'.
func (t *Translator) typed() (expression, error) {
	target, err := t.typeName()
	if err != nil {
		return expression{}, err
	}
	value, err := t.primary()
	if err != nil {
		return value, err
	}
	return t.cast(value, target)
}

func (t *Translator) caseOf() (e expression, err error) {
	out := "CASE"
	e.Name = "case"
	part := func(word string) (expression, error) {
		value, err := t.expression(0)
		out += " " + word + value.sql
		return value, err
	}
	if !t.Peek().Is("when") {
		if _, err := part(""); err != nil {
			return e, err
		}
	}
	result := func(value expression) {
		if e.OID == 0 {
			e.OID = value.OID
		}
	}
	for t.Accept("when") {
		if _, err := part("WHEN "); err != nil {
			return e, err
		}
		if err := t.Expect("then"); err != nil {
			return e, err
		}
		value, err := part("THEN ")
		if err != nil {
			return e, err
		}
		result(value)
	}
	if t.Accept("else") {
		value, err := part("ELSE ")
		if err != nil {
			return e, err
		}
		result(value)
	}
	e.sql = out + " END"
	if e.OID == 0 {
		e.OID = pgtype.TextOID
	}
	return e, t.Expect("end")
}

func (t *Translator) castCall() (e expression, err error) {
	if err := t.Expect("("); err != nil {
		return e, err
	}
	if e, err = t.expression(0); err != nil {
		return e, err
	}
	if err := t.Expect("as"); err != nil {
		return e, err
	}
	target, err := t.typeName()
	if err != nil {
		return e, err
	}
	if e, err = t.cast(e, target); err != nil {
		return e, err
	}
	return e, t.Expect(")")
}

func (t *Translator) exists() (expression, error) {
	if err := t.Expect("("); err != nil {
		return expression{}, err
	}
	inner, _, err := t.subqueryOrList()
	return expression{sql: "EXISTS (" + inner + ")", OID: pgtype.BoolOID, Name: "exists"}, err
}

// array translates ARRAY[…] and ARRAY(SELECT …).
func (t *Translator) array() (e expression, err error) {
	e.Name = "array"
	if t.Accept("(") {
		inner, items, err := t.subqueryOrList()
		if err != nil {
			return e, err
		}
		if len(items) != 1 {
			return e, &Error{Code: SyntaxError, Message: "subquery must return only one column"}
		}
		e.OID = arrayOID(items[0].OID)
		e.sql = fmt.Sprintf("(SELECT array_agg(%s) FROM (%s))", QuoteName(items[0].Name), inner)
		return e, nil
	}
	if err := t.Expect("["); err != nil {
		return e, err
	}
	var items []expression
	for !t.Accept("]") {
		one, err := t.expression(0)
		if err != nil {
			return e, err
		}
		items = append(items, one)
		if !t.Accept(",") && !t.Peek().Is("]") {
			return e, t.Unexpected()
		}
	}
	e.sql = "make_array(" + join(items) + ")"
	e.OID = pgtype.TextArrayOID
	if len(items) > 0 {
		e.OID = arrayOID(items[0].OID)
	}
	return e, nil
}

func (t *Translator) extract() (expression, error) {
	if err := t.Expect("("); err != nil {
		return expression{}, err
	}
	field := t.Take().Text
	if err := t.Expect("from"); err != nil {
		return expression{}, err
	}
	value, err := t.expression(0)
	if err != nil {
		return value, err
	}
	return expression{sql: fmt.Sprintf("date_part(%s, %s)", QuoteText(field), value.sql), OID: pgtype.Float8OID, Name: "extract"}, t.Expect(")")
}

func (t *Translator) position() (expression, error) {
	if err := t.Expect("("); err != nil {
		return expression{}, err
	}
	part, err := t.expression(precIn + 1)
	if err != nil {
		return part, err
	}
	if err := t.Expect("in"); err != nil {
		return part, err
	}
	whole, err := t.expression(0)
	if err != nil {
		return whole, err
	}
	return expression{sql: fmt.Sprintf("instr(%s, %s)", whole.sql, part.sql), OID: pgtype.Int4OID, Name: "position"}, t.Expect(")")
}

func (t *Translator) substring() (expression, error) {
	t.Take()
	value, err := t.expression(0)
	if err != nil {
		return value, err
	}
	args := value.sql
	start := ", 1"
	for err == nil && !t.Accept(")") {
		switch {
		case t.Accept("from"), t.Accept(","):
			var e expression
			e, err = t.expression(0)
			if start == "" {
				args += ", " + e.sql
				continue
			}
			if err == nil && isText(e) && t.Accept(")") {
				return expression{sql: "matched_text(" + args + ", " + e.sql + ")", OID: pgtype.TextOID, Name: "substring"}, nil
			}
			args += ", " + e.sql
			start = ""
		case t.Accept("for"):
			var e expression
			e, err = t.expression(0)
			args += start + ", " + e.sql
			start = ""
		default:
			err = t.Unexpected()
		}
	}
	return expression{sql: "substr(" + args + ")", OID: pgtype.TextOID, Name: "substring"}, err
}

// isText reports whether an expression has a text type, or is a text in quotes.
func isText(e expression) bool {
	return e.OID == pgtype.TextOID || e.OID == pgtype.VarcharOID || e.OID == 0 && strings.HasPrefix(e.sql, "'")
}

func (t *Translator) trim() (expression, error) {
	if err := t.Expect("("); err != nil {
		return expression{}, err
	}
	function := "trim"
	switch {
	case t.Accept("leading"):
		function = "ltrim"
	case t.Accept("trailing"):
		function = "rtrim"
	default:
		t.Accept("both")
	}
	var items []expression
	for !t.Accept(")") {
		if t.Accept("from", ",") {
			continue
		}
		e, err := t.expression(0)
		if err != nil {
			return e, err
		}
		items = append(items, e)
		if t.Peek().Is("from") && len(items) == 1 {
			t.Take()
			value, err := t.expression(0)
			if err != nil {
				return value, err
			}
			items = []expression{value, e}
		}
	}
	return expression{sql: function + "(" + join(items) + ")", OID: pgtype.TextOID, Name: "btrim"}, nil
}

// typeName takes the name of a type, with its modifiers.
func (t *Translator) typeName() (oid uint32, err error) {
	first := t.Take()
	for t.Accept(".") {
		first = t.Take()
	}
	if first.Kind != Word && first.Kind != Name {
		return 0, t.Unexpected()
	}
	title := first.Text
	if first.Is("char") { // "char" in quotes is another type
		title = "bpchar"
	}
	if first.Is("double") {
		t.Accept("precision")
	}
	if first.Is("character") && t.Accept("varying") {
		title = "varchar"
	}
	if t.Accept("(") {
		for !t.Accept(")") {
			if t.Take().Kind == End {
				return 0, t.Unexpected()
			}
		}
	}
	if zoned := t.Accept("with"); zoned || t.Accept("without") {
		t.Accept("time")
		if err := t.Expect("zone"); err != nil {
			return 0, err
		}
		if zoned && title == "timestamp" {
			title = "timestamptz"
		}
	}
	known := typesByName[title]
	if known == nil {
		return 0, Errorf(UndefinedObject, "type %q does not exist", title)
	}
	oid = known.OID
	for t.Accept("[") {
		if err := t.Expect("]"); err != nil {
			return 0, err
		}
		oid = arrayOID(known.OID)
	}
	return oid, nil
}

func (t *Translator) cast(e expression, oid uint32) (expression, error) {
	t.infer(e, oid)
	out := expression{OID: oid, Name: e.Name}
	if e.Name == "" || e.weak {
		out.Name, out.weak = TypesByOID[oid].Name, true
	}
	call := func(function string) (expression, error) {
		out.sql = function + "(" + e.sql + ")"
		return out, nil
	}
	switch oid {
	case pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID, pgtype.OIDOID:
		if e.OID == regclassOID || e.OID == oid {
			out.sql = inBrackets(e)
			return out, nil
		}
		return call("to_integer")
	case pgtype.Float4OID, pgtype.Float8OID:
		out.sql = "CAST(" + e.sql + " AS REAL)"
	case pgtype.NumericOID:
		return call("to_numeric")
	case pgtype.BoolOID:
		return call("to_boolean")
	case pgtype.TimestamptzOID, pgtype.TimestampOID:
		return call("to_timestamptz")
	case pgtype.DateOID:
		return call("to_date")
	case regclassOID:
		if e.OID == pgtype.OIDOID || e.OID == pgtype.Int8OID || e.OID == pgtype.Int4OID {
			return call("regclass_name")
		}
		return call("to_regclass")
	case regtypeOID:
		return call("regtype_name")
	case regnamespaceOID:
		return call("regnamespace_name")
	case pgtype.ByteaOID:
		return call("to_bytea")
	case pgtype.IntervalOID, pgtype.JSONBOID, pgtype.JSONOID:
		out.sql = inBrackets(e)
	default:
		if e.OID == pgtype.BoolOID {
			out.sql = "CASE " + inBrackets(e) + " WHEN TRUE THEN 'true' WHEN FALSE THEN 'false' END"
			return out, nil
		}
		if e.OID == regclassOID || TypesByOID[oid].Category == "A" {
			out.sql = inBrackets(e)
			return out, nil
		}
		out.sql = "CAST(" + e.sql + " AS TEXT)"
	}
	return out, nil
}

// Results of functions: an OID, or one of these.
const (
	ofArgument = 1 << 31 // the type of the first argument that has one
	anyNumber  = ofArgument + 1
)

// A function of PostgreSQL that SQLite has under another name, or whose result has a known type.
type function struct {
	name   string // in SQLite; "": the same
	result uint32
}

var calls = map[string]function{
	"count": {"", pgtype.Int8OID}, "min": {"", ofArgument}, "max": {"", ofArgument}, "coalesce": {"", ofArgument}, "nullif": {"", ofArgument},
	"greatest": {"max", ofArgument}, "least": {"min", ofArgument}, "abs": {"", ofArgument},
	"row_number": {"", pgtype.Int8OID}, "rank": {"", pgtype.Int8OID}, "dense_rank": {"", pgtype.Int8OID}, "lag": {"", ofArgument}, "lead": {"", ofArgument},
	"first_value": {"", ofArgument}, "last_value": {"", ofArgument},
	"length": {"", pgtype.Int4OID}, "char_length": {"length", pgtype.Int4OID}, "character_length": {"length", pgtype.Int4OID}, "octet_length": {"", pgtype.Int4OID},
	"lower": {"", pgtype.TextOID}, "upper": {"", pgtype.TextOID}, "btrim": {"trim", pgtype.TextOID}, "ltrim": {"", pgtype.TextOID}, "rtrim": {"", pgtype.TextOID},
	"substr": {"", pgtype.TextOID}, "replace": {"", pgtype.TextOID}, "concat": {"", pgtype.TextOID}, "concat_ws": {"", pgtype.TextOID}, "left": {"", pgtype.TextOID}, "right": {"", pgtype.TextOID},
	"strpos": {"instr", pgtype.Int4OID}, "split_part": {"", pgtype.TextOID}, "string_agg": {"", pgtype.TextOID}, "regexp_replace": {"", pgtype.TextOID},
	"now": {"", pgtype.TimestamptzOID}, "transaction_timestamp": {"now", pgtype.TimestamptzOID}, "statement_timestamp": {"now", pgtype.TimestamptzOID},
	"clock_timestamp": {"now", pgtype.TimestamptzOID}, "date_trunc": {"", pgtype.TimestamptzOID}, "to_timestamp": {"", pgtype.TimestamptzOID}, "date_part": {"", pgtype.Float8OID},
	"to_char": {"", pgtype.TextOID}, "floor": {"", anyNumber}, "ceil": {"", anyNumber}, "ceiling": {"ceil", anyNumber}, "trunc": {"", anyNumber},
	"sqrt": {"", pgtype.Float8OID}, "ln": {"", pgtype.Float8OID}, "exp": {"", pgtype.Float8OID}, "power": {"pow", pgtype.Float8OID}, "log": {"", pgtype.Float8OID},
	"random": {"random_float", pgtype.Float8OID}, "bool_and": {"", pgtype.BoolOID}, "bool_or": {"", pgtype.BoolOID}, "every": {"bool_and", pgtype.BoolOID},
	"json_build_object": {"json_object", pgtype.JSONOID}, "jsonb_build_object": {"json_object", pgtype.JSONBOID}, "json_agg": {"json_group_array", pgtype.JSONOID}, "jsonb_agg": {"json_group_array", pgtype.JSONBOID},
	"array_agg": {"", pgtype.TextArrayOID}, "starts_with": {"", pgtype.BoolOID}, "md5": {"", pgtype.TextOID}, "format": {"format_text", pgtype.TextOID},
}

// call translates the arguments of a function, and what may follow them.
func (t *Translator) call(called string) (expression, error) {
	inFrom := t.inFrom
	t.inFrom = false
	if statistics[called] {
		return expression{}, Unsupported("statistical aggregates such as " + called)
	}
	f, known := calls[called]
	if f.name == "" {
		f.name = called
	}
	e := expression{OID: f.result, Name: called}
	if !known {
		e.OID = catalogueFunctions[called]
	}
	head := ""
	if t.Accept("distinct") {
		head = "DISTINCT "
	}
	t.Accept("all")
	var args []expression
	tail := ""
	for !t.Accept(")") {
		switch {
		case t.Accept("*"):
			args = append(args, expression{sql: "*"})
		case t.Accept("variadic"):
		case t.Peek().Is("order"):
			t.At += 2
			by, err := t.orderBy(nil)
			if err != nil {
				return e, err
			}
			tail = " " + by
		default:
			one, err := t.expression(0)
			if err != nil {
				return e, err
			}
			args = append(args, one)
			if !t.Accept(",") && !t.Peek().Is(")") && !t.Peek().Is("order") {
				return e, t.Unexpected()
			}
		}
	}
	if _, ok := rowFunctions[called]; ok {
		rows, err := t.callRows(called, args)
		if err != nil || inFrom {
			return expression{rows: rows}, err
		}
		return t.callInList(called, rows)
	}
	e, f.name = resultOf(e, f.name, args)
	if t.list != nil && aggregates[called] {
		t.list.aggregates = true
	}
	switch called {
	case "round":
		f.name, args = round(&e, args)
	case "pg_typeof":
		title := "unknown"
		if len(args) == 1 && args[0].OID != 0 {
			title = TypesByOID[args[0].OID].Title
		}
		return expression{sql: QuoteText(title), OID: regtypeOID, Name: called}, nil
	}
	e.sql = f.name + "(" + head + join(args) + tail + ")"
	return t.window(e)
}

// aggregates are the functions that turn many rows into one.
var aggregates = WordSet("count sum avg min max string_agg array_agg json_agg jsonb_agg bool_and bool_or every")

// statistics are aggregates of PostgreSQL that SQLite does not have.
var statistics = WordSet("stddev stddev_pop stddev_samp variance var_pop var_samp")

// resultOf chooses the function and the type of the result by the types of the arguments.
func resultOf(e expression, function string, args []expression) (expression, string) {
	argument := uint32(0)
	for _, a := range args {
		if argument == 0 || argument == pgtype.Int4OID && a.OID == pgtype.NumericOID {
			argument = a.OID
		}
	}
	switch {
	case e.OID == ofArgument:
		e.OID = argument
		if function == "abs" && argument == pgtype.NumericOID {
			function = "numeric_abs"
		}
	case e.OID == anyNumber:
		if e.OID = pgtype.Float8OID; argument == pgtype.NumericOID {
			e.OID, function = argument, "numeric_"+function
		}
	case function == "sum" && argument == pgtype.NumericOID:
		e.OID, function = pgtype.NumericOID, "numeric_sum"
	case function == "sum" && (argument == pgtype.Float8OID || argument == pgtype.Float4OID):
		e.OID = pgtype.Float8OID
	case function == "sum" && argument == pgtype.Int8OID:
		e.OID = pgtype.NumericOID
	case function == "sum" && argument == pgtype.Int4OID:
		e.OID = pgtype.Int8OID
	case function == "avg" && (argument == pgtype.Float8OID || argument == 0):
		e.OID = pgtype.Float8OID
	case function == "avg":
		e.OID, function = pgtype.NumericOID, "numeric_avg"
	}
	return e, function
}

// round translates round(x) and round(x, digits).
func round(e *expression, args []expression) (string, []expression) {
	if len(args) > 0 && (args[0].OID == pgtype.Float8OID || args[0].OID == 0) && len(args) == 1 {
		e.OID = pgtype.Float8OID
		return "round", args
	}
	e.OID = pgtype.NumericOID
	if len(args) == 1 {
		args = append(args, expression{sql: "0"})
	}
	return "numeric_round", args
}

// window takes FILTER and OVER.
func (t *Translator) window(e expression) (expression, error) {
	if t.Peek().Is("within") {
		return e, Unsupported("ordered-set aggregates")
	}
	if t.Peek().Is("filter") && t.ahead(1).Is("(") {
		t.At += 2
		if err := t.Expect("where"); err != nil {
			return e, err
		}
		condition, err := t.expression(0)
		if err != nil {
			return e, err
		}
		e.sql += " FILTER (WHERE " + condition.sql + ")"
		if err := t.Expect(")"); err != nil {
			return e, err
		}
	}
	if !t.Accept("over") {
		return e, nil
	}
	if t.list != nil {
		t.list.aggregates = true
	}
	if !t.Accept("(") {
		e.sql += " OVER " + QuoteName(t.Take().Text)
		return e, nil
	}
	inner, _, err := t.clauses()
	e.sql += " OVER (" + strings.TrimSpace(inner) + ")"
	if err != nil {
		return e, err
	}
	return e, t.Expect(")")
}

// catalogueFunctions are the functions that describe the server, with the types of their results.
var catalogueFunctions = map[string]uint32{
	"version": pgtype.TextOID, "current_database": pgtype.NameOID, "current_schema": pgtype.NameOID, "current_schemas": pgtype.TextArrayOID, "current_user": pgtype.NameOID,
	"current_setting": pgtype.TextOID, "set_config": pgtype.TextOID, "pg_backend_pid": pgtype.Int4OID, "pg_get_userbyid": pgtype.NameOID, "format_type": pgtype.TextOID,
	"pg_table_is_visible": pgtype.BoolOID, "pg_function_is_visible": pgtype.BoolOID, "pg_type_is_visible": pgtype.BoolOID, "pg_collation_is_visible": pgtype.BoolOID, "pg_operator_is_visible": pgtype.BoolOID, "pg_statistics_obj_is_visible": pgtype.BoolOID, "has_table_privilege": pgtype.BoolOID,
	"has_schema_privilege": pgtype.BoolOID, "has_database_privilege": pgtype.BoolOID, "has_column_privilege": pgtype.BoolOID, "pg_encoding_to_char": pgtype.NameOID, "getdatabaseencoding": pgtype.NameOID,
	"pg_get_expr": pgtype.TextOID, "pg_get_indexdef": pgtype.TextOID, "pg_get_constraintdef": pgtype.TextOID, "pg_get_viewdef": pgtype.TextOID, "pg_get_triggerdef": pgtype.TextOID, "obj_description": pgtype.TextOID,
	"col_description": pgtype.TextOID, "shobj_description": pgtype.TextOID, "pg_is_in_recovery": pgtype.BoolOID, "array_length": pgtype.Int4OID, "array_upper": pgtype.Int4OID, "array_lower": pgtype.Int4OID, "string_to_array": pgtype.TextArrayOID, "parse_ident": pgtype.TextArrayOID, "array_to_string": pgtype.TextOID,
	"quote_ident": pgtype.TextOID, "pg_total_relation_size": pgtype.Int8OID, "pg_relation_size": pgtype.Int8OID, "pg_table_size": pgtype.Int8OID, "pg_database_size": pgtype.Int8OID,
	"pg_size_pretty": pgtype.TextOID, "regexp_like": pgtype.BoolOID,
	"pg_get_function_result": pgtype.TextOID, "pg_get_function_arguments": pgtype.TextOID, "pg_get_function_identity_arguments": pgtype.TextOID, "pg_get_partkeydef": pgtype.TextOID,
	"pg_get_statisticsobjdef_columns": pgtype.TextOID, "pg_relation_is_publishable": pgtype.BoolOID, "pg_tablespace_location": pgtype.TextOID,
	"has_any_column_privilege": pgtype.BoolOID, "pg_get_ruledef": pgtype.TextOID, "pg_stat_get_numscans": pgtype.Int8OID,
	"txid_current": pgtype.Int8OID, "inet_server_port": pgtype.Int4OID, "pg_postmaster_start_time": pgtype.TimestamptzOID,
}
