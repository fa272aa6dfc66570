package index

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestLatencyBuckets: each latency lies in its bucket.
func TestLatencyBuckets(t *testing.T) {
	for _, d := range []time.Duration{0, time.Microsecond, 500 * time.Microsecond, 501 * time.Microsecond, time.Millisecond, 20 * time.Millisecond, time.Second, time.Minute, time.Hour} {
		i := latencyBucket(d)
		require.True(t, i == 34 || d <= latencyBound(i)+1, "%v", d)
		require.True(t, i == 0 || d > latencyBound(i-1)-1, "%v", d)
	}
}
