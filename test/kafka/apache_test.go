package kafka

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// java returns a program for [command] and [output] that has the jars of Apache Kafka. args are
// options of the JVM, then a class or a source file, and then its arguments.
func java(t testing.TB, args ...string) []string {
	t.Helper()
	libs := process.Bin(t, "kafka/libs")
	if _, err := os.Stat(libs); err != nil {
		testenv.Missing(t, "%s; `make apache-kafka` makes it", libs)
	}
	return append([]string{
		testenv.Need(t, "java"), "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m",
		"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", filepath.Join(libs, "*"),
	}, args...)
}

// startApache starts Apache Kafka as one process that is broker and controller. A property is
// NAME=VALUE, and replaces an earlier one of that name.
func startApache(t testing.TB, properties ...string) *cluster {
	t.Helper()
	dir, address, controller := t.TempDir(), testenv.FreeAddress(t), testenv.FreeAddress(t)
	file := filepath.Join(dir, "server.properties")
	require.NoError(t, os.WriteFile(file, []byte(strings.Join(append([]string{
		"process.roles=broker,controller",
		"node.id=1",
		"listeners=PLAINTEXT://" + address + ",CONTROLLER://" + controller,
		"controller.listener.names=CONTROLLER",
		"controller.quorum.voters=1@" + controller,
		"log.dirs=" + filepath.Join(dir, "data"),
		"log.cleaner.dedupe.buffer.size=8388608",
		"offsets.topic.num.partitions=1",
		"offsets.topic.replication.factor=1",
		"transaction.state.log.num.partitions=1",
		"transaction.state.log.replication.factor=1",
		"transaction.state.log.min.isr=1",
	}, properties...), "\n")), 0o600))

	format := java(t, "kafka.tools.StorageTool", "format", "--config", file, "--cluster-id", "bGVkZ2VyZC1vcmFjbGUtMQ")
	process.Must(t, format[0], format[1:]...)
	broker := java(t, "-Dorg.slf4j.simpleLogger.log.kafka.server.KafkaRaftServer=info", "kafka.Kafka", file)
	process.Launch(t, nil, command(t.Context(), nil, broker)).AwaitMessage(t, "Kafka Server started")
	return &cluster{nodes: []*node{{address: address}}}
}
