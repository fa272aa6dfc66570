package server

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/sql/dialect"
	"ledgerd/test/testenv"
)

// TestSessions runs the commands in testdata/sessions. The answers were recorded from PostgreSQL, as
// as in TestAnswers.
func TestSessions(t *testing.T) {
	testenv.NotShort(t)
	url := os.Getenv("LEDGERD_POSTGRES")
	if url == "" {
		url = serve(t, nil)
	}
	datadriven.RunTest(t, "testdata/sessions", func(t *testing.T, d *datadriven.TestData) string {
		wire := connect(t, url).Frontend()
		var out strings.Builder
		for sql := range strings.Lines(d.Input) {
			wire.Send(&pgproto3.Query{String: sql})
			require.NoError(t, wire.Flush())
			fmt.Fprintln(&out, strings.Join(answers(t, wire), "; "))
		}
		return out.String()
	})
}

// answers returns the messages up to ReadyForQuery in short, with the state of the transaction.
func answers(t *testing.T, wire *pgproto3.Frontend) (all []string) {
	for {
		message, err := wire.Receive()
		require.NoError(t, err)
		switch m := message.(type) {
		case *pgproto3.RowDescription:
			all = append(all, string(m.Fields[0].Name)+":")
		case *pgproto3.DataRow:
			all = append(all, fmt.Sprintf("%q", bytes.Join(m.Values, []byte("|"))))
		case *pgproto3.CopyData:
			all = append(all, fmt.Sprintf("%q", m.Data))
		case *pgproto3.CommandComplete:
			all = append(all, string(m.CommandTag))
		case *pgproto3.ParameterStatus:
			all = append(all, m.Name+"="+m.Value)
		case *pgproto3.NoticeResponse:
			all = append(all, "warning "+m.Code)
		case *pgproto3.ErrorResponse:
			if n := len(all); n > 0 && strings.HasSuffix(all[n-1], ":") {
				all = all[:n-1] // PostgreSQL may fail before or after the description
			}
			all = append(all, "error "+m.Code)
		case *pgproto3.ReadyForQuery:
			return append(all, string(m.TxStatus))
		}
	}
}

// TestUnsupportedCommands: a command whose effect the server lacks is refused, and not ignored.
func TestUnsupportedCommands(t *testing.T) {
	c := connect(t, serve(t, nil))
	for _, sql := range []string{
		"SET DateStyle = German", "SET DateStyle = ISO, DMY", "SET IntervalStyle = iso_8601", "SET TIME ZONE 'Europe/Berlin'", "SET TIME ZONE -2",
		"SET TIME ZONE INTERVAL '+01:00' HOUR TO MINUTE", "SET bytea_output = 'escape'", "SET extra_float_digits = 0", "SET NAMES 'LATIN1'",
		"SET standard_conforming_strings = off", "SET idle_in_transaction_session_timeout = 5", "SET statement_timeout = '010'", "SET work_mem = '1GB'",
		"SET transform_null_equals = on", "SHOW max_connections", "SELECT set_config('DateStyle', 'German', false)", "SET ROLE other",
		"SET SESSION AUTHORIZATION other", "SET TRANSACTION SNAPSHOT '1'", "SET CONSTRAINTS ALL DEFERRED", "COMMIT AND CHAIN",
		"DECLARE c SCROLL CURSOR FOR SELECT 1", "DECLARE c CURSOR WITH HOLD FOR SELECT 1", "FETCH PRIOR FROM c", "FETCH 0 FROM c", "MOVE -1 IN c",
		"EXPLAIN ANALYZE SELECT 1", "EXPLAIN (FORMAT json) SELECT 1", "LISTEN nothing", "PREPARE p AS SELECT 1",
		"COPY (SELECT 1) TO STDOUT (ENCODING 'LATIN1')", "COPY (SELECT 1) TO STDOUT (FORMAT binary)", "COPY (SELECT 1) TO STDOUT CSV FORCE QUOTE *",
	} {
		refused(t, c, dialect.NotSupported, sql)
	}
}

// TestWrites: each kind of statement that writes gets the hint of the options.
func TestWrites(t *testing.T) {
	c := connect(t, serve(t, func(o *Options) { o.WriteHint = func() string { return "Write elsewhere." } }))
	for _, sql := range []string{
		"CREATE TABLE t (n int)", "DROP SCHEMA chain", "INSERT INTO chain.blocks DEFAULT VALUES", "UPDATE chain.blocks SET number = 1", "TRUNCATE chain.logs",
		"WITH gone AS (DELETE FROM chain.blocks RETURNING *) SELECT * FROM gone", "WITH n AS (SELECT 1) INSERT INTO t SELECT * FROM n",
		"COPY chain.blocks FROM STDIN", "COPY (DELETE FROM t RETURNING *) TO STDOUT", "EXPLAIN DELETE FROM t", "VACUUM", "COMMIT PREPARED 'x'",
	} {
		require.Equal(t, "Write elsewhere.", refused(t, c, dialect.NotSupported, sql).Hint, sql)
	}
}

// TestStartupSettings: the first message follows the rules of SET, and RESET returns to its values.
func TestStartupSettings(t *testing.T) {
	url := serve(t, nil)
	for _, parameters := range []string{"TimeZone=Europe/Berlin", "DateStyle=German", "options=-c%20work_mem%3D1GB", "options=-e", "replication=true"} {
		_, err := pgconn.Connect(t.Context(), url+"&"+parameters)
		require.ErrorContains(t, err, "SQLSTATE 0A000", parameters)
	}
	c := connect(t, url+"&TimeZone=Europe/Berlin&options=-c%20TimeZone%3DUTC%20--application-name%3Da%5C%20b")
	require.Equal(t, "UTC", c.ParameterStatus("TimeZone"))
	works(t, c, "SET application_name = other")
	works(t, c, "RESET ALL")
	require.Equal(t, "a b", c.ParameterStatus("application_name"))
}

// TestCancelKeepsCursors: postgres_fdw cancels a statement in a savepoint, and goes on with the
// cursors from before.
func TestCancelKeepsCursors(t *testing.T) {
	c := connect(t, serve(t, nil))
	works(t, c, "BEGIN; DECLARE c CURSOR FOR SELECT n FROM generate_series(1, 3) AS n; FETCH c; SAVEPOINT s; SET statement_timeout = 10")
	refused(t, c, dialect.QueryCanceled, endless)
	require.Equal(t, "n:int4\n2\n", perform(t, c, "ROLLBACK TO s; FETCH c"))
}
