package testnet

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// TestApplications adds an application to a running network and removes it, while clients write to
// the ledger. The counters never return the same number twice on any nodes, also while the engine
// changes or a member is killed.
func TestApplications(t *testing.T) {
	testenv.Shard(t, "switch")
	c := newCluster(t, "raft4.toml")
	c.start(c.Nodes...)
	b := newBook(c)
	stop := b.load()
	_, err := c.next(0)
	require.ErrorContains(t, err, "--apps +counter")
	c.reconfigure(c.Nodes[0], "--apps", "+counter")

	numbers := make(chan uint64, 1<<20)
	done := make(chan struct{})
	var clients sync.WaitGroup
	for i := range c.Nodes {
		clients.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
				}
				if n, err := c.next(i); err == nil {
					numbers <- n
				} else {
					time.Sleep(10 * time.Millisecond) // the node is down, or the log switches to the next segment
				}
			}
		})
	}
	more := func(than int) {
		testenv.Retry(t, "numbers are handed out", func() error {
			if n := len(numbers); n < than {
				return fmt.Errorf("%d", n)
			}
			return nil
		})
	}
	more(50)
	c.reconfigure(c.Nodes[1], "--engine", "comet")
	c.do(testnet.Kill, c.Nodes[2])()
	more(len(numbers) + 50)
	close(done)
	clients.Wait()
	close(numbers)

	seen := make(map[uint64]bool)
	for n := range numbers {
		require.False(t, seen[n], "number %d was handed out twice", n)
		seen[n] = true
	}
	last := slices.Max(slices.Collect(maps.Keys(seen)))
	c.do(testnet.Kill, c.Nodes...)()
	for i := range c.Nodes {
		testenv.Retry(t, "the counters go on where they were", func() error {
			n, err := c.next(i)
			if err == nil && n <= last {
				return fmt.Errorf("%d after %d", n, last)
			}
			last = max(last, n)
			return err
		})
	}
	stdout := c.Must("log", "status", "--rpc", c.Nodes[3].HTTP)
	require.Regexp(t, `(?m)^application +counter, applied [0-9]+$`, stdout)

	c.reconfigure(c.Nodes[3], "--apps", "-counter")
	testenv.Retry(t, "the counters are gone", func() error {
		if _, err := c.next(3); err == nil {
			return errors.New("they still answer")
		}
		return nil
	})
	require.NoError(t, stop())
	b.verify()
	c.Stop()
}

// TestRestoredApplication: a node whose counters are damaged serves the ledger, and restores the
// counters from a snapshot of another node.
func TestRestoredApplication(t *testing.T) {
	testenv.Shard(t, "switch")
	c := newCluster(t, "raft4.toml")
	c.Env = append(c.Env, "LEDGERD_SNAPSHOT_EVERY=100", "LEDGERD_SNAPSHOT_KEEP=2")
	c.start(c.Nodes...)
	c.reconfigure(c.Nodes[0], "--apps", "+counter")
	last := uint64(0)
	number := func(i int) func() error {
		return func() (err error) {
			n, err := c.next(i)
			if err == nil && n <= last {
				return fmt.Errorf("%d after %d", n, last)
			}
			last = max(last, n)
			return err
		}
	}
	testenv.Retry(t, "there are counters", number(3))

	damaged := c.Nodes[3]
	c.Stop(damaged)
	states, err := filepath.Glob(filepath.Join(damaged.Home, "data", "apps", "counter-*"))
	require.NoError(t, err)
	require.Len(t, states, 1)
	require.NoError(t, os.RemoveAll(states[0]))
	require.NoError(t, os.WriteFile(states[0], []byte("damaged"), 0o600))
	c.start(damaged)

	b := newBook(c)
	stop := b.load()
	testenv.Retry(t, "the counters are restored", number(3))
	require.Contains(t, damaged.Running().Stderr(), "application counter cannot be opened")
	require.Contains(t, damaged.Running().Stderr(), "application restored")
	require.NoError(t, stop())
	b.verify()
	c.Stop()
}

// TestDroppedPayloads: the nodes keep only the newest payloads of the counters. A new node still
// replays the whole ledger from the log, and has the counters from a snapshot.
func TestDroppedPayloads(t *testing.T) {
	testenv.Shard(t, "switch")
	c := newCluster(t, "reconfigure.toml")
	c.Env = append(c.Env, "LEDGERD_APPS_RETAIN=20", "LEDGERD_SNAPSHOT_EVERY=50", "LEDGERD_SNAPSHOT_KEEP=1")
	members, fresh := c.Nodes[:4], c.Nodes[4]
	c.start(members...)
	c.reconfigure(c.Nodes[0], "--apps", "+counter")
	b := newBook(c)
	stop := b.load()
	last := uint64(0)
	testenv.Retry(t, "all nodes have dropped payloads", func() error {
		n, err := c.next(0)
		if err != nil {
			return err
		}
		last = n
		for _, n := range members {
			stdout := c.Must("log", "read", "--rpc", n.HTTP, "--limit", "1000")
			if !strings.Contains(stdout, "app=counter bytes=dropped") {
				return fmt.Errorf("node %d has all payloads", n.Index)
			}
			require.NotContains(t, stdout, "app=ledger bytes=dropped")
		}
		return nil
	})
	c.start(c.Nodes[4:]...)
	testenv.Retry(t, "the new node has the counters", func() error {
		n, err := c.value(fresh.Index)
		if err == nil && n < last {
			err = fmt.Errorf("%d, want %d", n, last)
		}
		return err
	})
	require.Contains(t, fresh.Running().Stderr(), "snapshot=true")
	require.NoError(t, stop())
	b.verify()
	c.Stop()
	stdout := c.Must("verify", "--home", fresh.Home)
	require.Regexp(t, `(?s)application  counter.*not replayed.*application  ledger.*equal`, stdout)
}

// next returns the next order number, from a node.
func (c *cluster) next(node int) (uint64, error) {
	return number(http.Post("http://"+address(c.manifest.Port(node, testnet.PortApps))+"/counters/orders", "application/json", nil))
}

// number returns the value in an answer of the counters.
func number(resp *http.Response, err error) (uint64, error) {
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return 0, fmt.Errorf("status %d: %s %w", resp.StatusCode, body, err)
	}
	var answer struct{ Value uint64 }
	return answer.Value, json.Unmarshal(body, &answer)
}

// TestSkippedRecord: administrators skip a record for one application. Its state is then on every
// node as if the record were not in the log, also where it had been applied.
func TestSkippedRecord(t *testing.T) {
	c := newCluster(t, "raft4.toml")
	c.start(c.Nodes...)
	c.reconfigure(c.Nodes[0], "--apps", "+counter")
	testenv.Retry(t, "there are counters", func() error { _, err := c.next(0); return err })
	for range 4 {
		_, err := c.next(1)
		require.NoError(t, err)
	}
	stdout := c.Must("log", "read", "--rpc", c.Nodes[0].HTTP, "--limit", "0", "--json")
	last := struct{ LSN, App string }{}
	for lines := json.NewDecoder(strings.NewReader(stdout)); lines.More(); {
		entry := last
		require.NoError(t, lines.Decode(&entry))
		if entry.App == "counter" {
			last = entry
		}
	}
	lsn, err := strconv.ParseUint(last.LSN, 0, 64)
	require.NoError(t, err)
	away := c.Nodes[3]
	c.Stop(away)
	c.reconfigure(c.Nodes[0], "--app-param", fmt.Sprintf("counter.skip=%d,force", lsn))
	c.start(away) // it had applied the record, and learns later that it is to be skipped
	for i, want := range []uint64{5, 6, 7, 8} {
		testenv.Retry(t, "the counters are rebuilt", func() error {
			_, err := c.value(i)
			return err
		})
		testenv.Retry(t, "the counter is as without the record", func() error {
			if n, err := c.value(i); err != nil || n != want-1 {
				return fmt.Errorf("%d, want %d: %w", n, want-1, err)
			}
			return nil
		})
		n, err := c.next(i)
		require.NoError(t, err)
		require.Equal(t, want, n)
	}
	c.Stop()
}

// value returns the last order number, from a node.
func (c *cluster) value(node int) (uint64, error) {
	return number(http.Get("http://" + address(c.manifest.Port(node, testnet.PortApps)) + "/counters/orders"))
}
