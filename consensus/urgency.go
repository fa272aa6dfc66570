package consensus

// An Urgency says whether a node accepts a command although its disk is almost full (ErrNoSpace). Each
// node derives it from the command, so it is not in the log, and nodes may disagree without harm.
type Urgency int

// The urgencies in ascending order. A record has the lowest urgency of its commands.
const (
	Ordinary Urgency = iota // is refused
	Upkeep                  // keeps something alive, such as a lease; may use half of the room for cures
	Cure                    // deletes data or revokes a right, or is a step that these need, such as a login
)
