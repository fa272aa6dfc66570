package kafkajava

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

const keys = 8

// outputs are the topics that the programs write. Each message is a key and a number.
//
//	Connect ──► numbers ──┬─► Streams ──► sums
//	                      └─► Flink ────► INCREMENTING, POOLING
var outputs = []string{"numbers", "sums", "INCREMENTING", "POOLING"}

// TestExactlyOnce: the programs lose and repeat nothing while a node is killed, the engine changes twice,
// and they are killed themselves.
func TestExactlyOnce(t *testing.T) {
	testenv.Shard(t, "kafka-java")
	kafka, flink := compile(t, "kafka-streams"), compile(t, "flink")
	c := process.NewCluster(t, 4, "--chain=false", "--apps", "topics")
	c.Start()
	brokers := strings.Join(c.Addresses(process.PortKafka), ",")
	r := newReader(t, c.Addresses(process.PortKafka))

	rest, store, checkpoints := testenv.FreeAddress(t), t.TempDir(), t.TempDir()
	startConnect := func() *process.Process {
		return kafka("org.apache.kafka.connect.cli.ConnectDistributed", workerConfig(t, brokers, rest))
	}
	connect := startConnect()
	testenv.Retry(t, "Connect takes the connector", func() error { return addConnector(t.Context(), rest) })
	sums, copies := kafka("Sums", brokers, store), flink("Copies", brokers, checkpoints)
	r.advance("the start")

	victim := c.Leader(c.Nodes...)
	victim.Kill()
	r.advance("the kill of the leader")
	victim.Start()
	for _, engine := range []string{"comet", "paxos"} {
		c.Reconfigure("--engine", engine)
		r.advance("the switch to " + engine)
	}

	// Unless Flink ends the transactions of its first run, they hold the reader back for an hour.
	testenv.Eventually(t, "both sinks have open transactions", func() bool { return r.isOpen("INCREMENTING") && r.isOpen("POOLING") })
	copies.Kill()
	sums.Kill()
	connect.Kill()
	startConnect()
	kafka("Sums", brokers, t.TempDir()) // the store comes from its changelog
	flink("Copies", brokers, checkpoints, lastCheckpoint(t, checkpoints))
	r.advance("the kill of the programs")
}

// compile compiles a folder of programs, and returns a function that starts a class with arguments.
func compile(t *testing.T, folder string) func(args ...string) *process.Process {
	dir := t.TempDir()
	path := dir + ":programs/" + folder + ":" + testenv.Need(t, process.Bin(t, folder)) + "/*"
	sources, err := filepath.Glob(filepath.Join("programs", folder, "*.java"))
	require.NoError(t, err)
	process.Must(t, testenv.Need(t, "javac"), append([]string{"-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", path, "-d", dir}, sources...)...)
	options := []string{
		"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m", "-cp", path,
		"-Djava.io.tmpdir=" + t.TempDir(), "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
	}
	return func(args ...string) *process.Process {
		return process.Launch(t, nil, exec.CommandContext(t.Context(), testenv.Need(t, "java"), slices.Concat(options, args)...))
	}
}

// workerConfig returns the path of a configuration for Connect.
func workerConfig(t *testing.T, brokers, rest string) string {
	path := filepath.Join(t.TempDir(), "worker.properties")
	require.NoError(t, os.WriteFile(path, fmt.Appendf(nil, `
		bootstrap.servers=%s
		listeners=http://%s
		group.id=connect
		plugin.discovery=service_load
		exactly.once.source.support=enabled
		config.storage.topic=connect-configs
		offset.storage.topic=connect-offsets
		status.storage.topic=connect-status
		key.converter=org.apache.kafka.connect.storage.StringConverter
		value.converter=org.apache.kafka.connect.storage.StringConverter
	`, brokers, rest), 0o600))
	return path
}

func addConnector(ctx context.Context, rest string) error {
	config := fmt.Sprintf(`{"connector.class": "Numbers", "exactly.once.support": "required", "keys": "%d"}`, keys)
	request, err := http.NewRequestWithContext(ctx, http.MethodPut, "http://"+rest+"/connectors/numbers/config", strings.NewReader(config))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if body, _ := io.ReadAll(answer.Body); answer.StatusCode >= 300 {
		return fmt.Errorf("%s: %s", answer.Status, body)
	}
	return nil
}

// lastCheckpoint returns the newest complete checkpoint of Flink's only job.
func lastCheckpoint(t *testing.T, dir string) (last string) {
	complete, err := filepath.Glob(filepath.Join(dir, "*", "chk-*", "_metadata"))
	require.NoError(t, err)
	require.NotEmpty(t, complete)
	for _, path := range complete { // sorted, but chk-10 comes before chk-9
		if len(path) >= len(last) {
			last = path
		}
	}
	return last
}

// A reader checks each committed message of the outputs.
type reader struct {
	t      *testing.T
	client *kgo.Client
	admin  *kadm.Client
	read   map[string][]int // the number of messages, by topic and key
}

// newReader also creates the outputs.
func newReader(t *testing.T, brokers []string) *reader {
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.AlwaysRetryEOF(), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	require.NoError(t, err)
	t.Cleanup(client.Close)
	r := &reader{t, client, kadm.NewClient(client), make(map[string][]int)}
	for _, topic := range outputs {
		_, err := r.admin.CreateTopic(testenv.Context(t), 4, 1, nil, topic)
		require.NoError(t, err)
		r.read[topic] = make([]int, keys)
	}
	client.AddConsumeTopics(outputs...)
	return r
}

// advance reads until each key of each output has the results of 20 numbers that Connect has written after the call.
func (r *reader) advance(event string) {
	ctx, cancel := context.WithTimeout(r.t.Context(), 4*testenv.Timeout) // three JVMs may have to start
	defer cancel()
	begun, goal := time.Now(), 0
	for _, topic := range outputs {
		for goal == 0 || slices.Min(r.read[topic]) < goal {
			fetches := r.client.PollFetches(ctx)
			require.NoError(r.t, fetches.Err(), "%s does not continue after %s: %v", topic, event, r.read)
			for record := range fetches.RecordsAll() {
				if n := r.check(record); goal == 0 && record.Topic == "numbers" && record.Timestamp.After(begun) {
					goal = n + 20
				}
			}
		}
	}
	r.t.Logf("%v after %s, all outputs are exact up to %d", time.Since(begun).Round(time.Second), event, goal)
}

// check demands that a record is the next one of its key, and returns its place from 1.
func (r *reader) check(record *kgo.Record) (n int) {
	var key, number int
	_, err := fmt.Sscan(string(record.Value), &key, &number)
	require.NoError(r.t, err)
	r.read[record.Topic][key]++
	n = r.read[record.Topic][key]
	want := n
	if record.Topic == "sums" {
		want = n * (n + 1) / 2
	}
	require.Equal(r.t, want, number, "message %d of the key %d in %s", n, key, record.Topic)
	return n
}

// isOpen reports whether a topic has an open transaction.
func (r *reader) isOpen(topic string) bool {
	described, err := r.admin.DescribeProducers(testenv.Context(r.t), kadm.TopicsSet{topic: nil})
	require.NoError(r.t, err)
	return slices.ContainsFunc(described.SortedProducers(), func(p kadm.DescribedProducer) bool { return p.CurrentTxnStartOffset >= 0 })
}
