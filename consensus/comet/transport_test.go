package comet

import (
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/cometbft/cometbft/p2p"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

// fakeTransport dials and accepts what a test hands it.
type fakeTransport struct {
	peers   chan p2p.Peer
	errs    chan error
	cleaned chan p2p.Peer
}

func (fakeTransport) NetAddress() p2p.NetAddress { return p2p.NetAddress{} }

func (fakeTransport) Listen(p2p.NetAddress) error { return nil }

func (fakeTransport) Close() error { return nil }

func (t fakeTransport) Accept(struct{}) (p2p.Peer, error) { return nil, <-t.errs }

func (t fakeTransport) Dial(p2p.NetAddress, struct{}) (p2p.Peer, error) { return <-t.peers, nil }

func (t fakeTransport) Cleanup(p p2p.Peer) { t.cleaned <- p }

// TestTransport: Dial returns from a hanging dial when the node leaves, and its late connection is
// closed. A failed listener is reported once, and does not cause a panic.
func TestTransport(t *testing.T) {
	fake := fakeTransport{make(chan p2p.Peer), make(chan error, 2), make(chan p2p.Peer)}
	leaving := make(chan struct{})
	var broken error
	opened := 0
	wrapped := newTransport(func() fakeTransport { opened++; return fake }, leaving, func(err error) { broken = err }, newLobby(consensus.Digest{}, key("node", 0), nil))

	peer := struct{ p2p.Peer }{}
	go func() { fake.peers <- peer }()
	got, err := wrapped.Dial(p2p.NetAddress{}, struct{}{})
	require.NoError(t, err)
	require.Equal(t, p2p.Peer(peer), got)

	close(leaving)
	_, err = wrapped.Dial(p2p.NetAddress{}, struct{}{}) // nobody answers
	require.ErrorIs(t, err, consensus.ErrClosed)
	fake.peers <- peer
	require.Equal(t, p2p.Peer(peer), <-fake.cleaned)

	for _, harmless := range []error{p2p.ErrRejected{}, p2p.ErrFilterTimeout{}, p2p.ErrTransportClosed{}} {
		fake.errs <- harmless
		_, err = wrapped.Accept(struct{}{})
		require.Equal(t, harmless, err)
		require.NoError(t, broken)
	}
	down := errors.New("network is down")
	fake.errs <- syscall.EMFILE
	fake.errs <- down
	_, err = wrapped.Accept(struct{}{})
	require.Equal(t, p2p.ErrTransportClosed{}, err)
	require.Equal(t, down, broken)
	require.Equal(t, 2, opened, "a new transport after EMFILE")
}

// TestSweeper: after each mistake of CometBFT's switch, two members get a connection that lasts.
func TestSweeper(t *testing.T) {
	forget := func(l *loglet) { l.peers.Peers().(*p2p.PeerSet).Remove(l.peers.Peers().List()[0]) }
	for name, mistake := range map[string]func(a, b *loglet){
		"one set lacks a live connection": func(a, _ *loglet) { forget(a) },
		"both sets lack it":               func(a, b *loglet) { forget(a); forget(b) },
		"a set has an ended connection":   func(a, _ *loglet) { _ = a.peers.Peers().List()[0].Stop() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startCluster(t, 2, nil)
			current := func() p2p.Peer { return c.Loglet(1).peers.Peers().Get(peerID(c.Loglet(2).self)) }
			lasts := func() bool {
				p := current()
				if p != nil {
					time.Sleep(3 * sweepPause)
				}
				return p != nil && p == current() && p.IsRunning()
			}
			c.Eventually("a connection", lasts)
			old := current()
			mistake(c.Loglet(1), c.Loglet(2))
			c.Eventually("another connection", func() bool { return !old.IsRunning() && lasts() })
			c.Append(2, 1)
			c.Agree(c.IDs()...)
		})
	}
}
