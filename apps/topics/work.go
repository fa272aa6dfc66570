package topics

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// Any writer may propose retention and compaction. Each member waits by rank, so the first running
// member does the work.
const (
	workPoll       = time.Second
	retentionDelay = 2 * time.Second  // for each rank
	cleanerDelay   = 10 * time.Second // for each rank
	cleanerPause   = time.Minute      // after a failed pass
)

// Attach implements apps.Worker.
func (*Store) Attach(context.Context, apps.LogReader) error { return nil }

// Work implements apps.Worker: renews group members, and proposes retention and compaction.
func (s *Store) Work(ctx context.Context, p apps.Log) error {
	if s.env.Offline {
		return nil
	}
	if err := s.registerMetrics(); err != nil {
		return err
	}
	var workers sync.WaitGroup
	workers.Go(func() { s.heartbeats.renew(ctx, s.NewRequest(p, nil)) })
	workers.Go(func() { s.NewRequest(p, nil).retain(ctx) })
	workers.Go(func() { s.NewRequest(p, nil).compact(ctx) })
	workers.Wait()
	return nil
}

// rank returns the place of this node among the members, and whether the node can propose now.
func (r *Request) rank() (rank time.Duration, writes bool) {
	if r.env.NodeKey == nil {
		return 0, true
	}
	segments := r.env.Segments()
	members := segments[len(segments)-1].Spec.Members
	i := slices.IndexFunc(members, func(m consensus.Member) bool { return m.NodeKey.Equal(r.env.NodeKey) })
	return time.Duration(i), i >= 0 && apps.MayWrite(segments, App, r.env.NodeKey) == nil && r.log.Quorum() == nil
}

// administers reports whether this node's policy lets it compact a topic.
func (r *Request) administers(topic string) bool {
	return r.env.NodeKey == nil || apps.PolicyOf(r.env.Segments(), App, r.env.NodeKey).Allows(access.Admin, TopicResource, topic)
}

// retain proposes an empty command when a segment is due to go or to close, because Apply knows only the time
// of entries. If the command changes nothing, this node's clock is ahead, and retain backs off.
func (r *Request) retain(ctx context.Context) {
	type sizes struct {
		bytes int64
		open  int
	}
	next := func() (due int64, size sizes) {
		upgraded := r.Upgraded()
		r.mu.RLock()
		defer r.mu.RUnlock()
		if due = r.mu.next(retention); upgraded {
			due = min(due, r.mu.next(sizeableFiles), r.mu.next(smallFiles))
		}
		return due, sizes{r.mu.used[messagePool] + r.mu.used[remotePool] + r.mu.used[topicPool], len(r.mu.queues[sizeableFiles]) + len(r.mu.queues[smallFiles])}
	}
	for pause := workPoll; wait.Sleep(ctx, pause) == nil; {
		due, size := next()
		now := time.Now().UnixMilli()
		if due > now {
			pause = workPoll
			continue
		}
		if rank, writes := r.rank(); !writes || due > now-(rank*retentionDelay).Milliseconds() {
			pause = workPoll
			continue
		}
		_, err := r.propose(ctx, nil)
		if dueAfter, sizeAfter := next(); err == nil && (dueAfter != due || sizeAfter != size) {
			pause = 0
		} else {
			pause = min(max(2*pause, workPoll), time.Hour)
		}
	}
}

// compact runs a pass over each partition due for compaction.
func (r *Request) compact(ctx context.Context) {
	type task struct {
		id PartitionID
		cleaning
	}
	var turns map[task]time.Time
	for now := range wait.Ticks(ctx, workPoll) {
		due := make(map[task]Partition)
		r.mu.RLock()
		for _, t := range r.mu.topics {
			for i := 0; t.compact && i < len(t.partitions); i++ {
				if _, is := t.partitions[i].cleanable(now.UnixMilli()); is {
					due[task{t.partitions[i].id, t.partitions[i].cleaning}] = Partition{t.Topic, int32(i), r}
				}
			}
		}
		r.mu.RUnlock()
		next := make(map[task]time.Time)
		for task, p := range due {
			rank, writes := r.rank()
			turn, known := turns[task]
			if !known {
				turn = now.Add(rank * cleanerDelay)
			}
			if writes && !now.Before(turn) && r.administers(p.Name) {
				if err := p.clean(ctx, now.UnixMilli()); err != nil && ctx.Err() == nil && !errors.Is(err, errOutdated) {
					r.env.Logger.Warn("cannot compact a partition", "topic", p.Name, "partition", p.Index, "err", err)
					turn = time.Now().Add(cleanerPause)
				} else if err != nil {
					turn = time.Now().Add(rank * cleanerDelay) // another node is at work
				}
			}
			next[task] = turn
		}
		turns = next
	}
}
