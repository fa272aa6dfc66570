package notary

import (
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"ledgerd/apps"
	"ledgerd/apps/notary/receipt"
	"ledgerd/consensus"
)

// An origin is ledgerd/NETWORK/SEGMENT-DIGEST (invariant 4). SEGMENT is from the identity of the segment that has
// begun the history. That alone would not do, because the same recovery or the same genesis can be used twice. So
// DIGEST is from the log's digest at the history's first mark, whose record has random bytes.
var validOrigin = regexp.MustCompile(`^ledgerd/[0-9a-f]{16}/[0-9a-f]{12}-[0-9a-f]{12}$`)

// originAt returns the origin at a mark in the last of the segments, given the origin at the mark before.
func originAt(segments []consensus.Segment, mark *consensus.Entry, before string) string {
	if prefix := originPrefix(segments); !strings.HasPrefix(before, prefix) {
		return fmt.Sprintf("%s%x", prefix, mark.Digest[:6])
	}
	return before
}

// originPrefix returns the origin without its DIGEST, in the last of the segments.
func originPrefix(segments []consensus.Segment) string {
	first := consensus.FirstOf(segments, App)
	begins := func(seg consensus.Segment) bool {
		params, _ := consensus.DecodeParams(seg.Spec.Apps[App])
		return seg.Base <= first || seg.Recovery != 0 || params[apps.SkipParam] != ""
	}
	i := len(segments) - 1
	for i > 0 && !begins(segments[i]) {
		i--
	}
	return fmt.Sprintf("ledgerd/%x/%x-", segments[i].Network[:8], segments[i].Identity[:6])
}

// soleSigner is the name of the node in a network without members.
const soleSigner = "node"

// A signers says who signs the checkpoints in one segment.
type signers struct {
	segment   consensus.Digest // its Identity
	marked    string           // the argument of signersOf
	origin    string           // only its prefix, unless the history has a mark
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

// signersOf returns the signers in the last of the segments, given the origin at the last mark. If the segment has no
// members with keys, the node with the key sole signs alone; sole may be nil.
func signersOf(segments []consensus.Segment, marked string, sole ed25519.PublicKey) *signers {
	last := segments[len(segments)-1]
	s, nodes := &signers{segment: last.Identity, marked: marked, origin: originPrefix(segments)}, last.Spec.Members
	if strings.HasPrefix(marked, s.origin) {
		s.origin = marked
	}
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

// begun reports whether the history has a mark. Before that, it has no origin, and nothing is signed.
func (s *signers) begun() bool { return s.origin == s.marked }

// quorum returns the number of members that must sign. It is a majority under every engine, so that a switch
// of the engine leaves the policy as it is. Where members may lie, the honest ones alone are a majority.
func (s *signers) quorum() int { return len(s.members)/2 + 1 }

// place returns the index of the member with a key, or -1.
func (all members) place(key ed25519.PublicKey) int {
	return slices.IndexFunc(all, func(m signer) bool { return m.key.Public.Equal(key) })
}

// Policy returns the policy file for the last of the segments, in the format of c2sp.org/tlog-policy. log has the origin,
// which must fit the segments, and the key of the node that will serve the receipts. witnesses is the number of outside
// witnesses that must have cosigned. The error is a consensus.ErrInvalid.
func Policy(segments []consensus.Segment, log receipt.Key, witnesses int) (string, error) {
	last, s := segments[len(segments)-1], signersOf(segments, log.Name(), log.Public)
	if _, runs := last.Spec.Apps[App]; !runs || !s.begun() || !validOrigin.MatchString(s.origin) {
		return "", fmt.Errorf("%w: the log's last segment has no notary with the origin %.80q", consensus.ErrInvalid, log.Name())
	} else if err := s.checkWitnesses(witnesses); err != nil {
		return "", err
	}
	var b strings.Builder
	fmt.Fprintf(&b, "# The signatures that a receipt of this network needs, in the format of c2sp.org/tlog-policy.\n# Network %v\n\n", last.Network)
	fmt.Fprintf(&b, "log %v\n\n", receipt.LogKey(s.origin, log.Public))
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
