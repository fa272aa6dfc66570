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
	witnessEvery = 500 * time.Millisecond
	witnessLife  = 3 * witnessEvery // of an answer
)

// A witness is the last member that has reported that it orders.
type witness struct {
	member consensus.Member
	leader uint64 // not 0
	at     time.Time
}

// askQuorum keeps the witness fresh until ctx ends. It asks the other members only while the
// witness is late.
func (l *loglet) askQuorum(ctx context.Context) {
	var asks sync.WaitGroup
	defer asks.Wait()
	for {
		members := l.seg.Spec.Members
		l.mu.Lock()
		if w := l.mu.witness; time.Since(w.at) < witnessEvery*3/2 {
			members = []consensus.Member{w.member}
		}
		l.mu.Unlock()
		for _, m := range members {
			asks.Go(func() { l.askMember(ctx, m) })
		}
		if wait.Sleep(ctx, witnessEvery) != nil {
			return
		}
	}
}

func (l *loglet) askMember(ctx context.Context, m consensus.Member) {
	ctx, cancel := context.WithTimeout(ctx, witnessLife)
	defer cancel()
	s, err := l.opts.Peers.Status(ctx, m)
	if chain := l.store.Segments(); err == nil && s.Base > 0 && s.Epoch > 0 && int(s.Epoch) <= len(chain) && chain[s.Epoch-1].Base != s.Base {
		err = errOtherHistory
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err != nil:
	case s.Loglet.State == consensus.StateOrdering && s.Problem == "":
		l.mu.witness = witness{m, cmp.Or(s.Loglet.Leader, m.ID), time.Now()}
	case l.mu.witness.member.ID == m.ID:
		l.mu.witness = witness{}
	}
}
