package dialect

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// A kind says what a token is.
type kind int

const (
	End       kind = iota
	Word           // a keyword or a name without quotes, in lower case
	Name           // a name in quotes
	text           // a string
	Number         // digits, perhaps with a fraction and an exponent
	parameter      // $1
	Symbol         // an operator, a bracket, a comma or a semicolon
)

// A Token is the smallest part of a statement. Text has no quotes and no escapes.
type Token struct {
	Kind kind
	Text string
	At   int // in the statement, in characters
}

// Is reports whether the token is one of these keywords, names without quotes, or symbols.
func (t Token) Is(texts ...string) bool {
	if slices.Contains(texts, t.Text) {
		return t.Kind == Word || t.Kind == Symbol
	}
	return false
}

const (
	// MaxTokens bounds the result of Tokens.
	MaxTokens = 1 << 18
	maxName   = 63 // in bytes; PostgreSQL cuts longer names
)

// Tokens splits a text into tokens, without spaces and comments. The last one is an end.
func Tokens(sql string) (all []Token, err error) {
	for at := 0; len(all) < MaxTokens; {
		skipped, closed := spaceIn(sql)
		at, sql = at+utf8.RuneCountInString(sql[:skipped]), sql[skipped:]
		if closed && sql == "" {
			return append(all, Token{At: at}), nil
		}
		t, n := tokenIn(sql)
		switch {
		case !closed || n == 0:
			return nil, &Error{Code: SyntaxError, Message: "unterminated or malformed comment, string, name or number", Position: at + 1}
		case !utf8.ValidString(t.Text) || strings.ContainsRune(t.Text, 0):
			return nil, &Error{Code: "22021", Message: `invalid byte sequence for encoding "UTF8"`, Position: at + 1}
		case t.Kind == End, t.Kind != text && t.Kind != Number && len(t.Text) > maxName:
			return nil, Unsupported("such escapes, and names or operators of more than 63 bytes,")
		}
		t.At = at
		all, at, sql = append(all, t), at+utf8.RuneCountInString(sql[:n]), sql[n:]
	}
	return nil, Errorf(TooComplex, "the statement has more than %d tokens", MaxTokens)
}

// spaceIn returns the length of the spaces and comments that a text begins with. Comments nest.
func spaceIn(sql string) (n int, closed bool) {
	depth := 0
	for ; n < len(sql); n++ {
		switch rest := sql[n:]; {
		case strings.HasPrefix(rest, "/*"):
			depth, n = depth+1, n+1
		case depth > 0 && strings.HasPrefix(rest, "*/"):
			depth, n = depth-1, n+1
		case depth > 0:
		case strings.HasPrefix(rest, "--"):
			n += span(rest, func(c byte) bool { return c != '\n' && c != '\r' }) - 1
		case strings.IndexByte(" \t\r\n\f", rest[0]) < 0:
			return n, true
		}
	}
	return n, depth == 0
}

// span returns the number of bytes at the beginning of a text that meet a condition.
func span(s string, meets func(byte) bool) (n int) {
	for n < len(s) && meets(s[n]) {
		n++
	}
	return n
}

func isDigit(c byte) bool    { return c >= '0' && c <= '9' }
func isLetter(c byte) bool   { return c|0x20 >= 'a' && c|0x20 <= 'z' || c == '_' || c >= utf8.RuneSelf }
func isOperator(c byte) bool { return strings.IndexByte("+-*/<>=~!@#%^&|`?", c) >= 0 }

// tokenIn returns the first token of a text, and the length: 0 for a malformed token.
func tokenIn(sql string) (Token, int) {
	next := byte(0)
	if len(sql) > 1 {
		next = sql[1]
	} else if sql == "" {
		return Token{}, 0
	}
	switch c := sql[0]; {
	case c == '\'', c == '"':
		return quotedIn(sql, 0)
	case c|0x20 == 'e' && next == '\'':
		return quotedIn(sql, 1)
	case c|0x20 == 'u' && next == '&': // Unicode escapes
		return Token{}, 2
	case isLetter(c):
		n := span(sql, func(c byte) bool { return isLetter(c) || isDigit(c) || c == '$' })
		return Token{Kind: Word, Text: lowerASCII(sql[:n])}, n
	case isDigit(c), c == '.' && isDigit(next), c == '$' && isDigit(next):
		return numberIn(sql)
	case c == '$':
		return dollarQuotedIn(sql)
	case c == ':' && next == ':':
		return Token{Kind: Symbol, Text: "::"}, 2
	case !isOperator(c):
		return Token{Kind: Symbol, Text: sql[:1]}, 1
	}
	op := sql[:span(sql[:min(len(sql), 2*maxName)], isOperator)]
	op, _, _ = strings.Cut(op, "--")
	if op, _, _ = strings.Cut(op, "/*"); !strings.ContainsAny(op, "~!@#%^&|`?") {
		op = op[:1] + strings.TrimRight(op[1:], "+-") // these are signs
	}
	return Token{Kind: Symbol, Text: op}, len(op)
}

func lowerASCII(s string) string {
	lower := []byte(s)
	for i, c := range lower {
		if c >= 'A' && c <= 'Z' {
			lower[i] |= 0x20
		}
	}
	return string(lower)
}

func numberIn(sql string) (Token, int) {
	t, n := Token{Kind: Number}, span(sql, isDigit)
	if sql[0] == '$' {
		t.Kind, n = parameter, 1+span(sql[1:], isDigit)
	} else if strings.HasPrefix(sql[n:], ".") {
		n += 1 + span(sql[n+1:], isDigit)
	}
	if t.Kind == Number && n < len(sql) && sql[n]|0x20 == 'e' {
		n += len(exponent.FindString(sql[n:min(len(sql), n+maxName)]))
	}
	if t.Text = sql[:n]; n < len(sql) && isLetter(sql[n]) {
		return t, 0
	}
	return t, n
}

var (
	exponent = regexp.MustCompile(`^[eE][+-]?\d+`)
	escape   = regexp.MustCompile(`^\\(?:[bfnrt]|x[[:xdigit:]]{2}|[0-3][0-7]{2}|u[[:xdigit:]]{4}|U[[:xdigit:]]{8})`)
)

// quotedIn reads a string or a name, in which two quotes stand for one. prefix is 1 for a string
// with escapes. An unusual escape gives a token of the kind End.
func quotedIn(sql string, prefix int) (Token, int) {
	var out strings.Builder
	quote := sql[prefix]
	for i := prefix + 1; i+1 < len(sql) || i < len(sql) && sql[i] == quote; i++ {
		switch c := sql[i]; {
		case c == quote && (i+1 == len(sql) || sql[i+1] != quote):
			if quote == '"' {
				return Token{Kind: Name, Text: out.String()}, (i + 1) * min(1, out.Len())
			}
			return Token{Kind: text, Text: out.String()}, i + 1
		case c == quote, c == '\\' && prefix == 1 && !isLetter(sql[i+1]) && !isDigit(sql[i+1]):
			i++
			out.WriteByte(sql[i])
		case c == '\\' && prefix == 1:
			sequence := escape.FindString(sql[i:min(len(sql), i+10)])
			meant, err := strconv.Unquote(`"` + sequence + `"`) // these escapes are the same in Go
			if err != nil || sequence == "" {
				return Token{}, i
			}
			i += len(sequence) - 1
			out.WriteString(meant)
		default:
			out.WriteByte(c)
		}
	}
	return Token{}, 0
}

// dollarQuotedIn reads a string between two tags such as $$ or $body$.
func dollarQuotedIn(sql string) (Token, int) {
	tag := sql[:1+span(sql[1:], func(c byte) bool { return isLetter(c) || isDigit(c) })] + "$"
	rest, opened := strings.CutPrefix(sql, tag)
	if body, _, closed := strings.Cut(rest, tag); opened && closed {
		return Token{Kind: text, Text: body}, 2*len(tag) + len(body)
	}
	return Token{}, 0
}

// quoteName returns a name in SQL.
func quoteName(s string) string { return `"` + strings.ReplaceAll(s, `"`, `""`) + `"` }

// WordSet returns the words of a text as a set.
func WordSet(list string) map[string]bool {
	set := make(map[string]bool)
	for w := range strings.FieldsSeq(list) {
		set[w] = true
	}
	return set
}
