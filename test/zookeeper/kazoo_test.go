package zookeeper

import (
	"cmp"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// kazooTests are the tests of kazoo's suite that run, as an expression for pytest -k, or "all". The
// whole suite takes three minutes.
func kazooTests() string {
	const sample = "(TestClient or KazooDataWatcher) and not (queuing or host_list)"
	return cmp.Or(os.Getenv("LEDGERD_KAZOO_TESTS"), testenv.Size(sample, sample, "all"))
}

// TestKazoo runs the suite of kazoo, the ZooKeeper client for Python. Debian's package has it. The
// tests in testdata/kazoo.txt must fail or be skipped, all others must pass.
func TestKazoo(t *testing.T) {
	python := testenv.Python(t, "mock", "objgraph", "pytest", "kazoo.tests")
	for _, target := range targets {
		t.Run(target, func(t *testing.T) {
			t.Parallel() // the suite waits most of its time
			expected := exceptions(t, target)
			ran := make(map[string]bool)
			for test, result := range kazoo(t, python, start(t, target)) {
				ran[test] = true
				reason, listed := expected[test]
				switch {
				case result == "passed" && listed && !strings.HasPrefix(reason, "sometimes"):
					t.Errorf("%s passes, but testdata/kazoo.txt has it: %s", test, reason)
				case result != "passed" && !listed:
					t.Errorf("%s %s", test, result)
				}
			}
			t.Logf("%d tests, %d of them listed in testdata/kazoo.txt", len(ran), len(expected))
			for test := range expected {
				if kazooTests() == "all" && !ran[test] {
					t.Errorf("testdata/kazoo.txt has %s, which is not in kazoo's suite", test)
				}
			}
		})
	}
}

// exceptions returns the tests that a target need not pass, with their reasons. A line of
// testdata/kazoo.txt has the targets, the test and the reason.
func exceptions(t *testing.T, target string) map[string]string {
	t.Helper()
	text, err := os.ReadFile("testdata/kazoo.txt")
	require.NoError(t, err)
	found := make(map[string]string)
	for line := range strings.Lines(string(text)) {
		fields := strings.SplitN(strings.TrimSpace(line), "  ", 3)
		if len(fields) == 3 && slices.Contains(strings.Split(fields[0], ","), target) {
			found[fields[1]] = fields[2]
		}
	}
	return found
}

// kazoo runs the suite and returns the result of each test: passed, failed or skipped.
func kazoo(t *testing.T, python string, servers []*server) map[string]string {
	t.Helper()
	control := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		what, index, _ := strings.Cut(strings.Trim(r.URL.Path, "/"), "/")
		i, err := strconv.Atoi(index)
		switch {
		case err != nil || i >= len(servers):
			err = fmt.Errorf("no server %q", index)
		case what == "stop":
			servers[i].kill()
		default:
			err = servers[i].start()
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}))
	defer control.Close()
	plugins, err := filepath.Abs("testdata")
	require.NoError(t, err)
	selected := kazooTests()
	if selected == "all" {
		selected = ""
	}
	results := filepath.Join(t.TempDir(), "results")
	cmd := exec.CommandContext(t.Context(), python, "-m", "pytest", "-p", "kazoo_cluster", "-p", "no:cacheprovider", "-k", selected, "--pyargs", "kazoo.tests")
	cmd.Dir = t.TempDir()
	cmd.Env = append(os.Environ(), "PYTHONDONTWRITEBYTECODE=1", "PYTHONPATH="+plugins, "CLUSTER_RESULTS="+results,
		"CLUSTER_CONTROL="+control.URL, "CLUSTER_ADDRESSES="+strings.ReplaceAll(connectString(servers), ",", " "))
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	text, err := os.ReadFile(results)
	require.NoError(t, err, "%s", out)
	outcomes := make(map[string]string)
	for line := range strings.Lines(string(text)) {
		test, outcome, _ := strings.Cut(strings.TrimSpace(line), " ")
		outcomes[test] = outcome
	}
	if t.Failed() || strings.Contains(string(text), " failed") {
		t.Logf("%s", out[max(0, len(out)-20000):])
	}
	return outcomes
}
