package kafka

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"

	"ledgerd/test/testenv"
)

// TestProducersAsInKafka: DescribeProducers gives Apache Kafka's answers in and after transactions, with and
// without KIP-890.
func TestProducersAsInKafka(t *testing.T) {
	testenv.Shard(t, "apache-kafka")
	require.Equal(t, producerStates(t, start(t, "apache")), producerStates(t, start(t, "dev")))
}

func producerStates(t *testing.T, c *cluster) (states []string) {
	admin, stamp := kadm.NewClient(c.client(t)), time.Now().Add(-time.Minute)
	for i, versions := range []*kversion.Versions{kversion.Stable(), kversion.V3_5_0()} {
		name, ctx := fmt.Sprint("t", i), testenv.Context(t)
		client := c.client(t, kgo.TransactionalID(name), kgo.MaxVersions(versions))
		createTopic(t, client, name, 1)
		note := func(open bool) {
			var p kadm.DescribedProducer
			testenv.Eventually(t, "the partition shows the transaction's state", func() bool { // Kafka writes markers after its answer
				all := must(admin.DescribeProducers(ctx, kadm.TopicsSet{name: {0: {}}}))(t).SortedProducers()
				require.Len(t, all, 1)
				p = all[0]
				return open == (p.CurrentTxnStartOffset >= 0)
			})
			states = append(states, fmt.Sprintf("%s: epoch %d, sequence %d, coordinator %d, start %d, the record's time %t",
				name, p.ProducerEpoch, p.LastSequence, p.CoordinatorEpoch, p.CurrentTxnStartOffset, p.LastTimestamp == stamp.UnixMilli()))
		}
		for _, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
			require.NoError(t, client.BeginTransaction())
			produce(t, client, &kgo.Record{Topic: name, Timestamp: stamp}, &kgo.Record{Topic: name, Timestamp: stamp})
			note(true)
			require.NoError(t, client.EndTransaction(ctx, end))
			note(false)
		}
	}
	return states
}
