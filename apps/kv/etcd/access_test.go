package etcd

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/emptypb"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/access/accesstest"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/listen/listentest"
	"ledgerd/test/testenv"
)

// named connects a new client with some rights.
func (n *testNode) named(name, rights string) *clientv3.Client {
	return n.connect(clientv3.Config{Username: name, Password: n.port.Clients.Token(name, rights)})
}

// plain returns a connection that repeats no call.
func (n *testNode) plain() *grpc.ClientConn {
	conn, err := grpc.NewClient(n.port.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(n.t, err)
	n.t.Cleanup(func() { conn.Close() })
	return conn
}

func withToken(t *testing.T, token string) context.Context {
	return metadata.AppendToOutgoingContext(testenv.Context(t), "token", token)
}

// TestEveryMethodNeedsARight calls all methods of the server without a right to the store.
func TestEveryMethodNeedsARight(t *testing.T) {
	n := startNode(t, newLog(), settings{}, nowhere(t))
	refusals := map[string]error{
		"": rpctypes.ErrGRPCUserEmpty, "ldg_wrong_wallet": rpctypes.ErrGRPCInvalidAuthToken, "ticket:": rpctypes.ErrGRPCInvalidAuthToken,
		n.port.Clients.Token("wallet", "ledger:admin"): rpctypes.ErrGRPCPermissionDenied,
	}
	s, conn := newServer(n.app, n.log, n.port), n.plain()
	rpc := s.services(s.newMetrics())
	defer rpc.Stop()
	for service, info := range rpc.GetServiceInfo() {
		for _, m := range info.Methods {
			for token, want := range refusals {
				if m.Name != "Authenticate" && m.Name != "Check" {
					require.ErrorIs(t, conn.Invoke(withToken(t, token), "/"+service+"/"+m.Name, new(emptypb.Empty), new(emptypb.Empty)), want, m.Name)
				}
			}
		}
	}
	require.Zero(t, n.Applied())
}

// TestLevels goes through the gateway, with each form of its header.
func TestLevels(t *testing.T) {
	n := startNode(t, newLog(), settings{}, nowhere(t))
	headers := map[access.Level]string{
		access.Read: n.port.Clients.Token("reader", "kv:read"), access.Write: "Bearer " + n.port.Clients.Token("writer", "kv:write"),
		access.Admin: "Basic " + base64.StdEncoding.EncodeToString([]byte("boss:"+n.port.Clients.Token("boss", "kv:admin"))),
	}
	for needed, calls := range map[access.Level][]string{
		access.Read: {`kv/range {"key":"aw=="}`, `kv/txn {}`, `maintenance/status {}`, `maintenance/alarm {}`, `cluster/member/list {}`},
		access.Write: {
			`kv/put {"key":"aw=="}`, `kv/deleterange {"key":"aw=="}`, `kv/txn {"failure":[{"request_txn":{"success":[{"request_put":{"key":"aw=="}}]}}]}`,
			`kv/compaction {}`, `lease/grant {"TTL":60}`, `lease/revoke {}`, `lease/keepalive {}`, `lock/unlock {}`, `election/resign {}`,
		},
		access.Admin: {`maintenance/alarm {"action":"DEACTIVATE"}`, `maintenance/snapshot {}`, `maintenance/hashkv {}`, `auth/user/list {}`, `auth/enable {}`},
	} {
		for _, call := range calls {
			path, body, _ := strings.Cut(call, " ")
			for level, header := range headers {
				code := n.post("/v3/"+path, strings.NewReader(body), "Authorization", header).StatusCode
				require.Equal(t, level < needed, code == http.StatusForbidden, "%s with %v: %d", call, level, code)
				require.NotEqual(t, http.StatusUnauthorized, code)
			}
		}
	}
}

// TestRevocation ends a watch, a keep-alive and the wait for a lock.
func TestRevocation(t *testing.T) {
	n := startNode(t, newLog(), settings{}, nowhere(t))
	conn, ctx := n.plain(), withToken(t, n.port.Clients.Token("anna", "kv:write"))
	lock := func() error {
		return second(v3lockpb.NewLockClient(conn).Lock(ctx, &v3lockpb.LockRequest{Name: []byte("l")}))
	}
	require.NoError(t, lock())
	watch, err := etcdserverpb.NewWatchClient(conn).Watch(ctx)
	require.NoError(t, err)
	create := &etcdserverpb.WatchCreateRequest{Key: []byte("l"), RangeEnd: []byte("m"), Filters: []etcdserverpb.WatchCreateRequest_FilterType{etcdserverpb.WatchCreateRequest_NODELETE}}
	require.NoError(t, watch.Send(&etcdserverpb.WatchRequest{RequestUnion: &etcdserverpb.WatchRequest_CreateRequest{CreateRequest: create}}))
	require.NoError(t, second(watch.Recv()))
	waiting := make(chan error, 1)
	go func() { waiting <- lock() }()
	require.NoError(t, second(watch.Recv()))
	alive, err := etcdserverpb.NewLeaseClient(conn).LeaseKeepAlive(ctx)
	require.NoError(t, err)
	require.NoError(t, alive.Send(&etcdserverpb.LeaseKeepAliveRequest{ID: 1}))
	require.NoError(t, second(alive.Recv()))

	n.port.Clients.Revoke("anna")
	for _, err := range []error{second(watch.Recv()), second(alive.Recv()), <-waiting, lock()} {
		require.ErrorIs(t, err, rpctypes.ErrGRPCInvalidAuthToken)
	}
}

// TestWatchOutlivesAnotherRight: a client that may still read resumes its watch.
func TestWatchOutlivesAnotherRight(t *testing.T) {
	n, ctx := startNode(t, newLog(), settings{}, nowhere(t)), testenv.Context(t)
	events := n.named("anna", "kv:write").Watch(ctx, "k", clientv3.WithRev(1))
	n.port.Clients.Grant("anna", "kv:read")
	require.NoError(t, second(n.named("bert", "kv:write").Put(ctx, "k", "v")))
	require.Len(t, (<-events).Events, 1)
}

// TestTickets: the token for a password works at every node, until it expires or the password changes.
func TestTickets(t *testing.T) {
	const password = "her\u00a0password" // SASLprep changes it
	log := newLog()
	a, b := startNode(t, log, settings{}, nowhere(t)), startNode(t, log, settings{}, nowhere(t))
	a.port.Clients.Password("anna", "kv:read", password)
	b.port.Clients.Password("anna", "kv:read", password)
	logins, keys := etcdserverpb.NewAuthClient(a.plain()), etcdserverpb.NewKVClient(b.plain())
	get := func(token string) error {
		return second(keys.Range(withToken(t, token), &etcdserverpb.RangeRequest{Key: []byte("k")}))
	}
	require.ErrorIs(t, second(logins.Authenticate(t.Context(), &etcdserverpb.AuthenticateRequest{Name: "anna", Password: "wrong"})), rpctypes.ErrGRPCAuthFailed)
	login, err := logins.Authenticate(t.Context(), &etcdserverpb.AuthenticateRequest{Name: "anna", Password: password})
	require.NoError(t, err)
	require.NoError(t, get(login.Token))
	expired, err := newTicket("anna", password, a.port.Gate().KeyFactors("anna"), time.Now())
	require.NoError(t, err)
	require.ErrorIs(t, get(expired), rpctypes.ErrGRPCInvalidAuthToken)
	require.ErrorIs(t, get(strings.Replace(expired, ":", ":9", 1)), rpctypes.ErrGRPCInvalidAuthToken)
	b.port.Clients.Password("anna", "kv:read", "a new password")
	require.ErrorIs(t, get(login.Token), rpctypes.ErrGRPCInvalidAuthToken)
}

// TestRolesInsideRights: a client is the user of its name, at the port and in SQL.
func TestRolesInsideRights(t *testing.T) {
	n, ctx := startNode(t, newLog(), settings{}, nowhere(t)), testenv.Context(t)
	root, eve := n.named("root", "kv:admin"), n.named("eve", "kv:write")
	enableAuth(t, root)
	for _, err := range []error{
		second(root.RoleAdd(ctx, "r")), second(root.RoleGrantPermission(ctx, "r", "e", "f", clientv3.PermissionType(clientv3.PermReadWrite))),
		second(root.UserGrantRole(ctx, "eve", "r")), second(root.Put(ctx, "secret", "s")), second(eve.Put(ctx, "e", "v")),
	} {
		require.NoError(t, err)
	}
	require.ErrorIs(t, second(eve.Get(ctx, "secret")), rpctypes.ErrPermissionDenied)
	require.ErrorIs(t, second(n.named("nobody", "kv:admin").Get(ctx, "e")), rpctypes.ErrPermissionDenied)
	require.ErrorIs(t, second(eve.Authenticate(ctx, "root", "root")), rpctypes.ErrAuthFailed, "the store's own password")
	tables, err := n.ReadTables(ctx)
	require.NoError(t, err)
	rows := func(name, table string) (text string) {
		for row, err := range tables.Rows(access.WithClient(ctx, n.port.Clients.Named(name)), table, apps.KeyRange{}) {
			if err != nil {
				require.ErrorIs(t, err, apps.ErrRestricted)
				return "refused"
			}
			text += fmt.Sprint(row[:2])
		}
		return text
	}
	require.Equal(t, "[e v][secret s]", rows("root", "current"))
	require.Equal(t, "[e v]", rows("eve", "current"))
	require.Equal(t, "[3 e]", rows("eve", "history"))

	n.port.Clients.Grant("root", "kv:write")
	require.ErrorContains(t, second(root.Get(ctx, "secret")), "needs kv:admin")
	for _, name := range []string{"root", "nobody", access.Anonymous} {
		require.Equal(t, "refused", rows(name, "current"), name)
	}
}

// TestNamedCertificates: a named client's certificate works for gRPC and JSON. The authority in one
// node's settings makes no user.
func TestNamedCertificates(t *testing.T) {
	ca, ctx := testenv.NewAuthority(t), testenv.Context(t)
	n := startSecureNode(t, ca)
	root := n.connect(clientv3.Config{TLS: ca.Client("root")})
	enableAuth(t, root)
	n.port.Clients.Grant(access.AnonymousAt(""), "kv:write")
	require.ErrorIs(t, second(root.Get(ctx, "k")), rpctypes.ErrUserEmpty)

	cert, key := ca.Issue("server")
	n = startNodeOn(t, listentest.Open(t, listen.Options{Cert: cert, Key: key}), newLog(), settings{}, nowhere(t))
	config := ca.Client("anna")
	config.Certificates = []tls.Certificate{n.port.Clients.Certificate("anna", "kv:write")}
	require.NoError(t, second(n.connect(clientv3.Config{TLS: config}).Put(ctx, "k", "v")))
	require.ErrorIs(t, second(n.connect(clientv3.Config{TLS: ca.Client("anna")}).Get(ctx, "k")), rpctypes.ErrUserEmpty)
	resp, err := (&http.Client{Transport: &http.Transport{TLSClientConfig: config}}).Post(n.port.URL()+"/v3/kv/range", "application/json", strings.NewReader(`{"key":"aw=="}`))
	require.NoError(t, err)
	defer resp.Body.Close()
	require.Equal(t, http.StatusOK, resp.StatusCode)
}

// BenchmarkAuthorize measures what the checks add to a call with a token.
func BenchmarkAuthorize(b *testing.B) {
	clients, from := accesstest.New(b), new(origin)
	gate, header := clients.Gate(access.GateOptions{}), metadata.Pairs("token", clients.Token("anna", "kv:write"))
	for ctx := metadata.NewIncomingContext(b.Context(), header); b.Loop(); {
		client, err := from.authorize(ctx, gate, access.Write)
		if err != nil {
			b.Fatal(err)
		}
		access.WithClient(ctx, client)
	}
}
