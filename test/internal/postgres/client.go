package postgres

import (
	"context"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// URL returns the URL of a database at host:port for the superuser postgres, who needs no password
// in tests.
func URL(address, database string) string {
	return "postgres://postgres@" + address + "/" + database + "?sslmode=disable"
}

// Standby adds the parameter that selects the node's own standby. The URL must have a query already.
func Standby(url string) string { return url + "&options=-c%20ledger.standby%3Don" }

// Connect returns a connection that lasts until the test ends. It retries while the server refuses,
// because a server may still be starting.
func Connect(t testing.TB, url string) (c *pgx.Conn) {
	t.Helper()
	testenv.Retry(t, "connect to "+url, func() (err error) {
		c, err = pgx.Connect(testenv.Context(t), url)
		return err
	})
	t.Cleanup(func() { _ = c.Close(context.Background()) })
	return c
}

// Exec runs each text, which must succeed.
func Exec(t testing.TB, c *pgx.Conn, texts ...string) {
	t.Helper()
	for _, sql := range texts {
		_, err := c.Exec(t.Context(), sql)
		require.NoError(t, err, sql)
	}
}

// Value returns the only column of a query's first row.
func Value[T any](t testing.TB, c *pgx.Conn, sql string, args ...any) (v T) {
	t.Helper()
	require.NoError(t, c.QueryRow(t.Context(), sql, args...).Scan(&v), sql)
	return v
}

// CheckBalances checks the tables of pgbench. Its default script adds the same amount to an account,
// a teller and a branch, and records the amount in the history.
func CheckBalances(t testing.TB, c *pgx.Conn) {
	t.Helper()
	sums := Value[[]int64](t, c, `SELECT ARRAY[
		(SELECT coalesce(sum(delta), 0) FROM pgbench_history), (SELECT sum(abalance) FROM pgbench_accounts),
		(SELECT sum(tbalance) FROM pgbench_tellers), (SELECT sum(bbalance) FROM pgbench_branches)]`)
	require.Equal(t, slices.Repeat(sums[:1], len(sums)), sums, "the sums of the history, accounts, tellers and branches")
}
