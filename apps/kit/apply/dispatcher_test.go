package apply_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"ledgerd/apps"
	"ledgerd/apps/counter"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fragile is an application that a test can make fail. apply answers its commands.
type fragile struct {
	applied  atomic.Uint64
	apply    func(command string) (any, error)
	advance  func()
	prefetch func()
}

func (f *fragile) Apply(_ context.Context, b apps.Batch) ([]any, error) {
	results := make([]any, len(b.Commands))
	for i, c := range b.Commands {
		var err error
		if results[i], err = f.apply(string(c.Payload)); err != nil {
			return nil, err
		}
	}
	f.applied.Store(uint64(b.LSN()))
	return results, nil
}

func (f *fragile) Advance(_ context.Context, lsn consensus.LSN) error {
	if f.advance != nil {
		f.advance()
	}
	f.applied.Store(uint64(lsn))
	return nil
}

func (f *fragile) Prefetch([]consensus.Entry) {
	if f.prefetch != nil {
		f.prefetch()
	}
}
func (f *fragile) Applied() consensus.LSN                       { return consensus.LSN(f.applied.Load()) }
func (*fragile) Durable() consensus.LSN                         { return 0 }
func (*fragile) LastEntry() (consensus.LSN, consensus.Digest)   { return 0, consensus.Digest{} }
func (*fragile) StateHash() (consensus.Digest, error)           { return consensus.Digest{}, nil }
func (*fragile) Capture(context.Context) (apps.Snapshot, error) { return nil, errors.ErrUnsupported }
func (*fragile) Restore(context.Context, io.Reader) error       { return errors.ErrUnsupported }
func (*fragile) Close() error                                   { return nil }

func echo(command string) (any, error) { return command, nil }

// newHost runs a dispatcher until the test ends.
func newHost(t *testing.T, log apply.SharedLog, opts apply.Options) *apply.Dispatcher {
	h, err := apply.NewDispatcher(log, opts)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- h.Run(ctx) }()
	t.Cleanup(func() { cancel(); require.NoError(t, <-ended) })
	return h
}

func add(t *testing.T, h *apply.Dispatcher, name string, app apps.App) *apply.Applier {
	p, err := h.Add(name, app, apply.AppOptions{})
	require.NoError(t, err)
	return p
}

func newLog() *apptest.Log { return apptest.NewLog(consensus.NetworkID{1}) }

// TestStopsAlone checks invariant 4: any fault of an application stops that application alone, at a
// named LSN. The application then appends nothing more, and the others go on.
func TestStopsAlone(t *testing.T) {
	gone := errors.New("disk gone")
	for name, bad := range map[string]*fragile{
		"ErrorInApply":    {apply: func(string) (any, error) { return nil, gone }},
		"PanicInApply":    {apply: func(string) (any, error) { panic("broken") }},
		"PanicInAdvance":  {apply: echo, advance: func() { panic("broken") }},
		"PanicInPrefetch": {apply: echo, prefetch: func() { panic("broken") }},
	} {
		t.Run(name, func(t *testing.T) {
			log := newLog()
			dispatcher := newHost(t, log, apply.Options{})
			log.Put(consensus.Record{App: "other", ID: consensus.RecordID{Session: 7, Seq: 1}}) // something to Advance over
			counters, err := counter.Open(vfs.NewMem(), "c", nil)
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, counters.Close()) })
			good := add(t, dispatcher, counter.App, counters)
			stopped := add(t, dispatcher, "bad", bad)

			_, _ = stopped.Propose(testenv.Context(t), []byte("poison"))
			log.Put(consensus.Record{App: "other", ID: consensus.RecordID{Session: 7, Seq: 2}})
			<-stopped.Done()
			var stop *apply.StopError
			require.ErrorAs(t, stopped.Err(), &stop)
			require.Equal(t, "bad", stop.App)
			require.Contains(t, []consensus.LSN{1, 2, 3}, stop.LSN)
			require.ErrorIs(t, stopped.WaitApplied(testenv.Context(t), 100), apps.ErrStopped)

			before, err := log.Tail(t.Context(), consensus.Fast)
			require.NoError(t, err)
			for range 10 {
				_, err = stopped.Propose(testenv.Context(t), []byte("again"))
				require.ErrorIs(t, err, apps.ErrStopped)
				require.NotErrorIs(t, err, consensus.ErrUnknownFate)
			}
			after, err := log.Tail(t.Context(), consensus.Fast)
			require.NoError(t, err)
			require.Equal(t, before, after, "a stopped application appended something")

			out, err := good.Propose(testenv.Context(t), []byte(`{"name":"x","add":5}`))
			require.NoError(t, err)
			require.Equal(t, counter.Result{Value: 5}, out.Result)
		})
	}
}

// TestRestartStopped stops an application and adds it again, while another one goes on.
func TestRestartStopped(t *testing.T) {
	log := newLog()
	dispatcher := newHost(t, log, apply.Options{})
	broken := true
	app := &fragile{apply: func(command string) (any, error) {
		if broken {
			return nil, errors.New("broken")
		}
		return command, nil
	}}
	p := add(t, dispatcher, "app", app)
	_, err := dispatcher.Add("app", &fragile{}, apply.AppOptions{})
	require.ErrorIs(t, err, consensus.ErrInvalid, "it is being played")
	_, err = p.Propose(testenv.Context(t), []byte("x"))
	require.ErrorIs(t, err, consensus.ErrUnknownFate, "it is in the log, and another replica may have applied it")
	<-p.Done()
	broken = false
	p = add(t, dispatcher, "app", app)
	out, err := p.Propose(testenv.Context(t), []byte("y"))
	require.NoError(t, err)
	require.Equal(t, apps.Outcome{LSN: 2, Result: "y"}, out)
	dispatcher.Remove("app")
	require.ErrorIs(t, p.Err(), apps.ErrStopped)
	require.Empty(t, dispatcher.Appliers())
}

// TestSlowApplication checks that a blocked application delays no other application, loses nothing,
// and catches up.
func TestSlowApplication(t *testing.T) {
	log := newLog()
	dispatcher := newHost(t, log, apply.Options{InboxEntries: 4})
	release := make(chan struct{})
	var applied []string
	slow := add(t, dispatcher, "slow", &fragile{apply: func(command string) (any, error) {
		<-release
		applied = append(applied, command)
		return nil, nil
	}})
	fast := add(t, dispatcher, "fast", &fragile{apply: echo})
	var want []string
	var wg sync.WaitGroup
	for i := range 100 {
		want = append(want, fmt.Sprint(i))
		sent := make(chan struct{})
		wg.Go(func() {
			defer func() { recover() }()
			close(sent)
			_, err := slow.Propose(testenv.Context(t), []byte(fmt.Sprint(i)))
			if err != nil {
				t.Errorf("slow %d: %v", i, err)
			}
		})
		<-sent
		_, err := fast.Propose(testenv.Context(t), []byte("x"))
		require.NoError(t, err)
	}
	close(release)
	wg.Wait()
	require.ElementsMatch(t, want, applied)
}

// TestProposeConcurrently has many proposers. Each gets the outcome of its own command, and the log
// holds far fewer records than commands.
func TestProposeConcurrently(t *testing.T) {
	log := newLog()
	log.Delay = 2 * time.Millisecond
	p := add(t, newHost(t, log, apply.Options{}), "echo", &fragile{apply: echo})
	const n = 500
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			want := fmt.Sprint(i)
			out, err := p.Propose(testenv.Context(t), []byte(want))
			if err != nil || out.Result != want {
				t.Errorf("proposal %s: %v, %v", want, out, err)
			}
		})
	}
	wg.Wait()
	tail, err := log.Tail(t.Context(), consensus.Fast)
	require.NoError(t, err)
	require.Less(t, int(tail), n/4, "commands that wait share records")
}

// TestSync checks that a read after Sync is linearizable, and that concurrent calls share queries
// to the log.
func TestSync(t *testing.T) {
	log := newLog()
	log.Delay = time.Millisecond
	release := make(chan struct{})
	p := add(t, newHost(t, log, apply.Options{}), "slow", &fragile{apply: func(string) (any, error) { <-release; return nil, nil }})
	proposed := make(chan error, 1)
	go func() { _, err := p.Propose(testenv.Context(t), []byte("x")); proposed <- err }()
	for tail := consensus.LSN(0); tail < 2; {
		tail, _ = log.Tail(t.Context(), consensus.Fast)
	}
	asked := log.Asked()
	var wg sync.WaitGroup
	var early atomic.Bool
	early.Store(true)
	for range 1000 {
		wg.Go(func() {
			at, err := p.Sync(testenv.Context(t))
			if err != nil || at < 1 || early.Load() {
				t.Errorf("Sync returned lsn %d, %v; before the entry was applied: %v", at, err, early.Load())
			}
		})
	}
	time.Sleep(20 * time.Millisecond) // more waiting calls make a better test, but it needs none
	early.Store(false)
	close(release)
	wg.Wait()
	require.NoError(t, <-proposed)
	require.Less(t, log.Asked()-asked, 500, "calls that wait share a question")
}

// TestStoppedAnswersNothing stops an application that has applied the whole log, as a node does
// when its state differs from the other members'. The application must not serve reads.
func TestStoppedAnswersNothing(t *testing.T) {
	p := add(t, newHost(t, newLog(), apply.Options{}), "echo", &fragile{apply: echo})
	_, err := p.Propose(testenv.Context(t), []byte("x"))
	require.NoError(t, err)
	_, err = p.Sync(testenv.Context(t))
	require.NoError(t, err)
	p.Stop(consensus.ErrDiverged)
	_, err = p.Sync(testenv.Context(t))
	require.ErrorIs(t, err, apps.ErrStopped)
	require.ErrorIs(t, err, consensus.ErrDiverged)
}

// failingLog refuses every append.
type failingLog struct {
	*apptest.Log
	err error
}

func (l failingLog) Append(context.Context, consensus.Record) (consensus.LSN, error) { return 0, l.err }

func TestProposeReturnsTheLogsError(t *testing.T) {
	for _, want := range []error{consensus.ErrNoSpace, consensus.ErrUnknownFate} {
		p := add(t, newHost(t, failingLog{newLog(), want}, apply.Options{}), "x", &fragile{})
		_, err := p.Propose(testenv.Context(t), nil)
		require.ErrorIs(t, err, want)
		_, err = p.Propose(testenv.Context(t), make([]byte, apps.MaxCommandBytes+1))
		require.ErrorIs(t, err, consensus.ErrTooLarge)
	}
}

// A fullLog accepts only cures, once it is open. The first byte of a command is its urgency.
type fullLog struct {
	*apptest.Log
	open chan struct{}
}

func firstByte(command []byte) consensus.Urgency { return consensus.Urgency(command[0]) }

func (l fullLog) Append(ctx context.Context, r consensus.Record) (consensus.LSN, error) {
	if <-l.open; apply.UrgencyOf(apps.Kind{Urgency: firstByte}, r.Payload) != consensus.Cure {
		return 0, consensus.ErrNoSpace
	}
	return l.Log.Append(ctx, r)
}

func TestCuresLeaveARefusedRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := fullLog{newLog(), make(chan struct{})}
		p, err := newHost(t, log, apply.Options{}).Add("x", new(recorder), apply.AppOptions{Urgency: firstByte})
		require.NoError(t, err)
		var proposing sync.WaitGroup
		for i := range 12 {
			proposing.Go(func() {
				_, err := p.Propose(t.Context(), []byte{byte(i % 3)})
				assert.ErrorIs(t, err, []error{consensus.ErrNoSpace, consensus.ErrNoSpace, nil}[i%3])
			})
		}
		synctest.Wait()
		close(log.open)
		proposing.Wait()
	})
}

// brokenLog can be read up to its end, and fails there.
type brokenLog struct{ *apptest.Log }

func (l brokenLog) FollowApp(ctx context.Context, app string, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	if tail, _ := l.Tail(ctx, consensus.Fast); from >= tail {
		return nil, consensus.ErrCorrupt
	}
	return l.Log.FollowApp(ctx, app, from, limit)
}

// TestLogFails: if the log cannot be read, every application reports that as its reason to stop,
// whoever notices it first.
func TestLogFails(t *testing.T) {
	for range 50 {
		h, err := apply.NewDispatcher(brokenLog{newLog()}, apply.Options{})
		require.NoError(t, err)
		var appliers []*apply.Applier
		for _, name := range []string{"a", "b", "c"} {
			p, err := h.Add(name, &fragile{apply: echo}, apply.AppOptions{})
			require.NoError(t, err)
			appliers = append(appliers, p)
		}
		require.ErrorIs(t, h.Run(testenv.Context(t)), consensus.ErrCorrupt)
		for _, p := range appliers {
			require.ErrorIs(t, p.Err(), consensus.ErrCorrupt)
		}
	}
}

// TestCancelledProposal checks that a cancelled command is surely not in the log if it was not
// sent, and has an unknown fate if it was.
func TestCancelledProposal(t *testing.T) {
	log := newLog()
	log.Hang = make(chan struct{})
	p := add(t, newHost(t, log, apply.Options{}), "idle", &fragile{apply: echo})
	ctx, cancel := context.WithCancel(t.Context())
	var sent, unsent atomic.Int64
	var wg sync.WaitGroup
	proposed := int64(0)
	propose := func() {
		proposed++
		wg.Go(func() {
			_, err := p.Propose(ctx, []byte("x"))
			if !errors.Is(err, context.Canceled) {
				t.Errorf("cancelled: %v", err)
			}
			if errors.Is(err, consensus.ErrUnknownFate) {
				sent.Add(1)
			} else {
				unsent.Add(1)
			}
		})
	}
	for log.Hanging() < 4 { // records, each with what has gathered
		propose()
		time.Sleep(time.Millisecond)
	}
	for range 10 { // they wait
		propose()
	}
	time.Sleep(10 * time.Millisecond)
	cancel()
	wg.Wait()
	close(log.Hang)
	_, err := p.Propose(testenv.Context(t), []byte("last"))
	require.NoError(t, err)
	tail, err := log.Tail(t.Context(), consensus.Fast)
	require.NoError(t, err)
	require.Equal(t, proposed, sent.Load()+unsent.Load())
	require.GreaterOrEqual(t, unsent.Load(), int64(1))
	require.LessOrEqual(t, int(tail), 4+2)
}

// TestWrongLog checks that an application does not start if its state comes from another log, or
// from a longer one.
func TestWrongLog(t *testing.T) {
	counters, err := counter.Open(vfs.NewMem(), "c", nil)
	require.NoError(t, err)
	defer counters.Close()
	log := newLog()
	p, stop := apptest.Start(t, log, counter.App, counters, false)
	_, err = p.Propose(testenv.Context(t), []byte(`{"name":"x","add":5}`))
	require.NoError(t, err)
	stop()

	empty := newLog()
	p, stop = apptest.Start(t, empty, counter.App, counters, false)
	<-p.Done()
	require.ErrorIs(t, p.Err(), apply.ErrLogBehind)
	stop()

	other := apptest.NewLog(consensus.NetworkID{2})
	other.Put(consensus.Record{App: "x", ID: consensus.RecordID{Session: 1, Seq: 1}})
	p, stop = apptest.Start(t, other, counter.App, counters, false)
	<-p.Done()
	require.ErrorIs(t, p.Err(), consensus.ErrDiverged)
	stop()
}

// TestStateHash reads past state hashes of an application that stores none.
func TestStateHash(t *testing.T) {
	log := newLog()
	counters, err := counter.Open(vfs.NewMem(), "c", nil)
	require.NoError(t, err)
	defer counters.Close()
	p, stop := apptest.Start(t, log, counter.App, counters, false)
	defer stop()
	digests := map[consensus.LSN]consensus.Digest{}
	for i := range 20 {
		out, err := p.Propose(testenv.Context(t), fmt.Appendf(nil, `{"name":"x","add":%d}`, i+1))
		require.NoError(t, err)
		digests[out.LSN], err = counters.StateHash()
		require.NoError(t, err)
		lsn := log.Put(consensus.Record{App: "other", ID: consensus.RecordID{Session: 9, Seq: uint64(i + 1)}})
		require.NoError(t, p.WaitApplied(testenv.Context(t), lsn))
		digests[lsn] = digests[out.LSN]
	}
	for lsn, want := range digests {
		have, err := p.StateHashAt(lsn)
		require.NoError(t, err)
		require.Equal(t, want, have, "lsn %d", lsn)
	}
	_, err = p.StateHashAt(1000)
	require.ErrorIs(t, err, consensus.ErrUnwritten)
}

// recordOf returns a record with one command.
func recordOf(app string, seq int, command string) consensus.Record {
	payload := append([]byte{1, byte(len(command))}, command...)
	return consensus.Record{App: app, ID: consensus.RecordID{Session: 6, Seq: uint64(seq)}, Payload: payload}
}

// batching notes the commands of each batch.
type batching struct {
	fragile
	batches [][]string
}

func (b *batching) Apply(ctx context.Context, batch apps.Batch) ([]any, error) {
	var commands []string
	for _, c := range batch.Commands {
		commands = append(commands, string(c.Payload))
	}
	b.batches = append(b.batches, commands)
	return b.fragile.Apply(ctx, batch)
}

// TestGroups: an Unbatched application gets what the log ordered together as one batch, however it is
// read. If it was opened within a group, it gets the rest. Another application gets single entries.
func TestGroups(t *testing.T) {
	for _, read := range []int{0, 1, 2, 3} {
		log := newLog()
		log.MaxRead = read
		log.Put(recordOf("a", 1, "1"))
		log.Put(recordOf("a", 2, "2"), recordOf("b", 3, "3"), recordOf("a", 4, "4"), recordOf("c", 5, "5"))
		log.Put(recordOf("c", 6, "6"), recordOf("b", 7, "7"))
		dispatcher := newHost(t, log, apply.Options{InboxEntries: 1})
		for name, want := range map[string][][]string{"a": {{"1"}, {"2"}, {"4"}}, "b": {{"3"}, {"7"}}} {
			app := &batching{fragile: fragile{apply: echo}}
			require.NoError(t, add(t, dispatcher, name, app).WaitApplied(testenv.Context(t), 7))
			dispatcher.Remove(name)
			require.Equal(t, want, app.batches)
		}
		for applied, want := range map[uint64][]int{0: {1, 2}, 2: {1}} {
			opened := &batching{fragile: fragile{apply: echo}}
			opened.applied.Store(applied)
			p, err := dispatcher.Add("a", opened, apply.AppOptions{Unbatched: true})
			require.NoError(t, err)
			require.NoError(t, p.WaitApplied(testenv.Context(t), 7))
			dispatcher.Remove("a")
			require.Len(t, opened.batches, len(want))
			for i, batch := range opened.batches {
				require.Len(t, batch, want[i])
			}
		}
	}
}

// TestCapture takes snapshots of two applications under load. Both snapshots have the same LSN, the
// end of a group, and hold the states at that LSN.
func TestCapture(t *testing.T) {
	log := newLog()
	dispatcher := newHost(t, log, apply.Options{InboxEntries: 8})
	var appliers []*apply.Applier
	for _, name := range []string{"a", "b"} {
		counters, err := counter.Open(vfs.NewMem(), name, nil)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, counters.Close()) })
		appliers = append(appliers, add(t, dispatcher, name, counters))
	}
	for _, p := range appliers {
		_, err := p.Propose(testenv.Context(t), []byte(`{"name":"n","add":1}`)) // it is applied from now on
		require.NoError(t, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var load sync.WaitGroup
	for i, p := range appliers {
		load.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				_, err := p.Propose(testenv.Context(t), []byte(`{"name":"n","add":1}`))
				require.NoError(t, err)
				if i == 1 && n%10 == 0 {
					const command = `{"name":"n","add":1}`
					log.Put(recordOf("a", 4*n+1, command), recordOf("b", 4*n+2, command), recordOf("a", 4*n+3, command), recordOf("other", 4*n+4, ""))
				}
			}
		})
	}
	for range 20 {
		at, parts, err := dispatcher.Capture(testenv.Context(t), appliers...)
		require.NoError(t, err)
		require.Len(t, parts, 2)
		last, err := log.Follow(t.Context(), at, 1)
		require.NoError(t, err)
		require.False(t, last[0].More)
		for i, part := range parts {
			require.Equal(t, appliers[i].Name(), part.App)
			var written bytes.Buffer
			require.NoError(t, part.Write(t.Context(), &written))
			part.Release()
			restored, err := counter.Open(vfs.NewMem(), "r", nil)
			require.NoError(t, err)
			require.NoError(t, restored.Restore(t.Context(), &written))
			require.Equal(t, at, restored.Applied())
			have, err := restored.StateHash()
			require.NoError(t, err)
			want, err := appliers[i].StateHashAt(at)
			require.NoError(t, err)
			require.Equal(t, want, have)
			require.Equal(t, want, part.StateHash)
			require.NoError(t, restored.Close())
		}
	}
	cancel()
	load.Wait()
	_, err := appliers[0].Propose(testenv.Context(t), []byte(`{"name":"n","add":1}`))
	require.NoError(t, err, "everything goes on")
}

// TestCaptureOfFollower takes snapshots while an application waits, with each entry, until an Unbatched
// one has applied the log up to there.
func TestCaptureOfFollower(t *testing.T) {
	log := newLog()
	dispatcher := newHost(t, log, apply.Options{})
	ledger, err := counter.Open(vfs.NewMem(), "a", nil)
	require.NoError(t, err)
	whole, err := dispatcher.Add("a", slow{ledger}, apply.AppOptions{Unbatched: true})
	require.NoError(t, err)
	counters, err := counter.Open(vfs.NewMem(), "b", nil)
	require.NoError(t, err)
	p := add(t, dispatcher, "b", follower{counters, whole})
	ctx, cancel := context.WithCancel(t.Context())
	var load sync.WaitGroup
	load.Go(func() {
		for n := 1; ctx.Err() == nil; n++ {
			log.Put(recordOf("a", 2*n, ""), recordOf("b", 2*n+1, ""), recordOf("other", n, ""))
			time.Sleep(time.Millisecond)
		}
	})
	for range 50 {
		time.Sleep(time.Millisecond)
		_, parts, err := dispatcher.Capture(testenv.Context(t), whole, p)
		require.NoError(t, err)
		for _, part := range parts {
			part.Release()
		}
	}
	cancel()
	load.Wait()
	_, err = p.Sync(testenv.Context(t))
	require.NoError(t, err)
	dispatcher.Remove("b")
	dispatcher.Remove("a")
	require.NoError(t, errors.Join(counters.Close(), ledger.Close()))
}

// A slow application is usually behind the others.
type slow struct{ apps.App }

func (s slow) Apply(ctx context.Context, b apps.Batch) ([]any, error) {
	time.Sleep(time.Millisecond)
	return s.App.Apply(ctx, b)
}

// A follower waits for another application.
type follower struct {
	apps.App
	of *apply.Applier
}

func (f follower) Apply(ctx context.Context, b apps.Batch) ([]any, error) {
	if err := f.of.WaitApplied(ctx, b.LSN()-1); err != nil {
		return nil, err
	}
	return f.App.Apply(ctx, b)
}

func (f follower) Advance(ctx context.Context, lsn consensus.LSN) error {
	if err := f.of.WaitApplied(ctx, lsn); err != nil {
		return err
	}
	return f.App.Advance(ctx, lsn)
}

// TestAuthors checks invariant 7: commands name the member that accepted them, and a record that no
// member answers for has no commands.
func TestAuthors(t *testing.T) {
	log := newLog()
	log.Member = "bank-a"
	log.Put(recordOf("a", 1, "nobody's"))
	stranger := recordOf("a", 2, "a stranger's")
	stranger.Author = 2
	log.Put(stranger)
	log.Put(log.Sign(recordOf("a", 3, "bank-a's")))
	r := &recorder{}
	p := add(t, newHost(t, log, apply.Options{}), "a", r)
	_, err := p.Propose(testenv.Context(t), []byte("another"))
	require.NoError(t, err)
	require.Equal(t, []string{"bank-a: bank-a's", "bank-a: another"}, r.commands)
}

// TestAuthorMissing: a record that was made for a segment without authors is void in the next one.
// Its commands are sent again.
func TestAuthorMissing(t *testing.T) {
	log := newLog()
	log.Member = "bank-a"
	r := &recorder{}
	p := add(t, newHost(t, &switching{Log: log}, apply.Options{}), "a", r)
	_, err := p.Propose(testenv.Context(t), []byte("late"))
	require.NoError(t, err)
	require.Equal(t, []string{"bank-a: late"}, r.commands)
}

// A switching log enters a segment with members after the first record was made.
type switching struct {
	*apptest.Log
	signed bool
}

func (s *switching) Sign(r consensus.Record) consensus.Record {
	if !s.signed {
		s.signed = true
		return r
	}
	return s.Log.Sign(r)
}

// A recorder notes the commands that it applies, with their authors.
type recorder struct {
	fragile
	commands []string
}

func (r *recorder) Apply(_ context.Context, b apps.Batch) ([]any, error) {
	for _, c := range b.Commands {
		r.commands = append(r.commands, c.Author+": "+string(c.Payload))
	}
	r.applied.Store(uint64(b.LSN()))
	return make([]any, len(b.Commands)), nil
}

// TestIdleApplication: the entries of others do not wake an application one by one. It follows
// them a little later, and at once if a call waits.
func TestIdleApplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dispatcher := newHost(t, newLog(), apply.Options{})
		busy, idle := add(t, dispatcher, "busy", &fragile{apply: echo}), add(t, dispatcher, "idle", &fragile{})
		write := func() {
			synctest.Wait()
			_, err := busy.Propose(t.Context(), []byte("x"))
			require.NoError(t, err)
			synctest.Wait()
		}
		begun := time.Now()
		write()
		write()
		require.Zero(t, idle.Applied())
		require.NoError(t, idle.CatchUp(t.Context()))
		require.EqualValues(t, 2, idle.Applied())

		early := make(chan error)
		go func() { early <- idle.WaitApplied(t.Context(), 3) }()
		write()
		require.NoError(t, <-early)
		require.Zero(t, time.Since(begun), "a call has waited for the timer")

		write()
		time.Sleep(time.Second)
		require.EqualValues(t, 4, idle.Applied())

		for range 16 {
			write()
		}
		require.EqualValues(t, 20, idle.Applied(), "a busy log must not make it lag far")
	})
}
