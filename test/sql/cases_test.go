package sql

import (
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/ethereum/go-ethereum/common"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/sql/dialect"
)

// TestEasyToGetWrong runs the statements with which package test/postgres tests the PostgreSQL
// databases. The database ledger gives the same answer, or refuses one of a case's statements.
func TestEasyToGetWrong(t *testing.T) {
	n, answered := startNode(t), 0
	datadriven.RunTest(t, "../postgres/testdata/statements", func(t *testing.T, d *datadriven.TestData) (got string) {
		c := n.connect(t)
		defer c.Close(t.Context())
		for sql := range strings.Lines(d.Input) {
			r := c.PgConn().ExecParams(t.Context(), sql, nil, nil, nil, nil).Read()
			if r.Err != nil {
				var failed *pgconn.PgError
				require.ErrorAs(t, r.Err, &failed)
				if failed.Code == dialect.NotSupported {
					return d.Expected
				}
				got = "error " + failed.Code
				break
			}
			if got = r.CommandTag.String(); len(r.Rows) > 0 {
				var lines []string
				for _, row := range r.Rows {
					lines = append(lines, rowText(row))
				}
				got = strings.Join(lines, "\n")
			}
		}
		answered++
		return got
	})
	t.Logf("%d cases are answered", answered)
	require.Greater(t, answered, 15)
}

// TestCaseOfHex tests the limits of the only difference from PostgreSQL.
func TestCaseOfHex(t *testing.T) {
	n := startNode(t)
	n.send(t, 0, &n.accounts[1], common.Big1, nil)
	c, mixed := n.connect(t), n.accounts[1].Hex()
	require.NotEqual(t, mixed, strings.ToLower(mixed))
	for condition, want := range map[string]int{
		`"to" = #`: 1, `#::text = "to"`: 1, `"to" <> #`: 0, `"to" IN (#, '')`: 1, `"to" = ANY (ARRAY[#::text])`: 1, `(SELECT "to" = #)`: 1,
		`"to" LIKE #`: 0, `"to" || '' = #`: 0, `"to" = # || ''`: 0, `"to" IN (SELECT #::text)`: 0, `"to" = upper("to") AND # <> ''`: 0,
	} {
		for _, table := range []string{"chain.transactions", "(SELECT * FROM chain.transactions LIMIT 9) t"} {
			sql := "SELECT count(*) FROM " + table + " WHERE " + condition
			require.Equal(t, want, value[int](t, c, strings.ReplaceAll(sql, "#", "'"+mixed+"'")), sql)
			require.Equal(t, want, value[int](t, c, strings.ReplaceAll(sql, "#", "$1"), mixed), sql)
		}
	}
}
