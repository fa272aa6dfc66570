package monitoring

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/guide"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

const rulesFile = "../../deploy/prometheus/alerts.yml"

func read(t *testing.T, path string) string {
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(text)
}

const page = "docs/monitoring.md"

// TestRules: each rule is valid and tested, says what to do, and is in the guide.
func TestRules(t *testing.T) {
	t.Parallel()
	promtool, tests := testenv.Need(t, "promtool"), strings.Replace(rulesFile, ".yml", "_test.yml", 1)
	for _, args := range [][]string{{"check", "rules", "--lint-fatal", rulesFile}, {"test", "rules", tests}} {
		stdout, stderr, code := process.Run(t, promtool, args...)
		require.Zero(t, code, stdout+stderr)
	}
	for _, rule := range strings.Split(read(t, rulesFile), "- alert: ")[1:] {
		name, _, _ := strings.Cut(rule, "\n")
		require.Contains(t, rule, "action: ")
		require.True(t, strings.Contains(read(t, tests), `alertname="`+name+`"`), "%s has no test", name)
		require.True(t, strings.Contains(guide.Text(t, page), "`"+name+"`"), "the guide lacks %s", name)
	}
}

func get(t *testing.T, url string) (status int, body string) {
	answer, err := http.Get(url)
	require.NoError(t, err)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	require.NoError(t, err)
	return answer.StatusCode, string(text)
}

// TestOperatorsPort asks one node with all applications.
func TestOperatorsPort(t *testing.T) {
	t.Parallel()
	postgres.Program(t, "postgres")
	n := process.Init(t, process.Binary(t), postgres.TempDir(t)+"/net", 1, allApps...)
	n.Start()
	operator := "http://" + n.Addresses(testnet.PortMetrics)[0]
	sum := func(series string) (total float64) {
		_, text := get(t, operator+"/metrics")
		for _, m := range regexp.MustCompile(`(?m)^`+series+` (\S+)$`).FindAllStringSubmatch(text, -1) {
			value, err := strconv.ParseFloat(m[1], 64)
			require.NoError(t, err)
			total += value
		}
		return total
	}

	for protocol, c := range connect(t, n) {
		t.Run(protocol, func(t *testing.T) {
			rises := func(series string, request func()) {
				series = fmt.Sprintf(series, protocol)
				before := sum(series)
				request()
				testenv.Eventually(t, series, func() bool { return sum(series) > before })
			}
			rises(`ledgerd_request_seconds_count\{.*protocol="%s"\}`, func() {
				rises(`ledgerd_requests_total\{.*outcome="ok",protocol="%s"\}`, func() { require.NoError(t, c.good(testenv.Context(t), 0)) })
			})
			rises(`ledgerd_requests_total\{.*outcome="refused",protocol="%s"\}`, func() { require.Error(t, c.bad(testenv.Context(t))) })
		})
	}
	require.Zero(t, sum(`ledgerd_requests_total\{.*outcome="failed".*\}`))
	require.Zero(t, sum(`ledgerd_requests_total\{method="eth_nonsense".*\}`), "a client must not choose a label")

	t.Run("pprof", func(t *testing.T) {
		testenv.Need(t, "curl")
		script := exec.CommandContext(testenv.Context(t), "sh", "-ec", strings.ReplaceAll(guide.Block(t, page, "curl -fsS"), "seconds=10", "seconds=1"))
		script.Dir, script.Env = t.TempDir(), append(os.Environ(), "NODE="+operator)
		out, err := script.CombinedOutput()
		require.NoError(t, err, "%s", out)
		for _, name := range []string{"cpu.pprof", "heap.pprof"} {
			require.True(t, strings.HasPrefix(read(t, script.Dir+"/"+name), "\x1f\x8b"), "%s is not a compressed profile", name)
		}
		for path, want := range map[string]int{"cmdline": 404, "trace": 404, "symbol": 404, "goroutine?debug=2": 400, "profile?seconds=3600": 400, "goroutine": 200} {
			status, _ := get(t, operator+"/debug/pprof/"+path)
			require.Equal(t, want, status, path)
		}
	})
}
