package node_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/counter"
	"ledgerd/consensus"
	"ledgerd/consensus/peer"
	"ledgerd/ledger"
	"ledgerd/ledger/genesis"
	"ledgerd/node"
	"ledgerd/node/offline"
	"ledgerd/node/supervisor"
	"ledgerd/test/testenv"
)

// countingOptions returns the options of a node with the counters, which trims its log early.
func countingOptions(t *testing.T) node.Options {
	opts := snapshotOptions(t, func(g *genesis.Genesis) { g.Network.Add(counter.App) })
	opts.Config.Apps.Listen = "127.0.0.1:0"
	opts.Config.Snapshot.Every, opts.Config.Snapshot.Keep, opts.Config.Log.Retain = 10, 1, 20
	return opts
}

// add adds 1 to a counter over HTTP, and returns its value.
func add(t *testing.T, n *node.Node, name string) uint64 {
	t.Helper()
	resp, err := http.Post(fmt.Sprintf("http://%s/counters/%s", n.Addr("apps"), name), "application/json", nil)
	require.NoError(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, resp.StatusCode, string(body))
	var answer struct{ Value uint64 }
	require.NoError(t, json.Unmarshal(body, &answer))
	return answer.Value
}

// resuming counters need until resumed is closed to attach to the log, as a ledger with an open block.
type resuming struct {
	*counter.Counter
	resumed chan struct{}
}

func (r resuming) Attach(ctx context.Context, _ apps.LogReader) error {
	select {
	case <-r.resumed:
	case <-ctx.Done():
	}
	return nil
}

func (resuming) Work(context.Context, apps.Log) error { return nil }

func TestNotReadyWhileAttaching(t *testing.T) {
	opts, resumed := countingOptions(t), make(chan struct{})
	kind := counter.Kind()
	kind.Essential, kind.Open = true, func(env apps.Env) (apps.App, error) {
		c, err := counter.Open(env.FS, env.Dir, env.Fatal)
		return resuming{c, resumed}, err
	}
	opts.Program.Apps = []apps.Kind{kind, ledger.Kind()}
	n, err := node.Open(t.Context(), opts)
	require.NoError(t, err)
	ended := make(chan error, 1)
	go func() { ended <- n.Run(t.Context(), nil) }()
	t.Cleanup(func() { require.NoError(t, testenv.Receive(t, ended)) })

	testenv.Eventually(t, "the node says why it is not ready", func() bool {
		err := n.Ready(t.Context(), "")
		require.Error(t, err)
		return strings.Contains(err.Error(), "the node is starting")
	})
	close(resumed)
	testenv.Eventually(t, "the node is ready", func() bool { return n.Ready(t.Context(), "") == nil })
}

// TestSecondApplication: the log is trimmed only below the entries that the counters still need. A
// node that is restored from a snapshot has the counters too.
func TestSecondApplication(t *testing.T) {
	opts := countingOptions(t)
	n, err := node.Open(t.Context(), opts)
	require.NoError(t, err)
	stop := run(t, n)
	require.EqualValues(t, 1, add(t, n, "orders"))
	for i := uint64(1); i <= 400; i++ {
		_, err := n.Log().Append(t.Context(), transferRecord(t, i))
		require.NoError(t, err)
	}
	testenv.Eventually(t, "the log is trimmed", func() bool { return n.Log().Trimmed() > 50 })
	require.LessOrEqual(t, n.Log().Trimmed(), n.Keeper().Durable(t.Context(), n.Log().Status().Tail))
	require.NoError(t, stop())

	n, err = node.Open(t.Context(), opts)
	require.NoError(t, err)
	stop = run(t, n)
	var made peer.SnapshotInfo
	for i := uint64(2); i <= 20; i++ {
		require.Equal(t, i, add(t, n, "orders"))
		last := made
		made, err = n.Snapshots().Make(t.Context())
		require.NoError(t, err)
		require.Greater(t, made.LSN, last.LSN, "the newest add is missing")
	}
	path := n.Snapshots().Path(made)
	require.NoError(t, stop())

	other := withHome(t, opts)
	other.Config.RPC.Listen = "" // the counters need no JSON-RPC
	restored, err := offline.Restore(t.Context(), other, path, false, noProgress)
	require.NoError(t, err)
	require.Equal(t, made.LSN, restored.LSN)
	n, err = node.Open(t.Context(), other)
	require.NoError(t, err)
	stop = run(t, n)
	require.EqualValues(t, 21, add(t, n, "orders"))
	require.NoError(t, stop())
}

// TestRetainedPayloads: the node drops old payloads of the counters, and keeps the ledger's.
// It then verifies only the ledger.
func TestRetainedPayloads(t *testing.T) {
	opts := countingOptions(t)
	opts.Config.Log.Retain, opts.Config.Apps.Retain = 0, 20
	n, err := node.Open(t.Context(), opts)
	require.NoError(t, err)
	stop := run(t, n)
	for i := uint64(1); i <= 200; i++ { // the counters sync after 256 entries
		add(t, n, "orders")
		r := transferRecord(t, i)
		r.NotAfter = 0
		_, err := n.Log().Append(t.Context(), r)
		require.NoError(t, err)
	}
	dropped := func() (count int) {
		entries, err := n.Log().Read(t.Context(), 1, 401)
		require.NoError(t, err)
		for _, e := range entries {
			if e.Record.Dropped != nil {
				require.Equal(t, counter.App, e.Record.App)
				count++
			}
		}
		return count
	}
	testenv.Eventually(t, "payloads are dropped", func() bool { return dropped() > 100 })
	require.LessOrEqual(t, dropped(), 190)
	require.Zero(t, n.Log().Trimmed())
	require.NoError(t, stop())

	all, err := offline.Verify(t.Context(), opts, noProgress)
	require.NoError(t, err)
	require.True(t, all[0].Dropped)
	require.True(t, all[1].Equal)
}

// TestServedApplications: a node serves the clients of the applications that its operator names.
func TestServedApplications(t *testing.T) {
	opts := countingOptions(t)
	opts.Config.Apps.Serve = []string{"counters"}
	_, err := node.Open(t.Context(), opts)
	require.ErrorContains(t, err, `apps.serve: this program has no application "counters"; it has access, atomic, counter, kv, ledger`)

	opts.Config.Apps.Serve = []string{ledger.App}
	n, err := node.Open(t.Context(), opts)
	require.NoError(t, err)
	stop := run(t, n)
	resp, err := http.Get(fmt.Sprintf("http://%s/counters/orders", n.Addr("apps")))
	require.NoError(t, err)
	require.NoError(t, resp.Body.Close())
	require.Equal(t, http.StatusNotFound, resp.StatusCode)
	require.NoError(t, stop())
}

// TestSnapshotOfUnequalApplications: after a crash, each application may have lost its newest
// entries. A snapshot of the stopped node has all of them up to the end of the log.
func TestSnapshotOfUnequalApplications(t *testing.T) {
	testenv.NotShort(t)
	for _, behind := range []string{counter.App, ledger.App} {
		opts := snapshotOptions(t, func(g *genesis.Genesis) {
			g.Network.Add(counter.App)
			g.Ledger.Heartbeat = 1 // a stopped node appends none
		})
		opts.Config.Apps.Listen = "127.0.0.1:0"
		var last consensus.LSN
		write := func(first uint64) {
			n, err := node.Open(t.Context(), opts)
			require.NoError(t, err)
			stop := run(t, n)
			for i := first; i < first+5; i++ {
				require.EqualValues(t, i, add(t, n, "orders"))
				r := transferRecord(t, i)
				r.NotAfter = 0
				last, err = n.Log().Append(t.Context(), r)
				require.NoError(t, err)
			}
			testenv.Eventually(t, "all is applied", func() bool { return !n.Supervisor().Lags(last + 1) })
			require.NoError(t, stop())
		}
		write(1)
		dir := filepath.Join(opts.Home.AppsDir(), behind+"-1")
		old := filepath.Join(t.TempDir(), "old")
		require.NoError(t, os.CopyFS(old, os.DirFS(dir)))
		write(6)
		require.NoError(t, os.RemoveAll(dir))
		require.NoError(t, os.Rename(old, dir))

		all, err := offline.Verify(t.Context(), opts, noProgress)
		require.NoError(t, err)
		require.Len(t, all, 2)
		for _, v := range all {
			require.True(t, v.Equal, v.App)
		}
		require.NotEqual(t, all[0].LSN, all[1].LSN)
		path := filepath.Join(t.TempDir(), "node.snapshot")
		made, err := offline.MakeSnapshot(t.Context(), opts, path, func(uint64) {})
		require.NoError(t, err)
		require.GreaterOrEqual(t, made.LSN, last)
		other := withHome(t, opts)
		restored, err := offline.Restore(t.Context(), other, path, false, noProgress)
		require.NoError(t, err)
		require.Equal(t, made.Head, restored.Head)
		n, err := node.Open(t.Context(), other)
		require.NoError(t, err)
		stop := run(t, n)
		require.EqualValues(t, 11, add(t, n, "orders"))
		require.NoError(t, stop())
	}
}

// TestVerifyApplications: Verify names the application whose state differs from a replay of the log.
func TestVerifyApplications(t *testing.T) {
	homes := make([]node.Options, 2)
	for i, name := range []string{"orders", "tickets"} {
		homes[i] = countingOptions(t)
		n, err := node.Open(t.Context(), homes[i])
		require.NoError(t, err)
		stop := run(t, n)
		add(t, n, name)
		require.NoError(t, stop())
	}
	dir := filepath.Join(homes[0].Home.AppsDir(), counter.App+"-1")
	require.NoError(t, os.RemoveAll(dir))
	require.NoError(t, os.Rename(filepath.Join(homes[1].Home.AppsDir(), filepath.Base(dir)), dir))
	all, err := offline.Verify(t.Context(), homes[0], noProgress)
	require.NoError(t, err)
	require.Len(t, all, 2)
	require.Equal(t, counter.App, all[0].App)
	require.False(t, all[0].Equal)
	require.Equal(t, ledger.App, all[1].App)
	require.True(t, all[1].Equal)

	require.NoError(t, os.RemoveAll(dir))
	require.NoError(t, os.WriteFile(dir, []byte("no directory"), 0o600))
	_, err = offline.Verify(t.Context(), homes[0], noProgress)
	require.ErrorContains(t, err, "application counter cannot be opened")
}

// TestStoppedApplication: a failed application stops alone, and the node reports it. Records of an
// unknown application are void.
func TestStoppedApplication(t *testing.T) {
	n, err := node.Open(t.Context(), countingOptions(t))
	require.NoError(t, err)
	stop := run(t, n)
	testenv.Eventually(t, "ready", func() bool { return n.Ready(t.Context(), "") == nil })
	require.EqualValues(t, 1, add(t, n, "orders"))
	_, err = n.Log().Append(t.Context(), consensus.Record{App: "kv", ID: consensus.RecordID{Session: 1, Seq: 1}, Payload: []byte("x")})
	require.ErrorIs(t, err, consensus.ErrInvalid)

	broken := fmt.Errorf("disk gone")
	for _, p := range n.Supervisor().Dispatcher().Appliers() {
		if p.Name() == counter.App {
			p.Stop(broken)
		}
	}
	require.ErrorIs(t, n.Ready(t.Context(), counter.App), broken)
	require.NoError(t, errors.Join(n.Ready(t.Context(), ""), n.Ready(t.Context(), ledger.App)))
	require.ErrorContains(t, n.Ready(t.Context(), "kv"), "does not have")
	resp, err := http.Get(fmt.Sprintf("http://%s/counters/orders", n.Addr("apps")))
	require.NoError(t, err)
	require.NoError(t, resp.Body.Close())
	require.Equal(t, http.StatusServiceUnavailable, resp.StatusCode)
	_, err = n.Log().Append(t.Context(), transferRecord(t, 1))
	require.NoError(t, err)
	testenv.Eventually(t, "the ledger goes on", func() bool { return ledgerOf(n).CurrentHeader().Number.Uint64() == 1 })
	require.NoError(t, stop())
}

// TestWithout: the node serves the ledger, makes snapshots of it, and says what is missing.
func TestWithout(t *testing.T) {
	opts := countingOptions(t)
	opts.Without = []string{ledger.App}
	_, err := node.Open(t.Context(), opts)
	require.ErrorContains(t, err, "cannot run without ledger")
	opts.Without, opts.Config.Log.Hold = []string{counter.App}, 1
	n, err := node.Open(t.Context(), opts)
	require.NoError(t, err)
	stop := run(t, n)
	_, err = n.Log().Append(t.Context(), transferRecord(t, 1))
	require.NoError(t, err)
	testenv.Eventually(t, "the ledger goes on", func() bool { return ledgerOf(n).CurrentHeader().Number.Uint64() == 1 })
	require.ErrorIs(t, n.Ready(t.Context(), counter.App), supervisor.ErrWithout)
	require.EqualError(t, n.Supervisor().Ready(counter.App, 0, true), "application counter does not advance on this node; `ledgerd log status` has the reason")
	_, err = n.Snapshots().Make(t.Context(), counter.App)
	require.ErrorIs(t, err, supervisor.ErrWithout)
	made, err := n.Snapshots().Make(t.Context())
	require.NoError(t, err)
	require.Equal(t, ledger.App, made.Apps)
	for nonce := range uint64(3) {
		_, err = n.Log().Append(t.Context(), transferRecord(t, nonce+2))
		require.NoError(t, err)
	}
	require.Zero(t, n.Keeper().Durable(t.Context(), n.Log().Status().Tail), "no other member has the state, so log.hold does not count")
	require.NoError(t, stop())
}
