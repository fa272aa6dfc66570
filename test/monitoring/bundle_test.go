package monitoring

import (
	"archive/zip"
	"compress/gzip"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// bundle runs `ledgerd support-bundle`, and returns the files of the bundle with the profiles unpacked.
func bundle(t *testing.T, n *process.Cluster, home string) (files map[string]string, warnings string) {
	stdout, warnings, code := n.Run("support-bundle", "--home", home, "--out", filepath.Join(t.TempDir(), "bundle.zip"))
	require.Zero(t, code, warnings)
	archive, err := zip.OpenReader(strings.TrimSpace(stdout))
	require.NoError(t, err)
	defer archive.Close()
	files = map[string]string{}
	for _, file := range archive.File {
		r, err := file.Open()
		if err == nil && strings.HasSuffix(file.Name, ".pprof") {
			r, err = gzip.NewReader(r)
		}
		require.NoError(t, err)
		content, err := io.ReadAll(r)
		require.NoError(t, err)
		files[file.Name] = string(content)
	}
	return files, warnings
}

// TestSupportBundle: the bundles of a running node and of a killed one have their parts, and no secret or data.
func TestSupportBundle(t *testing.T) {
	t.Parallel()
	postgres.Program(t, "postgres")
	n := process.Init(t, process.Binary(t), postgres.TempDir(t)+"/net", 1, allApps...)
	node := n.Nodes[0]
	settings := strings.Replace(read(t, node.Home+"/config.toml"), "[postgres]", "[postgres]\nsettings = [\"app.key='hush'\", \"work_mem=8MB\"]", 1)
	require.NoError(t, os.WriteFile(node.Home+"/config.toml", []byte(settings+"\n[[host]]\naddress = \"db.test:5432/log\"\nuser = \"hush\"\npassword = \"hush\"\n"), 0o600))
	n.Start()
	for protocol, c := range connect(t, n) {
		testenv.Retry(t, protocol, func() error { return c.good(t.Context(), 0) })
		require.Error(t, c.bad(t.Context()))
	}
	reconfigure := []string{"log", "reconfigure", "--home", node.Home, "--key", "admin.key"}
	n.Must(append(reconfigure, "--apps", "+access")...)
	token := strings.TrimSpace(n.Must("clients", "add", "hush-client", "kv:read", "kv:write:key/hush*", "--home", node.Home))
	n.Must(append(reconfigure, "--app-param", "access.policy.main=default,kv:write:key/hush*")...)

	check := func(files map[string]string, want map[string]string) {
		require.Equal(t, slices.Sorted(maps.Keys(want)), slices.Sorted(maps.Keys(files)))
		for name, content := range files {
			require.True(t, strings.Contains(content, want[name]), "%s lacks %q", name, want[name])
			for _, secret := range []string{"hush", `topic="orders"`, `"topic":"orders"`, "billing", "/keys/", token, strings.Split(read(t, node.Home+"/node.key"), "\n")[1]} {
				require.False(t, strings.Contains(content, secret), "%s has %q", name, secret)
			}
		}
	}
	files, warnings := bundle(t, n, node.Home)
	require.Empty(t, warnings)
	want := map[string]string{"version.json": `"go"`, "settings.toml": "work_mem=8MB", "messages.jsonl": `"msg":"node open"`, "doctor.json": "runs, in epoch 3"}
	running := map[string]string{
		"status.json": `"engine": "raft"`, "metrics.txt": `ledgerd_topics_bytes{topic="1"}`,
		"cpu.pprof": "nanoseconds", "heap.pprof": "ledgerd/", "goroutine.pprof": "ledgerd/node",
	}
	maps.Copy(running, want)
	check(files, running)

	n.Kill()
	pasted := strings.Replace(read(t, node.Home+"/config.toml"), "[kv]", `[kv]
cert = "tls.crt"
key = "-----BEGIN PRIVATE KEY-----\nhush\n"`, 1)
	require.NoError(t, os.WriteFile(node.Home+"/config.toml", []byte(pasted), 0o600))
	files, warnings = bundle(t, n, node.Home)
	require.Contains(t, warnings, "the bundle lacks metrics.txt")
	want["doctor.json"], want["missing.txt"] = "with [withheld]: open", "status.json: [withheld]: connection refused"
	check(files, want)

	require.NoError(t, os.WriteFile(node.Home+"/config.toml", []byte("[rpc]\nmax_body = \"hush\"\n"), 0o600))
	n.Refused("start", "--home", node.Home)
	files, _ = bundle(t, n, node.Home)
	check(files, map[string]string{"version.json": `"go"`, "messages.jsonl": "rpc.max_body (line 2)", "missing.txt": "rpc.max_body (line 2)"})
}

func TestBundleOfALogServer(t *testing.T) {
	t.Parallel()
	n := process.NewCluster(t, 2, "--engine", "paxos", "--servers", "1", "--chain=false")
	n.Start()
	files, warnings := bundle(t, n, n.Servers[0].Home)
	require.Empty(t, warnings)
	require.Contains(t, files["metrics.txt"], "ledgerd_build_info")
	require.Contains(t, files["messages.jsonl"], `"level":"INFO"`)
}
