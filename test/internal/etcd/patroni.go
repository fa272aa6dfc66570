package etcd

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/testenv"
)

// timeout is how long a database may take to start, to follow or to take over.
const timeout = 3 * time.Minute

// A Pair has two PostgreSQL servers. Patroni decides which one is the primary, with a lease in the
// key-value store.
type Pair struct {
	t       testing.TB
	account *syscall.Credential // of the servers; nil: this process's account
	servers [2]*database
	rows    int // acknowledged
}

type database struct {
	name      string
	dir       string
	port, api int
	patroni   *exec.Cmd
	ended     chan struct{} // closed when Patroni has ended
}

// StartPair starts the servers, or skips the test if Patroni or PostgreSQL is not installed. The
// endpoints are host:port.
func StartPair(t testing.TB, endpoints ...string) *Pair {
	t.Helper()
	testenv.Need(t, "patroni")
	bin, account := filepath.Dir(postgres.Program(t, "postgres")), postgres.Account(t)
	base, err := os.MkdirTemp("", "ledgerd-patroni-") // t.TempDir is closed to other users
	require.NoError(t, err)
	p := &Pair{t: t, account: account}
	t.Cleanup(func() {
		if t.Failed() {
			for _, d := range p.servers {
				said, _ := os.ReadFile(filepath.Join(d.dir, "log"))
				t.Logf("Patroni of %s:\n%s", d.name, tail(string(said)))
			}
		}
		for _, d := range p.servers {
			d.kill()
		}
		_ = os.RemoveAll(base)
	})
	for i := range p.servers {
		d := &database{name: fmt.Sprintf("pg%d", i), dir: filepath.Join(base, strconv.Itoa(i)), port: testenv.FreePorts(t, 1), api: testenv.FreePorts(t, 1)}
		require.NoError(t, os.Mkdir(d.dir, 0o700))
		p.servers[i] = d
		require.NoError(t, os.WriteFile(filepath.Join(d.dir, "patroni.yml"), []byte(d.config(bin, endpoints)), 0o600))
	}
	if account != nil {
		chown := exec.Command("chown", "-R", fmt.Sprintf("%d:%d", account.Uid, account.Gid), base)
		out, err := chown.CombinedOutput()
		require.NoError(t, err, string(out))
	}
	for _, d := range p.servers {
		d.start(t, account)
	}
	return p
}

// config returns Patroni's configuration. The primary acknowledges what its replica has, so a new
// primary has every acknowledged row.
func (d *database) config(bin string, endpoints []string) string {
	return fmt.Sprintf(`
scope: ledgerd
name: %s
restapi: {listen: "127.0.0.1:%d", connect_address: "127.0.0.1:%[2]d"}
etcd3: {hosts: [%s]}
bootstrap:
  dcs:
    ttl: 20
    loop_wait: 1
    retry_timeout: 5
    synchronous_mode: true
    postgresql: {use_pg_rewind: true, parameters: {wal_log_hints: "on"}}
  initdb: [{encoding: UTF8}]
postgresql:
  listen: "127.0.0.1:%[4]d"
  connect_address: "127.0.0.1:%[4]d"
  data_dir: %[5]s/data
  pgpass: %[5]s/pgpass
  bin_dir: %[6]s
  authentication:
    superuser: {username: postgres, password: secret}
    replication: {username: replicator, password: secret}
  parameters: {unix_socket_directories: %[5]s}
  pg_hba: ["local all all trust", "host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"]
`, d.name, d.api, strings.Join(endpoints, ", "), d.port, d.dir, bin)
}

func (d *database) start(t testing.TB, account *syscall.Credential) {
	t.Helper()
	log, err := os.OpenFile(filepath.Join(d.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	require.NoError(t, err)
	defer log.Close()
	d.patroni = exec.Command("patroni", filepath.Join(d.dir, "patroni.yml"))
	d.patroni.Dir, d.patroni.Stdout, d.patroni.Stderr = d.dir, log, log
	d.patroni.SysProcAttr = &syscall.SysProcAttr{Credential: account}
	require.NoError(t, d.patroni.Start())
	ended := make(chan struct{})
	d.ended = ended
	go func() {
		_ = d.patroni.Wait()
		close(ended)
	}()
}

// kill ends Patroni and PostgreSQL with SIGKILL.
func (d *database) kill() {
	if d == nil || d.ended == nil {
		return
	}
	_ = d.patroni.Process.Kill()
	<-d.ended
	d.ended = nil
	text, _ := os.ReadFile(filepath.Join(d.dir, "data", "postmaster.pid"))
	pid, _, _ := strings.Cut(string(text), "\n")
	if name, _ := os.ReadFile(filepath.Join("/proc", pid, "comm")); string(name) != "postgres\n" {
		return // it has ended, and the number may belong to another process
	}
	if n, err := strconv.Atoi(pid); err == nil {
		_ = syscall.Kill(n, syscall.SIGKILL) // its children notice and end
	}
}

// Kill kills the primary and returns its name.
func (p *Pair) Kill() string {
	p.t.Helper()
	d := p.wait("a primary with a synchronous replica", func(d *database) bool { return d.role() == "primary" && p.other(d).role() == "sync_standby" })
	d.kill()
	return d.name
}

// Restart starts a killed server again, and returns when it follows the primary.
func (p *Pair) Restart(name string) {
	p.t.Helper()
	for _, d := range p.servers {
		if d.name == name {
			d.start(p.t, p.account)
		}
	}
	p.wait(name+" follows", func(d *database) bool { return d.name == name && d.role() == "sync_standby" })
}

func (p *Pair) other(d *database) *database {
	if d == p.servers[0] {
		return p.servers[1]
	}
	return p.servers[0]
}

// Primary waits until a server other than that with the name is the primary, and returns its name.
func (p *Pair) Primary(other string) string {
	p.t.Helper()
	return p.wait("a new primary", func(d *database) bool { return d.name != other && d.role() == "primary" }).name
}

func (p *Pair) wait(what string, right func(*database) bool) *database {
	p.t.Helper()
	for deadline := time.Now().Add(timeout); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		for _, d := range p.servers {
			if right(d) {
				return d
			}
			select {
			case <-d.ended:
				p.t.Fatalf("%s: Patroni of %s has ended", what, d.name)
			default:
			}
		}
	}
	p.t.Fatalf("%s: not after %v", what, timeout)
	return nil
}

// role returns what Patroni says of its server: primary, sync_standby, replica, or nothing.
func (d *database) role() string {
	resp, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d/patroni", d.api))
	if err != nil {
		return ""
	}
	defer resp.Body.Close()
	var s struct {
		State, Role string
		SyncStandby bool `json:"sync_standby"`
	}
	if err := json.NewDecoder(resp.Body).Decode(&s); err != nil || s.State != "running" {
		return ""
	}
	switch {
	case s.SyncStandby:
		return "sync_standby"
	case s.Role == "master":
		return "primary"
	}
	return cmp.Or(s.Role, "replica")
}

// Write inserts rows at the server with the name.
func (p *Pair) Write(name string, rows int) {
	p.t.Helper()
	p.query(name, "CREATE TABLE IF NOT EXISTS numbers (n int)")
	for range rows {
		p.query(name, fmt.Sprintf("INSERT INTO numbers VALUES (%d)", p.rows))
		p.rows++
	}
}

// Check checks that the server with the name has every acknowledged row once.
func (p *Pair) Check(name string) {
	p.t.Helper()
	require.Equal(p.t, fmt.Sprintf("%d|%[1]d", p.rows), p.query(name, "SELECT count(*), count(DISTINCT n) FROM numbers"))
}

func (p *Pair) query(name, sql string) string {
	p.t.Helper()
	i, err := strconv.Atoi(strings.TrimPrefix(name, "pg"))
	require.NoError(p.t, err)
	out, err := exec.Command("psql", "-h", "127.0.0.1", "-p", strconv.Itoa(p.servers[i].port), "-U", "postgres", "-qAt", "-v", "ON_ERROR_STOP=1", "-c", sql).CombinedOutput()
	require.NoError(p.t, err, string(out))
	return strings.TrimSpace(string(out))
}
