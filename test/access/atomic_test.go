package access

import (
	"encoding/json"
	"math/big"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/node/home"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

type object = map[string]any

func put(key string) object {
	return object{"success": []object{{"requestPut": object{"key": []byte(key), "value": []byte(secret)}}}}
}

func znode(op, path string) []object { return []object{{"op": op, "path": path}} }

func message(topic string) []object { return []object{{"topic": topic, "value": secret}} }

// startAtomic starts a member, and observers, with atomic commits.
func startAtomic(t *testing.T, apps, observers string) *network {
	n := &network{Cluster: process.NewCluster(t, 1, "--engine", "raft", "--apps", apps, "--observers", observers)}
	n.Start()
	key, err := home.ReadKey(home.Home(n.Nodes[0].Home).NodeKey())
	require.NoError(t, err)
	n.operator = logapi.NewClient(n.Nodes[0].HTTP, jsonrpc.ClientOptions{Token: func() (string, error) { return access.OperatorToken(key) }})
	t.Cleanup(n.operator.Close)
	return n
}

func (v visit) log() logapi.Client {
	var opts jsonrpc.ClientOptions
	if v.token != "" {
		opts.Token = func() (string, error) { return v.token, nil }
	}
	c := logapi.NewClient(v.Nodes[v.node].HTTP, opts)
	v.t.Cleanup(c.Close)
	return c
}

// commit commits a part together with an increment of the counter "commits".
func (v visit) commit(app string, part any) (logapi.Committed, error) {
	return v.log().Commit(testenv.Context(v.t), object{app: part, "counter": object{"name": "commits", "add": 1}})
}

// A tally checks commits, and that the counter has exactly the accepted ones.
type tally struct{ accepted int }

func (c *tally) accepts(v visit, app string, part any) logapi.Committed {
	v.t.Helper()
	done, err := v.commit(app, part)
	require.NoError(v.t, err)
	var counted struct{ Value int }
	require.NoError(v.t, json.Unmarshal(done.Results["counter"], &counted))
	c.accepted++
	require.Equal(v.t, c.accepted, counted.Value, "a refused commit has counted")
	return done
}

func refuses(v visit, class, app string, part any) {
	v.t.Helper()
	_, err := v.commit(app, part)
	refusal, _ := logapi.RefusalOf(err)
	assert.Equal(v.t, app+" "+class, refusal.App+" "+refusal.Class, "%s sends %v: %v", v.name, part, err)
}

// enableUsers turns etcd's users on. The user alice may use the keys with the prefix /alice/.
func enableUsers(v visit) {
	none := &authpb.UserAddOptions{NoPassword: true}
	for _, try := range []func(visit) error{
		invoke("Auth/UserAdd", &pb.AuthUserAddRequest{Name: "root", Options: none}),
		invoke("Auth/UserGrantRole", &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}),
		invoke("Auth/UserAdd", &pb.AuthUserAddRequest{Name: "alice", Options: none}),
		invoke("Auth/RoleAdd", &pb.AuthRoleAddRequest{Name: "own"}),
		invoke("Auth/RoleGrantPermission", &pb.AuthRoleGrantPermissionRequest{
			Name: "own", Perm: &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte("/alice/"), RangeEnd: []byte("/alice0")},
		}),
		invoke("Auth/UserGrantRole", &pb.AuthUserGrantRoleRequest{User: "alice", Role: "own"}),
		invoke("Auth/AuthEnable", &pb.AuthEnableRequest{}),
	} {
		require.NoError(v.t, try(v))
	}
}

// createGuarded creates a znode whose ACL has one id, with all permissions.
func createGuarded(v visit, path, scheme, id string) {
	require.NoError(v.t, tree(func(c *zookeeper.Conn) error {
		_, err := c.Call(zookeeper.OpCreate, zookeeper.Request{}.Text(path).Buffer(nil).Int(1).Int(31).Text(scheme).Text(id).Int(0))
		return err
	})(v))
}

// TestAtomicCommits: each part of log_commit is checked as in its own protocol, for the named client.
func TestAtomicCommits(t *testing.T) {
	t.Parallel()
	n, c := startAtomic(t, "access,atomic,counter,kv,topics,zookeeper", "1"), new(tally)
	n.set(t, "atomic.ledger=true")
	admin, alice, bob := n.add(t, "admin", "*:admin"), n.add(t, "alice", "*:write"), n.add(t, "bob", "*:write")
	reader := n.add(t, "reader", "*:read counter:write")

	chain := new(big.Int)
	var id logapi.Quantity
	require.NoError(t, admin.log().Call(t.Context(), &id, "eth_chainId"))
	tx, err := types.SignNewTx(n.Keys(t)[0], types.LatestSignerForChainID(chain.SetUint64(uint64(id))), &types.LegacyTx{Gas: 21000, GasPrice: big.NewInt(2e9), To: &common.Address{1}})
	require.NoError(t, err)
	signed, err := tx.MarshalBinary()
	require.NoError(t, err)
	for app, part := range (object{"kv": put("k"), "ledger": logapi.Bytes(signed), "topics": message("orders"), "zookeeper": znode("create", "/open")}) {
		refuses(reader, "denied", app, part)
		c.accepts(n.add(t, app+"-writer", "counter:write "+app+":write"), app, part)
	}
	_, err = n.add(t, "narrow", "*:write rpc:eth").commit("kv", put("k"))
	require.ErrorContains(t, err, "rpc:log_commit")
	for _, app := range []string{"access", "atomic", "log", "nothing", "kv+topics"} {
		refuses(admin, "invalid", app, put("k"))
	}
	for _, app := range []string{"kv", "ledger", "topics", "zookeeper"} {
		refuses(admin, "invalid", app, object{"junk": 1})
	}

	billing := n.add(t, "billing", "counter:write topics:write:topic/billing.* topics:read:topic/orders")
	refuses(billing, "denied", "topics", message("orders"))
	refuses(billing, "denied", "topics", append(message("billing.paid"), message("new")...))
	c.accepts(billing, "topics", message("billing.paid"))

	createGuarded(admin, "/alice", "sasl", "alice")
	for _, part := range [][]object{znode("set", "/alice"), znode("create", "/alice/child"), znode("check", "/alice")} {
		refuses(bob, "denied", "zookeeper", part)
		c.accepts(alice, "zookeeper", part)
	}
	refuses(bob, "denied", "zookeeper", znode("delete", "/alice/child"))
	c.accepts(admin, "zookeeper", znode("delete", "/alice/child"))

	observed := alice
	observed.node = 1
	testenv.Retry(t, "the observer knows the client", func() error { return call("log_status", "", "result")(observed) })
	_, err = observed.commit("kv", put("k"))
	require.ErrorContains(t, err, "writers")
	n.set(t, "counter.writers=*,node1")
	testenv.Eventually(t, "the observer may write to the counters", func() bool {
		_, err := observed.commit("kv", put("k"))
		refusal, _ := logapi.RefusalOf(err)
		return refusal.App == "kv" && refusal.Class == "denied"
	})
	n.set(t, "kv.writers=*,node1")
	testenv.Retry(t, "the observer may write to both", func() error { _, err := observed.commit("kv", put("k")); return err })
	c.accepted++

	root := n.add(t, "root", "*:write")
	enableUsers(admin)
	peek := put("/alice/k")
	peek["compare"] = []object{{"key": []byte("k"), "target": "VALUE", "value": []byte(secret)}}
	refuses(alice, "denied", "kv", peek)
	refuses(alice, "denied", "kv", put("k"))
	refuses(bob, "denied", "kv", put("/alice/k"))
	refuses(root, "denied", "kv", put("k")) // the role root needs kv:admin
	lsn := consensus.LSN(c.accepts(alice, "kv", put("/alice/k")).LSN)

	for name, rights := range map[string]string{"none": "", "counter": "counter:raw", "kv": "kv:raw", "both": "counter:raw kv:raw"} {
		auditor := n.add(t, "auditor-"+name, "log:read "+rights).log()
		entries, err := auditor.Read(t.Context(), lsn, lsn+1)
		require.NoError(t, err)
		require.Equal(t, name == "both", entries[0].Payload != nil, name)
		summaries, err := auditor.Entries(t.Context(), lsn, lsn+1)
		require.NoError(t, err)
		require.Len(t, summaries[0].Atomic.Transactions[0].Parts, 2)
		for _, part := range summaries[0].Atomic.Transactions[0].Parts {
			require.Equal(t, has(rights, part.App+":raw"), part.Summary != nil, "%s sees %s", name, part.App)
		}
	}
}

// TestAtomicCommitsInAnOpenNetwork: a local client passes neither etcd's users nor ZooKeeper's ACLs.
func TestAtomicCommitsInAnOpenNetwork(t *testing.T) {
	t.Parallel()
	v, c := visit{network: startAtomic(t, "atomic,counter,kv,topics,zookeeper", "0"), t: t}, new(tally)
	refuses(v, "denied", "kv", object{"success": []object{{"request_range": object{"key": []byte("k")}}}}) // the store is not exposed
	c.accepts(v, "kv", put("k"))
	enableUsers(v)
	refuses(v, "denied", "kv", put("k"))
	createGuarded(v, "/closed", "digest", "alice:c2VjcmV0")
	refuses(v, "denied", "zookeeper", znode("set", "/closed"))
	c.accepts(v, "zookeeper", znode("create", "/open"))
	refuses(v, "limit", "zookeeper", []object{{"op": "set", "path": "/open", "data": strings.Repeat("x", 1<<20)}}) // zookeeper.max_request
}
