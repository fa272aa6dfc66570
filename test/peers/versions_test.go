package peers

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"ledgerd/test/process"
)

// A candidate is a network of three Raft members of one binary, with its clients.
type candidate struct {
	*load
	conns []*clientv3.Client
}

// versionLoads each run for a fraction of a second, and return the number of operations.
var versionLoads = []struct {
	name string
	turn func(*testing.B, candidate) int
}{
	{"a transfer", func(b *testing.B, c candidate) int {
		const each = 20
		c.closed(b, each, each)
		return each * len(c.senders)
	}},
	{"a put", puts(64, 100)},
	{"a put of the only client", puts(1, 100)},
	{"a put of 16 KiB", puts(16, 16<<10)},
}

// puts returns a turn in which clients put values of a size, which no store can compress.
func puts(clients, size int) func(*testing.B, candidate) int {
	return func(b *testing.B, c candidate) int {
		value := make([]byte, size)
		rand.Read(value)
		times, _ := repeat(b, c.conns, clients, 200*time.Millisecond, func(ctx context.Context, c *clientv3.Client, key string) error {
			_, err := c.Put(ctx, key, string(value))
			return err
		})
		return len(times)
	}
}

// BenchmarkVersions compares the CPU time and the rate of transfers and puts with those of the binary
// LEDGERD_OTHER, or of version 1.0.0. The variables are as in BenchmarkPeers. If LEDGERD_BIN names
// the same binary, the result shows how small a difference the machine can measure.
func BenchmarkVersions(b *testing.B) {
	const other = "ledgerd, other"
	binaries := map[string]string{"ledgerd": process.Binary(b), other: os.Getenv("LEDGERD_OTHER")}
	if binaries[other] == "" {
		binaries[other] = process.Release(b, process.FirstRelease)
	}
	names := []string{"ledgerd", other}
	r := &report{yardstick: other, kinds: slices.Clone(names)}
	for round := range rounds(b) {
		slices.Reverse(names) // nobody is always the first
		b.Run(fmt.Sprint(round+1), func(b *testing.B) {
			var all []candidate
			for _, name := range names {
				network := process.Init(b, binaries[name], b.TempDir(), 3, "--permissioned=false", "--apps", "kv")
				network.Start()
				r.describe(name, aboutLedgerd(b, binaries[name], "testnet init --nodes 3 --permissioned=false --apps kv"))
				all = append(all, candidate{newLoad(b, serverOf(b, name, network), fewSenders), connect(b, network.Addresses(process.PortKV), 4)})
			}
			compareVersions(b, all, r)
		})
	}
	publish(b, rounds(b), r)
}

// compareVersions measures one round. The networks run side by side and take short turns, because
// the speed of a shared machine changes within seconds. A network's CPU time counts through the
// other's turns too, so that it includes the work that a node does after it has answered.
func compareVersions(b *testing.B, all []candidate, r *report) {
	b.ReportMetric(0, "ns/op")
	for _, l := range versionLoads {
		run := func(turns int) (done []int, took []time.Duration) {
			done, took = make([]int, len(all)), make([]time.Duration, len(all))
			for n := range turns * len(all) {
				i, begun := n%len(all), time.Now()
				done[i] += l.turn(b, all[i])
				took[i] += time.Since(begun)
			}
			return done, took
		}
		run(5) // grows the heaps
		var before []time.Duration
		for _, c := range all {
			before = append(before, c.s.cpu(b))
		}
		done, took := run(30)
		for i, c := range all {
			r.add(c.s.name, l.name+", CPU", "µs", microseconds(c.s.cpu(b)-before[i])/float64(done[i]))
			r.add(c.s.name, l.name+", rate", "1/s", float64(done[i])/took[i].Seconds())
		}
	}
	for _, c := range all {
		c.check(b)
	}
}
