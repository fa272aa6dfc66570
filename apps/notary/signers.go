package notary

import (
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"ledgerd/apps"
	"ledgerd/apps/notary/receipt"
	"ledgerd/consensus"
)

// originOf returns the name of the history in the last of the segments (invariant 4).
func originOf(segments []consensus.Segment) string {
	first := consensus.FirstOf(segments, App)
	begins := func(seg consensus.Segment) bool {
		params, _ := consensus.DecodeParams(seg.Spec.Apps[App])
		return seg.Base <= first || seg.Recovery != 0 || params[apps.SkipParam] != ""
	}
	i := len(segments) - 1
	for i > 0 && !begins(segments[i]) {
		i--
	}
	return fmt.Sprintf("ledgerd/%x/%x", segments[i].Network[:8], segments[i].Identity[:8])
}

// soleSigner is the name of the node in a network without members.
const soleSigner = "node"

// A signers says who signs the checkpoints in one segment.
type signers struct {
	segment   consensus.Digest // its Identity
	origin    string
	members   members
	writers   members // that may append to the notary, and so take turns on duty; only Notary.signers sets them
	witnesses []witness
	id        consensus.Digest // of the origin and the members' keys, so a policy is good while it stays the same
}

type members []signer

type signer struct {
	member consensus.Member
	name   string
	key    receipt.Key
}

// signersOf returns the signers in the last of the segments. If that segment has no members with keys, the node
// with the key sole signs alone; sole may be nil.
func signersOf(segments []consensus.Segment, sole ed25519.PublicKey) *signers {
	last := segments[len(segments)-1]
	s, nodes := &signers{segment: last.Identity, origin: originOf(segments)}, last.Spec.Members
	if !last.Spec.HasAuthors() {
		nodes = []consensus.Member{{Name: soleSigner, NodeKey: sole}}
	}
	for _, m := range nodes {
		if len(m.NodeKey) == ed25519.PublicKeySize {
			name := m.Name
			if name == "" {
				name = strconv.FormatUint(m.ID, 10)
			}
			s.members = append(s.members, signer{m, name, receipt.MemberKey(s.origin, name, m.NodeKey)})
		}
	}
	keys := []string{s.origin}
	for _, m := range s.members {
		keys = append(keys, m.key.String())
	}
	slices.Sort(keys)
	s.id = sha256.Sum256([]byte(strings.Join(keys, "\n")))
	s.witnesses, _ = parseWitnesses(consensus.Params(segments, App, last.Epoch)) // the members have validated them
	return s
}

// quorum returns the number of members that must sign. It is a majority under every engine, so that a switch
// of the engine leaves the policy as it is. Where members may lie, the honest ones alone are a majority.
func (s *signers) quorum() int { return len(s.members)/2 + 1 }

// place returns the index of the member with a key, or -1.
func (all members) place(key ed25519.PublicKey) int {
	return slices.IndexFunc(all, func(m signer) bool { return m.key.Public.Equal(key) })
}

// Policy returns the policy file for the last of the segments, in the format of c2sp.org/tlog-policy. node is the key
// of the node that will serve the receipts. witnesses is the number of outside witnesses that must have cosigned.
// The error is a consensus.ErrInvalid.
func Policy(segments []consensus.Segment, node ed25519.PublicKey, witnesses int) (string, error) {
	last := segments[len(segments)-1]
	if _, runs := last.Spec.Apps[App]; !runs || len(node) != ed25519.PublicKeySize {
		return "", fmt.Errorf("%w: the network has no notary yet", consensus.ErrInvalid)
	}
	s := signersOf(segments, node)
	if err := s.checkWitnesses(witnesses); err != nil {
		return "", err
	}
	var b strings.Builder
	fmt.Fprintf(&b, "# The signatures that a receipt of this network needs, in the format of c2sp.org/tlog-policy.\n# Network %v\n\n", last.Network)
	fmt.Fprintf(&b, "log %v\n\n", receipt.LogKey(s.origin, node))
	var inside, outside []string
	for _, m := range s.members {
		inside = append(inside, "member-"+m.name)
		fmt.Fprintf(&b, "witness member-%s %v\n", m.name, m.key)
	}
	fmt.Fprintf(&b, "group members %d %s\n\n", s.quorum(), strings.Join(inside, " "))
	for _, w := range s.witnesses {
		outside = append(outside, "witness-"+w.name)
		fmt.Fprintf(&b, "witness witness-%s %v\n", w.name, w.key)
	}
	if witnesses == 0 {
		return b.String() + "quorum members\n", nil
	}
	fmt.Fprintf(&b, "group witnesses %d %s\n\ngroup both all members witnesses\nquorum both\n", witnesses, strings.Join(outside, " "))
	return b.String(), nil
}

func (s *signers) checkWitnesses(count int) error {
	if count < 0 || count > len(s.witnesses) {
		return fmt.Errorf("%w: %d witnesses are wanted, and the network has %d; the parameter notary.witness.NAME adds one", consensus.ErrInvalid, count, len(s.witnesses))
	}
	return nil
}

// A checkpoint is a signed root. The zero checkpoint stands for none.
type checkpoint struct {
	Origin  string
	Size    int64
	Root    tlog.Hash
	Signers consensus.Digest  // signers.id
	Author  ed25519.PublicKey // of the member that has collected the signatures
	// The verified lines of the note.
	Log       string            // of Author
	Members   string            // by the order of the members
	Witnesses map[string]string `json:",omitempty"` // by the verifier key
}

// text returns what the signatures cover (c2sp.org/tlog-checkpoint).
func (c *checkpoint) text() []byte {
	return []byte(torchwood.Checkpoint{Origin: c.Origin, Tree: tlog.Tree{N: c.Size, Hash: c.Root}}.String())
}

// witnessesOf returns the lines of the present witnesses in a checkpoint.
func (s *signers) witnessesOf(c *checkpoint) (lines []string) {
	for _, key := range slices.Sorted(maps.Keys(c.Witnesses)) {
		if slices.ContainsFunc(s.witnesses, func(w witness) bool { return w.key.String() == key }) {
			lines = append(lines, c.Witnesses[key])
		}
	}
	return lines
}
