package peers

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A database is what pgbench connects to.
type database struct {
	name, about string
	url         string
	standbys    []string // URLs
	script      string   // a file for pgbench; "" for its default script
}

// BenchmarkPgbench compares the application postgres with plain servers of the same PostgreSQL. All
// have data checksums, their data on disk, and otherwise default settings. pgbench runs its default
// script with 8 clients in 2 threads, over TCP on loopback.
//
//	LEDGERD_PGBENCH_SCALE    10
//	LEDGERD_PGBENCH_SECONDS  duration of one run; 20
func BenchmarkPgbench(b *testing.B) {
	binary := process.Binary(b)
	plain := firstLine(b, postgres.Program(b, "postgres"), "--version") + "; the defaults of `initdb --data-checksums`"
	url := func(address string) string { return postgres.URL(address, "postgres") }
	var single, replicated report

	b.Run("single", func(b *testing.B) {
		_, address := postgres.StartDev(b, binary, "--silent")
		comparePgbench(b, &single,
			database{name: "ledgerd", about: aboutLedgerd(b, binary, "dev --datadir"), url: url(address)},
			database{name: "PostgreSQL", about: plain, url: url(postgres.StartServer(b).Address)})
	})
	b.Run("replicated", func(b *testing.B) {
		n, primary := postgres.StartNetwork(b, binary), postgres.StartServer(b)
		about, writer, others := aboutLedgerd(b, binary, "testnet init --nodes 3 --apps postgres"), n.Writer(b, 0), n.Others(b)
		standbys := []string{postgres.Standby(url(others[0])), postgres.Standby(url(others[1]))}
		standby := []string{url(primary.StartStandby(b).Address)}
		comparePgbench(b, &replicated,
			database{"3 × raft, the writer's node", about, url(n.SQL[writer]), standbys, ""},
			database{"3 × raft, another node", about, url(others[0]), standbys, ""},
			database{"PostgreSQL and a standby", plain + ", `synchronous_standby_names='*'`", url(primary.Address), standby, ""},
			database{"the same behind PgBouncer", firstLine(b, "/usr/sbin/pgbouncer", "--version") + "; `pool_mode=transaction`", url(postgres.StartPgBouncer(b, primary.Address, 20)), standby, ""})
		require.Equal(b, writer, n.Writer(b, 0), "the writer has changed")
	})
	publish(b, rounds(b), &single, &replicated)
}

// comparePgbench lets the databases take turns after one run each that does not count. The last
// database is the yardstick.
func comparePgbench(b *testing.B, r *report, all ...database) {
	scale := testenv.Number(b, "LEDGERD_PGBENCH_SCALE", 10)
	for _, d := range all {
		r.kinds, r.yardstick = append(r.kinds, d.name), d.name
		r.describe(d.name, d.about)
		postgres.Run(b, "pgbench", "--initialize", fmt.Sprint("--scale=", scale), d.url)
		postgres.Exec(b, postgres.Connect(b, d.url), "CHECKPOINT")
	}
	syscall.Sync()
	for _, d := range all {
		d.pgbench(b)
	}
	disk := fsyncs(b, b.TempDir())
	takeTurns(b, all, func(d database) string { return d.name }, func(b *testing.B, d database) {
		b.ReportMetric(0, "ns/op")
		perSecond, latencies := d.pgbench(b)
		r.add(d.name, "pgbench, 8 clients", "tx/s", perSecond)
		r.latencies(d.name, "a transaction", latencies)
	})
	r.fsyncs = disk()
}

// pgbench runs pgbench once and checks the tables. It returns when the standbys have caught up, so
// that their work does not slow the next run.
func (d database) pgbench(b *testing.B) (perSecond float64, latencies []time.Duration) {
	const history = "SELECT count(*) FROM pgbench_history"
	c, prefix := postgres.Connect(b, d.url+"&default_query_exec_mode=exec"), filepath.Join(b.TempDir(), "log") // PgBouncer keeps no named statements
	before := postgres.Value[int](b, c, history)
	args := []string{"--no-vacuum", "--client=8", "--jobs=2", "--log", "--log-prefix=" + prefix, fmt.Sprint("--time=", testenv.Number(b, "LEDGERD_PGBENCH_SECONDS", 20))}
	if d.script != "" { // pgbench finds the scale only for its own scripts
		args = append(args, "--file="+d.script, fmt.Sprint("--scale=", postgres.Value[int](b, c, "SELECT count(*) FROM pgbench_branches")))
	}
	out := postgres.Run(b, "pgbench", append(args, d.url)...)
	found := regexp.MustCompile(`tps = ([\d.]+)`).FindStringSubmatch(out)
	require.NotNil(b, found, out)
	perSecond, err := strconv.ParseFloat(found[1], 64)
	require.NoError(b, err)
	latencies = readLatencies(b, prefix)

	want := before + len(latencies)
	require.Equal(b, want, postgres.Value[int](b, c, history), d.name)
	postgres.CheckBalances(b, c)
	for _, url := range d.standbys {
		standby := postgres.Connect(b, url)
		testenv.Eventually(b, "the standby has caught up", func() bool { return postgres.Value[int](b, standby, history) == want })
	}
	return perSecond, latencies
}

// readLatencies reads the logs of pgbench's threads, which have a line for each transaction.
func readLatencies(b *testing.B, prefix string) (all []time.Duration) {
	files, err := filepath.Glob(prefix + ".*")
	require.NoError(b, err)
	for _, file := range files {
		text, err := os.ReadFile(file)
		require.NoError(b, err)
		for line := range strings.Lines(string(text)) {
			var client, transaction, microseconds int
			_, err := fmt.Sscan(line, &client, &transaction, &microseconds)
			require.NoError(b, err, line)
			all = append(all, time.Duration(microseconds)*time.Microsecond)
		}
	}
	return all
}
