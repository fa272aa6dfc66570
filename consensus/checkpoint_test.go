package consensus_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/fixture"
)

func TestCheckpointText(t *testing.T) {
	c := fixture.New()
	want := consensus.CheckpointOf([]consensus.Segment{c.Segment()})
	got, err := consensus.ParseCheckpoint(want.String())
	require.NoError(t, err)
	require.Equal(t, want, got)
	for _, bad := range []string{"", "1", "1:", "0" + want.String()[1:], "x" + want.String(), want.String()[:20], want.String() + "00", ":" + want.String()} {
		_, err := consensus.ParseCheckpoint(bad)
		require.ErrorIs(t, err, consensus.ErrInvalid, bad)
	}
}
