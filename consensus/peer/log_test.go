package peer

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/consensus/peer/peerpb"
	"ledgerd/consensus/peer/peerpb/peerpbconnect"
	"ledgerd/consensus/virtual"
	"ledgerd/test/testenv"
)

// record returns a record that can take LSN n, or an LSN close to it.
func record(n uint64) consensus.Record {
	return consensus.Record{App: "test", ID: consensus.RecordID{Session: 1, Seq: n}, NotAfter: consensus.LSN(n + 8), Payload: fmt.Append(nil, "payload ", n)}
}

func openLog(t testing.TB) *virtual.Log {
	t.Helper()
	v, err := virtual.Open(context.Background(), virtual.Options{
		NetworkID: testNetwork, Genesis: consensus.Spec{Engine: local.Name}, Window: 16,
		Engines: map[string]engine.Engine{local.Name: local.Engine(local.Options{})},
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, v.Close()) })
	return v
}

func appendAll(t testing.TB, v *virtual.Log, from, to uint64) {
	t.Helper()
	for n := from; n <= to; n++ {
		lsn, err := v.Append(context.Background(), record(n))
		require.NoError(t, err)
		require.Equal(t, consensus.LSN(n), lsn)
	}
}

// logCluster is a cluster in which nodes 2 and 3 serve one log, and node 1 asks.
func logCluster(t testing.TB, change func(*Options)) (*cluster, *virtual.Log, *LogClient) {
	v := openLog(t)
	c := newCluster(t, 3, change)
	c.nodes[2].Serve(v)
	c.nodes[3].Serve(v)
	return c, v, c.nodes[1].LogClient(c.members)
}

func testContext(t testing.TB) context.Context {
	ctx := testenv.Context(t)
	return ctx
}

func TestLogService(t *testing.T) {
	c, v, client := logCluster(t, nil)
	ctx := testContext(t)
	tail, _, err := client.tail(ctx, consensus.Consistent)
	require.NoError(t, err)
	require.Equal(t, consensus.LSN(1), tail)

	// Forwarded, and forwarded again under the same id: one entry.
	lsn, err := client.append(ctx, record(1))
	require.NoError(t, err)
	require.Equal(t, consensus.LSN(1), lsn)
	lsn, err = client.append(ctx, record(1))
	require.NoError(t, err)
	require.Equal(t, consensus.LSN(1), lsn)
	appendAll(t, v, 2, 3000)
	tail, _, err = client.tail(ctx, consensus.Fast)
	require.NoError(t, err)
	require.Equal(t, consensus.LSN(3001), tail)

	want, err := v.Read(ctx, 1, 3001)
	require.NoError(t, err)
	got, err := client.Read(ctx, 1, 3001)
	require.NoError(t, err)
	require.Equal(t, want, got, "more than one answer's worth")
	nothing, err := client.Read(ctx, 5, 5)
	require.NoError(t, err)
	require.Empty(t, nothing)
	prev := consensus.Digest(testNetwork)
	for _, e := range got {
		require.NoError(t, e.Verify(prev))
		prev = e.Digest
	}

	fetched, err := client.Fetch(ctx, 3, 2990, 2995)
	require.NoError(t, err)
	require.Equal(t, want[2989:2994], fetched)

	segments, err := client.segments(ctx)
	require.NoError(t, err)
	require.Equal(t, v.Segments(), segments)

	// The client asks the hint first, and another member if that fails.
	c.nodes[3].Serve(nil)
	fetched, err = client.Fetch(ctx, 3, 1, 2)
	require.NoError(t, err)
	require.Equal(t, want[:1], fetched)
	require.NoError(t, c.nodes[3].Close())
	for range 20 { // the connection's end may be noticed or not when the call is made
		_, _, err = client.tail(ctx, consensus.Fast)
		require.NoError(t, err)
	}
}

func TestSentinelsCross(t *testing.T) {
	c, v, client := logCluster(t, nil)
	ctx := testContext(t)
	appendAll(t, v, 1, 10)
	require.NoError(t, v.Trim(ctx, 4))
	_, err := client.Read(ctx, 4, 8)
	require.ErrorIs(t, err, consensus.ErrTrimmed)
	_, err = client.Fetch(ctx, 2, 11, 12)
	require.ErrorIs(t, err, consensus.ErrUnwritten)
	_, err = client.Fetch(ctx, 2, 12, 11)
	require.ErrorIs(t, err, consensus.ErrInvalid)
	peers := c.nodes[1].Peers(c.members)
	require.ErrorIs(t, peers.Follow(ctx, c.members()[1], 2, nil), consensus.ErrTrimmed)
	require.ErrorIs(t, peers.Follow(ctx, c.members()[1], 0, nil), consensus.ErrInvalid)
	_, err = client.append(ctx, consensus.Record{App: "UPPER", ID: consensus.RecordID{Session: 1, Seq: 1}})
	require.ErrorIs(t, err, consensus.ErrInvalid)
	_, err = client.append(ctx, consensus.Record{App: "test", ID: consensus.RecordID{Session: 1, Seq: 1}, Payload: make([]byte, consensus.MaxRecordBytes)})
	require.ErrorIs(t, err, consensus.ErrTooLarge)
}

// TestServerChecks: the other side does not trust the client to have checked.
func TestServerChecks(t *testing.T) {
	c, v, _ := logCluster(t, nil)
	ctx := testContext(t)
	appendAll(t, v, 1, 3)
	p, err := c.nodes[1].logPeer(c.members()[1])
	require.NoError(t, err)
	_, err = p.client.Append(ctx, connect.NewRequest(&peerpb.AppendRequest{Record: []byte("no record")}))
	require.ErrorIs(t, fromWire(err), consensus.ErrInvalid)
	require.Equal(t, connect.CodeInvalidArgument, connect.CodeOf(err))
	_, err = p.client.Append(ctx, connect.NewRequest(&peerpb.AppendRequest{Record: make([]byte, consensus.MaxRecordBytes+1)}))
	require.ErrorIs(t, fromWire(err), consensus.ErrTooLarge)
	_, err = p.client.Append(ctx, connect.NewRequest(&peerpb.AppendRequest{Record: make([]byte, 2*consensus.MaxRecordBytes)}))
	require.Equal(t, connect.CodeResourceExhausted, connect.CodeOf(err), "before it is decoded")
	for _, r := range [][2]uint64{{0, 1}, {2, 2}, {3, 2}} {
		_, err = p.client.Read(ctx, connect.NewRequest(&peerpb.ReadRequest{From: r[0], End: r[1]}))
		require.ErrorIs(t, fromWire(err), consensus.ErrInvalid)
	}
	follow, err := p.client.Follow(ctx, connect.NewRequest(&peerpb.FollowRequest{From: 2, End: 4}))
	require.NoError(t, err)
	require.True(t, follow.Receive())
	require.Len(t, follow.Msg().GetEntries(), 2)
	require.False(t, follow.Receive(), "a range has an end")
	require.NoError(t, follow.Err())
	require.NoError(t, follow.Close())
	_, err = c.nodes[1].logPeer(consensus.Member{ID: 4})
	require.ErrorIs(t, err, ErrNotServing)
	_, err = c.nodes[1].logPeer(consensus.Member{ID: 4, NodeKey: publicOf(44)})
	require.ErrorIs(t, err, ErrNotServing)
}

// TestLargeEntries: what fits the log fits an answer.
func TestLargeEntries(t *testing.T) {
	testenv.NotShort(t)
	_, v, client := logCluster(t, nil)
	ctx := testContext(t)
	for n := uint64(1); n <= 12; n++ {
		r := record(n)
		r.Payload = nil
		r.Payload = make([]byte, consensus.MaxRecordBytes-r.Size())
		_, err := client.append(ctx, r)
		require.NoError(t, err)
	}
	want, err := v.Read(ctx, 1, 13)
	require.NoError(t, err)
	got, err := client.Read(ctx, 1, 13)
	require.NoError(t, err)
	require.Equal(t, want, got)
}

// TestFollowWaits: an entry that comes is there at once, and whoever has enough leaves nothing
// behind.
func TestFollowWaits(t *testing.T) {
	c, v, _ := logCluster(t, nil)
	peers := c.nodes[1].Peers(c.members)
	enough := errors.New("enough")
	for n := uint64(1); n <= 20; n++ {
		next := consensus.LSN(n)
		done := make(chan error)
		go func() {
			done <- peers.Follow(testContext(t), c.members()[1], next, func(entries []consensus.Entry) error {
				if entries[0].LSN != next {
					return fmt.Errorf("lsn %d instead of %d", entries[0].LSN, next)
				}
				return enough
			})
		}()
		if n%2 == 0 { // half of them have to wait
			testenv.Eventually(t, "the call is there", func() bool { return sessions(c.nodes[2]) > 0 })
		}
		appendAll(t, v, n, n)
		require.Equal(t, enough, <-done)
		testenv.Eventually(t, "the call is gone", func() bool { return sessions(c.nodes[2]) == 0 })
	}
}

func sessions(n *Node) int {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return len(n.mu.sessions)
}

// TestLostRightEndsFollow: a running call ends when its caller loses the right to it.
func TestLostRightEndsFollow(t *testing.T) {
	c, v, _ := logCluster(t, nil)
	appendAll(t, v, 1, 1)
	got := make(chan consensus.LSN, 16)
	done := make(chan error)
	go func() {
		done <- c.nodes[1].Peers(c.members).Follow(testContext(t), c.members()[1], 1, func(entries []consensus.Entry) error {
			got <- entries[0].LSN
			return nil
		})
	}()
	require.Equal(t, consensus.LSN(1), <-got)
	c.directory.Set(View{Segments: []consensus.Segment{without(c.seg, 1)}})
	require.Error(t, <-done)
	testenv.Eventually(t, "nobody follows any more", func() bool { return sessions(c.nodes[2]) == 0 })
	appendAll(t, v, 2, 2)
	require.Empty(t, got)
}

// A shaky log does what was asked and says something else.
type shaky struct {
	Log
	appends atomic.Int64
	answer  func(n int64, lsn consensus.LSN, err error) (consensus.LSN, error)
}

func (s *shaky) Append(ctx context.Context, r consensus.Record) (consensus.LSN, error) {
	lsn, err := s.Log.Append(ctx, r)
	return s.answer(s.appends.Add(1), lsn, err)
}

// TestAppendOfUnknownFate: the client appends again until it knows, and the log has it once.
func TestAppendOfUnknownFate(t *testing.T) {
	c, v, client := logCluster(t, nil)
	ctx := testContext(t)
	log := &shaky{Log: v, answer: func(n int64, lsn consensus.LSN, err error) (consensus.LSN, error) {
		if n%3 != 0 {
			return 0, fmt.Errorf("leader is gone: %w", consensus.ErrUnknownFate)
		}
		return lsn, err
	}}
	c.nodes[2].Serve(log)
	c.nodes[3].Serve(log)
	for n := uint64(1); n <= 10; n++ {
		lsn, err := client.append(ctx, record(n))
		require.NoError(t, err)
		require.Equal(t, consensus.LSN(n), lsn)
	}
	require.Greater(t, log.appends.Load(), int64(10))

	// When the caller gives up, it is told what is not known.
	short, cancel := context.WithCancel(ctx)
	defer cancel()
	before := log.appends.Load()
	log.answer = func(n int64, _ consensus.LSN, _ error) (consensus.LSN, error) {
		if n > before+1 { // the client has had an answer
			cancel()
		}
		return 0, consensus.ErrUnknownFate
	}
	_, err := client.append(short, record(11))
	require.ErrorIs(t, err, consensus.ErrUnknownFate)
	require.ErrorIs(t, err, context.Canceled)
}

// TestAppendRefused: a node without the right to append gets ErrRefused at once, without
// ErrUnknownFate, even if one member cannot be reached.
func TestAppendRefused(t *testing.T) {
	reader := &fixedRoster{changed: make(chan struct{}), rights: Rights{read: true}}
	c, v, client := logCluster(t, func(o *Options) {
		if !o.Key.Equal(testKey(1)) {
			o.Roster = reader
		}
	})
	_, err := client.append(testContext(t), record(1))
	require.ErrorIs(t, err, consensus.ErrRefused)
	require.NotErrorIs(t, err, consensus.ErrUnknownFate)
	require.NoError(t, c.nodes[3].Close())
	_, err = client.append(testContext(t), record(1))
	require.ErrorIs(t, err, consensus.ErrRefused)
	tail, _, err := client.tail(testContext(t), consensus.Fast)
	require.NoError(t, err, "it may read")
	require.Equal(t, consensus.LSN(1), tail)
	require.Equal(t, consensus.LSN(1), v.Status().Tail)
}

// TestAppendNobodyServes: surely not in.
func TestAppendNobodyServes(t *testing.T) {
	c, _, _ := logCluster(t, nil)
	c.nodes[2].Serve(nil)
	require.NoError(t, c.nodes[3].Close())
	ctx, cancel := context.WithCancel(testContext(t))
	rounds := 0
	client := c.nodes[1].LogClient(func() []consensus.Member { // called in each round
		if rounds++; rounds > 3 {
			cancel()
		}
		return c.members()
	})
	_, err := client.append(ctx, record(1))
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, err, ErrNotServing)
	require.NotErrorIs(t, err, consensus.ErrUnknownFate)
	_, _, err = c.nodes[1].LogClient(func() []consensus.Member { return nil }).tail(context.Background(), consensus.Fast)
	require.ErrorIs(t, err, ErrNotServing, "nobody to ask")
}

// TestServeNilWaits: when it has returned, the log may be closed under nobody's feet.
func TestServeNilWaits(t *testing.T) {
	c, v, client := logCluster(t, nil)
	c.nodes[3].Serve(nil)
	var inside atomic.Int64
	entered := make(chan struct{}, 1)
	c.nodes[2].Serve(&slow{Log: v, inside: &inside, entered: entered})
	failed := make(chan error, 1)
	go func() {
		_, _, err := client.tail(context.Background(), consensus.Consistent)
		failed <- err
	}()
	<-entered
	c.nodes[2].Serve(nil)
	require.Zero(t, inside.Load())
	require.ErrorIs(t, <-failed, ErrNotServing)
}

// TestServeWaitsForCalls: Serve returns only after the last call that uses the former log has
// ended.
func TestServeWaitsForCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s slot[int]
		s.set(1, true)
		leave, replaced := make(chan struct{}), make(chan struct{})
		go func() { _ = s.use(t.Context(), func(context.Context, int) error { <-leave; return nil }) }()
		synctest.Wait()
		go func() { defer close(replaced); s.set(0, false) }()
		synctest.Wait()
		select {
		case <-replaced:
			t.Error("a call still uses it")
		default:
		}
		close(leave)
		<-replaced
	})
}

// A slow log answers when its context ends.
type slow struct {
	Log
	inside  *atomic.Int64
	entered chan struct{}
}

func (s *slow) Tail(ctx context.Context, _ consensus.Consistency) (consensus.LSN, error) {
	s.inside.Add(1)
	defer s.inside.Add(-1)
	s.entered <- struct{}{}
	<-ctx.Done()
	return 0, ctx.Err()
}

// byzantine serves what no log holds.
type byzantine struct {
	Log
	entries []consensus.Entry
}

func (l byzantine) Tail(context.Context, consensus.Consistency) (consensus.LSN, error) {
	return 100, nil
}

func (l byzantine) Follow(context.Context, consensus.LSN, int) ([]consensus.Entry, error) {
	return l.entries, nil
}

// withoutPayloads is a log whose entries serve only repairs.
type withoutPayloads struct{ Log }

func (withoutPayloads) Follow(context.Context, consensus.LSN, int) ([]consensus.Entry, error) {
	return nil, consensus.ErrTrimmed
}

func (l withoutPayloads) Stored(ctx context.Context, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	return l.Log.Follow(ctx, from, limit)
}

func TestFetchStored(t *testing.T) {
	c, v, client := logCluster(t, nil)
	appendAll(t, v, 1, 2)
	c.nodes[2].Serve(withoutPayloads{v})
	c.nodes[3].Serve(withoutPayloads{v})
	_, err := client.Fetch(testContext(t), 0, 1, 3)
	require.ErrorIs(t, err, consensus.ErrTrimmed)
	entries, err := client.FetchStored(testContext(t), 1, 3)
	require.NoError(t, err)
	require.Len(t, entries, 2)
}

// TestNonsenseAnswers: a gap, another place, too much, nothing. The next member is asked.
func TestNonsenseAnswers(t *testing.T) {
	c, v, client := logCluster(t, nil)
	ctx := testContext(t)
	appendAll(t, v, 1, 10)
	good, err := v.Read(ctx, 1, 11)
	require.NoError(t, err)
	for name, entries := range map[string][]consensus.Entry{
		"nothing": nil, "gap": {good[1], good[3]}, "elsewhere": good[4:6], "too much": good[1:6],
	} {
		t.Run(name, func(t *testing.T) {
			c.nodes[3].Serve(byzantine{v, entries})
			got, err := client.Fetch(ctx, 3, 2, 4)
			require.NoError(t, err)
			require.Equal(t, good[1:3], got, "from the other one")
			c.nodes[2].Serve(nil)
			_, err = client.Fetch(ctx, 3, 2, 4)
			require.ErrorContains(t, err, "no sense")
			require.NotErrorIs(t, err, consensus.ErrInvalid)
			c.nodes[2].Serve(v)
		})
	}
}

func TestErrorsOnTheWire(t *testing.T) {
	for _, w := range wire {
		back := fromWire(overTheWire(t, toWire(fmt.Errorf("doing it: %w", w.sentinel))))
		for _, other := range wire {
			require.Equal(t, other.sentinel == w.sentinel, errors.Is(back, other.sentinel), "%v as %v", w.sentinel, other.sentinel)
		}
		require.Contains(t, back.Error(), "doing it")
	}
	back := fromWire(overTheWire(t, toWire(fmt.Errorf("%w: %w", consensus.ErrUnknownFate, consensus.ErrClosed))))
	require.ErrorIs(t, back, consensus.ErrUnknownFate)
	require.ErrorIs(t, back, consensus.ErrClosed)
	require.False(t, surelyNot(back))
	back = fromWire(overTheWire(t, toWire(fmt.Errorf("read: %w", &consensus.CorruptError{LSN: 7, Cause: errors.New("rot")}))))
	var corrupt *consensus.CorruptError
	require.ErrorAs(t, back, &corrupt)
	require.Equal(t, consensus.LSN(7), corrupt.LSN)
	back = fromWire(overTheWire(t, toWire(errors.New("open /secret/path: no"))))
	require.NotContains(t, back.Error(), "secret")
	require.False(t, surelyNot(back))
	require.False(t, surelyNot(errors.New("connection reset")), "the record may have arrived")
	require.ErrorIs(t, fromWire(overTheWire(t, toWire(context.Canceled))), context.Canceled)
	require.ErrorIs(t, fromWire(overTheWire(t, toWire(context.DeadlineExceeded))), context.DeadlineExceeded)
}

// overTheWire takes an error through a real call.
func overTheWire(t *testing.T, err error) error {
	t.Helper()
	_, handler := peerpbconnect.NewLogHandler(failing{err: err})
	client := peerpbconnect.NewLogClient(inProcess{handler}, "http://x")
	_, out := client.Tail(context.Background(), connect.NewRequest(&peerpb.TailRequest{}))
	require.Error(t, out)
	return out
}

type failing struct {
	peerpbconnect.UnimplementedLogHandler
	err error
}

func (f failing) Tail(context.Context, *connect.Request[peerpb.TailRequest]) (*connect.Response[peerpb.TailResponse], error) {
	return nil, f.err
}

// inProcess is an HTTP client without a network.
type inProcess struct{ http.Handler }

func (p inProcess) Do(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	p.ServeHTTP(w, r)
	return w.Result(), nil
}

// Read fetches all entries in [lo, hi).
func (c *LogClient) Read(ctx context.Context, lo, hi consensus.LSN) ([]consensus.Entry, error) {
	var all []consensus.Entry
	for lo < hi {
		entries, err := c.Fetch(ctx, 0, lo, hi)
		if err != nil {
			return nil, err
		}
		all = append(all, entries...)
		lo += consensus.LSN(len(entries))
	}
	return all, nil
}
