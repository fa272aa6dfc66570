package request

import (
	"cmp"
	"crypto/ed25519"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/node/specs"
)

const recoveryFormat = "ledgerd recovery 5"

// An AskedRecovery is a recovery with the spec of the dead segment. Recovery.Before is the hash of
// this spec, so administrators without a node can trust the list of administrators.
type AskedRecovery struct {
	consensus.Recovery
	Last consensus.Spec
	// Loss is the proposer's word on the entries that are given up; "" for none. Nobody signs it.
	Loss string
}

// ApplyAfter is Apply for a restore, whose segment follows the epoch dead and abandons the later ones. The
// applications continue as they were in that epoch. The nodes, administrators and organisations are the newest
// ones, because the homes have the newest keys, and a ban must outlast a restore. The upgrade that has
// brought the organisations is abandoned too, unless one has joined or left since.
func (c Change) ApplyAfter(catalog specs.Catalog, segments []consensus.Segment, dead consensus.Epoch) (consensus.Spec, error) {
	segments = slices.Clone(segments)
	was, newest := segments[dead-1].Spec, &segments[len(segments)-1].Spec
	upgraded := newest.Rules
	newest.Apps, newest.Rules = was.Apps, maps.Clone(was.Rules)
	if len(was.Organisations) == 0 && hasTurnover(segments) {
		for app, version := range was.Rules {
			newest.Rules[app] = max(version, upgraded[app])
		}
	} else if len(was.Organisations) == 0 {
		newest.Organisations = nil
	}
	next, err := c.Apply(catalog, segments)
	if err != nil {
		return next, err
	}
	// Only the segment in which an organisation joins or leaves has its first client or its heir.
	since, inherits := append(segments[dead:], consensus.Segment{Spec: next}), make(map[string][]string)
	for _, o := range was.Organisations {
		if _, stays := next.Organisation(o.Name); !stays {
			heir := o.Name
			for _, seg := range since {
				heir = cmp.Or(seg.Spec.HeirOf(heir), heir)
			}
			inherits[heir] = append(inherits[heir], o.Name)
		}
	}
	for i := range next.Organisations {
		o := &next.Organisations[i]
		o.Inherits = inherits[o.Name]
		for _, seg := range slices.Backward(since) {
			if joined, _ := seg.Spec.Organisation(o.Name); len(o.Clients) == 0 && next.Runs(access.App) {
				o.Clients = joined.Clients
			}
		}
	}
	return next, nil
}

// hasTurnover reports whether an organisation has joined or left after the first ones.
func hasTurnover(segments []consensus.Segment) bool {
	for i, seg := range segments[1:] {
		last := segments[i].Spec.Organisations
		if len(last) > 0 && !slices.EqualFunc(last, seg.Spec.Organisations, func(a, b consensus.Organisation) bool { return a.Name == b.Name }) {
			return true
		}
	}
	return false
}

// Undone warns of the removals and bans in newest that a recovery undoes. newest is the last spec in the
// reader's own backup, which may know more than the proposer's.
func (r AskedRecovery) Undone(newest consensus.Spec) []Line {
	in := func(s consensus.Spec, key ed25519.PublicKey) bool {
		return slices.ContainsFunc(keyHolders(s), func(h keyHolder) bool { return h.key.Equal(key) })
	}
	var back []string
	for _, h := range keyHolders(r.Spec) {
		if !in(newest, h.key) && (in(r.Last, h.key) || !mayReadOn(newest, h.key)) {
			back = append(back, h.name)
		}
	}
	for _, key := range newest.Banned {
		if mayReadOn(r.Spec, key) {
			back = append(back, fmt.Sprintf("the banned node key %x", []byte(key)))
		}
	}
	if back == nil {
		return nil
	}
	return []Line{{apps.Warning, "this backup has later changes, and the recovery brings back " + strings.Join(back, ", ") +
		". Unless that is intended, start no node, move data/ away again, and propose a recovery from this backup"}}
}

// recoveryFile is the content of a recovery file.
type recoveryFile struct {
	Format    string   `json:"format"`
	Hash      string   `json:"hash"` // of the recovery
	Network   string   `json:"network"`
	Epoch     uint64   `json:"epoch"` // the new epoch
	Count     uint64   `json:"count"`
	Base      uint64   `json:"base"` // of the new epoch
	Digest    string   `json:"digest"`
	UnixMilli uint64   `json:"unixMilli"`
	Loss      string   `json:"unsignedLoss,omitempty"`
	Spec      specForm `json:"spec"`
	Before    string   `json:"before"`   // the encoded spec of the dead segment
	Recovery  string   `json:"recovery"` // the signed bytes
}

// EncodeRecovery returns a recovery as the content of a file. Without organisations, the file lacks Loss,
// because its signers may still have the program of 1.0.
func EncodeRecovery(r AskedRecovery) []byte {
	if len(r.Spec.Organisations) == 0 {
		r.Loss = ""
	}
	return mustIndent(recoveryFile{
		Format: recoveryFormat, Hash: r.Hash().String(), Network: r.NetworkID.String(), Epoch: uint64(r.Epoch), Count: r.Count, Base: uint64(r.Base),
		Digest: r.Digest.String(), UnixMilli: r.UnixMilli, Loss: r.Loss, Spec: newSpec(r.Spec),
		Before: hex.EncodeToString(r.Last.Encode()), Recovery: hex.EncodeToString(r.Encode()),
	})
}

// IsRecovery reports whether a file has the format of a recovery.
func IsRecovery(text []byte) bool {
	var f struct {
		Format string `json:"format"`
	}
	return json.Unmarshal(text, &f) == nil && f.Format == recoveryFormat
}

// DecodeRecovery reads a recovery file, with the checks of Decode.
func DecodeRecovery(text []byte) (AskedRecovery, error) {
	var f struct {
		Loss     string `json:"unsignedLoss"`
		Before   string `json:"before"`
		Recovery string `json:"recovery"`
	}
	if !IsRecovery(text) {
		return AskedRecovery{}, fmt.Errorf("not a %q", recoveryFormat)
	}
	if err := json.Unmarshal(text, &f); err != nil {
		return AskedRecovery{}, err
	}
	r, last, err := decodeSigned(f.Recovery, f.Before, consensus.DecodeRecovery)
	if err != nil {
		return AskedRecovery{}, err
	}
	if r.Before != last.Hash() {
		return AskedRecovery{}, errors.New("it does not recover the segment in \"before\"; do not sign")
	}
	asked := AskedRecovery{r, last, f.Loss}
	return asked, saysTheSame(text, EncodeRecovery(asked))
}

// Check makes all checks that need no node. Unchecked describes the others.
func (r AskedRecovery) Check(catalog specs.Catalog) error {
	if err := catalog.ValidateNext(r.Last, r.Spec); err != nil {
		return err
	}
	return r.Follows(consensus.Segment{Network: r.NetworkID, Epoch: r.Epoch - 1, Spec: r.Last})
}

// Unchecked describes the checks that need the surviving nodes.
func (r AskedRecovery) Unchecked() string {
	return fmt.Sprintf("that epoch %d is dead, and that no survivor has a longer log", r.Epoch-1)
}

// Signer returns an error if the key is not an administrator's, so that its signature does not
// count.
func (r AskedRecovery) Signer(key ed25519.PublicKey) error { return signs(r.Last, r.Epoch-1, key) }
