package postgres

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/testenv"
)

// restrictKey matches the lines with the random key that pg_dump puts into each script.
var restrictKey = regexp.MustCompile(`(?m)^\\(un)?restrict .*$`)

// dump returns pg_dump's script for a database, without owners.
func dump(t *testing.T, url string, flags ...string) string {
	t.Helper()
	return restrictKey.ReplaceAllString(postgres.Run(t, "pg_dump", append(flags, "--no-owner", "--dbname="+url)...), "")
}

// runScript runs a file with psql, and fails at the first error.
func runScript(t *testing.T, url, file string) {
	t.Helper()
	postgres.Run(t, "psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", "--file="+file, "--dbname="+url)
}

// testDump dumps a database through one node and restores it through another, as ordinary roles.
func (s *site) testDump(t *testing.T) {
	source := s.newDatabase(t, "")
	runScript(t, source.first, "testdata/shop.sql")
	want := dump(t, source.first)
	require.Contains(t, want, "CREATE POLICY")
	save := func(t *testing.T, flags ...string) string {
		file := filepath.Join(t.TempDir(), "dump")
		postgres.Run(t, "pg_dump", append(flags, "--no-owner", "--file="+file, "--dbname="+source.first)...)
		return file
	}

	t.Run("custom", func(t *testing.T) {
		target := s.newDatabase(t, "")
		postgres.Run(t, "pg_restore", "--no-owner", "--dbname="+target.second, save(t, "--format=custom"))
		require.Equal(t, want, dump(t, target.first))
	})
	t.Run("plain", func(t *testing.T) {
		testenv.ShardOnly(t)
		target := s.newDatabase(t, "")
		runScript(t, target.second, save(t))
		require.Equal(t, want, dump(t, target.first))
	})
	t.Run("parallel", func(t *testing.T) {
		testenv.ShardOnly(t)
		target := s.newDatabase(t, "TEMPLATE template0")
		postgres.Run(t, "pg_restore", "--no-owner", "--jobs=3", "--dbname="+target.second, save(t, "--format=directory", "--jobs=3"))
		require.Equal(t, want, dump(t, target.first))
	})
	// The way out of ledgerd, and to another major version.
	t.Run("pg_dumpall", func(t *testing.T) {
		testenv.ShardOnly(t)
		all := postgres.Run(t, "pg_dumpall", "--dbname="+postgres.URL(s.first, "postgres"))
		file := filepath.Join(t.TempDir(), "all.sql")
		// Every cluster has the role postgres already.
		require.NoError(t, os.WriteFile(file, []byte(strings.Replace(all, "CREATE ROLE postgres;", "", 1)), 0o600))
		plain := postgres.StartServer(t, "fsync=off")
		runScript(t, postgres.URL(plain.Address, "postgres"), file)
		require.Equal(t, want, dump(t, strings.Replace(source.first, s.first, plain.Address, 1)))
	})
}

// testPgbench runs pgbench's default script with simple queries and with prepared statements.
func (d database) testPgbench(t *testing.T) {
	postgres.Run(t, "pgbench", "--initialize", d.first)
	const clients = 4
	each, total := testenv.Size(25, 25, 500), 0
	for _, flag := range []string{"--protocol=simple", "--protocol=prepared"} {
		out := postgres.Run(t, "pgbench", "--no-vacuum", flag, fmt.Sprint("--client=", clients), fmt.Sprint("--transactions=", each), d.first)
		require.Contains(t, out, fmt.Sprintf("actually processed: %d/%[1]d", clients*each))
		total += clients * each
	}
	c := postgres.Connect(t, d.second)
	require.Equal(t, total, postgres.Value[int](t, c, "SELECT count(*) FROM pgbench_history"))
	postgres.CheckBalances(t, c)
}

// testRepack rewrites a table through one node while a client changes it through another.
func (s *site) testRepack(t *testing.T) {
	testenv.ShardOnly(t)
	repack, d := postgres.Program(t, "pg_repack"), s.newDatabase(t, "")
	c, admin := postgres.Connect(t, d.second), postgres.URL(s.first, d.name)
	postgres.Exec(t, postgres.Connect(t, admin), "CREATE EXTENSION pg_repack")
	postgres.Exec(t, c, "CREATE TABLE bloated (id int PRIMARY KEY, n int); INSERT INTO bloated SELECT generate_series(0, 20000), 0", "DELETE FROM bloated WHERE id % 10 > 0")
	const size = "SELECT pg_relation_size('bloated')"
	before, updates := postgres.Value[int](t, c, size), 0
	host, port, _ := strings.Cut(s.first, ":")
	var ended atomic.Bool
	var repacking errgroup.Group
	var out []byte
	repacking.Go(func() (err error) {
		defer ended.Store(true)
		out, err = exec.CommandContext(t.Context(), repack, "--table=bloated", "--host="+host, "--port="+port, "--username=postgres", d.name).CombinedOutput()
		return err
	})
	for ; !ended.Load(); updates++ {
		postgres.Exec(t, c, fmt.Sprint("UPDATE bloated SET n = n + 1 WHERE id = ", updates%2000*10))
	}
	require.NoError(t, repacking.Wait(), "%s", out)
	require.Less(t, postgres.Value[int](t, c, size), before/2)
	require.Equal(t, fmt.Sprint("2001 | ", updates), answer(t, c, "SELECT count(*), sum(n) FROM bloated"))
}

// testPgBouncer: six clients share two sessions, and each transaction keeps its own parts.
func (r *atomicRig) testPgBouncer(t *testing.T) {
	testenv.ShardOnly(t)
	address := postgres.StartPgBouncer(t, r.SQL[r.other], 2)

	const clients, each = 6, 10
	first := r.last.Load()
	var paying errgroup.Group
	for range clients {
		c := postgres.Connect(t, postgres.URL(address, "postgres")).PgConn()
		paying.Go(func() error {
			for range each {
				id, pay := r.payment()
				for text := range strings.SplitSeq("BEGIN; "+pay+[]string{"; COMMIT", "; ROLLBACK"}[id%2], ";") {
					if err := c.ExecParams(t.Context(), text, nil, nil, nil, nil).Read().Err; err != nil {
						return err
					}
				}
			}
			return nil
		})
	}
	require.NoError(t, paying.Wait())
	require.Equal(t, fmt.Sprint(clients*each/2, " | 0"), answer(t, r.admin, fmt.Sprint("SELECT count(*), sum(id % 2) FROM paid WHERE id > ", first)))
	requireWhole(t, r.admin)
}
