package postgres

import (
	"bytes"
	"context"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/sql/dialect"
)

// copyPart is the number of bytes after which COPY commits, if ledger.copy is "parts". Then the
// changes fit into a record of the log.
const copyPart = 512 << 10

// copyBatch is the number of bytes after which COPY inserts rows. Some clients send single rows.
const copyBatch = 64 << 10

// A copyTarget is where COPY … FROM STDIN writes.
type copyTarget struct {
	insert string
	types  []uint32
	format copyFormat
}

// copyFrom performs COPY … FROM STDIN.
func (c *session) copyFrom(target copyTarget) error {
	c.backend.Send(&pgproto3.CopyInResponse{ColumnFormatCodes: make([]uint16, len(target.types))})
	if err := c.backend.Flush(); err != nil {
		return err
	}
	var text []byte
	rows, part := int64(0), 0
	skipHeader := target.format.header
	for {
		message, err := c.receive()
		if err != nil {
			return err
		}
		ends := false
		switch m := message.(type) {
		case *pgproto3.CopyData:
			text = append(text, m.Data...)
		case *pgproto3.CopyDone:
			ends = true
			if len(text) > 0 && text[len(text)-1] != '\n' {
				text = append(text, '\n')
			}
		case *pgproto3.CopyFail:
			return dialect.Errorf(dialect.QueryCanceled, "COPY from stdin failed: %s", m.Message)
		case *pgproto3.Flush, *pgproto3.Sync:
			continue
		default:
			return dialect.Errorf(dialect.ProtocolViolation, "unexpected message during COPY from stdin")
		}
		if !ends && len(text) < copyBatch {
			continue
		}
		records, rest := target.format.records(text)
		if skipHeader && len(records) > 0 {
			records, skipHeader = records[1:], false
		}
		part += len(text) - len(rest)
		text = append(text[:0], rest...)
		rows += int64(len(records))
		if err := c.bounded(func(ctx context.Context) error { return c.insertAll(ctx, target, records) }); err != nil {
			return c.afterCopy(ends, err)
		}
		if part > copyPart && c.settings["ledger.copy"] == "parts" {
			part = 0
			if err := c.bounded(c.commit); err != nil {
				return c.afterCopy(ends, err)
			}
		}
		if ends {
			return c.bounded(func(ctx context.Context) error { return c.finish(ctx, "COPY "+strconv.FormatInt(rows, 10)) })
		}
	}
}

// afterCopy returns err after the client has sent the rest of its rows, which it may do before it
// reads the error.
func (c *session) afterCopy(ended bool, err error) error {
	for !ended {
		message, failure := c.receive()
		if failure != nil {
			return failure
		}
		switch message.(type) {
		case *pgproto3.CopyDone, *pgproto3.CopyFail:
			ended = true
		}
	}
	return err
}

func (c *session) insertAll(ctx context.Context, target copyTarget, records [][]*string) error {
	if err := c.begin(ctx); err != nil {
		return err
	}
	c.executed = true
	stmt, _, err := c.db.Prepare(target.insert)
	if err != nil {
		return err
	}
	defer stmt.Close()
	for _, record := range records {
		if err := target.insertOne(stmt, record); err != nil {
			return err
		}
	}
	return nil
}

func (t copyTarget) insertOne(stmt *sqlite3.Stmt, record []*string) error {
	if len(record) != len(t.types) {
		return dialect.Errorf("22P04", "a row has %d columns, and the table %d", len(record), len(t.types))
	}
	values := make([]any, len(record))
	for i, text := range record {
		if text == nil {
			continue
		}
		value, err := fromText(typeOr(t.types[i], pgtype.TextOID), *text)
		if err != nil {
			return err
		}
		values[i] = value
	}
	if err := bindValues(stmt, values); err != nil {
		return err
	}
	return stmt.Exec()
}

// records splits a text into complete rows. A nil field is NULL.
func (f copyFormat) records(text []byte) (all [][]*string, rest []byte) {
	for {
		line, after, ok := f.line(text)
		if !ok {
			return all, text
		}
		text = after
		if line == `\.` {
			continue
		}
		all = append(all, f.fields(line))
	}
}

// line returns the first row. A row in CSV format may have line breaks in quotes.
func (f copyFormat) line(text []byte) (line string, rest []byte, ok bool) {
	quotes := false
	for i, b := range text {
		switch {
		case b == '"' && f.csv:
			quotes = !quotes
		case b == '\n' && !quotes:
			return string(bytes.TrimSuffix(text[:i], []byte("\r"))), text[i+1:], true
		}
	}
	return "", nil, false
}

func (f copyFormat) fields(line string) (all []*string) {
	add := func(field string, quoted bool) {
		switch {
		case !quoted && field == f.null:
			all = append(all, nil)
			return
		case !f.csv && strings.Contains(field, `\`):
			var out strings.Builder
			for i := 0; i < len(field); i++ {
				if field[i] != '\\' || i+1 == len(field) {
					out.WriteByte(field[i])
					continue
				}
				value, length := dialect.Unescape(field[i+1:])
				out.WriteString(value)
				i += length
			}
			field = out.String()
		}
		all = append(all, &field)
	}
	if !f.csv {
		for _, field := range strings.Split(line, f.delimiter) {
			add(field, false)
		}
		return all
	}
	for {
		if rest, quoted := strings.CutPrefix(line, `"`); quoted {
			var field strings.Builder
			for rest != "" {
				part, after, _ := strings.Cut(rest, `"`)
				field.WriteString(part)
				if rest = after; !strings.HasPrefix(rest, `"`) {
					break
				}
				field.WriteByte('"')
				rest = rest[1:]
			}
			add(field.String(), true)
			if rest == "" {
				return all
			}
			line = strings.TrimPrefix(rest, f.delimiter)
			continue
		}
		field, rest, more := strings.Cut(line, f.delimiter)
		add(field, false)
		if !more {
			return all
		}
		line = rest
	}
}
