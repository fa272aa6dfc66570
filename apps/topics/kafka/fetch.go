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
	"ledgerd/apps/kit/filestore"
	"ledgerd/apps/kit/port"
	"ledgerd/apps/topics"
	"ledgerd/consensus/wait"
)

const (
	maxFetchBytes = 8 << 20 // per response, even if the client allows more
	maxFetchWait  = 5 * time.Minute
	// gatherPause is the minimum time between two reads of a fetch below fetch.min.bytes.
	gatherPause   = 20 * time.Millisecond
	readCommitted = 1 // an isolation level
)

// A source is a partition of a fetch, with the partition's slot in the response.
type source struct {
	topics.Partition
	in  *kmsg.FetchRequestTopicPartition
	out *kmsg.FetchResponseTopicPartition
}

// fetch creates no fetch sessions (KIP-227), so each request names all partitions.
func (r *request) fetch(ctx context.Context, in *kmsg.FetchRequest, out *kmsg.FetchResponse) {
	if in.SessionEpoch > 0 {
		out.ErrorCode = kerr.FetchSessionIDNotFound.Code
		return
	}
	timeout := time.After(min(time.Duration(in.MaxWaitMillis)*time.Millisecond, maxFetchWait))
	sources, final := r.sources(ctx, in, out)
	final = final || in.MaxWaitMillis <= 0 || len(sources) == 0
	wake, watches := make(chan struct{}, 1), false
	downloads := &topics.Downloads{Wake: wake}
	defer downloads.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for reserved := r.reservation.Size(); r.failed == nil; r.reservation.Release(r.reservation.Size() - reserved) {
		bytes, ready := r.readAll(ctx, in, sources, downloads)
		if r.answerBytes = bytes + 64*len(sources); final || ready || bytes >= int(in.MinBytes) {
			return
		}
		if !watches { // and read again, because a message may have come meanwhile
			watches = true
			for _, s := range sources {
				defer s.Watch(wake)()
			}
			continue
		}
		if !r.pause(ctx, wake, timeout) {
			return
		}
		if bytes > 0 {
			r.code(wait.Sleep(ctx, gatherPause))
		}
	}
}

// sources prepares the response, and returns the readable partitions. refused reports any error.
func (r *request) sources(ctx context.Context, in *kmsg.FetchRequest, out *kmsg.FetchResponse) (all []source, refused bool) {
	seen := make(map[topics.PartitionID]bool)
	for _, t := range in.Topics {
		topic, unknown := r.lookup(ctx, t.Topic, t.TopicID, in.Version >= 13, access.Read)
		partitions := make([]kmsg.FetchResponseTopicPartition, 0, len(t.Partitions))
		for i := range t.Partitions {
			p, err := r.atEpoch(ctx, topic, unknown, t.Partitions[i].Partition, t.Partitions[i].CurrentLeaderEpoch)
			if err == nil && seen[p.Key()] {
				continue
			}
			partitions = append(partitions, emptyFetch(t.Partitions[i].Partition, r.code(err)))
			if refused = refused || err != nil; err == nil {
				seen[p.Key()], all = true, append(all, source{p, &t.Partitions[i], &partitions[len(partitions)-1]})
			}
		}
		out.Topics = append(out.Topics, kmsg.FetchResponseTopic{Topic: t.Topic, TopicID: t.TopicID, Partitions: partitions})
	}
	return all, refused
}

func emptyFetch(partition int32, code int16) kmsg.FetchResponseTopicPartition {
	out := kmsg.NewFetchResponseTopicPartition()
	out.Partition, out.ErrorCode, out.HighWatermark, out.RecordBatches = partition, code, -1, []byte{}
	return out
}

// atEpoch is partition with a check of the client's current leader epoch, unless epoch is -1.
func (r *request) atEpoch(ctx context.Context, t topics.Topic, unknown error, index, epoch int32) (topics.Partition, error) {
	p, err := r.partition(ctx, t, unknown, index)
	if err == nil && epoch > r.LeaderEpoch() {
		err = r.Sync(ctx)
	}
	switch own := r.LeaderEpoch(); {
	case err != nil || epoch < 0 || epoch == own:
		return p, err
	case epoch < own:
		return p, kerr.FencedLeaderEpoch
	}
	return p, kerr.UnknownLeaderEpoch
}

// readAll fills the response. ready means the fetch should not wait for more. A client counts on its own
// limit. So the partitions that maxFetchBytes has left out come first in the connection's next fetch.
func (r *request) readAll(ctx context.Context, in *kmsg.FetchRequest, sources []source, downloads *topics.Downloads) (bytes int, ready bool) {
	limit, committed := min(int(in.MaxBytes), maxFetchBytes), in.IsolationLevel == readCommitted
	r.giveBack() // the batches of the last call
	waited := r.conn.leftOut
	if r.conn.leftOut = make(map[topics.PartitionID]int); len(waited) > 0 {
		slices.SortStableFunc(sources, func(a, b source) int { return waited[b.Key()] - waited[a.Key()] })
	}
	buffer := r.borrow
	for _, s := range sources {
		q := topics.Query{From: s.in.FetchOffset, MaxBytes: max(min(int(s.in.PartitionMaxBytes), limit-bytes), 0), AtLeastOne: bytes == 0 && limit >= 0, Committed: committed}
		q.Downloads, q.Buffer = downloads, buffer
		slice, err := s.Read(ctx, q)
		switch {
		case errors.Is(err, port.ErrNoMemory): // the client asks again
			slice.Batches, err, limit = nil, nil, -1
		case errors.Is(err, filestore.ErrUnavailable): // the fetch waits, because some clients repeat it without a pause
			*s.out = emptyFetch(s.Index, r.code(err))
			continue
		case err != nil && !topics.IsRefusal(err): // such as a source that is being rebuilt
			r.conn.complain("cannot read a partition", r.conn.RemoteAddr(), err)
			err = kerr.NotLeaderForPartition
		}
		if *s.out = emptyFetch(s.Index, r.code(err)); err != nil {
			ready = true
			continue
		}
		s.out.HighWatermark, s.out.LastStableOffset, s.out.LogStartOffset = slice.End, slice.Stable, slice.Start
		if committed {
			s.out.AbortedTransactions = []kmsg.FetchResponseTopicPartitionAbortedTransaction{}
		}
		for _, a := range slice.Aborted {
			s.out.AbortedTransactions = append(s.out.AbortedTransactions, kmsg.FetchResponseTopicPartitionAbortedTransaction{ProducerID: a.Producer, FirstOffset: a.First})
		}
		if len(slice.Batches) > 0 {
			s.out.RecordBatches, bytes, ready = slice.Batches, bytes+len(slice.Batches), ready || slice.More
		} else if slice.More && limit < int(in.MaxBytes) {
			r.conn.leftOut[s.Key()] = waited[s.Key()] + 1
		}
	}
	return bytes, ready
}

// The special timestamps of ListOffsets.
const (
	latest        = -1
	earliest      = -2
	greatestTime  = -3 // KIP-734
	earliestLocal = -4 // KIP-405
	latestTiered  = -5 // KIP-1005
	pendingUpload = -6 // KIP-1023
)

func (r *request) listOffsets(ctx context.Context, in *kmsg.ListOffsetsRequest, out *kmsg.ListOffsetsResponse) {
	asked := make(map[topics.Position]int)
	for _, t := range in.Topics {
		for _, p := range t.Partitions {
			asked[topics.Position{Topic: t.Topic, Partition: p.Partition}]++
		}
	}
	for _, t := range in.Topics {
		topic, unknown := r.Topic(ctx, t.Topic, access.Read)
		answer := kmsg.ListOffsetsResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			one := kmsg.NewListOffsetsResponseTopicPartition()
			partition, err := r.atEpoch(ctx, topic, unknown, p.Partition, p.CurrentLeaderEpoch)
			if asked[topics.Position{Topic: t.Topic, Partition: p.Partition}] > 1 {
				err = kerr.InvalidRequest
			} else if err == nil {
				err = r.findOffset(ctx, in, partition, p.Timestamp, &one)
			}
			one.Partition, one.ErrorCode = p.Partition, r.code(err)
			answer.Partitions = append(answer.Partitions, one)
		}
		out.Topics = append(out.Topics, answer)
	}
}

func (r *request) findOffset(ctx context.Context, in *kmsg.ListOffsetsRequest, p topics.Partition, at int64, out *kmsg.ListOffsetsResponseTopicPartition) error {
	if err := p.Sync(ctx); err != nil {
		return err
	}
	bounds, err := p.Bounds(ctx)
	limit, offset, found := bounds.Limit(in.IsolationLevel == readCommitted), int64(-1), int64(-1)
	switch {
	case err != nil:
	case at == latest:
		offset = limit
	case at == earliest:
		offset = bounds.Start
	case at == earliestLocal && in.Version >= 8:
		localStart, _ := p.Tiers()
		offset = max(bounds.Start, localStart)
	case at == latestTiered && in.Version >= 9:
		_, closedEnd := p.Tiers()
		offset = closedEnd - 1
	case at == pendingUpload && in.Version >= 11:
		if _, closedEnd := p.Tiers(); closedEnd > 0 {
			offset = max(bounds.Start, closedEnd)
		}
	case at == greatestTime && in.Version >= 7:
		offset, found, err = p.Latest(ctx)
	case at >= 0:
		offset, found, err = p.Search(ctx, at)
	default:
		err = kerr.UnsupportedVersion
	}
	if err == nil && offset >= 0 && (found < 0 || offset < limit) {
		out.Offset, out.Timestamp, out.LeaderEpoch = offset, found, r.LeaderEpoch() // no earlier recovery concerns the offset
	}
	return err
}

// offsetForLeaderEpoch tells a consumer where a recovery of the log has cut a partition (KIP-320).
func (r *request) offsetForLeaderEpoch(ctx context.Context, in *kmsg.OffsetForLeaderEpochRequest, out *kmsg.OffsetForLeaderEpochResponse) {
	for _, t := range in.Topics {
		topic, unknown := r.Topic(ctx, t.Topic, access.Read)
		answer := kmsg.OffsetForLeaderEpochResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			one := kmsg.NewOffsetForLeaderEpochResponseTopicPartition()
			partition, err := r.atEpoch(ctx, topic, unknown, p.Partition, p.CurrentLeaderEpoch)
			var bounds topics.Bounds
			if err == nil {
				if err = cmp.Or(r.Sync(ctx), partition.Sync(ctx)); err == nil {
					bounds, err = partition.Bounds(ctx)
				}
			}
			if err == nil && p.LeaderEpoch >= 0 && p.LeaderEpoch <= r.LeaderEpoch() {
				if one.LeaderEpoch, one.EndOffset = p.LeaderEpoch, partition.NextEpoch(p.LeaderEpoch); one.EndOffset < 0 {
					one.EndOffset = bounds.End
				}
			}
			one.Partition, one.ErrorCode = p.Partition, r.code(err)
			answer.Partitions = append(answer.Partitions, one)
		}
		out.Topics = append(out.Topics, answer)
	}
}
