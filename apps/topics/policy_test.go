package topics

import (
	"reflect"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/access/accesstest"
)

// TestPolicy: every kind of operation passes the policy of its organisation, and no other.
func TestPolicy(t *testing.T) {
	w, id, shared, caller := newWorld(t), at("a.t", 0), at("shared.t", 0), Caller{Group: "a.g", Generation: -1}
	as := func(organisation string, op Op) error {
		w.limited, w.policy = true, accesstest.Policy(t, App, organisation, DefaultPolicy)
		return w.try(op).Err
	}
	require.NoError(t, as("b", creation("shared.t", 1)))
	require.NoError(t, as("a", &Produce{Partition: shared, Batch: plainBatch("x")}))
	require.ErrorIs(t, as("b", &DeleteTopic{shared.Topic}), access.ErrDenied)
	require.ErrorIs(t, as("b", creation("shared.u", 1, "retention.ms", "1")), access.ErrDenied)

	working := []Op{
		creation("a.t", 1, "cleanup.policy", "compact,delete"), creation("a.u", 1), &Produce{Partition: id, Batch: plainBatch("x")},
		&AddPartitions{Topic: id.Topic, Count: 2}, &Configure{Topic: id.Topic}, &DeleteRecords{id, 1}, &DeleteTopic{at("a.u", 0).Topic},
		&Commit{caller, []Offset{offsetOf("shared.t", 0, 0)}}, &DeleteGroup{"a.g"}, &InitProducer{"a.x", 1000, noProducer},
	}
	incomplete := []Op{
		&Produce{Partition: shared, Transaction: "a.x"}, &rewrite{Partition: id}, &finishCleaning{Partition: id},
		&AddToTransaction{Transaction: "a.x"}, &AddToTransaction{Partitions: []PartitionID{id}}, &AddToTransaction{Groups: []string{"a.g"}},
		&CommitInTransaction{Commit: Commit{Caller: caller}}, &EndTransaction{Transaction: "a.x"},
		&Join{Group: "a.g"}, &Assign{Caller: caller}, &Leave{caller}, &renew{Group: "a.g"}, &DeleteOffsets{Group: "a.g"},
		&subscribe{Group: "a.g"}, &retarget{Group: "a.g"}, &reconcile{Group: "a.g"},
	}
	tried := make(map[reflect.Type]bool)
	for i, op := range slices.Concat(working, incomplete) {
		tried[reflect.TypeOf(op)] = true
		require.ErrorIs(t, as("b", op), access.ErrDenied, "%T", op)
		if err := as("a", op); i < len(working) {
			require.NoError(t, err, "%T", op)
		} else {
			require.NotErrorIs(t, err, access.ErrDenied, "%T", op)
		}
	}
	require.Len(t, tried, len(kinds()))
	require.ErrorIs(t, as("b", &CommitInTransaction{Transaction: "a.x", Commit: Commit{Caller: Caller{Group: "b.g"}}}), access.ErrDenied)
}

// TestForgedProducer: another organisation can neither suppress nor fence a producer of a shared topic.
func TestForgedProducer(t *testing.T) {
	w, id := newWorld(t), at("shared.t", 0)
	w.do(creation("shared.t", 1))
	send := func(organisation, value string, epoch int16, sequence int32) {
		w.policy = accesstest.Policy(t, App, organisation, DefaultPolicy)
		w.do(&Produce{Partition: id, Batch: plainBatch(value).from(Producer{7, epoch}, sequence, false)})
	}
	send("a", "first", 0, 0)
	send("b", "forged", 0, 1)
	send("a", "second", 0, 1)
	send("b", "fence", 9, 0)
	send("a", "third", 0, 2)
	require.Equal(t, w.mu.used[producerPool], w.mu.shares[producerPool].Of("a/"))
	require.Zero(t, w.mu.shares[producerPool].Of("b/"))
	w.restart()
	require.Equal(t, w.mu.used[producerPool], w.mu.shares[producerPool].Of("a/"))
	send("a", "third", 0, 2) // a true duplicate
	require.Len(t, w.values(id), 5)
}
