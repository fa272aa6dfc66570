package virtual_test

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/consensus/store"
	"ledgerd/consensus/virtual"
	"ledgerd/test/testenv"
)

func open(t *testing.T, change func(*virtual.Options)) *virtual.Log {
	t.Helper()
	opts := virtual.Options{
		NetworkID: consensus.NetworkID{1},
		Genesis:   consensus.Spec{Engine: local.Name},
		Engines:   map[string]engine.Engine{local.Name: local.Engine(local.Options{})},
	}
	if change != nil {
		change(&opts)
	}
	v, err := virtual.Open(context.Background(), opts)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, v.Close()) })
	return v
}

func newRecord(n uint64) consensus.Record {
	return consensus.Record{App: "test", ID: consensus.RecordID{Session: 1, Seq: n}, Payload: fmt.Append(nil, n)}
}

// A flaky loglet does not know what became of two appends in three: one of these is in, the other
// is not.
type flaky struct {
	engine.Loglet
	n atomic.Uint64
}

func (f *flaky) Append(ctx context.Context, r consensus.Record) (consensus.Offset, error) {
	switch f.n.Add(1) % 3 {
	case 0:
		return f.Loglet.Append(ctx, r)
	case 1:
		if _, err := f.Loglet.Append(ctx, r); err != nil {
			return 0, err
		}
		return 0, fmt.Errorf("leader is gone: %w", consensus.ErrUnknownFate)
	default:
		return 0, errors.New("connection reset")
	}
}

func flakyEngine(ctx context.Context, s *store.Store, seg consensus.Segment) (engine.Loglet, error) {
	l, err := local.Open(s, seg, local.Options{})
	return &flaky{Loglet: l}, err
}

// TestAppendUnknownFate: Log appends again until it knows, and the record is in once.
func TestAppendUnknownFate(t *testing.T) {
	reg := prometheus.NewRegistry()
	v := open(t, func(o *virtual.Options) {
		o.Engines[local.Name] = engine.Func(flakyEngine)
		o.Registerer = reg
	})
	const n = 12
	lsns := make([]consensus.LSN, n)
	var wait sync.WaitGroup
	for i := range n {
		wait.Go(func() {
			lsn, err := v.Append(context.Background(), newRecord(uint64(i)+1))
			if err != nil {
				t.Errorf("append: %v", err)
			}
			lsns[i] = lsn
		})
	}
	wait.Wait()
	tail, err := v.Tail(context.Background(), consensus.Consistent)
	require.NoError(t, err)
	require.Equal(t, consensus.LSN(n+1), tail)
	entries, err := v.Read(context.Background(), 1, tail)
	require.NoError(t, err)
	for i, lsn := range lsns {
		require.Equal(t, newRecord(uint64(i)+1).ID, entries[lsn-1].Record.ID)
	}
	require.Equal(t, float64(n), metric(t, reg, "ledgerd_log_appends_total result=ok"))
	require.Equal(t, float64(n+1), metric(t, reg, "ledgerd_log_tail_lsn"))
	require.Positive(t, metric(t, reg, "ledgerd_log_append_retries_total"))
}

func metric(t *testing.T, reg *prometheus.Registry, name string) float64 {
	t.Helper()
	all := testenv.Metrics(t, reg)
	require.Contains(t, all, name)
	return all[name]
}

// lost loses every append, as an engine without a quorum does.
type lost struct {
	engine.Loglet
	tried chan struct{}
}

func (l lost) Append(context.Context, consensus.Record) (consensus.Offset, error) {
	select {
	case l.tried <- struct{}{}:
	default:
	}
	return 0, consensus.ErrUnknownFate
}

// TestAppendEnds: an append that never succeeds returns ErrUnknownFate when its context ends and
// after Close.
func TestAppendEnds(t *testing.T) {
	tried := make(chan struct{})
	v := open(t, func(o *virtual.Options) {
		o.Engines[local.Name] = engine.Func(func(_ context.Context, s *store.Store, seg consensus.Segment) (engine.Loglet, error) {
			l, err := local.Open(s, seg, local.Options{})
			return lost{l, tried}, err
		})
	})
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() {
		_, err := v.Append(ctx, newRecord(1))
		ended <- err
	}()
	<-tried
	<-tried
	cancel()
	err := <-ended
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, err, consensus.ErrUnknownFate)
	go func() {
		_, err := v.Append(context.Background(), newRecord(2))
		ended <- err
	}()
	<-tried
	require.NoError(t, v.Close())
	err = <-ended
	require.ErrorIs(t, err, consensus.ErrClosed)
	require.ErrorIs(t, err, consensus.ErrUnknownFate)
}

// TestAppendAfterFailure: a failed disk ends appends at once instead of having them retried for
// ever.
func TestAppendAfterFailure(t *testing.T) {
	var fail atomic.Bool
	boom := errors.New("boom")
	disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if fail.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsWrite && strings.HasSuffix(op.Path, ".log") {
			return boom
		}
		return nil
	}))
	told := make(chan error, 1)
	v := open(t, func(o *virtual.Options) {
		o.FS, o.Dir = disk, "log"
		o.OnFatal = func(err error) { told <- err }
	})
	_, err := v.Append(context.Background(), newRecord(1))
	require.NoError(t, err)
	fail.Store(true)
	_, err = v.Append(context.Background(), newRecord(2))
	require.ErrorIs(t, err, consensus.ErrFailed)
	require.ErrorIs(t, err, consensus.ErrUnknownFate)
	require.ErrorIs(t, <-told, boom)
	_, err = v.Append(context.Background(), newRecord(3))
	require.ErrorIs(t, err, consensus.ErrFailed)
	require.NotErrorIs(t, err, consensus.ErrUnknownFate, "it was not even tried")
	require.Equal(t, consensus.StateFailed, v.Status().Loglet.State)
	entries, err := v.Read(context.Background(), 1, 2)
	require.NoError(t, err, "reads go on")
	require.Len(t, entries, 1)
}

// TestSharedRegisterer: two logs in one process do not collide.
func TestSharedRegisterer(t *testing.T) {
	reg := prometheus.NewRegistry()
	for i := range 2 {
		v := open(t, func(o *virtual.Options) { o.Registerer = reg })
		_, err := v.Append(context.Background(), newRecord(uint64(i)+1))
		require.NoError(t, err)
	}
	require.Equal(t, 2.0, metric(t, reg, "ledgerd_log_appends_total result=ok"))

	reg = prometheus.NewRegistry()
	reg.MustRegister(prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "ledgerd_log_append_bytes_total", Help: "Payload bytes of acknowledged appends.",
	}))
	_, err := virtual.Open(context.Background(), virtual.Options{
		NetworkID: consensus.NetworkID{1}, Genesis: consensus.Spec{Engine: local.Name}, Registerer: reg,
	})
	require.Error(t, err, "somebody else's metric of the same name")
}

func TestOpenErrors(t *testing.T) {
	_, err := virtual.Open(context.Background(), virtual.Options{})
	require.ErrorIs(t, err, consensus.ErrInvalid)
	_, err = virtual.Open(context.Background(), virtual.Options{NetworkID: consensus.NetworkID{1}, Genesis: consensus.Spec{Engine: "none"}})
	require.ErrorIs(t, err, consensus.ErrInvalid)
	require.ErrorContains(t, err, `"none"`)

	opts := virtual.Options{NetworkID: consensus.NetworkID{1}, Genesis: consensus.Spec{Engine: "none"}}
	opts.Application.CanRun = func(segments []consensus.Segment) error { return consensus.CheckVersion(segments[0].Spec.Engine, 1, 2) }
	_, err = virtual.Open(context.Background(), opts)
	require.ErrorIs(t, err, consensus.ErrVersion, "before the engine is opened")

	opts.Application.CanRun, opts.Self = nil, ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	opts.Genesis.Members = []consensus.Member{{ID: 1, NodeKey: opts.Self.Public().(ed25519.PublicKey)}}
	opts.Peers, opts.Observe = refusing{}, local.Engine(local.Options{})
	_, err = virtual.Open(context.Background(), opts)
	require.ErrorIs(t, err, consensus.ErrVersion, "the members refuse the node")
}

type refusing struct{ virtual.Peers }

func (refusing) SegmentEnds(context.Context, consensus.Segment) ([]consensus.SegmentEnd, error) {
	return nil, consensus.ErrVersion
}

// Example appends two records to a log in memory and reads them back.
func Example() {
	ctx := context.Background()
	log, err := virtual.Open(ctx, virtual.Options{ // no Dir: in memory
		NetworkID: consensus.NetworkID{1},
		Genesis:   consensus.Spec{Engine: local.Name},
		Engines:   map[string]engine.Engine{local.Name: local.Engine(local.Options{})},
	})
	if err != nil {
		panic(err)
	}
	defer log.Close()
	session := consensus.NewSession()
	for i, word := range []string{"hello", "world"} {
		r := consensus.Record{App: "example", ID: consensus.RecordID{Session: session, Seq: uint64(i)}, Payload: []byte(word)}
		if _, err := log.Append(ctx, r); err != nil {
			panic(err)
		}
	}
	entries, err := log.Follow(ctx, 1, 10)
	if err != nil {
		panic(err)
	}
	for _, e := range entries {
		fmt.Println(e.LSN, e.Epoch, string(e.Record.Payload))
	}
	// Output:
	// 1 1 hello
	// 2 1 world
}

// stopping is a loglet that stops by itself when it is told to.
type stopping struct {
	engine.Loglet
	err atomic.Pointer[error]
}

func (s *stopping) Stopped() error {
	if err := s.err.Load(); err != nil {
		return *err
	}
	return nil
}

// TestEngineFailed: when an engine stops by itself, OnHalt is called once, and the log returns the
// error.
func TestEngineFailed(t *testing.T) {
	var loglet stopping
	halts := make(chan error, 8)
	v := open(t, func(o *virtual.Options) {
		o.Engines[local.Name] = engine.Func(func(_ context.Context, s *store.Store, seg consensus.Segment) (engine.Loglet, error) {
			l, err := local.Open(s, seg, local.Options{})
			loglet.Loglet = l
			return &loglet, err
		})
		o.OnHalt = func(err error) { halts <- err }
	})
	_, err := v.Append(context.Background(), newRecord(1))
	require.NoError(t, err)
	failure := errors.New("for no reason")
	loglet.err.Store(&failure)
	require.ErrorIs(t, <-halts, consensus.ErrEngineFailed)
	_, err = v.Append(context.Background(), newRecord(2))
	require.ErrorIs(t, err, consensus.ErrEngineFailed)
	require.ErrorContains(t, err, "for no reason")
	require.Empty(t, halts)
}

// TestReserve: while its disk is almost full, a node refuses only records from applications. It
// accepts them again when there is space.
func TestReserve(t *testing.T) {
	const mib = 1 << 20
	var free, looks atomic.Uint64
	free.Store(200 * mib)
	reg := prometheus.NewRegistry()
	v := open(t, func(o *virtual.Options) {
		o.Reserve, o.FreeSpace = 100*mib, func() (uint64, error) { looks.Add(1); return free.Load(), nil }
		o.Registerer, o.Essential = reg, []string{newRecord(1).App}
	})
	ctx := context.Background()
	_, err := v.Append(ctx, newRecord(1))
	require.NoError(t, err)
	becomes := func(bytes uint64, full bool) {
		t.Helper()
		free.Store(bytes)
		before := looks.Load()
		require.Eventually(t, func() bool { return looks.Load() >= before+2 }, time.Minute, time.Millisecond) // so the first look has had its effect
		require.Equal(t, full, errors.Is(v.Space(), consensus.ErrNoSpace))
	}
	becomes(99*mib, true)
	_, err = v.Append(ctx, newRecord(2))
	require.ErrorIs(t, err, consensus.ErrNoSpace)
	require.NotErrorIs(t, err, consensus.ErrUnknownFate)
	_, err = v.Append(ctx, consensus.Record{App: consensus.AppLog, ID: consensus.RecordID{Session: 1, Seq: 1}, Payload: []byte{1}})
	require.ErrorIs(t, err, consensus.ErrInvalid, "the log's own records are judged, not refused")
	_, err = v.Read(ctx, 1, 2)
	require.NoError(t, err)
	require.Equal(t, 1.0, metric(t, reg, "ledgerd_log_disk_full"))
	becomes(105*mib, true) // not for a little more than the reserve
	becomes(111*mib, false)
	lsn, err := v.Append(ctx, newRecord(2))
	require.NoError(t, err)
	require.Equal(t, consensus.LSN(2), lsn)
}

// TestSharesOfTheDisk runs in fake time. While the disk fills, the application that writes is refused
// first, then the others, and the essential one last. It makes no difference who has sent a record.
func TestSharesOfTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const mib = 1 << 20
		var free atomic.Uint64
		free.Store(100 * mib)
		v := open(t, func(o *virtual.Options) {
			o.Reserve, o.FreeSpace, o.Essential = 30*mib, func() (uint64, error) { return free.Load(), nil }, []string{"ledger"}
			o.Genesis.Apps = map[string][]byte{"ledger": nil, "large": nil, "small": nil}
		})
		var seq uint64
		write := func(app string, size int) error {
			seq++
			r := newRecord(seq)
			r.App, r.Payload = app, make([]byte, size)
			_, err := v.Append(t.Context(), r)
			return err
		}
		refuses := func(freeMiB uint64, want ...string) {
			t.Helper()
			free.Store(freeMiB * mib)
			time.Sleep(2 * time.Second)
			for _, app := range []string{"ledger", "large", "small"} {
				require.Equal(t, slices.Contains(want, app), errors.Is(write(app, 10), consensus.ErrNoSpace), "%s at %d MiB", app, freeMiB)
			}
			for _, app := range want {
				_, err := v.Append(t.Context(), v.Stamp(consensus.Record{App: app, ID: newRecord(1).ID, Origin: make([]byte, 32)}))
				require.ErrorIs(t, err, consensus.ErrNoSpace)
			}
		}
		flood := func() {
			for range 4 {
				require.NoError(t, errors.Join(write("large", mib), write("ledger", mib)))
			}
		}
		flood()
		refuses(100)
		refuses(59)
		flood()
		refuses(55, "large")
		refuses(44, "large", "small")
		refuses(29, "large", "small", "ledger")
		refuses(40, "large", "small")
		refuses(100)
	})
}

// TestUrgentRecords runs in fake time. Urgent records pass on a full disk, but a flood of them neither
// fills the disk nor blocks more urgent records or another application.
func TestUrgentRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const mib, cost = 1 << 20, 16 << 10
		var free atomic.Uint64
		free.Store(8 * mib)
		v := open(t, func(o *virtual.Options) {
			o.Reserve, o.FreeSpace = 16*mib, func() (uint64, error) { return free.Load(), nil }
			o.Urgency = func(r consensus.Record) consensus.Urgency { return consensus.Urgency(r.Payload[0]) }
		})
		var seq uint64
		flood := func(app string, urgency consensus.Urgency) (passed int) {
			for ; passed < 100; passed++ {
				seq++
				r := newRecord(seq)
				r.App, r.Payload = app, slices.Repeat([]byte{byte(urgency)}, (cost-1024)/3)
				if _, err := v.Append(t.Context(), r); err != nil {
					require.ErrorIs(t, err, consensus.ErrNoSpace)
					break
				}
			}
			return passed
		}
		synctest.Wait()
		require.Zero(t, flood("kv", consensus.Ordinary))
		require.Equal(t, 4, flood("kv", consensus.Upkeep))
		require.Equal(t, 4, flood("kv", consensus.Cure))
		time.Sleep(20 * time.Minute)
		require.Equal(t, 8, flood("kv", consensus.Cure))

		free.Store(2 * mib)
		for range 3 {
			time.Sleep(2 * time.Second)
			require.Zero(t, flood("kv", consensus.Cure), "no refill below a quarter of the reserve")
			time.Sleep(20 * time.Minute)
		}
		require.Equal(t, 2, flood("access", consensus.Cure))
	})
}
