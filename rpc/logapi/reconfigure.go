package logapi

import (
	"context"
	"crypto/ed25519"
	"errors"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/consensus/virtual"
)

// Signature is an administrator's signature over a request.
type Signature struct {
	Key       Bytes `json:"key"`
	Signature Bytes `json:"signature"`
}

// NewSignatures returns the JSON form of signatures.
func NewSignatures(signatures []consensus.Signature) []Signature {
	forms := make([]Signature, len(signatures))
	for i, s := range signatures {
		forms[i] = Signature{Bytes(s.Key), s.Bytes[:]}
	}
	return forms
}

// Attempt is the JSON form of a Reconfiguration.
type Attempt struct {
	Epoch    Quantity `json:"epoch"`
	Request  Bytes    `json:"request"`  // hash of the request
	Identity Bytes    `json:"identity"` // of the epoch
	Engine   string   `json:"engine"`
	// One of preparing, sealing, switching, completing, complete or abandoned.
	Stage    string    `json:"stage"`
	Ready    []string  `json:"ready"`    // names of the next members and log servers that are ready
	CaughtUp []string  `json:"caughtUp"` // next members that hold everything below base
	Base     *Quantity `json:"base"`     // null before the Seal
	// GapMilliseconds is the time from the Seal to the first item of the new segment on this node;
	// null if it is unknown.
	GapMilliseconds *float64 `json:"gapMilliseconds"`
	Running         bool     `json:"running"`
	Switched        bool     `json:"switched"`   // the new segment orders entries
	Complete        bool     `json:"complete"`   // former members may be turned off
	Superseded      bool     `json:"superseded"` // another request was sealed for the epoch
	Error           *string  `json:"error"`      // why the attempt ended before completion
}

func newAttempt(r Reconfiguration) *Attempt {
	hash, next, p := r.Request.Hash(), r.Request.Segment(), r.Progress
	form := &Attempt{
		Epoch:      Quantity(next.Epoch),
		Request:    hash[:],
		Identity:   next.Identity[:],
		Engine:     next.Spec.Engine,
		Stage:      p.Stage.String(),
		Ready:      memberNames(next.Spec, p.Ready),
		CaughtUp:   memberNames(next.Spec, p.CaughtUp),
		Running:    r.Running,
		Switched:   p.Stage == virtual.Completing || p.Stage == virtual.Complete,
		Complete:   p.Stage == virtual.Complete,
		Superseded: errors.Is(r.Err, virtual.ErrSuperseded),
	}
	if p.Base > 0 {
		form.Base = (*Quantity)(&p.Base)
	}
	if p.Gap > 0 {
		form.GapMilliseconds = new(float64(p.Gap.Round(time.Microsecond)) / float64(time.Millisecond))
	}
	form.Error = reason(r.Err)
	return form
}

func memberNames(spec consensus.Spec, ids []uint64) []string {
	names := make([]string, len(ids))
	for i, id := range ids {
		names[i] = spec.NameOf(id)
	}
	return names
}

// Reconfigure starts to carry out a signed request and returns its state. The work continues after
// the call; repeat the call, on any node, to follow it. A request that cannot succeed is -32602
// with the reason. Any client may call this method, because the signatures decide.
func (api *logAPI) Reconfigure(ctx context.Context, request Bytes, signatures []Signature) (*Attempt, error) {
	q, err := consensus.DecodeRequest(request)
	if err != nil {
		return nil, logError(err)
	}
	access.ClientOf(ctx).Audit("log_reconfigure", "epoch", uint64(q.Epoch))
	var sigs []consensus.Signature
	for i, s := range signatures {
		if len(s.Key) != ed25519.PublicKeySize || len(s.Signature) != ed25519.SignatureSize {
			return nil, invalidParams("signature %d: a key of %d bytes and a signature of %d; want %d and %d",
				i, len(s.Key), len(s.Signature), ed25519.PublicKeySize, ed25519.SignatureSize)
		}
		sigs = append(sigs, consensus.Signature{Key: ed25519.PublicKey(s.Key), Bytes: [ed25519.SignatureSize]byte(s.Signature)})
	}
	r, err := api.log.BeginReconfiguration(ctx, q, sigs)
	if err != nil {
		return nil, logError(err)
	}
	return newAttempt(r), nil
}

// Check is the answer of log_checkRequest.
type Check struct {
	Log     *string         `json:"log"`     // why the log cannot order it now; null if it can
	Members []CheckedMember `json:"members"` // of the next segment, and then its log servers
	Answer  int             `json:"answer"`  // number of them that answer
	Needs   string          `json:"needs"`   // which of them must get ready, in words
	Enough  bool            `json:"enough"`  // enough of them could get ready now
}

// CheckedMember is a member or log server of the requested segment.
type CheckedMember struct {
	ID    Quantity `json:"id"`
	Name  string   `json:"name"`
	Error *string  `json:"error"` // why it could not get ready now; null: it answers, or is unasked
	// A node with a new key, which the node dials only for a signed request.
	Unasked bool `json:"unasked,omitempty"`
}

// CheckRequest makes the same checks as log_reconfigure, except for signatures, so that
// administrators do not sign a request that cannot succeed. Such a request is -32602 with the
// reason. It also checks whether the next members answer.
func (api *logAPI) CheckRequest(ctx context.Context, request Bytes) (*Check, error) {
	q, err := consensus.DecodeRequest(request)
	if err != nil {
		return nil, logError(err)
	}
	now, err := api.log.CheckRequest(ctx, q)
	if err != nil {
		return nil, logError(err)
	}
	segments := api.log.Segments()
	last := segments[len(segments)-1].Spec
	check := &Check{Log: reason(now.Log), Members: make([]CheckedMember, len(now.Members)), Needs: q.Spec.NeedsToFollow(last)}
	var possible consensus.MemberSet
	for i, m := range now.Members {
		check.Members[i] = CheckedMember{Quantity(m.ID), m.Name, reason(m.Err), m.Unasked}
		if m.Err == nil {
			possible.Add(i)
		}
		if m.Err == nil && !m.Unasked {
			check.Answer++
		}
	}
	check.Enough = q.Spec.MayFollow(last, possible)
	return check, nil
}

// reason returns the text of an error, nil if there is none.
func reason(err error) *string {
	if err == nil {
		return nil
	}
	return new(err.Error())
}

// Reconfiguration returns the state of this node's newest attempt at an epoch; null if there is
// none.
func (api *logAPI) Reconfiguration(epoch Quantity) *Attempt {
	r, ok := api.log.Reconfiguration(consensus.Epoch(epoch))
	if !ok {
		return nil
	}
	return newAttempt(r)
}

// MemberInfo is the JSON form of a MemberStatus.
type MemberInfo struct {
	Member
	Epoch     *Quantity `json:"epoch"`             // the last epoch it knows; null: it does not answer
	Version   string    `json:"version,omitempty"` // of its program
	Server    bool      `json:"server,omitempty"`  // it is or was a log server
	InSegment bool      `json:"inSegment"`
	Reachable bool      `json:"reachable"`
	MayStop   bool      `json:"mayStop"`
	Banned    bool      `json:"banned"`
	Uncounted string    `json:"uncounted,omitempty"` // as in log_progress
}

// Members returns all present and past members and log servers with their current status.
func (api *logAPI) Members(ctx context.Context) []MemberInfo {
	members := api.log.Members(ctx)
	forms := make([]MemberInfo, len(members))
	for i, m := range members {
		forms[i] = MemberInfo{Member: newMember(m.Member), Version: m.Version, Server: m.Server, InSegment: m.InSegment, Reachable: m.Epoch > 0, MayStop: m.MayStop, Banned: m.Banned}
		forms[i].Uncounted = m.Uncounted
		if m.Epoch > 0 {
			forms[i].Epoch = (*Quantity)(&members[i].Epoch)
		}
	}
	return forms
}
