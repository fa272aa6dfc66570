package topics

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"

	"ledgerd/apps/kit/access/accesstest"
)

// TestOrganisationShares: with ever new names of clients, a lying member fills no pool for the others.
func TestOrganisationShares(t *testing.T) {
	long := strings.Repeat("x", 1000)
	for p, op := range map[pool]func(name string) Op{
		messagePool: func(string) Op { return &Produce{Partition: at("shared.t", 0), Batch: plainBatch(long + long)} },
		topicPool:   func(name string) Op { return creation(name, 8) },
		groupPool: func(name string) Op {
			return &Commit{Caller{Group: name + long, Generation: -1}, []Offset{offsetOf("shared.t", 0, 0)}}
		},
		producerPool: func(name string) Op { return &InitProducer{name + long, 1000, noProducer} },
	} {
		w := newWorld(t)
		w.quota = minPool
		w.do(creation("shared.t", 1))
		as := func(organisation string, i int) error {
			w.policy, w.client = accesstest.Policy(t, App, organisation, DefaultPolicy, "a", "b"), fmt.Sprint(i)
			c, _ := encodeCommand(w.client, []Op{op(fmt.Sprint(organisation, ".", i))})
			return w.play(c)[0].([]Result)[0].Err
		}
		for i := 0; as("b", i) == nil; i++ {
			require.Less(t, w.mu.used[p], w.quota, p)
		}
		require.InDelta(t, minPool*3/4, w.mu.used[p], 8<<10, p)
		w.restart()
		require.ErrorIs(t, as("b", 9999), kerr.PolicyViolation, p)
		require.NoError(t, as("a", 0), p)
		for _, s := range w.mu.topics["shared.t"].partitions[0].segments {
			require.Len(t, s.portions, maxPortions+1)
		}
	}
}

// TestShareFollowsMessages: a client's share has its aborts, shrinks by compaction, and ends with its topics.
func TestShareFollowsMessages(t *testing.T) {
	w, id := newWorld(t), at("t", 0)
	counted := func() {
		t.Helper()
		held := w.mu.shares[messagePool].Of("shop")
		require.InDelta(t, w.mu.used[messagePool], held, 300, "all but the bytes of rows")
		w.restart()
		require.Equal(t, held, w.mu.shares[messagePool].Of("shop"))
	}
	w.client = "shop"
	w.do(creation("t", 1, "cleanup.policy", "compact"))
	w.do(&Produce{Partition: id, Batch: plainBatch(strings.Repeat("x", 50_000))})
	w.do(w.writer("w").produce(id, plainBatch("x")))
	w.client = ""
	w.pass(time.Hour)
	require.Len(t, w.mu.partition(id).aborts, 1)
	counted()
	w.do(&rewrite{Partition: id, Files: []int64{w.mu.partition(id).segments[0].file.ID}, Edits: []edit{{From: 0, To: 1}}})
	require.Less(t, w.Size(), int64(50_000))
	counted()
	w.do(&DeleteTopic{id.Topic})
	require.Zero(t, w.mu.shares[messagePool].Of("shop"))
}
