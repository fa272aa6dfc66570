package postgres

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestHealth: a node ends a server that cannot commit, and no other server.
func TestHealth(t *testing.T) {
	testenv.Shard(t, "postgres")
	r := newRig(t, nil)
	r.awaitTrimmed(t, r.writer(t))
	t.Run("locks", r.testLocks)
	t.Run("stalled standby", r.testStalledStandby)
	t.Run("full standby", r.testFullStandby)
	t.Run("paused reader", r.testPausedReader)
	t.Run("frozen node", r.testFrozenNode)
	t.Run("hung disk", r.testHungDisk)
	t.Run("hung disk of a standby", r.testHungSuccessor)
	t.Run("no logins", r.testNoLogins)
	t.Run("killed", r.testKilled)
}

// TestHungSessionAtStop: a session that does not end keeps neither a stopping node nor the next writer waiting.
func TestHungSessionAtStop(t *testing.T) {
	testenv.Shard(t, "postgres")
	const gaveUp = "a session holds up the server's shutdown"
	r := newRig(t, nil)
	r.settle(t)
	writer := r.writer(t)
	c := postgres.Connect(t, r.url(writer))
	postgres.Exec(t, c, "CREATE TABLE before AS SELECT 1")
	resume := postgres.Pause(postgres.Value[int](t, c, "SELECT pg_backend_pid()"))
	defer resume()
	r.Stop(r.Nodes[writer])
	require.Contains(t, r.Nodes[writer].Stderr(), gaveUp)
	r.exec(t, (writer+1)%3, "INSERT INTO before VALUES (2)")
	r.Start(r.Nodes[writer])
	testenv.Retry(t, "the former writer's standby has both rows", func() error {
		return once(t.Context(), postgres.Standby(r.url(writer)), "SELECT 1 / (count(*) = 2)::int FROM before")
	})
}

// awaitReadiness waits until /readyz/postgres of a node begins with a text.
func (r *rig) awaitReadiness(t *testing.T, i int, want string) {
	t.Helper()
	testenv.Retry(t, "/readyz/postgres says "+want, func() error {
		if page := r.Nodes[i].Page("/readyz/postgres"); !strings.HasPrefix(page, want) {
			return fmt.Errorf("it says %s", page)
		}
		return nil
	})
}

// testLocks: sessions outlive a lock that keeps everybody out of one database, as a long copy does, or out of all.
func (r *rig) testLocks(t *testing.T) {
	r.settle(t)
	writer := r.writer(t)
	r.exec(t, writer, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'ledger'")
	c := postgres.Connect(t, postgres.URL(r.SQL[writer], "template1"))
	testenv.Eventually(t, "the node has its session again, and the placeholder is closed", func() bool {
		return postgres.Value[bool](t, c, "SELECT NOT datallowconn AND EXISTS (SELECT FROM pg_stat_activity WHERE datid = oid) FROM pg_database WHERE datname = 'ledger'")
	})
	postgres.Exec(t, c, "CREATE DATABASE copy TEMPLATE postgres", "BEGIN", "ALTER DATABASE postgres RENAME TO locked", "SELECT pg_sleep(12)")
	postgres.Exec(t, postgres.Connect(t, postgres.URL(r.SQL[writer], "copy")), "INSERT INTO marks VALUES (0)")
	r.awaitReadiness(t, writer, "ready")

	postgres.Exec(t, c, "ROLLBACK", "BEGIN", "LOCK pg_authid")
	r.awaitReadiness(t, writer, "the server is not well: its logins wait")
	postgres.Exec(t, c, "SELECT pg_sleep(3)", "COMMIT")
	r.awaitReadiness(t, writer, "ready")
}

func (r *rig) testStalledStandby(t *testing.T) {
	r.settle(t)
	standby := (r.writer(t) + 1) % 3
	r.awaitReadiness(t, standby, "ready")
	for _, pid := range postgres.Processes(t, r.Nodes[standby].Home) {
		if title, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)); strings.Contains(string(title), "startup") {
			defer postgres.Pause(pid)()
		}
	}
	r.exec(t, standby, "INSERT INTO marks VALUES (0)")
	r.awaitReadiness(t, standby, "the standby does not replay")
	require.Zero(t, r.Nodes[standby].Metric("ledgerd_postgres_standby"))
}

// fillLocks takes advisory locks with a function until the server has no more.
func fillLocks(function string) string {
	return `DO $$ BEGIN FOR i IN 1..1000000 LOOP
		BEGIN PERFORM ` + function + `(pg_backend_pid(), i); EXCEPTION WHEN out_of_memory THEN EXIT; END; END LOOP; END $$`
}

// testFullStandby: a reader cannot keep the others out of a standby.
func (r *rig) testFullStandby(t *testing.T) {
	r.settle(t)
	standby := (r.writer(t) + 1) % 3
	r.expect(t, standby, "EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory')") // the node's reserve
	c := postgres.Connect(t, postgres.Standby(r.url(standby)))
	testenv.Eventually(t, "the reader's session ends", func() bool { return try(t, c, fillLocks("pg_advisory_lock")) != nil && c.IsClosed() })
	r.Nodes[standby].AwaitMessage(t, "a role that exhausts a table")
	r.settle(t)
}

// testPausedReader: the replay of DROP DATABASE waits for every process, and that of VACUUM for the readers of
// a page. The standby keeps its other sessions.
func (r *rig) testPausedReader(t *testing.T) {
	writer := r.writer(t)
	c, url := postgres.Connect(t, r.url(writer)), postgres.Standby(r.url((writer+1)%3))
	postgres.Exec(t, c, "CREATE DATABASE brief STRATEGY file_copy", "CREATE TABLE pinned AS SELECT 32000000 n", "BEGIN; INSERT INTO pinned VALUES (0); ROLLBACK")
	r.settle(t)
	other := postgres.Connect(t, url)
	for _, conflict := range []string{"DROP DATABASE brief", "VACUUM pinned"} {
		reader := postgres.Connect(t, url).PgConn()
		reader.Exec(t.Context(), "SELECT repeat('x', n) FROM pinned")
		awaitTrue(t, other, "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'ClientWrite' AND pid = $1)", reader.PID())
		postgres.Exec(t, c, conflict)
		r.settle(t)
		postgres.Exec(t, other, "SELECT")
	}
}

// testFrozenNode: the locks of a frozen node's clients end. An older idle session of another node stays.
func (r *rig) testFrozenNode(t *testing.T) {
	writer := r.writer(t)
	idle, frozen := postgres.Connect(t, r.url((writer+1)%3)), (writer+2)%3
	postgres.Exec(t, postgres.Connect(t, r.url(frozen)), "BEGIN", "LOCK marks")
	defer postgres.Pause(r.Nodes[frozen].Cmd.Process.Pid)()
	begun := time.Now()
	r.exec(t, writer, "INSERT INTO marks VALUES (0)")
	t.Logf("the lock ends after %v", time.Since(begun).Round(time.Second))
	postgres.Exec(t, idle, "SELECT")
}

// awaitSuccessor waits until another member than old commits.
func (r *rig) awaitSuccessor(t *testing.T, old int) {
	t.Helper()
	begun, other := time.Now(), (old+1)%3
	testenv.Eventually(t, "another member commits", func() bool {
		return once(t.Context(), r.url(other), "INSERT INTO marks VALUES (0)") == nil && r.Writer(t, other) != old
	})
	t.Logf("another member commits after %v", time.Since(begun).Round(10*time.Millisecond))
}

func (r *rig) testHungDisk(t *testing.T) {
	r.settle(t)
	old := r.writer(t)
	args := []string{"-f", "-o", os.DevNull, "-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_enter=1000s"}
	for _, pid := range postgres.Processes(t, r.Nodes[old].Home) {
		args = append(args, "-p", fmt.Sprint(pid))
	}
	tracer := process.Launch(t, nil, exec.Command(testenv.Need(t, "strace"), args...))
	tracer.AwaitMessage(t, "attached")
	r.awaitSuccessor(t, old)
	tracer.Kill()
	r.Nodes[old].AwaitMessage(t, "its disk does not finish a write")
}

// testHungSuccessor: an idle standby does not notice its disk. The writer must not shut down for it.
func (r *rig) testHungSuccessor(t *testing.T) {
	r.settle(t)
	writer := r.writer(t)
	c, next := postgres.Connect(t, r.url(writer)), r.Nodes[(writer+1)%3]
	tracer := process.Launch(t, nil, exec.Command(testenv.Need(t, "strace"), "-f", "-o", os.DevNull, "-e", "trace=fsync", "-e", "inject=fsync:delay_enter=8s",
		"-P", postgres.ServerHome(t, next.Home)+"/probe", "-p", fmt.Sprint(next.Cmd.Process.Pid)))
	defer tracer.Kill()
	tracer.AwaitMessage(t, "attached")
	testenv.Eventually(t, "the refusal names the disk", func() bool {
		return strings.Contains(r.In(t).Refused("postgres", "handover", "--home", next.Home, "--to", next.Name), "its disk")
	})
	postgres.Exec(t, c, "INSERT INTO marks VALUES (0)")
}

// testNoLogins: only the postmaster hangs, so the node's open sessions still get answers.
func (r *rig) testNoLogins(t *testing.T) {
	r.settle(t)
	old := r.writer(t)
	postgres.Signal(syscall.SIGSTOP, postgres.Processes(t, r.Nodes[old].Home)[0])
	r.awaitSuccessor(t, old)
	r.settle(t)
}

func (r *rig) testKilled(t *testing.T) {
	for range testenv.Full(2, 10) {
		old := slices.Index(r.Nodes, r.In(t).Leader()) // the worst case, because the log needs an election too
		r.handOver(t, old)
		r.settle(t)
		r.Nodes[old].Kill()
		r.awaitSuccessor(t, old)
		r.Nodes[old].Start()
		r.settle(t)
	}
}
