package testnet

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
)

// idleSessions is the number of sessions of BenchmarkIdleSessions.
const idleSessions = 10_000

// BenchmarkIdleSessions measures what idle sessions of ZooKeeper's clients cost the ledger. It
// reports the CPU time of all nodes for each transaction, under a steady load, with the sessions and
// without them, in turns:
//
//	go test ./test/testnet -run '^$' -bench IdleSessions -benchtime 5x
func BenchmarkIdleSessions(b *testing.B) {
	c := newCluster(b, "raft4.toml", "--apps", "zookeeper")
	c.start(c.Nodes...)
	l := c.flood(600)
	var without, with []float64 // microseconds
	perTransaction := func() float64 {
		before, used := l.included.Load(), c.cpu()
		<-time.After(15 * time.Second) // more than all sessions need for a ping
		return 1e6 * (c.cpu() - used) / float64(l.included.Load()-before)
	}
	perTransaction() // the first seconds are slower
	for range b.N {
		without = append(without, perTransaction())
		end := c.keepSessions(idleSessions)
		with = append(with, perTransaction())
		end()
	}
	slices.Sort(without)
	slices.Sort(with)
	b.ReportMetric(without[len(without)/2], "µs/tx-without")
	b.ReportMetric(with[len(with)/2], "µs/tx-with")
	b.ReportMetric(100*(with[len(with)/2]/without[len(without)/2]-1), "%-more")
	b.ReportMetric(0, "ns/op")
	c.complete(l)
}

// cpu returns the CPU time of all nodes in seconds.
func (c *cluster) cpu() (seconds float64) {
	c.T.Helper()
	for _, n := range c.Nodes {
		seconds += n.Metric("process_cpu_seconds_total")
	}
	return seconds
}

// keepSessions begins n sessions at all nodes. Until the caller ends them, each one sends a ping
// every 13 seconds, as ZooKeeper's own client does with a timeout of 40 seconds.
func (c *cluster) keepSessions(n int) (end func()) {
	c.T.Helper()
	const keepers = 20
	const every = 13 * time.Second
	addresses := c.Addresses(process.PortZooKeeper)
	errs := make([]error, keepers)
	done := make(chan struct{})
	var opening, keeping sync.WaitGroup
	opening.Add(keepers)
	for k := range keepers {
		keeping.Go(func() {
			var sessions []*zookeeper.Conn
			for i := 0; i < n/keepers && errs[k] == nil; i++ {
				var s *zookeeper.Conn
				if s, errs[k] = zookeeper.Connect(addresses[i%len(addresses)], zookeeper.Session{Timeout: 40 * time.Second}); errs[k] == nil {
					sessions = append(sessions, s)
				}
			}
			opening.Done()
			tick := time.NewTicker(every / time.Duration(n/keepers))
			defer tick.Stop()
			for i := 0; errs[k] == nil; i++ {
				select {
				case <-tick.C:
					errs[k] = sessions[i%len(sessions)].Ping()
				case <-done:
					for _, s := range sessions {
						_ = s.End()
					}
					return
				}
			}
		})
	}
	opening.Wait()
	return func() {
		close(done)
		keeping.Wait()
		for _, err := range errs {
			require.NoError(c.T, err)
		}
	}
}
