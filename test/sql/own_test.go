package sql

import (
	"errors"
	"math/big"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/ethereum/go-ethereum/common"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// TestChanges runs the statements in testdata/changes on the network's own tables.
func TestChanges(t *testing.T) { runScript(t, "testdata/changes", postgres(t)) }

// TestJDBCStatements runs the statements that JDBC's DatabaseMetaData sends. DBeaver uses it.
func TestJDBCStatements(t *testing.T) { runScript(t, "testdata/jdbc", postgres(t)) }

// TestTriggers runs the statements in testdata/triggers. PostgreSQL has another form of triggers.
func TestTriggers(t *testing.T) { runScript(t, "testdata/triggers", ownTables(t)) }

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

// TestJoin joins own tables with the chain. Both are seen at the same position of the log.
func TestJoin(t *testing.T) {
	n := startNode(t)
	c := n.connect(t)
	exec := func(sql string, args ...any) {
		t.Helper()
		_, err := c.Exec(t.Context(), sql, args...)
		require.NoError(t, err, sql)
	}
	exec("CREATE TABLE invoices (id serial PRIMARY KEY, customer text NOT NULL, address text NOT NULL, amount numeric NOT NULL)")
	exec("INSERT INTO invoices (customer, address, amount) VALUES ('anna', $1, 500), ('bert', $2, 700)", n.accounts[2].Hex(), n.accounts[3].Hex())
	n.send(t, 1, &n.accounts[2], big.NewInt(300), nil)
	n.send(t, 1, &n.accounts[2], big.NewInt(200), nil)
	n.send(t, 1, &n.accounts[3], big.NewInt(699), nil)
	const open = `SELECT i.customer, (i.amount - coalesce(sum(t.value), 0))::text AS missing
		FROM invoices i LEFT JOIN chain.transactions t ON t."to" = i.address GROUP BY i.id, i.customer, i.amount ORDER BY i.customer`
	rows, err := c.Query(t.Context(), open)
	require.NoError(t, err)
	type line struct{ Customer, Missing string }
	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[line])
	require.NoError(t, err)
	require.Equal(t, []line{{"anna", "0"}, {"bert", "1"}}, all)

	// A transaction that has seen its own tables does not see newer blocks.
	tx, err := c.Begin(t.Context())
	require.NoError(t, err)
	var invoices, blocks, later int64
	require.NoError(t, tx.QueryRow(t.Context(), "SELECT count(*), (SELECT count(*) FROM chain.blocks) FROM invoices").Scan(&invoices, &blocks))
	n.send(t, 1, &n.accounts[3], common.Big1, nil)
	require.NoError(t, tx.QueryRow(t.Context(), "SELECT count(*) FROM chain.blocks").Scan(&later))
	require.Equal(t, blocks, later)
	require.NoError(t, tx.Rollback(t.Context()))
}

// TestConflicts: if two transactions read each other's writes, the server refuses one of them.
// The server repeats a single statement.
func TestConflicts(t *testing.T) {
	n := startNode(t)
	a, b := n.connect(t), n.connect(t)
	_, err := a.Exec(t.Context(), "CREATE TABLE x (v int); INSERT INTO x VALUES (0); CREATE TABLE y (v int); INSERT INTO y VALUES (0)")
	require.NoError(t, err)
	read := func(tx pgx.Tx, table string) {
		t.Helper()
		var v int
		require.NoError(t, tx.QueryRow(t.Context(), "SELECT v FROM "+table).Scan(&v))
	}
	one, err := a.Begin(t.Context())
	require.NoError(t, err)
	two, err := b.Begin(t.Context())
	require.NoError(t, err)
	read(one, "x")
	read(two, "y")
	_, err = one.Exec(t.Context(), "UPDATE y SET v = 1")
	require.NoError(t, err)
	require.NoError(t, one.Commit(t.Context()))
	_, err = two.Exec(t.Context(), "UPDATE x SET v = 1")
	if err == nil {
		err = two.Commit(t.Context())
	}
	var refused *pgconn.PgError
	require.ErrorAs(t, err, &refused)
	require.Equal(t, "40001", refused.Code)
	_ = two.Rollback(t.Context())

	var clients sync.WaitGroup
	for range 4 {
		c := n.connect(t)
		clients.Go(func() {
			for range 25 {
				if _, err := c.Exec(t.Context(), "UPDATE x SET v = v + 1"); err != nil {
					t.Error(err)
				}
			}
		})
	}
	clients.Wait()
	require.EqualValues(t, 100, value[int64](t, a, "SELECT v FROM x"))
}

// TestPgbench runs TPC-B. The sums of all balances must be equal.
func TestPgbench(t *testing.T) {
	pgbench := testenv.Postgres(t, "pgbench")
	n := startNode(t)
	run := func(args ...string) string {
		cmd := exec.CommandContext(t.Context(), pgbench, append(args, n.SQL+"?sslmode=disable&user=tester")...)
		cmd.Env = []string{"LC_ALL=C.UTF-8", "PGOPTIONS=-c ledger.copy=parts"}
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		return string(out)
	}
	run("--initialize", "--quiet")
	out := run("--client=4", "--transactions=50", "--max-tries=100")
	require.Regexp(t, regexp.MustCompile(`actually processed: 200/200`), out)
	c := n.connect(t)
	want := value[int64](t, c, "SELECT sum(delta)::bigint FROM pgbench_history")
	for _, table := range []string{"abalance) FROM pgbench_accounts", "tbalance) FROM pgbench_tellers", "bbalance) FROM pgbench_branches"} {
		require.Equal(t, want, value[int64](t, c, "SELECT sum("+strings.Replace(table, ")", ")::bigint", 1)), table)
	}
	require.EqualValues(t, 200, value[int64](t, c, "SELECT count(*) FROM pgbench_history"))
}

// TestCopyConverts: COPY converts values like INSERT, also for a table with the name of a chain's.
func TestCopyConverts(t *testing.T) {
	c := startNode(t).connect(t)
	_, err := c.Exec(t.Context(), "CREATE TABLE logs (price numeric(6,2), at timestamptz)")
	require.NoError(t, err)
	_, err = c.PgConn().CopyFrom(t.Context(), strings.NewReader("1.005,2026-12-25T01:00+01\n\\.\n"), "COPY logs FROM STDIN CSV")
	require.NoError(t, err)
	require.Equal(t, "1.01 2026-12-25 00:00:00+00", value[string](t, c, "SELECT price || ' ' || at FROM logs"))
	_, err = c.PgConn().CopyFrom(t.Context(), strings.NewReader("1,never\n"), "COPY logs FROM STDIN CSV")
	require.ErrorContains(t, err, "SQLSTATE 22007")
}
