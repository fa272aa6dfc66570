package node

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"ledgerd/consensus"
	"ledgerd/rpc/logapi"
)

// progressAge is the time for which the members are not asked again, however many clients want to
// know.
const progressAge = time.Second

// progress knows how far the members are. It asks each of them, because the engines know less: a
// follower of Raft only hears from its leader, and an observer from one member.
type progress struct {
	name   string                  // of this node, if the network has no members
	health func() consensus.Health // of this node
	group  singleflight.Group
	last   atomic.Pointer[progressAt]
}

type progressAt struct {
	time.Time
	logapi.Progress
}

// Progress implements logapi.SharedLog.
func (l sharedLog) Progress() logapi.Progress {
	found, _, _ := l.progress.group.Do("", func() (any, error) {
		last := l.progress.last.Load()
		if last != nil && time.Since(last.Time) < progressAge {
			return last.Progress, nil
		}
		var before []logapi.MemberProgress
		if last != nil {
			before = last.Members
		}
		now := l.askProgress(before)
		l.progress.last.Store(&progressAt{time.Now(), now})
		return now, nil
	})
	return found.(logapi.Progress)
}

// askProgress asks the members and log servers of the last segment. A member that does not answer
// keeps its position from before.
func (l sharedLog) askProgress(before []logapi.MemberProgress) logapi.Progress {
	here := l.Log.Status()
	segments := l.Segments()
	last := segments[len(segments)-1]
	members := last.Spec.Members
	if len(members) == 0 {
		members = []consensus.Member{{Name: l.progress.name}} // a node without peers
	}
	p := logapi.Progress{Epoch: last.Epoch, Engine: last.Spec.Engine, Tail: here.Tail, Members: make([]logapi.MemberProgress, len(members))}
	var asking sync.WaitGroup
	for i, m := range members {
		asking.Go(func() { p.Members[i] = l.progressOf(m, here) })
	}
	p.Servers = make([]logapi.MemberProgress, len(last.Spec.Servers))
	for i, m := range last.Spec.Servers {
		asking.Go(func() { p.Servers[i] = l.progressOf(m, here) })
	}
	asking.Wait()
	for i := range p.Members {
		m := &p.Members[i]
		m.Health.Apps = appsOf(last.Spec, m.Health.Apps)
		for _, old := range before {
			if !m.Reachable && old.ID == m.ID {
				m.Applied, m.Tail = old.Applied, old.Tail
			}
		}
	}
	p.Tail = max(p.Tail, credibleTail(last.Spec, p.Members))
	return p
}

// credibleTail returns the largest tail that an honest member must have reached.
func credibleTail(spec consensus.Spec, members []logapi.MemberProgress) consensus.LSN {
	var tails []consensus.LSN
	for _, m := range members {
		tails = append(tails, m.Tail)
	}
	slices.Sort(tails)
	if spec.Faults == consensus.ByzantineFaults {
		tails = tails[:len(tails)-spec.MaxByzantine()]
	}
	return tails[len(tails)-1]
}

// appsOf returns the first report on each application of a segment. A Byzantine member may send others.
func appsOf(spec consensus.Spec, reports []consensus.AppHealth) (apps []consensus.AppHealth) {
	for _, r := range reports {
		if spec.Runs(r.Name) && !slices.ContainsFunc(apps, func(a consensus.AppHealth) bool { return a.Name == r.Name }) {
			apps = append(apps, r)
		}
	}
	return apps
}

func (l sharedLog) progressOf(m consensus.Member, here consensus.Status) logapi.MemberProgress {
	at := logapi.MemberProgress{Member: m}
	s, err := l.statusOf(context.Background(), m, memberTimeout)
	switch {
	case err != nil:
		at.Problem = "does not answer"
		return at
	case l.isSelf(m):
		s, at.Self = here, true
		s.Health = l.progress.health()
	}
	at.Reachable, at.Leads, at.Applied, at.Tail = true, s.Loglet.Leads, s.Applied, s.Tail
	at.Problem, at.Version, at.Health = cmp.Or(s.Problem, s.Loglet.Problem, s.Health.Refuses), s.Version, s.Health
	return at
}
