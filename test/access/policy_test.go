package access

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// writesTo returns a door for each way to write to the part of the applications that has a name.
func writesTo(part string) []door {
	commit := func(app, request string) func(visit) error {
		return call("log_commit", fmt.Sprintf(`{"topics":[{"topic":"shared.commits","value":"x"}],%q:%s}`, app, request), `"result"`)
	}
	return []door{
		{"key", "", grpcRefusal, invoke("KV/Put", &pb.PutRequest{Key: []byte("/" + part + "/k")})},
		{"znode", "", treeRefusal, tree(func(c *zookeeper.Conn) error {
			_, _ = c.Create("/"+part, nil, 0) // it may exist
			_, err := c.Create("/"+part+"/"+rand.Text(), nil, 0)
			return err
		})},
		{"topic", "", httpRefusal, request(testnet.PortApps, "POST /topics/"+part+".orders", "x", "^200")},
		{"key in a commit", "", "permission denied", commit("kv", fmt.Sprintf(`{"success":[{"requestPut":{"key":%q}}]}`, base64.StdEncoding.EncodeToString([]byte("/"+part+"/k"))))},
		{"znode in a commit", "", "permission denied", commit("zookeeper", fmt.Sprintf(`[{"op":"set","path":"/%s","data":"x"}]`, part))},
	}
}

func (v visit) at(node int) visit {
	v.node = node
	return v
}

// TestPolicies has three organisations under CometBFT, each with one node and a client with all rights.
func TestPolicies(t *testing.T) {
	t.Parallel()
	n := &network{Cluster: postgres.InitNetwork(t, process.Binary(t), "--engine", "comet", "--param", patientProposal, "--chain=false", "--apps", "access,atomic,kv,topics,zookeeper").Cluster}
	n.Env = []string{"LEDGERD_POSTGRES_SAME_USER=true"}
	n.Start()
	set := func(refusal string, params ...string) {
		t.Helper()
		args := []string{"log", "reconfigure", "--key", n.Path("admin.key")}
		for _, param := range params {
			args = append(args, "--app-param", param)
		}
		n.run(t, 0, refusal, args...)
	}
	client := func(node int, name string, flags ...string) visit {
		return visit{n, t, node, name, n.run(t, node, "", append([]string{"clients", "add", name, "*:admin"}, flags...)...)}
	}
	writes := func(v visit, node int, part string, may bool) {
		t.Helper()
		v.node = node
		for _, d := range writesTo(part) {
			if about := fmt.Sprintf("%s of %s by %s at node%d", d.name, part, v.name, node); may {
				testenv.Retry(t, about, func() error { return d.try(v) })
			} else {
				require.Regexp(t, d.refusal, d.try(v), about)
			}
		}
	}
	set("", "postgres.writers=node0,node1")
	root, partner, outsider := client(0, "postgres"), client(1, "partner", "--any-node"), client(2, "outsider", "--any-node")

	// PostgreSQL's first files would make other writes time out on a busy machine.
	testenv.Eventually(t, "PostgreSQL has a writer", func() bool {
		return slices.ContainsFunc(n.Nodes, func(r *process.Replica) bool { return strings.Contains(r.Stderr(), "server is the writer") })
	})

	t.Log("the default policy")
	writes(root, 0, "node0", true)
	writes(outsider, 2, "node2", true)
	for _, node := range []int{0, 2} {
		writes(outsider, node, "shared", true)
		writes(outsider, node, "node0", false)
	}
	require.NoError(t, invoke("Lease/LeaseGrant", &pb.LeaseGrantRequest{ID: 7, TTL: 600})(root))
	revoke := invoke("Lease/LeaseRevoke", &pb.LeaseRevokeRequest{ID: 7})
	require.ErrorContains(t, revoke(outsider), "belongs to another organisation")
	require.ErrorContains(t, revoke(outsider.at(0)), "only at the nodes of its organisation")
	require.NoError(t, revoke(root))
	set("", "kv.quota=100KiB")
	store := func(bytes int) func(visit) error {
		return invoke("KV/Put", &pb.PutRequest{Key: []byte("/shared/large"), Value: make([]byte, bytes)})
	}
	testenv.Retry(t, "the new segment", func() error { return store(1)(root) })
	require.ErrorContains(t, store(70<<10)(root), "database space exceeded", "a third is reserved for the other two")
	require.NoError(t, store(50<<10)(root))
	require.ErrorContains(t, revoke(root.at(1)), "the secret works only at")
	words, _, _ := process.Run(t, process.Binary(t), "doctor", "--home", n.Nodes[0].Home)
	require.Regexp(t, `node1 can read all data, and can change in kv key /node1/\*, key /shared/\*; all of postgres`, words)
	require.NotRegexp(t, `node2 can .*postgres`, words)

	t.Log("PostgreSQL")
	testenv.Retry(t, "a writer", func() error { return query(0, "postgres", "SELECT")(root) })
	n.root = root
	n.exec(t, "CREATE ROLE partner SUPERUSER LOGIN; CREATE ROLE outsider LOGIN; CREATE TABLE t (n int); GRANT ALL ON t TO PUBLIC")
	require.NoError(t, query(1, "postgres", "INSERT INTO t VALUES (1)")(partner)) // one of the two superusers is relayed
	for _, node := range []int{0, 2} {
		testenv.Retry(t, "the standby has the roles", func() error { return query(2, "postgres", "TABLE t")(outsider) })
		for _, database := range []string{"postgres", standby} {
			require.Error(t, query(node, database, "SELECT")(partner), "a superuser at node%d", node)
			require.Error(t, query(node, database, "INSERT INTO t VALUES (1)")(outsider))
		}
	}
	for _, v := range []visit{root, partner} {
		commit := func(part string) error {
			c, err := v.connect("postgres")
			require.NoError(t, err)
			defer c.Close(t.Context())
			return pgx.BeginFunc(t.Context(), c, func(tx pgx.Tx) error {
				_, err := tx.Exec(t.Context(), "INSERT INTO t VALUES (1); SELECT kv.put('/"+part+"/k', 'v')")
				return err
			})
		}
		require.NoError(t, commit("shared"))
		require.ErrorContains(t, commit(fmt.Sprint("node", v.node)), "42501")
	}
	for _, topic := range []string{"node0.outbox", "node1.outbox"} { // one of them is the present writer's
		n.exec(t, fmt.Sprintf(`INSERT INTO atomic.outbox (topic, message) VALUES ('%s', '{"topic":"%[1]s","value":"x"}')`, topic))
	}
	testenv.Eventually(t, "the writer refuses both messages", func() bool {
		said := n.Nodes[0].Stderr() + n.Nodes[1].Stderr()
		return strings.Contains(said, "topics:write:topic/node0.outbox") && strings.Contains(said, "topics:write:topic/node1.outbox")
	})
	set("", "access.policy.node2=default,postgres:write")
	testenv.Retry(t, "the outsider's row", func() error { return query(2, "postgres", "INSERT INTO t VALUES (1)")(outsider) })
	require.ErrorContains(t, query(2, "postgres", "SELECT")(partner), "only the clients of its own organisation")

	t.Log("mistakes")
	set("is not an organisation", "access.policy.node9=none")
	set(`no application "kvs"`, "access.policy=all,kvs:read")
	set("only writes to kv can be narrowed", "access.policy.node2=kv:read:key/a*")
	set("none of postgres.writers", "access.policy=none")
	n.run(t, 0, "cannot have the name shared", "log", "reconfigure", "--dry-run", "--organisation", "shared=node2")
	set("leave node1 out of postgres.writers", "access.policy.node1=postgres:write")

	t.Log("the writers alone bind a member's clients")
	set("", "access.policy=", "access.policy.node2=")
	writes(outsider, 0, "node0", true)
	set("", "kv.writers=node0,node1", "zookeeper.writers=node0,node1", "topics.writers=node0,node1")
	testenv.Eventually(t, "node0 has the new rights", func() bool { return writesTo("node0")[0].try(outsider.at(0)) != nil })
	writes(outsider, 0, "node0", false)
	writes(partner, 0, "node0", true)
	words, _, _ = process.Run(t, process.Binary(t), "doctor", "--home", n.Nodes[0].Home)
	require.Contains(t, words, "no policy bounds node0, node1, node2")
}

// patientProposal gives a busy machine the time for the large blocks with PostgreSQL's first files.
const patientProposal = "timeout_propose=3s"
