package sql

import (
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"ledgerd/apps/sql/functions"
)

// samples are awkward values of each type. Those after the first ten may be invalid or refused.
var samples = map[string][]string{
	"bool":    {"t", "f", "true", "no", " on ", "0", "1", "FALSE", "y", "of", "o", "", "maybe"},
	"int2":    {"0", "1", "-1", "2", "3", "7", "-40", "255", "32767", "-32768", "32768", " +5 ", "1.5", ""},
	"int4":    {"0", "1", "-1", "2", "3", "5", "-3", "46341", "2147483647", "-2147483648", "2147483648", "1e3", "0x10", "1_0"},
	"int8":    {"0", "1", "-1", "2", "10", "-7", "3037000500", "9007199254740993", "9223372036854775807", "-9223372036854775808", "9223372036854775808"},
	"oid":     {"0", "1", "16", "20", "23", "25", "1700", "1184", "2147483648", "4294967295", "-1", "4294967296"},
	"numeric": {"0", "1", "-1", "0.5", "-2.50", "1.000", "0.00001234", "9999.9995", "1e18", "115792089237316195423570985008687907853269984665640564039457584007913129639935", "-0.0", ".5", "5.", "1e-30", "2147483647.5", "-9223372036854775808.5", "1e999", "1e1001", "NaN", "1e", "1,5", "10", "18"},
	"float4":  {"0", "-0", "1", "2.5", "0.1", "1e6", "999999.9", "0.0001", "16777217", "3e10", "3.4e38", "1e39", "1e-46", "33554450", "NaN"},
	"float8":  {"0", "-0", "1", "-1.5", "2.5", "0.1", "1e15", "1e-5", "123456789.123456789", "1e23", "1.7976931348623157e308", "5e-324", "1e-400", "1e400", "9223372036854775808", "9007199254740994", "1700000000.0000005", "Infinity", "NaN", "x", "10", "18", "2"},
	"text":    {"", "a", "abc abc", "Äpfel ß", " x ", "a,b,,c", "it's", `a\b"c`, "100%_", "日本語🙂", "NULL", "A\nb\tc", "12", "-1.5", "t", "2024-02-29", "{a,b}", "select", ",", "b"},
	"varchar": {"", "a", "B", "abc ", "é", "10", "9", "null", "x y", "{"},
	"bpchar":  {"a", "B", "abc", "é", "10", "9", "", "x y", "r", "zz", "a "},
	"name":    {"a", "B", "abc ", "", "10", "9", "utf8", "x y", "public", "_", "é", strings.Repeat("n", 64)},
	"char":    {"a", "B", "", " ", "1", `"`, ",", "r", "{", `\`, "ab", "é"},
	"bytea":   {"", `\x00`, `\x00ff`, `\xc3a9`, "abc", `\xFF`, `\x61`, `\x7f80`, "é", `\x5c22`, `\x0`, `a\\b`, `\xzz`},
	"date":    {"2024-02-29", "2023-12-31", "2021-01-03", "1970-01-01", "1969-12-31", "2000-01-31", "1900-03-01", "0001-01-01", "9999-12-31", "2024-1-5", "2023-02-29", "2024-13-01", "0000-01-01", "infinity", "01/02/2024", "2024-01-31 23:00-05", "2024-01-31 +02"},
	"timestamp": {"2024-02-29 23:59:59.999999", "2023-12-31 00:00:00", "2021-01-03T12:00", "1970-01-01", "1969-12-31 23:59:59.5", "2000-01-31 09:05:07.012", "1900-03-01 13:00+02",
		"0001-01-01 00:00", "9999-12-31 23:59:59", "2024-03-31 00:30:00.0000005", "2024-01-01 24:00", "2024-01-01 00:00:60", "2024-01-01 23:59:59.9999999", "2024-02-30 00:00"},
	"timestamptz": {"2024-02-29 23:59:59.999999+00", "2023-12-31T00:00:00Z", "2021-01-03 12:00-05:30", "1970-01-01", "1969-12-31 23:59:59.5 UTC", "2000-01-31 09:05:07.012+0100",
		"1900-03-01 13:00+02", "0001-01-01 00:00", "9999-12-31 23:59:59", "2024-03-31 00:30:00.25 +14", "0001-01-01 00:00+01", "2024-01-01 10:00 Europe/Berlin", "2024-01-01 10:00+16", "infinity", "-infinity",
		"0001-12-31 19:03:58-04:56:02 BC", "0001-01-01 BC"},
	"interval": {"0", "1 day", "1 mon", "-90 minutes", "1 year 2 mons -3 days +04:05:06.5", "1.5 days", "36:00", "-1 mon 1 us", "2 weeks 100h", "0.000001 s",
		"30 days", "24 hours", "1.5 months", "1 day 1 day", "1 s 5 ms", "5m", "1 day ago", "-0.5 h", "10000 years", "P1D", "1 week 2 days", "-00:00:01.5", "1 d 2", "1 day 02:00", "1.5 min 3 s", "2 h 1:00"},
	"json":  documents,
	"jsonb": documents,
}

var documents = []string{
	`null`, `1.50`, `"a\"\u00e9\n"`, `[]`, ` { } `, `[1, "b", null, true, [2, {"a": 3}]]`, `{"a": {"b": [10, 20]}, "abc abc": null, "b":"x"}`, `{"b": 1,"a": 2, "a": 3, "": 1e2}`,
	`["a,b", "]", "\\", -0]`, `false`, `{"a": 1,}`, `"\u0000"`, `"\ud83d\ude42"`, ``, `[1e400]`, `01`, `{"\u0061": "\/\u001f"}`,
}

// hints are texts and numbers that give some arguments a meaning, by the function and the place.
var hints = map[string][]string{
	"date_trunc 0": {"second", "minute", "hour", "day", "WEEK", "month", "quarter", "year", "decade", "x"},
	"timezone 0":   {"UTC", "utc", "GMT", "Etc/UTC", "CET"},
	"encode 1":     {"hex", "HEX", "base64"}, "decode 1": {"hex"}, "decode 0": {"", "00fF", "6", "61 62"}, "convert_from 1": {"UTF8", "utf-8", "LATIN1"},
	"format 0": {"%s", "%I.%L", "a%%b%s%s", "", "%", "%1$s", "%5s", "%L"}, "like_escape 1": {"", "a", `\`, "%", "ab"},
	"regexp_replace 2": {"", "X", `<\1>`, `\&\2\\`, `\`, `\0$1`}, "regexp_replace 3": {"g", "i", "gi", "", "n"},
	"parse_ident 0": {"a", `Chain."Bl""ocks"`, "a.", " a", "1a", "a$.b"},
	"#> 1":          paths, "#>> 1": paths, "-> 1": {"a", "b", "", "0", "1", "-1", "4", "-6"}, "->> 1": {"a", "b", "0", "2", "-1"},
	"repeat 1": small, "lpad 1": small, "rpad 1": small, "round 1": small, "trunc 1": small,
	"ntile 0": small, "lag 1": small, "lead 1": small, "nth_value 1": small,

	"current_setting 0": {"server_encoding"}, "set_config 0": {"my.setting"}, "to_regclass 0": {"chain.blocks", "missing"}, "pg_encoding_to_char 0": {"6"},
	"pg_get_userbyid 0": {"10"}, "pg_tablespace_location 0": {"1663"}, "format_type 1": {"-1"},
}

var (
	small = []string{"-2", "-1", "0", "1", "2", "3", "5", "20"}
	paths = []string{"{}", "{a}", "{a,b,-1}", "{4,1,a}", "{a,NULL}", `{" 1"}`, "{0}", "{+1}"}
)

// A term is an expression over the rows of generator.overRows.
type term struct {
	sql string
	typ *functions.Type
}

// A draft is a request for one expression.
type draft struct {
	request
	term // zero unless the expression can be a part of others
}

type generator struct {
	*rand.Rand
	types   []string                   // that have samples
	pool    map[*functions.Type][]term // expressions that both sides have answered for all rows
	entries map[string][]*functions.Function
	names   []string // of entries
	aliases int
}

func newGenerator(r *rand.Rand) *generator {
	g := &generator{Rand: r, types: slices.Sorted(maps.Keys(samples)), pool: make(map[*functions.Type][]term), entries: make(map[string][]*functions.Function)}
	add := func(sql string, t *functions.Type) { g.pool[t] = append(g.pool[t], term{sql, t}) }
	for _, name := range g.types {
		add("v."+name, functions.TypeNamed(name))
	}
	for _, c := range columnsOf("chain.transactions", "t") {
		add(c.sql, c.typ)
	}
	for _, f := range functions.All() {
		if !describesServer(f) {
			g.entries[f.Name] = append(g.entries[f.Name], f)
		}
	}
	g.names = append(slices.Sorted(maps.Keys(g.entries)), ".cast", ".cast", ".cast", ".cast", "+", "-", "*", "/", "||", "~", "to_char", "regexp_replace")
	return g
}

func describesServer(f *functions.Function) bool {
	return f.Stable || slices.ContainsFunc(append(f.Args[:len(f.Args):len(f.Args)], f.Result), func(t *functions.Type) bool { return t.IsAlias() && t != functions.Regtype })
}

func pick[T any](g *generator, all ...T) T { return all[g.IntN(len(all))] }

func (g *generator) chance(percent int) bool { return g.IntN(100) < percent }

func quoted(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }

func typeName(t *functions.Type) string {
	if t.Element != nil {
		return typeName(t.Element) + "[]"
	}
	return `"` + t.Name + `"`
}

var sampleColumn = regexp.MustCompile(`\bv\.([a-z0-9]+)`)

// source returns the transactions of twelve blocks. Ten rows have a sample of each type that an
// expression uses.
func source(uses string) string {
	names := []string{"k"}
	for _, match := range sampleColumn.FindAllStringSubmatch(uses, -1) {
		if !slices.Contains(names, match[1]) {
			names = append(names, match[1])
		}
	}
	var rows []string
	for i := range 10 {
		row := fmt.Sprint(i + 19)
		for k, name := range names[1:] {
			row += ", " + quoted(samples[name][(i+3*k)%10]) + `::"` + name + `"`
		}
		rows = append(rows, "("+row+")")
	}
	return fmt.Sprintf(` FROM chain.transactions t LEFT JOIN (VALUES %s) v("%s") ON v.k = t.block_number WHERE t.block_number BETWEEN 18 AND 29`,
		strings.Join(rows, ", "), strings.Join(names, `", "`))
}

func (g *generator) overRows(items string) request {
	return request{sql: "SELECT t.block_number, " + items + source(items)}
}

// try compares a draft, and keeps the expression for later drafts.
func (g *generator) try(t *testing.T, p *pair, d draft) bool {
	answered := p.compare(t, d.request)
	// PostgreSQL passes the collation of name on to the texts that are made from one.
	if e := d.term; answered && e.typ != nil && len(e.sql) < 200 && !strings.Contains(e.sql, "name") {
		if g.pool[e.typ] = append(g.pool[e.typ], e); len(g.pool[e.typ]) > 60 {
			g.pool[e.typ] = slices.Delete(g.pool[e.typ], 12, 13) // the columns stay
		}
	}
	return answered
}

// text returns the input of a value of a type.
func (g *generator) text(t *functions.Type) string {
	switch {
	case t.Element != nil:
		var elements []string
		for range g.IntN(4) {
			text := g.text(t.Element)
			elements = append(elements, pick(g, `"`+strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(text)+`"`, `"`+text+`" `, " "+text, "NULL"))
		}
		return "{" + strings.Join(elements, ",") + "}"
	case samples[t.Name] != nil:
		return pick(g, samples[t.Name]...)
	}
	return pick(g, map[string][]string{"regclass": {"chain.blocks"}, "regnamespace": {"chain"}, "regproc": {"array_in"}, "regtype": {"integer", "_text", "25", "char"}}[t.Name]...)
}

func (g *generator) anyType() *functions.Type {
	t := functions.TypeNamed(pick(g, g.types...))
	if t.Array != nil && g.chance(15) {
		return t.Array
	}
	return t
}

// operand returns an expression of a type. Without exact, the type may be unknown or different.
func (g *generator) operand(t *functions.Type, exact bool) string {
	switch {
	case t.OID == 0:
		return g.operand(g.anyType(), exact)
	case g.chance(4):
		return "NULL::" + typeName(t)
	case !exact && g.chance(5):
		return g.operand(g.anyType(), true)
	case !exact && g.chance(8):
		return pick(g, quoted(g.text(t)), quoted(g.text(t)), "NULL")
	case !exact && t.Category == 'N' && g.chance(10):
		return pick(g, "0", "1", "2", "(-1)", "2.5", "1e18", "2147483648", "0.10")
	case len(g.pool[t]) > 0 && g.chance(60):
		return pick(g, g.pool[t]...).sql
	}
	return quoted(g.text(t)) + "::" + typeName(t)
}

// pieces returns a text of a few random parts.
func (g *generator) pieces(parts ...string) (text string) {
	for range 1 + g.IntN(5) {
		text += pick(g, parts...)
	}
	return text
}

func (g *generator) argument(f *functions.Function, i int, exact bool) string {
	t, hint := f.Arg(i), hints[fmt.Sprint(f.Name, " ", i)]
	switch isText := t == functions.Text; {
	case f.Name == "to_char" && i == 1:
		parts := []string{"-", " ", ":", `"T"`, "FM", "1", "Y", "D", "th", "S", "T", ".", `"`}
		for _, pattern := range functions.Patterns {
			parts = append(parts, pattern[0])
		}
		hint = []string{g.pieces(parts...)}
	case (f.Name == "extract" || f.Name == "date_part") && i == 0:
		hint = append(slices.Sorted(maps.Keys(functions.Fields)), "EPOCH", "century")
	case strings.Contains(f.Name, "~~") && i == 1, f.Name == "like_escape" && i == 0:
		hint = []string{g.pieces("%", "%", "%", "_", "a", "b", "c", "Ä", "ä", `\`, `\%`, " ", "0x")}
	case isText && i == 1 && (strings.Contains(f.Name, "~") || f.Name == "substring" || f.Name == "regexp_replace"):
		hint = []string{g.pieces("a", "b", "c", ".", ".*", "(", ")", "(a|ab)", "(b*)", "(.)", "*", "+", "?", "|", "^", "$", "[a-c]", "[^ ,]+", `\d`, `\w+`, `\s`, `\S`, `\b`, `\.`,
			"{2}", "{1,2}", "{", "[[:upper:]]", "[]a]", `[\d,]`, "(?:bc)", "Ä", "[", "]", "-", `\\`, "[c-a]", `[\w-]`)}
	case strings.HasPrefix(f.Name, "has_"):
		object := strings.Split(f.Name, "_")[1]
		words := map[string][]string{"schema": {"public", "usage"}, "database": {"ledger", "connect"}}[object]
		if words == nil {
			words = []string{"chain.blocks", "select"}
		}
		if t.Name == "oid" {
			return map[string]string{"public": "2200::oid", "ledger": "(SELECT max(oid) FROM pg_database)", "chain.blocks": "'chain.blocks'::regclass::oid"}[words[0]]
		}
		hint = append([]string{"tester"}, words...)[3-len(f.Args)+i:][:1]
	case f.Name == ".cast" && f.Args[0].Category == 'S' && (f.Result.Category != 'S' || g.chance(50)):
		hint = []string{g.text(f.Result)}
	case f.Name == ".cast" && f.Args[0].Name == "oid" && f.Result.IsAlias():
		return quoted(g.text(f.Result)) + "::" + f.Result.Name + "::oid"
	case f.Name == ".cast" && f.Result.Name == "regclass":
		return "NULL::" + typeName(t) // no OID of a table is the same on both sides
	case f.Name == "generate_series" && t.Category == 'D':
		hint = []string{"2024-01-31", "2024-03-01 10:00", "2024-03-31"}
	case f.Name == "generate_series" && t.Category == 'T':
		hint = []string{"1 mon", "-10 days", "100 hours", "0"}
	case f.Name == "generate_series", f.Name == ".limit", f.Name == ".offset":
		hint = small
	case f.Stable && hint == nil && g.chance(50):
		return "NULL::" + typeName(t)
	}
	if hint == nil || !exact && t.Category == 'S' && g.chance(3) {
		return g.operand(t, exact)
	}
	if !exact && g.chance(50) && t.Category != 'D' {
		return quoted(pick(g, hint...))
	}
	return quoted(pick(g, hint...)) + "::" + typeName(t)
}

// spelled returns the syntax with which a client calls an entry of the table.
func spelled(f *functions.Function, args []string) string {
	list := strings.Join(args, ", ")
	switch name := f.Name; {
	case name == ".cast":
		return "(" + args[0] + ")::" + typeName(f.Result)
	case name == ".print":
		return "concat(" + list + ")"
	case name == ".greatest", name == ".least":
		return name[1:] + "(" + list + ")"
	case name == ".limit", name == ".offset":
		return "(SELECT 1::int8 " + name[1:] + " " + list + ")"
	case name == ".array":
		return "ARRAY[" + list + "]"
	case name == ".subscript":
		return "(" + args[0] + ")[" + args[1] + "]"
	case name == ".only":
		return "(SELECT " + list + " FROM generate_series(1, 2) n WHERE n <= t.nonce % 2 + 1)"
	case name == ".x", name == ".n":
		return "(information_schema._pg_expandarray(NULL::int2[]))" + name
	case name == "_pg_expandarray":
		return "information_schema." + name + "(" + list + ")"
	case name[0] >= 'a' && name[0] <= 'z':
		return "pg_catalog." + name + "(" + list + ")"
	case len(args) == 1:
		return "(" + name + " " + list + ")"
	}
	return "(" + args[0] + " " + f.Name + " " + args[1] + ")"
}

// call returns a query that uses an entry of the table.
func (g *generator) call(f *functions.Function, exact bool) (d draft) {
	if f.Name == ".x" || f.Name == ".n" || f.Name == "pg_get_expr" { // their arguments have no literals
		return draft{request: request{sql: "SELECT " + spelled(f, []string{"relpartbound", "oid", "true"}[:len(f.Args)]) + " FROM pg_class", shape: true}}
	}
	args := make([]string, len(f.Args))
	if f.Variadic {
		args = append(args, make([]string, g.IntN(4))...)
	}
	for i := range args {
		args[i] = g.argument(f, i, exact)
	}
	e := term{spelled(f, args), f.Result}
	switch {
	case f.Name == ".fit":
		e.sql = fmt.Sprintf("(%s)::%s(%d%s)", args[0], f.Result.Name, 1+g.IntN(6), []string{"", fmt.Sprint(", ", g.IntN(4))}[len(args)-2])
	case f.Name == ".any":
		e = term{"(" + g.operand(f.Result, exact) + pick(g, " = ANY (", " <> ALL (", " <= ANY (", " > ALL (", " = ALL (", " <> ANY (") + args[0] + "))", functions.Bool}
	case f.Name == ".print":
	case f.Name == ".only":
		e.typ = nil
	case f.Kind == functions.Rows && len(f.Columns) == 1 && (f.Stable || g.chance(50)):
		e.typ = nil
	case f.Kind == functions.Rows:
		from := strings.Replace(source(e.sql), " WHERE", pick(g, ", ", " CROSS JOIN LATERAL ")+e.sql+pick(g, "", " WITH ORDINALITY")+" r WHERE", 1)
		columns := "r.*"
		if f.Stable { // PostgreSQL has more of them
			columns = "r." + f.Columns[0].Name + ", r." + f.Columns[1].Name
		}
		return draft{request: request{sql: "SELECT t.block_number, " + columns + from + g.oneRow(), shape: f.Stable}}
	case f.Kind == functions.Window, f.Kind == functions.Aggregate && g.chance(40):
		e = term{sql: strings.Replace(e.sql, "count()", "count(*)", 1) + " OVER (" + g.window(f) + ")"}
		d.any = f.Name == "min" || f.Name == "max"
	case f.Kind == functions.Aggregate:
		return draft{request: g.aggregation(f, args)}
	}
	if !exact {
		e.typ = nil
	}
	return g.draft(e, d.any, describesServer(f))
}

func (g *generator) oneRow() string {
	return pick(g, "", fmt.Sprint(" AND t.block_number = ", 18+g.IntN(12)))
}

// draft returns a query for an expression, over all rows or over one.
func (g *generator) draft(e term, chooses, shape bool) draft {
	d, filter := draft{request: g.overRows(e.sql)}, g.oneRow()
	if strings.Contains(e.sql, " OVER ") {
		filter = ""
	}
	d.request.sql += filter
	if d.any, d.shape, d.binary = chooses, shape, !chooses && !shape && g.chance(10); filter == "" && !shape {
		d.term = e
	}
	return d
}

func (g *generator) window(f *functions.Function) string {
	partition := pick(g, "", "", "PARTITION BY t.nonce % 2 ", `PARTITION BY t."to" `)
	if strings.Contains(f.Name, "rank") || f.Name == "cume_dist" {
		return partition + "ORDER BY " + g.operand(g.anyType(), true) + g.direction()
	}
	if f.Kind == functions.Aggregate && !strings.HasSuffix(f.Name, "_agg") && f.Result != functions.Float8 && g.chance(40) { // the order of peers does not matter
		return partition + "ORDER BY " + pick(g, "t.nonce", "v.int2", "t.gas") + g.direction() + g.frame("RANGE", "GROUPS")
	}
	return partition + "ORDER BY t.block_number" + g.direction() + g.frame("ROWS", "RANGE", "GROUPS")
}

func (g *generator) direction() string {
	return pick(g, "", " ASC", " DESC") + pick(g, "", "", " NULLS FIRST", " NULLS LAST")
}

func (g *generator) frame(modes ...string) string {
	bounds := []string{"UNBOUNDED PRECEDING", "3 PRECEDING", "1 PRECEDING", "0 PRECEDING", "CURRENT ROW", "0 FOLLOWING", "1 FOLLOWING", "2 FOLLOWING", "UNBOUNDED FOLLOWING"}
	mode := " " + pick(g, modes...) + " "
	start := g.IntN(7)
	return pick(g, "", mode+pick(g, bounds[:5]...), mode+"BETWEEN "+bounds[start]+" AND "+pick(g, bounds[max(1, start-1):]...))
}

func (g *generator) aggregation(f *functions.Function, args []string) request {
	r, list := request{any: f.Name == "min" || f.Name == "max"}, strings.Join(args, ", ")
	switch unique := len(args) > 0 && !slices.Contains([]string{"numeric", "float4", "float8", "interval"}, f.Args[0].Name); {
	case len(args) == 0:
		list = "*"
	case unique && g.chance(30):
		list = "DISTINCT " + list + pick(g, "", " ORDER BY "+args[0]+g.direction())
	default:
		list += " ORDER BY t.block_number" + g.direction()
	}
	call := f.Name + "(" + list + ")" + pick(g, "", "", " FILTER (WHERE "+g.operand(functions.Bool, true)+")")
	r.sql = "SELECT " + call + source(call) + pick(g, "", g.oneRow(), " AND t.nonce < 0", " GROUP BY t.nonce % 3")
	return r
}

// expression returns a call of an entry, or one of the constructs of the grammar.
func (g *generator) expression() draft {
	if g.chance(75) {
		return g.call(pick(g, g.entries[pick(g, g.names...)]...), g.chance(50))
	}
	t, exact := g.anyType(), g.chance(50)
	forms := []string{"CASE WHEN ? THEN # END", "CASE WHEN ? THEN # WHEN ? THEN # ELSE # END", "CASE # WHEN # THEN # ELSE # END", "coalesce(#, #, #)", "nullif(#, #)", "(SELECT # WHERE ?)"}
	if g.chance(60) {
		forms = []string{
			"(# IS NULL)", "(# NOTNULL)", "(# IS DISTINCT FROM #)", "(# IS NOT DISTINCT FROM #)", "(# BETWEEN # AND #)", "(# NOT BETWEEN # AND #)", "(# IN (#))", "(# IN (#, #, #))",
			"(# NOT IN (#, #))", "(# IN (SELECT # UNION ALL SELECT #))", "(# <> ALL (VALUES (#), (#)))", "(# < ALL (VALUES (#), (#)))", "(# >= ANY (SELECT # WHERE ?))", "((#, ?) < (#, ?))", "((#, ?) <> (#, ?))", "((#, ?) IN ((#, ?), (#, ?)))",
			"((#, ?) NOT IN (SELECT #, ?))", "(? AND ? OR NOT ?)", "(? OR ? AND ?)", "(? IS NOT TRUE)", "(? IS FALSE = ?)", "(? IS UNKNOWN)", "(NOT # = # IS NULL)",
			"(t.nonce <> 3 AND 6 / (t.nonce - 3) > 1)", "(t.nonce = 3 OR 6 / (t.nonce - 3) > 1)", "(- t.nonce ^ 2 * 3 - 2 % 5 || 'x' LIKE '_%' ESCAPE '')",
			"(trim(LEADING 'a' FROM v.text) || substring(v.text FROM 2 FOR v.int2) || position('b' IN v.text) NOT ILIKE 'B%')", "(t.time AT TIME ZONE 'UTC' > date '2024-01-01')",
		}
	}
	form := pick(g, forms...)
	e := term{typ: t}
	if len(forms) > 6 {
		e.typ = functions.Bool
	}
	for _, r := range form {
		switch r {
		case '#':
			e.sql += g.operand(t, exact)
		case '?':
			e.sql += g.operand(functions.Bool, exact)
		default:
			e.sql += string(r)
		}
	}
	if !exact || strings.HasPrefix(form, "nullif") { // which may have another type
		e.typ = nil
	}
	return g.draft(e, false, false)
}

// overloads returns a query for each name of the table with each list of types that the table
// accepts, or for one in so many. The table lacks many of PostgreSQL's overloads, and so might choose
// another function.
func overloads(every int) iter.Seq[request] {
	types := append(slices.DeleteFunc(slices.Clone(functions.Types), func(t *functions.Type) bool { return t.Name == "record" || t.Name == "pg_node_tree" }), functions.Unknown)
	return func(yield func(request) bool) {
		seen, n := make(map[string]bool), 0
		var each func(f *functions.Function, chosen []*functions.Type, args []string) bool
		each = func(f *functions.Function, chosen []*functions.Type, args []string) bool {
			if len(chosen) < len(f.Args) || f.Variadic && len(chosen) < 2 {
				return !slices.ContainsFunc(types, func(t *functions.Type) bool {
					arg := strings.TrimSuffix("NULL::"+typeName(t), `::"unknown"`)
					wanted := f.Arg(len(chosen))
					return (wanted.OID == 0 || functions.Converts(t, wanted)) && !each(f, append(slices.Clip(chosen), t), append(slices.Clip(args), arg))
				})
			}
			sql := "SELECT " + spelled(f, args) + map[functions.Kind]string{functions.Window: " OVER ()"}[f.Kind]
			if seen[sql] {
				return true
			}
			seen[sql], n = true, n+1
			return n%every != 0 || yield(request{sql: sql, shape: f.Stable})
		}
		for _, f := range functions.All() {
			hasSyntax := f.Name[0] != '.' || slices.Contains([]string{".cast", ".greatest", ".array", ".subscript"}, f.Name)
			if hasSyntax && len(f.Args) > 0 && !each(f, nil, nil) {
				return
			}
		}
	}
}
