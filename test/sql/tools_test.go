package sql

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/stretchr/testify/require"
)

// TestTools runs the statements that tools send. Each file in testdata/tools names the source of its
// statements. A query takes these arguments:
//
//	params=(a, b)      texts; schema:NAME and table:NAME stand for OIDs, which JDBC sends as bigint
//	columns=(a, b)     shows only these columns
//	where=(a, x, y)    shows only the rows whose column a is x or y
//	sort               sorts the rows
func TestTools(t *testing.T) {
	n := startNode(t, "--timestamp", "1704623400") // Sunday, 2024-01-07 10:30
	datadriven.Walk(t, "testdata/tools", func(t *testing.T, file string) {
		c := n.connect(t).PgConn()
		datadriven.RunTest(t, file, func(t *testing.T, d *datadriven.TestData) string {
			values, types := parameters(t, c, d)
			return answer(t, d, c.ExecParams(t.Context(), d.Input, values, types, nil, nil).Read())
		})
	})
}

func parameters(t *testing.T, c *pgconn.PgConn, d *datadriven.TestData) (values [][]byte, types []uint32) {
	lookups := map[string]string{"schema": "SELECT oid FROM pg_namespace WHERE nspname = $1", "table": "SELECT $1::text::regclass::oid"}
	params, _ := d.Arg("params")
	for _, p := range params.Vals {
		value, oid := []byte(p), uint32(pgtype.VarcharOID)
		if kind, name, ok := strings.Cut(p, ":"); ok {
			r := c.ExecParams(t.Context(), lookups[kind], [][]byte{[]byte(name)}, nil, nil, nil).Read()
			require.NoError(t, r.Err)
			require.Len(t, r.Rows, 1, p)
			value, oid = r.Rows[0][0], pgtype.Int8OID
		}
		values, types = append(values, value), append(types, oid)
	}
	return values, types
}

// answer returns the rows of a result, the tag of an empty result, or the error.
func answer(t *testing.T, d *datadriven.TestData, r *pgconn.Result) string {
	if refused, ok := errors.AsType[*pgconn.PgError](r.Err); ok {
		return refused.Code + " " + refused.Message
	}
	require.NoError(t, r.Err)
	if len(r.Rows) == 0 {
		return r.CommandTag.String()
	}
	place := func(column string) int {
		at := slices.IndexFunc(r.FieldDescriptions, func(f pgconn.FieldDescription) bool { return f.Name == column })
		require.NotEqual(t, -1, at, "%s: no column %s", d.Pos, column)
		return at
	}
	var lines []string
	for _, row := range r.Rows {
		if where, ok := d.Arg("where"); ok && !slices.Contains(where.Vals[1:], string(row[place(where.Vals[0])])) {
			continue
		}
		shown := row
		if columns, ok := d.Arg("columns"); ok {
			shown = nil
			for _, name := range columns.Vals {
				shown = append(shown, row[place(name)])
			}
		}
		lines = append(lines, rowText(shown))
	}
	if d.HasArg("sort") {
		slices.Sort(lines)
	}
	return strings.Join(lines, "\n")
}

func rowText(row [][]byte) string {
	values := make([]string, len(row))
	for i, v := range row {
		if values[i] = string(v); v == nil {
			values[i] = "NULL"
		}
	}
	return strings.Join(values, " | ")
}
