package postgres

import (
	"math/rand/v2"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/testenv"
)

// TestWALPath loads data through a log that is much slower than the server, and that drops its payloads early.
func TestWALPath(t *testing.T) {
	testenv.Shard(t, "postgres")
	r := newRig(t, nil, "--chain=false")
	writer := r.writer(t)
	other := (writer + 1) % 3
	c := postgres.Connect(t, r.url(other))
	postgres.Exec(t, c, "CREATE TABLE blobs (id bigint, data bytea)", "CREATE TABLE copies (LIKE blobs)")
	r.Reconfigure("--app-param", "postgres.rate=4MiB")
	b := blobs{random: rand.NewChaCha8([32]byte{})}
	bounded := func(t *testing.T, load func()) {
		postgres.Exec(t, c, "BEGIN")
		load()
		backlog := postgres.Value[int](t, c, "SELECT ((pg_current_wal_insert_lsn() - restart_lsn) / 1e6)::int FROM pg_replication_slots WHERE slot_name = 'ledgerd'")
		t.Logf("after 60 MB, the log lacks %d MB", backlog)
		require.Less(t, backlog, 25)
		postgres.Exec(t, c, "COMMIT")
	}
	t.Run("COPY", func(t *testing.T) { bounded(t, func() { b.insert(t, c, 60) }) })
	t.Run("statements", func(t *testing.T) {
		bounded(t, func() {
			for range 60 {
				postgres.Exec(t, c, "SAVEPOINT s; INSERT INTO copies TABLE blobs LIMIT 1000")
			}
		})
	})
	t.Run("no padding", func(t *testing.T) {
		postgres.Exec(t, c, "VACUUM ANALYZE blobs, copies", "SELECT pg_switch_wal()", "INSERT INTO copies VALUES (0)")
		before := r.Nodes[writer].Last()
		postgres.Exec(t, c, "SELECT pg_switch_wal()", "INSERT INTO copies VALUES (0)")
		require.Less(t, int(r.Nodes[writer].Last()-before), 12)
	})
	t.Run("dropped payloads", func(t *testing.T) { // the standby still needs their WAL, because no checkpoint has followed
		node := r.Nodes[other]
		r.Stop(node)
		node.Start("LEDGERD_APPS_RETAIN_BYTES=16MiB", "LEDGERD_SNAPSHOT_KEEP=1")
		node.AwaitMessage(t, "payloads dropped")
		r.Kill(node)
		require.NoError(t, os.RemoveAll(postgres.ServerHome(t, node.Home)+"/data"))
		node.Start()
		r.expect(t, other, "(SELECT count(*) FROM copies WHERE id = 0) = 2")
		b.check(t, postgres.Connect(t, postgres.Standby(r.url(other))))
		require.NotContains(t, node.Stderr(), "application restored")
	})
	t.Run("a snapshot", func(t *testing.T) { // its copy switches the WAL file twice, which took 128 appends in a row
		r.age(t)
		node := r.Nodes[r.writer(t)]
		before := node.Last()
		makeSnapshot(t, node.Node, testenv.Timeout)
		require.Less(t, int(node.Last()-before), 32)
	})
	t.Run("a handover", func(t *testing.T) { // the backlog would outlast the shutdown
		old := r.writer(t)
		postgres.Exec(t, postgres.Connect(t, r.url(old)), "SET synchronous_commit = local; CREATE TABLE late AS TABLE blobs")
		r.handOver(t, (old+1)%3)
		r.expect(t, (old+1)%3, "(SELECT count(*) FROM late) = (SELECT count(*) FROM blobs)")
	})
}
