package observer

import (
	"cmp"
	"context"
	"sync"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// An idle log and a log without a quorum look the same from here. So the loglet asks the members.
const (
	orderingCheckEvery = 500 * time.Millisecond
	orderingLife       = 3 * orderingCheckEvery // of an answer
)

// A lastOrdering is the last member that has reported that it orders.
type lastOrdering struct {
	member consensus.Member
	leader uint64 // not 0
	at     time.Time
}

// askQuorum keeps lastOrdering fresh until ctx ends. It asks the other members only while the
// lastOrdering is late.
func (l *loglet) askQuorum(ctx context.Context) {
	var asks sync.WaitGroup
	defer asks.Wait()
	for {
		members := l.seg.Spec.Members
		l.mu.Lock()
		if w := l.mu.lastOrdering; time.Since(w.at) < orderingCheckEvery*3/2 {
			members = []consensus.Member{w.member}
		}
		l.mu.Unlock()
		for _, m := range members {
			asks.Go(func() { l.askMember(ctx, m) })
		}
		if wait.Sleep(ctx, orderingCheckEvery) != nil {
			return
		}
	}
}

func (l *loglet) askMember(ctx context.Context, m consensus.Member) {
	ctx, cancel := context.WithTimeout(ctx, orderingLife)
	defer cancel()
	s, err := l.opts.Peers.Status(ctx, m)
	if segments := l.store.Segments(); err == nil && s.Base > 0 && s.Epoch > 0 && s.Epoch <= consensus.Epoch(len(segments)) && segments[s.Epoch-1].Base != s.Base {
		err = errOtherHistory
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err != nil:
	case s.Loglet.State == consensus.StateOrdering && s.Problem == "":
		l.mu.lastOrdering = lastOrdering{m, cmp.Or(s.Loglet.Leader, m.ID), time.Now()}
	case l.mu.lastOrdering.member.ID == m.ID:
		l.mu.lastOrdering = lastOrdering{}
	}
}
