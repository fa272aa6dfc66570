package atomic

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/counter"
	"ledgerd/apps/kv/etcd"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/raft"
	"ledgerd/node"
	"ledgerd/node/sqlport"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/testenv"
)

// TestMain makes the test binary a node if it is called by the name "pausing".
func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) != "pausing" {
		os.Exit(m.Run())
	}
	kind := counter.Kind()
	kind.Open = func(env apps.Env) (apps.App, error) {
		c, err := counter.Open(env.FS, env.Dir, env.Fatal)
		return pausing{c}, err
	}
	cli.Main(node.Program{
		Name: "pausing", Engines: []engine.Kind{raft.Kind()},
		Apps: []apps.Kind{kind, etcd.Kind(), sqlport.Postgres()}, Services: []node.Service{sqlport.Service()},
	})
}

// pausing are counters that apply no command while the binary has a file with the suffix .pause
// beside it.
type pausing struct{ *counter.Counter }

func (p pausing) Apply(ctx context.Context, b apps.Batch) ([]any, error) {
	for len(b.Commands) > 0 && ctx.Err() == nil {
		if _, err := os.Stat(os.Args[0] + ".pause"); err != nil {
			break
		}
		time.Sleep(10 * time.Millisecond)
	}
	return p.Counter.Apply(ctx, b)
}

// TestPausedPartner: while an application of a commit pauses on all nodes, statements in its database
// wait and then fail, because the writer cannot know whether another node shows a part. Other databases go on.
func TestPausedPartner(t *testing.T) {
	testenv.Shard(t, "atomic")
	self, err := os.Executable()
	require.NoError(t, err)
	binary := filepath.Join(t.TempDir(), "pausing")
	require.NoError(t, os.Symlink(self, binary))
	r := newRig(t, binary, "atomic,counter,kv,postgres")
	const create = "CREATE TABLE tallies AS SELECT generate_series(1, 2) AS id, 0 AS n"
	held, reader := postgres.Connect(t, r.url(0)), postgres.Connect(t, r.url(1))
	postgres.Exec(t, held, "CREATE DATABASE other")
	other := postgres.Connect(t, r.url(1)+"&dbname=other")
	postgres.Exec(t, other, "CALL ledgerd_install()", create)
	postgres.Exec(t, held, create, "BEGIN", "UPDATE tallies SET n = 1 WHERE id = 1", `SELECT atomic.add('counter', '{"name": "c", "add": 1}')`)

	require.NoError(t, os.WriteFile(binary+".pause", nil, 0o600))
	begun, ended := time.Now(), make(chan error, 1)
	go func() { _, err := held.Exec(t.Context(), "COMMIT"); ended <- err }()
	testenv.Eventually(t, "the commit is prepared", func() bool { return postgres.Value[bool](t, other, "SELECT EXISTS (SELECT FROM pg_prepared_xacts)") })
	var longest time.Duration
	for pause := 30 * time.Second; time.Since(begun) < pause; time.Sleep(100 * time.Millisecond) {
		for _, sql := range []string{"UPDATE tallies SET n = n + 1 WHERE id = 2", "BEGIN; UPDATE tallies SET n = n + 1 WHERE id = 2; SELECT kv.put('k', 'v'); COMMIT"} {
			sent := time.Now()
			_, err := other.Exec(testenv.Context(t), sql)
			require.NoError(t, err, sql)
			longest = max(longest, time.Since(sent))
		}
	}
	t.Logf("the longest commit in the other database took %v", longest)
	require.Less(t, longest, testenv.Full(10*time.Second, time.Second), "only the soak has an idle machine")
	_, err = reader.Exec(t.Context(), "TABLE tallies")
	require.ErrorContains(t, err, "57P03")

	require.NoError(t, os.Remove(binary+".pause"))
	if err := testenv.Receive(t, ended); err != nil { // the node may have given up waiting
		require.ErrorContains(t, err, "40003")
	}
	var n int
	testenv.Retry(t, "the commit is finished", func() error { return reader.QueryRow(t.Context(), "SELECT n FROM tallies WHERE id = 1").Scan(&n) })
	require.Equal(t, 1, n)
}
