package postgres

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestReplicationToStandbys checks the settings with which users of a plain server read at standbys.
func TestReplicationToStandbys(t *testing.T) {
	testenv.Shard(t, "replication")
	const settings = "LEDGERD_POSTGRES_SETTINGS=max_standby_streaming_delay=-1,wal_receiver_status_interval=1s,client_connection_check_interval=0"
	r := newRig(t, []string{settings}, "--observers", "1")
	writer := r.writer(t)
	others := []int{(writer + 1) % 3, (writer + 2) % 3}
	c := postgres.Connect(t, r.url(writer))
	postgres.Exec(t, c, "CREATE ROLE anna LOGIN SUPERUSER PASSWORD 'right'", "CREATE TABLE t AS SELECT 0 AS n")
	r.settle(t)
	standby := func(t *testing.T, i int) *pgx.Conn { return postgres.Connect(t, postgres.Standby(r.url(i))) }
	beginReport := func(t *testing.T, i int) (report *pgx.Conn, n int) {
		report = standby(t, i)
		postgres.Exec(t, report, "BEGIN ISOLATION LEVEL REPEATABLE READ")
		return report, postgres.Value[int](t, report, "TABLE t")
	}
	const held = "EXISTS (SELECT FROM pg_replication_slots WHERE xmin IS NOT NULL)"

	t.Run("remote_apply", func(t *testing.T) {
		readers := []*pgx.Conn{standby(t, others[0]), standby(t, others[1])}
		for n := range 20 {
			postgres.Exec(t, c, fmt.Sprint("SET LOCAL synchronous_commit = remote_apply; UPDATE t SET n = ", n))
			for _, reader := range readers {
				require.Equal(t, n, postgres.Value[int](t, reader, "TABLE t"))
			}
		}
		r.Stop(r.Nodes[others[0]])
		r.exec(t, writer, "SET LOCAL synchronous_commit = remote_apply; UPDATE t SET n = 0")
		r.Start(r.Nodes[others[0]])
	})
	t.Run("hot_standby_feedback", func(t *testing.T) {
		r.Nodes[3].Start(settings + ",hot_standby_feedback=on")
		admin := standby(t, others[1])
		postgres.Exec(t, admin, "ALTER SYSTEM SET hot_standby_feedback = on", "SELECT pg_reload_conf()")
		report, n := beginReport(t, others[1])
		awaitTrue(t, c, held)
		postgres.Exec(t, c, "UPDATE t SET n = n + 1", "VACUUM t")
		r.settle(t) // a conflict would stop the replay
		require.Equal(t, n, postgres.Value[int](t, report, "TABLE t"))
		postgres.Exec(t, admin, "ALTER SYSTEM RESET hot_standby_feedback", "SELECT pg_reload_conf()")
		awaitTrue(t, c, "NOT "+held)
	})
	t.Run("max_standby_streaming_delay", func(t *testing.T) {
		first, n := beginReport(t, others[0])
		second, _ := beginReport(t, others[1])
		postgres.Exec(t, c, "UPDATE t SET n = n + 1", "VACUUM t")
		awaitTrue(t, standby(t, others[0]), "'RecoveryConflictSnapshot' IN (SELECT wait_event FROM pg_stat_activity)")
		require.Equal(t, n, postgres.Value[int](t, first, "SELECT n FROM t, pg_sleep(20)"), "a stalled standby is restarted after 15 s")
		r.Nodes[3].AwaitMessage(t, "hot_standby_feedback has no effect") // the writer has not consented

		for _, report := range []*pgx.Conn{first, second} { // no report may hold up a takeover
			report.PgConn().Exec(t.Context(), "SELECT pg_sleep(3600)")
		}
		r.Stop(r.Nodes[writer])
		r.exec(t, others[0], "UPDATE t SET n = 0")
	})
	t.Run("target_session_attrs", func(t *testing.T) {
		r.Stop(r.Except(r.Nodes[writer])...)
		r.Env = append(r.Env, "LEDGERD_POSTGRES_DIRECT=true")
		r.Start(r.Nodes[:3]...)
		for i := range 3 {
			r.expect(t, i, "true")
			testenv.Retry(t, "the option chooses the writer", func() error {
				return once(t.Context(), r.url(i)+"&ledger.standby=off", "UPDATE t SET n = 0")
			})
		}
		for i := range 3 {
			hosts := strings.Join([]string{r.SQL[i], r.SQL[(i+1)%3], r.SQL[(i+2)%3]}, ",")
			for kind, recovering := range map[string]string{"primary": "f", "read-write": "f", "standby": "t", "prefer-standby": "t", "read-only": "t"} {
				url := postgres.URL(hosts, "postgres") + "&target_session_attrs=" + kind
				require.Equal(t, recovering+"\n", postgres.Run(t, "psql", url, "-XAtc", "SELECT pg_is_in_recovery()"), url)
			}
		}
	})
}

// TestStandbyShowsNoPast: after a crash, a standby begins at its last checkpoint, and a former writer in a young
// network at the empty cluster. Their clients must not see the states since then, such as an old row.
func TestStandbyShowsNoPast(t *testing.T) {
	testenv.Shard(t, "replication")
	r := newRig(t, nil)
	writer := r.writer(t)
	r.exec(t, writer, "CREATE TABLE t AS SELECT 0 AS n; CREATE TABLE ballast (n int)")
	r.bulk(t, writer, "INSERT INTO ballast SELECT generate_series(1, 1000000); UPDATE t SET n = 7") // which makes the replay long
	r.settle(t)
	for _, i := range []int{(writer + 1) % 3, writer} {
		r.Kill(r.Nodes[i])
		r.exec(t, (i+1)%3, "INSERT INTO ballast VALUES (0)")
		r.Start(r.Nodes[i])
		var c *pgx.Conn
		testenv.Retry(t, "the standby admits a client", func() (err error) {
			c, err = pgx.Connect(t.Context(), postgres.Standby(r.url(i)))
			return err
		})
		require.Equal(t, 7, postgres.Value[int](t, c, "TABLE t"))
		require.NoError(t, c.Close(t.Context()))
	}
}

// TestStandbyMissesTwoLimits: the second rise of max_connections is in the standby's own files when it restarts for the
// first one. So its replay pauses before it has ever asked its node for WAL.
func TestStandbyMissesTwoLimits(t *testing.T) {
	testenv.Shard(t, "replication")
	r := newRig(t, nil)
	writer := r.writer(t)
	other, away := r.Nodes[(writer+1)%3], (writer+2)%3
	r.settle(t)
	r.Stop(r.Nodes[away])
	writers := "postgres.writers=" + r.Nodes[writer].Name + "," + r.Nodes[away].Name // nobody takes over, so the timeline stays
	r.Must("log", "reconfigure", "--home", other.Home, "--key", "admin.key", "--app-param", writers)
	for _, limit := range []int{333, 444} {
		r.Stop(r.Nodes[writer])
		r.configure(t, writer, fmt.Sprint("max_connections=", limit))
		r.Start(r.Nodes[writer])
		r.bulk(t, writer, fmt.Sprintf("CREATE TABLE IF NOT EXISTS t%d AS SELECT generate_series(1, 400000)", limit))
	}
	r.Start(r.Nodes[away])
	r.expect(t, away, "(SELECT count(*) FROM t444) = 400000")
}

// slowFeed lets a standby wait two seconds for each MiB that the log had when the standby asked for it.
var slowFeed = map[string][]string{"apps/postgres/feed.go": {
	"b.Send(&pgproto3.CopyBothResponse{})", "b.Send(&pgproto3.CopyBothResponse{}); old := f.store.status().WAL.Whole",
	"f.noteSent(walPlace{id, at})", "if f.noteSent(walPlace{id, at}); at < old { time.Sleep(2 * time.Second * time.Duration(len(wal)) >> 20) }",
}}

// TestSlowlyFedStandby: a standby gets its segment again after a restart, and twice more at a handover. Each time
// takes longer than its node would wait for a stalled server.
func TestSlowlyFedStandby(t *testing.T) {
	testenv.Shard(t, "replication")
	t.Parallel()
	binary, r := process.Edited(t, slowFeed), newRig(t, nil, "--chain=false")
	r.settle(t)
	writer := r.writer(t)
	slow := r.Nodes[(writer+1)%3]
	r.exec(t, writer, "SELECT pg_switch_wal()")
	r.exec(t, writer, "SELECT count(pg_logical_emit_message(true, 'x', repeat('x', 10000))) FROM generate_series(1, 1000)")
	r.checkpoint(t)
	slow.Terminate(t)
	slow.Binary = binary
	slow.Start()
	r.settle(t)
	r.handOver(t, (writer+2)%3)
	r.settle(t)
	require.NotContains(t, slow.Stderr(), "has replayed nothing")
}
