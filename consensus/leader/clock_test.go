package leader

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAgreed(t *testing.T) {
	const hour = 3_600_000
	at := func(ms int64) reading { return reading{ms, ms} }
	for name, c := range map[string]struct {
		clocks []reading
		n      int
		want   reading
	}{
		"alone":                            {[]reading{at(5)}, 1, at(5)},
		"two that differ":                  {[]reading{at(0), at(hour)}, 2, reading{0, hour}},
		"one of three is ahead":            {[]reading{at(hour), at(0), at(7)}, 2, reading{0, 7}},
		"one of three is behind":           {[]reading{at(0), at(-hour), at(7)}, 2, reading{0, 7}},
		"all three differ":                 {[]reading{at(0), at(hour), at(-2 * hour)}, 2, reading{0, hour}},
		"two of five are ahead":            {[]reading{at(hour), at(hour), at(0), at(7), at(3)}, 3, reading{0, 7}},
		"two of five are down, one is off": {[]reading{at(hour), at(0), at(7)}, 3, reading{0, hour}},
		"a slow way":                       {[]reading{at(0), {-50, 200}, at(hour)}, 2, reading{-50, 200}},
	} {
		got, ok := agreed(c.clocks, c.n)
		require.True(t, ok, name)
		require.Equal(t, c.want, got, name)
	}
	_, ok := agreed([]reading{at(0), at(0)}, 3)
	require.False(t, ok, "two clocks are no quorum of five members")
}

// TestAgreedBounds: with any minority of wrong clocks, the window holds a right clock. If a quorum
// of right clocks is heard, the window is no longer than their span.
func TestAgreedBounds(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 20_000 {
		members := 1 + rng.IntN(7)
		quorum := members/2 + 1
		wrong := rng.IntN(members - quorum + 1)
		heard := quorum + rng.IntN(members-quorum+1)
		var all []reading
		right := 0
		for i := range heard {
			slow := rng.Int64N(20)
			r := reading{-slow, rng.Int64N(20)} // the truth is 0
			if i < wrong {
				off := rng.Int64N(1000) - 500
				r = reading{off, off + slow}
			} else {
				right++
			}
			all = append(all, r)
		}
		span, ok := agreed(all, quorum)
		require.True(t, ok)
		require.LessOrEqual(t, span.earliest, int64(20), "%v of %v", span, all)
		require.GreaterOrEqual(t, span.latest, int64(-20), "%v of %v", span, all)
		if right >= quorum {
			require.LessOrEqual(t, span.latest-span.earliest, int64(40), "%v of %v", span, all)
		}
	}
}

// TestStamp: the log's time runs by the monotonic clock. Only the window of a quorum sets it, never
// this node's own wall clock.
func TestStamp(t *testing.T) {
	const wall, year = 1_700_000_000_000, 365 * 24 * time.Hour
	c := newClock()
	c.step(time.UnixMilli(wall), 0)
	c.entry(wall - 500)
	require.EqualValues(t, wall-500, c.stamp(reading{}, false), "no quorum is heard")
	window := reading{wall - 10, wall + 10}
	require.EqualValues(t, wall-10, c.stamp(window, true), "the log is behind")
	for _, jump := range []time.Duration{year, -year} {
		c.step(time.UnixMilli(wall).Add(jump), time.Second)
		require.EqualValues(t, wall+990, c.stamp(window, true))
	}
}
