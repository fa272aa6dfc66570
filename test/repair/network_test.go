package repair

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/counter"
	"ledgerd/apps/kv/etcd"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/raft"
	"ledgerd/node"
	"ledgerd/rpc/logapi"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// TestMain makes the test binary a node if it is called by the name "planted".
func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) != "planted" {
		os.Exit(m.Run())
	}
	kind := counter.Kind()
	kind.Open = func(env apps.Env) (apps.App, error) {
		c, err := counter.Open(env.FS, env.Dir, env.Fatal)
		return faulty{c}, err
	}
	cli.Main(node.Program{Name: "planted", Engines: []engine.Kind{raft.Kind()}, Apps: []apps.Kind{kind, etcd.Kind()}})
}

// faulty are counters that fail at the names "error", "hang" and "exit". With DRIFT in its
// environment, a node adds to another counter than the others. With FRAIL, it fails at the name "frail".
// At the name "slow", it waits while the file in SLOW exists.
type faulty struct{ *counter.Counter }

func (f faulty) Apply(ctx context.Context, b apps.Batch) ([]any, error) {
	for i, c := range b.Commands {
		switch is := func(name string) bool { return bytes.Contains(c.Payload, []byte(`"`+name+`"`)) }; {
		case is("error"), is("frail") && os.Getenv("FRAIL") != "":
			return nil, errors.New("planted")
		case is("hang"):
			select {}
		case is("slow"):
			for _, err := os.Stat(os.Getenv("SLOW")); err == nil; _, err = os.Stat(os.Getenv("SLOW")) {
				time.Sleep(10 * time.Millisecond)
			}
		case is("exit"):
			os.Exit(2)
		case is("drift") && os.Getenv("DRIFT") != "":
			os.Unsetenv("DRIFT")
			b.Commands[i].Payload = bytes.Replace(c.Payload, []byte("drift"), []byte("wrong"), 1)
		}
	}
	return f.Counter.Apply(ctx, b)
}

func planted(t *testing.T) string {
	self, err := os.Executable()
	require.NoError(t, err)
	link := filepath.Join(t.TempDir(), "planted")
	require.NoError(t, os.Symlink(self, link))
	return link
}

// A network has members, which run, and maybe an observer after them.
type network struct {
	*process.Cluster
	t *testing.T
}

// newNetwork starts the members. env has settings for this first start.
func newNetwork(t *testing.T, binary string, members int, env []string, flags ...string) *network {
	t.Parallel()
	n := &network{Cluster: process.Init(t, binary, filepath.Join(t.TempDir(), "net"), members, flags...), t: t}
	n.Env = env
	n.Start(n.Nodes[:members]...)
	n.Env = nil
	return n
}

// call makes an HTTP request at a node's port. An answer with another status than 200 is an error.
func (n *network) call(i, port int, method, path, body string) (string, error) {
	req, err := http.NewRequestWithContext(n.t.Context(), method, "http://"+n.Nodes[i].Address(port)+path, strings.NewReader(body))
	require.NoError(n.t, err)
	req.Header.Set("Content-Type", "application/json")
	resp, err := (&http.Client{Timeout: 20 * time.Second}).Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("status %d: %s", resp.StatusCode, text)
	}
	return strings.TrimSpace(string(text)), err
}

func (n *network) ready(i int, app string) error {
	_, err := n.call(i, 0, "GET", strings.TrimSuffix("/readyz/"+app, "/"), "")
	return err
}

func (n *network) add(i int, name string) error {
	_, err := n.call(i, testnet.PortApps, "POST", "/counters/"+name, "")
	return err
}

// awaitCounter is awaitKey for a counter.
func (n *network) awaitCounter(i int, name string, want int, former ...string) {
	n.t.Helper()
	testenv.Retry(n.t, "counter "+name, func() error {
		text, err := n.call(i, testnet.PortApps, "GET", "/counters/"+name, "")
		if (err == nil || strings.Contains(text, "no such counter")) && text != fmt.Sprintf(`{"value":%d}`, want) {
			require.Contains(n.t, former, text)
			err = errors.New(text)
		}
		return err
	})
}

func (n *network) put(i int, key, value string) {
	n.t.Helper()
	encode := func(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }
	testenv.Retry(n.t, "put "+key, func() error {
		_, err := n.call(i, process.PortKV, "POST", "/v3/kv/put", fmt.Sprintf(`{"key": %q, "value": %q}`, encode(key), encode(value)))
		return err
	})
}

// get returns the value of a key, or "" if there is none.
func (n *network) get(i int, key string) (string, error) {
	text, err := n.call(i, process.PortKV, "POST", "/v3/kv/range", fmt.Sprintf(`{"key": %q}`, base64.StdEncoding.EncodeToString([]byte(key))))
	var answer struct{ Kvs []struct{ Value []byte } }
	if err != nil || json.Unmarshal([]byte(text), &answer) != nil || len(answer.Kvs) == 0 {
		return "", err
	}
	return string(answer.Kvs[0].Value), nil
}

// awaitKey waits until a node has a value of a key. Another value must never be an answer, unless
// it is among former.
func (n *network) awaitKey(i int, key, want string, former ...string) {
	n.t.Helper()
	testenv.Retry(n.t, "key "+key, func() error {
		value, err := n.get(i, key)
		if err == nil && value != want {
			require.Contains(n.t, former, value)
			err = errors.New(value)
		}
		return err
	})
}

func (n *network) rpc(i int, result any, method string, args ...any) {
	n.t.Helper()
	require.NoError(n.t, n.Nodes[i].Client.Client().CallContext(n.t.Context(), result, method, args...))
}

func (n *network) tail(i int) uint64 {
	var tail logapi.Quantity
	n.rpc(i, &tail, "log_tail")
	return uint64(tail)
}

// awaitProblem waits until an application is not ready for a reason, and returns the named LSN.
func (n *network) awaitProblem(i int, app, reason string) (lsn uint64) {
	n.t.Helper()
	testenv.Retry(n.t, reason, func() error {
		err := n.ready(i, app)
		if err == nil || !strings.Contains(err.Error(), reason) {
			return fmt.Errorf("/readyz/%s says: %w", app, err)
		}
		_, rest, _ := strings.Cut(err.Error(), "at lsn ")
		_, _ = fmt.Sscanf(rest, "%d", &lsn)
		return nil
	})
	return lsn
}

// skip asks the administrators to skip an entry, and returns their complaint.
func (n *network) skip(app string, lsn any) (complaint string) {
	return n.reconfigure("--app-param", fmt.Sprintf("%s.skip=%v", app, lsn))
}

func (n *network) reconfigure(flags ...string) (complaint string) {
	stdout, stderr, code := n.Run(n.Nodes[0].Reconfiguration(flags...)...)
	if code == 0 {
		return ""
	}
	return stdout + stderr
}

func (n *network) folders(i int, app string) []string {
	all, err := filepath.Glob(filepath.Join(n.Nodes[i].Home, "data", "apps", app+"-*"))
	require.NoError(n.t, err)
	return all
}

// putAndDrop puts a key at the first node, and returns the LSN once the node has dropped the payload.
func (n *network) putAndDrop(key string) uint64 {
	n.put(0, key, "value")
	lsn := n.tail(0) - 1
	n.put(0, "newer", "value")
	n.rpc(0, nil, "log_snapshot")
	testenv.Eventually(n.t, "the payload is dropped", func() bool {
		var entries []struct{ Payload *string }
		n.rpc(0, &entries, "log_read", lsn, lsn+1)
		return entries[0].Payload == nil
	})
	return lsn
}

// dropping are the settings for putAndDrop.
var dropping = []string{"LEDGERD_APPS_RETAIN=1", "LEDGERD_SNAPSHOT_KEEP=1", "LEDGERD_APPS_EXPOSE=kv"}
