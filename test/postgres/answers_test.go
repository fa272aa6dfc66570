package postgres

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/testenv"
)

// answer runs a statement and returns its result in the form of testdata/statements.
func answer(t *testing.T, c *pgx.Conn, sql string) string {
	t.Helper()
	result := c.PgConn().ExecParams(testenv.Context(t), sql, nil, nil, nil, nil).Read()
	if refused, ok := errors.AsType[*pgconn.PgError](result.Err); ok {
		return "error " + refused.Code
	}
	require.NoError(t, result.Err, sql)
	if len(result.FieldDescriptions) == 0 {
		return result.CommandTag.String()
	}
	var lines []string
	for _, row := range result.Rows {
		for i := range row {
			if row[i] == nil {
				row[i] = []byte("NULL")
			}
		}
		lines = append(lines, string(bytes.Join(row, []byte(" | "))))
	}
	return strings.Join(lines, "\n")
}

// testPassword shows that the roles of these tests do need their passwords.
func (d database) testPassword(t *testing.T) {
	_, err := pgx.Connect(testenv.Context(t), strings.Replace(d.first, "secret", "guess", 1))
	require.ErrorContains(t, err, "SQLSTATE 28P01")
	require.Equal(t, d.name+" | f", answer(t, postgres.Connect(t, d.first), "SELECT current_user, pg_is_in_recovery()"))
}

// testStatements runs the cases in testdata/statements.
func (d database) testStatements(t *testing.T) {
	c := postgres.Connect(t, d.first)
	datadriven.RunTest(t, "testdata/statements", func(t *testing.T, test *datadriven.TestData) string {
		defer postgres.Exec(t, c, "ROLLBACK", "DISCARD ALL", "DROP TABLE IF EXISTS t, p, c")
		statements := strings.Split(test.Input, "\n")
		postgres.Exec(t, c, statements[:len(statements)-1]...)
		return answer(t, c, statements[len(statements)-1])
	})

	// A new column with a long default changes only the catalogue, however many rows there are.
	postgres.Exec(t, c, "CREATE TABLE t AS SELECT generate_series(1, 2000) n")
	size := answer(t, c, "SELECT pg_relation_size('t')")
	postgres.Exec(t, c, "ALTER TABLE t ADD d text DEFAULT '"+strings.Repeat("x", 500_000)+"'")
	require.Equal(t, size+" | 500000", answer(t, c, "SELECT pg_relation_size('t'), length(d) FROM t WHERE n = 2000"))
}

// testLocks shows that the locks of one node's client hold against the client of another node.
func (d database) testLocks(t *testing.T) {
	a, b := postgres.Connect(t, d.first), postgres.Connect(t, d.second)
	postgres.Exec(t, a, "CREATE TABLE h (id int PRIMARY KEY, v int)", "INSERT INTO h VALUES (1, 10), (2, 20)")
	for _, c := range []struct{ a, b, want string }{
		{"SELECT id FROM h WHERE id = 1 FOR UPDATE", "SELECT id FROM h WHERE id = 1 FOR UPDATE NOWAIT", "error 55P03"},
		{"SELECT id FROM h ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED", "SELECT id FROM h ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED", "2"},
		{"SELECT pg_advisory_xact_lock(7)", "SELECT pg_try_advisory_xact_lock(7)", "f"},
		{"UPDATE h SET v = 11 WHERE id = 1", "UPDATE h SET v = 21 WHERE id = 2", "UPDATE 1"},
	} {
		postgres.Exec(t, a, "BEGIN", c.a)
		postgres.Exec(t, b, "BEGIN")
		require.Equal(t, c.want, answer(t, b, c.b), c.b)
		postgres.Exec(t, a, "COMMIT")
		postgres.Exec(t, b, "COMMIT")
	}
	require.Equal(t, "11\n21", answer(t, a, "SELECT v FROM h ORDER BY id"))

	// blocked starts an update in b, and returns when the update waits for a's lock.
	blocked := func() <-chan error {
		postgres.Exec(t, a, "BEGIN", "UPDATE h SET v = v + 1 WHERE id = 1")
		result := make(chan error, 1)
		go func() {
			_, err := b.Exec(t.Context(), "UPDATE h SET v = v * 2 WHERE id = 1")
			result <- err
		}()
		testenv.Eventually(t, "b waits", func() bool { return answer(t, a, "SELECT count(*) FROM pg_locks WHERE NOT granted") == "1" })
		return result
	}
	result := blocked()
	require.NoError(t, b.PgConn().CancelRequest(t.Context()))
	require.ErrorContains(t, testenv.Receive(t, result), "SQLSTATE 57014")
	postgres.Exec(t, a, "ROLLBACK")

	result = blocked()
	postgres.Exec(t, a, "COMMIT")
	require.NoError(t, testenv.Receive(t, result))
	require.Equal(t, "24", answer(t, a, "SELECT v FROM h WHERE id = 1"))

	// A client that vanishes releases its locks.
	result = blocked()
	require.NoError(t, a.PgConn().Conn().Close())
	require.NoError(t, testenv.Receive(t, result))
	require.Equal(t, "48", answer(t, b, "SELECT v FROM h WHERE id = 1"))
}

// testNotify shows that an idle listener gets the committed notifications from another node, in order.
func (d database) testNotify(t *testing.T) {
	listener, sender := postgres.Connect(t, d.first), postgres.Connect(t, d.second)
	postgres.Exec(t, listener, "LISTEN jobs")
	postgres.Exec(t, sender, "BEGIN", "NOTIFY jobs, 'rolled back'", "ROLLBACK", "NOTIFY other")
	for _, payloads := range [][]string{{"first"}, {"second", strings.Repeat("long", 1999)}} {
		for _, payload := range payloads {
			postgres.Exec(t, sender, "NOTIFY jobs, '"+payload+"'")
		}
		for _, payload := range payloads {
			got, err := listener.WaitForNotification(testenv.Context(t))
			require.NoError(t, err)
			require.Equal(t, payload, got.Payload)
		}
	}
}

// testCopy copies rows in through one node and out through another.
func (d database) testCopy(t *testing.T) {
	in, out := postgres.Connect(t, d.first), postgres.Connect(t, d.second)
	postgres.Exec(t, in, "CREATE TABLE copied (n int PRIMARY KEY, v text)")
	var rows bytes.Buffer
	for n := range testenv.Size(10_000, 10_000, 500_000) {
		fmt.Fprintf(&rows, "%d\t%s\\tä\n", n, strings.Repeat("x", n%100))
	}
	fmt.Fprintf(&rows, "1000000\t%s\n", strings.Repeat("one long message", 200_000))
	copyIn := func(format string, data []byte) error {
		_, err := in.PgConn().CopyFrom(testenv.Context(t), bytes.NewReader(data), "COPY copied FROM STDIN (FORMAT "+format+")")
		return err
	}
	copyOut := func(format string) []byte {
		var data bytes.Buffer
		_, err := out.PgConn().CopyTo(testenv.Context(t), &data, "COPY (SELECT * FROM copied ORDER BY n) TO STDOUT (FORMAT "+format+")")
		require.NoError(t, err)
		return data.Bytes()
	}

	// The server refuses the first row while the client still sends.
	require.ErrorContains(t, copyIn("text", append([]byte("one\tx\n"), rows.Bytes()...)), "SQLSTATE 22P02")
	require.Empty(t, copyOut("text"))

	require.NoError(t, copyIn("text", rows.Bytes()))
	binary := copyOut("binary")
	postgres.Exec(t, in, "TRUNCATE copied")
	require.NoError(t, copyIn("binary", binary))
	require.True(t, bytes.Equal(rows.Bytes(), copyOut("text")), "the rows have changed")
}

// testPipeline sends messages of the extended protocol without waiting for their answers.
func (d database) testPipeline(t *testing.T) {
	c := postgres.Connect(t, d.first)
	postgres.Exec(t, c, "CREATE TABLE piped (n int PRIMARY KEY)")
	conn, err := c.PgConn().Hijack()
	require.NoError(t, err)
	defer conn.Conn.Close()
	require.NoError(t, conn.Conn.SetDeadline(time.Now().Add(testenv.Timeout)))

	// exchange sends all messages while it reads the answers, because both may exceed the buffers.
	exchange := func(want string, messages ...pgproto3.FrontendMessage) {
		t.Helper()
		var request []byte
		for _, m := range messages {
			request, err = m.Encode(request)
			require.NoError(t, err)
		}
		sent := make(chan error, 1)
		go func() {
			_, err := conn.Conn.Write(request)
			sent <- err
		}()
		for i, want := range strings.Fields(want) {
			m, err := conn.Frontend.Receive()
			require.NoError(t, err)
			require.Equal(t, want, summary(m), "answer %d", i)
		}
		require.NoError(t, <-sent)
	}
	insert := func(n int) *pgproto3.Bind {
		return &pgproto3.Bind{PreparedStatement: "insert", Parameters: [][]byte{fmt.Append(nil, n)}}
	}
	execute, sync := &pgproto3.Execute{}, &pgproto3.Sync{}

	// Flush brings the answers without Sync.
	exchange("ParseComplete ParameterDescription NoData",
		&pgproto3.Parse{Name: "insert", Query: "INSERT INTO piped VALUES ($1)"}, &pgproto3.Describe{ObjectType: 'S', Name: "insert"}, &pgproto3.Flush{})

	// An error undoes the statements since the last Sync, and skips those before the next.
	exchange(`BindComplete INSERT ready:I
		BindComplete INSERT BindComplete error:23505 ready:I
		BindComplete INSERT ready:I
		RowDescription row:1 row:4 SELECT ready:I`,
		insert(1), execute, sync,
		insert(2), execute, insert(1), execute, insert(3), execute, sync,
		insert(4), execute, sync,
		&pgproto3.Query{String: "SELECT n FROM piped ORDER BY n"})

	// A portal in a transaction returns its rows in parts.
	exchange("BEGIN ready:T ParseComplete BindComplete row:1 PortalSuspended ready:T row:4 SELECT ready:T COMMIT ready:I",
		&pgproto3.Query{String: "BEGIN"},
		&pgproto3.Parse{Query: "SELECT n FROM piped ORDER BY n"}, &pgproto3.Bind{}, &pgproto3.Execute{MaxRows: 1}, sync, execute, sync,
		&pgproto3.Query{String: "COMMIT"})

	// Many commits are under way at once, between large answers.
	commits, padding := testenv.Size(100, 100, 5000), strings.Repeat("x", 10_000)
	var messages []pgproto3.FrontendMessage
	for n := range commits {
		messages = append(messages, insert(100+n), execute, sync, &pgproto3.Query{String: "SELECT '" + padding + "'"})
	}
	exchange(strings.Repeat("BindComplete INSERT ready:I RowDescription row:"+padding+" SELECT ready:I ", commits), messages...)
	exchange(fmt.Sprintf("RowDescription row:%d SELECT ready:I", 2+commits), &pgproto3.Query{String: "SELECT count(*) FROM piped"})
}

// summary returns one word for a server's message.
func summary(m pgproto3.BackendMessage) string {
	switch m := m.(type) {
	case *pgproto3.ReadyForQuery:
		return "ready:" + string(m.TxStatus)
	case *pgproto3.ErrorResponse:
		return "error:" + m.Code
	case *pgproto3.DataRow:
		return "row:" + string(m.Values[0])
	case *pgproto3.CommandComplete:
		verb, _, _ := strings.Cut(string(m.CommandTag), " ")
		return verb
	}
	return strings.TrimPrefix(fmt.Sprintf("%T", m), "*pgproto3.")
}
