package logtest

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
	"ledgerd/consensus/wait"
	"ledgerd/test/testenv"
)

func checkReopen(tb TB, h Harness) {
	w := newWorld(tb, h)
	before := []consensus.Entry{}
	for range 5 {
		w.fill(7)
		n := w.tail(0).Offset
		entries := w.all(0, n)
		w.verifyFirst(entries)
		require.Equal(tb, before, entries[:len(before)])
		before = entries
		w.reopen()
		require.Equal(tb, consensus.Tail{Offset: n}, w.tail(0))
		require.Equal(tb, before, w.all(0, n))
	}
}

// A ledger of what was acknowledged, to hold against what is there later.
type acks struct {
	sync.Mutex
	at    map[consensus.RecordID]consensus.LSN
	count chan struct{} // a token for every acknowledgement, as long as there is room
}

func newAcks() *acks {
	return &acks{at: map[consensus.RecordID]consensus.LSN{}, count: make(chan struct{}, 1024)}
}

func (a *acks) add(id consensus.RecordID, lsn consensus.LSN) {
	a.Lock()
	defer a.Unlock()
	a.at[id] = lsn
	wait.Notify(a.count)
}

// snapshot returns what is acknowledged by now.
func (a *acks) snapshot() map[consensus.RecordID]consensus.LSN {
	a.Lock()
	defer a.Unlock()
	m := make(map[consensus.RecordID]consensus.LSN, len(a.at))
	maps.Copy(m, a.at)
	return m
}

// load appends from several goroutines until ctx ends; errors that a context or a Close explains
// end an appender quietly.
func (w *world) load(ctx context.Context, wait *sync.WaitGroup, got *acks, appenders int, do func(context.Context, int, consensus.Record) (consensus.LSN, error)) {
	for a := range appenders {
		wait.Go(func() {
			for {
				r := w.record()
				r.Payload = append(r.Payload, make([]byte, (a%4)*3000)...)
				lsn, err := do(ctx, a, r)
				if err != nil {
					if ctx.Err() == nil {
						w.Errorf("append: %v", err)
					}
					return
				}
				got.add(r.ID, lsn)
			}
		})
	}
}

// checkCrash: power fails in the middle of concurrent appends, again and again. What was
// acknowledged before is there, at its place and with its digest; on a single node, whatever else
// is there is what was ordered, without a gap.
func checkCrash(tb TB, h Harness) {
	// After most crashes, Pebble searches the member's torn write-ahead log for a flipped bit, which takes long.
	h.Timeout = cmp.Or(h.Timeout, h.timeout()*time.Duration(h.members()))
	w := newWorld(tb, h)
	got := newAcks()
	rounds := 25
	if h.members() > 1 && !testenv.Long() { // each round waits for an election
		rounds = 8
	}
	for round := range rounds {
		ctx, cancel := context.WithCancel(w.ctx)
		var wait sync.WaitGroup
		w.load(ctx, &wait, got, 6, func(ctx context.Context, a int, r consensus.Record) (consensus.LSN, error) {
			o, err := w.loglets[a%h.members()].Append(ctx, r)
			return 1 + consensus.LSN(o), err
		})
		for range 1 + w.rng.IntN(40) {
			select {
			case <-got.count:
			case <-w.ctx.Done():
				w.Errorf("round %d: appends have stopped", round)
				cancel()
				wait.Wait()
				return
			}
		}
		acked := got.snapshot()
		disks := w.crashed()
		cancel()
		wait.Wait()
		w.append(0)                           // a barrier: what was handed over by cancelled appends is in before it
		ordered := w.all(0, w.tail(0).Offset) // what the crashed node had ordered, and went on to order
		w.close()
		w.disks = disks
		w.open()

		left := w.all(0, w.tail(0).Offset)
		w.survived(round, acked, ordered, left)
		// Whoever does not know better appends again: what survived is told from what did not.
		if n := len(left); n > 0 {
			o, err := w.loglets[0].Append(w.ctx, left[n-1].Record)
			require.NoError(tb, err)
			require.Equal(tb, consensus.Offset(n-1), o)
		}
		got.at = acked // the rest was acknowledged by a node that is no more
		for len(got.count) > 0 {
			<-got.count
		}
	}
}

// checkLargeCrash: acknowledged payloads that have files of their own survive a crash.
func checkLargeCrash(tb TB, h Harness) {
	w := newWorld(tb, h)
	var want []consensus.Record
	for i := range 3 {
		r := w.record()
		r.Payload = append(r.Payload, make([]byte, store.FilePayloadBytes)...)
		_, err := w.loglets[i%h.members()].Append(w.ctx, r)
		require.NoError(tb, err)
		want = append(want, r)
	}
	disks := w.crashed()
	w.close()
	w.disks = disks
	w.open()
	for member := range h.members() {
		for i, e := range w.all(member, consensus.Offset(len(want))) {
			require.Equal(tb, want[i], e.Record)
		}
	}
}

// survived compares the entries that are left after a crash with the entries that the network went
// on to order without the crash. It returns the length of the prefix that must be equal.
//
// With several nodes, that prefix ends with the last acknowledged record. A new leader may order
// later records otherwise: Paxos fills a lost slot with a no-op, and keeps the slots after it.
func (w *world) survived(round int, acked map[consensus.RecordID]consensus.LSN, ordered, left []consensus.Entry) (decided int) {
	w.Helper()
	w.verifyFirst(left)
	for id, lsn := range acked {
		require.LessOrEqual(w, int(lsn), len(left), "round %d: lsn %d was acknowledged and is gone", round, lsn)
		require.Equal(w, id, left[lsn-1].Record.ID, "round %d", round)
		decided = max(decided, int(lsn))
	}
	if len(w.cluster.Spec.Nodes()) <= 1 {
		decided = len(left)
	}
	require.LessOrEqual(w, decided, len(ordered), "round %d", round)
	require.Equal(w, ordered[:decided], left[:decided], "round %d: not a prefix of what was ordered", round)
	return decided
}

// checkTime: the log's clock follows the members' wall clocks forwards, and never goes back, also
// across restarts. An engine whose members compare their clocks may need a moment to see that all
// of them were set.
func checkTime(tb TB, h Harness) {
	w := newWorld(tb, h)
	n := consensus.Offset(0)
	stamp := func() time.Time {
		w.append(0)
		n++
		entries := w.all(0, n)
		return time.UnixMilli(int64(entries[n-1].UnixMilli))
	}
	follows := func() {
		from := w.clock.Now().Truncate(time.Millisecond)
		for at := stamp(); at.Before(from); at = stamp() {
			require.NoError(tb, w.ctx.Err())
		}
	}
	follows()
	w.clock.set(time.Hour)
	follows()
	last := stamp()
	require.False(tb, last.After(w.clock.Now().Add(time.Second)), "the log's clock is ahead of all wall clocks")
	w.clock.set(-time.Hour)
	stands := func() {
		at := stamp()
		require.False(tb, at.Before(last), "the log's clock goes back")
		require.Less(tb, at.Sub(last), time.Minute, "the log's clock jumps, though the wall clocks are behind it")
		last = at
	}
	stands()
	w.reopen()
	stands()
	w.clock.set(2 * time.Hour)
	follows()
	last = stamp()
	w.clock.set(-100 * 365 * 24 * time.Hour) // before 1970, which is no reason to fail
	stands()
	w.verifyFirst(w.all(0, n))
}

// checkCorruption: an entry that was changed, cut off or lost behind the engine's back is named by
// its LSN, and never handed out.
func checkCorruption(tb TB, h Harness) {
	const n, bad = 120, 11 // the damage is at offset 11, lsn 12: too far from the end to be found when the log is opened
	for name, damage := range map[string]func([]byte) []byte{
		"bit flip in the payload": func(v []byte) []byte { v[len(v)-1] ^= 4; return v },
		"bit flip in the header":  func(v []byte) []byte { v[20] ^= 1; return v },
		"cut off":                 func(v []byte) []byte { return v[:30] },
		"unknown version":         func(v []byte) []byte { v[0] = 77; return v },
		"lost":                    func([]byte) []byte { return nil },
	} {
		w := newWorld(tb, h)
		w.fill(bad)
		marked := w.record()
		marked.Payload = make([]byte, 64)
		_, err := rand.Read(marked.Payload)
		require.NoError(tb, err)
		_, err = w.loglets[0].Append(w.ctx, marked)
		require.NoError(tb, err)
		w.fill(n - bad - 1)
		for member := range h.members() {
			w.all(member, n) // it is on every disk
		}
		w.close()
		for _, disk := range w.disks {
			corrupt(tb, disk, marked.Payload, damage)
		}
		w.open()
		named := func(err error) {
			var at *consensus.CorruptError
			require.ErrorIs(tb, err, consensus.ErrCorrupt, name)
			require.True(tb, errors.As(err, &at), name)
			require.Equal(tb, consensus.LSN(bad+1), at.LSN, name)
			require.Contains(tb, err.Error(), "lsn 12", name)
		}
		_, err = w.read(0, bad, bad+1)
		named(err)
		_, err = w.read(0, 0, n)
		named(err)
		_, err = w.follow(0, bad, 1)
		named(err)
		for _, r := range [][2]consensus.Offset{{0, bad}, {bad + 1, n}} {
			entries, err := w.read(0, r[0], r[1])
			require.NoError(tb, err, "%s: the others are as they were", name)
			require.Len(tb, entries, int(r[1]-r[0]))
		}
		w.close()
	}
}

// corrupt changes the one stored entry that contains what; nil deletes it. An engine may keep a
// copy of its own.
func corrupt(tb TB, disk vfs.FS, what []byte, damage func([]byte) []byte) {
	db, err := pebble.Open(dir, &pebble.Options{FS: disk, FormatMajorVersion: pebble.FormatTableFormatV6, Logger: silent{tb}})
	require.NoError(tb, err)
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: []byte{'e'}, UpperBound: []byte{'e' + 1}}) // package consensus, doc.go: entries
	require.NoError(tb, err)
	var key, value []byte
	for ok := it.First(); ok; ok = it.Next() {
		if bytes.Contains(it.Value(), what) {
			require.Nil(tb, key, "two values hold it")
			key, value = bytes.Clone(it.Key()), bytes.Clone(it.Value())
		}
	}
	require.NoError(tb, errors.Join(it.Error(), it.Close()))
	require.NotNil(tb, key, "no value holds it")
	if value = damage(value); value == nil {
		require.NoError(tb, db.Delete(key, pebble.Sync))
	} else {
		require.NoError(tb, db.Set(key, value, pebble.Sync))
	}
	require.NoError(tb, db.Close())
}

// silent is a pebble logger that only speaks of what must not be.
type silent struct{ TB }

func (silent) Infof(string, ...any)             {}
func (s silent) Fatalf(format string, a ...any) { s.Errorf("pebble: "+format, a...) }
