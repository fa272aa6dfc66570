package logapi

import (
	"context"
	"errors"

	"ledgerd/consensus"
)

// A Rehearsal is a node's report on the dry run of an upgrade. The node replays the newest entries of
// each application twice, under the present rules and under the new ones, and compares the two.
type Rehearsal struct {
	Node     string `json:"node"` // its name
	Observer bool   `json:"observer"`
	Running  bool   `json:"running"` // ask again
	// Why the node cannot follow the upgrade, or gives no answer; null if it can, or is still running.
	Error *string        `json:"error"`
	Apps  []RehearsedApp `json:"apps"` // by name
}

// A RehearsedApp compares the two replays of an application.
type RehearsedApp struct {
	Name string `json:"name"`
	// The first and the last LSN that both replays have covered; 0 if there is none.
	From     Quantity `json:"from"`
	To       Quantity `json:"to"`
	Commands int      `json:"commands"` // of the application in these entries
	// The number of commands that would have ended otherwise, and the first ten of them.
	Differing   int          `json:"differing"`
	Differences []Difference `json:"differences"`
	// The first LSN after which the state hashes differ; null if they stay equal.
	StateDiffers *Quantity `json:"stateDiffers"`
	Note         string    `json:"note,omitempty"` // why the replays do not cover the newest entries
}

// A Difference is a command that the new rules would have ended otherwise.
type Difference struct {
	LSN     Quantity `json:"lsn"`
	Command int      `json:"command"` // its place in the entry, from 0 on
	Was     string   `json:"was"`     // its outcome, in the application's words
	Would   string   `json:"would"`   // its outcome under the new rules
}

var errNoDryRuns = errors.New("this node cannot make a dry run of an upgrade")

// Rehearse lets the members and observers make a dry run of a request that raises the rules of
// applications, and returns the report of each. The work continues after the call: repeat the call
// with the same id until no report is running. Another id, of up to 64 bytes, asks for new reports. A
// request that cannot succeed or raises no rules is -32602. It needs the right log:admin.
func (api *logAPI) Rehearse(ctx context.Context, request Bytes, id string) ([]Rehearsal, error) {
	q, err := consensus.DecodeRequest(request)
	switch {
	case err != nil:
		return nil, logError(err)
	case id == "" || len(id) > 64:
		return nil, invalidParams("an id of %d bytes; want 1 to 64", len(id))
	case api.opts.Rehearse == nil:
		return nil, errNoDryRuns
	}
	reports, err := api.opts.Rehearse(ctx, q, id)
	return reports, logError(err)
}
