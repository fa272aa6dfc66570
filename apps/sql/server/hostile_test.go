package server

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/sql/dialect"
	"ledgerd/test/testenv"
)

// nested puts an expression into itself at its %s.
func nested(form, core string, depth int) string {
	before, after, _ := strings.Cut(form, "%s")
	return "SELECT " + strings.Repeat(before, depth) + core + strings.Repeat(after, depth) + " FROM generate_series(1, 1) n"
}

// TestSmallRequestsStaySmall: each statement would take gigabytes or hours without a limit.
func TestSmallRequestsStaySmall(t *testing.T) {
	testenv.NotShort(t)
	const memory = 16 << 20
	c := connect(t, serve(t, func(o *Options) {
		if o.MaxMemory = memory; testenv.Race { // the parser is too slow then for the default time
			o.Timeout = 10 * time.Minute
		}
	}))
	const long, rows = "repeat('x', 100000 * n)", " FROM generate_series(1, 1) n"
	doubling := "SELECT 1 FROM generate_series(1, 2) a"
	for i := range 60 {
		doubling = fmt.Sprintf("WITH w%d AS NOT MATERIALIZED (%s) SELECT 1 FROM w%[1]d a, w%[1]d b", i, doubling)
	}
	for code, statements := range map[string][]string{
		dialect.OutOfMemory: {
			"SELECT length(lpad('', 200000000, repeat('x', 1000000 * n)))" + rows,
			"SELECT repeat('abc', 300000000 * n)" + rows,
			"SELECT replace(" + long + ", 'x', " + long + ")" + rows,
			"SELECT regexp_replace(" + long + ", 'x', " + long + ", 'g')" + rows,
			"SELECT regexp_replace(" + long + ", '.*', repeat('\\&', 100000))" + rows,
			"SELECT array_to_string(string_to_array(" + long + ", NULL), " + long + ")" + rows,
			"SELECT concat_ws(repeat('x', 2000000 * n)" + strings.Repeat(", n", 99) + ")" + rows,
			"SELECT ('{' || repeat('1e999,', 200000 * n) || '1}')::numeric[]" + rows,
			"SELECT ('[' || repeat('1e999,', 200000 * n) || '1]')::jsonb" + rows,
			"SELECT json_agg(repeat('x', 100000)) FROM generate_series(1, 100000)",
			"SELECT count(*) FROM generate_series(1, 1) a, LATERAL (SELECT repeat('x', 100000 * a) FROM generate_series(1, 100000)) l",
			"WITH RECURSIVE r(s) AS (SELECT 'x' UNION ALL SELECT s || s FROM r) SELECT count(*) FROM r",
			nested("to_json(%s::text)", "n", 60),
			"SELECT repeat('abc', 300000000)",
		},
		dialect.TooComplex: {
			nested("(%s)", "1", 100_000),
			nested("(SELECT %s)", "1", 10_000),
			nested("NOT %s", "true", 100_000),
			nested("%s + n", "n", 100_000),
			nested("%s::int", "n", 100_000),
			"SELECT 1" + strings.Repeat(" UNION SELECT 1", 10_000),
			"SELECT 1 FROM chain.blocks" + strings.Repeat(" CROSS JOIN (SELECT 1) a", 10_000),
			"SELECT 1 WHERE true" + strings.Repeat(" OR 1 = 2", 50_000),
			"SELECT " + strings.Repeat("+-", 1_000_000) + "1",
		},
		dialect.NotSupported: {
			"SELECT 1e999999999",
			"SELECT round(1, 2000000000)",
			"SELECT 10::numeric ^ 2000000000",
			nested("(%s)::numeric ^ 9", "(n + 1)", 60),
			"SELECT repeat('a', 1000000 * n) ~ 'a{255}b'" + rows,
			"SELECT 'a' ~ '((a{255}){255}){255}'",
			"SELECT btrim(repeat('é', 500000 * n), repeat('ö', 500000) || 'é')" + rows,
			"SELECT (repeat('[', 5000 * n) || repeat(']', 5000))::jsonb" + rows,
		},
	} {
		for _, sql := range statements {
			t.Run(sql[:min(len(sql), 50)], func(t *testing.T) {
				var before, after runtime.MemStats
				runtime.ReadMemStats(&before)
				refused(t, c, code, sql)
				runtime.ReadMemStats(&after)
				require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(16*memory))
				works(t, c, "SELECT repeat('x', 3000000 * n)"+rows) // the memory is free again
			})
		}
	}
	_, err := c.Exec(t.Context(), doubling).ReadAll()
	require.Error(t, err)
	works(t, c, "SELECT 1")
}

// TestRepeatedOperands: the translation of each form has an operand twice, so nesting doubles its
// size. A statement of any depth is answered or refused within a multiple of the memory limit.
func TestRepeatedOperands(t *testing.T) {
	testenv.NotShort(t)
	const memory = 16 << 20
	c := connect(t, serve(t, func(o *Options) { o.MaxMemory = memory }))
	for _, form := range []string{
		"nullif(%s, 2)", "nullif(%s, 2.5)", "(%s BETWEEN 1 AND 2)::int", "(%s NOT BETWEEN n AND n)::int", "CASE %s WHEN 1 THEN 1 WHEN 2 THEN 2 END",
		"(%s IN (n, n + 1))::int", "((%s, 1) IN ((1, 1), (2, 2)))::int", "(SELECT %s GROUP BY 1)", "(SELECT %s ORDER BY 1)",
	} {
		t.Run(form, func(t *testing.T) {
			works(t, c, nested(form, "n", 3))
			for _, depth := range []int{8, 11, 14, 17, 20, 60} {
				var before, after runtime.MemStats
				runtime.ReadMemStats(&before)
				_, err := c.Exec(t.Context(), nested(form, "n", depth)).ReadAll()
				runtime.ReadMemStats(&after)
				require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(4*memory), "depth %d", depth)
				if err != nil || depth == 60 {
					var e *pgconn.PgError
					require.ErrorAs(t, err, &e)
					require.Contains(t, []string{dialect.OutOfMemory, dialect.TooComplex}, e.Code, "depth %d: %s", depth, e.Message)
				}
			}
		})
	}
}

// TestLargeStatements: the limits leave room for long lists and deep expressions.
func TestLargeStatements(t *testing.T) {
	testenv.NotShort(t)
	c := connect(t, serve(t, nil))
	values := "SELECT count(*) FROM (VALUES " + strings.Repeat("(12345, 'Some Name'), ", 39_999) + "(1, 'x')) v"
	require.Equal(t, "count:int8\n40000\n", perform(t, c, values))
	works(t, c, "SELECT 1 FROM chain.blocks WHERE hash IN ("+strings.Repeat("'0x00', ", 100_000)+"'')")
	works(t, c, nested("(SELECT %s)", "n", 60))
	works(t, c, nested("abs(%s)", "n", 190))
	works(t, c, "SELECT 1"+strings.Repeat(" UNION SELECT 1", 190))
}

// TestSlowFunctions: the time limit also ends a single call of a function.
func TestSlowFunctions(t *testing.T) {
	c := connect(t, serve(t, func(o *Options) { o.Timeout = 200 * time.Millisecond }))
	refused(t, c, dialect.QueryCanceled, "SELECT repeat('a', 2000000) LIKE '%' || repeat('a', 1000000) || 'b'")
	refused(t, c, dialect.QueryCanceled, "SELECT regexp_replace(repeat('a', 200000), 'a|a*b', '', 'g')")
	refused(t, c, dialect.QueryCanceled, "SELECT count(*) FROM generate_series(1, 1e18::int8)")
}
