package cli

import (
	"context"
	"errors"
	"fmt"

	"ledgerd/node/request"
	"ledgerd/rpc/logapi"
)

// requestCheck says whether a request would succeed now.
type requestCheck struct {
	logapi.Check
	dryRuns dryRuns
	clients []request.Line
}

// inspect asks a node to check a request without sending it. If the request cannot succeed, the
// error is errNotReconfigured.
func (f *reconfigureFlags) inspect(ctx context.Context, q request.Asked) (check requestCheck, err error) {
	var refused error
	err = f.ask(func(client logapi.Client) error {
		answer, err := client.CheckRequest(ctx, q.Request)
		if check.Check = answer; logapi.Refused(err) {
			refused = fmt.Errorf("%w: the request cannot succeed: %w", errNotReconfigured, errors.Unwrap(err))
			return nil
		}
		return err
	})
	if err = errors.Join(refused, err); err == nil {
		check.clients = f.affectedClients(ctx, q)
		check.dryRuns, err = f.tryUpgrade(ctx, q)
	}
	return check, err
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
	lines = append(r.dryRuns.lines(), r.clients...)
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
	return append(lines, request.Line{About: "next nodes", Text: fmt.Sprintf("%d of %d answer now; the switch needs %s", r.Answer, len(r.Members), r.Needs)})
}
