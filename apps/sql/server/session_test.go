package server

import (
	"context"
	"crypto/tls"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/sql/dialect"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/listen/listentest"
	"ledgerd/test/testenv"
)

// endless runs until it is stopped.
const endless = "WITH RECURSIVE t(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM t) SELECT count(*) FROM t"

func connect(t testing.TB, url string) *pgconn.PgConn {
	t.Helper()
	c, err := pgconn.Connect(t.Context(), url)
	require.NoError(t, err)
	t.Cleanup(func() { c.Close(context.Background()) })
	return c
}

// refused demands that a statement fails with a SQLSTATE.
func refused(t testing.TB, c *pgconn.PgConn, code, sql string) pgconn.PgError {
	t.Helper()
	_, err := c.Exec(t.Context(), sql).ReadAll()
	var e *pgconn.PgError
	require.ErrorAs(t, err, &e, sql)
	require.Equal(t, code, e.Code, e.Message)
	return *e
}

// works demands that a statement succeeds.
func works(t testing.TB, c *pgconn.PgConn, sql string) {
	t.Helper()
	_, err := c.Exec(t.Context(), sql).ReadAll()
	require.NoError(t, err, sql)
}

// TestLimits: a statement that exceeds a limit fails alone. The session goes on.
func TestLimits(t *testing.T) {
	hasty := connect(t, serve(t, func(o *Options) { o.Timeout = 20 * time.Millisecond }))
	refused(t, hasty, dialect.QueryCanceled, endless)
	works(t, hasty, "SELECT 1")

	c := connect(t, serve(t, func(o *Options) { o.MaxMemory, o.MaxRows = 16<<20, 1000 }))
	refused(t, c, dialect.OutOfMemory, "SELECT count(*) FROM (SELECT DISTINCT repeat(n::text, 1000) AS s FROM generate_series(1, 100000) AS n) AS d")
	works(t, c, "SELECT count(*) FROM chain.blocks")
	refused(t, c, dialect.LimitExceeded, "SELECT n FROM generate_series(1, 1001) AS n")
	works(t, c, "SELECT n FROM generate_series(1, 1000) AS n")
	works(t, c, "SET statement_timeout = 10")
	refused(t, c, dialect.QueryCanceled, endless)
}

func TestCancel(t *testing.T) {
	c := connect(t, serve(t, nil))
	results := c.Exec(t.Context(), endless)
	time.AfterFunc(20*time.Millisecond, func() { _ = c.CancelRequest(context.Background()) })
	_, err := results.ReadAll()
	var e *pgconn.PgError
	require.ErrorAs(t, err, &e)
	require.Equal(t, dialect.QueryCanceled, e.Code)
	works(t, c, "SELECT 1")
}

// TestDisconnect: the statement of a client that is gone ends, so the only place is free again.
func TestDisconnect(t *testing.T) {
	url := serveOn(t, listen.Options{MaxConnections: 1}, nil)
	c := connect(t, url)
	c.Exec(t.Context(), endless)
	_, err := pgconn.Connect(t.Context(), url)
	var e *pgconn.PgError
	require.ErrorAs(t, err, &e)
	require.Equal(t, dialect.TooManyConnections, e.Code)
	require.NoError(t, c.Conn().Close())
	require.Eventually(t, func() bool {
		next, err := pgconn.Connect(t.Context(), url)
		return err == nil && next.Close(t.Context()) == nil
	}, time.Minute, 10*time.Millisecond)
}

func TestRoles(t *testing.T) {
	port := listentest.Open(t, listen.Options{})
	password, second, other := port.Clients.Token("anna", "kv:read"), port.Clients.Token("anna", "kv:read"), port.Clients.Token("grafana", "kv:read")
	port.Clients.Password("anna", "kv:read", "her-own-password")
	url := serveAt(t, port, nil)
	as := func(name, password string) error {
		c, err := pgconn.Connect(t.Context(), strings.Replace(url, "tester@", name+":"+password+"@", 1))
		if err == nil {
			err = c.Close(t.Context())
		}
		return err
	}
	require.NoError(t, as("anna", password))
	require.NoError(t, as("grafana", other))
	for _, wrong := range [][2]string{{"anna", other}, {"anna", ""}, {"nobody", password}} {
		err := as(wrong[0], wrong[1])
		var e *pgconn.PgError
		require.ErrorAs(t, err, &e)
		require.Equal(t, dialect.InvalidPassword, e.Code)
	}
	require.NoError(t, as("anna", second))
	require.NoError(t, as("anna", "her-own-password"))
	require.ErrorContains(t, as("anonymous", ""), dialect.InvalidAuthorization)
	url = serve(t, func(o *Options) { o.TrustLocal = false })
	require.ErrorContains(t, as("anna", ""), "sql.trust_local")
}

// TestStranger: a client that has not logged in cannot make the server keep a large message.
func TestStranger(t *testing.T) {
	url := serveRoles(t, nil, "anna")["anna"]
	conn, err := net.Dial("tcp", strings.Split(strings.Split(url, "@")[1], "/")[0])
	require.NoError(t, err)
	defer conn.Close()
	f := pgproto3.NewFrontend(conn, conn)
	f.Send(&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: map[string]string{"user": "anna", "database": "ledger"}})
	require.NoError(t, f.Flush())
	_, err = f.Receive()
	require.NoError(t, err)
	f.Send(&pgproto3.SASLInitialResponse{AuthMechanism: mechanism, Data: make([]byte, maxLoginMessage)})
	require.NoError(t, f.Flush())
	answer, err := f.Receive()
	require.NoError(t, err)
	require.IsType(t, new(pgproto3.ErrorResponse), answer)
}

func TestTLS(t *testing.T) {
	cert, key := testenv.NewAuthority(t).Issue("server")
	url := serveOn(t, listen.Options{Cert: cert, Key: key}, nil)
	works(t, connect(t, url), "SELECT 1") // TLS is optional
	c := connect(t, strings.Replace(url, "disable", "require", 1))
	require.IsType(t, new(tls.Conn), c.Conn())
	works(t, c, "SELECT 1")
	time.AfterFunc(20*time.Millisecond, func() { _ = c.CancelRequest(context.Background()) })
	refused(t, c, dialect.QueryCanceled, endless)
	works(t, c, "SELECT 2")
}

// TestPortal fetches a result in parts, as JDBC does with a fetch size.
func TestPortal(t *testing.T) {
	c := connect(t, serve(t, nil))
	raw, err := c.Hijack()
	require.NoError(t, err)
	defer raw.Conn.Close()
	f := raw.Frontend
	f.SendParse(&pgproto3.Parse{Query: "SELECT n FROM generate_series(1, $1) AS n"})
	f.SendBind(&pgproto3.Bind{Parameters: [][]byte{[]byte("5")}})
	for range 3 {
		f.SendExecute(&pgproto3.Execute{MaxRows: 2})
	}
	f.SendSync(&pgproto3.Sync{})
	require.NoError(t, f.Flush())
	var got []string
	for {
		m, err := f.Receive()
		require.NoError(t, err)
		switch m := m.(type) {
		case *pgproto3.DataRow:
			got = append(got, string(m.Values[0]))
		case *pgproto3.PortalSuspended:
			got = append(got, "suspended")
		case *pgproto3.CommandComplete:
			got = append(got, string(m.CommandTag))
		case *pgproto3.ErrorResponse:
			t.Fatal(m.Message)
		case *pgproto3.ReadyForQuery:
			require.Equal(t, []string{"1", "2", "suspended", "3", "4", "suspended", "5", "SELECT 1"}, got)
			return
		}
	}
}

// TestParameters: pgx encodes parameters in the types that the server infers, mostly in binary
// format.
func TestParameters(t *testing.T) {
	c, err := pgx.Connect(t.Context(), serve(t, nil))
	require.NoError(t, err)
	defer c.Close(t.Context())
	moment := time.Date(2026, 12, 24, 18, 0, 0, 0, time.UTC)
	for _, p := range []struct {
		sql  string
		arg  any
		want any
	}{
		{"SELECT number + $1 FROM chain.blocks", int64(5), int64(5)},
		{"SELECT number FROM chain.blocks WHERE number = $1", 0, int64(0)},
		{"SELECT $1::text || 'b'", "a", "ab"},
		{"SELECT $1::timestamptz + interval '1 hour'", moment, moment.Add(time.Hour)},
		{"SELECT count(*) FROM chain.blocks WHERE time < $1", moment, int64(1)},
		{"SELECT count(*) FROM chain.blocks WHERE number = ANY($1)", []int64{3, 0}, int64(1)},
		{"SELECT NOT $1::bool", true, false},
		{"SELECT $1::float8 / 2", 3.0, 1.5},
		{"SELECT count(*) FROM chain.blocks LIMIT $1", 1, int64(1)},
		{"SELECT ARRAY[$1::int2, NULL]", 7, []any{int16(7), nil}},
		{"SELECT $1::text[]", []string{"a b", ""}, []any{"a b", ""}},
		{"SELECT $1::int8[]", []int64{}, []any{}},
		{"SELECT $1::bytea", []byte{0, 1}, []byte{0, 1}},
	} {
		rows, err := c.Query(t.Context(), p.sql, p.arg)
		require.NoError(t, err, p.sql)
		got, err := pgx.CollectExactlyOneRow(rows, pgx.RowTo[any])
		require.NoError(t, err, p.sql)
		if when, ok := got.(time.Time); ok {
			got = when.UTC()
		}
		require.Equal(t, p.want, got, p.sql)
	}
}
