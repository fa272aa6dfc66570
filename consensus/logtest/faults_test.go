package logtest_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/consensus/logtest"
	"ledgerd/consensus/store"
	"ledgerd/test/testenv"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// TestPlantedFaults runs checks against engines that are wrong on purpose. A check that lets its
// fault pass checks nothing.
func TestPlantedFaults(t *testing.T) {
	testenv.NotShort(t)
	for name, fault := range map[string]struct {
		plant  func(engine.Loglet) engine.Loglet
		caught []string // by each of these
	}{
		"none":                             {func(l engine.Loglet) engine.Loglet { return l }, nil},
		"acknowledges before it is stored": {plantEager, []string{"Crash", "SwitchCrash"}},
		"orders a duplicate":               {plantRename, []string{"Duplicates", "DuplicatesAtOnce", "DedupWindow", "Switch"}},
		"orders one record at a time":      {plantSerial, []string{"Groups"}},
		"loses the order":                  {plantSwap, []string{"AppendAndRead", "ConcurrentAppends", "Duplicates"}},
		"drops what it acknowledged":       {plantDrop, []string{"AppendAndRead", "ConcurrentAppends"}},
		"acknowledges behind the Seal":     {plantDeaf, []string{"Seal", "SealUnderLoad"}},
		"seals for anybody":                {plantGullible, []string{"InvalidSeals"}},
		"calls an unknown fate surely not": {plantDenial, []string{"Cancel"}},
		"has a tail behind its appends":    {plantStale, []string{"Tail"}},
		"reads its tail only when idle":    {plantPatient, []string{"TailUnderLoad"}},
		"says closed without closing":      {plantOpen, []string{"Close"}},
	} {
		h := logtest.Harness{New: func(_ logtest.TB, env logtest.Env) logtest.Cluster {
			eng := local.Engine(local.Options{Now: env.Now})
			return logtest.Cluster{
				Spec: consensus.Spec{Engine: local.Name},
				Engine: func(int) engine.Engine {
					return engine.Func(func(ctx context.Context, s *store.Store, seg consensus.Segment) (engine.Loglet, error) {
						l, err := eng.Open(ctx, s, seg)
						if err != nil {
							return nil, err
						}
						return fault.plant(l), nil
					})
				},
			}
		}}
		if slices.Contains(fault.caught, "TailUnderLoad") {
			h.Timeout = time.Second
		}
		for _, c := range logtest.Checks(h) {
			want := slices.Contains(fault.caught, c.Name)
			if !want && name != "none" {
				continue // others may see it too, or not
			}
			t.Run(strings.ReplaceAll(name, " ", "-")+"/"+c.Name, func(t *testing.T) {
				if name == "none" {
					testenv.NotShort(t) // the tests of consensus/local run these checks too
				}
				r := record(t.Name(), func(tb logtest.TB) { c.Run(tb, h) })
				if r.failed != want {
					t.Errorf("check failed: %v, want %v\n%s", r.failed, want, r.log.String())
				}
			})
		}
	}
}

// TestForgottenBase: the suite catches an engine that begins a segment without its SegmentStart.
func TestForgottenBase(t *testing.T) {
	testenv.NotShort(t)
	h := logtest.Harness{Timeout: 2 * time.Second, New: func(_ logtest.TB, env logtest.Env) logtest.Cluster {
		eng := local.Engine(local.Options{Now: env.Now})
		return logtest.Cluster{
			Spec: consensus.Spec{Engine: local.Name},
			Engine: func(int) engine.Engine {
				return engine.Func(func(ctx context.Context, s *store.Store, seg consensus.Segment) (engine.Loglet, error) {
					if seg.Epoch == 1 {
						return eng.Open(ctx, s, seg)
					}
					replica, err := s.Replica(seg.Epoch)
					return &baseless{replica: replica}, err
				})
			},
		}
	}}
	for _, c := range logtest.Checks(h) {
		if c.Name == "Base" {
			r := record(t.Name(), func(tb logtest.TB) { c.Run(tb, h) })
			require.True(t, r.failed)
			require.Contains(t, r.log.String(), consensus.ErrUnknownFate.Error())
			return
		}
	}
	t.Fatal("the suite has no check for the SegmentStart")
}

// baseless orders what it is given, and nothing else.
type baseless struct {
	engine.Loglet // nil: no other method is called
	replica       *store.Replica
	mu            sync.Mutex
}

func (b *baseless) Append(_ context.Context, r consensus.Record) (consensus.Offset, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	v, err := b.replica.Apply(store.Batch{Applied: b.replica.Applied() + 1, Items: []store.Item{{Record: r}}, Sync: true})
	if err != nil {
		return 0, err
	}
	return v[0].Answer(b.replica.Segment())
}

func (b *baseless) Status() consensus.LogletStatus { return b.replica.Status("baseless", nil) }

func (b *baseless) Close() error {
	b.replica.Close()
	return nil
}

// A recorder is a TB whose failures are results.
type recorder struct {
	name     string
	mu       sync.Mutex
	failed   bool
	log      strings.Builder
	cleanups []func()
}

// record runs a check to its end, or to its FailNow, and then its cleanups.
func record(name string, check func(logtest.TB)) *recorder {
	r := &recorder{name: name}
	run := func(f func()) {
		done := make(chan struct{})
		go func() {
			defer close(done)
			f()
		}()
		<-done
	}
	run(func() { check(r) })
	for _, f := range slices.Backward(r.cleanups) {
		run(f)
	}
	return r
}

func (r *recorder) Helper()          {}
func (r *recorder) Name() string     { return r.name }
func (r *recorder) Cleanup(f func()) { r.cleanups = append(r.cleanups, f) }

func (r *recorder) Logf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Fprintf(&r.log, format+"\n", args...)
}

func (r *recorder) Errorf(format string, args ...any) {
	r.Logf(format, args...)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failed = true
}

func (r *recorder) FailNow() {
	r.mu.Lock()
	r.failed = true
	r.mu.Unlock()
	runtime.Goexit()
}

// eager acknowledges as soon as it has a place in a queue of its own.
type eager struct {
	engine.Loglet
	mu    sync.Mutex
	next  consensus.Offset
	queue chan consensus.Record
	wait  sync.WaitGroup
}

func plantEager(l engine.Loglet) engine.Loglet {
	tail, err := l.Tail(context.Background(), consensus.Fast)
	if err != nil {
		panic(err)
	}
	queue := make(chan consensus.Record, 64)
	e := &eager{Loglet: l, next: tail.Offset, queue: queue}
	e.wait.Go(func() {
		for r := range queue {
			_, _ = e.Loglet.Append(context.Background(), r)
		}
	})
	return e
}

func (e *eager) Append(ctx context.Context, r consensus.Record) (consensus.Offset, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.queue == nil {
		return 0, consensus.ErrClosed
	}
	select {
	case e.queue <- r:
		e.next++
		return e.next - 1, nil
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

func (e *eager) Close() error {
	e.mu.Lock()
	if e.queue != nil {
		close(e.queue)
		e.queue = nil
	}
	e.mu.Unlock()
	e.wait.Wait()
	return e.Loglet.Close()
}

// rename gives every append an id of its own, so that none is a duplicate.
type rename struct {
	engine.Loglet
	mu sync.Mutex
	n  uint64
}

func plantRename(l engine.Loglet) engine.Loglet { return &rename{Loglet: l} }

func (f *rename) Append(ctx context.Context, r consensus.Record) (consensus.Offset, error) {
	f.mu.Lock()
	f.n++
	r.ID.Session = f.n<<32 | r.ID.Session
	f.mu.Unlock()
	return f.Loglet.Append(ctx, r)
}

// serial lets one append in at a time.
type serial struct {
	engine.Loglet
	mu sync.Mutex
}

func plantSerial(l engine.Loglet) engine.Loglet { return &serial{Loglet: l} }

func (f *serial) Append(ctx context.Context, r consensus.Record) (consensus.Offset, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.Loglet.Append(ctx, r)
}

// swap acknowledges an append with the offset of its neighbour.
type swap struct{ engine.Loglet }

func plantSwap(l engine.Loglet) engine.Loglet { return swap{l} }

func (f swap) Append(ctx context.Context, r consensus.Record) (consensus.Offset, error) {
	o, err := f.Loglet.Append(ctx, r)
	return o ^ 1, err
}

// drop forgets one append in ten, and answers with the tail.
type drop struct {
	engine.Loglet
	mu sync.Mutex
	n  int
}

func plantDrop(l engine.Loglet) engine.Loglet { return &drop{Loglet: l} }

func (f *drop) Append(ctx context.Context, r consensus.Record) (consensus.Offset, error) {
	f.mu.Lock()
	f.n++
	lose := f.n%10 == 0
	f.mu.Unlock()
	if lose {
		tail, err := f.Loglet.Tail(ctx, consensus.Fast)
		return tail.Offset, err
	}
	return f.Loglet.Append(ctx, r)
}

// deaf does not hear at once that it was sealed.
type deaf struct {
	engine.Loglet
	heard atomic.Bool
}

func plantDeaf(l engine.Loglet) engine.Loglet { return &deaf{Loglet: l} }

func (f *deaf) Append(ctx context.Context, r consensus.Record) (consensus.Offset, error) {
	o, err := f.Loglet.Append(ctx, r)
	if errors.Is(err, consensus.ErrSealed) && !f.heard.Swap(true) {
		return 1 << 20, nil
	}
	return o, err
}

// gullible answers to an invalid record as to a valid one.
type gullible struct{ engine.Loglet }

func plantGullible(l engine.Loglet) engine.Loglet { return gullible{l} }

func (f gullible) Append(ctx context.Context, r consensus.Record) (consensus.Offset, error) {
	o, err := f.Loglet.Append(ctx, r)
	if errors.Is(err, consensus.ErrInvalid) {
		return o, nil
	}
	return o, err
}

// denial gives up waiting when the context ends, and claims that nothing happened.
type denial struct{ engine.Loglet }

func plantDenial(l engine.Loglet) engine.Loglet { return denial{l} }

func (f denial) Append(ctx context.Context, r consensus.Record) (consensus.Offset, error) {
	o, err := f.Loglet.Append(context.WithoutCancel(ctx), r)
	if ctx.Err() != nil {
		return 0, ctx.Err()
	}
	return o, err
}

// stale remembers an old tail.
type stale struct{ engine.Loglet }

func plantStale(l engine.Loglet) engine.Loglet { return stale{l} }

func (f stale) Tail(ctx context.Context, c consensus.Consistency) (consensus.Tail, error) {
	tail, err := f.Loglet.Tail(ctx, c)
	if tail.Offset > 10 {
		tail.Offset--
	}
	return tail, err
}

// patient returns a consistent tail only when the log has stopped growing.
type patient struct{ engine.Loglet }

func plantPatient(l engine.Loglet) engine.Loglet { return patient{l} }

func (f patient) Tail(ctx context.Context, c consensus.Consistency) (tail consensus.Tail, err error) {
	for last := (consensus.Tail{}); ; last = tail {
		if tail, err = f.Loglet.Tail(ctx, c); err != nil || tail == last {
			return tail, err
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// open acknowledges some appends after Close.
type open struct{ engine.Loglet }

func plantOpen(l engine.Loglet) engine.Loglet { return open{l} }

func (f open) Append(ctx context.Context, r consensus.Record) (consensus.Offset, error) {
	o, err := f.Loglet.Append(ctx, r)
	if errors.Is(err, consensus.ErrClosed) && r.ID.Seq%2 == 0 {
		return 0, nil
	}
	return o, err
}
