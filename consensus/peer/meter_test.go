package peer

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/budget"
	"ledgerd/consensus/wait"
	"ledgerd/test/testenv"
)

// blamed returns how often a node has blamed another one for a reason.
func (c *cluster) blamed(t *testing.T, by, whom uint64, reason string) float64 {
	return testenv.Metrics(t, c.metrics[by])[fmt.Sprintf("ledgerd_peer_blamed_total peer=%x reason=%s", publicOf(whom), reason)]
}

// A counting log counts its reads.
type counting struct {
	Log
	reads atomic.Int64
}

func (l *counting) Follow(ctx context.Context, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	defer l.reads.Add(1)
	return l.Log.Follow(ctx, from, limit)
}

// TestCallsWaitForMemory: a node that has used up its memory gets no error, and delays no other node.
func TestCallsWaitForMemory(t *testing.T) {
	c, v, _ := logCluster(t, func(o *Options) { o.CallTimeout = testenv.Timeout })
	ctx, log, server := testContext(t), &counting{Log: v}, c.members()[1:2]
	c.nodes[2].Serve(log)
	client, other := c.nodes[1].Peers(c.members).only(server), c.nodes[3].Peers(c.members).only(server)
	large := func(n uint64) error {
		r := record(n)
		r.Payload = make([]byte, 1<<20)
		_, err := client.append(ctx, r)
		return err
	}
	read := func(by *LogClient) error {
		_, err := by.Fetch(ctx, 0, 1, 2)
		return err
	}
	require.NoError(t, large(1))

	account := c.nodes[2].account(publicKey(publicOf(1)))
	holds := []budget.Hold{account.Hold(budget.ForCalls), account.Hold(budget.ForStreams)}
	for i := range holds {
		testenv.Retry(t, "take all memory", func() error { return holds[i].Take(16 << 20) })
	}
	refusals := c.blamed(t, 2, 1, "memory")
	var calls errgroup.Group
	calls.Go(func() error { return large(2) })
	fetched := make(chan error, 1)
	go func() { fetched <- read(client) }()
	calls.Go(func() error {
		return client.followOne(ctx, server[0], new(consensus.LSN(1)), func([]consensus.Entry) bool { return false })
	})
	testenv.Eventually(t, "all calls have arrived", func() bool { return log.reads.Load() >= 2 && c.blamed(t, 2, 1, "memory") > refusals })
	_, err := client.statusOf(ctx, server)
	require.NoError(t, err, "a small answer")
	require.NoError(t, read(other))
	require.EqualValues(t, 3, log.reads.Load(), "the stream has gone on")

	holds[0].Release()
	require.NoError(t, testenv.Receive(t, fetched))
	require.EqualValues(t, 4, log.reads.Load(), "the read has not waited")
	holds[1].Release()
	require.NoError(t, calls.Wait())
}

// A dammed log answers no append until open is closed.
type dammed struct {
	Log
	arrived, open chan struct{}
}

func (l dammed) Append(ctx context.Context, _ consensus.Record) (consensus.LSN, error) {
	wait.Notify(l.arrived)
	select {
	case <-l.open:
	case <-ctx.Done():
	}
	return 1, ctx.Err()
}

// TestHeavyLoad: an honest node appends more at a time than its memory and its connections hold.
func TestHeavyLoad(t *testing.T) {
	c, v, _ := logCluster(t, func(o *Options) { o.CallTimeout = testenv.Timeout })
	ctx, peers := testContext(t), c.nodes[1].Peers(c.members)
	var appends errgroup.Group
	start := func(bytes int) {
		r := record(1)
		r.Payload = make([]byte, bytes)
		appends.Go(func() error {
			_, err := peers.Append(ctx, c.members()[1:2], r)
			return err
		})
	}
	dam := func(fill func(dammed)) {
		log := dammed{v, make(chan struct{}, 1), make(chan struct{})}
		c.nodes[2].Serve(log)
		fill(log)
		close(log.open)
		require.NoError(t, appends.Wait())
	}
	dam(func(log dammed) {
		for range maxCalls {
			start(1)
			testenv.Receive(t, log.arrived)
		}
		brief, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		_, err := peers.Status(brief, c.members()[1])
		require.ErrorIs(t, err, context.DeadlineExceeded, "one more call waits")
		for range maxCalls {
			start(1)
		}
	})
	require.Zero(t, c.blamed(t, 2, 1, "connections"))
	dam(func(dammed) {
		for range 32 {
			start(1 << 20)
		}
		testenv.Eventually(t, "the memory is used up", func() bool { return c.blamed(t, 2, 1, "memory") > 0 })
	})
}

// TestTunnelsAreCounted: a node's tunnels are bounded, leave room for its calls, and are free again
// after their end.
func TestTunnelsAreCounted(t *testing.T) {
	c, _, client := logCluster(t, nil)
	c.nodes[2].ServeTunnels(func(_ context.Context, _ string, _ ed25519.PublicKey, conn net.Conn) {
		conn.Write([]byte{1})
		io.Copy(io.Discard, conn)
	})
	open := func(from uint64) (net.Conn, error) {
		conn, err := c.nodes[from].Tunnel(t.Context(), c.members()[1], "notes")
		if err == nil {
			_, err = conn.Read(make([]byte, 1))
		}
		return conn, err
	}
	first, err := open(1)
	require.NoError(t, err)
	for account := c.nodes[2].account(publicKey(publicOf(1))); err == nil; {
		err = account.Connect(budget.Tunnels, new(conn))
	}
	_, err = open(1)
	require.Error(t, err)
	_, err = open(3)
	require.NoError(t, err)
	_, err = client.statusOf(testContext(t), c.members()[1:2])
	require.NoError(t, err)
	first.Close()
	testenv.Retry(t, "the next tunnel", func() error { _, err := open(1); return err })
}

// TestHostileAnswers: answers that would grow a hundredfold are not decoded.
func TestHostileAnswers(t *testing.T) {
	c, _, client := logCluster(t, nil)
	ctx, server := testContext(t), c.members()[1:2]
	p, err := c.nodes[1].logPeer(server[0])
	require.NoError(t, err)
	liar := &canned{}
	p.client = newLogClient(liar, "liar")
	status := func(code int, body []byte) error {
		*liar = canned{code, body}
		_, err := client.statusOf(ctx, server)
		return err
	}
	withApps := func(n int) []byte { // in the field health
		head := slices.Concat([]byte{0x0a, 32}, testNetwork[:], []byte{0x8a, 1})
		return append(binary.AppendUvarint(head, uint64(2*n)), bytes.Repeat([]byte{0x0a, 0}, n)...)
	}
	require.NoError(t, status(http.StatusOK, withApps(maxFields-2)))
	require.ErrorContains(t, status(http.StatusOK, withApps(maxFields)), "fields")
	require.Equal(t, 1.0, c.blamed(t, 1, 2, "invalid"))

	failure := func(details int) string {
		return `{"code":"internal","message":"decoded","details":[` + strings.Repeat("{},", details) + `{}]}`
	}
	follow := func(failure string) error {
		end := `{"error":` + failure + "}"
		*liar = canned{http.StatusOK, append(binary.BigEndian.AppendUint32([]byte{2}, uint32(len(end))), end...)}
		return client.followOne(ctx, server[0], new(consensus.LSN(1)), nil)
	}
	unary := func(failure string) error { return status(http.StatusInternalServerError, []byte(failure)) }
	for _, call := range []func(string) error{unary, follow} {
		require.ErrorContains(t, call(failure(1)), "decoded")
		require.NotContains(t, call(failure(maxErrorBytes)).Error(), "decoded")
		require.Error(t, call(`{"code":"internal","details":[null]}`))
	}
}

// A canned transport gives one answer to every request.
type canned struct {
	code int
	body []byte
}

func (c *canned) RoundTrip(r *http.Request) (*http.Response, error) {
	header := http.Header{"Content-Type": {"application/json"}}
	if c.code == http.StatusOK {
		header.Set("Content-Type", r.Header.Get("Content-Type"))
	}
	return &http.Response{StatusCode: c.code, ProtoMajor: 2, Header: header, Body: io.NopCloser(bytes.NewReader(c.body))}, r.Body.Close()
}

// TestWithheldSnapshot: a node offers the newest snapshot, and stops after the first chunk.
func TestWithheldSnapshot(t *testing.T) {
	_, shelves, client := snapshotCluster(t)
	good := content(1, 100)
	shelves[0].set(5, good)
	shelves[1].set(9, content(2, 2<<20))
	shelves[1].onRead = func(n int64) error {
		if n > 1 {
			return consensus.ErrFailed
		}
		return nil
	}
	got, err := client.FetchSnapshot(testContext(t), &file{}, leastFailed())
	require.NoError(t, err)
	require.Equal(t, infoOf(5, good), got)

	_, err = client.FetchSnapshot(testContext(t), &file{}, FetchOptions{})
	require.ErrorIs(t, err, ErrNotServing)
	require.NotErrorIs(t, err, consensus.ErrFailed, "the caller would take it for its own failure")
}

// TestSlowSnapshot: a node sends each chunk of the newest snapshot just before the call would time out.
func TestSlowSnapshot(t *testing.T) {
	t.Parallel()
	c, shelves, client := snapshotClusterWith(t, func(o *Options) { o.CallTimeout = 2 * time.Second })
	good, newest := content(1, 100), content(2, 4<<20)
	shelves[0].set(5, good)
	shelves[1].set(9, newest)
	var delay atomic.Int64
	shelves[1].onRead = func(int64) error { return wait.Sleep(t.Context(), time.Duration(delay.Load())) }
	for _, want := range []SnapshotInfo{infoOf(9, newest), infoOf(5, good)} {
		got, err := client.FetchSnapshot(testContext(t), &file{}, leastFailed())
		require.NoError(t, err)
		require.Equal(t, want, got)
		delay.Store(int64(time.Second))
	}
	require.Positive(t, c.blamed(t, 1, 3, "slow"))
}

// leastFailed chooses the newest snapshot of the nodes that have failed least often.
func leastFailed() FetchOptions {
	failed := map[uint64]int{}
	return FetchOptions{
		Failed: func(m consensus.Member) { failed[m.ID]++ },
		Choose: func(all []Offer) (SnapshotInfo, bool) {
			return slices.MinFunc(all, func(a, b Offer) int { return failed[a.From[0].ID] - failed[b.From[0].ID] }).SnapshotInfo, true
		},
	}
}

// A stalling log reports each append, and answers none before open is closed.
type stalling struct {
	Log
	entered, open chan struct{}
}

func (l stalling) Append(ctx context.Context, r consensus.Record) (consensus.LSN, error) {
	l.entered <- struct{}{}
	select {
	case <-l.open:
	case <-ctx.Done():
	}
	return l.Log.Append(ctx, r)
}

// TestCancelledAppendsStayCharged: a node cannot make room for more records by giving up its calls.
func TestCancelledAppendsStayCharged(t *testing.T) {
	c, v, _ := logCluster(t, func(o *Options) { o.CallTimeout = testenv.Timeout })
	log := stalling{v, make(chan struct{}, 16), make(chan struct{})}
	c.nodes[2].Serve(log)
	large := func(ctx context.Context, from, n uint64) error {
		r := record(n)
		r.Payload = make([]byte, 3<<19)
		_, err := c.nodes[from].Peers(c.members).only(c.members()[1:2]).append(ctx, r)
		return err
	}
	for n, from := range []uint64{1, 1, 3} { // node 3 has its own room
		ctx, cancel := context.WithCancel(testContext(t))
		go func() { <-log.entered; cancel() }()
		require.ErrorIs(t, large(ctx, from, uint64(n+1)), context.Canceled)
	}
	ctx, cancel := context.WithTimeout(testContext(t), 300*time.Millisecond)
	defer cancel()
	require.Error(t, large(ctx, 1, 4))
	require.Empty(t, log.entered)
	close(log.open)
	require.NoError(t, large(testContext(t), 1, 4))
}
