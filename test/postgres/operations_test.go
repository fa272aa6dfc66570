package postgres

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"ledgerd/rpc/logapi"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// requireCode demands an error of PostgreSQL's protocol.
func requireCode(t *testing.T, err error, code, text string) {
	t.Helper()
	var refusal *pgconn.PgError
	require.ErrorAs(t, err, &refusal)
	require.Equal(t, code, refusal.Code, refusal.Message)
	require.Contains(t, refusal.Message+refusal.Hint, text)
}

// fillWAL passes two segments of WAL and a checkpoint, so that the nodes trim the first image.
const fillWAL = "SELECT pg_logical_emit_message(true, 'test', ''), pg_switch_wal(); CHECKPOINT"

// TestOperations does to one network what the guide tells operators to do. Each step needs the
// steps before it.
func TestOperations(t *testing.T) {
	t.Parallel()
	r := newRig(t, []string{"LEDGERD_POSTGRES_SETTINGS=checkpoint_timeout=30s"}, "--observers", "1")
	r.exec(t, 0, "CREATE TABLE IF NOT EXISTS items AS SELECT g AS id, md5(g::text) FROM generate_series(1, 20000) g")
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"clients", r.testClients},
		{"superuser", r.testSuperuser},
		{"writers", r.testWriters},
		{"join", r.testJoin},
		{"damage", r.testDamage},
		{"recover", r.testRecover},
	} {
		if !t.Run(step.name, step.run) {
			return
		}
	}
}

const hasItems = "(SELECT count(md5) FROM items) = 20000"

func (r *rig) testClients(t *testing.T) {
	other := (r.writer(t) + 1) % 3
	c := postgres.Connect(t, r.url(other))
	postgres.Exec(t, c, "CREATE ROLE anna LOGIN PASSWORD 'right'")
	login := func(user string) error {
		return once(t.Context(), strings.Replace(r.url(other), "postgres@", user+"@", 1), "SELECT")
	}
	require.NoError(t, login("anna:right"))
	requireCode(t, login("anna:wrong"), "28P01", "anna")
	requireCode(t, login("ledgerd"), "28000", "for the node itself")
	for _, kind := range []string{"true", "database"} {
		requireCode(t, once(t.Context(), r.url(other)+"&replication="+kind, "IDENTIFY_SYSTEM"), "0A000", "physical replication")
	}
	requireCode(t, once(t.Context(), postgres.URL(r.SQL[other], "nowhere"), "SELECT"), "3D000", "nowhere")
	_, err := c.Exec(t.Context(), "CREATE DATABASE ledger")
	requireCode(t, err, "42P04", "ledger")

	postgres.Exec(t, c, "CREATE ROLE log LOGIN SUPERUSER")
	for _, role := range []string{"postgres", "log"} { // the names of schemas of the database ledger
		own := postgres.Connect(t, strings.Replace(r.url(other), "postgres@", role+"@", 1))
		require.Equal(t, "public", postgres.Value[string](t, own, "SELECT current_schema::text"))
	}

	r.settle(t)
	for i := range 3 { // also the writer's node has a read-only server
		requireCode(t, once(t.Context(), postgres.Standby(r.url(i)), "DELETE FROM items"), "25006", "read-only")
	}
	for _, url := range []string{r.url(other), postgres.Standby(r.url(other))} {
		sleeper := postgres.Connect(t, url)
		ended := make(chan error, 1)
		go func() { _, err := sleeper.Exec(t.Context(), "SELECT pg_sleep(600)"); ended <- err }()
		testenv.Eventually(t, "the statement is cancelled", func() bool {
			require.NoError(t, sleeper.PgConn().CancelRequest(t.Context()))
			return len(ended) > 0
		})
		requireCode(t, <-ended, "57014", "user request")
	}

	for _, junk := range []string{"GET / HTTP/1.1\r\n\r\n", "\x00\x00\x00\x04", "\x00\x00\x00\x09\x00\x03\x00\x00x", "\x00\x00\x00\x0c\x04\xd2\x16\x2e1234"} {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", r.SQL[other])
		require.NoError(t, err)
		_, err = io.WriteString(conn, junk)
		require.NoError(t, err)
		_, _ = io.Copy(io.Discard, conn) // the node hangs up, perhaps with a reset
		conn.Close()
	}
	postgres.Exec(t, c, "SELECT")
}

// testSuperuser: a superuser can neither stop the wait for the log nor write WAL that a standby
// cannot replay, nor take a standby out for good.
func (r *rig) testSuperuser(t *testing.T) {
	c := postgres.Connect(t, r.url(r.writer(t)))
	postgres.Exec(t, c, "ALTER SYSTEM SET synchronous_standby_names = ''", "ALTER SYSTEM SET synchronous_commit = off", "ALTER SYSTEM SET fsync = off",
		"ALTER SYSTEM SET work_mem = '5MB'", "ALTER SYSTEM SET shared_preload_libraries = 'missing'", "SELECT pg_reload_conf()")
	testenv.Eventually(t, "the server has read its settings", func() bool { return postgres.Value[string](t, c, "SHOW work_mem") == "5MB" })
	require.Equal(t, "ledgerd on on", postgres.Value[string](t, c,
		"SELECT concat_ws(' ', current_setting('synchronous_standby_names'), current_setting('synchronous_commit'), current_setting('fsync'))"))
	postgres.Exec(t, c, "SET allow_in_place_tablespaces = on")
	_, err := c.Exec(t.Context(), "CREATE TABLESPACE elsewhere LOCATION ''")
	requireCode(t, err, "42501", "pg_tblspc")

	standby := (r.writer(t) + 1) % 3
	postgres.Exec(t, postgres.Connect(t, postgres.Standby(r.url(standby))), "SELECT pg_promote(false)")
	r.Nodes[standby].AwaitMessage(t, "has promoted the standby")
	r.settle(t)
}

// testWriters: the writer hands over when the administrators name another one, and its node then
// authenticates nobody.
func (r *rig) testWriters(t *testing.T) {
	old := r.writer(t)
	next := (old + 1) % 3
	_, stderr, code := process.Run(t, process.Binary(t), r.Nodes[0].Reconfiguration("--app-param", "postgres.writers=nobody")...)
	require.NotZero(t, code)
	require.Contains(t, stderr, "names no member")

	r.In(t).Reconfigure("--app-param", fmt.Sprint("postgres.writers=node", next))
	testenv.Eventually(t, "the named member writes", func() bool { return r.Writer(t, next) == next })
	r.awaitTrimmed(t, next)
	requireCode(t, once(t.Context(), r.url(old), "SELECT"), "28P01", "postgres")
	r.In(t).Reconfigure("--app-param", "postgres.writers=")
	r.settle(t)
}

// testJoin: a node joins by a snapshot with a copy of a server. It cannot become a member with
// another version of PostgreSQL.
func (r *rig) testJoin(t *testing.T) {
	writer := r.writer(t)
	r.exec(t, writer, "ALTER ROLE anna SUPERUSER") // an observer cannot authenticate postgres
	r.awaitTrimmed(t, writer)
	makeSnapshot(t, r.Nodes[writer].Node, testenv.Timeout)
	require.NoError(t, os.RemoveAll(filepath.Join(r.Nodes[3].Home, "data")))
	r.Nodes[3].Start("LEDGERD_NODE_JOIN=snapshot")
	r.Nodes[3].AwaitMessage(t, "joined by a snapshot")
	r.exec(t, 3, "CREATE TABLE IF NOT EXISTS joined ()")
	r.expect(t, 3, hasItems+" AND to_regclass('joined') IS NOT NULL")
	require.NotContains(t, r.Nodes[3].Stderr(), "copying the writer's")
	r.Nodes[3].Terminate(t)

	other := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(other, "postgres"), []byte("#!/bin/sh\necho 'postgres (PostgreSQL) 99.1'\n"), 0o700))
	r.Nodes[3].Start("LEDGERD_POSTGRES_BIN=" + other)
	r.exec(t, 3, "SELECT") // its clients still reach the writer
	host, port, _ := net.SplitHostPort(r.Addresses(testnet.PortPeer)[3])
	member := strings.TrimSpace(ledgerd(t, "card", "--home", r.Nodes[3].Home, "--host", host, "--port", port))
	_, stderr, code := process.Run(t, process.Binary(t), r.Nodes[0].Reconfiguration("--add", member)...)
	require.NotZero(t, code)
	require.Contains(t, stderr, "found version 99")
	r.Nodes[3].Terminate(t)
}

// awaitTrimmed waits until a node has trimmed the first image and the WAL after it.
func (r *rig) awaitTrimmed(t *testing.T, i int) {
	r.exec(t, i, fillWAL+"; SELECT pg_logical_emit_message(true, 'test', '')") // so the log has the whole segment
	testenv.Eventually(t, "the node trims its WAL", func() bool { return r.metric(t, i, "ledgerd_postgres_stored_wal_bytes") < 16<<20 })
}

func (r *rig) metric(t *testing.T, i int, name string) (value float64) {
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+r.Addresses(testnet.PortMetrics)[i]+"/metrics", nil)
	require.NoError(t, err)
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	_, rest, _ := strings.Cut(string(text), "\n"+name+" ")
	_, err = fmt.Sscan(rest, &value)
	require.NoError(t, err, name)
	return value
}

func overwrite(t *testing.T, name string, offset int64) {
	f, err := os.OpenFile(name, os.O_WRONLY, 0)
	require.NoError(t, err)
	_, err = f.WriteAt(bytes.Repeat([]byte{0xA5}, 256), offset)
	require.NoError(t, errors.Join(err, f.Close()))
}

// testDamage: a damaged page is an error and no wrong row, and the guide's remedy works. A node mends
// damaged WAL files and a damaged control file by itself.
func (r *rig) testDamage(t *testing.T) {
	victim := r.writer(t)
	data := filepath.Join(postgres.ServerHome(t, r.Nodes[victim].Home), "data")
	table := postgres.Value[string](t, postgres.Connect(t, r.url(victim)), "SELECT pg_relation_filepath('items')")
	r.Nodes[victim].Terminate(t)
	overwrite(t, filepath.Join(data, table), 3*8192+4000)
	files, _ := filepath.Glob(filepath.Join(data, "pg_wal", strings.Repeat("?", 24)))
	for _, name := range files {
		overwrite(t, name, 0)
	}
	r.exec(t, (victim+1)%3, "CREATE TABLE IF NOT EXISTS later ()")
	r.Nodes[victim].Start()
	r.expect(t, victim, "to_regclass('later') IS NOT NULL")
	requireCode(t, once(t.Context(), postgres.Standby(r.url(victim)), "SELECT count(md5) FROM items"), "XX001", "invalid page")
	r.Nodes[victim].AwaitMessage(t, "page verification failed")

	r.Nodes[victim].Terminate(t)
	require.NoError(t, os.RemoveAll(data))
	r.Nodes[victim].Start()
	r.expect(t, victim, hasItems)
	r.Nodes[victim].AwaitMessage(t, "copying the writer's")

	if testenv.Long() { // the node first tries three times
		r.Nodes[victim].Terminate(t)
		overwrite(t, filepath.Join(data, "global", "pg_control"), 0)
		r.Nodes[victim].Start()
		r.expect(t, victim, hasItems)
	}
}

// testRecover: the only survivor goes on after `log recover`, and `verify` agrees with its state.
func (r *rig) testRecover(t *testing.T) {
	r.settle(t)
	survivor := (r.writer(t) + 1) % 3
	home := r.Nodes[survivor].Home
	for i := range 3 {
		r.Nodes[(survivor+1+i)%3].Kill() // the survivor comes last
		time.Sleep(200 * time.Millisecond)
	}
	require.Regexp(t, `(?s)postgres.*equal`, ledgerd(t, "verify", "--home", home))
	_, apply := r.In(t).Propose(r.Nodes[survivor].RecoveryStatus()...)
	ledgerd(t, apply(r.Nodes[survivor], "--yes")...)
	r.Nodes[survivor].Start()
	r.exec(t, survivor, "DO $$ BEGIN ASSERT "+hasItems+"; END $$; CREATE TABLE IF NOT EXISTS recovered ()")
}

// TestIdle: a network without clients appends nothing, once PostgreSQL has made its last checkpoint.
func TestIdle(t *testing.T) {
	testenv.Shard(t, "postgres")
	r := newRig(t, []string{"LEDGERD_POSTGRES_SETTINGS=checkpoint_timeout=30s,autovacuum_naptime=5s"})
	r.settle(t)
	c := postgres.Connect(t, postgres.URL(r.SQL[0], "ledger"))
	entries := func() int {
		return postgres.Value[int](t, c, "SELECT count(*) FROM log.entries WHERE application = 'postgres'")
	}
	time.Sleep(90 * time.Second)
	before := entries()
	time.Sleep(65 * time.Second) // two more checkpoints would be due
	require.Equal(t, before, entries())
}

// TestSingleNode uses `ledgerd dev` through its life: first without PostgreSQL, then after stops and
// kills, and with passwords and TLS.
func TestSingleNode(t *testing.T) {
	t.Parallel()
	postgres.Program(t, "postgres")
	home, address := filepath.Join(t.TempDir(), "dev"), testenv.FreeAddress(t) // the server's user cannot enter the directory
	url := postgres.URL(address, "postgres")
	start := func(home string, env ...string) *process.Node {
		cmd := exec.Command(process.Binary(t), "dev", "--datadir", home, "--http", "127.0.0.1:0", "--kv", "", "--sql", address, "--silent")
		cmd.Env = append(os.Environ(), env...)
		return process.Start(t, cmd)
	}
	counts := func() []int {
		return postgres.Value[[]int](t, postgres.Connect(t, url), "SELECT ARRAY[(SELECT count(*) FROM logged), (SELECT count(*) FROM scratch)]")
	}

	node := start(home, "LEDGERD_POSTGRES_BIN="+t.TempDir())
	require.NoError(t, once(t.Context(), postgres.URL(address, "ledger"), "SELECT * FROM chain.blocks"))
	requireCode(t, once(t.Context(), postgres.URL(address, "ledger"), "CREATE TABLE t (x int)"), "0A000", " install postgresql")
	requireCode(t, once(t.Context(), url, "SELECT"), "0A000", " install postgresql")
	node.Terminate(t)

	node = start(filepath.Join(t.TempDir(), "broken"), "LEDGERD_POSTGRES_USER=root")
	testenv.Eventually(t, "the node says that its server fails", func() bool {
		asking, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.Error(t, once(asking, url, "SELECT"))
		var status logapi.Status
		require.NoError(t, node.Client.Client().Call(&status, "log_status"))
		return slices.ContainsFunc(status.Apps, func(a logapi.App) bool { return strings.Contains(a.Problem, "the server does not run") })
	})
	node.Terminate(t)

	node = start(home)
	c := postgres.Connect(t, url)
	postgres.Exec(t, c, "CREATE TABLE logged AS SELECT 1 AS n", "CREATE UNLOGGED TABLE scratch AS SELECT 1", "CREATE ROLE anna LOGIN PASSWORD 'right'")
	server := postgres.Processes(t, home)
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", server[0]))
	require.NoError(t, err)
	require.NotContains(t, string(status), "Uid:\t0\t")
	node.Terminate(t)
	awaitEnd(t, server)

	node = start(home)
	require.Equal(t, []int{1, 1}, counts(), "a clean stop keeps unlogged tables")
	postgres.Exec(t, postgres.Connect(t, url), "INSERT INTO logged VALUES (2)")
	server = postgres.Processes(t, home)
	postgres.Signal(syscall.SIGSTOP, server[0])
	node.Kill()
	awaitEnd(t, server)

	cert, key := testenv.NewAuthority(t).Issue("node")
	start(home, "LEDGERD_SQL_CERT="+cert, "LEDGERD_SQL_KEY="+key, "LEDGERD_SQL_REQUIRE_TLS=true")
	login := func(user, mode string) error {
		ctx, cancel := context.WithTimeout(t.Context(), testenv.Timeout)
		defer cancel()
		c, err := pgx.Connect(ctx, fmt.Sprintf("postgres://%s@%s/postgres?sslmode=%s", user, address, mode))
		if err == nil {
			err = c.Close(ctx)
		}
		return err
	}
	require.NoError(t, login("postgres", "require"))
	require.NoError(t, login("anna:right", "require"))
	require.NoError(t, login("anna:right", "require&sslnegotiation=direct"))
	requireCode(t, login("postgres", "disable"), "28000", "TLS")
	for _, user := range []string{"anna", "anna:wrong"} {
		requireCode(t, login(user, "require"), "28P01", "password authentication failed")
	}
	rows := postgres.Run(t, "psql", "-Atc", "SELECT count(*) FROM logged", fmt.Sprintf("postgres://postgres@%s/postgres?sslmode=require", address))
	require.Equal(t, "2\n", rows)
}

// TestBackup makes a snapshot of a single node after a kill, and starts another node from it.
func TestBackup(t *testing.T) {
	t.Parallel()
	postgres.Program(t, "postgres")
	dir, address := t.TempDir(), testenv.FreeAddress(t)
	home, restored, snapshot := filepath.Join(dir, "node"), filepath.Join(dir, "restored"), filepath.Join(dir, "snapshot")
	start := func(home string) (*process.Node, *pgx.Conn) {
		cmd := exec.Command(process.Binary(t), "start", "--home", home)
		cmd.Env = append(os.Environ(), "LEDGERD_SQL_LISTEN="+address, "LEDGERD_SQL_TRUST_LOCAL=true", "LEDGERD_RPC_LISTEN=127.0.0.1:0", "LEDGERD_METRICS_LISTEN=127.0.0.1:0")
		node, err := process.Spawn(t, nil, cmd, testenv.Timeout)
		require.NoError(t, err)
		return node, postgres.Connect(t, postgres.URL(address, "postgres"))
	}
	ledgerd(t, "init", "--home", home, "--chain=false", "--apps", "postgres")
	node, c := start(home)
	postgres.Exec(t, c, "CREATE TABLE items AS SELECT generate_series(1, 1000)", fillWAL)
	time.Sleep(2 * time.Second) // the node trims the first image, so the snapshot needs the server's files
	postgres.Exec(t, c, "INSERT INTO items VALUES (0)")
	node.Kill()

	ledgerd(t, "snapshot", "create", "--home", home, "--out", snapshot)
	ledgerd(t, "init", "--home", restored, "--genesis", filepath.Join(home, "genesis.json"))
	ledgerd(t, "snapshot", "restore", "--home", restored, snapshot)
	_, c = start(restored)
	postgres.Exec(t, c, "INSERT INTO items VALUES (0)")
	require.Equal(t, 1002, postgres.Value[int](t, c, "SELECT count(*) FROM items"))
}

// TestLeftOut: a node that does not run PostgreSQL must not say that its databases do not exist.
func TestLeftOut(t *testing.T) {
	t.Parallel()
	n := postgres.InitNetwork(t, process.Binary(t))
	n.Nodes[0].Start("--without", "postgres")
	requireCode(t, once(t.Context(), postgres.URL(n.SQL[0], "postgres"), "SELECT"), "57P03", "does not run on this node")
}
