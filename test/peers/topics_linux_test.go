package peers

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// natsSettings make JetStream acknowledge only what is on disk, as ledgerd does.
const natsSettings = "sync_interval: always"

// BenchmarkTopics compares the topics with NATS JetStream, on one server and on three. Each round
// has new servers. test/kafka/programs/load is the client, and describes the load. The variables are
// as in BenchmarkPeers, but there are five rounds.
func BenchmarkTopics(b *testing.B) {
	b.Setenv("LEDGERD_ROUNDS", env("LEDGERD_ROUNDS", "5"))
	binary, nats, load := process.Binary(b), testenv.Need(b, process.Bin(b, "kafka/nats-server")), testenv.Need(b, process.Bin(b, "kafka/load"))
	type broker struct {
		name    string
		servers int
		report  *report
	}
	var brokers []broker
	var reports []*report
	for servers, names := range [][]string{1: {"ledgerd, 1 node", "NATS, R1"}, 3: {"ledgerd, 3 × raft", "NATS, R3"}} {
		if names != nil {
			r := &report{kinds: names, yardstick: names[1]}
			r.describe(names[0], aboutLedgerd(b, binary, fmt.Sprintf("testnet init --nodes %d --engine %s --apps topics", servers, engineOf(servers))))
			r.describe(names[1], about(b, nats, natsSettings))
			brokers, reports = append(brokers, broker{names[0], servers, r}, broker{names[1], servers, r}), append(reports, r)
		}
	}
	rounds := takeTurns(b, brokers, func(k broker) string { return k.name }, func(b *testing.B, k broker) {
		b.ReportMetric(0, "ns/op")
		var network *process.Cluster
		var addresses []string
		protocol := "nats"
		if k.name == k.report.yardstick {
			addresses = startNATS(b, nats, k.servers)
		} else {
			network = process.Init(b, binary, filepath.Join(b.TempDir(), "net"), k.servers, "--engine", engineOf(k.servers), "--apps", "topics")
			network.Start()
			protocol, addresses = "kafka", network.Addresses(process.PortKafka)
		}
		measure := func(step, name, unit string) {
			figure, err := strconv.ParseFloat(firstLine(b, load, protocol, strings.Join(addresses, ","), step), 64)
			require.NoError(b, err)
			k.report.add(k.name, name, unit, figure)
		}
		disk := fsyncs(b, b.TempDir())
		measure("latency", "produce to consume at 1,000 a second, p99", "ms")
		measure("produce", "messages of 1 KiB, 4 producers", "1/s")
		if k.report.fsyncs = append(k.report.fsyncs, disk()...); network == nil {
			return
		}
		for _, n := range network.Nodes {
			n.Terminate(b)
			evict(b, n.Home)
		}
		network.Start()
		measure("read", "old messages, after a restart and from disk", "MB/s")
	})
	publish(b, rounds, reports...)
}

func engineOf(servers int) string { return map[int]string{1: "local", 3: "raft"}[servers] }

// startNATS starts one server, or a cluster.
func startNATS(b *testing.B, binary string, servers int) (addresses []string) {
	first, routes := testenv.FreePorts(b, 2*servers), ""
	for i := range servers {
		addresses, routes = append(addresses, fmt.Sprint("127.0.0.1:", first+i)), routes+fmt.Sprintf("nats://127.0.0.1:%d\n", first+servers+i)
	}
	for i, address := range addresses {
		dir := b.TempDir()
		config := fmt.Sprintf("server_name: n%d\nlisten: %q\njetstream { store_dir: %q, %s }\n", i, address, dir, natsSettings)
		if servers > 1 {
			config += fmt.Sprintf("cluster { name: peers, listen: \"127.0.0.1:%d\", routes: [%s] }\n", first+servers+i, routes)
		}
		require.NoError(b, os.WriteFile(filepath.Join(dir, "nats.conf"), []byte(config), 0o600))
		server := process.Launch(b, nil, exec.Command(binary, "--config", filepath.Join(dir, "nats.conf")))
		testenv.Eventually(b, "NATS is ready", func() bool { return strings.Contains(server.Stderr(), "Server is ready") })
	}
	return addresses
}

// evict removes the files of a directory from the kernel's cache.
func evict(b *testing.B, dir string) {
	require.NoError(b, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		f, err := os.Open(path)
		require.NoError(b, err)
		defer f.Close()
		require.NoError(b, f.Sync())
		return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
	}))
}
