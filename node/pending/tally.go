package pending

import (
	"cmp"
	"crypto/ed25519"
	"fmt"
	"slices"

	"ledgerd/consensus"
	"ledgerd/node/request"
	"ledgerd/node/specs"
	"ledgerd/rpc/logapi"
)

// DeclineMessage returns what an administrator signs with ed25519 to decline a request.
func DeclineMessage(q consensus.Request) []byte {
	hash := q.Hash()
	return append([]byte("ledgerd/decline/1\x00"), hash[:]...)
}

// A Tally is a request with the verified answers of its administrators, each at most once in a list.
type Tally struct {
	request.Asked
	Signatures, Declines []consensus.Signature
}

// Verify decodes a submission, and checks its answers. The request names the spec that it changes by
// its hash, so segments need not be trusted. The error is a consensus.ErrInvalid.
func Verify(s logapi.Submission, segments []consensus.Segment) (t Tally, err error) {
	if t.Request, err = consensus.DecodeRequest(s.Request); err != nil {
		return t, err
	}
	if t.Epoch < 2 || t.Epoch-1 > consensus.Epoch(len(segments)) {
		return t, refusal("the request asks for epoch %d, and the next one is %d", t.Epoch, len(segments)+1)
	} else if t.Before == (consensus.Digest{}) || t.Expires == 0 {
		return t, refusal("a waiting request must expire, and must name the configuration that it changes")
	} else if err := t.Follows(segments[t.Epoch-2]); err != nil {
		return t, err
	}
	t.Last = segments[t.Epoch-2].Spec
	if t.Signatures, err = t.verify(s.Signatures, t.SigningMessage()); err == nil {
		t.Declines, err = t.verify(s.Declines, DeclineMessage(t.Request))
	}
	return t, err
}

func (t Tally) verify(forms []logapi.Signature, message []byte) (all []consensus.Signature, err error) {
	for _, s := range forms {
		key := ed25519.PublicKey(s.Key[:min(len(s.Key), ed25519.PublicKeySize+1)]) // errors repeat it
		if err := t.Signer(key); err != nil {
			return nil, refusal("%v", err)
		} else if has(all, key) {
			continue
		} else if !ed25519.Verify(key, message, s.Signature) {
			return nil, refusal("the signature of %s is forged, or belongs to another request", request.Administrator(t.Last, key))
		}
		all = append(all, consensus.Signature{Key: key, Bytes: [ed25519.SignatureSize]byte(s.Signature)})
	}
	return all, nil
}

func refusal(format string, args ...any) error {
	return fmt.Errorf("%w: %s", consensus.ErrInvalid, fmt.Sprintf(format, args...))
}

func has(answers []consensus.Signature, key ed25519.PublicKey) bool {
	return slices.ContainsFunc(answers, func(s consensus.Signature) bool { return s.Key.Equal(key) })
}

// except returns the answers of the administrators that are not among others, in a new slice.
func except(answers, others []consensus.Signature) []consensus.Signature {
	return slices.DeleteFunc(slices.Clone(answers), func(s consensus.Signature) bool { return has(others, s.Key) })
}

// Standing returns the signatures of the administrators who have not declined (invariant 2).
func (t Tally) Standing() []consensus.Signature { return except(t.Signatures, t.Declines) }

// with returns the tally with the answers of another one for the same request.
func (t Tally) with(other Tally) Tally {
	t.Signatures = slices.Concat(t.Signatures, except(other.Signatures, t.Signatures))
	t.Declines = slices.Concat(t.Declines, except(other.Declines, t.Declines))
	return t
}

// summary has a digit for the answers of each administrator.
func (t Tally) summary() string {
	digits := make([]byte, len(t.Last.Admins))
	for i, key := range t.Last.Admins {
		if digits[i] = '0'; has(t.Signatures, key) {
			digits[i]++
		}
		if has(t.Declines, key) {
			digits[i] += 2
		}
	}
	return string(digits)
}

// verdict returns the state of a request that is neither expired nor outdated.
func (t Tally) verdict() logapi.RequestState {
	switch standing := len(t.Standing()); {
	case standing >= t.Last.Threshold:
		return logapi.Approved
	case standing == 0 || len(t.Last.Admins)-len(t.Declines) < t.Last.Threshold:
		return logapi.Declined
	}
	return logapi.Waiting
}

// Submission is the inverse of Verify.
func (t Tally) Submission() logapi.Submission {
	return logapi.Submission{Request: t.Encode(), Signatures: logapi.NewSignatures(t.Signatures), Declines: logapi.NewSignatures(t.Declines)}
}

// Report describes the tally. It takes from said only the fields that do not follow from the signed bytes.
func (t Tally) Report(catalog specs.Catalog, said logapi.Request) logapi.Request {
	r := logapi.Request{
		State: said.State, Problem: said.Problem, Expels: said.Expels,
		Submission: t.Submission(), Hash: t.Hash().String(), Expires: logapi.Quantity(t.Expires),
		SignedBy: t.names(t.Standing()), DeclinedBy: t.names(t.Declines), Threshold: t.Last.Threshold,
	}
	for _, line := range request.Compare(catalog, t.Last, t.Spec) {
		r.Changes = append(r.Changes, line.String())
	}
	return r
}

func (t Tally) names(answers []consensus.Signature) []string {
	names := []string{}
	for _, key := range t.Last.Admins {
		if has(answers, key) {
			names = append(names, cmp.Or(t.Last.AdminName(key), request.Administrator(t.Last, key)))
		}
	}
	return names
}

// party returns whose room the requests of an administrator take up (invariant 3).
func (t Tally) party(key ed25519.PublicKey) string {
	return cmp.Or(t.Last.OrganisationOfAdmin(t.Last.AdminName(key)), request.Administrator(t.Last, key))
}

// expels reports whether the request bans a node, and gives it no other key.
func (t Tally) expels(node ed25519.PublicKey) bool {
	was, _ := t.Last.Find(node)
	stays := slices.ContainsFunc(t.Spec.All(), func(m consensus.Member) bool { return m.ID == was.ID })
	return !stays && slices.ContainsFunc(t.Spec.Banned, func(key ed25519.PublicKey) bool { return key.Equal(node) })
}
