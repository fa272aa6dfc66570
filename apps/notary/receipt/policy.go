package receipt

import (
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/note"
)

const (
	// MaxPolicyBytes bounds a policy.
	MaxPolicyBytes = 1 << 20
	// MaxCheckpointBytes bounds a checkpoint with its signatures.
	MaxCheckpointBytes = 64 << 10
)

// A Policy says whose signatures a checkpoint needs (c2sp.org/tlog-policy). Its witnesses are the network's
// members, and perhaps outside witnesses. Its methods may be called concurrently.
//
// A checkpoint also needs a signature of the log. The log has no key of its own, so the node that serves a
// receipt signs for it. A policy names only one such key, because some verifiers demand all that it names.
// Unless its quorum is "none", this package also accepts the keys of the policy's members for the log. So
// one policy serves the receipts of all nodes.
type Policy struct {
	origin    string
	quorum    torchwood.Policy
	logs      []Key
	members   []Key
	witnesses []Key
}

// ParsePolicy reads a policy file.
func ParsePolicy(text []byte) (*Policy, error) {
	if len(text) > MaxPolicyBytes {
		return nil, fmt.Errorf("a policy has at most %d bytes", MaxPolicyBytes)
	}
	p, lines, needsQuorum := new(Policy), strings.Split(strings.ReplaceAll(string(text), "\r\n", "\n"), "\n"), true
	var cosigners []Key
	for i, line := range lines {
		line, _, _ = strings.Cut(line, "#")
		switch fields := strings.Fields(line); {
		case len(fields) == 0:
			lines[i] = ""
		case len(fields) >= 2 && fields[0] == "log":
			key, err := parseKey(fields[1], algorithmLog)
			if err != nil || p.origin != "" && p.origin != key.Name() {
				return nil, fmt.Errorf("line %d of the policy: want the key of a log, with the same name in all such lines", i+1)
			}
			p.origin, p.logs, lines[i] = key.Name(), append(p.logs, key), "" // torchwood would demand all of them
		case len(fields) >= 3 && fields[0] == "witness":
			key, err := ParseWitnessKey(fields[2])
			if err != nil || slices.ContainsFunc(cosigners, func(k Key) bool { return k.Public.Equal(key.Public) }) {
				return nil, fmt.Errorf("line %d of the policy: want the key of a witness, and each key once", i+1)
			}
			cosigners = append(cosigners, key)
		case slices.Equal(fields[:min(2, len(fields))], []string{"quorum", "none"}):
			needsQuorum = false
		}
	}
	var err error
	if p.quorum, err = torchwood.ParsePolicy([]byte(strings.Join(lines, "\n"))); err != nil {
		return nil, fmt.Errorf("the policy: %.200v", err)
	}
	if p.origin == "" {
		return nil, errors.New("the policy names no log")
	}
	for _, key := range cosigners {
		if !strings.HasPrefix(key.Name(), memberPrefix(p.origin)) {
			p.witnesses = append(p.witnesses, key)
		} else if p.members = append(p.members, key); needsQuorum {
			p.logs = append(p.logs, LogKey(p.origin, key.Public))
		}
	}
	return p, nil
}

// Origin returns the name of the log.
func (p *Policy) Origin() string { return p.origin }

// Log returns the key in the policy's first line "log".
func (p *Policy) Log() Key { return p.logs[0] }

// Twin returns the policy for another origin that differs only after its last dash, or else nil. Such an origin
// names a second history, for which the administrators have signed no recovery, restore or skip of its own.
func (p *Policy) Twin(origin string) *Policy {
	end := strings.LastIndex(p.origin, "-") + 1
	if end == 0 || origin == p.origin || !strings.HasPrefix(origin, p.origin[:end]) || strings.Trim(origin[end:], "0123456789abcdef") != "" {
		return nil
	}
	twin := *p
	twin.origin, twin.logs = origin, nil
	for _, key := range p.logs {
		twin.logs = append(twin.logs, LogKey(origin, key.Public))
	}
	return &twin
}

// Signed is a checkpoint that satisfies a policy.
type Signed struct {
	torchwood.Checkpoint
	Members    []string // that have signed
	AllMembers int      // in the policy
	Witnesses  []string // the outside witnesses of the policy that have signed
}

// Signers returns a text like "3 of 4 members and 2 witnesses".
func (s Signed) Signers() string {
	text := fmt.Sprintf("%d of %d members", len(s.Members), s.AllMembers)
	if len(s.Witnesses) == 1 {
		return text + " and 1 witness"
	} else if len(s.Witnesses) > 1 {
		return fmt.Sprintf("%s and %d witnesses", text, len(s.Witnesses))
	}
	return text
}

// VerifyCheckpoint checks a signed checkpoint from an untrusted source. As c2sp.org/signed-note demands, it
// ignores the signatures of unknown keys. Errors: ErrMalformed, ErrOrigin, ErrSignature, ErrQuorum.
func (p *Policy) VerifyCheckpoint(text []byte) (Signed, error) {
	n, err := parseNote(text)
	if err != nil {
		return Signed{}, err
	}
	s := Signed{AllMembers: len(p.members)}
	if s.Checkpoint, err = torchwood.ParseCheckpoint(n.Text); err != nil || s.Checkpoint.String() != n.Text {
		return Signed{}, fmt.Errorf("%w: a checkpoint has an origin, a size and a root", ErrMalformed)
	} else if s.Origin != p.origin {
		return Signed{}, fmt.Errorf("%w: it claims to be of %.80q, and the policy is for %q", ErrOrigin, s.Origin, p.origin)
	}
	var valid []note.Signature
	for _, line := range n.UnverifiedSigs {
		if known, err := p.verifyLine(n.Text, line); err != nil {
			return Signed{}, err
		} else if known {
			valid = append(valid, line)
		}
	}
	signers := func(keys []Key, prefix string) (names []string) {
		for _, key := range keys {
			if slices.ContainsFunc(valid, key.signs) {
				names = append(names, strings.TrimPrefix(key.Name(), prefix))
			}
		}
		return names
	}
	s.Members, s.Witnesses = signers(p.members, memberPrefix(p.origin)), signers(p.witnesses, "")
	if p.quorum.Check(s.Origin, valid) != nil {
		return Signed{}, fmt.Errorf("%w: only %s have signed; the receipt may be for other members, or may lack a witness", ErrQuorum, s.Signers())
	} else if len(signers(p.logs, "")) == 0 {
		return Signed{}, fmt.Errorf("%w: the signature of the log is missing", ErrQuorum)
	}
	return s, nil
}

// parseNote returns a note with all its lines in UnverifiedSigs. It accepts only one spelling of each note.
func parseNote(text []byte) (*note.Note, error) {
	if len(text) > MaxCheckpointBytes {
		return nil, fmt.Errorf("%w: a checkpoint has at most %d bytes", ErrMalformed, MaxCheckpointBytes)
	}
	_, err := note.Open(text, nil)
	unverified, ok := errors.AsType[*note.UnverifiedNoteError](err)
	if !ok {
		return nil, fmt.Errorf("%w: the checkpoint is not a signed note", ErrMalformed)
	}
	for _, line := range unverified.Note.UnverifiedSigs {
		if _, err := base64.StdEncoding.Strict().DecodeString(line.Base64); err != nil || strings.ContainsFunc(line.Name, unicode.IsControl) {
			return nil, fmt.Errorf("%w: a signature line is misspelt", ErrMalformed)
		}
	}
	return unverified.Note, nil
}

func (k Key) signs(line note.Signature) bool {
	return line.Name == k.Name() && line.Hash == k.KeyHash()
}

// verifyLine reports whether a line is a signature by a key of the policy. A known key's signature under a
// changed name or id is an error, although the line names no known key. So a receipt with surplus signatures
// fails after the change of any one byte too.
func (p *Policy) verifyLine(text string, line note.Signature) (known bool, _ error) {
	keys := slices.Concat(p.logs, p.members, p.witnesses)
	if i := slices.IndexFunc(keys, func(k Key) bool { return k.signs(line) }); i >= 0 {
		if !keys[i].Verify([]byte(text), SignatureOf(line)) {
			return false, fmt.Errorf("%w: %s has not signed this checkpoint", ErrSignature, keys[i].Name())
		}
		return true, nil
	}
	for _, key := range keys {
		named := line.Name == key.Name()
		straddles := named && line.Hash>>2 == key.KeyHash()>>2 // one character has the id's last bits and the signature's first
		if straddles || (named || line.Hash == key.KeyHash()) && key.Verify([]byte(text), SignatureOf(line)) {
			return false, fmt.Errorf("%w: the line of %s was altered", ErrSignature, key.Name())
		}
	}
	return false, nil
}
