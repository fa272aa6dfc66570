// Package access tries every right against every port of real nodes.
package access

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/emptypb"

	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// The key-value store and the tree have an entry with this name and value.
const secret = "confidential"

// A door is one request to one port. It returns nil if the node has served the request.
type door struct {
	name    string
	needs   string // all of these rights
	refusal string // a regular expression for the protocol's error
	try     func(v visit) error
}

const (
	httpRefusal = `^40[13] `
	rpcRefusal  = `^40[13] |"code":4100`
	grpcRefusal = `PermissionDenied|Unauthenticated|user name is empty`
	sqlRefusal  = `SQLSTATE (42501|28000|28P01)`
	treeRefusal = `error -(102|115|124)`
)

var doors = []door{
	{"eth_blockNumber", "ledger:read", rpcRefusal, call("eth_blockNumber", "", "result")},
	{"debug_getRawBlock", "ledger:read", rpcRefusal, call("debug_getRawBlock", `"0x0"`, "result")},
	{"eth_sendRawTransaction", "ledger:write", rpcRefusal, call("eth_sendRawTransaction", `"0x01"`, "too short")},
	{"ledger_addSignature", "ledger:admin", rpcRefusal, call("ledger_addSignature", `"f()"`, "result")},
	{"eth_subscribe", "ledger:read", rpcRefusal + "|bad handshake", func(v visit) error { _, err := v.subscribe(); return err }},
	{"feed", "ledger:read", httpRefusal, request(0, "GET /feed/schema.json", "", "^200")},
	{"registry", "ledger:admin", httpRefusal, request(0, "GET /registry", "", "^405")},
	{"explorer", "log:read", httpRefusal, func(v visit) error { return request(0, "POST /session", `{"token":"`+v.token+`"}`, "^200")(v) }},
	{"log_status", "log:read", rpcRefusal, call("log_status", "", "result")},
	{"log_reconfigure", "log:write", rpcRefusal, call("log_reconfigure", `"0x", []`, "-32602")},
	{"log_requests", "log:read", rpcRefusal, call("log_requests", ``, "result")},
	{"log_submitRequest", "log:write", rpcRefusal, call("log_submitRequest", `{"request": "0x"}`, "bytes wanted")},
	{"log_audit", "log:admin", rpcRefusal, call("log_audit", `{"app":"log"}`, "reconfigure")},
	{"log_rehearse", "log:admin", rpcRefusal, call("log_rehearse", `"0x", "id"`, "bytes wanted")},
	{"log_snapshot", "log:admin", rpcRefusal, call("log_snapshot", "1", "too many arguments")},
	{"log_readClosedFile", "log:admin", rpcRefusal, call("log_readClosedFile", `"topics", "../node.key", "0x0"`, "want the name ID-HASH")},
	{"log_readSnapshot", "log:admin", rpcRefusal, call("log_readSnapshot", `"0x", "0x0"`, "keeps no snapshot")},
	{"log_read", "log:read kv:raw", rpcRefusal + `|"withheld":true`, entry("log_read", hex.EncodeToString([]byte(secret)))},
	{"log_entries", "log:read kv:raw", rpcRefusal + `|"summary":\[\]`, entry("log_entries", secret)},
	{"access_clients", "access:read", rpcRefusal, call("access_clients", "", "result")},
	{"access_change", "access:admin", rpcRefusal, call("access_change", `{"op":"revoke","name":"nobody"}`, "there is no client")},
	{"metrics", "metrics:read", httpRefusal, request(testnet.PortMetrics, "GET /metrics", "", "^200")},
	{"pprof", "metrics:admin", httpRefusal, request(testnet.PortMetrics, "GET /debug/pprof/cmdline", "", "^404")},
	{"sql_query", "log:read kv:read", rpcRefusal, call("sql_query", `"SELECT key FROM kv.current"`, secret)},
	{"sql_activity", "log:read postgres:write", rpcRefusal + "|needs a standby", call("sql_activity", `"postgres"`, "sessionCount")},
	{"log_traffic", "metrics:read", rpcRefusal, call("log_traffic", "60", "steps")},
	{"log_backup", "log:read", rpcRefusal, call("log_backup", "", "result")},
	{"counter GET", "counter:read", httpRefusal, request(testnet.PortApps, "GET /counters/none", "", "^404")},
	{"counter POST", "counter:write", httpRefusal, request(testnet.PortApps, "POST /counters/c", "", "^200")},
	{"etcd Range", "kv:read", grpcRefusal, invoke("KV/Range", &pb.RangeRequest{Key: []byte(secret)})},
	{"etcd Put", "kv:write", grpcRefusal, invoke("KV/Put", &pb.PutRequest{Key: []byte("k")})},
	{"etcd UserList", "kv:admin", grpcRefusal, invoke("Auth/UserList", &pb.AuthUserListRequest{})},
	{"etcd Watch", "kv:read", grpcRefusal, func(v visit) error { _, err := v.watch(); return err }},
	{"etcd JSON range", "kv:read", `^40[013] `, request(process.PortKV, "POST /v3/kv/range", `{"key":"aw=="}`, "^200")},
	{"etcd JSON snapshot", "kv:admin", `^40[013] |"error"`, request(process.PortKV, "POST /v3/maintenance/snapshot", `{}`, "blob")},
	{"ZooKeeper getData", "zookeeper:read", treeRefusal, tree(func(c *zookeeper.Conn) error { _, _, err := c.Get("/" + secret); return err })},
	{"ZooKeeper setData", "zookeeper:write", treeRefusal, tree(func(c *zookeeper.Conn) error { _, err := c.Set("/", nil, -1); return err })},
	{"ZooKeeper past an ACL", "zookeeper:admin", treeRefusal, tree(func(c *zookeeper.Conn) error { _, _, err := c.Get("/closed"); return err })},
	{"SQL chain", "ledger:read", sqlRefusal, query(0, "ledger", "SELECT count(*) FROM chain.blocks")},
	{"SQL LISTEN", "ledger:read", sqlRefusal, query(0, "ledger", "LISTEN blocks")},
	{"SQL log", "log:read", sqlRefusal, query(0, "ledger", "SELECT lsn FROM log.entries LIMIT 1")},
	{"SQL kv", "kv:read", sqlRefusal, query(0, "ledger", "SELECT key FROM kv.current")},
	{"SQL tree", "zookeeper:read", sqlRefusal, query(0, "ledger", "SELECT path FROM zookeeper.nodes")},
	{"PostgreSQL", "postgres:write", sqlRefusal + "|needs a standby", query(0, "postgres", "INSERT INTO notes VALUES (1)")},
	{"PostgreSQL relayed", "postgres:write", sqlRefusal + "|needs a standby", query(1, "postgres", "INSERT INTO notes VALUES (1)")},
	{"PostgreSQL standby", "postgres:read", sqlRefusal, query(1, standby, "TABLE notes")},
	{"PostgreSQL kv", "postgres:write kv:read", sqlRefusal + "|needs a standby", query(0, "postgres", "TABLE kv.current")},
	{"PostgreSQL standby chain", "postgres:read ledger:read", sqlRefusal, query(1, standby, "TABLE chain.blocks")},
}

const standby = "postgres?options=-c%20ledger.standby%3Don"

// A visit is a client at one node. Its connections close when t ends.
type visit struct {
	*network
	t           testing.TB
	node        int
	name, token string
}

func (v visit) address(offset int) string { return v.Addresses(offset)[v.node] }

// request returns a door that is open if the status and the body match want.
func request(port int, line, body, want string) func(visit) error {
	return func(v visit) error {
		method, path, _ := strings.Cut(line, " ")
		r, err := http.NewRequestWithContext(testenv.Context(v.t), method, "http://"+v.address(port)+path, strings.NewReader(body))
		require.NoError(v.t, err)
		if r.Header.Set("Content-Type", "application/json"); v.token != "" {
			r.Header.Set("Authorization", "Bearer "+v.token)
		}
		answer, err := http.DefaultClient.Do(r)
		require.NoError(v.t, err)
		defer answer.Body.Close()
		content, _ := io.ReadAll(answer.Body)
		if text := fmt.Sprintf("%d %s", answer.StatusCode, content); !regexp.MustCompile(want).MatchString(text) {
			return errors.New(text)
		}
		return nil
	}
}

func call(method, params, want string) func(visit) error {
	return request(0, "POST /", fmt.Sprintf(`{"jsonrpc":"2.0","id":1,"method":%q,"params":[%s]}`, method, params), want)
}

// entry calls a method for the entries that have put the secret into the key-value store.
func entry(method, want string) func(visit) error {
	return func(v visit) error { return call(method, fmt.Sprintf(`"%#x","%#x"`, v.put[0], v.put[1]), want)(v) }
}

func (v visit) subscribe() (*websocket.Conn, error) {
	c, _, err := websocket.DefaultDialer.Dial("ws://"+v.address(0)+"/?access_token="+v.token, nil)
	if err != nil {
		return nil, err
	}
	v.t.Cleanup(func() { c.Close() })
	require.NoError(v.t, c.WriteMessage(websocket.TextMessage, []byte(`{"jsonrpc":"2.0","id":1,"method":"eth_subscribe","params":["newHeads"]}`)))
	_, answer, err := c.ReadMessage()
	if err == nil && !strings.Contains(string(answer), "result") {
		err = errors.New(string(answer))
	}
	return c, err
}

func (v visit) grpc() (context.Context, *grpc.ClientConn) {
	c, err := grpc.NewClient(v.address(process.PortKV), grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(v.t, err)
	v.t.Cleanup(func() { c.Close() })
	if v.token == "" {
		return v.t.Context(), c
	}
	return metadata.AppendToOutgoingContext(v.t.Context(), "token", v.token), c
}

func invoke(method string, request any) func(visit) error {
	return func(v visit) error {
		ctx, c := v.grpc()
		return c.Invoke(ctx, "/etcdserverpb."+method, request, new(emptypb.Empty))
	}
}

func (v visit) watch() (next func() error, _ error) {
	ctx, c := v.grpc()
	stream, err := pb.NewWatchClient(c).Watch(ctx)
	require.NoError(v.t, err)
	_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(secret)}}})
	next = func() error {
		answer, err := stream.Recv()
		if err == nil && answer.Canceled {
			err = errors.New(answer.CancelReason)
		}
		return err
	}
	return next, next()
}

func tree(use func(*zookeeper.Conn) error) func(visit) error {
	return func(v visit) error {
		c, err := zookeeper.Connect(v.address(process.PortZooKeeper), zookeeper.Session{Timeout: 40 * time.Second})
		if err != nil {
			return err
		}
		v.t.Cleanup(c.Drop)
		if v.token != "" {
			if _, err := c.Call(zookeeper.OpAuth, zookeeper.Request{}.Int(0).Text("digest").Text(v.name+":"+v.token)); err != nil {
				return err
			}
		}
		return use(c)
	}
}

func (v visit) connect(database string) (*pgx.Conn, error) {
	return pgx.Connect(testenv.Context(v.t), fmt.Sprintf("postgres://%s:%s@%s/%s", v.name, v.token, v.address(process.PortSQL), database))
}

func query(node int, database, text string) func(visit) error {
	return func(v visit) error {
		v.node = node
		c, err := v.connect(database)
		if err == nil {
			defer c.Close(v.t.Context())
			_, err = c.Exec(testenv.Context(v.t), text)
		}
		return err
	}
}
