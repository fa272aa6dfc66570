package functions

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A value of json is the text as it was written. A value of jsonb is in PostgreSQL's normal form.

// Normalize returns a valid document as a value of jsonb. ok is false if jsonb cannot hold the
// document.
func Normalize(document string) (normal string, ok bool) {
	c := &call{Runtime: &Runtime{free: math.MaxInt64}}
	err := c.try(func() { normal = c.parseJSON(jsonb, document) })
	return normal, err == nil
}

// maxNesting bounds the depth of a document, because each level scans its members.
const maxNesting = 32

// oddEscape is NUL or a surrogate. PostgreSQL refuses some of these at once, and others later.
var oddEscape = regexp.MustCompile(`(?i)\\u(0000|d[89a-f])`)

func (c *call) parseJSON(t *Type, text string) string {
	if strings.Contains(text, `\u`) && oddEscape.MatchString(strings.ReplaceAll(text, `\\`, "")) {
		panic(refuse("escapes of NUL and of surrogates in JSON"))
	}
	if !json.Valid([]byte(text)) {
		if len(text) > 10_000 { // the deepest that package json accepts
			panic(refuse("invalid or very deep JSON documents"))
		}
		panic(errorf("22P02", "invalid input syntax for type json"))
	}
	if t != jsonb {
		return text
	}
	var out strings.Builder
	c.normalize(&out, strings.Trim(text, spaces), 0)
	return out.String()
}

func (c *call) normalize(out *strings.Builder, value string, depth int) {
	switch first := value[0]; {
	case depth > maxNesting:
		panic(refuse("JSON documents with more than %d levels", maxNesting))
	case first == '"':
		c.write(out, c.quote(unquote(value)))
	case first == '-' || first <= '9':
		c.write(out, c.parse(Numeric, value).(string))
	case first != '[' && first != '{':
		c.write(out, value)
	default:
		all := c.pairs(value)
		if first == '{' { // the last of equal keys stays
			slices.Reverse(all)
			slices.SortStableFunc(all, func(a, b pair) int { return cmp.Or(len(a.key)-len(b.key), strings.Compare(a.key, b.key)) })
			all = slices.CompactFunc(all, func(a, b pair) bool { return a.key == b.key })
		}
		c.write(out, value[:1])
		for i, p := range all {
			if i > 0 {
				c.write(out, ", ")
			}
			if first == '{' {
				c.write(out, c.quote(p.key), ": ")
			}
			c.normalize(out, p.value, depth+1)
		}
		c.write(out, value[len(value)-1:])
	}
}

// A pair is a member of an object, or an element of an array without a key.
type pair struct{ key, value string }

// pairs splits a valid object or array.
func (c *call) pairs(value string) (all []pair) {
	key, start, depth := "", 1, 0
	for i := 1; i < len(value); i++ {
		switch b := value[i]; {
		case b == '"':
			i += quotedLength(value[i:]) - 1
		case b == '[' || b == '{':
			depth++
		case depth > 0 && (b == ']' || b == '}'):
			depth--
		case depth == 0 && b == ':':
			key, start = unquote(strings.Trim(value[start:i], spaces)), i+1
		case depth == 0 && (b == ',' || i == len(value)-1):
			if item := strings.Trim(value[start:i], spaces); item != "" {
				c.reserve(64) // a pair, and room for the slice to grow
				all, start = append(all, pair{key, item}), i+1
			}
		}
	}
	return all
}

func unquote(quoted string) (text string) {
	if !strings.Contains(quoted, `\`) {
		return quoted[1 : len(quoted)-1]
	}
	_ = json.Unmarshal([]byte(quoted), &text) // the document is valid
	return text
}

func (c *call) quote(text string) string {
	var out strings.Builder
	c.write(&out, `"`)
	for i := range len(text) {
		if at := strings.IndexByte("\"\\\b\f\n\r\t", text[i]); at >= 0 {
			c.write(&out, `\`, `"\bfnrt`[at:at+1])
		} else if text[i] < ' ' {
			c.write(&out, fmt.Sprintf(`\u%04x`, text[i]))
		} else {
			c.write(&out, text[i:i+1])
		}
	}
	return out.String() + `"`
}

// encode returns a value in JSON.
func (c *call) encode(t *Type, v any) string {
	switch {
	case v == nil:
		return "null"
	case t == Bool:
		return strconv.FormatBool(v != int64(0))
	case t.Category == 'N' && t != oid, strings.HasPrefix(t.Name, "json"):
		return t.print(v)
	case t.Category == 'D':
		return `"` + strings.NewReplacer(" ", "T", "+00", "+00:00").Replace(v.(string)) + `"`
	case t.Element == nil:
		return c.quote(t.print(v))
	}
	var out strings.Builder
	for e, before := elementsOf(t.Element, v.(string)), ""; e.more(); before = "," {
		c.write(&out, before, c.encode(t.Element, e.next()))
	}
	return "[" + out.String() + "]"
}

func toDocument(c *call) any { return c.parseJSON(c.Result, c.encode(c.Args[0], c.args[0])) }

// buildDocument implements json_build_object and json_build_array, whose arguments are in JSON.
func buildDocument(c *call) any {
	items := make([]string, len(c.args))
	for i, v := range c.args {
		items[i] = cmp.Or(v, "null").(string)
	}
	if strings.HasSuffix(c.Name, "array") {
		return c.parseJSON(c.Result, "["+strings.Join(items, ", ")+"]")
	}
	var pairs []string
	for pair := range slices.Chunk(items, 2) {
		if len(pair) == 1 || pair[0][0] != '"' {
			panic(refuse("keys without a value, and keys other than texts,"))
		}
		pairs = append(pairs, pair[0]+" : "+pair[1])
	}
	return c.parseJSON(c.Result, "{"+strings.Join(pairs, ", ")+"}")
}

// as returns a part of a document as json, jsonb or text.
func as(t *Type, value string) any {
	switch {
	case value == "", t == Text && value == "null":
		return nil
	case t == Text && value[0] == '"':
		return unquote(value)
	}
	return value
}

// member implements -> and #>, and their variants that return texts.
func member(c *call) any {
	value := strings.Trim(c.text(0), spaces)
	switch {
	case c.Args[1] == Text:
		value = c.member(value, c.text(1), "{")
	case c.Args[1] == Int4 && c.Args[0] == jsonb && value[0] != '[' && value[0] != '{':
		value = c.member("["+value+"]", c.printed(1), "[") // PostgreSQL stores a scalar as an array
	case c.Args[1] == Int4:
		value = c.member(value, c.printed(1), "[")
	default:
		for e := c.elements(1); e.more() && value != ""; {
			key, ok := e.next().(string)
			if c.checkInterrupt(); !ok {
				return nil
			}
			value = c.member(value, key, "{[")
		}
	}
	return as(c.Result, value)
}

// member returns a member of a value that begins with one of the brackets, "" if there is none.
func (c *call) member(value, key, brackets string) (found string) {
	if !strings.Contains(brackets, value[:1]) {
		return ""
	}
	all := c.pairs(value)
	index, err := strconv.Atoi(strings.TrimLeft(key, spaces))
	for i, p := range all {
		if value[0] == '{' && p.key == key || value[0] == '[' && err == nil && (index == i || index == i-len(all)) {
			found = p.value
		}
	}
	return found
}

func jsonType(c *call) any {
	types := map[byte]string{'{': "object", '[': "array", '"': "string", 't': "boolean", 'f': "boolean", 'n': "null"}
	return cmp.Or(types[strings.Trim(c.text(0), spaces)[0]], "number")
}

// container splits the first argument, which must begin with a bracket.
func (c *call) container(bracket byte) []pair {
	value := strings.Trim(c.text(0), spaces)
	if value[0] != bracket {
		panic(errorf("22023", "cannot call %s on a value of the type %s", c.Name, jsonType(c)))
	}
	return c.pairs(value)
}

// members returns the elements of an array, or the keys or the pairs of an object.
func members(c *call) rows {
	if strings.Contains(c.Name, "array") {
		return rowsOf(c.container('['), func(p pair) []any { return []any{as(c.Result, p.value)} })
	}
	return rowsOf(c.container('{'), func(p pair) []any { return []any{p.key, as(c.Result, p.value)}[:len(c.Columns)] })
}
