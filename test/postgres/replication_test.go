package postgres

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus/wait"
	"ledgerd/test/internal/guide"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

const logicalSettings = "LEDGERD_POSTGRES_SETTINGS=wal_level=logical,max_wal_size=32MB,min_wal_size=32MB"

// everyMember returns a URL with the hosts of the three members.
func (r *rig) everyMember(database string) string {
	return postgres.URL(strings.Join(r.SQL[:3], ","), database)
}

func awaitTrue(t *testing.T, c *pgx.Conn, condition string, args ...any) {
	t.Helper()
	testenv.Eventually(t, condition, func() bool { return postgres.Value[bool](t, c, "SELECT ("+condition+") IS TRUE", args...) })
}

// replaceWriter ends the writer's node, and starts it again when another member writes.
func (r *rig) replaceWriter(t *testing.T, end func(...*process.Replica)) {
	t.Helper()
	old := r.writer(t)
	begun := time.Now()
	end(r.Nodes[old])
	r.exec(t, (old+1)%3, "SELECT pg_logical_emit_message(true, 'test', '')")
	t.Logf("the writer after node %d commits after %v", old, time.Since(begun))
	r.Start(r.Nodes[old])
	r.settle(t)
}

// recycleWAL fills some files of WAL, and lets all servers delete those that they do not need.
func (r *rig) recycleWAL(t *testing.T, files int) {
	t.Helper()
	c := postgres.Connect(t, r.url(0))
	for range files {
		postgres.Exec(t, c, "SELECT pg_switch_wal()", "CHECKPOINT")
		r.settle(t)
	}
	for i := range 3 {
		postgres.Exec(t, postgres.Connect(t, postgres.Standby(r.url(i))), "CHECKPOINT")
	}
}

// keepInserting inserts rows into the table orders. stop returns the acknowledged ids.
func keepInserting(t *testing.T, url string) (stop func() []int) {
	ctx, cancel := context.WithCancel(t.Context())
	var ids []int
	var inserting sync.WaitGroup
	inserting.Go(func() {
		for wait.Sleep(ctx, 100*time.Millisecond) == nil {
			c, err := pgx.Connect(ctx, url)
			if err != nil {
				continue
			}
			for id := 0; c.QueryRow(ctx, "INSERT INTO orders DEFAULT VALUES RETURNING id").Scan(&id) == nil; _ = wait.Sleep(ctx, 20*time.Millisecond) {
				ids = append(ids, id)
			}
			_ = c.Close(ctx)
		}
	})
	t.Cleanup(inserting.Wait)
	return func() []int { cancel(); inserting.Wait(); return ids }
}

const (
	makeOrders = "CREATE TABLE orders (id serial PRIMARY KEY)"
	allOrders  = "ARRAY(SELECT id FROM orders ORDER BY id)"
)

// startSubscriber makes the table orders, and returns a plain server that follows it.
func (r *rig) startSubscriber(t *testing.T) *pgx.Conn {
	postgres.Exec(t, postgres.Connect(t, r.url(r.writer(t))), makeOrders, "INSERT INTO orders VALUES (0)", "CREATE PUBLICATION p FOR TABLE orders",
		"DO $$ BEGIN ASSERT 'ledgerd_xmin' IN (SELECT slot_name FROM pg_replication_slots) AND current_setting('wal_sender_timeout') = '1min'; END $$")
	c := postgres.Connect(t, postgres.URL(postgres.StartServer(t, "wal_retrieve_retry_interval=500ms").Address, "postgres"))
	postgres.Exec(t, c, makeOrders, fmt.Sprintf("CREATE SUBSCRIPTION s CONNECTION '%s' PUBLICATION p", r.everyMember("postgres")))
	awaitTrue(t, c, "SELECT every(srsubstate = 'r') FROM pg_subscription_rel")
	return c
}

// TestReplicationToConsumers: a subscriber and Debezium get exactly the committed rows.
func TestReplicationToConsumers(t *testing.T) {
	testenv.Shard(t, "replication")
	r := newRig(t, []string{logicalSettings}, "--observers", "1")
	subscriber := r.startSubscriber(t)
	postgres.Exec(t, postgres.Connect(t, r.url(0)), "CREATE ROLE anna LOGIN REPLICATION PASSWORD 'right'", "GRANT SELECT ON orders TO anna")
	r.Start(r.Nodes[3]) // Debezium takes only one host
	r.exec(t, 3, "SELECT")
	host, port, _ := strings.Cut(r.SQL[3], ":")
	jars := testenv.Need(t, process.Bin(t, "debezium"))
	debezium := process.Launch(t, nil, exec.CommandContext(t.Context(), testenv.Need(t, "java"), "-XX:TieredStopAtLevel=1", "-cp", jars+"/*", "programs/debezium/Changes.java", fmt.Sprintf(`
		name=orders
		topic.prefix=shop
		connector.class=io.debezium.connector.postgresql.PostgresConnector
		plugin.name=pgoutput
		database.hostname=%s
		database.port=%s
		database.user=anna
		database.password=right
		database.dbname=postgres
		publication.name=p
		table.include.list=public.orders
		converter.schemas.enable=false
		offset.flush.interval.ms=500
		offset.storage.file.filename=%s/offsets`, host, port, t.TempDir())))
	key := func(id int) string { return fmt.Sprintf(`{"id":%d}`, id) }
	debezium.AwaitMessage(t, key(0))
	catchUp := func() {
		last := postgres.Value[int](t, postgres.Connect(t, r.url(0)), "INSERT INTO orders DEFAULT VALUES RETURNING id")
		debezium.AwaitMessage(t, key(last))
		awaitTrue(t, subscriber, "$1 IN (TABLE orders)", last)
	}

	stop := keepInserting(t, r.everyMember("postgres"))
	for round := range testenv.Full(3, 30) {
		r.recycleWAL(t, 1)
		catchUp()
		r.replaceWriter(t, []func(...*process.Replica){r.Kill, r.Stop}[round%2])
	}
	acknowledged := stop()
	c := postgres.Connect(t, r.url(0))
	postgres.Exec(t, c, "BEGIN; LOCK orders; COMMIT") // waits for an interrupted INSERT
	catchUp()
	committed := postgres.Value[[]int](t, c, "SELECT "+allOrders)
	require.NotEmpty(t, acknowledged)
	require.Empty(t, postgres.Value[[]int](t, c, "SELECT ARRAY(SELECT unnest($1::int[]) EXCEPT TABLE orders)", acknowledged))
	require.Equal(t, committed, postgres.Value[[]int](t, subscriber, "SELECT "+allOrders))
	var seen []int
	for line := range strings.Lines(debezium.Stderr()) {
		var id int
		if _, err := fmt.Sscanf(line, `{"id":%d}`, &id); err == nil {
			seen = append(seen, id)
		}
	}
	require.Equal(t, committed, postgres.Value[[]int](t, c, "SELECT ARRAY(SELECT DISTINCT unnest($1::int[]) ORDER BY 1)", seen))
	t.Logf("%d rows, of which Debezium has repeated %d", len(committed), len(seen)-len(committed))
}

// TestReplicationSlots takes an idle slot through every way in which a server becomes the writer.
func TestReplicationSlots(t *testing.T) {
	testenv.Shard(t, "replication")
	r := newRig(t, []string{logicalSettings, "LEDGERD_POSTGRES_MAX_WAL=192MiB"})
	connect := func() *pgx.Conn { return postgres.Connect(t, r.url(r.writer(t))) }
	const (
		consume  = "SELECT pg_logical_slot_get_changes('idle', NULL, NULL)"
		changes  = "SELECT ARRAY(SELECT data FROM pg_logical_slot_peek_changes('idle', NULL, NULL) WHERE data LIKE 'table public.orders%')"
		mappings = "SELECT ARRAY(SELECT name || md5(pg_read_binary_file('pg_logical/mappings/' || name)) FROM pg_ls_logicalmapdir() ORDER BY 1)"
		names    = "SELECT ARRAY(SELECT slot_name::text FROM pg_replication_slots WHERE slot_name !~ '^ledgerd' ORDER BY 1)"
	)
	r.recycleWAL(t, 1)
	c, first, second := connect(), connect(), connect()
	postgres.Exec(t, c, makeOrders, "SELECT pg_create_logical_replication_slot(name, 'test_decoding') FROM unnest('{idle,dropped}'::name[]) name")
	// The slot restarts within the first transaction, so it needs its snapshot to decode the second.
	postgres.Exec(t, first, "BEGIN", "INSERT INTO orders VALUES (1)", "CHECKPOINT")
	postgres.Exec(t, second, "BEGIN", "INSERT INTO orders VALUES (2)")
	postgres.Exec(t, first, "COMMIT", consume, "CHECKPOINT", consume)
	postgres.Exec(t, second, "COMMIT")
	postgres.Exec(t, c, "ALTER TABLE orders ADD note text; INSERT INTO orders VALUES (3, 'kept'); ALTER TABLE orders DROP note", "VACUUM FULL pg_attribute")
	want, mapped := postgres.Value[[]string](t, c, changes), postgres.Value[[]string](t, c, mappings)
	require.Len(t, want, 2)
	require.NotEmpty(t, mapped)
	r.recycleWAL(t, 2)
	check := func(after string) {
		c = connect()
		postgres.Exec(t, c, "VACUUM pg_attribute")
		require.Subset(t, postgres.Value[[]string](t, c, changes), want, after)
		require.Equal(t, mapped, postgres.Value[[]string](t, c, mappings), after)
		require.Equal(t, []string{"fresh", "idle"}, postgres.Value[[]string](t, c, names), after)
		awaitTrue(t, c, "SELECT count(catalog_xmin) = 2 AND count(DISTINCT catalog_xmin::text) = 1 FROM pg_replication_slots WHERE slot_name IN ('idle', 'ledgerd_xmin')")
	}

	r.replaceWriter(t, func(writer ...*process.Replica) {
		postgres.Exec(t, c, "SELECT pg_create_logical_replication_slot('fresh', 'pgoutput'), pg_drop_replication_slot('dropped')")
		r.Kill(writer...)
	})
	check("a kill")
	for _, standby := range r.Except(r.Nodes[r.writer(t)]) {
		r.Stop(standby)
		require.NoError(t, os.RemoveAll(filepath.Join(postgres.ServerHome(t, standby.Home), "data")))
		r.Start(standby)
		r.settle(t)
	}
	r.replaceWriter(t, r.Stop)
	check("a handover to a new directory")
	for i := range 3 {
		r.expect(t, i, "NOT (pg_is_in_recovery() AND EXISTS (TABLE pg_replication_slots))")
	}
	only := r.writer(t)
	r.Reconfigure("--app-param", fmt.Sprint("postgres.writers=node", only))
	for _, end := range []func(...*process.Replica){r.Kill, r.Stop} {
		end(r.Nodes[only])
		r.Start(r.Nodes[only])
		check("a restart of the only writer")
	}
	r.Reconfigure("--app-param", "postgres.writers=node0,node1,node2")

	for postgres.Value[bool](t, c, "SELECT count(*) > 0 FROM pg_replication_slots WHERE slot_type = 'logical' AND pg_current_wal_lsn() - restart_lsn <= 192 << 20") {
		r.recycleWAL(t, 1)
	}
	awaitTrue(t, c, "SELECT count(*) = 4 AND count(restart_lsn) = 1 AND count(catalog_xmin) = 0 FROM pg_replication_slots")
	r.recycleWAL(t, 1)
	require.Less(t, postgres.Value[int](t, c, "SELECT count(*) FROM pg_ls_waldir() WHERE length(name) = 24"), 6)
	r.replaceWriter(t, r.Stop)
	_, err := connect().Exec(t.Context(), consume)
	requireCode(t, err, "55000", "physical replication slot")
	requireCode(t, once(t.Context(), postgres.Standby(r.url(0))+"&replication=database", ""), "0A000", "only the writer")
	requireCode(t, once(t.Context(), r.url(0)+"&replication=database&application_name=ledgerd", ""), "42939", "for the node itself")

	postgres.Exec(t, connect(), "SELECT pg_drop_replication_slot('idle'), pg_create_logical_replication_slot('idle', 'test_decoding')")
	for _, standby := range r.Except(r.Nodes[r.writer(t)]) {
		r.Stop(standby)
		standby.Start("LEDGERD_POSTGRES_SETTINGS=wal_level=replica")
		r.settle(t)
	}
	r.replaceWriter(t, r.Stop)
	awaitTrue(t, connect(), "SELECT slot_type = 'physical' FROM pg_replication_slots WHERE slot_name = 'idle'")
}

// TestReplicationSlotInSnapshot: the snapshot of a running node has the WAL of a slot that lags.
func TestReplicationSlotInSnapshot(t *testing.T) {
	testenv.Shard(t, "replication")
	dir, address := postgres.TempDir(t), testenv.FreeAddress(t)
	home, restored, snapshot := filepath.Join(dir, "node"), filepath.Join(dir, "restored"), filepath.Join(dir, "snapshot")
	t.Setenv("LEDGERD_RPC_LISTEN", testenv.FreeAddress(t))
	start := func(home string) (*process.Node, *pgx.Conn) {
		cmd := exec.Command(process.Binary(t), "start", "--home", home)
		cmd.Env = append(os.Environ(), logicalSettings, "LEDGERD_SQL_LISTEN="+address, "LEDGERD_SQL_TRUST_LOCAL=true", "LEDGERD_METRICS_LISTEN=127.0.0.1:0")
		node, err := process.Spawn(t, nil, cmd, testenv.Timeout)
		require.NoError(t, err)
		return node, postgres.Connect(t, postgres.URL(address, "postgres"))
	}
	ledgerd(t, "init", "--home", home, "--chain=false", "--apps", "postgres")
	node, c := start(home)
	postgres.Exec(t, c, makeOrders, fillWAL, "SELECT pg_create_logical_replication_slot('idle', 'test_decoding')", "INSERT INTO orders VALUES (1)", fillWAL)
	ledgerd(t, "snapshot", "create", "--home", home, "--out", snapshot)
	node.Kill()

	ledgerd(t, "init", "--home", restored, "--genesis", filepath.Join(home, "genesis.json"))
	ledgerd(t, "snapshot", "restore", "--home", restored, snapshot)
	_, c = start(restored)
	require.Equal(t, 1, postgres.Value[int](t, c, "SELECT count(*) FROM pg_logical_slot_get_changes('idle', NULL, NULL) WHERE data LIKE 'table public.orders%'"))
}

// TestReplicationWithoutQuorum lets a writer commit rows that the log never gets. Its consumers must
// not see them, and its publisher must send them again.
func TestReplicationWithoutQuorum(t *testing.T) {
	testenv.Shard(t, "replication")
	for _, unconfined := range []bool{false, true} {
		t.Run(fmt.Sprint("unconfined=", unconfined), func(t *testing.T) {
			source := postgres.StartServer(t, "wal_level=logical").Address
			publisher := postgres.Connect(t, postgres.URL(source, "postgres"))
			postgres.Exec(t, publisher, "CREATE TABLE imported (n int)", "CREATE PUBLICATION p FOR ALL TABLES")
			r := newRig(t, []string{logicalSettings, "LEDGERD_POSTGRES_CONNECT=" + source, fmt.Sprint("LEDGERD_POSTGRES_UNCONFINED=", unconfined)})
			subscriber, writer := r.startSubscriber(t), r.writer(t)
			setUp, c := postgres.Connect(t, r.url(writer)), postgres.Connect(t, r.url(writer))
			postgres.Exec(t, setUp, "CREATE TABLE imported (n int)", fmt.Sprintf("CREATE SUBSCRIPTION s CONNECTION '%s' PUBLICATION p", postgres.URL(source, "postgres")),
				fmt.Sprintf("DO $$ BEGIN ASSERT (SELECT subsynccommit = 'on' FROM pg_subscription) = %t; END $$", unconfined),
				"SELECT pg_create_logical_replication_slot('polled', 'test_decoding')",
				"CREATE FUNCTION peek() RETURNS text RETURN (SELECT string_agg(data, ' ') FROM pg_logical_slot_peek_changes('polled', NULL, NULL))")
			awaitTrue(t, c, "SELECT srsubstate = 'r' FROM pg_subscription_rel")
			r.settle(t)

			others := r.Except(r.Nodes[writer])
			r.Kill(others...)
			for range 100 {
				postgres.Exec(t, publisher, "INSERT INTO imported VALUES (1)")
			}
			// The function holds up the answers of all sessions, so the subscriber gets its chance first.
			ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
			defer cancel()
			_, _ = c.Exec(ctx, "SET synchronous_commit = local; INSERT INTO orders VALUES (1)") // the lease may have ended
			_, err := c.Exec(ctx, "SELECT peek() FROM pg_sleep(0.5)")
			r.Kill(r.Nodes[writer])
			require.Error(t, err, "a function has shown changes that the log lacks")
			r.Start(others...)
			next := (writer + 1) % 3
			r.exec(t, next, "INSERT INTO orders VALUES (2) ON CONFLICT DO NOTHING")
			awaitTrue(t, subscriber, "SELECT count(*) > 1 FROM orders")
			require.Equal(t, []int{0, 2}, postgres.Value[[]int](t, subscriber, "SELECT "+allOrders))
			postgres.Exec(t, publisher, "INSERT INTO imported VALUES (2)")
			c = postgres.Connect(t, r.url(next))
			awaitTrue(t, c, "2 IN (TABLE imported)")
			require.Equal(t, 101, postgres.Value[int](t, c, "SELECT count(*) FROM imported"))
		})
	}
}

// TestReplicationMovesIn follows the guide while a program writes, with a takeover in between.
func TestReplicationMovesIn(t *testing.T) {
	testenv.Shard(t, "replication")
	old := postgres.StartServer(t, "wal_level=logical").Address
	r := newRig(t, []string{"LEDGERD_POSTGRES_CONNECT=" + old})
	for _, address := range []string{old, r.SQL[r.writer(t)]} {
		postgres.Exec(t, postgres.Connect(t, postgres.URL(address, "postgres")), "CREATE ROLE shop LOGIN PASSWORD 'secret'", "CREATE DATABASE shop OWNER shop")
	}
	asShop := func(address string) string { return "postgres://shop:secret@" + address + "/shop" }
	postgres.Exec(t, postgres.Connect(t, asShop(old)), makeOrders, "INSERT INTO orders SELECT FROM generate_series(1, 10000)", `CREATE SEQUENCE "Reset"; ALTER SEQUENCE "Reset" RESTART 77`)
	follow := func(step string) {
		begun := time.Now()
		cmd := exec.CommandContext(testenv.Context(t), "bash", "-euo", "pipefail", "-c", guide.Block(t, "docs/postgres-replication.md", step))
		cmd.Env = append(os.Environ(), "OLD="+postgres.URL(old, "shop"), "NEW="+r.everyMember("shop"), "PATH="+filepath.Dir(postgres.Program(t, "psql"))+":"+os.Getenv("PATH"))
		postgres.Output(t, cmd)
		t.Logf("the step with %s takes %v", step, time.Since(begun))
	}
	stop := keepInserting(t, asShop(old))
	follow("CREATE PUBLICATION")
	r.settle(t) // the end of the copy is an asynchronous commit
	r.replaceWriter(t, r.Kill)
	follow("DROP SUBSCRIPTION")
	require.NotEmpty(t, stop())
	moved := postgres.Connect(t, asShop(r.SQL[0]))
	require.Equal(t, postgres.Value[[]int](t, postgres.Connect(t, postgres.URL(old, "shop")), "SELECT "+allOrders), postgres.Value[[]int](t, moved, "SELECT "+allOrders))
	require.Equal(t, 77, postgres.Value[int](t, moved, `SELECT nextval('"Reset"')`))
	postgres.Exec(t, moved, "INSERT INTO orders DEFAULT VALUES")
}
