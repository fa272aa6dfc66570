package topics

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"

	"ledgerd/consensus"
)

func TestIdempotence(t *testing.T) {
	w, id := newWorld(t), at("a", 0)
	w.do(creation("a", 1))
	p := w.do(&InitProducer{Current: noProducer}).Producer
	send := func(p Producer, sequence int32) *Produce {
		return &Produce{Partition: id, Batch: plainBatch("x", "y").from(p, sequence, false)}
	}
	for i := range int32(6) {
		require.EqualValues(t, 2*i, w.do(send(p, 2*i)).Offset)
	}
	w.restart()
	for i := int32(1); i < 6; i++ {
		require.EqualValues(t, 2*i, w.do(send(p, 2*i)).Offset, "a duplicate gets its first offset")
	}
	for _, sequence := range []int32{0, 11, 13} {
		w.refuses(send(p, sequence), kerr.OutOfOrderSequenceNumber)
	}
	next := Producer{p.ID, 1}
	w.refuses(send(next, 12), kerr.OutOfOrderSequenceNumber)
	w.do(send(next, 0))
	w.refuses(send(p, 12), kerr.InvalidProducerEpoch)
	require.EqualValues(t, 14, w.bounds(id).End)

	w.pass(25 * time.Hour)
	w.do(send(p, math.MaxInt32)) // the partition has forgotten the producer
	w.do(send(p, 1))
}

// TestRecreatedTopic: a producer goes on with its sequence numbers in the new topic, but not under OldestRules.
func TestRecreatedTopic(t *testing.T) {
	for rules, want := range map[uint32]error{OldestRules: kerr.OutOfOrderSequenceNumber, Rules: nil} {
		w, p := newWorld(t), Producer{ID: 1}
		w.rules = rules
		w.do(creation("a", 1))
		w.do(&Produce{Partition: at("a", 0), Batch: plainBatch("1", "2", "3").from(p, 0, false)})
		w.do(&DeleteTopic{at("a", 0).Topic})
		w.do(&CreateTopic{Name: "a", Nonce: "again", Partitions: 1})
		require.ErrorIs(t, w.try(&Produce{Partition: at("again", 0), Batch: plainBatch("4").from(p, 3, false)}).Err, want)
	}
}

func TestConditionalAppend(t *testing.T) {
	w := newWorld(t)
	w.do(creation("a", 1))
	op := &Produce{Partition: at("a", 0), Batch: plainBatch("x"), Conditional: true}
	results := w.play(command(op), command(op))
	require.NoError(t, results[0].([]Result)[0].Err)
	require.Equal(t, Result{Err: ErrConflict, Offset: 1, UnixMilli: -1, verb: "produce", subject: "a"}, results[1].([]Result)[0])
}

func TestLogAppendTime(t *testing.T) {
	w := newWorld(t)
	w.do(creation("a", 1, "message.timestamp.type", "LogAppendTime"))
	w.millis = 5000
	require.EqualValues(t, beginning+5000, w.do(&Produce{Partition: at("a", 0), Batch: plainBatch("x").packed(gzipped)}).UnixMilli)
	require.EqualValues(t, beginning+5000, messagesOf(t, w.partition(at("a", 0)), 1)[0].UnixMilli)
}

// TestRecoveryBeginsALeaderEpoch: consumers find the cut, and no producer's id is given out again.
func TestRecoveryBeginsALeaderEpoch(t *testing.T) {
	w, id := newWorld(t), at("a", 0)
	w.do(creation("a", 1))
	w.do(&Produce{Partition: id, Batch: plainBatch("x")})
	w.segments = append(w.segments, consensus.Segment{Epoch: 2})
	w.do(&Produce{Partition: id, Batch: plainBatch("y")})
	require.Zero(t, w.LeaderEpoch(), "a change of the engine cuts nothing")
	w.segments = append(w.segments, consensus.Segment{Epoch: 3, Recovery: 1})
	w.do(&Produce{Partition: id, Batch: plainBatch("z")})
	p := w.partition(id)
	require.Equal(t, []int64{2, -1}, []int64{p.NextEpoch(0), p.NextEpoch(1)})
	require.Greater(t, w.do(&InitProducer{Current: noProducer}).Producer.ID, int64(math.MaxUint32))
}

func TestTransactions(t *testing.T) {
	w, a, b := newWorld(t), at("t", 0), at("t", 1)
	w.do(creation("t", 2))
	one, two := w.writer("one"), w.writer("two")
	offsets := func(wr *writer, next int64) Op {
		return &CommitInTransaction{wr.name, wr.Producer, true, Commit{Caller{Group: "g", Generation: -1}, []Offset{offsetOf("t", 0, next)}}}
	}
	committed := func() Committed { return w.Offsets("g", []Position{{"t", 0}})[0] }

	w.do(one.produce(a, plainBatch("1a")))
	w.do(one.produce(b, plainBatch("1b")))
	w.do(two.produce(a, plainBatch("2a")))
	w.do(&Produce{Partition: a, Batch: plainBatch("plain")})
	w.do(offsets(one, 7))
	w.restart()
	require.Equal(t, Bounds{0, 0, 3}, w.bounds(a))
	require.True(t, committed().Unstable && committed().Next == -1)

	late, end := one.produce(a, plainBatch("late")), one.end(true)
	one.renew(w.do(end))
	require.Equal(t, []string{"1a"}, w.values(a), "the other transaction holds the rest back")
	require.Equal(t, []string{"1b"}, w.values(b))
	require.Equal(t, Committed{Offset: offsetOf("t", 0, 7)}, committed())
	require.Equal(t, one.Producer, w.do(end).Producer, "a retry")
	w.refuses(&EndTransaction{"one", end.Producer, false, true}, kerr.InvalidTxnState)
	w.refuses(late, kerr.InvalidProducerEpoch)

	w.do(one.produce(a, plainBatch("next")))
	w.refuses(end, kerr.ProducerFenced) // KIP-890: a delayed end does not reach into the next transaction
	w.do(offsets(two, 9))
	two.renew(w.do(two.end(false)))
	require.Equal(t, []string{"1a", "plain"}, w.values(a))
	require.Equal(t, Committed{Offset: offsetOf("t", 0, 7)}, committed())

	w.pass(time.Minute)
	require.Less(t, w.bounds(a).Stable, w.bounds(a).End, "not before the timeout")
	w.pass(time.Second)
	require.Equal(t, w.bounds(a).Stable, w.bounds(a).End)
	require.Equal(t, []string{"1a", "plain"}, w.values(a))
	w.refuses(one.end(true), kerr.InvalidTxnState)
	recovery := &InitProducer{"one", 1000, one.Producer}
	one.renew(w.do(recovery))

	w.do(one.produce(b, plainBatch("zombie")))
	w.writer("one")
	w.refuses(one.end(true), kerr.ProducerFenced)
	w.refuses(one.produce(b, plainBatch("zombie")), kerr.InvalidProducerEpoch)
	w.refuses(&InitProducer{"one", 1000, one.Producer}, kerr.ProducerFenced)
	w.refuses(recovery, kerr.ProducerFenced)
	require.Equal(t, []string{"1b"}, w.values(b))
}

func TestTransactionsBeforeKIP890(t *testing.T) {
	w, id := newWorld(t), at("t", 0)
	w.do(creation("t", 1))
	wr := w.writer("w")
	produce, end := wr.produce(id, plainBatch("x")), wr.end(true)
	produce.Adds, end.Bumps = false, false
	w.refuses(produce, kerr.InvalidTxnState)
	w.refuses(end, kerr.InvalidTxnState)
	w.do(&AddToTransaction{Transaction: "w", Producer: wr.Producer, Partitions: []PartitionID{id}})
	w.do(produce)
	w.refuses(&Produce{Partition: id, Batch: plainBatch("x").from(wr.Producer, 1, false)}, kerr.InvalidTxnState)
	w.refuses(&CommitInTransaction{"w", wr.Producer, false, Commit{Caller: Caller{Group: "g", Generation: -1}}}, kerr.InvalidTxnState)
	require.Equal(t, wr.Producer, w.do(end).Producer)
	w.do(end)
	require.Equal(t, Bounds{0, 2, 2}, w.bounds(id), "a retry writes no second marker")
	w.refuses(produce, kerr.InvalidTxnState) // it would hang for ever
}

func TestEpochRunsOut(t *testing.T) {
	w, id := newWorld(t), at("t", 0)
	w.do(creation("t", 1))
	wr := w.writer("w")
	wr.Epoch, w.mu.transactions["w"].Epoch = math.MaxInt16-1, math.MaxInt16-1
	w.do(wr.produce(id, plainBatch("x")))
	end := wr.end(true)
	wr.renew(w.do(end))
	require.Greater(t, wr.ID, end.Producer.ID)
	require.Zero(t, wr.Epoch)
	require.Equal(t, wr.Producer, w.do(end).Producer)
	require.Equal(t, []string{"x"}, w.values(id))
}

// TestRepeatedRecovery: a recovery that replaces another one cuts off messages too.
func TestRepeatedRecovery(t *testing.T) {
	w := newWorld(t)
	w.segments = append(w.segments, consensus.Segment{Epoch: 2, Recovery: 2})
	w.play()
	require.EqualValues(t, 2, w.LeaderEpoch())
}
