package server

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/port"
	"ledgerd/apps/sql/dialect"
	"ledgerd/consensus/metric"
	"ledgerd/test/testenv"
)

func TestQuery(t *testing.T) {
	testenv.NoLeaks(t)
	opts := testOptions()
	opts.Memory = port.NewMemory(1 << 30)
	s := New(opts)
	query := func(sql string, params ...string) Result {
		r, err := s.Query(t.Context(), "", sql, params)
		require.NoError(t, err)
		return r
	}
	require.Equal(t, Result{Columns: []string{"a", "b", "c"}, Rows: [][]*string{{new("it's"), nil, new("")}}}, query("SELECT $1::text AS a, NULL AS b, '' AS c", "it's"))
	require.False(t, query("SELECT * FROM generate_series(1, 1000)").More)
	many := query("SELECT * FROM generate_series(1, 100000)")
	require.True(t, many.More)
	require.Len(t, many.Rows, maxResultRows)
	wide := query("SELECT $1::text FROM generate_series(1, 1000)", strings.Repeat("ä", maxValueBytes))
	require.True(t, wide.More)
	require.Len(t, wide.Rows, maxResultBytes/maxValueBytes)
	require.Equal(t, strings.Repeat("ä", maxValueBytes/2)+"…", *wide.Rows[0][0])

	for sql, code := range map[string]string{
		"SELECT 1; SELECT 2": dialect.SyntaxError, "SELECT 1\x00": dialect.SyntaxError, "SELECT * FROM none_such": "42P01", "SELECT $1::int": dialect.ProtocolViolation,
		"COPY (SELECT 1) TO STDOUT": dialect.NotSupported, "SELECT repeat('x', 9000000)": dialect.LimitExceeded,
	} {
		_, err := s.Query(t.Context(), "", sql, nil)
		refusal, ok := errors.AsType[*dialect.Error](err)
		require.True(t, ok, "%s: %v", sql, err)
		require.Equal(t, code, refusal.Code, "%s: %v", sql, err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	go cancel()
	_, err := s.Query(ctx, "", "SELECT count(*) FROM generate_series(1, 1000000000000)", nil)
	require.Error(t, err)
	_, err = s.Query(port.WithReservation(t.Context(), port.NewMemory(1<<20).Open("", nil)), "", "SELECT repeat('x', 60000) FROM generate_series(1, 50)", nil)
	require.ErrorIs(t, err, port.ErrNoMemory)
	require.Zero(t, opts.Memory.Stats().Used)
}

// A scriptedConn reads a text again and again, and discards what is written.
type scriptedConn struct {
	port.Conn
	text string
}

func (c *scriptedConn) Read(p []byte) (int, error) { return copy(p, c.text), nil }
func (*scriptedConn) Write(p []byte) (int, error)  { return io.Discard.Write(p) }

// TestMeteredConn: the counts do not depend on how the answers are cut into writes.
func TestMeteredConn(t *testing.T) {
	ready, failure := &pgproto3.ReadyForQuery{TxStatus: 'I'}, func(code string) pgproto3.BackendMessage {
		return messageOf(&dialect.Error{Code: code, Message: strings.Repeat("Z", 100)})
	}
	for _, size := range []int{1, 3, 1000} {
		for last, cutOff := range map[string]float64{"Q": 1, "X\x00\x00\x00\x04": 0} {
			registry, client := prometheus.NewRegistry(), &scriptedConn{text: "Q"}
			c := newMeteredConn(client, metric.NewSet(registry, "").Requests("sql"))
			for _, answer := range [][]pgproto3.BackendMessage{
				{&pgproto3.AuthenticationOk{}, ready},
				{&pgproto3.DataRow{Values: [][]byte{[]byte("Z\x00\x00\x00\x05I")}}, &pgproto3.BindComplete{}, ready, ready},
				{failure("42P01"), ready},
				{failure("53200"), ready},
			} {
				c.Read(make([]byte, 8))
				var bytes []byte
				for _, m := range answer {
					bytes, _ = m.Encode(bytes)
				}
				for ; len(bytes) > 0; bytes = bytes[min(size, len(bytes)):] {
					c.Write(bytes[:min(size, len(bytes))])
				}
			}
			client.text = last
			c.Read(make([]byte, 8))
			c.finish()
			require.Subset(t, testenv.Metrics(t, registry), map[string]float64{
				"ledgerd_requests_total method=login outcome=ok protocol=sql":      1,
				"ledgerd_requests_total method=query outcome=ok protocol=sql":      2,
				"ledgerd_requests_total method=query outcome=refused protocol=sql": 1,
				"ledgerd_requests_total method=query outcome=failed protocol=sql":  1 + cutOff,
				"ledgerd_request_seconds method=query protocol=sql":                3 + cutOff,
			})
		}
	}
}
