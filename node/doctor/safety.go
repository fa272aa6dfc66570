package doctor

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"ledgerd/consensus"
	"ledgerd/node"
	"ledgerd/node/home"
	"ledgerd/node/safety"
	"ledgerd/rpc/logapi"
)

// checkSafety reports what the network survives now. Other nodes choose the quoted texts.
func (r *Report) checkSafety(p logapi.Positions) {
	const check, advice = "safety", "remove the cause before you stop another node; see docs/monitoring.md"
	s := p.Safety
	if s == nil {
		r.add(warning, check, "restart the node with this program", "not checked, because the running node is older than this program")
		return
	}
	if s.Now < s.Planned {
		r.add(warning, check, advice, "the network survives %v", s.Spare)
	} else {
		r.add(fine, check, "", "the network survives %v", s.Spare)
	}
	for _, m := range slices.Concat(p.Members, p.Servers) {
		if m.Uncounted != "" && m.Self {
			r.add(problem, check, advice, "the network cannot count on this node's vote: %s", m.Uncounted)
		} else if m.Uncounted != "" {
			r.add(warning, check, advice, "the network cannot count on the vote of %s: %q", m.Name, m.Uncounted)
		}
	}
	for _, app := range s.Apps {
		if len(app.Unready) > 0 {
			r.add(warning, check, advice, "%s is not ready on %s, and survives %v", app.Name, strings.Join(app.Unready, ", "), app.Spare)
		} else if app.Now < min(s.Now, app.Planned) {
			r.add(warning, check, advice, "%s survives %v", app.Name, app.Spare)
		}
	}
	for _, w := range s.Warnings {
		r.add(warning, check, "see docs/monitoring.md on warnings", "%s warns: %q", w.Node, w.Text)
	}
}

// askTimeout is how long MayStop waits for the other nodes, in each of its two rounds.
const askTimeout = 3 * time.Second

// MayStop is safety.MayStop for the running node or log server in opts.Home. It asks the other nodes
// itself, so it also works beside a node of 1.0. opts and ask are as in Examine, but a log server is
// not asked. Other errors than those of safety.MayStop mean that there is no answer.
func MayStop(ctx context.Context, opts node.Options, ask Ask) (err error) {
	server, keyFile, own := opts.Home.IsServer(), opts.Home.ServerKey(), Answer{Segments: opts.FirstSegments()}
	if !server {
		keyFile = opts.Home.NodeKey()
		if own, err = ask(ctx); err != nil {
			return err
		}
	}
	key, err := home.ReadKey(keyFile)
	if err != nil {
		return err
	}
	scouting, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	scout, segments, err := node.Scout(scouting, opts, key, own.Segments)
	if err != nil {
		return err
	}
	defer scout.Close()
	ctx, cancel = context.WithTimeout(ctx, askTimeout)
	defer cancel()
	last, self := segments[len(segments)-1], key.Public().(ed25519.PublicKey)
	nodes, peers := last.Spec.Nodes(), scout.Peers(last.Spec.Nodes)
	answers, errs := make([]*consensus.Status, len(nodes)), make([]error, len(nodes))
	var asking sync.WaitGroup
	for place, m := range nodes {
		if !self.Equal(m.NodeKey) {
			asking.Go(func() {
				var s consensus.Status
				if s, errs[place] = peers.Status(ctx, m); errs[place] == nil {
					answers[place] = &s
				}
			})
		} else if !server {
			answers[place] = witness(own.Status, own.Progress)
		}
	}
	asking.Wait()
	if server && !slices.ContainsFunc(answers, func(s *consensus.Status) bool { return s != nil && s.Epoch == last.Epoch }) {
		return fmt.Errorf("%w: no node confirms epoch %d; if the members have changed, name one in peer.bootstrap: %.500q", safety.ErrNotNow, last.Epoch, fmt.Sprint(errors.Join(errs...)))
	}
	return safety.MayStop(segments, answers, self)
}

// witness returns what safety.MayStop needs of the stopping node: its applications, its disk, and its
// view of the others.
func witness(form logapi.Status, progress logapi.Positions) *consensus.Status {
	s := &consensus.Status{Epoch: consensus.Epoch(form.Epoch), Tail: consensus.LSN(form.Tail)}
	s.Loglet.State, s.Loglet.Leads = form.Loglet.State, form.Loglet.Leads
	for _, m := range form.Loglet.Members {
		s.Loglet.Members = append(s.Loglet.Members, consensus.MemberStatus{ID: uint64(m.Member), State: m.State})
	}
	for _, m := range progress.Members {
		if m.Self && safety.Refused(m.Problem) != nil {
			s.Health.Refuses = m.Problem
		}
	}
	s.Dissent = make(map[uint64]consensus.LSN)
	for _, d := range form.Dissent {
		s.Dissent[uint64(d.Member)] = consensus.LSN(d.LSN)
	}
	for _, app := range form.Apps {
		s.Health.Apps = append(s.Health.Apps, consensus.AppHealth{Name: app.Name, Problem: app.Problem})
	}
	return s
}
