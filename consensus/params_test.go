package consensus_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

// TestParams: parameters stay in force until a later segment changes them, or removes the
// application.
func TestParams(t *testing.T) {
	var segments []consensus.Segment
	for i, raw := range []string{`{"a":"1","b":"2"}`, ``, `{"b":"3"}`, `{"b":4}`, `removed`, `{"c":"5"}`} {
		seg := consensus.Segment{Epoch: consensus.Epoch(i + 1), Spec: consensus.Spec{Apps: map[string][]byte{"kv": []byte(raw), "other": []byte(`{"a":"9"}`)}}}
		if raw == "removed" {
			delete(seg.Spec.Apps, "kv")
		}
		segments = append(segments, seg)
	}
	for i, want := range []map[string]string{
		{"a": "1", "b": "2"}, {"a": "1", "b": "2"}, {"a": "1", "b": "3"}, {"a": "1", "b": "3"}, {}, {"c": "5"},
	} {
		require.Equal(t, want, consensus.Params(segments, "kv", consensus.Epoch(i+1)), "epoch %d", i+1)
	}
}

// TestEncodeParams: DecodeParams is the inverse. The tests of the ledger's parameters cover what it
// refuses.
func TestEncodeParams(t *testing.T) {
	require.Nil(t, consensus.EncodeParams(map[string]string{}))
	for _, params := range []map[string]string{{}, {"a": ""}, {"b": "<\"\n>", "a": "é"}} {
		got, err := consensus.DecodeParams(consensus.EncodeParams(params))
		require.NoError(t, err)
		require.Equal(t, params, got)
	}
}
