package hosted_test

import (
	"errors"
	"math"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus/hosted"
	"ledgerd/consensus/hosted/hostedtest"
)

// TestFullHostGetsFewPuts: a full host passes every survey, and refuses only the puts.
func TestFullHostGetsFewPuts(t *testing.T) {
	bubble(t, 1, func(r *rig) {
		r.Append(1, 1)
		var puts atomic.Int64
		r.with(func(request string, do func() error) error {
			if request == "Put" && puts.Add(1) < 100 {
				return errors.New("no space")
			}
			return do()
		})
		r.refuses(1, "no space")
		r.with(nil)
		r.Append(1, 1)
		require.Empty(r, r.Loglet(1).Status().Problem)
	})
}

// TestTakenWithoutAFrame: the server that judges the puts has a frame that the server for reads lacks.
func TestTakenWithoutAFrame(t *testing.T) {
	// takes refuses the puts for a while, and counts the requests.
	takes := func(r *rig, while time.Duration) (puts, dials *atomic.Int64) {
		r.Append(1, 1)
		puts, dials = new(atomic.Int64), new(atomic.Int64)
		end := time.Now().Add(while)
		r.with(func(request string, do func() error) error {
			if request == "Dial" {
				dials.Add(1)
			} else if request == "Put" && time.Now().Before(end) {
				puts.Add(1)
				time.Sleep(100 * time.Millisecond)
				return hosted.ErrTaken
			}
			return do()
		})
		return puts, dials
	}
	for _, members := range []int{1, 3} {
		run(t, "for long", members, func(r *rig) {
			puts, dials := takes(r, time.Hour)
			r.refuses(1, "its position is taken, but no frame can be read there")
			require.Positive(r, dials.Load(), "the member looks for a better server")
			require.Less(r, puts.Load(), int64(150), "the member pauses between its attempts")
			r.with(nil)
			r.Append(1, 1)
			require.Empty(r, r.Loglet(1).Status().Problem)
		})
	}
	run(t, "while another put is under way", 1, func(r *rig) {
		_, dials := takes(r, 4*time.Second)
		r.Append(1, 1)
		require.Zero(r, dials.Load())
	})
}

// TestFailedTrimWaits: each failure ends the connection, so a trim that is long overdue must not be tried again at once.
func TestFailedTrimWaits(t *testing.T) {
	bubble(t, 2, func(r *rig) {
		var trims atomic.Int64
		r.with(func(request string, do func() error) error {
			if request == "Trim" {
				trims.Add(1)
				return errors.New("no deletes today")
			}
			return do()
		})
		for range 12 {
			record := r.Record()
			record.Payload = make([]byte, 1<<20)
			_, err := r.Try(1, record, time.Minute)
			require.NoError(r, err)
		}
		for range 100 {
			r.Append(1, 1)
			time.Sleep(200 * time.Millisecond)
		}
		require.InDelta(r, 4, trims.Load(), 3)
		require.Contains(r, r.Loglet(1).Status().Warning, "the backing store cannot delete old frames: no deletes today")
		r.with(nil)
		time.Sleep(time.Minute)
		require.Positive(r, r.bounds().First.Position)
		require.Empty(r, r.Loglet(1).Status().Warning+r.Loglet(2).Status().Warning)
	})
}

// TestInterruptedTrimIsFinished: a trim moves Bounds.First before it deletes. If the backing store is full, no
// further frame calls for another trim.
func TestInterruptedTrimIsFinished(t *testing.T) {
	for name, c := range map[string]struct {
		members  int
		restarts bool
	}{"by the same process": {2, false}, "after a restart": {2, true}, "by a single member": {1, true}} {
		run(t, name, c.members, func(r *rig) {
			r.backedUp.Store(math.MaxUint32)
			r.Append(1, 5)
			var trims, dials atomic.Int64
			var room atomic.Bool
			r.with(func(request string, do func() error) error {
				switch {
				case request == "Put" && trims.Load() > 0 && !room.Load():
					return errors.New("no space")
				case request == "Dial":
					dials.Add(1)
					return do()
				case request != "Trim":
					return do()
				case trims.Add(1) == 1:
					return errors.Join(do(), errors.New("the connection broke before the deletes"))
				}
				// The deletes take longer than any pause between two connections, and need theirs to the end.
				before := dials.Load()
				time.Sleep(3 * time.Second)
				room.Store(dials.Load() == before)
				return do()
			})
			for trims.Load() == 0 {
				time.Sleep(100 * time.Millisecond)
			}
			require.Equal(r, r.bounds().Next-1, r.bounds().First.Position)
			if c.restarts {
				r.Stop(r.IDs()...)
				r.Start(r.IDs()...)
			}
			r.Append(1, 1)
			time.Sleep(time.Minute)
			done := trims.Load()
			time.Sleep(time.Minute)
			require.Equal(r, done, trims.Load(), "an idle member does not trim again")
		})
	}
}

// TestDamagedFirstDeletesNothing: a single member without a backup must keep all frames.
func TestDamagedFirstDeletesNothing(t *testing.T) {
	bubble(t, 1, func(r *rig) {
		for range 12 {
			r.Append(1, 1)
		}
		r.edit(func(s *hostedtest.Stored) { s.First.Position = 8 })
		r.with(func(request string, do func() error) error {
			assert.NotEqual(r, "Trim", request)
			return do()
		})
		time.Sleep(time.Minute)
		r.Append(1, 1)
	})
}

// TestHangingTrims: each trim runs into its timeout, and the next one is due before the member has connected again.
func TestHangingTrims(t *testing.T) {
	hang := func(r *rig, full *atomic.Bool, dial time.Duration) {
		r.backedUp.Store(math.MaxUint32)
		r.with(func(request string, do func() error) error {
			switch {
			case request == "Put" && full.Load():
				return errors.New("no space")
			case request == "Dial":
				time.Sleep(dial)
			case request == "Trim":
				time.Sleep(5 * time.Second)
				return errors.New("the deletes hang")
			}
			return do()
		})
		for range 5 {
			r.Append(1, 1)
		}
	}
	run(t, "puts go on", 1, func(r *rig) {
		var full atomic.Bool
		hang(r, &full, 6*time.Second)
		full.Store(true)
		_, err := r.Try(1, r.Record(), 30*time.Second)
		require.Error(r, err)
		full.Store(false)
		r.Append(1, 1)
	})
	run(t, "the warning stays while the writer changes", 2, func(r *rig) {
		hang(r, new(atomic.Bool), time.Second)
		for i := range 300 {
			r.Append(1+uint64(i%2), 1)
			if time.Sleep(200 * time.Millisecond); i > 100 {
				require.Contains(r, r.Loglet(1).Status().Warning+r.Loglet(2).Status().Warning, "the deletes hang")
			}
		}
		r.with(nil)
		time.Sleep(2 * time.Minute)
		require.Empty(r, r.Loglet(1).Status().Warning+r.Loglet(2).Status().Warning)
	})
}
