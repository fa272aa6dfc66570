package backlog

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// TestWhoWaits has four sessions: 1 and 2 are in the middle of a write, 3 commits, and 4 only reads.
func TestWhoWaits(t *testing.T) {
	for name, c := range map[string]struct {
		samples map[uint32]int
		copying bool // session 4
		pause   time.Duration
		want    [4]bool
	}{
		"one large transaction": {samples: map[uint32]int{101: 500, 102: 1, 99: 3}, want: [4]bool{true}},
		"a large commit":        {samples: map[uint32]int{103: 500}, want: [4]bool{2: true}},
		"a subtransaction":      {samples: map[uint32]int{104: 500}, want: [4]bool{true, true}},
		"VACUUM":                {samples: map[uint32]int{0: 500}},
		"COPY":                  {copying: true, want: [4]bool{3: true}},
		"long ago":              {samples: map[uint32]int{101: 500}, pause: 2 * memory},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := New()
				l.Flushed(100 << 20)
				for xid, n := range c.samples {
					for range n {
						l.Sample(xid)
					}
				}
				l.blame([][]string{{"1", "101", ""}, {"2", "102", "ClientRead"}, {"3", "103", "SyncRep"}})
				time.Sleep(c.pause)
				var waits [4]bool
				for i := range waits {
					go func() { waits[i] = true; l.Hold(t.Context(), i+1, i == 3 && c.copying); waits[i] = false }()
				}
				l.Shipped(96<<20, 1<<20, time.Second) // a slow log has a low bound
				synctest.Wait()
				require.Equal(t, c.want, waits)
				l.Shipped(96<<20, 1<<20, time.Millisecond)
				synctest.Wait()
				require.Zero(t, waits)
			})
		})
	}
}
