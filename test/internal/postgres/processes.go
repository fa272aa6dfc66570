package postgres

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// ServerHome returns the directory of a node's server.
func ServerHome(t testing.TB, home string) string {
	t.Helper()
	found, _ := filepath.Glob(filepath.Join(home, "data", "apps", "postgres-*", "state.server"))
	require.Len(t, found, 1)
	return found[0]
}

// Processes returns the process ids of a node's server, the postmaster first, or none.
func Processes(t testing.TB, home string) (pids []int) {
	lock, _ := os.ReadFile(filepath.Join(ServerHome(t, home), "data", "postmaster.pid"))
	postmaster, _, _ := strings.Cut(string(lock), "\n")
	children, err := os.ReadFile(fmt.Sprintf("/proc/%s/task/%[1]s/children", postmaster))
	if err != nil {
		return nil
	}
	for word := range strings.FieldsSeq(postmaster + " " + string(children)) {
		pid, err := strconv.Atoi(word)
		require.NoError(t, err)
		pids = append(pids, pid)
	}
	return pids
}

// Signal sends a signal to processes.
func Signal(sig syscall.Signal, pids ...int) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, sig) // it may have ended
	}
}

// Pause stops processes until resume.
func Pause(pids ...int) (resume func()) {
	Signal(syscall.SIGSTOP, pids...)
	return func() { Signal(syscall.SIGCONT, pids...) }
}
