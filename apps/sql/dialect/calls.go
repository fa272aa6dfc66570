package dialect

import (
	"cmp"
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
	var tests, results []expression // tests begin with the operand after CASE, if there is one
	take := func(list *[]expression) {
		if err == nil {
			e, err = t.expression(0)
			*list = append(*list, e)
		}
	}
	simple := !t.Peek().Is("when")
	if simple {
		take(&tests)
	}
	for err == nil && t.Accept("when") {
		take(&tests)
		err = cmp.Or(err, t.Expect("then"))
		take(&results)
	}
	if t.Accept("else") {
		take(&results)
	}
	if err := cmp.Or(err, t.Expect("end")); err != nil {
		return e, err
	}
	e = t.unify(results)
	e.sql, e.Name, e.OID = "CASE", "case", cmp.Or(e.OID, pgtype.TextOID)
	if simple {
		t.comparable(tests)
		e.sql, tests = "CASE "+tests[0].sql, tests[1:]
	}
	for i, result := range results {
		if i < len(tests) {
			e.sql += " WHEN " + tests[i].sql + " THEN " + result.sql
		} else {
			e.sql += " ELSE " + result.sql
		}
	}
	e.sql += " END"
	if e.collation() == "" && strings.Contains(e.sql, " COLLATE ") {
		e.sql += " COLLATE BINARY" // SQLite would pass on the collation of a test
	}
	return e, nil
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
	if e, err = t.castToNext(e); err != nil {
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
	printed(items)
	e.sql = "make_array(" + join(items) + ")"
	e.OID = arrayOID(commonType(items).OID)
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
	return e.OID == pgtype.TextOID || e.OID == pgtype.VarcharOID || e.quoted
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

// Results of functions: an OID, or one of these.
const (
	ofArgument = 1 << 31 // the common type of the arguments
	anyNumber  = ofArgument + 1
)

// A function of PostgreSQL that SQLite has under another name, or whose result has a known type.
type function struct {
	name   string // in SQLite; "": the same
	result uint32
}

var calls = map[string]function{
	"count": {"", pgtype.Int8OID}, "min": {"", ofArgument}, "max": {"", ofArgument}, "coalesce": {"", ofArgument}, "nullif": {"", ofArgument},
	"greatest": {"", ofArgument}, "least": {"", ofArgument}, "abs": {"", ofArgument},
	"row_number": {"", pgtype.Int8OID}, "rank": {"", pgtype.Int8OID}, "dense_rank": {"", pgtype.Int8OID}, "lag": {"", ofArgument}, "lead": {"", ofArgument},
	"first_value": {"", ofArgument}, "last_value": {"", ofArgument}, "nth_value": {"", ofArgument},
	"ntile":  {"", pgtype.Int4OID},
	"length": {"", pgtype.Int4OID}, "char_length": {"length", pgtype.Int4OID}, "character_length": {"length", pgtype.Int4OID}, "octet_length": {"", pgtype.Int4OID},
	"lower": {"", pgtype.TextOID}, "upper": {"", pgtype.TextOID}, "btrim": {"trim", pgtype.TextOID}, "ltrim": {"", pgtype.TextOID}, "rtrim": {"", pgtype.TextOID},
	"substr": {"", pgtype.TextOID}, "replace": {"", pgtype.TextOID}, "concat": {"", pgtype.TextOID}, "concat_ws": {"", pgtype.TextOID}, "left": {"", pgtype.TextOID}, "right": {"", pgtype.TextOID},
	"strpos": {"instr", pgtype.Int4OID}, "split_part": {"", pgtype.TextOID}, "string_agg": {"", pgtype.TextOID}, "regexp_replace": {"", pgtype.TextOID},
	"now": {"", pgtype.TimestamptzOID}, "transaction_timestamp": {"now", pgtype.TimestamptzOID}, "statement_timestamp": {"now", pgtype.TimestamptzOID},
	"clock_timestamp": {"now", pgtype.TimestamptzOID}, "date_trunc": {"", pgtype.TimestamptzOID}, "to_timestamp": {"", pgtype.TimestamptzOID}, "date_part": {"", pgtype.Float8OID},
	"to_char": {"", pgtype.TextOID}, "floor": {"", anyNumber}, "ceil": {"", anyNumber}, "ceiling": {"ceil", anyNumber}, "trunc": {"", anyNumber},
	"random": {"random_float", pgtype.Float8OID}, "bool_and": {"", pgtype.BoolOID}, "bool_or": {"", pgtype.BoolOID}, "every": {"bool_and", pgtype.BoolOID},
	"json_build_object": {"json_object", pgtype.JSONOID}, "jsonb_build_object": {"json_object", pgtype.JSONBOID}, "json_agg": {"json_group_array", pgtype.JSONOID}, "jsonb_agg": {"json_group_array", pgtype.JSONBOID},
	"array_agg": {"", pgtype.TextArrayOID}, "starts_with": {"", pgtype.BoolOID}, "md5": {"", pgtype.TextOID}, "format": {"format_text", pgtype.TextOID},
}

// floatFunctions have the same name in SQLite, and return double precision.
var floatFunctions = WordSet("sqrt ln exp pow power log log10 pi sin cos tan asin acos atan atan2 radians degrees percent_rank cume_dist")

// call translates the arguments of a function, and what may follow them.
func (t *Translator) call(called string) (expression, error) {
	inFrom := t.inFrom
	t.inFrom = false
	if statistics[called] {
		return expression{}, Unsupported("statistical aggregates such as " + called)
	}
	f, known := calls[called]
	f.name = cmp.Or(f.name, called)
	e := expression{OID: f.result, Name: called}
	if floatFunctions[called] {
		e.OID = pgtype.Float8OID
	} else if !known {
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
			t.Advance(2)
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
	if called == "date" && len(args) == 1 {
		return expression{sql: toTime(args[0], pgtype.DateOID), OID: pgtype.DateOID, Name: called}, nil
	}
	if called == "mod" && len(args) == 2 {
		args[0].sql, args[1].sql = inBrackets(args[0]), inBrackets(args[1])
		e, err := t.calculate(args[0], "%", args[1])
		return expression{sql: inBrackets(e), OID: e.OID, Name: called}, err
	}
	e, f.name = resultOf(e, f.name, t.convertArguments(called, head != "", args))
	if t.list != nil && aggregates[called] {
		t.list.aggregates = true
	}
	switch called {
	case "string_agg":
		if head != "" && len(args) == 2 {
			if args[1].sql != "','" {
				return e, Unsupported("separators other than ',' in string_agg(DISTINCT …)")
			}
			f.name, args = "group_concat", args[:1]
		}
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
	e, err := t.window(e)
	if f.name == "json_group_array" {
		e.sql = "nullif(" + e.sql + ", '[]')"
	}
	return e, err
}

// aggregates are the functions that turn many rows into one.
var aggregates = WordSet("count sum avg min max string_agg array_agg json_agg jsonb_agg bool_and bool_or every")

// statistics are aggregates of PostgreSQL that SQLite does not have.
var statistics = WordSet("stddev stddev_pop stddev_samp variance var_pop var_samp")

// convertArguments converts the arguments of a function in place. It returns the commonType of
// those that decide the type of the result.
func (t *Translator) convertArguments(called string, distinct bool, args []expression) (common expression) {
	if len(args) == 0 {
		return common
	}
	common = commonType(args[:1])
	switch called {
	case "coalesce", "greatest", "least", "nullif":
		common = t.unify(args)
	case "lag", "lead":
		if len(args) == 3 {
			common.OID = wider(common.OID, args[2].OID)
			args[0], args[2] = t.coerce(args[0], common.OID), t.coerce(args[2], common.OID)
		}
	case "concat", "concat_ws", "array_agg":
		printed(args)
	case "date_trunc":
		common = commonType(args[1:])
	case "json_agg", "jsonb_agg":
		args[0] = expression{sql: toJSON(args[0])}
	case "json_build_object", "jsonb_build_object":
		for i := 1; i < len(args); i += 2 {
			args[i].sql = toJSON(args[i])
		}
	}
	if distinct || called == "min" || called == "max" || called == "nullif" {
		args[0].sql = args[0].collated()
	}
	return common
}

// resultOf chooses the function and the type of the result by the common type of the arguments.
func resultOf(e expression, function string, common expression) (expression, string) {
	switch argument := common.OID; {
	case e.OID == ofArgument:
		e.OID, e.caseless = argument, common.caseless
		if argument == pgtype.NumericOID && (function == "abs" || function == "greatest" || function == "least") {
			function = "numeric_" + function
		}
	case function == "array_agg":
		e.OID = arrayOID(argument)
	case function == "date_trunc" && argument == pgtype.TimestampOID:
		e.OID = argument
	case e.OID == anyNumber:
		if e.OID = pgtype.Float8OID; argument == pgtype.NumericOID {
			e.OID, function = argument, "numeric_"+function
		}
	case function == "sum" && (argument == pgtype.NumericOID || argument == pgtype.Int8OID):
		e.OID, function = pgtype.NumericOID, "numeric_sum"
	case function == "sum" && isFloat(argument):
		e.OID = pgtype.Float8OID
	case function == "sum" && isInteger(argument):
		e.OID = pgtype.Int8OID
	case function == "avg" && (isFloat(argument) || argument == 0):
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
		return "float_round", args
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
		t.Advance(2)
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
