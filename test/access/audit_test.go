package access

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"ledgerd/consensus"
	"ledgerd/rpc/logapi"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// An audited network has three organisations with one node each. alice belongs to node0, which writes for
// PostgreSQL, and bob to node1.
type audited struct {
	*network
	alice, bob visit
}

func TestAudit(t *testing.T) {
	t.Parallel()
	n := audited{network: &network{Cluster: postgres.InitNetwork(t, process.Binary(t), "--engine", "comet", "--param", patientProposal, "--chain=false", "--apps", "access,atomic,counter,kv,topics,zookeeper").Cluster}}
	n.Env = []string{"LEDGERD_POSTGRES_SAME_USER=true"}
	n.Start()
	n.run(t, 0, "", "log", "reconfigure", "--key", n.Path("admin.key"), "--app-param", "postgres.writers=node0",
		"--app-param", "access.policy=all", "--app-param", "access.policy.node1=all,postgres:write")
	client := func(node int, name, rights string) visit {
		return visit{n.network, t, node, name, n.run(t, node, "", "clients", "add", name, rights, "--any-node")}
	}
	n.root, n.alice, n.bob = client(0, "postgres", "*:admin,*:raw"), client(0, "alice", "*:write"), client(1, "bob", "*:write,log:admin")
	testenv.Retry(t, "node0 is the writer", func() error { return query(0, standby, "SELECT pg_current_wal_lsn()")(n.root) })
	n.exec(t, "CREATE ROLE team; CREATE ROLE alice LOGIN IN ROLE team; CREATE ROLE bob LOGIN IN ROLE team, alice; GRANT ALL ON SCHEMA public TO team")
	t.Run("ports", n.testPorts)
	t.Run("postgres", n.testPostgres)
	t.Run("rights", n.testReaders)
	t.Run("kill", n.testKill)
	t.Run("a mistake", n.testMistake)
	t.Run("a locked catalogue", n.testLockedCatalogue)
}

// audit returns the output of `ledgerd audit` at a node that has applied all earlier writes.
func (n audited) audit(t *testing.T, node int, flags ...string) (page logapi.AuditPage) {
	t.Helper()
	tail := n.tail(t)
	testenv.Eventually(t, "the node has applied the log", func() bool {
		s, err := n.root.at(node).log().Status(t.Context())
		return err == nil && consensus.LSN(s.Applied) >= tail-1
	})
	out := n.run(t, node, "", append([]string{"audit", "--json", "--limit", "0"}, flags...)...)
	require.NoError(t, json.Unmarshal([]byte(out), &page))
	require.NotContains(t, out, secret)
	return page
}

func (n audited) tail(t *testing.T) consensus.LSN {
	tail, err := n.root.log().Tail(t.Context(), consensus.Consistent)
	require.NoError(t, err)
	return tail
}

// during returns the writes of clients that a third node notes while f runs.
func (n audited) during(t *testing.T, f func()) (lines []string) {
	from := n.tail(t)
	f()
	page := n.audit(t, 2)
	require.Empty(t, page.Gaps)
	for _, e := range page.Events {
		if e.LSN >= from && (e.Client != "" || e.Uncertain) {
			lines = append(lines, lineOf(e))
		}
	}
	return lines
}

func lineOf(e logapi.AuditEvent) string {
	if e.Uncertain {
		e.Client += "?"
	}
	return fmt.Sprintf("%s/%s at %s: %s %s %s %s", e.Client, e.Organisation, e.Node, e.App, e.Kind, e.Resource, e.Outcome)
}

func (n audited) testPorts(t *testing.T) {
	v := n.bob.at(0)
	got := n.during(t, func() {
		putOp := func(key string) []*pb.RequestOp {
			return []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte(secret)}}}}
		}
		require.Error(t, invoke("KV/Put", &pb.PutRequest{Key: []byte("leased"), Lease: 99})(v))
		for _, try := range []func(visit) error{
			invoke("KV/Put", &pb.PutRequest{Key: []byte("k"), Value: []byte(secret)}),
			invoke("KV/Txn", &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("k")}}, Success: putOp("then"), Failure: putOp("else")}),
			invoke("KV/DeleteRange", &pb.DeleteRangeRequest{Key: []byte("absent")}),
			request(testnet.PortApps, "POST /topics/orders", secret, "^200"),
			tree(func(c *zookeeper.Conn) error {
				_, err := c.Create("/no/parent", nil, 0)
				require.Error(t, err)
				_, err = c.Create("/z", []byte(secret), 0)
				return err
			}),
		} {
			require.NoError(t, try(v))
		}
		kafka, err := kgo.NewClient(kgo.SeedBrokers(v.address(process.PortKafka)), kgo.SASL(plain.Auth{User: v.name, Pass: v.token}.AsMechanism()))
		require.NoError(t, err)
		defer kafka.Close()
		require.NoError(t, kafka.ProduceSync(testenv.Context(t), &kgo.Record{Topic: "orders"}).FirstErr())
		_, err = v.commit("zookeeper", znode("delete", "/z"))
		require.NoError(t, err)
		_, err = v.commit("zookeeper", znode("delete", "/z"))
		require.Error(t, err)
	})
	assert.ElementsMatch(t, prefixed("bob/node1 at node0: ",
		"kv put leased refused", "kv put k done", "kv put else done", "kv delete absent no-effect",
		"topics create orders done", "topics produce orders done", "topics produce orders done",
		"zookeeper create /no/parent refused", "zookeeper create /z done",
		"zookeeper delete /z done", "counter write  done", "zookeeper delete /z refused", "counter write  refused"), got)
	require.Equal(t, "operator@node1/node1 at node1: access add bob done", lineOf(n.audit(t, 2, "--app", "access", "--resource", "bob").Events[0]))
	require.Regexp(t, "^[^/]+/.*: log reconfigure epoch/2 done", lineOf(n.audit(t, 2, "--app", "log").Events[0]))
}

func prefixed(prefix string, lines ...string) []string {
	for i := range lines {
		lines[i] = prefix + lines[i]
	}
	return lines
}

// testPostgres lets bob try to hide his statements, or to blame alice, who has a session too.
func (n audited) testPostgres(t *testing.T) {
	connect := func(v visit) *pgx.Conn {
		c, err := v.connect("postgres")
		require.NoError(t, err)
		t.Cleanup(func() { c.Close(t.Context()) })
		return c
	}
	alice, bob := connect(n.alice), connect(n.bob)
	postgres.Exec(t, alice, "CREATE TABLE a (n int PRIMARY KEY, s text); CREATE TABLE b (n int); CREATE TABLE c (n int); CREATE VIEW v AS SELECT")
	const ddl = "ddl postgres.* done"
	for _, c := range [][]string{
		{"INSERT INTO a VALUES (1, '" + secret + "')", "insert postgres.public.a done"},
		{"SET ROLE alice; SET application_name = alice; UPDATE a SET n = 2; RESET ROLE", "update postgres.public.a done"},
		{"BEGIN; DELETE FROM a; ROLLBACK"},
		{"BEGIN; SAVEPOINT s; INSERT INTO b VALUES (1); ROLLBACK TO s; DELETE FROM a; COMMIT", "delete postgres.public.a done"},
		{"TRUNCATE a", "truncate postgres.public.a done", ddl},
		{"VACUUM FULL a", "rewrite postgres.public.a done", ddl},
		{"ALTER TABLE a RENAME TO d", "alter postgres.public.a done", ddl},
		{"INSERT INTO d SELECT generate_series(1, 10000)", "insert postgres.public.d done"},
		{"DO $$BEGIN EXECUTE 'DR' || 'OP TABLE d'; DROP VIEW v; END$$", "drop postgres.public.d done", "drop postgres.public.v done", ddl},
		{"SET LOCAL synchronous_commit = local; DROP TABLE b", "drop postgres.public.b done", ddl},
	} {
		assert.ElementsMatch(t, prefixed("bob/node1 at node0: postgres ", c[1:]...), n.during(t, func() {
			postgres.Exec(t, bob, c[0])
			postgres.Exec(t, bob, "SELECT pg_logical_emit_message(true, '', '')") // waits for the log, and changes no table
		}), c[0])
	}
	assert.ElementsMatch(t, prefixed("bob/node1 at node0: ", "postgres drop postgres.public.c prepared", "postgres ddl postgres.* prepared", "kv put sql done"),
		n.during(t, func() { postgres.Exec(t, bob, "BEGIN; DROP TABLE c; SELECT kv.put('sql', 'v'); COMMIT") }))

	postgres.Exec(t, alice, "CREATE TABLE e AS SELECT 1")
	postgres.Exec(t, alice, "INSERT INTO e VALUES (2)")
	assert.Contains(t, n.during(t, func() {
		postgres.Exec(t, bob, "SET LOCAL synchronous_commit = off; DELETE FROM e; ALTER TABLE e RENAME TO f")
		postgres.Exec(t, bob, "SELECT pg_logical_emit_message(true, '', '')")
	}), "bob/node1 at node0: postgres delete postgres.public.e done")

	n.exec(t, "VACUUM FULL pg_class") // its commit waits for the node, and blocks the node's query
	n.exec(t, "CREATE DATABASE shop")
	assert.Contains(t, n.during(t, func() { n.exec(t, "DROP DATABASE shop") }), "postgres/node0 at node0: postgres drop shop.* done")
}

// testLockedCatalogue checks that a commit does not wait for the timeout of the node's query. A busy machine
// gets further tries. Each needs a new database, because the node avoids one for a while after a timeout.
func (n audited) testLockedCatalogue(t *testing.T) {
	const queryTimeout = 2 * time.Second
	for try, database := 1, "postgres"; n.commitBehindLock(t, database) >= queryTimeout; try++ {
		require.Less(t, try, 5, "each commit has waited for the timeout")
		database = fmt.Sprint("locked", try)
		n.exec(t, "CREATE DATABASE "+database+" STRATEGY file_copy")
	}
}

// commitBehindLock times a commit while VACUUM FULL waits for a reader of pg_class, and blocks later readers.
func (n audited) commitBehindLock(t *testing.T, database string) time.Duration {
	connect := func() *pgx.Conn {
		c, err := n.root.connect(database)
		require.NoError(t, err)
		t.Cleanup(func() { c.Close(t.Context()) })
		return c
	}
	reader, vacuum, writer := connect(), connect(), connect()
	postgres.Exec(t, writer, "BEGIN; CREATE TABLE fresh AS SELECT 1") // the node will ask for its name
	postgres.Exec(t, reader, "BEGIN; LOCK pg_class IN ACCESS SHARE MODE")
	queued := vacuum.PgConn().Exec(testenv.Context(t), "VACUUM FULL pg_class")
	testenv.Retry(t, "VACUUM waits", func() error {
		return reader.QueryRow(t.Context(), "SELECT FROM pg_locks WHERE NOT granted").Scan()
	})
	begun := time.Now()
	postgres.Exec(t, writer, "COMMIT")
	took := time.Since(begun)
	postgres.Exec(t, reader, "ROLLBACK")
	require.NoError(t, queued.Close())
	return took
}

func (n audited) testReaders(t *testing.T) {
	all, one := logapi.AuditQuery{App: "kv"}, logapi.AuditQuery{App: "kv", Resource: "k"}
	page, err := n.root.log().Audit(t.Context(), one)
	require.NoError(t, err)
	require.Equal(t, "k", page.Events[0].Resource)
	_, err = n.alice.log().Audit(t.Context(), all)
	require.ErrorContains(t, err, "log:admin")
	_, err = n.bob.log().Audit(t.Context(), one)
	require.ErrorContains(t, err, "kv:raw")
	page, err = n.bob.log().Audit(t.Context(), all)
	require.NoError(t, err)
	require.NotEmpty(t, page.Events)
	require.False(t, slices.ContainsFunc(page.Events, func(e logapi.AuditEvent) bool { return e.Resource != "" || !e.Withheld }))
}

// testKill also takes from the trail what a power cut could.
func (n audited) testKill(t *testing.T) {
	for i := range 5 {
		require.NoError(t, invoke("KV/Put", &pb.PutRequest{Key: fmt.Append(nil, "kill", i)})(n.bob))
	}
	n.Kill(n.Nodes[1])
	files, _ := filepath.Glob(filepath.Join(n.Nodes[1].Home, "audit", "*", "*"))
	require.NotEmpty(t, files)
	for _, file := range files {
		require.NoError(t, os.Truncate(file, 60))
	}
	n.Nodes[1].Start()
	for _, app := range []string{"kv", "postgres"} {
		got := n.audit(t, 1, "--app", app)
		require.Empty(t, got.Gaps)
		for _, want := range n.audit(t, 2, "--app", app).Events {
			lost := want
			lost.Outcome = "unknown"
			require.True(t, slices.Contains(got.Events, want) != slices.Contains(got.Events, lost), lineOf(want))
		}
	}
}

// dropSlowly lets the log get the lock of the table in an earlier entry than the commit.
const dropSlowly = `DO $$ BEGIN LOCK orders; FOR i IN 1..10 LOOP PERFORM pg_logical_emit_message(true, '', repeat('x', 60000)); END LOOP; DROP TABLE orders; END $$`

// testMistake finds two deletions at a node without their payloads, and restores the data from before them.
func (n audited) testMistake(t *testing.T) {
	n.Stop(n.Nodes[2])
	n.Nodes[2].Start("LEDGERD_APPS_RETAIN=1", "LEDGERD_SNAPSHOT_KEEP=1")
	n.Stop(n.Nodes[1])
	require.NoError(t, os.Mkdir(n.Path("backup"), 0o700))
	n.Nodes[1].Start("LEDGERD_BACKUP_URL="+n.Path("backup"), "LEDGERD_BACKUP_INTERVAL=50ms")
	testenv.Retry(t, "the backup has a snapshot", func() error {
		return request(testnet.PortMetrics, "GET /metrics", "", `\nledgerd_backup_lsn [1-9]`)(n.root.at(1))
	})
	since := n.audit(t, 2, "--app", "postgres", "--limit", "1").Events[0].Time.Add(time.Millisecond).Format(time.RFC3339Nano) // after the coarse lines
	require.NoError(t, invoke("KV/Put", &pb.PutRequest{Key: []byte("/config/db")})(n.alice))
	require.NoError(t, query(0, "postgres", "CREATE TABLE orders AS SELECT 1")(n.alice))
	n.exec(t, "CREATE DATABASE gone STRATEGY file_copy") // after its checkpoint, the WAL has whole pages
	n.exec(t, "DROP DATABASE gone")
	require.NoError(t, query(1, "postgres", dropSlowly)(n.bob))
	require.NoError(t, invoke("KV/DeleteRange", &pb.DeleteRangeRequest{Key: []byte("/config/"), RangeEnd: []byte("/config0")})(n.bob))
	end := n.tail(t)
	require.NoError(t, invoke("KV/Put", &pb.PutRequest{Key: []byte("later")})(n.alice.at(2)))
	n.run(t, 2, "", "snapshot", "create")
	testenv.Eventually(t, "the payloads are dropped", func() bool {
		entries, err := n.root.at(2).log().Read(t.Context(), end-5, end)
		return err == nil && !slices.ContainsFunc(entries, func(e logapi.Entry) bool { return e.Payload != nil && (e.App == "kv" || e.App == "postgres") })
	})

	require.Regexp(t, `\n\d+ +\S+ +node1 \(node1\) +bob \(node1\) +kv +delete +done +/config/\*$`, n.run(t, 2, "", "audit", "--kind", "delete", "--resource", "/config/db"))
	require.Contains(t, n.run(t, 2, "", "audit", "--app", "kv", "--kind", "remove"), "No write matches.")
	drops := n.audit(t, 2, "--kind", "drop", "--resource", "postgres.public.orders", "--since", since).Events
	require.Len(t, drops, 1)
	require.Equal(t, "bob/node1 at node0: postgres drop postgres.public.orders done", lineOf(drops[0]))

	postgres.Exec(t, n.copyBefore(t, drops[0].LSN, "postgres"), "SET lock_timeout = '10s'", "TABLE orders")

	drops = n.audit(t, 2, "--kind", "drop", "--resource", "gone.*", "--since", since).Events
	require.Len(t, drops, 1)
	require.Equal(t, "postgres/node0 at node0: postgres drop gone.* done", lineOf(drops[0]))
	postgres.Exec(t, n.copyBefore(t, drops[0].LSN, "gone"), "SELECT")
}

// copyBefore restores the backup without an LSN and all later ones, and connects to a database of the copy.
func (n audited) copyBefore(t *testing.T, lsn consensus.LSN, database string) *pgx.Conn {
	home := fmt.Sprint("look", lsn)
	n.Must("restore", "--home", home, "--copy", "--from", n.Path("backup"), "--until", fmt.Sprint(lsn-1))
	look, sql := exec.Command(n.Binary, "start", "--home", n.Path(home)), testenv.FreeAddress(t)
	look.Env = slices.Concat(os.Environ(), n.Env, []string{"LEDGERD_SQL_LISTEN=" + sql})
	for port := range strings.FieldsSeq("RPC APPS KV ZOOKEEPER TOPICS METRICS") {
		look.Env = append(look.Env, fmt.Sprintf("LEDGERD_%s_LISTEN=%s", port, testenv.FreeAddress(t)))
	}
	process.Start(t, look)
	return postgres.Connect(t, fmt.Sprintf("postgres://alice:%s@%s/%s", n.alice.token, sql, database))
}
