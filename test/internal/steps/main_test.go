package main

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// script has steps that write reports as gotestsum and Node do.
const script = `
case $1 in
fails)
	echo '<testsuites><testsuite><testcase classname="ledgerd/vm" name="TestWrong"><failure>=== RUN TestWrong&#xA;    a_test.go:7: 1 is not 2</failure></testcase></testsuite>
	<testsuite name="ledgerd/web"><testcase classname="" name="TestMain"><failure/></testcase></testsuite></testsuites>' >$REPORTS/go.xml
	exit 3;;
skips)
	echo '<testsuites><testsuite><testcase classname="ledgerd/rpc" name="TestGood"/>
	<testcase classname="ledgerd/rpc" name="TestSlow"><skipped message="=== RUN TestSlow&#xA;    a_test.go:7: runs in .ci/shard raft&#xA;--- SKIP"/></testcase>
	</testsuite></testsuites>' >$REPORTS/go.xml
	echo '<testsuites><testcase classname="pages.mjs" name="a page"><skipped message="missing: chromium"/></testcase></testsuites>' >$REPORTS/node.xml;;
killed)
	echo '<testsuites><test' >$REPORTS/go.xml;;
esac
`

func TestSummary(t *testing.T) {
	for _, c := range []struct {
		name, ci, steps string
		passes          bool
		want            []string
	}{
		{"a failure does not end the run", "", "fails skips", false, []string{"fails: vm TestWrong\n      a_test.go:7: 1 is not 2\n", "fails: web TestMain", "step fails: exit status 3", "ok      skips"}},
		{"skips are listed", "", "skips", true, []string{"skips: pages.mjs a page: missing: chromium", ".ci/install", "Left to other commands:\n     1  .ci/shard raft", "1 passed, 0 failed, 1 skipped"}},
		{"a skip fails in CI", "true", "skips", false, []string{"FAILED:\n  skips: pages.mjs a page: missing: chromium", "1 passed, 1 failed, 0 skipped"}},
		{"half a report fails", "", "killed", false, []string{"report killed/go.xml"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			t.Setenv("CI", c.ci)
			t.Setenv("REPORTS", "") // restores the variable after the test
			require.NoError(t, os.Unsetenv("REPORTS"))
			var out strings.Builder
			passed, err := run(t.Context(), &out, []string{"sh", "-c", script, "sh"}, strings.Fields(c.steps))
			require.NoError(t, err)
			require.Equal(t, c.passes, passed, out.String())
			for _, want := range c.want {
				require.Contains(t, out.String(), want)
			}
		})
	}
}
