package kafka

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/topics"
)

func (r *request) checkTransaction(name string) error {
	return r.Check(topics.TransactionResource, name, access.Write)
}

// fencingCode is code, but uses PRODUCER_FENCED only from version since on (KIP-588).
func (r *request) fencingCode(err error, since int16) int16 {
	if errors.Is(err, kerr.ProducerFenced) && r.version < since {
		return kerr.InvalidProducerEpoch.Code
	}
	return r.code(err)
}

func (r *request) initProducerID(ctx context.Context, in *kmsg.InitProducerIDRequest, out *kmsg.InitProducerIDResponse) {
	var err error
	switch {
	case in.TransactionalID == nil && r.Client.CheckSome(topics.App, access.Write) != nil:
		err = kerr.ClusterAuthorizationFailed
	case in.TransactionalID != nil && *in.TransactionalID == "", (in.ProducerID < 0) != (in.ProducerEpoch < 0):
		err = kerr.InvalidRequest
	case in.TransactionalID != nil:
		err = r.checkTransaction(*in.TransactionalID)
	}
	current := topics.Producer{ID: in.ProducerID, Epoch: in.ProducerEpoch}
	result := r.do(ctx, err, &topics.InitProducer{Transaction: text(in.TransactionalID), TimeoutMillis: in.TransactionTimeoutMillis, Current: current})
	if out.ErrorCode, out.ProducerEpoch = r.fencingCode(result.Err, 4), -1; result.Err == nil {
		out.ProducerID, out.ProducerEpoch = result.Producer.ID, result.Producer.Epoch
	}
}

// addPartitionsToTxn adds all partitions or none.
func (r *request) addPartitionsToTxn(ctx context.Context, in *kmsg.AddPartitionsToTxnRequest, out *kmsg.AddPartitionsToTxnResponse) {
	op := &topics.AddToTransaction{Transaction: in.TransactionalID, Producer: topics.Producer{ID: in.ProducerID, Epoch: in.ProducerEpoch}}
	denied := r.checkTransaction(in.TransactionalID)
	var codes []*int16 // of the valid partitions
	var skipped error
	for _, t := range in.Topics {
		topic, unknown := r.Topic(ctx, t.Topic, access.Write)
		partitions := make([]kmsg.AddPartitionsToTxnResponseTopicPartition, len(t.Partitions))
		out.Topics = append(out.Topics, kmsg.AddPartitionsToTxnResponseTopic{Topic: t.Topic, Partitions: partitions})
		for i, index := range t.Partitions {
			p, err := r.partition(ctx, topic, cmp.Or(denied, unknown), index)
			if partitions[i].Partition, partitions[i].ErrorCode = index, r.code(err); err != nil {
				skipped = kerr.OperationNotAttempted
			} else {
				op.Partitions, codes = append(op.Partitions, p.Key()), append(codes, &partitions[i].ErrorCode)
			}
		}
	}
	err := r.do(ctx, cmp.Or(denied, skipped), op).Err
	for _, code := range codes {
		*code = r.fencingCode(err, 2)
	}
}

func (r *request) addOffsetsToTxn(ctx context.Context, in *kmsg.AddOffsetsToTxnRequest, out *kmsg.AddOffsetsToTxnResponse) {
	op := &topics.AddToTransaction{Transaction: in.TransactionalID, Producer: topics.Producer{ID: in.ProducerID, Epoch: in.ProducerEpoch}, Groups: []string{in.Group}}
	out.ErrorCode = r.fencingCode(r.do(ctx, cmp.Or(r.checkTransaction(in.TransactionalID), r.checkGroup(in.Group, access.Read)), op).Err, 2)
}

func (r *request) txnOffsetCommit(ctx context.Context, in *kmsg.TxnOffsetCommitRequest, out *kmsg.TxnOffsetCommitResponse) {
	c := commit{request: r, refused: cmp.Or(r.checkTransaction(in.TransactionalID), r.checkGroup(in.Group, access.Read))}
	for _, t := range in.Topics {
		partitions := make([]kmsg.TxnOffsetCommitResponseTopicPartition, len(t.Partitions))
		out.Topics = append(out.Topics, kmsg.TxnOffsetCommitResponseTopic{Topic: t.Topic, Partitions: partitions})
		for i, p := range t.Partitions {
			partitions[i].Partition = p.Partition
			at := topics.Position{Topic: t.Topic, Partition: p.Partition}
			c.add(ctx, topics.Offset{Position: at, Next: p.Offset, LeaderEpoch: p.LeaderEpoch, Metadata: text(p.Metadata)}, &partitions[i].ErrorCode)
		}
	}
	who := topics.Caller{Group: in.Group, Member: in.MemberID, Instance: text(in.InstanceID), Generation: in.Generation}
	c.finish(ctx, who, func(op topics.Commit) topics.Op {
		return &topics.CommitInTransaction{Transaction: in.TransactionalID, Producer: topics.Producer{ID: in.ProducerID, Epoch: in.ProducerEpoch}, Adds: in.Version >= 5, Commit: op}
	})
}

func (r *request) endTxn(ctx context.Context, in *kmsg.EndTxnRequest, out *kmsg.EndTxnResponse) {
	op := &topics.EndTransaction{Transaction: in.TransactionalID, Producer: topics.Producer{ID: in.ProducerID, Epoch: in.ProducerEpoch}, Commit: in.Commit, Bumps: in.Version >= 5}
	result := r.do(ctx, r.checkTransaction(in.TransactionalID), op)
	if out.ErrorCode = r.fencingCode(result.Err, 2); result.Err == nil {
		out.ProducerID, out.ProducerEpoch = result.Producer.ID, result.Producer.Epoch
	}
}

func (r *request) describeTransactions(ctx context.Context, in *kmsg.DescribeTransactionsRequest, out *kmsg.DescribeTransactionsResponse) {
	for i := 0; i < len(in.TransactionalIDs) && r.sync(ctx) && r.failed == nil; i++ {
		one := kmsg.DescribeTransactionsResponseTransactionState{TransactionalID: in.TransactionalIDs[i]}
		t, found := r.Transaction(one.TransactionalID)
		switch err := r.Check(topics.TransactionResource, one.TransactionalID, access.Read); {
		case err != nil:
			one.ErrorCode = r.code(err)
		case !found:
			one.ErrorCode = kerr.TransactionalIDNotFound.Code
		case r.reserve(itemBytes * len(t.Partitions)):
			one.State, one.TimeoutMillis, one.StartTimestamp, one.ProducerID, one.ProducerEpoch = t.State.String(), t.TimeoutMillis, t.Started, t.ID, t.Epoch
			for _, id := range t.Partitions {
				if topic, err := r.TopicByID(ctx, id.Topic, access.Read); err != nil {
					continue // the topic is deleted, or hidden from the client
				} else if len(one.Topics) == 0 || one.Topics[len(one.Topics)-1].Topic != topic.Name {
					one.Topics = append(one.Topics, kmsg.DescribeTransactionsResponseTransactionStateTopic{Topic: topic.Name})
				}
				last := &one.Topics[len(one.Topics)-1]
				last.Partitions = append(last.Partitions, id.Index)
			}
		}
		out.TransactionStates = append(out.TransactionStates, one)
	}
}

func (r *request) listTransactions(ctx context.Context, in *kmsg.ListTransactionsRequest, out *kmsg.ListTransactionsResponse) {
	if !r.sync(ctx) {
		return
	}
	known := []string{"Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort", "Dead", "PrepareEpochFence"}
	wanted := make(map[string]bool)
	for _, state := range in.StateFilters {
		if wanted[state] = true; !slices.Contains(known, state) {
			out.UnknownStateFilters = append(out.UnknownStateFilters, state)
		}
	}
	names := slices.DeleteFunc(r.Transactions(), func(name string) bool { return r.Check(topics.TransactionResource, name, access.Read) != nil })
	if pattern := text(in.TransactionalIDPattern); pattern != "" {
		var err error
		names, err = topics.Matching(ctx, pattern, names)
		out.ErrorCode = r.code(err)
	}
	slices.Sort(in.ProducerIDFilters)
	for _, name := range names {
		t, found := r.Transaction(name)
		_, listed := slices.BinarySearch(in.ProducerIDFilters, t.ID)
		lasted := in.DurationFilterMillis < 0 || t.Started >= 0 && time.Now().UnixMilli()-t.Started > in.DurationFilterMillis
		if found && lasted && (len(wanted) == 0 || wanted[t.State.String()]) && (len(in.ProducerIDFilters) == 0 || listed) && r.reserve(itemBytes+len(name)) {
			out.TransactionStates = append(out.TransactionStates, kmsg.ListTransactionsResponseTransactionState{TransactionalID: name, ProducerID: t.ID, TransactionState: t.State.String()})
		}
	}
}

// describeProducers lets Flink find the open transactions of its earlier run (KIP-664).
func (r *request) describeProducers(ctx context.Context, in *kmsg.DescribeProducersRequest, out *kmsg.DescribeProducersResponse) {
	for n := 0; n < len(in.Topics) && r.sync(ctx); n++ {
		t := in.Topics[n]
		topic, unknown := r.Topic(ctx, t.Topic, access.Read)
		answer := kmsg.DescribeProducersResponseTopic{Topic: t.Topic}
		for _, index := range t.Partitions {
			p, err := r.partition(ctx, topic, cmp.Or(topics.CheckName(t.Topic), unknown), index)
			var producers []topics.ProducerState
			if err == nil {
				producers = p.Producers()
			}
			if !r.reserve(192 * len(producers)) {
				return
			}
			one := kmsg.DescribeProducersResponseTopicPartition{Partition: index, ErrorCode: r.code(err)}
			for _, s := range producers {
				one.ActiveProducers = append(one.ActiveProducers, kmsg.DescribeProducersResponseTopicPartitionActiveProducer{
					ProducerID: s.ID, ProducerEpoch: int32(s.Epoch), LastSequence: s.LastSequence, LastTimestamp: s.UnixMilli,
					CoordinatorEpoch: s.CoordinatorEpoch, CurrentTxnStartOffset: s.TransactionStart,
				})
			}
			answer.Partitions = append(answer.Partitions, one)
		}
		out.Topics = append(out.Topics, answer)
	}
}
