package supervisor

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/counter"
	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/consensus/virtual"
	"ledgerd/node/config"
	"ledgerd/node/specs"
	"ledgerd/test/testenv"
)

// TestCaptureOpensNewApplications: a snapshot right after a segment has added an application includes
// that application, although Run has not opened it yet.
func TestCaptureOpensNewApplications(t *testing.T) {
	log := counterLog(t)
	s := New(testOptions(t, counter.Kind(), log.Segments))
	s.Attach(log, nil)
	require.NoError(t, s.Open())
	s.Reconcile()
	ctx, stop := context.WithCancel(t.Context())
	applied := make(chan error, 1)
	go func() { applied <- s.Apply(ctx) }()
	_, applier := s.App(counter.App)
	_, err := applier.Propose(t.Context(), []byte(`{"name":"orders","add":1}`))
	require.NoError(t, err)

	s.changing.Lock() // as if a segment had just added the counters
	s.retire(s.Running()[counter.App])
	s.set(counter.App, nil, nil)
	s.changing.Unlock()
	lsn, parts, err := s.Capture(t.Context())
	require.NoError(t, err)
	require.Equal(t, log.Status().Tail-1, lsn, "the newest add is missing")
	require.Len(t, parts, 1)
	parts[0].Release()

	stop()
	require.NoError(t, errors.Join(testenv.Receive(t, applied), s.Close()))
}

// TestUnsupportedSegmentWhileOpening: the log runs before the applications open. So it may reach a segment
// that CanRun has not seen, and the node must not go on without any application.
func TestUnsupportedSegmentWhileOpening(t *testing.T) {
	log := counterLog(t)
	opts := testOptions(t, counter.Kind(), log.Segments)
	var failure error
	opts.Catalog.Apps, opts.Fail = nil, func(err error) { failure = err }
	s := New(opts)
	s.Attach(log, nil)
	require.NoError(t, s.Open())
	s.Reconcile()
	require.ErrorContains(t, failure, counter.App)
	require.NoError(t, s.Close())
}

// counterLog returns the log of a network of one node that runs the counters.
func counterLog(t *testing.T) *virtual.Log {
	log, err := virtual.Open(t.Context(), virtual.Options{
		FS: vfs.NewMem(), Dir: "log", NetworkID: consensus.NetworkID{1},
		Genesis: consensus.Spec{Engine: local.Name, Apps: map[string][]byte{counter.App: nil}, Rules: map[string]uint32{counter.App: counter.Kind().Rules}},
		Engines: map[string]engine.Engine{local.Name: local.Engine(local.Options{})},
	})
	require.NoError(t, err)
	t.Cleanup(func() { _ = log.Close() })
	return log
}

// testOptions returns the options of a node with one application, and without a home or peers.
func testOptions(t *testing.T, kind apps.Kind, segments func() []consensus.Segment) Options {
	settings, fail := config.Default(), func(err error) { t.Error(err) }
	if kind.Settings != nil {
		settings.Add(kind.Name, "", kind.Settings())
	}
	env := apps.Env{Segments: segments, Params: func(epoch consensus.Epoch) map[string]string { return consensus.Params(segments(), kind.Name, epoch) }}
	return Options{
		Catalog: specs.Catalog{Engines: []engine.Kind{local.Kind()}, Apps: []apps.Kind{kind}}, Config: settings, FS: vfs.Default, Dir: t.TempDir(),
		Env: func(string) apps.Env { return env }, Ordering: func(string) bool { return true }, Fail: fail, Fatal: fail,
		Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	}
}
