package zookeeper

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestSuites runs the tests of ZooKeeper and Curator, unchanged, from their jars. Each test gets a new node in
// place of its server (programs/Ledgerd.java). testdata/suites.txt has the classes, and the expected failures.
func TestSuites(t *testing.T) {
	testenv.Shard(t, "zookeeper-suites")
	own := t.TempDir()
	path := own + ":" + zookeeper.Newest(t)
	out, err := exec.CommandContext(t.Context(), testenv.Need(t, "javac"), "-cp", path, "-d", own, "programs/Suite.java", "programs/Ledgerd.java", "programs/JMXEnv.java").CombinedOutput()
	require.NoError(t, err, "%s", out)
	classes := readSuites(t)
	var running errgroup.Group
	running.SetLimit(6) // the tests wait most of their time
	for i, class := range slices.Sorted(maps.Keys(classes)) {
		running.Go(func() error {
			t.Run(filepath.Ext(class)[1:], func(t *testing.T) {
				// ZooKeeper's tests divide the ports by these numbers.
				judgeClass(t, classes[class], fmt.Sprint("-Dtest.junit.threads=", len(classes)), fmt.Sprint("-Dzookeeper.junit.threadid=", i+1), "-cp", path, "Suite", class)
			})
			return nil
		})
	}
	require.NoError(t, running.Wait())
}

// readSuites returns the reasons of the listed methods, by class and method.
func readSuites(t *testing.T) map[string]map[string]string {
	text, err := os.ReadFile("testdata/suites.txt")
	require.NoError(t, err)
	classes := make(map[string]map[string]string)
	var methods map[string]string
	for line := range strings.Lines(string(text)) {
		if name, reason, _ := strings.Cut(strings.TrimSpace(line), "  "); line[0] == ' ' {
			methods[name] = reason
		} else if name != "" && line[0] != '#' {
			methods = make(map[string]string)
			classes[name] = methods
		}
	}
	return classes
}

// judgeClass runs Suite.java. The suites have short timeouts, so an unexpected failure gets two more tries.
func judgeClass(t *testing.T, listed map[string]string, args ...string) {
	for method, reason := range listed {
		if strings.HasPrefix(reason, "not run") {
			args = append(args, method)
			delete(listed, method)
		}
	}
	var failures map[string]string
	for range 3 {
		failures = runClass(t, args)
		for method, failure := range failures {
			reason, expected := listed[method]
			if expected && failure == "" {
				t.Errorf("%s passes, but testdata/suites.txt has it: %s", method, reason)
			}
			if expected || failure == "" {
				args = append(args, method)
				delete(failures, method)
				delete(listed, method)
			}
		}
		if len(failures) == 0 {
			break
		}
		t.Logf("unexpected failures: %v", slices.Sorted(maps.Keys(failures)))
	}
	for method, failure := range failures {
		t.Errorf("%s %.2000s", method, failure)
	}
	require.Empty(t, listed, "testdata/suites.txt has methods that the class lacks")
}

// runClass returns the failure of each method, or "" if the method has passed.
func runClass(t *testing.T, args []string) map[string]string {
	dir, messages := t.TempDir(), new(strings.Builder)
	cmd := exec.CommandContext(t.Context(), "java", append([]string{
		"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m", "-Djava.io.tmpdir=" + dir, "-Dbuild.test.dir=" + dir,
		"-Dzookeeper.admin.enableServer=false", "-Dzookeeper.serverCnxnFactory=Ledgerd", "-Dledgerd=" + process.Binary(t),
	}, args...)...)
	cmd.Dir, cmd.Stderr = dir, messages
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // so that it ends its nodes
	out, err := cmd.Output()
	require.NoError(t, err, "%s", messages)
	failures := make(map[string]string)
	for _, result := range strings.Split(string(out), "\nRESULT ")[1:] {
		method, outcome, _ := strings.Cut(result, " ")
		if strings.HasPrefix(outcome, "SUCCESSFUL") {
			outcome = ""
		}
		failures[method] += outcome // a method with parameters has several results
	}
	require.NotEmpty(t, failures, "%s", messages)
	t.Logf("%d methods", len(failures))
	return failures
}
