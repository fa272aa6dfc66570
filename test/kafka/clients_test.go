package kafka

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A program uses a library for Kafka with its default settings. It is in the directory programs. Its
// arguments are the brokers, a name for its topic, group and transactional id, and a step:
//
//	create         the topic, with three partitions and a retention of an hour
//	produce CODEC  the messages of [batch]
//	consume N      print N messages as a member of the group, and commit them
//	transact       abort a message; commit another one, and offset 7 for the group NAME-etl
//	admin          add a partition, double the retention, print both and the group; delete all
type program struct {
	name         string
	command      func(*testing.T) []string
	codecs       int // it has the first ones of codecs
	transactions bool
}

var programs = []program{
	{"sarama", built("sarama"), 5, true},
	{"kafka-go", built("kafka-go"), 5, false},
	{"kafkajs", kafkajs, 2, true},
	{"kafka-python", kafkaPython, 5, false},
	{"kcat", kcat, 5, true},
	{"confluent-kafka", confluent, 5, true},
}

// codecs has the compressions in the order of their numbers in a batch.
var codecs = []struct {
	name  string
	codec kgo.CompressionCodec
}{
	{"none", kgo.NoCompression()}, {"gzip", kgo.GzipCompression()}, {"snappy", kgo.SnappyCompression()},
	{"lz4", kgo.Lz4Compression()}, {"zstd", kgo.ZstdCompression()},
}

// TestClients: programs for Kafka work unchanged. franz-go checks the effect of each step.
func TestClients(t *testing.T) {
	t.Parallel()
	for _, target := range targets {
		t.Run(target, func(t *testing.T) {
			c := start(t, target)
			tests := map[string]func(*testing.T){"kadm": c.testAdmin, "confluent-kafka's members": c.testConfluentMembers}
			for _, p := range programs {
				tests[p.name] = func(t *testing.T) { p.test(t, c) }
			}
			together(t, tests)
		})
	}
}

// together runs subtests at the same time. They mostly wait, and t.Parallel runs only one for each
// core.
func together(t *testing.T, tests map[string]func(*testing.T)) {
	var running sync.WaitGroup
	for _, name := range slices.Sorted(maps.Keys(tests)) {
		running.Go(func() { t.Run(name, tests[name]) })
	}
	running.Wait()
}

func (p program) test(t *testing.T, c *cluster) {
	command, name := append(p.command(t), strings.Join(c.addresses(), ","), p.name), p.name
	step := func(args ...any) []string {
		out, err := output(t, nil, command, args...)
		require.NoError(t, err)
		return out
	}
	ctx, reader := t.Context(), c.client(t, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	admin, full := kadm.NewClient(reader), name != "kcat" // kcat has no administration, aborts or offsets in transactions
	if full {
		step("create")
	} else {
		createTopic(t, reader, name, 3, "retention.ms=3600000")
	}
	require.Equal(t, "3600000", setting(t, admin, name, "retention.ms"))
	reader.AddConsumeTopics(name)

	var theirs, ours []*kgo.Record
	for number, codec := range codecs[:p.codecs] {
		step("produce", codec.name)
		stored := consume(t, reader, 10)
		require.ElementsMatch(t, lines(batch(name, codec.name)), lines(stored))
		require.EqualValues(t, number, stored[0].Attrs.CompressionType(), codec.name)
		theirs = append(theirs, stored...)
	}
	require.ElementsMatch(t, lines(theirs), step("consume", len(theirs)))

	for _, codec := range codecs[:p.codecs] {
		records := batch(name, "franz-"+codec.name)
		produce(t, c.client(t, kgo.ProducerBatchCompression(codec.codec)), records...)
		ours = append(ours, records...)
	}
	if p.transactions {
		step("transact")
		ours = append(ours, message(name, "transaction", "committed"))
	}
	require.ElementsMatch(t, lines(ours), lines(consume(t, reader, len(ours))))
	require.ElementsMatch(t, lines(ours), step("consume", len(ours)), "the group resumes after its commits")
	if !full {
		return
	}
	if p.transactions {
		offsets, err := admin.FetchOffsets(ctx, name+"-etl")
		require.NoError(t, err)
		require.EqualValues(t, 7, offsets[name][0].At)
	}

	require.Equal(t, []string{"partitions 4", "retention 7200000", "group consumer Empty"}, step("admin"))
	topics, err := kadm.NewClient(c.client(t)).ListTopics(ctx) // a new client has no cache
	require.NoError(t, err)
	assert.NotContains(t, topics.Names(), name)
	groups, err := admin.ListGroups(ctx)
	require.NoError(t, err)
	assert.NotContains(t, groups.Groups(), name)
}

// testConfluentMembers: a cooperative member gives up only the partitions that move, and the restart
// of a static member moves none.
func (c *cluster) testConfluentMembers(t *testing.T) {
	command := confluent(t)
	createTopic(t, c.client(t), "members", 4)
	out, err := output(t, nil, command, strings.Join(c.addresses(), ","), "members", "members")
	require.NoError(t, err)
	require.Equal(t, []string{"the first member gave up 2", "the same partitions after a restart: True", "the first member gave up 2"}, out)
}

// batch returns ten messages that every codec can shorten.
func batch(topic, note string) (records []*kgo.Record) {
	for i := range 10 {
		records = append(records, message(topic, fmt.Sprint(note, "-", i), note))
	}
	return records
}

func message(topic, key, note string) *kgo.Record {
	return &kgo.Record{Topic: topic, Key: []byte(key), Value: []byte(strings.Repeat(key, 50)), Headers: []kgo.RecordHeader{{Key: "note", Value: []byte(note)}}}
}

// lines returns records as the programs print them.
func lines(records []*kgo.Record) (all []string) {
	for _, r := range records {
		line := string(r.Key)
		for _, h := range r.Headers {
			line += fmt.Sprintf(" %s=%s", h.Key, h.Value)
		}
		all = append(all, line+" "+string(r.Value))
	}
	return all
}

// output runs a [command], and returns the lines of its standard output. An error includes the
// command's messages.
func output(t *testing.T, env, program []string, args ...any) ([]string, error) {
	var messages strings.Builder
	cmd := command(testenv.Context(t), env, program, args...)
	cmd.Stderr = &messages
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%v: %w\n%s%s", cmd.Args, err, out, &messages)
	}
	return strings.Split(strings.TrimSpace(string(out)), "\n"), err
}

// command returns a program with further variables and arguments.
func command(ctx context.Context, env, program []string, args ...any) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program[0], program[1:]...)
	cmd.Env = append(os.Environ(), env...)
	for _, arg := range args {
		cmd.Args = append(cmd.Args, fmt.Sprint(arg))
	}
	return cmd
}

func built(name string) func(*testing.T) []string {
	return func(t *testing.T) []string {
		return []string{needMade(t, process.Bin(t, filepath.Join("kafka", name)))}
	}
}

func needMade(t *testing.T, path string) string {
	if _, err := os.Stat(path); err != nil {
		testenv.Missing(t, "%s; `make kafka-programs` makes it", path)
	}
	return path
}

func kafkajs(t *testing.T) []string {
	needMade(t, "programs/node_modules/kafkajs")
	return []string{testenv.Need(t, "node"), "programs/kafkajs.mjs"}
}

func kafkaPython(t *testing.T) []string {
	return []string{testenv.Python(t, "kafka", "lz4", "snappy", "zstandard"), "programs/kafka_python.py"}
}

func kcat(t *testing.T) []string {
	testenv.Need(t, "kcat")
	return []string{"programs/kcat.sh"}
}

func confluent(t *testing.T) []string {
	testenv.ShardOnly(t)
	return []string{testenv.Need(t, process.Bin(t, "kafka/python/bin/python")), "programs/confluent.py"}
}
