package enterprise

import (
	"context"
	"fmt"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os/exec"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

const (
	period   = time.Second
	artifact = "../../contracts/artifacts/Token.json"
	devKey   = "0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80"
)

// onEach runs a test with the URL of each kind of chain with a period, and the key of an account.
func onEach(t *testing.T, test func(t *testing.T, url, key string)) {
	for _, flag := range []string{"consortium", "block-time=1"} {
		t.Run(flag, func(t *testing.T) {
			test(t, process.Dev(t, process.Binary(t), t.TempDir(), "--"+flag).URL, devKey)
		})
	}
	for _, engine := range []string{"raft", "comet"} {
		t.Run(engine, func(t *testing.T) {
			c := process.NewCluster(t, 4, "--engine", engine)
			c.Start()
			c.Reconfigure("--block-period", period.String())
			var turn atomic.Int64
			balancer := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
				node, _ := url.Parse(c.Nodes[int(turn.Add(1))%len(c.Nodes)].HTTP)
				r.SetURL(node)
			}})
			defer balancer.Close()
			test(t, balancer.URL, fmt.Sprintf("%#x", crypto.FromECDSA(c.Keys(t)[0])))
		})
	}
}

// run returns the standard output of a program that must succeed.
func run(t *testing.T, env []string, program string, args ...string) string {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cmd, stderr := exec.CommandContext(ctx, testenv.Need(t, program), args...), new(testenv.Buffer)
	cmd.Env, cmd.Stderr = append(cmd.Environ(), env...), stderr
	out, err := cmd.Output()
	require.NoError(t, err, "%s\n%s", out, stderr)
	return string(out)
}

func TestWeb3j(t *testing.T) {
	testenv.Shard(t, "enterprise")
	onEach(t, func(t *testing.T, url, key string) {
		out := run(t, nil, "java", "-cp", process.Bin(t, "web3j")+"/*", "programs/UseWeb3j.java", url, key, artifact)
		var slowest time.Duration
		_, err := fmt.Sscanf(out, "receipts 89 events 89 slowest %d", &slowest)
		require.NoError(t, err, out)
		t.Log("the slowest call took", slowest)
		require.Less(t, slowest, period+time.Second)
	})
}

func TestApe(t *testing.T) {
	testenv.Shard(t, "enterprise")
	onEach(t, func(t *testing.T, url, key string) {
		require.Contains(t, run(t, []string{"HOME=" + t.TempDir()}, process.Bin(t, "ape/bin/python"), "programs/use_ape.py", url, key, artifact), "balance 6\n")
	})
}

// TestWeb3py runs on a development chain, because the modules need a node that signs.
func TestWeb3py(t *testing.T) {
	testenv.Shard(t, "enterprise")
	c := process.NewDev(t, "--chain-id", "131277322940537") // which the modules expect
	c.Start()
	env := []string{"LEDGERD_URL=" + c.Nodes[0].HTTP, "LEDGERD_KEY=" + devKey, "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1"}
	out := run(t, env, process.Bin(t, "python/bin/python"), "-B", "-m", "pytest", "-q", "--tb=line", "--disable-warnings", "-p", "no:cacheprovider", "programs/test_web3py.py")
	require.Contains(t, out, "196 passed, 6 xfailed")
}
