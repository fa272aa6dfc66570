package kafka

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"ledgerd/test/testenv"
)

// franzTests are the tests of franz-go's package kgo that need a broker. The others need share
// groups or OAUTHBEARER, or one of these things:
//
//	Test848RegexBrokerResolves                  an internal topic, such as __consumer_offsets
//	TestConsumeRegex                            an internal topic, such as __consumer_offsets
//	TestIssueFetchLargerThanBrokerMaxReadBytes  a message of 5 MiB
//	TestIssueProduceBrokerTooOldFailsRecords    a broker that does not announce Produce v2
var franzTests = strings.Fields(`
	TestAddRemovePartitions TestClient_Produce TestClient_ProduceLargeMessages TestConsumeMaxDecompressBatchBytes
	TestConsumeTopicRetrieval TestConsumeTopicRetrieval_Many TestDirectPartitionPurge TestGroupSimple TestHookPollStart TestIssue1034
	TestIssue325 TestIssue337 TestIssue434 TestIssue523 TestIssue648 TestIssue769 TestIssue810 TestIssue831 TestIssue865
	TestIssueProduceSyncManualPartitionNegativeDoesNotPanic TestPauseIssue489
	TestPauseIssueOct2023 TestPing TestPooling TestUnknownGroupOffsetFetchPinned`)

// franzChains pass records through three groups, whose members come and go. They check that each
// group gets every record once.
var franzChains = []string{"TestGroupETL", "TestTxnEtl"}

// TestFranzGo runs franz-go's own tests. TestLogins runs them with TLS, and TestFaults with faults.
func TestFranzGo(t *testing.T) {
	t.Parallel()
	for _, target := range targets {
		t.Run(target, func(t *testing.T) {
			runFranz(t, start(t, target).addresses(), 100_000, franzTests)
		})
	}
}

var franzResult = regexp.MustCompile(`(?m)^\s*--- (PASS|FAIL|SKIP): (\S+)`)

// runFranz runs tests of franz-go, with a number of records for franzChains. It demands that each
// test has run and passed. TestGroupSimple skips KIP-848 unless TestClient_Produce has run before it.
func runFranz(t *testing.T, seeds []string, records int, tests []string, env ...string) {
	out, messages, err := execFranz(t, seeds, records, tests, env...)
	checkFranz(t, tests, out, messages, err)
}

var (
	franzFailure = regexp.MustCompile(`(?m)^\s*--- FAIL: \S+/`)
	franzRefused = regexp.MustCompile(`_test.go:\d+: poll got unexpected errs: \[\{ 0 unable to join group session: (unable to dial: |the broker connection has died|broker closed the connection)`)
)

// runChains is runFranz for franzChains while nodes are killed. A subtest gives up before its checks if
// a join meets a dead node. That is no failure, unless no subtest has passed.
func runChains(t *testing.T, seeds []string, records int) {
	out, messages, err := execFranz(t, seeds, records, franzChains)
	failed, passed := len(franzFailure.FindAllString(out, -1)), strings.Count(out, "    --- PASS: ")
	t.Logf("%d subtests have passed", passed)
	if failed > 0 && passed > 0 && failed == len(franzRefused.FindAllString(out, -1)) && !strings.Contains(messages, "\npanic: ") {
		t.Logf("%d subtests have given up at a dead node", failed)
		return
	}
	checkFranz(t, franzChains, out, messages, err)
}

func execFranz(t *testing.T, seeds []string, records int, tests []string, env ...string) (out, logged string, err error) {
	env = append(env, "KGO_SEEDS="+strings.Join(seeds, ","), "KGO_TEST_RF=1", fmt.Sprint("KGO_TEST_RECORDS=", records))
	cmd := command(t.Context(), env, built("kgo")(t), "-test.v", "-test.parallel=32", "-test.timeout="+testenv.Size("5m", "5m", "30m"),
		"-test.run=^("+strings.Join(tests, "|")+")$")
	var messages testenv.Buffer
	cmd.Stderr = &messages
	printed, err := cmd.Output()
	return string(printed), messages.String(), err
}

func checkFranz(t *testing.T, tests []string, out, logged string, err error) {
	var passed []string
	for _, result := range franzResult.FindAllStringSubmatch(out, -1) {
		if name := result[2]; assert.Equal(t, "PASS", result[1], name) && !strings.Contains(name, "/") {
			passed = append(passed, name)
		}
	}
	if assert.ElementsMatch(t, tests, passed); !assert.NoError(t, err) {
		t.Logf("%s\nthe end of the clients' messages:\n%s", out, logged[max(0, len(logged)-30_000):])
	}
}
