package doctor

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ledgerd/consensus"
	"ledgerd/node"
	"ledgerd/node/home"
	"ledgerd/node/offline"
	"ledgerd/rpc/logapi"
)

// Levels of a Finding.
const (
	fine    = "ok"
	warning = "warning"
	problem = "problem"
)

// A Finding is one result of a check.
type Finding struct {
	Level  string `json:"level"` // ok, warning or problem
	Check  string `json:"check"`
	Text   string `json:"text"`
	Advice string `json:"advice,omitempty"` // what to do; empty for ok
}

// A Report has the findings of all checks.
type Report []Finding

// Err returns an error if the report has a problem.
func (r Report) Err() error {
	if n := len(slices.DeleteFunc(slices.Clone(r), func(f Finding) bool { return f.Level != problem })); n > 0 {
		return fmt.Errorf("%d of %d findings are problems", n, len(r))
	}
	return nil
}

func (r *Report) add(level, check, advice, format string, args ...any) {
	*r = append(*r, Finding{level, check, fmt.Sprintf(format, args...), advice})
}

// otherwise reports a check as fine, unless it has a finding.
func (r *Report) otherwise(check, format string, args ...any) {
	if !slices.ContainsFunc(*r, func(f Finding) bool { return f.Check == check }) {
		r.add(fine, check, "", format, args...)
	}
}

// An exam is one run of the checks.
type exam struct {
	node.Options
	Report
	running bool
	status  logapi.Status    // of a running node
	spec    consensus.Spec   // of the newest known segment
	self    consensus.Member // zero if spec does not name the node
}

// Ask asks a running node.
type Ask func(context.Context) (Answer, error)

// An Answer is what a running node says of itself and of its network.
type Answer struct {
	Segments []consensus.Segment
	Status   logapi.Status
	Progress logapi.Positions
}

// Examine runs all checks. opts needs Program, Home, Genesis and Config. invalid is the error of
// loading the settings and the node key; with one, only the files are checked. ask is called if the
// node runs.
func Examine(ctx context.Context, opts node.Options, invalid error, ask Ask) Report {
	e := &exam{Options: opts}
	e.checkKeys()
	e.checkDirs()
	e.checkDisk()
	if invalid != nil {
		e.add(problem, "node", "correct this, and run the remaining checks again", "cannot start: %v", invalid)
		return e.Report
	}
	segments := e.segments(ctx, ask)
	if e.spec = segments[len(segments)-1].Spec; e.spec.HasNodeKeys() {
		if err := e.checkNetwork(ctx, segments); err != nil {
			e.add(problem, "peers", "correct this, and run the checks again", "not checked: %v", err)
		}
	}
	e.checkHost(ctx, segments[len(segments)-1])
	e.checkPolicies(segments)
	e.checkPorts(ctx)
	e.checkCertificates()
	why := e.Ineffective(e.spec)
	for _, key := range slices.Sorted(maps.Keys(why)) {
		e.add(warning, "settings", "remove the cause, or remove the setting from "+e.Home.Config(), "%s lacks its effect: %s", key, why[key])
	}
	e.otherwise("settings", "valid, and none is known to lack its effect")
	return e.Report
}

// segments returns the node's segments, or else the first one.
func (e *exam) segments(ctx context.Context, ask Ask) []consensus.Segment {
	state, advice := "is stopped", "`ledgerd help exit-codes` explains the errors of a start"
	segments, err := offline.StoredSegments(ctx, e.Options)
	if e.running = errors.Is(err, home.ErrInUse); e.running {
		if state, advice = "runs", "read the node's messages, and check rpc.listen"; e.Config.RPC.Listen == "" {
			e.add(fine, "node", "", "runs without rpc.listen")
			return e.FirstSegments()
		}
		var answer Answer
		if answer, err = ask(ctx); err == nil {
			e.checkSafety(answer.Progress)
			e.checkBackup(answer.Progress)
			e.checkHistory(answer.Progress)
		}
		segments, e.status = answer.Segments, answer.Status
		if e.status.NoQuorum != "" {
			e.add(problem, "quorum", "start the missing members; see docs/recovery.md if they are lost", "%s", e.status.NoQuorum)
		}
		for _, app := range e.status.Apps {
			if w := app.Waits; w != nil && app.Problem != "" {
				e.add(problem, "applications", w.Advice, "%s waits at lsn %d for %s", app.Name, w.LSN, strings.Join(w.For, ", "))
			} else if app.Problem != "" {
				e.add(problem, "applications", "see docs/operations.md on stopped applications", "%s does not run: %s", app.Name, app.Problem)
			}
			if c := app.Confinement; c != nil && c.Advice != "" {
				e.add(warning, "confinement", c.Advice, "%s: %s", app.Name, c.Text)
			} else if c != nil {
				e.add(fine, "confinement", "", "%s: %s", app.Name, c.Text)
			}
		}
	}
	if err != nil {
		e.add(problem, "node", advice, "%s, and its log cannot be read: %v", state, err)
		return e.FirstSegments()
	}
	e.add(fine, "node", "", "%s, in epoch %d", state, len(segments))
	return segments
}
