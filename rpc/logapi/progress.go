package logapi

import (
	"context"
	"slices"

	"ledgerd/consensus"
	"ledgerd/rpc/jsonrpc"
)

// Progress says how far and how well the members of the last segment are, whatever their engine.
type Progress struct {
	Epoch   consensus.Epoch
	Engine  string
	Tail    consensus.LSN // the largest known first unwritten LSN
	Members []MemberProgress
	Servers []MemberProgress // log servers, which have no position
	Safety  *Safety
}

// MemberProgress is the position and the health of one member.
type MemberProgress struct {
	consensus.Member
	Self      bool // the asked node
	Reachable bool
	Leads     bool // proposes what is ordered next, as the asked node sees it
	// Tail is the first unwritten LSN of the member's log, and Applied the last LSN that all its
	// applications have applied. If the member is not reachable, they are the last known ones, and
	// Tail is 0 if there are none.
	Tail, Applied consensus.LSN
	Problem       string
	Uncounted     string // why the network cannot count on its vote; "": it can
	// These are zero unless the member is reachable.
	Version string
	Health  consensus.Health
}

// Lag returns the number of entries that a member has not applied.
func (p Progress) Lag(m MemberProgress) uint64 { return uint64(p.Tail - min(p.Tail, m.Applied+1)) }

// Versions returns the different versions of the reachable members and log servers, sorted.
func (p Progress) Versions() []string {
	versions := []string{}
	for _, m := range slices.Concat(p.Members, p.Servers) {
		if m.Reachable {
			versions = append(versions, jsonrpc.Shorten(m.Version, maxName))
		}
	}
	slices.Sort(versions)
	return slices.Compact(versions)
}

// Bounds of the texts that other nodes choose, in characters.
const maxName, maxProblem = 64, 500

// Positions is the answer of log_progress.
type Positions struct {
	Epoch    Quantity   `json:"epoch"`
	Engine   string     `json:"engine"`
	Tail     Quantity   `json:"tail"`     // first unwritten LSN, of the longest log; where members may lie, of the longest credible one
	Versions []string   `json:"versions"` // of the nodes that answer; more than one: an upgrade is unfinished
	Members  []Position `json:"members"`
	Servers  []Position `json:"servers,omitempty"` // log servers
	Safety   *Safety    `json:"safety,omitempty"`  // absent at a node of 1.0
}

// Position is the JSON form of a MemberProgress.
type Position struct {
	ID        Quantity  `json:"id"` // 0x0: the node orders alone
	Name      string    `json:"name"`
	Self      bool      `json:"self"`  // the asked node
	Leads     bool      `json:"leads"` // as the asked node sees it; no member leads while that node has no quorum
	Reachable bool      `json:"reachable"`
	Applied   *Quantity `json:"applied"` // the last applied LSN; null if it was never known
	Lag       *Quantity `json:"lag"`     // entries that it has not applied yet
	Problem   string    `json:"problem,omitempty"`
	Uncounted string    `json:"uncounted,omitempty"` // why the network cannot count on its vote now

	Version  string        `json:"version,omitempty"`  // of its program
	DiskFree Quantity      `json:"diskFree,omitempty"` // bytes, on the disk of its log
	DiskSize Quantity      `json:"diskSize,omitempty"`
	Backup   *BackupHealth `json:"backup,omitempty"` // absent if it makes none
	Apps     []AppHealth   `json:"apps,omitempty"`
}

// AppHealth is an application on one member.
type AppHealth struct {
	Name    string     `json:"name"`
	Applied Quantity   `json:"applied"`
	Rate    float64    `json:"rate"`            // commands a second, over ten seconds
	Bytes   Quantity   `json:"bytes"`           // of its state; without a quota, of its files
	Quota   Quantity   `json:"quota,omitempty"` // bytes
	Problem string     `json:"problem,omitempty"`
	Files   FileHealth `json:"files,omitzero"` // absent without closed files
	Role    string     `json:"role,omitempty"` // of its PostgreSQL server: writer or standby; absent for a node of 1.0
	Lag     Quantity   `json:"lag,omitempty"`  // bytes of WAL that a standby has not replayed
}

// BackupHealth is the backup of one member.
type BackupHealth struct {
	LSN            Quantity `json:"lsn"`            // the last one in the backup
	MilliTimestamp Quantity `json:"milliTimestamp"` // when it was last complete; 0x0: never
	Failing        bool     `json:"failing"`        // the last attempt has failed

	Proven *BackupProof `json:"proven,omitempty"` // absent for a node of 1.0
}

// BackupProof is the newest position that is proven restorable: the member has read back and verified a
// snapshot and all entries since. It falls when the member finds damage, and rises after the repair.
type BackupProof struct {
	LSN            Quantity `json:"lsn"`            // 0x0: none
	MilliTimestamp Quantity `json:"milliTimestamp"` // of that entry, so it is old on an idle log
	Damaged        Quantity `json:"damaged"`        // bad objects and gaps that are not repaired
}

// Progress returns the positions and the health of the members of the last segment. The answer has
// the same form under every engine, also on observers. It is at most a second old. If a member is not
// reachable, its last known position remains. In a network with clients, the reason why an application
// has stopped needs the right for summaries of its entries, because the reason may name a key.
func (api *logAPI) Progress(ctx context.Context) Positions {
	p := api.log.Progress()
	form := Positions{Epoch: Quantity(p.Epoch), Engine: p.Engine, Tail: Quantity(p.Tail), Versions: p.Versions(), Members: []Position{}, Safety: p.Safety}
	for _, m := range p.Members {
		one := api.newPosition(ctx, m)
		if m.Tail > 0 {
			one.Applied, one.Lag = new(Quantity(m.Applied)), new(Quantity(p.Lag(m)))
		}
		form.Members = append(form.Members, one)
	}
	for _, m := range p.Servers {
		form.Servers = append(form.Servers, api.newPosition(ctx, m))
	}
	return form
}

func (api *logAPI) newPosition(ctx context.Context, m MemberProgress) Position {
	h := m.Health
	form := Position{
		ID: Quantity(m.ID), Name: m.Name, Self: m.Self, Leads: m.Leads && api.quorum() == nil, Reachable: m.Reachable, Problem: jsonrpc.Shorten(m.Problem, maxProblem),
		Version: jsonrpc.Shorten(m.Version, maxName), DiskFree: Quantity(h.DiskFree), DiskSize: Quantity(h.DiskSize), Uncounted: m.Uncounted,
	}
	if b := h.Backup; b != nil {
		form.Backup = &BackupHealth{LSN: Quantity(b.LSN), MilliTimestamp: Quantity(b.UnixMilli), Failing: b.Failing}
		if b.Checks {
			form.Backup.Proven = &BackupProof{Quantity(b.Proven), Quantity(b.ProvenUnixMilli), Quantity(b.Damaged)}
		}
	}
	for _, a := range h.Apps {
		form.Apps = append(form.Apps, AppHealth{
			Name: jsonrpc.Shorten(a.Name, maxName), Applied: Quantity(a.Applied), Rate: float64(a.Commands) / consensus.RateWindow.Seconds(),
			Bytes: Quantity(a.Bytes), Quota: Quantity(a.Quota), Problem: jsonrpc.Shorten(api.reason(ctx, a.Name, a.Problem), maxProblem), Files: newFileHealth(a.Files),
			Role: jsonrpc.Shorten(a.Role, maxName), Lag: Quantity(a.Lag),
		})
	}
	return form
}

// reason returns the problem of an application as the client of a request may see it.
func (api *logAPI) reason(ctx context.Context, app, problem string) string {
	if problem != "" && api.server.Enforced() && !api.maySummarize(ctx, app) {
		return "the node's log has the reason; a client needs the right " + app + ":raw to see it"
	}
	return problem
}
