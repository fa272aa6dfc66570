package cli

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/node/request"
	"ledgerd/rpc/logapi"
)

// requestCheck says whether a request would succeed now.
type requestCheck struct {
	logapi.Check
	dryRuns      dryRuns
	consequences []request.Line
}

// inspect asks a node to check a request without sending it. If the request cannot succeed, the
// error is errNotReconfigured.
func (c Console) inspect(ctx context.Context, f reconfigureFlags, q request.Asked) (check requestCheck, err error) {
	var refused error
	err = f.ask(func(client logapi.Client) error {
		answer, err := client.CheckRequest(ctx, q.Request)
		if check.Check = answer; logapi.Refused(err) {
			refused = fmt.Errorf("%w: the request cannot succeed: %w", errNotReconfigured, errors.Unwrap(err))
			return nil
		} else if err == nil {
			check.consequences = slices.Concat(c.consequences(ctx, client, q), f.formerFounders(ctx, q), f.smallDisks(ctx, q))
		}
		return err
	})
	if err = errors.Join(refused, err); err == nil {
		check.dryRuns, err = f.tryUpgrade(ctx, q)
	}
	return check, err
}

// smallDisks warns of the members that do not evict, and have no room for a remote quota that a request changes.
func (f *reconfigureFlags) smallDisks(ctx context.Context, q request.Asked) (lines []request.Line) {
	warn := func(format string, args ...any) {
		lines = append(lines, request.Line{About: apps.Warning, Text: Printable(fmt.Sprintf(format, args...))})
	}
	for _, name := range slices.Sorted(maps.Keys(q.Spec.Apps)) {
		last, _ := consensus.DecodeParams(q.Last.Apps[name]) // the node refuses malformed ones
		next, _ := consensus.DecodeParams(q.Spec.Apps[name])
		value := next[apps.RemoteQuotaParam]
		quota, err := apps.ParseLimit(value)
		if err != nil || value == last[apps.RemoteQuotaParam] {
			continue
		}
		var p logapi.Positions
		if err := f.ask(func(client logapi.Client) (err error) { p, err = client.Progress(ctx); return err }); err != nil {
			warn("the node does not say whose disks are too small for %s: %v", value, err)
		}
		for _, m := range p.Members {
			for _, app := range m.Apps {
				if room := m.DiskFree + app.Files.Local; app.Name == name && app.Files.Place == 0 && m.DiskSize > 0 && room < logapi.Quantity(quota) {
					warn("%s does not evict %s, and its disk has room for %s of %s; see docs/history.md", m.Name, name, roughSize(room), value)
				}
			}
		}
	}
	return lines
}

// problems lists the reasons for which the request would fail now.
func (r requestCheck) problems() []string {
	problems := []string{}
	if r.Log != nil {
		problems = append(problems, "the log cannot order the request: "+*r.Log)
	}
	if !r.Enough {
		problems = append(problems, fmt.Sprintf("%d of the %d next nodes answer, but the switch needs %s", r.Answer, len(r.Members), r.Needs))
	}
	return append(problems, r.dryRuns.problems()...)
}

// lines describes the check, including members that do not answer.
func (r requestCheck) lines() (lines []request.Line) {
	lines = append(r.dryRuns.lines(), r.consequences...)
	if r.Log != nil {
		lines = append(lines, request.Line{About: "no quorum", Text: *r.Log})
	}
	for _, m := range r.Members {
		if m.Error != nil {
			lines = append(lines, request.Line{About: "not ready", Text: m.Name + ": " + *m.Error})
		} else if m.Unasked {
			lines = append(lines, request.Line{About: "not asked", Text: m.Name + ": a new key is dialled only for a signed request"})
		}
	}
	if len(r.Members) == 0 { // the engine local has none
		return lines
	}
	return append(lines, request.Line{About: "next nodes", Text: fmt.Sprintf("%d of %d answer now; the switch needs %s", r.Answer, len(r.Members), r.Needs)})
}

// dryRuns are the nodes' reports on an upgrade.
type dryRuns []logapi.Rehearsal

// tryUpgrade lets the nodes do a dry run of a request, and waits for their reports. There are none unless the
// request raises rules.
func (f *reconfigureFlags) tryUpgrade(ctx context.Context, q request.Asked) (reports dryRuns, err error) {
	if q.Spec.Raised(q.Last) == nil {
		return nil, nil
	}
	waiting, cancel := context.WithTimeout(ctx, f.wait)
	defer cancel()
	var refused error
	id := rand.Text()
	for err == nil {
		err = f.ask(func(client logapi.Client) (err error) {
			if reports, err = client.Rehearse(waiting, q.Request, id); logapi.Refused(err) {
				refused, err = fmt.Errorf("%w: the request cannot succeed: %w", errNotReconfigured, errors.Unwrap(err)), nil
			}
			return err
		})
		if err == nil && !slices.ContainsFunc(reports, func(r logapi.Rehearsal) bool { return r.Running }) {
			return reports, refused
		} else if err == nil {
			err = wait.Sleep(waiting, 200*time.Millisecond)
		}
	}
	if waiting.Err() != nil && ctx.Err() == nil {
		err = fmt.Errorf("%w: the nodes have not finished the dry run of the upgrade after %v; raise --wait", errNotReconfigured, f.wait)
	}
	return nil, err
}

// dryRunFirst shows the reports on an upgrade that is about to be sent, and refuses it if a member
// cannot follow. It does nothing if the requested epoch has begun.
func (c Console) dryRunFirst(ctx context.Context, f reconfigureFlags, q request.Asked) error {
	if q.Spec.Raised(q.Last) == nil {
		return nil
	}
	var segments []consensus.Segment
	if err := f.ask(func(client logapi.Client) (err error) { segments, err = client.CheckedSegments(ctx); return err }); err != nil || len(segments) >= int(q.Epoch) {
		return err
	}
	reports, err := f.tryUpgrade(ctx, q)
	if problems := reports.problems(); len(problems) > 0 {
		return fmt.Errorf("%w: %s", errNotReconfigured, strings.Join(problems, "\n"))
	} else if err == nil && !f.json {
		printLines(c.Stdout, reports.lines())
	}
	return err
}

// problems lists the members that cannot follow.
func (all dryRuns) problems() (problems []string) {
	for _, r := range all {
		if r.Error != nil && !r.Observer {
			problems = append(problems, Printable(r.Node+" cannot follow the upgrade: "+*r.Error))
		}
	}
	return problems
}

// lines describes the reports. Nodes with the same report share its lines.
func (all dryRuns) lines() (lines []request.Line) {
	add := func(about, format string, args ...any) {
		lines = append(lines, request.Line{About: about, Text: Printable(fmt.Sprintf(format, args...))})
	}
	for i, r := range all {
		same := func(other logapi.Rehearsal) bool { return other.Error == nil && reflect.DeepEqual(other.Apps, r.Apps) }
		switch {
		case r.Error != nil && r.Observer:
			add("observer", "%s may end at the upgrade: %s", r.Node, *r.Error)
		case r.Error != nil:
			add("cannot follow", "%s: %s", r.Node, *r.Error)
		}
		if r.Error != nil || slices.ContainsFunc(all[:i], same) {
			continue
		}
		var nodes []string
		for _, other := range all {
			if same(other) {
				nodes = append(nodes, other.Node)
			}
		}
		for _, app := range r.Apps {
			add("dry run", "%s on %s: %s", app.Name, strings.Join(nodes, ", "), summaryOf(app))
			for _, d := range app.Differences {
				add("otherwise", "lsn %d, command %d: %s -> %s", d.LSN, d.Command, d.Was, d.Would)
			}
		}
	}
	return lines
}

func summaryOf(app logapi.RehearsedApp) string {
	if app.To < app.From || app.To == 0 {
		return strings.TrimSuffix("no entries; "+app.Note, "; ")
	}
	text := fmt.Sprintf("%d of %d commands in lsn %d to %d would have ended otherwise; ", app.Differing, app.Commands, app.From, app.To)
	if app.StateDiffers == nil {
		text += "the state is the same"
	} else {
		text += fmt.Sprintf("the state differs from lsn %d on", *app.StateDiffers)
	}
	return strings.TrimSuffix(text+"; "+app.Note, "; ")
}
