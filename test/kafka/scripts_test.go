package kafka

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/test/testenv"
)

// TestScripts sends the same random requests to kfake and to ledgerd, in all versions that both
// announce. The answers must be equal, except for ids, addresses, messages and the differences in
// testdata/differences.txt.
func TestScripts(t *testing.T) {
	t.Parallel()
	compareScripts(t, start(t, "kfake"), "differences.txt", testenv.Size[uint64](5, 20, 20), (*player).step)
}

// TestScriptsBesideKafka is TestScripts with Apache Kafka as the judge, and with records that a topic's options may refuse.
func TestScriptsBesideKafka(t *testing.T) {
	testenv.Shard(t, "apache-kafka")
	kafka := startApache(t, "group.initial.rebalance.delay.ms=0")
	settle := settler(t, kafka)
	compareScripts(t, kafka, "apache.txt", testenv.Full[uint64](60, 500), func(p *player) []exchange {
		if p.settle = func(kmsg.Request) {}; p.conn.RemoteAddr().String() == kafka.addresses()[0] {
			p.settle = settle
		}
		if p.step(); p.IntN(10) == 0 {
			p.produceChecked()
		}
		return p.exchanges
	})
}

// settler starts Kafka's coordinators, and returns a player.settle. Kafka answers before its broker knows of a changed
// topic, and before it has written the markers of a transaction.
func settler(t *testing.T, kafka *cluster) func(kmsg.Request) {
	c, client, serial := kafka.nodes[0].connect(t), kafka.client(t, kgo.TransactionalID("first")), 0
	admin := kadm.NewClient(client)
	createTopic(t, client, "barrier", 1)
	require.NoError(t, client.BeginTransaction())
	require.NoError(t, admin.CommitAllOffsets(t.Context(), "first", kadm.OffsetsFromRecords(kgo.Record{Topic: "barrier"})))
	return func(req kmsg.Request) {
		switch kmsg.Key(req.Key()) {
		case kmsg.CreateTopics, kmsg.DeleteTopics, kmsg.CreatePartitions, kmsg.AlterConfigs, kmsg.IncrementalAlterConfigs:
			for range 2 { // the broker has acted on a change before it shows the next one
				serial++
				value := fmt.Sprint(1e6 + serial)
				must(admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "flush.ms", Value: &value}}, "barrier"))(t)
				testenv.Eventually(t, "the broker knows the change", func() bool {
					return slices.ContainsFunc(must(admin.DescribeTopicConfigs(t.Context(), "barrier"))(t)[0].Configs, func(c kadm.Config) bool { return c.MaybeValue() == value })
				})
			}
		case kmsg.EndTxn, kmsg.InitProducerID:
			testenv.Eventually(t, "the markers are written", func() bool {
				ending := &kmsg.ListTransactionsRequest{StateFilters: []string{"PrepareCommit", "PrepareAbort", "PrepareEpochFence"}}
				return len(c.call(ending).(*kmsg.ListTransactionsResponse).TransactionStates) == 0
			})
		}
	}
}

// compareScripts plays a number of seeds on a judge and on ledgerd. tolerance is a file of differences in testdata.
func compareScripts(t *testing.T, judge *cluster, tolerance string, count uint64, step func(*player) []exchange) {
	first, brokers := testenv.Number(t, "LEDGERD_SEED", uint64(1)), [2]*node{judge.nodes[0], start(t, targets[0]).nodes[0]}
	versions, rules := sharedVersions(t, brokers), readDifferences(t, tolerance)
	versions[kmsg.Produce] = [2]int16{3, versions[kmsg.Produce][1]} // both announce older ones, and refuse them
	equal, tolerated := map[string]int{}, map[string]int{}
	for seed := first; seed < first+count; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			theirs, ours := newPlayer(t, brokers[0], seed, versions), newPlayer(t, brokers[1], seed, versions)
			var history []string
			for range 200 {
				want, got := step(theirs), step(ours)
				for i := range min(len(want), len(got)) {
					history = append(history, fmt.Sprintf("%s %s\n    %v", want[i].title, want[i].request, want[i].answer))
					differences := want[i].compare(got[i])
					if len(differences) == 0 {
						equal[strings.Fields(want[i].title)[0]]++
					}
					for _, d := range differences {
						r := slices.IndexFunc(rules, func(r rule) bool { return r.MatchString(d) })
						if r < 0 {
							t.Fatalf("judge → ledgerd: %s\nafter these requests and answers of the judge:\n%s\nledgerd: %v", d, strings.Join(history, "\n"), got[i].answer)
						}
						if tolerated[rules[r].String()]++; rules[r].ends {
							return
						}
					}
				}
				require.Len(t, got, len(want), strings.Join(history, "\n"))
			}
		})
	}
	t.Logf("equal answers: %v", equal)
	for _, r := range rules {
		t.Logf("%5d × %v", tolerated[r.String()], r)
	}
	if count >= 20 {
		assert.Len(t, equal, 28, "kinds of requests with equal answers")
	}
}

func sharedVersions(t *testing.T, brokers [2]*node) map[kmsg.Key][2]int16 {
	shared := map[kmsg.Key][2]int16{}
	for _, b := range brokers {
		for _, k := range b.connect(t).call(&kmsg.ApiVersionsRequest{}).(*kmsg.ApiVersionsResponse).ApiKeys {
			both, seen := shared[kmsg.Key(k.ApiKey)]
			if !seen {
				both[1] = k.MaxVersion
			}
			shared[kmsg.Key(k.ApiKey)] = [2]int16{max(both[0], k.MinVersion), min(both[1], k.MaxVersion)}
		}
	}
	return shared
}

// A rule matches a tolerated difference.
type rule struct {
	*regexp.Regexp
	ends bool // the states of the brokers differ afterwards, so the script ends
}

func readDifferences(t *testing.T, file string) (rules []rule) {
	for line := range strings.Lines(string(must(os.ReadFile("testdata/" + file))(t))) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			pattern, ends := strings.CutPrefix(line, "end ")
			rules = append(rules, rule{regexp.MustCompile("^(?:" + pattern + ")$"), ends})
		}
	}
	return rules
}

// An exchange is a request with its answer.
type exchange struct {
	title   string            // the kind, the version and the twists: "Produce v9 [gap]"
	request string            // for the report
	answer  map[string]string // the values by their path: "Topics.0.Partitions.0.ErrorCode"
}

// compare describes each difference as "TITLE FIELD: VALUE → OTHER". If error codes differ, the other
// fields do not count.
func (e exchange) compare(other exchange) (differences []string) {
	var codes []string
	paths := maps.Clone(e.answer)
	maps.Copy(paths, other.answer)
	for _, path := range slices.Sorted(maps.Keys(paths)) {
		if a, b := e.answer[path], other.answer[path]; a != b {
			field := path[strings.LastIndex(path, ".")+1:]
			if differences = append(differences, fmt.Sprintf("%s %s: %s → %s", e.title, field, cmp.Or(a, "nothing"), cmp.Or(b, "nothing"))); field == "ErrorCode" && a != "" && b != "" {
				codes = append(codes, differences[len(differences)-1])
			}
		}
	}
	if len(codes) > 0 {
		return codes
	}
	return differences
}

func (p *player) note(req kmsg.Request, resp kmsg.Response) {
	if joined, ok := resp.(*kmsg.JoinGroupResponse); ok { // the player needs the ids
		copied := *joined
		copied.LeaderID, resp = fmt.Sprint(joined.LeaderID == joined.MemberID), &copied
	}
	if created, ok := resp.(*kmsg.CreateTopicsResponse); ok && slices.Contains(p.twists, "validate only") { // Kafka draws an id that it never uses
		created.Topics[0].TopicID = [16]byte{}
	}
	if fetched, ok := resp.(*kmsg.FetchResponse); ok { // Kafka also lists aborts that lie after the batches
		one, end := &fetched.Topics[0].Partitions[0], int64(-1)
		for _, b := range p.decode(one.RecordBatches) {
			end = b.FirstOffset
		}
		one.AbortedTransactions = slices.DeleteFunc(one.AbortedTransactions, func(a kmsg.FetchResponseTopicPartitionAbortedTransaction) bool { return a.FirstOffset > end })
	}
	if described, ok := resp.(*kmsg.DescribeTransactionsResponse); ok { // ledgerd keeps offsets in no topic
		one := &described.TransactionStates[0]
		one.Topics = slices.DeleteFunc(one.Topics, func(t kmsg.DescribeTransactionsResponseTransactionStateTopic) bool {
			return t.Topic == "__consumer_offsets"
		})
	}
	request := strings.ReplaceAll(fmt.Sprintf("%+v", req), " UnknownTags:{keyvals:map[]}", "")
	p.exchanges = append(p.exchanges, exchange{
		fmt.Sprintf("%s v%d [%s]", kmsg.NameForKey(req.Key()), req.GetVersion(), strings.Join(p.twists, ", ")), request[:min(len(request), 400)], p.flatten("", reflect.ValueOf(resp)),
	})
	p.twists = nil
}

// ignored are the fields that describe the broker, random ids, and texts for people.
var ignored = strings.Fields(`Version UnknownTags ErrorMessage Brokers ClusterID ControllerID NodeID Host Port Leader Replicas ISR
	CurrentLeader ClientHost MemberID ConfigSynonyms`)

// flatten returns the values in a part of an answer, by their path.
func (p *player) flatten(name string, v reflect.Value) map[string]string {
	flat := map[string]string{}
	add := func(prefix string, values map[string]string) {
		for path, value := range values {
			flat[strings.TrimSuffix(prefix+"."+path, ".")] = value
		}
	}
	switch v = reflect.Indirect(v); {
	case !v.IsValid():
		flat[""] = "null"
	case name == "ErrorCode":
		if flat[""] = "NONE"; v.Int() != 0 {
			flat[""] = kerr.TypedErrorForCode(int16(v.Int())).Message
		}
	case name == "ProducerID" && v.Int() >= 0, name == "TopicID" && !v.IsZero():
		id := fmt.Sprint(v)
		if p.aliases[id] == 0 {
			p.aliases[id] = len(p.aliases) + 1
		}
		flat[""] = fmt.Sprint("#", p.aliases[id])
	case (strings.HasSuffix(name, "Timestamp") || name == "LogAppendTime") && v.Int() > 0 && v.Int() < epoch:
		flat[""] = "now"
	case v.Type() == reflect.TypeFor[[]int32]():
		flat[""] = fmt.Sprint(slices.Sorted(slices.Values(v.Interface().([]int32))))
	case name == "RecordBatches":
		return p.flatten("", reflect.ValueOf(p.decode(v.Bytes())))
	case v.Kind() == reflect.Struct:
		failed := v.FieldByName("ErrorCode").IsValid() && v.FieldByName("ErrorCode").Int() != 0
		for field, value := range v.Fields() {
			if !slices.Contains(ignored, field.Name) && (!failed || field.Name == "ErrorCode" || field.Name == "Partition" || field.Name == "ErrorRecords") {
				add(field.Name, p.flatten(field.Name, value))
			}
		}
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Struct:
		var elements []map[string]string
		for _, element := range v.Seq2() {
			elements = append(elements, p.flatten("", element))
		}
		if name != "" { // only batches have an order
			key := func(e map[string]string) string { return fmt.Sprint(e["Topic"], e["Partition"], e["Name"], e) }
			slices.SortFunc(elements, func(a, b map[string]string) int { return strings.Compare(key(a), key(b)) })
		}
		for i, element := range elements {
			add(fmt.Sprint(i), element)
		}
	default:
		flat[""] = fmt.Sprint(v)
	}
	return flat
}

// decode returns the complete batches of a fetch.
func (p *player) decode(raw []byte) (batches []kmsg.RecordBatch) {
	for len(raw) > 12 && len(raw) >= 12+int(binary.BigEndian.Uint32(raw[8:])) {
		var b kmsg.RecordBatch
		require.NoError(p.t, b.ReadFrom(raw))
		raw, b.CRC = raw[12+b.Length:], 0 // it covers the producer's id
		if b.Attributes&0x20 != 0 {
			b.ProducerEpoch = 0 // Kafka's markers have the raised epoch, and kfake's the old one
		}
		batches = append(batches, b)
	}
	return batches
}
