package logapi

import (
	"context"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/rpc/jsonrpc"
)

// An AuditQuery selects events of one application's audit trail. An empty field selects all.
type AuditQuery struct {
	App          string    `json:"app"` // required; "log" for the reconfigurations
	Client       string    `json:"client,omitempty"`
	Organisation string    `json:"organisation,omitempty"` // of the client, or of the node
	Kind         string    `json:"kind,omitempty"`
	Resource     string    `json:"resource,omitempty"` // NAME or PREFIX*, either may be quoted as in Go; also finds the ranges that have it
	Since        time.Time `json:"since,omitzero"`     // on the log's clock, inclusive like until
	Until        time.Time `json:"until,omitzero"`
	Cursor       string    `json:"cursor,omitempty"` // of the last answer to the same query
}

// An AuditEvent is one action in the audit trail.
type AuditEvent struct {
	LSN  consensus.LSN `json:"lsn"` // a number
	Time time.Time     `json:"time"`
	App  string        `json:"app"`
	Kind string        `json:"kind"`
	// NAME, PREFIX*, "from NAME" or "from NAME below NAME". A name with special characters is quoted as in Go.
	Resource string `json:"resource,omitempty"`
	Withheld bool   `json:"withheld,omitempty"` // the resource is not for this caller
	Outcome  string `json:"outcome"`            // done, refused, no-effect, prepared or unknown
	// A restore or a recovery has given up the entry, and its LSN may belong to another one now.
	Abandoned bool `json:"abandoned,omitempty"`

	Client       string `json:"client,omitempty"`       // as the node claims
	Organisation string `json:"organisation,omitempty"` // of the client, as the node claims
	Uncertain    bool   `json:"uncertain,omitempty"`    // the node could not tell which client has acted
	Observer     string `json:"observer,omitempty"`     // that has passed the write to the node, as the node claims

	Node             string `json:"node,omitempty"` // the member that has signed the record
	NodeOrganisation string `json:"nodeOrganisation,omitempty"`
}

// An AuditGap is a range of LSNs for which this node lacks an application's trail.
type AuditGap struct {
	App   string        `json:"app"`
	First consensus.LSN `json:"first"`
	Last  consensus.LSN `json:"last"`
}

// An AuditPage is an answer of log_audit.
type AuditPage struct {
	Events []AuditEvent `json:"events,omitempty"` // newest first
	Gaps   []AuditGap   `json:"gaps,omitempty"`   // in the part that this call has searched
	Cursor string       `json:"cursor,omitempty"` // continues with older events; absent at the end
}

// Audit searches a part of this node's audit trail, from the newest event backwards. An answer without events
// may still have a cursor. The names of resources are only for the node's operator and for clients with the
// right APP:raw, or access:admin for the clients' names. Others cannot search by a resource.
func (api *logAPI) Audit(ctx context.Context, q AuditQuery) (*AuditPage, error) {
	if api.opts.Audit == nil {
		return nil, invalidParams("this node has no audit trail")
	}
	client := access.ClientOf(ctx)
	operator := client.Bound() == nil // who can read the trail's files anyway
	named := operator || api.mayRead(ctx, q.App) || q.App == access.App && client.Check(access.App, access.Admin) == nil
	if !named && q.Resource != "" { // the answer would confirm a guess
		return nil, jsonrpc.Errorf(jsonrpc.CodeUnauthorized, "a search by resource: %v", client.Check(jsonrpc.Shorten(q.App, maxSummaryRunes), access.Raw))
	}
	release, err := api.server.AcquireHeavy(ctx, false, heavyTimeout)
	if err != nil {
		return nil, err
	}
	defer release()
	var behind []AuditGap
	for _, app := range api.log.Applications() {
		if last := api.log.Status().Tail - 1; app.Name == q.App && app.Err != nil && app.Applied < last && q.Cursor == "" {
			behind = []AuditGap{{q.App, app.Applied + 1, last}}
		}
	}
	page, err := api.opts.Audit(ctx, q)
	page.Gaps = append(behind, page.Gaps...)
	for i := 0; !named && i < len(page.Events); i++ {
		page.Events[i].Resource, page.Events[i].Withheld = "", true
	}
	return &page, logError(err)
}

// Audit searches a part of the node's audit trail.
func (c Client) Audit(ctx context.Context, q AuditQuery) (AuditPage, error) {
	return call[AuditPage](ctx, c, "log_audit", q)
}
