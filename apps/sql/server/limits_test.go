package server

import (
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/sql/dialect"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/listen/listentest"
	"ledgerd/test/testenv"
)

// serveRoles starts a server with roles such as "anna max_rows=5", and returns their URLs by name.
// The server allows three connections.
func serveRoles(t *testing.T, change func(*Options), roles ...string) map[string]string {
	port := listentest.Open(t, listen.Options{MaxConnections: 3})
	url, urls := serveAt(t, port, change), make(map[string]string)
	for _, line := range roles {
		name, limit, _ := strings.Cut(line, " ")
		key, value, _ := strings.Cut(limit, "=")
		urls[name] = strings.Replace(url, "tester@", name+":"+port.Clients.Token(name, "ledger:read")+"@", 1)
		port.Clients.Apply(access.Change{Op: access.Set, Name: name, Limits: map[string]string{"sql." + key: value}})
	}
	return urls
}

func TestRoleRows(t *testing.T) {
	urls := serveRoles(t, func(o *Options) { o.MaxRows = 10 }, "few max_rows=5", "plain", "many max_rows=20")
	for name, want := range map[string]struct{ rows, hint string }{
		"few": {"5", "max_rows of the role few"}, "plain": {"10", "sql.max_rows"}, "many": {"20", "max_rows of the role many"},
	} {
		c := connect(t, urls[name])
		works(t, c, "SELECT n FROM generate_series(1, "+want.rows+") AS n")
		more := "SELECT n FROM generate_series(0, " + want.rows + ") AS n"
		require.Contains(t, refused(t, c, dialect.LimitExceeded, more).Hint, want.hint)
		refused(t, c, dialect.LimitExceeded, "COPY ("+more+") TO STDOUT")
		refused(t, c, dialect.LimitExceeded, "BEGIN; DECLARE k CURSOR FOR "+more+"; FETCH ALL FROM k")
	}
}

// TestRoleTimeout: a client cannot raise the time limit of its role.
func TestRoleTimeout(t *testing.T) {
	c := connect(t, serveRoles(t, func(o *Options) { o.Timeout = time.Minute }, "hasty timeout=20ms")["hasty"])
	works(t, c, "SET statement_timeout = '1h'")
	start := time.Now()
	refused(t, c, dialect.QueryCanceled, endless)
	require.Less(t, time.Since(start), time.Minute)
}

func TestRoleConnections(t *testing.T) {
	urls := serveRoles(t, func(*Options) {}, "one max_connections=1", "many max_connections=9")
	connect(t, urls["many"])
	c := connect(t, urls["one"])
	require.Equal(t, "rolconnlimit:int4\n1\n", perform(t, c, "SELECT rolconnlimit FROM pg_roles ORDER BY rolname"))
	_, err := pgconn.Connect(t.Context(), urls["one"])
	require.ErrorContains(t, err, `too many connections for role "one" (SQLSTATE 53300)`)
	connect(t, urls["many"])
	_, err = pgconn.Connect(t.Context(), urls["many"])
	require.ErrorContains(t, err, "may have 2 at this port (docs/shares.md) (SQLSTATE 53300)")

	require.NoError(t, c.Close(t.Context()))
	require.Eventually(t, func() bool {
		next, err := pgconn.Connect(t.Context(), urls["one"])
		return err == nil && next.Close(t.Context()) == nil
	}, time.Minute, 10*time.Millisecond)
}

// TestTemporarySpace: intermediate results count towards the memory of a role. With temporary
// files, these queries would succeed.
func TestTemporarySpace(t *testing.T) {
	testenv.NotShort(t)
	const wide = "SELECT repeat(n::text, 1000) AS s FROM generate_series(1000, 6000) AS n" // 20 MB
	urls := serveRoles(t, func(o *Options) { o.MaxMemory = 128 << 20 }, "small max_memory=16MiB", "plain")
	small, plain := connect(t, urls["small"]), connect(t, urls["plain"])
	for _, sql := range []string{
		wide + " ORDER BY s DESC OFFSET 5000",
		"SELECT count(DISTINCT s) FROM (" + wide + ") AS w",
		"WITH w AS MATERIALIZED (" + wide + ") SELECT max(s) FROM w",
	} {
		works(t, plain, sql)
		require.Equal(t, "A session may use 16 MiB (max_memory of the role small).", refused(t, small, dialect.OutOfMemory, sql).Hint)
		works(t, small, "SELECT max(s) FROM ("+wide+") AS w") // keeps one row at a time
	}
}

// TestAggregateMemory: an aggregate stops at the memory limit, and so never reaches the last row,
// which divides by zero.
func TestAggregateMemory(t *testing.T) {
	c := connect(t, serve(t, func(o *Options) { o.MaxMemory = 16 << 20 }))
	const element = "repeat('x', 100000 + 1 / (n - 500))"
	for _, call := range []string{"array_agg(" + element + ")", "string_agg(" + element + ", ',')"} {
		refused(t, c, dialect.OutOfMemory, "SELECT "+call+" FROM generate_series(1, 500) AS n")
		works(t, c, "SELECT "+call+" FROM generate_series(1, 5) AS n")
	}
}

func TestBadLimits(t *testing.T) {
	for limit, want := range map[string]string{
		"write":                     `no limit "write"`,
		"timeout":                   `timeout: want a time from 10ms to 24h, have ""`,
		"timeout=5":                 "timeout: want a time",
		"timeout=-1s":               "timeout: want a time",
		"max_memory=64MB":           `max_memory: want a size from 8MiB to 2GiB, have "64MB"`,
		"max_memory=7MiB":           "max_memory: want a size",
		"max_memory=17179869185GiB": "max_memory: want a size",
		"max_rows=0":                "max_rows: want a number",
		"max_connections=many":      "max_connections: want a number",
	} {
		name, value, _ := strings.Cut(limit, "=")
		require.ErrorContains(t, CheckLimit(name, value), want)
	}
}
