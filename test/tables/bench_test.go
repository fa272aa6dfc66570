package tables

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/sql"
	"ledgerd/consensus"
	"ledgerd/consensus/local"
	"ledgerd/consensus/view"
	"ledgerd/consensus/view/viewtest"
	"ledgerd/consensus/virtual"
)

// BenchmarkTPCB runs the transactions of pgbench on one node, whose log is on disk.
//
//	go test -run xxx -bench TPCB ./test/tables
func BenchmarkTPCB(b *testing.B) {
	for _, clients := range []int{1, 8} {
		b.Run(fmt.Sprintf("clients=%d", clients), func(b *testing.B) { benchmarkTPCB(b, clients) })
	}
}

func benchmarkTPCB(b *testing.B, clients int) {
	const accounts = 100_000
	dir := b.TempDir()
	log, err := virtual.Open(b.Context(), virtual.Options{
		Dir: dir + "/log", FS: vfs.Default, NetworkID: consensus.NetworkID{1}, Genesis: consensus.Spec{Engine: local.Name},
		Engines: map[string]consensus.Engine{local.Name: local.Engine(local.Options{})},
	})
	require.NoError(b, err)
	defer func() { require.NoError(b, log.Close()) }()
	app, err := sql.Kind(nil).Open(view.AppEnv{FS: vfs.Default, Dir: dir + "/sql"})
	require.NoError(b, err)
	defer func() { require.NoError(b, app.Close()) }()
	p, stop := viewtest.Play(b, log, "sql", app, false)
	defer stop()

	var connections []*sql.Connection
	for range clients {
		c, err := app.(*sql.App).Connect(b.Context(), p, nil)
		require.NoError(b, err)
		defer func() { require.NoError(b, c.Close()) }()
		connections = append(connections, c)
	}
	run(b, connections[0], `CREATE TABLE accounts (aid INTEGER PRIMARY KEY, bid INT, balance INT, filler TEXT);
		CREATE TABLE tellers (tid INTEGER PRIMARY KEY, bid INT, balance INT); CREATE TABLE branches (bid INTEGER PRIMARY KEY, balance INT);
		CREATE TABLE history (tid INT, bid INT, aid INT, delta INT, time TEXT); INSERT INTO branches VALUES (1, 0);
		WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 10) INSERT INTO tellers SELECT i, 1, 0 FROM n`)
	for first := 0; first < accounts; first += 5000 {
		run(b, connections[0], fmt.Sprintf(`WITH n(i) AS (SELECT %d UNION ALL SELECT i + 1 FROM n WHERE i < %d)
			INSERT INTO accounts SELECT i, 1, 0, printf('%%84s', '') FROM n`, first, first+4999))
	}

	b.ResetTimer()
	var done sync.WaitGroup
	for i, c := range connections {
		done.Go(func() {
			for range b.N / clients {
				err := c.Run(b.Context(), false, func() error { return tpcb(c, rand.IntN(accounts), rand.IntN(10)+1, rand.IntN(10_000)-5000) })
				if err != nil {
					b.Error(i, err)
				}
			}
		})
	}
	done.Wait()
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "tx/s")
	b.StopTimer()
	require.Equal(b, run(b, connections[0], "SELECT sum(balance) FROM accounts"), run(b, connections[0], "SELECT balance FROM branches"))
}

func tpcb(c *sql.Connection, account, teller, delta int) error {
	for _, statement := range []string{
		fmt.Sprintf("UPDATE accounts SET balance = balance + %d WHERE aid = %d", delta, account),
		fmt.Sprintf("SELECT balance FROM accounts WHERE aid = %d", account),
		fmt.Sprintf("UPDATE tellers SET balance = balance + %d WHERE tid = %d", delta, teller),
		fmt.Sprintf("UPDATE branches SET balance = balance + %d WHERE bid = 1", delta),
		fmt.Sprintf("INSERT INTO history VALUES (%d, 1, %d, %d, CURRENT_TIMESTAMP)", teller, account, delta),
	} {
		if _, err := exec(c, statement); err != nil {
			return err
		}
	}
	return nil
}
