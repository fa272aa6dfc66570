package postgres

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus/wait"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/testenv"
)

// A fault hits the node with an index, and returns what ends the fault.
type fault struct {
	name   string
	inject func(r *rig, i int) (heal func())
}

var faults = []fault{
	{"kill the node", func(r *rig, i int) func() {
		server := postgres.Processes(r.t, r.Nodes[i].Home)
		r.Nodes[i].Kill()
		return func() { awaitEnd(r.t, server); r.Nodes[i].Start() }
	}},
	{"pause the node", func(r *rig, i int) func() { return postgres.Pause(r.Nodes[i].Cmd.Process.Pid) }},
	{"kill the server", func(r *rig, i int) func() {
		postgres.Signal(syscall.SIGKILL, postgres.Processes(r.t, r.Nodes[i].Home)[0])
		return func() {}
	}},
	{"stop the node", func(r *rig, i int) func() {
		r.Nodes[i].Terminate(r.t)
		return func() { r.Nodes[i].Start() }
	}},
	{"pause the server", func(r *rig, i int) func() { return postgres.Pause(postgres.Processes(r.t, r.Nodes[i].Home)...) }},
	{"pause node and server", func(r *rig, i int) func() {
		return postgres.Pause(append(postgres.Processes(r.t, r.Nodes[i].Home), r.Nodes[i].Cmd.Process.Pid)...)
	}},
	{"kill a process of the server", func(r *rig, i int) func() {
		postgres.Signal(syscall.SIGKILL, postgres.Processes(r.t, r.Nodes[i].Home)[1])
		return func() {}
	}},
	{"kill all nodes", func(r *rig, _ int) func() {
		r.Kill()
		r.Start()
		return func() {}
	}},
}

// TestFaults kills and pauses nodes and servers under pgbench, while clients cancel their commits and
// the engine changes twice. Every row that a client has been told of, or has seen, must be there at
// the end, and all servers must have the same sound tables.
//
// Each kind of fault first hits the writer, and later ones are
// drawn from LEDGERD_POSTGRES_SEED.
func TestFaults(t *testing.T) {
	t.Parallel()
	count := testenv.Size(3, 3, testenv.Full(10, 30))
	seed := testenv.Number(t, "LEDGERD_POSTGRES_SEED", rand.Uint64()>>1)
	t.Log("seed", seed)
	random := rand.New(rand.NewPCG(seed, 0))

	r := newRig(t, []string{"LEDGERD_POSTGRES_SETTINGS=max_wal_size=32MB,min_wal_size=32MB"})
	r.exec(t, 0, "CREATE TABLE IF NOT EXISTS acks (id bigint PRIMARY KEY); CREATE EXTENSION IF NOT EXISTS amcheck")
	postgres.Run(t, "pgbench", "--initialize", "--init-steps=dtGp", r.url(0))
	r.age(t)
	w := startWorkload(t, r)
	r.settle(t)
	for n := range count {
		if engine := map[int]string{count / 3: "comet", 2 * count / 3: "paxos"}[n]; engine != "" {
			r.In(t).Reconfigure("--engine", engine)
		}
		writer := r.writer(t)
		f, victim := faults[n%len(faults)], writer
		if n >= len(faults) {
			if f = faults[random.IntN(len(faults))]; random.IntN(3) == 0 {
				victim = (writer + 1 + random.IntN(2)) % 3
			}
		}
		begun := time.Now()
		heal := f.inject(r, victim)
		// Three members of CometBFT tolerate no fault, so the fault ends by itself there.
		if underComet := n >= count/3 && n < 2*count/3; underComet || victim != writer {
			time.Sleep(time.Duration(random.IntN(4000)) * time.Millisecond)
			t.Logf("%s of node %d; the writer was node %d", f.name, victim, writer)
		} else {
			w.awaitCommit(t, time.Now().Add(100*time.Millisecond))
			t.Logf("%s of the writer: commits again after %v", f.name, time.Since(begun).Round(100*time.Millisecond))
		}
		heal()
		r.settle(t)
		if n == 0 {
			r.Nodes[victim].AwaitMessage(t, "rewound the data directory")
		}
		w.awaitCommit(t, time.Now())
	}
	w.stop()
	r.settle(t)
	w.check(t, postgres.Connect(t, r.url(0)))

	dumps := make([]string, 3)
	for i := range dumps {
		dumps[i] = dump(t, postgres.Standby(r.url(i)))
		postgres.Run(t, "pg_amcheck", "--heapallindexed", postgres.Standby(r.url(i)))
	}
	require.True(t, dumps[0] == dumps[1] && dumps[1] == dumps[2], "the servers' dumps differ")
}

// A workload has clients at every node that remember the rows that they know of.
type workload struct {
	stop      func()
	next      atomic.Int64
	committed atomic.Int64 // when the newest acknowledged statement was sent, in Unix nanoseconds

	mu           sync.Mutex
	acknowledged []int64
	seen         map[int64]bool
	cancelled    int // acknowledged after their wait for the log was cancelled
}

func startWorkload(t *testing.T, r *rig) *workload {
	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	w := &workload{seen: make(map[int64]bool), stop: func() { cancel(); clients.Wait() }}
	t.Cleanup(w.stop)
	pgbench := postgres.Program(t, "pgbench")
	for i := range 3 {
		url := r.url(i)
		repeat := func(f func()) {
			clients.Go(func() {
				for ; ctx.Err() == nil; _ = wait.Sleep(ctx, 100*time.Millisecond) {
					f()
				}
			})
		}
		repeat(func() { _ = exec.CommandContext(ctx, pgbench, "-n", "-T", "600", "-R", "30", url).Run() }) // it ends with its session
		repeat(func() { w.session(ctx, url, w.insert) })
		repeat(func() { w.session(ctx, url, w.read) })
		repeat(func() { w.session(ctx, postgres.Standby(url), w.read) })
	}
	return w
}

// session calls step until it fails.
func (w *workload) session(ctx context.Context, url string, step func(context.Context, *pgx.Conn) error) {
	config, _ := pgx.ParseConfig(url)
	config.OnNotice = func(*pgconn.PgConn, *pgconn.Notice) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.cancelled++
	}
	c, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return
	}
	defer c.Close(ctx)
	for step(ctx, c) == nil && wait.Sleep(ctx, 20*time.Millisecond) == nil {
	}
}

// insert adds a row. It cancels every fourth statement, and so hits some commits.
func (w *workload) insert(ctx context.Context, c *pgx.Conn) error {
	id, sent := w.next.Add(1), time.Now()
	results := c.PgConn().Exec(ctx, fmt.Sprintf("INSERT INTO acks VALUES (%d)", id))
	if id%4 == 0 {
		_ = c.PgConn().CancelRequest(ctx) // it may come too late
	}
	if err := results.Close(); err != nil && c.IsClosed() {
		return err
	} else if err == nil {
		w.committed.Store(max(w.committed.Load(), sent.UnixNano()))
		w.mu.Lock()
		defer w.mu.Unlock()
		w.acknowledged = append(w.acknowledged, id)
	}
	return nil
}

func (w *workload) read(ctx context.Context, c *pgx.Conn) error {
	var ids []int64
	err := c.QueryRow(ctx, "SELECT ARRAY(SELECT id FROM acks ORDER BY id DESC LIMIT 20)").Scan(&ids)
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, id := range ids {
		w.seen[id] = true
	}
	return err
}

// awaitCommit waits for the acknowledgement of a statement that was sent after a time.
func (w *workload) awaitCommit(t *testing.T, after time.Time) {
	t.Helper()
	testenv.Eventually(t, "a client commits", func() bool { return w.committed.Load() > after.UnixNano() })
}

func (w *workload) check(t *testing.T, c *pgx.Conn) {
	const missing = "SELECT ARRAY(SELECT unnest($1::bigint[]) EXCEPT SELECT id FROM acks)"
	t.Logf("%d rows acknowledged, %d of them after a cancel; %d seen; %d transactions of pgbench",
		len(w.acknowledged), w.cancelled, len(w.seen), postgres.Value[int](t, c, "SELECT count(*) FROM pgbench_history"))
	require.NotEmpty(t, w.seen)
	require.Empty(t, postgres.Value[[]int64](t, c, missing, w.acknowledged), "acknowledged and lost")
	require.Empty(t, postgres.Value[[]int64](t, c, missing, slices.Collect(maps.Keys(w.seen))), "seen and lost")
	sums := postgres.Value[[]int64](t, c, `SELECT ARRAY[(SELECT sum(delta) FROM pgbench_history), (SELECT sum(abalance) FROM pgbench_accounts),
		(SELECT sum(tbalance) FROM pgbench_tellers), (SELECT sum(bbalance) FROM pgbench_branches)]`)
	require.Len(t, slices.Compact(sums), 1, "a transaction of pgbench is there in part")
}
