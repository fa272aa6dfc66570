package postgres

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestControls uses the controls of a database administrator.
func TestControls(t *testing.T) {
	testenv.Shard(t, "postgres")
	r := newRig(t, nil)
	r.settle(t)
	t.Run("settings", r.testSettings)
	t.Run("handover", r.testHandover)
	t.Run("log", r.testServerLog)
	t.Run("more connections", r.testMoreConnections)
}

// TestOneLimit: max_connections of the server is the only limit that clients meet, and leaves the node its reserve.
func TestOneLimit(t *testing.T) {
	testenv.Shard(t, "postgres")
	postgres.Program(t, "postgres")
	address := testenv.FreeAddress(t)
	cmd := exec.Command(process.Binary(t), "dev", "--datadir", filepath.Join(t.TempDir(), "dev"), "--http", "127.0.0.1:0", "--sql", address, "--silent")
	cmd.Env = append(os.Environ(), "LEDGERD_POSTGRES_SETTINGS=max_connections=220")
	process.Start(t, cmd)
	url := postgres.URL(address, "postgres")
	c := postgres.Connect(t, url)
	for range 220 - 12 - 1 {
		postgres.Connect(t, url)
	}
	_, err := pgx.Connect(t.Context(), url)
	requireCode(t, err, "53300", "too many clients")
	postgres.Exec(t, c, "BEGIN", "SELECT kv.put('full', '')", "COMMIT")
}

// configure writes postgres.settings into a node's config.toml.
func (r *rig) configure(t *testing.T, i int, lines ...string) {
	name := filepath.Join(r.Nodes[i].Home, "config.toml")
	text, err := os.ReadFile(name)
	require.NoError(t, err)
	key := regexp.MustCompile(`(?m)^#? ?settings = .*$`)
	require.Len(t, key.FindAll(text, -1), 1)
	require.NoError(t, os.WriteFile(name, key.ReplaceAllLiteral(text, []byte(`settings = ["`+strings.Join(lines, `", "`)+`"]`)), 0o600))
}

func (r *rig) reload(t *testing.T, i int, lines ...string) {
	r.configure(t, i, lines...)
	r.In(t).Signal(syscall.SIGHUP, r.Nodes[i])
}

// testSettings: a reload reaches the open sessions of a writer and a standby, and bad settings reach no server.
func (r *rig) testSettings(t *testing.T) {
	writer := r.writer(t)
	standby := (writer + 1) % 3
	for _, i := range []int{writer, standby} {
		c := postgres.Connect(t, postgres.Standby(r.url(i)))
		r.reload(t, i, "work_mem=7MB", "shared_buffers=64MB")
		testenv.Eventually(t, "the session has the setting", func() bool { return postgres.Value[string](t, c, "SHOW work_mem") == "7MB" })
		r.Nodes[i].AwaitMessage(t, "cannot be changed without restarting")
	}
	for line, reason := range map[string]string{
		"lost_mem=1MB":                         "unrecognized configuration parameter",
		"jit=perhaps":                          "requires a Boolean value",
		"shared_preload_libraries=lost":        `access file \"lost`,
		"session_preload_libraries=gone":       `access file \"gone`,
		"local_preload_libraries=auto_explain": "no session can load",
		"wal_level=minimal":                    "WAL streaming",
		"max_wal_size=2MB":                     "at least twice",
		"hba_file=/etc/hosts":                  "the node sets hba_file itself",
	} {
		r.reload(t, standby, "work_mem=9MB", line)
		r.Nodes[standby].AwaitMessage(t, reason)
	}
	require.Equal(t, 1, strings.Count(r.Nodes[standby].Stderr(), "settings reloaded"))
	r.expect(t, standby, "current_setting('work_mem') = '7MB'")

	r.Nodes[standby].Terminate(t)
	r.configure(t, standby, "lost_mem=1MB")
	require.ErrorContains(t, r.Nodes[standby].TryStart(), "postgres.settings: the server would not start")
	r.configure(t, standby, "work_mem=7MB")
	r.Nodes[standby].Start()
}

// handOver makes a member the writer, as soon as it is ready.
func (r *rig) handOver(t *testing.T, to int) {
	testenv.Eventually(t, "the handover", func() bool {
		_, _, code := r.In(t).Run("postgres", "handover", "--home", r.Nodes[to].Home, "--to", r.Nodes[to].Name)
		return code == 0
	})
}

// testMoreConnections: the standbys follow a writer with higher limits, without waiting for a stall.
func (r *rig) testMoreConnections(t *testing.T) {
	old := r.writer(t)
	next, third := (old+1)%3, r.Nodes[(old+2)%3]
	r.Nodes[next].Terminate(t)
	r.configure(t, next, "max_connections=250")
	r.Nodes[next].Start()
	r.settle(t)
	r.handOver(t, next)
	r.expect(t, (old+2)%3, "current_setting('max_connections') = '250'")
	require.NotContains(t, third.Stderr(), "has replayed nothing")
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

// testServerLog: the server's log has whole messages with their roles, and none of the node's probes.
func (r *rig) testServerLog(t *testing.T) {
	writer := r.writer(t)
	i := (writer + 1) % 3
	libraries, want := "auto_explain", []string{`postgres@postgres LOG:  raised\n`, `statement: TABLE marks`, `plan:\n\tQuery Text: TABLE marks\n\tSeq Scan on marks`}
	if os.Getenv("POSTGRES_BIN") == "" { // only Debian's installation has pgaudit
		libraries, want = libraries+",pgaudit", append(want, `AUDIT: SESSION,.*READ,SELECT,.*TABLE marks`)
	}
	r.Nodes[i].Terminate(t)
	r.configure(t, i, "shared_preload_libraries="+libraries, "auto_explain.log_min_duration=0", "pgaudit.log=read", "log_statement=all")
	r.Nodes[i].Start()
	r.settle(t)
	postgres.Exec(t, postgres.Connect(t, postgres.Standby(r.url(i))), "TABLE marks", "DO $$ BEGIN RAISE LOG 'raised'; END $$")
	var text []byte
	for _, pattern := range want {
		testenv.Eventually(t, "the log has "+pattern, func() bool {
			text, _ = os.ReadFile(filepath.Join(r.Nodes[i].Home, "local", "postgres", "postgresql.log"))
			return regexp.MustCompile(pattern).Match(text)
		})
	}
	require.NotRegexp(t, `ledgerd@\w+ LOG:  (AUDIT|duration|statement|execute)`, string(text))
}
