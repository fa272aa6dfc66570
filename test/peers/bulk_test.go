package peers

import (
	"context"
	"crypto/md5"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"ledgerd/consensus/wait"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// BenchmarkPostgresBulk loads a table while another session commits one row every 50 ms. A row of the
// load has about 150 bytes, with a hash four times. The servers are as in BenchmarkPgbench.
//
//	LEDGERD_COPY_MB  1000
func BenchmarkPostgresBulk(b *testing.B) {
	const rowsPerMB = 1_000_000 / 150
	binary, megabytes := process.Binary(b), testenv.Number(b, "LEDGERD_COPY_MB", 1000)
	n, primary := postgres.StartNetwork(b, binary), postgres.StartServer(b)
	url := func(address string) string { return postgres.URL(address, "postgres") }
	others := n.Others(b)
	all := []database{
		{"3 × raft", aboutLedgerd(b, binary, "testnet init --nodes 3 --apps postgres"), url(n.SQL[n.Writer(b, 0)]), []string{postgres.Standby(url(others[0])), postgres.Standby(url(others[1]))}, ""},
		{"PostgreSQL and a standby", firstLine(b, postgres.Program(b, "postgres"), "--version") + "; `synchronous_standby_names='*'`", url(primary.Address), []string{url(primary.StartStandby(b).Address)}, ""},
	}
	var r report
	for _, d := range all {
		r.kinds, r.yardstick = append(r.kinds, d.name), d.name
		r.describe(d.name, d.about)
	}
	done := takeTurns(b, all, func(d database) string { return d.name }, func(b *testing.B, d database) {
		b.ReportMetric(0, "ns/op")
		d.bulk(b, &r, "INSERT of 150 MB", func(c *pgx.Conn) {
			postgres.Exec(b, c, fmt.Sprintf("INSERT INTO bulk SELECT g, repeat(md5(g::text), 4) FROM generate_series(1, %d) g", 150*rowsPerMB))
		})
		d.bulk(b, &r, fmt.Sprintf("COPY of %d MB", megabytes), func(c *pgx.Conn) {
			_, err := c.CopyFrom(b.Context(), pgx.Identifier{"bulk"}, []string{"id", "data"}, pgx.CopyFromSlice(megabytes*rowsPerMB, func(i int) ([]any, error) {
				return []any{i, strings.Repeat(fmt.Sprintf("%x", md5.Sum(fmt.Append(nil, i))), 4)}, nil
			}))
			require.NoError(b, err)
		})
	})
	publish(b, done, &r)
}

// bulk measures one load. It returns when the standbys have caught up.
func (d database) bulk(b *testing.B, r *report, name string, load func(*pgx.Conn)) {
	c, other := postgres.Connect(b, d.url), postgres.Connect(b, d.url)
	postgres.Exec(b, c, "CREATE TABLE bulk (id bigint, data text)", "CREATE TABLE small (n int)", "CHECKPOINT")
	syscall.Sync()
	loading, stop := context.WithCancel(b.Context())
	defer stop()
	var commits []time.Duration
	var g errgroup.Group
	g.Go(func() (err error) {
		for err == nil && wait.Sleep(loading, 50*time.Millisecond) == nil {
			begun := time.Now()
			_, err = other.Exec(b.Context(), "INSERT INTO small VALUES (1)")
			commits = append(commits, time.Since(begun))
		}
		return err
	})
	begun := time.Now()
	load(c)
	r.add(d.name, name, "s", time.Since(begun).Seconds())
	stop()
	require.NoError(b, g.Wait())
	slices.Sort(commits)
	r.add(d.name, name+": a commit, p50", "ms", milliseconds(quantile(commits, 0.5)))
	r.add(d.name, name+": the longest commit", "ms", milliseconds(quantile(commits, 1)))
	postgres.Exec(b, c, "DROP TABLE bulk, small")
	for _, url := range d.standbys {
		standby := postgres.Connect(b, url)
		testenv.Eventually(b, "the standby has caught up", func() bool { return postgres.Value[bool](b, standby, "SELECT to_regclass('bulk') IS NULL") })
	}
}
