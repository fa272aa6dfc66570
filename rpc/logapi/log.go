package logapi

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/consensus/usage"
	"ledgerd/rpc/jsonrpc"
)

// Tail returns the first unwritten LSN. With "consistent", the default, it covers everything
// acknowledged before the call. With "fast" it is the tail known to this node.
func (api *logAPI) Tail(ctx context.Context, consistency *string) (Quantity, error) {
	c := consensus.Consistent
	if consistency != nil {
		switch *consistency {
		case "consistent":
		case "fast":
			c = consensus.Fast
		default:
			return 0, invalidParams("consistency is %q, want \"consistent\" or \"fast\"", *consistency)
		}
	}
	bounded, cancel := context.WithTimeout(ctx, api.opts.TailTimeout)
	defer cancel()
	tail, err := api.log.Tail(bounded, c)
	if err != nil && ctx.Err() == nil && bounded.Err() != nil {
		return 0, fmt.Errorf("no quorum has confirmed the tail of the log within %v; use \"fast\" for the tail known to this node", api.opts.TailTimeout)
	}
	return Quantity(tail), logError(err)
}

// Entry is the JSON form of an entry of the log.
type Entry struct {
	LSN            Quantity `json:"lsn"`
	Epoch          Quantity `json:"epoch"`
	MilliTimestamp Quantity `json:"milliTimestamp"`
	More           bool     `json:"more"` // the next entry is of the same group
	App            string   `json:"app"`
	ID             RecordID `json:"id"`
	NotAfter       Quantity `json:"notAfter"`              // last LSN it may take; 0x0: any
	Recovery       Quantity `json:"recovery"`              // the log's last recovery then; 0x0: none
	Origin         Bytes    `json:"origin,omitempty"`      // node key of the observer that wrote it
	Payload        *Bytes   `json:"payload"`               // null: dropped by this node, or withheld
	Withheld       bool     `json:"withheld,omitempty"`    // the payload is not for this client
	PayloadHash    Bytes    `json:"payloadHash,omitempty"` // SHA-256 of a payload that is null
	Digest         Bytes    `json:"digest"`                // of the log up to and including this entry
}

// RecordID identifies a record among the retries of its author.
type RecordID struct {
	Session Quantity `json:"session"`
	Seq     Quantity `json:"seq"`
}

// readStep is the number of entries per read of the log. It bounds the memory above the limit to as
// many MiB.
const readStep = 8

// Read returns entries from lo up to, not including, hi: at least one, and as many as the limits
// allow. The caller continues after the last one. An LSN that was trimmed is 4444, an LSN beyond
// the tail -32001. Without the right APP:raw, a client gets only the hash of a payload. The
// payload of an atomic entry needs that right for each of its applications.
func (api *logAPI) Read(ctx context.Context, lo, hi Quantity) ([]Entry, error) {
	if lo == 0 || lo >= hi {
		return nil, invalidParams("empty range [%d, %d): LSNs start at 1", lo, hi)
	}
	end := min(uint64(hi), uint64(lo)+uint64(api.opts.MaxReadEntries))
	if end < uint64(lo) { // overflow
		end = uint64(hi)
	}
	var answer []Entry
	for next, size := uint64(lo), 0; next < end && size < api.opts.MaxReadBytes; {
		entries, err := api.log.Read(ctx, consensus.LSN(next), consensus.LSN(min(end, next+readStep)))
		if err != nil {
			return nil, logError(err)
		}
		if len(entries) == 0 {
			return nil, fmt.Errorf("log read [%d, %d): no entries", next, end)
		}
		for _, e := range entries {
			size += len(e.Record.Payload)
			if err := jsonrpc.Reserve(ctx, 3*len(e.Record.Payload)); err != nil { // with its hexadecimal form
				return nil, err
			}
			withheld := e.Record.Dropped == nil && !api.mayRead(ctx, e.Record.App)
			if withheld {
				e.Record.Dropped = new(sha256.Sum256(e.Record.Payload))
			}
			form := NewEntry(e)
			form.Withheld = withheld
			answer = append(answer, form)
		}
		next += uint64(len(entries))
	}
	return answer, nil
}

// mayRead reports whether the client of a request may see the content of an application's entries.
// An atomic entry needs the right for all of its applications.
func (api *logAPI) mayRead(ctx context.Context, app string) bool {
	if consensus.IsAtomic(app) {
		return !slices.ContainsFunc(consensus.AppsOf(app), func(one string) bool { return !api.mayRead(ctx, one) })
	}
	return app == consensus.AppLog || app == consensus.AppClock || app == consensus.AppAtomic || api.isChain(app) && !api.server.Enforced() ||
		access.ClientOf(ctx).Check(app, access.Raw) == nil
}

func (api *logAPI) isChain(app string) bool { return api.chain != nil && app == api.chain.App() }

// NewEntry returns the JSON form of an entry.
func NewEntry(e consensus.Entry) Entry {
	entry := Entry{
		LSN:            Quantity(e.LSN),
		Epoch:          Quantity(e.Epoch),
		MilliTimestamp: Quantity(e.UnixMilli),
		More:           e.More,
		App:            e.Record.App,
		ID:             RecordID{Quantity(e.Record.ID.Session), Quantity(e.Record.ID.Seq)},
		NotAfter:       Quantity(e.Record.NotAfter),
		Recovery:       Quantity(e.Record.Recovery),
		Origin:         Bytes(e.Record.Origin),
		Digest:         e.Digest[:],
	}
	if hash := e.Record.Dropped; hash != nil {
		entry.PayloadHash = hash[:]
	} else {
		entry.Payload = new(Bytes(e.Record.Payload))
	}
	return entry
}

// Segment is the JSON form of a segment.
type Segment struct {
	Network  Bytes    `json:"network"`
	Epoch    Quantity `json:"epoch"`
	Recovery Quantity `json:"recovery"`
	Base     Quantity `json:"base"` // LSN of the first entry
	// LSN after the last entry, the Seal; null for the current segment.
	End                *Quantity `json:"end"`
	BaseDigest         Bytes     `json:"baseDigest"`
	BaseMilliTimestamp Quantity  `json:"baseMilliTimestamp"`
	Identity           Bytes     `json:"identity"`
	Engine             string    `json:"engine"`
	// Faults that the engine tolerates: "crash" or "byzantine".
	Faults string `json:"faults"`
	// What the segment needs to order, and what it survives, in the engine's words.
	Needs    string            `json:"needs"`
	Survives string            `json:"survives"`
	Params   map[string]string `json:"params"`
	// The quorums that follow from params; absent for the fault model's quorum of the members.
	Quorums Quorums  `json:"quorums,omitzero"`
	Members []Member `json:"members"`
	Servers []Member `json:"servers"` // log servers
	Admins  []Bytes  `json:"admins"`
	// In the order of admins; "" if unnamed.
	AdminNames []string `json:"adminNames"`
	Threshold  int      `json:"threshold"`
	// Node keys without rights from this segment on.
	Banned []Bytes `json:"banned"`
	// Observers follow the log and serve clients, but count in no quorum.
	Observers []Member `json:"observers,omitempty"`
	// Applications of the segment, with their parameter changes.
	Apps map[string]Bytes `json:"apps"`
	// Version of each application's rules; an absent application has version 0.
	Rules map[string]uint32 `json:"rules"`
	// Organisations own the nodes and the administrators; absent if the network has none.
	Organisations []consensus.Organisation `json:"organisations,omitempty"`
	// The engine's proof that the members ordered the Seal; null if there is none.
	Proof *Bytes `json:"proof"`
}

// Quorums is the JSON form of a segment's quorums.
type Quorums struct {
	Copies      int  `json:"copies,omitempty"`      // number of acceptors that store a write
	Zones       int  `json:"zones,omitempty"`       // number of zones that they span
	ServersOnly bool `json:"serversOnly,omitempty"` // only the log servers are acceptors
	Hosted      bool `json:"hosted,omitempty"`      // another system orders and stores the log
}

// Member is the JSON form of a member or a log server.
type Member struct {
	ID           Quantity          `json:"id"`
	Name         string            `json:"name"`
	NodeKey      Bytes             `json:"nodeKey"`
	ConsensusKey Bytes             `json:"consensusKey"`
	PeerAddress  string            `json:"peerAddress"`
	Zone         string            `json:"zone,omitempty"`       // nodes of one zone may fail together
	EngineData   map[string]string `json:"engineData,omitempty"` // for an engine, by its name
}

// Segments returns the segments, oldest first.
func (api *logAPI) Segments(ctx context.Context) ([]Segment, error) {
	segments := api.log.Segments()
	forms := make([]Segment, len(segments))
	for i, s := range segments {
		forms[i] = NewSegment(s, api.log.Guarantees(s.Spec))
		if i == 0 {
			continue
		}
		last, lsn := &forms[i-1], forms[i].Base
		last.End = &lsn
		end, ended, err := api.log.SegmentEnd(ctx, s.Epoch-1)
		if err != nil {
			return nil, logError(err)
		}
		if ended && len(end.Proof) > 0 {
			last.Proof = (*Bytes)(&end.Proof)
		}
	}
	return forms, nil
}

// SegmentEnd returns the encoded seal or recovery that has ended the segment of an epoch, with the administrators'
// signatures. With it, a client that knows this segment can verify the next one.
func (api *logAPI) SegmentEnd(ctx context.Context, epoch Quantity) (Bytes, error) {
	end, ended, err := api.log.SegmentEnd(ctx, consensus.Epoch(epoch))
	if err != nil {
		return nil, logError(err)
	} else if !ended {
		return nil, jsonrpc.Errorf(jsonrpc.CodeNotFound, "this node knows no end of epoch %d", epoch)
	}
	return end.Encode(), nil
}

// NewSegment returns the JSON form of a segment, without End and Proof.
func NewSegment(s consensus.Segment, guarantees consensus.Guarantees) Segment {
	form := Segment{
		Network:            s.Network[:],
		Epoch:              Quantity(s.Epoch),
		Recovery:           Quantity(s.Recovery),
		Base:               Quantity(s.Base),
		BaseDigest:         s.BaseDigest[:],
		BaseMilliTimestamp: Quantity(s.BaseUnixMilli),
		Identity:           s.Identity[:],
		Engine:             s.Spec.Engine,
		Faults:             s.Spec.Faults.String(),
		Params:             s.Spec.Params,
		Needs:              guarantees.Needs,
		Survives:           guarantees.Survives,
		Quorums:            Quorums(s.Spec.Quorums),
		Members:            newMembers(s.Spec.Members),
		Servers:            newMembers(s.Spec.Servers),
		Observers:          newMembers(s.Spec.Observers),
		Admins:             make([]Bytes, len(s.Spec.Admins)),
		AdminNames:         make([]string, len(s.Spec.Admins)),
		Threshold:          s.Spec.Threshold,
		Organisations:      s.Spec.Organisations,
		Banned:             make([]Bytes, len(s.Spec.Banned)),
		Apps:               make(map[string]Bytes, len(s.Spec.Apps)),
		Rules:              make(map[string]uint32, len(s.Spec.Rules)),
	}
	maps.Copy(form.Rules, s.Spec.Rules)
	if form.Params == nil {
		form.Params = map[string]string{}
	}
	for name, params := range s.Spec.Apps {
		form.Apps[name] = params
	}
	for i, k := range s.Spec.Admins {
		form.Admins[i], form.AdminNames[i] = Bytes(k), s.Spec.AdminName(k)
	}
	for i, k := range s.Spec.Banned {
		form.Banned[i] = Bytes(k)
	}
	return form
}

func newMembers(nodes []consensus.Member) []Member {
	forms := make([]Member, len(nodes))
	for i, m := range nodes {
		forms[i] = newMember(m)
	}
	return forms
}

func newMember(m consensus.Member) Member {
	return Member{Quantity(m.ID), m.Name, Bytes(m.NodeKey), Bytes(m.ConsensusKey), m.PeerAddress, m.Zone, m.EngineData}
}

// Status is the answer of log_status.
type Status struct {
	Network   Bytes     `json:"network"`
	Epoch     Quantity  `json:"epoch"`
	Base      Quantity  `json:"base"`
	Engine    string    `json:"engine"`
	Needs     string    `json:"needs"`            // what the last segment needs to order, in the engine's words
	Survives  string    `json:"survives"`         // the faults that it survives
	Hosted    bool      `json:"hosted,omitempty"` // another system orders and stores the last segment
	Role      string    `json:"role"`             // of this node: "orders" or "observes"
	Tail      Quantity  `json:"tail"`
	Trimmed   Quantity  `json:"trimmed"` // the last trimmed LSN; 0x0: none
	Applied   Quantity  `json:"applied"` // the last LSN that the chain has applied; without a chain, all applications
	Apps      []App     `json:"apps"`
	HeadBlock *Quantity `json:"headBlock,omitempty"` // absent without a chain, like headHash
	HeadHash  Bytes     `json:"headHash,omitempty"`
	// Checkpoint identifies the segments up to epoch. A new node with this checkpoint
	// cannot be deceived about the history.
	Checkpoint string `json:"checkpoint"`
	Loglet     Loglet `json:"loglet"`
	// Prepared are the identities of possible next epochs for which this node is ready.
	Prepared []Bytes `json:"prepared,omitempty"`
	// Dissent are the members that report a different history than this node, with the LSN of their
	// last report.
	Dissent []Dissent `json:"dissent,omitempty"`
	// Authors says what the records of each author have caused since this node started.
	Authors []AuthorUse `json:"authors,omitempty"`
	// Budget is what each member may cause in a second. It is absent if the members trust each other.
	Budget *Budget `json:"budget,omitempty"`
	// Cuts are the cut links between the segment's nodes, as far as this node knows.
	Cuts []CutLink `json:"cuts,omitempty"`
	// Why this node only observes a segment of which it is a member.
	Notice  string `json:"notice,omitempty"`
	Problem string `json:"problem,omitempty"`
	// NoQuorum says why writes and consistent reads fail at this node. It is absent while they work.
	NoQuorum string `json:"noQuorum,omitempty"`
}

// App is an application on this node.
type App struct {
	Name    string            `json:"name"`
	Applied Quantity          `json:"applied"`           // the last LSN that it has applied
	Durable Quantity          `json:"durable"`           // last LSN safe from a power failure
	Problem string            `json:"problem,omitempty"` // why it has stopped
	Params  map[string]string `json:"params,omitempty"`  // that segments of the log have set
	Waits   *Wait             `json:"waits,omitempty"`
	Notice  string            `json:"notice,omitempty"` // what its clients wait for, although it runs
	// Confinement is absent unless the application runs a server in another process.
	Confinement *Confinement `json:"confinement,omitempty"`
}

// Confinement says in words what an application's server can reach on the node's machine.
type Confinement struct {
	Text   string `json:"text"`
	Advice string `json:"advice,omitempty"` // absent if the server is fully confined
}

// Wait says that an application stands at an atomic entry, because votes are missing.
type Wait struct {
	LSN    Quantity `json:"lsn"`
	For    []string `json:"for"`    // applications
	Advice string   `json:"advice"` // what ends the wait
}

// AuthorUse is what the records of one author have caused.
type AuthorUse struct {
	Member     string   `json:"member"`
	Observer   string   `json:"observer,omitempty"` // for which the member says that it has forwarded them
	Records    Quantity `json:"records"`
	Bytes      Quantity `json:"bytes"`
	WorkMillis Quantity `json:"workMillis"`        // as the applications have metered it
	Limited    bool     `json:"limited,omitempty"` // the author has now used up a budget, or nearly
}

// Budget is what one member may cause in a second.
type Budget struct {
	Bytes      Quantity `json:"bytes"`      // of its records
	WorkMillis Quantity `json:"workMillis"` // in each application
}

// Dissent is a member that reports another history.
type Dissent struct {
	Member Quantity `json:"member"` // id
	Name   string   `json:"name"`
	LSN    Quantity `json:"lsn"`
}

// CutLink says that one node gets no answer from another node on their direct connection. The
// fields are names of members or log servers.
type CutLink struct {
	From  string `json:"from"`
	To    string `json:"to"`
	Relay string `json:"relay,omitempty"` // carries the frames instead; absent if no node does
}

// Loglet is the state of the engine on this node.
type Loglet struct {
	Engine  string            `json:"engine"`
	Epoch   Quantity          `json:"epoch"`
	State   string            `json:"state"`
	Tail    Quantity          `json:"tail"` // an offset
	Sealed  bool              `json:"sealed"`
	Leads   bool              `json:"leads"`            // this node proposes what is ordered next
	Leader  string            `json:"leader,omitempty"` // name of the member that does, as far as this node knows; absent without a quorum
	Members []LogletMember    `json:"members,omitempty"`
	Problem string            `json:"problem,omitempty"` // why the engine does not order, or the node does not follow
	Warning string            `json:"warning,omitempty"` // what an operator should look into, such as evidence that a member lies
	Detail  map[string]string `json:"detail,omitempty"`  // whatever else the engine tells people
}

// LogletMember is what the asked node knows of a member or a log server.
type LogletMember struct {
	Member  Quantity `json:"member"` // id
	Name    string   `json:"name"`
	Server  bool     `json:"server,omitempty"` // it is a log server
	Zone    string   `json:"zone,omitempty"`
	State   string   `json:"state"`            // "present", "disk hangs", "missing" or "unknown"
	Applied Quantity `json:"applied"`          // its position, as the engine counts it
	Detail  string   `json:"detail,omitempty"` // for people
}

func newLoglet(s consensus.LogletStatus, spec consensus.Spec) Loglet {
	form := Loglet{
		Engine: s.Engine, Epoch: Quantity(s.Epoch), State: s.State, Tail: Quantity(s.Tail), Sealed: s.Sealed,
		Leads: s.Leads, Problem: s.Problem, Warning: s.Warning, Detail: s.Detail,
	}
	if s.Leader != 0 {
		form.Leader = spec.NameOf(s.Leader)
	}
	nodes := spec.Nodes()
	for _, m := range s.Members {
		one := LogletMember{Member: Quantity(m.ID), Name: spec.NameOf(m.ID), State: m.State, Applied: Quantity(m.Applied), Detail: m.Detail}
		if place := slices.IndexFunc(nodes, func(n consensus.Member) bool { return n.ID == m.ID }); place >= 0 {
			one.Server, one.Zone = spec.IsServer(place), nodes[place].Zone
		}
		form.Members = append(form.Members, one)
	}
	return form
}

// quorum returns why this node has no quorum, or nil.
func (api *logAPI) quorum() error {
	if api.opts.Quorum == nil {
		return nil
	}
	return api.opts.Quorum()
}

// Status returns the state of the log on this node, for people and for `ledgerd log status`. The reason why an
// application has stopped needs the same right as in log_progress.
func (api *logAPI) Status(ctx context.Context) Status {
	s, segments := api.log.Status(), api.log.Segments()
	spec := segments[len(segments)-1].Spec
	guarantees := api.log.Guarantees(spec)
	form := Status{
		Network:    s.NetworkID[:],
		Epoch:      Quantity(s.Epoch),
		Base:       Quantity(s.Base),
		Engine:     s.Engine,
		Needs:      guarantees.Needs,
		Survives:   guarantees.Survives,
		Hosted:     spec.Quorums.Hosted,
		Role:       s.Role,
		Tail:       Quantity(s.Tail),
		Trimmed:    Quantity(s.Trimmed),
		Applied:    Quantity(s.Tail - 1),
		Checkpoint: consensus.CheckpointOf(segments).String(),
		Loglet:     newLoglet(s.Loglet, spec),
		Notice:     s.Notice,
		Problem:    s.Problem,
	}
	if err := api.quorum(); err != nil { // an engine may still know whose turn it would be
		form.NoQuorum, form.Loglet.Leads, form.Loglet.Leader = err.Error(), false, ""
	}
	for _, app := range api.log.Applications() {
		one := App{
			Name: app.Name, Applied: Quantity(app.Applied), Durable: Quantity(app.Durable),
			Params: consensus.Params(segments, app.Name, s.Epoch), Waits: app.Waits, Notice: app.Notice, Confinement: app.Confinement,
		}
		if app.Err != nil {
			one.Problem = api.reason(ctx, app.Name, app.Err.Error())
		}
		form.Apps, form.Applied = append(form.Apps, one), min(form.Applied, one.Applied)
	}
	if api.chain != nil {
		head := api.chain.Head()
		form.Applied, form.HeadBlock, form.HeadHash = Quantity(api.chain.Applied()), new(Quantity(head.Number)), head.Hash[:]
	}
	for _, id := range s.Prepared {
		form.Prepared = append(form.Prepared, id[:])
	}
	for _, id := range slices.Sorted(maps.Keys(s.Dissent)) {
		form.Dissent = append(form.Dissent, Dissent{Quantity(id), spec.NameOf(id), Quantity(s.Dissent[id])})
	}
	if b, _ := usage.BudgetOf(spec); spec.Budgeted() {
		form.Budget = &Budget{Quantity(b.Bytes), Quantity(b.Work.Milliseconds())}
	}
	if api.opts.Uses != nil {
		for _, u := range api.opts.Uses() {
			form.Authors = append(form.Authors, AuthorUse{u.Member, u.Observer, Quantity(u.Records), Quantity(u.Bytes), Quantity(u.Work.Milliseconds()), u.Limited})
		}
	}
	for _, c := range s.Cuts {
		cut := CutLink{From: spec.NameOf(c.From), To: spec.NameOf(c.To)}
		if c.Relay != 0 {
			cut.Relay = spec.NameOf(c.Relay)
		}
		form.Cuts = append(form.Cuts, cut)
	}
	return form
}
