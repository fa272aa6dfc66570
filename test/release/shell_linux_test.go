package release

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A shell runs scripts, each in a new process.
type shell struct {
	*testing.T
	host    process.Host // nil: this machine
	wrapper []string     // the command before sh
	dir     string
	env     []string
}

// newShell returns a shell in an empty directory. It needs some programs, which may
// be where .ci/install puts the programs of conda-forge.
func newShell(t *testing.T, programs ...string) shell {
	t.Setenv("PATH", os.Getenv("PATH")+":"+filepath.Join(cmp.Or(os.Getenv("LEDGERD_CONDA"), process.Bin(t, "conda")), "bin"))
	for _, name := range programs {
		testenv.Need(t, name)
	}
	return shell{T: t, dir: t.TempDir(), env: append(os.Environ(), "REPO="+filepath.Dir(process.Bin(t, "")))}
}

func needRoot(t *testing.T) {
	if os.Geteuid() != 0 {
		testenv.Missing(t, "root, for containers")
	}
}

// artifact returns the path of the file of the release with a pattern, in which ARCH is this machine's.
func artifact(t *testing.T, pattern string) string {
	files, _ := filepath.Glob(process.Bin(t, "release/"+strings.ReplaceAll(pattern, "ARCH", runtime.GOARCH)))
	if len(files) != 1 {
		testenv.Missing(t, "%s of `make release`", pattern)
	}
	return files[0]
}

func (s shell) with(variables ...string) shell {
	s.env = slices.Concat(s.env, variables)
	return s
}

func (s shell) command(args ...string) *exec.Cmd {
	args = slices.Concat(s.wrapper, args)
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir, cmd.Env = s.dir, s.env
	return cmd
}

// try returns the output of a script. The error has its messages.
func (s shell) try(script string) (string, error) {
	var out, messages bytes.Buffer
	cmd := s.command("sh", "-euc", script)
	cmd.Stdout, cmd.Stderr = &out, &messages
	start := (*exec.Cmd).Start
	if s.host != nil {
		start = s.host.Start
	}
	if err := cmp.Or(start(cmd), cmd.Wait()); err != nil {
		return "", fmt.Errorf("%s: %w\n%s%s", script, err, &out, &messages)
	}
	return strings.TrimSpace(out.String()), nil
}

func (s shell) run(script string) string {
	s.Helper()
	out, err := s.try(script)
	require.NoError(s, err)
	return out
}

func (s shell) refuses(script, reason string) {
	s.Helper()
	_, err := s.try(script)
	require.ErrorContains(s, err, reason)
}

// await repeats a script until it succeeds. It pauses, because most scripts start large programs.
func (s shell) await(script string) (out string) {
	s.Helper()
	testenv.Retry(s, script, func() (err error) {
		out, err = s.try("(" + script + ") || { sleep 0.5; false; }")
		return err
	})
	return out
}

// A sandbox is a program whose only child is the first process of a container.
type sandbox struct {
	*process.Process
	pid int // of the child
}

// sandbox starts a container, which ends with the test.
func (s shell) sandbox(args ...string) (b sandbox) {
	b.Process = process.Launch(s, s.host, s.command(args...))
	testenv.Eventually(s, "the container's first process", func() bool {
		children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", b.Cmd.Process.Pid))
		require.NoError(s, err, b.Stderr())
		b.pid, _ = strconv.Atoi(strings.TrimSpace(string(children)))
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", b.pid))
		return regexp.MustCompile(`(?m)^NSpid:.*\t1$`).Match(status)
	})
	first, err := os.FindProcess(b.pid) // keeps a handle, so it never signals another process
	require.NoError(s, err)
	s.Cleanup(func() { first.Signal(syscall.SIGKILL); b.Wait(s, testenv.Timeout) })
	return b
}
