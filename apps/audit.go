package apps

import "ledgerd/apps/kit/access"

// An Action is what the audit trail keeps of a command, or of one of its operations (Kind.Audit). It must
// have no values and no secrets.
type Action struct {
	Kind     string // a short verb in lower case, such as "delete"; every reader of the trail sees it
	Resource string // the name of a key, a table or the like; the trail keeps its first 512 bytes
	End      string // if not "", the action covers the names in [Resource, End); "\x00": all from Resource on
	Outcome  string // "" if the action was done; otherwise Refused, NoEffect, or the application's own word

	// Client replaces the command's client, for a command with the writes of several clients. Uncertain
	// means that Client is only one of the clients that may have acted.
	Client    access.Claim
	Uncertain bool
}

// Values of Action.Outcome.
const (
	Refused  = "refused"
	NoEffect = "no-effect" // such as the deletion of a key that does not exist
)

// RefusedIf returns the action, with the outcome Refused if refused is true.
func (a Action) RefusedIf(refused bool) Action {
	if refused {
		a.Outcome = Refused
	}
	return a
}
