package server

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math/big"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/sql/chain"
	"ledgerd/apps/sql/dialect"
	"ledgerd/apps/sql/functions"
)

func (c *session) decode(oid uint32, format int16, raw []byte) (any, error) {
	if raw == nil {
		return nil, nil
	}
	if format == pgtype.TextFormatCode {
		return fromText(oid, string(raw))
	}
	t, ok := c.types.TypeForOID(oid)
	if !ok {
		return nil, dialect.Errorf(dialect.NotSupported, "parameters of type %d in binary format are not supported", oid)
	}
	v, err := t.Codec.DecodeValue(c.types, oid, format, raw)
	if err != nil {
		return nil, dialect.Errorf("22P03", "incorrect binary data format: %v", err)
	}
	if day, ok := v.(time.Time); ok && oid == pgtype.DateOID {
		return day.Format(time.DateOnly), nil
	}
	return fromGo(v)
}

// fromText returns the value of SQLite for a parameter in text format.
func fromText(oid uint32, text string) (any, error) {
	bad := func() error {
		return dialect.Errorf(dialect.InvalidText, "invalid input syntax for type %s: %q", dialect.TypesByOID[oid].Title, text)
	}
	switch oid {
	case pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID, pgtype.OIDOID:
		n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
		if err != nil {
			return nil, bad()
		}
		return n, nil
	case pgtype.Float4OID, pgtype.Float8OID:
		f, err := strconv.ParseFloat(strings.TrimSpace(text), 64)
		if err != nil {
			return nil, bad()
		}
		return f, nil
	case pgtype.BoolOID:
		switch strings.ToLower(strings.TrimSpace(text)) {
		case "t", "true", "y", "yes", "on", "1":
			return int64(1), nil
		case "f", "false", "n", "no", "off", "0":
			return int64(0), nil
		}
		return nil, bad()
	case pgtype.ByteaOID:
		if digits, ok := strings.CutPrefix(text, `\x`); ok {
			raw, err := hex.DecodeString(digits)
			if err != nil {
				return nil, bad()
			}
			return raw, nil
		}
		return []byte(text), nil
	}
	return text, nil
}

// fromGo returns the value of SQLite for a value that package pgtype has decoded.
func fromGo(v any) (any, error) {
	switch v := v.(type) {
	case nil, string, int64, float64, []byte:
		return v, nil
	case bool:
		if v {
			return int64(1), nil
		}
		return int64(0), nil
	case int16:
		return int64(v), nil
	case int32:
		return int64(v), nil
	case uint32:
		return int64(v), nil
	case float32:
		return float64(v), nil
	case time.Time:
		return functions.FormatTime(v), nil
	case pgtype.Numeric:
		text, err := v.Value()
		return text, err
	case [16]byte:
		return fmt.Sprintf("%x-%x-%x-%x-%x", v[:4], v[4:6], v[6:8], v[8:10], v[10:]), nil
	case []any:
		return arrayText(v)
	case map[string]any:
		out, err := json.Marshal(v)
		return string(out), err
	}
	return nil, dialect.Errorf(dialect.NotSupported, "parameters of this type (%T) are not supported", v)
}

// arrayText returns an array in PostgreSQL's text format, such as {1,"a b"}.
func arrayText(elements []any) (any, error) {
	var out strings.Builder
	out.WriteByte('{')
	for i, e := range elements {
		if i > 0 {
			out.WriteByte(',')
		}
		v, err := fromGo(e)
		if err != nil {
			return nil, err
		}
		if v == nil {
			out.WriteString("NULL")
			continue
		}
		element := fmt.Sprint(v)
		if element == "" || strings.EqualFold(element, "null") || strings.ContainsAny(element, "{}\",\\ \t\r\n") {
			element = `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(element) + `"`
		}
		out.WriteString(element)
	}
	out.WriteByte('}')
	return out.String(), nil
}

// arrayElements is the inverse of arrayText, for arrays of one dimension.
func arrayElements(text string) (elements []any, err error) {
	if strings.Trim(text, "0123456789 ") == "" { // an int2vector of the catalogue
		return anyOf(strings.Fields(text)), nil
	}
	bad := dialect.Errorf(dialect.InvalidText, "malformed array literal: %q", text)
	body, begins := strings.CutPrefix(strings.TrimSpace(text), "{")
	body, ends := strings.CutSuffix(body, "}")
	if !begins || !ends {
		return nil, bad
	}
	for i := 0; i < len(body); {
		var out strings.Builder
		quoted := body[i] == '"'
		if quoted {
			i++
		}
		for ; i < len(body) && (quoted && body[i] != '"' || !quoted && body[i] != ','); i++ {
			if body[i] == '\\' && i+1 < len(body) {
				i++
			}
			out.WriteByte(body[i])
		}
		if quoted {
			if i == len(body) {
				return nil, bad
			}
			i++
		}
		if element := out.String(); !quoted && strings.EqualFold(strings.TrimSpace(element), "null") {
			elements = append(elements, nil)
		} else {
			elements = append(elements, element)
		}
		if i < len(body) && body[i] != ',' {
			return nil, bad
		}
		i++
	}
	return elements, nil
}

// encode appends a column of the current row of a portal, in the format that the client wants. It
// returns nil for NULL.
func (c *session) encode(p *portal, column int, buffer []byte) ([]byte, error) {
	stmt, oid, format := p.lite, p.columns[column], p.format(column)
	if p.projection != nil {
		v, err := p.projection.Column(column)
		if err != nil {
			return nil, err
		}
		return c.encodeValue(v, oid, format, buffer)
	}
	kind := stmt.ColumnType(column)
	if kind == sqlite3.NULL {
		return nil, nil
	}
	if kind == sqlite3.TEXT && oid == pgtype.TextOID { // the same in both formats
		return append(buffer, stmt.ColumnRawText(column)...), nil
	}
	if format == pgtype.TextFormatCode {
		return appendText(stmt, column, oid, buffer), nil
	}
	if oid == pgtype.Int8OID { // the most frequent type; package pgtype would look for its encoder
		return binary.BigEndian.AppendUint64(buffer, uint64(stmt.ColumnInt64(column))), nil
	}
	value, err := toGo(stmt, column, oid)
	if err != nil {
		return nil, err
	}
	out, err := c.types.Encode(oid, format, value, buffer)
	if err != nil {
		return nil, dialect.Errorf("42804", "column %q has a value that is not of its type: %v", stmt.ColumnName(column), err)
	}
	return out, nil
}

// encodeValue is encode for a value that has not passed through SQLite, and so has its column's type.
func (c *session) encodeValue(v *chain.Value, oid uint32, format int16, buffer []byte) ([]byte, error) {
	switch text := format == pgtype.TextFormatCode; {
	case v.Kind == chain.Null:
		return nil, nil
	case v.Kind == chain.Text && (text || oid == pgtype.TextOID):
		return append(buffer, v.Text...), nil
	case v.Kind == chain.Text:
		value, err := textToGo(string(v.Text), oid)
		if err != nil {
			return nil, err
		}
		return c.types.Encode(oid, format, value, buffer)
	case v.Kind == chain.Time && text:
		return functions.AppendTime(buffer, time.Unix(v.Int, 0)), nil
	case v.Kind == chain.Time:
		const year2000 = 946_684_800 // PostgreSQL counts microseconds from there
		return binary.BigEndian.AppendUint64(buffer, uint64((v.Int-year2000)*1e6)), nil
	case oid == pgtype.BoolOID:
		return c.types.Encode(oid, format, v.Int != 0, buffer)
	case text:
		return strconv.AppendInt(buffer, v.Int, 10), nil
	case oid == pgtype.Int8OID:
		return binary.BigEndian.AppendUint64(buffer, uint64(v.Int)), nil
	}
	return c.types.Encode(oid, format, v.Int, buffer)
}

func appendText(stmt *sqlite3.Stmt, column int, oid uint32, out []byte) []byte {
	switch kind := stmt.ColumnType(column); {
	case oid == pgtype.BoolOID && kind == sqlite3.INTEGER:
		if stmt.ColumnBool(column) {
			return append(out, 't')
		}
		return append(out, 'f')
	case kind == sqlite3.INTEGER:
		return strconv.AppendInt(out, stmt.ColumnInt64(column), 10)
	case kind == sqlite3.FLOAT:
		return appendFloat(out, stmt.ColumnFloat(column), oid)
	case kind == sqlite3.BLOB:
		return hex.AppendEncode(append(out, `\x`...), stmt.ColumnRawBlob(column))
	}
	text := stmt.ColumnRawText(column)
	switch oid { // a time of any type may have been stored with its zone
	case pgtype.DateOID:
		text = text[:min(len(text), len(time.DateOnly))]
	case pgtype.TimestampOID:
		text = bytes.TrimSuffix(text, []byte("+00"))
	}
	return append(out, text...)
}

func appendFloat(out []byte, f float64, oid uint32) []byte {
	if oid == pgtype.NumericOID {
		return strconv.AppendFloat(out, f, 'f', -1, 64)
	}
	return functions.AppendFloat(out, f)
}

// toGo returns a value that package pgtype encodes as a type.
func toGo(stmt *sqlite3.Stmt, column int, oid uint32) (any, error) {
	switch oid {
	case pgtype.BoolOID:
		return stmt.ColumnBool(column), nil
	case pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID, pgtype.OIDOID:
		return stmt.ColumnInt64(column), nil
	case pgtype.Float4OID, pgtype.Float8OID:
		return stmt.ColumnFloat(column), nil
	case pgtype.ByteaOID:
		return stmt.ColumnBlob(column, nil), nil
	case pgtype.TimestampOID, pgtype.DateOID:
		return functions.ParseTime(stmt.ColumnText(column))
	}
	return textToGo(string(appendText(stmt, column, oid, nil)), oid)
}

// textToGo is toGo for a value in text format.
func textToGo(text string, oid uint32) (any, error) {
	switch oid {
	case pgtype.TimestamptzOID:
		return functions.ParseTime(text)
	case pgtype.NumericOID:
		if n, ok := new(big.Int).SetString(text, 10); ok {
			return pgtype.Numeric{Int: n, Valid: true}, nil
		}
		var n pgtype.Numeric
		err := n.Scan(text)
		return n, err
	}
	return text, nil
}
