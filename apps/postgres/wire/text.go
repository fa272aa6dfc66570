package wire

import (
	"bytes"
	"regexp"
	"strings"
)

// SkipBlanks removes the white space and comments from the start of a text. closed is false if the
// text ends within a block comment.
func SkipBlanks(text []byte) (rest []byte, closed bool) {
	depth := 0
	for ; len(text) > 0; text = text[1:] {
		switch {
		case bytes.HasPrefix(text, []byte("/*")):
			depth, text = depth+1, text[1:]
		case depth > 0 && bytes.HasPrefix(text, []byte("*/")):
			depth, text = depth-1, text[1:]
		case depth == 0 && bytes.HasPrefix(text, []byte("--")):
			end := bytes.IndexAny(text, "\r\n")
			if end < 0 {
				return nil, true
			}
			text = text[end:]
		case depth == 0 && strings.IndexByte(" \t\n\v\f\r", text[0]) < 0:
			return text, true
		}
	}
	return nil, depth == 0
}

// These match the first words of a statement.
var (
	beginsBlock = regexp.MustCompile(`^(begin|start) `)
	endsBlock   = regexp.MustCompile(`^((commit|end|rollback|abort) (work |transaction )?(and no chain )?$|prepare transaction )`)
)

// EndsInBlock reports whether a text consists of whole statements, each with its semicolon, whose success
// leaves an explicit transaction open. inBlock says whether one is open before. Only then can the
// next statement move into a query of its own, because the end of a query commits an implicit transaction.
//
// It also returns false if the text needs the client's rows for COPY. It assumes standard_conforming_strings.
func EndsInBlock(text []byte, inBlock bool) bool {
	var words, last []byte // the start of the statement in lower case; the token before
	depth, inBody := 0, false
	for text, _ = SkipBlanks(text); len(text) > 0; text, _ = SkipBlanks(text) {
		token := text[:tokenBytes(text)]
		switch text = text[len(token):]; {
		case token[0] == '(':
			depth++
		case token[0] == ')':
			depth--
		case depth != 0:
		case inBody: // of a function
			inBody = !is(token, "end") || !is(last, ";") && !is(last, "atomic")
		case is(last, "begin") && is(token, "atomic"):
			inBody = bytes.HasPrefix(words, []byte("create "))
		case is(last, "from") && (is(token, "stdin") || is(token, "stdout")) && bytes.HasPrefix(words, []byte("copy ")):
			return false
		case token[0] == ';':
			if inBlock, words = beginsBlock.Match(words) || inBlock && !endsBlock.Match(words), words[:0]; len(text) == 0 {
				return inBlock
			}
		case len(words) < 48:
			words = append(append(words, bytes.ToLower(token[:min(len(token), 16)])...), ' ')
		}
		last = token
	}
	return false
}

func is(token []byte, word string) bool {
	return len(token) == len(word) && strings.EqualFold(string(token), word)
}

var dollarQuote = regexp.MustCompile(`^\$([A-Za-z_[:^ascii:]][\w[:^ascii:]]*)?\$`)

// tokenBytes returns the length of a text's first word, quoted token or other character. A quote that is not
// closed takes the whole text.
func tokenBytes(text []byte) int {
	switch c := text[0]; {
	case c == '\'' || c == '"':
		return quotedBytes(text, false)
	case c|0x20 == 'e' && len(text) > 1 && text[1] == '\'':
		return 1 + quotedBytes(text[1:], true)
	case c == '$':
		tag := dollarQuote.Find(text)
		if n := bytes.Index(text[len(tag):], tag); n >= 0 {
			return max(n+2*len(tag), 1)
		}
		return len(text)
	}
	for n, c := range text {
		if letter := 'a' <= c|0x20 && c|0x20 <= 'z' || c == '_' || c >= 0x80; !letter && (n == 0 || c != '$' && (c < '0' || c > '9')) {
			return max(n, 1)
		}
	}
	return len(text)
}

func quotedBytes(text []byte, escapes bool) int {
	for n := 1; n < len(text); n++ {
		if quote := text[n] == text[0]; escapes && text[n] == '\\' || quote && n+1 < len(text) && text[n+1] == text[0] {
			n++
		} else if quote {
			return n + 1
		}
	}
	return len(text)
}
