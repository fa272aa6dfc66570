package backup

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"ledgerd/consensus"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A network has a directory for its backup, which no node uses yet.
type network struct {
	*process.Cluster
	t     *testing.T
	place string
}

// newNetwork makes a network on Raft with the key-value store, unless the flags of `testnet init` say
// otherwise. Its log may be trimmed after 1,024 entries.
func newNetwork(t *testing.T, members int, flags ...string) *network {
	t.Helper()
	manifest := filepath.Join(t.TempDir(), "manifest.toml")
	require.NoError(t, os.WriteFile(manifest, []byte("dedup_window = 1024\n"), 0o600))
	flags = append([]string{"--manifest", manifest, "--engine", "raft", "--chain=false", "--apps", "kv"}, flags...)
	return &network{Cluster: process.NewCluster(t, members, flags...), t: t, place: t.TempDir()}
}

// set replaces a section in the config.toml of a node. text begins with the section's header.
func (n *network) set(node int, text string) {
	path := filepath.Join(n.Nodes[node].Home, "config.toml")
	old, err := os.ReadFile(path)
	require.NoError(n.t, err)
	header, _, _ := strings.Cut(text, "\n")
	rest := regexp.MustCompile(`(?m)^`+regexp.QuoteMeta(header)+`\n(([^\[\n].*)?\n)*`).ReplaceAllString(string(old), "")
	require.NoError(n.t, os.WriteFile(path, []byte(rest+"\n"+text+"\n"), 0o600))
}

// backUp lets nodes write to the place often.
func (n *network) backUp(nodes ...int) {
	for _, node := range nodes {
		n.set(node, fmt.Sprintf("[backup]\nurl = %q\ninterval = '50ms'", n.place))
	}
}

// trim lets a node keep as little as it may.
func (n *network) trim(node int) {
	n.set(node, "[log]\nretain = 1")
	n.set(node, "[snapshot]\nevery = 100\nkeep = 1")
}

// fails runs a command that must end with a code and a message.
func (n *network) fails(code int, message string, args ...string) {
	n.t.Helper()
	_, stderr, got := n.Run(args...)
	require.Regexp(n.t, message, stderr, args)
	require.Equal(n.t, code, got, "%v: %s", args, stderr)
}

// restored is the output of `ledgerd restore`.
type restored struct {
	LSN      consensus.LSN
	Recovery string
	Apps     []struct{ Name, Digest, Problem string }
}

func (n *network) restore(args ...string) (r restored) {
	n.t.Helper()
	require.NoError(n.t, json.Unmarshal([]byte(n.Must(slices.Concat([]string{"restore", "--json"}, args)...)), &r))
	for _, app := range r.Apps {
		require.Empty(n.t, app.Problem, app.Name)
	}
	return r
}

// restoreAll restores the members with the flags of the first one, and starts the network.
func (n *network) restoreAll(flags ...string) restored {
	n.t.Helper()
	first := n.restore(append([]string{"--home", "node0"}, flags...)...)
	for _, other := range n.Nodes[1:] {
		require.Equal(n.t, first, n.restore("--home", other.Home, "--recovery", first.Recovery))
	}
	n.Start()
	return first
}

// exposed lets local clients read all payloads and snapshots.
const exposed = "LEDGERD_APPS_EXPOSE=*"

// startCopy starts the home "look" on free ports.
func (n *network) startCopy(env ...string) *process.Node {
	n.t.Helper()
	cmd := exec.Command(process.Binary(n.t), "start", "--home", n.Path("look"))
	cmd.Env = append(os.Environ(), env...)
	settings, err := os.ReadFile(n.Path("look/config.toml"))
	require.NoError(n.t, err)
	for _, port := range regexp.MustCompile(`(?m)^\[(\w+)\]\n(?:(?:[^\[\n].*)?\n)*?(?:# )?listen = ['"]127`).FindAllSubmatch(settings, -1) {
		cmd.Env = append(cmd.Env, fmt.Sprintf("LEDGERD_%s_LISTEN=%s", strings.ToUpper(string(port[1])), testenv.FreeAddress(n.t)))
	}
	return process.Start(n.t, cmd)
}

// loseDisks kills all nodes. Their homes keep only the keys, the settings and the genesis.
func (n *network) loseDisks() {
	n.Signal(os.Kill)
	n.Kill()
	for i := range n.Nodes {
		n.wipe(i)
	}
}

func (n *network) wipe(node int) {
	for _, name := range []string{"data", "files", "local", "snapshots"} {
		testenv.Retry(n.t, "no child process writes", func() error { return os.RemoveAll(filepath.Join(n.Nodes[node].Home, name)) })
	}
}

func dialKV(t *testing.T, node *process.Node) *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{node.KV}, Logger: zap.NewNop()})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// put writes a key a number of times, each in an entry of its own, and returns the last revision.
func (n *network) put(node int, key string, times int) (revision int64) {
	n.t.Helper()
	c := dialKV(n.t, n.Nodes[node].Node)
	for range times {
		testenv.Retry(n.t, "a put succeeds", func() error {
			ctx, cancel := context.WithTimeout(n.t.Context(), 5*time.Second)
			defer cancel()
			r, err := c.Put(ctx, key, "value of "+key)
			if err == nil {
				revision = r.Header.Revision
			}
			return err
		})
	}
	return revision
}

func keysOf(t *testing.T, node *process.Node) (keys []string) {
	t.Helper()
	c := dialKV(t, node)
	testenv.Retry(t, "a read succeeds", func() error {
		r, err := c.Get(testenv.Context(t), "", clientv3.WithPrefix(), clientv3.WithKeysOnly())
		for i := 0; err == nil && i < len(r.Kvs); i++ {
			keys = append(keys, string(r.Kvs[i].Key))
		}
		return err
	})
	return keys
}

// backedUp waits until the backup has a node's log, and returns the last LSN, which can be restored.
func (n *network) backedUp(node int) (last consensus.LSN) {
	n.t.Helper()
	for range 2 { // the first snapshot may lie after the first round's LSN
		last = n.Nodes[node].Last()
		testenv.Eventually(n.t, "the backup has the log", func() bool { return n.Nodes[node].Metric("ledgerd_backup_lsn") >= float64(last) })
	}
	return last
}

// tree returns the hash of each file below a directory.
func tree(t *testing.T, dir string) map[string][32]byte {
	all := make(map[string][32]byte)
	require.NoError(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || d.Name() == "LOCK" {
			return err
		}
		data, err := os.ReadFile(path)
		all[path] = sha256.Sum256(data)
		return err
	}))
	return all
}
