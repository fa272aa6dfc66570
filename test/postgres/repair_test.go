package postgres

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// age makes the database look older than a few minutes: no member has the first image any more, which
// would repair any directory.
func (r *rig) age(t *testing.T) {
	t.Helper()
	r.exec(t, 0, fillWAL)
	r.checkpoint(t)
	for i := range 3 {
		testenv.Eventually(t, "the node trims its WAL", func() bool { return r.metric(t, i, "ledgerd_postgres_stored_wal_bytes") < 16<<20 })
	}
}

// checkpoint makes each member's server write all commits so far to its files.
func (r *rig) checkpoint(t *testing.T) {
	t.Helper()
	r.exec(t, 0, "CHECKPOINT")
	r.settle(t)
	for i := range 3 {
		testenv.Retry(t, "a restartpoint", func() error { return once(t.Context(), postgres.Standby(r.url(i)), "CHECKPOINT") })
	}
}

// TestFormerWriterAlone: a former writer takes over although no other server runs. It rebuilds its
// directory from the log, and later twice from one snapshot.
func TestFormerWriterAlone(t *testing.T) {
	testenv.Shard(t, "postgres")
	t.Parallel()
	r := newRig(t, nil, "--chain=false")
	r.exec(t, 0, "CREATE TABLE IF NOT EXISTS t (n int PRIMARY KEY)")
	first := r.writer(t)
	second := (first + 1) % 3
	r.Reconfigure("--app-param", fmt.Sprintf("postgres.writers=node%d,node%d", first, second))
	r.awaitTrimmed(t, first) // this trim is on the disk before the next one shows
	for round := range 3 {
		r.awaitTrimmed(t, first)
		if round == 1 {
			makeSnapshot(t, r.Nodes[first].Node, testenv.Timeout)
		}
		// The node is only paused in the last round, so it remembers that it has used the snapshot.
		back := func() { r.Nodes[first].Start() }
		if round == 2 {
			back = postgres.Pause(r.Nodes[first].Cmd.Process.Pid)
		} else {
			r.Nodes[first].Kill()
		}
		r.exec(t, second, fmt.Sprintf("INSERT INTO t VALUES (%d) ON CONFLICT DO NOTHING", round))
		r.Nodes[second].Kill()
		back()
		r.exec(t, first, fmt.Sprintf("DO $$ BEGIN ASSERT (SELECT count(*) FROM t) = %d; END $$; CREATE TABLE IF NOT EXISTS round%[1]d ()", round+1))
		require.Contains(t, r.Nodes[first].Stderr(), fmt.Sprint("snapshot=", round > 0))
		r.Nodes[second].Start()
		r.expect(t, second, fmt.Sprintf("to_regclass('round%d') IS NOT NULL", round+1))
	}
}

// TestRewindAfterASwitch: the former writer has WAL beyond the fork, up to a switch of the file, and the
// new writer has recycled the file with the fork. The rewound server must not replay its old file.
func TestRewindAfterASwitch(t *testing.T) {
	testenv.Shard(t, "postgres")
	t.Parallel()
	r := newRig(t, nil, "--chain=false")
	r.exec(t, 0, "CREATE TABLE IF NOT EXISTS t (n int)")
	r.age(t)
	old := r.writer(t)
	others, next := r.Except(r.Nodes[old]), (old+1)%3
	c := postgres.Connect(t, r.url(old))
	r.Kill(others...)
	done := r.dataFile(t, old, "switched")
	c.PgConn().Exec(t.Context(), "SET synchronous_commit = local; INSERT INTO t VALUES (1); COMMIT; SELECT pg_switch_wal(); SELECT lo_create(7); SELECT lo_export(7, 'switched')")
	testenv.Retry(t, "the switch", func() error { _, err := os.Stat(done); return err })
	r.Nodes[old].Kill()
	r.Start(others...)
	for range 3 {
		r.exec(t, next, fillWAL)
	}
	r.Nodes[old].Start()
	r.settle(t)
	r.expect(t, old, "NOT EXISTS (TABLE t)")
	require.Contains(t, r.Nodes[old].Stderr(), "rewound the data directory")
	require.NotContains(t, r.Nodes[old].Stderr(), "the server does not run")
}

func (r *rig) dataFile(t *testing.T, i int, name string) string {
	return filepath.Join(postgres.ServerHome(t, r.Nodes[i].Home), "data", name)
}

func flip(t *testing.T, name string, at int, bits byte) {
	content, err := os.ReadFile(name)
	require.NoError(t, err)
	content[at] ^= bits
	require.NoError(t, os.WriteFile(name, content, 0o600))
}

const hundredRows = `CREATE TABLE t AS SELECT generate_series(1, 100) n; CREATE TABLE locked AS SELECT 1 n; COMMIT;
	BEGIN; SELECT FROM locked FOR SHARE; SAVEPOINT s; UPDATE locked SET n = 2; COMMIT` // a multixact

// TestDamageWithoutChecksums: a server with such damage is replaced, and all nodes keep their rows when its
// node becomes the writer.
func TestDamageWithoutChecksums(t *testing.T) {
	testenv.Shard(t, "postgres")
	t.Parallel()
	r := newRig(t, nil, "--chain=false")
	c := postgres.Connect(t, r.url(r.writer(t)))
	postgres.Exec(t, c, hundredRows)
	xid, table := postgres.Value[int](t, c, "SELECT xmin::text::int FROM t LIMIT 1"), postgres.Value[string](t, c, "SELECT pg_relation_filepath('t')")
	r.age(t)
	uncommit := func(name string) { flip(t, name, xid/4, 1<<(xid%4*2)) }
	for _, c := range []struct {
		name, file string
		stop       func(...*process.Replica)
		damage     func(name string)
	}{
		{"stopped", "pg_xact/0000", r.Stop, uncommit},
		{"killed", "pg_multixact/members/0000", r.Kill, func(name string) { flip(t, name, 12, 1) }},
		{"running", "pg_xact/0000", nil, uncommit},
		{"version", "base/5/PG_VERSION", r.Kill, func(name string) { flip(t, name, 1, 1) }},
		{"map", "base/5/pg_filenode.map", nil, func(name string) { flip(t, name, 20, 1) }},
		{"marker", "ledgerd.term", r.Stop, func(name string) { require.NoError(t, os.WriteFile(name, []byte(`{"Term":99,"Sum":1}`), 0o600)) }},
		{"cut off", table, r.Stop, func(name string) { require.NoError(t, os.Truncate(name, 0)) }},
	} {
		t.Log(c.name)
		i := (r.writer(t) + 1) % 3
		victim := r.Nodes[i]
		r.Stop(victim) // so that its checksums are up to date
		victim.Start()
		r.settle(t)
		if c.stop != nil {
			c.stop(victim)
		}
		if c.damage(r.dataFile(t, i, c.file)); c.stop != nil {
			victim.Start()
			r.settle(t)
		}
		r.Reconfigure("--app-param", "postgres.writers="+victim.Name)
		victim.AwaitMessage(t, c.file)
		testenv.Eventually(t, "the victim writes", func() bool { return strings.Contains(victim.Stderr(), "server is the writer") })
		r.exec(t, i, "VACUUM t, locked")
		r.Reconfigure("--app-param", "postgres.writers=")
		r.checkpoint(t)
		for i := range 3 {
			r.expect(t, i, "(SELECT count(*) FROM t) = 100 AND (TABLE locked) = 2")
		}
	}
}

// TestDamageOnTheOnlyNode: the log is the good copy.
func TestDamageOnTheOnlyNode(t *testing.T) {
	testenv.Shard(t, "postgres")
	t.Parallel()
	postgres.Program(t, "postgres")
	home, address := postgres.TempDir(t), testenv.FreeAddress(t)
	node := process.Dev(t, process.Binary(t), home, "--sql", address)
	c := postgres.Connect(t, postgres.URL(address, "postgres"))
	postgres.Exec(t, c, hundredRows, fillWAL)
	xid := postgres.Value[int](t, c, "SELECT xmin::text::int FROM t LIMIT 1")
	node.Terminate(t)
	flip(t, filepath.Join(postgres.ServerHome(t, home), "data/pg_xact/0000"), xid/4, 1<<(xid%4*2))
	process.Dev(t, process.Binary(t), home, "--sql", address).AwaitMessage(t, "pg_xact/0000")
	require.Equal(t, 100, postgres.Value[int](t, postgres.Connect(t, postgres.URL(address, "postgres")), "SELECT count(*) FROM t"))
}
