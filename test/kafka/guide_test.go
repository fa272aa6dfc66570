package kafka

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/guide"
	"ledgerd/test/testenv"
)

// TestGuide runs the state machine and the queries of docs/topics.md.
func TestGuide(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "curl")
	psql := testenv.Need(t, "psql")
	n := newDev(t, "--apps-http", "127.0.0.1:0", "--sql", "127.0.0.1:0").start().nodes[0]
	_, web, _ := strings.Cut(n.Banner[len(n.Banner)-1], " apps=")

	script := exec.CommandContext(testenv.Context(t), "sh", "-c", guide.Block(t, "docs/topics.md", "LOG="))
	script.Env = append(os.Environ(), "LOG="+web+"/topics/notes")
	out, err := script.CombinedOutput()
	require.NoError(t, err, "%s", out)
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	slices.Sort(lines)
	require.Equal(t, []string{"balance 10", "done -30", "done -30", "done -30", "done 100", "refused -30", "refused -30"}, lines)

	query := exec.CommandContext(testenv.Context(t), psql, "-X", "-At", "-v", "ON_ERROR_STOP=1", n.SQL)
	query.Stdin = strings.NewReader(guide.Block(t, "docs/topics.md", `SELECT "offset"`))
	out, err = query.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Regexp(t, `^0\|20.*\|\|\\x313030\n(.*\\x2d3330\n){3}$`, string(out))
}
