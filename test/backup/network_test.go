package backup

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"ledgerd/consensus"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/test/internal/guide"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// A network has a folder for its backup, which no node uses yet.
type network struct {
	*process.Cluster
	t          *testing.T
	dir, place string
	nodes      []*process.Node
}

// newNetwork makes a network on Raft with the key-value store, unless the flags of `testnet init` say
// otherwise. Its log may be trimmed after 1,024 entries.
func newNetwork(t *testing.T, members int, flags ...string) *network {
	t.Helper()
	dir, manifest := filepath.Join(t.TempDir(), "net"), filepath.Join(t.TempDir(), "manifest.toml")
	require.NoError(t, os.WriteFile(manifest, []byte("dedup_window = 1024\n"), 0o600))
	flags = append([]string{"--manifest", manifest, "--engine", "raft", "--chain=false", "--apps", "kv"}, flags...)
	return networkOf(t, process.Init(t, process.Binary(t), dir, members, flags...))
}

func networkOf(t *testing.T, made *process.Cluster) *network {
	return &network{Cluster: made, t: t, dir: filepath.Dir(made.Nodes[0].Home), place: t.TempDir(), nodes: make([]*process.Node, len(made.Nodes))}
}

func (n *network) at(name string) string { return filepath.Join(n.dir, name) }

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

// command returns ledgerd with arguments, in the network's folder.
func (n *network) command(args ...string) []string {
	return append([]string{"sh", "-c", `cd "$0" && exec "$@"`, n.dir, process.Binary(n.t)}, args...)
}

func (n *network) run(args ...string) (stdout, stderr string, code int) {
	n.t.Helper()
	line := n.command(args...)
	return process.Run(n.t, line[0], line[1:]...)
}

// must runs a command that succeeds, and returns its output.
func (n *network) must(args ...string) string {
	n.t.Helper()
	stdout, stderr, code := n.run(args...)
	require.Zero(n.t, code, "%v: %s", args, stderr)
	return stdout
}

// fails runs a command that must end with a code and a message.
func (n *network) fails(code int, message string, args ...string) {
	n.t.Helper()
	_, stderr, got := n.run(args...)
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
	require.NoError(n.t, json.Unmarshal([]byte(n.must(slices.Concat([]string{"restore", "--json"}, args)...)), &r))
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
	n.nodes = n.StartUnder(n.t)
	return first
}

// exposed lets local clients read all payloads and snapshots.
const exposed = "LEDGERD_APPS_EXPOSE=*"

func (n *network) start(node int) {
	n.t.Helper()
	n.nodes[node] = process.Start(n.t, exec.Command("env", exposed, process.Binary(n.t), "start", "--home", n.Nodes[node].Home))
}

// startCopy starts the home "look" on free ports.
func (n *network) startCopy(env ...string) *process.Node {
	n.t.Helper()
	cmd := exec.Command(process.Binary(n.t), "start", "--home", n.at("look"))
	cmd.Env = append(os.Environ(), env...)
	settings, err := os.ReadFile(n.at("look/config.toml"))
	require.NoError(n.t, err)
	for _, port := range regexp.MustCompile(`(?m)^\[(\w+)\]\n(?:(?:[^\[\n].*)?\n)*?(?:# )?listen = ['"]127`).FindAllSubmatch(settings, -1) {
		cmd.Env = append(cmd.Env, fmt.Sprintf("LEDGERD_%s_LISTEN=%s", strings.ToUpper(string(port[1])), testenv.FreeAddress(n.t)))
	}
	return process.Start(n.t, cmd)
}

// loseDisks kills all nodes. Their homes keep only the keys, the settings and the genesis.
func (n *network) loseDisks() {
	for _, node := range n.nodes {
		require.NoError(n.t, node.Cmd.Process.Kill())
	}
	for i, node := range n.nodes {
		node.Kill()
		n.wipe(i)
	}
}

func (n *network) wipe(node int) {
	for _, name := range []string{"data", "local", "snapshots"} {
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
	c := dialKV(n.t, n.nodes[node])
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

func (n *network) log(node int) logapi.Client {
	return logapi.NewClient(n.Nodes[node].HTTP, jsonrpc.ClientOptions{})
}

func (n *network) last(node int) consensus.LSN {
	tail, err := n.log(node).Tail(testenv.Context(n.t), consensus.Fast)
	require.NoError(n.t, err)
	return tail - 1
}

// metric returns the value of a metric without labels.
func metric(t *testing.T, url, name string) float64 {
	t.Helper()
	answer, err := http.Get(url)
	require.NoError(t, err)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	require.NoError(t, err)
	found := regexp.MustCompile(`(?m)^ledgerd_` + name + ` (.*)$`).FindSubmatch(text)
	require.NotNil(t, found, "no metric %s", name)
	value, err := strconv.ParseFloat(string(found[1]), 64)
	require.NoError(t, err)
	return value
}

func (n *network) metric(node int, name string) float64 {
	n.t.Helper()
	return metric(n.t, "http://"+n.Addresses(testnet.PortMetrics)[node]+"/metrics", name)
}

// backedUp waits until the backup has a node's log, and returns the last LSN.
func (n *network) backedUp(node int) consensus.LSN {
	n.t.Helper()
	last := n.last(node)
	testenv.Eventually(n.t, "the backup has the log", func() bool { return n.metric(node, "backup_lsn") >= float64(last) })
	return last
}

// tree returns the hash of each file below a folder.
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

const page = "docs/backup.md"

// commands returns the arguments of each command in a block of the guide. pairs are old and new texts.
func commands(t *testing.T, text string, pairs ...string) (all [][]string) {
	for line := range strings.Lines(strings.NewReplacer(pairs...).Replace(guide.Block(t, page, text))) {
		line, _, _ = strings.Cut(line, "#")
		all = append(all, strings.Fields(line)[1:])
	}
	return all
}
