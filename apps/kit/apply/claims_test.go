package apply

import (
	"bytes"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
)

func specWith(rules uint32) *consensus.Spec {
	return &consensus.Spec{Apps: map[string][]byte{access.App: nil}, Rules: map[string]uint32{access.App: rules}}
}

func namedRecord(spec *consensus.Spec, claims ...access.Claim) []byte {
	var group []*proposal
	var commands [][]byte
	for _, claim := range claims {
		group, commands = append(group, &proposal{claim: claim}), append(commands, []byte("x"))
	}
	return withClaims(encodeCommands(commands, 7), group, spec)
}

func TestClaims(t *testing.T) {
	alice, bob := access.Claim{Client: "alice"}, access.Claim{Client: "bob", Organisation: "b"}
	payload := namedRecord(specWith(4), alice, alice, access.Claim{}, bob, access.Claim{Client: strings.Repeat("\n", 300)})
	payloads, reading, err := decodeRecord(payload)
	require.NoError(t, err)
	require.EqualValues(t, 7, reading)
	commands := make([]apps.Command, len(payloads))
	nameClients(commands, payload)
	require.Equal(t, []apps.Command{{Client: "alice"}, {Client: "alice"}, {}, {Client: "bob", ClientOrganisation: "b"}, {Client: strings.Repeat(" ", 80)}}, commands)

	for name, bad := range map[string][]byte{
		"a command without a client": append(bytes.Clone(payload), 1, 'x'),
		"a client without a command": payload[:len(payload)-2],
		"a line break":               bytes.Replace(payload, []byte("alice"), []byte("al\nce"), 1),
		"no salt":                    append([]byte{kindNamed | kindTimed}, payload[1+saltBytes:]...),
	} {
		_, _, err := decodeRecord(bad)
		require.ErrorIs(t, err, errMalformed, name)
	}
	require.False(t, isNamed(namedRecord(specWith(3), alice)), "ledgerd 1.0 could not read it")
	require.False(t, isNamed(namedRecord(new(consensus.Spec), alice)))
}

func FuzzClaims(f *testing.F) {
	f.Add(namedRecord(specWith(4), access.Claim{Client: "alice"}, access.Claim{Client: "bob", Organisation: "b"}))
	f.Fuzz(func(_ *testing.T, payload []byte) {
		payloads, _, _ := decodeRecord(payload)
		nameClients(make([]apps.Command, len(payloads)), payload)
	})
}
