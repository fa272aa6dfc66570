package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/counter"
	"ledgerd/consensus"
	"ledgerd/consensus/peer"
	"ledgerd/ledger"
	"ledgerd/ledger/genesis"
	"ledgerd/test/testenv"
)

// countingOptions are those of a node with the counters, which trims its log early.
func countingOptions(t *testing.T) Options {
	opts := snapshotOptions(t, func(g *genesis.Genesis) { g.Network.Add(counter.App) })
	opts.Config.Apps.Listen = "127.0.0.1:0"
	opts.Config.Snapshot.Every, opts.Config.Snapshot.Keep, opts.Config.Log.Retain = 10, 1, 20
	return opts
}

// add adds 1 to a counter over HTTP, and returns its value.
func add(t *testing.T, n *Node, name string) uint64 {
	t.Helper()
	resp, err := http.Post(fmt.Sprintf("http://%s/counters/%s", n.ports["apps"].Addr(), name), "application/json", nil)
	require.NoError(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, resp.StatusCode, string(body))
	var answer struct{ Value uint64 }
	require.NoError(t, json.Unmarshal(body, &answer))
	return answer.Value
}

// TestSecondApplication: the log is trimmed only below the entries that the counters still need. A
// node that is restored from a snapshot has the counters too.
func TestSecondApplication(t *testing.T) {
	opts := countingOptions(t)
	node, err := Open(t.Context(), opts)
	require.NoError(t, err)
	stop := run(t, node)
	require.EqualValues(t, 1, add(t, node, "orders"))
	for n := uint64(1); n <= 400; n++ {
		_, err := node.log.Append(t.Context(), transferRecord(t, n))
		require.NoError(t, err)
	}
	testenv.Eventually(t, "the log is trimmed", func() bool { return node.log.Trimmed() > 50 })
	require.LessOrEqual(t, node.log.Trimmed(), node.durable(t.Context(), node.log.Status().Tail))
	require.NoError(t, stop())

	node, err = Open(t.Context(), opts)
	require.NoError(t, err)
	stop = run(t, node)
	var made peer.SnapshotInfo
	for n := uint64(2); n <= 20; n++ {
		require.Equal(t, n, add(t, node, "orders"))
		if n == 20 { // as if a segment had just added the counters
			node.apps.changing.Lock()
			open, _ := node.appsNow()
			node.retire(open[counter.App])
			node.setApp(counter.App, nil, nil)
			node.apps.changing.Unlock()
		}
		last := made
		made, err = node.snapshots.Make(t.Context())
		require.NoError(t, err)
		require.Greater(t, made.LSN, last.LSN, "the newest add is missing")
	}
	path := node.snapshots.Path(made)
	require.NoError(t, stop())

	other := withHome(t, opts)
	other.Config.RPC.Listen = "" // the counters need no JSON-RPC
	restored, err := Restore(t.Context(), other, path, false, noProgress)
	require.NoError(t, err)
	require.Equal(t, made.LSN, restored.LSN)
	node, err = Open(t.Context(), other)
	require.NoError(t, err)
	stop = run(t, node)
	require.EqualValues(t, 21, add(t, node, "orders"))
	require.NoError(t, stop())
}

// TestRetainedPayloads: the node drops old payloads of the counters, and keeps those of the ledger.
// It then verifies only the ledger.
func TestRetainedPayloads(t *testing.T) {
	opts := countingOptions(t)
	opts.Config.Log.Retain, opts.Config.Apps.Retain = 0, 20
	node, err := Open(t.Context(), opts)
	require.NoError(t, err)
	stop := run(t, node)
	for n := uint64(1); n <= 200; n++ { // the counters sync after 256 entries
		add(t, node, "orders")
		r := transferRecord(t, n)
		r.NotAfter = 0
		_, err := node.log.Append(t.Context(), r)
		require.NoError(t, err)
	}
	dropped := func() (n int) {
		entries, err := node.log.Read(t.Context(), 1, 401)
		require.NoError(t, err)
		for _, e := range entries {
			if e.Record.Dropped != nil {
				require.Equal(t, counter.App, e.Record.App)
				n++
			}
		}
		return n
	}
	testenv.Eventually(t, "payloads are dropped", func() bool { return dropped() > 100 })
	require.LessOrEqual(t, dropped(), 190)
	require.Zero(t, node.log.Trimmed())
	require.NoError(t, stop())

	all, err := Verify(t.Context(), opts, noProgress)
	require.NoError(t, err)
	require.True(t, all[0].Dropped)
	require.True(t, all[1].Equal)
}

// TestServedApplications: a node serves the clients of the applications that its operator names.
func TestServedApplications(t *testing.T) {
	opts := countingOptions(t)
	opts.Config.Apps.Serve = []string{"counters"}
	_, err := Open(t.Context(), opts)
	require.ErrorContains(t, err, `apps.serve: this program has no application "counters"; it has access, atomic, counter, kv, ledger`)

	opts.Config.Apps.Serve = []string{ledger.App}
	node, err := Open(t.Context(), opts)
	require.NoError(t, err)
	stop := run(t, node)
	resp, err := http.Get(fmt.Sprintf("http://%s/counters/orders", node.ports["apps"].Addr()))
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
		play := func(first uint64) {
			node, err := Open(t.Context(), opts)
			require.NoError(t, err)
			stop := run(t, node)
			for n := first; n < first+5; n++ {
				require.EqualValues(t, n, add(t, node, "orders"))
				r := transferRecord(t, n)
				r.NotAfter = 0
				last, err = node.log.Append(t.Context(), r)
				require.NoError(t, err)
			}
			testenv.Eventually(t, "all is applied", func() bool { return node.slowest() >= last })
			require.NoError(t, stop())
		}
		play(1)
		dir := filepath.Join(opts.Home.AppsDir(), behind+"-1")
		old := filepath.Join(t.TempDir(), "old")
		require.NoError(t, os.CopyFS(old, os.DirFS(dir)))
		play(6)
		require.NoError(t, os.RemoveAll(dir))
		require.NoError(t, os.Rename(old, dir))

		all, err := Verify(t.Context(), opts, noProgress)
		require.NoError(t, err)
		require.Len(t, all, 2)
		for _, v := range all {
			require.True(t, v.Equal, v.App)
		}
		require.NotEqual(t, all[0].LSN, all[1].LSN)
		path := filepath.Join(t.TempDir(), "node.snapshot")
		made, err := MakeSnapshot(t.Context(), opts, path, func(uint64) {})
		require.NoError(t, err)
		require.GreaterOrEqual(t, made.LSN, last)
		other := withHome(t, opts)
		restored, err := Restore(t.Context(), other, path, false, noProgress)
		require.NoError(t, err)
		require.Equal(t, made.Head, restored.Head)
		node, err := Open(t.Context(), other)
		require.NoError(t, err)
		stop := run(t, node)
		require.EqualValues(t, 11, add(t, node, "orders"))
		require.NoError(t, stop())
	}
}

// TestVerifyApplications: Verify names the application whose state is not that of the log.
func TestVerifyApplications(t *testing.T) {
	homes := make([]Options, 2)
	for i, name := range []string{"orders", "tickets"} {
		homes[i] = countingOptions(t)
		node, err := Open(t.Context(), homes[i])
		require.NoError(t, err)
		stop := run(t, node)
		add(t, node, name)
		require.NoError(t, stop())
	}
	dir := filepath.Join(homes[0].Home.AppsDir(), counter.App+"-1")
	require.NoError(t, os.RemoveAll(dir))
	require.NoError(t, os.Rename(filepath.Join(homes[1].Home.AppsDir(), filepath.Base(dir)), dir))
	all, err := Verify(t.Context(), homes[0], noProgress)
	require.NoError(t, err)
	require.Len(t, all, 2)
	require.Equal(t, counter.App, all[0].App)
	require.False(t, all[0].Equal)
	require.Equal(t, ledger.App, all[1].App)
	require.True(t, all[1].Equal)

	require.NoError(t, os.RemoveAll(dir))
	require.NoError(t, os.WriteFile(dir, []byte("no directory"), 0o600))
	_, err = Verify(t.Context(), homes[0], noProgress)
	require.ErrorContains(t, err, "application counter cannot be opened")
}

// TestStoppedApplication: a failed application stops alone, and the node reports it. Records of an
// unknown application are void.
func TestStoppedApplication(t *testing.T) {
	node, err := Open(t.Context(), countingOptions(t))
	require.NoError(t, err)
	stop := run(t, node)
	testenv.Eventually(t, "ready", func() bool { return node.ready(t.Context(), "") == nil })
	require.EqualValues(t, 1, add(t, node, "orders"))
	_, err = node.log.Append(t.Context(), consensus.Record{App: "kv", ID: consensus.RecordID{Session: 1, Seq: 1}, Payload: []byte("x")})
	require.ErrorIs(t, err, consensus.ErrInvalid)

	broken := fmt.Errorf("disk gone")
	for _, p := range node.dispatcher.Appliers() {
		if p.Name() == counter.App {
			p.Stop(broken)
		}
	}
	require.ErrorIs(t, node.ready(t.Context(), counter.App), broken)
	require.NoError(t, errors.Join(node.ready(t.Context(), ""), node.ready(t.Context(), ledger.App)))
	require.ErrorContains(t, node.ready(t.Context(), "kv"), "does not have")
	resp, err := http.Get(fmt.Sprintf("http://%s/counters/orders", node.ports["apps"].Addr()))
	require.NoError(t, err)
	require.NoError(t, resp.Body.Close())
	require.Equal(t, http.StatusServiceUnavailable, resp.StatusCode)
	_, err = node.log.Append(t.Context(), transferRecord(t, 1))
	require.NoError(t, err)
	testenv.Eventually(t, "the ledger goes on", func() bool { return ledgerOf(node).CurrentHeader().Number.Uint64() == 1 })
	require.NoError(t, stop())
}

// TestWithout: the node serves the ledger, makes snapshots of it, and says what is missing.
func TestWithout(t *testing.T) {
	opts := countingOptions(t)
	opts.Without = []string{ledger.App}
	_, err := Open(t.Context(), opts)
	require.ErrorContains(t, err, "cannot run without ledger")
	opts.Without, opts.Config.Log.Hold = []string{counter.App}, 1
	node, err := Open(t.Context(), opts)
	require.NoError(t, err)
	stop := run(t, node)
	_, err = node.log.Append(t.Context(), transferRecord(t, 1))
	require.NoError(t, err)
	testenv.Eventually(t, "the ledger goes on", func() bool { return ledgerOf(node).CurrentHeader().Number.Uint64() == 1 })
	require.ErrorIs(t, node.ready(t.Context(), counter.App), errWithout)
	_, err = node.snapshots.Make(t.Context(), counter.App)
	require.ErrorIs(t, err, errWithout)
	made, err := node.snapshots.Make(t.Context())
	require.NoError(t, err)
	require.Equal(t, ledger.App, made.Apps)
	for nonce := range uint64(3) {
		_, err = node.log.Append(t.Context(), transferRecord(t, nonce+2))
		require.NoError(t, err)
	}
	require.Zero(t, node.durable(t.Context(), node.log.Status().Tail), "no other member has the state, so log.hold does not count")
	require.NoError(t, stop())
}
