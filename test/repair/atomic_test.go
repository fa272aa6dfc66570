package repair

import (
	"context"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/rpc/logapi"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// newAtomic starts three members on which keys and counters commit together.
func newAtomic(t *testing.T, env ...string) *network {
	return newNetwork(t, planted(t), 3, env, "--apps", "atomic,counter,kv")
}

// tryCommit sets a key to "set" and adds 1 to a counter, if the counter has a value.
func (n *network) tryCommit(ctx context.Context, i int, key, counter string, value int) error {
	c := n.Nodes[i].Log()
	defer c.Close()
	put := map[string]any{"key": base64.StdEncoding.EncodeToString([]byte(key)), "value": []byte("set")}
	_, err := c.Commit(ctx, map[string]any{
		"kv": map[string]any{"success": []any{map[string]any{"request_put": put}}}, "counter": map[string]any{"name": counter, "if": value},
	})
	return err
}

// commit is tryCommit at the first node, once its applications advance.
func (n *network) commit(key, counter string, value int) (err error) {
	testenv.Retry(n.t, "the applications advance", func() error {
		err = n.tryCommit(n.t.Context(), 0, key, counter, value)
		if refusal, _ := logapi.RefusalOf(err); refusal.Class == "stopped" {
			return err
		}
		return nil
	})
	return err
}

// poison stops the counters of all nodes within an atomic entry, and returns the advice of `log status`.
func (n *network) poison() (flags []string) {
	ctx, cancel := context.WithCancel(n.t.Context())
	ended := make(chan error, 1)
	go func() { ended <- n.tryCommit(ctx, 0, "poisoned", "error", 0) }()
	advice := regexp.MustCompile("kv waits at lsn \\d+ for counter: .*`ledgerd log reconfigure (.*)`")
	testenv.Retry(n.t, "log status names the wait", func() error {
		stdout, _, _ := n.Run("log", "status", "--rpc", n.Nodes[0].HTTP)
		found := advice.FindStringSubmatch(stdout)
		if found == nil {
			return fmt.Errorf("it says %s", stdout)
		}
		flags = strings.Fields(found[1])
		return nil
	})
	cancel()
	require.Error(n.t, testenv.Receive(n.t, ended))
	return flags
}

// TestPartnerFailsEverywhere: the keys wait, also after a restart. The status and a metric say so, and the
// advised skip ends the wait.
func TestPartnerFailsEverywhere(t *testing.T) {
	n := newAtomic(t)
	require.NoError(t, n.commit("first", "c", 0))
	advice := n.poison()
	metrics, err := n.call(0, testnet.PortMetrics, "GET", "/metrics", "")
	require.NoError(t, err)
	require.Contains(t, metrics, `ledgerd_app_waits{app="kv",for="counter"} 1`)
	require.ErrorContains(t, n.tryCommit(t.Context(), 0, "later", "c", 1), "counter: the application does not advance")
	n.Nodes[1].Kill()
	n.Nodes[1].Start()

	require.Empty(t, n.reconfigure(advice...))
	require.NoError(t, n.commit("second", "c", 1))
	for i := range n.Nodes {
		n.awaitKey(i, "second", "set")
		n.awaitKey(i, "poisoned", "")
		n.awaitCounter(i, "c", 2)
	}
	n.Verify(n.Nodes[1])
}

// TestRemovalOfAPartner: the removal of a failed application refuses its open transactions. A new node
// state then replays the earlier commits from the decisions alone. Commits end in two steps.
func TestRemovalOfAPartner(t *testing.T) {
	n := newAtomic(t)
	require.NoError(t, n.commit("first", "c", 0))
	require.ErrorContains(t, n.commit("refused", "c", 0), "the last number is 1")
	n.poison()
	require.Empty(t, n.reconfigure("--apps", "-counter"))
	n.put(0, "after", "removal")
	n.Nodes[2].Terminate(t)
	require.NoError(t, os.RemoveAll(filepath.Join(n.Nodes[2].Home, "data", "apps")))
	n.Nodes[2].Start()
	for i := range n.Nodes {
		for key, want := range map[string]string{"first": "set", "refused": "", "poisoned": "", "after": "removal"} {
			n.awaitKey(i, key, want)
		}
		testenv.Eventually(t, "the counters are deleted", func() bool { return n.folders(i, "counter") == nil })
	}
	require.Empty(t, n.reconfigure("--apps", "+counter"))
	require.NoError(t, n.commit("again", "c", 0))

	require.Contains(t, n.reconfigure("--apps", "-atomic"), "atomic.enabled=false")
	require.Empty(t, n.reconfigure("--app-param", "atomic.enabled=false"))
	testenv.Eventually(t, "commits are off", func() bool {
		return strings.Contains(fmt.Sprint(n.commit("off", "c", 100)), "atomic commits are off")
	})
	require.Empty(t, n.reconfigure("--apps", "-atomic"))
	n.awaitKey(2, "again", "set")
	n.Verify(n.Nodes[2])
}

// TestSkipBeforeCommits: the administrators skip an applied add. The outcomes of later commits stand,
// although the rebuilt counters would vote otherwise.
func TestSkipBeforeCommits(t *testing.T) {
	n := newAtomic(t)
	testenv.Retry(t, "the counters are ready", func() error { return n.ready(0, "counter") })
	require.NoError(t, n.add(0, "c"))
	lsn := n.lastOf("counter")
	require.Error(t, n.commit("refused", "c", 0))
	require.NoError(t, n.commit("committed", "c", 1))
	require.NoError(t, n.commit("fits", "d", 0))
	require.Empty(t, n.skip("counter", fmt.Sprint(lsn, apps.ForceSuffix)))
	for i := range n.Nodes {
		testenv.Eventually(t, "the counters are rebuilt", func() bool {
			text, _ := n.call(i, testnet.PortApps, "GET", "/counters/c", "")
			return strings.Contains(text, "no such counter")
		})
		n.awaitCounter(i, "d", 1)
		n.awaitKey(i, "refused", "")
		n.awaitKey(i, "committed", "set")
	}
	n.Verify(n.Nodes[1])
}

// TestRestoredPartner: one node has the counters from a snapshot, and so has not seen their refusal. Its
// keys come later, and must follow the decisions. The node's failed counters hold up nobody.
func TestRestoredPartner(t *testing.T) {
	n := newAtomic(t)
	require.NoError(t, n.commit("first", "c", 0))
	n.awaitKey(2, "first", "set")
	n.Nodes[2].Terminate(t)
	n.Nodes[2].Start("FRAIL=1", "--without", "kv")
	testenv.Retry(t, "add", func() error { return n.add(0, "frail") })
	require.ErrorContains(t, n.commit("refused", "c", 0), "the last number is 1")
	require.NoError(t, n.commit("second", "c", 1))
	n.rpc(0, nil, "log_snapshot")
	n.awaitCounter(2, "c", 2)
	n.Nodes[2].Terminate(t)
	n.Nodes[2].Start()
	n.awaitKey(2, "second", "set")
	n.awaitKey(2, "refused", "")
}

// TestDroppedParts: the payload of an atomic entry goes once both applications have a snapshot after it.
// The decisions stay, and a node without the applications' states gets them from the others.
func TestDroppedParts(t *testing.T) {
	n := newAtomic(t, "LEDGERD_APPS_RETAIN=1", "LEDGERD_SNAPSHOT_KEEP=1", "LEDGERD_APPS_EXPOSE=*")
	require.NoError(t, n.commit("first", "c", 0))
	testenv.Eventually(t, "the payload is dropped", func() bool {
		require.Error(t, n.commit("refused", "c", 0))
		n.rpc(2, nil, "log_snapshot")
		var entries []struct {
			App     string
			Payload *string
		}
		n.rpc(2, &entries, "log_read", 1, n.tail(2))
		dropped := false
		for _, e := range entries {
			dropped = dropped || e.App == "counter+kv" && e.Payload == nil
			require.False(t, e.App == "atomic" && e.Payload == nil)
		}
		return dropped
	})
	n.Nodes[2].Terminate(t)
	require.NoError(t, os.RemoveAll(n.folders(2, "kv")[0]))
	require.NoError(t, n.commit("second", "c", 1))
	n.Nodes[2].Start()
	n.awaitKey(2, "second", "set")
	n.awaitKey(2, "first", "set")
	n.awaitKey(2, "refused", "")
	n.awaitCounter(2, "c", 2)
}

// unseen leaves a commit that only the last member has seen, because only that member runs the counters.
// The member is killed at once, mostly before it has appended its votes.
func (n *network) unseen() uint64 {
	for i := range 2 {
		n.Nodes[i].Terminate(n.t)
		require.NoError(n.t, os.RemoveAll(n.folders(i, "counter")[0]))
		n.Nodes[i].Start("--without", "counter")
	}
	testenv.Retry(n.t, "the counters are ready", func() error { return n.ready(2, "counter") })
	require.NoError(n.t, n.tryCommit(n.t.Context(), 2, "acknowledged", "c", 0))
	n.Nodes[2].Kill()
	return n.lastOf("counter+kv")
}

// lastOf waits until the first node has an entry of an application, and returns the last such LSN.
func (n *network) lastOf(app string) (lsn uint64) {
	var entries []struct {
		LSN logapi.Quantity
		App string
	}
	testenv.Eventually(n.t, "an entry of "+app, func() bool {
		n.rpc(0, &entries, "log_read", 1, n.tail(0))
		for _, e := range entries {
			if e.App == app {
				lsn = uint64(e.LSN)
			}
		}
		return lsn != 0
	})
	return lsn
}

// TestUnseenCommit: neither a skip nor a removal undoes an acknowledged commit whose votes are not in the
// log. The others wait for the member that may have voted, until it runs the application again.
func TestUnseenCommit(t *testing.T) {
	for _, way := range []string{"skip", "removal"} {
		t.Run(way, func(t *testing.T) {
			n := newAtomic(t)
			flags := []string{"--app-param", fmt.Sprint("counter.skip=", n.unseen())}
			if way == "removal" {
				flags = []string{"--apps", "-counter"}
			}
			n.Nodes[2].Start("--without", "counter")
			require.Empty(t, n.reconfigure(flags...))
			time.Sleep(1500 * time.Millisecond) // members say after 400 ms that an application is gone
			n.Nodes[2].Terminate(t)
			n.Nodes[2].Start()
			for i := range n.Nodes {
				n.awaitKey(i, "acknowledged", "set")
			}
			if way == "skip" {
				n.awaitCounter(2, "c", 1)
			} else {
				testenv.Eventually(t, "the counters are deleted", func() bool { return n.folders(2, "counter") == nil })
			}
		})
	}
}
