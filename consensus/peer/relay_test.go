package peer

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/test/testenv"
)

// A wired cluster has a proxy for each dialler and listener.
type wired struct {
	*cluster
	t        *testing.T
	proxies  map[[2]uint64]*proxy // by dialler and listener
	channels map[uint64]engine.Channel
	inboxes  map[uint64]*inbox
}

// newWired returns n nodes that have not joined yet. They give a silent connection up after
// timeout.
func newWired(t *testing.T, n int, timeout time.Duration) *wired {
	w := &wired{t: t, proxies: map[[2]uint64]*proxy{}, channels: map[uint64]engine.Channel{}, inboxes: map[uint64]*inbox{}}
	var id uint64
	w.cluster = newCluster(t, n, func(o *Options) {
		id++
		from := id
		o.LinkPingInterval, o.LinkPingTimeout, o.DialTimeout = 100*time.Millisecond, timeout, timeout
		o.Resolve = func(m consensus.Member) string { return w.proxies[[2]uint64{from, m.ID}].address() }
	})
	for _, from := range w.members() {
		for _, to := range w.members() {
			w.proxies[[2]uint64{from.ID, to.ID}] = newProxy(t, to.PeerAddress)
		}
	}
	return w
}

// joinAll returns when all links are connected directly.
func (w *wired) joinAll() {
	for id := range w.nodes {
		w.channels[id], w.inboxes[id] = w.join(w.t, id, w.seg)
	}
	for id := range w.nodes {
		testenv.Eventually(w.t, "all links are connected", func() bool {
			return int(testutil.ToFloat64(w.nodes[id].metrics.connected)) == len(w.nodes[id].Links())
		})
	}
}

// cut sets the faults of the connections that a dials to b, and that b dials to a.
func (w *wired) cut(a, b uint64, ab, ba fault) {
	w.proxies[[2]uint64{a, b}].cut(ab)
	w.proxies[[2]uint64{b, a}].cut(ba)
}

func (w *wired) talk(a, b uint64, text string) {
	w.t.Helper()
	reach(w.t, w.channels[a], b, w.inboxes[b], fmt.Sprint(text, a))
	reach(w.t, w.channels[b], a, w.inboxes[a], fmt.Sprint(text, b))
}

// reports waits until a node knows exactly these cut links, each as from, to and relay.
func (w *wired) reports(id uint64, want ...[3]uint64) {
	w.t.Helper()
	testenv.Retry(w.t, fmt.Sprintf("node %d knows the cut links %v", id, want), func() error {
		var got [][3]uint64
		for _, c := range w.nodes[id].Cuts(w.seg) {
			got = append(got, [3]uint64{c.From, c.To, c.Relay})
		}
		if !slices.Equal(got, want) {
			return fmt.Errorf("%v", got)
		}
		return nil
	})
}

func (w *wired) link(from, to uint64) *link {
	return w.channels[from].(*channel).links[to]
}

// TestRelayCarriesFramesUntilTheLinkHeals has a log server as the relay.
func TestRelayCarriesFramesUntilTheLinkHeals(t *testing.T) {
	both := [][3]uint64{{1, 2, 3}, {2, 1, 3}}
	for name, test := range map[string]struct {
		ab, ba fault
		cuts   [][3]uint64
	}{
		"refused":                         {reset, reset, both},
		"silent":                          {dropBoth, dropBoth, both},
		"packets of one node are dropped": {dropUp, dropDown, both},
		"one node cannot dial":            {reset, 0, both[:1]},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWired(t, 3, time.Second)
			w.serve(1)
			w.joinAll()
			w.cut(1, 2, test.ab, test.ba)
			w.talk(1, 2, "cut")
			for id := range w.nodes {
				w.reports(id, test.cuts...)
			}
			testenv.Eventually(t, "a relayed node is reached", func() bool { return w.nodes[1].Reach(w.seg)[1].Up })
			require.Positive(t, testutil.ToFloat64(w.nodes[1].metrics.relayedFrames))
			require.Positive(t, testutil.ToFloat64(w.nodes[3].metrics.relayBytes))
			require.Empty(t, w.inboxes[3].all())

			w.cut(1, 2, 0, 0)
			w.reports(3)
			testenv.Eventually(t, "the circuit ends", func() bool { return testutil.ToFloat64(w.nodes[1].metrics.relayedLinks) == 0 })
			require.NoError(t, w.nodes[3].Close())
			w.talk(1, 2, "healed")
		})
	}
}

// TestRelayDoesNotWaitForTimeouts: in this test, no silent connection or dial is ever given up.
func TestRelayDoesNotWaitForTimeouts(t *testing.T) {
	w := newWired(t, 5, time.Hour)
	w.joinAll()
	for a := uint64(1); a <= 4; a++ {
		for b := a + 1; b <= 4; b++ {
			w.cut(a, b, dropBoth, dropBoth)
		}
	}
	var want [][3]uint64
	for a := uint64(1); a <= 4; a++ {
		for b := uint64(1); b <= 4; b++ {
			if a != b {
				w.talk(a, b, "star")
				want = append(want, [3]uint64{a, b, 5})
			}
		}
	}
	w.reports(1, want...)
}

func TestNextRelayTakesOver(t *testing.T) {
	w := newWired(t, 4, time.Hour)
	w.serve(1)
	w.joinAll()
	w.cut(1, 2, dropBoth, dropBoth)
	testenv.Eventually(t, "the member comes before the log server", func() bool {
		return slices.Equal(w.link(1, 2).relays(), []*link{w.link(1, 3), w.link(1, 4)})
	})
	w.talk(1, 2, "first")
	w.cut(3, 2, dropBoth, dropBoth)
	w.talk(1, 2, "second")
	w.reports(1, [3]uint64{1, 2, 4}, [3]uint64{2, 1, 4}, [3]uint64{2, 3, 4}, [3]uint64{3, 2, 4})
}

// TestLeavingRelayDoesNotCount: the nodes of the next epoch do not reach each other through a node that
// the epoch lacks.
func TestLeavingRelayDoesNotCount(t *testing.T) {
	w := newWired(t, 3, time.Hour)
	w.joinAll()
	w.cut(1, 2, dropBoth, dropBoth)
	w.reports(1, [3]uint64{1, 2, 3}, [3]uint64{2, 1, 3})
	next := w.seg
	next.Identity[0]++
	next.Spec.Members = next.Spec.Members[:2]
	require.NoError(t, w.nodes[1].Mesh(next))
	testenv.Eventually(t, "the relayed node is reached", func() bool { return w.nodes[1].Reach(w.seg)[1].Up })
	require.Equal(t, "the link is cut, and no node of that epoch can relay it", w.nodes[1].Reach(next)[1].Err)
	require.False(t, w.nodes[1].Reach(next)[1].Up)
}

func TestRelayIsOneHop(t *testing.T) {
	w := newWired(t, 4, time.Hour)
	w.joinAll()
	for _, pair := range [][2]uint64{{1, 3}, {1, 4}, {2, 4}} { // 1 – 2 – 3 – 4 remains
		w.cut(pair[0], pair[1], reset, reset)
	}
	w.reports(2, [3]uint64{1, 3, 2}, [3]uint64{1, 4, 0}, [3]uint64{2, 4, 3}, [3]uint64{3, 1, 2}, [3]uint64{4, 1, 0}, [3]uint64{4, 2, 3})
	require.False(t, w.nodes[1].Reach(w.seg)[3].Up)
}

func TestDeadNodeHasNoRelay(t *testing.T) {
	w := newWired(t, 3, time.Hour)
	w.joinAll()
	require.NoError(t, w.nodes[2].Close())
	w.channels[1].Send(2, []byte("lost"))
	w.reports(1, [3]uint64{1, 2, 0}, [3]uint64{3, 2, 0})
	require.Empty(t, w.link(1, 2).relays())
	require.Zero(t, testutil.ToFloat64(w.nodes[1].metrics.relayedFrames))
}

func TestByzantineSegmentHasNoRelay(t *testing.T) {
	w := newWired(t, 3, time.Hour)
	w.seg.Spec.Faults = consensus.ByzantineFaults
	w.joinAll()
	w.cut(1, 2, reset, reset)
	w.reports(1, [3]uint64{1, 2, 0}) // node 2 is not heard
	w.reports(3, [3]uint64{1, 2, 0}, [3]uint64{2, 1, 0})
	require.Empty(t, w.link(1, 2).relays())
}

// TestRelayRefuses asks for circuits that no honest node asks for.
func TestRelayRefuses(t *testing.T) {
	c := newCluster(t, 4, nil)
	crash, byzantine, other := without(c.seg, 4), without(c.seg, 2), without(without(c.seg, 2), 3)
	byzantine.Identity, byzantine.Spec.Faults, other.Identity = identity(2), consensus.ByzantineFaults, identity(3)
	c.directory.Set(View{Segments: []consensus.Segment{crash}, Prepared: []consensus.Segment{byzantine, other}})
	c.join(t, 3, crash)
	c.join(t, 3, byzantine)
	open := func(from, to uint64, address string) error {
		s, err := c.nodes[from].openStream(t.Context(), target{c.target(to).place, &link{place: c.target(3).place}, address})
		if err == nil {
			require.NoError(t, s.NetConn().Close())
		}
		return err
	}
	address := func(id uint64) string { return c.nodes[id].Addr().String() }
	require.NoError(t, open(1, 2, address(2)))
	require.ErrorIs(t, open(1, 2, address(2)+" "), ErrNotServing, "an address that is in no spec")
	require.ErrorIs(t, open(1, 4, address(4)), ErrNotServing, "a Byzantine epoch")
	require.ErrorIs(t, open(4, 2, address(2)), ErrNotServing, "a node of another epoch")
}

// TestCallsAndTunnelsUseTheRelay also checks that their hanging connections end.
func TestCallsAndTunnelsUseTheRelay(t *testing.T) {
	w := newWired(t, 3, 500*time.Millisecond)
	w.joinAll()
	w.nodes[2].ServeTunnels(func(_ context.Context, _ string, from ed25519.PublicKey, conn net.Conn) {
		if from.Equal(publicOf(1)) { // not the relay
			_, _ = io.Copy(conn, conn)
		}
	})
	w.nodes[2].ServeAttestations(func(context.Context, string, consensus.LSN) (consensus.Digest, []byte, error) {
		return consensus.Digest{}, nil, nil
	})
	var tunnel net.Conn
	echo := func() (err error) {
		if _, err = tunnel.Write([]byte("x")); err == nil {
			_, err = tunnel.Read(make([]byte, 1))
		}
		return err
	}
	connect := func(relayed bool) (err error) {
		if tunnel, err = w.nodes[1].Tunnel(t.Context(), w.members()[1], "app"); err != nil {
			return err
		}
		if _, is := tunnel.(meteredTunnel).NetConn().(circuit); is != relayed {
			return fmt.Errorf("relayed: %v", is)
		}
		if _, _, err = w.nodes[1].Peers(w.members).Attestation(t.Context(), w.members()[1], "state", 1); err != nil {
			return err
		}
		return echo()
	}
	testenv.Retry(t, "directly", func() error { return connect(false) })
	w.cut(1, 2, dropBoth, dropBoth)
	require.NoError(t, tunnel.SetDeadline(time.Now().Add(testenv.Timeout)))
	err := echo()
	require.Error(t, err)
	require.NotErrorIs(t, err, os.ErrDeadlineExceeded)
	testenv.Retry(t, "through the relay", func() error { return connect(true) })
}

// TestSlowMessageIsAnswered: a dialler whose ping waits behind a large message still gets answers.
func TestSlowMessageIsAnswered(t *testing.T) {
	c := newCluster(t, 2, func(o *Options) { o.LinkPingInterval = time.Nanosecond })
	s := c.raw(t, 1, 2).stream
	require.NoError(t, s.SetDeadline(time.Now().Add(testenv.Timeout)))
	for _, part := range []string{"\x00\x01\x00\x00", "slow", "bytes"} {
		_, err := s.Write([]byte(part))
		require.NoError(t, err)
		require.NoError(t, s.await())
	}
}
