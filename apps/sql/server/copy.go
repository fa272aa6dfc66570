package server

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"math"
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
	t := p.statement.rest()
	query, err := copied(t)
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
	f, err := copyOptions(t)
	if err != nil {
		return err
	}
	s, err := c.prepareQuery(p.statement.sql, append(query, dialect.Token{Kind: dialect.End}), nil)
	if err != nil {
		return err
	}
	if len(s.Params) > 0 {
		return errNoParameters
	}
	inner := c.innerPortal(s)
	return c.guarded(func(ctx context.Context) error { return c.copyOut(ctx, inner, f) })
}

// copied takes the query or the table, and returns it as a query.
func copied(t *dialect.Parser) ([]dialect.Token, error) {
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
func copyOptions(t *dialect.Parser) (f copyFormat, err error) {
	t.Accept("with")
	bracket := t.Accept("(")
	given := make(map[string]string)
	for t.Peek().Kind != dialect.End && !t.Peek().Is(")") {
		option, value := t.Take().Text, ""
		switch {
		case option == "csv" && !bracket:
			option, value = "format", "csv"
		case option == "header":
			if value = "on"; bracket && !t.Peek().Is(",") && !t.Peek().Is(")") {
				value = t.Take().Text
			}
		case option == "format" && bracket, option == "delimiter", option == "null":
			t.Accept("as")
			value = t.Take().Text
		default:
			return f, dialect.Errorf(dialect.NotSupported, "the option %s of COPY is not supported", option)
		}
		if _, twice := given[option]; twice {
			return f, dialect.Errorf(dialect.SyntaxError, "conflicting or redundant options")
		}
		if given[option] = value; bracket && !t.Accept(",") {
			break
		}
	}
	if bracket {
		err = t.Expect(")")
	}
	if err = errors.Join(err, atEnd(t)); err != nil {
		return f, err
	}
	return newCopyFormat(given)
}

func newCopyFormat(given map[string]string) (copyFormat, error) {
	options := map[string]string{"format": "text", "delimiter": "\t", "null": `\N`, "header": "off"}
	if given["format"] == "csv" {
		options["delimiter"], options["null"] = ",", ""
	}
	maps.Copy(options, given)
	header, err := checkTruth(options["header"])
	f := copyFormat{csv: options["format"] == "csv", header: header == "on", delimiter: options["delimiter"], null: options["null"]}
	if err != nil || !f.csv && options["format"] != "text" || len(f.delimiter) != 1 || !strings.Contains("\t ,;:|", f.delimiter) || strings.ContainsAny(f.null, f.delimiter+"\"\r\n") {
		return f, dialect.Unsupported("these options of COPY")
	}
	return f, nil
}

func (c *session) copyOut(ctx context.Context, p *portal, f copyFormat) error {
	if err := c.startPortal(ctx, p); err != nil {
		return err
	}
	c.backend.Send(&pgproto3.CopyOutResponse{ColumnFormatCodes: make([]uint16, p.lite.ColumnCount())})
	var line bytes.Buffer
	if f.header {
		names := make([][]byte, p.lite.ColumnCount())
		for i := range names {
			names[i] = []byte(p.statement.Columns[i].Name)
		}
		c.copyLine(&line, f, names)
	}
	n, err := c.rows(p, math.MaxInt64, func(values [][]byte) { c.copyLine(&line, f, values) })
	if err != nil {
		return err
	}
	c.backend.Send(&pgproto3.CopyDone{})
	return c.done("COPY "+strconv.FormatInt(n, 10), nil)
}

var copyEscapes = strings.NewReplacer(`\`, `\\`, "\n", `\n`, "\r", `\r`, "\t", `\t`, "\b", `\b`, "\f", `\f`, "\v", `\v`)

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
			line.WriteString(strings.ReplaceAll(copyEscapes.Replace(s), f.delimiter, `\`+f.delimiter))
		case s == f.null || len(values) == 1 && s == `\.` || strings.ContainsAny(s, f.delimiter+"\"\r\n"):
			line.WriteString(`"` + strings.ReplaceAll(s, `"`, `""`) + `"`)
		default:
			line.WriteString(s)
		}
	}
	line.WriteByte('\n')
	c.backend.Send(&pgproto3.CopyData{Data: line.Bytes()})
}
