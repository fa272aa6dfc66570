package apply

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
)

// TestGrowthBy: a tick or a small write does not pay for the expiry of another author's keys.
func TestGrowthBy(t *testing.T) {
	b := apps.Batch{Commands: make([]apps.Command, 1)}
	b.SetMeters(apps.NoQuota)
	require.NoError(t, b.Commands[0].Meter.Charge(0, 5000))
	require.Zero(t, growthBy(nil, 1<<20))
	require.EqualValues(t, 5000, growthBy(b.Commands, 1<<20))
	require.EqualValues(t, 100, growthBy(b.Commands, 100))
}
