package peers

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/crypto"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/emitter"
	"ledgerd/test/testenv"
)

// The chain of BenchmarkPostgres.
const (
	logBlocks    = 10_000
	logsPerBlock = 100
)

// Both conditions select 10,000 logs. The topic is the worst case: one log in every block.
var (
	byTopic = " l.topic1 = '" + emitter.Word(7).Hex() + "'"
	byRange = " l.block_number BETWEEN 5000 AND 5099"
)

var queries = []struct {
	name, sql string
	rows      int
}{
	{"a block by number", "SELECT number, hash, time FROM chain.blocks WHERE number = 5000", 1},
	{"a log by topic", "SELECT * FROM chain.logs WHERE topic2 = '" + emitter.Word(500_000).Hex() + "'", 1},
	{"logs of 100 blocks", "SELECT * FROM chain.logs l WHERE" + byRange, 10_000},
	{"logs of 100 blocks, joined with blocks", "SELECT b.hash, l.data FROM chain.logs l JOIN chain.blocks b ON b.number = l.block_number WHERE" + byRange, 10_000},
	{"logs of 100 blocks, grouped", "SELECT topic1, count(*) FROM chain.logs l WHERE" + byRange + " GROUP BY 1", 100},
	{"logs by topic", "SELECT * FROM chain.logs l WHERE" + byTopic, 10_000},
	{"logs by topic, two columns", "SELECT block_number, data FROM chain.logs l WHERE" + byTopic, 10_000},
	{"logs by topic, joined with blocks", "SELECT b.hash, l.data FROM chain.logs l JOIN chain.blocks b ON b.number = l.block_number WHERE" + byTopic, 10_000},
	{"count(*) of all logs", "SELECT count(*) FROM chain.logs", 1},
}

// A database is PostgreSQL, or ledgerd in its place.
type database struct{ name, url string }

// BenchmarkPostgres compares SQL with Debian's PostgreSQL: queries over 1,000,000 logs, of which
// PostgreSQL has a copy with indexes, and pgbench.
func BenchmarkPostgres(b *testing.B) {
	url, settings := startPostgres(b)
	other := database{"PostgreSQL", url}
	server, node := startDev(b, "ledgerd", build(b), b.TempDir())
	own := database{"ledgerd", node.SQL + "?sslmode=disable&user=tester"}
	resumeLoad(b, server, 0).emit(b)
	copyChain(b, own.connect(b), other.connect(b))
	own.pgbench(b, "-i")
	other.pgbench(b, "-i")
	syscall.Sync()
	r := report{yardstick: other.name, kinds: []string{own.name, other.name}}
	r.describe(own.name, server.about)
	r.describe(other.name, settings)
	disk := fsyncs(b, server.dir)
	both := []database{own, other}
	for range rounds(b) {
		measureQueries(b, &r, both)
	}
	rounds := takeTurns(b, both, func(d database) string { return d.name }, func(b *testing.B, d database) { d.measureTransactions(b, &r) })
	r.fsyncs = disk()
	publish(b, rounds, &r)
}

// measureQueries lets the databases take turns after each query, because the speed of a shared
// machine changes from second to second.
func measureQueries(b *testing.B, r *report, all []database) {
	var conns []*pgx.Conn
	for _, d := range all {
		conns = append(conns, d.connect(b))
	}
	for _, q := range queries {
		times := make([][]float64, len(all))
		for begun := time.Now(); time.Since(begun) < time.Second; {
			for i, c := range conns {
				from := time.Now()
				rows, err := c.Query(b.Context(), q.sql)
				require.NoError(b, err)
				count := 0
				for rows.Next() {
					count++
				}
				times[i] = append(times[i], milliseconds(time.Since(from)))
				require.NoError(b, rows.Err())
				require.Equal(b, q.rows, count, q.name)
			}
		}
		for i, d := range all {
			r.add(d.name, q.name, "ms", median(times[i]))
		}
	}
}

func (d database) measureTransactions(b *testing.B, r *report) {
	found := regexp.MustCompile(`tps = (\d+)`).FindStringSubmatch(d.pgbench(b, "-n", "-c", "8", "-T", "4", "--max-tries", "100"))
	require.NotNil(b, found)
	tps, err := strconv.ParseFloat(found[1], 64)
	require.NoError(b, err)
	r.add(d.name, "pgbench, 8 clients", "tx/s", tps)
}

func (d database) connect(b *testing.B) *pgx.Conn {
	c, err := pgx.Connect(b.Context(), d.url)
	require.NoError(b, err)
	b.Cleanup(func() { c.Close(context.Background()) })
	return c
}

func (d database) pgbench(b *testing.B, args ...string) string {
	cmd := exec.Command("pgbench", append(args, d.url)...)
	cmd.Env = append(os.Environ(), "PGOPTIONS=-c ledger.copy=parts")
	out, err := cmd.CombinedOutput()
	require.NoError(b, err, "%s", out)
	return string(out)
}

// emit makes the blocks with logs.
func (l *load) emit(b *testing.B) {
	contract := crypto.CreateAddress(crypto.PubkeyToAddress(l.owner.key.PublicKey), l.owner.nonce)
	mine := func(tx transfer) {
		tx.request = bytes.Replace(tx.request, []byte("sendRawTransaction"), []byte("sendRawTransactionSync"), 1)
		l.send(b, l.owner, tx)
	}
	mine(l.sign(l.owner, nil, nil, emitter.Code, transferGas))
	for i := range logBlocks {
		mine(l.sign(l.owner, &contract, nil, emitter.Input(i*logsPerBlock, logsPerBlock), transferGas))
	}
}

// copyChain gives another server the same rows, with an index for each condition.
func copyChain(b *testing.B, from, to *pgx.Conn) {
	_, err := to.Exec(b.Context(), `CREATE SCHEMA chain;
		CREATE TABLE chain.logs (block_number bigint, log_index bigint, transaction_index bigint, transaction_hash text, time timestamptz, address text,
			topic0 text, topic1 text, topic2 text, topic3 text, data text);
		CREATE TABLE chain.blocks (number bigint PRIMARY KEY, hash text, time timestamptz)`)
	require.NoError(b, err)
	for table, columns := range map[string]string{"logs": "*", "blocks": "number, hash, time"} {
		rows, err := from.Query(b.Context(), fmt.Sprintf("SELECT %s FROM chain.%s", columns, table))
		require.NoError(b, err)
		var names []string
		for _, f := range rows.FieldDescriptions() {
			names = append(names, f.Name)
		}
		_, err = to.CopyFrom(b.Context(), pgx.Identifier{"chain", table}, names, rows)
		require.NoError(b, err)
	}
	for _, sql := range []string{
		"CREATE INDEX ON chain.logs (topic1)", "CREATE INDEX ON chain.logs (topic2)", "CREATE INDEX ON chain.logs (block_number, log_index)",
		"VACUUM ANALYZE", "CHECKPOINT",
	} {
		_, err = to.Exec(b.Context(), sql)
		require.NoError(b, err)
	}
}

// postgresSettings suit a database that fits into memory.
var postgresSettings = []string{
	"--shared_buffers=1GB",    // holds the tables and their indexes; the default is 128 MB
	"--work_mem=64MB",         // no sort or hash spills to disk
	"--random_page_cost=1.1",  // the default assumes a rotating disk, and avoids indexes
	"--max_wal_size=4GB",      // the load forces no checkpoint
	"--jit=off",               // compiling does not pay for queries of milliseconds
	"--synchronous_commit=on", // the default: a commit is durable, as in ledgerd
}

// startPostgres starts an empty server and returns its URL, and its version and settings.
func startPostgres(b *testing.B) (url, settings string) {
	programs, _ := filepath.Glob(env("POSTGRES_BIN", "/usr/lib/postgresql/*/bin"))
	if len(programs) == 0 {
		testenv.Missing(b, "postgres; POSTGRES_BIN can name its folder")
	}
	dir, err := os.MkdirTemp("", "postgres-") // another user could not enter b.TempDir
	require.NoError(b, err)
	b.Cleanup(func() { os.RemoveAll(dir) })
	var as syscall.SysProcAttr
	if os.Geteuid() == 0 { // PostgreSQL refuses to run as root
		nobody, err := user.Lookup("nobody")
		require.NoError(b, err)
		id, err := strconv.Atoi(nobody.Uid)
		require.NoError(b, err)
		require.NoError(b, os.Chown(dir, id, id))
		as.Credential = &syscall.Credential{Uid: uint32(id), Gid: uint32(id)}
	}
	control := func(args ...string) {
		cmd := exec.Command(filepath.Join(programs[0], "pg_ctl"), append(args, "-D", "data", "-l", "log")...)
		cmd.Dir, cmd.SysProcAttr = dir, &as
		out, err := cmd.CombinedOutput()
		require.NoError(b, err, "%s", out)
	}
	port := testenv.FreePorts(b, 1)
	control("init", "-o", "-U tester --locale C")
	control("start", "-o", fmt.Sprintf("-h 127.0.0.1 -p %d -k %s %s", port, dir, strings.Join(postgresSettings, " ")))
	b.Cleanup(func() { control("stop", "-m", "immediate") })
	return fmt.Sprintf("postgres://tester@127.0.0.1:%d/postgres?sslmode=disable", port),
		about(b, filepath.Join(programs[0], "postgres"), postgresSettings...)
}
