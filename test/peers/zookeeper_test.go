package peers

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
)

// An ensemble is three servers of ZooKeeper, or ledgerd in their place.
type ensemble struct {
	name   string
	about  string // version and settings
	warmup time.Duration
	start  func(t testing.TB, dir string) (addresses []string)
}

// javaSettings fix the heap at ledgerd's memory budget, so that it need not grow under load. The
// parallel collector leaves more CPU time to the servers than the default, G1.
const javaSettings = "-Xms1g -Xmx1g -XX:+UseParallelGC"

// zooSettings are lines of zoo.cfg. The servers write no messages, because they have no logger.
var zooSettings = []string{
	"maxClientCnxns=0",  // all clients have one address
	"snapCount=1000000", // the default of 100,000 would take snapshots during the rounds
	"forceSync=yes",     // the default: a write is durable, as in ledgerd
}

// BenchmarkZooKeeper compares ledgerd with Debian's ZooKeeper: three servers each, values of 100
// bytes, 10,000 nodes. Each client is a session with a connection of its own. The variables are
// as in BenchmarkPeers.
func BenchmarkZooKeeper(b *testing.B) {
	java := zookeeper.Java(b)
	version := firstLine(b, java, "-cp", zookeeper.Jar, "org.apache.zookeeper.version.VersionInfoMain")
	binary := process.Binary(b)
	ensembles := []ensemble{
		{"ledgerd, 3 × raft", aboutLedgerd(b, binary, "testnet init --nodes 3 --apps zookeeper"), 4 * time.Second, func(t testing.TB, dir string) []string {
			return startMembers(t, binary, dir, "zookeeper", process.PortZooKeeper)
		}},
		// Three Java processes on few cores need long to compile their code.
		{"ZooKeeper, 3 servers", version + "; " + about(b, java, append([]string{javaSettings}, zooSettings...)...), 40 * time.Second, func(t testing.TB, _ string) (addresses []string) {
			t.Setenv("JDK_JAVA_OPTIONS", javaSettings)
			for _, m := range zookeeper.Start(t, 3, zooSettings...) {
				addresses = append(addresses, m.Address)
			}
			return addresses
		}},
	}
	r := &report{yardstick: ensembles[1].name}
	addresses := map[string][]string{}
	for _, e := range ensembles {
		r.kinds = append(r.kinds, e.name)
		r.describe(e.name, e.about)
		addresses[e.name] = e.start(b, b.TempDir())
		e.prepare(b, addresses[e.name])
	}
	rounds := takeTurns(b, ensembles, func(e ensemble) string { return e.name }, func(b *testing.B, e ensemble) { e.measure(b, addresses[e.name], r) })
	publish(b, rounds, r)
}

// openSessions opens n sessions, spread over the servers.
func openSessions(b *testing.B, addresses []string, n int) []*zookeeper.Conn {
	sessions := make([]*zookeeper.Conn, n)
	for i := range sessions {
		c, err := zookeeper.Connect(addresses[i%len(addresses)], zookeeper.Session{Timeout: 40 * time.Second})
		require.NoError(b, err)
		b.Cleanup(c.Drop)
		sessions[i] = c
	}
	return sessions
}

var value = []byte(strings.Repeat("v", 100))

// prepare creates the nodes and warms the servers up. The servers then run through all rounds.
func (e ensemble) prepare(b *testing.B, addresses []string) {
	sessions := openSessions(b, addresses, 64)
	createKeys(b, sessions[0])
	for _, c := range sessions[:len(addresses)] {
		require.NoError(b, c.Sync("/"))
	}
	repeat(b, sessions, 64, e.warmup, func(_ context.Context, c *zookeeper.Conn, key string) error {
		if _, _, err := c.Get("/" + key); err != nil {
			return err
		}
		_, err := c.Set("/"+key, value, -1)
		return err
	})
}

func (e ensemble) measure(b *testing.B, addresses []string, r *report) {
	b.ReportMetric(0, "ns/op")
	sessions := openSessions(b, addresses, 256)
	disk := fsyncs(b, b.TempDir())
	for _, clients := range []int{1, 64, 256} {
		for _, op := range []struct {
			name string
			do   func(context.Context, *zookeeper.Conn, string) error
		}{
			{"writes", func(_ context.Context, c *zookeeper.Conn, key string) error {
				_, err := c.Set("/"+key, value, -1)
				return err
			}},
			{"reads", func(_ context.Context, c *zookeeper.Conn, key string) error {
				_, _, err := c.Get("/" + key)
				return err
			}},
		} {
			times, took := repeat(b, sessions, clients, 2*time.Second, op.do)
			name := fmt.Sprintf("%s, %d clients", op.name, clients)
			r.add(e.name, name, "1/s", float64(len(times))/took.Seconds())
			r.latencies(e.name, name, times)
		}
	}
	r.fsyncs = append(r.fsyncs, disk()...)
}

// createKeys creates the nodes that repeat uses, 500 at a time.
func createKeys(b *testing.B, c *zookeeper.Conn) {
	b.Helper()
	for from := 0; from < 10_000; from += 500 {
		var creates zookeeper.Request
		for i := from; i < from+500; i++ {
			creates = creates.Int(int32(zookeeper.OpCreate)).Bool(false).Int(-1).
				Text(fmt.Sprintf("/key-%05d", i)).Buffer(value).ACL(zookeeper.Open).Int(0)
		}
		_, err := c.Call(zookeeper.OpMulti, creates.Int(-1).Bool(true).Int(-1))
		require.NoError(b, err)
	}
}
