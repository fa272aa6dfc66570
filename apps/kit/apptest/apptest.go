// Package apptest is the contract of apps.App as a test suite.
//
// The tests of every application call Run. Run applies the same entries in different ways: with other
// cuts between reads, with entries of other applications in between, with crashes at random points,
// and with a snapshot on the way. The state hash must be the same each time. The tests of package
// apps/counter are an example.
//
// Run also sends a hostile client, which fails the test if a command stops the application, costs
// much more than its meter was charged, or leaves a state that does not restore. The client measures
// the allocations of the whole process, so Run must not be called from a parallel test. An Unbatched
// application has no meter, and its costs are only reported.
package apptest

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/consensus/store"
	"ledgerd/test/testenv"
)

// An Instance is the storage of one replica: a directory, or a file system in memory.
type Instance interface {
	// Open opens the application, empty or as an earlier opening left it.
	Open(t testing.TB) apps.App
	// Crash ends the open application like a kill -9. It keeps the data that had reached the disk.
	// Open follows.
	Crash(t testing.TB)
}

// InMemory returns a Harness.New for an application that keeps its files in Env.FS. A crash loses
// half of the data that was not synced. With Kind.Files, each replica has a store, which fetches from the others.
func InMemory(kind apps.Kind) func(testing.TB) Instance {
	stores := new(sync.Map)
	return func(testing.TB) Instance {
		return &inMemory{kind: kind, fs: vfs.NewCrashableMem(), rng: rand.New(rand.NewPCG(1, 2)), stores: stores}
	}
}

type inMemory struct {
	kind apps.Kind
	fs   *vfs.MemFS
	rng  *rand.Rand
	app  apps.App

	files   *filestore.Store
	stores  *sync.Map // the *filestore.Store of each *inMemory
	fetches atomic.Int64
}

// Open implements Instance.
func (i *inMemory) Open(t testing.TB) apps.App {
	env := apps.Env{
		FS: i.fs, Dir: "apps/" + i.kind.Name, Params: func(consensus.Epoch) map[string]string { return nil },
		Fatal: func(err error) { t.Error(err) }, Logger: slog.New(slog.DiscardHandler),
	}
	if i.kind.Settings != nil {
		env.Settings = i.kind.Settings()
	}
	if i.kind.Files != nil {
		env.Files = i.openFiles(t)
	}
	var err error
	i.app, err = i.kind.Open(env)
	require.NoError(t, err)
	return i.app
}

// Crash implements Instance.
func (i *inMemory) Crash(t testing.TB) {
	left := i.fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: i.rng})
	require.NoError(t, i.app.Close())
	i.fs = left
}

// A Harness describes an application to the suite.
type Harness struct {
	App string
	// Unbatched is apply.AppOptions.Unbatched.
	Unbatched bool
	// New returns an empty Instance.
	New func(t testing.TB) Instance
	// Payload returns the payload of the i-th record. For each history the suite calls it with i
	// ascending from 0. The application should refuse some of the payloads.
	Payload func(i int) []byte
	// Records is the length of the history. Default 60.
	Records int
	// Hostile returns a well-formed command with extreme sizes and counts, from the grammar of the
	// application's protocol. nil: the hostile client only mutates the commands of Payload.
	Hostile func(Dice) []byte
	// Parts is apps.Kind.Parts. Unless it is nil, the suite also applies atomic entries with a
	// participant that refuses some transactions. An aborted part must leave no trace, and a stop
	// during a vote must be clean.
	Parts *apps.PartKind
	// Part returns the i-th part, like Payload. nil: the payloads are parts too.
	Part func(i int) []byte
}

// Run runs the suite.
func Run(t *testing.T, h Harness) {
	h.Records = cmp.Or(h.Records, 60)
	log := h.history(t)
	all := log.length()
	want := h.applyStraight(t, log, all)

	t.Run("TwoReplicasAgree", func(t *testing.T) {
		require.Equal(t, want, h.applyStraight(t, log, all))
	})
	t.Run("DigestTellsStatesApart", func(t *testing.T) {
		require.NotEqual(t, want, h.applyStraight(t, log, all/2), "half of the history has the digest of all")
	})
	t.Run("BatchCuts", func(t *testing.T) { h.testCuts(t, log, want) })
	t.Run("ForeignEntriesAdvance", func(t *testing.T) { h.testForeign(t, log) })
	t.Run("CrashAnywhere", func(t *testing.T) { h.testCrashes(t, log, want) })
	t.Run("CleanRestart", func(t *testing.T) { h.testRestart(t, log, want) })
	t.Run("SnapshotAndRestore", func(t *testing.T) { h.testSnapshot(t, log, want) })
	t.Run("DamagedSnapshotIsRefused", func(t *testing.T) { h.testDamagedSnapshot(t, log) })
	t.Run("MissingPayloads", func(t *testing.T) { h.testMissing(t, log, want) })
	t.Run("ProposeReadsItsOwnWrite", h.testPropose)
	t.Run("Tables", func(t *testing.T) { h.testTables(t, log) })
	t.Run("ClosedFiles", func(t *testing.T) { h.testFiles(t, log, want) })
	if h.Parts != nil {
		t.Run("Parts", h.testParts)
	}
	t.Run("HostileClient", h.testHostile)
}

// history makes a log of the application's records. An entry of another application follows every
// fifth. The log refuses further appends.
func (h *Harness) history(t testing.TB) *Log {
	log := NewLog(consensus.NetworkID{1})
	log.Member = "bank-a"
	author := &scratch{}
	p, stop := Start(t, log, h.App, author, h.Unbatched)
	for i := range h.Records {
		_, err := p.Propose(t.Context(), h.Payload(i))
		require.NoError(t, err)
		if i%5 == 4 {
			log.Put(consensus.Record{App: "stranger", ID: consensus.RecordID{Session: 2, Seq: uint64(i + 1)}, Payload: h.Payload(i)})
		}
	}
	stop()
	log.regroup(rand.New(rand.NewPCG(1, uint64(h.Records))))
	log.replayed = true
	return log
}

// scratch is an application without a state.
type scratch struct{ applied atomic.Uint64 }

func (s *scratch) Apply(_ context.Context, b apps.Batch) ([]any, error) {
	s.applied.Store(uint64(b.LSN()))
	return make([]any, len(b.Commands)), nil
}
func (s *scratch) Advance(_ context.Context, lsn consensus.LSN) error {
	s.applied.Store(uint64(lsn))
	return nil
}
func (s *scratch) Applied() consensus.LSN                       { return consensus.LSN(s.applied.Load()) }
func (*scratch) Durable() consensus.LSN                         { return 0 }
func (*scratch) LastEntry() (consensus.LSN, consensus.Digest)   { return 0, consensus.Digest{} }
func (*scratch) StateHash() (consensus.Digest, error)           { return consensus.Digest{}, nil }
func (*scratch) Capture(context.Context) (apps.Snapshot, error) { return nil, errors.ErrUnsupported }
func (*scratch) Restore(context.Context, io.Reader) error       { return errors.ErrUnsupported }
func (*scratch) Close() error                                   { return nil }

// Start runs an application on a log with a dispatcher of its own. stop ends the dispatcher;
// afterwards the caller may close the application.
func Start(t testing.TB, log apply.SharedLog, name string, app apps.App, whole bool) (p *apply.Applier, stop func()) {
	t.Helper()
	dispatcher, err := apply.NewDispatcher(log, apply.Options{})
	require.NoError(t, err)
	p, err = dispatcher.Add(name, app, apply.AppOptions{Unbatched: whole})
	require.NoError(t, err)
	return p, start(t, dispatcher)
}

// start runs a dispatcher. stop ends it and waits for it.
func start(t testing.TB, dispatcher *apply.Dispatcher) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- dispatcher.Run(ctx) }()
	return sync.OnceFunc(func() {
		cancel()
		require.NoError(t, <-ended)
	})
}

// Apply applies commands as one batch at the next LSN, without a dispatcher, and returns their results.
func Apply[C string | []byte](t testing.TB, app apps.App, commands ...C) []any {
	t.Helper()
	b := apps.Batch{Entries: []consensus.Entry{{LSN: app.Applied() + 1}}, Rules: apply.NewestRules}
	for _, command := range commands {
		b.Commands = append(b.Commands, apps.Command{Entry: &b.Entries[0], Payload: []byte(command), Rules: b.Rules, Awaited: true})
	}
	b.SetMeters(quotaOf(app))
	results, err := app.Apply(t.Context(), b)
	require.NoError(t, err)
	return results
}

func quotaOf(app apps.App) int64 {
	if sized, ok := app.(apps.Sized); ok {
		return sized.DefaultQuota()
	}
	return math.MaxInt64
}

// WriteSnapshot writes a snapshot of an application to w.
func WriteSnapshot(t testing.TB, app apps.App, w io.Writer) {
	t.Helper()
	s, err := app.Capture(t.Context())
	require.NoError(t, err)
	defer s.Release()
	require.NoError(t, s.Write(t.Context(), w))
}

// Unbatched returns the batch of a group, as a dispatcher hands it to an application that is Unbatched.
func Unbatched(group ...consensus.Entry) apps.Batch {
	b := apps.Batch{Entries: group, Rules: apply.NewestRules}
	for i := range group {
		b.Commands = append(b.Commands, apps.Command{Entry: &group[i], Payload: group[i].Record.Payload, Rules: b.Rules})
	}
	return b
}

// replay applies the first n entries of log with a dispatcher, and the rest of the last entry's group.
func (h *Harness) replay(t testing.TB, v apps.App, log *Log, n int) {
	t.Helper()
	part := log.first(n)
	n = part.length()
	p, stop := Start(t, part, h.App, v, h.Unbatched)
	defer stop()
	ctx := testenv.Context(t)
	require.NoError(t, p.WaitApplied(ctx, consensus.LSN(n)))
	require.Equal(t, consensus.LSN(n), v.Applied())
	require.LessOrEqual(t, v.Durable(), v.Applied())
}

func digestOf(t testing.TB, v apps.App) consensus.Digest {
	t.Helper()
	d, err := v.StateHash()
	require.NoError(t, err)
	return d
}

func (h *Harness) applyStraight(t testing.TB, log *Log, n int) consensus.Digest {
	v := h.New(t).Open(t)
	h.replay(t, v, log, n)
	d := digestOf(t, v)
	require.NoError(t, v.Close())
	return d
}

// testCuts applies logs that deliver different numbers of entries at a time.
func (h *Harness) testCuts(t *testing.T, log *Log, want consensus.Digest) {
	for i, cut := range []int{1, 2, 7, 1000} {
		queues := []int{1, 64}
		if !testenv.Long() {
			queues = queues[i%2:][:1]
		}
		for _, queue := range queues {
			t.Run(fmt.Sprintf("cut=%d,queue=%d", cut, queue), func(t *testing.T) {
				part := log.first(log.length())
				part.MaxRead = cut
				v := h.New(t).Open(t)
				dispatcher, err := apply.NewDispatcher(part, apply.Options{InboxEntries: queue, InboxBytes: 1024})
				require.NoError(t, err)
				p, err := dispatcher.Add(h.App, v, apply.AppOptions{Unbatched: h.Unbatched})
				require.NoError(t, err)
				stop := start(t, dispatcher)
				ctx := testenv.Context(t)
				_, err = p.Sync(ctx)
				require.NoError(t, err)
				stop()
				require.Equal(t, want, digestOf(t, v))
				require.NoError(t, v.Close())
			})
		}
	}
}

func (h *Harness) testForeign(t *testing.T, log *Log) {
	instance := h.New(t)
	v := instance.Open(t)
	h.replay(t, v, log, log.length())
	before := digestOf(t, v)
	tail := consensus.LSN(log.length())
	require.NoError(t, v.Advance(t.Context(), tail+100))
	require.Equal(t, tail+100, v.Applied())
	require.Equal(t, before, digestOf(t, v), "another application's entries changed the state")
	require.NoError(t, v.Close())
	v = instance.Open(t)
	require.Equal(t, tail+100, v.Applied(), "after a clean close")
	require.Equal(t, before, digestOf(t, v), "after a clean close")
	require.NoError(t, v.Close())
}

func (h *Harness) testCrashes(t *testing.T, log *Log, want consensus.Digest) {
	for seed := range testenv.Size[uint64](1, 4, 4) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			instance := h.New(t)
			v := instance.Open(t)
			for done, all := 0, log.length(); done < all; {
				done = min(done+1+rng.IntN(all/3), all)
				h.replay(t, v, log, done)
				applied, durable, digest := v.Applied(), v.Durable(), digestOf(t, v)
				instance.Crash(t)
				v = instance.Open(t)
				require.LessOrEqual(t, v.Applied(), applied)
				require.GreaterOrEqual(t, v.Applied(), durable, "what was durable is gone after the crash")
				if v.Applied() == applied {
					require.Equal(t, digest, digestOf(t, v), "a crash at lsn %d changed the digest", applied)
				}
			}
			h.replay(t, v, log, log.length())
			require.Equal(t, want, digestOf(t, v))
			require.NoError(t, v.Close())
		})
	}
}

func (h *Harness) testRestart(t *testing.T, log *Log, want consensus.Digest) {
	instance := h.New(t)
	for i := 1; i < log.length(); i += 7 {
		v := instance.Open(t)
		h.replay(t, v, log, i)
		applied, digest := v.Applied(), digestOf(t, v)
		require.NoError(t, v.Close())
		v = instance.Open(t)
		require.Equal(t, applied, v.Applied(), "a clean close loses nothing")
		require.Equal(t, digest, digestOf(t, v), "a restart at lsn %d changed the digest", applied)
		require.NoError(t, v.Close())
	}
	v := instance.Open(t)
	h.replay(t, v, log, log.length())
	require.Equal(t, want, digestOf(t, v))
	require.NoError(t, v.Close())
}

func (h *Harness) snapshotOf(t *testing.T, log *Log, n int) (snapshot []byte, at consensus.LSN) {
	v := h.New(t).Open(t)
	h.replay(t, v, log, n)
	var buf bytes.Buffer
	WriteSnapshot(t, v, &buf)
	at = v.Applied()
	require.NoError(t, v.Close())
	return buf.Bytes(), at
}

func (h *Harness) testSnapshot(t *testing.T, log *Log, want consensus.Digest) {
	snapshot, at := h.snapshotOf(t, log, log.length()/2)
	instance := h.New(t)
	v := instance.Open(t)
	require.NoError(t, v.Restore(context.Background(), bytes.NewReader(snapshot)))
	require.Equal(t, at, v.Applied())
	require.Equal(t, h.applyStraight(t, log, int(at)), digestOf(t, v), "the restored state has another digest")
	h.replay(t, v, log, log.length()*3/4)
	require.NoError(t, v.Close())
	v = instance.Open(t)
	h.replay(t, v, log, log.length())
	require.Equal(t, want, digestOf(t, v))
	require.NoError(t, v.Close())
}

func (h *Harness) testDamagedSnapshot(t *testing.T, log *Log) {
	snapshot, _ := h.snapshotOf(t, log, log.length()/2)
	flipped := bytes.Clone(snapshot)
	flipped[len(flipped)*2/3] ^= 0x40
	for name, bad := range map[string][]byte{"cut": snapshot[:len(snapshot)*2/3], "flipped": flipped, "empty": nil} {
		t.Run(name, func(t *testing.T) {
			v := h.New(t).Open(t)
			empty := digestOf(t, v)
			require.Error(t, v.Restore(context.Background(), bytes.NewReader(bad)))
			require.Equal(t, empty, digestOf(t, v), "a refused snapshot left something behind")
			require.Zero(t, v.Applied())
			require.NoError(t, v.Close())
		})
	}
}

// testMissing applies a log without some payloads. Those of another application do not matter. The
// application stops before an entry of its own whose payload is missing, and continues from a
// snapshot after it.
func (h *Harness) testMissing(t *testing.T, log *Log, want consensus.Digest) {
	all := log.length()
	foreign := log.first(all)
	foreign.drop("stranger", all)
	require.Equal(t, want, h.applyStraight(t, foreign, all))

	snapshot, at := h.snapshotOf(t, log, all/2)
	part := log.first(all)
	part.drop(h.App, int(at))
	v := h.New(t).Open(t)
	p, stop := Start(t, part, h.App, v, h.Unbatched)
	<-p.Done()
	require.ErrorIs(t, p.Err(), consensus.ErrTrimmed)
	require.Zero(t, v.Applied(), "the application saw an entry without its payload")
	stop()
	require.NoError(t, v.Restore(context.Background(), bytes.NewReader(snapshot)))
	h.replay(t, v, part, all)
	require.Equal(t, want, digestOf(t, v))
	require.NoError(t, v.Close())
}

func (h *Harness) testPropose(t *testing.T) {
	log := NewLog(consensus.NetworkID{1})
	v := h.New(t).Open(t)
	p, stop := Start(t, log, h.App, v, h.Unbatched)
	ctx := testenv.Context(t)
	for i := range 10 {
		out, err := p.Propose(ctx, h.Payload(i))
		require.NoError(t, err)
		require.GreaterOrEqual(t, v.Applied(), out.LSN, "told before it was applied")
	}
	stop()
	_, err := p.Propose(ctx, h.Payload(10))
	require.ErrorIs(t, err, apps.ErrStopped)
	require.NoError(t, v.Close())
}

// Log is a log in memory without an engine, for tests of applications. It orders records as they
// arrive.
type Log struct {
	// MaxRead bounds how many entries Follow returns at once. 0: no bound.
	MaxRead int
	// Delay is the duration of an Append and of a consistent Tail.
	Delay time.Duration
	// Hang, if set, makes Append wait until it is closed.
	Hang chan struct{}
	// Now is the log's clock in milliseconds. Nil: 300 ms pass from entry to entry.
	Now func() uint64
	// Member is the name of the log's only member, the author of all records that Sign returns.
	// Empty: the log has no members.
	Member string
	// Apps has the parameters of the log's only segment, as in consensus.Spec.
	Apps map[string][]byte

	// replayed makes Append fail. A dispatcher appends ticks by the real clock, so the entries of a replay
	// would otherwise depend on the speed of the machine.
	replayed bool

	network consensus.NetworkID
	mu      sync.Mutex
	entries []consensus.Entry
	grown   chan struct{} // closed at the next append
	hanging atomic.Int64
	asked   atomic.Int64
	cutOff  atomic.Bool
}

// NewLog returns an empty log.
func NewLog(network consensus.NetworkID) *Log {
	return &Log{network: network, grown: make(chan struct{})}
}

// first returns a log of the first n entries, and the rest of the last one's group. That log
// refuses appends.
func (l *Log) first(n int) *Log {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.entries[n-1].More {
		n++
	}
	part := NewLog(l.network)
	part.Member, part.Apps, part.entries, part.replayed = l.Member, l.Apps, slices.Clone(l.entries[:n]), true
	return part
}

func (l *Log) length() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.entries)
}

// Put appends records as one group, and returns the LSN of the last one.
func (l *Log) Put(group ...consensus.Record) consensus.LSN {
	l.mu.Lock()
	defer l.mu.Unlock()
	first := len(l.entries)
	for _, r := range group {
		e := consensus.Entry{
			LSN: consensus.LSN(len(l.entries) + 1), Epoch: 1,
			UnixMilli: 1_700_000_000_000 + uint64(first)*300, Record: r,
		}
		if l.Now != nil {
			e.UnixMilli = l.Now()
		}
		l.entries = append(l.entries, e)
	}
	store.LinkGroup(l.before(first), l.entries[first:])
	close(l.grown)
	l.grown = make(chan struct{})
	return consensus.LSN(len(l.entries))
}

// before returns the state hash of the first n entries. The caller holds mu.
func (l *Log) before(n int) consensus.Digest {
	if n == 0 {
		return consensus.Digest(l.network)
	}
	return l.entries[n-1].Digest
}

// regroup makes groups of up to four entries. Nobody may read the log meanwhile.
func (l *Log) regroup(rng *rand.Rand) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for first, end := 0, 0; first < len(l.entries); first = end {
		end = min(first+1+rng.IntN(4), len(l.entries))
		for i := range l.entries[first:end] {
			l.entries[first+i].UnixMilli = l.entries[first].UnixMilli
		}
		store.LinkGroup(l.before(first), l.entries[first:end])
	}
}

// drop drops the payloads of an application in the first n entries, as Store.DropPayloads does.
// Nobody may read the log meanwhile.
func (l *Log) drop(app string, n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.entries[:n] {
		if r := &l.entries[i].Record; r.App == app {
			r.Payload, r.Dropped = nil, new(sha256.Sum256(r.Payload))
		}
	}
}

// Stamp implements apply.SharedLog: nothing expires here.
func (*Log) Stamp(r consensus.Record) consensus.Record { return r }

// Sign implements apply.SharedLog. The signature is empty, because this log verifies none.
func (l *Log) Sign(r consensus.Record) consensus.Record {
	if l.Member != "" {
		r.Author, r.Signature = 1, make([]byte, ed25519.SignatureSize)
	}
	return r
}

// Append implements apply.SharedLog.
func (l *Log) Append(ctx context.Context, r consensus.Record) (consensus.LSN, error) {
	if l.replayed {
		return 0, errors.New("the log is only replayed")
	}
	if l.Hang != nil {
		l.hanging.Add(1)
		defer l.hanging.Add(-1)
		select {
		case <-l.Hang:
		case <-ctx.Done():
		}
	}
	time.Sleep(l.Delay)
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	return l.Put(r), nil
}

// Hanging returns the number of appends that wait for Hang.
func (l *Log) Hanging() int { return int(l.hanging.Load()) }

// Asked returns the number of consistent Tail calls.
func (l *Log) Asked() int { return int(l.asked.Load()) }

// Tail implements apply.SharedLog.
func (l *Log) Tail(_ context.Context, c consensus.Consistency) (consensus.LSN, error) {
	if c == consensus.Consistent {
		l.asked.Add(1)
		time.Sleep(l.Delay)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return consensus.LSN(len(l.entries) + 1), nil
}

// Follow returns the entries from an LSN on, as soon as there is one.
func (l *Log) Follow(ctx context.Context, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	for {
		l.mu.Lock()
		rest, grown := l.entries[min(int(from-1), len(l.entries)):], l.grown
		l.mu.Unlock()
		if l.MaxRead > 0 {
			limit = min(limit, l.MaxRead)
		}
		if len(rest) > 0 {
			return rest[:min(limit, len(rest))], nil
		}
		select {
		case <-grown:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// FollowApp implements apply.SharedLog. Unless app is "", only its entries and the ticks have payloads.
func (l *Log) FollowApp(ctx context.Context, app string, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	entries, err := l.Follow(ctx, from, limit)
	entries = slices.Clone(entries)
	for i := range entries {
		if r := &entries[i].Record; app != "" && !consensus.Names(r.App, app) && r.App != consensus.AppClock && r.Dropped == nil {
			r.Payload, r.Dropped = nil, new(sha256.Sum256(r.Payload))
		}
	}
	return entries, err
}

// DigestAt returns the digest at lsn.
func (l *Log) DigestAt(_ context.Context, lsn consensus.LSN) (consensus.Digest, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if lsn == 0 {
		return consensus.Digest(l.network), nil
	}
	if int(lsn) > len(l.entries) {
		return consensus.Digest{}, consensus.ErrUnwritten
	}
	return l.entries[lsn-1].Digest, nil
}

// Segments returns the log's only segment.
func (l *Log) Segments() []consensus.Segment {
	seg := consensus.Segment{Network: l.network, Epoch: 1, Base: 1, BaseDigest: consensus.Digest(l.network)}
	seg.Spec.Apps = l.Apps
	if l.Member != "" {
		seg.Spec.Members = []consensus.Member{{ID: 1, Name: l.Member, NodeKey: make(ed25519.PublicKey, ed25519.PublicKeySize)}}
	}
	return []consensus.Segment{seg}
}

// CutOff sets whether Ordering reports that the log has no quorum.
func (l *Log) CutOff(off bool) { l.cutOff.Store(off) }

// Ordering implements apply.SharedLog.
func (l *Log) Ordering() error {
	if l.cutOff.Load() {
		return errors.New("the log is cut off")
	}
	return nil
}

// Trimmed returns 0: this log keeps everything.
func (l *Log) Trimmed() consensus.LSN { return 0 }
