package node_test

import (
	"context"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"ledgerd/apps"
	"ledgerd/apps/counter"
	"ledgerd/apps/kv/etcd"
	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/consensus/network"
	"ledgerd/consensus/raft"
	"ledgerd/ledger"
	"ledgerd/ledger/genesis"
	"ledgerd/node"
	"ledgerd/node/home"
	"ledgerd/node/specs"
	"ledgerd/rpc/listen"
	"ledgerd/test/testenv"
)

var testProgram = node.Program{
	Engines: []engine.Kind{local.Kind(), raft.Kind()},
	Apps:    []apps.Kind{counter.Kind(), etcd.Kind(), ledger.Kind()},
}

// fileOf completes a genesis as `init` does, but allows a small window.
func fileOf(t *testing.T, g *genesis.Genesis) *network.Genesis {
	t.Helper()
	require.NoError(t, testProgram.Catalog().Complete(&g.Network))
	file, err := g.File()
	require.NoError(t, err)
	return file
}

func ledgerOf(n *node.Node) *ledger.Ledger {
	app, _ := n.App(ledger.App)
	return ledger.Of(app)
}

// options returns the options of a node on free ports, at h or, if that is empty, nowhere.
func options(t *testing.T, h home.Home) node.Options {
	t.Helper()
	c, g := testProgram.Config(), fileOf(t, genesis.Dev(1337, nil))
	c.RPC.Listen, c.Metrics.Listen = "127.0.0.1:0", "127.0.0.1:0"
	if h != "" && !h.Exists() {
		require.NoError(t, h.Create(c.TOML(), g.Text, nil))
	}
	return node.Options{Program: testProgram, Config: c, Genesis: g, Home: h}
}

// run runs a node until the test calls stop, which returns what Run returned.
func run(t *testing.T, n *node.Node) (stop func() error) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	started, ended := make(chan struct{}), make(chan error, 1)
	go func() { ended <- n.Run(ctx, func() { close(started) }) }()
	select {
	case <-started:
	case err := <-ended:
		t.Fatalf("ended before it had started: %v", err)
	case <-time.After(time.Minute):
		t.Fatal("not started after a minute")
	}
	return func() error {
		cancel()
		return testenv.Receive(t, ended)
	}
}

// TestNothingIsLeft is the whole life of a node that keeps nothing: no goroutine, port, file or
// lock outlives it.
func TestNothingIsLeft(t *testing.T) {
	before := goleak.IgnoreCurrent()
	t.Setenv("TMPDIR", t.TempDir())
	n, err := node.Open(t.Context(), options(t, ""))
	require.NoError(t, err)
	stop := run(t, n)
	resp, err := http.Get(n.URL("metrics") + "/readyz")
	require.NoError(t, err)
	resp.Body.Close()
	require.Equal(t, http.StatusOK, resp.StatusCode)
	http.DefaultClient.CloseIdleConnections()
	logs, err := filepath.Glob(filepath.Join(os.Getenv("TMPDIR"), "*", "log"))
	require.NoError(t, err)
	require.Len(t, logs, 1, "the log is not in memory")
	require.NoError(t, stop())

	left, err := os.ReadDir(os.Getenv("TMPDIR"))
	require.NoError(t, err)
	require.Empty(t, left)
	for _, a := range []net.Addr{n.Addr("rpc"), n.Addr("metrics")} {
		l, err := net.Listen("tcp", a.String())
		require.NoError(t, err, "the port is free again")
		l.Close()
	}
	goleak.VerifyNone(t, before)
}

// TestFailedOpenClosesAll makes the last step of Open fail, and opens the same home again
// (invariant 1).
func TestFailedOpenClosesAll(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer taken.Close()
	opts := options(t, home.Home(filepath.Join(t.TempDir(), "node")))
	opts.Config.Metrics.Listen = taken.Addr().String()
	_, err = node.Open(t.Context(), opts)
	require.ErrorIs(t, err, listen.ErrListen)
	require.ErrorContains(t, err, "metrics.listen")

	opts.Config.Metrics.Listen = ""
	n, err := node.Open(t.Context(), opts)
	require.NoError(t, err)
	require.Empty(t, n.URL("metrics"))
	_, err = node.Open(t.Context(), opts)
	require.ErrorIs(t, err, home.ErrInUse)
	require.NoError(t, n.Close())
	require.NoError(t, n.Close(), "twice is fine")
}

// TestPartFails closes the log under a running node: Run ends by itself and says why (invariant 3).
func TestPartFails(t *testing.T) {
	n, err := node.Open(t.Context(), options(t, ""))
	require.NoError(t, err)
	ended := make(chan error, 1)
	started := make(chan struct{})
	go func() { ended <- n.Run(t.Context(), func() { close(started) }) }()
	<-started
	require.NoError(t, n.Log().Close())
	require.ErrorIs(t, testenv.Receive(t, ended), consensus.ErrClosed)
	_, err = net.DialTimeout("tcp", n.Addr("rpc").String(), time.Second)
	require.Error(t, err, "still listening")
}

// TestStopTimeout: Run returns errStopTimeout if a clean stop hangs.
func TestStopTimeout(t *testing.T) {
	opts := options(t, "")
	opts.Config.Node.StopTimeout = time.Millisecond
	n, err := node.Open(t.Context(), opts)
	require.NoError(t, err)
	hold := make(chan struct{})
	n.OnClose(func() error { <-hold; return nil })
	stop := run(t, n)
	require.ErrorIs(t, stop(), node.ErrStopTimeout)
	close(hold)
}

func TestUnknownEngine(t *testing.T) {
	opts := options(t, "")
	opts.Genesis.Engine = "pigeon"
	_, err := node.Open(t.Context(), opts)
	require.ErrorIs(t, err, specs.ErrUnknown)
	require.ErrorContains(t, err, "local")
}

// TestOtherNetwork opens a home with another genesis than it was made with.
func TestOtherNetwork(t *testing.T) {
	opts := options(t, home.Home(filepath.Join(t.TempDir(), "node")))
	n, err := node.Open(t.Context(), opts)
	require.NoError(t, err)
	require.NoError(t, n.Close())
	opts.Genesis = fileOf(t, genesis.Dev(7, nil))
	_, err = node.Open(t.Context(), opts)
	require.ErrorIs(t, err, consensus.ErrWrongNetwork)
}
