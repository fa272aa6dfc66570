package history

import (
	"context"
	"fmt"
	"io/fs"
	"net"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

func restart(t *testing.T, r *process.Replica, env ...string) {
	r.Terminate(t)
	r.Start(env...)
}

// awaitZero waits for as long as a gauge keeps falling.
func awaitZero(t testing.TB, r *process.Replica, gauge string) {
	for left := r.Metric(gauge); left > 0; left = r.Metric(gauge) {
		testenv.Eventually(t, gauge+" falls", func() bool { return r.Metric(gauge) < left })
		time.Sleep(100 * time.Millisecond) // or the scrapes would compete with the node's work
	}
}

// inHome runs a command with a node's home and variables, and returns its output.
func inHome(c *process.Cluster, r *process.Replica, args ...string) string {
	c.T.Helper()
	cmd := c.Command(append(args, "--home", r.Home)...)
	cmd.Env = append(cmd.Environ(), r.Env...)
	output, err := cmd.CombinedOutput()
	require.NoError(c.T, err, string(output))
	return string(output)
}

// homeBytes returns the size of a home, and logs its parts.
func homeBytes(t *testing.T, r *process.Replica) int64 {
	sizes := map[string]int64{"": 0, "data/log": 0, "data/apps": 0, "files": 0, "snapshots": 0}
	for part := range sizes {
		_ = filepath.Walk(filepath.Join(r.Home, part), func(_ string, info fs.FileInfo, err error) error { // files come and go
			if err == nil {
				sizes[part] += info.Size()
			}
			return nil
		})
	}
	t.Logf("bytes of %s: %v", r.Name, sizes)
	return sizes[""]
}

// kafkaAt returns a client that asks only one node.
func kafkaAt(t testing.TB, r *process.Replica, opts ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(opts, kgo.Dialer(func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, r.Address(process.PortKafka))
	}))...)
	require.NoError(t, err)
	t.Cleanup(client.Close)
	return client
}

// A fetchCounter counts a client's answered fetches.
type fetchCounter struct{ atomic.Int64 }

// OnBrokerRead implements kgo.HookBrokerRead.
func (c *fetchCounter) OnBrokerRead(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == kmsg.Fetch.Int16() {
		c.Add(1)
	}
}

// latencies repeats a write, and describes its times.
func latencies(write func(), more func(done int) bool) string {
	var all []time.Duration
	for len(all) == 0 || more(len(all)) {
		begin := time.Now()
		write()
		all = append(all, time.Since(begin))
	}
	slices.Sort(all)
	return fmt.Sprintf("%d new writes take %v in the median, and %v at p99", len(all), all[len(all)/2], all[len(all)*99/100])
}

// beside returns the time of a long read, and the latencies of writes meanwhile.
func beside(t testing.TB, write func(), read func() error) (took time.Duration, meanwhile string) {
	begin, result := time.Now(), make(chan error, 1)
	go func() {
		err := read()
		took = time.Since(begin)
		result <- err
	}()
	meanwhile = latencies(write, func(int) bool { return len(result) == 0 })
	require.NoError(t, <-result)
	return took, meanwhile
}
