package logapi

import (
	"context"

	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/rpc/jsonrpc"
)

// The outcomes of an AtomicTransaction.
const (
	OutcomeCommitted = "committed"
	OutcomeRefused   = "refused"
	OutcomeUndecided = "undecided" // this node does not know all votes yet
)

// AtomicSummary is the content of an entry that names several applications.
type AtomicSummary struct {
	Void         string              `json:"void,omitempty"` // why the entry is malformed; then it has changed nothing
	Transactions []AtomicTransaction `json:"transactions"`
}

// AtomicTransaction is one commit of an atomic entry.
type AtomicTransaction struct {
	Outcome   string       `json:"outcome"`             // "committed", "refused" or "undecided"
	RefusedBy []string     `json:"refusedBy,omitempty"` // the applications that have voted no
	Parts     []AtomicPart `json:"parts"`
}

// AtomicPart is what a commit asks of one application.
type AtomicPart struct {
	App     string  `json:"app"`
	Summary *string `json:"summary"` // null: not for this client. It may be anything that a client has written
}

// summarizeAtomic describes an atomic entry that has its payload. Every client sees the outcomes,
// because the entries of consensus.AppAtomic have them too.
func (api *logAPI) summarizeAtomic(ctx context.Context, e consensus.Entry, verdicts Verdicts) (*AtomicSummary, error) {
	form := &AtomicSummary{Transactions: []AtomicTransaction{}}
	parts, err := apply.PartsOf(e.Record)
	if err != nil {
		form.Void = err.Error()
		return form, nil
	}
	apps := consensus.AppsOf(e.Record.App)
	all, err := verdicts.Of(ctx, e, len(parts[apps[0]]))
	if err != nil {
		return nil, logError(err)
	}
	for i, v := range all {
		tx := AtomicTransaction{Outcome: OutcomeUndecided, RefusedBy: v.Refusers}
		if len(v.Refusers) > 0 {
			tx.Outcome = OutcomeRefused
		} else if v.Decided {
			tx.Outcome = OutcomeCommitted
		}
		for _, app := range apps {
			part := AtomicPart{App: app}
			if api.maySummarize(ctx, app) {
				part.Summary = new(jsonrpc.Shorten(api.opts.Atomic.DescribePart(app, parts[app][i]), maxSummaryRunes))
			}
			tx.Parts = append(tx.Parts, part)
		}
		form.Transactions = append(form.Transactions, tx)
	}
	return form, nil
}
