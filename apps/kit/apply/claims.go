package apply

import (
	"encoding/binary"
	"fmt"
	"slices"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
)

// A record may name the clients of its commands. Its first byte then has the bit kindNamed, and the
// claims follow the salt. Adjacent commands of one client share a run:
//
//	claims:  length │ run │ run │ …                             length and commands are uvarints
//	run:     commands │ length 1 │ client │ length 1 │ organisation
//
// The runs cover all commands. In an atomic record only the first list has claims, which hold for all lists.

var errEarlyClaims = fmt.Errorf("%w: it names clients, and its segment does not", errMalformed)

// withClaims adds the clients of a group to the result of encodeCommands, if the segment has claims.
func withClaims(payload []byte, group []*proposal, spec *consensus.Spec) []byte {
	if !access.NamesClients(spec) || !slices.ContainsFunc(group, func(p *proposal) bool { return p.claim.Client != "" }) {
		return payload
	}
	runs := make([]byte, 0, 256)
	for len(group) > 0 {
		n, claim := 1, group[0].claim
		for n < len(group) && group[n].claim == claim {
			n++
		}
		runs, group = claim.Append(binary.AppendUvarint(runs, uint64(n))), group[n:]
	}
	payload[0] |= kindNamed
	length := binary.AppendUvarint(make([]byte, 0, binary.MaxVarintLen32), uint64(len(runs)))
	return slices.Insert(payload, 1+saltBytes, slices.Insert(runs, 0, length...)...)
}

func isNamed(payload []byte) bool { return len(payload) > 0 && payload[0]&kindNamed != 0 }

// checkClaims returns an errMalformed for a record with claims in a segment without, as ledgerd 1.0 does.
func checkClaims(payload []byte, spec *consensus.Spec) error {
	if isNamed(payload) && !access.NamesClients(spec) {
		return errEarlyClaims
	}
	return nil
}

// cutClaims reads the claims at the start of b, and returns the number of commands that they cover, or -1
// if they are malformed. It sets the clients of commands, unless commands is nil.
func cutClaims(b []byte, commands []apps.Command) (covered int, rest []byte) {
	runs, rest := cutField(b)
	for len(runs) > 0 {
		count, at := binary.Uvarint(runs)
		if at <= 0 || count == 0 || count > uint64(maxCommands-covered) {
			return -1, nil
		}
		client, organisation, after, ok := access.CutClaim(runs[at:])
		if !ok {
			return -1, nil
		}
		if commands != nil {
			client, organisation := string(client), string(organisation)
			for i := range int(count) {
				commands[covered+i].Client, commands[covered+i].ClientOrganisation = client, organisation
			}
		}
		covered, runs = covered+int(count), after
	}
	return covered, rest
}

// nameClients sets the clients of the commands that decodeRecord has found in a payload.
func nameClients(commands []apps.Command, payload []byte) {
	if len(commands) > 0 && isNamed(payload) {
		cutClaims(payload[1+saltBytes:], commands)
	}
}
