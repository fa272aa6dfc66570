package server

import (
	"encoding/binary"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/sql/chain"
	"ledgerd/apps/sql/dialect"
	"ledgerd/apps/sql/functions"
)

// decode returns the value of a parameter.
func (c *session) decode(t *functions.Type, format int16, raw []byte) (any, error) {
	switch {
	case raw == nil:
		return nil, nil
	case format == pgtype.TextFormatCode:
	case t.Element != nil && !isPlainArray(raw):
		return nil, dialect.Unsupported("arrays with several dimensions or another first index than 1")
	default:
		var err error
		if raw, err = c.recode(t, pgtype.BinaryFormatCode, raw, []byte{}); err != nil {
			return nil, err
		}
	}
	return c.runtime.Parse(t, string(raw))
}

// isPlainArray checks the header of an array in binary format: the number of dimensions, a flag,
// the type of the elements, and the length and the first index of each dimension.
func isPlainArray(raw []byte) bool {
	field := func(i int) int { return int(binary.BigEndian.Uint32(raw[4*i:])) }
	return len(raw) == 12 && field(0) == 0 || len(raw) >= 20 && field(0) == 1 && field(3) <= len(raw)/4 && field(4) == 1
}

// recode appends a value in the other of the two formats.
func (c *session) recode(t *functions.Type, from int16, raw, out []byte) ([]byte, error) {
	switch {
	case t.Category == 'S', t.Name == "json":
		return append(out, raw...), nil
	case t.Name == "jsonb" && from == pgtype.TextFormatCode:
		return append(append(out, 1), raw...), nil // the version of the format
	case t.Name == "jsonb" && len(raw) > 0 && raw[0] == 1:
		return append(out, raw[1:]...), nil
	case t == functions.Numeric && len(raw) == 8 && from == pgtype.BinaryFormatCode && binary.BigEndian.Uint16(raw[4:]) == 0:
		return fmt.Appendf(out, "0e-%d", binary.BigEndian.Uint16(raw[6:])), nil // package pgtype drops the scale of 0
	}
	codec, known := c.types.TypeForOID(t.OID)
	if !known || strings.Contains(t.Name, "json") || t.Name == "_char" || from == pgtype.BinaryFormatCode && (t.Name == "char" || t.Name == "_numeric") {
		return nil, dialect.Unsupported("such values of the type " + t.Title + " in binary format")
	}
	if t.Element != nil && string(raw) == "{}" { // has no dimension
		return binary.BigEndian.AppendUint32(append(out, make([]byte, 8)...), t.Element.OID), nil
	}
	v, err := codec.Codec.DecodeValue(c.types, t.OID, from, raw)
	if err == nil {
		out, err = c.types.Encode(t.OID, 1-from, v, out)
	}
	if err != nil {
		return nil, dialect.Unsupported(fmt.Sprintf("such values in binary format (%v)", err))
	}
	return out, nil
}

// encode appends a column of the current row of a portal, in the format that the client wants. It
// returns nil for NULL.
func (c *session) encode(p *portal, column int, out []byte) ([]byte, error) {
	t, isText := p.statement.Columns[column].Type, formatAt(p.formats, column) == pgtype.TextFormatCode
	var v chain.Value
	if p.projection != nil {
		projected, err := p.projection.Column(column)
		if err != nil {
			return nil, err
		}
		v = *projected
	} else {
		switch p.lite.ColumnType(column) {
		case sqlite3.NULL:
		case sqlite3.INTEGER:
			v = chain.Value{Kind: chain.Integer, Int: p.lite.ColumnInt64(column)}
		case sqlite3.TEXT:
			v = chain.Value{Kind: chain.Text, Text: p.lite.ColumnRawText(column)}
		default:
			v = chain.Value{Kind: chain.Text, Text: t.Append(nil, functions.ColumnValue(p.lite, column))}
		}
	}
	const year2000 = 946_684_800 // PostgreSQL counts microseconds from there
	switch {
	case v.Kind == chain.Null:
		return nil, nil
	case v.Kind == chain.Text && isText:
		return append(out, v.Text...), nil
	case v.Kind == chain.Text:
		return c.recode(t, pgtype.TextFormatCode, v.Text, out)
	case v.Kind == chain.Time && isText:
		return functions.AppendTime(out, time.Unix(v.Int, 0)), nil
	case v.Kind == chain.Time:
		return binary.BigEndian.AppendUint64(out, uint64((v.Int-year2000)*1e6)), nil
	case isText:
		return t.Append(out, v.Int), nil
	}
	var raw [8]byte
	binary.BigEndian.PutUint64(raw[:], uint64(v.Int))
	return append(out, raw[8-t.Size:]...), nil
}
