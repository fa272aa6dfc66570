package postgres

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// knownDifferences has the tests of PostgreSQL that meet a documented difference, with a text in their diff.
var knownDifferences = map[string]string{
	"tablespace": `could not create directory "pg_tblspc/`,
	"opr_sanity": "ledgerd_install",      // it expects no procedure with SECURITY DEFINER
	"sequence":   "must have same owner", // the role ledgerd owns the catalogues

	"tablespace-dependency-locking": `could not create directory "pg_tblspc/`,

	// The confined server writes no files outside its directory.
	"copy":        "for writing: Permission denied",
	"misc":        "for writing: Permission denied",
	"largeobject": "could not create server file",
}

// TestSuites runs PostgreSQL's regression and isolation suites through a node that is not the writer's.
func TestSuites(t *testing.T) {
	testenv.Shard(t, "postgres-suites")
	dir, bin := postgres.TempDir(t), filepath.Dir(postgres.Program(t, "postgres"))
	r := newRig(t, []string{"LEDGERD_POSTGRES_READ=" + dir}, "--apps", "atomic,kv")
	other := (r.writer(t) + 1) % 3
	major := postgres.Value[string](t, postgres.Connect(t, r.url(other)), "SELECT left(current_setting('server_version_num'), 2)")
	require.NoError(t, os.CopyFS(dir, os.DirFS(needMade(t, process.Bin(t, filepath.Join("postgres", "suites", major))))))
	host, port, _ := strings.Cut(r.SQL[other], ":")

	for _, suite := range []struct{ name, driver, schedule string }{
		{"regress", "pg_regress", "parallel_schedule"}, {"isolation", "pg_isolation_regress", "isolation_schedule"},
	} {
		t.Run(suite.name, func(t *testing.T) {
			driver := testenv.Need(t, filepath.Join(bin, "../lib/pgxs/src/test", suite.name, suite.driver))
			cmd := exec.CommandContext(t.Context(), driver, "--bindir="+bin, "--host="+host, "--port="+port, "--user=postgres",
				"--schedule="+suite.schedule, "--dlpath=.", "--max-connections=4")
			cmd.Dir = filepath.Join(dir, suite.name)
			out, _ := cmd.CombinedOutput() // the summary tells
			summary := regexp.MustCompile(`(All|\d+ of) \d{3} tests (passed|failed)`).Find(out)
			require.NotEmpty(t, summary, "%s", out)
			t.Logf("%s", summary)
			diffs, err := os.ReadFile(filepath.Join(cmd.Dir, "regression.diffs"))
			require.Equal(t, cmd.ProcessState.Success(), err != nil, "%s", out)
			for _, diff := range strings.Split(fmt.Sprintf("\n%s", diffs), "\ndiff ")[1:] {
				command, _, _ := strings.Cut(diff, ".out\n")
				text, known := knownDifferences[filepath.Base(command)]
				assert.True(t, known && strings.Contains(diff, text), "%.5000s", diff)
			}
		})
	}
	r.settle(t) // the standbys have replayed every kind of record
}
