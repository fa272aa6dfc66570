package hosted_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/hosted"
	"ledgerd/consensus/hosted/hostedtest"
	"ledgerd/test/testenv"
)

// once returns an intercept that performs the first put by a function.
func once(put func(do func() error) error) func(string, func() error) error {
	var used atomic.Bool
	return func(request string, do func() error) error {
		if request == "Put" && !used.Swap(true) {
			return put(do)
		}
		return do()
	}
}

func TestOneMemberIsEnough(t *testing.T) {
	bubble(t, 3, func(r *rig) {
		r.Append(1, 3)
		time.Sleep(time.Second)
		r.Append(3, 1)
		require.EqualValues(r, 1, r.Loglet(3).Status().Leader, "the member does not forward to the last writer")

		r.Crash(1)
		r.Wipe(2)
		begun := time.Now()
		r.Append(3, 1)
		require.Less(r, time.Since(begun), 500*time.Millisecond)

		r.Stop(3)
		r.Start(2)
		r.Append(2, 1)
		r.Start(1)
		r.agree(6)
	})
}

// TestWriterHangs: the writer reports to its peers, but its put does not end.
func TestWriterHangs(t *testing.T) {
	bubble(t, 2, func(r *rig) {
		r.Append(1, 1)
		time.Sleep(time.Second)
		r.with(once(func(do func() error) error { time.Sleep(4 * time.Second); return do() }))
		begun := time.Now()
		r.Append(2, 1)
		require.Less(r, time.Since(begun), 500*time.Millisecond)
		time.Sleep(5 * time.Second)
		r.agree(2)
	})
}

func TestPutWithUnknownFate(t *testing.T) {
	broken := errors.New("no answer")
	run(t, "stored", 1, func(r *rig) {
		r.Append(1, 1)
		r.with(once(func(do func() error) error { return errors.Join(do(), broken) }))
		r.Append(1, 2)
		r.agree(3)
	})
	run(t, "stored just before the next put", 1, func(r *rig) {
		r.Append(1, 1)
		r.with(once(func(late func() error) error {
			r.with(once(func(do func() error) error { assert.NoError(r, late()); return do() }))
			return broken
		}))
		r.Append(1, 2)
		r.agree(3)
	})
}

func TestLargestRecords(t *testing.T) {
	bubble(t, 2, func(r *rig) {
		var appending sync.WaitGroup
		for i := range 12 {
			appending.Go(func() {
				record := r.Record()
				record.Payload = make([]byte, []int{consensus.MaxRecordBytes - 100, 1<<20 - 1000, 10}[i%3])
				_, err := r.Try(uint64(1+i%2), record, time.Minute)
				assert.NoError(r, err)
			})
		}
		appending.Wait()
		r.agree(12)
	})
}

func TestWrongClock(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for name, ahead := range map[string]time.Duration{"ahead": year, "behind": -year} {
		run(t, name, 2, func(r *rig) {
			r.Append(1, 1)
			time.Sleep(time.Minute)
			r.ahead[1].Store(int64(ahead))
			r.Append(1, 1)
			require.WithinDuration(r, time.Now(), time.UnixMilli(int64(r.Entries(1)[1].UnixMilli)), 2*time.Second)
			time.Sleep(time.Second)
			require.Regexp(r, "this node's clock is 8760h.* "+name, r.Loglet(1).Status().Warning)
		})
	}
	for _, members := range []int{1, 2} {
		bubble(t, members, func(r *rig) {
			r.Append(1, 1)
			require.WithinDuration(r, time.Now(), time.UnixMilli(int64(r.Entries(1)[0].UnixMilli)), time.Second)
		}, func(r *rig) { r.host.Now = func() time.Time { return time.Now().Add(year) } })
	}
}

// TestBadFrames tests invariant 2.
func TestBadFrames(t *testing.T) {
	testenv.NotShort(t)
	const bad = 3
	flip := func(at int) func(*rig, [][]byte) []byte {
		return func(_ *rig, frames [][]byte) []byte {
			frame := bytes.Clone(frames[bad])
			frame[(at+len(frame))%len(frame)] ^= 1
			return frame
		}
	}
	for name, c := range map[string]struct {
		forge   func(r *rig, frames [][]byte) []byte
		problem string
	}{
		"empty":            {func(*rig, [][]byte) []byte { return []byte{} }, "frame 3 has 0 bytes"},
		"too large":        {func(*rig, [][]byte) []byte { return make([]byte, hosted.MaxFrameBytes+1) }, "frame 3 has 4194305 bytes"},
		"cut off":          {func(_ *rig, f [][]byte) []byte { return f[bad][:len(f[bad])-1] }, "frame 3 is damaged"},
		"unsigned":         {func(_ *rig, f [][]byte) []byte { return slices.Concat(f[bad][:len(f[bad])-64], make([]byte, 64)) }, "frame 3 is damaged"},
		"another version":  {flip(0), "frame 3 has the version 0"},
		"flipped header":   {flip(30), "frame 3 is damaged"},
		"flipped payload":  {flip(-65), "frame 3 is damaged"},
		"another position": {func(_ *rig, f [][]byte) []byte { return f[bad-1] }, "frame 3 was written for the position 2"},
		"deleted":          {func(*rig, [][]byte) []byte { return nil }, "frame 3 is missing"},
		"another network":  {func(r *rig, _ [][]byte) []byte { return frameOf(r.T, 2, bad) }, "no member has signed it for this epoch and network"},
		"another history":  {func(r *rig, _ [][]byte) []byte { time.Sleep(time.Second); return frameOf(r.T, 1, bad) }, "frame 3 belongs to another history"},
	} {
		run(t, name, 1, func(r *rig) {
			r.Append(1, 6)
			want := r.Entries(1)
			r.Wipe(1)
			var frames [][]byte
			r.edit(func(s *hostedtest.Stored) { frames = slices.Clone(s.Frames) })
			forged := c.forge(r, frames)
			r.edit(func(s *hostedtest.Stored) { s.Frames[bad] = forged })
			r.Start(1)
			r.refuses(1, c.problem)
			require.Equal(r, want[:bad], r.Entries(1))

			r.edit(func(s *hostedtest.Stored) { s.Frames[bad] = frames[bad] })
			r.Append(1, 1)
			require.Equal(r, want, r.Entries(1)[:len(want)])
		})
	}
}

// frameOf returns a frame that the same member has written in a new network.
func frameOf(t *testing.T, network byte, position int) (frame []byte) {
	other := newRig(t, 1, network)
	other.Append(1, position+1)
	other.edit(func(s *hostedtest.Stored) { frame = s.Frames[position] })
	return frame
}

// TestHostLosesFrames tests invariants 4 and 5.
func TestHostLosesFrames(t *testing.T) {
	const lost = "the backing store has lost frames"
	lose := func(r *rig, keep int) {
		r.edit(func(s *hostedtest.Stored) { s.Frames = s.Frames[:keep] })
		r.host.Restart(func(map[string]*hostedtest.Stored) {})
	}
	run(t, "the member syncs at once", 1, func(r *rig) {
		r.Append(1, 1)
		time.Sleep(2 * time.Second)
		r.Append(1, 5)
		lose(r, 3)
		time.Sleep(300 * time.Millisecond)
		r.Crash(1)
		r.Start(1)
		require.Len(r, r.Entries(1), 6)
		r.refuses(1, lost)
	})
	run(t, "a peer learns of the loss", 2, func(r *rig) {
		r.Append(1, 3)
		r.agree(3)
		r.Stop(2)
		r.Append(1, 3)
		lose(r, 3)
		r.Start(2)
		time.Sleep(time.Second)
		r.refuses(1, lost)
		r.refuses(2, lost)
		require.Equal(r, r.Entries(1), r.Entries(2))
	})
	run(t, "a peer has written another history", 2, func(r *rig) {
		r.Append(1, 3)
		r.agree(3)
		r.Stop(2)
		r.Append(1, 3)
		r.Stop(1)
		lose(r, 3)
		r.Start(2)
		r.Append(2, 5)
		r.Start(1)
		time.Sleep(time.Second)
		r.refuses(1, "another history")
		r.refuses(2, "node1 has applied another history")
	})
	for name, wipe := range map[string]bool{"an emptied backing store": false, "an emptied backing store and an empty disk": true} {
		run(t, name, 1, func(r *rig) {
			r.Append(1, 3)
			if r.Stop(1); wipe {
				r.Wipe(1)
			}
			r.host.Restart(func(all map[string]*hostedtest.Stored) { clear(all) })
			r.Start(1)
			r.refuses(1, lost)
		})
	}
}

// TestSurveyUnderReads tests that invariant 4 holds while consistent reads never pause.
func TestSurveyUnderReads(t *testing.T) {
	bubble(t, 1, func(r *rig) {
		r.Append(1, 3)
		var surveyed atomic.Bool
		r.with(func(request string, do func() error) error {
			surveyed.CompareAndSwap(false, request == "Now")
			time.Sleep(70 * time.Millisecond)
			return do()
		})
		ctx, cancel := context.WithTimeout(r.Context(), 15*time.Second)
		defer cancel()
		var readers sync.WaitGroup
		for ; ctx.Err() == nil; time.Sleep(30 * time.Millisecond) {
			readers.Go(func() { _, _ = r.Loglet(1).Tail(ctx, consensus.Consistent) })
		}
		readers.Wait()
		require.True(r, surveyed.Load())
	})
}

func TestIntervalBoundsRequests(t *testing.T) {
	bubble(t, 1, func(r *rig) {
		r.Append(1, 1)
		var puts, reads atomic.Int64
		r.with(func(request string, do func() error) error {
			if counter := map[string]*atomic.Int64{"Put": &puts, "Bounds": &reads}[request]; counter != nil {
				counter.Add(1)
			}
			time.Sleep(time.Millisecond)
			return do()
		})
		for begun := time.Now(); time.Since(begun) < time.Second; {
			r.Append(1, 1)
		}
		for begun := time.Now(); time.Since(begun) < time.Second; {
			_, err := r.Loglet(1).Tail(r.Context(), consensus.Consistent)
			require.NoError(r, err)
		}
		require.InDelta(r, 10, puts.Load(), 3)
		require.InDelta(r, 10, reads.Load(), 3)
	}, func(r *rig) { r.Spec.Params["interval"] = "100ms" })
}

func TestHostIsAway(t *testing.T) {
	bubble(t, 1, func(r *rig) {
		r.Append(1, 3)
		r.Stop(1)
		r.with(func(string, func() error) error { return errors.New("connection refused") })
		r.Start(1)
		require.Len(r, r.Entries(1), 3)
		r.refuses(1, "memory at here: connection refused")
		r.with(nil)
		r.Append(1, 1)
	})
}

// TestTrim tests invariant 6.
func TestTrim(t *testing.T) {
	run(t, "one member trims nothing", 1, func(r *rig) {
		r.Append(1, 10)
		time.Sleep(time.Minute)
		require.Zero(r, r.bounds().First)
	})
	run(t, "a majority holds the entries", 3, func(r *rig) {
		r.Stop(2)
		r.Stop(3)
		r.Append(1, 10)
		time.Sleep(time.Minute)
		require.Zero(r, r.bounds().First)

		r.Start(2)
		time.Sleep(time.Minute)
		require.EqualValues(r, 9, r.bounds().First.Position)
		r.Wipe(1)
		r.Crash(2)
		r.Start(3)
		r.refuses(3, "only other members have them")

		r.Start(2)
		r.Append(3, 1)
		r.Start(1)
		r.agree(int(r.Loglet(3).Status().Tail))
		require.GreaterOrEqual(r, len(r.Entries(1)), 11)
	})
	run(t, "the peers have trimmed too", 3, func(r *rig) {
		r.Stop(3)
		r.Append(1, 10)
		time.Sleep(time.Minute)
		for _, id := range r.Running() {
			require.NoError(r, r.Store(id).Trim(5))
		}
		r.Start(3)
		time.Sleep(2 * time.Second)
		for range 50 { // a node asks for a snapshot only if this state lasts
			time.Sleep(100 * time.Millisecond)
			require.Equal(r, consensus.StateTrimmed, r.Loglet(3).Status().State)
		}
	})
	run(t, "a writer is paused across a trim", 3, func(r *rig) {
		r.Append(1, 1)
		r.Cut(1)
		r.with(once(func(do func() error) error { time.Sleep(30 * time.Second); return do() }))
		var paused sync.WaitGroup
		defer paused.Wait()
		paused.Go(func() {
			record := r.Record()
			offset, err := r.Try(1, record, time.Minute)
			if assert.NoError(r, err) && assert.EqualValues(r, 6, offset) {
				assert.Equal(r, record, r.Entries(1)[offset].Record)
			}
		})
		time.Sleep(time.Second)
		r.Append(2, 5)
		time.Sleep(25 * time.Second)
		require.EqualValues(r, 5, r.bounds().First.Position)
		time.Sleep(10 * time.Second)
		r.Heal()
		paused.Wait()
		r.agree(7)
	})
}
