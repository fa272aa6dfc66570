package peers

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A scenario puts a server under load and reports what its users see.
type scenario struct {
	name  string
	nodes []int // sizes of the networks that it is for
	crowd bool  // many clients send at once
	run   func(t testing.TB, l *load, r *report)
}

var batchScenario = scenario{"batch", []int{1, 4}, true, func(t testing.TB, l *load, r *report) { l.batches(t, r) }}

var scenarios = []scenario{
	{"single", []int{1, 4}, true, func(t testing.TB, l *load, r *report) { l.throughput(t, r, "single calls", 100, 1) }},
	batchScenario,
	{"rate", []int{1, 4}, true, func(t testing.TB, l *load, r *report) { l.steady(t, r, "300 a second", 300, 20*time.Second) }},
	{"busy-disk", []int{1}, true, func(t testing.TB, l *load, r *report) {
		defer neighbour(t, l.s.dir)()
		const name = "300 a second, a neighbour writes"
		disk := fsyncs(t, t.TempDir())
		l.steady(t, r, name, 300, 20*time.Second)
		times := slices.Sorted(slices.Values(disk()))
		r.add(l.s.name, name+", fsync of 4 KiB, p50", "ms", milliseconds(quantile(times, 0.5)))
		r.add(l.s.name, name+", fsync of 4 KiB, longest", "ms", milliseconds(quantile(times, 1)))
	}},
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

// throughput reports a closed loop of n transfers of each sender, and returns the CPU time of one.
func (l *load) throughput(t testing.TB, r *report, name string, n, size int) time.Duration {
	used, transfers := l.meter(t), n*len(l.senders)
	took := l.closed(t, n, size)
	r.add(l.s.name, name, "tx/s", float64(transfers)/took.Seconds())
	return used(r, name, transfers)
}

// steady reports an open loop.
func (l *load) steady(t testing.TB, r *report, name string, perSecond int, lasting time.Duration) {
	used := l.meter(t)
	latencies, gap := l.open(t, perSecond, lasting)
	used(r, name, len(latencies))
	r.latencies(l.s.name, name, latencies)
	r.add(l.s.name, name+", longest time between heads", "ms", milliseconds(gap))
}

// meter returns a function that reports the CPU time and the blocks from now on, for each transfer.
func (l *load) meter(t testing.TB) func(r *report, name string, transfers int) time.Duration {
	head := func() (n hexutil.Uint64) {
		require.NoError(t, l.rpc.Call(&n, "eth_blockNumber"))
		return n
	}
	first, cpu := head(), l.s.cpu(t)
	return func(r *report, name string, transfers int) time.Duration {
		each := (l.s.cpu(t) - cpu) / time.Duration(transfers)
		r.add(l.s.name, name+", CPU", "µs/tx", microseconds(each))
		r.add(l.s.name, name+", in a block", "tx", float64(transfers)/float64(head()-first))
		return each
	}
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
	binary := process.Binary(b)
	compare(b, slices.Concat(versions(binary, ledgerd), peer(b, "GETH", gethDev), peer(b, "ANVIL", anvil)), scenarios)
}

// BenchmarkNetworks runs the transfers on networks of four members, beside geth and one node, with
// the variables of BenchmarkPeers.
func BenchmarkNetworks(b *testing.B) {
	compare(b, networks(b), slices.DeleteFunc(slices.Clone(scenarios), func(s scenario) bool { return !slices.Contains(s.nodes, 4) }))
}

// networks returns geth, one node, and a network of four for each engine.
func networks(b *testing.B) []kind {
	binary := process.Binary(b)
	all := append(peer(b, "GETH", gethDev), versions(binary, ledgerd)...)
	for _, engine := range []string{"raft", "paxos", "comet"} {
		all = append(all, versions(binary, func(name, binary string) kind { return network(name, engine, binary) })...)
	}
	return all
}

// compare lets the kinds take turns in each scenario, and publishes the report.
func compare(b *testing.B, all []kind, scenarios []scenario) {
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

// versions returns a kind for the binary, and one for LEDGERD_OTHER if that is set.
func versions(binary string, of func(name, binary string) kind) []kind {
	all := []kind{of("ledgerd", binary)}
	if other := os.Getenv("LEDGERD_OTHER"); other != "" {
		all = append(all, of("ledgerd, other", other))
	}
	return all
}

// peer returns the kind of the program that a variable names, or none.
func peer(b *testing.B, variable string, of func(binary string) kind) []kind {
	b.Helper()
	path, err := exec.LookPath(os.Getenv(variable))
	if err != nil {
		fmt.Printf("left out: %s names no program: %v\n", variable, err)
		return nil
	}
	path, err = filepath.Abs(path)
	require.NoError(b, err)
	return []kind{of(path)}
}
