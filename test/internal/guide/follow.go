package guide

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

var (
	step     = regexp.MustCompile("(?s)(?:as `([\\w.]+)`[^`\n]*:\n\n)?```([a-z]+)\n(.*?)\n```")
	testPort = regexp.MustCompile(`\b185[4-9]\d\b`)
)

// The ports of `ledgerd testnet`, as the guides print them.
const firstPort, ports = 18545, 55

// Follow does what a reader of a page does, in one shell and in an empty directory:
//
//   - It runs each block of the kind sh, which must succeed.
//   - It saves a block that follows the words "as `FILE`:".
//   - It looks for the lines of a block of the kind text in the output of the block before, in their
//     order. The character … stands for any text.
//
// It ignores other blocks, and replaces the ports of a test network by free ones. env has NAME=VALUE.
func Follow(t *testing.T, page string, env ...string) {
	t.Helper()
	base, outputs := testenv.FreePorts(t, ports), t.TempDir()
	text := testPort.ReplaceAllStringFunc(Text(t, page), func(port string) string {
		n, _ := strconv.Atoi(port)
		return strconv.Itoa(n - firstPort + base)
	})
	var script, output string
	wanted := map[string]string{} // by the file of the output
	for i, m := range step.FindAllStringSubmatch(text, -1) {
		switch file, kind, block := m[1], m[2], m[3]; {
		case file != "":
			script += fmt.Sprintf("cat >%s <<'END OF FILE'\n%s\nEND OF FILE\n", file, block)
		case kind == "sh":
			output = filepath.Join(outputs, fmt.Sprintf("%03d", i))
			script += fmt.Sprintf("{\n%s\n} >%s 2>&1\n", block, output)
		case kind == "text":
			wanted[output] = block
		}
	}
	require.NotEmpty(t, wanted, "%s shows no output", page)

	shell := exec.Command("timeout", "--signal=KILL", "15m", "bash", "-ec", script) // a first build takes minutes
	shell.Dir, shell.Env = t.TempDir(), append(os.Environ(), env...)
	require.NoError(t, os.Chmod(filepath.Dir(shell.Dir), 0o755)) // under root, PostgreSQL runs as another user
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	require.NoError(t, shell.Start())
	err := shell.Wait()
	_ = syscall.Kill(-shell.Process.Pid, syscall.SIGKILL) // nodes are left only after a failure
	files, _ := filepath.Glob(filepath.Join(outputs, "*"))
	for _, file := range files {
		have, _ := os.ReadFile(file)
		t.Logf("block %s:\n%s", filepath.Base(file), have)
		if want, shown := wanted[file]; shown && err == nil {
			require.Regexp(t, pattern(want), string(have))
		}
	}
	require.NoError(t, err)
}

// pattern matches an output that has the lines of a block, and perhaps others between them.
func pattern(block string) string {
	lines := strings.Split(strings.ReplaceAll(regexp.QuoteMeta(block), "…", ".*"), "\n")
	return `(?m)^` + strings.Join(lines, ` *$(?s:.*?)^`) + ` *$`
}
