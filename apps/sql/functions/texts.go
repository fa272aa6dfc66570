package functions

import (
	"encoding/hex"
	"regexp"
	"strings"
	"unicode/utf8"
)

// offset returns where the character with an index begins, or the end of the text.
func offset(text string, index int64) int {
	for at := range text {
		if index--; index < 0 {
			return at
		}
	}
	return len(text)
}

func characters(text string) int64 { return int64(utf8.RuneCountInString(text)) }

func substring(c *call) any {
	text, from, length := c.text(0), c.int(1)-1, optional(c, 2, int64(1)<<40)
	if length < 0 {
		panic(errorf("22011", "negative substring length not allowed"))
	}
	return text[offset(text, from):offset(text, from+length)]
}

func leftOrRight(c *call) any {
	text, n := c.text(0), c.int(1)
	if n == -1<<31 {
		panic(refuse("lengths such as %d", n)) // overflows in PostgreSQL
	} else if n < 0 {
		n += characters(text)
	}
	if c.Name == "left" {
		return text[:offset(text, n)]
	}
	return text[offset(text, characters(text)-n):]
}

func fitText(c *call) any {
	text, n := c.text(0), c.int(1)
	if n < 1 || n > 10<<20 || c.Result.Name == "bpchar" && characters(text) < n {
		panic(refuse("padded texts, and lengths such as %d,", n))
	}
	return c.parse(c.Result, text[:offset(text, n)])
}

func position(c *call) any {
	if before, _, found := strings.Cut(c.text(0), c.text(1)); found {
		return characters(before) + 1
	}
	return 0
}

func trim(c *call) any {
	text, set := c.text(0), optional(c, 1, " ")
	c.limitWork(int64(len(text)) * int64(len(set)) / 8)
	if c.Name != "rtrim" {
		text = strings.TrimLeft(text, set)
	}
	if c.Name != "ltrim" {
		text = strings.TrimRight(text, set)
	}
	return text
}

func pad(c *call) any {
	text, fill := c.text(0), optional(c, 2, " ")
	missing := c.int(1) - characters(text)
	if missing <= 0 || fill == "" {
		return text[:offset(text, c.int(1))]
	}
	if c.int(1) >= 1<<28-1 {
		panic(errorf("54000", "requested length too large"))
	}
	padding := c.repeat(fill, missing/characters(fill)) + fill[:offset(fill, missing%characters(fill))]
	if c.Name == "lpad" {
		return padding + text
	}
	return text + padding
}

func repeat(c *call) any { return c.repeat(c.text(0), max(0, c.int(1))) }

func (c *call) repeat(text string, n int64) string {
	c.reserve(3 * int64(len(text)) * n)
	return strings.Repeat(text, int(n))
}

func replace(c *call) any {
	text, old, with := c.text(0), c.text(1), c.text(2)
	if old == "" {
		return text
	}
	c.reserve(int64(strings.Count(text, old)) * int64(len(with)))
	return strings.ReplaceAll(text, old, with)
}

func splitPart(c *call) any {
	text, separator, n := c.text(0), c.text(1), c.int(2)
	switch {
	case n == 0:
		panic(errorf("22023", "field position must not be zero"))
	case separator == "":
		separator = "\x00" // no text has it
	}
	if n < 0 {
		n += int64(strings.Count(text, separator)) + 2
	}
	for part := range strings.SplitSeq(text, separator) {
		if n--; n == 0 {
			return part
		}
	}
	return ""
}

// join joins the texts that are not NULL.
func (c *call) join(texts []any, separator string) string {
	var out strings.Builder
	before := ""
	for _, v := range texts {
		if v != nil {
			c.write(&out, before, v.(string))
			before = separator
		}
	}
	return out.String()
}

func concatSeparated(c *call) any {
	if c.args[0] == nil {
		return nil
	}
	return c.join(c.args[1:], c.text(0))
}

// format knows %s, %I, %L and %%.
func format(c *call) any {
	if c.args[0] == nil {
		return nil
	}
	var out strings.Builder
	for rest, args := c.text(0), c.args[1:]; ; {
		before, after, found := strings.Cut(rest, "%")
		switch c.write(&out, before); {
		case !found:
			return out.String()
		case strings.HasPrefix(after, "%"):
			c.write(&out, "%")
		case after == "" || len(args) == 0:
			panic(refuse("formats with missing parts or arguments"))
		default:
			c.write(&out, formatValue(after[0], args[0]))
			args = args[1:]
		}
		rest = after[1:]
	}
}

func formatValue(verb byte, v any) string {
	switch text, ok := v.(string); {
	case verb == 's':
		return text
	case verb == 'I' && ok:
		return QuoteIdent(text)
	case verb == 'L' && !ok:
		return "NULL"
	case verb == 'L' && !strings.Contains(text, `\`):
		return "'" + strings.ReplaceAll(text, "'", "''") + "'"
	}
	panic(refuse("such uses of %%%c in formats", verb))
}

func needHex(c *call) {
	if !strings.EqualFold(c.text(1), "hex") {
		panic(refuse("formats of %s other than hex", c.Name))
	}
}

func encode(c *call) any {
	needHex(c)
	return hex.EncodeToString(c.bytes(0))
}

func decode(c *call) any {
	needHex(c)
	return c.parse(bytea, `\x`+c.text(0))
}

func convertFrom(c *call) any {
	if name := strings.ToUpper(c.text(1)); name != "UTF8" && name != "UTF-8" {
		panic(refuse("encodings other than UTF8"))
	}
	return validText(string(c.bytes(0)))
}

// keywords are the words that PostgreSQL restricts, by the categories of pg_get_keywords. R cannot
// name anything, T can name only types and functions, and C anything else.
var keywords = map[string]string{
	"R": `all analyse analyze and any array as asc asymmetric both case cast check collate column constraint create current_catalog
		current_date current_role current_time current_timestamp current_user default deferrable desc distinct do else end except
		false fetch for foreign from grant group having in initially intersect into lateral leading limit localtime localtimestamp
		not null offset on only or order placing primary references returning select session_user some symmetric table then to
		trailing true union unique user using variadic when where window with`,
	"T": `authorization binary collation concurrently cross current_schema freeze full ilike inner is isnull join left like natural
		notnull outer overlaps right similar tablesample verbose`,
	"C": `between bigint bit boolean char character coalesce dec decimal exists extract float greatest grouping inout int integer
		interval least national nchar none normalize nullif numeric out overlay position precision real row setof smallint substring
		time timestamp treat trim values varchar xmlattributes xmlconcat xmlelement xmlexists xmlforest xmlnamespaces xmlparse xmlpi
		xmlroot xmlserialize xmltable`,
}

// Keywords has the category of each restricted word.
var Keywords = func() map[string]string {
	index := make(map[string]string)
	for category, words := range keywords {
		for word := range strings.FieldsSeq(words) {
			index[word] = category
		}
	}
	return index
}()

func keywordRows(*call) rows {
	all := strings.Fields(keywords["R"] + " " + keywords["T"] + " " + keywords["C"])
	return rowsOf(all, func(word string) []any { return []any{word, Keywords[word]} })
}

// QuoteIdent returns a name with quotes if necessary.
func QuoteIdent(name string) string {
	if name != "" && name[0] > '9' && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz_0123456789") == "" && Keywords[name] == "" {
		return name
	}
	return `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
}

var pathPart = regexp.MustCompile(`^(?:([A-Za-z_][\w$]*)|"((?:[^"]|"")+)")(\.|$)`)

// ParsePath returns the names in a text such as chain."Blocks", nil if it has another form.
func ParsePath(text string) (names []string) {
	for more := len(text) < 1000; more; {
		part := pathPart.FindStringSubmatch(text)
		if part == nil {
			return nil
		}
		names = append(names, strings.ToLower(part[1])+strings.ReplaceAll(part[2], `""`, `"`))
		text, more = text[len(part[0]):], part[3] != ""
	}
	return names
}

func parseIdent(c *call) any {
	var names []any
	for _, name := range ParsePath(c.text(0)) {
		names = append(names, name)
	}
	if names == nil {
		panic(refuse("names such as \"%.100s\"", c.text(0)))
	}
	return c.array(Text, names...)
}
