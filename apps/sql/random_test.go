package sql_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ncruces/go-sqlite3"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/sql"
	"ledgerd/consensus"
	"ledgerd/consensus/view/viewtest"
	"ledgerd/test/testenv"
)

// TestSameAsSQLite runs random transactions on the replicated tables and on plain SQLite. Each
// statement must have the same result, and the tables must be the same after each transaction, on
// another replica and on one that began with a snapshot too. LEDGERD_TABLES_ROUNDS sets the number
// of histories.
func TestSameAsSQLite(t *testing.T) {
	testenv.NotShort(t)
	rounds := 10
	if n, err := strconv.Atoi(os.Getenv("LEDGERD_TABLES_ROUNDS")); err == nil {
		rounds = n
	}
	for seed := range rounds {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) { compareWithSQLite(t, uint64(seed)) })
	}
}

func compareWithSQLite(t *testing.T, seed uint64) {
	g := generator{rand.New(rand.NewPCG(seed, 0))}
	plain, err := sqlite3.Open(":memory:")
	require.NoError(t, err)
	defer plain.Close()
	require.NoError(t, plain.Exec("CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT); DROP TABLE t")) // for sqlite_sequence
	log := viewtest.NewLog(consensus.NetworkID{1})
	nodes := []*replica{newReplica(t, log), newReplica(t, log)}
	clients := []*sql.Connection{nodes[0].connect(t), nodes[1].connect(t)}
	var trace []string
	note := func(s string) string { trace = append(trace, s+";"); return s }
	defer func() {
		if t.Failed() {
			t.Log(strings.Join(trace, "\n"))
		}
	}()
	for i := range 40 {
		at := g.IntN(2)
		c := clients[at]
		_, err := nodes[at].player.Sync(t.Context())
		require.NoError(t, err)
		require.NoError(t, c.Begin(t.Context(), false))
		require.NoError(t, plain.Exec(note("BEGIN")))
		for range 1 + g.IntN(6) {
			runBoth(t, plain, c, note("SAVEPOINT s"))
			statement := g.statement()
			if i < 4 {
				statement = g.create(fmt.Sprintf("t%d", i))
			}
			if note(statement); !runBoth(t, plain, c, statement) || g.IntN(8) == 0 {
				runBoth(t, plain, c, note("ROLLBACK TO s"))
			}
			if g.IntN(3) > 0 {
				runBoth(t, plain, c, note("RELEASE s"))
			}
		}
		if g.IntN(5) == 0 {
			require.NoError(t, plain.Exec(note("ROLLBACK")))
			c.Rollback()
		} else {
			want := plain.Exec(note("COMMIT"))
			got := c.Commit(t.Context())
			require.Equal(t, want == nil, got == nil, "%v, but %v", want, got)
			if want != nil { // a foreign key
				require.NoError(t, plain.Exec(note("ROLLBACK")))
			}
		}
		requireSame(t, plain, nodes, clients)
		if i == 20 {
			nodes[1], clients[1] = restored(t, nodes[0], log)
		}
	}
}

// restored returns a replica that begins with a snapshot of another one.
func restored(t *testing.T, from *replica, log *viewtest.Log) (*replica, *sql.Connection) {
	var snapshot bytes.Buffer
	viewtest.WriteSnapshot(t, from, &snapshot)
	a := open(t, vfs.NewMem())
	require.NoError(t, a.Restore(t.Context(), &snapshot))
	n := play(t, log, a)
	return n, n.connect(t)
}

// runBoth runs a statement on both sides, and reports whether it succeeded.
func runBoth(t *testing.T, plain *sqlite3.Conn, c *sql.Connection, statement string) (ok bool) {
	t.Helper()
	plain.SetLastInsertRowID(0)
	c.SQLite().SetLastInsertRowID(0)
	want, wantErr := rowsOf(plain.Prepare(statement))
	got, gotErr := rowsOf(c.Prepare(statement))
	require.Equal(t, fmt.Sprint(wantErr), fmt.Sprint(gotErr), statement)
	require.Equal(t, want, got, statement)
	if word, _, _ := strings.Cut(statement, " "); wantErr == nil && slices.Contains([]string{"INSERT", "UPDATE", "DELETE"}, word) {
		require.Equal(t, plain.Changes(), c.SQLite().Changes(), statement)
		require.Equal(t, plain.LastInsertRowID(), c.SQLite().LastInsertRowID(), statement)
	}
	return wantErr == nil
}

func rowsOf(s *sqlite3.Stmt, _ string, err error) (rows []string, _ error) {
	if err != nil {
		return nil, err
	}
	defer s.Close()
	for s.Step() {
		var values []string
		for i := range s.ColumnCount() {
			values = append(values, fmt.Sprintf("%v %q", s.ColumnType(i), s.ColumnText(i)))
		}
		rows = append(rows, strings.Join(values, ", "))
	}
	return rows, s.Err()
}

// requireSame compares all tables and the schema.
func requireSame(t *testing.T, plain *sqlite3.Conn, nodes []*replica, clients []*sql.Connection) {
	t.Helper()
	var digests []consensus.Digest
	for i, n := range nodes {
		_, err := n.player.Sync(t.Context())
		require.NoError(t, err)
		digest, err := n.Digest()
		require.NoError(t, err)
		digests = append(digests, digest)
		require.NoError(t, clients[i].Begin(t.Context(), true))
		const objects = "SELECT type, name, tbl_name, sql FROM sqlite_schema ORDER BY type, name"
		runBoth(t, plain, clients[i], objects)
		names, err := rowsOf(plain.Prepare("SELECT name FROM sqlite_schema WHERE type = 'table'"))
		require.NoError(t, err)
		for _, name := range names {
			name = strings.Trim(strings.TrimPrefix(name, "TEXT "), `"`)
			want, err := rowsOf(plain.Prepare("SELECT * FROM " + name))
			require.NoError(t, err)
			got, err := rowsOf(clients[i].Prepare("SELECT * FROM " + name))
			require.NoError(t, err)
			slices.Sort(want)
			slices.Sort(got)
			require.Equal(t, want, got, name)
		}
		check, err := rowsOf(clients[i].Prepare("PRAGMA integrity_check"))
		require.NoError(t, err)
		require.Equal(t, []string{`TEXT "ok"`}, check)
		clients[i].Rollback()
	}
	require.Equal(t, digests[0], digests[1])
}

// A generator makes random statements for a few tables. All tables have the columns a to d.
type generator struct{ *rand.Rand }

func (g generator) one(of ...string) string { return of[g.IntN(len(of))] }

func (g generator) table() string { return fmt.Sprintf("t%d", g.IntN(4)) }

func (g generator) value() string {
	return g.one("NULL", "0", "1", "2", "3", "4", "5", "-1", "1.0", "2.5", "9007199254740993", "1e300", "9e999", "'1'", "'1.0'", "'a'", "'A'", "'b'", "'ä'", "x'00ff'", "x''", "''")
}

func (g generator) create(table string) string {
	u := g.table()
	return "CREATE TABLE IF NOT EXISTS " + table + g.one(
		" (a INTEGER PRIMARY KEY, b TEXT, c REAL, d)",
		" (a INTEGER PRIMARY KEY AUTOINCREMENT, b TEXT UNIQUE, c NUMERIC, d)",
		" (a, b, c, d)",
		" (a, b COLLATE NOCASE, c REAL, d, PRIMARY KEY (b, a)) WITHOUT ROWID",
		" (a REAL PRIMARY KEY, b, c, d) WITHOUT ROWID",
		" (a INTEGER PRIMARY KEY ON CONFLICT REPLACE, b, c UNIQUE ON CONFLICT IGNORE, d DEFAULT 7)",
		" (a INT PRIMARY KEY, b INTEGER NOT NULL ON CONFLICT REPLACE DEFAULT 3, c TEXT, d CHECK (d IS NOT 2))",
		" (a, b, c, d, rowid, g AS (a || b), h AS (c + 1) STORED)",
		" (a INTEGER PRIMARY KEY, b INT, c REAL, d ANY) STRICT",
		fmt.Sprintf(" (a INTEGER PRIMARY KEY, b, c REFERENCES %s (a) ON DELETE CASCADE ON UPDATE CASCADE, d)", u),
		fmt.Sprintf(" (a INTEGER PRIMARY KEY, b, c REFERENCES %s (a) ON DELETE SET NULL DEFERRABLE INITIALLY DEFERRED, d)", u),
	)
}

func (g generator) statement() string {
	t, u := g.table(), g.table()
	switch n := g.IntN(40); {
	case n < 5:
		return g.create(t)
	case n < 6:
		return g.one("DROP TABLE IF EXISTS "+t, "CREATE TABLE IF NOT EXISTS "+t+" AS SELECT a, b, c, d FROM "+u)
	case n < 8:
		return fmt.Sprintf("CREATE %s INDEX IF NOT EXISTS i%d ON %s (%s)", g.one("", "UNIQUE"), g.IntN(4), t, g.one("b", "b, c DESC", "c COLLATE NOCASE", "a + 1", "b) WHERE (a > 2"))
	case n < 9:
		return fmt.Sprintf("DROP INDEX IF EXISTS i%d", g.IntN(4))
	case n < 10:
		return "ALTER TABLE " + t + " " + g.one("ADD COLUMN e", "ADD COLUMN e DEFAULT 5", "ADD COLUMN e NOT NULL DEFAULT 'x'", "DROP COLUMN e", "RENAME COLUMN e TO f", "DROP COLUMN f", "RENAME TO "+u)
	case n < 11:
		return fmt.Sprintf("CREATE TRIGGER IF NOT EXISTS r%d AFTER %s ON %s BEGIN %s; END", g.IntN(3), g.one("INSERT", "DELETE", "UPDATE OF b"), t,
			g.one("INSERT INTO "+u+" (a, b) VALUES (100, 'x')", "UPDATE "+u+" SET d = 'trigger'", "DELETE FROM "+u+" WHERE a = 1"))
	case n < 12:
		return fmt.Sprintf("DROP TRIGGER IF EXISTS r%d", g.IntN(3))
	case n < 13:
		return g.one("CREATE VIEW IF NOT EXISTS v AS SELECT a, b FROM "+t, "DROP VIEW IF EXISTS v", "SELECT count(*) FROM v")
	case n < 24:
		return fmt.Sprintf("INSERT %s INTO %s (a, b, c, d) VALUES (%s, %s, %s, %s), (%s, %s, %s, %s)%s", g.one("", "", "OR REPLACE", "OR IGNORE"), t,
			g.value(), g.value(), g.value(), g.value(), g.value(), g.value(), g.value(), g.value(), g.one("", "", " ON CONFLICT DO UPDATE SET d = 'upsert'", " RETURNING *"))
	case n < 26:
		return fmt.Sprintf("INSERT INTO %s (b, c) SELECT b, c FROM %s ORDER BY 1, 2", t, u)
	case n < 33:
		return fmt.Sprintf("UPDATE %s %s SET %s = %s WHERE %s >= %s", g.one("", "OR REPLACE", "OR IGNORE"), t, g.one("a", "b", "c", "d"), g.one(g.value(), "a + 1", "b || 'x'", "c"), g.one("a", "b", "c"), g.value())
	case n < 36:
		return fmt.Sprintf("DELETE FROM %s WHERE %s = %s", t, g.one("a", "b", "c"), g.value())
	case n < 37:
		return "DELETE FROM " + t
	}
	return fmt.Sprintf("SELECT a, b, c, d FROM %s ORDER BY a, b, c, d", t)
}
