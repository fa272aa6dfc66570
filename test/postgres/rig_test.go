package postgres

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A rig is a network whose nodes and servers a test stops, pauses and damages.
type rig struct {
	*postgres.Network
	t *testing.T // the processes end with this test
}

// newRig makes a network and starts its three members.
func newRig(t *testing.T, env []string, flags ...string) *rig {
	testenv.Need(t, "/proc/self/task") // has the children of a process
	// A test that does not run as root cannot give the servers another user.
	r := &rig{Network: postgres.InitNetwork(t, process.Binary(t), flags...), t: t}
	r.Env = append(env, "LEDGERD_POSTGRES_SAME_USER=true")
	r.Start(r.Nodes[:3]...)
	return r
}

// ledgerd runs a command that must succeed.
func ledgerd(t *testing.T, args ...string) string {
	t.Helper()
	return process.Must(t, process.Binary(t), args...)
}

// url returns the URL of the database postgres at a node. The observer needs a password.
func (r *rig) url(i int) string {
	url := postgres.URL(r.SQL[i], "postgres")
	if i >= 3 {
		return strings.Replace(url, "postgres@", "anna:right@", 1)
	}
	return url
}

// writer returns the index of the writer's node, once it commits.
func (r *rig) writer(t *testing.T) (i int) {
	t.Helper()
	testenv.Retry(t, "a member writes", func() error {
		i = r.Writer(t, 0)
		return once(t.Context(), r.url(i), "SELECT pg_logical_emit_message(true, 'test', '')")
	})
	return r.Writer(t, i)
}

// once runs statements on a new connection, within a few seconds.
func once(ctx context.Context, url, sql string) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	c, err := pgx.Connect(ctx, url)
	if err != nil {
		return err
	}
	defer c.Close(ctx)
	_, err = c.Exec(ctx, sql)
	return err
}

// exec runs statements at a node as soon as that succeeds. They must be idempotent.
func (r *rig) exec(t *testing.T, i int, sql string) {
	t.Helper()
	testenv.Retry(t, sql, func() error { return once(t.Context(), r.url(i), sql) })
}

// bulk is exec for statements that can take longer than [once] allows on a busy machine.
func (r *rig) bulk(t *testing.T, i int, sql string) {
	t.Helper()
	r.exec(t, i, "SELECT txid_current()") // the node serves writes
	postgres.Exec(t, postgres.Connect(t, r.url(i)), sql)
}

// expect waits until a condition holds on the node's own server, which may be a standby.
func (r *rig) expect(t *testing.T, i int, condition string) {
	t.Helper()
	testenv.Retry(t, fmt.Sprintf("at node %d, %s", i, condition), func() error {
		return once(t.Context(), postgres.Standby(r.url(i)), "DO $$ BEGIN ASSERT "+condition+"; END $$")
	})
}

// settle waits until each of the three members' servers has all commits so far.
func (r *rig) settle(t *testing.T) {
	t.Helper()
	mark := time.Now().UnixNano()
	r.exec(t, 0, fmt.Sprintf("CREATE TABLE IF NOT EXISTS marks (n bigint); INSERT INTO marks VALUES (%d)", mark))
	for i := range 3 {
		r.expect(t, i, fmt.Sprintf("EXISTS (SELECT FROM marks WHERE n = %d)", mark))
	}
}

// awaitRows waits until sortedRows has a result.
func awaitRows(t *testing.T, c *pgx.Conn, want, query string) {
	t.Helper()
	testenv.Retry(t, query, func() error {
		if got := sortedRows(t, c, query); got != want {
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return nil
	})
}

// awaitEnd waits until processes have ended, even if nobody has collected them.
func awaitEnd(t *testing.T, pids []int) {
	t.Helper()
	require.NotEmpty(t, pids)
	for _, pid := range pids {
		testenv.Eventually(t, "the server ends", func() bool {
			stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
			return err != nil || strings.Contains(string(stat), ") Z ")
		})
	}
}
