package peers

import (
	"cmp"
	"fmt"
	"testing"
	"time"

	"ledgerd/test/process"
)

// BenchmarkIdleApplications measures what an application without clients costs the ledger. Nodes
// with and without it take turns under the same load. A difference of a percent needs many short
// turns, so each round has several.
func BenchmarkIdleApplications(b *testing.B) {
	binary := process.Binary(b)
	r := report{yardstick: "ledger alone"}
	var kinds []kind
	for _, app := range []string{"", "kv"} {
		r.kinds = append(r.kinds, cmp.Or(app, r.yardstick))
		kinds = append(kinds, members(cmp.Or(app, r.yardstick), binary, 1, "--engine", "local", "--apps", app))
	}
	rounds := rounds(b)
	for round := range rounds {
		b.Run(fmt.Sprint(round+1), func(b *testing.B) {
			const turns, each = 6, 50
			loads := make([]*load, len(kinds))
			for i, k := range kinds {
				loads[i] = newLoad(b, k.start(b, b.TempDir()), fewSenders)
				loads[i].closed(b, each, 1)
			}
			used := make([]time.Duration, len(kinds))
			for turn := range turns * len(kinds) {
				i := (turn + turn/len(kinds) + round) % len(kinds) // nobody is always the first
				used[i] -= loads[i].s.cpu(b)
				loads[i].closed(b, each, 1)
				used[i] += loads[i].s.cpu(b)
			}
			for i, k := range kinds {
				loads[i].check(b)
				r.describe(k.name, loads[i].s.about)
				r.add(k.name, "single calls, CPU", "µs/tx", microseconds(used[i])/(turns*each*fewSenders))
				r.add(k.name, "the same, of the ledger's alone in that round", "‰", 1000*float64(used[i])/float64(used[0]))
			}
		})
	}
	publish(b, rounds, &r)
}
