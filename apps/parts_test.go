package apps

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

// TestDecodeRequest: nothing in a request is silently dropped or changed.
func TestDecodeRequest(t *testing.T) {
	type operation struct {
		Value   string
		Version int
	}
	var got []operation
	require.NoError(t, DecodeRequest([]byte(`[{"value":"é","VERSION":7}]`), &got))
	require.Equal(t, []operation{{"é", 7}}, got)
	for request, want := range map[string]string{
		`[{"revision":7}]`:              "unknown field",
		`[{"version":7,"version":-1}]`:  "duplicate",
		`[{"version":7,"Version":-1}]`:  "duplicate",
		`[{"value":"\ud800"}]`:          "surrogate",
		`[{"value":"` + "\xff" + `"}]`:  "UTF-8",
		`[{"value":"1"}] [{"value":2}]`: "after top-level value",
	} {
		err := DecodeRequest([]byte(request), new([]operation))
		require.ErrorIs(t, err, consensus.ErrInvalid, request)
		require.ErrorContains(t, err, want, request)
	}
}
