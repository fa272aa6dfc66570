package recovery

import (
	"bytes"
	"crypto/ed25519"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/consensus/store"
)

const statusFormat = "ledgerd recovery status 4"

// The digests in a status.
const (
	nearDigests      = 128     // of the last entries
	unappliedDigests = 1 << 14 // of the first unapplied entries
)

// A Status describes the log on one node.
type Status struct {
	Format    string              `json:"format"`
	Network   consensus.NetworkID `json:"network"`
	NodeKey   network.HexKey      `json:"nodeKey"`
	Tail      consensus.LSN       `json:"tail"` // the first LSN that the node does not have
	Digest    consensus.Digest    `json:"digest"`
	UnixMilli uint64              `json:"unixMilli"`
	Trimmed   consensus.LSN       `json:"trimmed"`
	MayVote   bool                `json:"vouched"` // the disk may vote in the next epoch
	Segments  []Segment           `json:"segments"`
	Pending   string              `json:"pending,omitempty"` // a signed recovery whose base the node has not reached, in hexadecimal
	Count     uint64              `json:"count,omitempty"`   // of the newest recovery in all of the node's segments, or known to a source
	Digests   []At                `json:"digests"`           // by ascending LSN
	Unapplied *Unapplied          `json:"unapplied,omitempty"`
	Merged

	// HostRead: the node has read a hosted segment to the backing store's last frame. Else
	// HostProblem says why not.
	HostRead    bool   `json:"hostRead,omitempty"`
	HostProblem string `json:"hostProblem,omitempty"`

	// Repeats is the epoch whose recovery is to be repeated, or 0. Replaced has the node's segments
	// after that epoch, which the other fields leave out.
	Repeats  consensus.Epoch `json:"repeats,omitempty"`
	Replaced []Segment       `json:"replaced,omitempty"`
}

// Merged says whose slots of the last segment a node has merged into its own.
type Merged struct {
	Read   []Named  `json:"read,omitempty"`   // log servers and other members
	Unread []string `json:"unread,omitempty"` // why each other log server was not read, for people
	// Files has the log servers that were read only from a file.
	Files []Named `json:"files,omitempty"`
	// Ahead has the log servers that know an end of the segment, which the node cannot
	// reach.
	Ahead []Named `json:"ahead,omitempty"`
	// Unplaced: the slots do not continue the node's log (engine.Unapplied).
	Unplaced bool `json:"unplaced,omitempty"`
}

// Named is a node with its name in the last segment, which is for people.
type Named struct {
	Name    string         `json:"name"`
	NodeKey network.HexKey `json:"nodeKey"`
}

// Name returns a node of a segment. Any other node has its key as its name.
func Name(spec consensus.Spec, key network.HexKey) Named {
	m := consensus.Member{NodeKey: ed25519.PublicKey(key)}
	if place := spec.Place(m.NodeKey); place >= 0 {
		m = spec.Nodes()[place]
	}
	return Named{m.String(), key}
}

// AddTo appends the node to a list that lacks it.
func (n Named) AddTo(nodes []Named) []Named {
	if listed(nodes, consensus.Member{NodeKey: ed25519.PublicKey(n.NodeKey)}) {
		return nodes
	}
	return append(nodes, n)
}

// Names returns the names of nodes: "site-c, site-d".
func Names(nodes []Named) string {
	names := make([]string, len(nodes))
	for i, n := range nodes {
		names[i] = n.Name
	}
	return strings.Join(names, ", ")
}

// Unapplied describes how a member's log would continue with all items that its engine holds. Clients
// may have received acknowledgements for some of these entries.
type Unapplied struct {
	Tail      consensus.LSN    `json:"tail"`
	Digest    consensus.Digest `json:"digest"`
	UnixMilli uint64           `json:"unixMilli"`
	Term      uint64           `json:"term"` // as in engine.Unapplied
	Index     uint64           `json:"index"`
	Digests   []At             `json:"digests"`
}

// A Segment is a segment of the log. Bytes is its encoding; the other fields are for readers.
type Segment struct {
	Epoch    consensus.Epoch `json:"epoch"`
	Base     consensus.LSN   `json:"base"`
	Engine   string          `json:"engine"`
	Members  []string        `json:"members"` // names
	Recovery uint64          `json:"recovery,omitempty"`
	Bytes    string          `json:"bytes"`
}

// At is the digest of the log up to an LSN.
type At struct {
	LSN    consensus.LSN    `json:"lsn"`
	Digest consensus.Digest `json:"digest"`
}

// ReadStatus returns the status of a store's log up to the end of its segment last. at has further
// LSNs whose digests it includes. consensus.ErrTrimmed if the store cannot return to that end.
func ReadStatus(store *store.Store, last consensus.Segment, node ed25519.PublicKey, at ...consensus.LSN) (Status, error) {
	replica, err := store.Replica(last.Epoch)
	if err != nil {
		return Status{}, err
	}
	defer replica.Close()
	p := replica.Position()
	s := Status{
		Format: statusFormat, Network: last.Network, NodeKey: network.HexKey(node), Tail: p.Next, Digest: p.Digest, UnixMilli: p.UnixMilli, Trimmed: store.Trimmed(),
	}
	segments := store.Segments()
	if s.MayVote, err = store.MayVote(consensus.Epoch(len(segments)) + 1); err != nil { // a cut keeps the vote
		return Status{}, err
	}
	if err := store.CanCut(p.Next); err != nil {
		return Status{}, fmt.Errorf("this node cannot repeat the recovery of epoch %d, and would need a new home: %w", last.Epoch, err)
	}
	for _, seg := range segments {
		form := Segment{Epoch: seg.Epoch, Base: seg.Base, Engine: seg.Spec.Engine, Recovery: seg.Recovery, Bytes: hex.EncodeToString(seg.Encode())}
		for _, m := range seg.Spec.Members {
			form.Members = append(form.Members, m.String())
		}
		if s.Count = max(s.Count, seg.Recovery); seg.Epoch > last.Epoch {
			s.Replaced = append(s.Replaced, form)
		} else {
			s.Segments = append(s.Segments, form)
		}
	}
	if r, ok := store.Pending(); ok {
		s.Pending = hex.EncodeToString(r.Encode())
	}
	for _, lsn := range samples(p.Next, at) {
		digest, err := store.DigestAt(lsn)
		switch {
		case err == nil:
			s.Digests = append(s.Digests, At{lsn, digest})
		case !errors.Is(err, consensus.ErrTrimmed):
			return Status{}, err
		}
	}
	return s, nil
}

// GoOn continues Unapplied with the verdicts on the next unapplied items. term and index are as in
// engine.Unapplied. It returns false at a Seal, because only the members of the next segment know
// whether that Seal was committed.
func (s *Status) GoOn(verdicts []store.Verdict, term, index uint64) bool {
	for _, v := range verdicts {
		if v.Next != nil {
			return false
		}
		if v.Kind != store.Data {
			continue
		}
		if s.Unapplied == nil {
			s.Unapplied = &Unapplied{Term: term, Index: index}
		}
		u := s.Unapplied
		u.Tail, u.Digest, u.UnixMilli = v.LSN+1, v.Entry.Digest, v.Entry.UnixMilli
		if len(u.Digests) < unappliedDigests {
			u.Digests = append(u.Digests, At{v.LSN, v.Entry.Digest})
		}
	}
	return true
}

// has reports whether a node is the status's node, or its slots were merged.
func (s Status) has(m consensus.Member) bool {
	return bytes.Equal(s.NodeKey, m.NodeKey) || listed(s.Read, m)
}

func listed(nodes []Named, m consensus.Member) bool {
	return slices.ContainsFunc(nodes, func(n Named) bool { return bytes.Equal(n.NodeKey, m.NodeKey) })
}

// digestAt returns the digest up to an LSN, if the status has it.
func (s Status) digestAt(lsn consensus.LSN) (consensus.Digest, bool) {
	for _, list := range [][]At{s.Digests, s.unapplied()} {
		if i := slices.IndexFunc(list, func(a At) bool { return a.LSN == lsn }); i >= 0 {
			return list[i].Digest, true
		}
	}
	return consensus.Digest{}, false
}

func (s Status) unapplied() []At {
	if s.Unapplied == nil {
		return nil
	}
	return s.Unapplied.Digests
}

// samples returns the LSNs below a tail whose digests are in a status, ascending: the last ones,
// and before them multiples of growing powers of two, which logs of different lengths have in
// common.
func samples(tail consensus.LSN, more []consensus.LSN) (all []consensus.LSN) {
	for n := consensus.LSN(1); n <= nearDigests && n < tail; n++ {
		all = append(all, tail-n)
	}
	for step := consensus.LSN(1); step < tail; step *= 2 {
		if lsn := (tail - 1) / step * step; lsn > 0 {
			all = append(all, lsn)
		}
		if lsn := (tail-1)/step*step - step; lsn > 0 && lsn < tail {
			all = append(all, lsn)
		}
	}
	for _, lsn := range more {
		if lsn > 0 && lsn < tail {
			all = append(all, lsn)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// DecodeStatus reads a status file.
func DecodeStatus(text []byte) (Status, error) {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	var s Status
	if err := d.Decode(&s); err != nil {
		return Status{}, err
	}
	if s.Format != statusFormat {
		return Status{}, fmt.Errorf("not a %q", statusFormat)
	}
	if len(s.Segments) == 0 || len(s.NodeKey) == 0 {
		return Status{}, errors.New("it has no segments or no node key")
	}
	return s, nil
}

// decodeSegments decodes the segments, and the replaced ones.
func (s Status) decodeSegments() (segments, replaced []consensus.Segment, err error) {
	for i, form := range slices.Concat(s.Segments, s.Replaced) {
		raw, err := hex.DecodeString(form.Bytes)
		if err != nil {
			return nil, nil, fmt.Errorf("segment %d: %w", i+1, err)
		}
		seg, err := consensus.DecodeSegment(raw)
		if err != nil {
			return nil, nil, err
		}
		if seg.Epoch != consensus.Epoch(i+1) || seg.Network != s.Network {
			return nil, nil, fmt.Errorf("segment %d of the status is epoch %d of network %v", i+1, seg.Epoch, seg.Network)
		}
		segments = append(segments, seg)
	}
	return segments[:len(s.Segments)], segments[len(s.Segments):], nil
}

// pending returns the count of a pending recovery of this epoch, or 0.
func (s Status) pending(epoch consensus.Epoch) (uint64, error) {
	raw, err := hex.DecodeString(s.Pending)
	if err != nil || len(raw) == 0 {
		return 0, err
	}
	r, err := consensus.DecodeSignedRecovery(raw)
	if err != nil || r.Epoch != epoch {
		return 0, err
	}
	return r.Count, nil
}

// usable returns the number of nodes whose slots can continue the node's log; -1 if not even its own.
func (s Status) usable() int {
	if s.Unplaced {
		return -1
	}
	return len(s.Read)
}
