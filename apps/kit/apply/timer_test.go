package apply_test

import (
	"context"
	"encoding/binary"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
)

// alarm is a Timed application. A command is a duration, and sets its deadline.
type alarm struct {
	fragile
	mu       sync.Mutex
	clock    apps.Clock
	deadline time.Duration // 0: none
	rang     time.Time
}

func (a *alarm) Apply(_ context.Context, b apps.Batch) ([]any, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.clock = b.Clock; a.deadline != 0 && a.deadline <= b.Clock.Now() {
		a.deadline, a.rang = 0, time.Now()
	}
	for _, c := range b.Commands {
		if d, err := time.ParseDuration(string(c.Payload)); err == nil {
			a.deadline = b.Clock.Now() + d
		}
	}
	a.applied.Store(uint64(b.LSN()))
	return make([]any, len(b.Commands)), nil
}

func (a *alarm) Clock() apps.Clock {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.clock
}

func (a *alarm) Deadline() (time.Duration, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.deadline, a.deadline != 0
}

// await returns the time at which the deadline passes.
func (a *alarm) await() time.Time {
	for _, waits := a.Deadline(); waits; _, waits = a.Deadline() {
		time.Sleep(time.Second)
	}
	return a.rang
}

// A clockwork is a log in fake time, and nodes with the alarms a and b.
type clockwork struct {
	*apptest.Log
	t     *testing.T
	ahead atomic.Int64 // of the log's time, in milliseconds
	down  sync.RWMutex // locked during an outage
	known atomic.Bool  // the nodes know of the outage
}

type alarmNode struct {
	apps     map[string]*alarm
	appliers map[string]*apply.Applier
	stop     func()
}

func withClockwork(t *testing.T, name string, test func(*testing.T, *clockwork)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			w := &clockwork{Log: newLog(), t: t}
			w.Delay = 100 * time.Millisecond
			w.Now = func() uint64 { return uint64(time.Now().UnixMilli() + w.ahead.Load()) }
			test(t, w)
		})
	})
}

// Append orders a record after the outage, even if its sender has given up.
func (w *clockwork) Append(_ context.Context, r consensus.Record) (consensus.LSN, error) {
	for !w.down.TryRLock() {
		time.Sleep(time.Second)
	}
	w.down.RUnlock()
	return w.Log.Append(context.Background(), r)
}

func (w *clockwork) node() alarmNode {
	dispatcher, err := apply.NewDispatcher(w, apply.Options{Ordering: func(string) bool { return !w.known.Load() }})
	require.NoError(w.t, err)
	n := alarmNode{apps: map[string]*alarm{"a": {}, "b": {}}, appliers: map[string]*apply.Applier{}}
	for name, app := range n.apps {
		n.appliers[name] = add(w.t, dispatcher, name, app)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = dispatcher.Run(ctx) })
	n.stop = func() { cancel(); running.Wait() }
	w.t.Cleanup(n.stop)
	return n
}

// propose returns the time at which a command was applied.
func (n alarmNode) propose(t *testing.T, app, command string) time.Time {
	_, err := n.appliers[app].Propose(t.Context(), []byte(command))
	require.NoError(t, err)
	synctest.Wait()
	return time.Now()
}

// ticks returns the ticks in the log.
func (w *clockwork) ticks() (all []consensus.Record) {
	entries, err := w.Follow(w.t.Context(), 1, math.MaxInt)
	require.NoError(w.t, err)
	for _, e := range entries {
		if e.Record.App == consensus.AppClock {
			all = append(all, e.Record)
		}
	}
	return all
}

func requireWithin(t *testing.T, least, most, got time.Duration) {
	t.Helper()
	require.GreaterOrEqual(t, got, least)
	require.LessOrEqual(t, got, most)
}

func TestTicks(t *testing.T) {
	withClockwork(t, "deadlines pass on time", func(t *testing.T, w *clockwork) {
		n, other := w.node(), w.node()
		for _, d := range []time.Duration{time.Second, 7 * time.Second, time.Minute, time.Hour} {
			set := n.propose(t, "a", d.String())
			time.Sleep(d / 5)
			require.InDelta(t, n.apps["a"].deadline-d+d/5, n.appliers["a"].Now(), float64(apps.MaxStep))
			other.propose(t, "a", "a command between two ticks loses no time")
			requireWithin(t, d, d+700*time.Millisecond, other.apps["a"].await().Sub(set))
		}
		require.Zero(t, n.apps["b"].Clock(), "an application that does not wait got ticks")
		ticks := len(w.ticks())
		time.Sleep(time.Hour)
		require.Len(t, w.ticks(), ticks, "nothing waits, and the log grows")
	})
	withClockwork(t, "one node ticks for all applications, and seldom", func(t *testing.T, w *clockwork) {
		nodes := []alarmNode{w.node(), w.node(), w.node()}
		set := nodes[0].propose(t, "a", "1h")
		time.Sleep(7 * time.Second)
		nodes[1].propose(t, "b", "2h")
		time.Sleep(time.Minute)
		before := len(w.ticks())
		time.Sleep(10 * time.Minute)
		require.InDelta(t, 30, len(w.ticks())-before, 1)

		// Another node takes over from the ticker, whichever it is.
		nodes[0].stop()
		nodes[1].stop()
		last := w.node() // it replays the log
		time.Sleep(time.Minute)
		nodes[2].stop()
		requireWithin(t, time.Hour, time.Hour+time.Second, last.apps["a"].await().Sub(set))
	})
	for name, c := range map[string]struct {
		known bool
		least time.Duration // of 40 s that were left
	}{"a known outage counts nothing": {true, 39 * time.Second}, "an unknown outage counts at most half": {false, 20 * time.Second}} {
		withClockwork(t, name, func(t *testing.T, w *clockwork) {
			n, _ := w.node(), w.node()
			n.propose(t, "a", "45s")
			time.Sleep(5 * time.Second)
			w.down.Lock()
			w.known.Store(c.known)
			time.Sleep(time.Hour)
			w.known.Store(false)
			w.down.Unlock()
			back := time.Now()
			requireWithin(t, c.least, 41*time.Second, n.apps["a"].await().Sub(back))
		})
	}
	withClockwork(t, "a jump of the log's time counts at most MaxStep", func(t *testing.T, w *clockwork) {
		n := w.node()
		set := n.propose(t, "a", "1m")
		time.Sleep(5 * time.Second)
		w.ahead.Store(8000)
		requireWithin(t, time.Minute-apps.MaxStep, time.Minute+time.Second, n.apps["a"].await().Sub(set))
	})
	withClockwork(t, "false readings gain nothing", func(t *testing.T, w *clockwork) {
		n := w.node()
		set := n.propose(t, "a", "1m")
		lie := binary.BigEndian.AppendUint64([]byte{1, 'a'}, math.MaxUint64)
		for i := range uint64(50) {
			time.Sleep(time.Second)
			w.Put(consensus.Record{App: consensus.AppClock, ID: consensus.RecordID{Session: 6, Seq: i + 1}, Payload: lie})
		}
		require.GreaterOrEqual(t, n.apps["a"].await().Sub(set), time.Minute)

		n.propose(t, "a", "1m")
		w.ahead.Store(time.Hour.Milliseconds()) // as after an outage
		w.Put(consensus.Record{App: consensus.AppClock, ID: consensus.RecordID{Session: 7, Seq: 1}, Payload: lie})
		back := time.Now()
		require.Greater(t, n.apps["a"].await().Sub(back), 29*time.Second)
	})
}
