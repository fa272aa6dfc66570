package clients

import (
	"bytes"
	"encoding/json"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
)

func TestContract(t *testing.T) {
	apptest.Run(t, apptest.Harness{
		App: "access", Records: 100, New: apptest.InMemory(Kind()),
		Payload: func(i int) []byte {
			return fmt.Appendf(nil, `{"op":%q,"name":"c%d","rights":%q,"credentials":[{"certificate":"%d"}]}`,
				[]string{"add", "set", "set", "revoke"}[i%4], i%7, []string{"kv:read", "rpc:eth", "*:raw,rpc:net"}[i%3], i)
		},
	})
}

// TestChangeEncodesOneClient: the other clients of a member make a change and its image no slower, and the image
// is the table in JSON, as in version 1.0.
func TestChangeEncodesOneClient(t *testing.T) {
	m := &machine{table: access.Table{}, known: access.Encodings{}, params: func(consensus.Epoch) map[string]string { return nil }}
	var image bytes.Buffer
	change := func(op access.Op, name string, limits int) {
		c := access.Change{Op: op, Name: name, Limits: map[string]string{}}
		for i := range limits {
			c.Limits[fmt.Sprint(i)] = "1"
		}
		payload, _ := json.Marshal(c)
		require.IsType(t, access.Record{}, m.Apply(apps.Command{Entry: new(consensus.Entry), Payload: payload}))
		image.Reset()
		require.NoError(t, m.Save(&image))
	}
	for i := range 7 {
		change(access.Add, fmt.Sprint("large", i), 2500)
	}
	change(access.Add, "small", 0)
	require.Less(t, testing.AllocsPerRun(3, func() { change(access.Set, "small", 1) }), 1000.0)
	change(access.Revoke, "large3", 0)
	want, _ := json.Marshal(m.table)
	require.Equal(t, string(want)+"\n", image.String())
}

func TestBadInput(t *testing.T) {
	for genesis, want := range map[string]string{
		`{"clients":[{"name":"a"},{"name":"a"}]}`:  "exists",
		`{"clients":[{"name":"a","rights":"kv"}]}`: "is not a right",
	} {
		_, err := OfGenesis([]byte(genesis))
		require.ErrorContains(t, err, want)
	}
	require.NoError(t, validateParams([]byte(`{"allow":"none","allow.a":"kv:read"}`)))
	require.ErrorContains(t, validateParams([]byte(`{"allow.a":"kv"}`)), "is not a right")
	require.ErrorContains(t, validateParams([]byte(`{"alow":"none"}`)), "no parameter")
}

// TestOldRulesIgnoreAnyNode: a member of 1.0 does not know the field, and must keep the same state.
func TestOldRulesIgnoreAnyNode(t *testing.T) {
	decode := func(rules uint32, value string) []access.Credential {
		change, err := decodeChange(apps.Command{Rules: rules, Payload: []byte(`{"name":"c","credentials":[{"expires":1,"anyNode":` + value + `}]}`)})
		require.NoError(t, err)
		require.Equal(t, "c", change.Name)
		return change.Credentials
	}
	require.Equal(t, []access.Credential{{Expires: 1, AnyNode: true}}, decode(organisedRules, "true"))
	require.Equal(t, []access.Credential{{Expires: 1}}, decode(3, "true"))
	require.Equal(t, []access.Credential{{Expires: 1}}, decode(3, `"text"`))
}
