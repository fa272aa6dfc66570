package budget

import (
	"math/rand/v2"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/stretchr/testify/require"
)

// TestGreedySender checks invariant 2, that a sender gets its whole rate, and that From is exact.
func TestGreedySender(t *testing.T) {
	const rate, largest, seconds = 1000, 16_000, 3000
	greedy, other := common.Address{1}, common.Address{2}
	for _, period := range []uint64{0, 1, 2, 5, 100} {
		var m Meter
		r, rng, step := Rates{Sender: rate, Period: period}, rand.New(rand.NewPCG(period, 1)), max(period, 1)
		used, total := make([]uint64, seconds), uint64(0)
		for now := uint64(0); now < seconds; now += step {
			for m.OfSender(r, now, greedy).Left > 0 {
				gas := 1 + rng.Uint64N(largest)>>rng.UintN(8)
				m.Charge(greedy, now, gas)
				used[now], total = used[now]+gas, total+gas
			}
			from := m.OfSender(r, now, greedy).From
			require.Zero(t, m.OfSender(r, from-1, greedy).Left)
			require.Positive(t, m.OfSender(r, from, greedy).Left)
			require.Equal(t, rate*step, m.OfSender(r, now, other).Left)
			require.Equal(t, uint64(Unlimited), m.OfChain(r, now).Left)
			sum := uint64(0)
			for n := range min(now+1, Horizon) {
				sum += used[now-n]
				require.Less(t, sum, rate*(n+step)+largest)
			}
		}
		require.GreaterOrEqual(t, total, uint64(rate*seconds))
	}
}

func TestIdleSendersAreForgotten(t *testing.T) {
	var m Meter
	for now := range uint64(1000) {
		m.Charge(common.Address{byte(now), byte(now >> 8)}, now, 1)
	}
	require.LessOrEqual(t, len(m.senders), 2*Horizon)
	require.Len(t, m.chain.uses, Horizon)
}
