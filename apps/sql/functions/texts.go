package functions

import (
	"crypto/md5"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/ncruces/go-sqlite3"
)

// Texts of this length and no more are made by repeat and lpad.
const maxText = 1 << 20

var errTooLong = errors.New("requested length too large")

var textFunctions = []scalar{
	{"regexp_like", 3, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		re, err := pattern(ctx, 1, arg[1].Text(), arg[2].Text())
		if err == nil {
			ctx.ResultBool(re.MatchString(arg[0].Text()))
		}
		return err
	}},
	{"regexp_replace", 3, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		re, err := pattern(ctx, 1, arg[1].Text(), "")
		if err != nil {
			return err
		}
		text := arg[0].Text()
		at := re.FindStringSubmatchIndex(text)
		if at == nil {
			ctx.ResultText(text)
			return nil
		}
		replacement := regexp.MustCompile(`\\(\d)`).ReplaceAllString(strings.ReplaceAll(arg[2].Text(), "$", "$$"), "$${$1}")
		ctx.ResultText(text[:at[0]] + string(re.ExpandString(nil, replacement, text, at)) + text[at[1]:])
		return nil
	}},
	{"matched_text", 2, matchedText},
	{"left", 2, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		text := []rune(arg[0].Text())
		ctx.ResultText(string(text[:within(arg[1].Int(), len(text))]))
		return nil
	}},
	{"right", 2, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		text := []rune(arg[0].Text())
		ctx.ResultText(string(text[len(text)-within(arg[1].Int(), len(text)):]))
		return nil
	}},
	{"split_part", 3, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		parts, n := strings.Split(arg[0].Text(), arg[1].Text()), arg[2].Int()
		if n < 1 || n > len(parts) {
			ctx.ResultText("")
			return nil
		}
		ctx.ResultText(parts[n-1])
		return nil
	}},
	{"lpad", 3, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		text, width, fill := arg[0].Text(), arg[1].Int(), arg[2].Text()
		if width > maxText {
			return errTooLong
		}
		missing := width - utf8.RuneCountInString(text)
		if missing <= 0 || fill == "" {
			runes := []rune(text)
			ctx.ResultText(string(runes[:within(width, len(runes))]))
			return nil
		}
		ctx.ResultText(string([]rune(strings.Repeat(fill, missing))[:missing]) + text)
		return nil
	}},
	{"repeat", 2, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		text, n := arg[0].Text(), max(0, arg[1].Int())
		if n > maxText || len(text)*n > maxText {
			return errTooLong
		}
		ctx.ResultText(strings.Repeat(text, n))
		return nil
	}},
	{"md5", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		sum := md5.Sum([]byte(arg[0].Text()))
		ctx.ResultText(hex.EncodeToString(sum[:]))
		return nil
	}},
	{"starts_with", 2, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		ctx.ResultBool(strings.HasPrefix(arg[0].Text(), arg[1].Text()))
		return nil
	}},
	{"quote_ident", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		ctx.ResultText(quoteIdent(arg[0].Text()))
		return nil
	}},
}

var plainName = regexp.MustCompile(`^[a-z_][a-z0-9_]*$`)

// within returns the number of characters that n, counted from the end if it is negative, leaves.
func within(n, length int) int {
	if n < 0 {
		n += length
	}
	return max(0, min(n, length))
}

// pattern compiles a regular expression once for each statement.
func pattern(ctx sqlite3.Context, place int, text, flags string) (*regexp.Regexp, error) {
	if re, ok := ctx.GetAuxData(place).(*regexp.Regexp); ok {
		return re, nil
	}
	if flags != "" {
		text = "(?" + flags + ")" + text
	}
	re, err := regexp.Compile(text)
	if err != nil {
		return nil, fmt.Errorf("invalid regular expression: %w", err)
	}
	ctx.SetAuxData(place, re)
	return re, nil
}

// formatText implements PostgreSQL's format. SQLite's function of that name is C's printf.
func formatText(ctx sqlite3.Context, arg ...sqlite3.Value) {
	if len(arg) == 0 || arg[0].Type() == sqlite3.NULL {
		return
	}
	if text, err := format(arg[0].Text(), arg[1:]); err != nil {
		ctx.ResultError(err)
	} else {
		ctx.ResultText(text)
	}
}

func format(layout string, arg []sqlite3.Value) (string, error) {
	var out strings.Builder
	for out.Len() <= maxText {
		before, after, found := strings.Cut(layout, "%")
		out.WriteString(before)
		switch {
		case !found:
			return out.String(), nil
		case after == "":
			return "", errors.New("unterminated format() type specifier")
		case after[0] == '%':
			out.WriteByte('%')
		case len(arg) == 0:
			return "", errors.New("too few arguments for format()")
		default:
			text, err := formatValue(after[0], arg[0])
			if err != nil {
				return "", err
			}
			out.WriteString(text)
			arg = arg[1:]
		}
		layout = after[1:]
	}
	return "", errTooLong
}

func formatValue(verb byte, v sqlite3.Value) (string, error) {
	switch null := v.Type() == sqlite3.NULL; {
	case verb == 's':
		return v.Text(), nil
	case verb == 'I' && null:
		return "", errors.New("null values cannot be formatted as an SQL identifier")
	case verb == 'I':
		return quoteIdent(v.Text()), nil
	case verb == 'L' && null:
		return "NULL", nil
	case verb == 'L':
		return sqlite3.Quote(v.Text()), nil
	}
	return "", errors.New("format() supports only %s, %I and %L")
}

func quoteIdent(name string) string {
	if plainName.MatchString(name) {
		return name
	}
	return sqlite3.QuoteIdentifier(name)
}

// matchedText implements substring(text FROM pattern): the first group, or else the whole match.
func matchedText(ctx sqlite3.Context, arg []sqlite3.Value) error {
	re, err := pattern(ctx, 1, arg[1].Text(), "s")
	if err != nil {
		return err
	}
	text, group := arg[0].Text(), 2*min(1, re.NumSubexp())
	if at := re.FindStringSubmatchIndex(text); at != nil && at[group] >= 0 {
		ctx.ResultText(text[at[group]:at[group+1]])
	}
	return nil
}
