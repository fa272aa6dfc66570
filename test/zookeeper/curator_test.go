package zookeeper

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// TestCurator uses Curator's recipes: locks, counters, queues, elections, caches and groups.
func TestCurator(t *testing.T) {
	testenv.Shard(t, "zookeeper")
	jars := []string{"curator-recipes", "curator-framework", "curator-client", "zookeeper", "zookeeper-jute", "guava", "slf4j-api"}
	for i, jar := range jars {
		jars[i] = testenv.Need(t, "/usr/share/java/"+jar+".jar")
	}
	testenv.Need(t, "javac")
	classes := t.TempDir()
	out, err := exec.CommandContext(t.Context(), "javac", "-cp", strings.Join(jars, ":"), "-d", classes, "testdata/Recipes.java").CombinedOutput()
	require.NoError(t, err, "%s", out)
	for _, target := range targets {
		t.Run(target, func(t *testing.T) {
			out, err := exec.CommandContext(t.Context(), "java", "-cp", classes+":"+strings.Join(jars, ":"), "Recipes", connectString(start(t, target))).CombinedOutput()
			require.NoError(t, err, "%s", out)
			require.Contains(t, string(out), "ok\n")
		})
	}
}
