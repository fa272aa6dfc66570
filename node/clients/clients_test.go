package clients

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apptest"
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
