package postgres

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/testenv"
)

// TestControls uses the controls of a database administrator.
func TestControls(t *testing.T) {
	testenv.Shard(t, "postgres")
	r := newRig(t, nil)
	r.settle(t)
	t.Run("handover", r.testHandover)
}

// testHandover: the chosen member writes, no commit is lost, and the former writer needs no repair.
func (r *rig) testHandover(t *testing.T) {
	r.exec(t, 0, "CREATE TABLE IF NOT EXISTS acks (id bigint PRIMARY KEY)")
	postgres.Run(t, "pgbench", "--initialize", "--init-steps=dtGp", r.url(0))
	r.awaitTrimmed(t, r.writer(t))
	command := func(at int, flags ...string) []string {
		return append([]string{"postgres", "handover", "--home", r.Nodes[at].Home}, flags...)
	}
	handOver := func(at int, flags ...string) (said string) {
		r.settle(t)
		testenv.Retry(t, "the standby is ready", func() error {
			stdout, stderr, code := r.In(t).Run(command(at, flags...)...)
			if said = stdout; code != 0 {
				require.Regexp(t, "the standby|is starting", stderr)
				return fmt.Errorf("%s", stderr)
			}
			return nil
		})
		return said
	}
	w := startWorkload(t, r)
	for asked := range 3 { // the writer, its successor, and the third node
		old := r.writer(t)
		next := fmt.Sprint("node", (old+1)%3)
		require.Equal(t, next+" is the writer\n", handOver((old+asked)%3, "--to", next))
		require.Equal(t, (old+1)%3, r.Writer(t, (old+1)%3))
		w.awaitCommit(t, time.Now())
	}
	w.stop()
	w.check(t, postgres.Connect(t, r.url(0)))

	old := r.writer(t)
	c, outage := postgres.Connect(t, r.url(old)), make(chan time.Duration, 1)
	handOver(0, "--to", fmt.Sprint("node", old))
	postgres.Exec(t, c, "SELECT") // nothing has changed
	go func() {
		_, _ = c.Exec(t.Context(), "SELECT pg_sleep(600)")
		ended := time.Now()
		for once(t.Context(), r.url(old), "INSERT INTO marks VALUES (0)") != nil && t.Context().Err() == nil {
		}
		outage <- time.Since(ended)
	}()
	require.NotContains(t, handOver(old), fmt.Sprint("node", old))
	t.Logf("writes go on after %v", testenv.Receive(t, outage).Round(10*time.Millisecond))
	r.settle(t)
	for _, node := range r.Nodes {
		require.NotRegexp(t, "rewound|copying the writer", node.Stderr())
	}

	writer := r.writer(t)
	c = postgres.Connect(t, r.url(writer))
	require.Contains(t, r.In(t).Refused(command(writer, "--to", "nobody")...), "no member in postgres.writers")
	r.Nodes[old].Terminate(t)
	r.In(t).Refused(command(writer, "--to", fmt.Sprint("node", old))...)
	postgres.Exec(t, c, "INSERT INTO marks VALUES (0)")
	r.Nodes[old].Start()
}
