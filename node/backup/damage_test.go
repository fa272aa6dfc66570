package backup

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/hosted/s3"
	"ledgerd/test/testenv"
)

// day is a short ScrubPeriod, because the idle log costs real time.
const day = 4 * time.Minute

// flip changes a bit of an object. A negative offset counts from the end.
func (w *world) flip(name string, offset int) {
	w.with(func() {
		data := slices.Clone(w.objects[name])
		data[(offset+len(data))%len(data)] ^= 2
		w.objects[name] = data
	})
}

func (t *Timeline) chunkName(i int) string { return t.backup.chunkObject(&t.whole[i]).name }

// restore reads what a restore to the end reads. It returns the end, and the objects that it went around.
func (w *world) restore() (end consensus.LSN, skipped []error, err error) {
	ctx, b := w.t.Context(), w.backup()
	b.Skipped = func(err error) { skipped = append(skipped, err) }
	require.NoError(w.t, b.find(ctx, ""))
	timeline, err := b.Timeline(ctx, nil)
	require.NoError(w.t, err)
	p, err := timeline.Last(ctx)
	if err != nil {
		return 0, skipped, err
	}
	f, p, err := p.Snapshot(ctx, filepath.Join(w.t.TempDir(), "snapshot"), func(uint64, uint64) {})
	if err != nil {
		return 0, skipped, err
	}
	defer f.Close()
	end = f.LSN
	err = p.Entries(ctx, func(entries []consensus.Entry) error {
		require.Equal(w.t, end+1, entries[0].LSN)
		end = entries[len(entries)-1].LSN
		return nil
	})
	return end, skipped, err
}

// proves checks a writer's figures, and that a restore agrees.
func (w *world) proves(writer *Writer, last consensus.LSN, damaged int) {
	w.t.Helper()
	_, _, err := writer.status()
	require.NoError(w.t, err)
	require.Equal(w.t, last, writer.Health().Proven)
	require.EqualValues(w.t, damaged, writer.Health().Damaged)
	end, _, err := w.restore()
	require.NoError(w.t, err)
	require.Equal(w.t, last, end)
}

// TestRotIsRepaired: a running writer finds a changed bit in a chunk and in the genesis.
func TestRotIsRepaired(t *testing.T) {
	for name, c := range map[string]struct {
		offset            int
		locked, encrypted bool
	}{"content": {offset: -1}, "version": {offset: 15}, "locked": {offset: -1, locked: true}, "header of age": {offset: 24, encrypted: true}} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				if w.locked = c.locked; c.encrypted {
					w.keyFile, _ = newKey(t)
				}
				writer, _ := w.writer(0, func(o *WriterOptions) { o.Retention.addOnly, o.ScrubPeriod = c.locked, day })
				last := w.write(time.Minute, 10*time.Second)
				w.proves(writer, last, 0)
				timeline, _ := w.sound()
				genesis := networksDir + "/" + w.genesis.ID.String()
				w.flip(timeline.chunkName(3), c.offset)
				w.flip(genesis, c.offset)
				_, _, err := w.restore()
				require.ErrorContains(t, err, timeline.chunkName(3))

				time.Sleep(day + listEvery)
				w.flip(copyName(genesis, 1), c.offset)
				w.proves(writer, last, 0)
				w.sound()
			})
		})
	}
}

func TestProofFallsAndRises(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		writer, _ := w.writer(0)
		last := w.write(time.Minute, 10*time.Second)
		timeline, _ := w.sound()
		w.with(func() { w.full = true })
		w.flip(timeline.chunkName(3), -1)
		_, err := writer.Read(t.Context(), timeline.whole[3].first)
		require.ErrorIs(t, err, ErrBad)
		time.Sleep(time.Minute)
		require.Equal(t, timeline.whole[2].last.LSN, writer.Health().Proven)
		require.EqualValues(t, 1, writer.Health().Damaged)

		w.with(func() { w.full = false })
		time.Sleep(listEvery)
		w.proves(writer, last, 0)
	})
}

// TestLostWritesProveNothing: the place acknowledges objects, and stores none.
func TestLostWritesProveNothing(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		writer, _ := w.writer(0)
		last := w.write(time.Minute, 10*time.Second)
		w.with(func() { w.forgets = true })
		w.write(time.Minute, 10*time.Second)
		require.Equal(t, last, writer.Health().Proven)
		require.True(t, writer.Health().Failing)
	})
}

// TestBrokenSegment: a restore refuses, because the segment may be the newest one.
func TestBrokenSegment(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		writer, _ := w.writer(0)
		w.write(time.Minute, 10*time.Second)
		require.NoError(t, w.put(t.Context(), writer.backup.name("2-00", leafSegment), []byte("junk"), false))
		time.Sleep(listEvery)
		_, err := w.backup().Timeline(t.Context(), nil)
		require.ErrorIs(t, err, ErrBad)
		require.Zero(t, writer.Health().Proven)
	})
}

// TestUnreadableObject: a place with checksums fails the read of a damaged object. That is damage like any other,
// also for a writer that has never read the backup.
func TestUnreadableObject(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		addOnly := func(o *WriterOptions) { o.Retention.addOnly = true }
		_, stop := w.writer(0, addOnly)
		last := w.write(8*time.Minute, time.Minute)
		stop()
		timeline, _ := w.sound()
		for _, w.denied = range []string{networksDir + "/" + w.genesis.ID.String(), timeline.backup.partObject(timeline.snapshots[1], 1).name} {
			end, _, err := w.restore()
			require.NoError(t, err)
			require.Equal(t, last, end)
		}
		writer, stop := w.writer(0, addOnly)
		time.Sleep(time.Minute)
		last = w.write(time.Minute, 10*time.Second)
		w.proves(writer, last, 1)
		stop()

		timeline, err := w.backup().Timeline(t.Context(), nil)
		require.NoError(t, err)
		w.denied = timeline.chunkName(len(timeline.whole) - 2)
		_, _, err = w.restore()
		require.ErrorContains(t, err, "although other objects can")
		writer, _ = w.writer(0, addOnly)
		time.Sleep(time.Minute)
		w.proves(writer, last, 0)
	})
}

// TestPassingFailure: throttling is no damage, and a snapshot that is unreadable for a while is not deleted.
func TestPassingFailure(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		_, stop := w.writer(0)
		last := w.write(8*time.Minute, time.Minute)
		stop()
		timeline, _ := w.sound()
		w.denied, w.denial = timeline.backup.partObject(timeline.snapshots[1], 1).name, s3.ErrBusy
		_, skipped, err := w.restore()
		require.ErrorIs(t, err, s3.ErrBusy)
		require.Empty(t, skipped)

		w.denial = nil
		writer, _ := w.writer(0)
		time.Sleep(2 * time.Minute)
		w.proves(writer, last, 1)
		w.with(func() { w.denied = "" })
		time.Sleep(listEvery + time.Minute)
		w.proves(writer, last, 0)
		after, _ := w.sound()
		require.Contains(t, after.snapshots, timeline.snapshots[1])
	})
}

// TestTimeWithinAJump: the log's time does not say which of the entries after a jump were written before the target.
func TestTimeWithinAJump(t *testing.T) {
	var timeline *Timeline
	inWorld(t, func(t *testing.T, w *world) {
		_, stop := w.writer(0)
		w.write(20*time.Second, 10*time.Second)
		time.Sleep(3 * time.Minute)
		w.write(20*time.Second, 10*time.Second)
		stop()
		timeline, _ = w.sound()
	})
	synctest.Test(t, func(t *testing.T) { // its clock begins anew
		time.Sleep(time.Minute)
		_, err := timeline.AtTime(t.Context(), time.Now())
		require.ErrorContains(t, err, "the log's time jumps")
		time.Sleep(time.Hour)
		_, err = timeline.AtTime(t.Context(), time.Now().Add(-time.Hour))
		require.NoError(t, err)
	})
}

// trimmedLog lacks the entries up to an LSN.
type trimmedLog struct {
	Log
	upTo consensus.LSN
}

func (l trimmedLog) Trimmed() consensus.LSN { return l.upTo }

func (l trimmedLog) DigestAt(ctx context.Context, lsn consensus.LSN) (consensus.Digest, error) {
	if lsn < l.upTo {
		return consensus.Digest{}, consensus.ErrTrimmed
	}
	return l.Log.DigestAt(ctx, lsn)
}

func TestSnapshotBridgesWhatTheLogLacks(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		_, stop := w.writer(0)
		last := w.write(time.Minute, 10*time.Second)
		stop()
		timeline, _ := w.sound()
		w.flip(timeline.chunkName(3), -1)
		w.trimmed = last
		writer, _ := w.writer(0)
		time.Sleep(time.Minute)
		w.proves(writer, last, 1)

		timeline, err := w.backup().Timeline(t.Context(), nil)
		require.NoError(t, err)
		require.NoError(t, w.remove(t.Context(), []string{timeline.chunkName(3)}))
		time.Sleep(2 * listEvery)
		w.proves(writer, last, 1) // the gap remains
	})
}

func TestDamagedSnapshot(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		_, stop := w.writer(0)
		last := w.write(8*time.Minute, time.Minute)
		stop()
		timeline, _ := w.sound()
		require.Len(t, timeline.snapshots, 2)
		w.flip(timeline.backup.partObject(timeline.snapshots[1], 1).name, -1)
		end, skipped, err := w.restore()
		require.NoError(t, err)
		require.Equal(t, last, end)
		require.ErrorContains(t, errors.Join(skipped...), "using the older snapshot")

		writer, _ := w.writer(0)
		time.Sleep(time.Minute)
		w.proves(writer, last, 0)
		timeline, _ = w.sound()
		require.Len(t, timeline.snapshots, 2)
	})
}

func TestRestoreGoesAroundOrRefuses(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		ctx := t.Context()
		writer, stop := w.writer(0)
		last := w.write(time.Minute, 10*time.Second)
		stop()
		timeline, _ := w.sound()
		_, err := timeline.AtTime(ctx, time.Now())
		require.ErrorIs(t, err, ErrRange, "the backup ends before that time")

		all, err := writer.readLog(ctx, 1, last+1, chunkBytes)
		require.NoError(t, err)
		merged, err := writer.putRun(ctx, timeline.tip.dir, all)
		require.NoError(t, err)
		name := writer.backup.chunkObject(&merged).name
		w.flip(name, -1)
		junk := writer.backup.chunkObject(&chunk{dir: merged.dir, first: last, last: Position{LSN: last}}).name
		require.NoError(t, w.put(ctx, junk, []byte("its name contradicts the log"), false))
		end, skipped, err := w.restore()
		require.NoError(t, err)
		require.Equal(t, last, end)
		require.ErrorContains(t, errors.Join(skipped...), name)

		require.NoError(t, w.remove(ctx, []string{name, junk, timeline.chunkName(3)}))
		timeline, err = w.backup().Timeline(ctx, nil)
		require.NoError(t, err)
		_, err = timeline.Last(ctx)
		require.ErrorIs(t, err, ErrBad, "before anything is fetched or signed")
		require.ErrorContains(t, err, "--until 3")
		_, err = timeline.AtLSN(ctx, 3)
		require.NoError(t, err)
	})
}

// TestLockedPlace: the second writer learns from the place that it may only add.
func TestLockedPlace(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.locked = true
		first, _ := w.writer(time.Minute, func(o *WriterOptions) { o.Retention.addOnly = true })
		time.Sleep(400 * time.Millisecond)
		second, _ := w.writer(time.Minute)
		last := w.write((mergeEvery+20)*3*time.Second, 3*time.Second)
		w.proves(first, last, 0)
		w.proves(second, last, 0)
		w.with(func() { require.Zero(t, w.refused) })
	})
}

// TestScrubbingIsBounded: the rate holds, and a restart neither reads all objects again nor begins anew.
func TestScrubbingIsBounded(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const perDay = 8
		dir := t.TempDir()
		slow := func(o *WriterOptions) { o.Dir, o.ScrubBytes, o.ScrubPeriod = dir, perDay*requestBytes, day }
		_, stop := w.writer(0, slow)
		last := w.write(4*time.Minute, 4*time.Second)
		stop()
		time.Sleep(2 * day)
		reads := make(map[string]int)
		w.beforeGet = func(name string) {
			if !strings.Contains(name, networksDir) {
				w.with(func() { reads[name]++ })
			}
		}
		for range 2 {
			writer, stop := w.writer(0, slow)
			time.Sleep(day / 4)
			stop()
			require.Equal(t, last, writer.Health().Proven)
		}
		require.InDelta(t, 2*(perDay+perDay/4), len(reads), 2)
		require.Equal(t, 1, slices.Max(slices.Collect(maps.Values(reads))))
	})
}

func TestRetentionBelongsToThePlace(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		_, stop := w.writer(time.Hour)
		w.write(2*time.Minute, time.Minute)
		stop()
		_, before := w.sound()
		writer, _ := w.writer(time.Second)
		w.write(40*time.Minute, time.Minute)
		_, after := w.sound()
		require.Equal(t, before.From, after.From)

		require.NoError(t, w.backup().SetRetention(t.Context(), writer.opts.Key, Retention{retain: time.Second, keep: 5}))
		w.write(10*time.Minute, time.Minute)
		timeline, _ := w.sound()
		require.Len(t, timeline.snapshots, 5)
	})
}

// TestClockJumps: the node's clock and the log's time both jump by twice the retention.
func TestClockJumps(t *testing.T) {
	testenv.NotShort(t)
	inWorld(t, func(t *testing.T, w *world) {
		_, stop := w.writer(30 * time.Minute)
		w.write(20*time.Minute, time.Minute)
		stop()
		_, before := w.sound()
		time.Sleep(time.Hour)
		w.writer(30 * time.Minute)
		w.write(7*time.Minute, time.Minute)
		_, after := w.sound()
		require.Equal(t, before.From, after.From)
		w.write(40*time.Minute, time.Minute)
		_, after = w.sound()
		require.Greater(t, after.From.LSN, before.To.LSN, "the retention has stopped")
	})
}

// TestVerifyBesideRetention: the retention deletes all listed objects before the nth read of Verify.
func TestVerifyBesideRetention(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		_, stop := w.writer(time.Minute)
		var states []map[string][]byte
		for _, minutes := range []time.Duration{12, 5, 20} {
			w.write(minutes*time.Minute, time.Minute)
			w.with(func() { states = append(states, maps.Clone(w.objects)) })
		}
		stop()
		for _, later := range states[1:] {
			for nth := range int64(len(states[0])) {
				var reads atomic.Int64
				w.objects, w.beforeGet = states[0], func(string) {
					if reads.Add(1) > nth {
						w.objects = later
					}
				}
				w.sound()
			}
		}
	})
}

// TestProve: a trusted digest fixes the entries before it, as far back as the backup has them without a gap.
func TestProve(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		_, stop := w.writer(0)
		w.write(30*time.Minute, time.Minute)
		stop()
		timeline, span := w.sound()
		end := span.To
		p, err := w.backup().Prove(t.Context(), end.LSN, end.Digest)
		require.NoError(t, err)
		require.Equal(t, &Proven{From: timeline.whole[0].first, To: end.LSN}, p)

		_, err = w.backup().Prove(t.Context(), end.LSN-1, end.Digest)
		require.ErrorContains(t, err, "ANOTHER HISTORY")
		_, err = w.backup().Prove(t.Context(), end.LSN+1, end.Digest)
		require.ErrorContains(t, err, "has no entry at lsn")

		gone := timeline.whole[len(timeline.whole)-2]
		w.with(func() {
			maps.DeleteFunc(w.objects, func(name string, _ []byte) bool { return strings.HasSuffix(name, gone.leaf()) })
		})
		p, err = w.backup().Prove(t.Context(), end.LSN, end.Digest)
		require.NoError(t, err)
		require.Equal(t, gone.end.LSN+1, p.From)
	})
}
