package backup

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/hosted/s3"
	"ledgerd/consensus/local"
	"ledgerd/consensus/network"
	"ledgerd/consensus/virtual"
	"ledgerd/node/snapshot"
	"ledgerd/test/testenv"
)

// memory is a store that counts its requests, and may be away.
type memory struct {
	mu       sync.Mutex
	objects  map[string][]byte
	requests int
	away     bool

	full, forgets bool   // it refuses each write; it acknowledges each write, and stores nothing
	locked        bool   // it refuses to delete and to replace
	denied        string // the name of an object that it does not serve
	denial        error  // its error; nil: any
	refused       int
	beforeGet     func(name string)
}

var errAway = errors.New("the place is away")

func (m *memory) with(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
}

func (m *memory) request(f func()) (err error) {
	m.with(func() {
		if m.requests++; m.away {
			err = errAway
			return
		}
		f()
	})
	return err
}

func (m *memory) put(_ context.Context, name string, data []byte, replace bool) error {
	return m.change(replace, func() {
		if (m.objects[name] == nil || replace) && !m.forgets {
			m.objects[name] = data
		}
	})
}

func (m *memory) change(destroys bool, f func()) (refusal error) {
	err := m.request(func() {
		if m.full || m.locked && destroys {
			m.refused, refusal = m.refused+1, errors.New("refused")
			return
		}
		f()
	})
	return cmp.Or(err, refusal)
}

func (m *memory) get(_ context.Context, name string) (data []byte, err error) {
	if m.beforeGet != nil {
		m.beforeGet(name)
	}
	var denied bool
	if err = m.request(func() { data, denied = m.objects[name], name == m.denied }); denied {
		return nil, cmp.Or(m.denial, errors.New("denied"))
	} else if err == nil && data == nil {
		err = s3.ErrNoObject
	}
	return data, err
}

func (m *memory) list(_ context.Context, dir string) (all []s3.Object, err error) {
	err = m.request(func() {
		for name, data := range m.objects {
			if strings.HasPrefix(name, dir+"/") {
				all = append(all, s3.Object{Key: name, Size: int64(len(data))})
			}
		}
	})
	return all, err
}

func (m *memory) remove(_ context.Context, names []string) error {
	return m.change(true, func() {
		for _, name := range names {
			delete(m.objects, name)
		}
	})
}

func (*memory) Close() error { return nil }

func (m *memory) counts() (objects, requests int) {
	m.with(func() { objects, requests = len(m.objects), m.requests })
	return objects, requests
}

// A world is a log without applications and a place, in fake time.
type world struct {
	*memory
	t       *testing.T
	genesis *network.Genesis
	log     *virtual.Log
	records atomic.Uint64

	keyFile string        // of the next backup; "": no encryption
	trimmed consensus.LSN // as the next writer sees the log
}

func inWorld(t *testing.T, test func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		c := network.Config{DedupWindow: 1024}
		c.EnsureDefaults()
		g, err := network.New(c, nil)
		require.NoError(t, err)
		w := &world{memory: &memory{objects: map[string][]byte{}}, t: t, genesis: g}
		w.newLog()
		test(t, w)
	})
}

func (w *world) newLog() {
	log, err := virtual.Open(w.t.Context(), virtual.Options{
		NetworkID: w.genesis.ID, Genesis: w.genesis.Spec(), Window: 1024, Engines: map[string]engine.Engine{local.Name: local.Engine(local.Options{})},
	})
	require.NoError(w.t, err)
	w.t.Cleanup(func() { require.NoError(w.t, log.Close()) })
	w.log = log
}

func (w *world) backup() *Backup {
	b := &Backup{url: "place", store: w.memory, genesis: w.genesis, keys: &keys{file: w.keyFile}}
	_, err := b.keys.reload()
	require.NoError(w.t, err)
	return b
}

// status is Health with the reason of a failure.
func (w *Writer) status() (lsn consensus.LSN, complete time.Time, err error) {
	h := w.Health()
	w.mu.Lock()
	defer w.mu.Unlock()
	return h.LSN, time.UnixMilli(int64(h.UnixMilli)), cmp.Or(w.mu.problems[:]...)
}

// writer runs a writer of the current log, which makes a snapshot each 5 minutes.
func (w *world) writer(retain time.Duration, changes ...func(*WriterOptions)) (_ *Writer, stop func()) {
	log, dir := w.log, w.t.TempDir()
	source := snapshot.Source{Log: log, Capture: func(ctx context.Context, _ ...string) (consensus.LSN, []apply.Part, error) {
		tail, err := log.Tail(ctx, consensus.Fast)
		return tail - 1, nil, err
	}}
	_, key, err := ed25519.GenerateKey(nil)
	require.NoError(w.t, err)
	made := 0
	opts := WriterOptions{
		Key: key, Interval: time.Second, SnapshotEvery: 5 * time.Minute, Retention: Retention{retain: retain}, Dir: dir, ScrubBytes: 16 << 30, ScrubPeriod: 2 * time.Hour,
		Snapshot: func(ctx context.Context) (*snapshot.File, error) {
			made++
			path := filepath.Join(dir, fmt.Sprint(made))
			if _, err := source.CreateFile(ctx, path); err != nil {
				return nil, err
			}
			return snapshot.OpenFile(ctx, path, func(uint64, uint64) {})
		},
	}
	for _, change := range changes {
		change(&opts)
	}
	writer, err := NewWriter(w.backup(), trimmedLog{log, w.trimmed}, opts)
	require.NoError(w.t, err)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { writer.Run(ctx) })
	stop = func() { cancel(); running.Wait() }
	w.t.Cleanup(stop)
	return writer, stop
}

func (w *world) append(payload string) consensus.LSN {
	lsn, err := w.log.Append(w.t.Context(), consensus.Record{App: "a", ID: consensus.RecordID{Session: 1, Seq: w.records.Add(1)}, Payload: []byte(payload)})
	if err != nil {
		w.t.Error(err)
	}
	return lsn
}

// write appends an entry at each step for a time, and returns the last LSN.
func (w *world) write(total, step time.Duration) (last consensus.LSN) {
	for range total / step {
		last = w.append(time.Now().String())
		time.Sleep(step)
	}
	return last
}

// sound verifies the backup, and returns its timeline with the range that it can restore.
func (w *world) sound() (*Timeline, Span) {
	w.t.Helper()
	r, err := w.backup().Verify(w.t.Context(), func(uint64, uint64) {})
	require.NoError(w.t, err)
	require.Empty(w.t, r.Problems)
	timeline, err := w.backup().Timeline(w.t.Context(), nil)
	require.NoError(w.t, err)
	return timeline, r.Timelines[0]
}

func TestAwayForAnHour(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		writer, _ := w.writer(0)
		before, begun := w.write(time.Minute, 5*time.Second), time.Now()
		w.with(func() { w.away, w.requests = true, 0 })
		last := w.write(time.Hour, 10*time.Second)

		lsn, complete, err := writer.status()
		require.ErrorIs(t, err, errAway)
		require.Equal(t, before, lsn, "the node would trim entries that the backup lacks")
		require.WithinDuration(t, begun, complete, time.Second)
		_, requests := w.counts()
		require.Less(t, requests, 2000, "the writer does not back off")

		require.Zero(t, writer.Health().Proven)
		w.with(func() { w.away = false })
		time.Sleep(maxChorePause + 2*maxCopyPause)
		lsn, complete, err = writer.status()
		require.NoError(t, err)
		require.Equal(t, last, lsn)
		require.WithinDuration(t, time.Now(), complete, time.Second)
		_, span := w.sound()
		require.Less(t, span.From.LSN, before)
		require.Equal(t, last, span.To.LSN)
	})
}

// TestIdleLogWithoutEntries: a node that has joined by a snapshot has nothing to copy, but has not lost its backup.
func TestIdleLogWithoutEntries(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.trimmed = w.append("before the join")
		writer, _ := w.writer(0)
		time.Sleep(time.Minute)
		lsn, _, err := writer.status()
		require.NoError(t, err)
		require.Equal(t, w.trimmed, lsn)
	})
}

func TestIdleLogCostsLittle(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		writer, _ := w.writer(time.Minute)
		w.write(time.Minute, 10*time.Second)
		_, before := w.counts()
		time.Sleep(time.Hour)
		_, after := w.counts()
		require.LessOrEqual(t, after-before, 3*int(time.Hour/listEvery)+2)
		_, complete, _ := writer.status()
		require.WithinDuration(t, time.Now(), complete, time.Second)
		w.sound()
	})
}

// TestBounded: two writers share a place. They merge and delete, and each time within the retention stays.
func TestBounded(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const retain = 6 * time.Minute
		first, _ := w.writer(retain)
		time.Sleep(400 * time.Millisecond)
		w.writer(retain)
		last := w.write(20*time.Minute, 700*time.Millisecond)
		time.Sleep(2 * time.Second)
		synctest.Wait()
		lsn, _, err := first.status()
		require.NoError(t, err)
		require.Equal(t, last, lsn)
		objects, _ := w.counts()
		require.Less(t, objects, 2*mergeEvery+20)

		timeline, span := w.sound()
		require.Equal(t, span.To, first.Range().End)
		for ago := time.Duration(0); ago <= retain; ago += time.Minute {
			at := time.Now().Add(-ago - 3*time.Second)
			p, err := timeline.AtTime(t.Context(), at)
			require.NoError(t, err)
			around, err := w.log.Read(t.Context(), p.LSN, p.LSN+2)
			require.NoError(t, err)
			require.Equal(t, positionOf(around[0]), p.Position)
			require.LessOrEqual(t, int64(p.UnixMilli), at.UnixMilli())
			require.True(t, len(around) == 1 || int64(around[1].UnixMilli) > at.UnixMilli())
			require.NoError(t, p.Entries(t.Context(), func([]consensus.Entry) error { return nil }))
		}
		_, err = timeline.AtTime(t.Context(), time.Now().Add(-retain-11*time.Minute))
		require.ErrorIs(t, err, ErrRange)
		_, err = first.Read(t.Context(), 1)
		require.ErrorIs(t, err, consensus.ErrTrimmed)
	})
}

// TestRangeFollowsTheRetention: the writer's own range is what a verification of the place finds.
func TestRangeFollowsTheRetention(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		writer, _ := w.writer(3 * time.Minute)
		for range 15 {
			w.write(2*time.Minute, 10*time.Second)
			time.Sleep(5 * time.Second)
			synctest.Wait()
			_, span := w.sound()
			r := writer.Range()
			require.Equal(t, span, Span{From: r.Snapshots[0], To: r.End})
		}
		require.Greater(t, writer.Range().Snapshots[0].LSN, consensus.LSN(20), "nothing was deleted")
	})
}

func TestPointEndsAGroup(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		_, stop := w.writer(0)
		from := w.write(10*time.Second, 5*time.Second)
		var entries []consensus.Entry
		for !slices.ContainsFunc(entries, func(e consensus.Entry) bool { return e.More }) {
			var clients sync.WaitGroup
			for range 50 {
				clients.Go(func() { w.append("together") })
			}
			clients.Wait()
			var err error
			entries, err = w.log.Read(t.Context(), from, w.append("alone")+1)
			require.NoError(t, err)
		}
		stop() // copies the last entries
		timeline, _ := w.sound()
		var want Position
		for _, e := range entries {
			if !e.More {
				want = positionOf(e)
			}
			p, err := timeline.AtLSN(t.Context(), e.LSN)
			require.NoError(t, err)
			require.Equal(t, want, p.Position)
		}
		_, err := timeline.AtLSN(t.Context(), want.LSN+1)
		require.ErrorIs(t, err, ErrRange)
	})
}

// TestAnotherHistory: a node that has begun its log again must not write into the backup of the old log.
func TestAnotherHistory(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		_, stop := w.writer(0)
		last := w.write(time.Minute, 10*time.Second)
		stop()
		before, _ := w.counts()
		w.newLog()
		writer, _ := w.writer(time.Second)
		w.write(time.Hour, time.Minute)
		lsn, _, err := writer.status()
		require.ErrorContains(t, err, "another history")
		require.Zero(t, lsn)
		require.ErrorIs(t, writer.Ready(), errNotReady, "or the node would evict into the place")
		after, _ := w.counts()
		require.Equal(t, before, after)
		_, span := w.sound()
		require.Equal(t, last, span.To.LSN)
	})
}

// TestWriterFillsAGap: a deleted chunk is written again while the log has its entries.
func TestWriterFillsAGap(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		_, stop := w.writer(0)
		w.write(time.Minute, 10*time.Second)
		stop()
		timeline, _ := w.sound()
		lost := timeline.whole[3]
		require.NoError(t, w.remove(t.Context(), []string{timeline.backup.name(lost.dir, lost.leaf())}))
		w.writer(0)
		time.Sleep(time.Minute)
		w.sound()
	})
}

// TestWriterNoticesDeletions: also on an idle log, an emptied place is an error, and a gap is filled.
func TestWriterNoticesDeletions(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		writer, _ := w.writer(0)
		w.write(time.Minute, 10*time.Second)
		timeline, _ := w.sound()
		var all map[string][]byte
		w.with(func() { all, w.objects = w.objects, map[string][]byte{} })
		time.Sleep(2 * listEvery)
		_, complete, err := writer.status()
		require.ErrorContains(t, err, "has lost the backup")
		require.Zero(t, writer.Health().Proven)
		require.Empty(t, writer.Range().Snapshots)
		require.GreaterOrEqual(t, time.Since(complete), listEvery)

		lost := timeline.whole[3]
		delete(all, timeline.backup.name(lost.dir, lost.leaf()))
		w.with(func() { w.objects = all })
		time.Sleep(time.Minute)
		_, _, err = writer.status()
		require.NoError(t, err)
		w.sound()
	})
}

func TestDirectoryThatIsNotMounted(t *testing.T) {
	f, ctx := directory(t.TempDir()), t.Context()
	require.ErrorContains(t, f.put(ctx, "id/segment/chunk", nil, false), "mount")
	require.NoError(t, f.put(ctx, networksDir+"/id", nil, false))
	require.NoError(t, f.put(ctx, "id/segment/chunk", nil, false))
}

// TestFalseNames: an object without a signature neither stops the writer nor makes it delete too much.
func TestFalseNames(t *testing.T) {
	testenv.NotShort(t)
	const retain, future = 30 * time.Minute, 1 << 60
	for name, leaf := range map[string]func(last Position) string{
		"a chunk in the future": func(Position) string { return chunk{first: 900, last: Position{LSN: 901, UnixMilli: future}}.leaf() },
		"a chunk past the tail": func(Position) string { return chunk{first: 1, last: Position{9000, 1, consensus.Digest{1}}}.leaf() },
		"an old snapshot": func(last Position) string {
			return saved{Position: Position{LSN: future, UnixMilli: last.UnixMilli}, parts: 1}.leaf(1)
		},
		"a future snapshot": func(Position) string {
			return saved{Position: Position{LSN: future, UnixMilli: future}, parts: 1}.leaf(1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				writer, _ := w.writer(retain)
				w.write(10*time.Minute, time.Minute)
				timeline, _ := w.sound()
				planted := timeline.backup.name(timeline.tip.dir, leaf(timeline.lastChunk()))
				w.with(func() { w.objects[planted] = []byte{} })
				w.write(listEvery, time.Minute)
				require.EqualValues(t, 1, writer.Health().Damaged)
				last := w.write(time.Hour, time.Minute)
				lsn, _, err := writer.status()
				require.NoError(t, err)
				require.Equal(t, last, lsn)

				require.NoError(t, w.remove(t.Context(), []string{planted}))
				time.Sleep(2 * listEvery)
				w.proves(writer, last, 0)
				timeline, span := w.sound()
				require.GreaterOrEqual(t, span.To.UnixMilli-span.From.UnixMilli, uint64(retain.Milliseconds()))
				require.Greater(t, len(timeline.snapshots), 5)
			})
		})
	}
}

// TestOnlyASoundSnapshotReplacesOlderOnes: a writer has signed the object, but it is no snapshot.
func TestOnlyASoundSnapshotReplacesOlderOnes(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		writer, _ := w.writer(22 * time.Minute)
		w.write(2*time.Minute, time.Minute)
		timeline, before := w.sound()
		lie := timeline.backup.name(timeline.tip.dir, saved{Position: timeline.lastChunk(), parts: 1}.leaf(1))
		require.NoError(t, timeline.backup.put(t.Context(), writer.opts.Key, lie, []byte("junk")))
		w.write(26*time.Minute, time.Minute)
		_, after := w.sound()
		require.Equal(t, before.From, after.From)
	})
}

// TestContradiction: a chunk of another history covers the honest chunks, and has a valid signature.
func TestContradiction(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		writer, stop := w.writer(0)
		last := w.write(time.Minute, 10*time.Second)
		stop()
		timeline, span := w.sound()
		honest, err := w.log.Read(t.Context(), span.From.LSN+1, last+1)
		require.NoError(t, err)
		forged := run{span.From.Digest, slices.Clone(honest)}
		for i, digest := 0, forged.before; i < len(honest); i++ {
			e := &forged.entries[i]
			e.Record.Payload = []byte("forged")
			e.Digest = consensus.NextDigest(digest, *e)
			digest = e.Digest
		}
		_, err = writer.putRun(t.Context(), timeline.tip.dir, forged)
		require.NoError(t, err)

		r, err := w.backup().Verify(t.Context(), func(uint64, uint64) {})
		require.NoError(t, err)
		require.ErrorContains(t, errors.Join(r.Problems...), "differ in the digest")
		timeline, err = w.backup().Timeline(t.Context(), nil)
		require.NoError(t, err)
		_, err = timeline.Last(t.Context())
		require.ErrorContains(t, err, "differ in the digest")

		writer, _ = w.writer(0)
		time.Sleep(time.Minute)
		require.Equal(t, span.From.LSN, writer.Health().Proven)
	})
}

// TestUnreadableEntriesAreNotOffered: a node that is behind must turn to a snapshot.
func TestUnreadableEntriesAreNotOffered(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		writer, _ := w.writer(0)
		w.write(time.Minute, 10*time.Second)
		timeline, _ := w.sound()
		require.EqualValues(t, 1, writer.First())
		c := timeline.whole[1]
		w.with(func() { w.objects[timeline.backup.name(c.dir, c.leaf())] = []byte("cut") })
		_, err := writer.Read(t.Context(), c.first)
		require.ErrorIs(t, err, ErrBad)
		require.Zero(t, writer.First())
	})
}

// TestBeginAfterDroppedPayloads: a snapshot from before the first whole chunk would count as damaged for a week.
func TestBeginAfterDroppedPayloads(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		dropped := w.write(time.Minute, 10*time.Second)
		require.NoError(t, w.log.DropPayloads(t.Context(), "a", dropped))
		w.write(time.Minute, 10*time.Second)
		w.writer(0)
		time.Sleep(time.Minute)
		timeline, _ := w.sound()
		require.Equal(t, dropped+1, timeline.whole[0].first)
	})
}
