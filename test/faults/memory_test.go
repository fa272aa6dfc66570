package faults

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// nodeMemory is node.memory in these tests.
const nodeMemory = 1 << 30

// startAlone starts a node with all ports. At the end of the test, it must run and must have stayed
// within its memory.
func startAlone(t *testing.T) site {
	t.Helper()
	n := process.NewCluster(t, 1, "--apps", "kv,zookeeper")
	node := n.Nodes[0]
	node.Start("LEDGERD_SQL_LISTEN=127.0.0.1:0", "LEDGERD_SQL_TRUST_LOCAL=true", "LEDGERD_RPC_JS_TRACERS=true")
	s := site{node, dialStore(t, clientv3.Config{Endpoints: []string{node.KV}}), node.Address(process.PortZooKeeper)}
	t.Cleanup(func() {
		require.Equal(t, "ok\n", s.Page("/healthz"))
		peak := process.PeakResident(node.Cmd.Process.Pid)
		t.Logf("the node had at most %d MiB", peak>>20)
		require.Less(t, peak, int64(nodeMemory))
	})
	return s
}

// TestGreedyTracers: a tracer that wants all memory or all time ends alone.
func TestGreedyTracers(t *testing.T) {
	t.Parallel()
	s := startAlone(t)
	trace := func(script, timeout string) (result any, err error) {
		config := map[string]string{"tracer": "{fault: function() {}, result: function() {" + script + "}}", "timeout": timeout}
		err = s.Client.Client().CallContext(t.Context(), &result, "debug_traceCall", map[string]any{}, "latest", config)
		return result, err
	}
	greedy := []string{
		`for (var s = "x"; ; s += s) {}`,
		`return "x".repeat(2e9)`,
		`return new Uint8Array(2e9).fill(1).length`,
		`for (var a = []; ; a.push(a.slice(-1000))) {}`,
		`return new Array(1e9).join("abc")`,
		`return (function f() { return f() + 1 })()`,
		`var o = {toString: function() { return String(o) }}; return String(o)`,
	}
	for _, script := range greedy[:testenv.Size(1, 3, len(greedy))] {
		_, err := trace(script, "1m")
		require.ErrorContains(t, err, "a tracer may use 128 MiB", script)
	}
	_, err := trace(`return /^(?=a)(a+)+$/.test("a".repeat(100) + "!")`, "200ms")
	require.ErrorContains(t, err, "timeout")
	result, err := trace(`return "x".repeat(1e7).length`, "1m")
	require.NoError(t, err)
	require.EqualValues(t, 1e7, result)
}

func sqlState(err error) string {
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok {
		return refused.Code
	}
	return fmt.Sprint(err)
}

// TestGreedyStatements: SQL answers beside silent unauthenticated connections, and refuses what it
// cannot afford.
func TestGreedyStatements(t *testing.T) {
	t.Parallel()
	s, ctx := startAlone(t), testenv.Context(t)
	config, err := pgx.ParseConfig(s.SQL)
	require.NoError(t, err)
	for range 300 {
		stranger, err := net.Dial("tcp", net.JoinHostPort(config.Host, fmt.Sprint(config.Port)))
		require.NoError(t, err)
		defer stranger.Close()
	}
	db, err := pgx.ConnectConfig(ctx, config)
	require.NoError(t, err)
	defer db.Close(ctx)
	_, err = db.Exec(ctx, "SELECT length(lpad('', 200000000, repeat('x', 1000000)))")
	require.Equal(t, "53200", sqlState(err))
	// A lexer with quadratic time took ten minutes for this.
	_, err = db.Exec(ctx, "INSERT INTO t VALUES "+strings.Repeat("(1,'Some Name'),", 40_000)+"(1,'')")
	require.Len(t, sqlState(err), 5, "an answer, and no timeout")
	require.NoError(t, db.Ping(ctx))
}

// TestManyLargeRequests sends more large requests to all ports than fit into the node's memory.
// Small requests succeed meanwhile, and all memory returns afterwards.
func TestManyLargeRequests(t *testing.T) {
	s, ctx := startAlone(t), testenv.Context(t)
	value := make([]byte, 1_000_000)
	for i := range 40 {
		_, err := s.etcd.Put(testenv.Context(t), fmt.Sprint("large/", i), string(value))
		require.NoError(t, err)
	}
	owner, err := zookeeper.Connect(s.zookeeper, zookeeper.Session{Timeout: 40 * time.Second})
	require.NoError(t, err)
	defer owner.Drop()
	_, err = owner.Create("/large", value, 0)
	require.NoError(t, err)
	var multi zookeeper.Request
	for range 30 {
		multi = multi.Int(int32(zookeeper.OpGetData)).Bool(false).Int(-1).Text("/large").Bool(false)
	}
	multi = multi.Int(-1).Bool(true).Int(-1)
	call := `{"jsonrpc":"2.0","id":1,"method":"web3_sha3","params":["0x` + strings.Repeat("00", 2_500_000) + `"]}`
	post := func(url, body string) error {
		resp, err := http.Post(url, "application/json", strings.NewReader(body))
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if n, err := io.Copy(io.Discard, resp.Body); err != nil || resp.StatusCode != http.StatusOK {
			return fmt.Errorf("%s after %d bytes: %w", resp.Status, n, err)
		}
		return nil
	}

	begin, modest := make(chan struct{}), dialStore(t, clientv3.Config{Endpoints: []string{s.KV}})
	var clients sync.WaitGroup
	var answered, refused atomic.Int64
	for _, request := range []func() error{
		func() error { return post(s.URL, call) },
		func() error { return post(s.KV+"/v3/kv/range", `{"key":"bGFyZ2Uv","range_end":"bGFyZ2Uw"}`) },
		func() error {
			_, err := s.etcd.Get(ctx, "large/", clientv3.WithPrefix())
			return err
		},
		func() error {
			c, err := zookeeper.Connect(s.zookeeper, zookeeper.Session{Timeout: 40 * time.Second})
			if err == nil {
				defer c.Drop()
				_, err = c.Call(zookeeper.OpMultiRead, multi)
			}
			return err
		},
		func() error {
			db, err := pgx.Connect(ctx, s.SQL)
			if err == nil {
				defer db.Close(context.Background())
				_, err = db.Exec(ctx, "SELECT max(length(t)) FROM (SELECT DISTINCT repeat('x', 100000) || n AS t FROM generate_series(1, 1000) n) AS texts")
			}
			return err
		},
	} {
		require.NoError(t, request(), "alone, each request fits")
		for range testenv.Size(4, 12, 80) {
			clients.Go(func() {
				<-begin
				if request() == nil {
					answered.Add(1)
				} else {
					refused.Add(1)
				}
			})
		}
	}
	close(begin)
	for range 20 {
		_, err := modest.Put(ctx, "small", "value")
		require.NoError(t, err)
		require.NoError(t, owner.Ping())
		_, err = s.Client.BlockNumber(ctx)
		require.NoError(t, err)
	}
	clients.Wait()
	t.Logf("%d requests were answered, and %d refused", answered.Load(), refused.Load())
	require.NotZero(t, answered.Load())
	testenv.Eventually(t, "all memory has returned", func() bool {
		return strings.Contains(s.Page("/metrics"), "\nledgerd_port_memory_bytes 0\n")
	})
}

// TestRequestsThatGrow: small requests become large when they are decoded or answered. The node stays
// within its memory.
func TestRequestsThatGrow(t *testing.T) {
	s, ctx := startAlone(t), t.Context() // all steps together take many seconds, so each has its own timeout
	atOnce := func(clients int, request func()) {
		var all sync.WaitGroup
		for range clients {
			all.Go(request)
		}
		all.Wait()
	}
	empty := strings.Repeat("{},", 1_000_000) + "{}"
	for url, body := range map[string]string{
		s.URL:               `{"jsonrpc":"2.0","id":1,"method":"eth_simulateV1","params":[{"blockStateCalls":[{"calls":[` + empty + `]}]}]}`,
		s.KV + "/v3/kv/txn": `{"compare":[` + empty + `]}`,
	} {
		atOnce(testenv.Size(2, 2, 12), func() {
			if resp, err := http.Post(url, "application/json", strings.NewReader(body)); err == nil { // the node may close first
				defer resp.Body.Close()
				if text, err := io.ReadAll(resp.Body); err == nil {
					assert.Regexp(t, "out of memory for requests|too many requests", string(text))
				}
			}
		})
	}

	txn := &etcdserverpb.TxnRequest{Compare: slices.Repeat([]*etcdserverpb.Compare{{}}, 700_000)}
	nested := &etcdserverpb.TxnRequest{Failure: []*etcdserverpb.RequestOp{{Request: &etcdserverpb.RequestOp_RequestTxn{RequestTxn: txn}}}}
	atOnce(testenv.Size(2, 2, 50), func() {
		_, err := etcdserverpb.NewKVClient(s.etcd.ActiveConnection()).Txn(testenv.Context(t), nested)
		assert.ErrorContains(t, err, "too many operations")
	})

	atOnce(testenv.Size(2, 2, 60), func() {
		ctx := testenv.Context(t)
		db, err := pgx.Connect(ctx, s.SQL)
		if assert.NoError(t, err) {
			defer db.Close(ctx)
			if _, err = db.Exec(ctx, "SELECT 1 IN ("+strings.Repeat("1,", 130_000)+"1)"); err != nil {
				assert.Equal(t, "53200", sqlState(err))
			}
		}
	})

	for i := range 40 {
		_, err := s.etcd.Put(testenv.Context(t), fmt.Sprint("large/", i), string(make([]byte, 1_000_000)))
		require.NoError(t, err)
	}
	// etcd's client resumes a watch without events at the revision of its creation, which must not have a large key.
	_, err := s.etcd.Put(testenv.Context(t), "small", "")
	require.NoError(t, err)
	// Each answer takes 80 MB until it is sent, so the node must serve the watches one after the other.
	answers := make(chan clientv3.WatchResponse, testenv.Size(16, 16, 40))
	for range cap(answers) {
		client := dialStore(t, clientv3.Config{Endpoints: []string{s.KV}})
		watch := client.Watch(ctx, "large/", clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
		require.True(t, testenv.Receive(t, watch).Created)
		go func() { answers <- <-watch }()
	}
	_, err = s.etcd.Delete(testenv.Context(t), "large/", clientv3.WithPrefix())
	require.NoError(t, err)
	for range cap(answers) {
		answer := testenv.Receive(t, answers)
		require.NoError(t, answer.Err())
		require.Equal(t, 40, len(answer.Events)) // Len would print 40 MB
	}
}
