package ledger

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

func TestPace(t *testing.T) {
	const ms = time.Millisecond
	var p pace
	for i, b := range []struct {
		transactions  int
		latency, want time.Duration
	}{
		{1, 50 * ms, 0}, // a client that waits for each receipt
		{1, 2 * ms, 0},
		{2, 2 * ms, 2*ms + rest},  // load
		{3, 90 * ms, 2*ms + rest}, // one slow block
		{9, 40 * ms, 40*ms + rest},
		{900, time.Second, 40*ms + rest},
		{900, time.Second, consensus.MaxInterval},
		{1, ms, ms + rest}, // the load ends
		{0, ms, ms + rest},
		{1, ms, ms + rest},
		{1, ms, 0},
	} {
		p.observe(b.transactions, b.latency)
		require.Equal(t, b.want, time.Duration(p.interval.Load()), "block %d", i)
	}
}
