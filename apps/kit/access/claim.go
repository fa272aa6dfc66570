package access

import "ledgerd/consensus"

// claimRules is the version of App's rules from which the records of all applications name their clients.
const claimRules = 4

// NamesClients reports whether the records of a segment carry Claims.
func NamesClients(spec *consensus.Spec) bool {
	_, enforced := spec.Apps[App]
	return enforced && spec.Rules[App] >= claimRules
}

// A Claim is what a node writes into the log about the client of a write. No other node can check it.
// The zero Claim stands for the node itself.
type Claim struct {
	Client       string // Client.Name
	Organisation string // of the client, if the node belongs to another one; otherwise ""
}

// maxClaimBytes bounds each name of a Claim. The longest is the operator of a node without a name.
const maxClaimBytes = 80

// Claim returns the claim for the client's writes at this node.
func (c *Client) Claim() Claim {
	if c == nil {
		return Claim{}
	}
	if s := c.standing.Load(); s.owner != s.host {
		return Claim{c.name, s.owner}
	}
	return Claim{Client: c.name}
}

// Append appends both names, each after a byte with its length. It cuts a name to 80 bytes and replaces
// all but printable ASCII, so CutClaim always accepts the result.
func (c Claim) Append(b []byte) []byte {
	for _, name := range [...]string{c.Client, c.Organisation} {
		name = name[:min(len(name), maxClaimBytes)]
		b = append(b, byte(len(name)))
		for i := range len(name) {
			b = append(b, min(max(name[i], ' '), '~'))
		}
	}
	return b
}

// CutClaim reads what Claim.Append has written at the start of b. The results share b's memory. ok is
// false for all other bytes.
func CutClaim(b []byte) (client, organisation, rest []byte, ok bool) {
	var names [2][]byte
	for i := range names {
		if len(b) == 0 || b[0] > maxClaimBytes || int(b[0]) >= len(b) {
			return nil, nil, nil, false
		}
		names[i], b = b[1:1+b[0]], b[1+b[0]:]
		for _, c := range names[i] {
			if c < ' ' || c > '~' {
				return nil, nil, nil, false
			}
		}
	}
	return names[0], names[1], b, true
}
