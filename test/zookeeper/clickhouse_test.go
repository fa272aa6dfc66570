package zookeeper

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"text/template"

	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestClickHouse replicates a table between two servers of ClickHouse, one of which is killed.
// ClickHouse keeps the table's log of changes in ZooKeeper.
func TestClickHouse(t *testing.T) {
	testenv.Shard(t, "zookeeper")
	testenv.Need(t, "clickhouse-server")
	for _, target := range targets {
		t.Run(target, func(t *testing.T) {
			servers := start(t, target)
			a, b := newReplica(t, "a", servers), newReplica(t, "b", servers)
			for _, r := range []*replica{a, b} {
				r.start()
				r.ask(`CREATE TABLE events (day Date, id UInt64) ENGINE = ReplicatedMergeTree('/clickhouse/events', '{replica}', day, id, 8192)`)
			}
			insert := func(r *replica, from, to int) {
				t.Helper()
				r.ask(fmt.Sprintf("INSERT INTO events SELECT toDate('2026-12-24'), number FROM numbers(%d) WHERE number >= %d", to, from))
			}
			insert(a, 0, 1000)
			b.await("SELECT count(), sum(id) FROM events", "1000\t499500")
			b.Kill()
			insert(a, 1000, 2000)
			b.start()
			b.await("SELECT count(), sum(id) FROM events", "2000\t1999000")
			a.Kill()
			insert(b, 2000, 3000)
			insert(b, 2000, 3000) // the same rows again are a repeated request
			a.start()
			a.await("SELECT count(), sum(id) FROM events", "3000\t4498500")
			a.ask("OPTIMIZE TABLE events FINAL")
			b.await("SELECT count() FROM system.parts WHERE table = 'events' AND active", "1")
			b.await("SELECT is_readonly, total_replicas, active_replicas FROM system.replicas", "0\t2\t2")
		})
	}
}

// A replica is a server of ClickHouse.
type replica struct {
	*process.Process
	t    *testing.T
	dir  string
	http int
}

func newReplica(t *testing.T, name string, servers []*server) *replica {
	t.Helper()
	type node struct{ Host, Port string }
	settings := struct {
		Name, Dir              string
		HTTP, TCP, Interserver int
		ZooKeeper              []node
	}{name, t.TempDir(), testenv.FreePorts(t, 1), testenv.FreePorts(t, 1), testenv.FreePorts(t, 1), nil}
	for _, s := range servers {
		host, port, err := net.SplitHostPort(s.address)
		require.NoError(t, err)
		settings.ZooKeeper = append(settings.ZooKeeper, node{host, port})
	}
	config, err := os.Create(filepath.Join(settings.Dir, "config.xml"))
	require.NoError(t, err)
	defer config.Close()
	require.NoError(t, template.Must(template.ParseFiles("testdata/clickhouse.xml")).Execute(config, settings))
	users, err := os.ReadFile("testdata/clickhouse_users.xml")
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(settings.Dir, "users.xml"), users, 0o600))
	return &replica{t: t, dir: settings.Dir, http: settings.HTTP}
}

func (r *replica) start() {
	r.t.Helper()
	cmd := exec.Command("clickhouse-server", "--config-file="+filepath.Join(r.dir, "config.xml"))
	cmd.Dir = r.dir
	r.Process = process.Launch(r.t, nil, cmd)
	r.await("SELECT 1", "1")
}

func (r *replica) query(query string) (string, error) {
	resp, err := http.Post(fmt.Sprintf("http://127.0.0.1:%d/", r.http), "text/plain", strings.NewReader(query))
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", resp.Status, answer)
	}
	return strings.TrimSpace(string(answer)), err
}

// ask sends a query until it succeeds: a server that has just started has no session yet.
func (r *replica) ask(query string) {
	r.t.Helper()
	r.until(query, func(string) bool { return true })
}

// await sends a query until it has this answer.
func (r *replica) await(query, want string) {
	r.t.Helper()
	r.until(query, func(answer string) bool { return answer == want })
}

func (r *replica) until(query string, good func(string) bool) {
	r.t.Helper()
	testenv.Retry(r.t, query, func() error {
		answer, err := r.query(query)
		if err == nil && !good(answer) {
			return fmt.Errorf("the answer is %q", answer)
		}
		return err
	})
}
