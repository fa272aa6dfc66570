package functions

import (
	"cmp"
	"strconv"
	"strings"
)

// Arrays have one dimension, and their first element has the index 1.

// elements reads the text between the braces of an array.
type elements struct {
	of   *Type
	rest string
}

func (c *call) elements(i int) *elements { return elementsOf(c.Args[i].Element, c.text(i)) }

func elementsOf(of *Type, array string) *elements { return &elements{of, array[1 : len(array)-1]} }

func (e *elements) more() bool { return e.rest != "" }

var (
	escapeElement   = strings.NewReplacer(`\`, `\\`, `"`, `\"`)
	unescapeElement = strings.NewReplacer(`\\`, `\`, `\`, ``)
)

// nextText returns the text of the next element, nil for NULL.
func (e *elements) nextText() any {
	var element any
	rest := strings.TrimLeft(e.rest, spaces)
	var end int
	var valid bool
	if strings.HasPrefix(rest, `"`) {
		end = quotedLength(rest)
		if valid = end <= len(rest); valid {
			element = unescapeElement.Replace(rest[1 : end-1])
		}
	} else {
		if end = strings.IndexAny(rest, `,{}"\`); end < 0 {
			end = len(rest)
		}
		text := strings.TrimRight(rest[:end], spaces)
		if valid = text != ""; !strings.EqualFold(text, "null") {
			element = text
		}
	}
	rest = strings.TrimLeft(rest[min(end, len(rest)):], spaces)
	if !valid || rest == "," || rest != "" && rest[0] != ',' {
		panic(refuse("arrays that are malformed or have several dimensions"))
	}
	e.rest = strings.TrimPrefix(rest, ",")
	return element
}

// quotedLength returns the length of the text in double quotes that a text begins with. It exceeds
// the text if the closing quote is missing.
func quotedLength(text string) int {
	n := 1
	for ; n < len(text) && text[n] != '"'; n++ {
		if text[n] == '\\' {
			n++
		}
	}
	return n + 1
}

func (e *elements) next() any {
	if text, ok := e.nextText().(string); ok {
		return stored(e.of, text)
	}
	return nil
}

// stored returns the value that a type has printed.
func stored(t *Type, text string) any {
	switch {
	case t == Bool:
		return parseBool(text)
	case t == Float4 || t == Float8:
		return parseFloat(t, text)
	case t == bytea:
		return parseSimple(t, text)
	case t.IsInteger() || t == oid:
		n, _ := strconv.ParseInt(text, 10, 64)
		return n
	}
	return text
}

func (e *elements) count() (n int) {
	for ; e.more(); n++ {
		e.nextText()
	}
	return n
}

// elementText returns a value as an element of an array.
func elementText(t *Type, v any) string {
	if v == nil {
		return "NULL"
	}
	text := t.print(v)
	if text == "" || strings.EqualFold(text, "null") || strings.ContainsAny(text, `{}",\`+spaces) {
		return `"` + escapeElement.Replace(text) + `"`
	}
	return text
}

// An arrayBuilder has the text of an array without its closing brace.
type arrayBuilder struct{ strings.Builder }

func (b *arrayBuilder) add(c *call, t *Type, v any) {
	before := ","
	if b.Len() == 0 {
		before = "{"
	}
	c.write(&b.Builder, before, elementText(t, v))
}

func (b *arrayBuilder) array() string { return cmp.Or(b.String(), "{") + "}" }

func (c *call) array(of *Type, values ...any) string {
	var out arrayBuilder
	for _, v := range values {
		out.add(c, of, v)
	}
	return out.array()
}

func (c *call) parseArray(of *Type, text string) string {
	text = strings.Trim(text, spaces)
	if !strings.HasPrefix(text, "{") || !strings.HasSuffix(text, "}") {
		panic(refuse("arrays such as \"%.100s\"", text))
	}
	elementsOf(of, text).count() // PostgreSQL checks the form before the elements
	var out arrayBuilder
	for e := elementsOf(of, text); e.more(); {
		v := e.nextText()
		if v != nil {
			v = c.parse(of, v.(string))
		}
		out.add(c, of, v)
	}
	return out.array()
}

// compareArrays sorts NULL after the other elements.
func compareArrays(of *Type, a, b string) int {
	x, y := elementsOf(of, a), elementsOf(of, b)
	for x.more() && y.more() {
		switch v, w := x.next(), y.next(); {
		case v == nil && w == nil:
		case v == nil:
			return 1
		case w == nil:
			return -1
		case of.compare(v, w) != 0:
			return of.compare(v, w)
		}
	}
	return cmp.Compare(len(x.rest), len(y.rest))
}

func subscript(c *call) any {
	for e, n := c.elements(0), int64(1); e.more(); n++ {
		if v := e.next(); n == c.int(1) {
			return v
		}
	}
	return nil
}

func arrayBound(c *call) any {
	switch n := c.elements(0).count(); {
	case n == 0 || c.int(1) != 1:
		return nil
	case c.Name == "array_lower":
		return 1
	default:
		return n
	}
}

func arrayToString(c *call) any {
	var out strings.Builder
	for e, before := c.elements(0), ""; e.more(); {
		if text, ok := e.nextText().(string); ok {
			c.write(&out, before, text)
			before = c.text(1)
		}
	}
	return out.String()
}

func concatArrays(c *call) any {
	switch a, b := c.args[0], c.args[1]; {
	case a == nil || a == "{}" && b != nil:
		return b
	case b == nil || b == "{}":
		return a
	}
	return strings.TrimSuffix(c.text(0), "}") + "," + c.text(1)[1:]
}

func stringToArray(c *call) any {
	if c.args[0] == nil {
		return nil
	}
	separator, _ := c.args[1].(string) // NULL separates all characters
	if c.args[1] == "" {
		separator = "\x00" // no text has it
	}
	var out arrayBuilder
	for part := range strings.SplitSeq(c.text(0), separator) {
		if c.text(0) != "" {
			out.add(c, Text, part)
		}
	}
	return out.array()
}

// unnest also gives the elements for ANY, where NULL in place of the array is like one NULL in it.
func unnest(c *call) rows {
	e := elementsOf(c.Result, cmp.Or(c.args[0], "{NULL}").(string))
	return func() []any {
		if !e.more() {
			return nil
		}
		return []any{e.next()}
	}
}
