package testenv

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Spin lets the model checker Spin explore all states of a model. defines has its macros, such as "N=3 FORGET". With
// fault, an assertion must fail; otherwise none may.
func Spin(t *testing.T, file, defines string, fault bool) {
	Need(t, "spin")
	model, err := os.ReadFile(file)
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "model.pml"), model, 0o600))
	run := func(line string) string {
		args := strings.Fields(line)
		cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s: %s", line, out)
		return string(out)
	}
	run("spin -D" + strings.ReplaceAll(defines, " ", " -D") + " -a model.pml")
	run("cc -w -DSAFETY -o pan pan.c")
	out := run("./pan -m100000 -w22")
	if fault {
		require.Regexp(t, `pan:\d+: assertion violated [^-]`, out, "an index out of range is the model's own fault")
		return
	}
	require.Contains(t, out, "errors: 0")
	require.NotRegexp(t, "not completed|depth too small|out of memory", out)
	t.Log(regexp.MustCompile(`\d+ states, stored`).FindString(out))
}
