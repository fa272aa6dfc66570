package supervisor

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/node/specs"
	"ledgerd/rpc/logapi"
)

// This file reports on the applications, to clients and to the operator.

// Summaries returns the applications of this node, by ascending name. It waits for none of them, so
// a running one lacks Durable, Waits, Notice and Confinement.
func (s *Supervisor) Summaries() (all []logapi.AppStatus) {
	open, failed := s.now()
	for name, r := range open {
		status := logapi.AppStatus{Name: name, Applied: r.Applier.Applied(), Err: r.Applier.Problem()}
		if server, ok := r.App.(apply.ExternalServer); ok && status.Err == nil {
			status.Err = server.Trouble()
		}
		all = append(all, status)
	}
	for name, f := range failed {
		all = append(all, logapi.AppStatus{Name: name, Applied: f.applied, Durable: f.durable, Err: f.err})
	}
	slices.SortFunc(all, func(a, b logapi.AppStatus) int { return cmp.Compare(a.Name, b.Name) })
	return all
}

// A confiner is an application that confines its server. Confinement returns the fields of
// logapi.Confinement, or "" while there is no server.
type confiner interface {
	Confinement() (text, advice string)
}

// Statuses is Summaries with all fields.
func (s *Supervisor) Statuses() []logapi.AppStatus {
	all := s.Summaries()
	for i, status := range all {
		app, p := s.App(status.Name)
		if p != nil {
			all[i].Durable, all[i].Waits = p.Durable(), s.waitOf(p)
		}
		if server, ok := app.(confiner); ok {
			if text, advice := server.Confinement(); text != "" {
				all[i].Confinement = &logapi.Confinement{Text: text, Advice: advice}
			}
		}
		if notifier, ok := app.(apply.Notifier); ok && stillRuns(status.Err) {
			all[i].Notice = notifier.Notice()
		}
	}
	return all
}

// readyLag is the number of entries that a ready node may be behind the log. A busy node is always a
// few entries behind.
const readyLag = 64

// Ready returns why an application should get no requests, given the log's tail, or nil. For the name
// "", it looks at the essential applications. In a network without any, one application that runs is
// enough. With redact, it hides why an application has failed, because the reason may name a key of the
// application's data.
func (s *Supervisor) Ready(name string, tail consensus.LSN, redact bool) error {
	applied, all := s.Applied(), s.Statuses()
	for i, status := range all {
		if status.Err != nil && redact {
			all[i].Err = fmt.Errorf("application %s does not advance on this node; `ledgerd log status` has the reason", status.Name)
		}
	}
	if name != "" {
		i := slices.IndexFunc(all, func(a logapi.AppStatus) bool { return a.Name == name })
		switch {
		case i < 0 && specs.Last(s.log).Runs(name):
			return fmt.Errorf("application %s is being opened", name)
		case i < 0:
			return fmt.Errorf("the network does not have the application %.32q", name)
		}
		applied, all = all[i].Applied, all[i:i+1]
		app, _ := s.App(name)
		if standby, ok := app.(apply.Standby); ok && all[0].Err == nil {
			all[0].Err = standby.Unready()
		}
	} else {
		all = slices.DeleteFunc(all, func(a logapi.AppStatus) bool { return auxiliary(a.Name) })
		for _, r := range s.essentials() {
			if w, waits := r.Applier.Waits(); waits {
				return fmt.Errorf("application %s waits at lsn %d for %v", r.Kind.Name, w.LSN, w.For)
			}
		}
	}
	if len(all) > 0 && !slices.ContainsFunc(all, func(a logapi.AppStatus) bool { return a.Err == nil }) {
		return all[0].Err
	}
	if applied+1+readyLag < tail {
		return fmt.Errorf("applied lsn %d, the log ends before lsn %d", applied, tail)
	}
	return nil
}

// watchHangs logs each entry at which an application hangs or waits, until ctx ends.
func (s *Supervisor) watchHangs(ctx context.Context) {
	told := make(map[*apply.Applier]consensus.LSN)
	for range wait.Ticks(ctx, time.Second) {
		for _, p := range s.dispatcher.Appliers() {
			if err, at := p.Problem(), p.Applied()+1; p.Err() == nil && err != nil && told[p] != at {
				told[p] = at
				if w := s.waitOf(p); w != nil {
					s.opts.Logger.Error("application waits", "app", p.Name(), "lsn", uint64(w.LSN), "for", w.For, "advice", w.Advice)
				} else {
					s.opts.Logger.Error("application hangs", "app", p.Name(), "err", err)
				}
			}
		}
	}
}
