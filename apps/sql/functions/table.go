package functions

import (
	"crypto/md5"
	"encoding/hex"
	"math"
	"math/big"
	"strings"
	"time"
	"unicode/utf8"
)

// An entry of the table has a signature and a body:
//
//	[flags] names(arguments) result [for types]
//
// The entry exists once for each name, and once for each of the types in place of T; see typeSets.
// Only the translator calls names that begin with a dot. The flags are the Kinds, and the fields
// Implicit, Stable and lax of Function. "T..." repeats, and "name:type" is a column of rows.
//
// The body is a Go function or one of these:
//
//	string    SQLite's own operator with a %s for each argument, or the name of its function
//	session   the Session computes the result
//	nil       PostgreSQL has the function, which therefore decides how others are resolved
type entry struct {
	signature string
	body      any
}

// typeSets are names for several types.
var typeSets = strings.NewReplacer(
	"integers", "int2 int4 int8",
	"instants", "timestamp timestamptz",
	"aliases", "regclass regtype regnamespace",
	"elements", "bool int2 int4 int8 oid numeric float8 text varchar name char bytea date timestamp timestamptz interval json jsonb",
	"ordered", "float4 bool int2 int4 int8 oid numeric float8 text varchar name char bytea date timestamp timestamptz interval",
	"printable", "bool int2 int4 int8 oid numeric float8 bytea date timestamp timestamptz interval json jsonb",
	"comparable", "bool int2 int4 int8 oid numeric float8 text bpchar name char bytea date timestamp timestamptz interval",
	"sorted", "_bool _int2 _int4 _int8 _oid _numeric _float8 _text _varchar _name _char _bytea _date _timestamp _timestamptz _interval",
	"documents", "json jsonb",
)

var casts = []entry{
	{"implicit .cast(int2) T for int4 int8", "%s"},
	{"implicit .cast(int4) int8", "%s"},
	{".cast(T) int2 for int4 int8 numeric float8", toInteger},
	{".cast(T) int4 for int8 numeric float8 bool oid", toInteger},
	{".cast(T) int8 for numeric float4 float8 oid", toInteger},
	{".cast(int4) bool", func(c *call) any { return c.int(0) != 0 }},
	{"implicit .cast(T) numeric for integers", "CAST(%s AS TEXT)"},
	{".cast(float8) numeric", floatToNumeric},
	{"implicit .cast(T) float8 for integers numeric", func(c *call) any { return c.parse(Float8, c.printed(0)) }},
	{".cast(float4) float8", "%s"},
	{".cast(T) float4 for integers numeric text", reparse},
	{".fit(numeric, int4, int4) numeric", fitNumeric},
	{".fit(T, int4) T for varchar bpchar", fitText},

	{"implicit .cast(T) text for varchar bpchar name char", "%s"},
	{"implicit .cast(T) varchar for text bpchar", "%s"},
	{"implicit .cast(T) bpchar for text varchar", reparse},
	{"implicit .cast(T) name for text varchar bpchar", reparse},
	{".cast(T) text for printable sorted _json _jsonb regproc regtype", func(c *call) any { return c.asText(0) }},
	{".cast(text) T for printable sorted _json _jsonb char regproc regtype", reparse},
	{".cast(T) _text for _int2 _int4 _int8 _numeric _varchar _name", "%s"},
	{".cast(json) jsonb", reparse},
	{".cast(jsonb) json", "%s"},
	{".print(T) text for elements sorted _json _jsonb bpchar", func(c *call) any { return c.printed(0) }},

	{"implicit .cast(date) T for instants", sameTime},
	{"implicit .cast(timestamp) timestamptz", sameTime},
	{".cast(timestamptz) timestamp", sameTime},
	{".cast date(T) date for instants", sameTime},
	{"date(text) date", nil},

	{"implicit .cast(T) oid for int2 int4", func(c *call) any { return uint32(c.int(0)) }},
	{"implicit .cast(int8) oid", reparse},
	{"implicit .cast(T) regclass for integers", reparse},
	{"implicit .cast(T) regtype for integers", reparse},
	{"implicit .cast(T) oid for aliases", "%s"},
	{"implicit .cast(oid) T for aliases", "%s"},
	{"implicit .cast(T) regclass for text varchar", session},
	{".cast(text) regnamespace", session},
	{".cast(T) text for regclass regnamespace", session},
}

// comparison is the body of the operators that the translator writes itself, also between rows.
var comparison = struct{}{}

var operators = []entry{
	{"= <> < <= > >=(T, T) bool for comparable sorted", comparison},
	{"=(regproc, regproc) bool", comparison},
	{"= <> < <= > >=(float4, T) bool for float4 float8", comparison},
	{"= <> < <= > >=(float8, float4) bool", comparison},
	{"~<~(text, text) bool", "(%s COLLATE BINARY < %s)"},
	{"~<=~(text, text) bool", "(%s COLLATE BINARY <= %s)"},
	{"~>~(text, text) bool", "(%s COLLATE BINARY > %s)"},
	{"~>=~(text, text) bool", "(%s COLLATE BINARY >= %s)"},
	{"lax .greatest .least(T...) T for comparable varchar", extreme},
	{"lax pg_typeof(T) regtype for elements sorted", func(c *call) any { return c.Args[0].OID }},
	{"lax .limit .offset(int8) int8", rowCount},
}

var numbers = []entry{
	{"+ - * / % mod & | #(T, T) T for integers", calculateIntegers},
	{"+ - * / % mod(numeric, numeric) numeric", func(c *call) any { return calculate(c.Name, c.number(0), c.number(1)) }},
	{"+ - * /(float8, float8) float8", calculateFloats},
	{"+(T) T for integers numeric float8", "%s"},
	{"- abs(T) T for integers", negateInteger},
	{"-(numeric) numeric", func(c *call) any { return c.number(0).with((*big.Int).Neg) }},
	{"-(float8) float8", func(c *call) any { return -c.float(0) }},
	{"abs(numeric) numeric", func(c *call) any { return c.number(0).with((*big.Int).Abs) }},
	{"abs(float8) float8", func(c *call) any { return math.Abs(c.float(0)) }},
	{"sign(numeric) numeric", func(c *call) any { return whole(int64(c.number(0).coefficient.Sign())) }},
	{"sign(float8) float8", func(c *call) any { return float64(Float8.compare(c.float(0), 0.0)) }},
	{"floor(numeric) numeric", func(c *call) any { return c.number(0).truncate(0, -1) }},
	{"floor(float8) float8", func(c *call) any { return math.Floor(c.float(0)) }},
	{"ceil ceiling(numeric) numeric", func(c *call) any { return c.number(0).truncate(0, 1) }},
	{"ceil ceiling(float8) float8", func(c *call) any { return math.Ceil(c.float(0)) }},
	{"round trunc(numeric) numeric", roundNumeric},
	{"round trunc(numeric, int4) numeric", roundNumeric},
	{"round(float8) float8", func(c *call) any { return math.RoundToEven(c.float(0)) }},
	{"trunc(bytea) bytea", nil}, // stands for macaddr
	{"trunc(float8) float8", func(c *call) any { return math.Trunc(c.float(0)) }},
	{"div(numeric, numeric) numeric", func(c *call) any { return calculate(c.Name, c.number(0), c.number(1)) }},
	{"scale(numeric) int4", func(c *call) any { return c.number(0).scale }},
	{"trim_scale(numeric) numeric", trimScale},
	{"^ power pow(numeric, numeric) numeric", powerOfNumeric},
	{"^ power pow(float8, float8) float8", powerOfFloat},
	{"sqrt(float8) float8", squareRoot},
	{"sqrt(numeric) numeric", nil},
}

var texts = []entry{
	{"||(text, text) text", "(%s || %s)"},
	{"||(text, T) text for printable", func(c *call) any { return c.text(0) + c.asText(1) }},
	{"||(T, text) text for printable", func(c *call) any { return c.asText(0) + c.text(1) }},
	{"||(char, text) text", nil},
	{"||(text, char) text", nil},
	{"||(jsonb, jsonb) jsonb", nil},
	{"||(bytea, bytea) bytea", func(c *call) any { return append(c.bytes(0), c.bytes(1)...) }},
	{"lax concat(printed...) text", func(c *call) any { return c.join(c.args, "") }},
	{"lax concat_ws(text, printed...) text", concatSeparated},
	{"lax format(text, printed...) text", format},
	{"length char_length character_length(text) int4", func(c *call) any { return utf8.RuneCountInString(c.text(0)) }},
	{"octet_length(text) int4", func(c *call) any { return len(c.text(0)) }},
	{"length octet_length(bytea) int4", func(c *call) any { return len(c.bytes(0)) }},
	{"lower(text) text", func(c *call) any { return strings.ToLower(c.text(0)) }},
	{"upper(text) text", func(c *call) any { return strings.ToUpper(c.text(0)) }},
	{"substr substring(text, int4) text", substring},
	{"substr substring(text, int4, int4) text", substring},
	{"substring(text, text, text) text", nil},
	{"left right(text, int4) text", leftOrRight},
	{"strpos position(text, text) int4", position},
	{"starts_with ^@(text, text) bool", func(c *call) any { return strings.HasPrefix(c.text(0), c.text(1)) }},
	{"btrim ltrim rtrim(text) text", trim},
	{"btrim ltrim rtrim(text, text) text", trim},
	{"lpad rpad(text, int4) text", pad},
	{"lpad rpad(text, int4, text) text", pad},
	{"repeat(text, int4) text", repeat},
	{"replace(text, text, text) text", replace},
	{"split_part(text, text, int4) text", splitPart},
	{"quote_ident(text) text", func(c *call) any { return QuoteIdent(c.text(0)) }},
	{"md5(text) text", func(c *call) any { sum := md5.Sum([]byte(c.text(0))); return hex.EncodeToString(sum[:]) }},
	{"encode(bytea, text) text", encode},
	{"decode(text, text) bytea", decode},
	{"convert_from(bytea, name) text", convertFrom},
	{"~~ !~~ ~~* !~~*(text, text) bool", like},
	{"like_escape(text, text) text", likeEscape},
	{"~ !~ ~* !~*(text, text) bool", matches},
	{"substring(text, text) text", matchedText},
	{"regexp_replace(text, text, text) text", replaceMatches},
	{"regexp_replace(text, text, text, text) text", replaceMatches},
}

var times = []entry{
	{"stable now transaction_timestamp() timestamptz", session},
	{"+ -(T, interval) T for instants", func(c *call) any { return c.interval(1).signed(c.Name).addTo(c.time(0)) }},
	{"+ -(date, interval) timestamp", func(c *call) any { return c.interval(1).signed(c.Name).addTo(c.time(0)) }},
	{"+(interval, T) T for instants", func(c *call) any { return c.interval(0).addTo(c.time(1)) }},
	{"+(interval, date) timestamp", func(c *call) any { return c.interval(0).addTo(c.time(1)) }},
	{"+ -(date, int4) date", func(c *call) any { return interval{days: c.int(1)}.signed(c.Name).addTo(c.time(0)) }},
	{"+(int4, date) date", func(c *call) any { return interval{days: c.int(0)}.addTo(c.time(1)) }},
	{"-(date, date) int4", func(c *call) any { return between(c.time(1), c.time(0)).days }},
	{"-(T, T) interval for instants", func(c *call) any { return between(c.time(1), c.time(0)) }},
	{"+ -(interval, interval) interval", func(c *call) any { return c.interval(0).plus(c.interval(1).signed(c.Name)) }},
	{"-(interval) interval", func(c *call) any { return c.interval(0).signed(c.Name) }},
	{"* /(interval, float8) interval", func(c *call) any { return c.interval(0).scaled(c.Name, c.float(1)) }},
	{"*(float8, interval) interval", func(c *call) any { return c.interval(1).scaled(c.Name, c.float(0)) }},
	{"date_trunc(text, T) T for instants", func(c *call) any { return truncate(c.text(0), c.time(1)) }},
	{"date_trunc(text, interval) interval", nil},
	{"date_bin(interval, T, T) T for instants", bin},
	{"extract(text, T) numeric for date instants interval", extract},
	{"date_part(text, T) float8 for instants interval", datePart},
	{"timezone(text, timestamptz) timestamp", atUTC},
	{"timezone(text, timestamp) timestamptz", atUTC},
	{"to_timestamp(float8) timestamptz", fromEpoch},
	{"to_char(T, text) text for instants", toChar},
	{"to_char(interval, text) text", nil},
}

// Patterns are the patterns of to_char, and their layouts in package time or their Fields. A pattern
// precedes its prefixes. The prefix FM drops the padding.
var Patterns = [][2]string{
	{"YYYY", "2006"}, {"YY", "06"}, {"IYYY", "isoyear"}, {"IW", "week"}, {"Q", "quarter"},
	{"Month", "January"}, {"MONTH", "January"}, {"Mon", "Jan"}, {"MON", "Jan"}, {"MM", "01"},
	{"Day", "Monday"}, {"DAY", "Monday"}, {"Dy", "Mon"}, {"DY", "Mon"}, {"DDD", "002"}, {"DD", "02"},
	{"HH24", "15"}, {"HH12", "03"}, {"HH", "03"}, {"AM", "PM"}, {"PM", "PM"}, {"MI", "04"}, {"SS", "05"}, {"MS", ".000"}, {"US", ".000000"},
	{"yyyy", "2006"}, {"mm", "01"}, {"ddd", "002"}, {"dd", "02"}, {"hh24", "15"}, {"mi", "04"}, {"ss", "05"},
}

// Fields are the units of extract and date_part. date_trunc has some of them.
var Fields = map[string]func(time.Time) int{
	"year": time.Time.Year, "day": time.Time.Day, "doy": time.Time.YearDay,
	"hour": time.Time.Hour, "minute": time.Time.Minute, "second": time.Time.Second,
	"isoyear": func(t time.Time) int { year, _ := t.ISOWeek(); return year },
	"quarter": func(t time.Time) int { return int(t.Month()+2) / 3 },
	"month":   func(t time.Time) int { return int(t.Month()) },
	"week":    func(t time.Time) int { _, week := t.ISOWeek(); return week },
	"dow":     func(t time.Time) int { return int(t.Weekday()) },
	"isodow":  func(t time.Time) int { return int(t.Weekday()+6)%7 + 1 },
	"epoch":   func(t time.Time) int { return int(t.Unix()) },
}

var arrays = []entry{
	{"lax .array(T...) T[] for ordered documents", func(c *call) any { return c.array(c.Args[0], c.args...) }},
	{".subscript(T[], int4) T for elements", subscript},
	{"cardinality(T[]) int4 for elements", func(c *call) any { return c.elements(0).count() }},
	{"array_length array_upper array_lower(T[], int4) int4 for elements", arrayBound},
	{"array_to_string(T[], text) text for elements", arrayToString},
	{"lax ||(T[], T[]) T[] for elements", concatArrays},
	{"lax string_to_array(text, text) _text", stringToArray},
	{"parse_ident(text) _text", parseIdent},

	{"->(T, text) T for documents", member},
	{"->(T, int4) T for documents", member},
	{"#>(T, _text) T for documents", member},
	{"->>(T, text) text for documents", member},
	{"->>(T, int4) text for documents", member},
	{"#>>(T, _text) text for documents", member},
	{"json_typeof(json) text", jsonType},
	{"jsonb_typeof(jsonb) text", jsonType},
	{"json_array_length(json) int4", func(c *call) any { return len(c.container('[')) }},
	{"jsonb_array_length(jsonb) int4", func(c *call) any { return len(c.container('[')) }},
	{"to_json(T) json for elements sorted", toDocument},
	{"to_jsonb(T) jsonb for elements sorted", toDocument},
	{"lax json_build_object json_build_array(encoded...) json", buildDocument},
	{"lax jsonb_build_object jsonb_build_array(encoded...) jsonb", buildDocument},
}

var rowFunctions = []entry{
	{"rows generate_series(T, T) T for int4 int8", series},
	{"rows generate_series(T, T, T) T for int4 int8", series},
	{"rows generate_series(T, T, interval) T for instants", timeSeries},
	{"rows unnest(T[]) T for elements", unnest},
	{"lax rows .any(T[]) T for ordered", unnest},
	{"rows json_array_elements(json) value:json", members},
	{"rows jsonb_array_elements(jsonb) value:jsonb", members},
	{"rows json_array_elements_text(json) value:text", members},
	{"rows jsonb_array_elements_text(jsonb) value:text", members},
	{"rows json_each(json) key:text value:json", members},
	{"rows jsonb_each(jsonb) key:text value:jsonb", members},
	{"rows json_each_text(json) key:text value:text", members},
	{"rows jsonb_each_text(jsonb) key:text value:text", members},
	{"rows json_object_keys(json) text", members},
	{"rows jsonb_object_keys(jsonb) text", members},
}

var aggregates = []entry{
	{"aggregate count() int8", "count"},
	{"aggregate count(any) int8", "count"},
	{"aggregate min(T) T for integers oid numeric float8 text bpchar date instants interval", "min"},
	{"aggregate max(T) T for integers oid numeric float8 text bpchar date instants interval", "max"},
	{"aggregate bool_and every(bool) bool", "min"},
	{"aggregate bool_or(bool) bool", "max"},
	{"aggregate sum(T) int8 for int2 int4", "sum"},
	{"aggregate sum(T) numeric for int8 numeric", newExactSum},
	{"aggregate avg(T) numeric for integers numeric", newExactSum},
	{"aggregate sum avg(float8) float8", func() accumulator { return new(floatSum) }},
	{"aggregate sum avg(interval) interval", func() accumulator { return new(intervalSum) }},
	{"lax aggregate string_agg(text, text) text", newList},
	{"lax aggregate array_agg(T) T[] for elements", newList},
	{"lax aggregate json_agg(T) json for elements", newList},
	{"lax aggregate jsonb_agg(T) jsonb for elements", newList},
	{"lax aggregate .only(any) any", func() accumulator { return new(onlyRow) }},

	{"window row_number() int8", "row_number"},
	{"window rank() int8", "rank"},
	{"window dense_rank() int8", "dense_rank"},
	{"window percent_rank() float8", "percent_rank"},
	{"window cume_dist() float8", "cume_dist"},
	{"window ntile(int4) int4", "ntile"},
	{"window first_value(T) T for elements", "first_value"},
	{"window last_value(T) T for elements", "last_value"},
	{"window nth_value(T, int4) T for elements", "nth_value"},
	{"window lag(T) T for elements", "lag"},
	{"window lag(T, int4) T for elements", "lag"},
	{"window lag(T, int4, T) T for elements", "lag"},
	{"window lead(T) T for elements", "lead"},
	{"window lead(T, int4) T for elements", "lead"},
	{"window lead(T, int4, T) T for elements", "lead"},
}

// The results of these functions describe this server, and so differ from another server's.
var catalogue = []entry{
	{"stable version() text", session},
	{"stable current_database current_schema current_user session_user getdatabaseencoding() name", session},
	{"stable current_schemas(bool) _name", session},
	{"stable current_setting(text) text", session},
	{"stable current_setting(text, bool) text", session},
	{"lax stable set_config(text, text, bool) text", session},
	{"stable pg_backend_pid() int4", session},
	{"stable pg_is_in_recovery() bool", session},
	{"stable pg_get_userbyid(oid) name", session},
	{"stable pg_tablespace_location(oid) text", session},
	{"stable pg_encoding_to_char(int4) name", session},
	{"stable to_regclass(text) regclass", session},
	{"stable pg_table_is_visible pg_type_is_visible(oid) bool", session},
	{"stable has_table_privilege has_any_column_privilege has_schema_privilege has_database_privilege(T, text) bool for text oid", session},
	{"stable has_table_privilege has_any_column_privilege has_schema_privilege has_database_privilege(name, T, text) bool for text oid", session},
	{"lax stable format_type(oid, int4) text", formatType},
	{"stable rows pg_get_keywords() word:text catcode:char", keywordRows},

	// There are no such objects, no comments and no files.
	{"stable pg_function_is_visible pg_collation_is_visible pg_operator_is_visible pg_statistics_obj_is_visible(oid) bool", none},
	{"stable pg_get_viewdef pg_get_indexdef pg_get_constraintdef pg_get_triggerdef pg_get_ruledef(oid) text", none},
	{"stable pg_get_viewdef pg_get_constraintdef pg_get_triggerdef pg_get_ruledef(oid, bool) text", none},
	{"stable pg_get_viewdef(oid, int4) text", nil},
	{"stable pg_get_indexdef(oid, int4, bool) text", none},
	{"stable pg_get_function_result pg_get_function_arguments pg_get_function_identity_arguments(oid) text", none},
	{"stable pg_get_partkeydef pg_get_statisticsobjdef_columns obj_description(oid) text", none},
	{"stable obj_description shobj_description(oid, name) text", none},
	{"stable col_description(oid, int4) text", none},
	{"stable pg_relation_is_publishable(regclass) bool", none},
	{"stable pg_relation_size pg_table_size pg_total_relation_size(regclass) int8", none},

	// The catalogue has only NULL to pass to these.
	{"stable pg_get_expr(pg_node_tree, oid) text", onlyNull},
	{"stable pg_get_expr(pg_node_tree, oid, bool) text", onlyNull},
	{"stable pg_get_serial_sequence(text, text) text", onlyNull},
	{"stable pg_stat_get_numscans(oid) int8", onlyNull},
	{"stable pg_size_pretty(int8) text", onlyNull},
	{"stable rows _pg_expandarray(_int2) record", func(c *call) rows { onlyNull(c); return nil }},
	{"stable rows _pg_expandarray(_int4) record", nil},
	{"stable pg_size_pretty(numeric) text", nil},
	{"stable .x(record) int2", onlyNull},
	{"stable .n(record) int4", onlyNull},
}

func none(*call) any { return nil }

func onlyNull(c *call) any { panic(refuse("calls of %s for anything but NULL", c.Name)) }
