package kept

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// nextRelease raises the rules of every application, and changes no behaviour.
var nextRelease = map[string][]string{"node/program.go": {
	"return specs.Catalog{Engines: p.Engines, Apps: append(", "c := specs.Catalog{Engines: p.Engines, Apps: append(",
	"apply.Decisions(p.Apps...))}", `apply.Decisions(p.Apps...))}
	for i, k := range c.Apps {
		c.Apps[i].OldestRules, c.Apps[i].Rules = cmp.Or(k.OldestRules, k.Rules), max(k.Rules, 1)+1
	}
	return c`,
}}

// TestUpgradeOfEverything upgrades all applications at once, under each engine. The dry runs begin at
// the start of a kept log, or at the kept snapshot. They cover commands of each application, and find
// no difference.
func TestUpgradeOfEverything(t *testing.T) {
	testenv.Shard(t, "upgrade")
	postgres.Program(t, "postgres")
	lockHost(t)
	old, next, dir := process.Binary(t), process.Edited(t, nextRelease), postgres.TempDir(t)
	t.Setenv("LEDGERD_BIN", next)
	upgrade := func(t *testing.T, n node, home string) {
		report := n.reconfigure(t, home, "--upgrade")
		t.Log(report)
		require.Regexp(t, `dry run +atomic on solo: 0 of .*; the state is the same\n`, report) // its commands come late
		for _, app := range []string{"counter", "kv", "ledger", "postgres", "topics", "zookeeper"} {
			require.Regexp(t, `dry run +`+app+` on solo: 0 of [1-9]\d* commands .*; the state is the same\n`, report)
		}
		c := connect(t, n)
		c.checkFirstRound()
		c.transfer()
		c.close()
		n.Terminate(t)
		_, messages, code := process.Run(t, old, "start", "--home", home)
		require.Equal(t, 81, code, messages)
	}
	all := releases(t)
	for engine := range unpack(t, all[len(all)-1], dir).Homes {
		t.Run(engine, func(t *testing.T) {
			home := filepath.Join(dir, engine)
			upgrade(t, start(t, home), home)
			verify(t, home)
		})
	}
	t.Run(snapshotName, func(t *testing.T) {
		n, home := startFromSnapshot(t, dir)
		require.Contains(t, n.reconfigure(t, home, "--upgrade", "--dry-run"), "the next dry run covers")
		c := connect(t, n)
		c.work(100, postgres.Connect(t, postgres.URL(n.ports["sql"], "postgres")))
		c.close()
		upgrade(t, n, home)
	})
}
