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
	"ledgerd/node/safety"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
)

// progressAge is the time for which the members are not asked again, however many clients want to
// know.
const progressAge = time.Second

// progress knows how far the members are. It asks each of them, because the engines know less: a
// follower of Raft only hears from its leader, and an observer from one member.
type progress struct {
	name   string                  // of this node, if the network has no members
	status func() consensus.Status // of this node, with its Health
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
	segments, here := l.Segments(), l.progress.status()
	last := segments[len(segments)-1]
	if l.peers != nil {
		here.Cuts = l.peers.Node.Cuts(last)
	}
	nodes := last.Spec.Nodes()
	if len(nodes) == 0 {
		nodes = []consensus.Member{{Name: l.progress.name}} // a node without peers
	}
	answers := make([]*consensus.Status, len(nodes))
	var asking sync.WaitGroup
	for place, m := range nodes {
		asking.Go(func() {
			if l.isSelf(m) {
				answers[place] = &here
			} else if s, err := l.statusOf(context.Background(), m, memberTimeout); err == nil {
				answers[place] = &s
			}
		})
	}
	asking.Wait()
	network := safety.Assess(segments, answers)
	p := logapi.Progress{Epoch: last.Epoch, Engine: last.Spec.Engine, Tail: max(here.Tail, network.Tail), Safety: network.Safety()}
	warn := func(node string, s *consensus.Status) {
		if s != nil && s.Loglet.Warning != "" {
			p.Safety.Warnings = append(p.Safety.Warnings, logapi.Warning{Node: node, Text: jsonrpc.Shorten(s.Loglet.Warning, maxReason)})
		}
	}
	if !slices.Contains(answers, &here) {
		warn("this observer", &here)
	}
	all, members := make([]logapi.MemberProgress, len(nodes)), len(nodes)-len(last.Spec.Servers)
	for place, m := range nodes {
		all[place] = l.progressOf(m, answers[place], network.Uncounted[place])
		warn(m.String(), answers[place])
	}
	p.Members, p.Servers = all[:members], all[members:]
	for i := range p.Members {
		m := &p.Members[i]
		m.Leads, m.Health.Apps = leads(*m, here.Loglet), appsOf(last.Spec, m.Health.Apps)
		for _, old := range before {
			if !m.Reachable && old.ID == m.ID {
				m.Applied, m.Tail = old.Applied, old.Tail
			}
		}
		if last.Spec.MaxByzantine() == 0 { // also the last known tail is true
			p.Tail = max(p.Tail, m.Tail)
		}
	}
	return p
}

// Members implements logapi.Reconfigurer.
func (l sharedLog) Members(ctx context.Context) []logapi.MemberStatus {
	members, p := l.reconfigurations.Members(ctx), l.Progress()
	for _, at := range slices.Concat(p.Members, p.Servers) {
		if i := slices.IndexFunc(members, func(m logapi.MemberStatus) bool { return m.InSegment && m.ID == at.ID }); i >= 0 {
			members[i].Uncounted = at.Uncounted
		}
	}
	return members
}

// leads reports whether m is the leader that this node's loglet knows. The members' own claims do not
// count, because they answer at different moments, and may lie.
func leads(m logapi.MemberProgress, here consensus.LogletStatus) bool {
	if here.Leader == 0 {
		return m.Self && here.Leads
	}
	return m.Reachable && m.ID == here.Leader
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

// progressOf describes a node by its answer, which may be nil.
func (l sharedLog) progressOf(m consensus.Member, s *consensus.Status, uncounted string) logapi.MemberProgress {
	at := logapi.MemberProgress{Member: m, Self: l.isSelf(m), Uncounted: jsonrpc.Shorten(uncounted, maxReason)}
	if s == nil {
		at.Problem = "does not answer"
		return at
	}
	at.Reachable, at.Applied, at.Tail = true, s.Applied, s.Tail
	at.Problem, at.Version, at.Health = cmp.Or(s.Problem, s.Loglet.Problem, s.Health.Refuses), s.Version, s.Health
	return at
}
