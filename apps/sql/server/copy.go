package server

import (
	"bytes"
	"context"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"

	"ledgerd/apps/sql/dialect"
)

// copyFormat is the format of COPY.
type copyFormat struct {
	csv, header     bool
	delimiter, null string
}

// copy performs COPY … TO STDOUT.
func (c *session) copy(p *portal) error {
	t := dialect.Translator{Tokens: p.statement.tokens}
	t.Take()
	query, err := copied(&t)
	if err != nil {
		return err
	}
	if t.Accept("from") {
		return c.onlyReads()
	}
	if err := t.Expect("to"); err != nil {
		return err
	}
	if !t.Accept("stdout") {
		return dialect.Unsupported("files of the server in COPY statements")
	}
	f, err := copyOptions(&t)
	if err != nil {
		return err
	}
	s, err := c.prepare(p.statement.sql, append(query, dialect.Token{Kind: dialect.End}), nil)
	if err != nil {
		return err
	}
	if s.command != nil {
		return dialect.Unsupported("commands in COPY statements")
	}
	if err := c.checkBlock(s); err != nil {
		return err
	}
	inner := &portal{statement: s}
	defer inner.close()
	return c.guarded(func(ctx context.Context) error { return c.copyOut(ctx, inner, f) })
}

// copied takes the query or the table, and returns it as a query.
func copied(t *dialect.Translator) ([]dialect.Token, error) {
	if t.Accept("(") {
		start := t.At
		for depth := 1; depth > 0; {
			switch next := t.Take(); {
			case next.Kind == dialect.End:
				return nil, t.Unexpected()
			case next.Is("("):
				depth++
			case next.Is(")"):
				depth--
			}
		}
		return append([]dialect.Token(nil), t.Tokens[start:t.At-1]...), nil
	}
	table := []dialect.Token{t.Take()}
	for t.Accept(".") {
		table = append(table, dialect.Token{Kind: dialect.Symbol, Text: "."}, t.Take())
	}
	query := []dialect.Token{{Kind: dialect.Word, Text: "select"}}
	if t.Accept("(") {
		for !t.Accept(")") {
			if t.Peek().Kind == dialect.End {
				return nil, t.Unexpected()
			}
			query = append(query, t.Take())
		}
	} else {
		query = append(query, dialect.Token{Kind: dialect.Symbol, Text: "*"})
	}
	return append(append(query, dialect.Token{Kind: dialect.Word, Text: "from"}), table...), nil
}

// copyOptions takes the options in brackets, or in the form of older versions.
func copyOptions(t *dialect.Translator) (f copyFormat, err error) {
	f = copyFormat{delimiter: "\t", null: `\N`}
	t.Accept("with")
	bracket := t.Accept("(")
	delimiter, null := "", ""
	for t.Peek().Kind != dialect.End && !t.Peek().Is(")") {
		switch option := t.Take(); option.Text {
		case "format":
			switch format := t.Take().Text; format {
			case "csv":
				f.csv = true
			case "text":
			default:
				return f, dialect.Unsupported("the format " + format + " in COPY statements")
			}
		case "csv":
			f.csv = true
		case "header":
			f.header = !t.Accept("false", "off")
			t.Accept("true", "on")
		case "delimiter":
			t.Accept("as")
			delimiter = t.Take().Text
		case "null":
			t.Accept("as")
			null = t.Take().Text
		case "encoding":
			t.Take()
		case "freeze":
			t.Accept("on", "true", "off", "false")
		case ",":
		default:
			return f, dialect.Unsupported("the option " + option.Text + " of COPY statements")
		}
	}
	if bracket {
		err = t.Expect(")")
	}
	if f.csv {
		f.delimiter, f.null = ",", ""
	}
	if delimiter != "" {
		f.delimiter = delimiter
	}
	if null != "" {
		f.null = null
	}
	return f, err
}

func (c *session) copyOut(ctx context.Context, p *portal, f copyFormat) error {
	if err := c.start(ctx, p); err != nil {
		return err
	}
	c.backend.Send(&pgproto3.CopyOutResponse{ColumnFormatCodes: make([]uint16, p.lite.ColumnCount())})
	var line bytes.Buffer
	if f.header {
		names := make([][]byte, p.lite.ColumnCount())
		for i := range names {
			names[i] = []byte(p.lite.ColumnName(i))
		}
		c.copyLine(&line, f, names)
	}
	err := c.rows(p, func(values [][]byte) error { c.copyLine(&line, f, values); return nil })
	if err != nil {
		return err
	}
	c.backend.Send(&pgproto3.CopyDone{})
	c.complete("COPY " + strconv.FormatInt(p.sent, 10))
	return nil
}

var copyEscapes = strings.NewReplacer(`\`, `\\`, "\n", `\n`, "\r", `\r`, "\t", `\t`)

// copyLine sends one row.
func (c *session) copyLine(line *bytes.Buffer, f copyFormat, values [][]byte) {
	line.Reset()
	for i, v := range values {
		if i > 0 {
			line.WriteString(f.delimiter)
		}
		switch s := string(v); {
		case v == nil:
			line.WriteString(f.null)
		case !f.csv:
			line.WriteString(copyEscapes.Replace(s))
		case s == f.null || strings.ContainsAny(s, f.delimiter+"\"\r\n"):
			line.WriteString(`"` + strings.ReplaceAll(s, `"`, `""`) + `"`)
		default:
			line.WriteString(s)
		}
	}
	line.WriteByte('\n')
	c.backend.Send(&pgproto3.CopyData{Data: line.Bytes()})
}
