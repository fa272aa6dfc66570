// Package apache runs Apache Kafka and its tools, as an oracle for tests and as a peer for benchmarks.
package apache

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// Options of the JVM.
const (
	Quick      = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx512m"                                        // starts soon
	Production = "-Xms1G -Xmx1G -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35" // of kafka-server-start.sh
)

// Java returns a command line that has the jars of Apache Kafka. args are further options of the JVM, then a
// class or a source file, and then its arguments.
func Java(t testing.TB, jvm string, args ...string) []string {
	t.Helper()
	libs := process.Bin(t, "kafka/libs")
	if _, err := os.Stat(libs); err != nil {
		testenv.Missing(t, "%s; `make apache-kafka` makes it", libs)
	}
	return slices.Concat([]string{testenv.Need(t, "java"), "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", filepath.Join(libs, "*")}, strings.Fields(jvm), args)
}

// A Cluster is a running Apache Kafka.
type Cluster struct {
	Addresses []string
	Processes []*process.Process
	Dir       string // has the data of all servers
}

// Start starts servers that are brokers and controllers. A property is NAME=VALUE, and replaces an earlier one
// of that name.
func Start(t testing.TB, jvm string, servers int, properties ...string) Cluster {
	t.Helper()
	dir, err := os.MkdirTemp("", "kafka") // the name of a test may have a comma, at which Kafka splits a path
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	c := Cluster{Dir: dir}
	var controllers, voters []string
	for i := range servers {
		c.Addresses, controllers = append(c.Addresses, testenv.FreeAddress(t)), append(controllers, testenv.FreeAddress(t))
		voters = append(voters, fmt.Sprint(i+1, "@", controllers[i]))
	}
	for i := range servers {
		data := filepath.Join(c.Dir, fmt.Sprint("server", i+1))
		file := data + ".properties"
		require.NoError(t, os.WriteFile(file, []byte(strings.Join(append([]string{
			"process.roles=broker,controller",
			fmt.Sprint("node.id=", i+1),
			"listeners=PLAINTEXT://" + c.Addresses[i] + ",CONTROLLER://" + controllers[i],
			"controller.listener.names=CONTROLLER",
			"controller.quorum.voters=" + strings.Join(voters, ","),
			"log.dirs=" + data,
			fmt.Sprint("offsets.topic.replication.factor=", servers),
			fmt.Sprint("transaction.state.log.replication.factor=", servers),
			fmt.Sprint("transaction.state.log.min.isr=", servers/2+1),
		}, properties...), "\n")), 0o600))
		format := Java(t, Quick, "kafka.tools.StorageTool", "format", "--config", file, "--cluster-id", "bGVkZ2VyZC1vcmFjbGUtMQ")
		process.Must(t, format[0], format[1:]...)
		broker := Java(t, jvm, "-Dorg.slf4j.simpleLogger.log.kafka.server.KafkaRaftServer=info", "kafka.Kafka", file)
		c.Processes = append(c.Processes, process.Launch(t, nil, exec.CommandContext(t.Context(), broker[0], broker[1:]...)))
	}
	for _, p := range c.Processes {
		p.AwaitMessage(t, "Kafka Server started")
	}
	return c
}
