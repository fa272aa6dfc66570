package peers

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/stretchr/testify/require"

	"ledgerd/ledger/genesis"
	"ledgerd/test/process"
)

// BenchmarkPeriod compares four Raft members with a block period of one second and without one. The gas limit
// and the budgets are out of the way, except in the scenario "defaults". The variables are as in BenchmarkPeers.
func BenchmarkPeriod(b *testing.B) {
	const gas = 2_000_000_000
	name := func(period string) string { return "period " + period }
	r := &report{yardstick: name("0s"), kinds: []string{name("0s"), name("1s")}}
	rounds := takeTurns(b, []string{"1s", "0s"}, name, func(b *testing.B, period string) {
		start := func() (*process.Cluster, *load) {
			c, budget := process.NewCluster(b, 4, "--permissioned=false"), "0"
			c.Start()
			if period != "0s" {
				budget = fmt.Sprint(gas)
			}
			l := newLoad(b, serverOf(b, name(period), c), manySenders)
			c.Reconfigure("--block-period", period, "--gas-limit", fmt.Sprint(gas), "--gas-per-second", budget, "--sender-gas-per-second", budget)
			r.describe(name(period), aboutLedgerd(b, c.Binary, "testnet init --nodes 4 --permissioned=false"))
			return c, l
		}
		if matches(b, "LEDGERD_SCENARIOS", "batch") {
			c, l := start()
			l.steady(b, r, "1,000 a second", 1000, 10*time.Second)
			l.throughput(b, r, batchesRow, 600, 50)
			c.Stop()
		}
		if period != "0s" && matches(b, "LEDGERD_SCENARIOS", "defaults") {
			c, l := start()
			var defaults genesis.Ledger
			defaults.SetConsortiumDefaults()
			c.Reconfigure("--gas-limit", fmt.Sprint(genesis.DefaultGasLimit),
				"--gas-per-second", fmt.Sprint(defaults.GasPerSecond), "--sender-gas-per-second", fmt.Sprint(defaults.SenderGasPerSecond))
			l.steady(b, r, "1,000 a second, default budgets", 1000, 20*time.Second)
			c.Stop()
		}
		if matches(b, "LEDGERD_SCENARIOS", "disk") {
			c, l := start()
			before := compacted(b, c)
			c.Start()
			l = resumeLoad(b, serverOf(b, l.s.name, c), manySenders)
			l.steady(b, r, "100 a second", 100, time.Minute)
			r.add(l.s.name, "100 a second, the ledger's disk", "bytes/tx", float64(compacted(b, c)-before)/6000)
		}
	})
	publish(b, rounds, r)
}

// compacted stops a network, and returns the bytes of one node's ledger after a full compaction.
func compacted(t testing.TB, c *process.Cluster) int64 {
	c.Stop()
	dirs, _ := filepath.Glob(filepath.Join(c.Nodes[0].Home, "data", "apps", "ledger-*", "state", "chaindata"))
	require.Len(t, dirs, 1)
	opts := new(pebble.Options)
	opts.Levels[0].FilterPolicy = bloom.FilterPolicy(10) // as in the ledger
	db, err := pebble.Open(dirs[0], opts)
	require.NoError(t, err)
	defer db.Close()
	require.NoError(t, db.Compact(t.Context(), []byte{0}, []byte{0xff, 0xff}, false))
	return db.Metrics().Total().TablesSize
}
