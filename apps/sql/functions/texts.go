package functions

import (
	"errors"
	"strings"

	"github.com/ncruces/go-sqlite3"
)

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
