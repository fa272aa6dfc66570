package peers

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// A scenario puts a server under load and reports what its users see.
type scenario struct {
	name  string
	nodes []int // sizes of the networks that it is for
	crowd bool  // many clients send at once
	run   func(t testing.TB, l *load, r *report)
}

var scenarios = []scenario{
	{"single", []int{1, 4}, true, func(t testing.TB, l *load, r *report) { l.throughput(t, r, "single calls", 100, 1) }},
	{"batch", []int{1, 4}, true, func(t testing.TB, l *load, r *report) { l.throughput(t, r, "batches of 50", 200, 50) }},
	{"rate", []int{1}, true, func(t testing.TB, l *load, r *report) { l.steady(t, r, "300 a second", 300, 30*time.Second) }},
	{"busy-disk", []int{1}, true, func(t testing.TB, l *load, r *report) {
		defer neighbour(t, l.s.dir)()
		const name = "300 a second, a neighbour writes"
		disk := fsyncs(t, t.TempDir())
		l.steady(t, r, name, 300, 20*time.Second)
		times := slices.Sorted(slices.Values(disk()))
		r.add(l.s.name, name+", fsync of 4 KiB, p50", "ms", milliseconds(quantile(times, 0.5)))
		r.add(l.s.name, name+", fsync of 4 KiB, longest", "ms", milliseconds(quantile(times, 1)))
	}},
	{"rate", []int{4}, true, func(t testing.TB, l *load, r *report) { l.steady(t, r, "200 a second", 200, 30*time.Second) }},
	{"read", []int{1}, false, func(t testing.TB, l *load, r *report) {
		for _, call := range l.reads(t) {
			begun, cpu := time.Now(), l.s.cpu(t)
			times := l.read(t, call.request, time.Second)
			r.add(l.s.name, call.name, "calls/s", float64(len(times))/time.Since(begun).Seconds())
			r.add(l.s.name, call.name+", CPU", "µs", microseconds(l.s.cpu(t)-cpu)/float64(len(times)))
			slices.Sort(times)
			r.add(l.s.name, call.name+", p99", "ms", milliseconds(quantile(times, 0.99)))
		}
	}},
	{"subscribe", []int{1}, false, func(t testing.TB, l *load, r *report) {
		r.latencies(l.s.name, "a head to 1,000 subscribers, 20 a second", l.subscribed(t, 1000, 4, 50*time.Millisecond))
	}},
}

// throughput reports a closed loop of n transfers of each sender.
func (l *load) throughput(t testing.TB, r *report, name string, n, size int) {
	cpu := l.s.cpu(t)
	took := l.closed(t, n, size)
	r.add(l.s.name, name, "tx/s", float64(n*len(l.senders))/took.Seconds())
	r.add(l.s.name, name+", CPU", "µs/tx", microseconds(l.s.cpu(t)-cpu)/float64(n*len(l.senders)))
}

// steady reports an open loop.
func (l *load) steady(t testing.TB, r *report, name string, perSecond int, lasting time.Duration) {
	cpu := l.s.cpu(t)
	latencies, gap := l.open(t, perSecond, lasting)
	r.add(l.s.name, name+", CPU", "µs/tx", microseconds(l.s.cpu(t)-cpu)/float64(len(latencies)))
	r.latencies(l.s.name, name, latencies)
	r.add(l.s.name, name+", longest time between heads", "ms", milliseconds(gap))
}

func microseconds(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }

// BenchmarkPeers runs every scenario on every kind of single node, in rounds, with -benchtime 1x.
// See the package's comment.
//
//	LEDGERD_ROUNDS     number of rounds; 3
//	LEDGERD_SCENARIOS  regular expression of the scenarios' names; all
//	LEDGERD_KINDS      regular expression of the kinds' names; all
//	LEDGERD_BIN        the ledgerd binary; one of this source
//	LEDGERD_OTHER      another ledgerd binary, to compare two versions
//	LEDGERD_REPORT     Markdown file whose table the report replaces
//	GETH, ANVIL        their binaries; without them these nodes are left out
func BenchmarkPeers(b *testing.B) {
	if os.Getenv("GETH") == "" && os.Getenv("LEDGERD_OTHER") == "" {
		testenv.RunsIn(b, "make bench-peers")
	}
	compare(b, kinds(b, build(b)))
}

// BenchmarkNetworks runs the scenarios on networks of four members, with the same variables.
func BenchmarkNetworks(b *testing.B) {
	binary := build(b)
	all := []kind{network("ledgerd", "raft", binary), network("ledgerd", "paxos", binary), network("ledgerd", "comet", binary)}
	if other := os.Getenv("LEDGERD_OTHER"); other != "" {
		all = append(all, network("ledgerd, other", "raft", other), network("ledgerd, other", "comet", other))
	}
	compare(b, all)
}

// compare lets the kinds take turns in each scenario, and publishes the report.
func compare(b *testing.B, all []kind) {
	all = slices.DeleteFunc(all, func(k kind) bool { return !matches(b, "LEDGERD_KINDS", k.name) })
	rounds := rounds(b)
	r := report{yardstick: geth}
	for round := range rounds {
		for _, s := range scenarios {
			if !matches(b, "LEDGERD_SCENARIOS", s.name) {
				continue
			}
			fit := slices.DeleteFunc(slices.Clone(all), func(k kind) bool { return !slices.Contains(s.nodes, k.nodes) || s.crowd && !k.crowd })
			for i := range fit {
				k := fit[(i+round)%len(fit)] // nobody is always the first
				b.Run(fmt.Sprintf("%d/%s/%s", round+1, s.name, k.name), func(b *testing.B) { s.measure(b, k, &r) })
			}
		}
	}
	r.order(all)
	publish(b, rounds, &r)
}

// measure runs the scenario once, on a new server.
func (s scenario) measure(b *testing.B, k kind, r *report) {
	b.Helper()
	b.ReportMetric(0, "ns/op")
	server := k.start(b, b.TempDir())
	r.describe(k.name, server.about)
	senders := fewSenders
	if s.crowd {
		senders = manySenders
	}
	l := newLoad(b, server, senders)
	disk := fsyncs(b, server.dir)
	s.run(b, l, r)
	r.fsyncs = append(r.fsyncs, disk()...)
	l.check(b)
}

// kinds returns the nodes that this machine can run.
func kinds(b *testing.B, binary string) []kind {
	b.Helper()
	all := []kind{ledgerd("ledgerd", binary)}
	if other := os.Getenv("LEDGERD_OTHER"); other != "" {
		all = append(all, ledgerd("ledgerd, other", other))
	}
	for _, peer := range []struct {
		env  string
		kind func(binary string) kind
	}{{"GETH", gethDev}, {"ANVIL", anvil}} {
		path, err := exec.LookPath(os.Getenv(peer.env))
		if err != nil {
			fmt.Printf("left out: %s names no program: %v\n", peer.env, err)
			continue
		}
		path, err = filepath.Abs(path)
		require.NoError(b, err)
		all = append(all, peer.kind(path))
	}
	return all
}
