package rpc

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common/hexutil"
	gethmath "github.com/ethereum/go-ethereum/common/math"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
	"ledgerd/ledger"
	"ledgerd/rpc/jsonrpc"
)

// logAPI is the log_ namespace: the shared log below the ledger. Positions are hexadecimal
// quantities, as everywhere in Ethereum's JSON-RPC. Arguments may also be plain numbers.
type logAPI struct{ *node }

// Tail returns the first unwritten LSN. With "consistent", the default, it covers everything
// acknowledged before the call. With "fast" it is the tail known to this node.
func (api *logAPI) Tail(ctx context.Context, consistency *string) (hexutil.Uint64, error) {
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
	bounded, cancel := context.WithTimeout(ctx, api.opts.MaxSyncTimeout)
	defer cancel()
	tail, err := api.log.Tail(bounded, c)
	if err != nil && ctx.Err() == nil && bounded.Err() != nil {
		return 0, fmt.Errorf("no quorum has confirmed the tail of the log within %v; use \"fast\" for the tail known to this node", api.opts.MaxSyncTimeout)
	}
	return hexutil.Uint64(tail), logError(err)
}

// LogEntry is the JSON form of an entry of the log.
type LogEntry struct {
	LSN            hexutil.Uint64 `json:"lsn"`
	Epoch          hexutil.Uint64 `json:"epoch"`
	MilliTimestamp hexutil.Uint64 `json:"milliTimestamp"`
	More           bool           `json:"more"` // the next entry is of the same group
	App            string         `json:"app"`
	ID             logRecordID    `json:"id"`
	NotAfter       hexutil.Uint64 `json:"notAfter"`              // last LSN it may take; 0x0: any
	Recovery       hexutil.Uint64 `json:"recovery"`              // the log's last recovery then; 0x0: none
	Payload        *hexutil.Bytes `json:"payload"`               // null: dropped by this node, or not for this client
	PayloadHash    hexutil.Bytes  `json:"payloadHash,omitempty"` // SHA-256 of a payload that is null
	Digest         hexutil.Bytes  `json:"digest"`                // of the log up to and including this entry
}

type logRecordID struct {
	Session hexutil.Uint64 `json:"session"`
	Seq     hexutil.Uint64 `json:"seq"`
}

// readStep is the number of entries per read of the log. It bounds the memory above the limit to as
// many MiB.
const readStep = 8

// Read returns entries from lo up to, not including, hi: at least one, and as many as the limits
// allow. The caller continues after the last one. An LSN that was trimmed is 4444, an LSN beyond
// the tail -32001. Only authenticated or local clients get the payloads of applications other than
// the ledger; other clients get their hashes.
func (api *logAPI) Read(ctx context.Context, lo, hi gethmath.HexOrDecimal64) ([]LogEntry, error) {
	if lo == 0 || lo >= hi {
		return nil, invalidParams("empty range [%d, %d): LSNs start at 1", lo, hi)
	}
	end := min(uint64(hi), uint64(lo)+uint64(api.opts.MaxLogReadEntries))
	if end < uint64(lo) { // overflow
		end = uint64(hi)
	}
	var answer []LogEntry
	for next, size := uint64(lo), 0; next < end && size < api.opts.MaxLogReadBytes; {
		entries, err := api.log.Read(ctx, consensus.LSN(next), consensus.LSN(min(end, next+readStep)))
		if err != nil {
			return nil, logError(err)
		}
		if len(entries) == 0 {
			return nil, fmt.Errorf("log read [%d, %d): no entries", next, end)
		}
		for _, e := range entries {
			size += len(e.Record.Payload)
			if r := &e.Record; r.Dropped == nil && !api.mayRead(ctx, r.App) {
				r.Payload, r.Dropped = nil, new(sha256.Sum256(r.Payload))
			}
			answer = append(answer, NewLogEntry(e))
		}
		next += uint64(len(entries))
	}
	return answer, nil
}

// mayRead reports whether the client of a request may see the content of an application's entries.
// The other applications have users of their own, whom this server does not know.
func (api *logAPI) mayRead(ctx context.Context, app string) bool {
	return app == ledger.App || app == consensus.AppLog || jsonrpc.CallerOf(ctx).Trusted()
}

// NewLogEntry returns the JSON form of an entry.
func NewLogEntry(e consensus.Entry) LogEntry {
	entry := LogEntry{
		LSN:            hexutil.Uint64(e.LSN),
		Epoch:          hexutil.Uint64(e.Epoch),
		MilliTimestamp: hexutil.Uint64(e.UnixMilli),
		More:           e.More,
		App:            e.Record.App,
		ID:             logRecordID{hexutil.Uint64(e.Record.ID.Session), hexutil.Uint64(e.Record.ID.Seq)},
		NotAfter:       hexutil.Uint64(e.Record.NotAfter),
		Recovery:       hexutil.Uint64(e.Record.Recovery),
		Digest:         e.Digest[:],
	}
	if hash := e.Record.Dropped; hash != nil {
		entry.PayloadHash = hash[:]
	} else {
		entry.Payload = (*hexutil.Bytes)(&e.Record.Payload)
	}
	return entry
}

// logSegment is the JSON form of a segment.
type logSegment struct {
	Network  hexutil.Bytes  `json:"network"`
	Epoch    hexutil.Uint64 `json:"epoch"`
	Recovery hexutil.Uint64 `json:"recovery"`
	Base     hexutil.Uint64 `json:"base"` // LSN of the first entry
	// LSN after the last entry, the Seal; null for the current segment.
	End                *hexutil.Uint64 `json:"end"`
	BaseDigest         hexutil.Bytes   `json:"baseDigest"`
	BaseMilliTimestamp hexutil.Uint64  `json:"baseMilliTimestamp"`
	Identity           hexutil.Bytes   `json:"identity"`
	Engine             string          `json:"engine"`
	// Faults that the engine tolerates: "crash" or "byzantine".
	Faults  string            `json:"faults"`
	Params  map[string]string `json:"params"`
	Members []logMember       `json:"members"`
	Admins  []hexutil.Bytes   `json:"admins"`
	// In the order of admins; "" if unnamed.
	AdminNames []string `json:"adminNames"`
	Threshold  int      `json:"threshold"`
	// Node keys without rights from this segment on.
	Banned []hexutil.Bytes `json:"banned"`
	// Applications of the segment, with their parameter changes.
	Apps map[string]hexutil.Bytes `json:"apps"`
	// The engine's proof that the members ordered the Seal; null if there is none.
	Proof *hexutil.Bytes `json:"proof"`
}

type logMember struct {
	ID           hexutil.Uint64    `json:"id"`
	Name         string            `json:"name"`
	NodeKey      hexutil.Bytes     `json:"nodeKey"`
	ConsensusKey hexutil.Bytes     `json:"consensusKey"`
	PeerAddress  string            `json:"peerAddress"`
	EngineData   map[string]string `json:"engineData,omitempty"` // for an engine, by its name
}

// Segments returns the chain of segments, oldest first.
func (api *logAPI) Segments(ctx context.Context) ([]logSegment, error) {
	segments := api.log.Segments()
	forms := make([]logSegment, len(segments))
	for i, s := range segments {
		forms[i] = newLogSegment(s)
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
			last.Proof = (*hexutil.Bytes)(&end.Proof)
		}
	}
	return forms, nil
}

func newLogSegment(s consensus.Segment) logSegment {
	form := logSegment{
		Network:            s.Network[:],
		Epoch:              hexutil.Uint64(s.Epoch),
		Recovery:           hexutil.Uint64(s.Recovery),
		Base:               hexutil.Uint64(s.Base),
		BaseDigest:         s.BaseDigest[:],
		BaseMilliTimestamp: hexutil.Uint64(s.BaseUnixMilli),
		Identity:           s.Identity[:],
		Engine:             s.Spec.Engine,
		Faults:             s.Spec.Faults.String(),
		Params:             s.Spec.Params,
		Members:            make([]logMember, len(s.Spec.Members)),
		Admins:             make([]hexutil.Bytes, len(s.Spec.Admins)),
		AdminNames:         make([]string, len(s.Spec.Admins)),
		Threshold:          s.Spec.Threshold,
		Banned:             make([]hexutil.Bytes, len(s.Spec.Banned)),
		Apps:               make(map[string]hexutil.Bytes, len(s.Spec.Apps)),
	}
	if form.Params == nil {
		form.Params = map[string]string{}
	}
	for name, params := range s.Spec.Apps {
		form.Apps[name] = params
	}
	for i, m := range s.Spec.Members {
		form.Members[i] = newLogMember(m)
	}
	for i, k := range s.Spec.Admins {
		form.Admins[i], form.AdminNames[i] = keyBytes(k), s.Spec.AdminName(k)
	}
	for i, k := range s.Spec.Banned {
		form.Banned[i] = keyBytes(k)
	}
	return form
}

func newLogMember(m consensus.Member) logMember {
	return logMember{hexutil.Uint64(m.ID), m.Name, keyBytes(m.NodeKey), keyBytes(m.ConsensusKey), m.PeerAddress, m.EngineData}
}

func lastSpec(log SharedLog) consensus.Spec {
	segments := log.Segments()
	return segments[len(segments)-1].Spec
}

func keyBytes(k ed25519.PublicKey) hexutil.Bytes { return hexutil.Bytes(k) }

// logStatus is the answer of log_status.
type logStatus struct {
	Network   hexutil.Bytes  `json:"network"`
	Epoch     hexutil.Uint64 `json:"epoch"`
	Base      hexutil.Uint64 `json:"base"`
	Engine    string         `json:"engine"`
	Role      string         `json:"role"` // of this node: "orders" or "observes"
	Tail      hexutil.Uint64 `json:"tail"`
	Trimmed   hexutil.Uint64 `json:"trimmed"` // the last trimmed LSN; 0x0: none
	Applied   hexutil.Uint64 `json:"applied"` // the last LSN that the ledger has applied
	Apps      []logApp       `json:"apps"`
	HeadBlock hexutil.Uint64 `json:"headBlock"`
	HeadHash  hexutil.Bytes  `json:"headHash"`
	// Checkpoint identifies the chain of segments up to epoch. A new node with this checkpoint
	// cannot be deceived about the history.
	Checkpoint string       `json:"checkpoint"`
	Loglet     logletStatus `json:"loglet"`
	// Prepared are the identities of possible next epochs for which this node is ready.
	Prepared []hexutil.Bytes `json:"prepared,omitempty"`
	// Dissent are the members that claim a different history than this node, with the LSN of their
	// last claim.
	Dissent []logDissent `json:"dissent,omitempty"`
	// Why this node only observes a segment of which it is a member.
	Notice  string `json:"notice,omitempty"`
	Problem string `json:"problem,omitempty"`
}

// logApp is an application on this node.
type logApp struct {
	Name    string            `json:"name"`
	Applied hexutil.Uint64    `json:"applied"`           // the last LSN that it has applied
	Durable hexutil.Uint64    `json:"durable"`           // last LSN safe from a power failure
	Problem string            `json:"problem,omitempty"` // why it has stopped
	Params  map[string]string `json:"params,omitempty"`  // that segments of the log have set
}

type logDissent struct {
	Member hexutil.Uint64 `json:"member"` // id
	Name   string         `json:"name"`
	LSN    hexutil.Uint64 `json:"lsn"`
}

type logletStatus struct {
	Engine  string            `json:"engine"`
	Epoch   hexutil.Uint64    `json:"epoch"`
	State   string            `json:"state"`
	Tail    hexutil.Uint64    `json:"tail"` // an offset
	Sealed  bool              `json:"sealed"`
	Leads   bool              `json:"leads"`            // this node proposes what is ordered next
	Leader  string            `json:"leader,omitempty"` // name of the member that does, as far as this node knows
	Quorum  hexutil.Uint64    `json:"quorum"`           // how many of the members it takes to order; 0x0: the node orders alone
	Members []memberStatus    `json:"members,omitempty"`
	Problem string            `json:"problem,omitempty"` // why the engine does not order, or the node does not follow
	Warning string            `json:"warning,omitempty"` // what an operator should look into, such as evidence that a member lies
	Detail  map[string]string `json:"detail,omitempty"`  // whatever else the engine tells people
}

// memberStatus is what the asked node knows of a member.
type memberStatus struct {
	Member  hexutil.Uint64 `json:"member"` // id
	Name    string         `json:"name"`
	State   string         `json:"state"`            // "present", "disk hangs", "missing" or "unknown"
	Applied hexutil.Uint64 `json:"applied"`          // its position, as the engine counts it
	Detail  string         `json:"detail,omitempty"` // for people
}

func newLogletStatus(s consensus.LogletStatus, spec consensus.Spec) logletStatus {
	form := logletStatus{
		Engine: s.Engine, Epoch: hexutil.Uint64(s.Epoch), State: s.State, Tail: hexutil.Uint64(s.Tail), Sealed: s.Sealed,
		Leads: s.Leads, Quorum: hexutil.Uint64(spec.Quorum()), Problem: s.Problem, Warning: s.Warning, Detail: s.Detail,
	}
	if s.Leader != 0 {
		form.Leader = spec.NameOf(s.Leader)
	}
	for _, m := range s.Members {
		form.Members = append(form.Members, memberStatus{hexutil.Uint64(m.ID), spec.NameOf(m.ID), m.State, hexutil.Uint64(m.Applied), m.Detail})
	}
	return form
}

// Status returns the state of the log on this node, for people and for `ledgerd log status`.
func (api *logAPI) Status() logStatus {
	s, head, spec := api.log.Status(), api.backend.CurrentHeader(), lastSpec(api.log)
	form := logStatus{
		Network:    s.NetworkID[:],
		Epoch:      hexutil.Uint64(s.Epoch),
		Base:       hexutil.Uint64(s.Base),
		Engine:     s.Engine,
		Role:       s.Role,
		Tail:       hexutil.Uint64(s.Tail),
		Trimmed:    hexutil.Uint64(s.Trimmed),
		Applied:    hexutil.Uint64(api.backend.Applied()),
		HeadBlock:  hexutil.Uint64(head.Number.Uint64()),
		HeadHash:   head.Hash().Bytes(),
		Checkpoint: consensus.CheckpointOf(api.log.Segments()).String(),
		Loglet:     newLogletStatus(s.Loglet, spec),
		Notice:     s.Notice,
		Problem:    s.Problem,
	}
	for _, app := range api.log.Applications() {
		one := logApp{
			Name: app.Name, Applied: hexutil.Uint64(app.Applied), Durable: hexutil.Uint64(app.Durable),
			Params: view.Params(api.log.Segments(), app.Name, s.Epoch),
		}
		if app.Err != nil {
			one.Problem = app.Err.Error()
		}
		form.Apps = append(form.Apps, one)
	}
	for _, id := range s.Prepared {
		form.Prepared = append(form.Prepared, id[:])
	}
	for _, id := range slices.Sorted(maps.Keys(s.Dissent)) {
		form.Dissent = append(form.Dissent, logDissent{hexutil.Uint64(id), spec.NameOf(id), hexutil.Uint64(s.Dissent[id])})
	}
	return form
}
