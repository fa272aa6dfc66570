package sql

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/stretchr/testify/require"
)

// TestTools runs the statements that tools send, on the tables of testdata/tools.sql. Each file in
// testdata/tools names the source of its statements.
//
// The answers to "query" were recorded from PostgreSQL 15, with LEDGERD_POSTGRES and -rewrite. That
// needs an empty database "ledger" and the user "tester". PostgreSQL skips "node", whose answers
// depend on the chain or differ on purpose. Both commands take these arguments:
//
//	params=(a, b)      texts; schema:NAME and table:NAME stand for OIDs, which JDBC sends as bigint
//	columns=(a, b)     shows only these columns, because OIDs and details of storage differ
//	where=(a, x, y)    shows only the rows whose column a is x or y
//	sort               sorts the rows
func TestTools(t *testing.T) {
	url := postgres(t)
	connect := func(t *testing.T) *pgconn.PgConn {
		c, err := pgconn.Connect(t.Context(), url)
		require.NoError(t, err)
		return c
	}
	tables, err := os.ReadFile("testdata/tools.sql")
	require.NoError(t, err)
	owner := connect(t)
	defer owner.Close(t.Context())
	require.NoError(t, owner.Exec(t.Context(), string(tables)).Close())
	datadriven.Walk(t, "testdata/tools", func(t *testing.T, file string) {
		c := connect(t)
		defer c.Close(t.Context())
		datadriven.RunTest(t, file, func(t *testing.T, d *datadriven.TestData) string {
			if d.Cmd == "node" && os.Getenv("LEDGERD_POSTGRES") != "" {
				return d.Expected
			}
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

// answer returns the rows of a result, its tag if it has no rows, or its error.
func answer(t *testing.T, d *datadriven.TestData, r *pgconn.Result) string {
	var refused *pgconn.PgError
	if errors.As(r.Err, &refused) {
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

// TestJDBCStatements runs the statements that JDBC's DatabaseMetaData sends. DBeaver uses it.
func TestJDBCStatements(t *testing.T) { runScript(t, "testdata/jdbc", postgres(t)) }

func ownTables(t *testing.T) string { return startNode(t).SQL + "?sslmode=disable&user=tester" }

// postgres returns the server of LEDGERD_POSTGRES=postgres://…, from which results were recorded, or
// else a node.
func postgres(t *testing.T) string {
	if url := os.Getenv("LEDGERD_POSTGRES"); url != "" {
		return url
	}
	return ownTables(t)
}

// runScript runs the statements in a file. The results of most files are those of PostgreSQL 15;
// -rewrite records them again.
func runScript(t *testing.T, file, url string) {
	c, err := pgconn.Connect(t.Context(), url)
	require.NoError(t, err)
	defer c.Close(t.Context())
	datadriven.RunTest(t, file, func(t *testing.T, d *datadriven.TestData) string {
		var out strings.Builder
		results, err := c.Exec(t.Context(), d.Input).ReadAll()
		for _, r := range results {
			for _, row := range r.Rows {
				out.WriteString(rowText(row) + "\n")
			}
			out.WriteString(r.CommandTag.String() + "\n")
		}
		var refused *pgconn.PgError
		if errors.As(err, &refused) {
			out.WriteString(refused.Code + "\n")
		} else {
			require.NoError(t, err)
		}
		return out.String()
	})
}
