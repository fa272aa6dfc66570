package logapi

import (
	"ledgerd/consensus"
)

// Progress says how far the members of the last segment are, whatever their engine.
type Progress struct {
	Epoch   consensus.Epoch
	Engine  string
	Tail    consensus.LSN // the largest known first unwritten LSN
	Members []MemberProgress
}

// MemberProgress is the position of one member.
type MemberProgress struct {
	consensus.Member
	Self      bool // the asked node
	Reachable bool
	Leads     bool // proposes what is ordered next
	// Tail is the first unwritten LSN of the member's log, and Applied the last LSN that all its
	// applications have applied. If the member is not reachable, they are the last known ones, and
	// Tail is 0 if there are none.
	Tail, Applied consensus.LSN
	Problem       string
}

// Positions is the answer of log_progress.
type Positions struct {
	Epoch   Quantity   `json:"epoch"`
	Engine  string     `json:"engine"`
	Tail    Quantity   `json:"tail"` // first unwritten LSN, of the member with the longest log
	Members []Position `json:"members"`
}

// Position is the JSON form of a MemberProgress.
type Position struct {
	ID        Quantity  `json:"id"` // 0x0: the node orders alone
	Name      string    `json:"name"`
	Self      bool      `json:"self"` // the asked node
	Leads     bool      `json:"leads"`
	Reachable bool      `json:"reachable"`
	Applied   *Quantity `json:"applied"` // the last applied LSN; null if it was never known
	Lag       *Quantity `json:"lag"`     // entries that it has not applied yet
	Problem   string    `json:"problem,omitempty"`
}

// Progress returns the positions of the members of the last segment. The answer has the same form
// under every engine, also on observers. It is at most a second old. If a member is not reachable,
// its last known position remains.
func (api *logAPI) Progress() Positions {
	p := api.log.Progress()
	form := Positions{Quantity(p.Epoch), p.Engine, Quantity(p.Tail), make([]Position, len(p.Members))}
	for i, m := range p.Members {
		form.Members[i] = Position{ID: Quantity(m.ID), Name: m.Name, Self: m.Self, Leads: m.Leads, Reachable: m.Reachable, Problem: m.Problem}
		if m.Tail > 0 {
			applied, lag := Quantity(m.Applied), Quantity(p.Tail-min(p.Tail, m.Applied+1))
			form.Members[i].Applied, form.Members[i].Lag = &applied, &lag
		}
	}
	return form
}
