package access

import (
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/node/home"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// A network has three members with all applications. Only node0 may be PostgreSQL's writer.
type network struct {
	*process.Cluster
	operator logapi.Client // of node0
	root     visit         // has all rights, and is PostgreSQL's superuser
	put      [2]uint64     // the LSNs between which the secret was put
}

func TestAccess(t *testing.T) {
	t.Parallel()
	n := start(t)
	t.Run("digest in the log", n.testDigest)
	t.Run("every right at every port", n.testRights)
	t.Run("methods", n.testMethods)
	t.Run("privileged roles", n.testPrivileged)
	t.Run("password in an ACL", n.testPasswordInACL)
	t.Run("revocation", n.testRevocation)
	t.Run("members", n.testMembers)
	t.Run("takeover", n.testTakeover)
	t.Run("revocation during a stop", n.testStop)
}

func start(t *testing.T) *network {
	n := &network{Cluster: postgres.InitNetwork(t, process.Binary(t), "--apps", "access,counter,kv,postgres,zookeeper").Cluster}
	n.Env = []string{"LEDGERD_APPS_EXPOSE=*"} // which must have no effect
	n.Start()
	n.set(t, "postgres.writers=node0")
	require.Contains(t, n.Nodes[0].Stderr(), "setting=sql.trust_local")
	key, err := home.ReadKey(home.Home(n.Nodes[0].Home).NodeKey())
	require.NoError(t, err)
	n.operator = logapi.NewClient(n.Nodes[0].HTTP, jsonrpc.ClientOptions{Token: func() (string, error) { return access.OperatorToken(key) }})
	t.Cleanup(n.operator.Close)
	tail := func() uint64 {
		lsn, err := n.operator.Tail(t.Context(), consensus.Consistent)
		require.NoError(t, err)
		return uint64(lsn)
	}
	n.root, n.put[0] = n.add(t, "postgres", "*:admin *:raw"), tail()
	testenv.Retry(t, "put", func() error {
		return invoke("KV/Put", &pb.PutRequest{Key: []byte(secret), Value: []byte(secret)})(n.root)
	})
	n.put[1] = tail()
	testenv.Retry(t, "node0 is the writer", func() error { return query(0, standby, "SELECT pg_current_wal_lsn()")(n.root) })
	n.exec(t, "CREATE TABLE notes (n int); GRANT ALL ON notes TO PUBLIC")
	require.NoError(t, tree(func(c *zookeeper.Conn) error {
		_, err := c.Create("/"+secret, []byte(secret), 0)
		require.NoError(t, err)
		_, err = c.Call(zookeeper.OpCreate, zookeeper.Request{}.Text("/closed").Buffer(nil).Int(1).Int(31).Text("sasl").Text("nobody").Int(0))
		return err
	})(n.root))
	return n
}

func (n *network) add(t *testing.T, name, rights string) visit {
	info, err := n.operator.ChangeClient(t.Context(), logapi.ClientChange{Op: access.Add, Name: name, Rights: rights, Token: true})
	require.NoError(t, err)
	return visit{network: n, t: t, name: name, token: info.Token}
}

func (n *network) revoke(t *testing.T, name string) {
	_, err := n.operator.ChangeClient(t.Context(), logapi.ClientChange{Op: access.Revoke, Name: name})
	require.NoError(t, err)
}

func (n *network) exec(t *testing.T, sql string) {
	require.NoError(t, query(0, "postgres", sql)(n.root))
}

// run runs a command as the operator of a node. It must fail if and only if there is a refusal.
func (n *network) run(t testing.TB, node int, refusal string, args ...string) string {
	t.Helper()
	stdout, stderr, code := process.Run(t, process.Binary(t), append(args, "--home", n.Nodes[node].Home)...)
	require.Equal(t, refusal != "", code != 0, stderr)
	require.Contains(t, stderr, refusal)
	return strings.TrimSpace(stdout)
}

// set changes a parameter of an application.
func (n *network) set(t *testing.T, param string) {
	n.run(t, 0, "", "log", "reconfigure", "--key", filepath.Join(filepath.Dir(n.Accounts), "admin.key"), "--app-param", param)
}

// has is the rule of docs/access.md, written independently of the node's.
func has(rights, needs string) bool {
	enough := map[string][]string{"read": {"read", "write", "admin"}, "write": {"write", "admin"}, "admin": {"admin"}, "raw": {"raw"}}
	return !slices.ContainsFunc(strings.Fields(needs), func(need string) bool {
		scope, level, _ := strings.Cut(need, ":")
		return !slices.ContainsFunc(enough[level], func(level string) bool {
			return strings.Contains(rights, scope+":"+level) || strings.Contains(rights, "*:"+level)
		})
	})
}

func (n *network) testRights(t *testing.T) {
	sets := []string{"none", "kv:raw log:read", "zookeeper:raw log:read", "ledger:write log:read postgres:write", "kv:read postgres:write", "kv:read log:read"}
	for scope := range strings.FieldsSeq("* access counter kv ledger log metrics postgres zookeeper") {
		sets = append(sets, scope+":read", scope+":write", scope+":admin")
		if scope != "access" {
			sets = append(sets, scope+":raw")
		}
	}
	foreign, _, err := access.NewToken(consensus.NetworkID{}, "postgres")
	require.NoError(t, err)
	visits := map[string]visit{
		"anonymous": {network: n, name: "anonymous"}, "foreign": {network: n, name: "postgres", token: foreign}, "revoked": n.add(t, "revoked", "*:admin"),
	}
	n.revoke(t, "revoked")
	roles := "CREATE ROLE anonymous LOGIN; CREATE ROLE revoked LOGIN;"
	for i, rights := range sets {
		visits[rights] = n.add(t, fmt.Sprint("client", i), rights)
		roles += fmt.Sprintf("CREATE ROLE client%d LOGIN;", i)
	}
	n.exec(t, roles)
	testenv.Retry(t, "the standby has the roles", func() error { return query(1, standby, "TABLE chain.blocks")(visits["*:read"]) })
	for rights, v := range visits {
		t.Run(rights, func(t *testing.T) {
			t.Parallel()
			v.t = t
			for _, d := range doors {
				if err := d.try(v); has(rights, d.needs) {
					assert.NoError(t, err, d.name)
				} else if assert.Error(t, err, d.name) {
					assert.Regexp(t, d.refusal, err.Error(), d.name)
					assert.NotContains(t, err.Error(), secret, d.name)
				}
			}
		})
	}
	require.Error(t, call("log_read", fmt.Sprintf(`"0x1","%#x"`, n.put[0]), hex.EncodeToString([]byte("storedKey")))(n.root), "nobody reads the verifiers")
}

func (n *network) testMethods(t *testing.T) {
	v := n.add(t, "narrow", "ledger:read rpc:net rpc:eth_chainId rpc:log")
	for method, want := range map[string]string{"net_version": "result", "eth_chainId": "result", "eth_blockNumber": "lacks the right rpc:", "log_status": "lacks the right log:read"} {
		require.NoError(t, call(method, "", want)(v))
	}
	require.NoError(t, request(0, "GET /feed/schema.json", "", "rpc:feed")(v))
	n.run(t, 0, "no namespace or method eth_chainid", "clients", "set", "narrow", "ledger:read", "rpc:eth_chainid")
	n.run(t, 0, `no application "etcd"`, "clients", "set", "narrow", "etcd:read")
}

func (n *network) testPrivileged(t *testing.T) {
	n.exec(t, "CREATE ROLE between_ NOINHERIT IN ROLE postgres")
	for i, option := range []string{"SUPERUSER", "CREATEROLE", "REPLICATION", "IN ROLE pg_read_server_files", "NOINHERIT IN ROLE pg_execute_server_program", "IN ROLE between_"} {
		v := n.add(t, fmt.Sprint("privileged", i), "postgres:write")
		n.exec(t, "CREATE ROLE "+v.name+" LOGIN "+option)
		for node := range 2 {
			require.ErrorContains(t, query(node, "postgres", "SELECT")(v), "postgres:admin", option)
		}
	}
	n.exec(t, "CREATE ROLE unnamed LOGIN PASSWORD 'its-own'")
	for node := range 2 {
		require.ErrorContains(t, query(node, "postgres", "SELECT")(visit{network: n, t: t, name: "unnamed", token: "its-own"}), "28P01")
	}
}

// testPasswordInACL: the scheme auth must not store a hash of the password.
func (n *network) testPasswordInACL(t *testing.T) {
	v := visit{network: n, t: t, name: "person", token: "a-weak-password"}
	_, err := n.operator.ChangeClient(t.Context(), logapi.ClientChange{Op: access.Add, Name: v.name, Rights: "zookeeper:write", Password: v.token})
	require.NoError(t, err)
	require.NoError(t, tree(func(c *zookeeper.Conn) error {
		_, err := c.Call(zookeeper.OpCreate, zookeeper.Request{}.Text("/own").Buffer(nil).Int(1).Int(31).Text("auth").Text("").Int(0))
		require.NoError(t, err)
		answer, err := c.Do(zookeeper.OpGetACL, zookeeper.Request{}.Text("/own"))
		require.Contains(t, string(answer.Body), "sasl")
		require.NotContains(t, string(answer.Body), "digest")
		return err
	})(v))
}

// testRevocation opens each kind of lasting connection at each node. A revocation ends them all.
func (n *network) testRevocation(t *testing.T) {
	v, ended, open := n.add(t, "leaver", "*:write"), make(chan error, 100), 0
	n.exec(t, "CREATE ROLE leaver LOGIN")
	until := func(next func() error) {
		open++
		go func() {
			err := next()
			for ; err == nil; err = next() {
			}
			ended <- err
		}()
	}
	for v.node = range n.Nodes {
		socket, err := v.subscribe()
		require.NoError(t, err)
		until(func() error { _, _, err := socket.ReadMessage(); return err })
		events, err := http.Get("http://" + v.address(0) + "/feed/sse?kind=block&start=earliest&access_token=" + v.token)
		require.NoError(t, err)
		defer events.Body.Close()
		require.Equal(t, http.StatusOK, events.StatusCode)
		until(func() error { _, err := io.CopyN(io.Discard, events.Body, 1); return err })
		next, err := v.watch()
		require.NoError(t, err)
		until(next)
		require.NoError(t, tree(func(c *zookeeper.Conn) error {
			until(func() error { time.Sleep(10 * time.Millisecond); return c.Ping() })
			return nil
		})(v))
		v.linger("postgres")
		for _, database := range []string{"ledger", "postgres"} {
			c, err := v.connect(database)
			require.NoError(t, err)
			until(func() error { _, err := c.WaitForNotification(context.Background()); return err })
		}
	}
	n.await(t, v.name, len(n.Nodes))
	require.Empty(t, ended)
	n.exec(t, "ALTER ROLE leaver RENAME TO renamed")
	begin := time.Now()
	n.revoke(t, v.name)
	for range open {
		require.Error(t, testenv.Receive(t, ended))
	}
	n.await(t, "renamed", 0)
	t.Logf("%d connections at %d nodes ended %v after the request", open, len(n.Nodes), time.Since(begin))
	testenv.Eventually(t, "the call is logged", func() bool {
		return strings.Contains(n.Nodes[0].Stderr(), `client=operator@node0 call="clients revoke" name=leaver`)
	})
}

// linger leaves a server process behind that ignores the loss of its client.
func (v visit) linger(database string) {
	c, err := v.connect(database)
	require.NoError(v.t, err)
	v.t.Cleanup(func() { c.PgConn().Conn().Close() })
	postgres.Exec(v.t, c, "SET client_connection_check_interval = 0")
	c.PgConn().Frontend().Send(&pgproto3.Query{String: "SELECT pg_sleep(1000)"})
	require.NoError(v.t, c.PgConn().Frontend().Flush())
}

// await waits until the writer has a number of lingering processes of a client.
func (n *network) await(t *testing.T, client string, processes int) {
	testenv.Retry(t, "the processes are counted", func() error { return query(0, "postgres", lingering(client, processes))(n.root) })
}

// lingering returns a query that fails unless the server has a number of lingering processes of a client.
func lingering(client string, processes int) string {
	return fmt.Sprintf("SELECT 1 / (count(*) = %d)::int FROM pg_stat_activity WHERE usename = '%s' AND wait_event = 'PgSleep'", processes, client)
}

// testTakeover: no session of a standby outlives its promotion. Afterwards node0 authenticates its
// clients at another writer, which keeps them within node0's allowance.
func (n *network) testTakeover(t *testing.T) {
	n.set(t, "postgres.writers=node0,node1") // since testMembers, the superuser logs in only at writers
	v := n.add(t, "reader", "postgres:read")
	n.exec(t, "CREATE ROLE reader LOGIN")
	testenv.Retry(t, "the standby has the role", func() error { return query(1, standby, "SELECT")(v) })
	v.node = 1
	v.linger(standby)
	testenv.Retry(t, "the session sleeps", func() error { return query(1, standby, lingering(v.name, 1))(n.root) })
	n.set(t, "postgres.writers=node1")
	testenv.Retry(t, "node1 is the writer", func() error { return query(1, standby, "SELECT pg_current_wal_lsn()")(n.root) })
	n.set(t, "postgres.writers=node0,node1")
	n.await(t, v.name, 0)

	n.set(t, "access.allow.node0=postgres:admin,ledger:read")
	theirs := visit{network: n, t: t, name: "visitor", token: n.run(t, 1, "", "clients", "add", "visitor", "*:write", "--any-node")}
	testenv.Retry(t, "a role", func() error {
		return query(0, "postgres", "DROP ROLE IF EXISTS visitor; CREATE ROLE visitor LOGIN")(n.root)
	})
	require.NoError(t, query(1, "postgres", "TABLE kv.current")(theirs))
	require.NoError(t, query(0, "postgres", "TABLE chain.blocks")(theirs))
	require.ErrorContains(t, query(0, "postgres", "TABLE kv.current")(theirs), "kv:read")
	require.ErrorContains(t, query(2, "postgres", "SELECT")(theirs), "lacks the right postgres:read") // see testMembers
}

func (n *network) testMembers(t *testing.T) {
	theirs := visit{network: n, t: t, token: n.run(t, 2, "", "clients", "add", "theirs", "counter:write", "access:admin", "--valid", "1h", "--any-node")}
	add := request(testnet.PortApps, "POST /counters/c", "", "^200")
	require.NoError(t, add(theirs))
	n.run(t, 0, "", "clients", "add", "sibling", "counter:read", "--valid", "1m", "--token", theirs.token) // all nodes have one owner
	n.run(t, 0, "", "log", "reconfigure", "--organisation", "other=node2", "--key", n.Path("admin.key"))
	n.run(t, 0, "belongs to the organisation other", "clients", "revoke", "theirs")
	n.run(t, 0, "at the node of another organisation", "clients", "add", "x", "counter:read", "--token", theirs.token)
	n.run(t, 2, "which it lacks itself", "clients", "add", "x", "kv:read", "--valid", "1m", "--token", theirs.token)
	n.run(t, 2, "must not outlive", "clients", "set", "theirs", "--new-token", "--token", theirs.token)

	n.run(t, 0, "neither a member nor an observer", "log", "reconfigure", "--dry-run", "--app-param", "access.allow.node9=none")
	n.set(t, "access.allow.node2=counter:read,ledger:write")
	testenv.Eventually(t, "the allowance bounds the older client", func() bool { return add(theirs) != nil })
	n.run(t, 2, "do not allow the member node2 to grant kv:read", "clients", "add", "x", "kv:read")

	n.run(t, 2, "", "clients", "add", "anonymous", "ledger:read")
	for node := range n.Nodes {
		require.Equal(t, node == 2, call("eth_chainId", "", "result")(visit{network: n, t: t, node: node}) == nil)
	}
}

// testStop: a node that was down during a revocation never serves the client again.
func (n *network) testStop(t *testing.T) {
	v := visit{n, t, 2, "late", n.run(t, 0, "", "clients", "add", "late", "ledger:read", "--any-node")}
	require.NoError(t, call("eth_chainId", "", "result")(v))
	n.Nodes[2].Terminate(t)
	n.revoke(t, v.name)
	t.Cleanup(n.Nodes[2].Launch().Kill)
	c := jsonrpc.NewClient(n.Nodes[2].HTTP+"/?access_token="+v.token, jsonrpc.ClientOptions{})
	defer c.Close()
	testenv.Eventually(t, "the node knows the clients", func() bool {
		err := c.Call(t.Context(), nil, "eth_chainId")
		require.Error(t, err)
		return strings.Contains(err.Error(), "revoked")
	})
}

// TestRestore: a backup has the clients.
func TestRestore(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := &network{Cluster: process.NewCluster(t, 1, "--engine", "local", "--apps", "access")}
	n.Start()
	token := n.run(t, 0, "", "clients", "add", "kept", "ledger:read")
	for name, rights := range map[string]string{"partial": "log:admin *:raw access:admin", "whole": "log:admin *:raw *:admin access:admin"} {
		_, stderr, code := process.Run(t, process.Binary(t), "snapshot", "create", "--rpc", n.Nodes[0].HTTP, "--out", filepath.Join(dir, name),
			"--token", n.run(t, 0, "", append([]string{"clients", "add", name}, strings.Fields(rights)...)...))
		require.Equal(t, name == "whole", code == 0, stderr)
	}
	require.NoFileExists(t, filepath.Join(dir, "partial"))
	n.run(t, 0, "", "snapshot", "create", "--out", filepath.Join(dir, "running"))
	n.Stop()
	n.run(t, 0, "", "verify")
	n.run(t, 0, "", "snapshot", "create", "--out", filepath.Join(dir, "backup"))
	require.NoError(t, os.RemoveAll(home.Home(n.Nodes[0].Home).DataDir()))
	n.run(t, 0, "", "snapshot", "restore", filepath.Join(dir, "backup"))
	n.Start()
	require.Equal(t, "kept ledger:read", n.run(t, 0, "", "clients", "whoami", "--token", token))
}

// TestOpenNetworkCloses: --home reaches no other node, also while the network is open. A command that locks
// itself out by adding the application access has succeeded.
func TestOpenNetworkCloses(t *testing.T) {
	t.Parallel()
	n := process.NewCluster(t, 1, "--chain=false", "--apps", "counter")
	other := process.NewCluster(t, 1, "--chain=false", "--apps", "counter")
	n.Start()
	_, stderr, code := n.Run("log", "status", "--rpc", n.Nodes[0].HTTP, "--home", other.Nodes[0].Home)
	require.NotZero(t, code)
	require.Contains(t, stderr, "this node has another home")

	_, stderr, code = n.Run(n.Nodes[0].Reconfiguration("--apps", "+access")...)
	require.Zero(t, code, stderr)
	require.Contains(t, stderr, "all clients must now log in")
}

// TestForeignPage: `ledgerd dev` serves its chain to every web page, and nothing else.
func TestForeignPage(t *testing.T) {
	t.Parallel()
	node := process.NewCluster(t, 1, "--engine", "local", "--apps", "kv").Nodes[0]
	node.Start("LEDGERD_RPC_CORS=*", "LEDGERD_APPS_EXPOSE=*")
	post := func(url, origin, body string) string {
		r, err := http.NewRequestWithContext(testenv.Context(t), http.MethodPost, url, strings.NewReader(body))
		require.NoError(t, err)
		r.Header = http.Header{"Content-Type": {"application/json"}, "Origin": {origin}}
		answer, err := http.DefaultClient.Do(r)
		require.NoError(t, err)
		defer answer.Body.Close()
		text, err := io.ReadAll(answer.Body)
		require.NoError(t, err)
		return string(text)
	}
	ask := func(origin, method, params string) string {
		return post(node.URL, origin, fmt.Sprintf(`{"jsonrpc":"2.0","id":1,"method":%q,"params":[%s]}`, method, params))
	}
	require.Contains(t, post(node.KV+"/v3/kv/put", "", `{"key":"a2V5","value":"c2VjcmV0"}`), "revision")
	const page = "https://page.example"
	value := hex.EncodeToString([]byte("secret"))
	require.Contains(t, ask(node.URL, "log_read", `"0x1","0x2"`), value)
	entries := ask(page, "log_read", `"0x1","0x2"`)
	require.Contains(t, entries, "withheld")
	require.NotContains(t, entries, value)
	require.Contains(t, ask(page, "log_snapshot", ""), "a web page of another origin")
	require.Contains(t, ask(page, "eth_blockNumber", ""), "result")
}
