package sql

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"ledgerd/test/testenv"
)

// TestPsql runs the commands in testdata/psql with psql. The backslash commands read the catalogue.
func TestPsql(t *testing.T) {
	psql := testenv.Postgres(t, "psql")
	n := startNode(t)
	datadriven.RunTest(t, "testdata/psql", func(t *testing.T, d *datadriven.TestData) string {
		args := []string{"--no-psqlrc", "--pset=pager=off", n.SQL + "?sslmode=disable&user=tester"}
		for line := range strings.Lines(d.Input) {
			args = append(args, "--command="+strings.TrimSuffix(line, "\n"))
		}
		cmd := exec.CommandContext(t.Context(), psql, args...)
		cmd.Env = []string{"LC_ALL=C.UTF-8"}
		out, _ := cmd.CombinedOutput() // the texts of errors are part of the output
		var lines []string
		for line := range strings.Lines(string(out)) {
			lines = append(lines, strings.TrimRight(line, " \n"))
		}
		return strings.TrimRight(strings.Join(lines, "\n"), "\n") + "\n"
	})
}
