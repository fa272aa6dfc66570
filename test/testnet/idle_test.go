package testnet

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// rest is the pause before each transaction, so that the chain is idle.
const rest = 150 * time.Millisecond

// idleFor is the time for which the CPU time of idle nodes is measured. It includes tasks that run
// every few seconds.
const idleFor = 15 * time.Second

// BenchmarkIdle measures idle networks of four nodes, one for each engine. It uses them in turns,
// so that other load on the machine affects both:
//
//	go test ./test/testnet -run '^$' -bench Idle -benchtime 200x
//
// An operation sends one transaction to an idle network and waits for its receipt
// (eth_sendRawTransactionSync). The block is then final, on the disks of a quorum. The time of
// eth_chainId shows the share of HTTP and of the machine. At the end, the benchmark reports the CPU
// time of the idle nodes, as a share of one core per node.
func BenchmarkIdle(b *testing.B) {
	networks := []*idleNetwork{{engine: "raft"}, {engine: "paxos"}, {engine: "comet"}}
	for _, n := range networks {
		n.start(b)
	}
	for i := 0; b.Loop(); i++ {
		for k := range networks { // none is always the first after a pause
			networks[(i+k)%len(networks)].sample(b, i)
		}
	}
	for _, n := range networks {
		n.note()
	}
	<-time.After(idleFor)
	for _, n := range networks {
		n.reportCPU(b)
		report(b, n.engine, n.sync)
		report(b, n.engine+"-http", n.http)
	}
	b.ReportMetric(0, "ns/op")
	for _, n := range networks {
		n.book.verify()
		n.c.Stop()
	}
}

// report reports the median and the 95th percentile of some durations.
func report(b *testing.B, name string, all []time.Duration) {
	slices.Sort(all)
	milliseconds := func(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
	b.ReportMetric(milliseconds(all[len(all)/2]), name+"-p50-ms")
	b.ReportMetric(milliseconds(all[len(all)*95/100]), name+"-p95-ms")
}

// An idleNetwork is a network of four, and what was measured at it.
type idleNetwork struct {
	engine     string
	c          *cluster
	book       *book
	sync, http []time.Duration // of each operation
	used       []float64       // seconds of CPU time, by each node, when noted
	noted      time.Time
}

func (n *idleNetwork) start(b *testing.B) {
	n.c = newCluster(b, "raft4.toml", "--engine", n.engine)
	n.c.start(n.c.Nodes...)
	n.book = newBook(n.c)
	for i := range 5 * len(n.c.Nodes) { // connections, caches, code that is run for the first time
		n.submit(b, i)
	}
}

// sample takes the time of one transaction on an idle chain.
func (n *idleNetwork) sample(b *testing.B, i int) {
	<-time.After(rest)
	begun := time.Now()
	_, err := n.c.Nodes[i%len(n.c.Nodes)].Running().Client.ChainID(b.Context())
	require.NoError(b, err)
	n.http = append(n.http, time.Since(begun))
	begun = time.Now()
	n.submit(b, i)
	n.sync = append(n.sync, time.Since(begun))
}

// submit sends a transaction to one node after the other, and waits a second for each. The measured
// time includes all attempts.
func (n *idleNetwork) submit(b *testing.B, i int) {
	b.Helper()
	_, err := n.book.submit(b.Context(), i%len(n.c.accounts), i%len(n.c.Nodes))
	require.NoError(b, err)
}

// note records the CPU time that each node has used so far.
func (n *idleNetwork) note() {
	n.noted = time.Now()
	for _, node := range n.c.Nodes {
		n.used = append(n.used, node.Metric("process_cpu_seconds_total"))
	}
}

// reportCPU reports the share of a core that a node has used since, in the mean and at most.
func (n *idleNetwork) reportCPU(b *testing.B) {
	var sum, most float64
	for k, node := range n.c.Nodes {
		share := 100 * (node.Metric("process_cpu_seconds_total") - n.used[k]) / time.Since(n.noted).Seconds()
		sum, most = sum+share, max(most, share)
	}
	b.ReportMetric(sum/float64(len(n.c.Nodes)), n.engine+"-cpu-%")
	b.ReportMetric(most, n.engine+"-max-cpu-%")
}
