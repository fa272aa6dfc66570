package kafka

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ledgerd/test/internal/guide"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestMoveFromKafka follows docs/move-from-kafka.md with TLS and a login, there and back. The options, the committed
// messages and the position of a group arrive. auto_create stays on, so a refused option would show as a default.
func TestMoveFromKafka(t *testing.T) {
	testenv.Shard(t, "apache-kafka")
	kafka, authority, dir := startApache(t), testenv.NewAuthority(t), t.TempDir()
	cert, key := authority.Issue("node")
	ours := newNetwork(t, 1, "--apps", "topics,access", "--chain=false").start("LEDGERD_TOPICS_CERT="+cert, "LEDGERD_TOPICS_KEY="+key)
	ours.Must("clients", "add", "boss", "topics:admin", "--cert", authority.File, "--home", ours.nodes[0].Home)
	local := strings.NewReplacer(
		"OLD", kafka.addresses()[0], "10.0.0.1:9092,10.0.0.2:9092,10.0.0.3:9092", ours.addresses()[0], "10.0.0.1:9092", ours.addresses()[0],
		"$(ledgerd", "$("+process.Binary(t), "--home node", "--home "+ours.nodes[0].Home, "network.crt", authority.File,
		"connect-mirror-maker.sh", "exec "+strings.Join(java(t, "-cp", process.Bin(t, "kafka/mirror/*"), "org.apache.kafka.connect.mirror.MirrorMaker"), " "),
		"kafka-consumer-groups.sh", strings.Join(java(t, "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"), " "))
	step := func(text string) *exec.Cmd {
		cmd := exec.Command("sh", "-fec", local.Replace(guide.Block(t, "docs/move-from-kafka.md", text)))
		cmd.Dir = dir
		return cmd
	}
	must(step("SECRET=").Output())(t)
	must(step("clusters =").Output())(t)
	// Kafka without an authorizer has no ACLs to copy, and ledgerd must look the same.
	file := filepath.Join(dir, "mirror.properties")
	require.NoError(t, os.WriteFile(file, append(must(os.ReadFile(file))(t), "sync.topic.acls.enabled = true\n"...), 0o600))

	type dialer = func(...kgo.Opt) *kgo.Client
	old := func(opts ...kgo.Opt) *kgo.Client { return kafka.client(t, opts...) }
	moved := func(opts ...kgo.Opt) *kgo.Client {
		return ours.client(t, append(opts, kgo.DialTLSConfig(authority.Client("boss")))...)
	}
	createTopic(t, old(), "orders", 1, "cleanup.policy=compact", "max.message.bytes=10485760", "compression.zstd.level=5")
	var want []string
	move := func(from, to dialer, name, retention string) {
		writer, source, target := from(kgo.TransactionalID("shop"), kgo.ProducerBatchMaxBytes(2<<20)), kadm.NewClient(from()), kadm.NewClient(to())
		var last *kgo.Record
		for i := range 9 {
			last = &kgo.Record{Topic: "orders", Key: fmt.Append(nil, name, i), Value: make([]byte, i*150_000), Headers: []kgo.RecordHeader{{Key: "h", Value: []byte("x")}}}
			require.NoError(t, writer.BeginTransaction())
			produce(t, writer, last)
			if require.NoError(t, writer.EndTransaction(t.Context(), i%2 == 0)); i%2 == 0 {
				want = append(want, contentOf(last))
			}
		}
		require.NoError(t, source.CommitAllOffsets(t.Context(), "billing", kadm.OffsetsFromRecords(*last)))
		mirror := process.Launch(t, nil, step(name+".properties"))
		await := func(what string, ok func() bool) { // MirrorMaker sends some offsets only once a minute
			for end := time.Now().Add(5 * time.Minute); !ok(); time.Sleep(time.Second) {
				require.True(t, time.Now().Before(end), "%s:\n%s", what, mirror.Stderr())
			}
		}
		await("the group is at the end", func() bool {
			offsets, _ := target.FetchOffsets(t.Context(), "billing")
			return offsets["orders"][0].At == int64(len(want))
		})
		must(source.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "retention.ms", Value: &retention}}, "orders"))(t)
		options := map[string]string{}
		await("the changed option arrives", func() bool {
			for _, c := range must(target.DescribeTopicConfigs(t.Context(), "orders"))(t)[0].Configs {
				options[c.Key] = c.MaybeValue()
			}
			return options["retention.ms"] == retention
		})
		require.Subset(t, options, map[string]string{"cleanup.policy": "compact", "max.message.bytes": "10485760", "compression.zstd.level": "5"})
		for i, r := range consume(t, to(kgo.ConsumeTopics("orders")), len(want)) {
			require.Equal(t, want[i], contentOf(r))
		}
		require.NotRegexp(t, "Could not|does not support", mirror.Stderr())
		mirror.Kill()
	}
	move(old, moved, "there", "1000000000")
	require.Regexp(t, `billing +orders +0 +5 +5 +0`, string(must(step("--all-groups").Output())(t)))
	must(kadm.NewClient(old()).DeleteTopic(t.Context(), "orders"))(t)
	move(moved, old, "back", "2000000000")
}

func contentOf(r *kgo.Record) string {
	return fmt.Sprintf("%q %q %q %d", r.Key, r.Value, r.Headers, r.Timestamp.UnixMilli())
}

// TestTools: the commands of Kafka's tools that only read succeed, also where ledgerd has nothing to show.
func TestTools(t *testing.T) {
	testenv.Shard(t, "apache-kafka")
	c := start(t, "dev")
	createTopic(t, c.client(t), "orders", 2, "retention.ms=77")
	for command, want := range map[string]string{
		"TopicCommand --describe":                               `Topic: orders\s+Partition: 1`,
		"GetOffsetShell --topic orders":                         `orders:1:0`,
		"LogDirsCommand --describe":                             `orders-1`,
		"GroupsCommand --list":                                  `^GROUP`,
		"ClientMetricsCommand --list":                           `^$`,
		"reassign.ReassignPartitionsCommand --list":             `No partition reassignments`,
		"TransactionsCommand list --transactional-id-pattern a": `^TransactionalId`,
		"TransactionsCommand find-hanging --topic orders":       `^Topic`,
		"FeatureCommand describe":                               `transaction.version`,
		"ConfigCommand --describe --entity-type topics":         `retention.ms=77`,
		"ConfigCommand --describe --entity-type users":          `^$`,
		"ConfigCommand --describe --entity-type clients":        `^$`,
		"ConfigCommand --describe --entity-type brokers":        `broker 1`,
		"ConfigCommand --describe --all --group g":              ``,
	} {
		t.Run(command, func(t *testing.T) {
			class, flags, _ := strings.Cut(command, " ")
			said := must(output(t, nil, append(java(t, "org.apache.kafka.tools."+class, "--bootstrap-server", c.addresses()[0]), strings.Fields(flags)...)))(t)
			require.Regexp(t, want, strings.Join(said, "\n"))
			require.NotContains(t, strings.Join(said, "\n"), "Exception")
		})
	}
}
