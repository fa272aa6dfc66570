package paxos

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// TestSpin lets the model checker Spin verify testdata/slot.pml, and find the faults planted in it.
func TestSpin(t *testing.T) {
	testenv.NotShort(t)
	testenv.Need(t, "spin")
	model, err := os.ReadFile("testdata/slot.pml")
	require.NoError(t, err)
	for _, c := range []struct {
		defines     string
		fault, long bool
	}{
		{defines: "N=3 COPIES=2 P=2"},
		{defines: "N=3 COPIES=2 P=3", long: true},
		{defines: "N=5 COPIES=2 P=2", long: true},
		{defines: "N=5 COPIES=4 P=2", long: true},
		{defines: "N=5 COPIES=2 P=2 MAJORITY", fault: true},
		{defines: "N=3 COPIES=2 P=2 FORGET", fault: true, long: true},
		{defines: "N=3 COPIES=2 P=2 WIPE", fault: true, long: true},
		{defines: "N=3 COPIES=2 P=2 REUSE", fault: true, long: true},
		{defines: "N=3 COPIES=2 P=2 UNSYNCED", fault: true, long: true},
		{defines: "N=3 COPIES=2 P=2 DEPOSED", fault: true, long: true},
	} {
		t.Run(c.defines, func(t *testing.T) {
			if c.long {
				testenv.ShardOnly(t)
			}
			dir := t.TempDir()
			require.NoError(t, os.WriteFile(filepath.Join(dir, "slot.pml"), model, 0o600))
			run := func(line string) string {
				args := strings.Fields(line)
				cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
				cmd.Dir = dir
				out, err := cmd.CombinedOutput()
				require.NoError(t, err, "%s: %s", line, out)
				return string(out)
			}
			run("spin -D" + strings.ReplaceAll(c.defines, " ", " -D") + " -a slot.pml")
			run("cc -w -DSAFETY -o pan pan.c")
			out := run("./pan -m100000 -w22")
			if c.fault {
				require.Contains(t, out, "assertion violated")
				return
			}
			require.Contains(t, out, "errors: 0")
			require.NotRegexp(t, "not completed|depth too small|out of memory", out)
			t.Log(regexp.MustCompile(`\d+ states, stored`).FindString(out))
		})
	}
}
