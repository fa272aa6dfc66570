package functions

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// A Type is a type of PostgreSQL.
type Type struct {
	OID            uint32
	Name           string // in pg_type
	Title          string // of format_type
	Size           int    // in bytes; -1: variable
	Category       byte   // as in pg_type
	Collation      string // of SQLite; "": the values cannot be compared
	Element, Array *Type
}

const binary = "BINARY"

// The types that code names. Unknown belongs to NULL, a text in quotes or a parameter, until the
// context gives it a type.
var (
	Unknown     = &Type{OID: 705, Name: "unknown", Title: "unknown", Category: 'X'}
	Bool        = newType(16, 1000, "bool", "boolean", 1, 'B', binary)
	int2        = newType(21, 1005, "int2", "smallint", 2, 'N', binary)
	Int4        = newType(23, 1007, "int4", "integer", 4, 'N', binary)
	Int8        = newType(20, 1016, "int8", "bigint", 8, 'N', binary)
	oid         = newType(26, 1028, "oid", "oid", 4, 'N', binary)
	Numeric     = newType(1700, 1231, "numeric", "numeric", -1, 'N', "numeric")
	Float4      = newType(700, 1021, "float4", "real", 4, 'N', binary)
	Float8      = newType(701, 1022, "float8", "double precision", 8, 'N', binary)
	Text        = newType(25, 1009, "text", "text", -1, 'S', binary)
	bytea       = newType(17, 1001, "bytea", "bytea", -1, 'U', binary)
	date        = newType(1082, 1182, "date", "date", 4, 'D', binary)
	timestamp   = newType(1114, 1115, "timestamp", "timestamp without time zone", 8, 'D', binary)
	timestamptz = newType(1184, 1185, "timestamptz", "timestamp with time zone", 8, 'D', binary)
	intervals   = newType(1186, 1187, "interval", "interval", 16, 'T', "interval")
	jsonb       = newType(3802, 3807, "jsonb", "jsonb", -1, 'U', "")
	Regtype     = newType(2206, 0, "regtype", "regtype", 4, 'N', binary)
)

// Types are all types that a result may have.
var Types = withArrays(
	Bool, int2, Int4, Int8, oid, Numeric, Float4, Float8, Text, bytea, date, timestamp, timestamptz, intervals, jsonb, Regtype,
	newType(114, 199, "json", "json", -1, 'U', ""),
	newType(1043, 1015, "varchar", "character varying", -1, 'S', binary),
	newType(1042, 0, "bpchar", "character", -1, 'S', binary),
	newType(19, 1003, "name", "name", 64, 'S', binary),
	newType(18, 1002, "char", `"char"`, 1, 'Z', binary),
	newType(24, 0, "regproc", "regproc", 4, 'N', binary),
	newType(2205, 0, "regclass", "regclass", 4, 'N', binary),
	newType(4089, 0, "regnamespace", "regnamespace", 4, 'N', binary),
	newType(194, 0, "pg_node_tree", "pg_node_tree", -1, 'Z', ""),
	newType(2249, 0, "record", "record", -1, 'P', ""),
)

// These types of arguments accept every type. The translator passes the value as it is, as
// PostgreSQL prints it, or in JSON.
var (
	anything = &Type{Name: "any"}
	Printed  = &Type{Name: "printed"}
	Encoded  = &Type{Name: "encoded"}
)

func newType(oid, arrayOID uint32, name, title string, size int, category byte, collation string) *Type {
	t := &Type{OID: oid, Name: name, Title: title, Size: size, Category: category, Collation: collation}
	if arrayOID != 0 {
		t.Array = &Type{OID: arrayOID, Name: "_" + name, Title: title + "[]", Size: -1, Category: 'A', Element: t}
		if collation != "" {
			t.Array.Collation = t.Array.Name
		}
	}
	return t
}

func withArrays(all ...*Type) []*Type {
	for _, t := range all {
		if t.Array != nil {
			all = append(all, t.Array)
		}
	}
	return all
}

func findType(wanted func(*Type) bool) *Type {
	if i := slices.IndexFunc(Types, wanted); i >= 0 {
		return Types[i]
	}
	return nil
}

// TypeNamed returns a type by its name in pg_type, or nil.
func TypeNamed(name string) *Type { return findType(func(t *Type) bool { return t.Name == name }) }

// TypeByOID returns a type, or nil.
func TypeByOID(oid uint32) *Type { return findType(func(t *Type) bool { return t.OID == oid }) }

func tableType(name string) *Type {
	t := cmp.Or(TypeNamed(name), map[string]*Type{"any": anything, "printed": Printed, "encoded": Encoded}[name])
	if t == nil {
		panic("functions: the table has the unknown type " + name)
	}
	return t
}

func (t *Type) preferred() bool {
	return slices.Contains([]*Type{Bool, oid, Float8, Text, timestamptz, intervals}, t)
}

// IsInteger reports whether the type is smallint, integer or bigint.
func (t *Type) IsInteger() bool { return t == int2 || t == Int4 || t == Int8 }

// IsAlias reports whether the values are OIDs that PostgreSQL prints as names.
func (t *Type) IsAlias() bool { return strings.HasPrefix(t.Name, "reg") && t.Name != "regproc" }

// maxName is the length of PostgreSQL's longest name, in bytes.
const maxName = 63

const spaces = " \t\n\r\v\f"

func invalid(t *Type, text string) failure {
	return errorf("22P02", "invalid input syntax for type %s: \"%.100s\"", t.Title, text)
}

// parse returns the value of a text, as the input function of a type does.
func (c *call) parse(t *Type, text string) any {
	switch t.Name {
	case "text", "varchar":
		return text
	case "bool":
		return parseBool(text)
	case "int2", "int4", "int8":
		n, err := strconv.ParseInt(strings.Trim(text, spaces), 10, 8*t.Size)
		if errors.Is(err, strconv.ErrRange) {
			panic(errorf("22003", "value \"%.100s\" is out of range for type %s", text, t.Title))
		} else if err != nil {
			panic(invalid(t, text))
		}
		return n
	case "numeric":
		return parseDecimal(plainNumber(t, text)).String()
	case "float4", "float8":
		return parseFloat(t, text)
	case "date", "timestamp", "timestamptz":
		if isInfinite(text) {
			return text
		}
		return formatTime(t, parseTime(text, t == timestamptz))
	case "interval":
		return parseInterval(text).String()
	case "json", "jsonb":
		return c.parseJSON(t, text)
	}
	if t.Element != nil {
		return c.parseArray(t.Element, text)
	}
	if v := parseSimple(t, text); v != nil {
		return v
	}
	panic(refuse("values of the type %s such as \"%.100s\"", t.Title, text))
}

// parseSimple knows the usual texts of some types. It returns nil for other ones.
func parseSimple(t *Type, text string) any {
	n, notOID := strconv.ParseUint(text, 10, 32)
	digits, isHex := strings.CutPrefix(text, `\x`)
	switch {
	case (t == oid || t.IsAlias()) && notOID == nil:
		return int64(n)
	case t == Regtype:
		if named := findType(func(t *Type) bool { return t.Title == text || t.Name == text && t.Size != 1 }); named != nil {
			return int64(named.OID)
		}
	case t.Name == "regproc" && strings.TrimPrefix(text, "pg_catalog.") == "array_in": // drivers recognise arrays by it
		return "array_in"
	case t.Name == "name" && len(text) <= maxName && isASCII(text),
		t.Name == "char" && len(text) <= 1,
		t.Name == "bpchar" && !strings.HasSuffix(text, " "):
		return text
	case t == bytea && isHex:
		if raw, err := hex.DecodeString(digits); err == nil {
			return raw
		}
	case t == bytea && !strings.Contains(text, `\`):
		return []byte(text)
	}
	return nil
}

func isASCII(text string) bool { return utf8.RuneCountInString(text) == len(text) }

func parseBool(text string) int64 {
	word := strings.Trim(text, spaces)
	for i, full := range []string{"false", "true", "no", "yes", "off", "on", "0", "1"} {
		if word != "" && len(word) <= len(full) && strings.EqualFold(word, full[:len(word)]) && !strings.EqualFold(word, "o") {
			return int64(i % 2)
		}
	}
	panic(invalid(Bool, text))
}

// Append appends PostgreSQL's text for a value other than NULL.
func (t *Type) Append(out []byte, v any) []byte {
	switch v := v.(type) {
	case int64:
		if t == Bool {
			return append(out, "ft"[v])
		}
		return strconv.AppendInt(out, v, 10)
	case float64:
		return appendFloat(out, v, 8*t.Size)
	case []byte:
		return hex.AppendEncode(append(out, `\x`...), v)
	}
	return append(out, v.(string)...)
}

func (t *Type) print(v any) string {
	if text, ok := v.(string); ok {
		return text
	}
	return string(t.Append(nil, v))
}

// compare orders two values that are not NULL.
func (t *Type) compare(a, b any) int {
	switch x := a.(type) {
	case int64:
		return cmp.Compare(x, b.(int64))
	case float64:
		return cmp.Compare(x, b.(float64))
	case []byte:
		return bytes.Compare(x, b.([]byte))
	}
	switch x, y := a.(string), b.(string); {
	case t == Numeric:
		return compareNumeric([]byte(x), []byte(y))
	case t == intervals:
		return parseInterval(x).compare(parseInterval(y))
	case t.Element != nil:
		return compareArrays(t.Element, x, y)
	default:
		return strings.Compare(x, y)
	}
}

// asText casts an argument to text.
func (c *call) asText(i int) string {
	switch c.Args[i] {
	case Bool:
		return strconv.FormatBool(c.int(i) != 0)
	case Regtype:
		return typeTitle(c.int(i))
	}
	return c.printed(i)
}

func reparse(c *call) any { return c.parse(c.Result, c.printed(0)) }

func typeTitle(oid int64) string {
	if oid == 0 {
		return "-"
	}
	if t := TypeByOID(uint32(min(oid, math.MaxUint32))); t != nil {
		return t.Title
	}
	panic(refuse("types such as %d", oid))
}

func formatType(c *call) any {
	if c.args[0] == nil {
		return nil
	}
	title := typeTitle(c.int(0))
	if c.args[1] != nil && (c.int(1) >= 0 || title == "character") {
		panic(refuse("modifiers in format_type"))
	}
	return title
}

func extreme(c *call) (found any) {
	for _, v := range c.args {
		if v == nil {
			continue
		}
		if found == nil || c.Name == ".least" && c.Result.compare(v, found) < 0 || c.Name == ".greatest" && c.Result.compare(v, found) > 0 {
			found = v
		}
	}
	return found
}

// rowCount checks the number of LIMIT or OFFSET. SQLite ignores a negative one.
func rowCount(c *call) any {
	switch {
	case c.args[0] == nil:
		return -1
	case c.int(0) >= 0:
		return c.int(0)
	case c.Name == ".limit":
		panic(errorf("2201W", "LIMIT must not be negative"))
	}
	panic(errorf("2201X", "OFFSET must not be negative"))
}
