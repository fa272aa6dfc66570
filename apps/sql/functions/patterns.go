package functions

import (
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"
)

// like implements LIKE (~~) and ILIKE (~~*), and their negations.
func like(c *call) any {
	text, pattern := c.text(0), c.text(1)
	if strings.HasSuffix(c.Name, "*") {
		text, pattern = strings.ToLower(text), strings.ToLower(pattern)
	}
	if (len(pattern)-len(strings.TrimRight(pattern, `\`)))%2 == 1 {
		panic(refuse("patterns that end with the escape character"))
	}
	return c.isLike(text, pattern) != (c.Name[0] == '!')
}

// isLike goes back only to the last %, which then takes one more character.
func (c *call) isLike(text, pattern string) bool {
	retryText, retryPattern := "", ""
	for text != "" {
		_, size := utf8.DecodeRuneInString(text)
		switch literal := strings.TrimPrefix(pattern, `\`); {
		case strings.HasPrefix(pattern, "%"):
			pattern = pattern[1:]
			if retryText, retryPattern = text, pattern; pattern == "" {
				return true
			}
		case strings.HasPrefix(pattern, "_"):
			text, pattern = text[size:], pattern[1:]
		case strings.HasPrefix(literal, text[:size]):
			text, pattern = text[size:], literal[size:]
		case retryText == "":
			return false
		default:
			c.checkInterrupt()
			_, size = utf8.DecodeRuneInString(retryText)
			retryText = retryText[size:]
			text, pattern = retryText, retryPattern
		}
	}
	return strings.Trim(pattern, "%") == ""
}

// likeEscape rewrites a pattern with ESCAPE to escape with a backslash.
func likeEscape(c *call) any {
	if characters(c.text(1)) > 1 {
		panic(errorf("22025", "invalid escape string"))
	}
	var out strings.Builder
	escaped := false
	for _, r := range c.text(0) {
		escapes := !escaped && string(r) == c.text(1)
		if escapes || r == '\\' && !escaped {
			out.WriteByte('\\')
		}
		if escaped = escapes; !escapes {
			out.WriteRune(r)
		}
	}
	return out.String()
}

// A pattern is a regular expression whose syntax means the same in PostgreSQL and in package regexp.
type pattern struct {
	*regexp.Regexp
	size      int64 // about the number of its instructions
	localized bool  // it has classes or ignores case, which package regexp does in another way beyond ASCII
	plain     bool  // it has no alternatives and repeats no group, so both agree on the groups of a match
}

// patternPart is an anchor, a bar, an opening bracket, or else an atom with its quantifier.
var patternPart = regexp.MustCompile(`^(?:[$^|]|\((?:\?:)?|(\\[dswDSWnrt]|\\[[:punct:] ]|[^\\[{*+?]|` +
	`\[\^?(?:\[:(?:alnum|alpha|digit|lower|space|upper|xdigit):]|\\[dsw[:punct:]]|[^][\\^-](?:-[^][\\-])?)+-?])` +
	`([*+?]|\{(?:\d{1,3},)?(\d{1,3})}|\{(\d{1,3}),})?)`)

const (
	maxPattern  = 1000 // in bytes
	maxPatterns = 8    // that a Runtime keeps
)

// pattern compiles the second argument, to be matched with the first.
func (c *call) pattern(ignoreCase bool) *pattern {
	flags := "(?s)"
	if ignoreCase {
		flags = "(?si)"
	}
	key := flags + c.text(1)
	p := c.patterns[key]
	if p == nil {
		if len(c.patterns) == maxPatterns {
			clear(c.patterns)
		}
		p = compile(flags, c.text(1))
		c.patterns[key] = p
	}
	if (p.localized || ignoreCase) && !(isASCII(c.text(0)) && isASCII(key)) {
		panic(refuse("regular expressions with classes or without case, beyond ASCII,"))
	}
	c.limitWork(p.size * int64(len(c.text(0))))
	return p
}

func compile(flags, text string) *pattern {
	unknown := refuse("regular expressions such as \"%.100s\"", text)
	p, out := &pattern{plain: true}, flags
	for text != "" {
		part := patternPart.FindStringSubmatch(text)
		if part == nil || len(text) > maxPattern {
			panic(unknown)
		}
		atom, quantifier := part[1], part[2]
		count, _ := strconv.ParseInt(part[3]+part[4], 10, 64)
		if p.size += 1 + 2*count; count > 255 || p.size > 4*maxPattern || atom == ")" && len(quantifier) > 1 {
			panic(unknown)
		}
		p.plain = p.plain && part[0] != "|" && (atom != ")" || quantifier == "")
		p.localized = p.localized || len(atom) > 1 && strings.ContainsAny(atom, `\:`) && strings.ContainsAny(atom, "dswDSW:")
		translated := part[0]
		switch { // PostgreSQL's \s includes the vertical tab
		case atom == `\S`:
			translated = `[^\s\v]` + quantifier
		case atom == `\s`:
			translated = `[\s\v]` + quantifier
		case strings.Contains(atom, `\\s`):
			panic(unknown)
		default:
			translated = strings.ReplaceAll(translated, `\s`, `\v\s`)
		}
		out, text = out+translated, text[len(part[0]):]
	}
	var err error
	if p.Regexp, err = regexp.Compile(out); err != nil {
		panic(unknown)
	}
	p.Longest()
	return p
}

// matches implements ~ and ~*, and their negations.
func matches(c *call) any {
	return c.pattern(strings.HasSuffix(c.Name, "*")).MatchString(c.text(0)) != (c.Name[0] == '!')
}

// group returns a group of a match.
func (p *pattern) group(match string, n int) string {
	switch {
	case n == 0:
		return match
	case n > p.NumSubexp():
		return ""
	case !p.plain:
		panic(refuse("groups in regular expressions with alternatives or repeated groups"))
	}
	return p.FindStringSubmatch(match)[n]
}

// matchedText implements substring(text FROM pattern): the first group, or else the whole match.
func matchedText(c *call) any {
	p := c.pattern(false)
	if at := p.FindStringIndex(c.text(0)); at != nil {
		return p.group(c.text(0)[at[0]:at[1]], min(1, p.NumSubexp()))
	}
	return nil
}

var groupReference = regexp.MustCompile(`\\[1-9&\\]`)

// replaceMatches implements regexp_replace, with the flags g and i.
func replaceMatches(c *call) any {
	text, flags := c.text(0), optional(c, 3, "")
	if strings.Trim(flags, "gi") != "" {
		panic(refuse("flags such as \"%.100s\"", flags))
	}
	p := c.pattern(strings.Contains(flags, "i"))
	replace := func(match string) string {
		c.reserve(3 * int64(len(c.text(2))))
		c.checkInterrupt()
		return groupReference.ReplaceAllStringFunc(c.text(2), func(reference string) string {
			if reference == `\\` {
				return `\`
			}
			c.reserve(3 * int64(len(match)))
			c.checkInterrupt()
			return p.group(match, max(0, int(reference[1])-'0'))
		})
	}
	switch at := p.FindStringIndex(text); {
	case at == nil:
		return text
	case !strings.Contains(flags, "g"):
		return text[:at[0]] + replace(text[at[0]:at[1]]) + text[at[1]:]
	case p.MatchString(""):
		panic(refuse("global replacements of empty matches"))
	}
	return p.ReplaceAllStringFunc(text, replace)
}
