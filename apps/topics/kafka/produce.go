package kafka

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/topics"
	"ledgerd/consensus"
)

// A request may decompress to plainBytes + plainFactor × its size. This bounds the CPU time.
const plainBytes, plainFactor = 16 << 20, 200

const recordErrorBytes = 384 // of memory, until the answer is sent

// produce answers Produce requests with as few commands as possible (invariant 1). acks=1 is as
// durable as acks=all. After a log error, the responses are sent and the connection closes.
func (c *conn) produce(ctx context.Context, requests []*request) error {
	var all plan
	answers := make([]*kmsg.ProduceResponse, len(requests))
	for i, r := range requests {
		if answers[i] = r.planProduce(ctx, &all, r.body.(*kmsg.ProduceRequest)); r.failed != nil {
			return r.failed
		}
	}
	requests[0].run(ctx, &all)
	var frames []byte
	var last error
	for i, r := range requests {
		if last = cmp.Or(last, r.failed, r.last); r.body.(*kmsg.ProduceRequest).Acks != 0 {
			frames = appendAnswer(frames, r.header, answers[i])
		}
	}
	if len(frames) == 0 {
		return last
	}
	return cmp.Or(c.write(requests[0].reservation, frames), last)
}

func (r *request) planProduce(ctx context.Context, all *plan, in *kmsg.ProduceRequest) *kmsg.ProduceResponse {
	out := in.ResponseKind().(*kmsg.ProduceResponse)
	var refused error
	switch {
	case in.Version < 3:
		refused = kerr.UnsupportedForMessageFormat
	case in.Acks < -1 || in.Acks > 1:
		refused = kerr.InvalidRequiredAcks
	case in.TransactionID != nil:
		refused = r.Check(topics.TransactionResource, *in.TransactionID, access.Write)
	}
	waitLimit := plainBytes
	for _, t := range in.Topics {
		topic, unknown := r.lookup(ctx, t.Topic, t.TopicID, in.Version >= 13, access.Write)
		partitions := make([]kmsg.ProduceResponseTopicPartition, len(t.Partitions))
		out.Topics = append(out.Topics, kmsg.ProduceResponseTopic{Topic: t.Topic, TopicID: t.TopicID, Partitions: partitions})
		for i, p := range t.Partitions {
			partition, err := r.partition(ctx, topic, cmp.Or(refused, unknown), p.Partition)
			if err == nil {
				err = inspect(topic, p.Records, in.Version, &waitLimit)
			}
			if records, some := errors.AsType[topics.RecordErrors](err); some && r.reservation.Reserve(recordErrorBytes*len(records)) != nil {
				err = records.Unwrap()
			}
			op := &topics.Produce{Partition: partition.Key(), Batch: p.Records, Transaction: text(in.TransactionID), Adds: in.Version >= 12}
			all.add(err, op, func(result topics.Result) { partitions[i] = r.produced(in, p.Partition, result) })
		}
	}
	return out
}

// inspect checks a batch, and deducts the decompressed size from the request's allowance.
func inspect(t topics.Topic, b topics.Batch, version int16, waitLimit *int) error {
	*waitLimit += plainFactor * len(b)
	switch err := t.CheckSize(b); {
	case err != nil:
		return err
	case version < 7 && b.IsZstandard():
		return kerr.UnsupportedCompressionType
	case *waitLimit < 0:
		return topics.Refuse(kerr.MessageTooLarge, "the batches of the request are too large after decompression")
	}
	size, err := b.Inspect(&t.Policy, time.Now().UnixMilli())
	*waitLimit -= size
	return err
}

func (r *request) produced(in *kmsg.ProduceRequest, partition int32, result topics.Result) kmsg.ProduceResponseTopicPartition {
	out := kmsg.NewProduceResponseTopicPartition()
	out.Partition, out.BaseOffset = partition, -1
	records, _ := errors.AsType[topics.RecordErrors](result.Err)
	for _, one := range records {
		out.ErrorRecords = append(out.ErrorRecords, kmsg.ProduceResponseTopicPartitionErrorRecord{RelativeOffset: one.Index, ErrorMessage: new(one.Err.Error())})
	}
	switch out.ErrorCode, out.ErrorMessage = r.explain(result.Err); {
	case result.Err == nil:
		out.BaseOffset, out.LogAppendTime, out.LogStartOffset = result.Offset, result.UnixMilli, result.Start
	case errors.Is(result.Err, consensus.ErrNoSpace):
		out.ErrorCode = kerr.KafkaStorageError.Code
	case in.Acks == 0: // the client learns of an error only by the end of the connection
		r.last = result.Err
	}
	return out
}

func (r *request) lookup(ctx context.Context, name string, id topics.TopicID, byID bool, level access.Level) (topics.Topic, error) {
	if byID {
		return r.TopicByID(ctx, id, level)
	}
	return r.Topic(ctx, name, level)
}

func (r *request) partition(ctx context.Context, t topics.Topic, unknown error, index int32) (topics.Partition, error) {
	if unknown != nil {
		return topics.Partition{}, unknown
	}
	return r.Partition(ctx, t, index)
}
